/*
 * sys_push_folder - a folder on top of a base image: `agent push --from`, and the member "code" of
 * a job's document.
 */
#ifndef AGENT_CLI_PUSH_SYS_PUSH_FOLDER_H
#define AGENT_CLI_PUSH_SYS_PUSH_FOLDER_H

#include "agent/cli/push/sys_upload.h"

/* ---- sys_push_folder.c ---- */

enum { CLI_TAG_DIGITS = 12 };

struct cli_push_folder_args {
    const char *dir;
    const char *from;
    const char *at; /* NULL: /app */
    /* Not NULL: the tag becomes this text, and CLI_TAG_DIGITS digits of the image's digest. */
    const char *tag_prefix;
    bool dry; /* only the digest and the tag are wanted */
};

struct cli_pushed {
    struct digest digest;
    bool is_index;
};

/* May an image of this name be made from that base? -EINVAL. */
int cli_push_base_check(const char *from, const struct image_ref *image, struct err *e);
/* Pushes the image as to->ref. */
int cli_push_folder(struct cli_upload *to, const struct cli_push_folder_args *args,
                    struct cli_pushed *ret, struct err *e);
int cli_cmd_push_folder(struct cli_ctx *ctx); /* returns the exit code */

/* ---- sys_code.c ---- */

/* What was pushed for one document. */
struct cli_code {
    struct image_ref image; /* with an empty repository: nothing */
    bool is_index;
    char named_tag[IMAGE_TAG_MAX + 1]; /* the tag in the document's "image"; "": none */
};

/* If the document has "code": pushes that folder, unless this is a dry run, and gives the document
 * with "image" in its place. Else *ret_doc stays as it is. file: where the document came from. */
int cli_code_push(struct cli_ctx *ctx, const char *file, const struct json *document,
                  struct cli_code *ret, struct json_doc **ret_doc, struct err *e);
/* The document is in force: sets the tag that it names, and removes the job's oldest tags. A
 * failure is only a warning. */
void cli_code_applied(struct cli_ctx *ctx, const struct cli_code *code);

#endif
