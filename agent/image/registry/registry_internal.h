/*
 * registry_internal - declarations shared by uv_registry.c (routing, responses, and the requests
 * that need one store operation) and uv_registry_upload.c (upload sessions).
 */
#ifndef AGENT_IMAGE_REGISTRY_REGISTRY_INTERNAL_H
#define AGENT_IMAGE_REGISTRY_REGISTRY_INTERNAL_H

#include "agent/image/image_pull.h"
#include "agent/image/spread.h"
#include "agent/image/store/store_internal.h"
#include "agent/image/uv_registry.h"
#include "common/share.h"

enum { IMAGE_TAGS_PER_PUT = 32 };

struct image_registry {
    struct loop *loop;
    struct scope_timer expiry;
    struct image_store *store;
    struct map sessions; /* id → struct image_upload */
    struct list uploads; /* struct image_upload, all of them */
    unsigned uploads_len;
    struct share_pool places;    /* limits the upload sessions, including those being opened */
    struct image_puller *puller; /* fetches missing images from upstream registries; NULL: off */
    const struct image_tag_hooks *hooks; /* NULL: none */
    void *hooks_arg;
    struct image_slots slots; /* the members that are getting large blobs */
};

/* The arguments and results of an operation; this struct is passed to the pool thread. */
struct image_reg_job {
    struct image_store *store;
    struct image_route route;
    void (*run)(struct image_reg_job *job);
    int status;
    struct err error;
    bool no_repo;

    char last[IMAGE_NAME_MAX + 1]; /* paging: list the names after this one */
    char type[IMAGE_MEDIA_TYPE_MAX + 1];
    char from[IMAGE_NAME_MAX + 1]; /* ?from=: the repository whose blob the client wants to reuse */
    uint64_t n;
    uint64_t length; /* the Content-Length of an upload's POST */
    enum digest_algo algo;
    struct digest want; /* from ?digest= or ?mount= of the POST */
    bool mount;
    char tags[IMAGE_TAGS_PER_PUT][IMAGE_TAG_MAX + 1];
    size_t tags_len;

    struct buf body; /* a pushed manifest, or the list to send */
    struct image_manifest_info info;
    struct digest subject;
    bool has_subject;
    char next[IMAGE_NAME_MAX + 1]; /* paging: where the next page starts; "": no more */
    char upload[IMAGE_UPLOAD_NAME_CAP];
    int fd;
    uint64_t size;
};

/* One HTTP request's operation on the store. report() and answer() are called even if the client
 * has disconnected. */
struct image_reg_op {
    struct image_registry *registry;
    struct http_req *req; /* NULL: the client went away */
    struct image_reg_job *job;
    /* Tells the registry's image_tag_hooks about pushed or deleted tags; may be NULL. If it returns
     * true, tags have changed, and answer() is called only after the confirm() hook has completed.
     */
    bool (*report)(struct image_reg_op *op);
    void (*answer)(struct image_reg_op *op);
    bool head;
    struct image_pull *pull;
    bool pulled;              /* the upstream registry was already asked; do not ask again */
    struct share_claim place; /* this request's claim on image_registry.places */
    char group[HTTP_GROUP_CAP];
};

/* Creates an operation that owns the request. */
struct image_reg_op *image_reg_op_new(struct image_registry *r, struct http_req *req,
                                      const struct image_route *route);
/* Runs op->job on the pool, then calls op->answer() and frees op. */
void image_reg_op_start(struct image_reg_op *op);
void image_reg_op_free(struct image_reg_op *op);
/* Sends the HTTP status and registry error code for a store error. For -ENOENT, the route's kind
 * and no_repo (the repository does not exist) select the code, such as BLOB_UNKNOWN or
 * NAME_UNKNOWN. */
void image_reg_answer_error(struct http_req *req, const struct image_route *route, int error,
                            bool no_repo, const char *text);
/* Sends the response for an error that any route can have: too large (413), no space (507), or an
 * internal error (500). */
void image_reg_answer_failure(struct http_req *req, int error, const char *text);
void image_reg_headers(struct http_req *req);
/* Copies the decoded query parameter to dst, or "" if it is absent. Returns false after it has sent
 * an error response for a malformed query. */
bool image_reg_query(struct http_req *req, const char *name, char *dst, size_t cap);
void image_reg_created_blob(struct http_req *req, const char *repo, const struct digest *d);

/* ---- uv_registry_upload.c ---------------------------------------------------- */

void image_reg_post_upload(struct image_registry *r, struct http_req *req,
                           const struct image_route *route, bool sees_all);
void image_reg_session(struct image_registry *r, struct http_req *req,
                       const struct image_route *route);
void image_reg_uploads_init(struct image_registry *r);

#endif
