/*
 * Active batches. A batch is a run whose program is this file: it creates a run for each of its
 * lines, a few ahead of those that are running, and ends when they have all ended. These are normal
 * runs, which are placed, replicated and retried. So only the batch's record and lines are stored,
 * and a node that takes the batch over finds the existing runs in its own store, or else at the
 * members.
 *
 *   PLACE ─> document, rules, existing runs ─> feed ─┬─ a line ─> SUBMIT ─> CHANGED ─> feed
 *                                                    └─ all have ended ─> ENDED
 */
#include <errno.h>
#include <stdio.h>

#include "agent/base/uv_bodies.h"
#include "agent/jobs/job_demand.h"
#include "agent/runs/accepting/uv_firing.h"
#include "agent/runs/accepting/uv_request.h"
#include "agent/runs/batches/progress.h"
#include "agent/runs/reports/uv_results.h"
#include "common/code_probe.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"
#include "common/sys/sys_lines.h"

enum {
    CHUNK = 64,       /* lines that are read at a time */
    REFUSED_MS = 250, /* pause after the queue has refused a run */
    CHECK_MS = 1000,
};

/* The start of a line in the batch's file. */
struct position {
    uint64_t offset;
    size_t line; /* lines before it */
};

/* The pool job that reads the batch's rules, or a chunk of its lines. Between two reads a batch
 * keeps neither this nor the open file, because a node may have thousands of batches. */
struct reading {
    struct node_dirs dirs;
    struct ulid id;
    uint64_t payload_bytes;
    uint32_t payload_checksum, batch_len;
    struct doc *doc; /* the pool job's own reference to the document, which is immutable */
    struct settings settings;
    struct sys_lines lines;
    struct position position;
    struct batch_rules rules;
    uint32_t wanted; /* the first line that is to be read */
    uint32_t len;
    struct job *jobs[CHUNK];
    bool differs[CHUNK];
    struct batch_file files[CHUNK];
    int status;
    struct err why;
};

struct runs_batch {
    struct list link;
    struct scope_hook unlink;
    struct node *node;
    struct run run;
    struct scope_defer go;
    unsigned making;   /* submits and retries in flight */
    bool placed;       /* the queue knows that the batch is running */
    bool asked;        /* loading of the document, the rules and the existing runs has begun */
    bool ready;        /* that loading is complete */
    bool is_searching; /* the members are being asked for the runs that the store lacks */
    bool has_found_live_run; /* in the last such search */
    bool cancelled;          /* the batch was cancelled, so its runs have to end */
    bool swept;              /* its live runs were sent a cancel */
    bool ended;              /* all its runs have ended */
    /* the job that the batch's rule `then` names has been submitted, or was refused for good */
    bool followed;
    bool lacks_then; /* the job in the rule `then` does not exist */
    uint32_t tried;  /* the highest attempt number among its runs that are to be retried */
    /* A run below this index that is PROGRESS_MISSING is a retry, and has to be created from its
     * line again. */
    uint32_t anew;
    uint64_t pause_ms;
    struct scope_timer search_again;
    uint64_t check_ms; /* when to check next for runs that have left the queue unnoticed */
    bool checking;
    struct progress progress;
    struct doc *doc; /* the document for the batch's runs, before each line's options are applied */
    uint32_t first;  /* index of the line in v[0] */
    uint32_t len;
    struct runs_line *v;
    struct position position; /* where the last read has ended */
    bool is_reading;
    struct batch_rules rules;
    struct reading *reading;
    char *refusal; /* why a line can never become a run; NULL: there is no such line */
};

static struct runs_batch *find_batch(const struct node *n, struct ulid id)
{
    return map_get(n->runs->batches.by_id, ulid_key(&id));
}

static void free_parsed_lines(struct runs_batch *b)
{
    for (uint32_t i = 0; i < b->len; i++) {
        b->v[i].doc = doc_unref(b->v[i].doc);
        b->v[i].batch_doc = doc_unref(b->v[i].batch_doc);
    }
    b->len = 0;
    b->v = mem_free(b->v);
}

static void free_line_reader(void *p)
{
    struct reading *r = p;

    for (uint32_t i = 0; i < r->len; i++) {
        job_free(r->jobs[i]);
    }
    doc_unref(r->doc);
}

static void free_batch_state(void *p)
{
    struct runs_batch *b = p;

    free_parsed_lines(b);
    doc_unref(b->doc);
    mem_free(b->refusal);
    progress_release(&b->progress);
}

static void batch_unlink(void *arg)
{
    struct runs_batch *b = arg;
    struct node *n = b->node;

    list_remove(&b->link);
    (void)map_remove(n->runs->batches.by_id, ulid_key(&b->run.id));
    if (list_empty(&n->runs->batches.list)) {
        n->runs->batches.watch = watch_end(n->runs->batches.watch);
    }
}

static void start_or_continue_batch(void *arg);

static void schedule_batch_advance(struct runs_batch *b)
{
    scope_defer_post(scope_of(b), &b->go, start_or_continue_batch, b);
}

/* ---- ending the batch ---- */

static void report_batch_end(struct runs_batch *b, enum run_reason why, const char *detail)
{
    struct node *n = b->node;
    struct run reported = b->run;
    struct job_result result = { .reason = why, .exit_code = -1, .detail = detail };
    struct job_event ev = {
        .type = JOB_EV_ENDED, .id = b->run.id, .attempt = b->run.attempt, .result = &result
    };

    if (why == RUN_REASON_EXIT) {
        result.exit_code = progress_has_batch_succeeded(&b->progress) ? 0 : 1;
    }
    if (b->ready) {
        progress_copy_counts_to_record(&b->progress, &reported);
        result.usage = reported.usage;
    }
    (void)scope_end(scope_of(b));
    runs_process_job_event(n, &ev);
}

static void finish_batch(struct runs_batch *b)
{
    char detail[ERR_TEXT_MAX] = "";
    const struct progress *p = &b->progress;

    if (b->lacks_then) {
        (void)snprintf(detail, sizeof detail, "then: there is no job '%s'", b->rules.then);
        report_batch_end(b, RUN_REASON_SANDBOX, detail);
        return;
    }
    if (!progress_has_batch_succeeded(p) &&
        p->counts[RUN_SUCCEEDED] + progress_count_failed(p) < p->len &&
        runs_is_cancelled_by_deletion(b->node, &b->run)) {
        /* Without the cancel, the queue would take the batch for lost. */
        runs_process_job_event(b->node,
                               &(struct job_event){ .type = JOB_EV_CANCEL, .id = b->run.id });
        report_batch_end(b, RUN_REASON_CANCELLED, RUNS_DELETED_JOB_DETAIL);
        return;
    }
    if (!progress_has_batch_succeeded(p)) {
        (void)snprintf(detail, sizeof detail, "%u of %u runs did not succeed",
                       p->len - p->counts[RUN_SUCCEEDED], p->len);
    }
    report_batch_end(b, b->cancelled ? RUN_REASON_CANCELLED : RUN_REASON_EXIT, detail);
}

/* The start of the job in the rule `then`. The unfinished batch keeps it durable. */
struct then_firing {
    struct runs_firing firing;
    struct runs_batch *batch;
};

static void on_follow_up_job_submitted(struct runs_firing *firing, const struct run *run)
{
    struct runs_batch *b = ((struct then_firing *)firing)->batch;

    (void)scope_end(scope_of(firing));
    b->followed = true;
    b->lacks_then = run == NULL && !b->cancelled;
    schedule_batch_advance(b);
}

static void submit_follow_up_job(struct runs_firing *firing)
{
    const struct runs_batch *b = ((struct then_firing *)firing)->batch;
    char key[JOB_STORE_KEY_MAX + 1];

    if (b->cancelled) {
        on_follow_up_job_submitted(firing, NULL);
        return;
    }
    /* One key for all attempts: a cancel can end the batch after this submit. */
    (void)snprintf(key, sizeof key, "then:%s:1", ULID_TEXT(b->run.id));
    struct runs_submit_args s = {
        .cause = { .trigger = str_of(b->run.job), .run = b->run.id, .job = str_of(b->run.job) },
        .scheduled_us = b->run.scheduled_us,
        .inherited_labels = str_of(b->run.labels),
        .idempotency_key = str_of(key)
    };
    s.cause.step.root = run_get_pipeline(&b->run);
    memcpy(s.cause.step.origin, b->rules.then, sizeof s.cause.step.origin);
    run_trace_onward(&b->run, &s.cause.trace);
    runs_firing_submit(firing, &s);
}

static void on_all_runs_ended(struct runs_batch *b)
{
    static const struct runs_firing_source source = { RUN_TRIGGER_AFTER, submit_follow_up_job,
                                                      on_follow_up_job_submitted, NULL };

    b->ended = true;
    if (b->rules.then[0] == '\0' || b->cancelled || !progress_has_batch_succeeded(&b->progress)) {
        finish_batch(b);
        return;
    }
    struct then_firing *f = scope_open(scope_of(b), sizeof *f, NULL);
    f->batch = b;
    f->firing =
        (struct runs_firing){ .node = b->node, .job = b->rules.then, .trigger = b->run.job };
    runs_firing_begin(&f->firing, &source);
}

/* ---- reading the batch's lines, each of which describes one run ---- */

static void start_reading_batch_file(struct runs_batch *b, uint32_t wanted, void (*work)(void *p),
                                     void (*done)(void *arg))
{
    struct reading *r = scope_alloc(scope_of(b), sizeof *r, free_line_reader);

    r->dirs = b->node->dirs;
    r->id = b->run.id;
    r->payload_bytes = b->run.payload_bytes;
    r->payload_checksum = b->run.payload_checksum;
    r->batch_len = b->run.batch_len;
    r->doc = doc_ref(b->doc);
    r->settings = b->node->settings;
    r->lines.fd = -1;
    r->rules = b->rules;
    r->wanted = wanted;
    r->position = b->position;
    b->reading = r;
    b->is_reading = true;
    SCOPE_WORK(&b->reading, work, done, b);
}

static void end_reading_batch_file(struct runs_batch *b)
{
    b->reading = scope_free(b->reading);
    b->is_reading = false;
}

static int open_batch_file(struct reading *r, struct position at)
{
    AUTO_BODY struct body lines = { .form = BODY_NONE };
    const int rc = bodies_open_payload(&r->dirs, r->id, &lines);
    const int fd = rc == 0 ? body_open(&lines) : rc;

    if (fd < 0) {
        return err_set(&r->why, fd, "cannot open the batch's input file");
    }
    sys_lines_open(&r->lines, fd, BATCH_LINE_MAX);
    r->lines.line = at.line;
    return sys_lines_skip(&r->lines, at.offset, &at.offset);
}

static int verify_batch_file(struct reading *r)
{
    AUTO_BODY struct body lines = { .form = BODY_NONE };
    int rc = bodies_open_payload(&r->dirs, r->id, &lines);

    if (rc != 0) {
        return err_set(&r->why, rc, "cannot open the batch's input file");
    }
    rc = bodies_verify_payload(&lines, r->payload_bytes, r->payload_checksum, &r->why);
    if (rc != 0) {
        (void)err_prefix(&r->why, "the batch's input file is damaged");
    }
    return rc;
}

/* Like sys_lines_next(). A file's line goes to r->files, and reads as a line without options. */
static int read_line(struct reading *r, struct str *ret)
{
    struct batch_file *file = &r->files[r->len];
    int rc = sys_lines_next(&r->lines, ret);

    file->offset = 0;
    if (rc != 1 || !batch_parse_file_line(*ret, file)) {
        return rc;
    }
    *ret = STR("{}");
    rc = sys_lines_skip(&r->lines, file->bytes, &file->offset);
    return rc == 0 ? 1 : rc;
}

/* Builds the next run's document. A small file becomes its payload; the submit copies a large one.
 */
static int parse_line(struct reading *r, struct str line)
{
    const struct batch_file *file = &r->files[r->len];
    const size_t small = file->offset != 0 && file->bytes <= JOB_BODY_MAX ? (size_t)file->bytes : 0;
    AUTO_MEM char *content = small != 0 ? mem_alloc(small) : NULL;
    char last;

    if (file->offset != 0 &&
        sys_pread_full(r->lines.fd, &last, 1, file->offset + file->bytes - 1) != 1) {
        return err_say(&r->why, -EIO, "the batch's input file is incomplete");
    }
    if (small != 0 && sys_pread_full(r->lines.fd, content, small, file->offset) != (ssize_t)small) {
        return err_set(&r->why, -EIO, "cannot read the batch's input file");
    }
    const int rc =
        batch_run(line, r->doc->job, &r->settings, &r->jobs[r->len], &r->differs[r->len], &r->why);
    if (rc == 0 && small != 0) {
        struct job *job = r->jobs[r->len];
        mem_free(job->payload);
        job->payload = TAKE(content);
        job->payload_len = small;
    }
    return rc;
}

static void read_batch_lines(void *p)
{
    struct reading *r = p;
    struct str line;
    bool one = r->rules.count != 0;
    size_t before = (one ? 0 : r->wanted) + 1; /* lines to skip: the rules, and earlier runs */

    /* The file is verified when the batch begins. Before its last lines it is verified again, so
     * that damage in between does not end in a success. */
    if (!one && r->wanted != 0 && r->wanted + CHUNK >= r->batch_len &&
        (r->status = verify_batch_file(r)) != 0) {
        return;
    }
    r->status =
        open_batch_file(r, r->position.line <= before ? r->position : (struct position){ 0 });
    while (r->status == 0 && r->lines.line < before) {
        int rc = read_line(r, &line);
        r->status = rc == 1 ? 0 : rc == 0 ? -ENODATA : rc;
    }
    while (r->status == 0 && r->len < (one ? 1 : CHUNK)) {
        int rc = read_line(r, &line);
        if (rc != 1) {
            r->status = r->len == 0 ? rc == 0 ? -ENODATA : rc : 0;
            break;
        }
        r->status = parse_line(r, line);
        r->len += r->status == 0 ? 1 : 0;
    }
    if (r->status == 0 && sys_lines_skip(&r->lines, 0, &r->position.offset) == 0) {
        r->position.line = r->lines.line;
    }
    sys_lines_close(&r->lines);
}

static void on_lines_read(void *arg)
{
    struct runs_batch *b = arg;
    struct reading *r = b->reading;
    char detail[ERR_TEXT_MAX];

    b->v = r->len != 0 ? mem_zalloc(r->len * sizeof *b->v) : NULL;
    for (b->len = 0; b->len < r->len; b->len++) {
        b->v[b->len] = (struct runs_line){ doc_new(r->jobs[b->len]), doc_ref(b->doc),
                                           r->differs[b->len], r->files[b->len] };
    }
    r->len = 0;
    b->first = b->rules.count != 0 ? 0 : r->wanted;
    b->position = r->position;
    if (r->status == -EMFILE || r->status == -ENFILE) {
        b->pause_ms = loop_now_ms(b->node->loop) + REFUSED_MS;
    } else if (b->len == 0) {
        (void)snprintf(detail, sizeof detail, "line %u cannot be read: %.300s", r->wanted + 1,
                       r->status == -ENODATA ? "it is missing" : err_text(&r->why));
        report_batch_end(b, RUN_REASON_SANDBOX, detail);
        return;
    }
    end_reading_batch_file(b);
    schedule_batch_advance(b);
}

/* Returns the parsed line, or NULL while it is being read. */
static const struct runs_line *get_parsed_line(struct runs_batch *b, uint32_t index)
{
    if (b->rules.count != 0 && b->len != 0) {
        return &b->v[0];
    }
    if (index >= b->first && index - b->first < b->len) {
        return &b->v[index - b->first];
    }
    if (!b->is_reading) {
        free_parsed_lines(b);
        start_reading_batch_file(b, index, read_batch_lines, on_lines_read);
    }
    return NULL;
}

/* ---- creating and cancelling the batch's runs ---- */

struct asked {
    struct scope_hook forget;
    struct runs_batch *batch;
    uint32_t index;
    uint8_t otherwise; /* the run's state to restore if the request is refused */
};

static void cancel_batch_run(struct runs_batch *b, uint32_t index)
{
    runs_cancel(b->node, ulid_plus(b->run.id, (int64_t)index + 1), NULL, NULL);
}

static void on_run_submitted(void *arg, const struct answer_error *error, const struct run *run,
                             bool replayed)
{
    struct asked a = *(struct asked *)arg;
    struct runs_batch *b = a.batch;

    scope_hook_remove(&((struct asked *)arg)->forget);
    (void)scope_free(arg);
    b->making--;
    if (error != NULL && error->code == ANSWER_UNKNOWN_RUN && a.otherwise == PROGRESS_AGAIN) {
        /* The run to retry ended under an earlier owner. Its replica here has no payload any more,
         * so create the run from its line again. */
        progress_set_run_state(&b->progress, a.index, PROGRESS_MISSING);
        b->anew = a.index < b->anew ? b->anew : a.index + 1;
    } else if (error != NULL) {
        if (error->code == ANSWER_UNREADABLE && b->refusal == NULL) {
            b->refusal = mem_zalloc(ERR_TEXT_MAX);
            (void)snprintf(b->refusal, ERR_TEXT_MAX, "item %u: %.400s", a.index + 1, error->detail);
        }
        progress_set_run_state(&b->progress, a.index, a.otherwise);
        b->pause_ms = loop_now_ms(b->node->loop) + REFUSED_MS;
    } else if (b->swept) {
        cancel_batch_run(b, a.index);
    }
    schedule_batch_advance(b);
}

static void detach_submit_callback(void *arg)
{
    runs_detach_request_callbacks(((struct asked *)arg)->batch->node, arg);
}

static void submit_batch_run(struct runs_batch *b, uint32_t index, const struct runs_line *line)
{
    struct asked *a = scope_alloc(scope_of(b), sizeof *a, NULL);

    *a = (struct asked){ .batch = b, .index = index, .otherwise = b->progress.states[index] };
    progress_set_run_state(&b->progress, index, RUN_QUEUED);
    b->making++;
    scope_hook_add(scope_of(b), &a->forget, detach_submit_callback, a);
    if (a->otherwise == PROGRESS_AGAIN) {
        runs_retry_batch_run(b->node, &b->run, b->doc->job, index, on_run_submitted, a);
    } else {
        INSIST(line != NULL);
        uint32_t attempt = index < b->anew && b->tried < RUN_ATTEMPT_MAX ? b->tried + 1 : 1;
        runs_submit_batch_run(b->node, &b->run, index, attempt, line, on_run_submitted, a);
    }
}

static bool is_run_live(const struct runs_batch *b, uint32_t index)
{
    const uint8_t state = b->progress.states[index];

    return state < RUN_STATE_COUNT && (BIT(state) & RUN_STATES_LIVE) != 0;
}

/* Is the run live, and not known to be stopping? */
static bool run_needs_cancel(const struct runs_batch *b, uint32_t index)
{
    struct run now;

    return is_run_live(b, index) &&
           !(job_core_run(get_run_queue(b->node), ulid_plus(b->run.id, (int64_t)index + 1), &now) &&
             now.cancel_asked);
}

static void cancel_remaining_runs(struct runs_batch *b)
{
    b->swept = true;
    for (uint32_t i = 0; i < b->progress.len; i++) {
        if (run_needs_cancel(b, i)) {
            cancel_batch_run(b, i);
        }
    }
}

/* Must the batch wait before it submits more runs? It waits for a moment after a run was refused,
 * and until refused runs are deleted: a refused line is submitted again under the same id, so its
 * old payload must be removed before the new one is written. */
static bool is_batch_paused(const struct runs_batch *b)
{
    return loop_now_ms(b->node->loop) < b->pause_ms || b->node->runs->batches.forgetting != 0 ||
           b->is_searching || b->refusal != NULL;
}

static bool must_cancel_runs(const struct runs_batch *b)
{
    return b->cancelled ||
           (b->ready && b->progress.rules.stop_now && progress_is_stop_rule_met(&b->progress));
}

static void submit_next_runs(struct runs_batch *b)
{
    struct progress *p = &b->progress;

    p->stopped = p->stopped || progress_is_stop_rule_met(p) || b->cancelled ||
                 runs_is_cancelled_by_deletion(b->node, &b->run);
    if (!b->swept && must_cancel_runs(b)) {
        cancel_remaining_runs(b);
    }
    for (uint32_t capacity = progress_count_free_run_slots(p); capacity > 0 && !is_batch_paused(b);
         capacity--) {
        uint32_t i = progress_find_next_run_to_start(p);
        const struct runs_line *line = NULL;
        if (i == p->len ||
            (p->states[i] == PROGRESS_MISSING && (line = get_parsed_line(b, i)) == NULL)) {
            break;
        }
        submit_batch_run(b, i, line);
    }
    if (b->followed) {
        finish_batch(b);
    } else if (progress_has_batch_ended(p) && !b->ended) {
        on_all_runs_ended(b);
    }
}

static void on_run_changed(void *arg, const struct run *run)
{
    struct node *n = arg;
    struct runs_batch *b = run_is_of_batch(run) ? find_batch(n, run_batch(run)) : NULL;
    struct run attempt;

    if (b == NULL || (run_owner(run) != n->id32 && executor_remote_attempt(n, run->id, &attempt))) {
        return; /* only a run's owner knows whether another attempt follows */
    }
    if (b->ready && run->batch_index <= b->progress.len) {
        progress_set_run_state(&b->progress, run->batch_index - 1, run->state);
        schedule_batch_advance(b);
    }
}

/* ---- runs whose end this batch has missed, or that have missed its cancel ---- */

/* Has a run that this batch still counts as live left the queue unnoticed? It may have ended while
 * the store was being read, or on another node that took it over first. Always false while a submit
 * or retry is in flight: that run is not in the queue yet, and the store may still have the end of
 * its previous attempt. */
static bool is_run_lost(const struct runs_batch *b, uint32_t index)
{
    struct run now;

    return b->making == 0 && is_run_live(b, index) &&
           !job_core_run(get_run_queue(b->node), ulid_plus(b->run.id, (int64_t)index + 1), &now);
}

static void on_run_states_read(void *arg, int status, const struct job_store_batched *v, size_t len)
{
    struct runs_batch *b = arg;

    b->checking = false;
    b->swept = false; /* cancel again: the first cancel misses a run that is still failing over */
    for (size_t i = 0; status == 0 && i < len; i++) {
        if ((BIT(v[i].state) & RUN_STATES_ENDED) != 0 && is_run_lost(b, v[i].index)) {
            progress_set_run_state(&b->progress, v[i].index, (uint8_t)v[i].state);
        }
    }
    schedule_batch_advance(b);
}

static void check_run_states(struct runs_batch *b)
{
    uint64_t now = loop_now_ms(b->node->loop);

    if (!b->ready || b->checking || now < b->check_ms ||
        progress_count_unfinished_runs(&b->progress) == 0) {
        return;
    }
    b->check_ms = now + CHECK_MS;
    for (uint32_t i = 0; i < b->progress.len && !b->checking; i++) {
        b->checking = is_run_lost(b, i) || (b->swept && run_needs_cancel(b, i));
    }
    if (b->checking) {
        job_store_batched(b->node->store, scope_of(b), b->run.id, b->run.batch_len,
                          on_run_states_read, b);
    }
}

/* ---- loading the document, the rules and the existing runs ---- */

/* A member's record of a failure may predate a user's retry, but a success stays. */
static void on_run_found_at_member(void *arg, uint32_t index, enum run_state state)
{
    struct runs_batch *b = arg;
    const bool is_final =
        state == RUN_SUCCEEDED ||
        ((BIT(state) & RUN_STATES_ENDED) != 0 && b->run.user_retries == 0 && !b->run.is_reopened);

    if (b->progress.states[index] != PROGRESS_MISSING) {
        return;
    }
    if (is_final) {
        CODE_PROBE(batch_run_found_at_member);
        progress_set_run_state(&b->progress, index, (uint8_t)state);
    } else if ((BIT(state) & RUN_STATES_LIVE) != 0) {
        CODE_PROBE(batch_awaits_run_at_member);
        b->has_found_live_run = true;
    }
}

static void on_members_searched(void *arg, bool may_have_missed);
static void read_batch_runs(void *arg);

static struct runs_batch_search describe_search(struct runs_batch *b)
{
    struct runs_batch_search search = { .batch = b->run.id,
                                        .len = b->progress.len,
                                        .on_found = on_run_found_at_member,
                                        .on_done = on_members_searched,
                                        .arg = b };

    for (uint32_t i = 0; i < search.len; i++) {
        const bool is_known = b->progress.states[i] != PROGRESS_MISSING;
        search.from += is_known && search.from == i;
        search.known_len = is_known ? i + 1 : search.known_len;
    }
    return search;
}

/* A node that has only lately become the batch's replica node lacks runs that ended before. */
static void search_members_after_failover(struct runs_batch *b)
{
    const struct runs_batch_search search = describe_search(b);

    b->has_found_live_run = false;
    b->is_searching = b->run.epoch > 1 && search.from < search.len;
    if (b->is_searching) {
        runs_search_members_for_batch_runs(b->node, scope_of(b), &search);
    }
}

/* No record is not "never ran", so the nodes that may have a run are awaited while their replicas
 * count. A member's unfinished run is awaited until it has ended, or this node has a replica. */
static void on_members_searched(void *arg, bool may_have_missed)
{
    struct runs_batch *b = arg;

    if (b->has_found_live_run || (may_have_missed && b->progress.counts[PROGRESS_MISSING] != 0)) {
        CODE_PROBE_IF(batch_awaits_missing_nodes, may_have_missed);
        scope_timer_start(scope_of(b), &b->search_again, CHECK_MS, 0, read_batch_runs, b);
        return;
    }
    b->is_searching = false;
    schedule_batch_advance(b);
}

static void on_batch_runs_read(void *arg, int status, const struct job_store_batched *v, size_t len)
{
    struct runs_batch *b = arg;

    if (status != 0) {
        scope_timer_start(scope_of(b), &b->search_again, CHECK_MS, 0, read_batch_runs, b);
        return;
    }
    if (!b->ready) {
        progress_init(&b->progress, b->run.batch_len, &b->rules);
    }
    for (size_t i = 0; i < len; i++) {
        if (b->ready && b->progress.states[v[i].index] != PROGRESS_MISSING) {
            continue;
        }
        bool failed = (BIT(v[i].state) & RUN_STATES_ENDED) != 0 && v[i].state != RUN_SUCCEEDED;
        b->tried = failed && v[i].attempt > b->tried ? v[i].attempt : b->tried;
        struct run now;
        uint8_t state = (uint8_t)v[i].state;
        if (failed &&
            job_core_run(get_run_queue(b->node), ulid_plus(b->run.id, (int64_t)v[i].index + 1),
                         &now) &&
            now.attempt > v[i].attempt) {
            state = RUN_QUEUED; /* a user has retried it during the read */
        } else if (failed && !b->run.is_reopened && v[i].batch_retries < b->run.user_retries) {
            state = PROGRESS_AGAIN;
        }
        progress_set_run_state(&b->progress, v[i].index, state);
    }
    b->ready = true;
    search_members_after_failover(b);
    schedule_batch_advance(b);
}

static void read_batch_runs(void *arg)
{
    struct runs_batch *b = arg;

    job_store_batched(b->node->store, scope_of(b), b->run.id, b->run.batch_len, on_batch_runs_read,
                      b);
}

static void read_batch_rules(void *p)
{
    struct reading *r = p;
    struct str line = { 0 };
    int rc = verify_batch_file(r);

    rc = rc == 0 ? open_batch_file(r, (struct position){ 0 }) : rc;
    rc = rc == 0 ? sys_lines_next(&r->lines, &line) : rc;
    rc = rc == 1 ? batch_rules_are(line, &r->rules, &r->why) : rc;
    r->status = rc == 1   ? 0
                : rc == 0 ? err_say(&r->why, -EBADMSG, "the batch's options are missing")
                          : rc;
    sys_lines_close(&r->lines);
}

static void on_rules_read(void *arg)
{
    struct runs_batch *b = arg;

    if (b->reading->status != 0) {
        report_batch_end(b, RUN_REASON_SANDBOX, err_text(&b->reading->why));
        return;
    }
    b->rules = b->reading->rules;
    end_reading_batch_file(b);
    read_batch_runs(b);
}

static void on_document_read(void *arg, int status, const struct run *run, const struct job *spec)
{
    struct runs_batch *b = arg;

    if (status != 0 || spec == NULL) {
        report_batch_end(b, RUN_REASON_SANDBOX, "the job's document is not in the store any more");
        return;
    }
    doc_unref(b->doc);
    b->doc = doc_new(job_dup(spec));
    start_reading_batch_file(b, 0, read_batch_rules, on_rules_read);
}

/* Marks the batch as running, and returns false if the queue no longer lets it run. A batch needs
 * no slot, so the queue treats it like a run on another node. */
static bool mark_batch_running(struct runs_batch *b)
{
    struct node *n = b->node;
    struct job_event ev = { .type = JOB_EV_PLACED,
                            .id = b->run.id,
                            .attempt = b->run.attempt,
                            .elsewhere = true,
                            .node = n->settings.node.name };
    struct run now;

    runs_process_job_event(n, &ev);
    ev.type = JOB_EV_STARTED;
    runs_process_job_event(n, &ev);
    b->placed = job_core_run(get_run_queue(n), b->run.id, &now) && now.state == RUN_RUNNING;
    return b->placed;
}

static void start_or_continue_batch(void *arg)
{
    struct runs_batch *b = arg;

    if (!b->node->ready || (!b->cancelled && runs_is_stored_run_held(b->node, b->run.id))) {
        return;
    }
    if (!b->placed && !mark_batch_running(b)) {
        (void)scope_end(scope_of(b)); /* the batch was cancelled */
    } else if (b->refusal != NULL && b->making == 0) {
        char detail[ERR_TEXT_MAX];
        memcpy(detail, b->refusal, sizeof detail);
        report_batch_end(b, RUN_REASON_SANDBOX, detail);
    } else if (b->ready) {
        submit_next_runs(b);
    } else if (!b->asked) {
        b->asked = true;
        job_store_get_run(b->node->store, scope_of(b), b->run.id, on_document_read, b);
    }
}

static struct runs_batch *batch_new(struct node *n, const struct run *run)
{
    /* The batch may still be tracked for an earlier attempt that was cancelled before it began. */
    runs_stop_tracking_batch(n, run->id);
    struct runs_batch *b = scope_open(&n->scope, sizeof *b, free_batch_state);

    b->node = n;
    b->run = *run;
    b->cancelled = run->cancel_asked != 0;
    scope_hook_add(scope_of(b), &b->unlink, batch_unlink, b);
    list_push_back(&n->runs->batches.list, &b->link);
    if (n->runs->batches.watch == NULL) {
        n->runs->batches.watch = watch_run(n, NULL, on_run_changed, n);
    }
    INSIST(n->runs->batches.watch != NULL);
    INSIST(map_add(n->runs->batches.by_id, ulid_key(&b->run.id), b) == 0);
    return b;
}

/* ---- functions for the other files ---- */

void runs_start_batch(struct node *n, const struct run *run)
{
    schedule_batch_advance(batch_new(n, run));
}

bool runs_is_cancelled_by_batch(const struct node *n, const struct run *run)
{
    const struct runs_batch *b = run_is_of_batch(run) ? find_batch(n, run_batch(run)) : NULL;

    return b != NULL && must_cancel_runs(b);
}

uint32_t runs_batch_count_waiting(const struct node *n, const struct run *run)
{
    const struct runs_batch *b = run_is_of_batch(run) ? find_batch(n, run_batch(run)) : NULL;

    return b != NULL && b->ready
               ? b->progress.counts[RUN_QUEUED] + progress_count_startable_runs(&b->progress)
               : 0;
}

bool runs_is_batch_run_yet_to_create(const struct node *n, struct ulid id, uint32_t index)
{
    const struct runs_batch *b = find_batch(n, id);

    return b != NULL && b->ready && index < b->progress.len &&
           b->progress.states[index] == PROGRESS_MISSING;
}

void runs_batch_recover(struct node *n, const struct run *run)
{
    struct job_event ev = { .type = JOB_EV_HELD, .id = run->id, .attempt = run->attempt };

    if (!run_is_batch(run) || (run->state != RUN_PREPARING && run->state != RUN_RUNNING) ||
        find_batch(n, run->id) != NULL) {
        return;
    }
    if (!n->ready) {
        runs_process_job_event(n, &ev);
    }
    struct runs_batch *b = batch_new(n, run);
    b->placed = run->state == RUN_RUNNING;
    schedule_batch_advance(b);
}

bool runs_batch_stop(struct node *n, struct ulid id)
{
    struct runs_batch *b = find_batch(n, id);

    if (b != NULL) {
        b->cancelled = true;
        schedule_batch_advance(b);
    }
    return b != NULL;
}

void runs_stop_tracking_batch(struct node *n, struct ulid id)
{
    struct runs_batch *b = find_batch(n, id);

    if (b != NULL) {
        (void)scope_end(scope_of(b));
    }
}

void runs_abandon_batch(struct node *n, struct ulid id, const char *detail)
{
    struct runs_batch *b = find_batch(n, id);

    if (b != NULL) {
        report_batch_end(b, RUN_REASON_NODE_LOST, detail);
    }
}

void runs_batch_add_progress_to_record(const struct node *n, struct run *run)
{
    const struct runs_batch *b = run_is_batch(run) ? find_batch(n, run->id) : NULL;

    if (b != NULL && b->ready) {
        progress_copy_counts_to_record(&b->progress, run);
    } else if (run_is_batch(run) && !run_is_ended(run)) {
        *run_batch_count(run, RUN_QUEUED) = run->batch_len;
    }
}

/* ---- the demand of batches, for autoscalers ---- */

static int find_demand_of_queued_run(const struct runs_batch *b, uint32_t index, struct run *ret)
{
    return b->progress.states[index] != RUN_QUEUED
               ? -ENOENT
               : job_core_demand_has(get_run_queue(b->node),
                                     ulid_plus(b->run.id, (int64_t)index + 1), ret);
}

/* Adds to the demand `d` the batch's lines that are not runs yet. Each counts like the batch's
 * newest waiting run: with its size and its requirement, and not at all if a delay or a limit holds
 * that run back. */
static void add_unsubmitted_runs_to_demand(struct runs_batch *b, struct job_demand *d)
{
    const uint32_t ahead =
        b->progress.counts[RUN_QUEUED] != 0 ? progress_count_startable_runs(&b->progress) : 0;
    struct run run;
    uint32_t i = ahead != 0 ? progress_find_next_run_to_start(&b->progress) : 0;
    int has = -ENOENT;

    for (; i > 0 && has < 0; i--) {
        has = find_demand_of_queued_run(b, i - 1, &run);
    }
    if (has == 1) {
        job_demand_add(d, &run, ahead);
    } else if (has == 0 &&
               job_core_run(get_run_queue(b->node), ulid_plus(b->run.id, (int64_t)i + 1), &run)) {
        job_demand_hold_back(d, &run, ahead);
    }
}

/* Subtracts the queued runs of a paused batch from the demand `d`. The queue has counted them,
 * because it learns of the pause only when one of them has its turn. */
static void subtract_paused_runs_from_demand(const struct runs_batch *b, struct job_demand *d)
{
    struct run run;

    for (uint32_t i = 0; i < b->progress.len; i++) {
        if (find_demand_of_queued_run(b, i, &run) == 1) {
            job_demand_subtract(d, &run);
        }
    }
}

void runs_add_batch_resource_demand(struct node *n, struct job_demand *d)
{
    LIST_EACH (l, &n->runs->batches.list) {
        struct runs_batch *b = LIST_ITEM(l, struct runs_batch, link);
        if (b->ready && runs_is_batch_paused(n, &b->run)) {
            subtract_paused_runs_from_demand(b, d);
        } else if (b->ready) {
            add_unsubmitted_runs_to_demand(b, d);
        }
    }
}

/* ---- start and end ---- */

static void free_batch_map(void *p)
{
    map_release(p);
}

void runs_batches_init(struct node *n)
{
    /* The queue limits the number of batches, and no client chooses their ids. */
    n->runs->batches.by_id = scope_alloc(&n->scope, sizeof(struct map), free_batch_map);
    map_init(n->runs->batches.by_id, SIZE_MAX, 0, 0);
    list_init(&n->runs->batches.list);
}

void runs_batches_tick(struct node *n)
{
    LIST_EACH (l, &n->runs->batches.list) {
        check_run_states(LIST_ITEM(l, struct runs_batch, link));
        schedule_batch_advance(LIST_ITEM(l, struct runs_batch, link));
    }
}
