/* Writes and reads what triggered a run, as the JSON object `cause` of its record. */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/jobs/run.h"

enum { INPUT_ERROR_MAX = 160, SHORT_REFUSAL_MAX = 80 };

static void w_text(struct json_w *w, const char *key, struct str text)
{
    if (text.n != 0) {
        json_kv_str(w, key, text);
    }
}

enum without {
    WITHOUT_NOTHING,
    WITHOUT_TRACESTATE,
    WITHOUT_TOPIC,
    WITHOUT_LONG_REFUSAL,
    WITHOUT_TYPE,
    WITHOUT_INPUTS
};

void run_write_missed(struct json_w *w, const struct run_missed *missed)
{
    json_kv_time(w, "first", missed->first_us);
    json_kv_time(w, "last", missed->last_us);
    json_kv_u64(w, "count", missed->count);
}

static void write_refusal(struct json_w *w, const struct run_cause *c, size_t detail_max)
{
    if (c->missed.count != 0) {
        json_kv_obj(w, "missed");
        run_write_missed(w, &c->missed);
        json_w_end(w);
    } else if (c->refusal != RUN_REASON_NONE) {
        json_kv_obj(w, "refusal");
        json_kv_cstr(w, "reason", run_reason_name(c->refusal));
        json_kv_str(w, "detail", str_slice(c->refusal_detail, 0, detail_max));
        json_w_end(w);
    }
}

static void write_inputs(struct json_w *w, const struct run_inputs *inputs)
{
    json_kv_arr(w, "inputs");
    for (size_t i = 0; i < inputs->len; i++) {
        json_w_cstr(w, ULID_TEXT(inputs->runs[i]));
    }
    json_w_end(w);
    if (inputs->retries != 0) {
        json_kv_u64(w, "input_retries", inputs->retries);
    }
}

static void w_cause(struct buf *out, const struct run_cause *c, enum without without)
{
    const struct str topic = without < WITHOUT_TOPIC ? c->topic : STR("");
    struct json_w w;

    json_w_begin(&w, out);
    if (!ulid_is_zero(c->step.root)) { /* first, so that it is found without parsing */
        json_kv_ulid(&w, "root", c->step.root);
        json_kv_cstr(&w, "origin", c->step.origin);
        json_kv_u64(&w, "after", c->step.after);
    }
    if (c->step.is_backfill) {
        json_kv_bool(&w, "backfill", true);
    }
    if (c->step.inputs.len != 0 && without < WITHOUT_INPUTS) {
        write_inputs(&w, &c->step.inputs);
    }
    w_text(&w, "trigger", c->trigger);
    w_text(&w, "trigger_id", str_eq(c->trigger, c->trigger_id) ? STR("") : c->trigger_id);
    write_refusal(&w, c, without < WITHOUT_LONG_REFUSAL ? RUN_DETAIL_CAP : SHORT_REFUSAL_MAX);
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
    w_text(&w, "content_type", without < WITHOUT_TYPE ? str_of(c->payload.content_type) : STR(""));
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
    for (enum without w = WITHOUT_TRACESTATE; buf_error(&text) != 0 && w <= WITHOUT_INPUTS; w++) {
        buf_reset(&text);
        w_cause(&text, c, w);
    }
    const bool none = buf_error(&text) != 0 || buf_str(&text).n <= 2;
    (void)str_copy(dst, RUN_CAUSE_CAP, none ? STR("") : buf_str(&text));
}

/* Returns the run's cause, parsed into *doc, or NULL. */
static const struct json *parse_cause(const struct run *r, struct json_doc **doc)
{
    return json_parse(r->cause, strlen(r->cause), NULL, doc, NULL) == 0 ? json_root(*doc) : NULL;
}

void run_add_file_name(struct run *r, const char *name)
{
    AUTO_JSON struct json_doc *doc = NULL;
    const struct json *cause = parse_cause(r, &doc);
    struct json_w w;

    for (int pass = 0; cause != NULL && pass < 2; pass++) {
        AUTO_BUF struct buf text = BUF_INIT(RUN_CAUSE_CAP - 1);
        json_w_begin(&w, &text);
        JSON_EACH (m, cause) {
            if (pass == 0 || !str_among(m->key, "tracestate refusal")) {
                json_kv_value(&w, m->key.p, m);
            }
        }
        json_kv_cstr(&w, "file_name", name);
        json_w_end(&w);
        if (buf_error(&text) == 0) {
            (void)str_copy(r->cause, sizeof r->cause, buf_str(&text));
            return;
        }
    }
}

#define ROOT "{\"root\":\""

static bool parse_root(const struct run *r, struct ulid *ret)
{
    return r->debug == RUN_DEBUG_NONE && strncmp(r->cause, ROOT, sizeof ROOT - 1) == 0 &&
           ulid_parse((struct str){ r->cause + sizeof ROOT - 1, ULID_TEXT_CAP - 1 }, ret) == 0;
}

bool run_is_step(const struct run *r)
{
    struct ulid root;

    return parse_root(r, &root);
}

struct ulid run_get_pipeline(const struct run *r)
{
    struct ulid root;

    return parse_root(r, &root) ? root : run_batch(r);
}

static void read_step(const struct json *cause, struct run_step *step)
{
    struct run_inputs *inputs = &step->inputs;
    struct str id;

    run_set_text(step->origin, sizeof step->origin, json_slice(cause, "origin"));
    step->after = (uint32_t)json_count(cause, "after");
    step->is_backfill = json_flag(cause, "backfill");
    inputs->retries = (uint32_t)json_count(cause, "input_retries");
    for (const struct json *v = json_first(cause, "inputs");
         inputs->len < RUN_INPUTS_MAX && json_str(v, &id); v = v->next) {
        inputs->len += ulid_parse(id, &inputs->runs[inputs->len]) == 0;
    }
}

struct run_stored_cause run_read_cause(const struct run *r)
{
    struct json_doc *doc = NULL;
    const struct json *v = r->cause[0] != '\0' ? parse_cause(r, &doc) : NULL;
    struct run_stored_cause c = {
        .doc = doc,
        .error = v == NULL && r->cause[0] != '\0' ? -EINVAL : 0,
        .job = json_slice(v, "job"),
        .state = json_slice(v, "state"),
        .trigger = json_slice(v, "trigger"),
        .trigger_id = json_slice(v, json_get(v, "trigger_id") != NULL ? "trigger_id" : "trigger"),
        .token = json_slice(v, "token"),
        .content_type = json_slice(v, "content_type"),
        .file_name = json_slice(v, "file_name"),
        .traceparent = json_slice(v, "traceparent"),
        .tracestate = json_slice(v, "tracestate"),
    };

    (void)ulid_parse(json_slice(v, "run"), &c.run);
    (void)parse_root(r, &c.step.root);
    read_step(v, &c.step);
    return c;
}

void run_release_cause(struct run_stored_cause *c)
{
    json_free(c->doc);
    c->doc = NULL;
}

struct run_step run_read_step(const struct run *r)
{
    if (!run_is_step(r)) {
        return (struct run_step){ .after = 0 };
    }
    AUTO_CAUSE struct run_stored_cause cause = run_read_cause(r);
    return cause.step;
}

bool run_read_parent_job(const struct run *r, char dst[RUN_JOB_CAP])
{
    dst[0] = '\0';
    if (r->trigger == RUN_TRIGGER_API && strstr(r->cause, "\"job\":") != NULL) {
        AUTO_CAUSE struct run_stored_cause cause = run_read_cause(r);
        run_set_text(dst, RUN_JOB_CAP, cause.state.n == 0 ? cause.job : STR(""));
    }
    return dst[0] != '\0';
}

const char *run_read_trigger_id(const struct run *r, char dst[RUN_JOB_CAP])
{
    AUTO_CAUSE struct run_stored_cause cause = run_read_cause(r);

    run_set_text(dst, RUN_JOB_CAP, cause.trigger_id);
    return dst;
}

/* A quote within a JSON string is escaped, so these texts can only be members. */
#define MISSED "\"missed\":{\""
#define REFUSAL "\"refusal\":{\""
#define INPUT_ERROR ",\"input_error\":\""

struct run_missed run_read_missed(const struct run *r)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct run_missed m = { .count = 0 };

    if (strstr(r->cause, MISSED) != NULL) {
        const struct json *v = json_get(parse_cause(r, &doc), "missed");
        (void)time_parse(json_slice(v, "first"), &m.first_us);
        (void)time_parse(json_slice(v, "last"), &m.last_us);
        m.count = json_count(v, "count");
    }
    return m;
}

void run_describe_missed(const struct json *missed, char dst[RUN_DETAIL_CAP])
{
    const unsigned long long count = json_count(missed, "count");

    if (count == 1) {
        (void)snprintf(dst, RUN_DETAIL_CAP, "missed its time %.19sZ", json_text(missed, "first"));
    } else {
        (void)snprintf(dst, RUN_DETAIL_CAP, "missed %llu times, from %.19sZ to %.19sZ", count,
                       json_text(missed, "first"), json_text(missed, "last"));
    }
}

enum run_reason run_read_refusal(const struct run *r, char *why)
{
    AUTO_JSON struct json_doc *doc = NULL;
    char unused[RUN_DETAIL_CAP];

    why = why != NULL ? why : unused;
    /* The runs of a batch have its cause, but exist only if the batch could start after all. */
    if (r->trigger == RUN_TRIGGER_API || r->debug != RUN_DEBUG_NONE || run_is_of_batch(r)) {
        return RUN_REASON_NONE;
    }
    if (strstr(r->cause, INPUT_ERROR) != NULL) {
        (void)snprintf(why, RUN_DETAIL_CAP, "no input: %.180s",
                       json_text(parse_cause(r, &doc), "input_error"));
        return RUN_REASON_INPUT;
    }
    if (r->user_retries == 0 && strstr(r->cause, MISSED) != NULL) {
        run_describe_missed(json_get(parse_cause(r, &doc), "missed"), why);
        return RUN_REASON_MISSED;
    }
    if (r->user_retries != 0 || strstr(r->cause, REFUSAL) == NULL) {
        return RUN_REASON_NONE;
    }
    const struct json *refusal = json_get(parse_cause(r, &doc), "refusal");
    run_set_text(why, RUN_DETAIL_CAP, json_slice(refusal, "detail"));
    for (enum run_reason reason = RUN_REASON_IMAGE; reason < RUN_REASON_COUNT; reason++) {
        if (run_state_of(reason, -1) == RUN_FAILED &&
            str_eqs(json_slice(refusal, "reason"), run_reason_name(reason))) {
            return reason;
        }
    }
    return RUN_REASON_SANDBOX;
}

bool run_lacks_input(const struct run *r, char why[RUN_DETAIL_CAP])
{
    const enum run_reason reason = run_read_refusal(r, why);

    return reason == RUN_REASON_INPUT || reason == RUN_REASON_SANDBOX;
}
