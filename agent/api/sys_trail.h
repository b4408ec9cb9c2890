/*
 * sys_trail - the audit trail's files, in db/audit.
 *
 * Each token prefix has its own series of files: SERIES+now, and older ones named SERIES+ID. A full
 * trail drops the oldest file of the largest series. No write is synced.
 */
#ifndef AGENT_API_SYS_TRAIL_H
#define AGENT_API_SYS_TRAIL_H

#include "agent/api/api_audit.h"

struct api_trail {
    int dir;
    uint64_t unchecked; /* bytes written since the total size was last checked */
    struct buf held; /* the records of api_trail_hold(); its owner sets the cap and releases it */
};

/* Appends the record. Returns how many old files were dropped to keep to bytes_max, or -Exxx. */
int api_trail_append(struct api_trail *t, uint64_t bytes_max, const struct api_audit_record *r);
/* Keeps the record in memory, without touching the disk. Returns 0, -ENOBUFS or -ENOMEM. */
int api_trail_hold(struct api_trail *t, const struct api_audit_record *r);
/* Appends the held records, and forgets them also if that fails. Returns like api_trail_append().
 */
int api_trail_flush(struct api_trail *t, uint64_t bytes_max);
/* Appends {"records": [newest first], "more": …}. Blocks, so call it on a pool thread. Returns 0 or
 * -Exxx. */
int api_trail_search(int dir, const struct api_audit_filter *f, struct buf *out);

#endif
