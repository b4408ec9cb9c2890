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

/* Adds the entries of the directory that are not ignored to the empty *f. dir: its path, of which
 * fd is a descriptor. Sockets, FIFOs and devices are left out with a warning. */
int cli_folder_scan(int fd, const char *dir, struct cli_folder *f, struct err *e);
struct cli_file_stamp cli_file_stamp_of(const struct stat *st);

/* ---- sys_folder_tar.c ---- */

/* One layer of a folder. It is valid as long as the folder, the descriptor and the text are. */
struct cli_layer {
    const struct cli_folder *folder; /* divided */
    int fd;                          /* of its directory */
    struct str at;                   /* its place in the image, without a "/" at either end */
    uint32_t layer;                  /* one bit of cli_entry.layers */
};

/* The digest and the size of the layer. Those of a large layer are remembered in the user's cache
 * directory, and its files are not read again until one of them changes. */
int cli_layer_measure(const struct cli_layer *layer, struct image_blob *ret, struct err *e);

struct cli_upload;
/* Sends the layer unless the repository has it. Fails if a file has changed since the scan. */
int cli_layer_upload(const struct cli_layer *layer, const struct image_blob *blob,
                     struct cli_upload *to, struct err *e);

#endif
