/*
 * Remembers the active runs that this node has placed on each node: what they take of a peer's
 * shares (agent/routing/sharing.h), and how long the runs of batches have run (batch.h).
 *
 * The queue knows whether a run is still active, so no event has to remove an entry: each search
 * drops the entries that are out of date. The lists are not stored. After a restart or a failover,
 * the peers' load rows correct what is missing.
 */
#include "agent/routing/batch.h"
#include "agent/runs/core_internal.h"
#include "common/mem.h"

struct runs_placement {
    struct runs_placement *next;
    struct ulid run, batch;
    uint64_t placed_ms;
    struct route_turn turn;
    uint32_t held_milli;
};

static struct runs_placement **get_placements(struct runs_core *c, size_t candidate)
{
    return candidate == 0 ? &c->placements : &c->peers[candidate - 1]->placements;
}

static void remove_placement(struct runs_placement **link)
{
    struct runs_placement *x = *link;

    *link = x->next;
    mem_free(x);
}

void runs_core_record_placement(struct runs_core *c, const struct run *run,
                                const struct route_request *req, size_t candidate)
{
    struct runs_placement **list = get_placements(c, candidate);
    struct runs_placement *x = mem_alloc(sizeof *x);

    if (x != NULL) { /* without the entry, only the estimates are off until the next load row */
        *x = (struct runs_placement){ .next = *list,
                                      .run = run->id,
                                      .batch = run_batch(run),
                                      .placed_ms = c->now_ms,
                                      .turn = req->turn,
                                      .held_milli =
                                          route_get_cores_on(req, &c->candidates[candidate]) };
        *list = x;
    }
}

void runs_core_end_placement(struct runs_core *c, struct runs_core_peer *p, struct ulid run,
                             uint64_t memory_bytes, uint32_t cores_milli)
{
    struct runs_placement **link = &p->placements;

    while (*link != NULL && !ulid_eq((*link)->run, run)) {
        if (job_core_is_active(c->jobs, (*link)->run)) {
            link = &(*link)->next;
        } else {
            remove_placement(link);
        }
    }
    if (*link != NULL) {
        cores_milli = (*link)->held_milli;
        route_sharing_remove(&p->p.cpu.sharing, &(*link)->turn, memory_bytes, cores_milli);
        remove_placement(link);
    }
    runs_core_return_peer_capacity(p, memory_bytes, cores_milli);
}

void runs_core_count_batch_placements(struct runs_core *c, const struct run *run, size_t len)
{
    const struct ulid batch = run_batch(run);
    const uint64_t cores = capacity_cores_of(&run->limits);

    for (size_t i = 0; i < len; i++) {
        for (struct runs_placement **link = get_placements(c, i); *link != NULL;) {
            struct runs_placement *x = *link;
            if (ulid_eq(x->run, run->id) || !job_core_is_active(c->jobs, x->run)) {
                remove_placement(link);
                continue;
            }
            if (ulid_eq(x->batch, batch)) {
                /* The predicted time assumes all threads. Scale the age of a run that got fewer,
                 * so that the two can be compared. */
                const uint64_t held = x->held_milli < cores ? x->held_milli : cores;
                route_batch_count_run(&c->candidates[i],
                                      (c->now_ms - x->placed_ms) * 1000 * held / cores);
            }
            link = &x->next;
        }
    }
}

void runs_core_release_placements(struct runs_placement **list)
{
    while (*list != NULL) {
        remove_placement(list);
    }
}
