/*
 * Jobs under a quota: each start needs an allowance from outside.
 *
 *   its turn, nothing allowed ─> wanted ─ ALLOW ─> allowed ─ its turn ─> active ─> it ends
 *                                   ^                 │ ^                   │
 *                                   └── ALLOW of 0 ───┘ └───── NO_ROOM ─────┘
 *
 * An allowance outlasts a NO_ROOM, or else the jobs without a quota would take each place that
 * becomes free while this one asks again.
 */
#include "agent/jobs/job_core_internal.h"

enum { MIB_SHIFT = 20 };

static uint32_t mib_of(uint64_t bytes)
{
    return bytes >> MIB_SHIFT < UINT32_MAX ? (uint32_t)(bytes >> MIB_SHIFT) : UINT32_MAX;
}

static struct job_amount amount_of(uint32_t memory_mib, uint32_t disk_mib)
{
    return (struct job_amount){ 1, (uint64_t)memory_mib << MIB_SHIFT,
                                (uint64_t)disk_mib << MIB_SHIFT };
}

struct job_amount job_amount_of(const struct run *r)
{
    return amount_of(mib_of(r->limits.memory_bytes),
                     r->limits.on_disk ? mib_of(r->limits.disk_bytes) : 0);
}

static uint64_t sum(uint64_t a, uint64_t b)
{
    return a > UINT64_MAX - b ? UINT64_MAX : a + b;
}

struct job_amount job_amount_plus(struct job_amount a, struct job_amount b)
{
    return (struct job_amount){ sum(a.runs, b.runs), sum(a.memory_bytes, b.memory_bytes),
                                sum(a.disk_bytes, b.disk_bytes) };
}

bool job_amount_fits(struct job_amount a, struct job_amount most)
{
    return a.runs <= most.runs && a.memory_bytes <= most.memory_bytes &&
           a.disk_bytes <= most.disk_bytes;
}

static void forget(struct job_queue *q)
{
    q->wanted = q->allowed = (struct job_amount){ 0 };
}

static void want(struct job_core *c, struct job_queue *q, struct job_amount amount)
{
    forget(q);
    q->wanted = amount;
    q->wanted_turn = c->next_tie++;
}

void job_core_quota_set(struct job_core *c, const char *job, bool limited)
{
    struct job_queue *q = job[0] != '\0' ? job_core_queue(c, str_of(job)) : NULL;

    if (q == NULL) {
        return;
    }
    c->quota_news = c->quota_news || limited || job_core_is_limited(q);
    if (limited != job_core_is_limited(q)) {
        list_remove(&q->limited);
        if (limited) {
            list_push_back(&c->limited, &q->limited);
        }
        forget(q);
        job_core_ready(c, q);
    }
}

static void allow(struct job_core *c, const struct job_event *ev)
{
    struct job_queue *q = job_core_queue(c, str_of(ev->job));

    if (q == NULL) {
        return;
    }
    if (ev->amount.runs != 0 && q->wanted.runs != 0) {
        forget(q);
        q->allowed = ev->amount;
        q->allowed_ms = c->now_ms;
    } else if (ev->amount.runs == 0 && job_core_rate_out(q)) {
        forget(q); /* it asks again when its rate lets it start */
    } else if (ev->amount.runs == 0 && q->allowed.runs != 0) {
        want(c, q, q->allowed);
    }
    job_core_ready(c, q);
}

void job_core_quota(struct job_core *c, const struct job_event *ev)
{
    if (ev->type == JOB_EV_QUOTA) {
        job_core_quota_set(c, ev->job, ev->limited);
    } else {
        allow(c, ev);
    }
}

void job_core_quota_look(struct job_core *c, struct job_queue *q, bool could)
{
    if (job_core_is_limited(q)) {
        c->quota_news = true;
        if (!could) {
            forget(q);
        }
    }
}

bool job_core_quota_out(struct job_core *c, struct job_queue *q, const struct run *r)
{
    if (!job_core_is_limited(q) || job_amount_fits(job_amount_of(r), q->allowed)) {
        return false;
    }
    want(c, q, job_amount_of(r));
    return true;
}

void job_core_quota_take(struct job_entry *e, const struct run *r)
{
    const struct job_amount amount = job_amount_of(r);

    e->memory_mib = mib_of(amount.memory_bytes);
    e->disk_mib = mib_of(amount.disk_bytes);
    e->queue->memory_bytes += amount.memory_bytes;
    e->queue->disk_bytes += amount.disk_bytes;
    e->queue->allowed = (struct job_amount){ 0 };
}

void job_core_quota_leave(const struct job_entry *e)
{
    const struct job_amount amount = amount_of(e->memory_mib, e->disk_mib);

    e->queue->memory_bytes -= amount.memory_bytes;
    e->queue->disk_bytes -= amount.disk_bytes;
}

void job_core_quota_keep(struct job_entry *e)
{
    struct job_queue *q = e->queue;

    if (job_core_is_limited(q) && q->allowed.runs == 0) {
        forget(q);
        q->allowed = amount_of(e->memory_mib, e->disk_mib);
    }
}

bool job_core_quota_news(struct job_core *c)
{
    const bool news = c->quota_news;

    c->quota_news = false;
    return news;
}

bool job_core_each_limited(const struct job_core *c, const void **pos, struct job_limited *ret)
{
    const struct list *l = *pos == NULL ? c->limited.next : ((const struct list *)*pos)->next;

    if (l == &c->limited) {
        return false;
    }
    const struct job_queue *q =
        (const void *)((const char *)l - offsetof(struct job_queue, limited));
    *pos = l;
    *ret = (struct job_limited){ .job = q->name,
                                 .queued = q->entries - q->active,
                                 .active = { q->active, q->memory_bytes, q->disk_bytes },
                                 .allowed = q->allowed,
                                 .allowed_ms = q->allowed_ms,
                                 .wanted = q->wanted,
                                 .wanted_turn = q->wanted_turn };
    return true;
}

bool job_core_waits_for_quota(const struct job_core *c, const char *job)
{
    const struct job_queue *q = job_core_queue(c, str_of(job));

    return q != NULL && q->wanted.runs != 0;
}
