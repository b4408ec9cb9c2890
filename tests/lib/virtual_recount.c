/* After each event of a node, the cores that have stepped recount their state. */
#include "agent/executor/capacity_internal.h"
#include "agent/jobs/queue/job_core_internal.h"
#include "agent/lease/lease_internal.h"
#include "agent/runs/leases/uv_limits.h"
#include "agent/table/table_internal.h"
#include "tests/lib/recount_pace.h"
#include "tests/lib/virtual_cluster.h"

static void check_finding(const struct virtual_host *h, const char *finding)
{
    if (finding != NULL) {
        virtual_check(false, "%s has miscounted: %s", h->name, finding);
    }
}

void virtual_recount(struct virtual_host *h)
{
    if (h == NULL || h->node == NULL || h->node->closing) {
        return;
    }
    const struct job_core *queue = get_run_queue(h->node);
    const struct lease *lease = h->node->runs->leases->core;
    const struct table *table = table_core(h->node->table);

    check_finding(h, capacity_recount(executor_capacity(h->node)));
    if (recount_is_due(&h->recounted.queue, queue->steps, queue->entries.len,
                       RECOUNT_ITEMS_PER_STEP)) {
        check_finding(h, job_core_recount(queue));
    }
    if (recount_is_due(&h->recounted.lease, lease->steps, lease->tickets.len + lease->permits.len,
                       RECOUNT_ITEMS_PER_STEP)) {
        check_finding(h, lease_recount(lease));
    }
    if (recount_is_due(&h->recounted.table, table->steps, table->index_len,
                       RECOUNT_ITEMS_PER_STEP)) {
        check_finding(h, table_recount(table));
    }
    if (recount_is_due(&h->recounted.hashes, table->steps, table->bytes,
                       RECOUNT_HASHED_BYTES_PER_STEP)) {
        check_finding(h, table_recount_hashes(table));
    }
}
