/*
 * iron_zip - the zip of an upload as the tar stream of an image's layer. Pure.
 *
 * It goes by the central directory: the `iron` command writes sizes and checksums behind the data.
 * Files and directories are taken, stored or deflated. Links, names that are absolute or have "..",
 * and encrypted entries are refused.
 */
#ifndef AGENT_IRON_ZIP_H
#define AGENT_IRON_ZIP_H

#include "common/err.h"
#include "common/str.h"

#define IRON_ZIP_DIR "task/" /* where the files lie in the layer */

struct iron_zip_options {
    uint64_t bytes_max; /* of all files, unpacked */
    /* The entries belong to root. For an image with another user all may write to them. */
    bool for_all;
    /* Takes the next piece of the tar stream. 0, or -Exxx to stop. */
    int (*write)(void *arg, struct str bytes);
    void *arg;
};

/* -EINVAL: e says what is wrong with the zip. -ENOMEM, or write's error. */
int iron_zip_to_tar(struct str zip, const struct iron_zip_options *opt, struct err *e);

#endif
