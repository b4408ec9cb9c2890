/*
 * sys_upload - uploads blobs and manifests into one repository of a node's registry.
 */
#ifndef AGENT_CLI_PUSH_SYS_UPLOAD_H
#define AGENT_CLI_PUSH_SYS_UPLOAD_H

#include "agent/cli/sys_window.h"

struct cli_upload {
    struct cli_ctx *ctx;
    struct cli_progress progress;
    struct image_ref ref; /* the target repository and tag */
    /* Small blobs are sent without asking whether another repository has them, and count as new. */
    bool saves_requests;
    unsigned blobs, blobs_new;
    uint64_t bytes_new;
};

/* Checks whether the repository has the blob, and counts the blob in u->blobs. */
int cli_upload_has(struct cli_upload *u, const struct digest *d, bool *ret_there, struct err *e);
/* The same as a request in a window. *ret_there is set when its response is read. */
void cli_upload_ask(struct cli_upload *u, struct cli_window *w, const struct digest *d,
                    bool *ret_there);
/* Uploads a blob whose bytes come from source(), unless the node can reuse its copy in another
 * repository. */
int cli_upload_blob(struct cli_upload *u, const struct digest *d, uint64_t size,
                    cli_source_fn *source, void *source_arg, struct err *e);
/* Uploads a blob that is in memory, unless the repository has it. */
int cli_upload_text(struct cli_upload *u, const struct digest *d, struct str text, struct err *e);
/* Uploads a manifest under `reference`, which is a tag or a digest. */
int cli_upload_manifest(struct cli_upload *u, struct str document, const char *type,
                        const char *reference, struct err *e);
/* Appends the line about the pushed image to the command's output, and resets the counts. */
void cli_upload_report(struct cli_upload *u, const struct digest *d);

#endif
