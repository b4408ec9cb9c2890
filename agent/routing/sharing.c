/* The rule by which runs share a node's processors, slots and memory (sharing.h). */
#include "agent/routing/sharing.h"

#include <math.h>

#include "agent/routing/disk_time.h"
#include "agent/routing/real.h"
#include "agent/routing/routing.h"
#include "common/num.h"

enum {
    /* From the end of a run to the start of the next: the report, the decision, the sandbox. */
    TURNAROUND_US = 10000,
    /* The part of a run's processors that may stay idle before its job gets another run. */
    IDLE_PERCENT = 15,
};

/* A run keeps enough threads to end within this part of its timeout. */
static const double timeout_share = 0.5;

static uint32_t add_milli(uint32_t a, uint32_t b)
{
    return (uint32_t)num_min((uint64_t)a + b, UINT32_MAX);
}

static uint32_t subtract_milli(uint32_t a, uint32_t b)
{
    return a > b ? a - b : 0;
}

/* ---- what a run takes ---- */

void route_add_learned_turn(struct route_request *req, const struct route_learned *fastest,
                            uint64_t timeout_ms)
{
    struct route_turn *turn = &req->turn;

    /* An edited job is taken to be as short as before. */
    turn->is_short =
        fastest->runs > 0 && (double)fastest->mean_us * route_exp(fastest->noise) < ROUTE_SHORT_US;
    if (turn->is_short && !turn->is_of_batch) {
        turn->key = ~turn->key; /* short calls do not wait for the job's long runs or batches */
    }
    turn->alone_us = fastest->variant_runs > 0 ? fastest->mean_us : 0;
    turn->has_waited_long = req->waited_us > 2 * (ROUTE_LONG_US + turn->alone_us);
    if (turn->alone_us != 0 && timeout_ms != 0) {
        const double part = (double)turn->alone_us / 1000 / (double)timeout_ms;
        const double threads = ceil(route_cores_of(req) / 1000.0 * fmin(part / timeout_share, 1));
        turn->threads_min = (uint32_t)fmax(turn->threads_min, threads);
        turn->is_urgent = 2 * part > timeout_share;
    }
}

uint32_t route_count_starting(const struct route_request *req, const struct route_candidate *c)
{
    const uint64_t all =
        req->turn.cluster_milli > c->cpu_milli ? req->turn.cluster_milli : c->cpu_milli;
    uint64_t runs = all != 0 ? ((uint64_t)req->turn.starting * c->cpu_milli + all - 1) / all : 1;

    runs = num_min(runs, c->slots);
    if (req->memory_bytes != 0) {
        runs = num_min(runs, c->memory_free_bytes / req->memory_bytes);
    }
    if (req->disk_bytes != 0 && c->stock != NULL) {
        runs = num_min(runs, c->stock->disk_bytes / req->disk_bytes);
    }
    if (req->needs != NULL && req->needs->devices_len != 0) {
        runs = 1; /* a node has far fewer devices than processors */
    }
    return runs > 1 ? (uint32_t)runs : 1;
}

uint32_t route_get_cores_on(const struct route_request *req, const struct route_candidate *c)
{
    const uint32_t cores = route_cores_of(req);

    if (cores <= 1000 || req->turn.starting <= 1) {
        return cores;
    }
    uint64_t threads = c->cpu_milli / 1000 / route_count_starting(req, c);
    threads = threads > req->turn.threads_min ? threads : req->turn.threads_min;
    return (uint32_t)num_min(cores, threads > 1 ? threads * 1000 : 1000);
}

bool route_is_known(const struct route_request *req)
{
    return req->turn.alone_us != 0 && req->cores_milli != 0;
}

uint32_t route_guess_busy(const struct route_request *req, const struct route_share *share,
                          uint32_t held_milli)
{
    const uint64_t alone_us = num_min(req->turn.alone_us, UINT32_MAX);

    if (alone_us >= ROUTE_LONG_US && held_milli < route_cores_of(req)) {
        /* The program may ignore the threads that it is told. The job's other runs show that. */
        const uint32_t others = share->runs != 0 ? share->busy_milli / share->runs : UINT32_MAX;
        return others > held_milli ? (uint32_t)num_min(others, route_cores_of(req)) : held_milli;
    }
    if (alone_us >= ROUTE_LONG_US && held_milli < 1000 && req->cpu_milli == 0) {
        /* These runs may be busier than the earlier ones, and finding out costs only a second. */
        const uint32_t others = share->runs != 0 ? share->busy_milli / share->runs : 1000;
        return others > held_milli ? (uint32_t)num_min(others, 1000) : held_milli;
    }
    if (alone_us != 0) {
        /* Between two very short runs the processor is idle, so more of them fill the share. */
        held_milli = (uint32_t)(held_milli * alone_us / (alone_us + TURNAROUND_US));
    } else if (held_milli < 1000) { /* learned from an earlier variant of the job */
        held_milli = req->cpu_milli != 0 && req->cpu_milli < 1000 ? req->cpu_milli : 1000;
    }
    return route_is_known(req) || share->runs == 0
               ? held_milli
               : (uint32_t)num_min(held_milli, share->busy_milli / share->runs);
}

/* ---- the rule ---- */

uint32_t route_get_kept_milli(uint32_t cpu_room_milli)
{
    return cpu_room_milli / 2;
}

static bool is_share_full(const struct route_request *req, const struct route_candidate *c,
                          const struct route_share *share, uint64_t cores)
{
    /* A priority above that of the job's other runs there does not wait for their ends. */
    const uint64_t shares = req->turn.is_last || req->turn.priority > share->priority ? 2 : 1;

    if (share->runs == 0) {
        return false;
    }
    /* What was learned may be out of date, so the run may be as busy as the others are. */
    const uint64_t each = share->busy_milli / share->runs;
    const uint64_t own = each > cores && cores < 1000 ? num_min(each, 1000) : cores;
    return share->busy_milli + own * IDLE_PERCENT / 100 > shares * c->cpu_milli;
}

static bool has_too_many_parents(const struct route_request *req, const struct route_candidate *c)
{
    const struct route_sharing *s = &c->sharing;

    return req->turn.is_parent && s->parents != 0 &&
           (s->parents >= c->slots / 2 ||
            s->parents_bytes + req->memory_bytes > c->memory_bytes / 2);
}

static bool may_pass(const struct route_request *req, const struct route_candidate *c)
{
    const struct route_sharing *s = &c->sharing;
    const bool has_memory = req->memory_bytes <= c->memory_free_bytes;
    /* Batches leave half of the kept processors to calls. */
    const uint32_t kept = route_get_kept_milli(c->cpu_room_milli) / (req->turn.is_of_batch ? 2 : 1);

    if (s->kept_slots == 0) {
        return false;
    }
    return (req->turn.priority > s->full_priority && has_memory) ||
           (req->turn.is_short && s->short_milli < kept &&
            (has_memory || req->memory_bytes <= s->kept_memory_bytes));
}

/* Judges a run for which the holds leave no room, by what the runs there really keep busy. */
static enum route_room judge_idle_room(const struct route_request *req,
                                       const struct route_candidate *c,
                                       const struct route_share *share, uint64_t cores)
{
    const uint64_t busy = subtract_milli(c->cpu_held_milli, c->sharing.presumed_milli);
    /* The first run of a new job finds out whether the job's runs are short. */
    const bool is_first = share->runs == 0 && req->turn.alone_us == 0;

    if (req->turn.key == 0 ||
        busy + cores > (uint64_t)c->cpu_room_milli + (is_first ? c->cpu_milli : 0)) {
        return ROUTE_ROOM_NONE;
    }
    return share->runs == 0 || share->held_milli + cores <= c->cpu_milli ? ROUTE_ROOM_FREE
                                                                         : ROUTE_ROOM_TURN;
}

enum route_room route_judge_room(const struct route_request *req, const struct route_candidate *c)
{
    const bool fits = c->slots_free != 0 && req->memory_bytes <= c->memory_free_bytes;

    if (has_too_many_parents(req, c)) {
        return ROUTE_ROOM_TURN;
    }
    if (c->cpu_room_milli == 0) {
        return fits ? ROUTE_ROOM_FREE : ROUTE_ROOM_NONE;
    }
    const struct route_share share = route_find_share(&c->sharing, req->turn.key);
    const uint32_t cores = route_get_cores_on(req, c);
    if (is_share_full(req, c, &share, cores) || route_is_disk_busy(req, c)) {
        return ROUTE_ROOM_TURN;
    }
    if (may_pass(req, c)) {
        return ROUTE_ROOM_KEPT;
    }
    if (!fits) {
        return ROUTE_ROOM_NONE;
    }
    return route_lacks_cpu(c, cores) ? judge_idle_room(req, c, &share, cores) : ROUTE_ROOM_FREE;
}

bool route_has_room(const struct route_request *req, const struct route_candidate *c)
{
    return route_judge_room(req, c) >= ROUTE_ROOM_FREE;
}

/* ---- a node's figures ---- */

/* Returns the index of the share with this key, or s->len. */
static size_t find_share_index(const struct route_sharing *s, uint32_t key)
{
    size_t i = 0;

    while (i < s->len && s->shares[i].key != key) {
        i++;
    }
    return i;
}

struct route_share route_find_share(const struct route_sharing *s, uint32_t key)
{
    const size_t i = find_share_index(s, key);

    return i < s->len ? s->shares[i] : (struct route_share){ .key = key };
}

static uint64_t get_size(const struct route_share *share)
{
    return (uint64_t)share->held_milli + share->disk_milli;
}

void route_list_share(struct route_sharing *s, const struct route_share *share)
{
    size_t at = find_share_index(s, share->key);

    if (share->key == 0 || share->runs == 0) {
        if (at < s->len) {
            s->shares[at] = s->shares[--s->len];
        }
        return;
    }
    if (at == ROUTE_SHARES_MAX) {
        at = 0;
        for (size_t i = 1; i < s->len; i++) {
            at = get_size(&s->shares[i]) < get_size(&s->shares[at]) ? i : at;
        }
        if (get_size(&s->shares[at]) > get_size(share)) {
            return;
        }
    }
    s->len += at == s->len;
    s->shares[at] = *share;
}

bool route_sharing_has_eased(const struct route_sharing *before, const struct route_sharing *now)
{
    for (size_t i = 0; i < before->len; i++) {
        const struct route_share *then = &before->shares[i];
        const struct route_share share = route_find_share(now, then->key);
        if (share.busy_milli < then->busy_milli || share.held_milli < then->held_milli) {
            return true;
        }
    }
    return now->presumed_milli > before->presumed_milli || now->short_milli < before->short_milli ||
           now->kept_slots > before->kept_slots || now->full_priority < before->full_priority ||
           now->parents < before->parents || now->disk_milli < before->disk_milli ||
           now->disk_width > before->disk_width;
}

void route_sharing_add(struct route_sharing *s, const struct route_request *req,
                       uint32_t held_milli)
{
    const struct route_turn *turn = &req->turn;
    struct route_share share = route_find_share(s, turn->key);
    const uint32_t busy = route_guess_busy(req, &share, held_milli);

    share.runs++;
    share.busy_milli = add_milli(share.busy_milli, busy);
    share.held_milli = add_milli(share.held_milli, held_milli);
    share.disk_milli = add_milli(share.disk_milli, route_get_first_disk_hold(turn));
    s->disk_milli = add_milli(s->disk_milli, route_get_first_disk_hold(turn));
    share.priority = turn->priority > share.priority ? turn->priority : share.priority;
    route_list_share(s, &share);
    s->presumed_milli = add_milli(s->presumed_milli, subtract_milli(held_milli, busy));
    s->short_milli = add_milli(s->short_milli, turn->is_short ? held_milli : 0);
    s->parents += turn->is_parent;
    s->parents_bytes += turn->is_parent ? req->memory_bytes : 0;
}

void route_sharing_remove(struct route_sharing *s, const struct route_turn *turn,
                          uint64_t memory_bytes, uint32_t held_milli)
{
    struct route_share share = route_find_share(s, turn->key);

    if (share.runs != 0) { /* what this run was measured to need is not known here: take the mean */
        const uint32_t busy = share.busy_milli / share.runs;
        const uint32_t held = share.held_milli / share.runs;
        const uint32_t disk = share.disk_milli / share.runs;
        share.runs--;
        share.disk_milli -= disk;
        s->disk_milli = subtract_milli(s->disk_milli, disk);
        share.busy_milli -= busy;
        share.held_milli -= held;
        route_list_share(s, &share);
        s->presumed_milli = subtract_milli(s->presumed_milli, subtract_milli(held, busy));
    }
    s->short_milli = subtract_milli(s->short_milli, turn->is_short ? held_milli : 0);
    s->parents = subtract_milli(s->parents, turn->is_parent);
    s->parents_bytes -= turn->is_parent ? num_min(s->parents_bytes, memory_bytes) : 0;
}
