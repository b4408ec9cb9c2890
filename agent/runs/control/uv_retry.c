/*
 * Retries a run that has ended, with a new attempt.
 *
 *   read record ─┬─ same document ───────────────────────────────────────────────────┬─> the queue
 *                └─ another revision ─> resolve image, as a submit ─> re-read record ┘
 *
 * A user's retry first asks the members for a later record: a node that was away learns only some
 * seconds after its return that another node has adopted, and perhaps retried, its ended runs.
 * The record is read again because a pull may take minutes, in which others may retry the run.
 */
#include <errno.h>
#include <string.h>

#include "agent/jobs/job_key.h"
#include "agent/jobs/replica.h"
#include "agent/runs/accepting/uv_request.h"

static void begin_retry(struct request *r);
static void reopen_batch(struct request *r, const struct run *run);

/* Gives the retry to the queue. `former` is the record of the ended attempt if `run` has a new
 * document, and otherwise NULL. */
static void enqueue_retry(struct request *r, const struct run *run, const struct run *former)
{
    struct run next = *run;
    struct job_event ev = {
        .type = JOB_EV_RETRY, .id = r->id, .token = r->token, .run = &next, .former = former
    };
    struct run batch;

    if (run_is_of_batch(run) && job_core_run(get_run_queue(r->node), run_batch(run), &batch)) {
        next.batch_retries = batch.user_retries;
    }
    next.batch_ends = r->batch_ends != 0 ? r->batch_ends : run->batch_ends;
    next.is_reopened = r->is_reopening;
    runs_spare_from_deletion(r->node, &next);
    runs_process_job_event(r->node, &ev);
}

/* Copies those fields of a record that come from the run's document and its image. */
static void copy_document_fields(struct run *to, const struct run *from)
{
    const struct run_policy of_batch = run_make_batch_policy(&from->policy, to->policy.concurrency);

    to->revision = from->revision;
    to->variant = from->variant;
    to->limits = from->limits;
    to->limits.timeout_ms = run_is_batch(to) ? 0 : from->limits.timeout_ms;
    to->policy = run_is_batch(to) ? of_batch : from->policy;
    to->image_digest = from->image_digest;
    memcpy(to->image, from->image, sizeof to->image);
    memcpy(to->command, from->command, sizeof to->command);
    memcpy(to->labels, from->labels, sizeof to->labels);
    memcpy(to->requirement, from->requirement, sizeof to->requirement);
}

static void on_record_reread(void *arg, int status, const struct run *run, const struct job *spec)
{
    struct request *r = arg;
    struct node *n = r->node;
    const struct ulid id = r->id;
    char key[ULID_TEXT_CAP];
    struct run now;

    if (status != 0) {
        request_fail_with_store_error(r, status == -ENOENT ? -ESTALE : status);
    } else if (!run_is_ended(run) || job_core_run(get_run_queue(n), id, &now)) {
        request_fail(r, ANSWER_CONFLICT, 0, NULL, "the run has not ended");
    } else if (request_check_queue_limits(r, run->job)) {
        now = *run;
        copy_document_fields(&now, &r->run);
        docs_put(&n->runs->docs, str_of(ulid_format(id, key)), r->doc);
        enqueue_retry(r, &now, run);
        if (!job_core_run(get_run_queue(n), id, &now)) { /* the queue has refused it */
            docs_drop(&n->runs->docs, str_of(key));
        }
    }
}

void runs_resume_retry_after_node_check(struct request *r)
{
    job_store_get_record(r->node->store, scope_of(r), r->id, on_record_reread, r);
}

static void on_document_revised(void *arg, const struct answer_error *error, struct job *job)
{
    struct request *r = arg;
    struct run made;

    if (error != NULL && !r->follows_batch) {
        request_fail(r, error->code, 0, error->problems, "%s", error->detail);
        return;
    }
    if (error != NULL) {
        log_warn("a retried run of a batch of job '%s' stays at the job's old revision: %s",
                 r->run.job, error->detail);
        r->follows_batch = r->current = false;
        begin_retry(r);
        return;
    }
    r->doc = doc_new(job);
    if (!r->follows_batch && job_key_is_enforced(job) &&
        strcmp(r->read_key, job->profile_key) != 0) {
        request_fail(r, ANSWER_CONFLICT, 0, NULL,
                     "the run lacks its value of the job's new profile_key, on which limits or "
                     "workers depend: submit it again, as with 'agent retry --new --current'");
        return;
    }
    job_make_run(job, r->id, r->run.created_us, &made);
    copy_document_fields(&r->run, &made);
    if (r->follows_batch) {
        r->run.image_digest = r->batch_image;
        learn_size(r->node, &r->run);
        runs_quota_cap_learned_memory(r->node, &r->run);
        runs_resume_retry_after_node_check(r);
    } else {
        request_find_image(r);
    }
}

/* Has the run's batch moved to a revision with the same number, as after a network split? */
static bool has_batch_replaced_revision(const struct request *r, const struct run *run)
{
    return r->follows_batch && r->batch_revision == run->revision && run->variant != 0 &&
           run->variant != r->batch_variants[0] && run->variant != r->batch_variants[1];
}

/* Moves the run to another revision. */
static void change_job_revision(struct request *r, const struct run *run, const struct job *spec)
{
    const struct runs_revise_args args = { &r->caller, run, spec, r->batch_revision,
                                           has_batch_replaced_revision(r, run) };

    r->run = *run;
    if (job_key_is_enforced(spec) || run->profile[0] != '\0') {
        (void)str_copy(r->read_key, sizeof r->read_key, str_of(spec->profile_key));
    }
    runs_revise_document(r->node, scope_of(r), &args, on_document_revised, r);
}

/* Refuses the retry of a run that this node does not own: only the owner can change a run. The
 * replica here, if there is one, decides which error is sent. */
static void on_replica_read(void *arg, int status, const struct run *run, const struct job *spec,
                            struct str payload)
{
    struct request *r = arg;

    const char *id = ULID_TEXT(r->id);
    if (status != 0) {
        request_fail(r, ANSWER_UNKNOWN_RUN, 0, NULL, "there is no run %s", id);
    } else if (!run_is_ended(run)) {
        request_fail(r, ANSWER_CONFLICT, 0, NULL, "the run has not ended");
    } else if (run_is_of_batch(run)) { /* on this error the batch creates the run again */
        request_fail(r, ANSWER_UNKNOWN_RUN, 0, NULL,
                     "the node that owned run %s is missing: retry its batch", id);
    } else {
        const char *owner = member_get_name(r->node, run_owner(run));
        request_fail(r, ANSWER_CONFLICT, 0, NULL,
                     "only the node that owns run %s can retry it, and that node%s%s%s is not "
                     "there: start it again, or submit the job again",
                     id, owner != NULL ? " (" : "", owner != NULL ? owner : "",
                     owner != NULL ? ")" : "");
    }
}

/* Should the retry change the run's document? Not if the queue will refuse the retry anyway. A run
 * of a batch follows its batch, unless the run itself was moved to a later revision. A run that
 * was accepted as failed has no image yet. */
static bool should_change_job_revision(const struct request *r, const struct run *run)
{
    if (!run_has_ended_unsuccessfully(run)) {
        return false;
    }
    return r->follows_batch
               ? r->batch_revision > run->revision || has_batch_replaced_revision(r, run) ||
                     (r->batch_revision == run->revision &&
                      !digest_eq(&r->batch_image, &run->image_digest))
               : r->current || run_read_refusal(run, NULL) != RUN_REASON_NONE;
}

static void on_step_restarted(void *arg, const struct answer_error *error, const struct run *run,
                              bool replayed)
{
    if (error != NULL) {
        request_fail(arg, error->code, 0, NULL, "%s", error->detail);
    } else {
        request_succeed(arg, run);
    }
}

static void on_run_read(void *arg, int status, const struct run *run, const struct job *spec)
{
    struct request *r = arg;
    struct answer_error refusal;

    if (status == -ENOENT) {
        job_store_get_replica(r->node->store, scope_of(r), r->id, on_replica_read, r);
    } else if (status != 0) {
        request_fail_with_store_error(r, status);
    } else if (spec == NULL) {
        request_fail(r, ANSWER_CONFLICT, 0, NULL,
                     "the job's document is not in the store any more");
    } else if (run->debug != RUN_DEBUG_NONE) {
        request_fail(r, ANSWER_CONFLICT, 0, NULL, "a debug run cannot be retried");
    } else if (run_lacks_input(run, refusal.detail) && run_is_step(run) && run_is_ended(run)) {
        r->node->runs->above->restart_step(r->node, run, on_step_restarted, r);
    } else if (run_lacks_input(run, refusal.detail)) {
        request_fail(r, ANSWER_CONFLICT, 0, NULL, "%s", refusal.detail);
    } else if (should_change_job_revision(r, run)) {
        change_job_revision(r, run, spec);
    } else if (!runs_may_caller_repeat_run(r->node, &r->caller, run->job, spec, &refusal)) {
        request_fail(r, refusal.code, 0, NULL, "%s", refusal.detail);
    } else if (!run_is_ended(run) || request_check_queue_limits(r, run->job)) {
        enqueue_retry(r, run, NULL);
    }
}

/* Refuses the retry of the batch r->run if a run that succeeded has no record any more. The batch
 * could not tell that run from a run that it never created, and would execute it again. */
static void on_batch_runs_read(void *arg, int status, const struct job_store_batched *v, size_t len)
{
    struct request *r = arg;
    uint32_t gone = (uint32_t)run_batch_sum(&r->run, BIT(RUN_SUCCEEDED));

    for (size_t i = 0; status == 0 && i < len && gone != 0; i++) {
        const bool is_later_retry = v[i].batch_ends > r->run.user_retries;
        gone -= v[i].state == RUN_SUCCEEDED && !is_later_retry ? 1 : 0;
    }
    if (status != 0) {
        request_fail_with_store_error(r, status);
    } else if (gone != 0) {
        request_fail(
            r, ANSWER_CONFLICT, 0, NULL,
            "the store no longer has %u of the batch's runs that succeeded (store.retention), and a retry would execute them again: retry the failed runs by their own ids, or submit the batch again",
            gone);
    } else {
        job_store_get_run(r->node->store, scope_of(r), r->id, on_run_read, r);
    }
}

static void on_batch_of_run_read(void *arg, int status, const struct run *batch, bool own)
{
    struct request *r = arg;

    if (status == 0) {
        r->batch_ends = (uint16_t)(batch->user_retries + (run_is_ended(batch) ? 1 : 0));
    }
    job_store_get_run(r->node->store, scope_of(r), r->id, on_run_read, r);
}

static void on_run_or_batch_read(void *arg, int status, const struct run *run,
                                 const struct job *spec)
{
    struct request *r = arg;

    if (status == 0 && run_is_of_batch(run) && !r->follows_batch) {
        job_store_get_known(r->node->store, scope_of(r), run_batch(run), on_batch_of_run_read, r);
        return;
    }
    if (status != 0 || !run_is_batch(run) || !run_has_ended_unsuccessfully(run)) {
        on_run_read(r, status, run, spec);
        return;
    }
    r->run = *run;
    job_store_batched(r->node->store, scope_of(r), r->id, run->batch_len, on_batch_runs_read, r);
}

static void begin_retry(struct request *r)
{
    struct answer_error error;

    if (runs_check_admission(r->node, 0, &error) != ANSWER_OK) {
        request_refuse(r, &error);
    } else {
        job_store_get_run(r->node->store, scope_of(r), r->id, on_run_or_batch_read, r);
    }
}

struct record_check {
    struct request *request;
    struct run own;
};

/* Refuses the retry if a member's record wins over this node's and has another end, or none. A
 * silent member does not stop the retry, which would otherwise need every node. */
static void on_winning_record_found(void *arg, const char *name, const struct run *run)
{
    const struct record_check *x = arg;

    if (!job_replica_is_same_end(&x->own, run)) {
        request_fail(
            x->request, ANSWER_CONFLICT, 0, NULL,
            "another node has taken over run %s, and may have retried it: look at the run again",
            ULID_TEXT(x->request->id));
    } else {
        begin_retry(x->request);
    }
}

static void ask_for_later_record(void *arg, int status, const struct run *run,
                                 const struct job *spec)
{
    struct request *r = arg;

    if (status != 0 || !run_has_ended_unsuccessfully(run)) {
        begin_retry(r);
        return;
    }
    struct record_check *x = scope_alloc(scope_of(r), sizeof *x, NULL);
    *x = (struct record_check){ r, *run };
    runs_find_winning_record(r->node, scope_of(r), run, on_winning_record_found, x);
}

void runs_retry(struct node *n, const struct caller *caller, struct ulid id, bool current,
                answer_run_fn *fn, void *arg)
{
    struct request *r = request_new(n, REQUEST_RETRY, fn, arg);

    r->id = id;
    r->caller = *caller;
    r->current = current;
    r->before_response = reopen_batch;
    if (cluster_has_other_full_member(n)) {
        job_store_get_record(n->store, scope_of(r), id, ask_for_later_record, r);
    } else {
        begin_retry(r);
    }
}

void runs_retry_batch_run(struct node *n, const struct run *batch, const struct job *document,
                          uint32_t index, answer_run_fn *fn, void *arg)
{
    struct request *r = request_new(n, REQUEST_RETRY, fn, arg);

    r->id = ulid_plus(batch->id, (int64_t)index + 1);
    r->follows_batch = true;
    r->batch_revision = batch->revision;
    r->batch_image = batch->image_digest;
    r->batch_variants[0] = batch->variant;
    r->batch_variants[1] = document->variant;
    begin_retry(r);
}

/* ---- reopening the batch of a retried run ---- */

enum { REOPEN_AGAIN_MS = 50, REOPEN_TRIES = 200 };

struct reopening {
    struct request *request; /* the run's retry */
    struct scope_timer again;
    unsigned tries;
};

static void read_batch(void *arg);

/* The run's retry stands even if its batch's is refused, as it is after retention. */
static void on_batch_reopened(void *arg, const struct answer_error *error, const struct run *batch,
                              bool replayed)
{
    struct request *r = ((struct reopening *)arg)->request;

    if (error != NULL && error->code != ANSWER_CONFLICT) {
        log_warn("a batch of '%s' stays failed although a run of it is retried: %s", r->run.job,
                 error->detail);
    }
    request_succeed(r, &r->run);
}

static void on_batch_read(void *arg, int status, const struct run *batch, const struct job *spec)
{
    struct reopening *x = arg;
    struct node *n = x->request->node;

    if (status == 0 && batch->state == RUN_FAILED) {
        struct request *r = request_new(n, REQUEST_RETRY, on_batch_reopened, x);
        r->id = batch->id;
        r->is_reopening = true;
        begin_retry(r);
    } else if (status == 0 && batch->state == RUN_RUNNING && x->tries++ < REOPEN_TRIES &&
               !job_core_is_active(get_run_queue(n), batch->id)) { /* its end is being stored */
        scope_timer_start(scope_of(x), &x->again, REOPEN_AGAIN_MS, 0, read_batch, x);
    } else {
        on_batch_reopened(x, NULL, NULL, false);
    }
}

static void read_batch(void *arg)
{
    struct reopening *x = arg;

    job_store_get_record(x->request->node->store, scope_of(x), run_batch(&x->request->run),
                         on_batch_read, x);
}

/* Reopens the batch of a run that was just retried, if that batch has failed. Then responds. */
static void reopen_batch(struct request *r, const struct run *run)
{
    if (!run_is_of_batch(run)) {
        request_succeed(r, run);
        return;
    }
    struct reopening *x = scope_alloc(scope_of(r), sizeof *x, NULL);

    r->run = *run;
    x->request = r;
    read_batch(x);
}
