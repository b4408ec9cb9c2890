#include "agent/jobs/claim.h"

bool job_claim_is_granted(const struct job_claim *c)
{
    if (c->how == JOB_CLAIM_LOOK) {
        return false;
    }
    if (c->how == JOB_CLAIM_SET || !c->is_known) {
        return true;
    }
    if (c->how == JOB_CLAIM_DROP) {
        return ulid_eq(c->known, c->run) && c->known_us <= c->at_us;
    }
    return ulid_eq(c->known, c->run) || ulid_eq(c->known, c->instead_of);
}

int64_t job_claim_get_stored_us(const struct job_claim *c)
{
    if (c->is_known && ulid_eq(c->known, c->run) && c->known_us > c->at_us) {
        return c->known_us;
    }
    return c->at_us;
}

enum job_claim_vote job_claim_judge_vote(const struct job_claim *own, int64_t seen_us,
                                         const struct job_claim *had)
{
    if (had == NULL) {
        return JOB_CLAIM_UNOPPOSED;
    }
    if (!ulid_eq(had->run, own->run)) {
        const bool is_renewal = own->how == JOB_CLAIM_ASK && seen_us != own->at_us;
        return is_renewal ? JOB_CLAIM_CONTESTED : JOB_CLAIM_OTHER_RUN;
    }
    if (had->at_us > seen_us && had->at_us != own->at_us) {
        return JOB_CLAIM_RENEWED;
    }
    return JOB_CLAIM_UNOPPOSED;
}
