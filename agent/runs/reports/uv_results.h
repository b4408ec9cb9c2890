/*
 * uv_results - finds out what a run, or each run of a batch, has left, and which members to ask
 * for it. The run may be another node's.
 */
#ifndef AGENT_RUNS_REPORTS_UV_RESULTS_H
#define AGENT_RUNS_REPORTS_UV_RESULTS_H

#include "agent/cluster/uv_cluster.h"

/* A walk over the members that may have something of a run: the nodes that its record names, and
 * then all others, because a failover may have replaced those. Embedded in its user. */
struct runs_holders {
    uint32_t named[RUN_REPLICA_NODES_MAX + 3];
    size_t named_len, next;
    uint32_t last_other;
    unsigned missing; /* named nodes so far that are away, but may return */
    uint32_t awaited; /* that node, if there is exactly one; else 0 */
};
/* `first` is a node to ask before all others, or 0. */
void runs_init_result_node_iterator(struct runs_holders *h, const struct run *run, uint32_t first);
/* Returns the next live member, or NULL. */
const struct member *runs_get_next_result_node(const struct node *n, struct runs_holders *h);

/* What one ended attempt has left. */
struct runs_result {
    uint64_t output_bytes, files_bytes;
    uint32_t node;    /* a member that has its record; 0: this node */
    uint16_t attempt; /* 0: the run hands nothing on */
    uint8_t state;    /* enum run_state */
};
/* e->code is 0, -ENODATA (records are gone for good), -EAGAIN (they may still come, from the node
 * `awaited` if that is not 0), or an error of the store. */
typedef void runs_results_fn(void *arg, const struct err *e, uint32_t awaited);
/* Fills the zeroed array v with an entry for each run of an ended batch. A batch that succeeded
 * hands on only its runs that succeeded. `batch` and v must live as long as the scope. */
void runs_list_results(struct node *n, struct scope *scope, const struct run *batch,
                       struct runs_result *v, runs_results_fn *fn, void *arg);

struct runs_batch_search {
    struct ulid batch;
    uint32_t len;       /* of the batch */
    uint32_t from;      /* the first index to look for; below len */
    uint32_t known_len; /* the batch is known to have created so many runs */
    /* Is called for each record that a member has, so a run may be reported several times. */
    void (*on_found)(void *arg, uint32_t index, enum run_state state);
    /* may_have_missed: so many nodes were silent or missing that they could have all of a run's
     * records. */
    void (*on_done)(void *arg, bool may_have_missed);
    void *arg;
};
/* Asks the live members for their records of an unfinished batch's runs. Copies *asked. */
void runs_search_members_for_batch_runs(struct node *n, struct scope *scope,
                                        const struct runs_batch_search *asked);

/* Serves POST /v1/peer/results. {"after": ID, "count": N} asks for the N ids
 * that follow ID. The response is {"runs": [[index, attempt, state, output bytes, files bytes]]}.
 */
void runs_serve_results(struct node *n, struct query *q, struct str from, struct str body);

#endif
