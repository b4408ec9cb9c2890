/*
 * uv_iron - IronWorker's API, /2, as a translation into this node's own (README.md).
 *
 * It serves the requests that agent/api hands over and those that tasks make on the sockets in
 * their sandboxes, and it fires the schedules that were made through it. All calls are for the
 * loop's thread.
 */
#ifndef AGENT_IRON_UV_IRON_H
#define AGENT_IRON_UV_IRON_H

#include "agent/api/api.h"

struct iron;

/* Before the loop runs. -ENOMEM, -ENOBUFS. */
int iron_start(struct node *n, struct api *api, struct iron **ret, struct err *e);
/* Owns the request from then on. caller: NULL at the node's own port. */
void iron_handle(struct iron *x, struct http_req *req, const struct api_run_caller *caller);
/* The end has three steps. Before api_close(): no more firings. */
void iron_stop(struct iron *x);
/* When the API has gone; on_closed fires from the loop. */
void iron_close(struct iron *x, void (*on_closed)(void *arg), void *arg);
/* When the node has gone, whose table tells it of rows until then. Returns NULL. */
struct iron *iron_free(struct iron *x);

#endif
