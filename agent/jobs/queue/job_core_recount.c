/* Recounts the queue's counters, lists and heaps from its entries (common/recount.h). */
#include "agent/jobs/queue/job_core_internal.h"
#include "common/insist.h"
#include "common/recount.h"

/* Sums over all entries and queues. */
struct totals {
    size_t entries, phases[JOB_PH_END_AGAIN + 1];
    size_t elsewhere, timers, linked, beside, asked_by_key, offered;
    size_t ready, skipped, asking, in_quota;
};

/* Sums over the entries of one queue. */
struct sums {
    size_t entries, waiting, active, window, in_heaps, demand, granted;
    uint64_t memory_mib, disk_mib;
};

static const char *check_entry(const struct job_entry *e)
{
    const bool waits = e->phase == JOB_PH_WAITING;

    RECOUNT(waits == (e->demand_group != 0));
    RECOUNT(!waits || e->demand_granted == (e->permit == JOB_GRANTED));
    RECOUNT(!waits || e->wait.in || !list_empty(&e->link));
    RECOUNT(!e->wait.in || waits || e->phase == JOB_PH_STORING);
    RECOUNT(e->wait.in || !(e->in_window || e->beside_key || e->asked_by_key));
    RECOUNT(e->timer.in || (e->phase != JOB_PH_DELAYED && e->phase != JOB_PH_END_AGAIN));
    RECOUNT(e->permit != JOB_RETURNING || !list_empty(&e->link));
    RECOUNT(e->permit == JOB_NO_PERMIT || e->phase < JOB_PH_ENDING);
    RECOUNT(!e->is_offered || e->phase == JOB_PH_PLACING);
    RECOUNT((e->askers != 0) == (e->answer_seq != 0));
    return NULL;
}

static void add_entry(const struct job_entry *e, struct sums *sum, struct totals *all)
{
    all->entries++;
    all->phases[e->phase]++;
    all->timers += e->timer.in;
    all->linked += !list_empty(&e->link);
    all->beside += e->beside_key;
    all->offered += e->is_offered;
    all->asked_by_key += e->asked_by_key;
    sum->entries++;
    sum->waiting += e->phase == JOB_PH_WAITING || e->phase == JOB_PH_DELAYED;
    sum->window += e->in_window;
    sum->in_heaps += e->wait.in && !e->beside_key;
    sum->demand += e->phase == JOB_PH_WAITING;
    sum->granted += e->phase == JOB_PH_WAITING && e->permit == JOB_GRANTED;
    if (e->phase >= JOB_PH_PLACING && e->phase <= JOB_PH_RUNNING) {
        all->elsewhere += e->elsewhere;
        sum->active++;
        sum->memory_mib += e->memory_mib;
        sum->disk_mib += e->disk_mib;
    }
}

static const char *recount_demand(const struct job_queue_demand *d, const struct sums *sum)
{
    uint64_t waiting = d->plain.waiting.runs + d->other.waiting.runs;
    uint64_t granted = d->plain.granted.runs + d->other.granted.runs;

    for (size_t i = 0; i < d->len; i++) {
        waiting += d->groups[i].sums.waiting.runs;
        granted += d->groups[i].sums.granted.runs;
    }
    RECOUNT(waiting == sum->demand);
    RECOUNT(granted == sum->granted);
    return NULL;
}

static const char *recount_queue(const struct job_core *c, const struct job_queue *q,
                                 struct totals *all)
{
    struct sums sum = { 0 };
    const struct job_entry *e;

    for (size_t i = 0; (e = map_next(&c->entries, &i)) != NULL;) {
        if (e->queue == q) {
            RECOUNT_PART(check_entry(e));
            add_entry(e, &sum, all);
        }
    }
    RECOUNT(q->entries == sum.entries && sum.entries != 0);
    RECOUNT(q->waiting == sum.waiting);
    RECOUNT(q->active == sum.active);
    RECOUNT(q->window == sum.window);
    RECOUNT(q->memory_bytes == sum.memory_mib << 20);
    RECOUNT(q->disk_bytes == sum.disk_mib << 20);
    RECOUNT(recount_pq(&q->wait) + recount_pq(&q->line) + recount_pq(&q->asked) == sum.in_heaps);
    RECOUNT(q->limits != 0 || (q->line.root == NULL && q->asked.root == NULL));
    RECOUNT(q->ready.in == (q->wait.root != NULL && !q->resting && !q->paused));
    RECOUNT(!q->resting || (!list_empty(&q->rest) && c->wake_ms != UINT64_MAX));
    all->ready += q->ready.in;
    all->skipped += !list_empty(&q->rest);
    all->asking += !list_empty(&q->asking);
    all->in_quota += (q->limits & JOB_LIMITED_BY_QUOTA) != 0;
    return recount_demand(&q->demand, &sum);
}

static const char *recount_keys(const struct job_core *c, const struct totals *all)
{
    const struct job_key *k;
    size_t asked = 0;
    size_t beside = 0;

    for (size_t i = 0; (k = map_next(&c->keys, &i)) != NULL;) {
        RECOUNT(k->asked != 0 || k->beside.root != NULL);
        asked += k->asked;
        beside += recount_pq(&k->beside);
    }
    RECOUNT(asked == all->asked_by_key);
    RECOUNT(beside == all->beside);
    return NULL;
}

const char *job_core_recount(const struct job_core *c)
{
    struct totals all = { 0 };

    LIST_EACH (pos, &c->queues) {
        RECOUNT_PART(recount_queue(c, LIST_ITEM(pos, struct job_queue, link), &all));
    }
    RECOUNT(c->entries.len == all.entries);
    RECOUNT(c->names.len == recount_list(&c->queues));
    RECOUNT(c->n_storing == all.phases[JOB_PH_STORING]);
    RECOUNT(c->n_waiting == all.phases[JOB_PH_WAITING] + all.phases[JOB_PH_DELAYED]);
    RECOUNT(c->n_placing == all.phases[JOB_PH_PLACING]);
    RECOUNT(c->n_offered == all.offered);
    RECOUNT(c->n_active == all.phases[JOB_PH_LAUNCHING] + all.phases[JOB_PH_RUNNING]);
    RECOUNT(c->n_running == all.phases[JOB_PH_RUNNING]);
    RECOUNT(c->n_ending == all.phases[JOB_PH_ENDING]);
    RECOUNT(c->n_elsewhere == all.elsewhere);
    RECOUNT(recount_list(&c->active) == c->n_active);
    RECOUNT(recount_list(&c->limbo) == all.phases[JOB_PH_LIMBO]);
    RECOUNT(recount_list(&c->aside) + recount_list(&c->returning) ==
            all.linked - c->n_active - all.phases[JOB_PH_LIMBO]);
    RECOUNT(recount_list(&c->resting) + recount_list(&c->away) == all.skipped);
    RECOUNT(recount_list(&c->asking) == all.asking);
    RECOUNT(recount_list(&c->in_quota) == all.in_quota);
    RECOUNT(recount_pq(&c->ready) == all.ready);
    RECOUNT(recount_pq(&c->timers) == all.timers);
    return recount_keys(c, &all);
}
