/*
 * sys_window - keeps independent requests in flight, so that a loop over n runs or documents waits
 * for the network about n / CLI_WINDOW_MAX times.
 *
 * Each request has a connection of its own. Further connections are opened only once a response
 * has been slow, since on a fast network their handshakes would cost more than they save.
 */
#ifndef AGENT_CLI_SYS_WINDOW_H
#define AGENT_CLI_SYS_WINDOW_H

#include "agent/cli/sys_cli.h"
#include "common/list.h"

enum { CLI_WINDOW_MAX = 32 };

/* Reads a response by passing `req` to cli_call_as(), cli_stream() or cli_http_call(), and may make
 * further requests afterwards. These functions are called in the order of the requests. */
typedef int cli_window_fn(struct cli_ctx *ctx, const struct cli_request *req, const void *item,
                          struct err *e);

struct cli_window {
    struct cli_ctx *ctx;
    struct list sent; /* the oldest first */
    size_t len;
    bool is_slow;
    int rc; /* the first error of a cli_window_fn */
    struct err error;
};

void cli_window_init(struct cli_window *w, struct cli_ctx *ctx);
/* Sends a request, perhaps after reading the oldest response. `req`, whose body is not streamed,
 * and the item are copied. Returns w->rc; the request is sent even after an error. */
int cli_window_add(struct cli_window *w, const struct cli_request *req, cli_window_fn *fn,
                   const void *item, size_t item_size);
/* Reads all responses, and returns the first error. Every window needs this call at its end, and
 * can be used again after it. e may be NULL. */
int cli_window_finish(struct cli_window *w, struct err *e);

#endif
