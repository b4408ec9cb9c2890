/* Starts and stops the runs part, and handles events from members, job documents and the executor.
 */
#include "agent/runs/uv_runs.h"
#include "agent/jobs/job_retry.h"
#include "agent/runs/retention/uv_delete.h"

#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

#include "agent/cluster/uv_roster.h"
#include "agent/runs/accepting/uv_firing.h"
#include "agent/runs/leases/uv_limits.h"
#include "agent/runs/replicas/uv_ownership.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { SETTLE_MS = 15000 }; /* time in which an absent peer may be just starting */

struct job_core *runs_get_queue(const struct node *n)
{
    return get_run_queue(n);
}

void runs_set_trigger_hooks(struct node *n, const struct runs_above *above)
{
    n->runs->above = above;
}

/* ---- recovering the stored runs after a restart ---- */

static void on_yielded_run_deleted(void *arg, int status)
{
    if (status != 0) {
        log_error("cannot remove a run without a payload from the database: %s", err_name(status));
    }
}

/* Deletes this node's record of a never-started run whose payload is missing here, so that a
 * replica node takes the run over. Returns true if it does. A run without replicas stays, and
 * fails. */
static bool yield_run_without_payload(struct node *n, const struct run *run)
{
    char id[ULID_TEXT_CAP];

    if (run->payload_bytes == 0 || run->replica_nodes_len == 0 || run->state != RUN_QUEUED ||
        run->attempt != 1 || run->epoch != 1 ||
        faccessat(n->dirs.spool, ulid_format(run->id, id), F_OK, 0) == 0 || errno != ENOENT ||
        job_bodies_read(n->dirs.rows, (struct job_body_key){ run->id, JOB_BODY_PAYLOAD, 0 },
                        NULL) != -ENOENT) {
        return false;
    }
    log_warn("run %s is left to its replica node, because its payload is missing here", id);
    job_store_forget(n->store, &n->scope, run->id, on_yielded_run_deleted, n);
    return true;
}

static void on_run_page_loaded(void *arg, int status, const struct run *runs, size_t len, bool more)
{
    struct node *n = arg;

    for (size_t i = 0; status == 0 && i < len; i++) {
        struct run run = runs[i];
        struct job_event ev = { .type = JOB_EV_RECOVER, .id = run.id, .run = &run };
        if (yield_run_without_payload(n, &runs[i])) {
            continue;
        }
        if (base_is_self(n, str_of(run.node)) && run.launch_boot == executor_hello(n)->boot_hash) {
            run.launch_boot = 0; /* the launcher knows whether the attempt has begun */
        }
        runs_process_job_event(n, &ev);
        if (run_is_batch(&runs[i])) {
            runs_batch_recover(n, &runs[i]);
        } else {
            runs_recover_remote_attempt(n, &runs[i]);
        }
        runs_track_stored_run(n, &runs[i]);
        BASE_NOTIFY(n, run_recovered, n, &runs[i]);
    }
}

static void on_runs_loaded(void *arg, int status)
{
    struct node *n = arg;

    if (status != 0) {
        log_error("the unfinished runs could not be read: %s", err_name(status));
        n->on_broken(n->arg, "the store could not be read");
    } else {
        runs_confirm_stored_runs(n);
    }
}

/* ---- call-backs of this node's executor ---- */

/* Loads the stored runs once the roster allows it. On a cloned data directory they would be the
 * original node's runs. */
static void load_stored_runs(void *arg)
{
    enum { AGAIN_MS = 100 };
    struct node *n = arg;

    if (roster_may_resume_stored_runs(n)) {
        job_store_load_unfinished(n->store, &n->scope, on_run_page_loaded, on_runs_loaded, n);
    } else {
        scope_timer_start(&n->scope, &n->runs->resume, AGAIN_MS, 0, load_stored_runs, n);
    }
}

static void suspend_queue(struct node *n)
{
    struct job_event ev = { .type = JOB_EV_SUSPEND, .paused = !fitness_may_start_runs(n) };

    runs_process_job_event(n, &ev);
}

static void on_executor_ready(struct node *n)
{
    struct runs_event ev = { .type = RUNS_EV_CAPACITY };

    (void)runs_process_event(n, &ev);
    suspend_queue(n);
    learn_set_cluster(n, runs_core_count_peers(n->runs->core) + 1,
                      runs_core_get_largest_capacity(n->runs->core));
    if (roster_is_drain_persistent(n) && !n->draining) {
        log_info("this node is still drained and starts no runs; to resume, use 'agent "
                 "drain %s --resume'",
                 n->settings.node.name);
        runs_set_draining(n, true);
    }
    load_stored_runs(n);
}

static void on_attempts_adopted(struct node *n)
{
    struct job_event ev = { .type = JOB_EV_RECOVERED };

    runs_process_job_event(n, &ev);
    if (!n->ready) {
        n->ready = true;
        runs_ask_for_lost_placements(n, 0);
        BASE_NOTIFY(n, ready, n);
        runs_limits_tick(n);
        runs_lease_tick(n);
        if (!n->loading) {
            executor_announce_ready(n);
        }
    }
}

static void on_attempt_started(struct node *n, struct ulid run, uint32_t attempt,
                               enum run_start how, int64_t at_us)
{
    struct job_event ev = { .type = JOB_EV_STARTED,
                            .id = run,
                            .attempt = attempt,
                            .start = how,
                            .started_us = at_us,
                            .node = n->settings.node.name };

    runs_process_job_event(n, &ev);
}

static void on_attempt_ended(struct node *n, struct ulid run, uint32_t attempt,
                             const struct job_result *result)
{
    struct job_event ev = { .type = JOB_EV_ENDED,
                            .id = run,
                            .attempt = attempt,
                            .result = result,
                            .node = n->settings.node.name };

    runs_process_job_event(n, &ev);
}

static void on_attempt_returned_to_queue(struct node *n, struct ulid run, uint32_t attempt)
{
    struct job_event ev = { .type = JOB_EV_NO_ROOM,
                            .id = run,
                            .attempt = attempt,
                            .lapsed = runs_has_permit_expired(n, run, attempt) };

    runs_process_job_event(n, &ev);
}

static bool find_queued_run(struct node *n, struct ulid run, struct run *ret)
{
    return job_core_run(get_run_queue(n), run, ret);
}

static bool is_run_owned_or_being_adopted(struct node *n, struct ulid run)
{
    struct run now;

    return job_core_run(get_run_queue(n), run, &now) || runs_is_adopting_run(n, run);
}

/* A successor counts a start for a replica that says `preparing`. */
static void replicate_before_attempt_start(struct node *n, struct scope *scope,
                                           const struct run *run, runs_confirmed_fn *fn, void *arg)
{
    if (job_starts_once(&run->policy)) {
        struct run marked = *run;
        marked.launch_boot = executor_hello(n)->boot_hash;
        runs_record_only_start(n, scope, &marked, fn, arg);
    } else if (run->replica_nodes_len != 0 && runs_is_rate_limit_coordinator(n, run)) {
        runs_await_replicas(n, scope, &run->id, 1, fn, arg);
    } else {
        fn(arg, true);
    }
}

static const struct executor_owner as_owner = {
    .hello = on_executor_ready,
    .adopted = on_attempts_adopted,
    .started = on_attempt_started,
    .ended = on_attempt_ended,
    .returned = on_attempt_returned_to_queue,
    .capacity = runs_on_capacity_freed,
    .removed = runs_delete_next_expired_runs,
    .knows = find_queued_run,
    .has = is_run_owned_or_being_adopted,
    .permits = runs_lease_may_begin_attempt,
    .is_exclusive = runs_is_job_exclusive,
    .announce_start = replicate_before_attempt_start,
    .remote_attempt_taken = runs_lease_prepare_attempt_restart,
    .remote_attempt_began = runs_lease_record_start,
    .remote_attempt_ended = runs_cache_output_for_next_job,
    .link_payload = runs_use_cached_output_as_payload,
    .quota = runs_quota_get_limits,
};

/* ---- draining ---- */

void runs_set_draining(struct node *n, bool draining)
{
    struct job_event ev = { .type = draining ? JOB_EV_DRAIN : JOB_EV_RESUME,
                            .drain_ms = UINT64_MAX,
                            .forward = true };

    if (n->replicas->leave != NULL) {
        return; /* a leaving node cannot resume: only a restart cancels a leave */
    }
    n->draining = draining;
    n->runs->drained = false;
    runs_process_job_event(n, &ev);
}

bool runs_is_node_drained(struct node *n)
{
    return n->draining && n->runs->drained && executor_is_drained(n);
}

void runs_drain_node(struct node *n, uint64_t grace_ms, void (*fn)(void *arg), void *arg)
{
    struct job_event ev = { .type = JOB_EV_DRAIN, .drain_ms = grace_ms };

    n->draining = n->runs->stopping = true;
    n->runs->drained = false; /* runs may have started since an earlier drain finished */
    n->runs->on_drained = fn;
    n->runs->drained_arg = arg;
    executor_drain(n, grace_ms);
    runs_process_job_event(n, &ev);
}

/* ---- start and end ---- */

static int start_runs_subsystem(struct node *n, struct err *e)
{
    enum { DOCS_MAX = 4096 };
    struct runs *r = mem_zalloc(sizeof *r);
    uint64_t k0 = sys_random_u64();
    uint64_t k1 = sys_random_u64();
    const struct runs_core_config core = {
        .jobs = { .max_queued = n->settings.store.max_queued,
                  .max_live = RUNS_MAX,
                  .seed = sys_random_u64(),
                  .k0 = k0,
                  .k1 = k1 },
        .capacity = executor_capacity(n),
        .settle_ms = SETTLE_MS,
        .scale_horizon_ms = n->settings.cluster.scale_horizon_ms,
    };

    n->runs = r;
    r->node = n;
    r->ids.node = n->id32;
    docs_init(&r->docs, DOCS_MAX, k0, k1);
    map_init(&r->remotes.by_run, RUNS_REMOTES_MAX, k0, k1);
    list_init(&r->remotes.list);
    list_init(&r->remotes.end_waits);
    list_init(&r->holds);
    r->report_claims = runs_send_capacity_claims;
    runs_init_placements(n);
    runs_requests_init(n);
    runs_firings_init(n);
    runs_image_waits_init(n, k0, k1);
    int rc = runs_init_replicas(n);
    runs_claims_init(n);
    runs_lease_init(n);
    r->leases->on_event = runs_process_job_event;
    r->leases->has_failed_over = runs_is_member_failover_done;
    r->leases->overlap_news = runs_overlap_handle_verdict;
    r->leases->read_starts = runs_limits_load_start_times;
    runs_init_replaced_attempts(n);
    runs_decisions_init(n);
    runs_retention_init(n);
    runs_deadlocks_init(n);
    runs_batches_init(n);
    rc = rc == 0 ? runs_limits_start(n) : rc;
    if (rc == 0) {
        r->core = runs_core_new(&core);
    }
    if (rc != 0) {
        return err_set(e, rc, "cannot create the queue of runs");
    }
    runs_core_set_run_time_model(r->core, learn_model(n));
    runs_core_set_policy(r->core, (enum route_policy)n->settings.routing.policy);
    executor_set_owner(n, &as_owner);
    rc = runs_watch_pause_rows(n);
    rc = rc == 0 ? runs_deleted_jobs_start(n) : rc;
    rc = rc == 0 ? runs_tombstones_start(n) : rc;
    return rc == 0 ? runs_watch_peer_rows(n) : rc;
}

static void tick_runs_subsystem(struct node *n)
{
    runs_tombstones_tick(n);
    runs_tick_replicas(n);
    runs_check_remote_attempts(n);
    runs_retry_waiting_submits(n);
    runs_retry_due_firings(n);
    runs_publish_node_load(n);
    runs_mark_surplus_runners(n);
    runs_rebalance_claims(n);
    runs_batches_tick(n);
    runs_deleted_jobs_tick(n);
    runs_cancel_replaced_attempts(n);
    runs_limits_tick(n);
    runs_lease_tick(n);
    runs_quota_tick(n);
    runs_image_waits_tick(n);
    runs_deadlocks_tick(n);
    runs_record_volume_homes(n);
    if (n->runs->drained) {
        runs_schedule_capacity_check(n);
    }
}

static void reload_settings(struct node *n)
{
    runs_core_set_policy(n->runs->core, (enum route_policy)n->settings.routing.policy);
    job_core_set_max_queued(get_run_queue(n), n->settings.store.max_queued);
}

static void on_member_changed(struct node *n, const struct member_news *news)
{
    const struct member *m = news->member;
    struct runs_event ev = { .type = RUNS_EV_PEER,
                             .peer = { .name = m->name, .state = runs_find_peer_state(m) } };

    if (news->went && m->state == GOSSIP_LEFT) {
        lease_clear_possibly_running_marks(runs_get_lease_core(n), m->id);
    }
    (void)runs_process_event(n, &ev);
    if (!m->alive && !fitness_may_be_cut_off(n)) {
        runs_remote_on_peer_gone(n, m->name);
    }
    runs_update_replicas_for_member(n, news);
    if (news->came) {
        runs_replay_member_rows(n, str_of(m->name));
        runs_claims_on_member_joined(n);
    }
    if (n->ready) {
        runs_cancel_replaced_attempts(n);
        runs_lease_tick(n);
    }
}

static void on_fitness_changed(struct node *n)
{
    if ((int64_t)n->runs->ids.last_ms > sys_wall_us() / 1000 + FITNESS_SKEW_MS) {
        n->runs->ids.last_ms = 0; /* new ids do not follow those of a wrong clock */
    }
    if (!n->ready) {
        return;
    }
    runs_update_replicas_for_fitness(n);
    suspend_queue(n);
    runs_lease_tick(n);
    runs_retry_due_firings(n);
}

static bool are_runs_reconciled(struct node *n)
{
    return runs_tombstones_are_applied(n) && runs_is_replica_comparison_done(n);
}

static void on_job_changed(struct node *n, const struct job_news *news)
{
    runs_drop_cached_document(n, str_of(news->job->name));
}

static void on_job_deleted(struct node *n, const char *name)
{
    runs_drop_cached_document(n, str_of(name));
}

static void on_run_adopted(struct node *n, const struct run *run)
{
    if (!run_is_ended(run) && runs_is_cancelled_by_deletion(n, run)) {
        runs_schedule_deleted_job_search(n);
    }
}

static void free_runs_subsystem(struct node *n)
{
    struct runs *r = n->runs;

    runs_requests_free(n);
    runs_free_replicas(n);
    runs_limits_free(n);
    runs_lease_free(n);
    runs_decisions_free(n);
    map_release(&r->remotes.by_run);
    docs_release(&r->docs);
    runs_core_free(r->core);
    n->runs = mem_free(r);
}

const struct node_part runs_part = {
    .start = start_runs_subsystem,
    .tick = tick_runs_subsystem,
    .reload = reload_settings,
    .fitness = on_fitness_changed,
    .ready = runs_tombstones_tick,
    .is_compared = are_runs_reconciled,
    .member = on_member_changed,
    .job = on_job_changed,
    .job_gone = on_job_deleted,
    .run_ended = runs_drop_batch_pause,
    .adopted = on_run_adopted,
    .forget = runs_detach_request_callbacks,
    .release = free_runs_subsystem,
};
