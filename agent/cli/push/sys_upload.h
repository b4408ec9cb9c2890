/*
 * sys_upload - blobs and manifests on their way into one repository of a node's registry.
 */
#ifndef AGENT_CLI_PUSH_SYS_UPLOAD_H
#define AGENT_CLI_PUSH_SYS_UPLOAD_H

#include "agent/cli/sys_cli.h"

struct cli_upload {
    struct cli_ctx *ctx;
    struct cli_progress progress;
    struct image_ref ref; /* where to */
    unsigned blobs, blobs_new;
    uint64_t bytes_new;
};

/* Does the repository have the blob? This counts it as a blob of the image. */
int cli_upload_has(struct cli_upload *u, const struct digest *d, bool *ret_there, struct err *e);
/* Sends what the source gives, unless the node has the blob in another repository. */
int cli_upload_blob(struct cli_upload *u, const struct digest *d, uint64_t size,
                    cli_source_fn *source, void *source_arg, struct err *e);
/* Both of them, for a blob that is in memory. */
int cli_upload_text(struct cli_upload *u, const struct digest *d, struct str text, struct err *e);
/* reference: a tag or a digest. */
int cli_upload_manifest(struct cli_upload *u, struct str document, const char *type,
                        const char *reference, struct err *e);
/* Appends the line about the pushed image to the command's output, and resets the counts. */
void cli_upload_report(struct cli_upload *u, const struct digest *d);

#endif
