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

/* Test 9 of replica.h. Bodies that are equal in these fields too count as the same. */
static int cmp_rest(const struct run *a, const struct run *b)
{
    int c = order(a->state, b->state);

    c = c != 0 ? c : order((uint64_t)a->started_us, (uint64_t)b->started_us);
    c = c != 0 ? c : order(a->launch_boot, b->launch_boot);
    c = c != 0 ? c : order((uint64_t)a->placed_us, (uint64_t)b->placed_us);
    c = c != 0 ? c : order(a->reason, b->reason);
    c = c != 0 ? c : order((uint64_t)a->exit_code + 1, (uint64_t)b->exit_code + 1);
    c = c != 0 ? c : order((uint64_t)a->queued_us, (uint64_t)b->queued_us);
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

/* Tests 1 to 7 of replica.h. */
static int cmp_stage(const struct run *a, const struct run *b)
{
    REQUIRE(ulid_eq(a->id, b->id));
    if (a->user_retries != b->user_retries) {
        return order(a->user_retries, b->user_retries);
    }
    if (rank_of(a) != rank_of(b)) {
        return order(rank_of(a), rank_of(b));
    }
    if (a->reclaims != b->reclaims) {
        return order(a->reclaims, b->reclaims);
    }
    if (has_standing_end(a) != has_standing_end(b)) {
        return order(has_standing_end(a), has_standing_end(b));
    }
    if (a->epoch != b->epoch) {
        return order(a->epoch, b->epoch);
    }
    if (run_is_ended(a) != run_is_ended(b)) {
        return order(run_is_ended(a), run_is_ended(b));
    }
    if (run_is_ended(a) && a->ended_us != b->ended_us) {
        return order((uint64_t)b->ended_us, (uint64_t)a->ended_us); /* the earlier end wins */
    }
    if (a->attempt != b->attempt) {
        return order(a->attempt, b->attempt);
    }
    /* The state is not compared. It goes back when a node has no capacity after all, so two owners
     * could each yield to a record that the other sent at a different time. */
    return order(run_owner(a), run_owner(b));
}

bool job_replica_is_same_stage(const struct run *a, const struct run *b)
{
    return cmp_stage(a, b) == 0;
}

int job_replica_cmp(const struct run *a, const struct run *b)
{
    const int stage = cmp_stage(a, b);

    if (stage != 0) {
        return stage;
    }
    if (a->seq != b->seq) {
        return order(a->seq, b->seq);
    }
    return cmp_rest(a, b);
}

static bool is_later_version(const struct run_outbox *a, const struct run_outbox *b)
{
    return a->version != b->version ? a->version > b->version : a->dropped > b->dropped;
}

/* A lower epoch wins only for what its owner has stored without knowing of the higher epoch: a
 * user's retry, a reclaim or an end. */
static bool may_replace_higher_epoch(const struct run *winner, const struct run *loser)
{
    return winner->user_retries > loser->user_retries || winner->reclaims > loser->reclaims ||
           has_standing_end(winner);
}

struct job_replica_joined job_replica_join(struct run *have, const struct run *come)
{
    struct job_replica_joined joined = { .has_new_body = job_replica_cmp(come, have) > 0 };
    const struct run *loser = come;
    struct run replaced;

    if (joined.has_new_body) {
        replaced = *have;
        loser = &replaced;
        *have = *come;
    }
    INSIST(have->user_retries >= loser->user_retries);
    INSIST(have->epoch >= loser->epoch || may_replace_higher_epoch(have, loser));
    /* An ended record keeps the request too, because an unfinished record may yet replace it. */
    if (loser->cancel_asked && !have->cancel_asked && loser->user_retries == have->user_retries) {
        have->cancel_asked = 1;
        joined.has_gained = true;
    }
    if (job_replica_is_same_stage(have, loser) && is_later_version(&loser->outbox, &have->outbox)) {
        const struct run_outbox earlier = have->outbox;
        have->outbox = loser->outbox;
        joined.has_new_entries = run_outbox_join(&have->outbox, &earlier);
        joined.has_gained = true;
    } else if (job_replica_is_same_stage(have, loser) || job_replica_is_same_end(have, loser)) {
        joined.has_new_entries = run_outbox_join(&have->outbox, &loser->outbox);
        joined.has_gained |= joined.has_new_entries;
    }
    return joined;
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
    REQUIRE(n <= RUN_REPLICA_NODES_MAX);
    r->epoch++;
    r->owner = successor;
    r->seq = 0;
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
