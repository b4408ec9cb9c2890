/*
 * sys_remove_tree(): depth first, without recursion and with a handful of descriptors at any depth.
 *
 * A stack records the device and inode of each directory above the one being emptied. Going up
 * opens ".." and compares it with the stack, so an attacker who moves a directory while we are in
 * it cannot lead us out of the tree. The nearest directories keep their streams open, so reading
 * resumes where the subdirectory was found; restarting from the beginning gets slower each time.
 */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys_fd.h"
#include "common/sys/sys_file.h"

enum {
    TREE_DEPTH_MAX = 65536, /* a cap, because relative calls can nest directories beyond PATH_MAX */
    TREE_ROUNDS_MAX = 1000, /* retries when another process refills a directory that we emptied */
    TREE_STREAMS_MAX = 8,
};

struct level {
    dev_t dev;
    ino_t ino;
    DIR *dir;                /* the open stream; NULL: read again from the start */
    char name[NAME_MAX + 1]; /* this directory's name in its parent */
};

struct tree {
    struct level *levels;
    size_t depth;
    size_t cap;
    dev_t dev; /* device of the top directory; any other device is another mount */
    int fd;    /* the innermost directory */
};

static void level_close(struct level *l)
{
    if (l->dir != NULL) {
        (void)closedir(l->dir);
        l->dir = NULL;
    }
}

static int tree_push(struct tree *t, int fd, const char *name)
{
    struct stat st;
    if (fstat(fd, &st) < 0) {
        return -errno;
    }
    if (t->depth == 0) {
        t->dev = st.st_dev;
    } else if (st.st_dev != t->dev) {
        return -EXDEV;
    }
    if (t->depth == TREE_DEPTH_MAX) {
        return -ELOOP;
    }
    if (t->depth == t->cap) {
        size_t cap = t->cap != 0 ? t->cap * 2 : 16;
        t->levels = mem_realloc(t->levels, cap * sizeof *t->levels);
        t->cap = cap;
    }
    struct level *l = &t->levels[t->depth];
    l->dev = st.st_dev;
    l->ino = st.st_ino;
    l->dir = NULL;
    int r = str_copy(l->name, sizeof l->name, str_of(name));
    if (r != 0) {
        return r;
    }
    if (t->depth >= TREE_STREAMS_MAX) {
        level_close(&t->levels[t->depth - TREE_STREAMS_MAX]);
    }
    t->depth++;
    fd_close(t->fd);
    t->fd = fd;
    return 0;
}

/* Opens the directory `name`. With `down` (descending into the tree) it refuses to cross a mount,
 * even a bind mount of the same file system. */
static int open_step(int dirfd, const char *name, bool down)
{
    if (!down) {
        return sys_open_dir(dirfd, name, false);
    }
    return sys_open_beneath(dirfd, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW, 0,
                            SYS_NO_XDEV | SYS_NO_SYMLINKS);
}

/* Opens a directory for emptying, making it accessible first if needed. */
static int open_to_empty(int dirfd, const char *name, bool down)
{
    int fd = open_step(dirfd, name, down);
    if (fd != -EACCES) {
        return fd;
    }
    /* Before Linux 6.6, fchmodat() always follows links. So open the directory with O_PATH and
     * chmod its /proc name. */
    AUTO_FD int path = sys_open_dir(dirfd, name, true);
    if (path < 0) {
        return path;
    }
    char link[32];
    (void)snprintf(link, sizeof link, "/proc/self/fd/%d", path);
    if (chmod(link, 0700) < 0) {
        return -errno;
    }
    return open_step(dirfd, name, down);
}

/* Unlinks name unless it is a directory. Returns 0, 1 for a directory, or -Exxx. */
static int remove_file(int dirfd, const char *name)
{
    if (unlinkat(dirfd, name, 0) == 0 || errno == ENOENT) {
        return 0;
    }
    int r = -errno;
    if (r == -EISDIR || r == -EPERM || r == -EACCES) {
        struct stat st;
        if (fstatat(dirfd, name, &st, AT_SYMLINK_NOFOLLOW) < 0) {
            return errno == ENOENT ? 0 : -errno;
        }
        if (S_ISDIR(st.st_mode)) {
            return 1;
        }
    }
    return r;
}

/* Like remove_file(), but makes the directory writable if needed: it may be readable and yet not
 * writable. */
static int remove_file_hard(int dirfd, const char *name)
{
    int r = remove_file(dirfd, name);
    if (r == -EACCES && fchmod(dirfd, 0700) == 0) {
        r = remove_file(dirfd, name);
    }
    return r;
}

static int level_open(struct level *l, int fd)
{
    AUTO_FD int copy = openat(fd, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    l->dir = copy < 0 ? NULL : fdopendir(copy);
    if (l->dir == NULL) {
        int r = -errno;
        return r < 0 ? r : -EIO;
    }
    (void)fd_take(&copy);
    return 0;
}

/* Removes all files of the innermost directory. *ret_sub is the name of a subdirectory that is
 * left, or "". */
static int empty_files(const struct tree *t, char ret_sub[NAME_MAX + 1])
{
    INSIST(t->depth >= 1 && t->levels != NULL);
    struct level *l = &t->levels[t->depth - 1];
    bool whole = l->dir == NULL;
    int r = whole ? level_open(l, t->fd) : 0;
    ret_sub[0] = '\0';
    while (r == 0) {
        errno = 0;
        const struct dirent *d = readdir(l->dir);
        if (d == NULL && errno == 0 && !whole) {
            rewinddir(l->dir); /* pick up entries that were added or skipped meanwhile */
            whole = true;
            continue;
        }
        if (d == NULL) {
            r = -errno;
            break;
        }
        if (strcmp(d->d_name, ".") == 0 || strcmp(d->d_name, "..") == 0) {
            continue;
        }
        r = d->d_type == DT_DIR ? 1 : remove_file_hard(t->fd, d->d_name);
        if (r == 1) {
            r = str_copy(ret_sub, NAME_MAX + 1, str_of(d->d_name));
            if (r == 0 && unlinkat(t->fd, d->d_name, AT_REMOVEDIR) < 0) {
                return 0; /* not empty, or another error: the caller descends into it */
            }
            ret_sub[0] = '\0';
        }
    }
    level_close(l);
    return r;
}

/* Leaves the innermost directory, which is empty, and removes it from the one above. */
static int tree_pop(struct tree *t)
{
    INSIST(t->depth >= 2 && t->levels != NULL);
    const struct level *inner = &t->levels[t->depth - 1];
    const struct level *outer = &t->levels[t->depth - 2];
    struct stat st;
    AUTO_FD int up = open_to_empty(t->fd, "..", false);
    if (up < 0) {
        return up;
    }
    if (fstat(up, &st) < 0) {
        return -errno;
    }
    if (st.st_dev != outer->dev || st.st_ino != outer->ino) {
        return -EBUSY; /* the directory was moved elsewhere meanwhile */
    }
    if (unlinkat(up, inner->name, AT_REMOVEDIR) < 0 && errno != ENOENT) {
        int r = -errno;
        if (r != -EACCES || fchmod(up, 0700) < 0 || unlinkat(up, inner->name, AT_REMOVEDIR) < 0) {
            return r;
        }
    }
    fd_close(t->fd);
    t->fd = fd_take(&up);
    t->depth--;
    return 0;
}

static int tree_run(struct tree *t)
{
    size_t rounds = 0;
    for (;;) {
        char sub[NAME_MAX + 1] = "";
        int r = empty_files(t, sub);
        if (r != 0) {
            return r;
        }
        if (sub[0] != '\0') {
            AUTO_FD int fd = open_to_empty(t->fd, sub, true);
            if (fd == -ENOENT || fd == -ENOTDIR) {
                if (++rounds > TREE_ROUNDS_MAX) {
                    return -EBUSY;
                }
                continue;
            }
            if (fd < 0) {
                return fd;
            }
            r = tree_push(t, fd, sub);
            if (r != 0) {
                return r;
            }
            (void)fd_take(&fd);
            continue;
        }
        if (t->depth == 1) {
            return 0;
        }
        r = tree_pop(t);
        if (r == -ENOTEMPTY && ++rounds <= TREE_ROUNDS_MAX) {
            continue;
        }
        if (r != 0) {
            return r;
        }
    }
}

int sys_remove_tree(int dirfd, const char *name, struct err *e)
{
    int r = remove_file(dirfd, name);
    if (r == 0) {
        return 0;
    }
    if (r < 0) {
        return err_set(e, r, "cannot remove '%s'", name);
    }
    /* A path with slashes may cross mounts. A plain name must not be a mount point. */
    AUTO_FD int fd = open_to_empty(dirfd, name, strchr(name, '/') == NULL);
    if (fd < 0) {
        return fd == -ENOENT ? 0 : err_set(e, fd, "cannot remove '%s'", name);
    }
    struct tree t = { .fd = -1 };
    r = tree_push(&t, fd, ".");
    if (r == 0) {
        (void)fd_take(&fd);
        r = tree_run(&t);
    }
    if (r == 0 && unlinkat(dirfd, name, AT_REMOVEDIR) < 0 && errno != ENOENT) {
        r = -errno;
    }
    fd_close(t.fd);
    while (t.depth > 0) {
        level_close(&t.levels[--t.depth]);
    }
    mem_free(t.levels);
    return r == 0 ? 0 : err_set(e, r, "cannot remove '%s'", name);
}
