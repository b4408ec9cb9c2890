/*
 * Remembers the last runs that this node has refused after a replica node failed to respond. The
 * record may still reach that node, because TCP delivers it when a split ends. That node asks this
 * one before it takes the run over (uv_inquiry.c), and deletes its replica of a refused run.
 */
#include "agent/runs/replicas/uv_replication.h"

void runs_remember_refused_run(struct node *n, const struct run *run)
{
    struct runs_replicas *r = n->replicas;

    if (run->batch_index == 0) { /* a batch's run is submitted again under the same id */
        r->refused.ids[r->refused.count++ % ARRAY_LEN(r->refused.ids)] = run->id;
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
