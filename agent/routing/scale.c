/* Decides how many machines each pool wants (scale.h). README.md, "Scaling", has the rules. */
#include "agent/routing/scale.h"

#include <math.h>
#include <stdckdint.h>
#include <stdlib.h>

#include "common/insist.h"
#include "common/mem.h"
#include "common/num.h"

/* What one machine can start within the horizon. Runs use up fractions of it. */
#define WHOLE (UINT64_C(1) << 32)
#define SPENT (WHOLE / 256) /* a present machine with less left is skipped, which saves time */
/* With these two limits, no product of runs, machines and fractions overflows. */
#define STARTS_MAX (UINT64_C(1) << 31)
#define MACHINES_MAX (UINT64_C(1) << 30)

enum {
    /* The machines are grouped: the runners of each pool, other runners, full members. */
    GROUP_NO_POOL = ROUTE_SCALE_POOLS_MAX,
    GROUP_FULL,
    GROUPS,
    /* An unmeasured pool is not tried if it is expected to cost this many times the best pool. */
    TRIAL_COST_FACTOR = 4,
};

struct host {
    const struct route_scale_machine *machine;
    size_t index, group;
    uint64_t load_ppm; /* the part of the machine that its runs take, in millionths */
    uint64_t unused;   /* of WHOLE */
    bool is_taken;     /* it is replaced, or its runs hold all processors for the whole horizon */
    bool is_needed;
};

struct supply {
    uint64_t used; /* of ordered and further machines, in units of WHOLE */
    uint64_t work_used_max;
    unsigned needed, staying; /* present machines that the work needs; that are busy or full */
    enum route_scale_reason reason;
};

/* How well the time of a run in a pool is known. */
enum evidence { MEASURED, UNMEASURED, UNSEEN };

/* A pool that fits a work. */
struct option {
    const struct route_scale_pool *pool;
    size_t index;
    enum evidence evidence;
    uint64_t time_us, cost;
    uint64_t starts; /* runs that a new machine starts within the horizon */
    uint64_t used;   /* by this work, as in struct supply */
};

struct demand {
    const struct plan *plan;
    const struct route_scale_work *work;
    uint64_t runs;          /* that no machine has yet */
    struct option *options; /* the best first */
    size_t options_len;
    bool is_new_job;
};

/* Lives only during route_scale_decide(). */
struct plan {
    const struct route_scale_pool *pools;
    const struct route_scale_machine *machines;
    const struct route_scale_work *work;
    size_t pools_len, machines_len, work_len;
    const struct route_scale_result *result;
    uint64_t horizon_us;
    struct host *hosts; /* by group, and in each the runner to keep longest first */
    size_t group_start[GROUPS + 1];
    struct supply supply[ROUTE_SCALE_POOLS_MAX];
};

static uint64_t multiply_to_max(uint64_t a, uint64_t b)
{
    uint64_t product = 0;

    return ckd_mul(&product, a, b) ? UINT64_MAX : product;
}

static uint64_t divide_up(uint64_t a, uint64_t b)
{
    return a / b + (a % b != 0);
}

/* Compares pairs of keys in turn; the first pair that differs decides. */
static int compare_keys(const uint64_t (*keys)[2], size_t n)
{
    for (size_t i = 0; i < n; i++) {
        if (keys[i][0] != keys[i][1]) {
            return keys[i][0] < keys[i][1] ? -1 : 1;
        }
    }
    return 0;
}

/* ---------------------------------------------------------------- what a machine can start */

static struct route_amount get_room(const struct route_scale_machine *m)
{
    struct route_amount room = m->size;

    route_amount_subtract(&room, &m->held);
    return room;
}

static bool can_take(const struct route_scale_work *w, const struct route_amount *size,
                     uint64_t time_us)
{
    return time_us != ROUTE_SCALE_UNFIT && w->each.memory_bytes <= size->memory_bytes;
}

/* How many runs start within `span_us` in `places` that are free at its beginning. */
static uint64_t count_starts(uint64_t places, uint64_t span_us, uint64_t time_us)
{
    return num_min(STARTS_MAX, multiply_to_max(places, divide_up(span_us, time_us)));
}

/* How much of the horizon remains when the machine's runs have ended. */
static uint64_t compute_later_us(const struct plan *p, const struct route_scale_machine *m)
{
    return m->left_us != 0 ? num_minus(p->horizon_us, m->left_us) : 0;
}

static uint64_t count_host_starts(const struct demand *d, const struct host *h)
{
    const struct route_scale_machine *m = h->machine;
    const uint64_t horizon_us = d->plan->horizon_us;
    uint64_t time_us = d->work->machine_us[h->index];

    if (!can_take(d->work, &m->size, time_us)) {
        return 0;
    }
    time_us = time_us != 0 ? time_us : horizon_us;
    const struct route_amount *each = &d->work->each;
    const struct route_amount room = get_room(m);
    const uint64_t places = num_max(1, route_count_places(each, &m->size));
    const uint64_t free_now = m->held.slots == 0 ? places : route_count_places(each, &room);
    const uint64_t later_us = compute_later_us(d->plan, m);

    return num_min(STARTS_MAX, count_starts(free_now, horizon_us, time_us) +
                                   count_starts(places - free_now, later_us, time_us));
}

/* Gives runs to `room`, in units of WHOLE, of machines that each start `starts` of them. Returns
 * the room used. That is rounded down, so that three thirds fit into one machine. */
static uint64_t take_runs(struct demand *d, uint64_t room, uint64_t starts)
{
    const uint64_t runs = num_min(d->runs, room / WHOLE * starts + room % WHOLE * starts / WHOLE);

    d->runs -= runs;
    return runs == 0 ? 0 : runs / starts * WHOLE + runs % starts * WHOLE / starts;
}

/* ---------------------------------------------------------------- the orders of things */

static int compare_hosts(const void *left, const void *right)
{
    const struct host *g = left, *h = right;
    const struct route_scale_machine *a = g->machine, *b = h->machine;
    const uint64_t keys[][2] = {
        { g->group, h->group },
        { a->held.slots == 0, b->held.slots == 0 },
        { a->was_surplus, b->was_surplus },
        { h->load_ppm, g->load_ppm },
        { b->held.slots, a->held.slots },
    };
    const int order = compare_keys(keys, ARRAY_LEN(keys));

    return order != 0 ? order : str_cmp(a->name, b->name);
}

static int compare_options(const void *left, const void *right)
{
    const struct option *a = left, *b = right;
    const uint64_t keys[][2] = {
        { a->evidence, b->evidence },
        { a->pool->price_milli == 0, b->pool->price_milli == 0 },
        { a->cost, b->cost },
        { a->time_us, b->time_us },
    };
    const int order = compare_keys(keys, ARRAY_LEN(keys));

    return order != 0 ? order : str_cmp(a->pool->name, b->pool->name);
}

/* Work with few pools to choose from goes first, then work that names its pools: any work seems to
 * fit a pool that was never seen. Large runs go before small runs. */
static int compare_demands(const void *left, const void *right)
{
    const struct demand *d = left, *e = right;
    const struct route_scale_work *a = d->work, *b = e->work;
    const struct plan *p = d->plan;
    const uint64_t keys[][2] = {
        { d->options_len, e->options_len },
        { b->names_pools, a->names_pools },
        { d->is_new_job, e->is_new_job },
        { d->options_len != 0 ? d->options[0].starts : 0,
          e->options_len != 0 ? e->options[0].starts : 0 },
        { b->each.memory_bytes, a->each.memory_bytes },
        { b->each.cpu_milli, a->each.cpu_milli },
        { b->each.disk_bytes, a->each.disk_bytes },
        { b->runs, a->runs },
        { a->measured_pools, b->measured_pools },
    };
    int order = compare_keys(keys, ARRAY_LEN(keys));

    order = order != 0 ? order : str_cmp(a->job, b->job);
    for (size_t i = 0; order == 0 && i < p->pools_len; i++) {
        order = (a->pool_us[i] > b->pool_us[i]) - (a->pool_us[i] < b->pool_us[i]);
    }
    for (size_t i = 0; order == 0 && i < p->machines_len; i++) {
        const size_t k = p->hosts[i].index;
        order = (a->machine_us[k] > b->machine_us[k]) - (a->machine_us[k] < b->machine_us[k]);
    }
    return order;
}

static void list_hosts(struct plan *p)
{
    for (size_t i = 0; i < p->machines_len; i++) {
        const struct route_scale_machine *m = &p->machines[i];
        size_t group = GROUP_NO_POOL;

        if (m->pool != ROUTE_SCALE_NO_POOL) {
            REQUIRE(m->pool < p->pools_len);
            p->result->pools[m->pool].machines++;
            group = m->pool;
        }
        group = m->may_leave ? group : GROUP_FULL;
        p->hosts[i] = (struct host){
            .machine = m,
            .index = i,
            .group = group,
            .load_ppm = (uint64_t)(1e6 * fmin(1e6, route_measure_part(&m->held, &m->size))),
            .unused = WHOLE,
            .is_taken = m->is_replaced || (m->held.slots != 0 && get_room(m).cpu_milli == 0 &&
                                           compute_later_us(p, m) == 0),
            .is_needed = !m->may_leave,
        };
        p->group_start[group + 1]++;
    }
    for (size_t g = 0; g < GROUPS; g++) {
        p->group_start[g + 1] += p->group_start[g];
    }
    qsort(p->hosts, p->machines_len, sizeof(*p->hosts), compare_hosts);
}

/* The least time that is expected anywhere; 0 if the job has never run. */
static uint64_t find_least_time(const struct plan *p, const struct route_scale_work *w)
{
    uint64_t least_us = ROUTE_SCALE_UNFIT;

    for (size_t i = 0; i < p->pools_len; i++) {
        least_us = w->pool_us[i] != 0 ? num_min(least_us, w->pool_us[i]) : least_us;
    }
    for (size_t i = 0; i < p->machines_len; i++) {
        least_us = w->machine_us[i] != 0 ? num_min(least_us, w->machine_us[i]) : least_us;
    }
    return least_us != ROUTE_SCALE_UNFIT ? least_us : 0;
}

/* A machine that was never seen counts as one processor. */
static void list_options(struct demand *d)
{
    const struct plan *p = d->plan;
    const struct route_scale_work *w = d->work;
    const uint64_t least_us = find_least_time(p, w);

    d->is_new_job = least_us == 0;
    for (size_t i = 0; i < p->pools_len; i++) {
        const struct route_scale_pool *pool = &p->pools[i];
        struct option o = { .pool = pool, .index = i, .evidence = UNSEEN, .time_us = least_us };
        uint64_t places = 1;

        if (pool->is_seen ? !can_take(w, &pool->size, w->pool_us[i])
                          : w->pool_us[i] == ROUTE_SCALE_UNFIT || pool->maximum == 0) {
            continue;
        }
        if (pool->is_seen) {
            o.time_us = w->pool_us[i];
            o.evidence = o.time_us != 0 && (w->measured_pools >> i & 1) ? MEASURED : UNMEASURED;
            places = num_max(1, route_count_places(&w->each, &pool->size));
        }
        o.time_us = o.time_us != 0 ? o.time_us : p->horizon_us;
        o.starts = count_starts(places, p->horizon_us, o.time_us);
        o.cost = pool->price_milli != 0 ? multiply_to_max(pool->price_milli, o.time_us) / places
                                        : o.time_us;
        d->options[d->options_len++] = o;
    }
    qsort(d->options, d->options_len, sizeof(*d->options), compare_options);
}

static bool fits_nowhere(const struct demand *d)
{
    const struct plan *p = d->plan;

    for (size_t i = 0; d->options_len == 0 && i < p->machines_len; i++) {
        if (can_take(d->work, &p->machines[i].size, d->work->machine_us[i])) {
            return false;
        }
    }
    return d->options_len == 0;
}

/* ---------------------------------------------------------------- runs go to machines */

static void fill_hosts(struct plan *p, struct demand *d, size_t group)
{
    for (size_t i = p->group_start[group]; d->runs != 0 && i < p->group_start[group + 1]; i++) {
        struct host *h = &p->hosts[i];

        if (h->unused >= SPENT && !h->is_taken) {
            h->unused -= take_runs(d, h->unused, count_host_starts(d, h));
            h->is_needed |= h->unused != WHOLE;
        }
    }
}

/* The reasons are declared in the order in which they override each other, but for a trial. */
static void give_reason(struct supply *s, enum route_scale_reason reason)
{
    if (reason == ROUTE_SCALE_TRIAL ? s->reason <= ROUTE_SCALE_REPLACING
                                    : reason > s->reason || s->reason == ROUTE_SCALE_TRIAL) {
        s->reason = reason;
    }
}

/* Gives runs to the first `machines` of the pool's ordered and further machines. */
static void fill_pool(struct plan *p, struct demand *d, struct option *o, uint64_t machines)
{
    struct supply *s = &p->supply[o->index];
    struct route_scale_verdict *v = &p->result->pools[o->index];
    const uint64_t room = num_minus(num_min(machines, MACHINES_MAX) * WHOLE, s->used);
    const uint64_t runs = d->runs;
    const uint64_t used = o->pool->is_late ? 0 : take_runs(d, room, o->starts);

    if (used == 0) {
        return;
    }
    s->used += used;
    v->runs += runs - d->runs;
    o->used += used;
    if (o->used > s->work_used_max) {
        s->work_used_max = o->used;
        v->work = (size_t)(d->work - p->work);
    }
    const bool is_trial = o->evidence == UNSEEN || (o->evidence == UNMEASURED && !d->is_new_job &&
                                                    v->machines == 0 && s->used <= WHOLE);
    give_reason(s, is_trial ? ROUTE_SCALE_TRIAL : ROUTE_SCALE_WAITING);
}

/* Gives runs to the room that other work leaves on the pool's further machines. */
static void share_pool(struct plan *p, struct demand *d, struct option *o)
{
    fill_pool(p, d, o, divide_up(p->supply[o->index].used, WHOLE));
}

/* A cost is a time if the pool has no price. */
static bool is_comparable(const struct option *a, const struct option *b)
{
    return (a->pool->price_milli == 0) == (b->pool->price_milli == 0);
}

/* An empty pool on which the job was not measured gets a machine that `best` would get otherwise.
 * `best` has a machine first, so the runs do not depend on a pool that may never deliver. */
static void try_pools(struct plan *p, struct demand *d, struct option *best)
{
    if (p->result->pools[best->index].machines == 0) {
        fill_pool(p, d, best, 1);
    }
    share_pool(p, d, best);
    for (struct option *o = best + 1; o < d->options + d->options_len; o++) {
        const bool may_pay = !is_comparable(o, best) || o->cost / TRIAL_COST_FACTOR < best->cost;

        if (p->result->pools[o->index].machines == 0 && o->pool->maximum != 0 &&
            (o->evidence == UNSEEN || (o->evidence == UNMEASURED && !d->is_new_job && may_pay))) {
            fill_pool(p, d, o, 1);
        }
    }
}

static enum route_scale_reason explain_limit(const struct route_scale_pool *pool)
{
    if (pool->is_late) {
        return ROUTE_SCALE_LATE;
    }
    return pool->maximum == 0 ? ROUTE_SCALE_NO_MAXIMUM : ROUTE_SCALE_AT_MAXIMUM;
}

static void grow_pools(struct plan *p, struct demand *d)
{
    struct option *const end = d->options + d->options_len;

    /* Otherwise a few runs too many, of several jobs, would add a machine to each pool. */
    if (d->options_len != 0 && p->result->pools[d->options[0].index].machines != 0) {
        for (struct option *o = d->options; o < end; o++) {
            share_pool(p, d, o);
        }
    }
    for (struct option *o = d->options; d->runs != 0 && o < end; o++) {
        struct supply *s = &p->supply[o->index];
        const uint64_t machines = p->result->pools[o->index].machines;
        const uint64_t allowed = num_minus(o->pool->maximum, machines);
        /* Without a measurement the pool at most doubles, once its last orders have joined. */
        const uint64_t step = o->pool->ordered != 0 ? o->pool->ordered : num_max(1, machines);
        const uint64_t limit = o->evidence == MEASURED ? allowed : num_min(allowed, step);

        if (!o->pool->is_late && limit > o->pool->ordered) {
            try_pools(p, d, o);
        }
        fill_pool(p, d, o, limit);
        if (d->runs == 0) {
            return;
        }
        if (limit == allowed || o->pool->is_late || divide_up(s->used, WHOLE) >= allowed) {
            give_reason(s, explain_limit(o->pool));
        } else if (o->evidence == UNMEASURED) {
            if (o->used != 0) {
                give_reason(s, d->is_new_job || machines != 0 ? ROUTE_SCALE_NEW_JOB
                                                              : ROUTE_SCALE_TRIAL);
            }
            return; /* the other runs wait for the next step, or one job would double every pool */
        }
    }
}

static void fill_other_hosts(struct plan *p, struct demand *d)
{
    uint64_t filled = 0;

    for (size_t i = 0; i < d->options_len; i++) {
        filled |= UINT64_C(1) << d->options[i].index;
        if (i != 0) {
            fill_hosts(p, d, d->options[i].index);
        }
    }
    /* A runner can fit although the remembered machine of its pool does not. */
    for (size_t i = 0; i < p->pools_len; i++) {
        if (!(filled >> i & 1)) {
            fill_hosts(p, d, i);
        }
    }
    fill_hosts(p, d, GROUP_NO_POOL);
}

/* Gives runs to ordered machines in the pools from which the work itself would order. */
static void fill_own_orders(struct plan *p, struct demand *d, enum evidence worst)
{
    for (struct option *o = d->options; o < d->options + d->options_len; o++) {
        const uint64_t coming = (uint64_t)p->result->pools[o->index].machines + o->pool->ordered;

        if (o->evidence > worst) {
            return;
        }
        fill_pool(p, d, o, o->pool->ordered);
        if (coming < o->pool->maximum && !o->pool->is_late) {
            return;
        }
    }
}

/* These machines will have the running work of other runners, so no waiting run counts for them. */
static void reserve_replacements(struct plan *p)
{
    for (size_t i = 0; i < p->pools_len; i++) {
        const struct route_scale_pool *pool = &p->pools[i];
        const uint64_t allowed = num_minus(pool->maximum, p->result->pools[i].machines);
        const uint64_t machines = pool->is_late ? 0 : num_min(pool->replacements, allowed);

        if (machines != 0) {
            p->supply[i].used = num_min(machines, MACHINES_MAX) * WHOLE;
            p->supply[i].reason = ROUTE_SCALE_REPLACING;
        }
    }
}

static void place_demands(struct plan *p, struct demand *demands)
{
    struct demand *const end = demands + p->work_len;

    /* Each work has its best pool's machines before any other work has them. */
    for (struct demand *d = demands; d < end; d++) {
        fill_hosts(p, d, GROUP_FULL);
        if (d->options_len != 0) {
            fill_hosts(p, d, d->options[0].index);
        }
    }
    for (struct demand *d = demands; d < end; d++) {
        fill_other_hosts(p, d);
    }
    /* A job would order again at each decision, if other jobs took the machines of its order. */
    for (struct demand *d = demands; d < end; d++) {
        fill_own_orders(p, d, MEASURED);
    }
    for (struct demand *d = demands; d < end; d++) {
        fill_own_orders(p, d, UNSEEN);
    }
    for (struct demand *d = demands; d < end; d++) {
        for (struct option *o = d->options; o < d->options + d->options_len; o++) {
            fill_pool(p, d, o, o->pool->ordered);
        }
    }
    for (struct demand *d = demands; d < end; d++) {
        grow_pools(p, d);
    }
}

/* ---------------------------------------------------------------- surplus runners */

/* Devices are whole, so their remainder is never too small to be used. */
bool route_scale_has_room(const struct route_scale_machine *m)
{
    const struct route_amount room = get_room(m);
    struct route_amount mean = m->held;

    route_amount_scale(&mean, 1 / (double)num_max(1, m->held.slots));
    mean.slots = 1;
    mean.kinds_len = 0;
    return route_count_places(&mean, &room) != 0;
}

/* Room counts only if no waiting run will take it. */
static void add_room(struct route_amount *sum, const struct host *h)
{
    const struct route_amount room = get_room(h->machine);

    if (h->unused == WHOLE && route_scale_has_room(h->machine)) {
        route_amount_add(sum, &room);
    }
}

/* Keeps runners of the group until the load of the others would fit into the room of those kept,
 * and of the full members. That load is then taken from `full_room`. */
static void keep_runners(struct plan *p, size_t group, struct route_amount *full_room)
{
    struct host *const first = p->hosts + p->group_start[group];
    struct host *const end = p->hosts + p->group_start[group + 1];
    struct route_amount load = { 0 }, room = { 0 };

    for (struct host *h = first; h < end; h++) {
        if (!h->is_needed && !h->machine->is_replaced) {
            route_amount_add(&load, &h->machine->held);
        }
    }
    for (struct host *h = first; h < end; h++) {
        struct route_amount all_room = room;

        route_amount_add(&all_room, full_room);
        if (!h->is_needed && !h->machine->is_replaced && !route_amount_fits(&load, &all_room)) {
            h->is_needed = true;
            route_amount_add(&room, &h->machine->held); /* its own load has room where it is */
            add_room(&room, h);
        }
    }
    route_amount_subtract(&load, &room);
    route_amount_subtract(full_room, &load);
}

static void mark_surplus(struct plan *p)
{
    struct route_amount full_room = { 0 };

    for (size_t i = p->group_start[GROUP_FULL]; i < p->machines_len; i++) {
        add_room(&full_room, &p->hosts[i]);
    }
    for (size_t group = 0; group < GROUP_FULL; group++) {
        keep_runners(p, group, &full_room);
    }
    for (const struct host *h = p->hosts; h < p->hosts + p->machines_len; h++) {
        const struct route_scale_machine *m = h->machine;
        const bool is_staying = m->held.slots != 0 || !m->may_leave;

        p->result->is_surplus[h->index] = !h->is_needed;
        if (m->pool == ROUTE_SCALE_NO_POOL) {
            continue;
        }
        p->supply[m->pool].staying += is_staying;
        p->supply[m->pool].needed += is_staying || h->is_needed;
        if (p->supply[m->pool].reason == ROUTE_SCALE_IDLE &&
            (m->held.slots != 0 || h->unused != WHOLE)) {
            p->supply[m->pool].reason = ROUTE_SCALE_RUNNING;
        }
    }
}

static void finish_verdict(const struct route_scale_pool *pool, const struct supply *s,
                           struct route_scale_verdict *v)
{
    const uint64_t coming = divide_up(s->used, WHOLE);
    /* A cloud's group that follows `wanted` adds a machine only beyond those that it has. */
    uint64_t wanted = coming != 0 ? v->machines + coming : s->needed;

    wanted = pool->maximum != 0 ? num_min(wanted, pool->maximum) : num_min(wanted, v->machines);
    v->wanted = (unsigned)num_max(wanted, s->staying);
    v->to_order = (unsigned)num_minus(coming, pool->ordered);
    v->reason = s->reason;
    INSIST(v->to_order == 0 || v->machines + coming <= pool->maximum);
}

void route_scale_decide(const struct route_scale_args *args, const struct route_scale_result *ret)
{
    REQUIRE(args->pools_len <= ROUTE_SCALE_POOLS_MAX);
    struct host AUTO_MEM *hosts = mem_calloc(args->machines_len + 1, sizeof(*hosts));
    struct demand AUTO_MEM *demands = mem_calloc(args->work_len + 1, sizeof(*demands));
    struct option AUTO_MEM *options =
        mem_calloc(args->work_len * args->pools_len + 1, sizeof(*options));
    struct plan p = { .pools = args->pools,
                      .machines = args->machines,
                      .work = args->work,
                      .pools_len = args->pools_len,
                      .machines_len = args->machines_len,
                      .work_len = args->work_len,
                      .result = ret,
                      .horizon_us = num_max(1, args->horizon_us),
                      .hosts = hosts };

    for (size_t i = 0; i < args->pools_len; i++) {
        ret->pools[i] = (struct route_scale_verdict){ 0 };
    }
    list_hosts(&p);
    reserve_replacements(&p);
    for (size_t i = 0; i < args->work_len; i++) {
        demands[i] = (struct demand){ .plan = &p,
                                      .work = &args->work[i],
                                      .runs = args->work[i].runs,
                                      .options = options + i * args->pools_len };
        list_options(&demands[i]);
        ret->fits_nowhere[i] = fits_nowhere(&demands[i]);
    }
    qsort(demands, args->work_len, sizeof(*demands), compare_demands);
    place_demands(&p, demands);
    mark_surplus(&p);
    for (size_t i = 0; i < args->pools_len; i++) {
        finish_verdict(&args->pools[i], &p.supply[i], &ret->pools[i]);
    }
}
