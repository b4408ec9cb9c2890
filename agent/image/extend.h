/*
 * extend - the configuration and the manifest of an image that adds layers to a base image. Pure.
 *
 * `agent push --from` and the zip uploads of the IronWorker API (/2) both use it. The result
 * depends only on the arguments: it has no time and no history, so equal input gives an equal
 * digest.
 */
#ifndef AGENT_IMAGE_EXTEND_H
#define AGENT_IMAGE_EXTEND_H

#include "agent/image/image.h"
#include "common/json.h"

struct image_blob {
    struct digest digest;
    uint64_t size;
};

struct image_extend_args {
    const struct json *base_manifest, *base_config;
    const struct image_blob *layers; /* uncompressed tar files, the lowest first */
    size_t layers_len;
    struct str workdir;
    const char *env; /* "NAME=value", which replaces the base's variable of that name; or NULL */
    /* NULL-terminated; replaces the base's entrypoint and cmd. NULL keeps them. */
    const char *const *command;
    struct str install_files; /* the manifest's annotation IMAGE_INSTALL_FILES, unless empty */
};
#define IMAGE_INSTALL_FILES "agent.install.files"

/* A manifest, an index or a configuration, with its digest. */
struct image_document {
    struct buf text;
    struct image_blob blob;
};

struct image_extended {
    struct image_document config, manifest;
};

/* Writes the configuration and the manifest of the new image. The caller releases *ret, also after
 * a failure. Returns -E2BIG for too many layers or a document that is too long. */
int image_extend(const struct image_extend_args *args, struct image_extended *ret, struct err *e);
void image_extended_release(struct image_extended *x); /* accepts a zeroed struct */

/* Writes an OCI index (a list of manifests, one per platform) of n images. platforms is the first
 * of n objects in a JSON array; the optional member "platform" of each is copied to that image's
 * entry. The caller releases ret->text. Returns 0 or -ENOMEM. */
int image_extend_index(const struct image_extended *images, const struct json *platforms, size_t n,
                       struct image_document *ret, struct err *e);

#endif
