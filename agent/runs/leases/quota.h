/* quota - cluster-wide limits that all jobs whose names begin with a prefix share. The limits on
 * runs, memory and disk are enforced with permits (agent/lease). Pure. */
#ifndef AGENT_RUNS_LEASES_QUOTA_H
#define AGENT_RUNS_LEASES_QUOTA_H

#include "agent/jobs/jobs_core.h"
#include "common/buf.h"
#include "common/json.h"

#define QUOTA_NONE UINT64_MAX /* no limit */

enum {
    QUOTA_PREFIX_MAX = RUN_JOB_CAP - 2,
    QUOTA_TEXT_MAX = 512, /* size limit of a quota's row */
};

/* The limits of a quota, or how much of them is used. */
struct quota {
    struct job_amount active;
    uint64_t queued;
};

/* Parses {"runs": 10, "queued": 1000, "memory": "8GiB", "disk": "100GiB"}; at least one field is
 * required. Returns 0 or -EINVAL (e names the field). */
int quota_parse(struct str text, struct quota *ret, struct err *e);
/* Writes the fields "runs", "queued", "memory_bytes" and "disk_bytes"; null where there is no
 * limit. */
void quota_write_json_fields(struct json_w *w, const struct quota *q);
/* These write and parse a quota as a row of the shared table: a JSON object with the fields of
 * quota_write_json_fields(). A missing field is read as `absent`. */
void quota_row_write(struct buf *out, const struct quota *q);
int quota_row_parse(struct str text, uint64_t absent, struct quota *ret);
/* Returns true if adding `want` to `used` would exceed a limit, and describes that limit in dst: "2
 * of 2 runs are at work". */
bool quota_explain_shortage(const struct quota *q, struct job_amount used, struct job_amount want,
                            char *dst, size_t cap);

#endif
