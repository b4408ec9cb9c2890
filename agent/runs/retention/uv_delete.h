/*
 * uv_delete - a user deletes an ended run, or a batch with its runs.
 *
 *   uv_delete.c      checks that nothing needs the run, and writes its tombstone
 *   uv_tombstones.c  on every node: deletes what a tombstone covers; expires tombstones
 *
 * A tombstone is the row JOB/ID of the shared table. Replication of the record would not be enough:
 * it reaches neither former owners nor executors, and a restart forgets what was still to be sent.
 */
#ifndef AGENT_RUNS_RETENTION_UV_DELETE_H
#define AGENT_RUNS_RETENTION_UV_DELETE_H

#include "agent/base/uv_base.h"

enum { RUNS_TOMBSTONE_KEY_CAP = RUN_JOB_CAP + ULID_TEXT_CAP };

/* Deletes a run of which this node has a record or a replica. fn is called when this node's store
 * has dropped the run, and the live members have confirmed the tombstone or are late. */
void runs_delete(struct node *n, const struct caller *caller, struct ulid id, answer_text_fn *fn,
                 void *arg);

int runs_tombstones_start(struct node *n);
void runs_tombstones_tick(struct node *n);
/* Deletes from this node what the row with this key covers, and then answers q, if there is one. */
void runs_tombstones_apply(struct node *n, struct str key, struct query *q);
bool runs_tombstones_are_applied(const struct node *n);

#endif
