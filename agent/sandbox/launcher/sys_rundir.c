/* A run's directory. The launcher creates it, init writes to it through descriptors, and the agent
 * reads it. */
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/sandbox/launcher/sys_launcher.h"
#include "common/insist.h"

static const struct {
    const char *name;
    enum spawn_fd fd;
} files[] = {
    { "stdout", SPAWN_FD_STDOUT }, { "stderr", SPAWN_FD_STDERR }, { "stderr.tail", SPAWN_FD_TAIL },
    { "index", SPAWN_FD_INDEX },   { "exit", SPAWN_FD_EXIT },
};

/* Creates a file that the agent may read: root:agent, 0640. The group is inherited from the
 * directory. */
static int make_file(int dir, const char *name)
{
    int fd = openat(dir, name, O_RDWR | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC, 0640);
    return fd < 0 ? -errno : fd;
}

/* Checks and duplicates a payload that came as a memory file. Such a file cannot become a layer, so
 * it must be small enough to be copied into the smallest sandbox. */
static int payload_take(int given, uint64_t *ret_bytes, struct err *e)
{
    enum { GIVEN_MAX = 32 * 1024, SEALS = F_SEAL_WRITE | F_SEAL_SHRINK | F_SEAL_GROW };
    const int seals = fcntl(given, F_GET_SEALS);
    struct stat st;
    if (seals < 0 || (seals & SEALS) != SEALS || fstat(given, &st) < 0 || st.st_size > GIVEN_MAX) {
        return err_say(e, -EINVAL,
                       "internal error: the payload is not a sealed memory file of up to %d bytes",
                       GIVEN_MAX);
    }
    *ret_bytes = (uint64_t)st.st_size;
    const int fd = fd_dup(given, 3);
    return fd < 0 ? err_set(e, fd, "cannot store the payload") : fd;
}

int sandbox_rundir_payload_open(struct launcher *l, struct ulid run, int given, uint64_t *ret_bytes,
                                struct err *e)
{
    struct stat st;
    if (given >= 0) {
        return payload_take(given, ret_bytes, e);
    }
    const char *id = ULID_TEXT(run);
    AUTO_FD int fd =
        sys_open_beneath(l->spool, id, O_RDONLY | O_NONBLOCK, 0, SYS_NO_SYMLINKS | SYS_NO_XDEV);
    if (fd < 0 || fstat(fd, &st) < 0) {
        return err_set(e, fd < 0 ? fd : -errno, "cannot open the payload 'spool/%s'", id);
    }
    /* Accept only a regular file that the agent owns, which rules out another user's file. The link
     * count would prove nothing, because earlier attempts have hard links to the file. */
    if (!S_ISREG(st.st_mode) || st.st_uid != l->agent_uid) {
        return err_say(e, -EINVAL,
                       "the payload 'spool/%s' is not a regular file that the agent owns", id);
    }
    *ret_bytes = (uint64_t)st.st_size;
    return fd_take(&fd);
}

int sandbox_rundir_payload_link(int dir, int payload, const char *named, struct err *e)
{
    char second[sizeof SANDBOX_PAYLOAD_DIR + NAME_MAX + 8];
    /* The payload is linked by descriptor: the agent could point its name at another file. */
    char file[32];
    snprintf(file, sizeof(file), "/proc/self/fd/%d", payload);
    if (fchmod(payload, 0444) < 0 || mkdirat(dir, "in", 0755) < 0 ||
        mkdirat(dir, "in/run", 0755) < 0 || mkdirat(dir, "in/run/agent", 0755) < 0 ||
        linkat(AT_FDCWD, file, dir, "in/run/agent/payload", AT_SYMLINK_FOLLOW) < 0) {
        return err_set(e, -errno, "cannot put the run's payload at /run/agent/payload");
    }
    snprintf(second, sizeof(second), "in%s", named != NULL ? named : "");
    if (named != NULL && (mkdirat(dir, "in" SANDBOX_PAYLOAD_DIR, 0755) < 0 ||
                          linkat(AT_FDCWD, file, dir, second, AT_SYMLINK_FOLLOW) < 0)) {
        return err_set(e, -errno, "cannot give the payload its file name");
    }
    return 0;
}

/* The launcher keeps no spec, and may be restarted while the worker lives. */
static int write_cache_paths(int dir, const struct sandbox_spec *spec)
{
    AUTO_BUF struct buf paths = BUF_INIT(RUNDIR_CACHES_MAX + 1);

    for (size_t i = 0; i < spec->mounts_len; i++) {
        (void)buf_adds(&paths, spec->mounts[i].cache_bytes != 0 ? spec->mounts[i].at : "");
        (void)buf_addc(&paths, '\0');
    }
    if (paths.len == spec->mounts_len || buf_error(&paths) != 0) {
        return buf_error(&paths);
    }
    AUTO_FD int fd = make_file(dir, "caches");
    return fd < 0 ? fd : sys_write_full(fd, paths.data, paths.len);
}

int sandbox_rundir_add_data(struct spare *home, const struct sandbox_spec *spec, struct err *e)
{
    const struct str devices = str_of(spec->devices);
    int rc = 0;
    if (str_of(spec->files).n != 0) {
        rc = home->fds[SPAWN_FD_FILES] = make_file(home->dir, "files");
    }
    if (rc >= 0 && devices.n != 0) {
        AUTO_FD int fd = make_file(home->dir, "devices");
        rc = fd < 0 ? fd : sys_write_full(fd, devices.p, devices.n);
    }
    if (rc >= 0 && sandbox_door_is_workers(spec->door)) {
        rc = make_file(home->dir, SANDBOX_DOOR_FILE);
        fd_close(rc);
        rc = rc < 0 ? rc : write_cache_paths(home->dir, spec);
    }
    return rc < 0 ? err_set(e, rc, "cannot create a run's file") : 0;
}

/* ---- spare directories: made ahead, so that a run begins with one rename ---- */

static void spare_name(const struct launcher *l, unsigned long number, char dst[SANDBOX_DIR_CAP])
{
    snprintf(dst, SANDBOX_DIR_CAP, "%s%u", l->spare_prefix, (unsigned)number);
}

void sandbox_rundir_spare_close(struct spare *s)
{
    s->dir = fd_close(s->dir);
    for (size_t i = 0; i < SPAWN_FDS_MAX; i++) {
        s->fds[i] = fd_close(s->fds[i]);
    }
}

void sandbox_rundir_spare_drop(struct launcher *l, struct spare *s)
{
    char name[SANDBOX_DIR_CAP];
    spare_name(l, s->number, name);
    sandbox_rundir_spare_close(s);
    (void)sys_remove_tree(l->runs, name, NULL);
}

static int spare_fill(struct launcher *l, struct spare *s, struct err *e)
{
    char name[SANDBOX_DIR_CAP];
    spare_name(l, s->number, name);
    if (mkdirat(l->runs, name, 0750) < 0) {
        return err_set(e, -errno, "cannot create a run's directory");
    }
    s->dir = openat(l->runs, name, O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOFOLLOW);
    if (s->dir < 0) {
        return err_set(e, -errno, "cannot open a run's directory");
    }
    for (size_t i = 0; i < ARRAY_LEN(files); i++) {
        int fd = make_file(s->dir, files[i].name);
        if (fd < 0) {
            return err_set(e, fd, "cannot create a run's file '%s'", files[i].name);
        }
        s->fds[files[i].fd] = fd;
    }
    AUTO_FD int usage = make_file(s->dir, "usage");
    AUTO_FD int state =
        openat(s->dir, "sandbox", O_WRONLY | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC, 0600);
    return usage < 0 || state < 0
               ? err_set(e, usage < 0 ? usage : -errno, "cannot create a run's file")
               : 0;
}

static void spare_init(struct launcher *l, struct spare *s)
{
    *s = (struct spare){ .number = l->spare_number++, .dir = -1 };
    for (size_t i = 0; i < SPAWN_FDS_MAX; i++) {
        s->fds[i] = -1;
    }
}

static int spare_make(struct launcher *l, struct spare *s, struct err *e)
{
    spare_init(l, s);
    int rc = spare_fill(l, s, e);
    if (rc < 0) {
        sandbox_rundir_spare_drop(l, s);
    }
    return rc;
}

bool sandbox_rundir_refill(struct launcher *l)
{
    struct err e = { 0 };
    if (l->spares_len >= SPARES_MAX / 2 || spare_make(l, &l->spares[l->spares_len], &e) < 0) {
        return false; /* a failure is reported when a run needs the directory */
    }
    l->spares_len++;
    return true;
}

void sandbox_rundir_drop_spares(struct launcher *l)
{
    while (l->spares_len > 0) {
        sandbox_rundir_spare_drop(l, &l->spares[--l->spares_len]);
    }
}

/* Empties a file of an ended run for the next run, and returns it open. Returns -EBUSY if another
 * process has it open and would see the next run's data. A write lease detects that (fcntl(2)), and
 * nobody can open the file by name meanwhile. With `record` (the files exit, usage and sandbox) one
 * zero byte is kept, because freeing its block costs a disk request on mounts with "discard". The
 * file system persists the new size no later than the directory's next name, so even after a crash
 * no run has another run's record. */
static int file_reuse(int dir, const char *name, bool record)
{
    struct stat st;
    AUTO_FD int fd = openat(dir, name, O_RDWR | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0 || fstat(fd, &st) < 0) {
        return fd < 0 ? -errno : -EIO;
    }
    /* The agent makes an output read-only before it links the output as a payload. */
    const bool is_shared =
        st.st_nlink != 1 || st.st_uid != geteuid() || (st.st_mode & S_IWUSR) == 0;
    if (!S_ISREG(st.st_mode) || is_shared || fcntl(fd, F_SETLEASE, F_WRLCK) < 0) {
        return -EBUSY;
    }
    (void)fcntl(fd, F_SETLEASE, F_UNLCK);
    int rc = st.st_size > 0 && ftruncate(fd, record ? 1 : 0) < 0 ? -errno : 0;
    if (rc == 0 && record && st.st_size > 0) {
        rc = sys_pwrite_full(fd, "", 1, 0);
    }
    return rc < 0 ? rc : fd_take(&fd);
}

static int spare_reuse(struct spare *s)
{
    static const char *const records[] = { "usage", "sandbox" };
    for (size_t i = 0; i < ARRAY_LEN(records); i++) {
        AUTO_FD int fd = file_reuse(s->dir, records[i], true);
        if (fd < 0) {
            return fd;
        }
    }
    for (size_t i = 0; i < ARRAY_LEN(files); i++) {
        int fd = file_reuse(s->dir, files[i].name, files[i].fd == SPAWN_FD_EXIT);
        if (fd == -ENOENT) { /* a large or linked output was taken out */
            fd = make_file(s->dir, files[i].name);
        }
        if (fd < 0) {
            return fd;
        }
        s->fds[files[i].fd] = fd;
    }
    return 0;
}

static bool has_more(int dir)
{
    static const char *const more[] = { "in", "files", "devices", SANDBOX_DOOR_FILE };
    for (size_t i = 0; i < ARRAY_LEN(more); i++) {
        if (faccessat(dir, more[i], F_OK, AT_SYMLINK_NOFOLLOW) == 0) {
            return true;
        }
    }
    return false;
}

bool sandbox_rundir_recycle(struct launcher *l, const char *name, int dir)
{
    char spare[SANDBOX_DIR_CAP];
    struct spare *s = &l->spares[l->spares_len];
    if (l->spares_len >= SPARES_MAX || has_more(dir)) {
        return false;
    }
    spare_init(l, s);
    spare_name(l, s->number, spare);
    s->dir = fd_dup(dir, 3);
    if (s->dir < 0 || renameat2(l->runs, name, l->runs, spare, RENAME_NOREPLACE) < 0) {
        s->dir = fd_close(s->dir);
        return false;
    }
    if (spare_reuse(s) < 0) {
        sandbox_rundir_spare_drop(l, s);
    } else {
        l->spares_len++;
    }
    return true;
}

int sandbox_rundir_spare_take(struct launcher *l, struct spare *ret, struct err *e)
{
    if (l->spares_len == 0) {
        /* Do a queued removal, which may yield a spare: recycling is cheaper than creating. */
        (void)sandbox_helper_chore(l);
    }
    if (l->spares_len > 0) {
        *ret = l->spares[--l->spares_len];
        return 0;
    }
    return spare_make(l, ret, e);
}

int sandbox_rundir_name(const struct slot *s, struct ulid run, uint32_t attempt, struct err *e)
{
    char name[SANDBOX_DIR_CAP];
    char from[SANDBOX_DIR_CAP];
    sandbox_dir_name(run, attempt, name);
    spare_name(s->l, s->home.number, from);
    int rc = sandbox_recent_note(s->l, s->box.slot, run, attempt);
    if (rc < 0 || renameat2(s->l->runs, from, s->l->runs, name, RENAME_NOREPLACE) < 0) {
        return err_set(e, rc < 0 ? rc : -errno, "cannot create the run's directory '%s'", name);
    }
    return 0;
}

void sandbox_rundir_undo(struct launcher *l, struct ulid run, uint32_t attempt)
{
    char name[SANDBOX_DIR_CAP];
    sandbox_dir_name(run, attempt, name);
    (void)sys_remove_tree(l->runs, name, NULL);
}

int sandbox_rundir_state_write(int dir, const struct sandbox_state *s)
{
    uint8_t bytes[STATE_MAX];
    size_t n = sandbox_state_encode(s, bytes);
    AUTO_FD int fd = openat(dir, "sandbox", O_WRONLY | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600);
    return fd < 0 ? -errno : sys_pwrite_full(fd, bytes, n, 0);
}

static ssize_t read_whole(int dir, const char *name, void *dst, size_t cap)
{
    AUTO_FD int fd = openat(dir, name, O_RDONLY | O_NOFOLLOW | O_CLOEXEC);
    return fd < 0 ? -errno : sys_pread_full(fd, dst, cap, 0);
}

struct str sandbox_rundir_read_caches(int dir, char dst[RUNDIR_CACHES_MAX])
{
    const ssize_t n = read_whole(dir, "caches", dst, RUNDIR_CACHES_MAX);

    return (struct str){ dst, n < 0 ? 0 : (size_t)n };
}

int sandbox_rundir_state_read(int dir, struct sandbox_state *ret)
{
    uint8_t bytes[STATE_MAX];
    ssize_t n = read_whole(dir, "sandbox", bytes, sizeof(bytes));
    return n < 0 ? (int)n : sandbox_state_decode(bytes, (size_t)n, ret);
}

int sandbox_rundir_record_read(int dir, struct sandbox_result *ret)
{
    uint8_t bytes[SANDBOX_RECORD_SIZE] = { 0 };
    ssize_t n = read_whole(dir, "exit", bytes, sizeof(bytes));
    if (n >= 0 && bytes[0] == 0) { /* empty, or zeroed in a recycled directory */
        return -ENOENT;
    }
    return n < 0 ? (int)n : sandbox_record_decode(bytes, (size_t)n, ret);
}

int sandbox_rundir_record_write(int dir, const struct sandbox_result *r)
{
    uint8_t bytes[SANDBOX_RECORD_SIZE];
    sandbox_record_encode(r, bytes);
    AUTO_FD int fd = openat(dir, "exit", O_WRONLY | O_NOFOLLOW | O_CLOEXEC);
    int rc = fd < 0 ? -errno : sys_pwrite_full(fd, bytes, sizeof(bytes), 0);
    return rc < 0 ? rc : (fdatasync(fd) < 0 ? -errno : 0);
}

int sandbox_rundir_usage_write(int dir, const struct sandbox_usage *u)
{
    uint8_t bytes[USAGE_SIZE];
    sandbox_usage_encode(u, bytes);
    AUTO_FD int fd = openat(dir, "usage", O_WRONLY | O_NOFOLLOW | O_CLOEXEC);
    if (fd < 0 && errno == ENOENT) {
        fd = make_file(dir, "usage");
    }
    return fd < 0 ? -EIO : sys_pwrite_full(fd, bytes, sizeof(bytes), 0);
}

int sandbox_rundir_usage_read(int dir, struct sandbox_usage *ret)
{
    uint8_t bytes[USAGE_SIZE];
    ssize_t n = read_whole(dir, "usage", bytes, sizeof(bytes));
    return n < 0 ? (int)n : sandbox_usage_decode(bytes, (size_t)n, ret);
}
