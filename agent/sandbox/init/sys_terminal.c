/*
 * Relays the standard streams of a debug run. This code runs in the sandbox's init.
 *
 *   agent <── socket (messages of sandbox.h) ──> init <── a pseudo-terminal or three pipes ──> job
 *
 * init buffers one message in each direction and reads no further until that message is sent, so a
 * slow reader slows the writer down. The terminal's master never leaves init and is closed when
 * init exits, so the slot's next run cannot open the same terminal.
 */
#include <errno.h>
#include <fcntl.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/sandbox/sys_sandbox.h"

enum { DRAIN_MS = 10000 };
enum { POLL_DOOR, POLL_STDIN, POLL_STDOUT, POLL_STDERR };

struct message {
    size_t at, len; /* bytes[at..len) are still to be sent; len 0: no message */
    uint8_t bytes[1 + SANDBOX_TERMINAL_DATA_MAX];
};
static struct message input, output;

/* Opens a pseudo-terminal, and replaces the ends of the three pipes with its master and slave. */
static int open_pty(struct sandbox_job *job)
{
    const struct winsize usual = { .ws_row = 24, .ws_col = 80 };
    const int unlocked = 0;
    AUTO_FD int master = open("/dev/pts/ptmx", O_RDWR | O_NOCTTY | O_NONBLOCK | O_CLOEXEC);
    if (master < 0 || ioctl(master, TIOCSPTLCK, &unlocked) < 0 ||
        ioctl(master, TIOCSWINSZ, &usual) < 0) {
        return -errno;
    }
    AUTO_FD int slave = ioctl(master, TIOCGPTPEER, O_RDWR | O_NOCTTY | O_CLOEXEC);
    if (slave < 0 || fchmod(slave, 0666) < 0 || dup3(master, job->in_pipe[1], O_CLOEXEC) < 0 ||
        dup3(master, job->out_pipe[0], O_CLOEXEC) < 0 ||
        dup3(slave, job->in_pipe[0], O_CLOEXEC) < 0 ||
        dup3(slave, job->out_pipe[1], O_CLOEXEC) < 0 ||
        dup3(slave, job->err_pipe[1], O_CLOEXEC) < 0) {
        return -errno;
    }
    job->err_pipe[0] = fd_close(job->err_pipe[0]);
    return 0;
}

int sandbox_terminal_open(struct sandbox_job *job, struct err *e)
{
    int rc = fd_pipe(job->in_pipe);
    /* Mode 0666 lets any user in the sandbox open /dev/stdin. */
    rc = rc == 0 && fchmod(job->in_pipe[0], 0666) < 0 ? -errno : rc;
    rc = rc == 0 ? fd_set_nonblock(job->in_pipe[1], 1) : rc;
    rc = rc == 0 && job->spec.pty ? open_pty(job) : rc;
    return rc < 0 ? err_set(e, rc, "cannot create the terminal of the debug run") : 0;
}

void sandbox_terminal_polls(const struct sandbox_job *job, struct pollfd p[TERMINAL_POLLS])
{
    const short door = (short)((input.len == 0 ? POLLIN : 0) | (output.len != 0 ? POLLOUT : 0));

    p[POLL_DOOR] = (struct pollfd){ .fd = job->dial_fd, .events = door };
    p[POLL_STDIN] =
        (struct pollfd){ .fd = input.len != 0 ? job->in_pipe[1] : -1, .events = POLLOUT };
    p[POLL_STDOUT] =
        (struct pollfd){ .fd = output.len == 0 ? job->out_pipe[0] : -1, .events = POLLIN };
    p[POLL_STDERR] =
        (struct pollfd){ .fd = output.len == 0 ? job->err_pipe[0] : -1, .events = POLLIN };
}

static void input_receive(struct sandbox_job *job)
{
    const ssize_t n = recv(job->dial_fd, input.bytes, sizeof(input.bytes), 0);
    const uint8_t *b = input.bytes;

    if (n > 1 && b[0] == SANDBOX_TERMINAL_INPUT) {
        input.at = 1;
        input.len = (size_t)n;
    } else if (n == 1 && b[0] == SANDBOX_TERMINAL_INPUT_END) {
        job->in_pipe[1] = fd_close(job->in_pipe[1]);
    } else if (n == 5 && b[0] == SANDBOX_TERMINAL_SIZE) {
        const struct winsize size = { .ws_row = (unsigned short)(b[1] | b[2] << 8),
                                      .ws_col = (unsigned short)(b[3] | b[4] << 8) };
        (void)ioctl(job->out_pipe[0], TIOCSWINSZ, &size);
    }
}

/* Writes as much of the buffered input to the job's stdin as fits. Input for a job that has closed
 * its stdin is dropped. */
static void input_write(const struct sandbox_job *job, short events)
{
    const ssize_t n = write(job->in_pipe[1], input.bytes + input.at, input.len - input.at);
    const bool is_full = n < 0 && errno == EAGAIN && (events & POLLHUP) == 0;

    input.at = n >= 0 ? input.at + (size_t)n : is_full ? input.at : input.len;
    input.len = input.at < input.len ? input.len : 0;
}

/* Reads the next output message from *fd. Returns false if there was nothing to read. Closes *fd at
 * its end, which a terminal signals with EIO. */
static bool output_read(int *fd, enum sandbox_terminal_message kind)
{
    const ssize_t n = *fd >= 0 ? read(*fd, output.bytes + 1, SANDBOX_TERMINAL_DATA_MAX) : 0;

    if (n > 0) {
        output.bytes[0] = (uint8_t)kind;
        output.len = 1 + (size_t)n;
    } else if (n == 0 || errno != EAGAIN) {
        *fd = fd_close(*fd);
    }
    return n > 0;
}

/* Sends the buffered output message, if any. Returns false if the socket is full. */
static bool output_send(const struct sandbox_job *job)
{
    if (output.len != 0 &&
        (send(job->dial_fd, output.bytes, output.len, MSG_NOSIGNAL) >= 0 || errno != EAGAIN)) {
        output.len = 0;
    }
    return output.len == 0;
}

static void hang_up(struct sandbox_job *job)
{
    job->dial_fd = fd_close(job->dial_fd);
    job->in_pipe[1] = fd_close(job->in_pipe[1]);
    job->out_pipe[0] = fd_close(job->out_pipe[0]);
    job->err_pipe[0] = fd_close(job->err_pipe[0]);
    input.len = output.len = 0;
}

bool sandbox_terminal_step(struct sandbox_job *job, const struct pollfd p[TERMINAL_POLLS])
{
    if ((p[POLL_DOOR].revents & (POLLHUP | POLLERR)) != 0) {
        hang_up(job);
        return false;
    }
    if ((p[POLL_DOOR].revents & POLLIN) != 0) {
        input_receive(job);
    }
    if (input.len != 0) {
        input_write(job, p[POLL_STDIN].revents);
    }
    if (output_send(job) && p[POLL_STDERR].revents != 0) {
        (void)output_read(&job->err_pipe[0], SANDBOX_TERMINAL_STDERR);
    }
    if (output_send(job) && p[POLL_STDOUT].revents != 0) {
        (void)output_read(&job->out_pipe[0], SANDBOX_TERMINAL_STDOUT);
    }
    (void)output_send(job);
    return true;
}

void sandbox_terminal_drain(struct sandbox_job *job)
{
    struct pollfd door = { .fd = job->dial_fd, .events = POLLOUT };

    while (job->dial_fd >= 0) {
        if (!output_send(job)) {
            if (poll(&door, 1, DRAIN_MS) <= 0) {
                return;
            }
        } else if (!output_read(&job->out_pipe[0], SANDBOX_TERMINAL_STDOUT) &&
                   !output_read(&job->err_pipe[0], SANDBOX_TERMINAL_STDERR)) {
            return;
        }
    }
}
