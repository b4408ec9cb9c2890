/* uv_node_internal - the parts that are the node's own. */
#ifndef AGENT_NODE_UV_NODE_INTERNAL_H
#define AGENT_NODE_UV_NODE_INTERNAL_H

#include "agent/cluster/rows.h"
#include "agent/node/node.h"

extern const struct node_part jobs_part;         /* uv_node_jobs.c */
extern const struct node_part status_part;       /* uv_node_status.c, uv_node_told.c */
extern const struct node_part node_success_part; /* uv_node_success.c */

struct status;

/* -- uv_node_success.c -- */
void node_success_metrics(const struct node *n, struct buf *out);

/* -- uv_node_status.c -- */
unsigned node_warnings(const struct node *n); /* enum row_warning bits */

/* -- uv_node_told.c: what this node tells of its runs -- */
struct status *node_told_new(struct node *n);
void node_told_look(struct node *n); /* has it changed? */
void node_told_set_store(struct row_told *t, const struct job_store_stats *stats);
void node_told_set_images(struct row_told *t, struct node *n);

/* -- uv_node_risks.c -- */

/* Into a Status' object "cluster". wanted: a tenant's jobs, as run_filter_has_job() takes them. */
void node_risks_json(struct node *n, struct str wanted, struct json_w *w);
/* Call it before n->metrics are written: it sets agent_members there. */
void node_risks_metrics(struct node *n, struct buf *out);

#endif
