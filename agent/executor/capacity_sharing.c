/* The processors that attempts hold: their sums for the rule of routing/sharing.h, how they follow
 * the measured demand, and the threads that a run is told to use. */
#include <string.h>

#include "agent/executor/capacity_internal.h"
#include "common/insist.h"

enum {
    PRIORITY_MAX = 100,
    KEYS_MAX = 64, /* shares that are summed up for peers; the runs of further keys are left out */
    BUSY_MIN = 10, /* thousandths of a processor that even a sleeping run holds */
    SHARED_MIN = 250,   /* other runs that keep less busy leave a run alone on the machine */
    BUSY_RUN_MIN = 500, /* a run that was measured below this is no sign of a change */
    /* A new job's run that has outgrown its memory keeps its processor for so long after that. */
    GROWING_US = 10 * 1000 * 1000,
};

static uint64_t pick_less(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

static uint64_t pick_more(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

/* ---- sums ---- */

static void add_to_share(struct route_share *share, const struct hold *h)
{
    share->runs++;
    share->busy_milli += h->busy_milli;
    share->held_milli += h->cores_milli;
    share->disk_milli += h->disk.milli;
    share->priority = (uint32_t)pick_more(share->priority, h->turn.priority);
}

struct route_share capacity_sum_share(const struct capacity *r, uint32_t key)
{
    struct route_share share = { .key = key };

    LIST_EACH (pos, &r->order) {
        const struct hold *h = LIST_ITEM(pos, struct hold, link);
        if (h->turn.key == key && key != 0) {
            add_to_share(&share, h);
        }
    }
    return share;
}

void capacity_list_shares(const struct capacity *r, struct route_sharing *s)
{
    struct route_share all[KEYS_MAX];
    size_t len = 0;

    LIST_EACH (pos, &r->order) {
        const struct hold *h = LIST_ITEM(pos, struct hold, link);
        size_t i = 0;
        while (i < len && all[i].key != h->turn.key) {
            i++;
        }
        if (i == len && len < KEYS_MAX) {
            all[len++] = (struct route_share){ .key = h->turn.key };
        }
        if (i < len) {
            add_to_share(&all[i], h);
        }
    }
    for (size_t i = 0; i < len; i++) {
        route_list_share(s, &all[i]);
    }
}

/* Returns the highest priority whose runs, with those of higher priorities, hold `milli`; or 0. */
static uint32_t find_full_priority(const struct capacity *r, uint32_t milli)
{
    uint64_t held[PRIORITY_MAX + 1] = { 0 };
    uint64_t sum = 0;
    uint32_t priority = PRIORITY_MAX;

    LIST_EACH (pos, &r->order) {
        const struct hold *h = LIST_ITEM(pos, struct hold, link);
        held[pick_less(h->turn.priority, PRIORITY_MAX)] += h->cores_milli;
    }
    while (priority != 0 && (sum += held[priority]) < milli) {
        priority--;
    }
    return priority;
}

void capacity_describe_sharing(const struct capacity *r, struct route_candidate *c)
{
    struct route_sharing *s = &c->sharing;
    const uint64_t room = capacity_memory_room(r);
    uint64_t short_bytes = 0;
    bool has_priorities = false;

    LIST_EACH (pos, &r->order) {
        const struct hold *h = LIST_ITEM(pos, struct hold, link);
        s->parents += h->turn.is_parent;
        s->parents_bytes += h->turn.is_parent ? h->memory_bytes : 0;
    }
    capacity_describe_disk(r, NULL, s);
    if (r->size.cpu_room_milli == 0 || r->slots_used == 0) {
        return;
    }
    LIST_EACH (pos, &r->order) {
        const struct hold *h = LIST_ITEM(pos, struct hold, link);
        s->presumed_milli += h->cores_milli - (uint32_t)pick_less(h->busy_milli, h->cores_milli);
        s->short_milli += h->turn.is_short ? h->cores_milli : 0;
        short_bytes += h->turn.is_short ? h->memory_bytes : 0;
        has_priorities = has_priorities || h->turn.priority != 0;
    }
    if (has_priorities) {
        s->full_priority = find_full_priority(r, route_get_kept_milli(r->size.cpu_room_milli));
    }
    /* The memory for short runs lies beyond the room: a large run can have all of that. */
    short_bytes = pick_less(short_bytes, room / 16);
    s->kept_memory_bytes = room / 16 - short_bytes;
    c->memory_free_bytes = room - pick_less(room, r->memory_used - short_bytes);
    /* Only the slots beyond those for busy runs can be kept. */
    const unsigned light = c->slots - (unsigned)pick_less(c->slots, c->cpu_room_milli / 1000);
    s->kept_slots = c->slots_free;
    c->slots_free -= (unsigned)pick_less(c->slots_free, pick_less(light, c->slots / 8));
}

int64_t capacity_find_wait_for_parents_us(const struct capacity *r)
{
    LIST_EACH (pos, &r->order) {
        const struct hold *h = LIST_ITEM(pos, struct hold, link);
        if (!h->turn.is_parent && !h->turn.is_nested) {
            return 0;
        }
    }
    return r->slots_used != 0 ? capacity_claims_find_oldest_us(&r->claims) : 0;
}

uint32_t capacity_get_busy_milli(const struct capacity *r)
{
    uint64_t busy = 0;

    LIST_EACH (pos, &r->order) {
        const struct hold *h = LIST_ITEM(pos, struct hold, link);
        busy += h->is_measured ? h->demand_milli : h->cores_milli;
    }
    return (uint32_t)pick_less(busy, UINT32_MAX);
}

/* ---- threads and weight ---- */

uint32_t capacity_choose_threads(const struct capacity *r, const struct route_request *req)
{
    const struct route_candidate self = capacity_candidate(r);
    const uint64_t starting = route_count_starting(req, &self);
    const uint64_t all = r->size.cpu_milli;
    uint64_t taken = 0;
    uint64_t runs_milli = 0; /* the busy runs; a run that mostly waits is a fraction */

    LIST_EACH (pos, &r->order) {
        const struct hold *h = LIST_ITEM(pos, struct hold, link);
        const uint64_t told = h->threads != 0 ? h->threads * UINT64_C(1000) : all;
        /* A short call will be gone before the new run is under way. */
        if (!h->turn.is_short || h->turn.is_of_batch || h->turn.key == req->turn.key) {
            const bool may_be_wide = !h->is_known && !h->is_measured && h->busy_milli >= 1000;
            taken += may_be_wide ? told : h->busy_milli;
            runs_milli += pick_less(h->busy_milli, 1000);
        }
    }
    if (starting == 1 && taken < SHARED_MIN) {
        return 0;
    }
    /* The run gets its part of the idle processors, and at least what Linux gives to each run. */
    const uint64_t idle = all - pick_less(all, taken - pick_less(taken, SHARED_MIN));
    const uint64_t threads =
        pick_more(idle / starting / 1000, all / (runs_milli + starting * 1000));
    return (uint32_t)pick_more(
        1, pick_less(pick_more(threads, req->turn.threads_min), (all + 999) / 1000));
}

struct capacity_threads capacity_get_threads(const struct capacity *r, struct ulid run)
{
    const struct hold *h = map_get(&r->holds, ulid_key(&run));

    if (h == NULL) {
        return (struct capacity_threads){ .count = 0 };
    }
    return (struct capacity_threads){ .count = h->threads,
                                      .alone_us = h->turn.alone_us,
                                      .is_short = h->turn.is_short };
}

uint32_t capacity_get_weight_times(const struct capacity *r, struct ulid run)
{
    const struct hold *own = map_get(&r->holds, ulid_key(&run));
    uint64_t runs_milli = 0;

    if (own == NULL || !own->turn.is_short || own->turn.is_of_batch) {
        return 1;
    }
    LIST_EACH (pos, &r->order) {
        const struct hold *h = LIST_ITEM(pos, struct hold, link);
        runs_milli += h->turn.is_short && !h->turn.is_of_batch ? 0 : pick_less(h->busy_milli, 1000);
    }
    const uint64_t all = pick_more(r->size.cpu_milli, 1);
    return (uint32_t)pick_more(1, (runs_milli + all / 2) / all);
}

/* ---- measured demand ---- */

uint32_t capacity_guess_busy(const struct capacity *r, const struct route_request *req,
                             const struct route_share *share, uint32_t held_milli)
{
    const struct capacity_last_demand *last =
        &r->last_demands[req->turn.key % CAPACITY_LAST_DEMANDS];
    const uint32_t guess = route_guess_busy(req, share, held_milli);
    uint64_t measured_milli = 0;
    uint64_t measured = 0;

    if (guess >= 1000 || req->turn.alone_us == 0) {
        return guess;
    }
    /* A profile is a mean over hundreds of runs. The job's present runs may be much busier. */
    LIST_EACH (pos, &r->order) {
        const struct hold *h = LIST_ITEM(pos, struct hold, link);
        if (h->turn.key == req->turn.key && h->is_measured) {
            measured_milli += h->demand_milli;
            measured++;
        }
    }
    const uint64_t recent = last->key == req->turn.key ? last->milli : 0;
    const uint64_t seen = measured != 0 ? measured_milli / measured : recent;
    return seen >= BUSY_RUN_MIN ? (uint32_t)pick_more(guess, pick_less(seen, 1000)) : guess;
}

bool capacity_was_misjudged(const struct capacity *r, struct ulid run)
{
    const struct hold *h = map_get(&r->holds, ulid_key(&run));

    return h != NULL && h->was_misjudged;
}

/* Returns the least that the hold keeps busy, whatever was measured. A run may download first and
 * compute later, so a known job's run holds what was learned until it takes unusually long. */
static uint64_t compute_floor(const struct hold *h)
{
    const uint64_t overdue_us = 2 * h->expected_us + ROUTE_SHORT_US;

    if (!h->is_known) {
        return h->grown_us != 0 && h->age_us - h->grown_us < GROWING_US ? h->first_milli : 0;
    }
    return h->age_us > overdue_us ? h->first_milli * (overdue_us / 1000) / (h->age_us / 1000)
                                  : h->first_milli;
}

bool capacity_follow_demand(struct capacity *r, struct ulid run, uint32_t demand_milli,
                            uint64_t age_us)
{
    struct hold *h = map_get(&r->holds, ulid_key(&run));

    if (h == NULL) {
        return false;
    }
    const struct hold before = *h;
    h->age_us = age_us;
    h->grown_us = h->has_grown ? age_us : h->grown_us;
    h->has_grown = false;
    h->is_measured = true;
    h->turn.is_short = h->turn.is_short && age_us < 2 * (uint64_t)ROUTE_SHORT_US;
    /* One busy thread is the usual case, and its measurements scatter around 1000. */
    const bool is_one_thread = demand_milli > 850 && demand_milli < 1300;
    h->demand_milli = (uint32_t)pick_less(is_one_thread ? 1000 : demand_milli, h->most_milli);
    const uint64_t busy = pick_more(pick_more(h->demand_milli, compute_floor(h)), BUSY_MIN);
    /* Small changes are left out, because each change makes the node publish its load. */
    if (!before.is_measured || busy > h->busy_milli + h->busy_milli / 8 + BUSY_MIN ||
        busy + busy / 8 + BUSY_MIN < h->busy_milli) {
        h->busy_milli = (uint32_t)busy;
    }
    /* A nested run may be one of many that wait for their children, so it is not presumed busy. */
    h->cores_milli = h->is_known || h->turn.is_nested
                         ? h->busy_milli
                         : (uint32_t)pick_more(h->busy_milli, h->first_milli);
    r->cpu_held_milli = r->cpu_held_milli - before.cores_milli + h->cores_milli;
    if (!h->was_misjudged && h->turn.alone_us != 0 && h->demand_milli > 2 * h->guess_milli) {
        h->was_misjudged = capacity_sum_share(r, h->turn.key).busy_milli > 2 * r->size.cpu_milli;
    }
    return h->busy_milli < before.busy_milli || h->cores_milli < before.cores_milli ||
           h->turn.is_short != before.turn.is_short;
}

uint64_t capacity_estimate_first_end_us(const struct capacity *r)
{
    const double crowding = capacity_get_busy_milli(r) / (double)pick_more(r->size.cpu_milli, 1);
    uint64_t first = r->slots_used != 0 ? UINT64_MAX : 0;

    LIST_EACH (pos, &r->order) {
        const struct hold *h = LIST_ITEM(pos, struct hold, link);
        const uint64_t left = route_estimate_left_us(
            route_stretch_us(h->expected_us, h->first_milli, crowding), h->age_us);
        first = h->turn.is_short ? first : pick_less(first, left);
    }
    return first != UINT64_MAX ? first : 0;
}
