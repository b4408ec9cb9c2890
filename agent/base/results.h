/*
 * results - lists the tar file that holds an attempt's results (the files that its program left to
 * be kept), and finds single files in it. These functions block: call them on a pool thread. Only
 * tar headers are read, so large files cost no more than small ones.
 */
#ifndef AGENT_BASE_RESULTS_H
#define AGENT_BASE_RESULTS_H

#include <stdint.h>

#include "common/err.h"
#include "common/json.h"
#include "common/str.h"

/* Appends an object for each tar entry to the open JSON array: path, type, size, mode, modified_at,
 * and target for a link; also path_base64 or target_base64 for a name that is not UTF-8. Returns 0,
 * an error of image/tar.h such as -EBADMSG, or a read error. */
int files_results_list(int tar_fd, struct json_w *w, struct err *e);
/* Finds the offset and size of a regular file's content in the tar file. Links in the
 * path are followed. -ENOENT, -EISDIR and -ELOOP come with a message for the user; other errors are
 * those of files_results_list(). */
int files_results_find(int tar_fd, struct str path, uint64_t *ret_at, uint64_t *ret_bytes,
                       struct err *e);

#endif
