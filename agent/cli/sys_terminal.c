/* Terminal handling: key presses, input without echo, the progress line. */
#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <termios.h>
#include <unistd.h>

#include "agent/cli/sys_cli.h"
#include "common/sys/sys.h"

enum { REDRAW_US = 100 * 1000, LINE_US = 1000 * 1000, BAR_WIDTH = 20 };

bool cli_is_tty(int fd)
{
    return isatty(fd) == 1;
}

bool cli_can_redraw(int fd)
{
    const char *term = getenv("TERM"); /* NOLINT(concurrency-mt-unsafe) */
    return cli_is_tty(fd) && term != NULL && term[0] != '\0' && strcmp(term, "dumb") != 0;
}

/* Waits `ms` milliseconds, or until the user presses q (then returns true). The terminal is in raw
 * mode only during this wait, so a kill at any other time leaves it intact. Ctrl-C is read as a
 * key, and raised as SIGINT after the mode is restored. */
bool cli_pause(int ms)
{
    enum { CTRL_C = 3 };
    struct termios before;
    struct pollfd p = { .fd = STDIN_FILENO, .events = POLLIN };
    uint64_t end = sys_mono_us() + (uint64_t)ms * 1000;
    char key = '\0';
    if (tcgetpgrp(STDIN_FILENO) != getpgrp() || tcgetattr(STDIN_FILENO, &before) != 0) {
        sys_sleep_ms((uint64_t)ms); /* no terminal, or we are in the background */
        return false;
    }
    struct termios keys = before;
    keys.c_lflag &= ~(tcflag_t)(ICANON | ECHO | ISIG);
    (void)tcsetattr(STDIN_FILENO, TCSANOW, &keys);
    for (uint64_t now = sys_mono_us(); now < end && key != 'q' && key != 'Q' && key != CTRL_C;
         now = sys_mono_us()) {
        if (poll(&p, 1, (int)((end - now) / 1000) + 1) > 0 &&
            sys_read(STDIN_FILENO, &key, 1) != 1) {
            break;
        }
    }
    (void)tcsetattr(STDIN_FILENO, TCSANOW, &before);
    if (key == CTRL_C) {
        (void)raise(SIGINT);
    }
    return key == 'q' || key == 'Q';
}

/* Reads a line from stdin, without echo on a terminal. Ctrl-C ends the line like Enter, so that
 * echo is restored before SIGINT is raised. */
int cli_read_secret(const char *prompt, struct buf *out, struct err *e)
{
    enum { CTRL_C = 3 };
    struct termios before;
    const bool tty = tcgetattr(STDIN_FILENO, &before) == 0;
    ssize_t got;
    char key = '\0';

    if (tty) {
        struct termios hidden = before;
        hidden.c_lflag &= ~(tcflag_t)(ECHO | ISIG);
        hidden.c_cc[VEOL] = CTRL_C;
        (void)tcsetattr(STDIN_FILENO, TCSANOW, &hidden);
        (void)cli_write(STDERR_FILENO, prompt, strlen(prompt));
    }
    while ((got = cli_read(STDIN_FILENO, &key, 1)) == 1 && key != '\n' && key != CTRL_C &&
           buf_addc(out, key) == 0) {
    }
    if (tty) {
        (void)tcsetattr(STDIN_FILENO, TCSAFLUSH, &before);
        (void)cli_write(STDERR_FILENO, "\n", 1);
    }
    if (tty && key == CTRL_C) {
        (void)raise(SIGINT);
        return err_set(e, -EINTR, "cannot read stdin");
    }
    return got >= 0 ? 0 : err_set(e, (int)got, "cannot read stdin");
}

void cli_progress_init(struct cli_progress *p, bool on)
{
    *p = (struct cli_progress){ .on = on, .tty = cli_can_redraw(STDERR_FILENO) };
}

bool cli_progress_due(const struct cli_progress *p)
{
    return p->on && !p->taken && sys_mono_us() >= p->next_us;
}

void cli_progress_show(struct cli_progress *p, const char *text)
{
    if (!p->on) {
        return;
    }
    AUTO_BUF struct buf b = BUF_INIT(4096);
    (void)buf_addf(&b, p->tty ? "\r%s\033[K" : "%s\n", text);
    (void)cli_write(STDERR_FILENO, buf_cstr(&b), b.len);
    p->shown = true;
    p->next_us = sys_mono_us() + (p->tty ? REDRAW_US : LINE_US);
}

void cli_progress_wrote(struct cli_progress *p, int fd, struct str data)
{
    if (p->on && p->tty && data.n > 0 && cli_is_tty(fd)) {
        p->taken = data.p[data.n - 1] != '\n';
    }
}

void cli_progress_clear(struct cli_progress *p)
{
    if (p->on && p->tty && p->shown) {
        (void)cli_write(STDERR_FILENO, "\r\033[K", 4);
    }
    p->shown = false;
    p->next_us = 0;
}

void cli_progress_bar(struct buf *out, uint64_t done, uint64_t total)
{
    double part = total > 0 ? (double)done / (double)total : 1;
    size_t full = part >= 1 ? BAR_WIDTH : (size_t)(part * BAR_WIDTH);
    (void)buf_addc(out, '[');
    for (size_t i = 0; i < BAR_WIDTH; i++) {
        (void)buf_addc(out, i < full ? '#' : ' ');
    }
    (void)buf_addc(out, ']');
}

static int write_foreign(struct cli_terminal_text *stream, int fd, struct str piece)
{
    AUTO_BUF struct buf shown = BUF_INIT(4 * piece.n + 256);

    if (!cli_is_tty(fd)) {
        return cli_write(fd, piece.p, piece.n);
    }
    cli_terminal_text_add(stream, piece, &shown);
    return buf_error(&shown) != 0 ? buf_error(&shown) : cli_write(fd, buf_cstr(&shown), shown.len);
}

int cli_write_foreign(int fd, struct str piece)
{
    static struct cli_terminal_text streams[2];
    return write_foreign(&streams[fd == STDOUT_FILENO ? 0 : 1], fd, piece);
}

int cli_write_stored(struct str piece)
{
    static struct cli_terminal_text stream = { .keeps_lines = true };
    return write_foreign(&stream, STDOUT_FILENO, piece);
}
