/* uv_store_claims - reading all keys that this node knows, so that they can move to other nodes. */
#ifndef AGENT_JOBS_UV_STORE_CLAIMS_H
#define AGENT_JOBS_UV_STORE_CLAIMS_H

#include "agent/jobs/uv_store.h"

enum { JOB_STORE_KEYS_PAGE = 128 };

struct job_store_key {
    char key[JOB_STORE_KEY_MAX + 1];
    struct job_claim claim; /* run, hash and at_us */
};

/* Where keys are kept: claims that were made here, and the keys of this node's own runs. A node
 * without members makes no claims, so it has only the latter. */
enum job_store_keys { JOB_STORE_CLAIMS, JOB_STORE_RUN_KEYS };

/* The keys behind `after` that have not expired, in their order. A full page is not the last. */
typedef void job_store_keys_fn(void *arg, int status, const struct job_store_key *keys, size_t n);
int job_store_keys(struct job_store *s, struct scope *scope, enum job_store_keys which,
                   struct str after, int64_t now_us, job_store_keys_fn *fn, void *arg);

#endif
