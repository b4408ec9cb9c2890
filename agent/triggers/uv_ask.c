/* The API's operations on triggers: list and test. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include "agent/triggers/schedules/sys_zone.h"
#include "agent/triggers/uv_triggers_internal.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    LIST_JOBS_MAX = 1000,         /* jobs in one response */
    LIST_BYTES = 2 * 1024 * 1024, /* no further job is added to a response of this size */
};

/* ---- listing ---- */

static void begin_trigger_json(const struct triggers_one *t, struct json_w *w)
{
    json_w_obj(w);
    json_kv_cstr(w, "job", t->job->name);
    json_kv_cstr(w, "kind", t->kind->name);
    json_kv_cstr(w, "name", t->common->name);
}

static void write_job_triggers_json(struct node *n, const struct trigger_entry *x, struct json_w *w)
{
    struct triggers_one t = { .node = n, .job = x };

    for (size_t k = 0; k < TRIGGER_KINDS_LEN; k++) {
        t.kind = x->set->kinds[k];
        for (size_t i = 0; i < x->set->lists[k].len; i++) {
            t.item = t.common = trigger_get_by_index(x->set, k, i);
            begin_trigger_json(&t, w);
            t.kind->list(&t, w);
            triggers_write_last_run(&t, w);
            if (t.common->options != NULL) {
                json_w_key(w, "options");
                json_w_raw(w, str_of(t.common->options->text));
            }
            json_w_end(w);
        }
    }
}

static int compare_by_name(const void *a, const void *b)
{
    const struct trigger_entry *const *x = a;
    const struct trigger_entry *const *y = b;

    return strcmp((*x)->name, (*y)->name);
}

void triggers_list(struct node *n, struct str job, answer_text_fn *fn, void *arg)
{
    const struct map *jobs = &n->triggers->jobs;
    struct query *q = query_new(n, fn, arg);
    const struct trigger_entry *x;
    struct json_w w;
    size_t shown = 0;
    size_t len = 0;
    size_t pos = 0;

    if (!n->triggers->loaded) {
        query_refuse(q, ANSWER_STARTING, "this node is starting");
        return;
    }
    const struct trigger_entry **sorted = mem_calloc(jobs->len + 1, sizeof *sorted);
    while ((x = map_next(jobs, &pos)) != NULL) {
        if (run_filter_has_job(job, str_of(x->name))) {
            sorted[len++] = x;
        }
    }
    qsort(sorted, len, sizeof(struct trigger_entry *), compare_by_name);
    json_w_init(&w, &q->text, false);
    json_w_obj(&w);
    json_kv_arr(&w, "triggers");
    while (shown < len && shown < LIST_JOBS_MAX && q->text.len < LIST_BYTES) {
        write_job_triggers_json(n, sorted[shown++], &w);
    }
    json_w_end(&w);
    json_kv_bool(&w, "more", shown < len);
    json_kv_cstr(&w, "zones", trigger_get_zone_data_version());
    json_w_end(&w);
    mem_free(sorted);
    query_text(q);
}

/* ---- helpers for submits ---- */

void triggers_hash_request(struct str text, uint8_t ret[32])
{
    struct digest d;

    digest_of(DIGEST_SHA256, text.p, text.n, &d);
    memcpy(ret, d.b, 32);
}

void triggers_refuse_request(struct node *n, enum answer_code code, const char *why,
                             answer_run_fn *fn, void *arg)
{
    struct answer_error error = { .code = code };

    (void)snprintf(error.detail, sizeof error.detail, "%s", why);
    runs_refuse_request(n, &error, fn, arg);
}

/* ---- testing ---- */

void triggers_write_test_result(struct json_w *w, const struct triggers_one *t, bool would,
                                const char *why)
{
    bool paused = t->common->paused;

    json_kv_bool(w, "would_fire", would && !paused);
    json_kv_bool(w, "paused", paused);
    json_kv_cstr(w, "detail", would && paused ? "its condition holds, but it is paused" : why);
}

void triggers_write_comparison_results(struct json_w *w, const struct trigger_when *when,
                                       const struct json *const *values, unsigned unread,
                                       const struct err *payload)
{
    struct trigger_when_part part;
    AUTO_WHEN_WORK struct trigger_when_work work = trigger_begin_work();
    size_t next = 0;

    if (when == NULL) {
        return;
    }
    if (err_text(payload)[0] != '\0') {
        json_kv_cstr(w, "payload_problem", err_text(payload));
    }
    work.unread = unread;
    json_kv_arr(w, "parts");
    while (trigger_explain_next_comparison(when, values, &work, &next, &part)) {
        AUTO_BUF struct buf text = BUF_INIT(part.text.n + sizeof "not ()");
        (void)buf_addf(&text, part.is_negated ? "not (%.*s)" : "%.*s", STR_ARG(part.text));
        json_w_obj(w);
        json_kv_str(w, "condition", buf_str(&text));
        json_kv_bool(w, "holds", part.holds);
        json_kv_cstr(w, "found", part.is_undecided ? "it cannot be read" : part.found);
        json_w_end(w);
    }
    if (work.budget < 0) {
        json_w_obj(w);
        json_kv_str(w, "condition", part.text);
        json_kv_bool(w, "holds", false);
        json_kv_cstr(w, "found", TRIGGER_WHEN_SPENT);
        json_w_end(w);
    }
    json_w_end(w);
}

void triggers_test_trigger(struct node *n, struct str trigger, const struct triggers_input *in,
                           answer_text_fn *fn, void *arg)
{
    struct query *q = query_new(n, fn, arg);
    struct triggers_one t;
    struct err e = { 0 };
    struct json_w w;

    enum answer_code code = triggers_resolve_name(n, trigger, false, &t, &e);
    if (code != ANSWER_OK) {
        query_refuse(q, code, "%s", err_text(&e));
        return;
    }
    json_w_init(&w, &q->text, false);
    begin_trigger_json(&t, &w);
    t.kind->test(&t, in, &w);
    json_w_end(&w);
    query_text(q);
}
