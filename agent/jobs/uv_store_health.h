/* uv_store_health - whether the store, and the other databases in its directory, can be written. */
#ifndef AGENT_JOBS_UV_STORE_HEALTH_H
#define AGENT_JOBS_UV_STORE_HEALTH_H

#include <stdbool.h>
#include <stdint.h>

#include "common/err.h"

enum {
    JOB_STORE_HUNG_MS = 30000,   /* writes have waited this long, and none has ended */
    JOB_STORE_STUCK_MS = 5000,   /* the same, for job_store_is_stuck() */
    JOB_STORE_REPROBE_MS = 2000, /* from a failure to the probe that may end it */
    JOB_STORE_PROBE_MS = 300000, /* between the probes of a healthy store */
};

struct job_store;

/* Updates the store's health, and starts a probe (a commit of one page) if one is due. Call it at
 * least once a second. Returns 0, -EBADMSG (damaged; lasts until the store is closed), -ETIMEDOUT
 * (hung), -ENOSPC, or the error of a failed write. */
int job_store_check_health(struct job_store *s, uint64_t now_ms);
/* Is the store on its way to being hung? The start of an attempt would not be recorded then, and
 * would be repeated after a failover. */
bool job_store_is_stuck(const struct job_store *s);
/* The result of the last check, with a message that names the file. */
const struct err *job_store_get_fault(const struct job_store *s);
/* For how long writes had waited at the last check, with none ending since. */
uint64_t job_store_get_stall_ms(const struct job_store *s);

#endif
