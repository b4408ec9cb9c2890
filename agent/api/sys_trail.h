/*
 * sys_trail - the audit trail's files, in db/audit.
 *
 * Each token prefix has one series of files for its acts (enum api_audit_kind) and one for its
 * calls: SERIES+now, and closed files named SERIES+ID. A full trail drops the oldest file of the
 * largest series: of acts if all acts take more than half of the trail, and otherwise of calls. No
 * write is synced.
 */
#ifndef AGENT_API_SYS_TRAIL_H
#define AGENT_API_SYS_TRAIL_H

#include "agent/api/api_audit.h"

enum { API_TRAIL_NAME_CAP = 100 }; /* a backup cannot hold longer file names */
enum { API_TRAIL_CHUNK_MAX = 256 * 1024 };

struct api_trail {
    int dir;
    uint64_t unchecked; /* bytes written since the total size was last checked */
    struct buf held; /* the records of api_trail_hold(); its owner sets the cap and releases it */
};

/* Appends the record. Returns how many old files were dropped to keep to bytes_max, or -Exxx. */
int api_trail_append(struct api_trail *t, uint64_t bytes_max, const struct api_audit_record *r);
/* Keeps the record in memory, without touching the disk. Returns 0 or -ENOBUFS. */
int api_trail_hold(struct api_trail *t, const struct api_audit_record *r);
/* Appends the held records, and forgets them also if that fails. Returns like api_trail_append().
 */
int api_trail_flush(struct api_trail *t, uint64_t bytes_max);
/* Appends {"records": [newest first], "more": …}. Blocks, so call it on a pool thread. Returns 0 or
 * -Exxx. */
int api_trail_search(int dir, const struct api_audit_filter *f, struct buf *out);

/* ---- moving acts to another node, in chunks: a line with a file's name, and then records ---- */

/* The position in the file that is being moved. Begin with a zeroed cursor. */
struct api_trail_cursor {
    char name[API_TRAIL_NAME_CAP];
    uint64_t moved; /* the caller sets this to `read` when the other node has stored the chunk */
    uint64_t read;
};
/* Closes the open files of acts. `now` is newer than all of their records. Returns 0 or -Exxx. */
int api_trail_close_acts(int dir, struct ulid now);
/* Deletes the cursor's file if all of it has moved, and puts the next chunk of the closed files of
 * acts into `out`. Returns 1, 0 if there is no such file, or -Exxx. */
int api_trail_read_chunk(int dir, struct api_trail_cursor *at, struct buf *out);
/* Appends a chunk's records to their series, and gives the caller the file to sync and close.
 * Returns like api_trail_append(); -EINVAL if the chunk names no file of acts. */
int api_trail_add_chunk(struct api_trail *t, uint64_t bytes_max, struct str chunk, struct ulid now,
                        int *ret_fd);

#endif
