/*
 * uv_pools - pools of machines: what the cluster remembers of them, how many machines each wants,
 * and the orders for further machines. pools/README.md has the design.
 *
 * Every node knows the pools from the shared table. One full member, the pools' coordinator,
 * decides and writes the orders.
 */
#ifndef AGENT_RUNS_POOLS_UV_POOLS_H
#define AGENT_RUNS_POOLS_UV_POOLS_H

#include "agent/base/problem.h"
#include "agent/base/uv_base.h"

extern const struct node_part runs_pools_part;

enum { RUNS_POOL_MACHINES_MAX = 1000 }; /* the highest maximum */
/* The key of a maximum's row of the type TABLE_ROSTER is this prefix and the pool's name. */
#define RUNS_POOL_KEY_MAXIMUM "pool-maximum:"

/* Is that node, which may be this node, a runner beyond what its pool needs? */
bool runs_is_surplus_runner(const struct node *n, const char *name);
/* Is that node a runner that gets no runs, because it is beyond its pool's maximum or replaced? */
bool runs_is_excess_runner(const struct node *n, const char *name);
/* Has a machine of a better pool taken over from that runner (routing/replace.h)? */
bool runs_is_replaced_runner(const struct node *n, const char *name);
bool runs_has_any_pool(const struct node *n);
bool runs_has_pool(const struct node *n, const char *name);
/* Returns the name of the pools' coordinator, or NULL if that is this node or nobody. */
const char *runs_find_pool_coordinator(const struct node *n);

/* The requests of the API, which only the coordinator serves. openapi.json has the responses. */
void runs_list_pools(struct node *n, answer_text_fn *fn, void *arg);
void runs_remove_pool(struct node *n, const char *pool, answer_text_fn *fn, void *arg);
/* Decides anew, and stores an order for the machines that the pool lacks, if it lacks any. */
void runs_order_machines(struct node *n, const char *pool, answer_text_fn *fn, void *arg);
/* Records that the program for that order has failed. The order still counts. */
void runs_fail_order(struct node *n, const char *pool, uint64_t order, answer_text_fn *fn,
                     void *arg);
void runs_clear_orders(struct node *n, const char *pool, answer_text_fn *fn, void *arg);

/* Reads {"maximum": N}, which is both the API's document and the row. -EINVAL. */
int runs_parse_pool_maximum(struct str document, unsigned *ret, struct err *e);
/* Any node serves this request. */
void runs_set_pool_maximum(struct node *n, const char *pool, struct str document,
                           answer_text_fn *fn, void *arg);

/* Serves POST /v1/peer/work: describes this node's waiting and active runs to the coordinator. */
void runs_serve_work_report(struct node *n, struct query *q, struct str from, struct str body);

void runs_write_pool_metrics(const struct node *n, struct buf *out);
void runs_report_pool_problems(struct node *n, const struct problem_sink *sink);
/* Only the coordinator knows this problem. */
void runs_report_ignored_pool(struct node *n, const struct problem_sink *sink);

#endif
