/* Reads the CDI files, and implements the host queries (stat, SONAME) that the pure code needs. */
#include "agent/hardware/sys_cdi.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <sys/stat.h>

#include "agent/hardware/cdi_internal.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys_fd.h"
#include "common/sys/sys_file.h"

enum { ENTRIES_MAX = 4096 }; /* the most entries in a directory, CDI files or not */

/* ---- directories ---- */

/* The names of a directory's CDI files, sorted. */
struct listing {
    size_t len;
    bool more; /* the directory has more CDI files than fit into `names` */
    char names[HARDWARE_CDI_FILES_MAX][NAME_MAX + 1];
};

static bool is_cdi_name(struct str name)
{
    return !str_starts(name, ".") &&
           (str_ends(name, ".json") || str_ends(name, ".yaml") || str_ends(name, ".yml"));
}

/* Inserts a file name in sorted order. If the listing is full, the name that sorts last is dropped,
 * so that the result does not depend on the order of readdir(). */
static void insert(struct listing *l, const char *name)
{
    size_t at = 0;
    while (at < l->len && strcmp(l->names[at], name) < 0) {
        at++;
    }
    if (l->len == HARDWARE_CDI_FILES_MAX) {
        l->more = true;
        if (at == l->len) {
            return;
        }
        l->len--;
    }
    memmove(l->names + at + 1, l->names + at, (l->len++ - at) * sizeof l->names[0]);
    (void)str_copy(l->names[at], sizeof l->names[at], str_of(name));
}

/* Lists a directory's CDI files. Returns 0, -E2BIG if it has too many entries, or another -Exxx. */
static int list(int dir_fd, struct listing *l)
{
    AUTO_FD int fd = fd_dup(dir_fd, 0);
    int rc = -E2BIG;

    l->len = 0;
    l->more = false;
    if (fd < 0) {
        return fd;
    }
    DIR *dir = fdopendir(fd);
    if (dir == NULL) {
        return -errno;
    }
    (void)fd_take(&fd);
    for (size_t i = 0; i <= ENTRIES_MAX; i++) {
        errno = 0;
        const struct dirent *entry = readdir(dir);
        if (entry == NULL) {
            rc = -errno;
            break;
        }
        if (is_cdi_name(str_of(entry->d_name))) {
            insert(l, entry->d_name);
        }
    }
    (void)closedir(dir);
    return rc;
}

/* Takes the next directory off the list, and strips surrounding spaces and trailing slashes. */
static bool next_dir(struct str *rest, struct str *ret)
{
    while (str_split(rest, ',', ret)) {
        *ret = str_trim(*ret);
        while (ret->n > 1 && str_ends(*ret, "/")) {
            ret->n--;
        }
        if (ret->n != 0) {
            return true;
        }
    }
    return false;
}

/* ---- reading ---- */

struct reading {
    struct hardware_cdi *c;
    size_t dir, files, bytes;
};

/* Stores a copy of a file's text, or of the reason why it is refused. */
static void store(struct reading *r, struct str dir, const char *name, struct str text,
                  bool refused)
{
    size_t path_cap = dir.n + 1 + strlen(name) + 1;
    char *path = mem_alloc(path_cap + text.n); /* The text follows the path in one block. */

    (void)snprintf(path, path_cap, "%.*s%s%s", STR_ARG(dir), name[0] != '\0' ? "/" : "", name);
    if (text.n != 0) {
        memcpy(path + path_cap, text.p, text.n);
    }
    INSIST(r->c->len < CDI_TEXTS_MAX);
    r->c->texts[r->c->len++] = (struct cdi_text){
        .path = path, .dir = r->dir, .text = { path + path_cap, text.n }, .refused = refused
    };
}

/* Fails unless the file or directory belongs to root and only root can write it. CDI files decide
 * which host files a job sees. */
static int check_owner(const struct stat *st, const char *what, struct err *e)
{
    if (st->st_uid != 0) {
        return err_say(e, -EPERM, "the %s belongs to user %u; it must belong to root", what,
                       (unsigned)st->st_uid);
    }
    if ((st->st_mode & (S_IWGRP | S_IWOTH)) != 0) {
        return err_say(e, -EPERM, "the %s has mode %04o; it must be writable only by root", what,
                       (unsigned)(st->st_mode & 07777));
    }
    return 0;
}

/* Opens a regular file. The type is checked first, because opening a device can have side effects.
 * Returns the descriptor, -EINVAL for another file type, or another -Exxx. */
static int open_regular(int dir_fd, const char *path, struct stat *st)
{
    if (fstatat(dir_fd, path, st, 0) != 0) {
        return -errno;
    }
    if (!S_ISREG(st->st_mode)) {
        return -EINVAL;
    }
    AUTO_FD int fd = openat(dir_fd, path, O_RDONLY | O_CLOEXEC | O_NONBLOCK | O_NOCTTY);
    if (fd < 0 || fstat(fd, st) != 0) {
        return -errno;
    }
    return S_ISREG(st->st_mode) ? fd_take(&fd) : -EINVAL;
}

static int read_file(struct reading *r, int dir_fd, const char *name, struct buf *text,
                     struct err *e)
{
    struct stat st = { 0 };
    AUTO_FD int fd = open_regular(dir_fd, name, &st);

    if (fd < 0) {
        return fd == -EINVAL ? err_say(e, fd, "it is not a regular file")
                             : err_set(e, fd, "the agent cannot open the file");
    }
    int rc = check_owner(&st, "file", e);
    if (rc != 0 || st.st_size == 0) {
        return rc;
    }
    if (st.st_size > HARDWARE_CDI_FILE_BYTES_MAX) {
        return err_say(e, -EFBIG, "the file has more than %d bytes", HARDWARE_CDI_FILE_BYTES_MAX);
    }
    size_t size = (size_t)st.st_size;
    if (r->bytes + size > HARDWARE_CDI_BYTES_MAX) {
        return err_say(e, -EFBIG,
                       "the files have more than %d bytes together; this one is left out",
                       HARDWARE_CDI_BYTES_MAX);
    }
    void *room = buf_reserve(text, size);
    ssize_t got = room != NULL ? sys_read_full(fd, room, size) : buf_error(text);
    if (got < 0) {
        return err_set(e, (int)got, "the agent cannot read the file");
    }
    buf_grow(text, (size_t)got);
    r->bytes += (size_t)got;
    return 0;
}

/* Reads the CDI files of one directory. After an error, e describes the directory's problem. */
static int read_dir(struct reading *r, struct str dir, struct err *e)
{
    char path[PATH_MAX];
    struct listing l;
    struct stat st;

    if (str_copy(path, sizeof path, dir) != 0) {
        return err_say(e, -ENAMETOOLONG, "the path of the directory is too long");
    }
    AUTO_FD int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0 || fstat(fd, &st) != 0) {
        return errno == ENOENT ? 0 : err_set(e, -errno, "the agent cannot open the directory");
    }
    int rc = list(fd, &l);
    if (rc != 0) {
        return rc == -E2BIG ? err_say(e, rc, "the directory has more than %d entries", ENTRIES_MAX)
                            : err_set(e, rc, "the agent cannot list the directory");
    }
    /* A user who can write the directory could add a link to any file that root owns. */
    rc = l.len != 0 ? check_owner(&st, "directory", e) : 0;
    size_t i = 0;
    for (; rc == 0 && i < l.len && r->files < HARDWARE_CDI_FILES_MAX; i++, r->files++) {
        AUTO_BUF struct buf text = BUF_INIT(HARDWARE_CDI_FILE_BYTES_MAX);
        struct err why = { 0 };
        const bool refused = read_file(r, fd, l.names[i], &text, &why) != 0;
        store(r, dir, l.names[i], refused ? str_of(why.text) : buf_str(&text), refused);
    }
    if (rc == 0 && (i < l.len || l.more)) {
        return err_say(e, -E2BIG, "there are more than %d files; the rest are left out",
                       HARDWARE_CDI_FILES_MAX);
    }
    return rc;
}

int hardware_cdi_read(const char *dirs, struct hardware_cdi **ret, struct err *e)
{
    struct reading r = { .c = mem_zalloc(sizeof *r.c) };
    struct str rest = str_of(dirs);
    struct str dir;

    for (; next_dir(&rest, &dir); r.dir++) {
        struct err why = { 0 };
        if (r.dir == HARDWARE_CDI_DIRS_MAX) {
            hardware_cdi_free(r.c);
            return err_say(e, -E2BIG, "there are more than %d directories of CDI files",
                           HARDWARE_CDI_DIRS_MAX);
        }
        if (read_dir(&r, dir, &why) != 0) {
            store(&r, dir, "", str_of(why.text), true);
        }
    }
    *ret = r.c;
    return 0;
}

struct hardware_cdi *hardware_cdi_free(struct hardware_cdi *c)
{
    for (size_t i = 0; c != NULL && i < c->len; i++) {
        mem_free(c->texts[i].path);
    }
    return mem_free(c);
}

/* ---- the host ---- */

static int host_stat(void *arg, const char *path, uint32_t *ret_mode, uint64_t *ret_number)
{
    struct stat st;
    if (stat(path, &st) != 0) {
        return -errno;
    }
    *ret_mode = st.st_mode;
    *ret_number = st.st_rdev;
    return 0;
}

static size_t library_read(void *arg, uint64_t offset, void *dst, size_t n)
{
    ssize_t got = offset <= INT64_MAX - n ? sys_pread_full(*(int *)arg, dst, n, offset) : 0;
    return got > 0 ? (size_t)got : 0;
}

static int host_soname(void *arg, const char *path, char *dst, size_t cap)
{
    struct stat st;
    AUTO_FD int fd = open_regular(AT_FDCWD, path, &st);
    return fd < 0 ? fd : hardware_cdi_soname(&(struct cdi_bytes){ library_read, &fd }, dst, cap);
}

int hardware_cdi_write(const struct hardware_cdi *c, struct str unhealthy, const char *kept,
                       struct json_w *w, struct err *e)
{
    const struct hardware_cdi_host host = { .stat = host_stat, .soname = host_soname };
    return hardware_cdi_report(c, &host, unhealthy, kept, w, e);
}

/* ---- changes ---- */

/* Hashes a file's status, or the error from opening it, into `stamp` and returns the result. The
 * ctime also changes with the owner and the mode. */
static uint64_t mix(uint64_t stamp, int fd)
{
    struct stat st = { 0 };
    int rc = fd < 0 ? fd : fstat(fd, &st);
    const uint64_t facts[] = {
        (uint64_t)rc,
        st.st_dev,
        st.st_ino,
        st.st_mode,
        st.st_uid,
        (uint64_t)st.st_size,
        (uint64_t)st.st_mtim.tv_sec,
        (uint64_t)st.st_mtim.tv_nsec,
        (uint64_t)st.st_ctim.tv_sec,
        (uint64_t)st.st_ctim.tv_nsec,
    };
    return map_hash(stamp, 0, facts, sizeof facts);
}

uint64_t hardware_cdi_stamp(int root_fd, const char *dirs)
{
    char path[PATH_MAX + NAME_MAX + 2];
    struct listing l;
    struct str rest = str_of(dirs);
    struct str dir;
    uint64_t stamp = 0;

    for (size_t n = 0; n < HARDWARE_CDI_DIRS_MAX && next_dir(&rest, &dir); n++) {
        if (str_copy(path, PATH_MAX, dir) != 0) {
            continue;
        }
        AUTO_FD int fd = sys_open_beneath(root_fd, path, O_RDONLY | O_DIRECTORY, 0, SYS_IN_ROOT);
        stamp = mix(stamp, fd);
        if (fd < 0 || list(fd, &l) != 0) {
            continue;
        }
        for (size_t i = 0; i < l.len; i++) {
            /* Open the file from root_fd, not from its directory: it may be a symbolic link with an
             * absolute target. */
            (void)snprintf(path + dir.n, sizeof path - dir.n, "/%s", l.names[i]);
            AUTO_FD int file = sys_open_beneath(root_fd, path, O_PATH, 0, SYS_IN_ROOT);
            stamp = mix(stamp, file);
        }
    }
    return stamp;
}
