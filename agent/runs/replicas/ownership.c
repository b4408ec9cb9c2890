/* The table of README.md. The numbers in the comments are its rows. */
#include "agent/runs/replicas/ownership.h"

#include "common/insist.h"

enum ownership_stage ownership_get_stage(const struct run *run)
{
    if (run_is_ended(run)) {
        return OWNERSHIP_ENDED;
    }
    return run->state == RUN_QUEUED && !run_is_batch(run) ? OWNERSHIP_QUEUED : OWNERSHIP_PLACED;
}

static bool is_attempt_found(const struct ownership_facts *f)
{
    return f->stage == OWNERSHIP_QUEUED && f->answers.has_attempt;
}

/* An unfinished run cannot wait for ever for a member that gossips but does not answer. */
static bool is_answer_awaited(const struct ownership_facts *f)
{
    return f->answers.silence == OWNERSHIP_NEW_SILENCE ||
           (f->answers.silence == OWNERSHIP_LONG_SILENCE && f->stage == OWNERSHIP_ENDED);
}

static enum ownership_verdict decide_as_owner(const struct ownership_facts *f)
{
    REQUIRE(f->age != OWNERSHIP_EXPIRED);
    if (f->answers.has_later_record) {
        return f->may_reclaim ? OWNERSHIP_KEEP : OWNERSHIP_YIELD; /* 1, 2 */
    }
    if (is_attempt_found(f)) {
        return OWNERSHIP_ATTACH; /* 3 */
    }
    if (f->witness == OWNERSHIP_WITNESS_KNOWS) {
        return OWNERSHIP_KEEP; /* 4 */
    }
    if (f->age == OWNERSHIP_UNCHECKED || f->witness == OWNERSHIP_WITNESS_AWAITED ||
        is_answer_awaited(f)) {
        return OWNERSHIP_WAIT; /* 5 */
    }
    if ((f->age == OWNERSHIP_RESTORED || f->witness == OWNERSHIP_WITNESS_LACKS) &&
        !f->answers.were_asked) {
        return OWNERSHIP_ASK; /* 6 */
    }
    if (f->age == OWNERSHIP_RESTORED && f->witness == OWNERSHIP_WITNESS_LACKS) {
        return OWNERSHIP_DROP; /* 7 */
    }
    return OWNERSHIP_KEEP; /* 8 */
}

static enum ownership_verdict decide_as_replica_node(const struct ownership_facts *f)
{
    const bool is_present = f->owner == OWNERSHIP_OWNER_PRESENT;
    const bool is_unasked = f->witness == OWNERSHIP_WITNESS_UNASKED;

    if (f->answers.has_later_record) {
        return OWNERSHIP_YIELD; /* 9 */
    }
    if (f->owner == OWNERSHIP_OWNER_RELEASING) {
        return OWNERSHIP_ADOPT; /* 10 */
    }
    if (f->witness == OWNERSHIP_WITNESS_KNOWS || (is_present && is_unasked)) {
        return OWNERSHIP_KEEP; /* 11 */
    }
    if (f->age == OWNERSHIP_EXPIRED && (is_present || f->owner == OWNERSHIP_OWNER_GIVEN_UP)) {
        return OWNERSHIP_DROP; /* 12 */
    }
    if (f->age == OWNERSHIP_RESTORED && is_present && f->witness == OWNERSHIP_WITNESS_LACKS) {
        return OWNERSHIP_DROP; /* 13 */
    }
    if (!f->may_take_over || f->age == OWNERSHIP_UNCHECKED || f->age == OWNERSHIP_EXPIRED ||
        f->owner == OWNERSHIP_OWNER_RETURNING || f->witness == OWNERSHIP_WITNESS_AWAITED) {
        return OWNERSHIP_WAIT; /* 14 */
    }
    if (is_unasked && !f->is_successor) {
        return OWNERSHIP_WAIT; /* 15 */
    }
    if (!f->answers.were_asked) {
        return OWNERSHIP_ASK; /* 16 */
    }
    if (is_answer_awaited(f)) {
        return OWNERSHIP_WAIT; /* 17 */
    }
    return is_attempt_found(f) ? OWNERSHIP_ATTACH : OWNERSHIP_ADOPT; /* 18, 19 */
}

enum ownership_verdict ownership_decide_run(const struct ownership_facts *f)
{
    return f->owner == OWNERSHIP_OWNER_SELF ? decide_as_owner(f) : decide_as_replica_node(f);
}
