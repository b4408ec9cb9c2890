/* Reads and writes the files in the data directory: payloads, outputs of attempts, and small files
 * of state ("notes"); see files.h. */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/base/files.h"
#include "agent/sandbox/sandbox.h"
#include "common/ids.h"
#include "common/mem.h"
#include "common/sys/sys.h"
#include "common/sys/sys_body.h"

enum { NOTE_MAX = 4 * 1024 * 1024 };

static int write_new(int spool_fd, const char *name, const void *data, size_t n)
{
    AUTO_FD int fd =
        openat(spool_fd, name, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC | O_NOFOLLOW, 0600);

    if (fd < 0) {
        return -errno;
    }
    int rc = sys_write_full(fd, data, n);
    if (rc == 0 && fdatasync(fd) != 0) {
        rc = -errno;
    }
    return rc;
}

int files_new(int dirfd, const char *name)
{
    (void)unlinkat(dirfd, name, 0);
    AUTO_FD int fd =
        openat(dirfd, name, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC | O_NOFOLLOW, 0444);

    /* Make the file readable for all despite the umask, because a job reads its payload as another
     * user. That is safe: only the agent can enter the directory. */
    return fd < 0 || fchmod(fd, 0444) != 0 ? -errno : fd_take(&fd);
}

int files_write(int dirfd, const char *name, const void *data, size_t n)
{
    AUTO_FD int fd = files_new(dirfd, name);

    return fd < 0 ? fd : sys_write_full(fd, data, n);
}

int files_sync(int dirfd, const char *name)
{
    AUTO_FD int fd = openat(dirfd, name, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);

    if (fd < 0) {
        return -errno;
    }
    return fdatasync(fd) != 0 ? -errno : 0;
}

int files_keep(int spool_fd, const char *name, const void *data, size_t n, const char *run_id)
{
    char temporary[64];
    int rc;

    if (data != NULL) {
        (void)snprintf(temporary, sizeof temporary, "new-%s", run_id);
        name = temporary;
        rc = write_new(spool_fd, name, data, n);
    } else {
        rc = files_sync(spool_fd, name);
    }
    if (rc == 0 && renameat(spool_fd, name, spool_fd, run_id) != 0) {
        rc = -errno;
    }
    if (rc == 0) {
        rc = sys_fsync_dir(spool_fd);
    }
    if (rc != 0) {
        files_remove(spool_fd, name);
    }
    return rc;
}

void files_remove(int spool_fd, const char *name)
{
    (void)unlinkat(spool_fd, name, 0);
}

/* struct files_walk is really a DIR, a type that pure headers must not use. */
struct files_walk *files_walk_new(int dirfd)
{
    int fd = openat(dirfd, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    DIR *dir = fd >= 0 ? fdopendir(fd) : NULL;

    if (dir == NULL) {
        fd_close(fd);
    }
    return (struct files_walk *)dir;
}

const char *files_walk_next(struct files_walk *w)
{
    const struct dirent *entry;

    while ((entry = readdir((DIR *)w)) != NULL && entry->d_name[0] == '.') {
    }
    return entry != NULL ? entry->d_name : NULL;
}

struct files_walk *files_walk_free(struct files_walk *w)
{
    if (w != NULL) {
        closedir((DIR *)w);
    }
    return NULL;
}

void files_names(int dirfd, void (*fn)(void *arg, const char *name), void *arg)
{
    struct files_walk *w = files_walk_new(dirfd);

    for (const char *name; w != NULL && (name = files_walk_next(w)) != NULL;) {
        fn(arg, name);
    }
    files_walk_free(w);
}

static void sweep(void *arg, const char *name)
{
    struct ulid id;

    if (ulid_parse(str_of(name), &id) != 0) {
        files_remove(*(const int *)arg, name);
    }
}

void files_sweep(int spool_fd)
{
    files_names(spool_fd, sweep, &spool_fd);
}

void files_write_samples(int samples_fd, const char *name, const void *data, size_t n)
{
    AUTO_FD int fd =
        openat(samples_fd, name, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC | O_NOFOLLOW, 0600);

    if (fd < 0 || sys_write_full(fd, data, n) != 0) {
        files_remove(samples_fd, name);
    }
}

/* ---- the output of an attempt that ran on another node ---- */

static int output_dir(int outputs_fd, const char *dir_name)
{
    if (mkdirat(outputs_fd, dir_name, 0700) != 0 && errno != EEXIST) {
        return -errno;
    }
    int fd = openat(outputs_fd, dir_name, O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOFOLLOW);
    return fd < 0 ? -errno : fd;
}

/* Creates the file if it is missing. Readers expect stdout to exist, even if empty. */
static int output_touch(int dir, const char *name)
{
    AUTO_FD int fd = openat(dir, name, O_RDONLY | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0444);

    return fd < 0 ? -errno : 0;
}

static bool has_exit_record(const struct bytes *file)
{
    struct sandbox_result result;

    return file->n >= SANDBOX_RECORD_SIZE &&
           sandbox_record_decode(file->p, SANDBOX_RECORD_SIZE, &result) == 0;
}

int files_output_write(int outputs_fd, const char *dir_name, const struct bytes files[OUTPUT_FILES])
{
    bool any = false;

    for (size_t i = 0; i < OUTPUT_INSIDE; i++) {
        any = any || files[i].p != NULL;
    }
    if (!any) {
        return 0;
    }
    AUTO_FD int dir = output_dir(outputs_fd, dir_name);
    if (dir < 0) {
        return dir;
    }
    for (size_t i = 0; i < OUTPUT_INSIDE; i++) {
        if (files[i].p == NULL) {
            continue;
        }
        int rc = files_write(dir, files_output_names[i], files[i].p, files[i].n);
        rc = rc == 0 ? files_sync(dir, files_output_names[i]) : rc;
        if (rc != 0) {
            return rc;
        }
    }
    /* Beside an exit record, readers take a missing log for an empty one. */
    const size_t needed = has_exit_record(&files[SANDBOX_PART_EXIT]) ? 1 : OUTPUT_INSIDE;
    const int rc = files_output_touch(outputs_fd, dir_name, needed);
    return rc != 0 ? rc : files_output_settle(outputs_fd, dir_name);
}

int files_output_settle(int outputs_fd, const char *dir_name)
{
    AUTO_FD int dir = output_dir(outputs_fd, dir_name);
    int rc = dir < 0 ? dir : sys_fsync_dir(dir);

    return rc == 0 ? sys_fsync_dir(outputs_fd) : rc;
}

int files_output_sync(int runs_fd, const char *dir_name)
{
    int rc = 0;

    for (size_t i = 0; rc == 0 && i < OUTPUT_FILES; i++) {
        uint64_t bytes = 0;
        if (i >= OUTPUT_INDEX && i != OUTPUT_RESULTS) {
            continue;
        }
        AUTO_FD int fd = files_output_open(runs_fd, dir_name, files_output_names[i], &bytes);
        if (fd < 0) {
            rc = fd == -ENOENT && i != 0 ? 0 : fd;
        } else if (bytes != 0 && fdatasync(fd) != 0) {
            rc = -errno;
        }
    }
    return rc;
}

int files_output_move(int outputs_fd, const char *dir_name, const char *file, int spool_fd,
                      const char *name)
{
    AUTO_FD int dir = output_dir(outputs_fd, dir_name);

    if (dir < 0) {
        return dir;
    }
    return renameat(spool_fd, name, dir, file) != 0 ? -errno : 0;
}

int files_output_touch(int outputs_fd, const char *dir_name, size_t count)
{
    AUTO_FD int dir = output_dir(outputs_fd, dir_name);
    int rc = dir < 0 ? dir : 0;

    for (size_t i = 0; rc == 0 && i < count && i < OUTPUT_INSIDE; i++) {
        rc = output_touch(dir, files_output_names[i]);
    }
    return rc;
}

int files_output_open(int dirfd, const char *dir_name, const char *file, uint64_t *ret_bytes)
{
    char path[128];
    struct stat st;

    (void)snprintf(path, sizeof(path), "%s/%s", dir_name, file);
    AUTO_FD int fd = openat(dirfd, path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK);
    if (fd < 0 || fstat(fd, &st) != 0) {
        return -errno;
    }
    if (!S_ISREG(st.st_mode)) {
        return -EINVAL;
    }
    *ret_bytes = (uint64_t)st.st_size;
    return fd_take(&fd);
}

int files_output_link(int dirfd, const char *dir_name, bool results, uint64_t bytes, int spool_fd,
                      const char *name)
{
    const char *file = files_output_names[results ? OUTPUT_RESULTS : 0];
    char path[128];
    uint64_t has = 0;
    AUTO_FD int fd = files_output_open(dirfd, dir_name, file, &has);

    if (fd < 0 || has != bytes) {
        return fd < 0 ? fd : -ERANGE;
    }
    (void)snprintf(path, sizeof(path), "%s/%s", dir_name, file);
    return fchmod(fd, 0444) == 0 && linkat(dirfd, path, spool_fd, name, 0) == 0 ? 0 : -errno;
}

static int gather_one(const struct body *part, uint64_t *left, struct bytes *ret, bool *ret_sent)
{
    AUTO_BUF struct buf bytes = BUF_INIT(FILES_GATHER_MAX);
    const int rc = body_exists(part) ? body_read(part, (size_t)*left, &bytes) : 0;

    *ret_sent = rc != -EFBIG;
    *left -= bytes.len;
    ret->n = bytes.len;
    ret->p = buf_take(&bytes);
    return rc == -EFBIG ? 0 : rc;
}

_Static_assert((int)OUTPUT_INSIDE == SANDBOX_PARTS &&
                   (int)FILES_GATHER_MAX == SANDBOX_ROW_PARTS_MAX,
               "a row travels inside a message");

int files_output_gather(const struct sandbox_output *o, struct bytes files[OUTPUT_FILES],
                        bool sent[OUTPUT_FILES])
{
    const bool wrote =
        o != NULL && (body_size(sandbox_output_part(o, SANDBOX_PART_STDOUT)) != 0 ||
                      body_size(sandbox_output_part(o, SANDBOX_PART_STDERR)) != 0 ||
                      body_size(sandbox_output_part(o, SANDBOX_PART_EXIT)) > SANDBOX_RESPONSE_AT);
    uint64_t left = FILES_GATHER_MAX;
    int rc = 0;

    for (size_t i = 0; i < OUTPUT_FILES; i++) {
        files[i].p = mem_free(files[i].p);
        files[i].n = 0;
        sent[i] = true;
    }
    /* Go backwards: the last files (exit, index) are small, and should get their part of the byte
     * budget `left` before stdout uses it up. */
    for (size_t i = OUTPUT_INSIDE; wrote && rc == 0 && i-- > 0;) {
        rc = gather_one(sandbox_output_part(o, (enum sandbox_part)i), &left, &files[i], &sent[i]);
    }
    return rc;
}

int files_each(int dirfd, void (*fn)(void *arg, const char *name, struct str text), void *arg)
{
    int fd = openat(dirfd, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    DIR *dir = fd >= 0 ? fdopendir(fd) : NULL;
    const struct dirent *entry;

    if (dir == NULL) {
        int rc = -errno;
        fd_close(fd);
        return rc;
    }
    while ((entry = readdir(dir)) != NULL) {
        AUTO_BUF struct buf text = BUF_INIT(2 * NOTE_MAX);
        if (entry->d_name[0] != '.' &&
            sys_read_file(dirfd, entry->d_name, NOTE_MAX, &text, NULL) == 0) {
            fn(arg, entry->d_name, buf_str(&text));
        }
    }
    closedir(dir);
    return 0;
}

int files_copy_range(int dirfd, int from, uint64_t offset, uint64_t bytes, const char *name)
{
    enum { PIECE = 64 * 1024 };
    AUTO_MEM char *piece = mem_alloc(PIECE);

    AUTO_FD int out = files_new(dirfd, name);
    int rc = out < 0 ? out : 0;
    for (uint64_t at = 0; rc == 0 && at < bytes; at += PIECE) {
        const size_t n = bytes - at < PIECE ? (size_t)(bytes - at) : PIECE;
        rc = sys_pread_full(from, piece, n, offset + at) == (ssize_t)n
                 ? sys_write_full(out, piece, n)
                 : -EIO;
    }
    if (rc != 0) {
        files_remove(dirfd, name);
    }
    return rc;
}
