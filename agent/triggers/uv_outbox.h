/*
 * uv_outbox - writes the outboxes of this node's runs (struct run_outbox in
 * agent/jobs/run.h). An outbox lists the call-backs and the following jobs that a run's end
 * triggers. uv_after.c and uv_callbacks*.c process the entries.
 *
 *   a run ends ─ stored with its entries ─> replicas ─ an entry changes ─ stored ─> replicas
 *   the node starts, or adopts a run ─> the waiting entries are processed
 *
 * An entry is marked as finished after its work, so the work happens at least once. Duplicates are
 * recognised by the idempotency key of a job's start, and by the id of a call-back.
 */
#ifndef AGENT_TRIGGERS_UV_OUTBOX_H
#define AGENT_TRIGGERS_UV_OUTBOX_H

#include "agent/base/uv_base.h"
#include "agent/jobs/uv_store.h"

/* Called when the change of an outbox is durable. run is the stored record, or NULL if this node no
 * longer owns the run. */
typedef void triggers_outbox_fn(void *arg, const struct run *run);
/* Changes a run's outbox durably, and sends the record to the replicas. A write that fails is
 * repeated until it succeeds or the scope ends, so callers wait for fn before they change the same
 * entry again. fn may be NULL. */
void triggers_update_outbox(struct node *n, struct scope *scope, struct ulid id,
                            enum job_outbox_change how, const struct run_outbox_entry *entries,
                            size_t len, triggers_outbox_fn *fn, void *arg);

#endif
