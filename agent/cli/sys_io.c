/* What all commands use: error messages, stdout, and the files that the user names. */
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/cli/sys_cli.h"
#include "common/sys/sys.h"
#include "common/text.h"

static void wait_for(int fd, short events)
{
    struct pollfd p = { .fd = fd, .events = events };
    (void)poll(&p, 1, -1);
}

ssize_t cli_read(int fd, void *p, size_t n)
{
    ssize_t got;
    while ((got = sys_read(fd, p, n)) == -EAGAIN) {
        wait_for(fd, POLLIN);
    }
    return got;
}

int cli_write(int fd, const void *p, size_t n)
{
    for (size_t done = 0; done < n;) {
        ssize_t put = sys_write(fd, (const char *)p + done, n - done);
        if (put == -EAGAIN) {
            wait_for(fd, POLLOUT);
        } else if (put < 0) {
            return (int)put;
        } else {
            done += (size_t)put;
        }
    }
    return 0;
}

off_t cli_mark_output(void)
{
    return (fcntl(STDOUT_FILENO, F_GETFL) & O_APPEND) == 0 ? lseek(STDOUT_FILENO, 0, SEEK_CUR) : -1;
}

bool cli_take_back_output(off_t mark, uint64_t out_bytes, uint64_t err_bytes)
{
    struct stat out;
    struct stat err;

    if (fstat(STDOUT_FILENO, &out) != 0) {
        return false;
    }
    if (S_ISCHR(out.st_mode)) {
        return true;
    }
    const bool has_both =
        fstat(STDERR_FILENO, &err) == 0 && err.st_dev == out.st_dev && err.st_ino == out.st_ino;
    const uint64_t own = out_bytes + (has_both ? err_bytes : 0);
    return mark >= 0 && (uint64_t)out.st_size == (uint64_t)mark + own &&
           ftruncate(STDOUT_FILENO, mark) == 0 && lseek(STDOUT_FILENO, mark, SEEK_SET) == mark;
}

int cli_fail(int code, const char *fmt, ...)
{
    AUTO_BUF struct buf text = BUF_INIT(16 * 1024);
    AUTO_BUF struct buf line = BUF_INIT(64 * 1024);
    va_list ap;
    va_start(ap, fmt);
    (void)buf_vaddf(&text, fmt, ap);
    va_end(ap);
    (void)buf_adds(&line, "agent: ");
    cli_text_safe(&line, buf_str(&text));
    (void)buf_addc(&line, '\n');
    (void)cli_write(STDERR_FILENO, buf_cstr(&line), line.len);
    return code;
}

void cli_convert(struct cli_ctx *ctx)
{
    AUTO_BUF struct buf yaml = BUF_INIT(ctx->out.max);

    if (!ctx->yaml || buf_error(&ctx->out) != 0) {
        return;
    }
    int rc = cli_json_to_yaml(buf_str(&ctx->out), &ctx->yaml_documents, &yaml);
    if (rc == 0) {
        buf_reset(&ctx->out);
        (void)buf_addstr(&ctx->out, buf_str(&yaml));
    } else if (rc != -EINVAL) { /* -EINVAL: plain text, which is printed unchanged */
        ctx->out.error = rc;
    }
}

int cli_print(struct cli_ctx *ctx, int code)
{
    cli_convert(ctx);
    if (buf_error(&ctx->out) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "the output does not fit in memory");
    }
    int rc = ctx->out.len > 0 ? cli_write(STDOUT_FILENO, ctx->out.data, ctx->out.len) : 0;
    buf_reset(&ctx->out);
    if (rc != 0) {
        struct err e;
        ctx->closed = true;
        (void)err_set(&e, rc, "cannot write to stdout");
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    return code;
}

int cli_wants_progress(const struct cli_ctx *ctx, bool *ret, struct err *e)
{
    const char *when = cli_args_value(&ctx->args, "progress");
    if (when == NULL || strcmp(when, "auto") == 0) {
        *ret = cli_can_redraw(STDERR_FILENO);
    } else if (strcmp(when, "always") == 0) {
        *ret = true;
    } else if (strcmp(when, "never") == 0) {
        *ret = false;
    } else {
        return err_say(e, -EINVAL, "'--progress %s': expected auto, always or never", when);
    }
    return 0;
}

int cli_open_input(const char *file, int *ret_fd, struct err *e)
{
    bool is_stdin = strcmp(file, "-") == 0;
    int fd = is_stdin ? fd_dup(STDIN_FILENO, 3) : open(file, O_RDONLY | O_CLOEXEC);
    if (fd < 0) {
        return err_set(e, is_stdin ? fd : -errno, "cannot open '%s'", is_stdin ? "stdin" : file);
    }
    *ret_fd = fd;
    return 0;
}

int cli_read_input(const char *file, struct buf *out, struct err *e)
{
    enum { CHUNK = 64 * 1024 };
    AUTO_FD int fd = -1;
    int rc = cli_open_input(file, &fd, e);
    if (rc != 0) {
        return rc;
    }
    for (;;) {
        const size_t room = out->max - out->len < CHUNK ? out->max - out->len : CHUNK;
        char beyond = 0;
        char *p = room != 0 ? buf_reserve(out, room) : &beyond;
        if (p == NULL) {
            return err_set(e, buf_error(out), "cannot read '%s'", file);
        }
        ssize_t n = cli_read(fd, p, room != 0 ? room : 1);
        if (n < 0) {
            return err_set(e, (int)n, "cannot read '%s'", file);
        }
        if (n == 0) {
            return 0;
        }
        if (room == 0) {
            return err_say(e, -ENOBUFS, "the input is longer than %zu bytes", out->max);
        }
        buf_grow(out, (size_t)n);
    }
}

int cli_read_token_file(const char *file, struct buf *text, struct str *ret, struct err *e)
{
    if (cli_read_input(file, text, e) != 0) {
        return err_prefix(e, "--token-file");
    }
    struct str rest = text_unmarked(buf_str(text));
    *ret = STR("");
    (void)str_split(&rest, '\n', ret);
    return 0;
}

int cli_read_payload(const struct cli_args *a, const char *otherwise, struct buf *out,
                     struct err *e)
{
    const char *file = cli_args_value(a, "payload");
    const char *data = cli_args_value(a, "data");

    if (file != NULL && data != NULL) {
        return err_say(e, -EINVAL, "'--payload' and '--data' exclude each other");
    }
    if (data != NULL && data[0] == '@') {
        file = data + 1;
    }
    if (file != NULL || data != NULL) {
        return file != NULL ? cli_read_input(file, out, e) : buf_adds(out, data);
    }
    enum cli_stdin input = CLI_STDIN_NONE;
    int rc = cli_stdin_classify(cli_args_has(a, "wait"), &input, e);
    if (rc != 0 || input == CLI_STDIN_NONE) {
        return rc != 0 ? rc : buf_adds(out, otherwise);
    }
    rc = cli_read_input("-", out, e);
    if (input == CLI_STDIN_FILE) {
        (void)lseek(STDIN_FILENO, 0, SEEK_SET);
    }
    return rc;
}
