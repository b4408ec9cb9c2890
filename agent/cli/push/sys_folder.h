/*
 * sys_folder - a folder on the client's disk: which of its files are pushed, and their tar files.
 *
 * A tar file is made anew each time it is read, so nothing is copied to disk. Its bytes depend only
 * on the names, contents and modes of the files: not on their owners, times or order on disk.
 */
#ifndef AGENT_CLI_PUSH_SYS_FOLDER_H
#define AGENT_CLI_PUSH_SYS_FOLDER_H

#include <sys/stat.h>

#include "agent/cli/push/cli_folder.h"
#include "agent/cli/sys_cli.h"
#include "agent/image/extend.h"

/* ---- sys_folder.c ---- */

/* Fills the empty *f with the directory's entries that are not ignored. fd is the open directory
 * and dir its path. Sockets, FIFOs and devices are left out with a warning. So are, without
 * one, untracked entries with the name `installed`, which may be NULL. omits_documents leaves out
 * the job documents at the top, so that their form is no part of the code. */
int cli_folder_scan(int fd, const char *dir, const char *installed, bool omits_documents,
                    struct cli_folder *f, struct err *e);
struct cli_file_stamp cli_file_stamp_of(const struct stat *st);

/* ---- sys_folder_report.c ---- */

/* Returns -EPERM, and names them, if the scan has found credentials that must not be sent. */
int cli_folder_check_credentials(const struct cli_folder *f, struct err *e);
/* Prints to stderr what the scan of `dir` has included and left out, and warns of hidden files. */
void cli_folder_report(const struct cli_ctx *ctx, const struct cli_folder *f, const char *dir);

/* ---- sys_folder_tar.c ---- */

/* Describes one image layer of a folder. The folder, the descriptor and the text of `at` are
 * borrowed. */
struct cli_layer {
    const struct cli_folder *folder; /* already divided by cli_folder_divide() */
    int fd;                          /* the folder's open directory */
    struct str at;                   /* the folder's path in the image, without "/" at either end */
    uint32_t layer;                  /* one bit of cli_entry.layers */
};

/* Computes the layer's digest and size. For a large layer they are cached in the user's cache
 * directory, so its files are not read again until one of them changes. */
int cli_layer_measure(const struct cli_layer *layer, struct image_blob *ret, struct err *e);

struct cli_upload;
/* Sends the layer. Fails if a file has changed since the scan. */
int cli_layer_upload(const struct cli_layer *layer, const struct image_blob *blob,
                     struct cli_upload *to, struct err *e);

#endif
