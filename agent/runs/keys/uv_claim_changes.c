/*
 * Says which stored keys a walk of uv_claim_move.c has to send. A key is at its arbiters, and is
 * left out, unless one of these applies:
 *
 *   - A roster since the start of the last complete walk names other arbiters for the key than the
 *     present roster, or other disks for them. All those rosters count, because the key may have
 *     been claimed under any of them.
 *   - The key is marked, because some arbiter may lack it.
 *   - The history is incomplete: after a start, a read error, or more than ROSTERS_MAX changes.
 */
#include <string.h>

#include "agent/runs/keys/uv_claim.h"
#include "agent/runs/replicas/uv_replicas.h"
#include "common/code_probe.h"
#include "common/rendezvous.h"

enum {
    ROSTERS_MAX = 16,
    /* A mark is a bit that the key's hash chooses. Keys that share a bit are sent needlessly. */
    MARK_BITS = 128 * 1024,
};

/* The nodes whose replicas counted at some time. */
struct past_roster {
    struct roster_nodes nodes;
    uint64_t *disks; /* in the order of nodes.ids */
    uint32_t *ids;
    uint16_t *zones;
};

/* Tombstones have their own bits, because retention marks all runs that it deletes. */
struct marks {
    uint8_t claims[MARK_BITS / 8], tombstones[MARK_BITS / 8];
};

struct runs_claim_changes {
    struct past_roster rosters[ROSTERS_MAX]; /* the oldest first; the last is the present roster */
    size_t len;
    size_t outdated; /* the rosters from before the start of the current walk */
    bool is_complete;
    struct marks marks; /* for the next walk */
    /* The current walk: */
    bool sends_all;
    struct marks walk_marks;
};

/* ---- rosters ---- */

static void drop_oldest_rosters(struct runs_claim_changes *x, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        (void)scope_free(x->rosters[i].disks);
        (void)scope_free(x->rosters[i].ids);
        (void)scope_free(x->rosters[i].zones);
    }
    x->len -= count;
    x->outdated -= count < x->outdated ? count : x->outdated;
    memmove(x->rosters, x->rosters + count, x->len * sizeof x->rosters[0]);
}

/* A zone's number is the position of its first node. A node without a zone is a zone by itself. */
static uint16_t find_zone_number(const struct node *n, const uint32_t *ids, size_t at)
{
    const char *zone = roster_get_zone(n, ids[at]);
    size_t first = zone[0] != '\0' ? 0 : at;

    while (strcmp(roster_get_zone(n, ids[first]), zone) != 0) {
        first++;
    }
    return (uint16_t)first;
}

void runs_record_roster_for_claims(struct node *n)
{
    struct runs_claim_changes *x = n->runs->claims->changes;
    const size_t cap = roster_count_replica_nodes(n) + 1;

    if (x->len == ROSTERS_MAX) {
        drop_oldest_rosters(x, 1);
        x->is_complete = false;
        x->sends_all = true;
    }
    struct past_roster *r = &x->rosters[x->len++];
    r->disks = scope_alloc(&n->scope, cap * sizeof *r->disks, NULL);
    r->ids = scope_alloc(&n->scope, cap * sizeof *r->ids, NULL);
    r->zones = scope_alloc(&n->scope, cap * sizeof *r->zones, NULL);
    r->nodes = (struct roster_nodes){ r->ids, r->zones,
                                      roster_choose_replica_nodes(n, 0, 0, r->ids, cap) };
    for (size_t i = 0; i < r->nodes.len; i++) {
        r->disks[i] = roster_get_disk_id(n, r->ids[i]);
        r->zones[i] = find_zone_number(n, r->ids, i);
    }
}

static bool had_same_arbiters(const struct node *n, const struct past_roster *r, uint64_t hash,
                              const uint32_t *arbiters, size_t len)
{
    uint32_t then[RUNS_ARBITERS];
    size_t same = 0;

    if (roster_rank_nodes(&r->nodes, hash, 0, SIZE_MAX, then, RUNS_ARBITERS) != len) {
        return false;
    }
    for (size_t i = 0; i < r->nodes.len; i++) {
        same += runs_id_list_contains(then, len, r->ids[i]) &&
                runs_id_list_contains(arbiters, len, r->ids[i]) &&
                r->disks[i] == roster_get_disk_id(n, r->ids[i]);
    }
    return same == len;
}

/* ---- marks ---- */

static uint8_t *find_mark_byte(struct marks *m, enum job_store_keys which, uint64_t hash)
{
    return &(which == JOB_STORE_EXPIRED ? m->tombstones : m->claims)[hash % MARK_BITS / 8];
}

void runs_mark_key_for_move(struct node *n, enum job_store_keys which, struct str key)
{
    const uint64_t hash = rendezvous_key(key);

    *find_mark_byte(&n->runs->claims->changes->marks, which, hash) |= (uint8_t)(1u << hash % 8);
}

/* ---- walks ---- */

void runs_begin_claim_selection(struct node *n)
{
    struct runs_claim_changes *x = n->runs->claims->changes;

    x->walk_marks = x->marks;
    memset(&x->marks, 0, sizeof x->marks);
    x->sends_all = !x->is_complete;
    x->is_complete = true;
    x->outdated = x->len != 0 ? x->len - 1 : 0;
}

bool runs_must_key_move(struct node *n, enum job_store_keys which, struct str key,
                        const uint32_t *arbiters, size_t len)
{
    struct runs_claim_changes *x = n->runs->claims->changes;
    const uint64_t hash = rendezvous_key(key);

    if (x->sends_all || (*find_mark_byte(&x->walk_marks, which, hash) & 1u << hash % 8) != 0) {
        return true;
    }
    for (size_t i = 0; i < x->len; i++) {
        if (!had_same_arbiters(n, &x->rosters[i], hash, arbiters, len)) {
            return true;
        }
    }
    CODE_PROBE(claim_stays_at_its_arbiters);
    return false;
}

void runs_end_claim_selection(struct node *n, bool has_read_all)
{
    struct runs_claim_changes *x = n->runs->claims->changes;

    x->is_complete &= has_read_all;
    drop_oldest_rosters(x, x->outdated);
}

void runs_init_claim_changes(struct node *n)
{
    n->runs->claims->changes = scope_alloc(&n->scope, sizeof *n->runs->claims->changes, NULL);
}
