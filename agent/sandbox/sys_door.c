/*
 * A worker's door: the one way between the agent and a sandbox's loopback. A socket belongs to the
 * network namespace that it was made in, whoever uses it. So init makes sockets in there, and the
 * agent listens or connects with them. init keeps a copy of the door, and of the pipe that the
 * worker logs to: both stay open while agent and launcher are replaced.
 */
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "agent/sandbox/sys_launcher.h"
#include "common/log.h"

static int tcp_socket(void)
{
    const int fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    return fd < 0 ? -errno : fd;
}

/* ---- in init ---- */

/* It listens before the program starts: Lambda's clients give up after a second. */
static int door_listen(uint16_t port)
{
    enum { BACKLOG = 16 };
    const int on = 1;
    const struct sockaddr_in at = { .sin_family = AF_INET,
                                    .sin_port = htons(port),
                                    .sin_addr = { htonl(INADDR_LOOPBACK) } };
    AUTO_FD int fd = tcp_socket();
    if (fd >= 0 &&
        (setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof(on)) < 0 ||
         bind(fd, (const struct sockaddr *)&at, sizeof(at)) < 0 || listen(fd, BACKLOG) < 0)) {
        return -errno;
    }
    return fd_take(&fd);
}

static int door_pair(int *ret_own)
{
    int pair[2];
    const int rc = sys_seqpacket_pair(pair);
    if (rc < 0) {
        return rc;
    }
    (void)fd_set_nonblock(pair[0], 1);
    (void)fd_set_nonblock(pair[1], 1);
    *ret_own = pair[0];
    return pair[1];
}

int sandbox_door_open(struct sandbox_job *job, struct err *e)
{
    const struct slot_report report = { .kind = REPORT_DOOR };
    const bool task = job->spec.door == SANDBOX_DOOR_TASK;
    /* init pumps a task's log itself: the door fills that place of the messages, too. */
    const int fds[] = { INIT_FD_DOOR, task ? INIT_FD_DOOR : INIT_FD_LOG };
    AUTO_FD int door = job->spec.door == SANDBOX_DOOR_DIALS
                           ? door_pair(&job->dial_fd)
                           : door_listen(task ? SANDBOX_TASK_PORT : SANDBOX_DOOR_PORT);
    if (door < 0) {
        return err_set(e, door, "make the worker's socket");
    }
    if (dup3(door, INIT_FD_DOOR, O_CLOEXEC) < 0 ||
        (!task && dup3(job->err_pipe[0], INIT_FD_LOG, O_CLOEXEC) < 0)) {
        return err_set(e, -errno, "keep the worker's socket");
    }
    const int rc = sys_send_fds(job->fd[SPAWN_FD_SOCK], &report, sizeof(report), fds, 2);
    return rc < 0 ? err_set(e, rc, "hand the worker's socket over") : 0;
}

void sandbox_door_serve(int dial_fd)
{
    char asked;
    while (recv(dial_fd, &asked, 1, 0) == 1) {
        AUTO_FD int fd = tcp_socket();
        (void)sys_send_fds(dial_fd, &asked, 1, &fd, fd >= 0 ? 1 : 0);
    }
}

/* ---- in the launcher ---- */

void sandbox_door_adopt(struct slot *s)
{
    s->door = (int)syscall(SYS_pidfd_getfd, s->init.fd, INIT_FD_DOOR, 0);
    s->log = s->door < 0 ? -1 : (int)syscall(SYS_pidfd_getfd, s->init.fd, INIT_FD_LOG, 0);
    if (s->log < 0) {
        log_warn("slot %u: its worker cannot be reached (%s), and will be replaced", s->box.slot,
                 err_name(-errno));
        s->door = fd_close(s->door);
    }
}

void sandbox_door_adopt_task(struct slot *s)
{
    AUTO_FD int door = (int)syscall(SYS_pidfd_getfd, s->init.fd, INIT_FD_DOOR, 0);
    int listens = 0;
    socklen_t size = sizeof(listens);

    if (door >= 0 && getsockopt(door, SOL_SOCKET, SO_ACCEPTCONN, &listens, &size) == 0 &&
        listens != 0 && (s->log = fd_dup(door, 3)) >= 0) {
        s->door = fd_take(&door);
    }
}

/* The agent may still hold its copy when the slot's next worker wants the port. */
void sandbox_door_shut(struct slot *s)
{
    if (s->door >= 0) {
        (void)shutdown(s->door, SHUT_RDWR);
    }
    s->door = fd_close(s->door);
    s->log = fd_close(s->log);
}

/* ---- in the agent ---- */

int sandbox_door_ask(int door)
{
    return sys_send_fds(door, "?", 1, NULL, 0);
}

int sandbox_door_take(int door)
{
    char answer;
    int fd = -1;
    size_t fds = 0;
    const ssize_t n = sys_recv_fds(door, &answer, 1, &fd, 1, &fds);
    return n < 0 ? (int)n : n == 0 ? -EPIPE : fds == 0 ? -EMFILE : fd;
}
