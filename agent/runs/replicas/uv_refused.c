/*
 * Remembers the last runs that this node has refused after a replica node failed to respond. The
 * record may still reach that node, because TCP delivers it when a split ends. That node asks this
 * one before it takes the run over (uv_inquiry.c), and deletes its replica of a refused run.
 * That matters only if the sender's next try gets another id, as it does without a key.
 */
#include "agent/runs/replicas/uv_replication.h"

void runs_remember_refused_run(const struct runs_replication *c)
{
    struct runs_replicas *r = c->node->replicas;
    /* Release 0.6.0 gives the key of a run that it cannot find to a new id. */
    const bool keeps_id =
        c->batch_index != 0 || (c->has_key && cluster_supports_protocol(c->node, PROTOCOL_0_7));

    if (!keeps_id) {
        r->refused.ids[r->refused.count++ % ARRAY_LEN(r->refused.ids)] = c->id;
    }
}

bool runs_was_run_refused(const struct node *n, struct ulid id)
{
    const struct runs_replicas *r = n->replicas;

    for (size_t i = 0; i < ARRAY_LEN(r->refused.ids) && i < r->refused.count; i++) {
        if (ulid_eq(r->refused.ids[i], id)) {
            return true;
        }
    }
    return false;
}
