/* The claims of runs that have waited long for capacity, sorted by age. */
#include "agent/executor/capacity_claims.h"

#include <errno.h>
#include <string.h>

#include "common/mem.h"

struct claim {
    struct ulid run;
    int64_t since_us;
    uint64_t until_ms;
    bool counts;
    uint64_t memory_bytes, disk_bytes;
    uint32_t cores_milli;
    uint32_t key;          /* of the run's share; 0: none */
    bool is_for_share;     /* the claim withholds only a place in that share */
    struct needs *devices; /* NULL: none */
};

/* Returns the index of the run's claim, or c->len if it has none. */
static size_t index_of(const struct capacity_claims *c, struct ulid run)
{
    size_t i = 0;

    while (i < c->len && !ulid_eq(c->v[i]->run, run)) {
        i++;
    }
    return i;
}

static void remove_at(struct capacity_claims *c, size_t i)
{
    mem_free(c->v[i]->devices);
    mem_free(c->v[i]);
    c->len--;
    memmove(&c->v[i], &c->v[i + 1], (c->len - i) * sizeof(struct claim *));
}

bool capacity_claims_drop(struct capacity_claims *c, struct ulid run)
{
    const size_t i = index_of(c, run);

    if (i == c->len) {
        return false;
    }
    remove_at(c, i);
    return true;
}

static struct claim *claim_new(const struct peer_capacity *from)
{
    struct claim *claim = mem_zalloc(sizeof *claim);

    *claim = (struct claim){ .run = from->id,
                             .since_us = from->since_us,
                             .memory_bytes = from->memory_bytes,
                             .disk_bytes = from->disk_bytes,
                             .cores_milli = from->cores_milli,
                             .key = from->key,
                             .is_for_share = from->is_for_share };
    if (from->devices_len == 0) {
        return claim;
    }
    claim->devices = mem_zalloc(sizeof *claim->devices);
    claim->devices->devices_len = from->devices_len;
    memcpy(claim->devices->devices, from->devices, sizeof from->devices);
    return claim;
}

static bool is_older(const struct claim *a, const struct claim *b)
{
    return a->since_us != b->since_us ? a->since_us < b->since_us : ulid_cmp(a->run, b->run) < 0;
}

int capacity_claims_set(struct capacity_claims *c, const struct peer_capacity *claim, bool own,
                        uint64_t now_ms)
{
    const size_t before = index_of(c, claim->id);
    const bool counted = before < c->len && c->v[before]->counts && !c->v[before]->is_for_share;

    (void)capacity_claims_drop(c, claim->id);
    if (claim->lease_ms == 0) {
        return 0;
    }
    struct claim *fresh = claim_new(claim);
    fresh->until_ms = now_ms + claim->lease_ms;
    fresh->counts = counted || !own || fresh->is_for_share;
    const bool full = c->len == CAPACITY_CLAIMS_MAX;
    if (full && !is_older(fresh, c->v[c->len - 1])) {
        mem_free(fresh->devices);
        mem_free(fresh);
        return -ENOBUFS;
    }
    if (full) {
        remove_at(c, c->len - 1);
    }
    size_t at = c->len++;
    for (; at > 0 && is_older(fresh, c->v[at - 1]); at--) {
        c->v[at] = c->v[at - 1];
    }
    c->v[at] = fresh;
    return full ? -ENOBUFS : 0;
}

bool capacity_claims_lapse(struct capacity_claims *c, uint64_t now_ms)
{
    const size_t before = c->len;

    for (size_t i = c->len; i-- > 0;) {
        if (c->v[i]->until_ms <= now_ms) {
            remove_at(c, i);
        }
    }
    return c->len != before;
}

uint64_t capacity_claims_deadline_ms(const struct capacity_claims *c)
{
    uint64_t first = UINT64_MAX;

    for (size_t i = 0; i < c->len; i++) {
        first = c->v[i]->until_ms < first ? c->v[i]->until_ms : first;
    }
    return first;
}

int64_t capacity_claims_find_oldest_us(const struct capacity_claims *c)
{
    int64_t oldest_us = 0;

    for (size_t i = 0; i < c->len; i++) {
        if (!c->v[i]->is_for_share && (oldest_us == 0 || c->v[i]->since_us < oldest_us)) {
            oldest_us = c->v[i]->since_us;
        }
    }
    return oldest_us;
}

void capacity_claims_release(struct capacity_claims *c)
{
    while (c->len != 0) {
        remove_at(c, c->len - 1);
    }
}

/* Returns 1 + the index of the first device kind in `wanted` that the claim needs too, or 0. */
static uint8_t kind_in_common(const struct claim *claim, const struct needs *wanted)
{
    for (size_t i = 0; claim->devices != NULL && wanted != NULL && i < wanted->devices_len; i++) {
        for (size_t k = 0; k < claim->devices->devices_len; k++) {
            if (strcmp(wanted->devices[i].kind, claim->devices->devices[k].kind) == 0) {
                return (uint8_t)(i + 1);
            }
        }
    }
    return 0;
}

static bool lacks_devices(const struct claim *claim, const struct inventory *stock)
{
    return claim->devices != NULL && inventory_choose(stock, claim->devices, STR(""), NULL) != 0;
}

static void deduct_one(const struct claim *claim, uint64_t disk_wanted,
                       struct route_candidate *node)
{
    const uint64_t held = (uint64_t)node->cpu_held_milli + claim->cores_milli;

    node->memory_free_bytes -= claim->memory_bytes < node->memory_free_bytes
                                   ? claim->memory_bytes
                                   : node->memory_free_bytes;
    node->cpu_held_milli = held < UINT32_MAX ? (uint32_t)held : UINT32_MAX;
    node->slots_free -= node->slots_free != 0 ? 1 : 0;
    if (disk_wanted != 0 && claim->disk_bytes != 0 &&
        disk_wanted + claim->disk_bytes > node->stock->disk_bytes) {
        /* The disk is too small for both runs. node->stock is shared and read-only, so report no
         * free slot instead of less disk. */
        node->slots_free = 0;
    }
}

static void deduct_from_share(const struct claim *claim, struct route_candidate *node)
{
    struct route_share share = route_find_share(&node->sharing, claim->key);

    share.runs++;
    share.busy_milli += claim->cores_milli;
    share.held_milli += claim->cores_milli;
    route_list_share(&node->sharing, &share);
}

void capacity_claims_deduct(const struct capacity_claims *c, const struct inventory *stock,
                            const struct ulid *run, const struct route_request *req,
                            struct route_candidate *node)
{
    const size_t end = run != NULL ? index_of(c, *run) : c->len;
    bool deducted = false;

    for (size_t i = 0; i < end; i++) {
        const struct claim *claim = c->v[i];
        if (!claim->counts || claim->memory_bytes > node->memory_bytes) {
            continue;
        }
        if (req != NULL && claim->key == req->turn.key) {
            deduct_from_share(claim, node);
        }
        if (claim->is_for_share) {
            continue;
        }
        if (req != NULL && node->devices_taken == 0) {
            node->devices_taken = kind_in_common(claim, req->needs);
        }
        if (!deducted && !lacks_devices(claim, stock)) {
            deduct_one(claim, req != NULL ? req->disk_bytes : 0, node);
            deducted = true;
        }
    }
}

static struct route_request request_of(const struct claim *claim)
{
    return (struct route_request){ .memory_bytes = claim->memory_bytes,
                                   .cores_milli = claim->cores_milli,
                                   .disk_bytes = claim->disk_bytes,
                                   .needs = claim->devices,
                                   /* An expected time keeps the run from passing as a first run. */
                                   .turn = { .key = claim->key, .alone_us = 1 } };
}

static bool fits(const struct claim *claim, const struct inventory *stock,
                 const struct route_candidate *node)
{
    const struct route_request req = request_of(claim);

    return route_has_room(&req, node) && claim->disk_bytes <= node->stock->disk_bytes &&
           node->devices_taken == 0 && !lacks_devices(claim, stock);
}

void capacity_claims_note_large(struct capacity_claims *c, const struct inventory *stock,
                                const struct route_candidate *node)
{
    for (size_t i = 0; i < c->len; i++) {
        c->v[i]->counts = c->v[i]->counts || !fits(c->v[i], stock, node);
    }
}

void capacity_claims_note_passed(struct capacity_claims *c, const struct route_sharing *sharing,
                                 const struct route_share *starter)
{
    for (size_t i = 0; i < c->len; i++) {
        const struct route_share own = route_find_share(sharing, c->v[i]->key);
        const bool holds_less = (uint64_t)own.held_milli * (1 + starter->priority) <
                                (uint64_t)starter->held_milli * (1 + own.priority);
        c->v[i]->counts = c->v[i]->counts || (own.key != starter->key && holds_less);
    }
}

static bool may_pass_claim(const struct claim *claim, const struct claim *ahead,
                           const struct route_sharing *sharing)
{
    const struct route_share own = route_find_share(sharing, claim->key);
    const struct route_share other = route_find_share(sharing, ahead->key);
    const bool is_larger = ahead->cores_milli > claim->cores_milli ||
                           ahead->memory_bytes > 2 * claim->memory_bytes ||
                           ahead->disk_bytes > claim->disk_bytes || ahead->devices != NULL;

    return !is_larger && 2 * (uint64_t)own.held_milli * (1 + other.priority) <
                             (uint64_t)other.held_milli * (1 + own.priority);
}

void capacity_claims_favour_small_shares(struct capacity_claims *c,
                                         const struct route_sharing *sharing)
{
    for (size_t i = 1; i < c->len; i++) {
        struct claim *claim = c->v[i];
        size_t at = i;
        for (; at > 0 && may_pass_claim(claim, c->v[at - 1], sharing); at--) {
            c->v[at] = c->v[at - 1];
            claim->counts = true;
        }
        c->v[at] = claim;
    }
}

bool capacity_claims_counts(const struct capacity_claims *c, struct ulid run)
{
    const size_t i = index_of(c, run);

    return i < c->len && c->v[i]->counts;
}

bool capacity_claims_ready(const struct capacity_claims *c, const struct inventory *stock,
                           struct ulid run, const struct route_candidate *node)
{
    struct route_candidate left = *node;

    if (!capacity_claims_counts(c, run)) {
        return false;
    }
    const struct claim *claim = c->v[index_of(c, run)];
    const struct route_request req = request_of(claim);
    capacity_claims_deduct(c, stock, &run, &req, &left);
    return fits(claim, stock, &left);
}
