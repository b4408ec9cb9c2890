/*
 * uv_outbox - writing and finding the outboxes of this node's runs (struct run_outbox in
 * agent/jobs/run.h). uv_after.c and uv_callbacks*.c work the entries off.
 *
 *   end ─ stored with its entries ─> replicas ─ an entry changes ─ stored ─> replicas
 *   start, or a run is adopted ─> its waiting entries are taken up
 *
 * An entry is marked after its work, so the work happens at least once. Starts of jobs have keys,
 * and call-backs have ids, by which a repetition is recognised.
 */
#ifndef AGENT_TRIGGERS_UV_OUTBOX_H
#define AGENT_TRIGGERS_UV_OUTBOX_H

#include "agent/base/uv_base.h"
#include "agent/jobs/uv_store.h"

/* run: the stored record; NULL: this node does not own the run any more. */
typedef void triggers_outbox_fn(void *arg, const struct run *run);
/* Changes a run's outbox durably, and sends the record to the replicas. A write that fails is
 * repeated until it succeeds or the scope ends, so callers wait for fn before they change the same
 * entry again. fn may be NULL. */
void triggers_outbox_change(struct node *n, struct scope *scope, struct ulid id,
                            enum job_outbox_change how, const struct run_outbox_entry *entries,
                            size_t len, triggers_outbox_fn *fn, void *arg);

/* Calls each() for this node's runs of that level, in the order of job_store_outboxes(), until it
 * returns false; then done(), which may be NULL. A read that fails is repeated. */
typedef bool triggers_outbox_each_fn(struct node *n, const struct run *run);
void triggers_outbox_scan(struct node *n, enum job_outbox_level level,
                          triggers_outbox_each_fn *each, void (*done)(struct node *n));

#endif
