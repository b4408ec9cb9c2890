#include "tests/sim/route_sim_pools.h"

#include <math.h>

#include "agent/routing/replace.h"
#include "agent/routing/score.h"
#include "agent/routing/surplus.h"
#include "common/insist.h"
#include "common/mem.h"

enum {
    JOBS = RSIM_TRACE_JOBS,
    POOLS = RSIM_CLASSES,
    MACHINES = RSIM_POOL_MACHINES,
    PROCESSORS = RSIM_POOL_PROCESSORS,
    PLACES = 4 * PROCESSORS,
    BOOT_S = 60,
    IDLE_S = 300,
    DECISION_S = 2,
    TRIAL_RUNS = 3, /* placement tries a class until a job has so many runs there */
};

struct run {
    const struct rsim_arrival *arrival;
    double began, ends; /* as `progress` of its machine */
};

struct machine {
    unsigned number, pool;
    bool has_joined, is_surplus, is_replaced;
    double ordered_s, idle_since_s;
    double progress, progress_at_s; /* processor seconds that each run there has had, and when */
    double next_end_s;
    unsigned runs, job_runs[JOBS];
    struct run run[PLACES]; /* the first to end is the last */
};

/* What has been learned of a job, from the runs that have ended. */
struct profile {
    double runs, bytes, seconds;
    double class_runs[POOLS], class_bytes[POOLS], class_seconds[POOLS];
    double expected_s[POOLS]; /* of a run of the mean size; 0: the job has never run */
};

struct world {
    const struct rsim_demand *demand;
    struct rsim_scaler scaler;
    double now_s;
    struct machine machine[MACHINES]; /* in the order of their orders */
    unsigned machines, orders;
    struct profile profile[JOBS];
    /* Each job's queue is a list of arrivals. */
    size_t *next, head[JOBS], tail[JOBS], waiting[JOBS], all_waiting;
    size_t ended;
    struct rsim_bill bill;
    struct route_replacer replacer;
};

static double get_smaller(double a, double b)
{
    return a < b ? a : b;
}

static double compute_crowding(unsigned runs)
{
    return runs > PROCESSORS ? (double)runs / PROCESSORS : 1;
}

static const struct rsim_input *get_input(const struct world *w, const struct rsim_arrival *a)
{
    return &w->demand->workload.input[a->job][a->input];
}

/* A class without a run is expected to be as fast as the others were. */
static void learn_run(struct profile *p, unsigned pool, const struct rsim_input *input)
{
    p->runs++;
    p->bytes += input->bytes;
    p->seconds += input->seconds[pool];
    p->class_runs[pool]++;
    p->class_bytes[pool] += input->bytes;
    p->class_seconds[pool] += input->seconds[pool];
    for (unsigned k = 0; k < POOLS; k++) {
        p->expected_s[k] = p->class_runs[k] > 0
                               ? p->class_seconds[k] / p->class_bytes[k] * p->bytes / p->runs
                               : p->seconds / p->runs;
    }
}

/* ---- runs ---- */

static void advance_machine(const struct world *w, struct machine *m)
{
    m->progress += (w->now_s - m->progress_at_s) / compute_crowding(m->runs);
    m->progress_at_s = w->now_s;
}

static void plan_next_end(const struct world *w, struct machine *m)
{
    m->idle_since_s = w->now_s;
    m->next_end_s = INFINITY;
    if (m->runs != 0) {
        const double left_s = m->run[m->runs - 1].ends - m->progress;
        m->next_end_s = w->now_s + left_s * compute_crowding(m->runs);
    }
}

static bool has_room(const struct machine *m, size_t job)
{
    return m->has_joined && !m->is_replaced && m->runs < PLACES && m->job_runs[job] < PROCESSORS;
}

static struct route_effort estimate_effort(const struct world *w, size_t job, unsigned pool)
{
    const struct profile *p = &w->profile[job];
    const double seconds = p->class_runs[pool] > ROUTE_MEASURED_RUNS ? p->expected_s[pool] : 0;

    return (struct route_effort){ seconds, seconds * w->demand->price[pool] };
}

/* As route_exclude_slow_runners(). A rival has one pool, so none of its machines is slow. */
static bool is_slow_runner(const struct world *w, const struct machine *m,
                           const struct rsim_arrival *a)
{
    struct route_best_efforts best = { 0 };

    if (w->scaler.kind != RSIM_PRODUCT || m->runs < PROCESSORS ||
        w->now_s - a->at_s >= w->scaler.setting) {
        return false;
    }
    for (const struct machine *other = w->machine; other < w->machine + w->machines; other++) {
        if (other->is_surplus && has_room(other, a->job)) {
            return false;
        }
        if (other->has_joined && !other->is_replaced) {
            route_add_effort(&best, estimate_effort(w, a->job, other->pool));
        }
    }
    return route_is_effort_wasteful(&best, estimate_effort(w, a->job, m->pool));
}

static void start_run(struct world *w, struct machine *m, const struct rsim_arrival *a)
{
    advance_machine(w, m);
    const struct run r = { a, m->progress, m->progress + get_input(w, a)->seconds[m->pool] };
    unsigned i = m->runs++;

    for (; i > 0 && m->run[i - 1].ends < r.ends; i--) {
        m->run[i] = m->run[i - 1];
    }
    m->run[i] = r;
    m->job_runs[a->job]++;
    plan_next_end(w, m);
}

/* The run's time on the machine, and its delay to the runs there, as in score.c. */
static double score_machine(const struct profile *p, const struct machine *m)
{
    const double harm = m->runs >= PROCESSORS ? (double)m->runs / PROCESSORS : 0;
    const double seconds = p->runs > 0 ? p->expected_s[m->pool] : 1;
    const double trial = p->class_runs[m->pool] < TRIAL_RUNS ? 0.5 : 1;

    return trial * seconds * (compute_crowding(m->runs + 1) + harm);
}

/* A surplus machine comes last. Of several, the oldest of a fast class does, as in surplus.c. */
static struct machine *choose_machine(struct world *w, const struct rsim_arrival *a)
{
    const size_t job = a->job;
    const struct profile *p = &w->profile[job];
    struct machine *const end = w->machine + w->machines;
    struct machine *best = NULL;
    double best_score = INFINITY;
    double fastest_s = INFINITY;

    for (struct machine *m = w->machine; m < end; m++) {
        if (has_room(m, job) && !is_slow_runner(w, m, a)) {
            const double score = m->is_surplus ? INFINITY : score_machine(p, m);
            best = score < best_score ? m : best;
            best_score = get_smaller(score, best_score);
            fastest_s = get_smaller(fastest_s, p->expected_s[m->pool]);
        }
    }
    for (struct machine *m = w->machine; best == NULL && m < end; m++) {
        best = m->is_surplus && has_room(m, job) && p->expected_s[m->pool] <= 1.25 * fastest_s
                   ? m
                   : NULL;
    }
    return best;
}

static void submit_run(struct world *w, size_t index)
{
    const struct rsim_arrival *a = &w->demand->arrivals[index];
    struct machine *m = w->waiting[a->job] == 0 ? choose_machine(w, a) : NULL;

    if (m != NULL) {
        start_run(w, m, a);
        return;
    }
    *(w->waiting[a->job]++ == 0 ? &w->head[a->job] : &w->next[w->tail[a->job]]) = index;
    w->tail[a->job] = index;
    w->all_waiting++;
}

/* The oldest waiting runs take the room, except those for which the machine is a slow runner. */
static void fill_machine(struct world *w, struct machine *m)
{
    while (w->all_waiting != 0 && m->runs < PLACES) {
        size_t oldest = JOBS;

        for (size_t job = 0; job < JOBS; job++) {
            if (w->waiting[job] != 0 && has_room(m, job) &&
                (oldest == JOBS || w->head[job] < w->head[oldest]) &&
                !is_slow_runner(w, m, &w->demand->arrivals[w->head[job]])) {
                oldest = job;
            }
        }
        if (oldest == JOBS) {
            return;
        }
        start_run(w, m, &w->demand->arrivals[w->head[oldest]]);
        w->head[oldest] = w->next[w->head[oldest]];
        w->waiting[oldest]--;
        w->all_waiting--;
    }
}

static void end_run(struct world *w, struct machine *m)
{
    advance_machine(w, m);
    const struct rsim_arrival *a = m->run[--m->runs].arrival;

    INSIST(a != NULL);
    m->job_runs[a->job]--;
    w->ended++;
    w->bill.response_s += (w->now_s - a->at_s) / (double)w->demand->arrivals_len;
    learn_run(&w->profile[a->job], m->pool, get_input(w, a));
    plan_next_end(w, m);
    fill_machine(w, m);
}

/* ---- scalers ---- */

static void order_machine(struct world *w, unsigned pool)
{
    INSIST(w->machines < MACHINES);
    w->machine[w->machines++] = (struct machine){
        .number = w->orders++, .pool = pool, .ordered_s = w->now_s, .next_end_s = INFINITY
    };
}

/* A rival also keeps runs away from the machines that it does not want, so that they leave. */
static void scale_by_queue(struct world *w)
{
    const double waiting = (double)w->all_waiting;
    double running = 0;
    double joined = 0;

    for (unsigned i = 0; i < w->machines; i++) {
        running += w->machine[i].runs;
        joined += w->machine[i].has_joined;
    }
    const double busy = ceil(running / PROCESSORS);
    const double wanted = w->scaler.kind == RSIM_BY_ALL
                              ? ceil((waiting + running) / w->scaler.setting)
                              : get_smaller(busy, joined) + round(waiting / w->scaler.setting);

    while (w->machines < get_smaller(MACHINES, fmax(wanted, waiting > 0))) {
        order_machine(w, w->scaler.pool);
    }
    for (unsigned i = 0; i < w->machines; i++) {
        w->machine[i].is_surplus = i >= wanted;
    }
}

static uint64_t convert_to_us(double seconds)
{
    return seconds > 0 ? (uint64_t)(seconds * 1e6) + 1 : 0;
}

static const struct route_amount machine_size = { .slots = 112, .cpu_milli = PROCESSORS * 1000 };

static struct route_scale_machine describe_machine(struct world *w, struct machine *m, char name[8])
{
    uint64_t left_us = 0;

    advance_machine(w, m);
    for (const struct run *r = m->run; r < m->run + m->runs; r++) {
        const double expected_s = w->profile[r->arrival->job].expected_s[m->pool];
        const uint64_t age_us = convert_to_us(m->progress - r->began);
        left_us += expected_s > 0 ? route_estimate_left_us(convert_to_us(expected_s), age_us)
                                  : convert_to_us(w->scaler.setting);
    }
    for (unsigned i = 0; i < 8; i++) {
        name[i] = (char)('a' + (m->number >> (28 - 4 * i) & 15));
    }
    return (struct route_scale_machine){
        .name = { name, 8 },
        .pool = m->pool,
        .may_leave = true,
        .leaves_when_idle = true,
        .is_replaced = m->is_replaced,
        .size = machine_size,
        .held = { .slots = m->runs, .cpu_milli = m->runs * UINT64_C(1000) },
        .left_us = m->runs != 0 ? left_us / m->runs + 1 : 0,
        .was_surplus = m->is_surplus,
    };
}

/* `times` gets the job's time in each pool, and then on each machine. */
static struct route_scale_work describe_work(const struct world *w, size_t job,
                                             uint64_t times[POOLS + MACHINES])
{
    static const char names[] = "abcdefghijklmnopqrstuvwxyzAB";
    const struct profile *p = &w->profile[job];
    struct route_scale_work work = {
        .job = { &names[job], 1 },
        .runs = w->waiting[job],
        .each = { .slots = 1, .cpu_milli = 1000 },
        .pool_us = times,
        .machine_us = times + POOLS,
    };

    for (unsigned k = 0; k < POOLS; k++) {
        times[k] = convert_to_us(p->expected_s[k]);
        work.measured_pools |= (uint64_t)(p->class_runs[k] > 0) << k;
    }
    for (unsigned i = 0; i < w->machines; i++) {
        times[POOLS + i] = times[w->machine[i].pool];
    }
    return work;
}

static void replace_runners(struct world *w, const struct route_scale_args *scale,
                            struct route_scale_pool *pools, struct route_scale_machine *machines)
{
    struct route_scale_work work[JOBS];
    uint64_t times[JOBS][POOLS + MACHINES];
    struct route_running running[MACHINES * PLACES];
    struct route_replace_args args = { convert_to_us(w->now_s), scale, running, 0 };

    for (size_t job = 0; job < JOBS; job++) {
        work[job] = describe_work(w, job, times[job]);
        for (size_t i = 0; i < scale->machines_len; i++) {
            const unsigned runs = w->machine[i].job_runs[job];
            if (runs != 0) {
                running[args.running_len++] = (struct route_running){ i, runs, &work[job] };
            }
        }
    }
    route_replacer_step(&w->replacer, &args, pools, machines);
    for (size_t i = 0; i < scale->machines_len; i++) {
        w->machine[i].is_replaced = machines[i].is_replaced;
    }
}

/* All machines boot equally long, so those that have joined come first. */
static void scale_by_product(struct world *w)
{
    struct route_scale_pool pools[POOLS];
    struct route_scale_machine machines[MACHINES];
    struct route_scale_work work[JOBS];
    struct route_scale_verdict verdicts[POOLS];
    uint64_t times[JOBS][POOLS + MACHINES];
    char names[MACHINES][8];
    bool is_surplus[MACHINES];
    bool fits_nowhere[JOBS];
    struct route_scale_args args = {
        (uint64_t)(w->scaler.setting * 1e6), pools, POOLS, machines, 0, work, 0
    };

    for (unsigned k = 0; k < POOLS; k++) {
        pools[k] =
            (struct route_scale_pool){ .name = { &"abcd"[(k + w->demand->naming) % POOLS], 1 },
                                       .maximum = MACHINES / POOLS,
                                       .is_seen = true,
                                       .size = machine_size,
                                       .price_milli = (uint64_t)(w->demand->price[k] * 1e3) };
    }
    for (unsigned i = 0; i < w->machines; i++) {
        if (w->machine[i].has_joined) {
            machines[args.machines_len++] = describe_machine(w, &w->machine[i], names[i]);
        } else {
            pools[w->machine[i].pool].ordered++;
        }
    }
    for (size_t job = 0; job < JOBS; job++) {
        if (w->waiting[job] != 0) {
            work[args.work_len++] = describe_work(w, job, times[job]);
        }
    }
    replace_runners(w, &args, pools, machines);
    const struct route_scale_result result = { verdicts, is_surplus, fits_nowhere };
    route_scale_decide(&args, &result);
    for (size_t i = 0; i < args.machines_len; i++) {
        w->machine[i].is_surplus = is_surplus[i];
    }
    for (unsigned k = 0; k < POOLS; k++) {
        for (unsigned i = 0; i < verdicts[k].to_order; i++) {
            order_machine(w, k);
        }
    }
}

static void pay_machine(struct world *w, const struct machine *m)
{
    w->bill.cost += w->demand->price[m->pool] * (w->now_s - m->ordered_s) / 3600;
}

/* Machines join and leave, and then the scaler decides. */
static void change_fleet(struct world *w)
{
    const bool is_fixed = w->scaler.kind == RSIM_FIXED;
    unsigned kept = 0;

    while (is_fixed && w->machines < w->scaler.setting) {
        order_machine(w, w->scaler.pool);
    }
    for (struct machine *m = w->machine; m < w->machine + w->machines; m++) {
        if (!m->has_joined && (is_fixed || w->now_s >= m->ordered_s + BOOT_S)) {
            m->has_joined = true;
            m->idle_since_s = w->now_s;
        }
        if (!is_fixed && m->has_joined && m->runs == 0 &&
            (m->is_replaced || w->now_s >= m->idle_since_s + IDLE_S)) {
            pay_machine(w, m);
        } else if (&w->machine[kept++] != m) {
            w->machine[kept - 1] = *m;
        }
    }
    w->machines = kept;
    /* The queue places waiting runs again: a machine may have joined, or a wait have ended. */
    for (struct machine *m = w->machine; m < w->machine + w->machines; m++) {
        fill_machine(w, m);
    }
    if (w->scaler.kind == RSIM_PRODUCT) {
        scale_by_product(w);
    } else if (!is_fixed) {
        scale_by_queue(w);
    }
}

struct rsim_bill rsim_play_scaler(const struct rsim_demand *d, struct rsim_scaler scaler)
{
    struct world AUTO_MEM *w = mem_zalloc(sizeof *w);
    size_t AUTO_MEM *next = mem_calloc(d->arrivals_len, sizeof *next);
    double decision_s = 0;

    INSIST(w != NULL && next != NULL);
    w->demand = d;
    w->scaler = scaler;
    w->next = next;
    for (size_t arrived = 0; w->ended < d->arrivals_len;) {
        const double arrival_s = arrived < d->arrivals_len ? d->arrivals[arrived].at_s : INFINITY;
        struct machine *ending = NULL;

        w->now_s = get_smaller(arrival_s, decision_s);
        for (struct machine *m = w->machine; m < w->machine + w->machines; m++) {
            ending = m->next_end_s < w->now_s ? m : ending;
            w->now_s = get_smaller(w->now_s, m->next_end_s);
        }
        if (ending != NULL) {
            end_run(w, ending);
        } else if (arrival_s < decision_s) {
            submit_run(w, arrived++);
        } else {
            change_fleet(w);
            decision_s += DECISION_S;
            INSIST(w->machines != 0 || w->all_waiting == 0);
        }
    }
    for (unsigned i = 0; i < w->machines; i++) {
        pay_machine(w, &w->machine[i]);
    }
    route_replacer_release(&w->replacer);
    return w->bill;
}
