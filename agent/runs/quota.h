/*
 * quota - what all jobs whose names begin with a prefix may have together, in the whole cluster.
 * Its runs, memory and disk are kept by permits (agent/lease).
 *
 * Pure.
 */
#ifndef AGENT_RUNS_QUOTA_H
#define AGENT_RUNS_QUOTA_H

#include "agent/jobs/jobs_core.h"
#include "common/buf.h"
#include "common/json.h"

#define QUOTA_NONE UINT64_MAX /* no limit */

enum {
    QUOTA_PREFIX_MAX = RUN_JOB_CAP - 2,
    QUOTA_TEXT_MAX = 512, /* of a row */
};

/* The limits of a quota, or how much of them is used. */
struct quota {
    struct job_amount active;
    uint64_t queued;
};

/* {"runs": 10, "queued": 1000, "memory": "8GiB", "disk": "100GiB"}, with one member at least.
 * -EINVAL: e names the member. -ENOMEM. */
int quota_parse(struct str text, struct quota *ret, struct err *e);
/* The members "runs", "queued", "memory_bytes" and "disk_bytes"; null where there is no limit. */
void quota_members_write(struct json_w *w, const struct quota *q);
/* The same as one object, for the shared table. What is not there is read as `absent`. */
void quota_row_write(struct buf *out, const struct quota *q);
int quota_row_parse(struct str text, uint64_t absent, struct quota *ret);
/* Writes which limit `want` would pass beside `used`: "2 of 2 runs". False: none. */
bool quota_lack(const struct quota *q, struct job_amount used, struct job_amount want, char *dst,
                size_t cap);

#endif
