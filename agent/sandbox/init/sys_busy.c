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
#include "common/sys/sys_proc.h"

enum { DESCRIPTORS_CHECKED = 64 };

typedef void id_fn(pid_t id, struct sandbox_work *work);

/* Calls fn for each id in `path`, which is /proc or a process's task directory, except init's. */
static void visit_ids(const char *path, id_fn *fn, struct sandbox_work *work)
{
    DIR *dir = opendir(path);
    uint64_t id;

    if (dir == NULL) {
        return;
    }
    for (const struct dirent *d; (d = readdir(dir)) != NULL;) {
        if (str_u64(str_of(d->d_name), &id) == 0 && id != 1) {
            fn((pid_t)id, work);
        }
    }
    (void)closedir(dir);
}

/* Returns a copy of the process's stdin if that is a pipe, else -1. */
static int copy_stdin_pipe(int pidfd)
{
    AUTO_FD int input = sandbox_keyed_pidfd_getfd(pidfd, STDIN_FILENO);
    struct stat st;

    return input >= 0 && fstat(input, &st) == 0 && S_ISFIFO(st.st_mode) ? fd_take(&input) : -1;
}

static int get_socket_option(int fd, int name)
{
    int value = 0;
    socklen_t len = sizeof value;

    return getsockopt(fd, SOL_SOCKET, name, &value, &len) == 0 ? value : 0;
}

/* Does the process have a TCP connection, and no socket that listens? */
static bool is_network_client(int pidfd)
{
    bool has_connection = false;

    for (int i = STDERR_FILENO + 1; i < DESCRIPTORS_CHECKED; i++) {
        AUTO_FD int fd = sandbox_keyed_pidfd_getfd(pidfd, i);
        if (get_socket_option(fd, SO_ACCEPTCONN) != 0) {
            return false;
        }
        has_connection = has_connection || get_socket_option(fd, SO_PROTOCOL) == IPPROTO_TCP;
    }
    return has_connection;
}

static void check_thread(pid_t id, struct sandbox_work *work)
{
    struct sys_proc_stat st;

    if (sys_proc_read_stat(id, &st) == 0 && (st.state == 'R' || st.state == 'D')) {
        work->busy = id;
    }
}

static void check_process(pid_t id, struct sandbox_work *work)
{
    AUTO_FD int pidfd = sys_pidfd_open(id);
    AUTO_FD int input = copy_stdin_pipe(pidfd);
    struct pollfd p = { .fd = input };
    char path[32];
    int unread = 0;

    (void)snprintf(path, sizeof path, "/proc/%d/task", id);
    visit_ids(path, check_thread, work);
    if (poll(&p, 1, 0) <= 0) { /* no pipe, or one that still has a writer */
        return;
    }
    if (ioctl(input, FIONREAD, &unread) == 0 && unread != 0) {
        work->reader = id;
        work->unread_bytes =
            (uint64_t)unread > work->unread_bytes ? (uint64_t)unread : work->unread_bytes;
    }
    if (is_network_client(pidfd)) {
        work->busy = id;
    }
}

struct sandbox_work sandbox_find_work(void)
{
    struct sandbox_work work = { .busy = 0 };

    visit_ids("/proc", check_process, &work);
    return work;
}

static void kill_unless_reader(pid_t id, struct sandbox_work *work)
{
    AUTO_FD int pidfd = sys_pidfd_open(id);
    AUTO_FD int input = copy_stdin_pipe(pidfd);

    if (input < 0) {
        (void)sys_pidfd_signal(pidfd, SIGKILL);
    }
}

void sandbox_kill_all_but_readers(void)
{
    visit_ids("/proc", kill_unless_reader, NULL);
}
