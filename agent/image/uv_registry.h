/*
 * uv_registry - the registry that every node serves: OCI distribution-spec 1.1 under /v2, built on
 * the HTTP server and the image store.
 *
 * Uploads stream to disk while they are hashed in the thread pool; each upload buffers a bounded
 * amount in memory. Nothing appears under its digest before the digest was verified.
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

/* Creates the registry, which owns the upload sessions and is freed when the store closes. Close
 * the HTTP server before that. */
struct image_registry *image_registry_new(struct loop *l, struct image_store *store);
/* Enables pull-through: a requested manifest that is not in the store is pulled from its upstream,
 * if it has one, and then served. A NULL puller disables this. */
void image_registry_proxy(struct image_registry *r, struct image_puller *puller);
typedef void image_tags_confirmed_fn(void *arg, const char *missing);
/* Hooks for the code that shares tags with other nodes. All are called on the loop thread. */
struct image_tag_hooks {
    /* Checks that `count` tags, of which ref has one, may be pushed. Returns -EDQUOT and sets e if
     * there is no capacity for them. */
    int (*check)(void *arg, const struct image_ref *ref, size_t count, struct err *e);
    /* ref has tag and digest; `bytes` is the image's size, or 0 for an index. */
    void (*pushed)(void *arg, const struct image_ref *ref, uint64_t bytes);
    /* Reports that a tag, or all tags of a digest, are deleted. Returns how many of those tags the
     * hook's owner knew. */
    size_t (*deleted)(void *arg, const struct image_ref *ref);
    /* Waits until the changes reported to pushed() or deleted() are in effect. Then calls done from
     * the loop, unless the scope ends first. done's argument `missing` names the nodes that may
     * lack the changes, or is "". */
    void (*confirm)(void *arg, struct scope *scope, image_tags_confirmed_fn *done, void *done_arg);
};
/* Installs the hooks that are told about pushed and deleted tags. *hooks must outlive the registry.
 */
void image_registry_hook(struct image_registry *r, const struct image_tag_hooks *hooks, void *arg);
/* Handles a request for /v2 or a path below it, and always sends a response. The caller has already
 * authorized the request. With sees_all the client may reuse ("mount") any blob of the store by its
 * digest alone; otherwise it must name a repository that has the blob, or upload the blob. */
void image_registry_handle(struct image_registry *r, struct http_req *req, bool sees_all);
/* Sends a response in the registry's error format, for callers that reject a /v2 request themselves
 * (401: "UNAUTHORIZED", 429: "TOOMANYREQUESTS"). Add any headers before the call. */
void image_registry_error(struct http_req *req, int status, const char *code, const char *message);

#endif
