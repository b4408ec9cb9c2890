/*
 * Tells the processes that still work after the job's own has ended from those that were left
 * running, such as servers. Runs in init, whose /proc has no other processes.
 */
#include <dirent.h>
#include <fcntl.h>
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
#include "common/map.h"
#include "common/sys/sys_proc.h"

enum { DESCRIPTORS_CHECKED = 64, ANCESTORS_CHECKED = 4, STATUS_MAX = 8192 };

struct search {
    struct sandbox_work work;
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

/* If the process's stdin is a pipe, returns a copy of it and sets *ret_inode. Otherwise -1. */
static int copy_stdin_pipe(int pidfd, ino_t *ret_inode)
{
    AUTO_FD int input = sandbox_keyed_pidfd_getfd(pidfd, STDIN_FILENO);
    struct stat st;

    if (input < 0 || fstat(input, &st) != 0 || !S_ISFIFO(st.st_mode)) {
        return -1;
    }
    *ret_inode = st.st_ino;
    return fd_take(&input);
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

static bool is_server(int pidfd)
{
    return has_socket_with_option(pidfd, SO_ACCEPTCONN, 1);
}

static bool is_server_pipe(const struct search *search, ino_t inode)
{
    for (size_t i = 0; i < search->server_pipes_len; i++) {
        if (search->server_pipes[i] == inode) {
            return true;
        }
    }
    return false;
}

/* Adds the process's stdin to search->server_pipes, if it is a pipe and the process listens. */
static void note_server_pipe(pid_t id, struct search *search)
{
    ino_t inode = 0;
    AUTO_FD int pidfd = sys_pidfd_open(id);
    AUTO_FD int input = copy_stdin_pipe(pidfd, &inode);

    if (input >= 0 && search->server_pipes_len < ARRAY_LEN(search->server_pipes) &&
        !is_server_pipe(search, inode) && is_server(pidfd)) {
        search->server_pipes[search->server_pipes_len++] = inode;
    }
}

static void check_thread(pid_t id, struct search *search)
{
    struct sys_proc_stat st;

    if (sys_proc_read_stat(id, &st) == 0 && (st.state == 'R' || st.state == 'D')) {
        search->work.busy = id;
    }
}

/* Returns the bytes that are left in the process's stdin, or -1 unless that is a pipe which has no
 * writer and belongs to no server. */
static int count_unread_bytes(pid_t id, const struct search *search)
{
    ino_t inode = 0;
    AUTO_FD int pidfd = sys_pidfd_open(id);
    AUTO_FD int input = copy_stdin_pipe(pidfd, &inode);
    struct pollfd hangup = { .fd = input }; /* poll() reports POLLHUP without being asked */
    int unread = 0;

    if (input < 0 || is_server_pipe(search, inode) || poll(&hangup, 1, 0) <= 0) {
        return -1;
    }
    return ioctl(input, FIONREAD, &unread) == 0 ? unread : 0;
}

/* The same for the process or else its nearest ancestor with such a pipe, because a reader's
 * children work for it, as those of xargs do. */
static int count_unread_bytes_upwards(pid_t id, const struct search *search)
{
    struct sys_proc_stat st;

    for (int i = 0; i < ANCESTORS_CHECKED && id > 1; i++) {
        const int unread = count_unread_bytes(id, search);
        if (unread >= 0 || sys_proc_read_stat(id, &st) != 0) {
            return unread;
        }
        id = st.parent;
    }
    return -1;
}

/* The hash changes whenever the process has run, because /proc/ID/status counts its context
 * switches. */
static uint64_t hash_status(pid_t id)
{
    AUTO_BUF struct buf text = BUF_INIT(STATUS_MAX);
    char path[32];

    (void)snprintf(path, sizeof path, "/proc/%d/status", id);
    (void)sys_read_file(AT_FDCWD, path, STATUS_MAX, &text, NULL);
    return map_hash(0, 0, buf_cstr(&text), text.len);
}

static void check_process(pid_t id, struct search *search)
{
    char path[32];

    (void)snprintf(path, sizeof path, "/proc/%d/task", id);
    visit_ids(path, check_thread, search);
    const int unread = count_unread_bytes_upwards(id, search);
    if (unread < 0) {
        return;
    }
    AUTO_FD int pidfd = sys_pidfd_open(id);
    if (is_server(pidfd)) {
        return;
    }
    search->work.reader = id;
    search->work.readers_hash += hash_status(id);
    if (unread != 0 || has_socket_with_option(pidfd, SO_PROTOCOL, IPPROTO_TCP)) {
        search->work.busy = id;
    }
}

struct sandbox_work sandbox_find_work(void)
{
    struct search search = { .server_pipes_len = 0 };

    visit_ids("/proc", note_server_pipe, &search);
    visit_ids("/proc", check_process, &search);
    return search.work;
}

static void kill_unless_reader(pid_t id, struct search *search)
{
    ino_t inode = 0;
    AUTO_FD int pidfd = sys_pidfd_open(id);
    AUTO_FD int input = copy_stdin_pipe(pidfd, &inode);

    if (input < 0) {
        (void)sys_pidfd_signal(pidfd, SIGKILL);
    }
}

void sandbox_kill_all_but_readers(void)
{
    visit_ids("/proc", kill_unless_reader, NULL);
}
