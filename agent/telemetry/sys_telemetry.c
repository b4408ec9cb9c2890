/*
 * sys_telemetry - opens a slot's cgroup files and reads each with one pread, without allocating.
 */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <unistd.h>

#include "agent/telemetry/sys_disks.h"
#include "agent/telemetry/sys_rdt.h"
#include "agent/telemetry/telemetry.h"
#include "common/sys/sys_fd.h"

enum { READ_MAX = 8192 }; /* memory.stat is the largest: 1.5 to 3 KiB */

void telemetry_fds_init(struct telemetry_fds *fds)
{
    for (unsigned i = 0; i < TELEMETRY_FILE_COUNT; i++) {
        fds->fd[i] = -1;
    }
}

void telemetry_fds_close(struct telemetry_fds *fds)
{
    for (unsigned i = 0; i < TELEMETRY_FILE_COUNT; i++) {
        fds->fd[i] = fd_close(fds->fd[i]);
    }
}

static void open_one(struct telemetry_fds *fds, int dir, enum telemetry_file file)
{
    const char *name = telemetry_file_name(file);
    bool resettable = file == TELEMETRY_V2_MEMORY_PEAK || file == TELEMETRY_V1_MEMORY_MAX_USAGE;

    if (dir < 0) {
        return;
    }
    if (resettable) {
        fds->fd[file] = openat(dir, name, O_RDWR | O_CLOEXEC | O_NOFOLLOW);
    }
    if (fds->fd[file] < 0) {
        fds->fd[file] = openat(dir, name, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
    }
}

static void open_memory(const struct telemetry_dirs *d, struct telemetry_fds *fds)
{
    if (d->memory >= 0) {
        open_one(fds, d->memory, TELEMETRY_V1_MEMORY_USAGE);
        open_one(fds, d->memory, TELEMETRY_V1_MEMORY_MAX_USAGE);
        open_one(fds, d->memory, TELEMETRY_V1_MEMORY_STAT);
        open_one(fds, d->memory, TELEMETRY_V1_MEMORY_OOM_CONTROL);
        open_one(fds, d->memory, TELEMETRY_V1_MEMORY_KMEM_USAGE);
    } else {
        open_one(fds, d->v2, TELEMETRY_V2_MEMORY_CURRENT);
        open_one(fds, d->v2, TELEMETRY_V2_MEMORY_PEAK);
        open_one(fds, d->v2, TELEMETRY_V2_MEMORY_STAT);
        open_one(fds, d->v2, TELEMETRY_V2_MEMORY_EVENTS);
    }
}

int telemetry_open(const struct telemetry_dirs *dirs, struct telemetry_fds *ret, struct err *e)
{
    struct telemetry_fds fds;
    bool any = false;

    telemetry_fds_init(&fds);
    open_memory(dirs, &fds);
    open_one(&fds, dirs->cpu, TELEMETRY_V1_CPU_STAT);
    if (dirs->cpuacct >= 0) {
        open_one(&fds, dirs->cpuacct, TELEMETRY_V1_CPUACCT_USAGE);
        open_one(&fds, dirs->cpuacct, TELEMETRY_V1_CPUACCT_STAT);
    } else {
        open_one(&fds, dirs->v2, TELEMETRY_V2_CPU_STAT);
    }
    if (dirs->blkio >= 0) {
        open_one(&fds, dirs->blkio, TELEMETRY_V1_IO_SERVICE_BYTES);
        open_one(&fds, dirs->blkio, TELEMETRY_V1_IO_SERVICED);
    } else {
        open_one(&fds, dirs->v2, TELEMETRY_V2_IO_STAT);
    }
    open_one(&fds, dirs->pids >= 0 ? dirs->pids : dirs->v2, TELEMETRY_PIDS_CURRENT);
    open_one(&fds, dirs->pids >= 0 ? dirs->pids : dirs->v2, TELEMETRY_PROCS);
    open_one(&fds, dirs->v2, TELEMETRY_CPU_PRESSURE);
    open_one(&fds, dirs->v2, TELEMETRY_MEMORY_PRESSURE);
    open_one(&fds, dirs->v2, TELEMETRY_IO_PRESSURE);
    for (unsigned i = 0; i < TELEMETRY_FILE_COUNT; i++) {
        any |= fds.fd[i] >= 0;
    }
    if (!any) {
        return err_say(e, -ENOENT, "no cgroup file can be opened: runs cannot be measured");
    }
    *ret = fds;
    return 0;
}

/* Is this file needed for a sample? The others are needed only for a run's totals. */
static bool in_sample(enum telemetry_file f)
{
    return f != TELEMETRY_V2_MEMORY_PEAK && f != TELEMETRY_V1_MEMORY_MAX_USAGE &&
           f != TELEMETRY_V2_MEMORY_EVENTS && f != TELEMETRY_V1_MEMORY_OOM_CONTROL &&
           f != TELEMETRY_CPU_PRESSURE && f != TELEMETRY_MEMORY_PRESSURE &&
           f != TELEMETRY_IO_PRESSURE && f != TELEMETRY_NET_RX_PACKETS &&
           f != TELEMETRY_NET_TX_PACKETS;
}

static bool is_wanted(enum telemetry_file f, enum telemetry_depth depth)
{
    if (depth == TELEMETRY_CPU) {
        return f == TELEMETRY_V2_CPU_STAT || f == TELEMETRY_V1_CPUACCT_USAGE ||
               f == TELEMETRY_CPU_PRESSURE || f == TELEMETRY_IO_PRESSURE;
    }
    if (depth == TELEMETRY_BRIEF) {
        return f == TELEMETRY_V2_CPU_STAT || f == TELEMETRY_V1_CPUACCT_USAGE ||
               f == TELEMETRY_V2_MEMORY_CURRENT || f == TELEMETRY_V1_MEMORY_USAGE ||
               f == TELEMETRY_V2_MEMORY_PEAK || f == TELEMETRY_V1_MEMORY_MAX_USAGE;
    }
    return f != TELEMETRY_PROCS && (depth == TELEMETRY_ALL || in_sample(f));
}

/* Reads one file into r. Returns 0, except if a resctrl counter of some cache domain gave no
 * number: then it returns TELEMETRY_HAS_LLC or TELEMETRY_HAS_MBM (or both), because that sum over
 * the domains is invalid. */
static uint32_t read_file(int fd, enum telemetry_file file, struct telemetry_reading *r)
{
    char text[READ_MAX];
    ssize_t n = 0;

    if (file == TELEMETRY_RDT_ALL) {
        return telemetry_rdt_read(fd, r);
    }
    if (telemetry_file_rdt(file)) {
        n = telemetry_rdt_pread(fd, text, sizeof(text));
        if (n >= 0 && telemetry_parse(file, (struct str){ text, (size_t)n }, r) == 0) {
            return 0;
        }
        return file < TELEMETRY_RDT_MBM ? TELEMETRY_HAS_LLC : TELEMETRY_HAS_MBM;
    }
    do {
        n = pread(fd, text, sizeof(text), 0);
    } while (n < 0 && errno == EINTR);
    if (n >= 0) {
        const struct str got = { text, (size_t)n };
        (void)telemetry_parse_disks(file, got, telemetry_disks_of(file, got), r);
    }
    return 0;
}

void telemetry_read_memory(const struct telemetry_fds *fds, bool parts, struct telemetry_reading *r)
{
    const enum telemetry_file v1 = parts ? TELEMETRY_V1_MEMORY_STAT : TELEMETRY_V1_MEMORY_USAGE;
    const enum telemetry_file v2 = parts ? TELEMETRY_V2_MEMORY_STAT : TELEMETRY_V2_MEMORY_CURRENT;
    const enum telemetry_file file = fds->fd[v1] >= 0 ? v1 : v2;

    if (fds->fd[file] >= 0) {
        (void)read_file(fds->fd[file], file, r);
    }
}

int telemetry_read(const struct telemetry_fds *fds, enum telemetry_depth depth,
                   struct telemetry_reading *ret)
{
    struct telemetry_reading r = { 0 };
    uint32_t cut = 0;

    for (unsigned i = 0; i < TELEMETRY_FILE_COUNT; i++) {
        enum telemetry_file file = (enum telemetry_file)i;
        if (fds->fd[i] >= 0 && is_wanted(file, depth)) {
            cut |= read_file(fds->fd[i], file, &r);
        }
    }
    r.has &= ~cut; /* drop sums that lack a cache domain: they would look like a counter reset */
    if (r.has == 0) {
        return -ENODATA;
    }
    *ret = r;
    return 0;
}

int telemetry_processes(const struct telemetry_fds *fds, uint64_t *ret)
{
    char text[READ_MAX];
    uint64_t lines = 0;
    off_t at = 0;
    ssize_t n;
    char path[32];

    /* Reopen the file: with cgroup v1, an open file keeps returning its cached list as long as it
     * is read at least once a second. */
    (void)snprintf(path, sizeof path, "/proc/self/fd/%d", fds->fd[TELEMETRY_PROCS]);
    AUTO_FD int fresh = open(path, O_RDONLY | O_CLOEXEC);
    const int fd = fresh >= 0 ? fresh : fds->fd[TELEMETRY_PROCS];
    while ((n = pread(fd, text, sizeof(text), at)) > 0) {
        for (ssize_t i = 0; i < n; i++) {
            lines += text[i] == '\n';
        }
        at += n;
    }
    if (n < 0) {
        return -ENOENT;
    }
    *ret = lines;
    return 0;
}

int telemetry_peak_reset(const struct telemetry_fds *fds)
{
    int v1 = fds->fd[TELEMETRY_V1_MEMORY_MAX_USAGE];
    int fd = v1 >= 0 ? v1 : fds->fd[TELEMETRY_V2_MEMORY_PEAK];

    if (fd >= 0 && pwrite(fd, "0", 1, 0) == 1) {
        return 0;
    }
    return -EOPNOTSUPP;
}
