/* How much of a quota one run uses, and the sums over each job's active runs. */
#include "agent/jobs/queue/job_core_internal.h"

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

void job_core_amount_take(struct job_entry *e, const struct run *r)
{
    const struct job_amount amount = job_amount_of(r);

    e->memory_mib = mib_of(amount.memory_bytes);
    e->disk_mib = mib_of(amount.disk_bytes);
    e->queue->memory_bytes += amount.memory_bytes;
    e->queue->disk_bytes += amount.disk_bytes;
}

void job_core_amount_leave(const struct job_entry *e)
{
    const struct job_amount amount = amount_of(e->memory_mib, e->disk_mib);

    e->queue->memory_bytes -= amount.memory_bytes;
    e->queue->disk_bytes -= amount.disk_bytes;
}

bool job_core_each_in_quota(const struct job_core *c, const void **pos, struct job_use *ret)
{
    const struct list *l = *pos == NULL ? c->in_quota.next : ((const struct list *)*pos)->next;

    if (l == &c->in_quota) {
        return false;
    }
    const struct job_queue *q =
        (const void *)((const char *)l - offsetof(struct job_queue, in_quota));
    *pos = l;
    *ret = (struct job_use){ .job = q->name,
                             .queued = q->entries - q->active,
                             .active = { q->active, q->memory_bytes, q->disk_bytes } };
    return true;
}
