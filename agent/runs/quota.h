/*
 * quota - what all jobs whose names begin with a prefix may have together, in the whole cluster.
 *
 * One node is a quota's keeper. Every node that has such runs tells it a claim: what the node
 * holds, and what its next run needs. The keeper allows that run when it fits beside all that is
 * held and all that others have wanted for longer. A claim replaces the node's one before, so a
 * lost message costs time and never a place.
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
    QUOTA_TEXT_MAX = 512,   /* of a row, of a claim */
    QUOTA_FRESH_MS = 3000,  /* a claim counts for so long */
    QUOTA_CLAIMS_MAX = 4097 /* one of each node */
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

struct quota_claim {
    uint32_t node;
    uint64_t number; /* grows with each claim of that node */
    struct job_amount held;
    struct job_amount want; /* zero: nothing */
};
void quota_claim_write(struct buf *out, const char *prefix, const struct quota_claim *c);
/* Leaves ret->node 0. -EINVAL, -ENOMEM. */
int quota_claim_parse(struct str text, char ret_prefix[RUN_JOB_CAP], struct quota_claim *ret);

/* What a keeper knows. All zero is an empty one. */
struct quota_book {
    struct quota_entry *v;
    size_t len;
    uint64_t turns;
};
void quota_book_release(struct quota_book *b);
/* Is there a claim of this node that still counts? */
bool quota_book_knows(const struct quota_book *b, uint32_t node, uint64_t now_ms);
/* Takes the claim. True: what it wants is allowed, and counts as held from now on. unheard: what
 * nodes hold that the book does not know. */
bool quota_book_claim(struct quota_book *b, const struct quota_claim *c, struct job_amount unheard,
                      struct job_amount most, uint64_t now_ms);

#endif
