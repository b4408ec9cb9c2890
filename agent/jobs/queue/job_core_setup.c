/* Creating and freeing the queue, and read-only queries between its steps. */

#include "agent/jobs/queue/job_core_internal.h"
#include "common/mem.h"

struct job_core *job_core_new(const struct job_core_config *cfg)
{
    struct job_core *c = mem_zalloc(sizeof *c);

    INSIST(job_core_unpacked_bytes() == 0);
    c->cfg = *cfg;
    if (c->cfg.max_live == 0) {
        c->cfg.max_live = 2 * cfg->max_queued + 65536;
    }
    rng_init(&c->rng, cfg->seed);
    map_init(&c->entries, c->cfg.max_live, cfg->k0, cfg->k1);
    map_init(&c->names, c->cfg.max_live, cfg->k1, cfg->k0);
    map_init(&c->keys, c->cfg.max_live, cfg->k0, cfg->k1);
    list_init(&c->queues);
    list_init(&c->in_quota);
    list_init(&c->limbo);
    list_init(&c->active);
    list_init(&c->resting);
    list_init(&c->away);
    list_init(&c->aside);
    list_init(&c->asking);
    list_init(&c->returning);
    c->wake_ms = UINT64_MAX;
    c->placing_max = JOB_PLACING_MAX;
    return c;
}

struct job_core *job_core_free(struct job_core *c)
{
    if (c != NULL) {
        job_core_release(c);
        mem_free(c);
    }
    return NULL;
}

void job_core_set_max_queued(struct job_core *c, size_t max_queued)
{
    c->cfg.max_queued = max_queued;
}

void job_core_counts(const struct job_core *c, struct job_counts *ret)
{
    *ret = (struct job_counts){
        .live = c->entries.len,
        .queued = c->n_waiting,
        .active = c->n_active,
        .running = c->n_running,
        .elsewhere = c->n_elsewhere,
        .placing = c->n_placing,
        .storing = c->n_storing,
    };
}

static void older(int64_t *oldest_us, const struct job_entry *e)
{
    struct run r;

    job_core_read(e, &r);
    if (*oldest_us == 0 || r.queued_us < *oldest_us) {
        *oldest_us = r.queued_us;
    }
}

int64_t job_core_oldest_us(const struct job_core *c)
{
    int64_t oldest_us = 0;

    LIST_EACH (l, &c->queues) {
        struct job_queue *q = LIST_ITEM(l, struct job_queue, link);
        struct pq_node *const firsts[] = { q->wait.root, q->asked.root, q->line.root };
        for (size_t i = 0; i < ARRAY_LEN(firsts); i++) {
            if (firsts[i] != NULL) {
                older(&oldest_us, CONTAINER_OF(firsts[i], struct job_entry, wait));
            }
        }
    }
    LIST_EACH (l, &c->aside) {
        older(&oldest_us, LIST_ITEM(l, struct job_entry, link));
    }
    return oldest_us;
}

static const struct job_queue *queue_at(const struct list *l)
{
    return (const struct job_queue *)(const void *)((const char *)l -
                                                    offsetof(struct job_queue, link));
}

bool job_core_each(const struct job_core *c, const void **pos, struct job_job_counts *ret)
{
    const struct list *l = *pos == NULL ? c->queues.next : ((const struct list *)*pos)->next;

    if (l == &c->queues) {
        return false;
    }
    const struct job_queue *q = queue_at(l);
    if (strcmp(q->name, JOB_QUEUE_BATCHES) == 0) {
        l = l->next;
        if (l == &c->queues) {
            return false;
        }
        q = queue_at(l);
    }
    *pos = l;
    *ret = (struct job_job_counts){ q->name, q->waiting, q->active };
    return true;
}

bool job_core_each_active(const struct job_core *c, const char *job, const void **pos,
                          struct run *ret)
{
    const struct job_queue *q = job_core_queue(c, str_of(job));
    struct list *l = *pos == NULL ? c->active.next : ((const struct list *)*pos)->next;

    for (; q != NULL && l != &c->active; l = l->next) {
        const struct job_entry *e = LIST_ITEM(l, struct job_entry, link);
        if (e->queue == q) {
            *pos = l;
            job_core_read(e, ret);
            return true;
        }
    }
    return false;
}

bool job_core_run(const struct job_core *c, struct ulid id, struct run *ret)
{
    const struct job_entry *e = job_core_find(c, &id);

    if (e == NULL || e->phase == JOB_PH_STORING) {
        return false; /* a run is not visible before it is durable */
    }
    job_core_read(e, ret);
    return true;
}

uint32_t job_hash_image(const struct digest *d)
{
    return (uint32_t)map_hash(0, 0, d->b, digest_len(d->algo));
}

bool job_core_needs_image(const struct job_core *c, const struct digest *d)
{
    const uint32_t image = job_hash_image(d);
    const struct job_entry *e;

    for (size_t i = 0; (e = map_next(&c->entries, &i)) != NULL;) {
        if (e->image == image && e->phase < JOB_PH_RUNNING) {
            return true;
        }
    }
    return false;
}

bool job_core_draining(const struct job_core *c)
{
    return c->draining;
}

bool job_core_wants_room(const struct job_core *c)
{
    return !list_empty(&c->resting);
}

uint64_t job_deadline_ms(const struct job_core *c)
{
    uint64_t at = c->timers.root != NULL ? c->timers.root->key : UINT64_MAX;

    if (c->more) {
        return 0;
    }
    if (c->wake_ms < at) {
        at = c->wake_ms;
    }
    if (job_core_dispatch_ms(c) < at) {
        at = job_core_dispatch_ms(c);
    }
    if (c->draining && !c->drain_stopped && c->drain_deadline_ms < at) {
        at = c->drain_deadline_ms;
    }
    return at;
}
