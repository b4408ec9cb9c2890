/* A node reports a run as known if its record has at least the epoch in the request. */
#include "agent/runs/replicas/inquiry.h"

#include "agent/jobs/replica.h"
#include "common/code_probe.h"

struct inquiry inquiry_make_question(const struct run *run)
{
    return (struct inquiry){ .about = { .id = run->id,
                                        .epoch = run->epoch,
                                        .attempt = run->attempt,
                                        .outbox = run_is_ended(run) ? run->outbox.version : 0,
                                        .open_round = job_replica_get_open_round(run) },
                             .asks[INQUIRY_RECORD] = true,
                             .owner = run_owner(run) };
}

struct peer_about inquiry_write_request(const struct inquiry *q, enum inquiry_part part,
                                        uint32_t to)
{
    struct peer_about about = q->about;

    if (part == INQUIRY_ATTEMPT || q->takes_any_record) {
        about = (struct peer_about){ about.id, PEER_ANY_EPOCH, about.attempt, .known = false };
    } else if ((to == q->owner && !q->is_owner_replaced) || to == q->preferred) {
        about.outbox = 0;
        about.is_unstarted = false;
    } else {
        about.epoch++;
    }
    return about;
}

void inquiry_add_answer(struct inquiry *q, enum inquiry_part part, uint32_t from, bool is_known)
{
    if (is_known) {
        q->found_at[part] = from;
        q->answers.has_attempt |= part == INQUIRY_ATTEMPT;
        q->answers.has_later_record |= part == INQUIRY_RECORD && !q->takes_any_record;
    }
}

bool inquiry_may_be_refused(const struct inquiry *q)
{
    return q->about.epoch == 1 && q->owner == ulid_node(q->about.id);
}

void inquiry_add_silence(struct inquiry *q, enum ownership_silence silence)
{
    if (silence > q->answers.silence) {
        q->answers.silence = silence;
    }
}

/* An adoption from the asking node's replica would undo changes, such as a pipeline's cancel. */
static bool has_newer_outbox(const struct run *run, const struct peer_about *asked)
{
    return asked->outbox != 0 && run_is_ended(run) && run->epoch + 1 == asked->epoch &&
           run->attempt == asked->attempt && run->outbox.version > asked->outbox;
}

/* An adoption from the asking node's replica would start the program a second time. */
static bool knows_of_start(const struct run *run, const struct peer_about *asked)
{
    return asked->is_unstarted && run->launch_boot != 0 && run->epoch + 1 == asked->epoch &&
           run->attempt >= asked->attempt;
}

bool inquiry_does_record_count(const struct peer_about *asked, const struct run *have, bool is_own,
                               uint32_t self, uint32_t asker)
{
    if (!is_own && run_owner(have) == self) {
        /* This node owned the run on a disk that it has lost, and has only got a replica since. */
        CODE_PROBE(replica_of_own_run_on_new_disk);
        return false;
    }
    if (!is_own && !run_is_ended(have) && run_owner(have) == asker && have->epoch == asked->epoch) {
        return false; /* two owners with the same epoch have each given the run up to the other */
    }
    if (asked->open_round != 0 && have->user_retries >= asked->open_round) {
        return true; /* a user's retry wins, even in a lower epoch */
    }
    return have->epoch >= asked->epoch || has_newer_outbox(have, asked) ||
           knows_of_start(have, asked) || job_replica_ends_round(have, asked->open_round);
}

bool inquiry_is_from_successor(const struct peer_about *asked, const struct run *have,
                               uint32_t asker)
{
    return !run_is_ended(have) && asked->epoch == have->epoch + 1 && asker != run_owner(have);
}

bool inquiry_settle_rivalry(struct inquiry *q, uint32_t self, uint32_t asker)
{
    CODE_PROBE_IF(failover_has_two_successors, q->is_owner_replaced);
    q->answers.has_later_record |= q->is_owner_replaced && asker < self;
    return q->is_owner_replaced && self < asker && asker != q->preferred;
}
