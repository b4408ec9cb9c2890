/* uv_node_internal - what the files of node/ share. */
#ifndef AGENT_NODE_UV_NODE_INTERNAL_H
#define AGENT_NODE_UV_NODE_INTERNAL_H

#include "agent/cluster/rows.h"
#include "agent/node/node.h"

extern const struct node_part jobs_part;         /* uv_node_follow.c */
extern const struct node_part status_part;       /* uv_node_status.c, uv_node_publish.c */
extern const struct node_part node_success_part; /* problems/uv_success.c */
extern const struct node_part node_tokens_part;  /* problems/uv_tokens.c */

struct status;

enum { NODE_SUBSCRIBING_MS = 2 }; /* between two calls of triggers_is_subscribing() */

struct jobs {
    /* this node is changing a job's row and updates the store itself, so the table's notification
     * is ignored */
    bool writing;
    bool again_due;
    unsigned listings;  /* pending reads of the store's documents, to compare with the table */
    unsigned conflicts; /* rows that the store gets only after they are renumbered */
    struct scope_timer again; /* retries the update of the store after a failure */
    unsigned applied;         /* rows whose acknowledgement waits for a sensor's subscription */
    struct scope_timer subscribing;
    struct import *import; /* NULL: no import is under way */
    struct list locks;     /* struct job_lock: this node's changes, the oldest first */
    /* struct grant: lock requests that this node coordinates, the oldest first */
    struct list grants;
    size_t grants_len;
    /* struct latest_change of the jobs whose locks this node has granted: by job, and by last use
     */
    struct map latest_by_job;
    struct list latest;
    uint64_t last_ticket;
};

/* -- uv_node_jobs.c -- */
/* Writes the job's row like table_write(). It does not update the store. */
int node_job_write_row(struct node *n, const struct job *job, table_done_fn *done, void *arg,
                       struct err *e);
/* Adds to a parsed document what an apply would: the triggers' ids, and its image_digest. */
void node_job_inherit(struct node *n, struct job *job);

/* -- uv_node_conflict.c -- */
/* Call when the row of `winner` has replaced `old`, which may be NULL. Returns true if the two are
 * rival changes. The row is then written again, and the store must not take this one. */
bool node_job_resolve_conflict(struct node *n, const struct job *winner,
                               const struct table_row_view *old);

/* -- uv_node_lock.c: one change of a job at a time, in the whole cluster -- */

enum {
    /* the node that coordinates a job's lock responds within this time, whether it grants the lock
     * or not */
    NODE_LOCK_POLL_MS = 1000,
    NODE_LOCK_HOLD_MS = 10000, /* a lock that is not released lapses after this time */
};

struct node_locked {
    /* the job's highest revision that a coordinator knows, even if the job is deleted */
    uint32_t last_revision;
    /* a node that granted the lock has a newer row of the job, which has not reached this node in
     * time */
    bool is_behind;
    /* a change of the job that began later than this one has had the lock */
    bool is_overtaken;
};
typedef void node_locked_fn(void *arg, const struct node_locked *locked);
/* Acquires the job's lock, which is held until the scope ends. fn is called once, from the loop,
 * unless the scope ends first. Coordinators that do not respond are skipped, so this never fails.
 */
void node_job_lock(struct node *n, struct scope *scope, const char *job,
                   const struct node_change *how, node_locked_fn *fn, void *arg);

/* -- uv_node_grant.c: the coordinator's side of those locks -- */
void node_grants_init(struct node *n);
void node_grants_release(struct node *n);
void node_asked_for_job_lock(struct node *n, struct query *q, struct str from, struct str body);
/* Releases all locks of a member that has gone. */
void node_grants_forget(struct node *n, uint32_t member);

/* -- uv_node_follow.c -- */
/* These two functions announce an applied or a deleted job to the node's parts and the event feed.
 * Call them once the store has the change. */
void node_job_in_force(struct node *n, const struct job_news *news);
void node_job_deleted(struct node *n, const char *name, uint32_t revision);
/* Call this when the store has refused a change with `status`. It schedules a later update of the
 * store from the table. */
void node_follow_again(struct node *n, int status);

/* -- uv_node_import.c -- */
void node_import_start(struct node *n, void (*done)(void *node));

/* -- problems/uv_ends.c: the last end of each job, in the whole cluster -- */

struct node_end {
    int64_t ended_us;
    int64_t stamp_us;        /* orders the ends: the end's time by the shared table's clock */
    int64_t planned_us;      /* the time of a schedule that the run was for; 0: none */
    char run[ULID_TEXT_CAP]; /* the failed run; "" for a success */
    char how[36];            /* "failed with exit 3" */
    bool is_new;             /* it has just happened, so it supersedes an end in the future */
};
struct node_end node_end_from_run(const struct node *n, const struct run *run, bool is_new);
bool node_end_supersedes(const struct node *n, const struct node_end *end,
                         const struct node_end *other);
/* Writes the job's row if `end` changes what the row says. Returns whether it tried to write. */
bool node_end_publish(struct node *n, const char *job, const struct node_end *end);
/* Returns the job whose end a TABLE_FIRED row holds, or "" for any other row. */
struct str node_end_parse_key(struct str key);
void node_ends_report(struct node *n, const struct problem_sink *sink);
/* Reports the failures since that time which a success has followed. */
void node_ends_report_former(struct node *n, int64_t since_us, const struct problem_sink *sink);

/* -- problems/uv_success.c -- */
void node_success_metrics(const struct node *n, struct buf *out);

/* -- problems/uv_acknowledge.c -- */
bool node_is_problem_acknowledged(const struct node *n, const struct problem *p);

/* -- problems/uv_tokens.c -- */
void node_report_tokens(struct node *n, const struct problem_sink *sink);

/* -- uv_node_status.c -- */
unsigned node_warnings(const struct node *n); /* enum row_warning bits */

/* -- uv_node_publish.c: the rows that this node publishes about its runs -- */
struct status *node_published_new(struct node *n);
void node_published_tick(struct node *n); /* publishes the rows if they may have changed */
/* Returns when one of this node's warnings began, or 0 if it is too new to be known. */
int64_t node_published_since_us(const struct node *n, enum row_warning bit);
/* The runs that wait here, as last published. The queue itself has only a part of each batch. */
uint64_t node_published_get_queued(const struct node *n);
void node_published_set_store(struct row_published *t, const struct job_store_stats *stats);
void node_published_set_images(struct row_published *t, struct node *n);

/* -- problems/uv_risks.c -- */

/* Writes the refused schedules and the missing replicas into the open JSON object "cluster" of GET
 * /v1/status. `wanted` selects a tenant's jobs, in the form that run_filter_has_job() takes. */
void node_risks_json(struct node *n, struct str wanted, struct json_w *w);
/* Reports the runs and images that have too few replicas. */
void node_risks_report(struct node *n, const struct problem_sink *sink);
/* Appends the metrics for missing nodes, missing replicas and refused schedules. Call it before
 * n->metrics are written, because it also sets the gauge agent_members there. */
void node_risks_metrics(struct node *n, struct buf *out);

#endif
