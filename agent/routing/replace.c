/* Sums each runner's loss, and replaces it when that exceeds the cost of a boot (replace.h). */
#include "agent/routing/replace.h"

#include <math.h>
#include <stdlib.h>

#include "common/insist.h"
#include "common/map.h"
#include "common/mem.h"

/* A smaller saving counts as a loss, so that noise does not add up to a replacement. */
static const double margin = 0.03;
static const double trial_gain = 0.1; /* what a pool is taken to save before it is measured */
/* The time until a machine joins is measured, and held within these limits. */
static const double boot_min_us = 60e6, boot_max_us = 600e6;
static const double window_us = 120e6; /* the time constant of the mean loads */
static const double overload = 0.05;   /* so much of a machine adds no second machine to an order */

enum {
    STEP_MAX_US = 10 * 1000 * 1000, /* what runs now says nothing about a longer time */
    TRIAL_COST_FACTOR = 4, /* a pool that is expected to cost this many times more is not tried */
    TRIALS_MAX = 16,
    MACHINES_PER_REPLACEMENT = 4, /* bounds the replacements that are under way at a time */
};

struct route_runner {
    uint64_t id;  /* a hash of the name */
    size_t index; /* of the machine, in the current step */
    bool is_new;
    unsigned awaited; /* machines of the pool `target` that have yet to join; 0: none is wanted */
    size_t target;
    uint64_t began_us; /* 0: no replacement has begun */
    uint64_t judged_us;
    double sampled_us; /* the time that the means cover, up to window_us */
    /* For each pool, in its machines: the means of what this runner's work would take there, and of
     * what the pool had to do at the same time. */
    float need[ROUTE_SCALE_POOLS_MAX], load[ROUTE_SCALE_POOLS_MAX];
    /* For each pool: the machine's own time that it would have saved to run its work there. */
    float loss_us[ROUTE_SCALE_POOLS_MAX];
};

/* A machine's present runs, if they ran in some other pool. */
struct move {
    double gain;     /* the part of the machine's price that would be saved */
    double machines; /* of that pool that they would take */
    bool is_barred;  /* some cannot go there */
    bool is_trial;   /* some were not measured there */
};

struct usage {
    uint64_t runs, longest_us;
};

/* Lives only during route_replacer_step(). */
struct step {
    struct route_replacer *replacer;
    uint64_t now_us;
    const struct route_scale_work *work;
    const struct route_running *running;
    size_t work_len, running_len;
    struct route_scale_pool *pools;
    struct route_scale_machine *machines;
    size_t pools_len, machines_len;
    struct usage *usage; /* for each machine */
    struct move *moves;  /* for each machine and pool */
    unsigned present[ROUTE_SCALE_POOLS_MAX];
    unsigned staying[ROUTE_SCALE_POOLS_MAX]; /* present, and not replaced */
    double load[ROUTE_SCALE_POOLS_MAX]; /* in machines; includes the work that is to move there */
    double savable[ROUTE_SCALE_POOLS_MAX]; /* the prices of the runners that lose against it */
};

void route_replacer_release(struct route_replacer *r)
{
    mem_free(r->runners);
    *r = (struct route_replacer){ 0 };
}

/* ---- the machines ---- */

static int compare_runners(const void *left, const void *right)
{
    const struct route_runner *a = left, *b = right;

    return (a->id > b->id) - (a->id < b->id);
}

static void clear_losses(struct route_runner *runner)
{
    *runner = (struct route_runner){ .id = runner->id, .index = runner->index };
}

/* Fills `runners` with the present machines and what is known of them, and keeps that array. */
static void renew_runners(struct step *s, struct route_runner *runners)
{
    struct route_replacer *r = s->replacer;
    uint64_t pools_hash = 0;

    for (size_t k = 0; k < s->pools_len; k++) {
        pools_hash = map_hash(pools_hash, 0, s->pools[k].name.p, s->pools[k].name.n);
    }
    if (pools_hash != r->pools_hash) {
        route_replacer_release(r);
        r->pools_hash = pools_hash;
    }
    for (size_t i = 0; i < s->machines_len; i++) {
        const struct route_scale_machine *m = &s->machines[i];
        const struct route_runner *known = NULL;

        runners[i].id = map_hash(m->pool, 0, m->name.p, m->name.n);
        if (r->runners_len != 0) {
            known =
                bsearch(&runners[i], r->runners, r->runners_len, sizeof *known, compare_runners);
        }
        if (known != NULL) {
            runners[i] = *known;
        }
        runners[i].index = i;
        runners[i].is_new = known == NULL;
    }
    qsort(runners, s->machines_len, sizeof *runners, compare_runners);
    mem_free(r->runners);
    r->runners = runners;
    r->runners_len = s->machines_len;
}

static void count_machines(struct step *s)
{
    for (const struct route_scale_machine *m = s->machines; m < s->machines + s->machines_len;
         m++) {
        if (m->pool == ROUTE_SCALE_NO_POOL) {
            continue;
        }
        s->present[m->pool]++;
        if (!m->is_replaced) {
            s->staying[m->pool]++;
            s->load[m->pool] +=
                route_scale_has_room(m) ? fmin(1, route_measure_part(&m->held, &m->size)) : 1;
        }
    }
}

/* Only a pool with a maximum can get such a machine back. */
static bool is_replaceable(const struct step *s, const struct route_scale_machine *m)
{
    return m->leaves_when_idle && m->pool != ROUTE_SCALE_NO_POOL && s->pools[m->pool].maximum != 0;
}

/* ---- the loss ---- */

static void add_move(const struct step *s, const struct route_running *running, size_t k,
                     struct move *move)
{
    const struct route_scale_machine *m = &s->machines[running->machine];
    const struct route_scale_pool *here = &s->pools[m->pool], *there = &s->pools[k];
    const struct route_scale_work *w = running->work;
    const double here_us = (double)w->machine_us[running->machine];
    const double part = (double)running->runs * route_measure_part(&w->each, &m->size);

    if (w->pool_us[k] == ROUTE_SCALE_UNFIT ||
        (there->is_seen && (there->price_milli == 0) != (here->price_milli == 0))) {
        move->is_barred = true;
        return;
    }
    const bool is_known = here_us > 0 && w->machine_us[running->machine] != ROUTE_SCALE_UNFIT;
    const bool is_measured = is_known && w->pool_us[k] != 0 && (w->measured_pools >> k & 1);
    const double slowness = is_known && w->pool_us[k] != 0 ? (double)w->pool_us[k] / here_us : 1;
    const double machines =
        there->is_seen
            ? (double)running->runs * route_measure_part(&w->each, &there->size) * slowness
            : part;
    /* Without prices the fastest pool is the best. */
    const double cost = there->price_milli != 0
                            ? machines * (double)there->price_milli / (double)here->price_milli
                            : part * slowness;

    /* Runs that share the processors take no more than the whole machine. */
    const double crowding = fmax(1, route_measure_part(&m->held, &m->size));

    move->machines += machines / crowding;
    if (is_measured) {
        move->gain += (part * (1 - margin) - cost) / crowding;
    } else if (is_known && s->present[k] == 0 && cost < TRIAL_COST_FACTOR * part) {
        /* Half of the guessed saving counts: a new kind of a known class is likely to be like it.
         */
        move->gain += fmax(part * trial_gain, (part - cost) / 2) / crowding;
        move->is_trial = true;
    }
}

static void sum_moves(struct step *s)
{
    for (size_t i = 0; i < s->running_len; i++) {
        const struct route_running *running = &s->running[i];
        REQUIRE(running->machine < s->machines_len);
        const uint64_t time_us = running->work->machine_us[running->machine];
        struct usage *u = &s->usage[running->machine];

        if (!is_replaceable(s, &s->machines[running->machine])) {
            continue;
        }
        u->runs += running->runs;
        if (time_us != ROUTE_SCALE_UNFIT && time_us > u->longest_us) {
            u->longest_us = time_us;
        }
        for (size_t k = 0; k < s->pools_len; k++) {
            add_move(s, running, k, &s->moves[running->machine * s->pools_len + k]);
        }
    }
}

static bool is_judged(const struct step *s, const struct route_runner *runner)
{
    const struct route_scale_machine *m = &s->machines[runner->index];
    const uint64_t runs = s->usage[runner->index].runs;

    return runs != 0 && runs >= m->held.slots && !m->is_replaced;
}

static void add_losses(struct step *s, struct route_runner *runner, double elapsed_us)
{
    const struct route_scale_machine *m = &s->machines[runner->index];

    runner->judged_us = s->now_us;
    for (size_t k = 0; k < s->pools_len; k++) {
        const struct move *move = &s->moves[runner->index * s->pools_len + k];

        if (move->is_barred || k == m->pool) {
            runner->loss_us[k] = 0;
            continue;
        }
        runner->loss_us[k] = (float)fmax(0, runner->loss_us[k] + elapsed_us * move->gain);
        if (move->gain > 0) {
            s->savable[k] += (double)s->pools[m->pool].price_milli;
        }
    }
}

/* ---- room ---- */

/* One moment says little about room: a card is either taken or free. The means include the gaps
 * between the runner's runs, and leave out longer pauses, in which every pool may have room. */
static void update_means(const struct step *s, struct route_runner *runner, double elapsed_us)
{
    if (runner->judged_us == 0 || s->now_us - runner->judged_us > STEP_MAX_US || elapsed_us <= 0) {
        return;
    }
    runner->sampled_us = fmin(window_us, runner->sampled_us + elapsed_us);
    const double weight = elapsed_us / runner->sampled_us;

    for (size_t k = 0; k < s->pools_len; k++) {
        const double need = s->moves[runner->index * s->pools_len + k].machines;

        runner->need[k] += (float)(weight * (need - runner->need[k]));
        runner->load[k] += (float)(weight * (s->load[k] - runner->load[k]));
    }
}

/* Returns how many further machines of the pool the runner's work needs. */
static unsigned count_lacking(const struct step *s, const struct route_runner *runner, size_t k)
{
    const double room = fmax(0, (double)s->staying[k] - runner->load[k]);
    const double lacking = runner->need[k] - room;

    return lacking <= 0 ? 0 : (unsigned)fmax(1, fmin(ceil(lacking - overload), UINT16_MAX));
}

/* ---- replacements ---- */

/* How many machines the pool may still get. */
static unsigned count_room(const struct step *s, size_t k)
{
    const struct route_scale_pool *pool = &s->pools[k];
    const uint64_t taken = (uint64_t)s->present[k] + pool->replacements;

    return pool->is_late || taken >= pool->maximum ? 0 : pool->maximum - (unsigned)taken;
}

/* A machine that joins counts for the runner that has waited longest for its pool. */
static void count_arrival(struct step *s, size_t pool)
{
    struct route_replacer *r = s->replacer;
    struct route_runner *first = NULL;

    for (struct route_runner *runner = r->runners; runner < r->runners + r->runners_len; runner++) {
        if (runner->awaited != 0 && runner->target == pool &&
            (first == NULL || runner->began_us < first->began_us)) {
            first = runner;
        }
    }
    if (first != NULL && --first->awaited == 0) {
        s->machines[first->index].is_replaced = true;
        r->boot_us[pool] = s->now_us - first->began_us;
    }
}

static void continue_replacement(struct step *s, struct route_runner *runner)
{
    const struct route_scale_machine *m = &s->machines[runner->index];

    if (runner->awaited > count_room(s, runner->target) || !is_replaceable(s, m) ||
        runner->loss_us[runner->target] <= 0) {
        clear_losses(runner);
    } else {
        s->pools[runner->target].replacements += runner->awaited;
    }
}

/* A replacement costs the boot of the new machine, and the old machine's time until its runs have
 * ended. Each trial of a pool makes the next dearer, since new jobs may never stop coming. */
static double compute_price_us(const struct step *s, const struct route_runner *runner, size_t k)
{
    const struct route_replacer *r = s->replacer;
    const bool is_trial = s->moves[runner->index * s->pools_len + k].is_trial;
    const double boot_us = fmin(boot_max_us, fmax(boot_min_us, (double)r->boot_us[k]));

    return (boot_us + (double)s->usage[runner->index].longest_us) *
           (is_trial ? fmin(TRIALS_MAX, 1 + r->trials[k]) : 1);
}

static bool is_worth_replacing(const struct step *s, const struct route_runner *runner, size_t k)
{
    const struct move *move = &s->moves[runner->index * s->pools_len + k];
    const struct route_scale_pool *pool = &s->pools[k];
    const unsigned lacking = count_lacking(s, runner, k);

    if (move->gain <= 0 || runner->loss_us[k] <= compute_price_us(s, runner, k)) {
        return false;
    }
    /* Whole machines are paid, so a dear machine needs the work of several cheap runners. */
    if (lacking * (double)pool->price_milli > s->savable[k]) {
        return false;
    }
    return lacking == 0 || (pool->ordered == 0 && lacking <= count_room(s, k));
}

/* Begins the replacement that saves most. The other runners' losses are halved, because placement
 * will move the work that gains most to the new machine. */
static void begin_replacement(struct step *s)
{
    struct route_replacer *r = s->replacer;
    struct route_runner *const end = r->runners + r->runners_len;
    struct route_runner *worst = NULL;
    size_t to = 0;

    for (struct route_runner *runner = r->runners; runner < end; runner++) {
        if (runner->awaited != 0 || !is_judged(s, runner)) {
            continue;
        }
        for (size_t k = 0; k < s->pools_len; k++) {
            if ((worst == NULL || runner->loss_us[k] > worst->loss_us[to]) &&
                is_worth_replacing(s, runner, k)) {
                worst = runner;
                to = k;
            }
        }
    }
    if (worst == NULL) {
        return;
    }
    worst->target = to;
    worst->began_us = s->now_us;
    worst->awaited = count_lacking(s, worst, to);
    s->machines[worst->index].is_replaced = worst->awaited == 0;
    s->pools[to].replacements += worst->awaited;
    const bool is_trial = s->moves[worst->index * s->pools_len + to].is_trial;
    r->trials[to] += is_trial;
    for (struct route_runner *runner = r->runners; runner < end; runner++) {
        runner->loss_us[to] *= 0.5F;
        runner->load[to] += worst->need[to];
    }
}

/* A replaced runner may have long runs left, and its pool no room for another machine. So it takes
 * runs again if waiting runs fit no other machine. */
static void recall_runners(struct step *s, const struct route_scale_work *w)
{
    struct route_replacer *r = s->replacer;

    for (size_t i = 0; i < s->machines_len; i++) {
        if (!s->machines[i].is_replaced && w->machine_us[i] != ROUTE_SCALE_UNFIT) {
            return;
        }
    }
    for (struct route_runner *runner = r->runners; runner < r->runners + r->runners_len; runner++) {
        if (w->machine_us[runner->index] != ROUTE_SCALE_UNFIT) {
            s->machines[runner->index].is_replaced = false;
            clear_losses(runner);
        }
    }
}

static void update_runners(struct step *s)
{
    struct route_replacer *r = s->replacer;
    struct route_runner *const end = r->runners + r->runners_len;
    const double elapsed_us = fmin(STEP_MAX_US, (double)(s->now_us - r->stepped_us));
    size_t under_way = 0;

    for (struct route_runner *runner = r->runners; runner < end; runner++) {
        struct route_scale_machine *m = &s->machines[runner->index];

        m->is_replaced = m->is_replaced && is_replaceable(s, m);
        if (runner->is_new) {
            count_arrival(s, s->machines[runner->index].pool);
        } else if (is_judged(s, runner)) {
            add_losses(s, runner, elapsed_us);
        }
        if (runner->awaited != 0 || (m->is_replaced && runner->began_us != 0)) {
            s->load[runner->target] +=
                s->moves[runner->index * s->pools_len + runner->target].machines;
        }
    }
    for (struct route_runner *runner = r->runners; runner < end; runner++) {
        update_means(s, runner, elapsed_us);
        if (runner->awaited != 0) {
            continue_replacement(s, runner);
        }
        under_way += runner->awaited != 0;
    }
    if (under_way == 0 || under_way < s->machines_len / MACHINES_PER_REPLACEMENT) {
        begin_replacement(s);
    }
    for (size_t i = 0; i < s->work_len; i++) {
        recall_runners(s, &s->work[i]);
    }
    r->stepped_us = s->now_us;
}

void route_replacer_step(struct route_replacer *r, const struct route_replace_args *args,
                         struct route_scale_pool *pools, struct route_scale_machine *machines)
{
    const struct route_scale_args *scale = args->scale;
    REQUIRE(pools == scale->pools && machines == scale->machines);
    REQUIRE(scale->pools_len <= ROUTE_SCALE_POOLS_MAX);
    struct usage AUTO_MEM *usage = mem_calloc(scale->machines_len + 1, sizeof *usage);
    struct move AUTO_MEM *moves =
        mem_calloc(scale->machines_len * scale->pools_len + 1, sizeof *moves);
    struct route_runner *runners = mem_calloc(scale->machines_len + 1, sizeof *runners);
    struct step s = { .replacer = r,
                      .now_us = args->now_us,
                      .work = scale->work,
                      .work_len = scale->work_len,
                      .running = args->running,
                      .running_len = args->running_len,
                      .pools = pools,
                      .machines = machines,
                      .pools_len = scale->pools_len,
                      .machines_len = scale->machines_len,
                      .usage = usage,
                      .moves = moves };

    for (size_t k = 0; k < s.pools_len; k++) {
        pools[k].replacements = 0;
    }
    renew_runners(&s, runners);
    count_machines(&s);
    sum_moves(&s);
    update_runners(&s);
}
