/* The disk time that attempts hold (agent/routing/disk_time.h): how it follows their waits, and how
 * much they lose to each other. */
#include <math.h>

#include "agent/executor/capacity_internal.h"
#include "agent/routing/disk_time.h"

enum {
    GUESS_US = 100000,  /* after so long, a run's waits show whether it begins by reading */
    RECENT_US = 300000, /* the time over which a run's waits are averaged */
    /* After so long, runs that wait beside an idle device wait for something else: NFS, or a
     * commit. They hold nothing then, because the gauge could not widen for them. */
    IDLE_US = 300000,
};

/* Returns the index of the device's entry, or of an unused entry for it, or 0. */
static size_t find_disk(const struct capacity *r, uint64_t device)
{
    size_t unused = 0;

    for (size_t i = 1; device != 0 && i < CAPACITY_DISKS; i++) {
        const struct capacity_disk *d = &r->disks[i];
        if (d->device == device) {
            return i;
        }
        unused = d->runs == 0 && (unused == 0 || d->device == 0) ? i : unused;
    }
    return unused;
}

static void set_hold(struct hold *h, uint32_t milli, double waiting)
{
    struct capacity_disk *d = h->disk.on;

    if (d->milli == 0 && milli != 0) {
        capacity_gauge_begin(&d->gauge, h->turn.key);
    }
    d->milli = d->milli - h->disk.milli + milli;
    d->waiting_milli -= h->disk.waiting_milli;
    h->disk.milli = milli;
    h->disk.waiting_milli = (uint32_t)(1000 * waiting);
    d->waiting_milli += h->disk.waiting_milli;
}

void capacity_hold_disk_time(struct capacity *r, struct hold *h, const struct needs *needs)
{
    const uint64_t device = inventory_find_block_device(r->stock, needs);
    struct capacity_disk *d = &r->disks[find_disk(r, device)];

    if (d != r->disks && d->device != device) {
        *d = (struct capacity_disk){ .device = device };
    }
    d->runs++;
    h->disk.on = d;
    h->turn.disk_milli = h->turn.disk_milli < 1000 ? h->turn.disk_milli : 1000;
    set_hold(h, route_get_first_disk_hold(&h->turn), 0);
}

void capacity_release_disk_time(struct hold *h)
{
    /* With twice the readers, a run that took this part of its timeout would still end in time. */
    enum { SPARE_PER_MILLE = 450 };
    struct disk_gauge *gauge = &h->disk.on->gauge;

    if (h->disk.milli != 0 || h->turn.disk_milli != 0) {
        capacity_gauge_count_end(gauge, h->turn.disk_milli == 0 || h->turn.disk_milli == 1000);
        if (h->turn.starting > 1) {
            capacity_gauge_count_burst_end(gauge, (double)h->disk.age_us <
                                                      SPARE_PER_MILLE * (double)h->turn.timeout_ms);
        }
    }
    set_hold(h, 0, 0);
    h->disk.on->runs--;
}

void capacity_describe_disk(const struct capacity *r, const struct route_request *req,
                            struct route_sharing *s)
{
    static const struct capacity_disk unknown;
    const struct capacity_disk *d = r->disks;

    if (req != NULL) {
        const uint64_t device = inventory_find_block_device(r->stock, req->needs);
        d += find_disk(r, device);
        d = d == r->disks || d->device == device ? d : &unknown;
    }
    for (const struct capacity_disk *other = r->disks + 1;
         req == NULL && other < r->disks + CAPACITY_DISKS; other++) {
        const bool is_wider = other->milli == d->milli && other->gauge.width > d->gauge.width;
        d = other->milli > d->milli || is_wider ? other : d;
    }
    s->disk_milli = d->milli;
    const uint32_t width = req != NULL && route_is_timeout_near(&req->turn)
                               ? capacity_gauge_get_safe_width(&d->gauge)
                               : d->gauge.width;
    s->disk_width = width > 1 ? width : 0;
    s->disk_ways = d->gauge.ways > 1 ? d->gauge.ways : 0;
}

/* A run may compute first and read later. Its job's figure keeps other runs waiting meanwhile only
 * on disks that are known to be saturated, and until the run has read half as much as usual or
 * takes unusually long. */
static uint32_t choose_hold(const struct hold *h)
{
    const uint32_t measured = route_round_disk_milli(h->disk.recent);
    const bool is_expected = h->disk.on->gauge.was_saturated &&
                             h->disk.age_us < 2 * h->expected_us + ROUTE_SHORT_US &&
                             h->disk.alone_us < (double)h->expected_us * h->turn.disk_milli / 2000;

    if (h->disk.age_us < GUESS_US) {
        return h->disk.milli;
    }
    /* Half, because such runs tend to read all at once, and leave the disks idle in between. */
    const uint32_t usual = is_expected ? h->turn.disk_milli / 2 : 0;
    /* A run that waits for a processor for a moment must not let in another that it cannot bear. */
    const uint32_t least = route_is_timeout_near(&h->turn) ? h->turn.disk_milli : usual;
    const uint32_t milli = least > measured ? least : measured;
    /* Small changes are left out, because each change makes the node publish its load. */
    const bool is_near = milli + 100 > h->disk.milli && h->disk.milli + 100 > milli;
    return is_near && milli != 1000 ? h->disk.milli : milli;
}

bool capacity_follow_disk(struct capacity *r, struct ulid run, uint64_t age_us, uint64_t wait_us,
                          uint64_t cpu_wait_us)
{
    struct hold *h = map_get(&r->holds, ulid_key(&run));

    if (h == NULL || age_us <= h->disk.age_us) {
        return false;
    }
    const struct capacity_disk *d = h->disk.on;
    const uint32_t held = h->disk.milli;
    const double elapsed_us = (double)(age_us - h->disk.age_us);
    const double waiting = d->idle_us >= IDLE_US ? 0 : fmin(1, (double)wait_us / elapsed_us);
    h->disk.age_us = age_us;
    h->disk.on->most_waiting = fmax(d->most_waiting, fmin(1, (double)wait_us / elapsed_us));
    set_hold(h, held, waiting);

    /* A run that has ended since the last reading was part of the crowd. */
    const double crowd = fmax(h->disk.crowd, d->waiting_milli / 1000.0);
    h->disk.crowd = d->waiting_milli / 1000.0;
    h->disk.most_crowd = fmax(h->disk.most_crowd, waiting > 0 ? crowd : 0);
    const double alone = waiting / capacity_gauge_estimate_slowdown(&d->gauge, crowd);
    h->disk.alone_us += alone * elapsed_us;
    h->disk.delayed_us += (waiting - alone) * elapsed_us;
    /* The rest of the time is what the run would have spent alone on other things. */
    const double rest = fmax(0.01, 1 - waiting - (double)cpu_wait_us / elapsed_us);
    h->disk.recent += (alone / (rest + alone) - h->disk.recent) *
                      fmin(1, elapsed_us / fmin((double)age_us, RECENT_US));
    set_hold(h, choose_hold(h), waiting);
    return h->disk.milli < held;
}

/* A file system joins the commits of runs that call fsync(). More such runs then get more done with
 * the same small writes, which the gauge would take for no gain. */
static bool is_committing(struct diskstats_work work)
{
    enum { SMALL_BYTES = 32768 };

    return work.writes > work.operations / 2 && work.written_bytes < work.writes * SMALL_BYTES;
}

static void measure_disk(struct capacity_disk *d, uint64_t elapsed_us,
                         const struct diskstats *stats)
{
    const double crowd = d->waiting_milli / 1000.0;
    const uint64_t busy_ms = 1 + (uint64_t)((double)elapsed_us / 1000 * d->most_waiting / 2);
    const struct diskstats_work work = telemetry_diskstats_sum(stats, d->device, busy_ms);

    if (elapsed_us == 0 || (work.operations + work.busy_ms != 0 && !is_committing(work))) {
        d->idle_us -= d->idle_us < elapsed_us || elapsed_us == 0 ? d->idle_us : elapsed_us;
    } else if (d->most_waiting > 0) {
        d->idle_us += d->idle_us < 2 * (uint64_t)IDLE_US ? elapsed_us : 0;
    }
    if (elapsed_us != 0 && d->milli != 0 && fmin(d->crowd, crowd) > 0) {
        capacity_gauge_add(&d->gauge, d->crowd, crowd, elapsed_us, work);
    }
    d->crowd = crowd;
    d->most_waiting = fmin(d->most_waiting, crowd);
}

bool capacity_measure_disks(struct capacity *r, uint64_t elapsed_us, const struct diskstats *stats)
{
    bool has_widened = false;

    for (struct capacity_disk *d = r->disks; d < r->disks + CAPACITY_DISKS; d++) {
        const uint32_t width = d->gauge.width > 1 ? d->gauge.width : 1;
        if (d->runs != 0 || elapsed_us == 0) {
            measure_disk(d, elapsed_us, stats);
        }
        has_widened = has_widened || d->gauge.width > width;
    }
    return has_widened;
}

struct capacity_disk_time capacity_get_disk_time(const struct capacity *r, struct ulid run,
                                                 bool is_late)
{
    const struct hold *h = map_get(&r->holds, ulid_key(&run));

    if (h == NULL) {
        return (struct capacity_disk_time){ 0 };
    }
    const double wait_us = h->disk.alone_us + h->disk.delayed_us;
    double delayed_us = h->disk.delayed_us;
    /* The gauge may not know yet or may be misled, and no run should fail for that. */
    if (is_late && (h->expected_us != 0 || !capacity_gauge_knows_alone(&h->disk.on->gauge))) {
        delayed_us = fmax(delayed_us, fmin(wait_us - wait_us / fmax(1, h->disk.most_crowd),
                                           (double)h->disk.age_us - (double)h->expected_us));
    }
    return (struct capacity_disk_time){ .alone_us = (uint64_t)(wait_us - delayed_us),
                                        .delayed_us = (uint64_t)delayed_us };
}

void capacity_retreat_on_disk(struct capacity *r, struct ulid run)
{
    const struct hold *h = map_get(&r->holds, ulid_key(&run));

    if (h != NULL) {
        capacity_gauge_retreat(&h->disk.on->gauge, h->disk.most_crowd);
    }
}
