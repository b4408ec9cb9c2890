/*
 * Remembers on which node each active run of this node's batches is, for agent/routing/batch.h.
 *
 * The queue knows whether a run is still active, so no event has to remove an entry: each decision
 * about a run of a batch drops the entries that are out of date. The lists are not stored. After a
 * restart or a failover a batch can therefore hold a node's processors twice, for one run's time.
 */
#include "agent/routing/batch.h"
#include "agent/runs/core_internal.h"
#include "common/mem.h"

struct runs_batched {
    struct runs_batched *next;
    struct ulid run, batch;
    uint64_t placed_ms;
};

static struct runs_batched **get_node_batch_placements(struct runs_core *c, size_t candidate)
{
    return candidate == 0 ? &c->batched : &c->peers[candidate - 1]->batched;
}

static void remove_batch_placement(struct runs_batched **link)
{
    struct runs_batched *x = *link;

    *link = x->next;
    mem_free(x);
}

void runs_core_record_batch_placement(struct runs_core *c, const struct run *run, size_t candidate)
{
    struct runs_batched **list = get_node_batch_placements(c, candidate);
    struct runs_batched *x = mem_alloc(sizeof *x);

    if (x != NULL) { /* without the entry, the node only gets one run more */
        *x = (struct runs_batched){ *list, run->id, run_batch(run), c->now_ms };
        *list = x;
    }
}

void runs_core_count_batch_placements(struct runs_core *c, const struct run *run, size_t len)
{
    const struct ulid batch = run_batch(run);

    for (size_t i = 0; i < len; i++) {
        for (struct runs_batched **link = get_node_batch_placements(c, i); *link != NULL;) {
            struct runs_batched *x = *link;
            if (ulid_eq(x->run, run->id) || !job_core_is_active(c->jobs, x->run)) {
                remove_batch_placement(link);
                continue;
            }
            if (ulid_eq(x->batch, batch)) {
                route_batch_count_run(&c->candidates[i], (c->now_ms - x->placed_ms) * 1000);
            }
            link = &x->next;
        }
    }
}

void runs_core_release_batch_placements(struct runs_batched **list)
{
    while (*list != NULL) {
        remove_batch_placement(list);
    }
}
