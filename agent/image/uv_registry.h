/*
 * uv_registry - the registry that every node serves: OCI distribution-spec 1.1 under /v2, on the
 * HTTP server and the image store.
 *
 * Uploads stream to disk while they are hashed in the thread pool; what waits in memory is bounded
 * per upload. Nothing appears under its digest before the digest was verified.
 */
#ifndef AGENT_IMAGE_UV_REGISTRY_H
#define AGENT_IMAGE_UV_REGISTRY_H

#include "agent/image/image_store.h"
#include "common/err.h"
#include "common/loop/http_server.h"

struct loop;
struct scope;
struct image_registry;
struct image_puller;

/* Keeps its upload sessions, and ends with the store: close the HTTP server before. -ENOMEM. */
int image_registry_new(struct loop *l, struct image_store *store, struct image_registry **ret,
                       struct err *e);
/* From now on a manifest that is asked for and not here is pulled first, when it has an upstream;
 * then it is served. NULL: no more. */
void image_registry_proxy(struct image_registry *r, struct image_puller *puller);
typedef void image_tags_confirmed_fn(void *arg, const char *missing);
/* Whoever keeps tags for more than this store. All are called on the loop. */
struct image_tag_hooks {
    /* Before a push: is there room for ref's tag, and for `count` like it? -EDQUOT and e if not. */
    int (*check)(void *arg, const struct image_ref *ref, size_t count, struct err *e);
    void (*pushed)(void *arg, const struct image_ref *ref); /* ref has tag and digest */
    /* A tag, or a digest's tags, are to go. Returns how many it knew. */
    size_t (*deleted)(void *arg, const struct image_ref *ref);
    /* After those two: done comes from the loop when the changes are in force, unless the scope
     * ends first. missing: the names of nodes that may lack them, or "". */
    void (*confirm)(void *arg, struct scope *scope, image_tags_confirmed_fn *done, void *done_arg);
};
/* hooks must outlive the registry. */
void image_registry_hook(struct image_registry *r, const struct image_tag_hooks *hooks, void *arg);
/* Answers a request whose path is /v2 or begins with /v2/. Who may ask was decided before. Takes
 * the request over: it is answered in every case. sees_all: the client may have any blob that is
 * here; else it sends what the repositories that it names do not have. */
void image_registry_handle(struct image_registry *r, struct http_req *req, bool sees_all);
/* An answer in the registry's error format, for callers that refuse a /v2 request themselves (401:
 * "UNAUTHORIZED", 429: "TOOMANYREQUESTS"); add headers before. */
void image_registry_error(struct http_req *req, int status, const char *code, const char *message);

#endif
