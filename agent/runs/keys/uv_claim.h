/* uv_claim - what the files that claim keys and move claims share. */
#ifndef AGENT_RUNS_KEYS_UV_CLAIM_H
#define AGENT_RUNS_KEYS_UV_CLAIM_H

#include "agent/jobs/uv_store_claims.h"
#include "agent/runs/uv_runs_internal.h"

enum {
    RUNS_ARBITERS = 3, /* nodes that record the claim of a key */
    RUNS_QUORUM = 2,   /* arbiters that have to grant a claim */
    RUNS_CLAIM_ANSWER_MS = 2000,
};

struct runs_claims {
    struct list pending;      /* the claims that this node is making */
    uint64_t short_of_quorum; /* claims that succeeded although too few arbiters responded */
    bool may_have_claims;     /* false: the store's table of claims is empty */
    uint64_t version;         /* the roster's version when `fingerprint` was computed */
    uint64_t fingerprint;     /* equal on nodes that name the same arbiters for every key */
    /* the stored claims have to be sent to their arbiters again (a "walk", uv_claim_move.c) */
    bool is_due;
    bool has_skipped; /* a claim has not reached an arbiter that is missing */
    bool are_placed;  /* the last walk found a quorum for every claim */
    uint64_t next_ms;
    struct runs_claims_walk *walk; /* NULL: no walk is under way */
    struct runs_claim_changes *changes;
};

/* -- uv_claim.c -- */

/* Gets the key's arbiters: the first nodes in the roster's order for the key, reachable or not. */
size_t runs_get_key_arbiters(const struct node *n, struct str key, uint32_t ret[RUNS_ARBITERS]);
/* These convert a claim to and from a JSON object. Reading returns 0 or -EINVAL. */
void runs_claim_write(struct json_w *w, const struct job_store_key *k);
int runs_claim_read(const struct json *v, struct job_store_key *ret, struct err *e);

/* -- uv_claim_move.c -- */

/* Notes that a claim of this idempotency or event key is written to this node's store. If this node
 * is not one of the key's arbiters, or an arbiter is missing, the claim is sent to them later. */
void runs_on_claim_stored(struct node *n, struct str key);
/* Might this node or live member have claims that it has not yet sent to their current arbiters? */
bool runs_may_have_unsent_claims(struct node *n, const char *name);
/* Stores an array of claims that another node moves here, and responds to the query. */
void runs_store_moved_claims(struct node *n, struct query *q, const struct json *claims);

/* -- uv_claim_changes.c -- */

void runs_init_claim_changes(struct node *n);
/* Call whenever the roster's fingerprint has changed. */
void runs_record_roster_for_claims(struct node *n);
/* Makes the next walk send the key, whether or not its arbiters have changed. */
void runs_mark_key_for_move(struct node *n, enum job_store_keys which, struct str key);
/* Call these before and after a walk. The walk marks each key that an arbiter has not confirmed. */
void runs_begin_claim_selection(struct node *n);
void runs_end_claim_selection(struct node *n, bool has_read_all);
/* Does the walk have to send the key to its present arbiters? */
bool runs_must_key_move(struct node *n, enum job_store_keys which, struct str key,
                        const uint32_t *arbiters, size_t len);

#endif
