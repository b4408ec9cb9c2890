/*
 * uv_package - turns an uploaded zip (a "package") into an image. Two layers go on top of the base
 * image: one with the unpacked files, and one with the original zip. The image is stored in this
 * node's registry like any other.
 *
 * A package belongs to its request's scope. Pool threads do its work, one step at a time, on two
 * unlinked temporary files.
 */
#ifndef AGENT_IRON_UV_PACKAGE_H
#define AGENT_IRON_UV_PACKAGE_H

#include "agent/iron/uv_iron_internal.h"

#define IRON_PACKAGE_ZIP ".iron.zip" /* name of the only entry in the last layer */

enum { IRON_PACKAGE_BYTES_MAX = 256 * 1024 * 1024, IRON_PACKAGES_MAX = 16 /* uploads */ };

/* The part of a package that pool threads work on. */
struct iron_package_job {
    struct buf flush;
    uint64_t zip_bytes, bytes_max, min_free;
    int spool;
    int fds[IRON_LAYERS];
    struct image_blob layers[IRON_LAYERS];
    bool for_all; /* the base image runs as a user other than root */
    int blob;     /* descriptor of the base's manifest, later of its configuration */
    uint64_t blob_bytes;
    struct json_doc *base_manifest, *base_config;
    struct err e; /* the first error; e.code is 0 if there was none */
};

struct iron_package {
    struct iron_call *call;
    iron_step_fn *then;       /* NULL until the request's body has ended */
    struct share_claim claim; /* on iron.packages */
    struct buf fill;
    struct iron_package_job *job;
};

/* Begins the upload of a zip. Returns NULL if the caller's prefix has its share of
 * IRON_PACKAGES_MAX. */
struct iron_package *iron_package_new(struct iron_call *c);
void iron_package_add(struct iron_package *p, struct str bytes);
/* Once enough bytes of the zip are buffered, pauses the request and writes them to disk. Call it
 * after each chunk of the request's body. */
void iron_package_flush(struct iron_package *p);
/* Builds the layers on top of c->image and then calls `then`, which finds the layers or an error in
 * p->job. Call it when the request's body has ended. */
void iron_package_build(struct iron_package *p, iron_step_fn *then);

/* ---- uv_images.c ---- */

/* Fetches the image to this node, sets c->image and calls `then`. On failure it sends an error
 * response instead. */
void iron_image_get(struct iron_call *c, const char *name, iron_step_fn *then);
/* Pushes the built package to the registry as this job's image, writes the image's name to dst and
 * calls `then`. dst must live as long as the request. On failure it sends an error response
 * instead. */
void iron_image_push(struct iron_call *c, struct iron_package *p, const char *job,
                     char dst[RUN_IMAGE_CAP], iron_step_fn *then);

#endif
