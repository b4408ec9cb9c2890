/*
 * peer_msg - the messages that nodes exchange about runs: the JSON bodies of /v1/peer.
 *
 * Pure. The input comes from another machine, so the parsers check every field and refuse what is
 * too long. A run's record (run_to_record) and a job document have the same form as in the store.
 *
 *   offer    owner to executor: run, document, and a small payload; the response is a peer_answer
 *   started  executor to owner: the run's current record
 *   end      executor to owner: the run's final record, its samples, and its files if small
 *   room     owner to executor: a run claims capacity; the response is "taken" once that is free
 *   about    owner to executor: names the attempts to cancel or check
 *   link     owner to replica node: a run's payload is an output that the replica node wrote
 *
 * The epoch, the attempt number and the sender's name act as a fencing token: a node that gets
 * PEER_SAYS_STALE or PEER_SAYS_UNKNOWN as the response abandons the attempt.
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
    PEER_MSG_MAX = 4 * 1024 * 1024,     /* bytes of a request's body */
    PEER_MSG_ANSWER_MAX = 256 * 1024,   /* bytes of a peer's response to a request */
    PEER_MSG_PAYLOAD_MAX = 32 * 1024,   /* bytes of a payload inside an offer */
    PEER_MSG_SAMPLES_MAX = 1024 * 1024, /* bytes of the samples in an `end` message */
    PEER_MSG_CHECK_MAX = 256,           /* attempts in one check */
    PEER_MSG_LIST_MAX = 2048,           /* attempts that an executor lists for their owner */
};

/* ---- responses ---- */

enum peer_says {
    PEER_SAYS_TAKEN,      /* to an offer: the executor has accepted the attempt */
    PEER_SAYS_BUSY,       /* to an offer: no capacity; the response says how much is free */
    PEER_SAYS_DRAINING,   /* to an offer: the node accepts no new attempts */
    PEER_SAYS_IMPOSSIBLE, /* to an offer: the node can never run this attempt */
    PEER_SAYS_KEPT, /* to a `started`, `end` or cancel message: it is recorded (an `end` durably) */
    PEER_SAYS_STALE,   /* the attempt is over, or belongs to another node */
    PEER_SAYS_UNKNOWN, /* the node does not know the run */
    PEER_SAYS_COUNT
};
const char *peer_get_answer_code_name(enum peer_says s); /* for example "taken" */

struct peer_answer {
    enum peer_says says;
    unsigned slots_free; /* TAKEN, BUSY: free slots after this offer was handled */
    struct facts_cpu cpu;
    uint64_t memory_free_bytes;
    uint64_t wait_us;
    struct route_workers workers;
};
/* Does such a response carry the node's load, which is all of its other fields? */
bool peer_has_answer_load(enum peer_says says);
void peer_answer_write(struct buf *out, const struct peer_answer *a);
/* Returns 0 or -EINVAL. */
int peer_answer_parse(struct str text, struct peer_answer *ret, struct err *e);

/* ---- offer ---- */

/* The payload of `run` is the output, or the result files, of an attempt of `source`. If both
 * are the same run, that file is meant for the run's own replica. */
struct peer_link {
    struct ulid run, source;
    uint64_t bytes;
    uint64_t ended_us; /* of the attempt, if both are the same run */
    uint32_t attempt;
    bool files;
};
void peer_write_file_link_request(struct buf *out, const struct peer_link *link);
int peer_parse_file_link_request(struct str text, struct peer_link *ret, struct err *e);

struct peer_offer {
    struct run run; /* queued; epoch and attempt are set */
    struct job *job;
    /* false: the run has no payload, or the executor has to fetch it from the run's owner
     * (run.payload_bytes tells which) */
    bool has_payload;
    char *payload;
    size_t payload_len;
    struct peer_link link; /* the output that the payload is; `bytes` is 0 if there is none */
    struct route_turn turn;
};
/* If payload.p is NULL, the offer does not include the payload. */
void peer_write_run_offer(struct buf *out, const struct run *run, const struct job *job,
                          struct str payload);
/* The same with peer_offer.link and peer_offer.turn, each of which may be NULL. */
void peer_write_placed_offer(struct buf *out, const struct run *run, const struct job *job,
                             struct str payload, const struct peer_link *link,
                             const struct route_turn *turn);
/* Returns 0 or -EINVAL. */
int peer_parse_run_offer(struct str text, struct peer_offer *ret, struct err *e);
void peer_free_run_offer(struct peer_offer *o);

/* ---- the `started` and `end` messages: an executor reports on an attempt ---- */

struct peer_report {
    struct run run;
    /* the attempt does not count against the run's retries (as job_result.uncharged) */
    bool uncharged;
    struct bytes samples; /* JSON */
    struct bytes files[OUTPUT_FILES];
};
/* Writes an `end` message, or a `started` message, which has no samples and no files. */
void peer_write_attempt_report(struct buf *out, const struct peer_report *r);
/* Returns 0 or -EINVAL. On success the run is either running (`started`) or has ended. */
int peer_parse_attempt_report(struct str text, struct peer_report *ret, struct err *e);
void peer_free_attempt_report(struct peer_report *r);
/* Converts an `end` message into the result that the queue takes. ret->detail points into *r. */
void peer_convert_report_to_result(const struct peer_report *r, struct job_result *ret);

/* ---- the `room` message: a run that has waited long reserves capacity on a node ---- */

/* The capacity that a long-waiting run claims on a node (agent/executor/capacity_claims.h). */
enum { PEER_CAPACITY_LEASE_MAX_MS = 10000 };
struct peer_capacity {
    struct ulid id;
    int64_t since_us;  /* wall clock: when the claim became due. The oldest is served first */
    uint64_t lease_ms; /* the claim lapses unless it is renewed within this time; 0 ends it */
    uint64_t memory_bytes, disk_bytes;
    uint32_t cores_milli;
    uint32_t key;      /* route_turn.key */
    bool is_for_share; /* the run waits there only for its own job's share */
    size_t devices_len;
    struct needs_device devices[NEEDS_KINDS_MAX];
};
void peer_write_capacity_claim(struct buf *out, const struct peer_capacity *r);
int peer_parse_capacity_claim(struct str text, struct peer_capacity *ret,
                              struct err *e); /* -EINVAL */

/* ---- the `about` message: the attempts to cancel or check ---- */

/* POST /v1/peer/check with an empty list asks the node for the attempts that it executes for the
 * sender, the newest first. */

/* As the epoch in a check: only asks whether the node executes the attempt, for whichever owner. */
enum { PEER_ANY_EPOCH = 0 };

struct peer_about {
    struct ulid id;
    uint32_t epoch;
    uint32_t attempt;
    bool known; /* in the response to a check: the node knows this attempt */
    /* Before an adoption: the version of the replica's outbox. A record of the preceding epoch
     * counts as known if its outbox is newer. 0: not compared. */
    uint32_t outbox;
    /* About a replica: its job_replica_get_open_round(). A record that ends this round counts as
     * known, whatever its epoch. 0: not compared. */
    uint32_t open_round;
    /* Before an adoption: the run starts only once, and the replica knows of no start. A record of
     * the preceding epoch counts as known if this or a later attempt may have begun. */
    bool is_unstarted;
    /* In a response: the node got this run from a client and refused it, so it must not start.
     * In POST /v1/peer/where: the owner has just said that it lacks the run. */
    bool is_refused;
};
void peer_write_attempt_list(struct buf *out, const struct peer_about *v, size_t n);
/* Parses up to `max` attempts into v. Returns 0, -E2BIG if there are more, or -EINVAL. */
int peer_parse_attempt_list(struct str text, struct peer_about *v, size_t max, size_t *ret_n,
                            struct err *e);

#endif
