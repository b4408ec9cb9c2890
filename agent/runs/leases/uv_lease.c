/* Drives the lease core (agent/lease), which grants attempts their permits to start under
 * cluster-wide limits. This file feeds the core the members, the queue's requests for permits and
 * the attempts on this machine. It sends the core's reports to the nodes that coordinate the jobs
 * (POST /v1/peer/lease), and passes their verdicts to the queue. */
#include <errno.h>

#include "agent/cluster/uv_roster.h"
#include "agent/jobs/job_retry.h"
#include "agent/runs/leases/uv_limits.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    ANSWER_MS = 3000,
    STOP_MS = 1000,   /* a stopping process waits this long for its last reports to be delivered */
    RECENT_MS = 5000, /* a start that is more recent than this counts as happening now */
};

static void send_due_reports(void *arg);

struct lease *runs_get_lease_core(struct node *n)
{
    struct runs_leases *x = n->runs->leases;

    lease_tick(x->core, loop_now_ms(n->loop));
    scope_defer_post(&n->scope, &x->soon, send_due_reports, x);
    return x->core;
}

struct lease *runs_refresh_lease_clock(struct node *n)
{
    loop_update_time(n->loop);
    return runs_get_lease_core(n);
}

/* ---- the queue and the executor ---- */

unsigned runs_lease_describe_usage(const struct node *n, const struct run *run,
                                   struct lease_job *job, struct lease_use *ret)
{
    const struct job_amount a = job_amount_of(run);

    *ret = (struct lease_use){ .id = { run->id, run->attempt },
                               .job = job,
                               .key = run->profile,
                               .amount = { a.runs, a.memory_bytes, a.disk_bytes },
                               .schedule = runs_find_schedule_with_overlap_rule(n, run) };
    return runs_get_job_limits(n, run->job, run, job);
}

void runs_lease_record_start(struct node *n, const struct run *run)
{
    /* started_us is by the executor's clock, so a start on another node counts from now. */
    const bool is_here = base_is_self(n, str_of(run->node));
    const int64_t ago_ms =
        is_here && run->started_us != 0 ? (sys_wall_us() - run->started_us) / 1000 : 0;
    struct lease_job job;
    struct lease_use use;

    if (runs_lease_describe_usage(n, run, &job, &use) != 0) {
        (is_here ? lease_record_executor_start : lease_record_attempt_start)(
            runs_refresh_lease_clock(n), &use, ago_ms >= RECENT_MS ? (uint64_t)ago_ms : 0);
    }
}

void runs_lease_prepare_attempt_restart(struct node *n, const struct run *run)
{
    struct lease_job job;
    struct lease_use use;

    if (runs_lease_describe_usage(n, run, &job, &use) != 0) {
        lease_move_start_to_own_ticket(runs_get_lease_core(n), use.id);
    }
}

void runs_lease_hold_permit(struct node *n, const struct run *run, bool started)
{
    struct lease_job job;
    struct lease_use use;

    (void)runs_lease_describe_usage(n, run, &job, &use);
    lease_hold_permit_for_active_attempt(runs_get_lease_core(n), &use);
    if (started) {
        runs_lease_record_start(n, run);
    }
}

void runs_lease_mark_possibly_running(struct node *n, const struct run *run, const char *where,
                                      uint64_t silent_ms)
{
    struct lease_job job;
    struct lease_use use;

    if (runs_lease_describe_usage(n, run, &job, &use) != 0 && job.exclusive) {
        lease_mark_possibly_running(runs_get_lease_core(n), &use,
                                    cluster_hash_node_name(str_of(where)), silent_ms);
    }
}

static void record_past_attempt_start(struct node *n, const struct lease_use *use, int64_t at_us)
{
    const int64_t ago_ms = (sys_wall_us() - at_us) / 1000;

    lease_record_attempt_start(runs_refresh_lease_clock(n), use, ago_ms > 0 ? (uint64_t)ago_ms : 0);
}

void runs_count_adopted_run_in_rate_limits(struct node *n, const struct run *replica, bool is_lost)
{
    struct lease_job job;
    struct lease_use use;

    if (run_is_batch(replica) || runs_lease_describe_usage(n, replica, &job, &use) == 0) {
        return;
    }
    if (is_lost && replica->state == RUN_PREPARING) {
        record_past_attempt_start(n, &use, sys_wall_us());
    } else if (is_lost && replica->state == RUN_RUNNING) {
        record_past_attempt_start(n, &use, replica->started_us);
    }
    /* A replica has no record of earlier attempts. The previous attempt started before the current
     * one was queued, so count its start at that time. */
    if (--use.id.attempt != 0) {
        record_past_attempt_start(n, &use, replica->queued_us);
    }
}

/* Returns the lease core with its clock updated. Unlike runs_get_lease_core() it schedules no
 * report, so the caller may only read. */
static const struct lease *get_lease_state_for_reading(struct node *n)
{
    lease_tick(n->runs->leases->core, loop_now_ms(n->loop));
    return n->runs->leases->core;
}

bool runs_has_permit_expired(struct node *n, struct ulid run, uint32_t attempt)
{
    return lease_has_permit_expired(get_lease_state_for_reading(n),
                                    (struct lease_id){ run, attempt });
}

bool runs_is_held_by_split(const struct node *n, const struct run *run)
{
    struct lease_job job;

    return fitness_is_in_second_half(n) &&
           (job_starts_once(&run->policy) || runs_get_job_limits(n, run->job, run, &job) != 0);
}

bool runs_lease_may_begin_attempt(struct node *n, const struct run *run, uint64_t taken_ms)
{
    struct lease_job job;

    if (runs_is_held_by_split(n, run)) {
        return false;
    }
    return taken_ms >= lease_get_stall_end_ms(get_lease_state_for_reading(n)) ||
           runs_get_job_limits(n, run->job, run, &job) == 0;
}

bool runs_is_job_exclusive(const struct node *n, const struct run *run)
{
    struct lease_job job;

    return runs_get_job_limits(n, run->job, run, &job) != 0 && job.exclusive;
}

bool runs_is_rate_limit_coordinator(const struct node *n, const struct run *run)
{
    struct lease_job job;

    (void)runs_get_job_limits(n, run->job, run, &job);
    return (job.limits[LEASE_PER_JOB].starts | job.limits[LEASE_PER_KEY].starts) != 0 &&
           lease_get_coordinator(n->runs->leases->core, &job) == n->id32;
}

void runs_lease_apply_permit_effect(struct node *n, const struct job_effect *fx)
{
    struct lease_job job;
    struct lease_use use;

    switch (fx->permit) {
    case JOB_PERMIT_ASK:
        if ((runs_lease_describe_usage(n, fx->run, &job, &use) & JOB_LIMITED_BY_QUOTA) != 0) {
            n->runs->leases->observe = true; /* the memory of attempts here may have grown */
        }
        lease_request_permit(runs_get_lease_core(n), &use, fx->rank, fx->yields ? LEASE_YIELDS : 0);
        return;
    case JOB_PERMIT_HOLD:
    case JOB_PERMIT_STARTED:
        runs_lease_hold_permit(n, fx->run, fx->permit == JOB_PERMIT_STARTED);
        return;
    case JOB_PERMIT_RETURN:
        n->runs->leases->observe = true;
        lease_release_permit(runs_get_lease_core(n), (struct lease_id){ fx->id, fx->attempt },
                             false);
        return;
    case JOB_PERMIT_ENDED:
        lease_release_permit(runs_get_lease_core(n), (struct lease_id){ fx->id, fx->attempt },
                             true);
        return;
    }
}

static void record_local_attempts(struct runs_leases *x)
{
    struct executor_attempt here;
    const void *pos = NULL;
    struct lease_job job;
    struct lease_use use;

    while (executor_each_attempt(x->node, &pos, &here)) {
        /* Skip attempts without limits. If the job has only rates, also skip attempts that have
         * started. */
        if (runs_lease_describe_usage(x->node, here.run, &job, &use) == 0 ||
            (here.running && !job.exclusive)) {
            continue;
        }
        use.amount.memory_bytes += here.grown_bytes;
        lease_record_local_attempt(x->core, &use, here.running);
        /* Mark it as started long ago: the attempt may have started before its job had limits. */
        if (here.running) {
            lease_record_attempt_start(x->core, &use, LEASE_LONG_AGO_MS);
        }
    }
    lease_end_local_attempt_list(x->core);
    x->observe = false;
}

static void dispatch_permit_verdicts(struct runs_leases *x)
{
    static const enum run_waits waits[LEASE_VERDICTS] = {
        [LEASE_PENDING] = RUN_WAITS_COORDINATOR,
        [LEASE_GRANTED] = RUN_WAITS_NOTHING,
        [LEASE_UNCONFIRMED] = RUN_WAITS_COORDINATOR,
        [LEASE_EARLIER_ATTEMPT] = RUN_WAITS_LEASE,
        [LEASE_KEY_CONCURRENCY] = RUN_WAITS_KEY_CONCURRENCY,
        [LEASE_KEY_RATE] = RUN_WAITS_KEY_RATE,
        [LEASE_CONCURRENCY] = RUN_WAITS_CONCURRENCY,
        [LEASE_RATE] = RUN_WAITS_RATE,
        [LEASE_QUOTA] = RUN_WAITS_QUOTA,
        [LEASE_REPLACED] = RUN_WAITS_COORDINATOR,
        [LEASE_EARLIER_COORDINATOR] = RUN_WAITS_LEASE,
        [LEASE_OVERLAP] = RUN_WAITS_OVERLAP,
    };
    enum lease_verdict verdict;
    struct lease_id id;

    while (lease_pop_changed_verdict(x->core, &id, &verdict)) {
        struct job_event ev = {
            .type = JOB_EV_PERMIT, .id = id.run, .attempt = id.attempt, .waits_for = waits[verdict]
        };
        if (id.attempt == 0) {
            x->overlap_news(x->node, id, verdict);
        } else if (id.attempt != LEASE_PIPELINE_ATTEMPT) { /* waiting steps ask for that verdict */
            x->on_event(x->node, &ev);
        }
    }
}

/* ---- messages ---- */

struct call {
    struct node *node;
    uint32_t to;
};

static void on_report_response(void *arg, const struct peer_call_end *end)
{
    const struct call *c = arg;

    lease_handle_report_response(runs_get_lease_core(c->node), c->to,
                                 end->rc == 0 ? end->text : STR(""));
    dispatch_permit_verdicts(c->node->runs->leases);
    (void)scope_end(scope_of(arg));
}

static void send_report(struct runs_leases *x, uint32_t to, const struct buf *report)
{
    AUTO_BUF struct buf answer = BUF_INIT(LEASE_MESSAGE_MAX);
    struct node *n = x->node;
    const struct member *m = member_find_live_by_id(n, to);

    if (m != NULL) {
        struct call *c = scope_open(&n->scope, sizeof *c, NULL);
        *c = (struct call){ n, to };
        peer_post(n, scope_of(c), m->name, "/v1/peer/lease", report, ANSWER_MS, on_report_response,
                  c);
        return;
    }
    const bool ok =
        to == n->id32 && lease_receive_report(x->core, to, buf_str(report), &answer) == 0;
    lease_handle_report_response(x->core, to, ok ? buf_str(&answer) : STR(""));
}

void runs_serve_permit_report(struct node *n, struct query *q, struct str from, struct str body)
{
    const int rc = lease_receive_report(runs_refresh_lease_clock(n), cluster_hash_node_name(from),
                                        body, &q->text);

    if (rc != 0) {
        query_refuse(q, rc == -EINVAL ? ANSWER_BAD_JSON : ANSWER_INTERNAL,
                     "another node's report of its use of limits cannot be applied: %s",
                     err_name(rc));
    } else {
        query_text(q);
    }
}

/* May the lease core begin its work? Only when this node knows all members, and the core has a
 * record (ticket) of every attempt that this node has started. */
static bool is_lease_core_ready(struct node *n)
{
    const uint64_t age_ms = loop_now_ms(n->loop) - n->started_ms;
    /* The limits may be outdated. But all coordinators wait for this node's report. */
    const bool is_catching_up =
        fitness_get_own_state(n) == FITNESS_CATCHING_UP &&
        (fitness_has_process_stalled(n) ||
         loop_now_ms(n->loop) - fitness_get_state_start_ms(n) < FITNESS_FAILOVER_MS);

    if (fitness_is_in_second_half(n)) {
        return false; /* without this node's reports, its half grants nothing */
    }
    if (fitness_is_node_isolated(n)) {
        return false; /* the members would refuse every report */
    }
    return n->ready && !n->loading && n->runs->leases->knows_members &&
           n->runs->leases->has_loaded_turns && runs_limits_are_settled(n) && !is_catching_up &&
           (age_ms >= n->settings.cluster.lease_ms || !executor_has_strays(n));
}

static void send_due_reports(void *arg)
{
    struct runs_leases *x = arg;
    struct node *n = x->node;
    AUTO_BUF struct buf report = BUF_INIT(LEASE_MESSAGE_MAX);
    const uint64_t now = loop_now_ms(n->loop);
    uint32_t to;

    lease_tick(x->core, now);
    lease_set_ready_to_report(x->core, is_lease_core_ready(n));
    for (bool is_fresh = false;; buf_reset(&report)) {
        if (!is_fresh && (x->observe || lease_needs_local_attempt_list(x->core))) {
            record_local_attempts(x);
            is_fresh = true;
        }
        if (!lease_write_next_report(x->core, &to, &report)) {
            break;
        }
        send_report(x, to, &report);
    }
    dispatch_permit_verdicts(x);
    const uint64_t at = lease_get_deadline_ms(x->core);
    if (at == UINT64_MAX) {
        scope_timer_stop(&x->timer);
    } else {
        scope_timer_start(&n->scope, &x->timer, at > now ? at - now : 0, 0, send_due_reports, x);
    }
}

bool runs_lease_may_process_exit(struct node *n)
{
    struct runs_leases *x = n->runs->leases;
    const uint64_t now = loop_now_ms(n->loop);

    if (x->stop_ms == 0) {
        x->stop_ms = now;
        record_local_attempts(x);
        (void)runs_get_lease_core(n);
    }
    return lease_are_reports_delivered(x->core) || list_empty(member_list(n)) ||
           now >= x->stop_ms + STOP_MS;
}

/* ---- members ---- */

static bool has_started_earlier(const struct node *n, const struct member *m)
{
    const int64_t started_ms = (int64_t)(m->boot >> 20); /* see gossip_meta.boot */

    return sys_wall_us() / 1000 - started_ms > (int64_t)(loop_now_ms(n->loop) - n->started_ms);
}

static struct lease_member make_lease_member(struct node *n, const struct member *m)
{
    const bool is_silent = m->is_cut_off || (!m->alive && !m->hidden);

    if (m->is_runner) {
        return (struct lease_member){
            .id = m->id,
            .present = member_takes_requests(m),
            .said_goodbye = m->state == GOSSIP_LEFT,
            .is_awaited = m->state != GOSSIP_LEFT && roster_get_node_name(n, m->id) != NULL &&
                          has_started_earlier(n, m),
            .is_runner = true,
        };
    }
    return (struct lease_member){
        .id = m->id,
        .present = is_silent ? !n->runs->leases->has_failed_over(n, m) : !m->hidden,
        .is_silent = is_silent,
        .draining = !member_can_take_work(n, m),
        .said_goodbye = m->state == GOSSIP_LEFT || m->level < PROTOCOL_OLDEST ||
                        roster_get_node_state(n, m->id) == ROSTER_REMOVED,
        .is_awaited = fitness_awaits_node(n, m->id),
    };
}

/* Reports the starts of members that have left from now on. The runs' records have these starts
 * too, but by another machine's clock, and without earlier attempts. */
static void adopt_starts_of_departed_members(struct runs_leases *x)
{
    struct lease_left_start start;
    struct lease_job job;

    for (const void *pos = NULL; lease_iterate_departed_member_starts(x->core, &pos, &start);) {
        const struct lease_use use = { .id = start.id, .job = &job, .key = start.key };
        if (runs_get_job_limits(x->node, start.job, NULL, &job) != 0) {
            lease_overwrite_start_time(x->core, &use, start.ago_ms);
        }
    }
}

static void update_lease_members(struct runs_leases *x)
{
    struct node *n = x->node;
    struct lease_member v[MEMBER_IDS_MAX];
    struct roster_absent absent;
    size_t len = 0;

    v[len++] =
        (struct lease_member){ .id = n->id32,
                               .present = true,
                               .draining =
                                   base_is_runner(n) ? n->draining : !member_can_take_work(n, NULL),
                               .is_runner = base_is_runner(n) };
    LIST_EACH (pos, member_list(n)) {
        v[len++] = make_lease_member(n, LIST_ITEM(pos, struct member, link));
    }
    for (size_t pos = 0; len < ARRAY_LEN(v) && roster_next_absent_node(n, &pos, &absent);) {
        if (member_find(n, str_of(absent.name)) == NULL) {
            const bool is_unmet = !fitness_is_member_search_over(n);
            const uint32_t id = cluster_hash_node_name(str_of(absent.name));
            v[len++] = (struct lease_member){ .id = id,
                                              .present = is_unmet && absent.counts,
                                              .said_goodbye = is_unmet || !absent.is_missing,
                                              .is_awaited = fitness_awaits_node(n, id) };
        }
    }
    uint32_t runner;
    for (size_t pos = 0;
         len < ARRAY_LEN(v) && (runner = roster_get_next_silent_runner(n, &pos)) != 0;) {
        if (member_get_name(n, runner) == NULL) {
            v[len++] = (struct lease_member){ .id = runner, .is_awaited = true, .is_runner = true };
        }
    }
    const int lost = lease_set_members(runs_get_lease_core(n), v, len);
    uint64_t goodbyes = 0;
    for (size_t i = 0; i < len; i++) {
        goodbyes += v[i].said_goodbye ? v[i].id : 0;
    }
    if (goodbyes != x->goodbyes) {
        x->goodbyes = goodbyes;
        adopt_starts_of_departed_members(x);
    }
    if (lost != 0) {
        x->read_starts(n);
    }
    x->knows_members = true;
}

/* The members count a node that is cut off as silent, and reuse its permits after the lease. */
static void stop_attempts_needing_permits(struct node *n)
{
    struct executor_attempt here;

    for (const void *pos = NULL; executor_each_attempt(n, &pos, &here);) {
        if (here.running && runs_is_job_exclusive(n, here.run)) {
            executor_stop(n, here.run->id, here.run->attempt);
        }
    }
}

void runs_lease_tick(struct node *n)
{
    struct runs_leases *x = n->runs->leases;
    const uint64_t dropped = lease_pop_dropped_start_count(x->core);

    if (dropped != 0) {
        telemetry_count(n->metrics, TELEMETRY_DROPPED_TOTAL, TELEMETRY_LABELS("rate_starts"),
                        dropped);
    }
    if (dropped != 0 && base_may_warn(n)) {
        log_warn(
            "rate limits can be exceeded: this node has reached its limit of %d remembered starts",
            LEASE_STARTS_MAX);
    }
    if (fitness_is_node_isolated(n)) {
        stop_attempts_needing_permits(n);
    }
    lease_configure(x->core, n->settings.cluster.lease_ms, n->settings.store.replicas);
    update_lease_members(x);
    x->observe = true;
}

/* ---- start and end ---- */

void runs_lease_init(struct node *n)
{
    struct runs_leases *x = mem_zalloc(sizeof *x);
    const struct lease_config cfg = { .self = n->id32,
                                      .lease_ms = n->settings.cluster.lease_ms,
                                      .boot = sys_random_u64(),
                                      .k0 = sys_random_u64(),
                                      .k1 = sys_random_u64() };

    n->runs->leases = x;
    x->node = n;
    list_init(&x->firings);
    x->core = lease_new(&cfg);
}

void runs_lease_free(struct node *n)
{
    lease_free(n->runs->leases->core);
    n->runs->leases = mem_free(n->runs->leases);
}
