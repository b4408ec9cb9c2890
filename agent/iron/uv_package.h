/*
 * uv_package - a zip on its way into an image: two layers on top of the code's own image, one with
 * the files and one with the zip as it came. It lives in this node's registry like any other.
 *
 * A package has the pool's threads do its work on two files without names, so it outlives its
 * request where it must. One step is under way at a time.
 */
#ifndef AGENT_IRON_UV_PACKAGE_H
#define AGENT_IRON_UV_PACKAGE_H

#include "agent/iron/uv_iron_internal.h"

#define IRON_PACKAGE_ZIP ".iron.zip" /* the one entry of the last layer */

enum { IRON_PACKAGE_BYTES_MAX = 256 * 1024 * 1024, IRON_PACKAGES_MAX = 16 /* at a time */ };

struct iron_package {
    struct iron *iron;
    struct list link;       /* iron.builds */
    struct iron_call *call; /* NULL: the request is over */
    iron_step_fn *then;
    struct loop_work work;
    struct buf fill; /* the loop's */
    /* The pool's while work is busy. */
    struct buf flush;
    uint64_t zip_bytes, bytes_max, min_free;
    int spool;
    int fds[IRON_LAYERS];
    struct iron_blob layers[IRON_LAYERS];
    struct image_store *store;
    struct image_resolved *base;
    struct json_doc *base_manifest, *base_config;
    struct err e; /* what went wrong; code 0: nothing */
};

/* NULL: there are too many, or there is no memory. */
struct iron_package *iron_package_new(struct iron_call *c);
void iron_package_drop(struct iron_package *p); /* NULL is fine */
void iron_package_add(struct iron_package *p, struct str bytes);
/* Behind each piece of the request's body: pauses the request while enough is written. */
void iron_package_flush(struct iron_package *p);
/* The body has ended. Takes c->image over as the base, and makes the layers; `then` finds them, or
 * p->e. */
void iron_package_build(struct iron_package *p, iron_step_fn *then);

/* ---- uv_images.c ---- */

/* Brings the image to this node, and goes on with c->image; or answers. */
void iron_image_get(struct iron_call *c, const char *name, iron_step_fn *then);
/* Puts the built package into the registry as the image of this job, and goes on with its name in
 * dst, which lives as long as the request; or answers. */
void iron_image_push(struct iron_call *c, struct iron_package *p, const char *job,
                     char dst[RUN_IMAGE_CAP], iron_step_fn *then);

#endif
