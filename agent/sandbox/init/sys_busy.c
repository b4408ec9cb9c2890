/*
 * Tells the processes that still work after the job's own has ended from those that were left
 * running, such as servers. Runs in init, whose /proc has no other processes.
 */
#include <dirent.h>
#include <netinet/in.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/sandbox/init/sys_keyed.h"
#include "agent/sandbox/sys_sandbox.h"
#include "common/insist.h"
#include "common/sys/sys_proc.h"

enum { DESCRIPTORS_CHECKED = 64 };

struct search {
    pid_t busy;
    /* The pipes that servers have as stdin. A server's wrapper and workers have inherited the same
     * pipe, and none of them has to read it. */
    ino_t server_pipes[64];
    size_t server_pipes_len;
};

typedef void id_fn(pid_t id, struct search *search);

/* Calls fn for each id in `path`, which is /proc or a process's task directory, except init's. */
static void visit_ids(const char *path, id_fn *fn, struct search *search)
{
    DIR *dir = opendir(path);
    uint64_t id;

    if (dir == NULL) {
        return;
    }
    for (const struct dirent *d; (d = readdir(dir)) != NULL;) {
        if (str_u64(str_of(d->d_name), &id) == 0 && id != 1) {
            fn((pid_t)id, search);
        }
    }
    (void)closedir(dir);
}

/* Returns a copy of the process's stdin if that is a pipe, else -1. */
static int copy_stdin_pipe(int pidfd, struct stat *ret)
{
    AUTO_FD int input = sandbox_keyed_pidfd_getfd(pidfd, STDIN_FILENO);

    return input >= 0 && fstat(input, ret) == 0 && S_ISFIFO(ret->st_mode) ? fd_take(&input) : -1;
}

static bool has_socket_with_option(int pidfd, int name, int wanted)
{
    for (int i = STDERR_FILENO + 1; i < DESCRIPTORS_CHECKED; i++) {
        AUTO_FD int fd = sandbox_keyed_pidfd_getfd(pidfd, i);
        int value = 0;
        socklen_t len = sizeof value;
        if (getsockopt(fd, SOL_SOCKET, name, &value, &len) == 0 && value == wanted) {
            return true;
        }
    }
    return false;
}

static void note_server_pipe(pid_t id, struct search *search)
{
    struct stat st;
    AUTO_FD int pidfd = sys_pidfd_open(id);
    AUTO_FD int input = copy_stdin_pipe(pidfd, &st);

    if (input >= 0 && search->server_pipes_len < ARRAY_LEN(search->server_pipes) &&
        has_socket_with_option(pidfd, SO_ACCEPTCONN, 1)) {
        search->server_pipes[search->server_pipes_len++] = st.st_ino;
    }
}

static void check_thread(pid_t id, struct search *search)
{
    struct sys_proc_stat st;

    if (sys_proc_read_stat(id, &st) == 0 && (st.state == 'R' || st.state == 'D')) {
        search->busy = id;
    }
}

static void check_process(pid_t id, struct search *search)
{
    struct stat st;
    AUTO_FD int pidfd = sys_pidfd_open(id);
    AUTO_FD int input = copy_stdin_pipe(pidfd, &st);
    struct pollfd p = { .fd = input };
    char path[32];
    int unread = 0;

    (void)snprintf(path, sizeof path, "/proc/%d/task", id);
    visit_ids(path, check_thread, search);
    if (input < 0 || poll(&p, 1, 0) <= 0) { /* no pipe, or one that still has a writer */
        return;
    }
    for (size_t i = 0; i < search->server_pipes_len; i++) {
        if (search->server_pipes[i] == st.st_ino) {
            return;
        }
    }
    if ((ioctl(input, FIONREAD, &unread) == 0 && unread != 0) ||
        has_socket_with_option(pidfd, SO_PROTOCOL, IPPROTO_TCP)) {
        search->busy = id;
    }
}

pid_t sandbox_find_busy_process(void)
{
    struct search search = { .busy = 0 };

    visit_ids("/proc", note_server_pipe, &search);
    visit_ids("/proc", check_process, &search);
    return search.busy;
}

static void kill_unless_reader(pid_t id, struct search *search)
{
    struct stat st;
    AUTO_FD int pidfd = sys_pidfd_open(id);
    AUTO_FD int input = copy_stdin_pipe(pidfd, &st);

    if (input < 0) {
        (void)sys_pidfd_signal(pidfd, SIGKILL);
    }
}

void sandbox_kill_all_but_readers(void)
{
    visit_ids("/proc", kill_unless_reader, NULL);
}
