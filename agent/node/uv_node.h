/* uv_node - starts and stops a node. The functions that serve the API are in node.h. */
#ifndef AGENT_NODE_UV_NODE_H
#define AGENT_NODE_UV_NODE_H

#include "agent/node/node.h"

struct tls_context; /* common/loop/tls.h */

struct node_options {
    struct loop *loop;
    const struct settings *settings; /* copied */
    int launcher_fd;                 /* ownership passes to the node */
    /* This node's certificate and the trusted authorities, for requests to other nodes. It must
     * outlive the node. NULL: plain HTTP. */
    struct tls_context *tls;
    /* Called when the runs from before the restart are recovered and new runs are accepted. */
    void (*on_ready)(void *arg);
    /* Called when the launcher is gone or the node cannot continue. The process should exit:
     * running attempts continue, and the next agent process adopts them. */
    void (*on_broken)(void *arg, const char *why);
    /* Called once, when this runner has had no work for cluster.leave_when_idle, or is replaced and
     * has no work left. The caller makes the node leave before it returns, so that no offer is
     * accepted in between. */
    void (*on_idle)(void *arg, bool is_replaced);
    void *arg;
};

/* Opens the store and the images, probes the hardware, and connects to the launcher. Blocks for
 * some milliseconds. */
int node_start(const struct node_options *opt, struct node **ret, struct err *e);
/* Closes all parts at once; running attempts continue. on_closed is called last, after the node has
 * been freed. */
void node_close(struct node *n, void (*on_closed)(void *arg), void *arg);
/* Applies those settings that can change while the node runs. */
void node_reload(struct node *n, const struct settings *next);

#endif
