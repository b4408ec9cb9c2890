#include "agent/triggers/pipelines/pipeline.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "agent/jobs/replica.h"
#include "agent/triggers/after/after.h"
#include "common/mem.h"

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
        if (!v->steps[i - 1].is_outdated && strcmp(v->steps[i - 1].run.job, job) == 0) {
            return &v->steps[i - 1];
        }
    }
    return NULL;
}

/* parent may be NULL. */
static const struct pipeline_step *find_child_step(const struct pipeline_view *v, uint32_t follower,
                                                   const struct ulid *parent)
{
    for (size_t i = 0; i < v->len; i++) {
        const struct pipeline_step *s = &v->steps[i];
        if (s->follower == follower && (parent == NULL || ulid_eq(s->parent, *parent))) {
            return s;
        }
    }
    return NULL;
}

const struct pipeline_step *pipeline_find_follower_step(const struct pipeline_view *v,
                                                        uint32_t follower)
{
    return find_child_step(v, follower, NULL);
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
        for (size_t k = 0; k < run->outbox.len; k++) {
            const struct run_outbox_entry *e = &run->outbox.entries[k];
            if (pipeline_is_step_outbox_entry(e) && e->place == follower &&
                e->attempt == run->attempt && e->status > outcome && e->status <= PIPELINE_HELD) {
                outcome = e->status;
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

bool pipeline_has_cancelled_follower(const struct run *run)
{
    for (size_t i = 0; i < run->outbox.len; i++) {
        const struct run_outbox_entry *e = &run->outbox.entries[i];
        if (pipeline_is_step_outbox_entry(e) && e->status == PIPELINE_HELD &&
            e->end == RUN_SUCCEEDED) {
            return true;
        }
    }
    return false;
}

struct run_step pipeline_make_step(const struct run *prior)
{
    struct run_step step = run_read_step(prior);

    if (run_find_pipeline_entry(prior) != NULL) {
        step.root = prior->id;
        memcpy(step.origin, prior->job, sizeof step.origin);
    }
    return step;
}

/* ---- collecting records ---- */

static void fill_step_from_run(struct pipeline_step *s, const struct run *run, bool is_from_owner)
{
    AUTO_JSON struct json_doc *cause = NULL;

    *s = (struct pipeline_step){ *run, run_read_step(run), .is_from_owner = is_from_owner };
    if (run_is_step(run) && json_parse(run->cause, strlen(run->cause), NULL, &cause, NULL) == 0) {
        (void)ulid_parse(json_slice(json_root(cause), "run"), &s->parent);
        if (strcmp(run->job, s->place.origin) != 0) { /* otherwise `then` has started the step */
            s->follower = run_outbox_follower(str_of(run->job), s->place.after);
        }
    }
}

int pipeline_add_run_record(struct pipeline_view *v, const struct run *run, uint32_t from)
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
        return 0;
    }
    if (v->len >= PIPELINE_STEPS_MAX && !ulid_eq(run->id, v->id)) {
        v->is_over_limit = true;
        return 0;
    }
    if (v->len == v->cap) {
        const size_t cap = v->cap == 0 ? 4 : 2 * v->cap;
        struct pipeline_step *steps = mem_realloc(v->steps, cap * sizeof *steps);
        if (steps == NULL) {
            return -ENOMEM;
        }
        v->steps = steps;
        v->cap = cap;
    }
    fill_step_from_run(&v->steps[v->len++], run, is_from_owner);
    return 0;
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

/* A job with two triggers can run twice, and so can its followers. Those steps all count. */
static bool has_newer_step(const struct pipeline_view *v, const struct pipeline_step *s)
{
    const struct pipeline_step *parent = pipeline_find_step_by_run_id(v, s->parent);
    const struct run_outbox_entry *e =
        parent != NULL ? pipeline_find_outbox_entry(&parent->run, s->follower) : NULL;
    const bool ignores_parent =
        (e != NULL && e->role == RUN_ROLE_JOIN) || (parent != NULL && parent->is_repeated);

    for (const struct pipeline_step *newer = s + 1; newer < v->steps + v->len; newer++) {
        if (newer->follower == s->follower && strcmp(newer->run.job, s->run.job) == 0 &&
            (ulid_eq(newer->parent, s->parent) || ulid_eq(newer->parent, s->run.id) ||
             ignores_parent)) {
            return &s->run != v->root;
        }
    }
    return false;
}

static bool has_current_step_before(const struct pipeline_view *v, const struct pipeline_step *join,
                                    const char *job)
{
    for (const struct pipeline_step *s = v->steps; s < v->steps + v->len; s++) {
        /* The parent came first, even if its node's clock gave it a later id. */
        if ((s < join ? !s->is_replaced : ulid_eq(s->run.id, join->parent)) &&
            strcmp(s->run.job, job) == 0) {
            return true;
        }
    }
    return false;
}

/* A join's record names one parent. Its other inputs are the steps with an outbox entry for it. */
static bool joins_replaced_step(const struct pipeline_view *v, const struct pipeline_step *join)
{
    for (const struct pipeline_step *s = v->steps; s < join; s++) {
        const struct run_outbox_entry *e =
            s->is_replaced ? pipeline_find_outbox_entry(&s->run, join->follower) : NULL;
        if (e != NULL && e->role == RUN_ROLE_JOIN &&
            !has_current_step_before(v, join, s->run.job)) {
            return true;
        }
    }
    return false;
}

static bool has_replaced_input(const struct pipeline_view *v, const struct pipeline_step *s)
{
    const struct pipeline_step *parent = pipeline_find_step_by_run_id(v, s->parent);

    /* The parent of a repetition is the step that it repeats, whose input it shares. */
    if (parent != NULL && strcmp(parent->run.job, s->run.job) == 0) {
        return parent->is_outdated;
    }
    return (parent != NULL && parent->is_replaced) || joins_replaced_step(v, s);
}

static uint32_t count_step_retries(const struct pipeline_step *s)
{
    return s->run.user_retries + (s->is_repeated ? 1U : 0U);
}

/* Returns true if the step has work left. */
static bool update_step_status(struct pipeline_view *v, struct pipeline_step *s)
{
    const struct run *run = &s->run;
    bool has_work = !run_is_ended(run);

    s->is_repeated = has_newer_step(v, s);
    s->is_outdated = has_replaced_input(v, s);
    s->is_replaced = s->is_repeated || s->is_outdated;
    v->retries += count_step_retries(s);
    if (v->failed == NULL && !s->is_replaced && !has_work && run->state != RUN_SUCCEEDED) {
        v->failed = run;
    }
    for (size_t i = 0; i < run->outbox.len; i++) {
        const struct run_outbox_entry *e = &run->outbox.entries[i];
        if (!pipeline_is_step_outbox_entry(e)) {
            continue;
        }
        has_work = has_work || e->state == RUN_OUTBOX_WAITING;
        if (e->kind == RUN_OUTBOX_FOLLOWER && e->status == PIPELINE_STARTED &&
            find_child_step(v, e->place, e->role == RUN_ROLE_JOIN ? NULL : &run->id) == NULL) {
            v->lacks_step = true;
        }
    }
    return has_work;
}

/* An end stands until a step is repeated. Records that retention deletes change nothing. */
static enum run_state choose_pipeline_state(const struct pipeline_view *v, bool has_owned_work)
{
    const struct run_outbox_entry *e = v->entry;

    if (e == NULL) {
        return v->has_work || v->len > 1 ? RUN_RUNNING : v->outcome;
    }
    /* After a split, a step's success can overrule its failure. */
    const bool is_overruled =
        e->end != RUN_SUCCEEDED && v->outcome != e->end && !v->lacks_step && !v->has_work;
    const bool is_outdated = has_owned_work || v->retries > e->user_retries || is_overruled;
    return e->state == RUN_OUTBOX_WAITING || is_outdated ? RUN_RUNNING : (enum run_state)e->end;
}

/* A retry reopens the pipeline first, and may then be refused or interrupted. */
static bool is_unchanged_since_cancel(const struct pipeline_view *v)
{
    const struct run_outbox_entry *e = v->entry;

    return e != NULL && e->state == RUN_OUTBOX_WAITING && e->end == RUN_CANCELLED &&
           v->retries == e->user_retries && v->steps[v->len - 1].run.created_us <= e->at_us;
}

void pipeline_compute_state(struct pipeline_view *v)
{
    bool has_owned_work = false;
    bool has_held = false;

    if (v->len > 1) {
        qsort(v->steps, v->len, sizeof v->steps[0], compare_steps);
    }
    v->root = v->len != 0 && ulid_eq(v->steps[0].run.id, v->id) ? &v->steps[0].run : NULL;
    v->entry = v->root != NULL ? run_find_pipeline_entry(v->root) : NULL;
    v->lacks_step = v->root == NULL || v->is_over_limit;
    v->failed = NULL;
    v->retries = 0;
    v->is_current = true;
    for (size_t i = 0; i < v->len; i++) {
        struct pipeline_step *s = &v->steps[i];
        const bool has_work = update_step_status(v, s);
        has_owned_work = has_owned_work || (has_work && s->is_from_owner);
        v->is_current = v->is_current && (!has_work || s->is_from_owner);
        has_held = has_held || (!s->is_replaced && pipeline_has_cancelled_follower(&s->run));
    }
    v->retries = v->retries < UINT16_MAX ? v->retries : UINT16_MAX;
    v->has_work = has_owned_work || !v->is_current;
    v->is_cancelled =
        v->entry != NULL && v->entry->tries != 0 &&
        (v->entry->state == RUN_OUTBOX_WAITING || v->retries <= v->entry->user_retries);
    v->keeps_cancel =
        is_unchanged_since_cancel(v) && (v->is_cancelled || has_held || v->failed != NULL);
    v->outcome = v->is_cancelled || v->keeps_cancel || has_held ? RUN_CANCELLED
                 : v->failed != NULL || v->lacks_step           ? RUN_FAILED
                                                                : RUN_SUCCEEDED;
    v->state = choose_pipeline_state(v, has_owned_work);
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
