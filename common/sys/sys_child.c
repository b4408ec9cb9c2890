#include "common/sys/sys_child.h"

#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <poll.h>
#include <signal.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "common/digest.h"
#include "common/sys/sys.h"
#include "common/sys/sys_user.h"

enum { EXIT_NOT_STARTED = 127 };

void sys_child_die_with(pid_t parent)
{
    if (prctl(PR_SET_PDEATHSIG, SIGKILL, 0, 0, 0) != 0 || getppid() != parent) {
        _exit(EXIT_NOT_STARTED);
    }
}

pid_t sys_child_fork(const char *user, struct err *e)
{
    const pid_t parent = getpid();
    const bool is_root = geteuid() == 0;
    uint32_t uid = 0;
    uint32_t gid = 0;
    const int rc = is_root ? sys_user_find(user, &uid, &gid, e) : 0;
    const pid_t pid = rc == 0 ? fork() : rc;

    if (pid != 0) {
        return pid < 0 && rc == 0 ? err_set(e, -errno, "cannot start a process") : pid;
    }
    if ((is_root && (setgroups(0, NULL) != 0 || setresgid(gid, gid, gid) != 0 ||
                     setresuid(uid, uid, uid) != 0)) ||
        prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0) {
        _exit(EXIT_NOT_STARTED);
    }
    sys_child_die_with(parent);
    return 0;
}

/* Reads until EOF. until_ms is a deadline on the sys_mono_ms() clock; 0 means none. */
static int read_to_end(int fd, uint64_t until_ms, struct buf *out)
{
    char block[4096];
    int rc = 0;

    for (ssize_t n = 1; rc == 0 && n != 0;) {
        const uint64_t now = sys_mono_ms();
        struct pollfd p = { .fd = fd, .events = POLLIN };
        if (poll(&p, 1, until_ms == 0 ? -1 : until_ms > now ? (int)(until_ms - now) : 0) == 0) {
            rc = -ETIMEDOUT;
        } else if (p.revents != 0) {
            n = read(fd, block, sizeof block);
            rc = n >= 0 ? buf_add(out, block, (size_t)n) : errno == EINTR ? 0 : -errno;
        }
    }
    mem_wipe(block, sizeof block);
    return rc;
}

static int await_end(pid_t pid)
{
    int status = 0;

    while (waitpid(pid, &status, 0) < 0 && errno == EINTR) {
    }
    return status;
}

int sys_child_call(const char *user, sys_child_fn *fn, void *arg, struct buf *out, struct err *e)
{
    struct err said = { .code = 0 };
    int ends[2];

    if (pipe2(ends, O_CLOEXEC) != 0) {
        return err_set(e, -errno, "cannot create a pipe");
    }
    AUTO_FD int from = ends[0];
    const pid_t pid = sys_child_fork(user, e);
    if (pid == 0) {
        const size_t had = out->len;
        said.code = fn(arg, out, &said);
        _exit(sys_write_full(ends[1], &said, sizeof said) != 0 ||
              (out->len != had && sys_write_full(ends[1], out->data + had, out->len - had) != 0));
    }
    (void)fd_close(ends[1]);
    if (pid < 0) {
        return pid;
    }
    const bool is_whole = sys_read_full(from, &said, sizeof said) == (ssize_t)sizeof said &&
                          read_to_end(from, 0, out) == 0;
    (void)fd_close(fd_take(&from));
    if (await_end(pid) != 0 || !is_whole) {
        return err_say(e, -ECHILD,
                       "a helper process running as user '%s' (node.user) ended unexpectedly",
                       user);
    }
    said.text[sizeof said.text - 1] = '\0';
    return said.code < 0 ? err_say(e, said.code, "%s", said.text) : 0;
}

int sys_child_output(const char *program, unsigned seconds, struct buf *out, struct err *e)
{
    int ends[2];

    if (pipe2(ends, O_CLOEXEC) != 0) {
        return err_set(e, -errno, "cannot create a pipe");
    }
    AUTO_FD int from = ends[0];
    const pid_t pid = fork();
    if (pid == 0) {
        const int null = open("/dev/null", O_RDONLY | O_CLOEXEC);
        if (setpgid(0, 0) == 0 && dup2(null, STDIN_FILENO) >= 0 &&
            dup2(ends[1], STDOUT_FILENO) >= 0) {
            (void)execl(program, program, (char *)NULL);
        }
        _exit(EXIT_NOT_STARTED);
    }
    int rc = pid < 0 ? -errno : 0;
    (void)fd_close(ends[1]);
    if (rc != 0) {
        return err_set(e, rc, "cannot start '%s'", program);
    }
    rc = read_to_end(from, sys_mono_ms() + seconds * UINT64_C(1000), out);
    if (rc != 0) {
        (void)kill(-pid, SIGKILL);
    }
    const int status = await_end(pid);
    if (rc != 0) {
        return rc == -ETIMEDOUT
                   ? err_say(e, rc, "'%s' has not ended within %u s", program, seconds)
                   : err_say(e, rc, "'%s' prints more than %zu bytes", program, out->max);
    }
    const int code = WIFEXITED(status) ? WEXITSTATUS(status) : 128 + WTERMSIG(status);
    return code == 0 ? 0
                     : err_say(e, -ECHILD, "'%s' has ended with exit code %d%s", program, code,
                               code == EXIT_NOT_STARTED
                                   ? ": node.user cannot execute it, or a command in it"
                                   : "");
}
