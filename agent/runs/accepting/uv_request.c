/* Requests that change runs: their responses, admission control, and cancel. */
#include <errno.h>
#include <stdarg.h>
#include <stdio.h>

#include "agent/base/files.h"
#include "agent/cluster/uv_roster.h"
#include "agent/runs/accepting/uv_request.h"
#include "common/code_probe.h"
#include "common/mem.h"
#include "common/share.h"
#include "common/sys/sys.h"

static struct str make_token_key(const uint64_t *token)
{
    return (struct str){ (const char *)token, sizeof *token };
}

struct request *request_find(const struct node *n, uint64_t token)
{
    return map_get(&n->runs->requests.by_token, make_token_key(&token));
}

static void payload_remove(struct request *r)
{
    if (r->spool_name[0] != '\0') {
        files_remove(r->node->dirs.spool, r->spool_name);
        r->spool_name[0] = '\0';
    }
}

static void request_release(void *p)
{
    struct request *r = p;

    payload_remove(r);
    doc_unref(r->doc);
    doc_unref(r->batch_doc);
    mem_free(r->inline_payload);
    mem_free(r->callback_url);
    mem_free(r->known);
}

static void request_unlink(void *arg)
{
    struct request *r = arg;

    r->fn = NULL;
    (void)map_remove(&r->node->runs->requests.by_token, make_token_key(&r->token));
    (void)map_remove(&r->node->runs->requests.submits, ulid_key(&r->id));
    list_remove(&r->link);
    list_remove(&r->gossip_wait);
    if (r->programs.fn != NULL) {
        list_remove(&r->programs.link);
    }
}

static void request_end(struct request *r)
{
    if (r->claimed) {
        runs_claim_drop(r->node, str_of(r->key), r->id, r->claimed_us);
    }
    /* Remove the payload file now, not when the scope is freed: a refused line of a batch is
     * submitted again under the same id. */
    payload_remove(r);
    (void)scope_end(scope_of(r));
}

struct request *request_new(struct node *n, enum request_op op, answer_run_fn *fn, void *arg)
{
    struct request *r = scope_open(&n->scope, sizeof *r, request_release);

    *r = (struct request){
        .node = n, .op = op, .token = ++n->runs->requests.next_token, .fn = fn, .arg = arg
    };
    INSIST(map_add(&n->runs->requests.by_token, make_token_key(&r->token), r) == 0);
    list_init(&r->gossip_wait);
    list_push_back(&n->runs->requests.list, &r->link);
    scope_hook_add(scope_of(r), &r->unlink, request_unlink, r);
    return r;
}

void request_fail(struct request *r, enum answer_code code, unsigned retry_after_s,
                  const struct job_problems *problems, const char *fmt, ...)
{
    struct answer_error error = { .code = code,
                                  .retry_after_s = retry_after_s,
                                  .is_pull_error = r->is_pull_error,
                                  .problems = problems };
    va_list ap;

    va_start(ap, fmt);
    (void)vsnprintf(error.detail, sizeof error.detail, fmt, ap);
    va_end(ap);
    if (r->fn != NULL) {
        r->fn(r->arg, &error, NULL, false);
    }
    request_end(r);
}

void request_succeed(struct request *r, const struct run *run)
{
    void (*step)(struct request *, const struct run *) = r->before_response;

    if (step != NULL) {
        r->before_response = NULL;
        step(r, run);
        return;
    }
    if (r->fn != NULL) {
        r->fn(r->arg, NULL, run, r->replayed);
    }
    request_end(r);
}

void request_fail_key_reused(struct request *r)
{
    request_fail(r, ANSWER_KEY_REUSED, 0, NULL,
                 "the Idempotency-Key was used for another request within %d hours",
                 JOB_STORE_KEY_HOURS);
}

void request_fail_with_store_error(struct request *r, int status)
{
    const unsigned long long most = r->node->settings.store.max_queued;

    switch (status) {
    case -ENOSPC:
    case -EDQUOT:
        request_fail(r, ANSWER_DISK_FULL, 0, NULL, "the disk of this node is full");
        return;
    case -ENOBUFS:
        /* Pool: the queue. request_check_queue_limits() limits each tenant to its share. */
        request_fail(r, ANSWER_QUEUE_FULL, RETRY_AFTER_S, NULL,
                     "this node's queue is full (store.max_queued is %llu)", most);
        return;
    case -EUSERS:
        request_fail(r, ANSWER_JOB_QUEUE_FULL, RETRY_AFTER_S, NULL,
                     "the job has used up its share of this node's queue: 7/8 of what other jobs "
                     "leave of store.max_queued, which is %llu",
                     most);
        return;
    case -EHOSTUNREACH:
        request_fail(r, ANSWER_TOO_FEW, RETRY_AFTER_S, NULL,
                     "fewer nodes could keep the run than store.replicas_min asks for");
        return;
    case -ENETUNREACH:
        request_fail(r, ANSWER_STARTING, RETRY_AFTER_S, NULL,
                     "this node reaches fewer than half of the nodes");
        return;
    case -EBADMSG:
        request_fail(r, ANSWER_INTERNAL, 0, NULL,
                     "this node's database is damaged: 'agent status' says what to do");
        return;
    case -ESTALE:
        request_fail(r, ANSWER_CONFLICT, 0, NULL, "another node owns this run now");
        return;
    case -ESHUTDOWN:
    case -ECANCELED:
        request_fail(r, ANSWER_DRAINING, RETRY_AFTER_DRAIN_S, NULL,
                     "this node takes no new runs now");
        return;
    default:
        request_fail(r, ANSWER_INTERNAL, 0, NULL, "the run could not be stored: %s",
                     err_name(status));
        return;
    }
}

/* A refusal is deferred, because every response has to come from the loop. */
struct refusal {
    struct request *request;
    struct answer_error error;
};

static void send_deferred_error(void *arg)
{
    const struct refusal *x = arg;

    request_fail(x->request, x->error.code, x->error.retry_after_s, NULL, "%s", x->error.detail);
}

void request_refuse(struct request *r, const struct answer_error *error)
{
    struct refusal *x = scope_alloc(scope_of(r), sizeof *x, NULL);

    x->request = r;
    x->error = *error;
    scope_defer_post(scope_of(r), &r->later, send_deferred_error, x);
}

void runs_refuse_request(struct node *n, const struct answer_error *error, answer_run_fn *fn,
                         void *arg)
{
    request_refuse(request_new(n, REQUEST_SUBMIT, fn, arg), error);
}

/* ---- admission of new runs ---- */

/* Returns the prefix of the job's tenant if that tenant has used up its share of store.max_queued,
 * and otherwise NULL. */
static const char *find_tenant_over_queue_limit(const struct node *n, const char *job)
{
    const uint64_t most = n->settings.store.max_queued;
    const uint64_t waiting = job_core_queue_len(get_run_queue(n));
    const char *prefix =
        share_admits(most, waiting, waiting, 1) ? "" : base_tenant_of(n, str_of(job));
    struct job_job_counts counts;
    uint64_t held = 0;

    for (const void *pos = NULL;
         prefix[0] != '\0' && job_core_each(get_run_queue(n), &pos, &counts);) {
        held += str_starts(str_of(counts.job), prefix) ? counts.queued : 0;
    }
    return prefix[0] == '\0' || share_admits(most, waiting, held, 1) ? NULL : prefix;
}

bool request_check_queue_limits(struct request *r, const char *job)
{
    const char *tenant = find_tenant_over_queue_limit(r->node, job);
    char why[RUN_DETAIL_CAP];
    char overflow[RUNS_OVERFLOW_TEXT_CAP];

    if (tenant != NULL) { /* Pool: the queue is shared between tenants by prefix. */
        request_fail(r, ANSWER_JOB_QUEUE_FULL, RETRY_AFTER_S, NULL,
                     "'%s' has used up its share of this node's queue (store.max_queued)", tenant);
        return false;
    }
    if (runs_find_overflow(r->node, job, run_is_of_batch(&r->run), overflow)) {
        request_fail(r, ANSWER_JOB_QUEUE_FULL, RETRY_AFTER_S, NULL, "%s", overflow);
        return false;
    }
    if (runs_quota_is_full(r->node, job, why)) {
        request_fail(r, ANSWER_JOB_QUEUE_FULL, RETRY_AFTER_S, NULL, "%s", why);
        return false;
    }
    return true;
}

static enum answer_code check_admission(struct node *n, uint64_t payload_bytes, bool passes_drain,
                                        struct answer_error *ret)
{
    struct answer_error e = { .code = ANSWER_OK };
    const size_t waiting = job_core_queue_len(get_run_queue(n));
    const enum roster_doubt doubt = roster_find_identity_problem(n);

    if (doubt > ROSTER_NOT_JOINED) {
        e.code = ANSWER_STARTING;
        e.retry_after_s = RETRY_AFTER_DRAIN_S;
        (void)snprintf(e.detail, sizeof e.detail, "%s", roster_describe_identity_problem(doubt));
    } else if (!n->ready || base_is_runner(n)) {
        e.code = ANSWER_STARTING;
        e.retry_after_s = RETRY_AFTER_S;
        (void)snprintf(e.detail, sizeof e.detail, "this node is %s",
                       n->ready ? "a runner, which owns no runs" : "starting");
    } else if (fitness_is_unfit(fitness_get_own_state(n)) && !job_store_is_full(n->store)) {
        char why[FITNESS_TEXT_CAP];
        e.code = ANSWER_DRAINING;
        e.retry_after_s = RETRY_AFTER_DRAIN_S;
        (void)snprintf(e.detail, sizeof e.detail, "this node is unfit: %.200s",
                       fitness_explain_state(n, why));
    } else if (n->draining && !passes_drain) {
        e.code = ANSWER_DRAINING;
        e.retry_after_s = RETRY_AFTER_DRAIN_S;
        (void)snprintf(e.detail, sizeof e.detail, "this node is draining");
    } else if (n->runs->requests.by_token.len > RUNS_REQUESTS_MAX) {
        /* Pool: all requests, and the whole queue. The API and request_check_queue_limits() enforce
         * the tenants' shares. */
        e.code = ANSWER_QUEUE_FULL;
        e.retry_after_s = RETRY_AFTER_S;
        (void)snprintf(e.detail, sizeof e.detail,
                       "%d requests are already in progress; try again later", RUNS_REQUESTS_MAX);
    } else if (waiting >= n->settings.store.max_queued) {
        e.code = ANSWER_QUEUE_FULL;
        e.retry_after_s = RETRY_AFTER_S;
        (void)snprintf(e.detail, sizeof e.detail, "%zu runs wait already (store.max_queued)",
                       waiting);
    } else if (!runs_has_enough_replica_nodes(n)) {
        e.code = ANSWER_TOO_FEW;
        e.retry_after_s = RETRY_AFTER_S;
        (void)snprintf(e.detail, sizeof e.detail,
                       "fewer nodes are alive than store.replicas_min asks for");
    } else if (job_store_is_full(n->store) ||
               (payload_bytes > 1024 * 1024 &&
                payload_bytes > disk_budget_compute_room(sys_read_disk_budget(
                                    n->dirs.spool, n->settings.store.min_free_bytes)))) {
        e.code = ANSWER_DISK_FULL;
        (void)snprintf(e.detail, sizeof e.detail, "the disk of this node is full");
    }
    if (ret != NULL) {
        *ret = e;
    }
    return e.code;
}

enum answer_code runs_check_admission(struct node *n, uint64_t payload_bytes,
                                      struct answer_error *ret)
{
    return check_admission(n, payload_bytes, false, ret);
}

bool runs_is_node_ending(const struct node *n)
{
    return n->runs->stopping || n->replicas->leave != NULL;
}

enum answer_code runs_check_trigger_admission(struct node *n, enum run_trigger trigger,
                                              struct answer_error *ret)
{
    return check_admission(n, 0, trigger == RUN_TRIGGER_AFTER && !runs_is_node_ending(n), ret);
}

/* ---- results from the queue ---- */

static void answer_submit_request(struct request *r, const struct job_effect *fx)
{
    const char *id = ULID_TEXT(r->id);
    if (fx->status == 0) {
        struct run reported = *fx->run;
        /* the run keeps its idempotency key, so request_end() must not release it */
        r->claimed = false;
        runs_explain_pause(r->node, &reported);
        runs_batch_add_progress_to_record(r->node, &reported);
        request_succeed(r, &reported);
        return;
    }
    docs_drop(&r->node->runs->docs, str_of(id));
    if (fx->status == -ESTALE && !r->replayed && !run_is_of_batch(&r->run)) {
        /* A replica node has taken the new run over, so the submit has succeeded. After an error
         * the client would submit again, and get a second run. */
        struct run taken = r->run;
        r->claimed = false;
        request_succeed(r, &taken);
    } else if (r->replayed) {
        struct run known = *r->known;
        request_succeed(r, &known);
    } else if (r->key_reused) {
        request_fail_key_reused(r);
    } else {
        /* The run's deletion may not reach a replica node, so the key goes on naming the run. */
        r->claimed = r->claimed && !r->is_sent;
        request_fail_with_store_error(r, fx->status);
    }
}

static void on_replicas_confirmed(void *arg, bool in_time)
{
    struct request *r = arg;

    request_succeed(r, &r->run);
}

/* Responds to a cancel or a retry with the run's new record. The response to a client's cancel
 * first waits, for a second at most, until a replica node has stored the cancel. */
static void succeed_with_change(struct request *r, const struct run *changed)
{
    r->run = *changed;
    runs_batch_add_progress_to_record(r->node, &r->run);
    if (r->confirm) {
        runs_await_replicas(r->node, scope_of(r), &r->id, 1, on_replicas_confirmed, r);
    } else {
        request_succeed(r, &r->run);
    }
}

/* Refuses a cancel with 503, because another node has just become the run's owner. The client's
 * next try is routed to that node. */
static void refuse_cancel_of_moved_run(struct request *r)
{
    CODE_PROBE(failover_cancel_comes_too_late);
    request_fail(r, ANSWER_STARTING, RETRY_AFTER_S, NULL,
                 "the run has just moved to another node: repeat the cancel");
}

static void answer_run_change_request(struct request *r, const struct job_effect *fx)
{
    if (fx->status == 0) {
        succeed_with_change(r, fx->run);
    } else if (r->op == REQUEST_CANCEL && (fx->status == -EALREADY || fx->status == -ENOENT)) {
        request_fail(r, ANSWER_CONFLICT, 0, NULL, "the run has ended already");
    } else if (r->op == REQUEST_CANCEL && fx->status == -ESTALE) {
        refuse_cancel_of_moved_run(r);
    } else if (r->op == REQUEST_CANCEL && fx->status == -EBUSY) {
        request_fail(r, ANSWER_CONFLICT, 0, NULL, "the run is already being cancelled");
    } else if (fx->status == -EALREADY) {
        request_fail(r, ANSWER_CONFLICT, 0, NULL, "the run has succeeded");
    } else if (fx->status == -EBUSY) {
        request_fail(r, ANSWER_CONFLICT, 0, NULL, "the run has not ended");
    } else if (fx->status == -ERANGE) {
        request_fail(r, ANSWER_CONFLICT, 0, NULL,
                     "the run has had %d attempts, which is the limit: submit a new run",
                     RUN_ATTEMPT_MAX);
    } else {
        request_fail_with_store_error(r, fx->status);
    }
}

void runs_respond_to_request(struct node *n, const struct job_effect *fx)
{
    struct request *r = request_find(n, fx->token);

    if (r == NULL) {
        return;
    }
    if (r->op == REQUEST_SUBMIT) {
        answer_submit_request(r, fx);
    } else {
        answer_run_change_request(r, fx);
    }
}

/* ---- cancel, which reads the run's record first ---- */

static void on_orphan_record_read(void *arg, int status, const struct run *run, bool own)
{
    struct request *r = arg;

    if (status != 0) {
        request_fail_with_store_error(r, status);
    } else if (run->cancel_asked || run->state == RUN_CANCELLED) {
        succeed_with_change(r, run);
    } else if (run_is_ended(run)) {
        request_fail(r, ANSWER_CONFLICT, 0, NULL, "the run has ended already");
    } else {
        refuse_cancel_of_moved_run(r);
    }
}

static void on_orphan_cancelled(void *arg, int status, struct runs_cancelled count)
{
    struct request *r = arg;
    struct job_event ev = { .type = JOB_EV_CANCEL, .id = r->id, .token = r->token };

    if (status != 0) {
        request_fail_with_store_error(r, status);
    } else if (job_core_run(get_run_queue(r->node), r->id, &r->run) && !run_is_ended(&r->run)) {
        runs_process_job_event(r->node, &ev);
    } else {
        job_store_get_known(r->node->store, scope_of(r), r->id, on_orphan_record_read, r);
    }
}

/* Continues a cancel after the store had no run of this node with that id. If there is a replica
 * whose owner is absent, that is cancelled. This node may also have adopted the run just now. */
static void on_replica_read_for_cancel(void *arg, int status, const struct run *run, bool own)
{
    struct request *r = arg;
    struct job_event ev = { .type = JOB_EV_CANCEL, .id = r->id, .token = r->token };

    if (status == 0 && (own || run_is_ended(run))) {
        runs_process_job_event(r->node, &ev);
    } else if (status == 0 && runs_is_orphaned_replica(r->node, run)) {
        runs_cancel_orphans(r->node, scope_of(r), &run, 1, true, on_orphan_cancelled, r);
    } else if (status == 0) {
        if (!r->confirm && run_is_of_batch(run)) {
            /* A failover has given a batch and this run of it different owners. */
            CODE_PROBE(failover_cancel_of_batch_sent);
            runs_send_cancel_to_owner(r->node, run);
        }
        refuse_cancel_of_moved_run(r);
    } else {
        request_fail(r, ANSWER_UNKNOWN_RUN, 0, NULL, "there is no run %s", ULID_TEXT(r->id));
    }
}

/* In a minority a cancel has no effect on a run that the majority may have taken over. It is still
 * worth stopping an attempt on this machine; a batch is no attempt, though it names its owner as
 * its node. `own` is NULL if this node is not the run's owner. */
static bool is_cancel_in_vain(const struct node *n, const struct run *own)
{
    bool has_silent_replica = own == NULL;

    for (size_t i = 0; own != NULL && i < own->replica_nodes_len; i++) {
        has_silent_replica |= member_find_live_by_id(n, own->replica_nodes[i]) == NULL;
    }
    return fitness_is_in_minority(n) && has_silent_replica &&
           (own == NULL || run_is_batch(own) || own->state != RUN_RUNNING ||
            !base_is_self(n, str_of(own->node)));
}

static void on_run_read_for_cancel(void *arg, int status, const struct run *run,
                                   const struct job *spec)
{
    struct request *r = arg;
    struct job_event ev = { .type = JOB_EV_CANCEL, .id = r->id, .token = r->token };
    const bool is_live = job_core_run(get_run_queue(r->node), r->id, &r->run);

    if (r->confirm && (is_live || status != 0) &&
        is_cancel_in_vain(r->node, is_live ? &r->run : NULL)) {
        request_fail_with_store_error(r, -ENETUNREACH);
    } else if (status == -ENOENT) {
        job_store_get_known(r->node->store, scope_of(r), r->id, on_replica_read_for_cancel, r);
    } else {
        runs_process_job_event(r->node, &ev);
    }
}

void runs_cancel(struct node *n, struct ulid id, answer_run_fn *fn, void *arg)
{
    struct request *r = request_new(n, REQUEST_CANCEL, fn, arg);

    r->id = id;
    r->confirm = fn != NULL;
    job_store_get_record(n->store, scope_of(r), id, on_run_read_for_cancel, r);
}

/* ---- start and end ---- */

void runs_requests_init(struct node *n)
{
    enum { JOBS_MAX = 1024 }; /* size of the cache of job documents */
    struct runs *r = n->runs;
    uint64_t k0 = sys_random_u64();
    uint64_t k1 = sys_random_u64();

    /* by_token is larger than RUNS_REQUESTS_MAX: runs_check_admission() enforces that limit, but
     * refused requests are in the map for a moment too. */
    map_init(&r->requests.by_token, RUNS_MAX, k0, k1);
    map_init(&r->requests.submits, RUNS_REQUESTS_MAX, k0, k1);
    map_init(&r->requests.job_asks, RUNS_REQUESTS_MAX, k0, k1);
    docs_init(&r->requests.jobs, JOBS_MAX, k0, k1);
    list_init(&r->requests.list);
    list_init(&r->requests.gossip_waits);
}

void runs_detach_request_callbacks(struct node *n, const void *arg)
{
    LIST_EACH (pos, &n->runs->requests.list) {
        struct request *r = LIST_ITEM(pos, struct request, link);
        r->fn = r->arg == arg ? NULL : r->fn;
    }
}

void runs_requests_free(struct node *n)
{
    struct runs *r = n->runs;

    map_release(&r->requests.by_token);
    map_release(&r->requests.submits);
    map_release(&r->requests.job_asks);
    docs_release(&r->requests.jobs);
}
