/*
 * sys_push_folder - a folder on top of a base image: `agent push --from`, and the member "code" of
 * a job's document.
 */
#ifndef AGENT_CLI_PUSH_SYS_PUSH_FOLDER_H
#define AGENT_CLI_PUSH_SYS_PUSH_FOLDER_H

#include "agent/cli/push/sys_install.h"

/* ---- sys_push_folder.c ---- */

struct cli_push_folder_args {
    const char *dir;
    const char *from;
    bool is_base_refreshed; /* the node has just asked the upstream of `from` */
    const char *at;         /* the folder's path in the image; NULL: /app */
    /* The job whose `code` the folder is, or NULL. With a job, the tag comes from the digest. */
    const char *job;
    struct cli_install install;
    struct buf *installs; /* see cli_install_args.jobs */
    bool suggests_install;
    bool dry; /* only compute the digest and the tag; upload nothing */
};

struct cli_pushed {
    struct digest digest;
    uint64_t source; /* a hash of the base and the folder, without what an install adds */
    bool is_index;
};

/* Checks that `image` is a valid name for an image built on the base `from`. Returns 0 or -EINVAL.
 */
int cli_push_base_check(const char *from, const struct image_ref *image, struct err *e);
/* Builds the image from the folder and its base, and pushes it as to->ref. */
int cli_push_folder(struct cli_upload *to, const struct cli_push_folder_args *args,
                    struct cli_pushed *ret, struct err *e);
int cli_cmd_push_folder(struct cli_ctx *ctx); /* returns the exit code */

/* ---- sys_code.c ---- */

/* The image that was pushed for the "code" folder of one job document. */
struct cli_code {
    struct image_ref image; /* its repository is "" if nothing was pushed */
    uint64_t source;        /* Agent-Deploy-Source: a hash of document, base and folder */
    bool is_index;
    char named_tag[IMAGE_TAG_MAX + 1]; /* the tag in the document's "image"; "": none */
};

/* Appends a struct cli_install_job if the document has an install. */
int cli_code_list_install(const struct json *document, struct buf *installs, struct err *e);
/* If the document has "code", pushes that folder (unless this is a dry run) and sets *ret_doc to a
 * copy of the document with "image" instead. Otherwise *ret_doc is unchanged. file is the
 * document's path, and installs is what cli_code_list_install() has made of all documents. */
int cli_code_push(struct cli_ctx *ctx, const char *file, const struct json *document,
                  struct buf *installs, bool is_base_refreshed, struct cli_code *ret,
                  struct json_doc **ret_doc, struct err *e);
/* Finishes cli_code_push() after the job document has been applied: points the tag that the
 * document's "image" names at the pushed image. */
int cli_code_applied(struct cli_ctx *ctx, const struct cli_code *code, struct err *e);

#endif
