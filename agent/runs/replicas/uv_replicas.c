/* Chooses a run's replica nodes: the roster's order, without the nodes that cannot take a replica
 * now. */
#include "agent/runs/replicas/uv_replicas.h"

#include <string.h>

#include "common/rendezvous.h"

static bool is_node_usable(const struct node *n, const struct member *m)
{
    return m->alive && !m->hidden && !fitness_is_unfit(m->fitness) &&
           roster_is_valid_replica_node(n, m->id);
}

size_t runs_list_replica_candidates(const struct node *n, uint32_t ret[MEMBER_IDS_MAX])
{
    size_t len = 0;

    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (!m->draining && is_node_usable(n, m)) {
            ret[len++] = m->id;
        }
    }
    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (len + 1 >= n->settings.store.replicas) {
            break;
        }
        if (m->draining && is_node_usable(n, m)) {
            ret[len++] = m->id;
        }
    }
    return len;
}

size_t runs_list_possible_successors(const struct node *n, uint32_t ret[MEMBER_IDS_MAX])
{
    size_t len = 0;

    for (int draining = 0; draining <= 1 && len == 0; draining++) {
        LIST_EACH (pos, member_list(n)) {
            const struct member *m = LIST_ITEM(pos, struct member, link);
            if (m->draining == (draining != 0) && m->fault != FITNESS_DISK &&
                is_node_usable(n, m)) {
                ret[len++] = m->id;
            }
        }
    }
    return len;
}

/* Is node `id` in the same zone as the owner (this node), or as a node that was picked before? */
static bool has_replica_in_zone(const struct node *n, uint32_t id, const uint32_t *picked,
                                size_t len)
{
    const char *zone = roster_get_zone(n, id);
    bool taken = !runs_is_node_leaving(n) && strcmp(zone, roster_get_zone(n, n->id32)) == 0;

    for (size_t i = 0; i < len && !taken; i++) {
        taken = strcmp(zone, roster_get_zone(n, picked[i])) == 0;
    }
    return taken && zone[0] != '\0';
}

size_t runs_count_replica_zones(const struct node *n, const uint32_t *ids, size_t len)
{
    uint32_t firsts[RUN_REPLICA_NODES_MAX];
    size_t have = 0;

    for (size_t i = 0; i < len && have + 1 < n->settings.store.replicas; i++) {
        if (roster_get_zone(n, ids[i])[0] != '\0' &&
            !has_replica_in_zone(n, ids[i], firsts, have)) {
            firsts[have++] = ids[i];
        }
    }
    return have + 1;
}

size_t runs_pick_replica_nodes(const struct node *n, struct ulid key, const uint32_t *candidates,
                               size_t len, uint32_t *ret, size_t want)
{
    const uint64_t hash = rendezvous_key(ulid_key(&key));
    uint32_t order[MEMBER_IDS_MAX];
    size_t have = 0;

    want = want < len ? want : len;
    if (want == 0) {
        return 0;
    }
    const size_t first = roster_choose_replica_nodes(n, hash, n->id32, ret, want);
    while (have < first && runs_id_list_contains(candidates, len, ret[have])) {
        have++;
    }
    if (have == want) {
        return have;
    }
    /* One of the roster's first choices is not among the candidates. Fill up with the next nodes in
     * the roster's order, first with those from zones that have no replica yet. */
    const size_t all = roster_choose_replica_nodes(n, hash, n->id32, order, MEMBER_IDS_MAX);
    for (int any_zone = 0; any_zone <= 1; any_zone++) {
        for (size_t i = 0; i < all && have < want; i++) {
            if (runs_id_list_contains(candidates, len, order[i]) &&
                !runs_id_list_contains(ret, have, order[i]) &&
                (any_zone != 0 || !has_replica_in_zone(n, order[i], ret, have))) {
                ret[have++] = order[i];
            }
        }
    }
    return have;
}

size_t runs_get_replica_nodes(const struct node *n, struct ulid id, struct ulid batch,
                              struct ulid pipeline, const uint32_t *candidates, size_t len,
                              uint32_t *ret, size_t want)
{
    uint32_t picked[RUN_REPLICA_NODES_MAX];
    struct run run;
    size_t have = 0;

    want = want < RUN_REPLICA_NODES_MAX ? want : RUN_REPLICA_NODES_MAX;
    if (!ulid_eq(id, batch) && job_core_run(get_run_queue(n), batch, &run)) {
        for (size_t i = 0; i < run.replica_nodes_len && have < want; i++) {
            if (runs_id_list_contains(candidates, len, run.replica_nodes[i])) {
                ret[have++] = run.replica_nodes[i];
            }
        }
    }
    const size_t more =
        have < want ? runs_pick_replica_nodes(n, pipeline, candidates, len, picked, want) : 0;
    for (size_t i = 0; i < more && have < want; i++) {
        if (!runs_id_list_contains(ret, have, picked[i])) {
            ret[have++] = picked[i];
        }
    }
    return have;
}
