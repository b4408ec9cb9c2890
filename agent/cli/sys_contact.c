/* How a command that waits for a run or a batch asks for its state, and when it gives up. */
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
