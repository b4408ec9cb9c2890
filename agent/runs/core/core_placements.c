/*
 * Remembers the active runs that this node has placed on each node: what they take of a peer's
 * shares (agent/routing/sharing.h), and how long the runs of batches have run (batch.h).
 *
 * The queue knows whether a run is still active, so no event has to remove an entry: each search
 * drops the entries that are out of date. The lists are not stored. After a restart or a failover,
 * the peers' load rows correct what is missing.
 */
#include "agent/routing/batch.h"
#include "agent/runs/core/core_internal.h"
#include "common/mem.h"

struct runs_placement {
    struct runs_placement *next;
    struct ulid run, batch;
    uint64_t placed_ms;
    struct route_turn turn;
    uint64_t memory_bytes;
    uint32_t cpu_milli, cores_milli; /* as in the request */
    uint32_t held_milli;
    bool is_open; /* the peer has not answered the offer yet */
};

static void reserve_capacity(struct runs_peer *load, const struct runs_placement *x)
{
    const struct route_request req = { .turn = x->turn,
                                       .memory_bytes = x->memory_bytes,
                                       .cpu_milli = x->cpu_milli,
                                       .cores_milli = x->cores_milli };
    const uint32_t held = load->cpu.held_milli;

    load->cpu.held_milli = held < UINT32_MAX - x->held_milli ? held + x->held_milli : UINT32_MAX;
    route_sharing_add(&load->cpu.sharing, &req, x->held_milli);
    load->cpu.sharing.kept_slots -= load->cpu.sharing.kept_slots > 0 ? 1 : 0;
    load->slots_free -= load->slots_free > 0 ? 1 : 0;
    load->memory_free_bytes -=
        load->memory_free_bytes > x->memory_bytes ? x->memory_bytes : load->memory_free_bytes;
}

/* `x` is NULL if the placement was not recorded. */
static void return_capacity(struct runs_peer *load, const struct runs_placement *x,
                            uint64_t memory_bytes, uint32_t cores_milli)
{
    const uint64_t most = load->size.memory_bytes;
    const uint64_t now = load->memory_free_bytes;

    if (x != NULL) {
        struct route_sharing *s = &load->cpu.sharing;
        s->kept_slots += s->len != 0 && s->kept_slots < load->size.slots ? 1 : 0;
        cores_milli = x->held_milli;
        route_sharing_remove(s, &x->turn, memory_bytes, cores_milli);
    }
    load->cpu.held_milli -= load->cpu.held_milli > cores_milli ? cores_milli : load->cpu.held_milli;
    load->slots_free += load->slots_free < load->size.slots ? 1 : 0;
    load->memory_free_bytes =
        most - (now < most ? now : most) > memory_bytes ? now + memory_bytes : most;
}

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
    const struct runs_placement placed = {
        .next = *list,
        .run = run->id,
        .batch = run_batch(run),
        .placed_ms = c->now_ms,
        .turn = req->turn,
        .memory_bytes = req->memory_bytes,
        .cpu_milli = req->cpu_milli,
        .cores_milli = req->cores_milli,
        .held_milli = route_get_cores_on(req, &c->candidates[candidate]),
        .is_open = candidate != 0,
    };
    struct runs_placement *x = mem_alloc(sizeof *x);

    *x = placed;
    *list = x;
    if (candidate != 0) {
        reserve_capacity(&c->peers[candidate - 1]->p, &placed);
        reserve_capacity(&c->peers[candidate - 1]->answered, &placed);
    }
}

void runs_core_confirm_placement(struct runs_core_peer *p, struct ulid run)
{
    for (struct runs_placement *x = p->placements; x != NULL; x = x->next) {
        if (ulid_eq(x->run, run)) {
            x->is_open = false;
            return;
        }
    }
}

void runs_core_reserve_open_offers(const struct runs_core *c, const struct runs_core_peer *p,
                                   struct runs_peer *load)
{
    for (const struct runs_placement *x = p->placements; x != NULL; x = x->next) {
        if (x->is_open && job_core_is_active(c->jobs, x->run)) {
            reserve_capacity(load, x);
        }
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
    return_capacity(&p->p, *link, memory_bytes, cores_milli);
    return_capacity(&p->answered, *link, memory_bytes, cores_milli);
    p->answered.wait_us = 0; /* that was the wait for an end */
    if (*link != NULL) {
        remove_placement(link);
    }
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
