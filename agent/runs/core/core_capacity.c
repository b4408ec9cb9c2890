/*
 * Capacity claims of this node's runs. A run that smaller runs keep overtaking claims capacity on
 * one node, so that it does not starve.
 *
 *   no capacity for RUNS_CLAIM_MS ─> claim here, or at a peer ─> renewed ─> ready ─> placed first
 *                                      └─ ends when the run no longer waits for capacity
 *
 * The claimed node's side is agent/executor/capacity_claims.h. While the claim exists, the run
 * still takes free capacity on any node.
 */
#include <string.h>

#include "agent/runs/core/core_internal.h"
#include "common/backoff.h"
#include "common/insist.h"
#include "common/mem.h"

enum {
    /* A run that found no capacity returns its permit to start (under a rate or quota) and requests
     * it again. If the run has not come back to placement after this time, that limit is holding it
     * back, and its claim on capacity ends. */
    GRANT_MS = 2 * JOB_NO_ROOM_MS + 500,
    PRIORITY_MAX = 100, /* the highest run_policy.priority */
    /* A peer is preferred to this node only if its estimate_node_shortfall() is smaller by this
     * many thousandths.
     */
    PEER_MARGIN = 100,
};

struct runs_capacity_claim {
    struct peer_capacity capacity;
    char peer[RUN_NODE_CAP]; /* the claimed node; "": this node */
    bool ready;              /* the peer's last response said that the capacity is free */
    unsigned moves;
    uint64_t missed_ms; /* when the run last failed to find capacity */
    uint64_t renew_ms, move_ms;
};

static struct runs_capacity_claim *find_claim(const struct runs_core *c, struct ulid run)
{
    for (size_t i = 0; i < c->claims_len; i++) {
        if (ulid_eq(c->claims[i]->capacity.id, run)) {
            return c->claims[i];
        }
    }
    return NULL;
}

/* Withdraws the claim from its node. Returns true if that has freed capacity on this node. */
static bool withdraw_claim(struct runs_core *c, struct runs_capacity_claim *claim)
{
    claim->ready = false;
    if (claim->peer[0] == '\0') {
        return capacity_claims_drop(capacity_claims(c->capacity), claim->capacity.id);
    }
    if (c->ended_len < RUNS_CLAIMS_MAX) {
        c->ended[c->ended_len].run = claim->capacity.id;
        memcpy(c->ended[c->ended_len++].peer, claim->peer, RUN_NODE_CAP);
    }
    return false;
}

static bool remove_claim(struct runs_core *c, struct runs_capacity_claim *claim)
{
    const bool freed = withdraw_claim(c, claim);
    size_t i = 0;

    while (c->claims[i] != claim) {
        i++;
    }
    c->claims_len--;
    memmove(&c->claims[i], &c->claims[i + 1],
            (c->claims_len - i) * sizeof(struct runs_capacity_claim *));
    mem_free(claim);
    return freed;
}

/* Adds a claim, keeping c->claims sorted by age. Returns NULL if the list is full of older claims,
 * or memory is short. */
static struct runs_capacity_claim *claim_add(struct runs_core *c, struct ulid run, int64_t since_us,
                                             struct runs_effects *fx)
{
    if (c->claims_len == RUNS_CLAIMS_MAX) {
        fx->claim_lost = true;
        if (c->claims[c->claims_len - 1]->capacity.since_us <= since_us) {
            return NULL;
        }
        fx->capacity_freed = remove_claim(c, c->claims[c->claims_len - 1]) || fx->capacity_freed;
    }
    struct runs_capacity_claim *claim = mem_zalloc(sizeof *claim);
    claim->capacity.id = run;
    claim->capacity.since_us = since_us;
    claim->capacity.lease_ms = RUNS_CLAIM_LEASE_MS;
    size_t at = c->claims_len++;
    for (; at > 0 && c->claims[at - 1]->capacity.since_us > since_us; at--) {
        c->claims[at] = c->claims[at - 1];
    }
    c->claims[at] = claim;
    return claim;
}

/* ---- choosing the node ---- */

static bool is_claim_on_node(const struct runs_core *c, const struct runs_capacity_claim *claim,
                             size_t i)
{
    return i == 0 ? claim->peer[0] == '\0' : strcmp(c->peers[i - 1]->name, claim->peer) == 0;
}

/* Could the candidate take the run once other runs have ended? */
static bool can_claim_capacity_on_node(const struct runs_core *c, size_t i)
{
    const enum route_verdict_kind kind = c->verdicts[i].kind;

    return route_is_scored(&c->verdicts[i]) || kind == ROUTE_DISK_TAKEN ||
           kind == ROUTE_DEVICE_TAKEN;
}

/* Of a resource of size `all`, `free` is unused. Returns how many thousandths of the used part have
 * to become free for `wanted` to fit. */
static uint64_t compute_shortfall(uint64_t wanted, uint64_t free, uint64_t all)
{
    if (wanted <= free) {
        return 0;
    }
    return wanted >= all ? 1000 : (uint64_t)(1000 * (double)(wanted - free) / (double)(all - free));
}

/* Estimates how far candidate i is from having room for the run, in thousandths of its load that
 * have to end. It is unknown when runs will end, so the node with the smallest such share counts as
 * the one that has room soonest. */
static uint64_t estimate_node_shortfall(const struct runs_core *c, const struct route_request *req,
                                        size_t i)
{
    const struct route_candidate *n = &c->candidates[i];
    const uint32_t capacity = n->cpu_room_milli;
    const uint64_t lacks[] = {
        compute_shortfall(req->memory_bytes, n->memory_free_bytes, n->memory_bytes),
        capacity == 0
            ? 0
            : compute_shortfall(route_cores_of(req),
                                capacity > n->cpu_held_milli ? capacity - n->cpu_held_milli : 0,
                                capacity),
        compute_shortfall(1, n->slots_free, n->slots),
        n->stock == NULL ? 0
                         : compute_shortfall(req->disk_bytes, n->stock->disk_bytes, n->disk_bytes),
        c->verdicts[i].kind == ROUTE_DEVICE_TAKEN ? 1000 : 0,
        /* The job has its turn there anyway, so a node that other jobs fill comes first. */
        c->verdicts[i].job_full ? 2000 : 0,
    };
    uint64_t most = 0;

    for (size_t k = 0; k < ARRAY_LEN(lacks); k++) {
        most = lacks[k] > most ? lacks[k] : most;
    }
    return most + (i == 0 ? 0 : PEER_MARGIN);
}

/* Returns the index of the best candidate to claim capacity on, other than `except`: the one with
 * the fewest `fails`, then the smallest estimate_node_shortfall(). Returns `len` if there is none.
 */
static size_t find_best_node_to_claim(const struct runs_core *c, const struct route_request *req,
                                      size_t len, size_t except)
{
    size_t best = len;

    for (size_t i = 0; i < len; i++) {
        if (i == except || !can_claim_capacity_on_node(c, i)) {
            continue;
        }
        if (best == len || c->candidates[i].fails < c->candidates[best].fails ||
            (c->candidates[i].fails == c->candidates[best].fails &&
             estimate_node_shortfall(c, req, i) < estimate_node_shortfall(c, req, best))) {
            best = i;
        }
    }
    return best;
}

static void set_claimed_resources(struct peer_capacity *capacity, const struct route_request *req,
                                  const struct route_candidate *at)
{
    capacity->memory_bytes = req->memory_bytes;
    capacity->disk_bytes = req->disk_bytes;
    capacity->cores_milli = route_get_cores_on(req, at);
    capacity->key = req->turn.key;
    capacity->is_for_share = route_judge_room(req, at) == ROUTE_ROOM_TURN;
    capacity->devices_len = req->needs != NULL ? req->needs->devices_len : 0;
    if (capacity->devices_len != 0) {
        memcpy(capacity->devices, req->needs->devices, sizeof capacity->devices);
    }
}

/* Returns the candidate that should have the claim from now on. A claim stays on its node until
 * move_ms, because the capacity there is gradually becoming free. */
static size_t choose_claim_node(struct runs_core *c, struct runs_capacity_claim *claim,
                                const struct route_request *req, size_t len)
{
    size_t at = 0;

    while (at < len && !is_claim_on_node(c, claim, at)) {
        at++;
    }
    if (at == len || !can_claim_capacity_on_node(c, at)) {
        return find_best_node_to_claim(c, req, len, len);
    }
    if (c->now_ms < claim->move_ms) {
        return at;
    }
    const size_t other = find_best_node_to_claim(c, req, len, at);
    if (other == len || c->candidates[other].fails > c->candidates[at].fails) {
        return at;
    }
    claim->moves++;
    return other;
}

/* Returns the candidate for the run's claim, which may be NULL so far; `len` if there is none. */
static size_t choose_node_for_claim(struct runs_core *c, struct runs_capacity_claim *claim,
                                    const struct route_request *req, const struct runs_effects *fx)
{
    const size_t len = fx->candidates_len;
    const ptrdiff_t hold = fx->decision.hold;
    bool has_room = false;

    for (size_t i = 0; i < len; i++) {
        has_room = has_room || c->verdicts[i].kind == ROUTE_FIT;
    }
    if (hold < 0 || (fx->decision.waits_for_job && !has_room)) {
        return claim == NULL ? find_best_node_to_claim(c, req, len, len)
                             : choose_claim_node(c, claim, req, len);
    }
    /* Placement has passed over free capacity to wait for a better node. */
    return can_claim_capacity_on_node(c, (size_t)hold) && c->verdicts[hold].kind != ROUTE_FIT
               ? (size_t)hold
               : len;
}

void runs_core_update_unplaced_run_claim(struct runs_core *c, const struct run *run,
                                         const struct route_request *req, struct runs_effects *fx)
{
    const uint32_t priority =
        run->policy.priority < PRIORITY_MAX ? run->policy.priority : PRIORITY_MAX;
    /* A job has one claim at a time. The places of long runs are not free again soon, so a job of
     * long runs must not miss many of them between two claims. */
    const uint64_t usual_ms =
        req->turn.alone_us >= ROUTE_LONG_US ? RUNS_CLAIM_MS / 10 : RUNS_CLAIM_MS;
    const uint64_t due_ms = usual_ms - usual_ms * 9 / 10 * priority / PRIORITY_MAX;
    const uint64_t waited_ms = job_core_missed_ms(c->jobs, run->id, c->now_ms);
    const size_t len = fx->candidates_len;
    struct runs_capacity_claim *claim = find_claim(c, run->id);
    const bool is_new = claim == NULL;

    if (waited_ms < due_ms || job_core_waits(c->jobs, run->id) == JOB_WAITS_NOT) {
        return;
    }
    const size_t at = choose_node_for_claim(c, claim, req, fx);
    if (at == len) {
        fx->capacity_freed = (!is_new && remove_claim(c, claim)) || fx->capacity_freed;
        return;
    }
    if (is_new && (claim = claim_add(c, run->id, c->now_us - (int64_t)(waited_ms - due_ms) * 1000,
                                     fx)) == NULL) {
        return;
    }
    set_claimed_resources(&claim->capacity, req, &c->candidates[at]);
    claim->missed_ms = c->now_ms;
    if (is_new || !is_claim_on_node(c, claim, at)) {
        fx->capacity_freed = (!is_new && withdraw_claim(c, claim)) || fx->capacity_freed;
        run_set_text(claim->peer, sizeof claim->peer, at == 0 ? STR("") : c->candidates[at].node);
        claim->renew_ms = c->now_ms;
        claim->move_ms =
            c->now_ms + backoff_get_pause_ms(claim->moves + 1, RUNS_CLAIM_MOVE_MS, UINT32_MAX);
    }
}

/* ---- while a claim exists ---- */

void runs_core_add_claimed_capacity(struct runs_core *c, struct ulid run, size_t len)
{
    const struct runs_capacity_claim *claim = find_claim(c, run);

    for (size_t i = 1; claim != NULL && claim->ready && i < len; i++) {
        struct route_candidate *peer = &c->candidates[i];
        if (is_claim_on_node(c, claim, i)) {
            const uint32_t cores = claim->capacity.cores_milli;
            const uint32_t most = peer->cpu_room_milli > cores ? peer->cpu_room_milli - cores : 0;
            peer->slots_free = peer->slots_free != 0 ? peer->slots_free : 1;
            peer->memory_free_bytes = peer->memory_free_bytes > claim->capacity.memory_bytes
                                          ? peer->memory_free_bytes
                                          : claim->capacity.memory_bytes;
            peer->cpu_held_milli = peer->cpu_room_milli == 0 || peer->cpu_held_milli < most
                                       ? peer->cpu_held_milli
                                       : most;
            route_list_share(&peer->sharing, &(struct route_share){ .key = claim->capacity.key });
            peer->stock = NULL;
            peer->wait_us = 0;
            peer->probed = true;
        }
    }
}

void runs_core_on_claim_answer(struct runs_core *c, struct ulid run, const char *peer, bool ready)
{
    struct runs_capacity_claim *claim = find_claim(c, run);

    if (claim != NULL && strcmp(claim->peer, peer) == 0) {
        claim->ready = ready;
    }
}

static bool is_claim_obsolete(const struct runs_core *c, const struct runs_capacity_claim *claim)
{
    const enum job_waits waits = job_core_waits(c->jobs, claim->capacity.id);

    return waits == JOB_WAITS_NOT ||
           (waits == JOB_WAITS_GRANT && c->now_ms >= claim->missed_ms + GRANT_MS) ||
           (claim->peer[0] != '\0' && runs_core_peer_find(c, str_of(claim->peer)) == NULL);
}

bool runs_core_claims_tick(struct runs_core *c)
{
    struct ulid first = { .b = { 0 } };
    bool again = false;

    for (size_t i = c->claims_len; i-- > 0;) {
        struct runs_capacity_claim *claim = c->claims[i];
        if (is_claim_obsolete(c, claim)) {
            again = remove_claim(c, claim) || again;
        } else if (claim->peer[0] == '\0' && c->now_ms >= claim->renew_ms) {
            (void)capacity_claim(c->capacity, &claim->capacity, true,
                                 c->now_ms); /* if this fails, the next renewal tries again */
            claim->renew_ms = c->now_ms + RUNS_CLAIM_RENEW_MS;
        }
    }
    again = capacity_claims_lapse(capacity_claims(c->capacity), c->now_ms) || again;
    for (size_t i = 0; i < c->claims_len && ulid_is_zero(first); i++) {
        const struct runs_capacity_claim *claim = c->claims[i];
        if (claim->peer[0] == '\0' ? capacity_claim_ready(c->capacity, claim->capacity.id)
                                   : claim->ready) {
            first = claim->capacity.id;
        }
    }
    if (!ulid_eq(first, c->claim_first)) {
        c->claim_first = first;
        job_core_put_first(c->jobs, first);
        again = again || !ulid_is_zero(first);
    }
    return again;
}

bool runs_core_next_claim_to_send(struct runs_core *c, char peer[RUN_NODE_CAP],
                                  struct peer_capacity *ret)
{
    if (c->ended_len != 0) {
        c->ended_len--;
        memcpy(peer, c->ended[c->ended_len].peer, RUN_NODE_CAP);
        *ret = (struct peer_capacity){ .id = c->ended[c->ended_len].run };
        return true;
    }
    for (size_t i = 0; i < c->claims_len; i++) {
        struct runs_capacity_claim *claim = c->claims[i];
        if (claim->peer[0] != '\0' && c->now_ms >= claim->renew_ms) {
            claim->renew_ms = c->now_ms + RUNS_CLAIM_RENEW_MS;
            memcpy(peer, claim->peer, RUN_NODE_CAP);
            *ret = claim->capacity;
            return true;
        }
    }
    return false;
}

uint64_t runs_core_get_claims_deadline_ms(const struct runs_core *c)
{
    uint64_t first = capacity_claims_deadline_ms(capacity_claims(c->capacity));

    for (size_t i = 0; i < c->claims_len; i++) {
        first = c->claims[i]->renew_ms < first ? c->claims[i]->renew_ms : first;
    }
    return first;
}

void runs_core_free_claims(struct runs_core *c)
{
    while (c->claims_len != 0) {
        mem_free(c->claims[--c->claims_len]);
    }
}
