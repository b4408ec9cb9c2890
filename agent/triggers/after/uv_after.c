/*
 * `after` triggers: starts jobs when other jobs end. The outbox of an ended run (uv_outbox.h) has
 * an entry for each job that follows it. The entry is marked as finished when that job's run is
 * accepted. The new run's idempotency key prevents duplicates.
 *
 *   run ends, is adopted, or is found at startup ─> entry ─┬─ single: the job is submitted ─> mark
 *                                                          ├─ join: the same, if all have ended
 *                                                          └─ round: the same, when it is full
 *
 * One entry RUN_OUTBOX_AFTER stands for all jobs without an entry of their own. It is used when
 * there are too many such jobs, or when the run ends before the job documents are loaded.
 */
#include <errno.h>
#include <stdio.h>

#include "agent/cluster/uv_roster.h"
#include "agent/runs/accepting/uv_firing.h"
#include "agent/triggers/after/after.h"
#include "agent/triggers/after/uv_after_payload.h"
#include "agent/triggers/after/uv_entries.h"
#include "agent/triggers/after/uv_fan.h"
#include "agent/triggers/after/uv_graph.h"
#include "agent/triggers/pipelines/uv_pipelines_internal.h"
#include "agent/triggers/uv_outbox.h"
#include "agent/triggers/uv_triggers_internal.h"
#include "common/sys/sys.h"

enum {
    WAITING_MAX = 100000, /* open entries; further ones stay in the store until half are done */
    SUMMARY_MAX = 64 * 1024 * 1024, /* more than the longest Pipeline object */
    READ_ERRORS_MAX = 15,           /* failed tries to make the payload, before the run fails */
};

/* The per-node state of `after` triggers. */
struct triggers_after {
    struct list ends;    /* struct following with a `fan` */
    struct map *entries; /* struct open_entry by its key */
    bool has_more;       /* the store has open entries that did not fit into `entries` */
    struct log_limit limit;
};

static struct triggers_after *get_after_trigger_state(const struct node *n)
{
    return n->triggers->own[TRIGGER_AFTER];
}

/* A waiting outbox entry that is being processed. It has its own scope, which ends when the entry
 * is marked as finished. */
struct open_entry {
    struct node *node;
    struct {
        struct ulid run;
        uint32_t attempt, place, kind, role;
    } key;
    struct run_outbox_entry entry;
    /* references from struct following and from writes; the last release marks the entry */
    size_t users;
    bool earlier;
};

/* A pending start of a job after a run's end. It has its own scope. */
struct following {
    struct runs_firing firing;
    struct list link; /* in triggers_after.ends, or alone */
    struct node *node;
    struct triggers_follower what;
    struct open_entry *entry;
    struct triggers_fan_end *fan; /* with RUN_ROLE_ROUND */
    struct query *retry; /* instead of `entry`: a user's retry of a step that lacked its input */
    enum run_outbox_role role;
    struct run_step step; /* of the new run; no root: the run is no step */
    bool is_owned;        /* with `fan`: this node was found to own the ended run */
    unsigned read_errors;
    uint32_t awaited; /* the missing node that may have a part of the payload; 0: none */
    /* for the current try */
    struct triggers_payload *payload; /* NULL: the job gets no payload */
    const struct pipeline_view *view; /* NULL: it is not needed */
    const char *input_error;          /* or NULL */
};

/* ---- outbox entries ---- */

static struct str get_outbox_entry_key(const struct open_entry *x)
{
    return (struct str){ (const char *)&x->key, sizeof x->key };
}

static void scan_pending_outboxes(struct node *n);

static void on_outbox_entry_delivered(void *arg, const struct run *run)
{
    struct open_entry *x = arg;
    struct node *n = x->node;
    struct triggers_after *a = get_after_trigger_state(n);

    (void)map_remove(a->entries, get_outbox_entry_key(x));
    (void)scope_end(scope_of(x));
    if (a->has_more && a->entries->len <= WAITING_MAX / 2) {
        a->has_more = false;
        scan_pending_outboxes(n);
    }
}

static void unref_outbox_entry(struct open_entry *x)
{
    if (x != NULL && --x->users == 0) {
        x->entry.state = RUN_OUTBOX_DELIVERED;
        triggers_update_outbox(x->node, scope_of(x), x->key.run, JOB_OUTBOX_MARK, &x->entry, 1,
                               on_outbox_entry_delivered, x);
    }
}

static void on_round_number_stored(void *arg, const struct run *run)
{
    unref_outbox_entry(arg);
}

/* Stores which round an end has joined. The run's next owner needs that if later rounds have taken
 * the round's row. */
static void record_round_number(struct open_entry *x, uint64_t round)
{
    if (x->entry.kind == RUN_OUTBOX_FOLLOWER && x->entry.round != round) {
        x->entry.round = round;
        x->users++;
        triggers_update_outbox(x->node, scope_of(x), x->key.run, JOB_OUTBOX_MARK, &x->entry, 1,
                               on_round_number_stored, x);
    }
}

static void on_rows_stored(void *arg, int status)
{
    if (!scope_ended(scope_of(arg))) {
        unref_outbox_entry(arg);
    }
}

/* Keeps the outbox entry open until the members have the count of a skip, or a round's row. */
static void await_durable_rows(struct open_entry *x)
{
    if (x != NULL) {
        x->users++;
        if (table_confirm(x->node->table, on_rows_stored, x) != 0) {
            x->users--;
        }
    }
}

/* ---- starting jobs ---- */

/* Finishes a pending start, because the job has started or never will. */
static void finish_pending_start(struct following *f)
{
    if (f->fan != NULL) {
        await_durable_rows(f->entry);
    }
    unref_outbox_entry(f->entry);
    list_remove(&f->link);
    (void)scope_end(scope_of(f));
}

static void record_outcome_in_outbox(struct following *f, enum pipeline_outcome outcome)
{
    struct run_outbox_entry *e = f->entry != NULL ? &f->entry->entry : NULL;

    if (e != NULL && outcome > e->outcome) {
        e->outcome = (uint16_t)outcome;
    }
    if (e != NULL && e->kind == RUN_OUTBOX_AFTER && outcome == PIPELINE_STARTED &&
        f->role == RUN_ROLE_SINGLE && e->started_steps < UINT8_MAX) {
        e->started_steps++;
    }
}

/* Responds to a user's retry with the new run, or with why there is none. */
static void answer_retry_request(struct query *q, const struct run *run, const char *why)
{
    struct answer_error error = { .code = ANSWER_CONFLICT };

    (void)snprintf(
        error.detail, sizeof error.detail,
        "the step cannot be started again: %s; `agent retry --new` repeats a step before it", why);
    query_answer_run(q, run == NULL ? &error : NULL, run, false);
}

/* Finishes a pending start without a new run. */
static void skip_follower_run(struct following *f, enum pipeline_outcome outcome, const char *why)
{
    if (f->retry != NULL) {
        answer_retry_request(f->retry, NULL, why);
    }
    record_outcome_in_outbox(f, outcome);
    finish_pending_start(f);
}

/* Returns the follower's `after` trigger in the current document, or NULL if it no longer applies.
 */
static const struct trigger_after *find_after_trigger(const struct node *n,
                                                      const struct triggers_follower *o)
{
    const struct trigger_after *a =
        trigger_after_find_by_position(triggers_find(n, str_of(o->job)), o->place);

    return a != NULL && trigger_after_matches_outcome(a, o->prior, o->end) ? a : NULL;
}

/* Finishes the pending start of a fan-in's end, if that is the step. */
static bool close_round_end(struct following *f, const struct trigger_after *a,
                            enum trigger_round_step step)
{
    if (step != TRIGGER_ROUND_SKIP && step != TRIGGER_ROUND_CLOSE) {
        record_round_number(f->entry, f->fan->stored.round);
        return false;
    }
    if (step == TRIGGER_ROUND_SKIP) {
        triggers_count_skip_once(f->node, f->what.job, RUN_TRIGGER_AFTER, &a->common,
                                 f->fan->what.key);
    } else if (a != NULL && f->entry->earlier) {
        triggers_uncount_skipped_step(f->node, &f->fan->what, &a->common);
    }
    finish_pending_start(f);
    return true;
}

/* The round's other ends look at once, before a later round can take its row. */
static void finish_round(struct following *f, const struct trigger_after *a, const struct run *run)
{
    const uint64_t number = f->fan->entry.number;
    const enum trigger_round_step step = triggers_settle_round(f->fan, a, run);

    LIST_EACH_SAFE (l, &get_after_trigger_state(f->node)->ends) {
        struct following *other = LIST_ITEM(l, struct following, link);
        if (other->is_owned && !other->fan->is_due && other->fan->entry.number == number &&
            other->what.place == f->what.place && strcmp(other->what.job, f->what.job) == 0) {
            (void)close_round_end(other, a, triggers_advance_round(other->fan, a));
        }
    }
    f->fan->is_due = false;
    if (!close_round_end(f, a, step)) {
        runs_firing_postpone(&f->firing, "");
    }
}

static void finish_firing(struct runs_firing *firing, const struct run *run)
{
    struct following *f = (struct following *)firing;
    const bool may_be_skipped = f->fan != NULL || (f->entry != NULL && f->entry->earlier);
    const struct trigger_after *a =
        run != NULL && may_be_skipped ? find_after_trigger(f->node, &f->what) : NULL;

    /* An earlier process may have counted a skip, and ended before it had closed the entry. */
    if (a != NULL) {
        triggers_uncount_skipped_step(f->node, &f->what, &a->common);
    }
    if (a != NULL && f->fan != NULL) {
        finish_round(f, a, run);
        return;
    }
    if (f->retry != NULL) {
        answer_retry_request(f->retry, run, "its job is gone");
    }
    record_outcome_in_outbox(f,
                             run != NULL && run_is_step(run) ? PIPELINE_STARTED : PIPELINE_NO_STEP);
    finish_pending_start(f);
}

static void on_start_refused(struct runs_firing *firing)
{
    struct following *f = (struct following *)firing;

    f->payload = NULL;
    f->view = NULL;
    f->input_error = NULL;
    if (f->retry != NULL) {
        skip_follower_run(f, PIPELINE_NO_STEP, firing->why);
    }
}

/* If the trigger is paused, counts the end as skipped. Only the run's owner may do so. */
static bool count_skip_if_paused(const struct following *f)
{
    const struct trigger_after *a = find_after_trigger(f->node, &f->what);

    if (a == NULL || !a->common.paused) {
        return false;
    }
    triggers_count_skip_once(f->node, f->what.job, RUN_TRIGGER_AFTER, &a->common, f->what.key);
    return true;
}

/* Tells a follower of a pipeline how the pipeline has ended. */
static void attach_pipeline_summary(const struct following *f, struct buf *summary, struct run *end,
                                    struct runs_submit_args *s)
{
    *end = *f->view->root;
    end->state = f->entry->entry.end;
    end->exit_code = -1;
    pipelines_describe(f->node, f->view, (enum run_state)end->state,
                       base_tenant_of(f->node, str_of(f->what.job)), summary);
    INSIST(buf_error(summary) == 0);
    s->payload = buf_str(summary);
    s->cause.payload = (struct run_payload){ .content_type = "application/json" };
    s->cause.end = end;
}

/* A join takes the labels of its first job, so that they do not depend on the order of the ends. */
static const struct run *choose_label_source(const struct following *f, const struct run *prior)
{
    const struct pipeline_step *first =
        f->view != NULL && f->role == RUN_ROLE_JOIN
            ? pipeline_find_step_by_run_id(f->view, f->step.inputs.runs[0])
            : NULL;

    return first != NULL ? &first->run : prior;
}

/* Submits the following run. prior is the preceding run's record, or NULL if that run was retried
 * or deleted. */
static void submit_follower_run(struct following *f, const struct run *prior)
{
    const struct trigger_after *a = find_after_trigger(f->node, &f->what);
    AUTO_BUF struct buf summary = BUF_INIT(SUMMARY_MAX);
    struct run end;
    struct runs_submit_args s = { .cause = { .step = f->step,
                                             .trigger =
                                                 str_of(a != NULL ? a->common.name : f->what.prior),
                                             .run = f->what.run,
                                             .job = str_of(f->what.prior),
                                             .end = prior },
                                  .idempotency_key = str_of(f->what.key) };

    if (prior != NULL) {
        s.scheduled_us = prior->scheduled_us;
        run_trace_onward(prior, &s.cause.trace);
    }
    if (f->fan != NULL && f->fan->pairing.last_us != 0) {
        s.scheduled_us = f->fan->pairing.last_us;
    }
    if (prior != NULL && f->role != RUN_ROLE_ROUND) {
        s.inherited_labels = str_of(choose_label_source(f, prior)->labels);
    }
    if (f->payload != NULL) {
        triggers_attach_payload_to_submit(f->payload, &s);
    } else if (f->input_error != NULL) {
        s.cause.input_error = str_of(f->input_error);
    } else if (f->role == RUN_ROLE_ENDING) {
        attach_pipeline_summary(f, &summary, &end, &s);
    }
    triggers_hash_request(s.idempotency_key, s.request_hash);
    runs_firing_submit(&f->firing, &s);
}

static bool skip_if_pipeline_cancelled(struct following *f)
{
    char prefix[RUN_JOB_CAP];
    const bool is_held =
        !ulid_is_zero(f->step.root) && f->retry == NULL &&
        (pipelines_is_job_cancelled(f->node, f->step.root, f->what.job) ||
         (f->view != NULL && f->view->is_cancelled &&
          str_starts(str_of(f->what.job), pipeline_read_cancel_prefix(f->view->root, prefix))));

    if (is_held) {
        skip_follower_run(f, PIPELINE_CANCELLED, "");
    }
    return is_held;
}

static void on_preceding_run_read(void *arg, int status, const struct run *run,
                                  const struct job *spec)
{
    struct following *f = arg;

    const bool is_adopted = status == -ENOENT && f->entry != NULL; /* by another node */
    if (is_adopted || count_skip_if_paused(f)) {
        await_durable_rows(f->entry);
        skip_follower_run(f, is_adopted ? PIPELINE_NO_STEP : PIPELINE_PAUSED,
                          "its trigger is paused");
        return;
    }
    if (skip_if_pipeline_cancelled(f)) {
        return;
    }
    const struct trigger_after *a = find_after_trigger(f->node, &f->what);
    if (a != NULL && triggers_payload_is_needed(a) && f->payload == NULL &&
        f->input_error == NULL) { /* the trigger was resumed during the read */
        runs_firing_postpone(&f->firing, "");
        return;
    }
    /* Is the record still that of the attempt that ended? A user's retry gives no attempt (0). */
    bool same = status == 0 && run_is_ended(run) &&
                (f->what.attempt == 0 || f->what.attempt == run->attempt);
    submit_follower_run(f, same ? run : NULL);
}

/* Reads the preceding run's record, so that the new run can be told how it ended, and then submits.
 */
static void read_preceding_run(struct following *f)
{
    job_store_get_record(f->node->store, scope_of(f), f->what.run, on_preceding_run_read, f);
}

/* Submits the run with its payload, or as a run that fails for lack of it, or tries again later. */
static void on_payload_built(void *arg)
{
    struct following *f = arg;
    const int rc = f->payload->error.code;

    if (f->payload->is_skipped) {
        skip_follower_run(f, PIPELINE_FALSE, "its condition is false");
        return;
    }
    if (rc != 0 && f->retry != NULL) {
        skip_follower_run(f, PIPELINE_NO_STEP, err_text(&f->payload->error));
        return;
    }
    if (rc == 0 || rc == -ENODATA ||
        (rc != -EAGAIN && rc != -ENOSPC && f->read_errors++ >= READ_ERRORS_MAX)) {
        read_preceding_run(f);
        return;
    }
    f->awaited = f->payload->awaited;
    runs_firing_postpone(&f->firing, err_text(&f->payload->error));
}

/* A paused start is no skip if an earlier process has submitted its run. */
static void on_idempotency_key_checked(void *arg, enum answer_code code, const struct run *run)
{
    struct following *f = arg;

    if (code != ANSWER_OK) {
        runs_firing_postpone(&f->firing, "");
    } else if (run != NULL) {
        finish_firing(&f->firing, run);
    } else {
        read_preceding_run(f);
    }
}

/* Continues with a start that its pipeline allows. */
static void prepare_follower_input(struct following *f, const struct trigger_after *a)
{
    struct node *n = f->node;

    if (a->jobs_len > 1 && f->role != RUN_ROLE_JOIN && triggers_payload_is_needed(a)) {
        f->input_error = "the awaited runs are not steps of one pipeline, so they cannot be joined";
    }
    if (f->fan != NULL && f->fan->error[0] != '\0') {
        f->input_error = f->fan->error;
    }
    if (a->common.paused && f->entry != NULL && (f->entry->earlier || f->fan != NULL)) {
        runs_find_by_idempotency_key(n, f->firing.try_scope, str_of(f->what.key),
                                     on_idempotency_key_checked, f);
    } else if (!triggers_payload_is_needed(a) || a->common.paused || f->input_error != NULL) {
        read_preceding_run(f);
    } else if (f->awaited != 0 && member_find_live_by_id(n, f->awaited) == NULL &&
               roster_get_node_state(n, f->awaited) != ROSTER_REMOVED) {
        runs_firing_postpone(&f->firing, NULL);
    } else if (runs_firing_check_admission(&f->firing)) {
        f->payload =
            triggers_payload_make(n, f->firing.try_scope, a, &f->what,
                                  f->role == RUN_ROLE_JOIN ? f->view : NULL, on_payload_built, f);
    }
}

/* A join starts once in a pipeline, and again after a user has repeated a step that it waits for.
 */
static void make_join_key(struct following *f, const struct trigger_after *a)
{
    struct triggers_follower join = { .run = f->step.root,
                                      .user_retries =
                                          pipeline_count_dependency_retries(f->view, a) };

    triggers_fill_follower_identity(triggers_find_indexed_job(f->node, str_of(f->what.job)),
                                    a->place, "", &join);
    memcpy(f->what.key, join.key, sizeof f->what.key);
}

/* Finishes a start whose step exists, or whose preceding step no longer counts. The key does not
 * tell: an entry that a retry has reopened may have started its step more than a day ago. */
static bool skip_if_step_needless(struct following *f, const struct trigger_after *a)
{
    const struct pipeline_step *prior = pipeline_find_step_by_run_id(f->view, f->what.run);
    const bool is_join = f->role == RUN_ROLE_JOIN;
    uint8_t hash[32];

    if (is_join) {
        make_join_key(f, a);
    }
    triggers_hash_request(str_of(f->what.key), hash);
    /* When a join's input is replaced, the join's idempotency key changes only once that input has
     * a new run. Until then a step with that key is outdated, and does not count as the start. */
    const bool awaits_new_input =
        is_join && pipeline_compute_join_state(f->view, a) == PIPELINE_JOIN_EARLY &&
        pipeline_find_follower_step(f->view, run_outbox_follower(str_of(f->what.job), a->place)) ==
            NULL;
    if (!awaits_new_input && pipeline_has_step_with_request_hash(f->view, hash)) {
        skip_follower_run(f, PIPELINE_STARTED, "");
        return true;
    }
    if (prior != NULL && prior->is_replaced) {
        skip_follower_run(f, is_join ? PIPELINE_EARLY : PIPELINE_NO_STEP, "");
        return true;
    }
    return false;
}

static void prepare_join_step(struct following *f, const struct trigger_after *a)
{
    const enum pipeline_join join = pipeline_compute_join_state(f->view, a);

    if (join == PIPELINE_JOIN_EARLY) {
        const bool lacks_job = pipelines_find_lacking_job(f->node, f->view, a) != NULL;
        skip_follower_run(f, lacks_job ? PIPELINE_LACKS_JOB : PIPELINE_EARLY,
                          "an earlier step did not end in the state that the trigger requires");
    } else if (join == PIPELINE_JOIN_UNKNOWN) {
        runs_firing_postpone(&f->firing, "a missing node may have another step of its pipeline");
    } else if (join == PIPELINE_JOIN_LOST && f->retry != NULL) {
        skip_follower_run(f, PIPELINE_NO_STEP, pipeline_explain_missing_records(f->view));
    } else {
        f->input_error =
            join == PIPELINE_JOIN_LOST ? pipeline_explain_missing_records(f->view) : NULL;
        if (join == PIPELINE_JOIN_READY) {
            f->step.inputs = pipeline_list_join_inputs(f->view, a);
        }
        prepare_follower_input(f, a);
    }
}

/* v is NULL if the start needs no view of its pipeline. */
static void prepare_follower_run(void *arg, const struct pipeline_view *v)
{
    struct following *f = arg;
    const struct trigger_after *a = find_after_trigger(f->node, &f->what);
    const bool is_step = v != NULL && f->role != RUN_ROLE_ENDING;

    f->view = v;
    if (a == NULL) {
        skip_follower_run(f, PIPELINE_NO_STEP, "its trigger is gone");
    } else if (v != NULL && v->root == NULL && !v->is_exhaustive) {
        runs_firing_postpone(&f->firing, "the first run of its pipeline is on a missing node");
    } else if (v != NULL && v->root == NULL && f->role == RUN_ROLE_ENDING) {
        skip_follower_run(f, PIPELINE_NO_STEP, "");
    } else if (skip_if_pipeline_cancelled(f) ||
               (is_step && f->retry == NULL && skip_if_step_needless(f, a))) {
        return;
    } else if (f->role == RUN_ROLE_JOIN && is_step) {
        prepare_join_step(f, a);
    } else {
        prepare_follower_input(f, a);
    }
}

static void prepare_start(struct following *f)
{
    struct node *n = f->node;
    const struct ulid root = f->role == RUN_ROLE_ENDING ? f->what.run : f->step.root;

    if (runs_find_awaited_replica(n, f->what.run) != 0) {
        runs_firing_postpone(&f->firing, "a missing node may have started it");
    } else if (ulid_is_zero(root) ||
               (f->role == RUN_ROLE_SINGLE && pipelines_is_running_locally(n, root) &&
                !pipelines_may_have_replaced_steps(n, root))) {
        prepare_follower_run(f, NULL);
    } else {
        pipelines_read_steps_and_state(n, f->firing.try_scope, root, prepare_follower_run, f);
    }
}

/* The members have the round's row, so they will not count its ends again even if this node dies
 * after starting the job. status is ignored: a disk error must not hold the job back. */
static void on_round_confirmed(void *arg, int status)
{
    if (!scope_ended(scope_of(arg))) {
        prepare_start(arg);
    }
}

/* An end that has to wait is a firing that is postponed, so it looks at its round once a second. */
static void look_at_round(struct following *f)
{
    struct triggers_fan_end *e = f->fan;
    const struct trigger_after *a = find_after_trigger(f->node, &f->what);
    const enum trigger_round_step step = triggers_advance_round(e, a);

    if (close_round_end(f, a, step)) {
        return;
    }
    if (step == TRIGGER_ROUND_WAIT) {
        runs_firing_postpone(&f->firing, e->write_error.code != 0 ? err_text(&e->write_error) : "");
        return;
    }
    e->is_due = true;
    memcpy(f->what.key, e->key, sizeof f->what.key);
    f->step.inputs = e->inputs;
    (void)table_confirm(f->node->table, on_round_confirmed, f);
}

/* Counts an end in its round, unless the run has failed over: then its new owner counts it. */
static void on_ended_run_read(void *arg, int status, const struct run *run, const struct job *spec)
{
    struct following *f = arg;

    if (status == -ENOENT) {
        finish_pending_start(f);
    } else if (fitness_may_start_runs(f->node)) {
        f->is_owned = true;
        look_at_round(f);
    } else {
        runs_firing_postpone(&f->firing, "");
    }
}

static void prepare_firing(struct runs_firing *firing)
{
    struct following *f = (struct following *)firing;

    if (f->fan == NULL || f->fan->is_due) {
        prepare_start(f);
    } else if (f->is_owned) {
        look_at_round(f);
    } else {
        job_store_get_record(f->node->store, scope_of(f), f->what.run, on_ended_run_read, f);
    }
}

/* ---- processing entries ---- */

/* The start is first tried in a later turn of the loop, so the caller can still fill in fields. */
static struct following *begin_pending_start(struct node *n, const struct triggers_follower *what,
                                             struct open_entry *entry, enum run_outbox_role role)
{
    static const struct runs_firing_source source = { RUN_TRIGGER_AFTER, prepare_firing,
                                                      finish_firing, on_start_refused };
    struct following *f = scope_open(&n->scope, sizeof *f, NULL);

    f->node = n;
    f->what = *what;
    f->entry = entry;
    f->role = role;
    list_init(&f->link);
    if (entry != NULL) {
        entry->users++;
    }
    f->firing = (struct runs_firing){ .node = n, .job = f->what.job, .trigger = f->what.prior };
    runs_firing_begin(&f->firing, &source);
    return f;
}

/* Passes an ended run to one `after` trigger: queues its job, or adds the end to a round. */
static void pass_ended_run_to_trigger(struct open_entry *x, const struct run *prior,
                                      const struct trigger_ref *r)
{
    struct node *n = x->node;
    struct triggers_follower what = { .run = x->key.run,
                                      .attempt = x->entry.attempt,
                                      .user_retries = x->entry.user_retries,
                                      .end = trigger_after_classify_run_end(prior, &x->entry) };
    const struct trigger_after *after = &r->entry->set->after[r->i];
    const bool is_fit = trigger_after_matches_outcome(after, prior->job, what.end);

    what.end = is_fit ? what.end : TRIGGER_AFTER_SUCCEEDED; /* it makes a round fail */
    triggers_fill_follower_identity(r->entry, after->place, prior->job, &what);
    const struct run_step step = pipeline_make_step(prior);
    /* The trigger may have been edited since, and a RUN_OUTBOX_AFTER entry has no role. */
    const bool keeps_role =
        after->of_pipeline || (x->entry.role != RUN_ROLE_SINGLE && after->jobs_len > 1);
    const enum run_outbox_role role = keeps_role
                                          ? (enum run_outbox_role)x->entry.role
                                          : triggers_choose_entry_role(n, step.origin, after);
    if (role == RUN_ROLE_ROUND ? after->refuses_rounds : !is_fit) {
        return;
    }
    struct following *f = begin_pending_start(n, &what, x, role);
    if (role == RUN_ROLE_ROUND) {
        f->fan = scope_open(scope_of(f), sizeof *f->fan, NULL);
        *f->fan = (struct triggers_fan_end){ .node = n,
                                             .what = what,
                                             .stored = x->entry,
                                             .entry.is_unfit = !is_fit,
                                             .is_reloaded = x->earlier };
        triggers_init_fan_end(f->fan, after, prior);
        list_push_back(&get_after_trigger_state(n)->ends, &f->link);
    } else if (role != RUN_ROLE_ENDING) {
        f->step = step;
        f->step.after = after->place;
        f->step.is_backfill = triggers_is_backfill(prior);
        f->step.inputs.retries = x->entry.user_retries;
    }
}

/* Does the outbox have a RUN_OUTBOX_FOLLOWER entry of that attempt for trigger r, or for any
 * trigger if r is NULL? */
static bool has_follower_outbox_entry(const struct run *run, uint32_t attempt,
                                      const struct trigger_ref *r)
{
    for (size_t i = 0; i < run->outbox.len; i++) {
        const struct run_outbox_entry *e = &run->outbox.entries[i];
        if (e->kind == RUN_OUTBOX_FOLLOWER && e->attempt == attempt &&
            (r == NULL || e->place == triggers_hash_follower(r))) {
            return true;
        }
    }
    return false;
}

static void process_outbox_entry(struct open_entry *x, const struct run *run)
{
    const struct list *followers = triggers_get_followers(x->node, run->job);

    LIST_EACH (l, followers) {
        const struct trigger_ref *r = LIST_ITEM(l, struct trigger_ref, link);
        const bool is_meant = x->entry.kind == RUN_OUTBOX_FOLLOWER
                                  ? x->entry.place == triggers_hash_follower(r)
                                  : !has_follower_outbox_entry(run, x->entry.attempt, r);
        if ((is_meant || x->entry.role == RUN_ROLE_ENDING) &&
            triggers_does_end_match(x->node, r, run, &x->entry)) {
            pass_ended_run_to_trigger(x, run, r);
        }
    }
}

static void on_followers_recorded(void *arg, const struct run *run)
{
    struct open_entry *x = arg;

    if (run != NULL) {
        pipelines_track_run(x->node, run);
        process_outbox_entry(x, run);
        triggers_after_load_outbox(x->node, run, x->earlier);
    }
    unref_outbox_entry(x);
}

static void load_outbox_entry(struct node *n, const struct run *run,
                              const struct run_outbox_entry *entry, bool earlier)
{
    struct triggers_after *a = get_after_trigger_state(n);
    struct run_outbox_entry named[TRIGGERS_AFTER_ENTRIES_MAX];
    struct open_entry *x = scope_open(&n->scope, sizeof *x, NULL);
    unsigned hidden = 0;

    *x = (struct open_entry){ .node = n,
                              .key = { run->id, entry->attempt, entry->place, entry->kind,
                                       entry->role },
                              .entry = *entry,
                              .users = 1,
                              .earlier = earlier };
    const bool is_taken = map_get(a->entries, get_outbox_entry_key(x)) != NULL;
    if (is_taken || map_add(a->entries, get_outbox_entry_key(x), x) != 0) {
        a->has_more = a->has_more || !is_taken;
        if (!is_taken && log_limit_ok(&a->limit, loop_now_ms(n->loop), &hidden)) {
            log_error("the jobs that follow a run of '%s' will start late: %d other job starts "
                      "are already waiting",
                      run->job, WAITING_MAX);
        }
        (void)scope_end(scope_of(x));
        return;
    }
    if (pipeline_is_step_outbox_entry(entry) &&
        (run_is_step(run) || run_find_pipeline_entry(run) != NULL)) {
        pipelines_defer_completion(n, scope_of(x), run_get_pipeline(run));
    }
    /* A run that ended before the documents were loaded gets its per-job entries now. */
    const size_t len =
        entry->kind == RUN_OUTBOX_AFTER && !has_follower_outbox_entry(run, entry->attempt, NULL)
            ? triggers_make_follower_entries(n, run, entry, named)
            : 0;
    if (len != 0) {
        triggers_update_outbox(n, scope_of(x), run->id, JOB_OUTBOX_ADD, named, len,
                               on_followers_recorded, x);
        return;
    }
    process_outbox_entry(x, run);
    unref_outbox_entry(x);
}

void triggers_after_load_outbox(struct node *n, const struct run *run, bool earlier)
{
    if (!n->triggers->loaded || n->closing) {
        return; /* scan_pending_outboxes() finds the run in the store later */
    }
    for (size_t i = 0; i < run->outbox.len; i++) {
        const struct run_outbox_entry *entry = &run->outbox.entries[i];
        if (entry->state == RUN_OUTBOX_WAITING && entry->role != RUN_ROLE_PIPELINE &&
            (entry->kind == RUN_OUTBOX_AFTER || entry->kind == RUN_OUTBOX_FOLLOWER)) {
            load_outbox_entry(n, run, entry, earlier);
        }
    }
}

void triggers_after_restart_step(struct node *n, const struct run *step, answer_run_fn *fn,
                                 void *arg)
{
    AUTO_CAUSE struct run_stored_cause cause = run_read_cause(step);
    const struct run_step place = cause.step;
    const struct trigger_after *a =
        trigger_after_find_by_position(triggers_find(n, str_of(step->job)), place.after);
    struct triggers_follower what = { .run = cause.run, .place = place.after };

    INSIST(cause.error == 0);
    run_set_text(what.prior, sizeof what.prior, cause.job);
    memcpy(what.job, step->job, sizeof what.job);
    what.end = a != NULL && a->on != TRIGGER_AFTER_ENDED ? a->on : TRIGGER_AFTER_SUCCEEDED;
    (void)snprintf(what.key, sizeof what.key, "after:again:%s", ULID_TEXT(step->id));
    /* RUN_ROLE_JOIN takes the input from the pipeline's newest steps, also after a single job. */
    struct following *f = begin_pending_start(n, &what, NULL, RUN_ROLE_JOIN);
    f->retry = query_new(n, NULL, arg);
    f->retry->fn.run = fn;
    f->step = place;
}

/* ---- documents ---- */

/* Discards the counted runs of each fan-in that was removed or now waits for something else. */
static void on_job_changed(struct node *n, const struct trigger_entry *before,
                           const struct trigger_entry *now)
{
    for (size_t i = 0; before != NULL && i < before->set->after_len; i++) {
        const struct trigger_after *a = &before->set->after[i];
        const struct trigger_after *b =
            now != NULL ? trigger_after_find_by_position(now->set, a->place) : NULL;
        if (a->jobs_len > 1 && (b == NULL || trigger_after_hash_dependencies(a) !=
                                                 trigger_after_hash_dependencies(b))) {
            triggers_remove_rows(n, TABLE_SCHEDULE,
                                 triggers_format_round_prefix(before->name, a, "").text, INT64_MAX);
            triggers_delete_old_rounds(n, before->name, a);
        }
    }
}

static const char *get_trigger_index_key(const void *item, size_t k, bool *ret_pattern)
{
    const struct trigger_after *a = item;

    *ret_pattern = false;
    return k < a->jobs_len ? a->jobs[k] : NULL;
}

/* ---- startup and shutdown ---- */

static bool on_pending_outbox_found(struct node *n, const struct run *run)
{
    triggers_after_load_outbox(n, run, true);
    return true;
}

static void scan_pending_outboxes(struct node *n)
{
    runs_outbox_scan(n, JOB_OUTBOX_OPEN, on_pending_outbox_found, NULL);
}

static void on_documents_loaded(struct node *n)
{
    pipelines_load_open_roots(n);
    scan_pending_outboxes(n);
}

static void free_outbox_entry_map(void *p)
{
    map_release(p);
}

static int start_after_triggers(struct node *n, void *arg, struct err *e)
{
    struct triggers_after *a = arg;

    a->entries = scope_alloc(&n->scope, sizeof *a->entries, free_outbox_entry_map);
    map_init(a->entries, WAITING_MAX, sys_random_u64(), sys_random_u64());
    table_keep_joined(n->table, TABLE_SCHEDULE, triggers_join_round_rows);
    list_init(&a->ends);
    a->limit = (struct log_limit){ .period_ms = 60000, .burst = 5 };
    return 0;
}

const struct trigger_kind triggers_kind_after = {
    .name = "after",
    .size = sizeof(struct trigger_after),
    .name_at = offsetof(struct trigger_after, jobs),
    .unnamed = true,
    .run = RUN_TRIGGER_AFTER,
    .read = trigger_read_after_trigger,
    .forget = trigger_free_after_trigger_fields,
    .check = triggers_check_cycles,
    .own_size = sizeof(struct triggers_after),
    .start = start_after_triggers,
    .loaded = on_documents_loaded,
    .changed = on_job_changed,
    .text = get_trigger_index_key,
    .list = triggers_describe_after_trigger,
    .test = triggers_test_after_trigger,
};
