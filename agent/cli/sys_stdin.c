/* Decides whether stdin is a payload for `submit`, or input that the calling shell still needs. */
#include <dirent.h>
#include <fcntl.h>
#include <poll.h>
#include <stdio.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/cli/sys_cli.h"
#include "common/sys/sys_file.h"

enum { WRITER_BEGINS_MS = 50 };

bool cli_stdin_is_payload(void)
{
    struct stat st;
    if (fstat(STDIN_FILENO, &st) != 0 || cli_is_tty(STDIN_FILENO)) {
        return false;
    }
    return !S_ISCHR(st.st_mode);
}

bool cli_stdin_is_fresh_file(void)
{
    struct stat st;
    return fstat(STDIN_FILENO, &st) == 0 && S_ISREG(st.st_mode) &&
           lseek(STDIN_FILENO, 0, SEEK_CUR) == 0;
}

static bool is_same(const struct stat *a, const struct stat *b)
{
    return a->st_dev == b->st_dev && a->st_ino == b->st_ino;
}

/* Does the parent process have the same stdin? Then it may go on reading it: the lines of a loop,
 * or its script. Returns `unknown` if the parent cannot be inspected. */
static bool parent_has(const struct stat *own, bool unknown)
{
    char path[48];
    struct stat its;
    (void)snprintf(path, sizeof(path), "/proc/%ld/fd/0", (long)getppid());
    return stat(path, &its) == 0 ? is_same(&its, own) : unknown;
}

/* Does the process have the pipe open for writing? All its descriptors are checked, because a child
 * that a shell has just forked holds the pipe under another number before it moves it to stdout. */
static bool writes_to(struct str pid, const struct stat *pipe)
{
    char path[48];
    bool found = false;
    (void)snprintf(path, sizeof(path), "/proc/%.*s/fd", STR_ARG(str_slice(pid, 0, 20)));
    DIR *dir = opendir(path);
    if (dir == NULL) {
        return false;
    }
    for (const struct dirent *d; !found && (d = readdir(dir)) != NULL;) {
        struct stat st;
        /* The permissions of the /proc link show the mode in which the file was opened. */
        found = fstatat(dirfd(dir), d->d_name, &st, 0) == 0 && is_same(&st, pipe) &&
                fstatat(dirfd(dir), d->d_name, &st, AT_SYMLINK_NOFOLLOW) == 0 &&
                (st.st_mode & S_IWUSR) != 0;
    }
    (void)closedir(dir);
    /* The process may have moved the pipe to stdout while its descriptors were being listed. */
    struct stat out;
    (void)snprintf(path, sizeof(path), "/proc/%.*s/fd/1", STR_ARG(str_slice(pid, 0, 20)));
    return found || (stat(path, &out) == 0 && is_same(&out, pipe));
}

static bool a_child_writes_to(pid_t parent, const struct stat *pipe)
{
    char path[64];
    char children[4096];
    struct str pid;
    (void)snprintf(path, sizeof(path), "/proc/%ld/task/%ld/children", (long)parent, (long)parent);
    if (sys_read_text(AT_FDCWD, path, children, sizeof(children)) <= 0) {
        return false;
    }
    for (struct str rest = str_of(children); str_split(&rest, ' ', &pid);) {
        if (pid.n != 0 && writes_to(pid, pipe)) {
            return true;
        }
    }
    return false;
}

static bool is_own_pipe(const struct stat *st)
{
    return S_ISFIFO(st->st_mode) && !parent_has(st, true);
}

static bool has_bytes_within(int ms)
{
    struct pollfd p = { .fd = STDIN_FILENO, .events = POLLIN };
    int bytes = 0;
    return poll(&p, 1, ms) > 0 && ioctl(STDIN_FILENO, FIONREAD, &bytes) == 0 && bytes > 0;
}

/* Does a sibling process write to the pipe, as in a shell pipeline? False if the parent itself
 * writes: it may never close the pipe, and each child that it forks holds the pipe for a moment. */
static bool a_sibling_writes_to(const struct stat *pipe)
{
    char parent[24];
    (void)snprintf(parent, sizeof(parent), "%ld", (long)getppid());
    return !writes_to(str_of(parent), pipe) && a_child_writes_to(getppid(), pipe);
}

bool cli_stdin_is_pipeline(void)
{
    struct pollfd p = { .fd = STDIN_FILENO, .events = POLLIN };
    struct stat st;
    if (fstat(STDIN_FILENO, &st) != 0 || !is_own_pipe(&st)) {
        return false;
    }
    /* An open but empty pipe may have a slow writer: a sibling, or our own child in `agent submit
     * JOB < <(command)`. */
    if (poll(&p, 1, 0) == 0 && (a_sibling_writes_to(&st) || a_child_writes_to(getpid(), &st))) {
        return true;
    }
    return has_bytes_within(WRITER_BEGINS_MS);
}

bool cli_stdin_is_ignored(void)
{
    struct stat st;
    if (fstat(STDIN_FILENO, &st) != 0 || !(S_ISFIFO(st.st_mode) || S_ISSOCK(st.st_mode)) ||
        parent_has(&st, false)) {
        return false;
    }
    /* Wait a moment for bytes, except for a pipe that only we read: cli_stdin_is_pipeline() has
     * already waited for that. */
    return has_bytes_within(is_own_pipe(&st) ? 0 : WRITER_BEGINS_MS);
}
