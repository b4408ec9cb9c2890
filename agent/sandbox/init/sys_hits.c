/* Detects full file systems: a limit that a program can hit without being killed.
 *
 * A write to a full file system just fails, and the program may delete its files before it exits.
 * So init also checks whenever the program writes to stderr, where it would report the error. If
 * the program is quicker, spec_explain_no_space() finds the error in the log.
 *
 * A worker's init reports only at the worker's end. So it leaves notes about its disk and about a
 * full cache, which the launcher reads after a run. */
#include <fcntl.h>
#include <linux/magic.h>
#include <stddef.h>
#include <stdio.h>
#include <sys/param.h>
#include <sys/vfs.h>
#include <unistd.h>

#include "agent/sandbox/sys_sandbox.h"

struct full_cache_note {
    uint64_t mono_us;
    uint64_t mount;
};

struct disk_note {
    uint64_t peak_bytes, peak_files;
    uint64_t refused_mono_us; /* the last fallocate() that did not fit; 0: none */
};

/* The notes' places in the file `exit`, between the progress and the response (sys_notes.c). */
enum {
    NOTE_AT = SANDBOX_RESPONSE_AT - sizeof(struct full_cache_note),
    DISK_NOTE_AT = NOTE_AT - sizeof(struct disk_note),
};

enum { CHUNK = 2 << 20 }; /* ext4 may refuse a write when less than this is free */

static uint8_t hits_of(const struct statfs *s, uint8_t full)
{
    enum { REST = 4096 }; /* with at most 1/REST free, the file system counts as full */

    return (uint8_t)((s->f_blocks != 0 && s->f_bavail <= s->f_blocks / REST ? full : 0) |
                     (s->f_files != 0 && s->f_ffree == 0 ? SANDBOX_HIT_FILES : 0));
}

static uint8_t percent_used(uint64_t all, uint64_t left)
{
    return (uint8_t)(all != 0 && left <= all ? (all - left) * 100 / all : 0);
}

static bool is_ext4_full(const struct statfs *s)
{
    return s->f_bavail < s->f_blocks / 2 && s->f_bavail * (uint64_t)s->f_bsize < CHUNK;
}

static void note_cache(const struct statfs *s, size_t mount, struct sandbox_cache_fill *fullest)
{
    const uint8_t bytes = is_ext4_full(s) ? 100 : percent_used(s->f_blocks, s->f_bavail);
    const uint8_t files = percent_used(s->f_files, s->f_ffree);
    const uint8_t percent = bytes > files ? bytes : files;

    /* A missing cache is a directory of the overlay. */
    if (s->f_type == EXT4_SUPER_MAGIC && percent > fullest->percent) {
        *fullest = (struct sandbox_cache_fill){ (uint8_t)mount, percent };
    }
}

static void note_caches(const struct sandbox_spec *spec, struct sandbox_cache_fill *fullest)
{
    struct statfs s;

    for (size_t i = 0; i < spec->mounts_len; i++) {
        if (spec->mounts[i].cache_bytes != 0 && statfs(spec->mounts[i].at, &s) == 0) {
            note_cache(&s, i, fullest);
        }
    }
}

/* Updates r's disk peaks. statfs() on the overlay at "/" reports the file system of its upper,
 * writable layer. */
static bool read_root(struct sandbox_result *r, struct statfs *s)
{
    if (statfs("/", s) != 0) {
        return false;
    }
    const uint64_t bytes = (s->f_blocks - s->f_bfree) * (uint64_t)s->f_bsize;
    const uint64_t files = s->f_files - s->f_ffree;
    r->disk_peak_bytes = bytes > r->disk_peak_bytes ? bytes : r->disk_peak_bytes;
    r->disk_peak_files = files > r->disk_peak_files ? files : r->disk_peak_files;
    return true;
}

/* Updates r's peaks and, with `hits`, flags the file systems that are full. */
void sandbox_hits_check(const struct sandbox_spec *spec, struct sandbox_result *r, bool hits)
{
    struct statfs s;

    note_caches(spec, &r->fullest_cache);
    if (read_root(r, &s) && hits) {
        r->hits |= hits_of(&s, SANDBOX_HIT_DISK);
    }
    if (hits && statfs("/dev/shm", &s) == 0) {
        r->hits |= hits_of(&s, SANDBOX_HIT_SHM);
    }
}

static uint64_t compute_safe_us(const struct statfs *s)
{
    enum { BYTES_PER_US = 4000, US_PER_FILE = 2 };
    const uint64_t by_bytes = s->f_bfree * (uint64_t)s->f_bsize / BYTES_PER_US;

    return s->f_files != 0 ? MIN(by_bytes, s->f_ffree * US_PER_FILE) : by_bytes;
}

/* A program may fill its disk, ignore a short write and delete the file, all within a second. So
 * the disk is sampled again before the fastest writer could have filled it, until it was seen full.
 * A small disk would need too many samples. */
static uint64_t compute_pause_us(const struct statfs *s, uint64_t peak_bytes)
{
    enum { PAUSE_MIN_US = 2000, PAUSE_MAX_US = 1000000 };
    const uint64_t size = s->f_blocks * (uint64_t)s->f_bsize;

    if (size < SANDBOX_DISK_SAMPLED_BYTES || peak_bytes + CHUNK > size) {
        return PAUSE_MAX_US;
    }
    return MIN(MAX(compute_safe_us(s), PAUSE_MIN_US), PAUSE_MAX_US);
}

static uint8_t disk_hits_of(const struct statfs *s, bool on_disk)
{
    return hits_of(s, SANDBOX_HIT_DISK) | (on_disk && is_ext4_full(s) ? SANDBOX_HIT_DISK : 0);
}

void sandbox_hits_note_refusal(const struct sandbox_job *job)
{
    const uint64_t now_us = sys_mono_us();

    (void)sys_pwrite_full(job->fd[SPAWN_FD_EXIT], &now_us, sizeof now_us,
                          DISK_NOTE_AT + offsetof(struct disk_note, refused_mono_us));
}

static void guard_disk(const struct sandbox_job *job, const struct statfs *s,
                       struct sandbox_result *r)
{
    const struct disk_note note = { r->disk_peak_bytes, r->disk_peak_files, 0 };
    const uint64_t size = job->spec.limits.disk_bytes;

    (void)sys_pwrite_full(job->fd[SPAWN_FD_EXIT], &note,
                          offsetof(struct disk_note, refused_mono_us), DISK_NOTE_AT);
    r->hits |= disk_hits_of(s, job->spec.limits.on_disk);
    if (size >= SANDBOX_DISK_SAMPLED_BYTES &&
        r->disk_peak_bytes + SANDBOX_DISK_MARGIN_BYTES >= size) {
        r->hits |= SANDBOX_HIT_DISK;
    }
}

uint64_t sandbox_hits_sample_disk(const struct sandbox_job *job, struct sandbox_result *r)
{
    const uint64_t peaks_before = r->disk_peak_bytes + r->disk_peak_files;
    struct statfs s = {};

    if (read_root(r, &s) && job->spec.guards_disk &&
        r->disk_peak_bytes + r->disk_peak_files != peaks_before) {
        guard_disk(job, &s, r);
    }
    return compute_pause_us(&s, r->disk_peak_bytes);
}

/* The agent process reads a worker's log, and may empty the pipe before a poll() sees the data. */
void sandbox_hits_watch_log(const struct sandbox_job *job)
{
    const int log = job->err_pipe[0];
    bool has_cache = false;

    for (size_t i = 0; i < job->spec.mounts_len; i++) {
        has_cache = has_cache || job->spec.mounts[i].cache_bytes != 0;
    }
    if (has_cache && fcntl(log, F_SETOWN, getpid()) == 0) {
        (void)fcntl(log, F_SETFL, fcntl(log, F_GETFL) | O_ASYNC);
    }
}

void sandbox_hits_note_full_cache(const struct sandbox_job *job, struct sandbox_result *r)
{
    struct sandbox_cache_fill fullest = { 0, 0 };

    note_caches(&job->spec, &fullest);
    if (fullest.percent >= SANDBOX_CACHE_FULL_PERCENT) {
        const struct full_cache_note note = { sys_mono_us(), fullest.mount };
        (void)sys_pwrite_full(job->fd[SPAWN_FD_EXIT], &note, sizeof note, NOTE_AT);
        r->fullest_cache = fullest;
    }
}

void sandbox_hits_recall(int run_dir, uint64_t since_mono_us, struct sandbox_fullness *f)
{
    AUTO_FD int fd = openat(run_dir, "exit", O_RDONLY | O_NOFOLLOW | O_CLOEXEC);
    struct full_cache_note cache;
    struct disk_note disk = {};

    if (sys_pread_full(fd, &cache, sizeof cache, NOTE_AT) == (ssize_t)sizeof cache &&
        cache.mono_us > since_mono_us) {
        f->fullest_cache = (struct sandbox_cache_fill){ (uint8_t)cache.mount, 100 };
    }
    if (sys_pread_full(fd, &disk, sizeof disk, DISK_NOTE_AT) > 0) {
        f->disk_bytes = MAX(f->disk_bytes, disk.peak_bytes);
        f->disk_files = MAX(f->disk_files, disk.peak_files);
        f->hits |= disk.refused_mono_us > since_mono_us ? SANDBOX_HIT_REFUSED : 0;
    }
}

static void note_caches_below(int root, struct str caches, struct sandbox_cache_fill *fullest)
{
    char path[NEEDS_PATH_CAP];
    struct statfs s;
    struct str at;

    for (size_t i = 0; str_split(&caches, '\0', &at); i++) {
        if (at.n == 0 || str_copy(path, sizeof path, at) != 0) {
            continue;
        }
        AUTO_FD int dir = sys_open_beneath(root, path, O_PATH | O_DIRECTORY, 0, SYS_IN_ROOT);
        if (dir >= 0 && fstatfs(dir, &s) == 0) {
            note_cache(&s, i, fullest);
        }
    }
}

void sandbox_hits_from_outside(int64_t init_pid, bool on_disk, struct str caches,
                               struct sandbox_fullness *ret)
{
    char path[48];
    struct statfs s;

    (void)snprintf(path, sizeof(path), "/proc/%lld/root", (long long)init_pid);
    AUTO_FD int root = open(path, O_PATH | O_DIRECTORY | O_CLOEXEC);
    if (root < 0 || fstatfs(root, &s) < 0) {
        return;
    }
    ret->hits |= disk_hits_of(&s, on_disk);
    ret->percent[SANDBOX_FILL_DISK] = percent_used(s.f_blocks, s.f_bavail);
    ret->disk_bytes = (s.f_blocks - s.f_bfree) * (uint64_t)s.f_bsize;
    ret->disk_files = s.f_files - s.f_ffree;
    ret->disk_safe_us = compute_safe_us(&s);
    ret->percent[SANDBOX_FILL_FILES] = percent_used(s.f_files, s.f_ffree);
    note_caches_below(root, caches, &ret->fullest_cache);
    AUTO_FD int shm = sys_open_beneath(root, "dev/shm", O_PATH | O_DIRECTORY, 0, SYS_IN_ROOT);
    if (shm >= 0 && fstatfs(shm, &s) == 0) {
        ret->hits |= hits_of(&s, SANDBOX_HIT_SHM);
        ret->percent[SANDBOX_FILL_SHM] = percent_used(s.f_blocks, s.f_bavail);
    }
}
