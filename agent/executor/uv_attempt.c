/* Attempts on their way to the launcher: the image, the specification, the request. */
#include <errno.h>
#include <stdio.h>

#include "agent/base/uv_bodies.h"
#include "agent/base/uv_tenants.h"
#include "agent/executor/spec.h"
#include "agent/executor/uv_executor_internal.h"
#include "agent/jobs/job_retry.h"
#include "common/code_probe.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { SECRET_TRIES = 20 };   /* tries to find a missing secret, 250 ms apart */
enum { TOO_LARGE_TRIES = 4 }; /* in a cluster: attempts with an image that their node cannot hold */

/* ---- stages ---- */

#define ENDS (BIT(ATTEMPT_ENDED) | BIT(ATTEMPT_OVER))
static const unsigned next_stages[] = {
    [ATTEMPT_NOTING] = BIT(ATTEMPT_FETCHING) | BIT(ATTEMPT_PREPARING) | ENDS,
    [ATTEMPT_BACK] = BIT(ATTEMPT_PREPARING) | BIT(ATTEMPT_RUNNING) | ENDS,
    [ATTEMPT_FETCHING] = BIT(ATTEMPT_PREPARING) | BIT(ATTEMPT_WAITING) | ENDS,
    [ATTEMPT_PREPARING] = BIT(ATTEMPT_LAUNCHING) | BIT(ATTEMPT_WAITING) | ENDS,
    [ATTEMPT_WAITING] = BIT(ATTEMPT_FETCHING) | BIT(ATTEMPT_PREPARING) | ENDS,
    [ATTEMPT_LAUNCHING] = BIT(ATTEMPT_RUNNING) | BIT(ATTEMPT_WAITING) | ENDS,
    [ATTEMPT_RUNNING] = ENDS,
    [ATTEMPT_ENDED] = BIT(ATTEMPT_OVER),
    [ATTEMPT_OVER] = 0,
};

void attempt_move(struct attempt *a, enum attempt_stage to)
{
    INSIST((next_stages[a->stage] & BIT(to)) != 0);
    a->stage = to;
}

/* ---- lookup, creation, freeing ---- */

struct attempt *attempt_find(const struct node *n, struct ulid run)
{
    return map_get(&n->executor->by_run, ulid_key(&run));
}

struct attempt *attempt_match(const struct node *n, struct ulid run, uint32_t attempt)
{
    struct attempt *a = attempt_find(n, run);

    return a != NULL && a->run.attempt == attempt && a->stage != ATTEMPT_OVER ? a : NULL;
}

static void attempt_release(void *p)
{
    struct attempt *a = p;

    doc_unref(a->doc);
    body_release(&a->payload);
    telemetry_series_release(&a->series);
    mem_free(a->report.samples.p);
    for (size_t i = 0; i < OUTPUT_FILES; i++) {
        mem_free(a->report.files[i].p);
    }
}

struct attempt *attempt_new(struct node *n, const struct run *run, struct doc *doc,
                            const char *owner, enum attempt_stage stage)
{
    struct executor *x = n->executor;
    struct attempt *a = scope_open(&n->scope, sizeof *a, attempt_release);

    a->node = n;
    a->run = *run;
    a->doc = doc;
    a->stage = stage;
    a->taken_ms = loop_now_ms(n->loop);
    (void)str_copy(a->owner, sizeof a->owner, str_of(owner));
    telemetry_fds_init(&a->fds);
    telemetry_series_init(&a->series, 0);
    list_push_back(&x->attempts, &a->link);
    INSIST(map_add(&x->by_run, ulid_key(&a->run.id), a) == 0);
    x->remote_attempts += attempt_is_own(a) ? 0 : 1;
    x->remote_attempts_live += attempt_is_own(a) ? 0 : 1;
    executor_memory_follow(n);
    return a;
}

/* Frees the attempt. Callers do this explicitly, and not through a hook of the attempt's scope,
 * because the launcher's last events must still find the attempt while the node closes. */
void attempt_free(struct attempt *a)
{
    struct executor *x = a->node->executor;

    if (a->invocation != NULL) {
        x->hooks->drop(a->invocation);
    }
    if (x->dns != NULL) {
        sandbox_dns_end(x->dns, a->run.id, a->run.attempt);
    }
    a->image = supply_reference_free(a->image);
    if (attempt_find(a->node, a->run.id) == a) {
        (void)map_remove(&x->by_run, ulid_key(&a->run.id));
    }
    list_remove(&a->link);
    x->remote_attempts -= attempt_is_own(a) ? 0 : 1;
    x->last_attempt_ms = loop_now_ms(a->node->loop);
    telemetry_fds_close(&a->fds);
    (void)scope_end(scope_of(a));
}

void attempt_release_reservation(struct attempt *a)
{
    struct node *n = a->node;

    if (capacity_release(n->executor->capacity, a->run.id, a->run.attempt) && !a->slotless) {
        n->executor->owner->capacity(n);
    }
}

bool attempt_is_uncharged(const struct attempt *a, enum run_reason reason)
{
    return reason == RUN_REASON_QUOTA || reason == RUN_REASON_NODE_LOST ||
           (reason == RUN_REASON_IMAGE && a->may_get_image_later);
}

/* ---- deferred callbacks to this node's queue ---- */

/* After a failover to this node: tells the local queue that the attempt is running or has ended. */
static void notify_new_owner(struct attempt *a)
{
    const struct executor_owner *owner = a->node->executor->owner;
    const struct peer_report end = { .run = a->run, .uncharged = a->report.uncharged };
    struct node *n = a->node;
    struct job_result result;

    if (a->stage == ATTEMPT_RUNNING) {
        owner->started(n, a->run.id, a->run.attempt, (enum run_start)a->run.start,
                       a->run.started_us);
    } else if (!a->working) { /* while a pool job runs, wait: its completion calls this again */
        peer_convert_report_to_result(&end, &result);
        attempt_keep_output(a, &result);
        executor_samples_keep(a);
        attempt_free(a);
        owner->ended(n, end.run.id, end.run.attempt, &result);
    }
}

static void notify_queue(void *arg)
{
    struct attempt *a = arg;
    struct node *n = a->node;

    if (a->stage >= ATTEMPT_RUNNING) {
        notify_new_owner(a);
        return;
    }
    struct ulid id = a->run.id;
    uint32_t attempt = a->run.attempt;
    char why[ERR_TEXT_MAX];
    const struct job_result result = {
        .reason = a->reason,
        .exit_code = -1,
        .uncharged = attempt_is_uncharged(a, a->reason),
        .detail = why,
    };

    memcpy(why, a->why, sizeof why);
    attempt_release_reservation(a);
    attempt_free(a);
    if (result.reason == RUN_REASON_NONE) {
        n->executor->owner->returned(n, id, attempt);
    } else {
        n->executor->owner->ended(n, id, attempt, &result);
    }
}

void attempt_notify_queue(struct attempt *a)
{
    scope_defer_post(scope_of(a), &a->later, notify_queue, a);
}

void attempt_not_started(struct attempt *a, enum run_reason reason, const char *why)
{
    a->image = supply_reference_free(a->image);
    learn_not_started(a->node, &a->run, reason);
    if (!attempt_is_own(a)) {
        remote_attempt_not_started(a, reason, why);
        return;
    }
    a->reason = reason;
    (void)snprintf(a->why, sizeof a->why, "%s", why);
    attempt_notify_queue(a);
}

/* ---- launching ---- */

/* Handles a secret that could not be read. A remote attempt retries, because the row of a newly set
 * secret may not have reached this node yet. */
static void no_secret(struct attempt *a, int rc, const struct err *e)
{
    bool again = rc == -ENOENT && !attempt_is_own(a) && a->tries < SECRET_TRIES;

    attempt_not_started(a, again ? RUN_REASON_NONE : RUN_REASON_SECRET, err_text(e));
}

static int ask_launcher(struct attempt *a, struct str secrets, struct err *e)
{
    struct node *n = a->node;
    struct spec spec;
    struct spec_input in = {
        .run = &a->run,
        .job = a->doc->job,
        .config = supply_config(a->image),
        .settings = &n->settings,
        .mask = &n->facts.masked,
        .now_us = sys_wall_us(),
        .memory_ceiling_bytes = executor_memory_ceiling(n, a->run.job, &a->run.limits),
        .threads = capacity_get_threads(n->executor->capacity, a->run.id).count,
        .weight_times = capacity_get_weight_times(n->executor->capacity, a->run.id),
        .tenant = base_tenant_of(n, str_of(a->run.job)),
        .decrypted = a->decrypted,
        .devices = capacity_devices_of(n->executor->capacity, a->run.id),
        .inventory = inventory_document(capacity_inventory(n->executor->capacity)),
    };

    char token[TOKEN_TEXT_CAP];
    if (a->doc->job->iron != NULL || a->doc->job->submits.n != 0) {
        executor_run_token(n, a->run.id, a->run.attempt, token);
        in.token = token;
    }
    a->run.usage.devices[0] = '\0';
    run_add_devices(&a->run.usage, str_of(in.devices));
    a->threads = in.threads;
    a->has_more_weight = in.weight_times > 1;
    in.layers = supply_layers(a->image, &in.layers_len);
    int rc = spec_make(&in, &spec, e);
    if (rc == 0) {
        const bool brings = spec.spec.payload && body_exists(&a->payload);
        rc = sandbox_client_run(n->launcher, &spec.spec, secrets, brings ? &a->payload : NULL,
                                attempt_take_lease(a), e);
        spec_release(&spec);
    }
    return rc;
}

/* Makes the last checks before the launch. Returns true if the attempt may start; otherwise it has
 * called attempt_not_started(). If the image's CPU requirements became known only now and this node
 * fails them, the run is placed again. */
static bool may_begin(struct attempt *a)
{
    struct node *n = a->node;
    struct err e = { .code = 0 };
    bool stopping = attempt_is_own(a) ? n->draining || !fitness_may_start_runs(n)
                                      : n->executor->remote_attempts_stop_ms != 0;

    if (a->stop || stopping) {
        attempt_not_started(a, attempt_is_own(a) ? RUN_REASON_NONE : RUN_REASON_CANCELLED, "");
        return false;
    }
    if (!n->executor->owner->permits(n, &a->run, a->taken_ms)) {
        attempt_not_started(
            a, attempt_is_own(a) ? RUN_REASON_NONE : RUN_REASON_NODE_LOST,
            "the attempt's permit under its job's limits lapsed while this node stalled "
            "or restarted");
        return false;
    }
    if (executor_lacks_lease(n, &a->run)) {
        a->slotless = true;
        attempt_not_started(a, attempt_is_own(a) ? RUN_REASON_NONE : RUN_REASON_NODE_LOST,
                            "not started, to keep its job's limits: its node was cut off from "
                            "the other nodes");
        return false;
    }
    attempt_choose_disk(a);
    /* An attempt that was accepted before a restart, but not started, has no disk or devices
     * yet. */
    if (capacity_equip(n->executor->capacity, a->run.id, capacity_disk_of(&a->run.limits),
                       a->doc->job->needs, str_of(a->run.job)) != 0) {
        attempt_not_started(a, RUN_REASON_NONE, "");
        return false;
    }
    if (!n->executor->hooks->clear(a)) {
        a->slotless = true; /* the queue is woken when the conflicting worker has ended */
        attempt_not_started(a, RUN_REASON_NONE, "");
        return false;
    }
    if (supply_programs_fit(n, &a->run, a->doc->job, &e)) {
        return true;
    }
    log_info("run %s returns to the queue to be placed again: %s", ULID_TEXT(a->run.id),
             err_text(&e));
    attempt_not_started(a, attempt_is_own(a) ? RUN_REASON_NONE : RUN_REASON_NODE_LOST,
                        err_text(&e));
    return false;
}

/* Reports that the launcher refused to start the attempt; after a temporary error it is tried
 * again. EEXIST: this node has already run an attempt with this number, because two nodes that each
 * took the run over number its attempts independently. The run then continues with the next number.
 */
void attempt_refused(struct attempt *a, int rc, const char *why)
{
    bool later =
        rc == -ENOBUFS || rc == -ESTALE || rc == -EAGAIN || rc == -ESHUTDOWN || rc == -ENODEV;

    if (rc == -EEXIST) {
        CODE_PROBE(failover_attempt_number_taken);
        attempt_not_started(a, RUN_REASON_NODE_LOST,
                            "the run's previous owner node had already used this attempt number");
    } else if (rc == -ENOSPC) {
        telemetry_count(a->node->metrics, TELEMETRY_DISK_REFUSED_TOTAL, TELEMETRY_NO_LABELS, 1);
        attempt_not_started(a, RUN_REASON_QUOTA, why);
    } else {
        attempt_not_started(a, later ? RUN_REASON_NONE : RUN_REASON_SANDBOX, why);
    }
}

static void launch(struct attempt *a)
{
    struct err e = { 0 };

    if (!may_begin(a)) {
        return;
    }
    attempt_move(a, ATTEMPT_LAUNCHING);
    a->node->executor->hooks->poke(a->node); /* idle workers may have to free memory */
    AUTO_BUF struct buf secrets = BUF_INIT(2 * SANDBOX_SECRETS_FILE_MAX);
    int rc = attempt_secrets(a, &secrets, &e);
    if (rc != 0) {
        no_secret(a, rc, &e);
        return;
    }
    const bool has_worker = a->doc->job->worker.speaks != JOB_NO_WORKER;
    rc = has_worker ? 0 : ask_launcher(a, buf_str(&secrets), &e);
    buf_wipe(&secrets);
    if (has_worker) {
        a->node->executor->hooks->join(a);
    } else if (rc != 0) {
        attempt_refused(a, rc, err_text(&e));
    }
}

void attempt_announced(void *arg, bool is_confirmed)
{
    struct attempt *a = arg;

    if (a->image == NULL) { /* attempt_not_started() came first */
        return;
    }
    if (is_confirmed || !job_starts_once(&a->run.policy)) {
        launch(a);
    } else {
        a->slotless = attempt_is_own(a);
        attempt_not_started(a, RUN_REASON_NONE, "the run's owner node did not confirm the start");
    }
}

/* A run that starts only once is lost if its node dies after the announcement. So it is announced
 * only if it may begin. */
static void announce_and_launch(struct attempt *a)
{
    const bool starts_once = job_starts_once(&a->run.policy);

    if (starts_once && !may_begin(a)) {
        return;
    }
    if (attempt_is_own(a)) {
        a->node->executor->owner->announce_start(a->node, scope_of(a), &a->run, attempt_announced,
                                                 a);
    } else if (starts_once) {
        report_before_only_start(a);
    } else {
        launch(a);
    }
}

static void on_payload_verified(void *arg, const struct body *payload, const struct err *e)
{
    struct attempt *a = arg;
    char why[ERR_TEXT_MAX];

    if (a->stage != ATTEMPT_PREPARING || a->image == NULL) { /* it was stopped meanwhile */
        return;
    }
    if (e->code == 0) {
        announce_and_launch(a);
        return;
    }
    (void)snprintf(why, sizeof why, "the payload is damaged on node '%.63s': %.300s",
                   a->node->settings.node.name, err_text(e));
    attempt_not_started(a, RUN_REASON_SANDBOX, why);
}

/* A payload that cannot be opened is reported later, by the launcher or the worker. */
static void verify_payload(struct attempt *a)
{
    struct body payload = { .form = BODY_NONE };

    if (a->run.payload_bytes == 0 || attempt_open_payload(a, &payload) != 0) {
        announce_and_launch(a);
    } else {
        bodies_begin_verifying_payload(scope_of(a), &a->run, &payload, on_payload_verified, a);
    }
}

static void on_image(void *arg, int rc, const char *why)
{
    struct attempt *a = arg;

    if (rc == 0) {
        verify_payload(a);
    } else if (rc == -EAGAIN) {
        attempt_not_started(a, RUN_REASON_NONE, why);
    } else {
        const bool may_fit_elsewhere =
            rc == -EFBIG && member_count(a->node) != 0 && a->run.attempt < TOO_LARGE_TRIES;
        a->may_get_image_later = rc == -EBUSY || may_fit_elsewhere;
        attempt_not_started(a, RUN_REASON_IMAGE, why);
    }
}

void attempt_prepare(struct attempt *a)
{
    bool ready;

    attempt_move(a, ATTEMPT_PREPARING);
    a->image = supply_reference_new(a->node, &a->run, a->owner, on_image, a, &ready);
    if (ready) {
        verify_payload(a);
    }
}

void attempt_stop(struct attempt *a)
{
    if (a->invocation != NULL) {
        a->node->executor->hooks->stop(a->invocation);
    } else {
        (void)sandbox_client_stop(a->node->launcher, a->run.id, a->run.attempt);
    }
}

/* ---- for the queue of this node ---- */

void executor_begin(struct node *n, const struct run *run, struct doc *doc, struct str payload)
{
    struct attempt *old = attempt_find(n, run->id);

    /* A remote attempt of this run is left over from its previous owner: abandon it. */
    if (old != NULL) {
        INSIST(!attempt_is_own(old));
        remote_attempt_let_go(old);
    }
    /* The old attempt is not freed while its pool job or sandbox is active. Take it out of the map,
     * to make way for the new one. */
    if (attempt_find(n, run->id) != NULL) {
        (void)map_remove(&n->executor->by_run, ulid_key(&run->id));
    }
    struct attempt *a = attempt_new(n, run, doc_ref(doc), "", ATTEMPT_BACK);
    attempt_set_payload(a, payload);
    attempt_prepare(a);
}

void executor_stop(struct node *n, struct ulid run, uint32_t attempt)
{
    struct attempt *a = attempt_match(n, run, attempt);

    if (a != NULL && attempt_is_own(a) && a->stage < ATTEMPT_LAUNCHING) {
        a->stop = true;
        attempt_not_started(a, RUN_REASON_NONE, "");
    } else if (a != NULL) {
        attempt_stop(a);
    } else {
        (void)sandbox_client_stop(n->launcher, run, attempt);
    }
}

void executor_let_go(struct node *n, struct ulid run)
{
    struct attempt *a = attempt_find(n, run);

    if (a != NULL && attempt_is_own(a) &&
        (a->stage < ATTEMPT_LAUNCHING ||
         (a->stage == ATTEMPT_LAUNCHING && a->invocation != NULL))) {
        attempt_release_reservation(a);
        attempt_free(a);
    }
}
