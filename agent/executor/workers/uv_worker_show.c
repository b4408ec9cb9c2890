/* Reports workers to the API and to Prometheus. */
#include <errno.h>

#include "agent/executor/workers/uv_workers_internal.h"
#include "agent/jobs/run_filter.h"
#include "common/mem.h"
#include "common/sys/sys.h"

/* ---- ended workers ---- */

void executor_worker_remember(const struct executor_worker *w)
{
    struct node *n = w->pool->node;
    struct executor_workers *all = workers_of(n);

    if (all->ended == NULL) {
        all->ended = mem_zalloc(WORKERS_ENDED_MAX * sizeof all->ended[0]);
    }
    struct executor_worker_facts *f = &all->ended[all->ended_len++ % WORKERS_ENDED_MAX];
    if (!ulid_is_zero(f->id)) {
        /* the ring is full: remove the log of the oldest worker, whose entry is reused */
        executor_remove_answer(n, f->id, 1);
    }
    *f = w->facts;
    f->ended_us = sys_wall_us();
    f->reason = w->rules.reason;
    telemetry_count(n->metrics, TELEMETRY_WORKER_ENDS_TOTAL,
                    TELEMETRY_LABELS(worker_reason_name(f->reason)), 1);
}

/* Returns the i-th remembered worker, oldest first, or NULL past the end. */
static const struct executor_worker_facts *ended_at(const struct executor_workers *all, size_t i)
{
    const size_t len = all->ended_len < WORKERS_ENDED_MAX ? all->ended_len : WORKERS_ENDED_MAX;

    return i < len ? &all->ended[(all->ended_len - len + i) % WORKERS_ENDED_MAX] : NULL;
}

static const struct executor_worker_facts *ended_find(const struct node *n, struct ulid id)
{
    const struct executor_worker_facts *f;

    for (size_t i = 0; (f = ended_at(workers_of(n), i)) != NULL && !ulid_eq(f->id, id); i++) {
    }
    return f;
}

bool executor_worker_is_known(const struct node *n, struct ulid id)
{
    return executor_worker_find(n, id) != NULL || ended_find(n, id) != NULL;
}

/* ---- as JSON ---- */

static const char *state_of(const struct executor_worker *w)
{
    return w == NULL                           ? "ended"
           : w->rules.state == WORKER_STARTING ? "starting"
           : w->rules.state == WORKER_ENDING   ? "ending"
           : w->rules.busy != 0                ? "busy"
                                               : "idle";
}

static void w_text(struct json_w *out, const char *key, const char *text)
{
    json_w_key(out, key);
    if (text[0] != '\0') {
        json_w_cstr(out, text);
    } else {
        json_w_null(out);
    }
}

/* Writes one worker's object. w is NULL for a worker that has ended. */
static void w_worker(struct node *n, struct executor_worker *w,
                     const struct executor_worker_facts *f, struct json_w *out)
{
    const struct invocation *v = w != NULL ? invocation_of(w) : NULL;
    int64_t idle_since_us = 0;
    struct telemetry_reading unused;

    if (w != NULL) {
        (void)executor_worker_measure(w, &unused);
        if (w->rules.state == WORKER_READY && v == NULL) {
            idle_since_us = sys_wall_us() - (int64_t)(sys_mono_us() - w->rules.used_us);
        }
    }
    json_w_obj(out);
    json_kv_cstr(out, "id", ULID_TEXT(f->id));
    json_kv_cstr(out, "job", f->job);
    json_kv_u64(out, "revision", f->revision);
    json_kv_cstr(out, "node", n->settings.node.name);
    json_kv_cstr(out, "speaks", job_speaks_name(f->speaks));
    json_kv_cstr(out, "state", state_of(w));
    if (f->key[0] != '\0') {
        json_kv_cstr(out, "key", f->key);
    }
    json_kv_u64(out, "runs", f->runs);
    w_text(out, "run", v != NULL ? ULID_TEXT(v->id) : "");
    json_kv_time(out, "started_at", f->started_us);
    json_kv_time(out, "idle_since", idle_since_us);
    json_w_key(out, "init_seconds");
    if (f->init_us != 0) {
        json_w_real(out, (double)f->init_us / 1e6, 6);
    } else {
        json_w_null(out);
    }
    json_kv_u64(out, "memory_bytes", f->memory_bytes);
    json_kv_u64(out, "memory_limit_bytes", f->memory_limit_bytes);
    json_kv_real(out, "idle_cpu_seconds", (double)f->idle_cpu_us / 1e6, 6);
    json_kv_time(out, "ended_at", f->ended_us);
    w_text(out, "reason", w == NULL ? worker_reason_name(f->reason) : "");
    w_text(out, "detail", f->detail);
    json_w_end(out);
}

void executor_workers_json(struct node *n, struct str job, bool ended, struct json_w *w)
{
    const struct executor_worker_facts *f;

    for (size_t i = 0; ended && (f = ended_at(workers_of(n), i)) != NULL; i++) {
        if (run_filter_has_job(job, str_of(f->job))) {
            w_worker(n, NULL, f, w);
        }
    }
    LIST_EACH (pos, &workers_of(n)->live) {
        struct executor_worker *one = LIST_ITEM(pos, struct executor_worker, link);
        if (run_filter_has_job(job, str_of(one->facts.job))) {
            w_worker(n, one, &one->facts, w);
        }
    }
}

bool executor_worker_json(struct node *n, struct ulid id, struct json_w *w)
{
    struct executor_worker *one = executor_worker_find(n, id);
    const struct executor_worker_facts *f = one != NULL ? &one->facts : ended_find(n, id);

    if (f != NULL) {
        w_worker(n, one, f, w);
    }
    return f != NULL;
}

int executor_worker_log(struct node *n, struct ulid id, struct sandbox_output **ret, struct err *e)
{
    return sandbox_output_open(n->dirs.answers, id, 1, ret, e);
}

/* ---- for Prometheus ---- */

void executor_workers_metrics(struct node *n)
{
    struct telemetry_reading unused;

    telemetry_gauge_clear(n->metrics, TELEMETRY_WORKERS);
    LIST_EACH (pos, &workers_of(n)->live) {
        struct executor_worker *w = LIST_ITEM(pos, struct executor_worker, link);
        const char *job = telemetry_job_label(n->metrics, w->facts.job);
        const struct telemetry_labels *labels = TELEMETRY_LABELS(job, state_of(w));
        (void)executor_worker_measure(w, &unused); /* counts its idle CPU time */
        telemetry_gauge(n->metrics, TELEMETRY_WORKERS, labels,
                        telemetry_value(n->metrics, TELEMETRY_WORKERS, labels) + 1);
    }
}
