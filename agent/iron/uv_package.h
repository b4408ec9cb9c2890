/*
 * uv_package - a zip on its way into an image: two layers on top of the code's own image, one with
 * the files and one with the zip as it came. It lives in this node's registry like any other.
 *
 * A package belongs to its request's scope. Pool threads do its work, one step at a time, on two
 * files without names.
 */
#ifndef AGENT_IRON_UV_PACKAGE_H
#define AGENT_IRON_UV_PACKAGE_H

#include "agent/iron/uv_iron_internal.h"

#define IRON_PACKAGE_ZIP ".iron.zip" /* the one entry of the last layer */

enum { IRON_PACKAGE_BYTES_MAX = 256 * 1024 * 1024, IRON_PACKAGES_MAX = 16 /* at a time */ };

/* The pool job. */
struct iron_package_job {
    struct buf flush;
    uint64_t zip_bytes, bytes_max, min_free;
    int spool;
    int fds[IRON_LAYERS];
    struct image_blob layers[IRON_LAYERS];
    bool for_all; /* the base image runs as another user than root */
    int blob;     /* the base's manifest, then its configuration */
    uint64_t blob_bytes;
    struct json_doc *base_manifest, *base_config;
    struct err e; /* what went wrong; code 0: nothing */
};

struct iron_package {
    struct iron_call *call;
    iron_step_fn *then; /* NULL: the body has not ended */
    struct buf fill;
    struct iron_package_job *job;
};

/* NULL: there are too many. */
struct iron_package *iron_package_new(struct iron_call *c);
void iron_package_add(struct iron_package *p, struct str bytes);
/* Behind each piece of the request's body: pauses the request while enough is written. */
void iron_package_flush(struct iron_package *p);
/* The body has ended. Makes the layers on top of c->image; `then` finds them, or
 * p->job->e. */
void iron_package_build(struct iron_package *p, iron_step_fn *then);

/* ---- uv_images.c ---- */

/* Brings the image to this node, and goes on with c->image; or answers. */
void iron_image_get(struct iron_call *c, const char *name, iron_step_fn *then);
/* Puts the built package into the registry as the image of this job, and goes on with its name in
 * dst, which lives as long as the request; or answers. */
void iron_image_push(struct iron_call *c, struct iron_package *p, const char *job,
                     char dst[RUN_IMAGE_CAP], iron_step_fn *then);

#endif
