/* uv_notices - what the default receiver has been sent, as TABLE_NOTICE rows. A notice is the
 * state of one problem, under the key "CODE/SUBJECT/PART". */
#ifndef AGENT_NODE_PROBLEMS_UV_NOTICES_H
#define AGENT_NODE_PROBLEMS_UV_NOTICES_H

#include "agent/base/uv_base.h"

struct node_notices;

/* Reads all notices into memory that belongs to the scope. */
struct node_notices *node_notices_read(struct node *n, struct scope *scope);
/* Adds a list of problems, as node_problems_write() makes it. `source` is the node whose own
 * problems these are, or "" for what every node knows. A problem keeps its first source. A list
 * with "partial": true is incomplete. */
void node_notices_add_list(struct node_notices *all, const char *source, struct str list);
/* Opens and ends problems according to the added lists. */
void node_notices_update(struct node_notices *all, int64_t now_s);
/* Is there an unsent change of a problem of a node or of the cluster? */
bool node_notices_have_cluster_news(const struct node_notices *all);
/* Appends one message with all unsent changes, or nothing if there are none. */
void node_notices_describe(const struct node_notices *all, struct buf *out);
void node_notices_mark_sent(struct node_notices *all);
/* Marks the open problems as unsent, for a new receiver. */
void node_notices_mark_unsent(struct node_notices *all);
void node_notices_delete(struct node_notices *all);
/* Writes a TABLE_NOTICE row, and logs a failure. */
void node_notices_write_row(struct node *n, const char *key, const struct buf *value);

#endif
