/*
 * delay - estimates how long a run waited for a processor because of other runs or its CPU quota.
 *
 * The "full" line of cpu.pressure counts the time in which a cgroup was runnable but had no
 * processor. But between two readings the kernel averages that time over the processors that the
 * group used: a thread that migrated once shows half of its wait, and short-lived children show
 * even less. So a delayed run is read often, which keeps the processors per interval few. If the
 * wait on a few processors can explain a whole interval, the run did not sleep in it, and the time
 * that it would have needed alone follows from its CPU time. In all other intervals the "full" time
 * is used unchanged.
 *
 * A run that sleeps for a few milliseconds at a time on a crowded node can be mistaken for one that
 * never sleeps. Without cpu.pressure, the delay is estimated from node load and throttled time.
 */
#include "agent/telemetry/telemetry.h"
#include "common/num.h"

enum {
    OFTEN_US = 25000,    /* interval between readings of a run that is being delayed */
    RARELY_US = 1000000, /* longest interval between readings of any other run */
    SPREAD_MAX = 4,      /* processors that a thread and its children use within OFTEN_US */
    PRESSURE = TELEMETRY_HAS_CPU | TELEMETRY_HAS_PSI_CPU,
};

static double within(double v, double least, double most)
{
    return v < least ? least : v > most ? most : v;
}

static double cpus_of(const struct telemetry_delay *d)
{
    return d->cpus_milli > 1000 ? d->cpus_milli / 1000.0 : 1;
}

static void remember(struct telemetry_delay *d, const struct telemetry_reading *r, uint64_t at_us)
{
    d->at_us = at_us;
    d->cpu_us = r->cpu_total_us;
    d->some_us = r->psi_cpu_us;
    d->full_us = r->psi_cpu_full_us;
}

void telemetry_delay_init(struct telemetry_delay *d, const struct telemetry_reading *base,
                          uint32_t cpus_milli)
{
    *d = (struct telemetry_delay){ .cpus_milli = cpus_milli, .has = base->has, .due_us = OFTEN_US };
    remember(d, base, 0);
}

/* Adds the `elapsed` microseconds since the last reading to d's sums. `edge` is set for the run's
 * first and last interval. Returns whether the run was delayed noticeably in the interval. */
static bool add_interval(struct telemetry_delay *d, const struct telemetry_reading *now,
                         uint64_t elapsed, bool edge)
{
    const uint64_t cpu = telemetry_since(d->cpu_us, now->cpu_total_us);
    const uint64_t some = num_min(telemetry_since(d->some_us, now->psi_cpu_us), elapsed);
    const bool has_full = (d->has & TELEMETRY_HAS_PSI_CPU_FULL) != 0;
    uint64_t full = has_full ? num_min((uint32_t)(now->psi_cpu_full_us - d->full_us), some) : some;
    const uint64_t own = some - full; /* time that threads waited for other threads of this run */
    /* The number of processors over which the kernel may have averaged the wait. A quarter is added
     * as a margin, because the kernel weights processors by whole ticks. */
    const double spread = within(cpus_of(d), 2, SPREAD_MAX) + 0.25;

    /* The first and the last interval also include the sandbox's set-up and teardown, which are not
     * in the elapsed time. Cap the wait, so that it is not mistaken for threads that ran in
     * parallel. */
    if (edge) {
        full = num_min(full, telemetry_since(cpu, elapsed));
    }
    const bool delayed = full > elapsed / 50;
    if (delayed && (double)full * spread + (double)cpu >= (double)elapsed) {
        d->busy.elapsed_us += elapsed;
        d->busy.cpu_us += cpu;
        d->busy.full_us += full;
        d->busy.own_us += own;
    } else {
        d->other_us += full;
    }
    return some > elapsed / 50 && (delayed || edge);
}

/* The kernel averages the wait over a run's threads. So the processors that a run wants are at
 * least its use plus its wait, and its use divided by the part of the time without a wait. */
static double compute_demand(const struct telemetry_demand_sums *s)
{
    const double cpu = (double)s->cpu_us / (double)s->elapsed_us;
    const double wait = (double)s->wait_us / (double)s->elapsed_us;
    const double by_threads = cpu / within(1 - wait, 0.05, 1);

    return cpu + wait > by_threads ? cpu + wait : by_threads;
}

static void add_demand(struct telemetry_delay *d, const struct telemetry_reading *now,
                       uint64_t elapsed, double crowding)
{
    const uint64_t cpu = telemetry_since(d->cpu_us, now->cpu_total_us);
    const uint64_t by_load = (uint64_t)within((double)cpu * (crowding - 1), 0,
                                              (double)elapsed * (1 - 1 / within(crowding, 1, 1e6)));
    const uint64_t wait = (d->has & PRESSURE) == PRESSURE
                              ? num_min(telemetry_since(d->some_us, now->psi_cpu_us), elapsed)
                              : by_load;
    struct telemetry_demand_sums *sums[] = { &d->demand.all, &d->demand.recent };

    for (size_t i = 0; i < 2; i++) {
        sums[i]->elapsed_us += elapsed;
        sums[i]->cpu_us += cpu;
        sums[i]->wait_us += wait;
    }
    if (d->demand.recent.elapsed_us >= TELEMETRY_DEMAND_US) {
        const double all = compute_demand(&d->demand.all);
        const double recent = compute_demand(&d->demand.recent);
        d->demand.milli = (uint32_t)(1000 * within(all > recent ? all : recent, 0, cpus_of(d)));
        d->demand.is_measured = true;
        d->demand.recent = (struct telemetry_demand_sums){ 0 };
    }
}

static void add(struct telemetry_delay *d, const struct telemetry_reading *now, uint64_t at_us,
                uint32_t held_milli, bool last)
{
    const uint64_t elapsed = telemetry_since(d->at_us, at_us);
    const double crowding = held_milli / 1000.0 / cpus_of(d);

    d->has &= now->has;
    d->crowded_us += (double)elapsed * (crowding > 1 ? crowding : 1);
    add_demand(d, now, elapsed, crowding);
    const bool often =
        (d->has & PRESSURE) == PRESSURE && add_interval(d, now, elapsed, last || d->at_us == 0);
    remember(d, now, d->at_us + elapsed);
    d->due_us =
        d->at_us + (often || at_us / 4 < OFTEN_US ? OFTEN_US : num_min(at_us / 4, RARELY_US));
}

void telemetry_delay_add(struct telemetry_delay *d, const struct telemetry_reading *now,
                         uint64_t at_us, uint32_t held_milli)
{
    add(d, now, at_us, held_milli, false);
}

static double by_pressure(const struct telemetry_delay *d)
{
    /* The time in which the run was executing: its CPU time, but at most the elapsed time minus the
     * wait, because any more CPU time comes from parallel threads. */
    const double running = (double)num_min(d->busy.cpu_us, d->busy.elapsed_us - d->busy.full_us);
    /* The fraction of that time in which the run's threads waited for each other. On an otherwise
     * idle node they would have had a processor each. */
    const double shared = running > 0 ? within((double)d->busy.own_us / running, 0, 1) : 0;
    const double elapsed = (double)d->busy.elapsed_us;
    const double least = (double)d->busy.cpu_us / cpus_of(d);
    const double alone = running / (1 + shared);

    return (double)d->other_us + elapsed - within(alone > least ? alone : least, 0, elapsed);
}

static double by_load(const struct telemetry_delay *d, const struct telemetry_totals *t)
{
    const double elapsed = (double)t->elapsed_us;
    const double cpu = (double)t->cpu_total_us;
    /* Estimate the wait from how overloaded the node was, plus the throttled time. Like the CPU
     * time, this is a sum over the run's threads. */
    const double waited = cpu * (d->crowded_us / (double)d->at_us - 1) + (double)t->throttled_us;
    const double threads = within((cpu + waited) / elapsed, 1, cpus_of(d));

    return within(waited / threads, 0, elapsed - within(cpu / threads, 0, elapsed));
}

void telemetry_delay_end(const struct telemetry_delay *d, const struct telemetry_reading *now,
                         uint32_t held_milli, struct telemetry_totals *t)
{
    struct telemetry_delay end = *d;

    add(&end, now, t->elapsed_us, held_milli, true);
    if ((end.has & TELEMETRY_HAS_CPU) == 0 || t->elapsed_us == 0) {
        return;
    }
    const double delay = (end.has & PRESSURE) == PRESSURE ? by_pressure(&end) : by_load(&end, t);
    const double elapsed = (double)t->elapsed_us;
    /* Cap the delay: even alone, the run would need its CPU time divided by the number of
     * processors, and at least 1 us. */
    const double least = within((double)t->cpu_total_us / cpus_of(d), 1, elapsed);
    t->delayed_us = (uint64_t)within(delay, 0, elapsed - least);
    t->has |= TELEMETRY_HAS_DELAY;
}
