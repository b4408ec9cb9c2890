/* The rule by which runs share a node's disks, and what a crowd there costs (disk_time.h). */
#include "agent/routing/disk_time.h"

#include <math.h>

/* The part of a run's disk time that may stay idle before its job gets another run. */
static const double idle_part = 0.15;
/* Runs that also compute leave gaps, so a job of such runs may exceed the width by this much. */
static const double overlap_milli = 100;

uint32_t route_round_disk_milli(double part)
{
    if (!(part * 1000 >= ROUTE_DISK_MILLI_MIN)) {
        return 0;
    }
    return part > 1 - idle_part ? 1000 : (uint32_t)(part * 1000);
}

uint32_t route_get_first_disk_hold(const struct route_turn *turn)
{
    return turn->disk_milli != 0 ? 1000 : 0;
}

/* A new job with a longer timeout does not count: its first end may be far away. */
bool route_is_timeout_near(const struct route_turn *turn)
{
    return turn->is_urgent || (turn->alone_us == 0 && turn->timeout_ms != 0 &&
                               turn->timeout_ms < 2 * ROUTE_LONG_US / 1000);
}

/* What was learned may be out of date, so the run may wait as much as its job's other runs do. */
static double guess_own_milli(const struct route_request *req, const struct route_share *share)
{
    return fmax(req->turn.disk_milli, share->runs != 0 ? share->disk_milli / share->runs : 0);
}

bool route_is_disk_busy(const struct route_request *req, const struct route_candidate *c)
{
    const struct route_sharing *s = &c->sharing;
    const struct route_turn *turn = &req->turn;

    if (s->disk_milli == 0 || c->cpu_room_milli == 0) {
        return false;
    }
    const struct route_share share = route_find_share(s, turn->key);
    const double own = guess_own_milli(req, &share);
    const double width = 1000 * fmax(1, s->disk_width);
    const double shares = turn->priority > share.priority ? 2 : 1;
    /* A peer publishes the figures of its busiest disk, which may not be the run's. */
    const bool passes = !c->local || turn->is_short || turn->priority != 0 || turn->has_waited_long;
    const bool is_tight = route_is_timeout_near(turn);
    const double room = is_tight ? 2000 * fmax(1, s->disk_ways) + 1000 : 2 * width + 2000;

    return share.disk_milli + own * (is_tight ? 1 : idle_part) > shares * width + overlap_milli ||
           (own >= ROUTE_DISK_MILLI_MIN && !passes && s->disk_milli + own > fmax(room, width));
}

struct route_disk_crowding route_estimate_disk_crowding(const struct route_request *req,
                                                        const struct route_candidate *c)
{
    const struct route_sharing *s = &c->sharing;

    if (s->disk_milli == 0) {
        return (struct route_disk_crowding){ .slowdown = 1 };
    }
    const struct route_share share = route_find_share(s, req->turn.key);
    const double own = guess_own_milli(req, &share) / 1000;
    const double ways = fmax(1, s->disk_ways);
    /* A run that waits for its turn takes the place of another run. */
    const double others = fmax(0, s->disk_milli / 1000.0 - (route_is_disk_busy(req, c) ? own : 0));
    const double excess = fmax(0, own + others - ways);

    return (struct route_disk_crowding){ .slowdown = 1 + own * excess / ways,
                                         .harm = fmin(own, excess) * others / ways };
}
