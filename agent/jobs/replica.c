/* The rules of replicated runs: succession, and the order of records (replica.h). */
#include "agent/jobs/replica.h"

#include <string.h>

#include "common/insist.h"

static bool has(const uint32_t *ids, size_t n, uint32_t id)
{
    for (size_t i = 0; i < n; i++) {
        if (ids[i] == id) {
            return true;
        }
    }
    return false;
}

uint32_t job_replica_successor(const struct run *r, const uint32_t *live, size_t n)
{
    for (size_t i = 0; i < r->replica_nodes_len; i++) {
        if (has(live, n, r->replica_nodes[i])) {
            return r->replica_nodes[i];
        }
    }
    return 0;
}

bool job_replica_enough(size_t alive, uint64_t replicas_min)
{
    return alive + 1 >= replicas_min;
}

static int order(uint64_t a, uint64_t b)
{
    return a < b ? -1 : a > b ? 1 : 0;
}

/* Breaks a tie between two records of a run that agree in epoch, end time, attempt and owner, by
 * comparing their other fields. Records that are equal in these too count as the same record on
 * every node. */
static int cmp_rest(const struct run *a, const struct run *b)
{
    int c = order(a->state, b->state);

    c = c != 0 ? c : order(a->outbox.version, b->outbox.version);
    c = c != 0 ? c : order((uint64_t)a->started_us, (uint64_t)b->started_us);
    c = c != 0 ? c : order(a->launch_boot, b->launch_boot);
    c = c != 0 ? c : order((uint64_t)a->placed_us, (uint64_t)b->placed_us);
    c = c != 0 ? c : order(a->reason, b->reason);
    c = c != 0 ? c : order((uint64_t)a->exit_code + 1, (uint64_t)b->exit_code + 1);
    c = c != 0 ? c : order((uint64_t)a->queued_us, (uint64_t)b->queued_us);
    c = c != 0 ? c : order(a->cancel_asked, b->cancel_asked);
    c = c != 0 ? c : order(a->retries, b->retries);
    c = c != 0 ? c : order(a->output_bytes, b->output_bytes);
    c = c != 0 ? c : strcmp(a->node, b->node);
    c = c != 0 ? c : order(a->replica_nodes_len, b->replica_nodes_len);
    return c != 0 ? c : memcmp(a->replica_nodes, b->replica_nodes, sizeof a->replica_nodes);
}

/* Does the record have an end that wins over a higher epoch? */
static bool has_standing_end(const struct run *r)
{
    return run_is_ended(r) && r->state != RUN_LOST;
}

/* Ranks a record for step 2 of the merge order (replica.h); the higher rank wins. 2: cancelled.
 * 1: succeeded. 0: any other record. */
static unsigned rank_of(const struct run *r)
{
    if (r->state == RUN_CANCELLED) {
        return 2;
    }
    return r->state == RUN_SUCCEEDED;
}

uint32_t job_replica_get_open_round(const struct run *r)
{
    return !run_is_ended(r) ? r->user_retries + 1U : 0;
}

bool job_replica_ends_round(const struct run *r, uint32_t open_round)
{
    return open_round != 0 && has_standing_end(r) && r->user_retries + 1U >= open_round;
}

bool job_replica_is_same_end(const struct run *a, const struct run *b)
{
    return run_is_ended(a) && a->state == b->state && a->ended_us == b->ended_us &&
           a->attempt == b->attempt;
}

int job_replica_cmp(const struct run *a, const struct run *b)
{
    bool ended_a = run_is_ended(a);
    bool ended_b = run_is_ended(b);
    int c = order(a->user_retries, b->user_retries);

    REQUIRE(ulid_eq(a->id, b->id));
    c = c != 0 ? c : order(rank_of(a), rank_of(b));
    c = c != 0 ? c : order(a->reclaims, b->reclaims);
    c = c != 0 ? c : order(has_standing_end(a), has_standing_end(b));
    c = c != 0 ? c : order(a->epoch, b->epoch);
    c = c != 0 ? c : order(ended_a, ended_b);
    if (c == 0 && ended_a) {
        c = order((uint64_t)b->ended_us, (uint64_t)a->ended_us); /* the earlier end wins */
    }
    c = c != 0 ? c : order(a->attempt, b->attempt);
    /* Compare the owner before the state. The state goes back when a node has no capacity after
     * all, so two owners could each yield to a record that the other sent at a different time. */
    c = c != 0 ? c : order(run_owner(a), run_owner(b));
    return c != 0 ? c : cmp_rest(a, b);
}

enum job_replica_verdict job_replica_judge(const struct run *have, const struct run *come)
{
    if (have->epoch == come->epoch && run_owner(have) == run_owner(come)) {
        if (job_replica_is_same_end(have, come) && come->outbox.version > have->outbox.version) {
            return JOB_REPLICA_TAKE;
        }
        if (run_is_ended(have)) {
            return run_is_ended(come) ? JOB_REPLICA_SAME : JOB_REPLICA_STALE;
        }
        return run_is_ended(come) || come->attempt >= have->attempt ? JOB_REPLICA_TAKE
                                                                    : JOB_REPLICA_STALE;
    }
    int c = job_replica_cmp(have, come);
    return c < 0 ? JOB_REPLICA_TAKE : c == 0 ? JOB_REPLICA_SAME : JOB_REPLICA_STALE;
}

bool job_replica_drops_cancel(const struct run *have, const struct run *come)
{
    return have->cancel_asked && !come->cancel_asked && !run_is_ended(come) &&
           have->user_retries == come->user_retries;
}

bool job_replica_doubled(const struct run *stands, const struct run *other)
{
    const bool was_retried =
        stands->user_retries > other->user_retries && other->state != RUN_SUCCEEDED;

    return run_is_ended(other) && !was_retried && !job_replica_is_same_end(stands, other) &&
           (stands->epoch != other->epoch || run_owner(stands) != run_owner(other));
}

bool job_replica_should_reclaim(const struct run *own, const struct run *come)
{
    if (own->state != RUN_RUNNING || own->cancel_asked || come->cancel_asked ||
        rank_of(come) != 0) {
        return false;
    }
    return run_owner(come) != run_owner(own) && come->user_retries == own->user_retries &&
           come->reclaims == own->reclaims && own->reclaims < UINT16_MAX &&
           come->epoch >= own->epoch && job_replica_cmp(come, own) > 0;
}

void job_replica_take_over(struct run *r, uint32_t successor, const uint32_t *replica_nodes,
                           size_t n)
{
    REQUIRE(n <= RUN_REPLICA_NODES_MAX && !run_is_ended(r));
    r->epoch++;
    r->owner = successor;
    run_set_replica_nodes(r, replica_nodes, n);
}

bool job_replica_add_node(struct run *r, uint32_t replica_node, const uint32_t *live, size_t n)
{
    if (has(r->replica_nodes, r->replica_nodes_len, replica_node)) {
        return false;
    }
    for (size_t i = 0; i < r->replica_nodes_len; i++) {
        if (!has(live, n, r->replica_nodes[i])) {
            r->replica_nodes[i] = replica_node;
            return true;
        }
    }
    if (r->replica_nodes_len == RUN_REPLICA_NODES_MAX) {
        return false;
    }
    r->replica_nodes[r->replica_nodes_len++] = replica_node;
    return true;
}
