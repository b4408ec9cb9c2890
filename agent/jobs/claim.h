/*
 * claim - the rules by which a key names one run id for good. Pure; agent/runs/keys acts on them.
 *
 * If a claim's run is nowhere to be found, the next request creates the run again under the same
 * id. It first *renews* the claim with a later at_us. An arbiter answers with the claim that it had
 * before, so of two requests that renew at once the second learns of the first.
 */
#ifndef AGENT_JOBS_CLAIM_H
#define AGENT_JOBS_CLAIM_H

#include <stdint.h>

#include "common/ids.h"

enum job_claim_how {
    JOB_CLAIM_ASK,  /* claim the key for `run`, unless another run has it */
    JOB_CLAIM_SET,  /* claim the key for `run`, whichever run held it */
    JOB_CLAIM_LOOK, /* only look the key up */
    JOB_CLAIM_DROP, /* release the claim of `run`, unless it was renewed after at_us */
};

struct job_claim {
    enum job_claim_how how;
    struct ulid run;
    struct ulid instead_of; /* only from release 0.6.0: a run whose claim may be replaced */
    uint8_t hash[32];       /* the hash of the request */
    int64_t at_us;
    /* The remaining members are results. */
    bool granted;
    bool is_known; /* the key was claimed before; the next three members describe that claim */
    struct ulid known;
    uint8_t known_hash[32];
    int64_t known_us;
};

/* The arbiter's decision, once is_known and `known` are set: does it carry the request out? */
bool job_claim_is_granted(const struct job_claim *c);
/* The at_us that the arbiter stores. A late message does not undo a renewal. */
int64_t job_claim_get_stored_us(const struct job_claim *c);

enum job_claim_vote {
    JOB_CLAIM_UNOPPOSED,
    JOB_CLAIM_RENEWED, /* another request is creating the same run */
    /* The arbiter has another run, but `own` is a renewal, and may have won before. It has lost
     * only if it gets no quorum. */
    JOB_CLAIM_CONTESTED,
    JOB_CLAIM_OTHER_RUN /* the key names another run, so the claim has lost */
};
/* Judges the claim that an arbiter had (`had`; NULL: none) when `own` arrived. seen_us is the at_us
 * of the claim that `own` renews, or else that of `own`. */
enum job_claim_vote job_claim_judge_vote(const struct job_claim *own, int64_t seen_us,
                                         const struct job_claim *had);

#endif
