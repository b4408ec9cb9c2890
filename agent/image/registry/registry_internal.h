/*
 * registry_internal - what the registry's files share: uv_registry.c (routes, answers, everything
 * that is one question to the store) and uv_registry_upload.c (sessions).
 */
#ifndef AGENT_IMAGE_REGISTRY_REGISTRY_INTERNAL_H
#define AGENT_IMAGE_REGISTRY_REGISTRY_INTERNAL_H

#include "agent/image/image_pull.h"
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
    struct share_pool places;    /* of the sessions, and of those on their way into the map */
    struct image_puller *puller; /* NULL: nothing is pulled for those who ask */
    const struct image_tag_hooks *hooks; /* NULL: none */
    void *hooks_arg;
};

/* What the pool thread gets of an operation. */
struct image_reg_job {
    struct image_store *store;
    struct image_route route;
    void (*run)(struct image_reg_job *job);
    int status;
    struct err error;
    bool no_repo;

    char last[IMAGE_NAME_MAX + 1]; /* paging: after this one */
    char type[IMAGE_MEDIA_TYPE_MAX + 1];
    char from[IMAGE_NAME_MAX + 1]; /* mount */
    uint64_t n;
    uint64_t length; /* POST of an upload: what is coming */
    enum digest_algo algo;
    struct digest want; /* POST ?digest= */
    bool mount;
    char tags[IMAGE_TAGS_PER_PUT][IMAGE_TAG_MAX + 1];
    size_t tags_len;

    struct buf body; /* a manifest that comes, a list that goes */
    struct image_manifest_info info;
    struct digest subject;
    bool has_subject;
    char next[IMAGE_NAME_MAX + 1]; /* paging: there is more after this one */
    char upload[IMAGE_UPLOAD_NAME_CAP];
    int fd;
    uint64_t size;
};

/* One request to the store. tell() and answer() come also when the client has gone. */
struct image_reg_op {
    struct image_registry *registry;
    struct http_req *req; /* NULL: the client went away */
    struct image_reg_job *job;
    /* May be NULL. Tells the hooks; true: tags have changed, and answer() waits for confirm(). */
    bool (*report)(struct image_reg_op *op);
    void (*answer)(struct image_reg_op *op);
    bool head;
    struct image_pull *pull;
    bool pulled;              /* once is enough */
    struct share_claim place; /* of the session that it opens */
    char group[HTTP_GROUP_CAP];
};

/* Takes the request; NULL: it was answered (no memory). */
struct image_reg_op *image_reg_op_new(struct image_registry *r, struct http_req *req,
                                      const struct image_route *route);
/* Runs it, answers, and frees it. */
void image_reg_op_start(struct image_reg_op *op);
void image_reg_op_free(struct image_reg_op *op);
/* The error that the store gave, as a status and code; no_repo and kind decide between the
 * unknowns. */
void image_reg_answer_error(struct http_req *req, const struct image_route *route, int error,
                            bool no_repo, const char *text);
/* What is nobody's mistake in particular: too large (413), no room (507), or our own fault (500).
 */
void image_reg_answer_failure(struct http_req *req, int error, const char *text);
void image_reg_headers(struct http_req *req);
/* The decoded query parameter; "" when it is not there. False: malformed, and the request was
 * answered. */
bool image_reg_query(struct http_req *req, const char *name, char *dst, size_t cap);
void image_reg_created_blob(struct http_req *req, const char *repo, const struct digest *d);

/* ---- uv_registry_upload.c ---------------------------------------------------- */

void image_reg_post_upload(struct image_registry *r, struct http_req *req,
                           const struct image_route *route, bool sees_all);
void image_reg_session(struct image_registry *r, struct http_req *req,
                       const struct image_route *route);
void image_reg_uploads_init(struct image_registry *r);

#endif
