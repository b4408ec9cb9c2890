/*
 * iron_zip - converts an uploaded zip to the tar stream of an image layer. Pure.
 *
 * It reads the central directory, because the `iron` command writes sizes and checksums after the
 * data. Files and directories are accepted, stored or deflated. Links, names that are absolute or
 * contain "..", and encrypted entries are refused.
 */
#ifndef AGENT_IRON_ZIP_H
#define AGENT_IRON_ZIP_H

#include "common/err.h"
#include "common/str.h"

#define IRON_ZIP_DIR "task/" /* the directory of the files in the layer */

struct iron_zip_options {
    uint64_t bytes_max; /* limit for the unpacked size of all files */
    /* Make the entries writable for everyone. They belong to root, so an image that runs as another
     * user needs this. */
    bool for_all;
    /* Receives the next chunk of the tar stream. Returns 0, or -Exxx to stop. */
    int (*write)(void *arg, struct str bytes);
    void *arg;
};

/* Converts the zip to a tar stream, which it passes to opt->write. Returns 0, -EINVAL (e says what
 * is wrong with the zip), -ENOMEM, or the error of opt->write. */
int iron_zip_to_tar(struct str zip, const struct iron_zip_options *opt, struct err *e);

#endif
