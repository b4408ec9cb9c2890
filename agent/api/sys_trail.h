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
};

/* Appends the record. Returns how many old files were dropped to keep to bytes_max, or -Exxx. */
int api_trail_append(struct api_trail *t, uint64_t bytes_max, const struct api_audit_record *r);
/* Appends {"records": [newest first], "more": …}. Blocks, so call it on a pool thread. Returns 0 or
 * -Exxx. */
int api_trail_search(int dir, const struct api_audit_filter *f, struct buf *out);

#endif
