/*
 * Decides whether stdin is a command's payload, if no option names one.
 *
 *   stdin                                   a filter (--wait, --each)    any other command
 *   a terminal, a device, or closed         none                         none
 *   a file that nobody has read             payload                      payload, and stays unread
 *   a pipe of this command alone            payload                      payload
 *   a socket of this command alone          payload, unless silent       payload, unless silent
 *   a pipe from an ssh server               payload                      payload, unless silent
 *   a partly read file; the caller's pipe   payload                      refused, unless at its end
 *
 * The last row may be the payload, or the rest of a loop's lines or of a script. A silent socket
 * may have a slow writer, or one that never closes it. Time only ever leads to a refusal, so no
 * data is dropped.
 */
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdio.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/cli/sys_cli.h"
#include "common/sys/sys_proc.h"

enum { SILENT_MS = 3000, WRAPPERS_MAX = 16 };

/* Programs that wait for one command, and leave their stdin to that command. */
#define WRAPPERS "sudo timeout flock time"
/* Programs that make a pipe for a command, and keep it open as long as their client's stdin. */
#define SSH_SERVERS "sshd sshd-session dropbear"

enum origin { ORIGIN_OWN, ORIGIN_SSH, ORIGIN_SHARED };
enum content { CONTENT_DATA, CONTENT_END, CONTENT_SILENCE };

/* Finds out whether the caller has the same stdin, and so may go on reading it. A caller that
 * cannot be inspected counts as one that has. */
static enum origin find_origin(const struct stat *own)
{
    pid_t pid = getppid();

    for (int i = 0; i < WRAPPERS_MAX; i++) {
        char path[48];
        struct sys_proc_stat caller;
        struct stat its;
        if (sys_proc_read_stat(pid, &caller) != 0) {
            return ORIGIN_SHARED;
        }
        if (str_among(str_of(caller.name), SSH_SERVERS)) {
            return ORIGIN_SSH;
        }
        (void)snprintf(path, sizeof path, "/proc/%d/fd/0", pid);
        if (stat(path, &its) != 0) {
            return errno == ENOENT ? ORIGIN_OWN : ORIGIN_SHARED;
        }
        if (its.st_dev != own->st_dev || its.st_ino != own->st_ino) {
            return ORIGIN_OWN;
        }
        if (!str_among(str_of(caller.name), WRAPPERS)) {
            return ORIGIN_SHARED;
        }
        pid = caller.parent;
    }
    return ORIGIN_SHARED;
}

/* Waits for the first byte or the end of a pipe or socket, and reads nothing. */
static enum content await_content(int timeout_ms)
{
    struct pollfd p = { .fd = STDIN_FILENO, .events = POLLIN };
    int bytes = 0;

    if (poll(&p, 1, timeout_ms) <= 0) {
        return CONTENT_SILENCE;
    }
    return ioctl(STDIN_FILENO, FIONREAD, &bytes) == 0 && bytes == 0 ? CONTENT_END : CONTENT_DATA;
}

static int refuse_input(const char *what, struct err *e)
{
    return err_say(
        e, -EINVAL,
        "stdin %s: add '-p -' to send it as the payload, or '< /dev/null' (in a program: "
        "close stdin) to send none",
        what);
}

static int classify_file(const struct stat *st, enum cli_stdin *ret, struct err *e)
{
    const off_t at = lseek(STDIN_FILENO, 0, SEEK_CUR);

    if (at != 0 && at < st->st_size) {
        return refuse_input("is a partly read file, such as the input of a loop", e);
    }
    *ret = at == 0 ? CLI_STDIN_FILE : CLI_STDIN_NONE;
    return 0;
}

static int classify_stream(const struct stat *st, enum cli_stdin *ret, struct err *e)
{
    const enum origin origin = find_origin(st);
    const bool is_pipeline = origin == ORIGIN_OWN && S_ISFIFO(st->st_mode);
    const enum content content = await_content(is_pipeline ? -1 : SILENT_MS);

    if (content != CONTENT_END && origin == ORIGIN_SHARED) {
        return refuse_input("may be the input of the calling loop or script", e);
    }
    if (content == CONTENT_SILENCE) {
        return refuse_input("is open but silent", e);
    }
    *ret = content == CONTENT_DATA ? CLI_STDIN_STREAM : CLI_STDIN_NONE;
    return 0;
}

int cli_stdin_classify(bool is_filter, enum cli_stdin *ret, struct err *e)
{
    struct stat st;

    if (fstat(STDIN_FILENO, &st) != 0 || S_ISCHR(st.st_mode)) {
        *ret = CLI_STDIN_NONE;
        return 0;
    }
    if (is_filter && S_ISSOCK(st.st_mode) && await_content(SILENT_MS) == CONTENT_SILENCE) {
        return refuse_input("is open but silent", e);
    }
    if (!is_filter && S_ISREG(st.st_mode)) {
        return classify_file(&st, ret, e);
    }
    if (!is_filter && (S_ISFIFO(st.st_mode) || S_ISSOCK(st.st_mode))) {
        return classify_stream(&st, ret, e);
    }
    *ret = CLI_STDIN_STREAM;
    return 0;
}

bool cli_stdin_may_have_data(void)
{
    struct stat st;

    return fstat(STDIN_FILENO, &st) == 0 && !S_ISCHR(st.st_mode) && await_content(0) != CONTENT_END;
}
