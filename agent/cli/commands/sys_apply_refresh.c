/* `agent apply` waits until the node has pulled the images whose tags have moved upstream. */
#include <errno.h>
#include <unistd.h>

#include "agent/cli/commands/sys_apply.h"
#include "common/document.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    LINES_BYTES_MAX = 1024 * 1024,
    LOG_EVERY_MS = 10 * 1000, /* between two lines of progress, where none can be redrawn */
};

struct refreshing {
    struct str image;
    struct cli_progress progress;
    uint64_t next_log_ms, logged_total_bytes;
    struct buf rest;       /* of the response: a line that is not whole yet */
    struct json_doc *last; /* the last whole line */
};

static void release_refreshing(struct refreshing *x)
{
    cli_progress_clear(&x->progress);
    buf_release(&x->rest);
    json_free(x->last);
}

static void show_progress(struct refreshing *x, const struct json *status)
{
    AUTO_BUF struct buf text = BUF_INIT(4096);
    const uint64_t total = json_count(status, "total_bytes");
    char sizes[2][24];

    cli_text_safef(&text, "pulling the newer %.*s", STR_ARG(x->image));
    if (total != 0) {
        (void)buf_addf(&text, ": %s of %s",
                       str_fmt_size(sizes[0], sizeof sizes[0], json_count(status, "bytes")),
                       str_fmt_size(sizes[1], sizeof sizes[1], total));
    }
    if (x->progress.on) {
        cli_progress_show(&x->progress, buf_cstr(&text));
    } else if (sys_mono_ms() >= x->next_log_ms || total != x->logged_total_bytes) {
        (void)cli_fail(0, "%s", buf_cstr(&text));
        x->next_log_ms = sys_mono_ms() + LOG_EVERY_MS;
        x->logged_total_bytes = total;
    }
}

static int read_lines(void *arg, struct str data, struct err *e)
{
    struct refreshing *x = arg;

    for (size_t i = 0; i < data.n; i++) {
        if (buf_addc(&x->rest, data.p[i]) != 0) {
            return err_say(e, -EPROTO, "the node's answer has a line that is too long");
        }
        if (data.p[i] != '\n') {
            continue;
        }
        x->last = json_free(x->last);
        if (json_parse(x->rest.data, x->rest.len, NULL, &x->last, e) != 0) {
            return err_prefix(e, "the node's answer");
        }
        buf_reset(&x->rest);
        if (str_eqs(json_slice(json_root(x->last), "state"), "pulling")) {
            show_progress(x, json_root(x->last));
        }
    }
    return 0;
}

/* Refreshes `image`, which the document in `body` names. Returns 1 if that is done, also by an
 * earlier call; 0 if the node refuses the document, which a later request reports;
 * or -Exxx. `warning` gets the reason if the upstream could not be asked. */
static int refresh_image(struct cli_set *s, const char *job, struct str image, struct str body,
                         struct buf *warning, struct err *e)
{
    __attribute__((cleanup(release_refreshing))) struct refreshing x = {
        .image = image, .rest = BUF_INIT(LINES_BYTES_MAX)
    };
    int status = 0;

    if (map_get(&s->refreshed, image) != NULL) {
        return 1;
    }
    cli_progress_init(&x.progress, cli_can_redraw(STDERR_FILENO));
    const char *target = CLI_TARGET("/v1/jobs/", str_of(job), "/refresh");
    const struct cli_request req = {
        .method = "POST", .target = target, .type = "application/json", .body = body
    };
    const int rc = cli_stream(s->ctx, &req, read_lines, &x, &status, e);
    if (rc != 0) {
        return status / 100 == 4 ? 0 : rc;
    }
    const struct json *outcome = x.last != NULL ? json_root(x.last) : NULL;
    const struct str state = json_slice(outcome, "state");
    (void)buf_addstr(warning, json_slice(outcome, "detail"));
    if (!str_among(state, "current unanswered")) {
        return err_say(e, -EIO, "%s",
                       warning->len != 0 ? buf_cstr(warning) : "the node's answer ends too early");
    }
    char *key = mem_strndup(image.p, image.n);
    if (map_add(&s->refreshed, (struct str){ key, image.n }, key) != 0) {
        mem_free(key);
        return err_set(e, -ENOBUFS, "cannot store the name of an image");
    }
    return 1;
}

int cli_set_refresh_base(struct cli_set *s, struct cli_document *d, struct err *e)
{
    const struct str from = json_slice(json_get(json_root(d->doc), "code"), "from");
    AUTO_BUF struct buf body = BUF_INIT(CLI_DOCUMENTS_MAX);
    AUTO_BUF struct buf warning = BUF_INIT(4096);
    struct json_w w;

    if (from.n == 0) {
        return 0;
    }
    json_w_begin(&w, &body);
    json_kv_str(&w, "image", from);
    json_w_end(&w);
    const int rc = refresh_image(s, d->name, from, buf_str(&body), &warning, e);
    if (rc < 0) {
        return err_prefix(e, "code: base image '%.*s'", STR_ARG(from));
    }
    if (warning.len != 0) {
        (void)cli_fail(0, "warning: job '%s': base image '%.*s': %s", d->name, STR_ARG(from),
                       buf_cstr(&warning));
    }
    d->is_base_refreshed = rc == 1;
    return 0;
}

int cli_set_refresh_image(struct cli_set *s, struct cli_document *d, struct err *e)
{
    const struct str image = json_slice(json_root(d->doc), "image");
    AUTO_BUF struct buf body = BUF_INIT(CLI_DOCUMENTS_MAX);
    AUTO_BUF struct buf warning = BUF_INIT(4096); /* cli_warn_of_lacks() prints it for each job */
    struct json_w w;

    if (image.n == 0) {
        return 0;
    }
    json_w_init(&w, &body, false);
    document_write(&w, json_root(d->doc));
    const int rc = refresh_image(s, d->name, image, buf_str(&body), &warning, e);
    d->is_refreshed = rc == 1;
    return rc >= 0 ? 0 : err_prefix(e, "image '%.*s'", STR_ARG(image));
}
