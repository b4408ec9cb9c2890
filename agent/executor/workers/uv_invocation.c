/*
 * An invocation is one attempt in a worker: it is handed over, answered, measured and ended.
 *
 *   WAITING ─> HANDED ─> ANSWERING ─> ANSWERED ─> WRITING ─> the attempt's end
 *      └──────────┴──────────┴─ its worker fails ──┘
 */
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <sys/param.h>

#include "agent/executor/no_network.h"
#include "agent/executor/spec.h"
#include "agent/executor/workers/uv_workers_internal.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    SMALL_PAYLOAD = 64 * 1024,
    LESSON_EVERY = 200, /* every so many runs, a worker's memory need is reported for learning */
};

static void invocation_release(void *p)
{
    buf_release(&((struct invocation *)p)->error);
}

struct invocation *invocation_new(struct attempt *a)
{
    struct invocation *v = scope_open(&a->node->scope, sizeof *v, invocation_release);

    v->node = a->node;
    v->attempt = a;
    v->id = a->run.id;
    v->number = a->run.attempt;
    buf_init(&v->error, INVOCATION_ERROR_MAX);
    a->invocation = v;
    return v;
}

static void invocation_free(struct invocation *v)
{
    if (v->attempt != NULL) {
        v->attempt->invocation = NULL;
    }
    (void)scope_end(scope_of(v));
}

struct invocation *invocation_of(const struct executor_worker *w)
{
    return list_empty(&w->runs) ? NULL : LIST_ITEM(w->runs.next, struct invocation, link);
}

static bool speaks_lambda(const struct invocation *v)
{
    return v->worker->facts.speaks == JOB_SPEAKS_LAMBDA;
}

static void on_room(void *arg)
{
    struct invocation *v = arg;

    executor_worker_resume_log(v->worker);
    if (speaks_lambda(v)) {
        lambda_resume(v);
    } else {
        dial_resume(v);
    }
}

/* ---- joining and leaving a worker ---- */

/* Brings w->share_us and w->fill.disk_safe_us up to date. Call it before the worker's list of runs
 * changes. */
static void share_advance(struct executor_worker *w, uint64_t now)
{
    size_t runs = 0;

    LIST_EACH (pos, &w->runs) {
        runs++;
    }
    w->share_us += runs != 0 ? (now - w->shared_at_us) / runs : 0;
    if (runs == 0 && w->fill.asked_us != 0) {
        w->fill.disk_safe_us += now - MAX(w->shared_at_us, w->fill.asked_us);
    }
    w->shared_at_us = now;
}

/* Starts measuring the run. Counters count from now, but the memory that the worker already holds
 * is charged to the run, too. */
static void meter_begin(struct invocation *v, struct executor_worker *w, int64_t handed_wall_us)
{
    struct attempt *a = v->attempt;
    const bool alone = worker_wishes(w)->concurrency == 1;
    struct telemetry_reading base;

    v->reads_whole = executor_worker_measure_begin(w, &base);
    const bool reset = alone && telemetry_peak_reset(&w->fds) == 0;
    base.mem_bytes = w->base.mem_bytes;
    base.mem_anon = w->base.mem_anon;
    base.mem_file = w->base.mem_file;
    base.mem_kernel = w->base.mem_kernel;
    base.mem_shmem = w->base.mem_shmem;
    v->result.started_wall_us = handed_wall_us != 0 ? handed_wall_us : sys_wall_us();
    telemetry_meter_init(&a->meter, &base, v->result.started_wall_us, reset);
    executor_used_begin(a, false);
    if (alone) {
        a->fds = w->fds; /* borrowed for sampling; leave() clears them */
    }
    a->cache = w->cache;
    a->threads = w->threads;
}

/* Attaches the run to the worker. handed_wall_us 0 means now. */
static void join(struct invocation *v, struct executor_worker *w, int64_t handed_wall_us)
{
    struct attempt *a = v->attempt;

    meter_begin(v, w, handed_wall_us);
    v->result.started_mono_us = a->started_us = executor_mono_of(v->result.started_wall_us);
    v->due_us = a->run.limits.timeout_ms != 0 ? a->started_us + a->run.limits.timeout_ms * 1000 : 0;
    v->stage = INVOCATION_HANDED;
    v->worker = w;
    v->journal = journal_new(v->node, v->id, v->number, on_room, v);
    v->reported = (struct run_worker){ .id = w->facts.id, .number = w->rules.runs };
    v->memory_limit_bytes = w->limits.memory_bytes;
    v->disk_bytes = capacity_disk_of(&w->limits);
    v->is_disk_unsaid = attempt_is_disk_unsaid(a);
    v->result.disk_peak_bytes = w->fill.disk_bytes;
    v->result.disk_peak_files = w->fill.disk_files;
    v->output_truncate = a->run.limits.output_truncate;
    share_advance(w, sys_mono_us());
    v->share_us = w->share_us;
    LIST_EACH (pos, &w->runs) {
        v->reported.shared = LIST_ITEM(pos, struct invocation, link)->reported.shared = 1;
    }
    list_push_back(&w->runs, &v->link);
    w->facts.runs = w->rules.runs;
    a->run.usage.worker = v->reported;
    attempt_move(a, ATTEMPT_RUNNING);
}

void invocation_hand(struct invocation *v, struct executor_worker *w)
{
    struct attempt *a = v->attempt;

    /* The log lines now in the pipe predate this run. Count the run out while they are read, so
     * that they stay out of its log. */
    w->rules.busy--;
    executor_worker_read_log(w);
    if (w->rules.busy == 0) {
        executor_worker_end_log_line(w);
    }
    w->rules.busy++;
    join(v, w, 0);
    executor_worker_set_weight(w, a);
    executor_worker_update_lease(w);
    executor_note_update(w);
    if (speaks_lambda(v)) {
        lambda_hand(v);
    } else {
        dial_hand(v);
    }
    attempt_started(a, RUN_START_WORKER, v->result.started_wall_us);
}

void invocation_resume(struct invocation *v, struct executor_worker *w, int64_t handed_wall_us)
{
    v->resumed = true;
    join(v, w, handed_wall_us);
    journal_use_files(v->journal);
    attempt_started(v->attempt, RUN_START_WORKER, handed_wall_us);
}

static void leave(struct invocation *v, uint64_t took_us)
{
    struct executor_worker *w = v->worker;

    if (speaks_lambda(v)) {
        lambda_let_go(v);
    } else {
        dial_let_go(v);
    }
    if (v->attempt != NULL) {
        telemetry_fds_init(&v->attempt->fds);
    }
    list_remove(&v->link);
    v->worker = NULL;
    worker_done(&w->rules, took_us, sys_mono_us());
    if (w->facts.speaks == JOB_SPEAKS_HTTP) {
        worker_open(&w->rules, worker_wishes(w)->concurrency - w->rules.busy, 0, sys_mono_us());
    }
    if (w->log_floods) {
        executor_worker_resume_log(w);
        /* The next flush resumes polling the log pipe; until then, log lines cause no wakeups. */
    } else if (w->log_paused) {
        executor_workers_flush_soon(v->node);
    }
    executor_workers_poke(v->node);
}

void invocation_abandon(struct invocation *v)
{
    leave(v, 0);
    journal_close(v->journal);
    invocation_free(v);
}

void invocation_drop(struct invocation *v)
{
    if (v == NULL) {
        return;
    }
    if (v->stage == INVOCATION_WAITING) {
        worker_wait_end(&v->wait);
        executor_workers_poke(v->node);
        invocation_free(v);
        return;
    }
    if (v->stage != INVOCATION_WRITING && !v->node->closing) {
        invocation_stop(v);
    }
    telemetry_fds_init(&v->attempt->fds);
    v->attempt->invocation = NULL;
    v->attempt = NULL;
}

/* ---- payload and response ---- */

int invocation_payload(const struct invocation *v, struct buf *ret_bytes, int *ret_fd)
{
    AUTO_BODY struct body payload = { .form = BODY_NONE };

    *ret_fd = -1;
    if (v->attempt->run.payload_bytes == 0) {
        return 0;
    }
    const int rc = attempt_open_payload(v->attempt, &payload);
    if (rc != 0 || body_read_cached(&payload, SMALL_PAYLOAD, ret_bytes) == 0) {
        return rc;
    }
    const int fd = body_open(&payload);
    *ret_fd = fd < 0 ? -1 : fd;
    return fd < 0 ? fd : 0;
}

bool invocation_output(struct invocation *v, struct str bytes)
{
    const uint64_t most = v->node->settings.sandbox.output_bytes;
    const uint64_t capacity = most > v->output_bytes ? most - v->output_bytes : 0;
    const struct str kept = str_slice(bytes, 0, bytes.n < capacity ? bytes.n : (size_t)capacity);

    journal_add(v->journal, SANDBOX_STDOUT, kept);
    executor_workers_flush_soon(v->node);
    v->output_bytes += kept.n;
    v->result.stdout_truncated = v->result.stdout_truncated || kept.n < bytes.n;
    return kept.n == bytes.n || v->output_truncate;
}

static void set_outcome(struct invocation *v, enum sandbox_reason reason, int exit_code,
                        const char *detail)
{
    v->result.reason = reason;
    v->result.exit_code = exit_code;
    v->result.ended_wall_us = sys_wall_us();
    v->result.ended_mono_us = sys_mono_us();
    run_set_text(v->result.text, sizeof v->result.text, str_of(detail));
}

void invocation_answered(struct invocation *v, enum sandbox_reason reason, int exit_code,
                         const char *detail, uint64_t wait_us)
{
    if (!v->stopped) { /* a timed-out or cancelled run keeps that outcome */
        set_outcome(v, reason, exit_code, detail);
        v->due_us = v->result.ended_mono_us + wait_us;
        if (reason == SANDBOX_EXIT) {
            invocation_ask_limits(v);
        }
        executor_workers_poke(v->node);
    }
    v->stage = INVOCATION_ANSWERED;
}

void invocation_too_long(struct invocation *v, uint64_t wait_us)
{
    char detail[SANDBOX_TEXT_MAX];

    (void)snprintf(detail, sizeof detail, "answered with more than %llu bytes",
                   (unsigned long long)v->node->settings.sandbox.output_bytes);
    invocation_answered(v, SANDBOX_OUTPUT, 1, detail, wait_us);
}

void invocation_lost(struct invocation *v, const char *detail)
{
    invocation_answered(v, SANDBOX_LOST, 0, detail, 0);
    if (!v->stopped) {
        v->result.signal = SIGTERM; /* SANDBOX_LOST with SIGTERM marks the attempt as uncharged */
    }
}

/* ---- the end of an invocation ---- */

static bool test_stream_end(const struct invocation *v, enum sandbox_stream stream,
                            const struct sandbox_result *r, bool is_row,
                            bool (*test)(struct str end))
{
    AUTO_BUF struct buf text = BUF_INIT(SANDBOX_ROW_MAX);

    if (!is_row) {
        return attempt_test_stream_end(v->attempt, v->node->dirs.answers, stream, r, test);
    }
    journal_read_row(v->journal, stream, &text);
    return test(buf_str(&text));
}

/* The output of a failed run is the worker's error response, so it is read as well as the log. */
static bool has_error(const struct invocation *v, const struct sandbox_result *r, bool is_row,
                      bool (*test)(struct str end))
{
    return test_stream_end(v, SANDBOX_STDOUT, r, is_row, test) ||
           test_stream_end(v, SANDBOX_STDERR, r, is_row, test);
}

/* The disk that counts is the worker's, which may differ from the one that the attempt asked for.
 */
static void judge_disk(const struct invocation *v, uint8_t hits, struct job_result *result,
                       char detail[ERR_TEXT_MAX])
{
    struct run_limits *l = &v->attempt->run.limits;

    if (v->disk_bytes != 0 && attempt_is_disk_unsaid(v->attempt)) {
        l->on_disk = l->disk_learned = true;
        l->disk_bytes = v->disk_bytes;
    }
    if (result->reason == RUN_REASON_SIGNAL &&
        str_eqs(str_of(result->detail), SANDBOX_DISK_WAS_FULL)) {
        result->reason = RUN_REASON_QUOTA;
    }
    (void)attempt_end_disk(v->attempt, v->end.mem_shmem, hits, result, detail);
}

static void on_written(void *arg, const struct sandbox_result *r, bool is_row)
{
    struct invocation *v = arg;
    struct attempt *a = v->attempt;
    struct node *n = v->node;
    const uint64_t elapsed = r->ended_mono_us - r->started_mono_us;
    struct telemetry_totals totals;
    struct job_result result;
    char detail[ERR_TEXT_MAX];

    if (a == NULL) {
        if (is_row) {
            job_store_drop_body(n->store,
                                (struct job_body_key){ v->id, JOB_BODY_OUTPUT, v->number });
        }
        invocation_free(v);
        return;
    }
    a->output_is_row = is_row;
    telemetry_meter_end(&a->meter, v->end.has != 0 ? &v->end : NULL, elapsed, &totals);
    executor_delay_end(a, &v->end, &totals);
    executor_used_end(a, &a->meter, &v->end, totals.oom_kills);
    spec_result_of(r, &totals, &result);
    (void)attempt_end_memory(a, &v->end, r->hits, STR(""), &result, detail);
    if (r->fullest_cache.percent != 0 &&
        attempt_remove_full_cache(
            a, r->fullest_cache, has_error(v, r, is_row, spec_reports_no_space), &result, detail)) {
        executor_workers_retire_job(n, a->run.job);
    } else if (spec_may_lack_network(&a->run.limits, &result) &&
               has_error(v, r, is_row, spec_ends_with_network_error)) {
        spec_explain_no_network(&result, detail);
    }
    judge_disk(v, r->hits, &result, detail);
    attempt_explain_timeout(a, &result, detail);
    result.usage.cache_class = a->cache;
    result.usage.counts[RUN_THREADS] = a->threads;
    result.usage.worker = v->reported;
    memcpy(result.usage.devices, a->run.usage.devices, sizeof result.usage.devices);
    if (r->started_wall_us != 0) {
        n->executor->busy_us +=
            executor_share_us(n->executor, a->started_us, a->started_us + elapsed);
        capacity_learn(n->executor->capacity, elapsed);
    }
    /* The duration of a worker's first run includes imports and compilation, so it is not
     * learned. */
    const struct learn_lesson lesson = {
        .untimed = (v->reported.number == 1 && !v->is_only) || v->resumed,
        .memory_need_bytes = v->memory_lesson_bytes,
        .memory_limit_bytes = result.reason == RUN_REASON_OOM && result.memory_reserve_bytes != 0
                                  ? result.memory_reserve_bytes
                                  : v->memory_limit_bytes,
    };
    if (!job_result_is_bystander(&result)) {
        learn_ended(n, &a->run, &result, &totals, &lesson);
    }
    invocation_free(v);
    attempt_finish(a, &result);
}

/* If the worker had other runs at the same time, reduces the counters in v->end to this run's part:
 * concurrent runs split the worker's resource use in proportion to their share of the time. */
static void share_out(struct invocation *v, const struct executor_worker *w, uint64_t now)
{
    const uint64_t all = now - v->result.started_mono_us;

    if (v->reported.shared && v->attempt != NULL && all != 0) {
        telemetry_reading_share(&v->attempt->meter.base, &v->end,
                                (double)(w->share_us - v->share_us) / (double)all);
    }
}

/* Checks the worker's memory at the end of a run, and retires the worker if less than a fifth of
 * its limit is free. Reports its peak for learning only when that has grown, and periodically:
 * thousands of equal values would swamp the job's profile. */
static void memory_tick(struct invocation *v, struct executor_worker *w)
{
    const struct telemetry_reading *r = &v->end;
    const uint64_t resting = r->mem_anon + r->mem_shmem + r->mem_kernel;

    w->peak_bytes = resting > w->peak_bytes ? resting : w->peak_bytes;
    if (w->peak_bytes > w->peak_reported_bytes + w->peak_reported_bytes / 8 ||
        v->reported.number % LESSON_EVERY == 0) {
        w->peak_reported_bytes = w->peak_bytes;
        v->memory_lesson_bytes = w->peak_bytes * 100 / WORKER_FULL_PERCENT;
    }
    if ((r->has & TELEMETRY_HAS_MEMORY_STAT) == 0) {
        return; /* memory.stat was not read, which means that the worker has not grown */
    }
    executor_worker_uses(w, resting);
    if (resting >
        executor_memory_ceiling(v->node, w->facts.job, &w->limits) / 100 * WORKER_FULL_PERCENT) {
        worker_retire(&w->rules, WORKER_FULL);
    }
}

/* A worker may respond to init's stop signal with an error, or by closing its connection. That is
 * not the run's fault. */
static void excuse_failure_after_lease(struct invocation *v)
{
    if (v->result.reason == SANDBOX_EXIT && v->result.exit_code != 0 &&
        executor_has_sandbox_lease_expired(v->node, &v->worker->lease)) {
        set_outcome(v, SANDBOX_LOST, 0, SANDBOX_LEASE_EXPIRED);
        v->result.signal = SIGTERM;
    }
}

void invocation_end(struct invocation *v)
{
    excuse_failure_after_lease(v);
    struct executor_worker *w = v->worker;
    const uint64_t now = sys_mono_us();
    const bool timed = v->result.reason == SANDBOX_EXIT && !v->resumed;

    executor_worker_read_log(w);
    if (w->rules.busy == 1) {
        executor_worker_end_log_line(w);
    }
    if (v->end.has == 0) {
        executor_worker_measure_end(w, v->reads_whole || !timed || v->result.exit_code != 0,
                                    now - v->result.started_mono_us, &v->end);
    }
    share_advance(w, now);
    share_out(v, w, now);
    memory_tick(v, w);
    if ((v->end.has & TELEMETRY_HAS_MEMORY_STAT) != 0 || v->reads_whole) {
        executor_worker_check_limits(w, &v->end);
    }
    v->is_only = worker_wishes(w)->max_runs == 1;
    leave(v, timed ? v->result.ended_mono_us - v->result.started_mono_us : 0);
    executor_note_update(w);
    v->stage = INVOCATION_WRITING;
    journal_end(v->journal, &v->result, v->reported, on_written);
}

void invocation_worker_ended(struct invocation *v, const struct sandbox_ended *s)
{
    const struct sandbox_result *r = &s->result;
    const bool answered = v->stage == INVOCATION_ANSWERED && !v->broke_off;

    v->end = s->usage.end;
    if (v->stopped) {
        v->result.signal = r->signal;
        v->result.exit_code = v->result.reason == SANDBOX_TIMEOUT ? 124 : r->exit_code;
    } else if (!answered && r->reason == SANDBOX_STOPPED) {
        invocation_lost(v, "its worker was ended");
    } else if (!answered && v->resumed && str_starts(str_of(r->text), SANDBOX_EXTENSION_ENDED)) {
        invocation_lost(v, "the agent was restarted, and an extension of its worker ended");
    } else if (!answered && v->resumed && r->reason == SANDBOX_EXIT && r->hits == 0) {
        /* The restart has broken the worker's connection, and few clients survive that. */
        invocation_lost(v, "the agent was restarted, and its worker ended without an answer");
    } else if (!answered && r->reason == SANDBOX_EXIT && r->exit_code == 0) {
        set_outcome(v, SANDBOX_EXIT, 1, "its worker ended without an answer");
    } else if (!answered) {
        set_outcome(v, r->reason, r->exit_code, r->text);
        v->result.signal = r->signal;
        v->result.hits |= r->hits;
        v->result.disk_peak_bytes = MAX(v->result.disk_peak_bytes, r->disk_peak_bytes);
        v->result.fullest_cache = r->fullest_cache;
    } else if (v->due_after_limits_us != 0) {
        v->result.hits |= r->hits;
        v->result.fullest_cache = r->fullest_cache;
    }
    invocation_end(v);
}

void invocation_fail(struct invocation *v, const struct executor_failure *f)
{
    v->journal = journal_new(v->node, v->id, v->number, on_room, v);
    journal_add(v->journal, SANDBOX_STDERR, buf_str(&f->log));
    journal_add(v->journal, SANDBOX_STDOUT, buf_str(&f->output));
    v->stage = INVOCATION_WRITING;
    v->memory_limit_bytes = v->attempt->run.limits.memory_bytes;
    v->disk_bytes = f->disk_bytes;
    telemetry_meter_init(&v->attempt->meter, &v->end, 0, false);
    journal_end(v->journal, &f->result, v->reported, on_written);
}

/* ---- timeouts and cancellation ---- */

/* Ends a run that timed out or was cancelled. A handler cannot be interrupted, so its worker is
 * ended, once the worker's other runs have finished. */
static void interrupt(struct invocation *v, enum sandbox_reason reason, const char *detail)
{
    struct executor_worker *w = v->worker;
    const enum worker_reason why = reason == SANDBOX_TIMEOUT ? WORKER_TIMEOUT : WORKER_CANCELLED;

    set_outcome(v, reason, reason == SANDBOX_TIMEOUT ? 124 : 128 + SIGTERM, detail);
    v->stopped = true;
    if (w->rules.busy == 1) {
        v->due_us = 0;
        executor_worker_end(w, why);
    } else {
        v->due_us = sys_mono_us();
        worker_retire(&w->rules, why);
    }
    executor_workers_poke(v->node);
}

void invocation_stop(struct invocation *v)
{
    struct attempt *a = v->attempt;

    if (v->stage == INVOCATION_WAITING) {
        invocation_drop(v);
        a->stop = a->stop || attempt_is_own(a);
        attempt_not_started(a, attempt_is_own(a) ? RUN_REASON_NONE : RUN_REASON_CANCELLED, "");
    } else if (v->stage < INVOCATION_ANSWERED && !v->stopped) {
        interrupt(v, SANDBOX_STOPPED, "");
    }
}

void invocation_due(struct invocation *v)
{
    char detail[SANDBOX_TEXT_MAX];

    if (v->stage == INVOCATION_ANSWERED || v->stopped) {
        struct executor_worker *w = v->worker;
        invocation_end(v);
        /* The worker may have asked for its next payload while this run waited for the launcher's
         * report on its limits. */
        lambda_tick(w);
        return;
    }
    (void)snprintf(detail, sizeof detail, "ran longer than %.10g s",
                   (double)(v->due_us - v->result.started_mono_us) / 1e6);
    interrupt(v, SANDBOX_TIMEOUT, detail);
}
