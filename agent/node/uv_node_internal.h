/* uv_node_internal - the parts that are the node's own. */
#ifndef AGENT_NODE_UV_NODE_INTERNAL_H
#define AGENT_NODE_UV_NODE_INTERNAL_H

#include "agent/cluster/rows.h"
#include "agent/node/node.h"

extern const struct node_part jobs_part;         /* uv_node_follow.c */
extern const struct node_part status_part;       /* uv_node_status.c, uv_node_publish.c */
extern const struct node_part node_success_part; /* uv_node_success.c */

struct status;

struct jobs {
    bool writing; /* this node is changing a job's row, and tells the store itself */
    bool again_due;
    struct scope_timer again; /* after the store has failed */
    struct import *import;    /* NULL: none is under way */
    struct list locks;        /* struct job_lock: this node's changes, the oldest first */
    struct list grants;       /* struct grant: what this node coordinates, the oldest first */
    size_t grants_len;
    uint64_t last_ticket;
};

/* -- uv_node_jobs.c -- */
/* As table_write(). The store is not told. */
int node_job_write_row(struct node *n, const struct job *job, table_done_fn *done, void *arg,
                       struct err *e);

/* -- uv_node_lock.c: one change of a job at a time, in the whole cluster -- */

enum {
    NODE_LOCK_POLL_MS = 1000,  /* a coordinator answers within this time, granting or not */
    NODE_LOCK_HOLD_MS = 10000, /* a lock that is not released lapses after this time */
};

struct node_locked {
    uint32_t last_revision; /* the highest that a coordinator knows, also of a deleted job */
    bool is_behind;         /* a coordinator has a newer row, which has not come here in time */
};
typedef void node_locked_fn(void *arg, const struct node_locked *locked);
/* fn comes once, from the loop, unless the scope ends first. The lock is held until the scope ends.
 * Coordinators that do not answer are passed over, so it never fails. */
void node_job_lock(struct node *n, struct scope *scope, const char *job, node_locked_fn *fn,
                   void *arg);

/* -- uv_node_grant.c: the coordinator's side of those locks -- */
void node_asked_for_job_lock(struct node *n, struct query *q, struct str from, struct str body);
/* That member has gone: its locks are free. */
void node_grants_forget(struct node *n, uint32_t member);

/* -- uv_node_follow.c -- */
/* Tell the parts and the feed, when the store has the change. */
void node_job_in_force(struct node *n, const struct job *job, bool here, bool changed);
void node_job_deleted(struct node *n, const char *name, uint32_t revision);
/* The store has refused a change with this status: it is brought up to date later. */
void node_follow_again(struct node *n, int status);

/* -- uv_node_import.c -- */
void node_import_start(struct node *n, void (*done)(void *node));

/* -- uv_node_success.c -- */
void node_success_metrics(const struct node *n, struct buf *out);

/* -- uv_node_status.c -- */
unsigned node_warnings(const struct node *n); /* enum row_warning bits */

/* -- uv_node_publish.c: what this node tells of its runs -- */
struct status *node_published_new(struct node *n);
void node_published_tick(struct node *n); /* has it changed? */
void node_published_set_store(struct row_published *t, const struct job_store_stats *stats);
void node_published_set_images(struct row_published *t, struct node *n);

/* -- uv_node_risks.c -- */

/* Into a Status' object "cluster". wanted: a tenant's jobs, as run_filter_has_job() takes them. */
void node_risks_json(struct node *n, struct str wanted, struct json_w *w);
/* Call it before n->metrics are written: it sets agent_members there. */
void node_risks_metrics(struct node *n, struct buf *out);

#endif
