/* uv_list - the list of problems as this node knows it. It is computed from memory when
 * somebody asks: no request is sent, and the disk is not read. */
#ifndef AGENT_NODE_PROBLEMS_UV_LIST_H
#define AGENT_NODE_PROBLEMS_UV_LIST_H

#include "agent/base/problem.h"
#include "agent/base/uv_base.h"

/* Each value includes the ones before it. */
enum node_problems_reach {
    NODE_PROBLEMS_OWN,     /* what other nodes can learn only by asking this node */
    NODE_PROBLEMS_CLUSTER, /* what gossip and the shared table say of members and jobs */
    NODE_PROBLEMS_ALL,     /* the warnings that other members publish about themselves */
};

/* Calls fn for each problem that this node knows, before it returns. fn must not change the node.
 */
void node_problems_each(struct node *n, problem_fn *fn, void *arg);
void node_problems_each_own(struct node *n, problem_fn *fn, void *arg); /* NODE_PROBLEMS_OWN */
/* Appends {"at", "problems": […]}. With a tenant's prefix it has only that tenant's jobs and
 * tokens. Call it only directly from the loop. */
void node_problems_write(struct node *n, enum node_problems_reach reach, const char *prefix,
                         struct buf *out);
void node_problems_write_metric(struct node *n, struct buf *out);

/* Acknowledges the job's problems of that code which happened until that time, and responds with
 * {}. The code must pass problem_can_be_acknowledged(). */
void node_acknowledge_problem(struct node *n, struct str job, enum problem_code code,
                              int64_t until_us, answer_text_fn *fn, void *arg);
/* Records that a request came with this token, which may have expired. */
void node_note_token_use(struct node *n, const struct token *t);

#endif
