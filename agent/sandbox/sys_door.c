/*
 * The sockets between the agent and a sandbox: the "door", which is the socket to a worker or to a
 * debug run's terminal, and the listening sockets of the spec's ports. A socket stays in the
 * network namespace where it was created, whichever process uses it. So init creates the sockets
 * inside the sandbox, and the agent listens or connects with them. init keeps a copy of each, and
 * of the worker's log pipe, so that they stay open while the agent and the launcher restart.
 */
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "agent/sandbox/launcher/sys_launcher.h"
#include "common/log.h"

static int tcp_socket(void)
{
    const int fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    return fd < 0 ? -errno : fd;
}

/* ---- in init ---- */

/* Listens on a loopback port. This happens before the job's program starts, because Lambda's
 * runtime clients give up after a second. */
static int door_listen(uint16_t port)
{
    enum { BACKLOG = 128 };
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
    const bool has_log = sandbox_door_is_workers(job->spec.door);
    /* The report always has two descriptors. Without a log pipe, the socket is sent twice. */
    const int fds[] = { INIT_FD_DOOR, has_log ? INIT_FD_LOG : INIT_FD_DOOR };
    AUTO_FD int door = job->spec.door == SANDBOX_DOOR_LISTENS ? door_listen(SANDBOX_DOOR_PORT)
                                                              : door_pair(&job->dial_fd);
    if (door < 0) {
        return err_set(e, door, "cannot create the worker's socket");
    }
    if (dup3(door, INIT_FD_DOOR, O_CLOEXEC) < 0 ||
        (has_log && dup3(job->err_pipe[0], INIT_FD_LOG, O_CLOEXEC) < 0)) {
        return err_set(e, -errno, "cannot keep the worker's socket open for the agent process");
    }
    const int rc = sys_send_fds(job->fd[SPAWN_FD_SOCK], &report, sizeof(report), fds, 2);
    return rc < 0 ? err_set(e, rc, "cannot pass the worker's socket to the agent process") : 0;
}

void sandbox_door_serve(int dial_fd)
{
    char asked;
    while (recv(dial_fd, &asked, 1, 0) == 1) {
        AUTO_FD int fd = tcp_socket();
        (void)sys_send_fds(dial_fd, &asked, 1, &fd, fd >= 0 ? 1 : 0);
    }
}

int sandbox_ports_open(const struct sandbox_job *job, struct err *e)
{
    const struct slot_report report = { .kind = REPORT_PORT };

    for (size_t i = 0; i < job->spec.ports_len; i++) {
        AUTO_FD int fd = door_listen(job->spec.ports[i]);
        int rc = fd < 0 ? fd : dup3(fd, INIT_FD_PORTS + (int)i, O_CLOEXEC) < 0 ? -errno : 0;
        rc = rc < 0 ? rc : sys_send_fds(job->fd[SPAWN_FD_SOCK], &report, sizeof(report), &fd, 1);
        if (rc < 0) {
            return err_set(e, rc, "cannot listen at port %u of the run's loopback",
                           job->spec.ports[i]);
        }
    }
    return 0;
}

void sandbox_ports_drain(const struct sandbox_job *job)
{
    enum { LOOKS = 1000 };
    struct pollfd p[SANDBOX_PORTS_MAX];

    for (size_t i = 0; i < job->spec.ports_len; i++) {
        p[i] = (struct pollfd){ .fd = INIT_FD_PORTS + (int)i, .events = POLLIN };
    }
    for (int i = 0; i < LOOKS && job->spec.ports_len != 0 && poll(p, job->spec.ports_len, 0) > 0;
         i++) {
        (void)poll(NULL, 0, 1);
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

/* Duplicates init's socket with descriptor `number` into this process. Returns -1 on failure. */
static int socket_of_init(const struct slot *s, int number, bool *ret_listens)
{
    AUTO_FD int fd = (int)syscall(SYS_pidfd_getfd, s->init.fd, number, 0);
    int listens = 0;
    socklen_t size = sizeof(listens);

    if (fd < 0 || getsockopt(fd, SOL_SOCKET, SO_ACCEPTCONN, &listens, &size) < 0) {
        return -1;
    }
    *ret_listens = listens != 0;
    return fd_take(&fd);
}

/* Fetches a debug run's terminal socket from the init of an adopted run that is not a worker. */
void sandbox_door_adopt_of_run(struct slot *s)
{
    bool listens = false;
    AUTO_FD int fd = socket_of_init(s, INIT_FD_DOOR, &listens);

    if (fd >= 0 && (s->log = fd_dup(fd, 3)) >= 0) {
        s->door = fd_take(&fd);
    }
}

void sandbox_ports_adopt(struct slot *s)
{
    for (int i = 0; s->ports_len < SANDBOX_PORTS_MAX; i++) {
        bool listens = false;
        AUTO_FD int fd = socket_of_init(s, INIT_FD_PORTS + i, &listens);
        if (!listens) {
            return;
        }
        s->ports[s->ports_len++] = fd_take(&fd);
    }
}

/* Closes the slot's worker or terminal socket, its log pipe and its ports. Uses shutdown() as well
 * as close(), because the agent may still hold its copies of the sockets when the slot's next
 * sandbox needs the same ports. */
void sandbox_door_shut(struct slot *s)
{
    if (s->door >= 0) {
        (void)shutdown(s->door, SHUT_RDWR);
    }
    s->door = fd_close(s->door);
    s->log = fd_close(s->log);
    while (s->ports_len > 0) {
        (void)shutdown(s->ports[--s->ports_len], SHUT_RDWR);
        fd_close(s->ports[s->ports_len]);
    }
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
