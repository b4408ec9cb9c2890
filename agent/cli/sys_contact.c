/* How a command that waits for a run or a batch asks for its state, and when it gives up. */
#include <errno.h>
#include <poll.h>

#include "agent/cli/sys_cli.h"
#include "common/sys/sys.h"

void cli_contact_poll(struct cli_ctx *ctx, struct cli_contact *c, const char *target,
                      struct json_doc **state)
{
    const struct cli_request req = { .method = "GET",
                                     .target = target,
                                     .headers = "Accept: application/json\r\n",
                                     .answer_ms = CLI_SILENCE_MS };
    struct json_doc *doc = NULL;
    int status = 0;

    if (cli_call_as(ctx, &req, &doc, &status, &c->why) == 0) {
        (void)json_free(*state);
        *state = doc;
    }
    c->polled_ms = sys_mono_ms();
    c->is_refused = status == 401 || status == 403;
    /* With 429 the node is busy, and with 503 the run may be on a node that is missing. */
    if (status == 200 || status == 429 || status == 503) {
        cli_contact_note(c);
    } else if (c->failed_ms == 0) {
        c->failed_ms = c->polled_ms;
    }
}

void cli_contact_note(struct cli_contact *c)
{
    c->heard_ms = sys_mono_ms();
    c->failed_ms = 0;
}

bool cli_contact_is_due(const struct cli_contact *c)
{
    return sys_mono_ms() - c->heard_ms >= CLI_SILENCE_MS &&
           sys_mono_ms() - c->polled_ms >= CLI_SILENCE_MS;
}

bool cli_contact_is_lost(const struct cli_contact *c)
{
    return c->is_refused || (c->failed_ms != 0 && c->polled_ms - c->failed_ms > CLI_LOST_MS);
}

struct followed {
    struct cli_http *h;
    struct cli_contact *contact;
    cli_sink_fn *sink;
    void *arg;
    struct buf *refusal; /* the body of a response other than 200 */
};

static int take_followed_data(void *arg, struct str data, struct err *e)
{
    const struct followed *f = arg;

    if (cli_http_status(f->h) != 200) {
        (void)buf_addstr(f->refusal, data);
        return 0;
    }
    const int rc = f->sink(f->arg, data, e);
    cli_contact_note(f->contact);
    return rc;
}

static int pump_and_poll(struct cli_ctx *ctx, struct followed *f, const char *run, struct err *e)
{
    AUTO_JSON struct json_doc *state = NULL;
    int rc = 0;

    const char *record = CLI_TARGET("/v1/runs/", str_of(run), "");
    while ((rc = cli_http_pump(f->h, take_followed_data, f, e)) == 0) {
        struct pollfd p = { .fd = cli_http_fd(f->h), .events = POLLIN };
        if (cli_http_pending(f->h) || poll(&p, 1, CLI_SILENCE_MS / 10) != 0 ||
            !cli_contact_is_due(f->contact)) {
            continue;
        }
        cli_contact_poll(ctx, f->contact, record, &state);
        if (cli_http_is_at_former_node(f->h) || cli_contact_is_lost(f->contact)) {
            return err_say(e, -ETIMEDOUT, "the node has stopped answering");
        }
    }
    return rc < 0 ? rc : 0;
}

int cli_contact_follow(struct cli_ctx *ctx, struct cli_contact *c, const char *run,
                       struct buf *target, cli_sink_fn *sink, void *arg, int *ret_status,
                       struct err *e)
{
    const struct cli_request req = { .method = "GET", .target = buf_cstr(target) };
    AUTO_BUF struct buf refusal = BUF_INIT(CLI_ANSWER_MAX);
    AUTO_HTTP struct cli_http *h = NULL;

    (void)cli_renew_token(ctx); /* this request is not repeated after a 401 */
    int rc = cli_http_new(ctx, &h, e);
    rc = rc == 0 ? cli_http_begin(h, &req, e) : rc;
    rc = rc == 0 ? pump_and_poll(ctx, &(struct followed){ h, c, sink, arg, &refusal }, run, e) : rc;
    *ret_status = h != NULL ? cli_http_status(h) : 0;
    const struct str location = *ret_status == 200 ? cli_http_location(h) : STR("");
    if (str_starts(location, "/v1/runs/") && str_is_printable(location) &&
        str_find(location, ' ') < 0) {
        buf_reset(target);
        c->is_repeatable = buf_addstr(target, location) == 0;
    }
    return rc != 0 || *ret_status == 200 ? rc
                                         : cli_problem(*ret_status, buf_str(&refusal), NULL, e);
}
