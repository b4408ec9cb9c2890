/*
 * Remembers the last runs that this node has refused after a replica node failed to respond. The
 * record may still reach that node, because TCP delivers it when a split ends. That node then asks
 * about the run, and would take it over as from an owner that has lost its disk.
 */
#include "agent/runs/replicas/uv_replication.h"
#include "common/code_probe.h"

void runs_remember_refused_run(struct node *n, const struct run *run)
{
    struct runs_replicas *r = n->replicas;

    if (run->batch_index != 0) { /* such a run is submitted again under the same id */
        return;
    }
    struct run **slot = &r->refused.runs[r->refused.count++ % ARRAY_LEN(r->refused.runs)];
    *slot = *slot != NULL ? *slot : base_alloc(&n->scope, sizeof **slot, NULL);
    **slot = *run;
}

bool runs_delete_refused_replica(struct node *n, const struct peer_about *asked,
                                 uint32_t replica_node)
{
    struct run *const *runs = n->replicas->refused.runs;

    for (size_t i = 0; i < ARRAY_LEN(n->replicas->refused.runs) && runs[i] != NULL; i++) {
        /* With another epoch the run is failing over, and this node has no say. */
        if (ulid_eq(runs[i]->id, asked->id) && runs[i]->epoch == asked->epoch) {
            CODE_PROBE(late_replica_of_refused_run);
            runs_replication_send_deletion(n, runs[i], replica_node);
            return true;
        }
    }
    return false;
}
