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
        search->work.busy = id;
    }
}

/* Returns the bytes that are left in the process's stdin, or -1 unless that is a pipe which has no
 * writer and belongs to no server. */
static int count_unread_bytes(pid_t id, const struct search *search)
{
    struct stat st;
    AUTO_FD int pidfd = sys_pidfd_open(id);
    AUTO_FD int input = copy_stdin_pipe(pidfd, &st);
    struct pollfd p = { .fd = input };
    int unread = 0;

    if (input < 0 || poll(&p, 1, 0) <= 0) {
        return -1;
    }
    for (size_t i = 0; i < search->server_pipes_len; i++) {
        if (search->server_pipes[i] == st.st_ino) {
            return -1;
        }
    }
    return ioctl(input, FIONREAD, &unread) == 0 ? unread : 0;
}

/* The file has the number of times that the process has slept. */
static uint64_t hash_status(pid_t id)
{
    AUTO_BUF struct buf text = BUF_INIT(STATUS_MAX);
    char path[32];

    (void)snprintf(path, sizeof path, "/proc/%d/status", id);
    (void)sys_read_file(AT_FDCWD, path, STATUS_MAX, &text, NULL);
    return map_hash(0, 0, buf_cstr(&text), text.len);
}

/* A reader's children work for it, as those of xargs do. */
static void check_process(pid_t id, struct search *search)
{
    AUTO_FD int pidfd = sys_pidfd_open(id);
    struct sys_proc_stat st = { .parent = id };
    char path[32];
    int unread = -1;

    (void)snprintf(path, sizeof path, "/proc/%d/task", id);
    visit_ids(path, check_thread, search);
    for (int i = 0; i < ANCESTORS_CHECKED && st.parent > 1 && unread < 0; i++) {
        unread = count_unread_bytes(st.parent, search);
        if (sys_proc_read_stat(st.parent, &st) != 0) {
            break;
        }
    }
    if (unread < 0 || has_socket_with_option(pidfd, SO_ACCEPTCONN, 1)) {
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
