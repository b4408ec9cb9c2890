#include "agent/triggers/pipelines/pipeline.h"

#include <stdlib.h>
#include <string.h>

#include "agent/jobs/replica.h"
#include "agent/triggers/after/after.h"
#include "common/insist.h"
#include "common/mem.h"

_Static_assert((int)RUN_INPUTS_MAX == (int)TRIGGER_AFTER_JOBS_MAX, "a join records all its inputs");

/* ---- finding steps ---- */

const struct pipeline_step *pipeline_find_step_by_run_id(const struct pipeline_view *v,
                                                         struct ulid id)
{
    for (size_t i = 0; i < v->len; i++) {
        if (ulid_eq(v->steps[i].run.id, id)) {
            return &v->steps[i];
        }
    }
    return NULL;
}

const struct pipeline_step *pipeline_find_newest_step(const struct pipeline_view *v,
                                                      const char *job)
{
    for (size_t i = v->len; i > 0; i--) {
        if (!v->steps[i - 1].is_replaced && strcmp(v->steps[i - 1].run.job, job) == 0) {
            return &v->steps[i - 1];
        }
    }
    return NULL;
}

const struct pipeline_step *pipeline_find_follower_step(const struct pipeline_view *v,
                                                        uint32_t follower)
{
    for (size_t i = v->len; i > 0; i--) {
        if (!v->steps[i - 1].is_outdated && v->steps[i - 1].follower == follower) {
            return &v->steps[i - 1];
        }
    }
    return NULL;
}

bool pipeline_is_step_outbox_entry(const struct run_outbox_entry *e)
{
    return (e->kind == RUN_OUTBOX_FOLLOWER || e->kind == RUN_OUTBOX_AFTER) &&
           (e->role == RUN_ROLE_SINGLE || e->role == RUN_ROLE_JOIN);
}

enum pipeline_outcome pipeline_find_follower_outcome(const struct pipeline_view *v,
                                                     uint32_t follower)
{
    unsigned outcome = PIPELINE_NO_STEP;

    for (size_t i = 0; i < v->len; i++) {
        const struct run *run = &v->steps[i].run;
        for (size_t k = 0; !v->steps[i].is_replaced && k < run->outbox.len; k++) {
            const struct run_outbox_entry *e = &run->outbox.entries[k];
            if (pipeline_is_step_outbox_entry(e) && e->place == follower &&
                e->attempt == run->attempt && e->outcome > outcome &&
                e->outcome <= PIPELINE_LACKS_JOB) {
                outcome = e->outcome;
            }
        }
    }
    return (enum pipeline_outcome)outcome;
}

const struct run_outbox_entry *pipeline_find_outbox_entry(const struct run *run, uint32_t follower)
{
    for (size_t i = 0; i < run->outbox.len; i++) {
        const struct run_outbox_entry *e = &run->outbox.entries[i];
        if (e->kind == RUN_OUTBOX_FOLLOWER && e->attempt != 0 && e->place == follower) {
            return e;
        }
    }
    return NULL;
}

bool pipeline_is_held_outcome(unsigned outcome)
{
    return outcome >= PIPELINE_PAUSED && outcome <= PIPELINE_LACKS_JOB;
}

enum pipeline_outcome pipeline_find_held_outcome(const struct pipeline_view *v,
                                                 const struct pipeline_step *s)
{
    enum pipeline_outcome held = PIPELINE_NO_STEP;

    for (size_t i = 0; !s->is_replaced && i < s->run.outbox.len; i++) {
        const struct run_outbox_entry *e = &s->run.outbox.entries[i];
        /* The end of another branch may have started a join since. */
        if (pipeline_is_step_outbox_entry(e) && pipeline_is_held_outcome(e->outcome) &&
            e->end == RUN_SUCCEEDED && e->attempt == s->run.attempt && held != PIPELINE_CANCELLED &&
            (e->role != RUN_ROLE_JOIN || pipeline_find_follower_step(v, e->place) == NULL)) {
            held = (enum pipeline_outcome)e->outcome;
        }
    }
    return held;
}

const char *pipeline_read_cancel_prefix(const struct run *root, char dst[RUN_JOB_CAP])
{
    const struct run_outbox_entry *e = run_find_pipeline_entry(root);
    const size_t len = e != NULL && e->cancel_scope != 0 ? e->cancel_scope - 1U : 0;

    run_set_text(dst, RUN_JOB_CAP, str_slice(str_of(root->job), 0, len));
    return dst;
}

bool pipeline_is_step_needless(const struct pipeline_step *s)
{
    return s->has_replaced_input && s->run.state == RUN_QUEUED && !s->run.cancel_asked &&
           s->run.trigger == RUN_TRIGGER_AFTER && s->run.user_retries == 0;
}

struct run_step pipeline_make_step(const struct run *prior)
{
    struct run_step step = run_read_step(prior);

    if (run_find_pipeline_entry(prior) != NULL) {
        step.root = prior->id;
        memcpy(step.origin, prior->job, sizeof step.origin);
    }
    step.inputs = (struct run_inputs){ { prior->id }, 1, prior->user_retries };
    return step;
}

/* ---- collecting records ---- */

static void fill_step_from_run(struct pipeline_step *s, const struct run *run, bool is_from_owner)
{
    AUTO_CAUSE struct run_stored_cause cause = run_read_cause(run);

    *s = (struct pipeline_step){ *run, cause.step, .is_from_owner = is_from_owner };
    if (run_is_step(run)) {
        s->parent = cause.run;
        if (strcmp(run->job, s->place.origin) != 0) { /* otherwise `then` has started the step */
            s->follower = run_outbox_follower(str_of(run->job), s->place.after);
        }
    }
}

void pipeline_add_run_record(struct pipeline_view *v, const struct run *run, uint32_t from)
{
    const struct pipeline_step *known = pipeline_find_step_by_run_id(v, run->id);
    const bool is_from_owner = run_owner(run) == from;

    if (known != NULL) {
        /* Within an epoch the state of an unfinished run can go back, so the owner knows best. */
        const bool owner_decides = run->epoch == known->run.epoch &&
                                   run_owner(run) == run_owner(&known->run) &&
                                   (is_from_owner || known->is_from_owner);
        if (owner_decides ? is_from_owner : job_replica_cmp(run, &known->run) > 0) {
            fill_step_from_run(&v->steps[known - v->steps], run, is_from_owner);
        }
        return;
    }
    if (v->len >= PIPELINE_STEPS_MAX && !ulid_eq(run->id, v->id)) {
        v->is_over_limit = true;
        return;
    }
    if (v->len == v->cap) {
        const size_t cap = v->cap == 0 ? 4 : 2 * v->cap;
        v->steps = mem_realloc(v->steps, cap * sizeof *v->steps);
        v->cap = cap;
    }
    fill_step_from_run(&v->steps[v->len++], run, is_from_owner);
}

void pipeline_free_steps(struct pipeline_view *v)
{
    v->steps = mem_free(v->steps);
    v->len = v->cap = 0;
}

/* ---- judging ---- */

static int compare_steps(const void *left, const void *right)
{
    const struct pipeline_step *a = left;
    const struct pipeline_step *b = right;
    const int roots = (int)ulid_is_zero(b->place.root) - (int)ulid_is_zero(a->place.root);

    return roots != 0 ? roots : ulid_cmp(a->run.id, b->run.id);
}

static bool is_cause_of_step(const struct pipeline_step *cause, const struct pipeline_step *s)
{
    for (size_t k = 0; k < s->place.inputs.len; k++) {
        if (ulid_eq(cause->run.id, s->place.inputs.runs[k])) {
            return true;
        }
    }
    return ulid_eq(cause->run.id, s->parent);
}

/* Is `other` from the same trigger as `s`, with inputs that come earlier in the view? The ids of
 * one node are in the true order already. */
static bool has_older_inputs(const struct pipeline_view *v, const struct pipeline_step *other,
                             const struct pipeline_step *s)
{
    const struct run_inputs *theirs = &other->place.inputs;
    const struct run_inputs *ours = &s->place.inputs;

    if (other->follower != s->follower || theirs->len != ours->len ||
        ulid_node(other->run.id) == ulid_node(s->run.id)) {
        return false;
    }
    for (size_t k = 0; k < ours->len; k++) {
        const struct pipeline_step *a = pipeline_find_step_by_run_id(v, theirs->runs[k]);
        const struct pipeline_step *b = pipeline_find_step_by_run_id(v, ours->runs[k]);
        if (a == NULL || b == NULL || a->follower != b->follower) {
            return false;
        }
        if (a != b) {
            return a < b;
        }
    }
    return theirs->retries < ours->retries;
}

/* Must one of the steps from `first` on come before `s`? */
static bool has_earlier_step(const struct pipeline_view *v, const struct pipeline_step *first,
                             const struct pipeline_step *s)
{
    for (const struct pipeline_step *other = first; other < v->steps + v->len; other++) {
        if (is_cause_of_step(other, s) || has_older_inputs(v, other, s)) {
            return true;
        }
    }
    return false;
}

/* Sorts by id. But ids are from clocks, which differ between nodes. So a step also comes after its
 * parent, its inputs, and the steps of its trigger that had older inputs. */
static void sort_steps(struct pipeline_view *v)
{
    struct pipeline_step *const end = v->steps + v->len;

    qsort(v->steps, v->len, sizeof v->steps[0], compare_steps);
    for (struct pipeline_step *at = v->steps; at < end; at++) {
        struct pipeline_step *next = at;
        while (next < end && has_earlier_step(v, at, next)) {
            next++;
        }
        if (next != at && next != end) { /* only damaged records make a circle */
            const struct pipeline_step moved = *next;
            memmove(at + 1, at, (size_t)(next - at) * sizeof *at);
            *at = moved;
        }
    }
}

/* Has a user repeated a step that had other inputs than `s`, and so is older? */
static bool repeats_older_step(const struct pipeline_step *newer, const struct pipeline_step *s)
{
    return newer->run.trigger == RUN_TRIGGER_API && s->place.inputs.len != 0 &&
           memcmp(&newer->place.inputs, &s->place.inputs, sizeof s->place.inputs) != 0;
}

/* A job with two triggers can run twice, and so can its followers. Those steps all count. */
static bool has_newer_step(const struct pipeline_view *v, const struct pipeline_step *s)
{
    const struct pipeline_step *parent = pipeline_find_step_by_run_id(v, s->parent);
    const struct run_outbox_entry *e =
        parent != NULL ? pipeline_find_outbox_entry(&parent->run, s->follower) : NULL;
    const bool ignores_parent = s->place.inputs.len > 1 ||
                                (e != NULL && e->role == RUN_ROLE_JOIN) ||
                                (parent != NULL && parent->is_repeated);

    for (const struct pipeline_step *newer = s + 1; newer < v->steps + v->len; newer++) {
        if (newer->follower == s->follower && strcmp(newer->run.job, s->run.job) == 0 &&
            (ulid_eq(newer->parent, s->parent) || ulid_eq(newer->parent, s->run.id) ||
             ignores_parent) &&
            !repeats_older_step(newer, s)) {
            return &s->run != v->root;
        }
    }
    return false;
}

static bool has_current_step_before(const struct pipeline_view *v, const struct pipeline_step *join,
                                    const char *job)
{
    for (const struct pipeline_step *s = v->steps; s < join; s++) {
        if (!s->is_replaced && strcmp(s->run.job, job) == 0) {
            return true;
        }
    }
    return false;
}

/* For a step whose record lists no inputs, but names one parent. A join's other inputs are the
 * steps with an outbox entry for it. */
static bool infer_replaced_input(const struct pipeline_view *v, const struct pipeline_step *s)
{
    const struct pipeline_step *parent = pipeline_find_step_by_run_id(v, s->parent);

    /* The parent of a repetition is the step that it repeats, whose input it shares. */
    if (parent != NULL && strcmp(parent->run.job, s->run.job) == 0) {
        return parent->is_outdated;
    }
    for (const struct pipeline_step *input = v->steps; input < s; input++) {
        const struct run_outbox_entry *e =
            input->is_replaced ? pipeline_find_outbox_entry(&input->run, s->follower) : NULL;
        if (e != NULL && e->role == RUN_ROLE_JOIN &&
            !has_current_step_before(v, s, input->run.job)) {
            return true;
        }
    }
    return parent != NULL && parent->is_replaced;
}

static void mark_step_if_outdated(const struct pipeline_view *v, struct pipeline_step *s)
{
    const struct run_inputs *inputs = &s->place.inputs;
    uint32_t retries = 0;

    s->has_replaced_input = inputs->len == 0 && infer_replaced_input(v, s);
    for (size_t k = 0; k < inputs->len; k++) {
        const struct pipeline_step *input = pipeline_find_step_by_run_id(v, inputs->runs[k]);
        s->has_replaced_input = s->has_replaced_input || (input != NULL && input->is_replaced);
        retries += input != NULL ? input->run.user_retries : 0;
    }
    s->is_outdated = s->has_replaced_input || retries > inputs->retries;
    s->is_replaced = s->is_repeated || s->is_outdated;
}

static void mark_replaced_steps(struct pipeline_view *v)
{
    for (struct pipeline_step *s = v->steps; s < v->steps + v->len; s++) {
        s->is_repeated = has_newer_step(v, s);
        mark_step_if_outdated(v, s);
    }
}

static uint32_t count_step_retries(const struct pipeline_step *s)
{
    return s->run.user_retries + (s->is_repeated ? 1U : 0U);
}

/* Counts the steps after `s` for which its outbox has no entry of their own. */
static size_t count_unnamed_children(const struct pipeline_view *v, const struct pipeline_step *s)
{
    size_t count = 0;

    for (const struct pipeline_step *child = v->steps; child < v->steps + v->len; child++) {
        count += child->follower != 0 && child->run.trigger == RUN_TRIGGER_AFTER &&
                 ulid_eq(child->parent, s->run.id) &&
                 pipeline_find_outbox_entry(&s->run, child->follower) == NULL;
    }
    return count;
}

/* Can `join` be the run that the end of `s` has started? An earlier run of that join has consumed a
 * replaced step of the same job. */
static bool may_join_follow_step(const struct pipeline_view *v, const struct pipeline_step *join,
                                 const struct pipeline_step *s)
{
    for (size_t k = 0; !s->is_replaced && k < join->place.inputs.len; k++) {
        const struct pipeline_step *input =
            pipeline_find_step_by_run_id(v, join->place.inputs.runs[k]);
        if (input != NULL && input->is_replaced && strcmp(input->run.job, s->run.job) == 0) {
            return false;
        }
    }
    return true;
}

/* Does the view lack a step that this outbox entry of `s` has started? */
static bool lacks_started_step(const struct pipeline_view *v, const struct pipeline_step *s,
                               const struct run_outbox_entry *e)
{
    if (e->kind == RUN_OUTBOX_AFTER) {
        return e->started_steps != 0 && count_unnamed_children(v, s) < e->started_steps;
    }
    for (const struct pipeline_step *child = v->steps; child < v->steps + v->len; child++) {
        if (child->follower == e->place &&
            (e->role == RUN_ROLE_JOIN ? may_join_follow_step(v, child, s)
                                      : ulid_eq(child->parent, s->run.id))) {
            return false;
        }
    }
    return e->outcome == PIPELINE_STARTED;
}

/* Returns true if the step has work left. */
static bool add_step_to_state(struct pipeline_view *v, const struct pipeline_step *s)
{
    const struct run *run = &s->run;
    const enum pipeline_outcome held = pipeline_find_held_outcome(v, s);
    bool has_work = !run_is_ended(run);

    v->retries += count_step_retries(s);
    v->held = held != PIPELINE_NO_STEP && v->held != PIPELINE_CANCELLED ? held : v->held;
    if (v->failed == NULL && !s->is_replaced && !has_work && run->state != RUN_SUCCEEDED) {
        v->failed = run;
    }
    for (size_t k = 0; !s->is_replaced && k < s->place.inputs.len; k++) {
        v->lacks_step =
            v->lacks_step || pipeline_find_step_by_run_id(v, s->place.inputs.runs[k]) == NULL;
    }
    for (size_t i = 0; i < run->outbox.len; i++) {
        const struct run_outbox_entry *e = &run->outbox.entries[i];
        if (pipeline_is_step_outbox_entry(e)) {
            has_work = has_work || e->state == RUN_OUTBOX_WAITING;
            v->lacks_step = v->lacks_step || lacks_started_step(v, s, e);
        }
    }
    return has_work;
}

/* After a split, a step's success can overrule the failure with which the pipeline has ended. A
 * deleted record must not pass for that. */
static bool is_end_overruled(const struct pipeline_view *v)
{
    return v->entry->end != RUN_SUCCEEDED && v->outcome != v->entry->end && !v->lacks_step &&
           !v->has_work && v->retries == v->entry->user_retries;
}

/* An end stands until a user retries or repeats a step. */
static enum run_state choose_pipeline_state(const struct pipeline_view *v, bool has_owned_work)
{
    const struct run_outbox_entry *e = v->entry;

    if (e == NULL) {
        return v->has_work || v->len > 1 ? RUN_RUNNING : v->outcome;
    }
    const bool is_outdated = has_owned_work || v->retries > e->user_retries || is_end_overruled(v);
    return e->state == RUN_OUTBOX_WAITING || is_outdated ? RUN_RUNNING : (enum run_state)e->end;
}

/* A retry reopens the pipeline first, and may then be refused or interrupted. */
static bool is_unchanged_since_cancel(const struct pipeline_view *v)
{
    const struct run_outbox_entry *e = v->entry;

    if (e == NULL || e->state != RUN_OUTBOX_WAITING || e->end != RUN_CANCELLED ||
        v->retries != e->user_retries) {
        return false;
    }
    if (e->steps == 0) { /* a member ran 0.6.0 at the end, so only the clocks can tell */
        return v->steps[v->len - 1].run.created_us <= e->at_us;
    }
    return v->len <= e->steps;
}

void pipeline_compute_state(struct pipeline_view *v)
{
    bool has_owned_work = false;

    if (v->len > 1) {
        sort_steps(v);
    }
    v->root = v->len != 0 && ulid_eq(v->steps[0].run.id, v->id) ? &v->steps[0].run : NULL;
    v->entry = v->root != NULL ? run_find_pipeline_entry(v->root) : NULL;
    v->lacks_step = v->root == NULL || v->is_over_limit;
    v->failed = NULL;
    v->retries = 0;
    v->is_current = true;
    v->held = PIPELINE_NO_STEP;
    if (v->len != 0) {
        mark_replaced_steps(v);
    }
    for (size_t i = 0; i < v->len; i++) {
        const struct pipeline_step *s = &v->steps[i];
        const bool has_work = add_step_to_state(v, s);
        has_owned_work = has_owned_work || (has_work && s->is_from_owner);
        v->is_current = v->is_current && (!has_work || s->is_from_owner);
    }
    v->retries = v->retries < UINT16_MAX ? v->retries : UINT16_MAX;
    v->has_work = has_owned_work || !v->is_current;
    v->is_cancelled =
        v->entry != NULL && v->entry->cancel_scope != 0 &&
        (v->entry->state == RUN_OUTBOX_WAITING || v->retries <= v->entry->user_retries);
    const bool is_incomplete = v->failed != NULL || v->held != PIPELINE_NO_STEP;
    v->keeps_cancel = is_unchanged_since_cancel(v) &&
                      (v->is_cancelled || v->held == PIPELINE_CANCELLED || v->failed != NULL);
    if (v->is_cancelled || v->keeps_cancel || v->held == PIPELINE_CANCELLED) {
        v->outcome = RUN_CANCELLED;
    } else {
        v->outcome = is_incomplete || v->lacks_step ? RUN_FAILED : RUN_SUCCEEDED;
    }
    v->state = choose_pipeline_state(v, has_owned_work);
    INSIST(v->root == NULL || !v->steps[0].is_replaced);
    INSIST(!has_owned_work || v->state == RUN_RUNNING);
}

const char *pipeline_explain_missing_records(const struct pipeline_view *v)
{
    return v->is_over_limit ? "a pipeline has at most 1,000 steps"
                            : "the record of a step is gone (store.retention, or lost disks)";
}

/* ---- joins ---- */

bool pipeline_run_end_matches_trigger(const struct trigger_after *a, const struct run *run)
{
    const struct run_outbox_entry end = run_outbox_entry_of(run, RUN_OUTBOX_FOLLOWER, 0);

    return run_is_ended(run) &&
           trigger_after_matches_outcome(a, run->job, trigger_after_classify_run_end(run, &end));
}

enum pipeline_join pipeline_compute_join_state(const struct pipeline_view *v,
                                               const struct trigger_after *a)
{
    bool is_unfit = false;
    bool is_missing = false;

    for (size_t k = 0; k < a->jobs_len; k++) {
        const struct pipeline_step *s = pipeline_find_newest_step(v, a->jobs[k]);
        if (s == NULL) {
            is_missing = true;
        } else if (!pipeline_run_end_matches_trigger(a, &s->run)) {
            if (s->is_from_owner) {
                return PIPELINE_JOIN_EARLY;
            }
            is_unfit = true;
        }
    }
    if (!is_missing && !is_unfit) {
        return PIPELINE_JOIN_READY;
    }
    if (!v->is_current || (v->lacks_step && !v->is_exhaustive)) {
        return PIPELINE_JOIN_UNKNOWN;
    }
    return v->lacks_step && !is_unfit ? PIPELINE_JOIN_LOST : PIPELINE_JOIN_EARLY;
}

struct run_inputs pipeline_list_join_inputs(const struct pipeline_view *v,
                                            const struct trigger_after *a)
{
    struct run_inputs inputs = { .len = 0 };

    for (size_t k = 0; k < a->jobs_len; k++) {
        const struct pipeline_step *s = pipeline_find_newest_step(v, a->jobs[k]);
        REQUIRE(s != NULL && !s->is_replaced && run_is_ended(&s->run));
        inputs.runs[inputs.len++] = s->run.id;
        inputs.retries += s->run.user_retries;
    }
    return inputs;
}

uint32_t pipeline_count_dependency_retries(const struct pipeline_view *v,
                                           const struct trigger_after *a)
{
    uint32_t repeats = 0;

    for (size_t i = 0; i < v->len; i++) {
        for (size_t k = 0; k < a->jobs_len; k++) {
            repeats +=
                strcmp(v->steps[i].run.job, a->jobs[k]) == 0 ? count_step_retries(&v->steps[i]) : 0;
        }
    }
    return repeats;
}

bool pipeline_has_step_with_request_hash(const struct pipeline_view *v, const uint8_t hash[32])
{
    for (size_t i = 0; i < v->len; i++) {
        if (memcmp(v->steps[i].run.request_hash, hash, sizeof v->steps[i].run.request_hash) == 0) {
            return true;
        }
    }
    return false;
}
