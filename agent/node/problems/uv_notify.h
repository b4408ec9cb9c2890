/* uv_notify - the cluster's default receiver, a chat that hears when a problem of the list
 * appears and when it ends. Its address is the secret TRIGGER_DEFAULT_SECRET. */
#ifndef AGENT_NODE_PROBLEMS_UV_NOTIFY_H
#define AGENT_NODE_PROBLEMS_UV_NOTIFY_H

#include "agent/base/problem.h"
#include "agent/base/uv_base.h"

extern const struct node_part node_notify_part;

/* Both respond as cluster_secret_put() does. */
void node_notify_set(struct node *n, struct str url, answer_text_fn *fn, void *arg);
void node_notify_delete(struct node *n, answer_text_fn *fn, void *arg);
/* Responds with {"set", "sender", "sent_at", "detail"}. */
void node_notify_show(struct node *n, answer_text_fn *fn, void *arg);
/* Reports a default receiver that has not accepted the last message. */
void node_notify_report(struct node *n, const struct problem_sink *sink);
/* Responds to the sending node with this node's own problems. */
void node_asked_for_problems(struct node *n, struct query *q, struct str from, struct str body);

#endif
