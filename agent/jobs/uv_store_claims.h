/* uv_store_claims - lists all idempotency keys on this node, so that they can move to other nodes.
 */
#ifndef AGENT_JOBS_UV_STORE_CLAIMS_H
#define AGENT_JOBS_UV_STORE_CLAIMS_H

#include "agent/jobs/uv_store.h"

enum { JOB_STORE_KEYS_PAGE = 128, JOB_STORE_TOMBSTONE_CAP = 768 };

struct job_store_key {
    char key[JOB_STORE_KEY_MAX + 1];
    struct job_claim claim; /* only run, hash and at_us are set */
    /* Only from JOB_STORE_EXPIRED: claim.run's tombstone, as JSON. `key` is then the run's id. */
    char tombstone[JOB_STORE_TOMBSTONE_CAP];
};

/* The two tables of idempotency keys: claims, by which this node reserves a key for a run on any
 * node, and the keys of this node's own runs. A node without other members makes no claims, so it
 * has only run keys. The third table has the tombstones that retention leaves for keys. */
enum job_store_keys { JOB_STORE_CLAIMS, JOB_STORE_RUN_KEYS, JOB_STORE_EXPIRED };

/* Lists the unexpired keys after `after`, in sorted order. After a full page (JOB_STORE_KEYS_PAGE),
 * request the next page. */
typedef void job_store_keys_fn(void *arg, int status, const struct job_store_key *keys, size_t n);
void job_store_keys(struct job_store *s, struct scope *scope, enum job_store_keys which,
                    struct str after, int64_t now_us, job_store_keys_fn *fn, void *arg);
/* Reads the key of one of this node's runs, if it has one. */
void job_store_read_key(struct job_store *s, struct scope *scope, const struct run *run,
                        job_store_keys_fn *fn, void *arg);
/* Stores a tombstone that another node has listed from JOB_STORE_EXPIRED. */
void job_store_put_expired(struct job_store *s, struct scope *scope, const struct job_store_key *k,
                           job_store_done_fn *fn, void *arg);

#endif
