/*
 * peer_msg - what nodes say to each other about runs: the bodies of /v1/peer, as JSON.
 *
 * Pure. What is parsed comes from another machine: every member is checked, what is too long is
 * refused. The record of a run is the store's (run_to_record), a document is the stored form.
 *
 *   offer    owner to executor: run, document, payload when it is small; answered by an answer
 *   started  executor to owner: run as it is
 *   end      executor to owner: run as it ended, its samples, its files when they are small
 *   room     owner to executor: a run claims room; answered "taken" when the room is free now
 *   about    owner to executor: which attempt (cancel, check)
 *
 * (epoch, attempt) and the sender's name fence: who is answered PEER_SAYS_STALE or _UNKNOWN lets
 * the attempt go.
 */
#ifndef AGENT_CLUSTER_PEER_MSG_H
#define AGENT_CLUSTER_PEER_MSG_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/base/files.h"
#include "agent/cluster/facts.h"
#include "agent/jobs/jobs.h"
#include "agent/jobs/jobs_core.h"
#include "agent/routing/routing.h"
#include "common/buf.h"
#include "common/err.h"
#include "common/ids.h"

enum {
    PEER_MSG_MAX = 4 * 1024 * 1024,     /* bytes of a body */
    PEER_MSG_PAYLOAD_MAX = 32 * 1024,   /* bytes of a payload inside an offer */
    PEER_MSG_SAMPLES_MAX = 1024 * 1024, /* bytes of an end's samples */
    PEER_MSG_CHECK_MAX = 256,           /* attempts in one check */
};

/* ---- answers ---- */

enum peer_says {
    PEER_SAYS_TAKEN,      /* to an offer: it is ours now */
    PEER_SAYS_BUSY,       /* to an offer: no room; what there is, is said */
    PEER_SAYS_DRAINING,   /* to an offer: nothing new */
    PEER_SAYS_IMPOSSIBLE, /* to an offer: never here */
    PEER_SAYS_KEPT,       /* to started, end, cancel: taken down (an end: durably) */
    PEER_SAYS_STALE,      /* the attempt is over, or somebody else's */
    PEER_SAYS_UNKNOWN,    /* no such run here */
    PEER_SAYS_COUNT
};
const char *peer_says_name(enum peer_says s); /* "taken" */

struct peer_answer {
    enum peer_says says;
    unsigned slots_free; /* TAKEN, BUSY: after it */
    struct facts_cpu cpu;
    uint64_t memory_free_bytes;
    uint64_t wait_us;
    struct route_workers workers; /* to a probe */
};
void peer_answer_write(struct buf *out, const struct peer_answer *a);
/* -EINVAL. */
int peer_answer_parse(struct str text, struct peer_answer *ret, struct err *e);

/* ---- offer ---- */

struct peer_offer {
    struct run run; /* queued; epoch and attempt are set */
    struct job *job;
    bool has_payload; /* else: none, or to be fetched from the owner (run.payload_bytes) */
    char *payload;
    size_t payload_len;
};
/* payload.p NULL: not inside. */
void peer_offer_write(struct buf *out, const struct run *run, const struct job *job,
                      struct str payload);
/* -EINVAL, -ENOMEM. */
int peer_offer_parse(struct str text, struct peer_offer *ret, struct err *e);
void peer_offer_release(struct peer_offer *o);

/* ---- started, end ---- */

struct peer_report {
    struct run run;
    bool uncharged;       /* as job_result.innocent */
    struct bytes samples; /* JSON */
    struct bytes files[OUTPUT_FILES];
};
/* For `started` as well: without samples and files. */
void peer_report_write(struct buf *out, const struct peer_report *r);
/* -EINVAL, -ENOMEM. The run is running (started) or ended. */
int peer_report_parse(struct str text, struct peer_report *ret, struct err *e);
void peer_report_release(struct peer_report *r);
/* The end of an attempt as the queue wants it. detail points into *r. */
void peer_report_result(const struct peer_report *r, struct job_result *ret);

/* ---- room ---- */

/* What a run that has waited long claims of a node (agent/executor/capacity_claims.h). */
enum { PEER_CAPACITY_LEASE_MAX_MS = 10000 };
struct peer_capacity {
    struct ulid id;
    int64_t since_us;  /* wall clock: when the claim became due. The oldest is served first */
    uint64_t lease_ms; /* the claim lapses unless it is said again within this time; 0: it ends */
    uint64_t memory_bytes, disk_bytes;
    uint32_t cores_milli;
    size_t devices_len;
    struct needs_device devices[NEEDS_KINDS_MAX];
};
void peer_capacity_write(struct buf *out, const struct peer_capacity *r);
int peer_capacity_parse(struct str text, struct peer_capacity *ret,
                        struct err *e); /* -EINVAL, -ENOMEM */

/* ---- about ---- */

struct peer_about {
    struct ulid id;
    uint32_t epoch;
    uint32_t attempt;
    bool known; /* in the answer to a check */
};
void peer_about_write(struct buf *out, const struct peer_about *v, size_t n);
/* At most max of them; more: -E2BIG. -EINVAL. */
int peer_about_parse(struct str text, struct peer_about *v, size_t max, size_t *ret_n,
                     struct err *e);

#endif
