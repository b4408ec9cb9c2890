/* uv_pools_internal - what the files of runs/pools/ share. */
#ifndef AGENT_RUNS_POOLS_UV_POOLS_INTERNAL_H
#define AGENT_RUNS_POOLS_UV_POOLS_INTERNAL_H

#include "agent/cluster/rows.h"
#include "agent/routing/replace.h"
#include "agent/runs/pools/orders.h"
#include "agent/runs/pools/uv_pools.h"
#include "agent/runs/uv_runs_internal.h"
#include "common/rendezvous.h"
#include "common/sys/sys.h"

#define RUNS_POOL_LABEL "pool"

enum { RUNS_POOL_NAME_CAP = STR_NAME_MAX + 1, RUNS_POOL_ROW_BYTES = 16 * 1024 };
enum { RUNS_POOL_EXCESS_MAX = 64 }; /* further runners follow when these have left */

/* A pool's rows, of the type TABLE_ROSTER. A pool exists while it has a maximum or a machine. */
enum runs_pool_row {
    RUNS_POOL_MAXIMUM,
    RUNS_POOL_MACHINE, /* a capability row without the node's name */
    RUNS_POOL_ORDERS,
    RUNS_POOL_DECISION,
    RUNS_POOL_ROWS
};

/* The part of the coordinator's last decision that every node needs. */
struct runs_pool_decision {
    unsigned machines, wanted;
    bool has_runners;
    /* The wall-clock time since which the pool has lacked machines that are not ordered, or 0. */
    uint64_t unserved_ms;
    size_t surplus_len;
    uint32_t surplus[RUNS_POOL_MACHINES_MAX]; /* hashes of the runners' names, ascending */
    size_t excess_len;
    uint32_t excess[RUNS_POOL_EXCESS_MAX]; /* the same for runners beyond the maximum, unsorted */
    /* The same for replaced runners. They are in `excess` too, which keeps runs away from them. */
    size_t replaced_len;
    uint32_t replaced[RUNS_POOL_EXCESS_MAX];
};

struct runs_pool {
    char name[RUNS_POOL_NAME_CAP];
    unsigned maximum;
    struct row_capability *machine; /* NULL: the pool was never seen */
    struct runs_orders orders;
    struct runs_pool_decision decision;
};

struct runs_round; /* uv_round.c */

struct runs_pools {
    size_t len;
    struct runs_pool *v[ROUTE_SCALE_POOLS_MAX]; /* sorted by name */
    bool has_left_out;                          /* the table has more pools than `v` */
    bool has_news;            /* a machine may have come or gone since the last census */
    uint64_t watch_until_ms;  /* decisions go on until then, even if no pool needs them */
    bool is_largest_outdated; /* a saved capability row has changed */
    uint64_t largest_bytes;   /* memory of the largest machine in a saved capability row */
    /* Only at the coordinator. */
    char ignored_node[RUN_NODE_CAP]; /* a node whose pool cannot be kept; "": none */
    struct runs_round *round;        /* NULL: no decision is under way */
    bool has_met_machines; /* a census since the start was as large as the stored decisions */
    uint64_t decided_ms;
    struct route_replacer replacer;
    struct list requests; /* struct runs_pool_request that wait for the next round */
};

static inline uint64_t runs_pools_get_wall_ms(void)
{
    return (uint64_t)sys_wall_us() / 1000;
}

static inline uint32_t runs_pools_hash_name(const char *node)
{
    return (uint32_t)rendezvous_key(str_of(node));
}

/* -- uv_pool_rows.c: the pools in the shared table -- */

int runs_pools_load_rows(struct node *n);
void runs_pools_free_rows(struct node *n);
void runs_pools_update_largest_machine(struct node *n);
/* The result is valid until the pool's rows are removed. NULL: there is no such pool. */
const struct runs_pool *runs_pools_find(const struct node *n, struct str name);
/* Does the pool get no orders now, because an order is late or was not delivered? */
bool runs_pools_is_late(const struct node *n, const struct runs_pool *pool);
/* These write a row, if it changes. With a query they respond to it with its text when the row is
 * durable, or with the error. */
void runs_pools_write_row(struct node *n, enum runs_pool_row row, const char *pool,
                          const struct buf *value, struct query *q);
void runs_pools_write_orders(struct node *n, const char *pool, const struct runs_orders *orders,
                             struct query *q);
void runs_pools_write_decision(struct node *n, const char *pool, struct runs_pool_decision *d);
void runs_pools_remove_rows(struct node *n, const char *pool, struct query *q);
/* Describes a saved capability row to placement. The result points into the arguments. */
struct route_candidate runs_describe_saved_machine(const char *name,
                                                   const struct row_capability *saved);
/* Is the requirement (routing.h) about this fact? */
bool runs_is_requirement_about(struct str require, const char *fact);
/* Do the run's requirements on the label `pool` and on the node's name allow the pool? */
bool runs_pools_is_allowed(const struct runs_pool *pool, const struct route_request *request);
/* Could a machine of the pool take the run? Of a pool that was never seen, only the requirements on
 * its label are known. */
bool runs_pools_could_take(const struct runs_pool *pool, const struct route_request *request);

/* -- uv_census.c: the live machines -- */

struct runs_machine {
    char name[RUN_NODE_CAP];
    char pool[RUNS_POOL_NAME_CAP]; /* "": none */
    uint32_t id;                   /* as in struct runs_orders; 0: not known yet */
    bool is_runner;
    enum fitness fitness;
    bool takes_runs; /* or will when it has caught up */
};
struct runs_census {
    size_t len;
    struct runs_machine v[]; /* sorted by pool and name */
};
/* Lists the live machines, remembers one of each pool, and settles the orders that they have
 * filled. The caller frees the result. Only for the coordinator. */
struct runs_census *runs_take_census(struct node *n);
/* Notes that the machine of this name has started an attempt, and so was delivered. */
void runs_note_working_machine(struct node *n, const struct runs_census *census, struct str name);

/* -- uv_work.c: an owner's report -- */

/* Describes a live machine to placement, without its load. The result lasts for one event. */
struct route_candidate runs_describe_live_machine(struct node *n, struct str name, struct str pool);
/* Appends the request of POST /v1/peer/work, for the pools and the machines that take runs. */
void runs_write_work_request(const struct node *n, const struct runs_census *census,
                             struct buf *out);

/* -- uv_round.c: one decision of the coordinator -- */

/* Runs that are alike, at one owner. */
struct runs_work {
    char job[RUN_JOB_CAP];         /* "": one-offs */
    struct route_scale_work scale; /* without the name of the job */
};

struct runs_pool_outcome {
    char name[RUNS_POOL_NAME_CAP];
    unsigned machines; /* including those that drain */
    struct route_scale_verdict verdict;
    bool is_kept; /* the number is an earlier one, because an owner has not reported */
};

struct runs_scaling {
    size_t pools_len;
    struct runs_pool_outcome pools[ROUTE_SCALE_POOLS_MAX];
    const struct runs_work *work;
    const bool *fits_nowhere; /* for each work */
    size_t work_len;
    uint64_t left_out;  /* waiting runs of further kinds, which are not counted */
    struct str partial; /* the nodes whose runs are not counted, separated by commas */
};

/* A query that only the coordinator serves. */
struct runs_pool_request {
    struct list link;
    struct scope_hook unlink;
    struct query *query;
    /* One of these is set: `respond` is called after a decision, and `change` needs none. */
    void (*respond)(struct runs_pool_request *r, struct runs_scaling *scaling);
    void (*change)(struct runs_pool_request *r);
    char pool[RUNS_POOL_NAME_CAP];
    uint64_t order;
    uint64_t until_ms; /* so long the request waits for this node to become the coordinator */
    struct scope_timer timer;
};
/* Serves a struct runs_pool_request, lets it wait, or refuses it. */
void runs_serve_pool_request(void *request);
bool runs_is_pool_coordinator(const struct node *n);
/* Starts a decision, unless one is under way. */
void runs_start_round(struct node *n);

/* -- uv_pool_view.c -- */

/* Writes the response of GET /v1/pools. */
void runs_write_pools_json(const struct node *n, const struct runs_scaling *scaling,
                           struct buf *out);
/* Returns how many machines may be ordered for the pool now. */
unsigned runs_count_machines_to_order(const struct node *n, const struct runs_pool *pool,
                                      const struct runs_pool_outcome *outcome);
/* Writes "why" into an open object. */
void runs_write_pool_reason(const struct node *n, const struct runs_scaling *scaling,
                            const struct runs_pool_outcome *of, struct json_w *w);

#endif
