/*
 * uv_ask - asks the other nodes one question. For each node the caller gets its answer, or learns
 * that the node is silent or missing.
 *
 * Silence is not "no": a silent or missing node may have what the caller is looking for. Conclude
 * that no node has it only if cluster_have_all_answered().
 */
#ifndef AGENT_CLUSTER_UV_ASK_H
#define AGENT_CLUSTER_UV_ASK_H

#include "agent/cluster/uv_cluster.h"

enum cluster_reply_kind {
    CLUSTER_ANSWERED,
    CLUSTER_SILENT,  /* the member is alive, but has given no usable answer in time */
    CLUSTER_MISSING, /* the node belongs to the cluster, but is down, cut off or hidden */
};

struct cluster_reply {
    enum cluster_reply_kind kind;
    uint32_t id;
    const char *name;
    struct str text; /* ANSWERED: the answer */
    int status;      /* SILENT: the HTTP status if the member has refused the request; else 0 */
    bool counts;     /* MISSING: the node's replicas have not been replaced yet (uv_roster.h) */
    /* ANSWERED: on_reply() may write another request here, such as for the next page. The member is
     * then asked again, and only its last reply is tallied. */
    struct buf *follow_up;
};

struct cluster_tally {
    size_t answered, silent;
    size_t missing; /* only the nodes that count */
};

static inline bool cluster_have_all_answered(const struct cluster_tally *t)
{
    return t->silent == 0 && t->missing == 0;
}

struct cluster_question {
    const char *target; /* the path for POST */
    uint64_t deadline_ms;
    uint32_t only; /* the id of the only node to ask; 0: all other nodes */
    /* Writes the request for one member. Returns false to leave that member out. */
    bool (*write_request)(void *arg, const struct member *m, struct buf *body);
    /* Is called once for each node, and for each follow-up; may be NULL. Returning false for an
     * answer that cannot be used counts the member as silent. */
    bool (*on_reply)(void *arg, const struct cluster_reply *reply);
    void (*on_done)(void *arg, const struct cluster_tally *tally); /* may be NULL */
    /* Returns true for a missing node that is to be asked all the same; may be NULL. */
    bool (*asks_missing_node)(void *arg, uint32_t id);
    /* For a request with its own method, headers and limits, instead of `target`, `deadline_ms`
     * and write_request(). Returns the unsent call, or NULL to leave that member out. Such requests
     * are all sent at once, have no follow-ups, and their failure puts no member under suspicion.
     */
    struct http_call *(*create_call)(void *arg, const struct member *m,
                                     const struct http_call_events *events);
    /* Runners keep no data, so they are left out unless this is set, or `only` names one. A runner
     * that is down is never reported as missing. */
    bool asks_runners;
};

/* Copies *q. All its functions are called from the loop, unless the scope ends first. */
void cluster_ask_nodes(struct node *n, struct scope *scope, const struct cluster_question *q,
                       void *arg);

#endif
