/* Writes what triggered a run, as the JSON object `cause` of its record. */
#include <stdio.h>
#include <string.h>

#include "agent/jobs/run.h"

enum { INPUT_ERROR_MAX = 160 };

static void w_text(struct json_w *w, const char *key, struct str text)
{
    if (text.n != 0) {
        json_kv_str(w, key, text);
    }
}

enum without { WITHOUT_NOTHING, WITHOUT_TRACESTATE, WITHOUT_TOPIC };

static void w_cause(struct buf *out, const struct run_cause *c, enum without without)
{
    const struct str topic = without < WITHOUT_TOPIC ? c->topic : STR("");
    struct json_w w;

    json_w_begin(&w, out);
    w_text(&w, "trigger", c->trigger);
    if (!ulid_is_zero(c->run)) {
        json_kv_ulid(&w, "run", c->run);
    }
    w_text(&w, "job", c->job);
    if (c->end != NULL) {
        json_kv_cstr(&w, "state", run_state_name((enum run_state)c->end->state));
        if (c->end->exit_code >= 0) {
            json_kv_int(&w, "exit_code", c->end->exit_code);
        }
    }
    w_text(&w, "token", c->token);
    w_text(&w, "input_error", str_slice(c->input_error, 0, INPUT_ERROR_MAX));
    w_text(&w, "content_type", str_of(c->payload.content_type));
    w_text(&w, "file_name", str_of(c->payload.file_name));
    w_text(&w, "traceparent", str_of(c->trace.parent));
    w_text(&w, "tracestate", without < WITHOUT_TRACESTATE ? str_of(c->trace.state) : STR(""));
    w_text(&w, "topic", topic);
    if (topic.n != 0 && c->wildcards_len != 0) {
        json_kv_arr(&w, "wildcards");
        for (size_t i = 0; i < c->wildcards_len; i++) {
            json_w_str(&w, c->wildcards[i]);
        }
        json_w_end(&w);
    }
    json_w_end(&w);
}

void run_cause_text(const struct run_cause *c, char dst[RUN_CAUSE_CAP])
{
    AUTO_BUF struct buf text = BUF_INIT(RUN_CAUSE_CAP - 1);

    w_cause(&text, c, WITHOUT_NOTHING);
    /* If the text is too long, drop whole members: a truncated topic would name a different topic.
     */
    for (enum without w = WITHOUT_TRACESTATE; buf_error(&text) != 0 && w <= WITHOUT_TOPIC; w++) {
        buf_reset(&text);
        w_cause(&text, c, w);
    }
    const bool none = buf_error(&text) != 0 || buf_str(&text).n <= 2;
    (void)str_copy(dst, RUN_CAUSE_CAP, none ? STR("") : buf_str(&text));
}

bool run_lacks_input(const struct run *r, char why[RUN_DETAIL_CAP])
{
    AUTO_JSON struct json_doc *cause = NULL;

    if (r->trigger != RUN_TRIGGER_AFTER || strstr(r->cause, "\"input_error\":") == NULL) {
        return false;
    }
    const int rc = json_parse(r->cause, strlen(r->cause), NULL, &cause, NULL);
    (void)snprintf(why, RUN_DETAIL_CAP, "no input: %.180s; submit the preceding job again",
                   rc == 0 ? json_text(json_root(cause), "input_error") : err_name(rc));
    return true;
}
