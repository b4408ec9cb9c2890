/*
 * sys_install_files - the files that an install made in the folder's place, which the folder's own
 * files hide in the job's image.
 *
 * Their list is an annotation of the install's manifest, so an apply that installs nothing can
 * check the folder without the layer. Each record has 16 hex digits of a hash of the path, and 16
 * of the content's digest. Instead of a digest, a hard link has the hash of its first name, a
 * directory has slashes, and a directory of packages has dashes, which stand for all its files. The
 * 100,000 entries that a layer may have fit into a manifest.
 */
#ifndef AGENT_CLI_PUSH_SYS_INSTALL_FILES_H
#define AGENT_CLI_PUSH_SYS_INSTALL_FILES_H

#include "agent/cli/push/sys_install.h"

/* Appends the list for the tar file `layer`. `at` is the folder's path in it, without "/" at either
 * end. */
int cli_install_list_files(int layer, struct str at, struct buf *out, struct err *e);
/* Appends the list of `image`, an entry of "images" in a result of cli_image_get_base(). */
int cli_install_read_files(const struct json *image, struct buf *out, struct err *e);
/* Fails if files of the folder differ from those in the lists of `installed`. */
int cli_install_refuse_hidden(const struct cli_install_args *args, const struct json *installed,
                              struct err *e);

#endif
