/*
 * results - the tar file in which an attempt's results are kept, as a list and file by file.
 * Blocks: for pool threads. Only headers are read, so large files cost no more than small ones.
 */
#ifndef AGENT_BASE_RESULTS_H
#define AGENT_BASE_RESULTS_H

#include <stdint.h>

#include "common/err.h"
#include "common/json.h"
#include "common/str.h"

/* Writes an object for each entry into the array that is open: path, type, size, mode, modified_at,
 * and target for a link. 0; -EBADMSG and others of image/tar.h; -Exxx of reading. */
int files_results_list(int tar_fd, struct json_w *w, struct err *e);
/* Says where the bytes of a regular file lie in the tar file; a link at the end of the path is
 * followed. -ENOENT, -EISDIR and -ELOOP come with a sentence for the user; else as above. */
int files_results_find(int tar_fd, struct str path, uint64_t *ret_at, uint64_t *ret_bytes,
                       struct err *e);

#endif
