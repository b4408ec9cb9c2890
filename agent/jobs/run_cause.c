/* What set a run off, as a JSON object in its record. */
#include "agent/jobs/run.h"

static void w_text(struct json_w *w, const char *key, struct str text)
{
    if (text.n != 0) {
        json_kv_str(w, key, text);
    }
}

static void w_cause(struct buf *out, const struct run_cause *c, bool whole)
{
    const struct str topic = whole ? c->topic : STR("");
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
    w_text(&w, "traceparent", str_of(c->trace.parent));
    w_text(&w, "tracestate", whole ? str_of(c->trace.state) : STR(""));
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

    w_cause(&text, c, true);
    if (buf_error(&text) != 0) { /* half a topic would be another one */
        buf_reset(&text);
        w_cause(&text, c, false);
    }
    const bool none = buf_error(&text) != 0 || buf_str(&text).n <= 2;
    (void)str_copy(dst, RUN_CAUSE_CAP, none ? STR("") : buf_str(&text));
}

void run_cause_add(char cause[RUN_CAUSE_CAP], const char *key, struct str value)
{
    AUTO_BUF struct buf text = BUF_INIT(RUN_CAUSE_CAP - 1);
    const size_t len = strlen(cause);
    struct json_w w;

    (void)buf_add(&text, cause, len != 0 ? len - 1 : 0); /* without its closing brace */
    (void)buf_addf(&text, "%c\"%s\":", len != 0 ? ',' : '{', key);
    json_w_init(&w, &text, false);
    json_w_str(&w, value);
    if (buf_addc(&text, '}') == 0) {
        (void)str_copy(cause, RUN_CAUSE_CAP, buf_str(&text));
    }
}
