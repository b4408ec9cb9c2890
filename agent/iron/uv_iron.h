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

/* Starts the /2 API and the firing of its schedules. Call it before the loop runs. Returns 0 or
 * -ENOBUFS. */
int iron_start(struct node *n, struct api *api, struct iron **ret, struct err *e);
/* Handles a request, and takes ownership of it. caller is the task whose socket received the
 * request, or NULL for the node's own port. */
void iron_handle(struct iron *x, struct http_req *req, const struct api_run_caller *caller);
/* Shutdown has three steps. Step 1, before api_close(): stops firing schedules. */
void iron_stop(struct iron *x);
/* Shutdown step 2, after the API has closed: ends the remaining requests. on_closed is called from
 * the loop. */
void iron_close(struct iron *x, void (*on_closed)(void *arg), void *arg);
/* Shutdown step 3: frees x and returns NULL. Call it after the node has been freed, because the
 * node's table calls into x until then. */
struct iron *iron_free(struct iron *x);

#endif
