/* The node as a whole: starts, ticks and closes its parts, and dispatches requests of other nodes.
 */
#include "agent/node/uv_node.h"

#include "agent/cluster/uv_keyring.h"
#include "agent/node/problems/uv_notify.h"
#include "agent/node/uv_node_internal.h"
#include "agent/otlp/uv_otlp.h"
#include "agent/runs/pools/uv_pools.h"
#include "agent/runs/reports/uv_results.h"
#include "agent/triggers/uv_pipelines.h"
#include "common/insist.h"
#include "common/mem.h"

enum { TICK_MS = 250 };

/* The node's parts (subsystems), in the order in which they start. A part may call the earlier
 * parts directly, and notifies the later parts through the hooks of their struct node_part. */
static const struct node_part *const parts[] = {
    &base_part,         &cluster_part,
    &roster_part,       &cluster_keyring_part,
    &fitness_part,      &supply_part,
    &executor_part,     &executor_workers_part,
    &runs_part,         &history_part,
    &runs_pools_part,   &triggers_part,
    &pipelines_part,    &triggers_last_part,
    &callbacks_part,    &otlp_part,
    &jobs_part,         &status_part,
    &node_success_part, &node_tokens_part,
    &node_notify_part,  NULL,
};

struct whole {
    struct node node;
    struct scope_timer tick;
    void (*on_idle)(void *arg, bool is_replaced); /* NULL once it was called */
    size_t closing; /* the number of parts that are still to be closed */
    void (*on_closed)(void *arg);
    void *closed_arg;
};

/* A replaced runner gets no further runs, so it waits only for offers that are on their way. */
static uint64_t choose_idle_limit_ms(const struct node *n)
{
    enum { REPLACED_IDLE_MS = 2000 };
    const uint64_t limit_ms = n->settings.cluster.leave_when_idle_ms;

    if (limit_ms != UINT64_MAX && limit_ms > REPLACED_IDLE_MS &&
        runs_is_replaced_runner(n, n->settings.node.name)) {
        return REPLACED_IDLE_MS;
    }
    return limit_ms;
}

/* ---- start ---- */

static void on_look(void *arg)
{
    struct node *n = arg;
    struct whole *w = CONTAINER_OF(n, struct whole, node);

    if (!n->ready) {
        return;
    }
    BASE_NOTIFY(n, tick, n);
    if (w->on_idle != NULL && executor_is_idle_too_long(n, choose_idle_limit_ms(n))) {
        w->on_idle(n->arg, runs_is_replaced_runner(n, n->settings.node.name));
        w->on_idle = NULL;
    }
}

static void owner_closed(struct loop_owner *o);

int node_start(const struct node_options *opt, struct node **ret, struct err *e)
{
    struct whole *w = mem_zalloc(sizeof *w);
    struct node *n = &w->node;
    int rc = 0;

    n->loop = opt->loop;
    n->settings = *opt->settings;
    n->tls = opt->tls;
    n->launcher_fd = opt->launcher_fd;
    n->on_ready = opt->on_ready;
    n->on_broken = opt->on_broken;
    w->on_idle = opt->on_idle;
    n->arg = opt->arg;
    n->parts = parts;
    n->started_ms = loop_now_ms(opt->loop);
    n->id32 = cluster_hash_node_name(str_of(n->settings.node.name));
    n->warnings = (struct log_limit){ .period_ms = 60000, .burst = 5 };
    list_init(&n->queries);
    loop_owner_init(&n->owner, opt->loop, owner_closed);
    scope_init(&n->scope, &n->owner);
    for (size_t i = 0; rc == 0 && parts[i] != NULL; i++) {
        rc = parts[i]->start != NULL ? parts[i]->start(n, e) : 0;
    }
    if (rc == 0) { /* no cleanup on failure, because the process then exits */
        scope_timer_start(&n->scope, &w->tick, TICK_MS, TICK_MS, on_look, n);
        *ret = n;
    }
    return rc;
}

void node_reload(struct node *n, const struct settings *next)
{
    n->settings = *next;
    BASE_NOTIFY(n, reload, n);
}

/* ---- end ---- */

static void owner_closed(struct loop_owner *o)
{
    struct whole *w = CONTAINER_OF(o, struct whole, node.owner);
    void (*fn)(void *arg) = w->on_closed;
    void *arg = w->closed_arg;

    for (size_t i = ARRAY_LEN(parts) - 1; i-- > 0;) {
        if (parts[i]->release != NULL) {
            parts[i]->release(&w->node);
        }
    }
    mem_free(w);
    fn(arg);
}

/* Closes the parts in reverse order. Each part calls back when it has nothing pending. */
static void close_next(struct node *n)
{
    struct whole *w = CONTAINER_OF(n, struct whole, node);

    while (w->closing > 0) {
        const struct node_part *p = parts[--w->closing];
        if (p->close != NULL) {
            p->close(n, close_next);
            return;
        }
    }
    (void)scope_end(&n->scope);
    loop_owner_close(&n->owner);
}

void node_close(struct node *n, void (*on_closed)(void *arg), void *arg)
{
    struct whole *w = CONTAINER_OF(n, struct whole, node);

    REQUIRE(!n->closing);
    n->closing = true;
    w->on_closed = on_closed;
    w->closed_arg = arg;
    w->closing = ARRAY_LEN(parts) - 1;
    scope_stop(&n->scope);
    close_next(n);
}

/* ---- requests of other nodes ---- */

static const struct {
    void (*fn)(struct node *n, struct query *q, struct str from, struct str body);
    /* true: the request is served even before the node is ready, because nodes that start together
     * need these responses from each other to become ready */
    bool early;
} asks[] = {
    [NODE_ASK_OFFER] = { executor_offered, false },
    [NODE_ASK_CANCEL] = { executor_cancelled, false },
    [NODE_ASK_CHECK] = { executor_checked, false },
    [NODE_ASK_PROBE] = { runs_serve_load_probe, false },
    [NODE_ASK_STARTED] = { runs_serve_start_report, false },
    [NODE_ASK_END] = { runs_serve_end_report, false },
    [NODE_ASK_REPLICATE] = { runs_serve_replication_request, true },
    [NODE_ASK_LINK] = { runs_serve_file_link_request, false },
    [NODE_ASK_COPIES] = { runs_serve_run_states, true },
    [NODE_ASK_WHERE] = { runs_serve_run_location, true },
    [NODE_ASK_RESULTS] = { runs_serve_results, false },
    [NODE_ASK_ADOPT] = { runs_serve_adoption_request, false },
    [NODE_ASK_LACKING] = { runs_serve_missing_replica_count, false },
    [NODE_ASK_JOB_LOCK] = { node_asked_for_job_lock, true },
    [NODE_ASK_RECHECK] = { runs_serve_replica_recheck, true },
    [NODE_ASK_EVICTED] = { runs_serve_evictions, false },
    [NODE_ASK_CLAIM] = { runs_serve_key_claim, true },
    [NODE_ASK_LEASE] = { runs_serve_permit_report, false },
    [NODE_ASK_PROBLEMS] = { node_asked_for_problems, false },
    [NODE_ASK_WORK] = { runs_serve_work_report, false },
    [NODE_ASK_HOLD] = { runs_serve_hold, false },
    [NODE_ASK_STEPS] = { pipelines_serve_steps, false },
    [NODE_ASK_PIPELINE] = { pipelines_serve_command, false },
    [NODE_ASK_ROOM] = { runs_serve_capacity_claim, false },
};

void node_peer_asks(struct node *n, enum node_ask ask, struct str from, struct str body,
                    answer_text_fn *fn, void *arg)
{
    struct query *q = query_new(n, fn, arg);

    REQUIRE((size_t)ask < ARRAY_LEN(asks));
    if (!n->ready && !asks[ask].early) {
        query_refuse(q, ANSWER_STARTING, "this node is starting");
    } else if (base_is_self(n, from)) {
        query_refuse(q, ANSWER_CONFLICT, "two nodes have the name '%.*s'", STR_ARG(from));
    } else {
        asks[ask].fn(n, q, from, body);
    }
}
