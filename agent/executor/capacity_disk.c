/* The disk time that attempts hold (agent/routing/disk_time.h): how it follows their waits, and how
 * much they lose to each other. */
#include <math.h>

#include "agent/executor/capacity_internal.h"
#include "agent/routing/disk_time.h"

enum {
    GUESS_US = 100000,  /* after so long, a run's waits show whether it begins by reading */
    RECENT_US = 300000, /* the time over which a run's waits are averaged */
};

void capacity_set_disk_hold(struct capacity *r, struct hold *h, uint32_t milli, double waiting)
{
    if (r->disk_milli == 0 && milli != 0) {
        capacity_gauge_begin(&r->gauge, h->turn.key);
    }
    r->disk_milli = r->disk_milli - h->disk.milli + milli;
    r->disk_waiting_milli -= h->disk.waiting_milli;
    h->disk.milli = milli;
    h->disk.waiting_milli = (uint32_t)(1000 * waiting);
    r->disk_waiting_milli += h->disk.waiting_milli;
}

/* A run may compute first and read later. Its job's figure keeps other runs waiting meanwhile only
 * on disks that are known to be saturated, and until the run has read half as much as usual or
 * takes unusually long. */
static uint32_t choose_hold(const struct capacity *r, const struct hold *h)
{
    const uint32_t measured = route_round_disk_milli(h->disk.recent);
    const bool is_expected = r->gauge.was_saturated &&
                             h->disk.age_us < 2 * h->expected_us + ROUTE_SHORT_US &&
                             h->disk.alone_us < (double)h->expected_us * h->turn.disk_milli / 2000;

    if (h->disk.age_us < GUESS_US) {
        return h->disk.milli;
    }
    /* Half, because such runs tend to read all at once, and leave the disks idle in between. */
    const uint32_t least = is_expected ? h->turn.disk_milli / 2 : 0;
    const uint32_t milli = least > measured ? least : measured;
    /* Small changes are left out, because each change makes the node publish its load. */
    const bool is_near = milli + 100 > h->disk.milli && h->disk.milli + 100 > milli;
    return is_near && milli != 1000 ? h->disk.milli : milli;
}

bool capacity_follow_disk(struct capacity *r, struct ulid run, uint64_t age_us, uint64_t wait_us)
{
    struct hold *h = map_get(&r->holds, ulid_key(&run));

    if (h == NULL || age_us <= h->disk.age_us) {
        return false;
    }
    const uint32_t held = h->disk.milli;
    const double elapsed_us = (double)(age_us - h->disk.age_us);
    const double waiting = r->are_disks_idle ? 0 : fmin(1, (double)wait_us / elapsed_us);
    h->disk.age_us = age_us;
    capacity_set_disk_hold(r, h, held, waiting);

    /* A run that has ended since the last reading was part of the crowd. */
    const double crowd = fmax(h->disk.crowd, r->disk_waiting_milli / 1000.0);
    h->disk.crowd = r->disk_waiting_milli / 1000.0;
    h->disk.most_crowd = fmax(h->disk.most_crowd, waiting > 0 ? crowd : 0);
    const double alone = waiting / capacity_gauge_estimate_slowdown(&r->gauge, crowd);
    h->disk.alone_us += alone * elapsed_us;
    h->disk.delayed_us += (waiting - alone) * elapsed_us;
    h->disk.recent += (alone / (1 - waiting + alone) - h->disk.recent) *
                      fmin(1, elapsed_us / fmin((double)age_us, RECENT_US));
    capacity_set_disk_hold(r, h, choose_hold(r, h), waiting);
    return h->disk.milli < held;
}

bool capacity_measure_disks(struct capacity *r, uint64_t elapsed_us, struct diskstats_work work)
{
    const uint32_t width = r->gauge.width > 1 ? r->gauge.width : 1;
    const double crowd = r->disk_waiting_milli / 1000.0;

    r->are_disks_idle = elapsed_us != 0 && work.devices == 0;
    if (elapsed_us != 0 && r->disk_milli != 0 && fmin(r->disk_crowd, crowd) > 0) {
        capacity_gauge_add(&r->gauge, r->disk_crowd, crowd, elapsed_us, work);
    }
    r->disk_crowd = crowd;
    return r->gauge.width > width;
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
    if (is_late && h->expected_us != 0) {
        /* Other programs' I/O can mislead the gauge, and no run should fail for that. */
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
        capacity_gauge_retreat(&r->gauge, h->disk.most_crowd);
    }
}
