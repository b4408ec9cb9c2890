/*
 * sys_image - an image that the client makes of a base image and further layers: asks the node for
 * the base, writes the new documents, and sends them. The caller sends the layers.
 */
#ifndef AGENT_CLI_PUSH_SYS_IMAGE_H
#define AGENT_CLI_PUSH_SYS_IMAGE_H

#include "agent/cli/push/sys_upload.h"
#include "agent/image/extend.h"

struct cli_base_request {
    const char *from;
    bool dry;          /* do not add the base's layers to the repository */
    bool no_upstream;  /* take only a tag that the cluster has */
    bool is_refreshed; /* the node has just asked the tag's upstream */
    bool same_tenant;  /* take only an image of the tenant that the repository belongs to */
};
/* Has the node fetch a base image for the repository of `to`. The member "images" of *ret has an
 * entry for each of the cluster's platforms. Returns -ENOENT if the node cannot get the image. In a
 * dry run whose token may not have the image fetched, "images" is empty. */
int cli_image_get_base(struct cli_upload *to, const struct cli_base_request *request,
                       struct json_doc **ret, struct err *e);

/* Starts zeroed. */
struct cli_image {
    const struct json *first_base;
    struct image_extended platforms[IMAGE_PLATFORMS_MAX];
    size_t platforms_len;
    struct image_document index; /* empty if the base is a single image */
    struct digest digest;        /* set by cli_image_finish() */
};
void cli_image_release(struct cli_image *image);
#define AUTO_IMAGE __attribute__((cleanup(cli_image_release)))

/* Adds the image of one platform. `base` is an entry of "images": after the first call, the entry
 * that follows the last one. install_files is a list of sys_install_files.h, or empty. */
int cli_image_add(struct cli_image *image, const struct json *base, const struct image_blob *layers,
                  size_t layers_len, const char *workdir, struct str install_files, struct err *e);
int cli_image_finish(struct cli_image *image, struct err *e);
int cli_image_send(const struct cli_image *image, struct cli_upload *to, const char *tag,
                   struct err *e);

#endif
