/* Safely walks paths in trees that a job or an image controls, from a process that is still
 * root. */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <sched.h>
#include <signal.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "agent/sandbox/init/sys_keyed.h"
#include "agent/sandbox/sys_data.h"

static int open_dir(int root, const char *path, unsigned rules)
{
    return sys_open_beneath(root, path[0] != '\0' ? path : ".", O_PATH | O_DIRECTORY, 0,
                            SYS_IN_ROOT | rules);
}

/* Creates a directory with its parent's owner. Otherwise a job could not write next to its
 * cache. */
static int make_dir(int above, const char *name)
{
    struct stat st;
    if (fstat(above, &st) < 0 || (mkdirat(above, name, 0755) < 0 && errno != EEXIST)) {
        return -errno;
    }
    AUTO_FD int fd =
        sys_open_beneath(above, name, O_PATH | O_DIRECTORY, 0, SYS_NO_SYMLINKS | SYS_NO_XDEV);
    if (fd >= 0) {
        (void)!fchownat(fd, "", st.st_uid, st.st_gid, AT_EMPTY_PATH);
    }
    return fd_take(&fd);
}

static int walk_dir(int root, const char *path, bool make, unsigned rules)
{
    char part[PATH_MAX];
    const size_t n = strlen(path);
    AUTO_FD int dir = open_dir(root, path, rules);

    if (dir != -ENOENT || !make || n >= sizeof(part)) {
        return fd_take(&dir);
    }
    dir = open_dir(root, "", rules);
    for (size_t end = 1, begin = path[0] == '/' ? 1 : 0; dir >= 0 && end <= n; end++) {
        if (path[end] != '/' && path[end] != '\0') {
            continue;
        }
        (void)str_copy(part, sizeof(part), (struct str){ path, end });
        int next = open_dir(root, part, rules);
        next = next == -ENOENT ? make_dir(dir, part + begin) : next;
        fd_close(dir);
        dir = next;
        begin = end + 1;
    }
    return fd_take(&dir);
}

int sandbox_walk_dir(int root, const char *path, bool make)
{
    return walk_dir(root, path, make, SYS_NO_XDEV);
}

/* Gives the calling process the file permissions in `rights`. Uses raw system calls: the C
 * library's wrappers would act on the threads of the process whose memory the caller shares. */
static int take_rights(const struct walk_rights *rights)
{
    const bool as_root = rights->userns >= 0;
    const long uid = as_root ? 0 : rights->uid;
    const long gid = as_root ? 0 : rights->gid;

    if (syscall(SYS_setgroups, 0, NULL) < 0 ||
        (as_root && sandbox_keyed_setns(rights->userns, CLONE_NEWUSER) < 0)) {
        return -errno;
    }
    /* These two calls report no errors; they return the previous id. So a second call verifies
     * them. */
    (void)syscall(SYS_setfsgid, gid);
    (void)syscall(SYS_setfsuid, uid);
    if (syscall(SYS_setfsgid, gid) != gid || syscall(SYS_setfsuid, uid) != uid) {
        return -EPERM;
    }
    return sandbox_caps_keep_only(as_root ? sandbox_caps_of_job(false) : 0, NULL);
}

struct walk {
    const struct walk_rights *rights;
    int root;
    const char *path;
    bool make;
    int result; /* the descriptor or -Exxx */
};

static int walk_main(void *arg)
{
    struct walk *w = arg;
    const int rc = take_rights(w->rights);

    w->result = rc < 0 ? rc : walk_dir(w->root, w->path, w->make, 0);
    return 0;
}

/* Opens `path` below `root` with the permissions in `rights`. A process cannot leave a user
 * namespace again, so a child that shares our memory and descriptors does that. */
int sandbox_walk_dir_as(const struct walk_rights *rights, int root, const char *path, bool make)
{
    static char stack[64 * 1024] __attribute__((aligned(64)));
    struct walk w = { .rights = rights, .root = root, .path = path, .make = make, .result = -EIO };
    const pid_t pid =
        clone(walk_main, stack + sizeof(stack), CLONE_VM | CLONE_VFORK | CLONE_FILES | SIGCHLD, &w);

    if (pid < 0) {
        return -errno;
    }
    (void)waitpid(pid, NULL, 0);
    /* The child's change of ids has reset the shared memory's dumpable flag to fs.suid_dumpable. */
    (void)prctl(PR_SET_DUMPABLE, 0, 0, 0, 0);
    return w.result;
}

/* Could any of a job's users (0 to 65535) enter this directory? The capabilities of the job's root
 * apply only if both the owner and the group are in that range. */
static bool some_user_enters(const struct stat *st)
{
    return (st->st_mode & S_IXOTH) != 0 ||
           (st->st_uid < IDS_PER_SLOT &&
            (st->st_gid < IDS_PER_SLOT || (st->st_mode & S_IXUSR) != 0)) ||
           (st->st_gid < IDS_PER_SLOT && (st->st_mode & S_IXGRP) != 0);
}

/* Opens `path` below `root` as the host's root. Then checks, on the way back up, that some user of
 * a job could enter each directory; -EACCES if not. */
int sandbox_walk_dir_of_host(int root, const char *path)
{
    AUTO_FD int dir = open_dir(root, path, 0);
    AUTO_FD int at = dir < 0 ? dir : fd_dup(dir, 3);
    struct stat top;
    struct stat st;

    if (at < 0 || fstat(root, &top) < 0) {
        return at < 0 ? at : -errno;
    }
    for (int depth = 0; depth < PATH_MAX && fstat(at, &st) == 0 && some_user_enters(&st); depth++) {
        if (st.st_dev == top.st_dev && st.st_ino == top.st_ino) {
            return fd_take(&dir);
        }
        const int above = openat(at, "..", O_PATH | O_DIRECTORY | O_CLOEXEC);
        fd_close(at);
        at = above;
    }
    return -EACCES;
}

int sandbox_walk_above(int root, const char *path, const char **ret_name)
{
    char above[PATH_MAX];
    const ptrdiff_t slash = str_rfind(str_of(path), '/');
    int rc = str_copy(above, sizeof(above), (struct str){ path, slash < 0 ? 0 : (size_t)slash });

    *ret_name = path + slash + 1;
    return rc < 0 ? rc : sandbox_walk_dir(root, above, true);
}

bool sandbox_walk_has_dot_dir(const char *path)
{
    DIR *d = opendir(path);
    bool found = false;
    struct stat st;

    for (const struct dirent *entry; d != NULL && !found && (entry = readdir(d)) != NULL;) {
        found = entry->d_name[0] == '.' && !str_among(str_of(entry->d_name), ". ..") &&
                fstatat(dirfd(d), entry->d_name, &st, 0) == 0 && S_ISDIR(st.st_mode);
    }
    if (d != NULL) {
        (void)closedir(d);
    }
    return found;
}

bool sandbox_walk_is_empty(int dir)
{
    int fd = openat(dir, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    DIR *d = fd >= 0 ? fdopendir(fd) : NULL;
    const struct dirent *entry;

    if (d == NULL) {
        fd_close(fd);
        return false;
    }
    /* A newly made file system with only lost+found counts as empty. */
    while ((entry = readdir(d)) != NULL && str_among(str_of(entry->d_name), ". .. lost+found")) {
    }
    (void)closedir(d);
    return entry == NULL;
}

bool sandbox_walk_give_empty(int dir, uint32_t uid, uint32_t gid)
{
    return sandbox_walk_is_empty(dir) && fchownat(dir, ".", uid, gid, 0) == 0;
}
