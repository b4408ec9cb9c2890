/* make bench-routing: the tables of placement and sizing, each figure against its goal. Everything
 * is on a virtual clock; only the last line, the time of one decision, is measured by the real
 * one. */
#include <math.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#include "agent/routing/failures.h"
#include "common/insist.h"
#include "tests/sim/bench_trace.h"
#include "tests/sim/route_sim_cases.h"
#include "tests/sim/route_sim_machines.h"
#include "tests/sim/route_sim_rivals.h"

struct options {
    unsigned seeds;
    const char *data;
    bool is_only_scaling;
};

static unsigned missed;

static void verdict(bool met)
{
    missed += !met;
    (void)printf("%s\n", met ? "" : "  MISSED");
    (void)fflush(stdout);
}

/* Percentages: a goal is met within a tenth of it, or 3 points. */
static bool meets(double percent, double goal)
{
    return round(percent) <= fmax(1.1 * goal, goal + 3);
}

static void print_spans(const double v[RSIM_SPANS])
{
    (void)printf("   %3.0f %3.0f %3.0f", v[0], v[1], v[2]);
}

static void regrets(const struct options *o)
{
    (void)printf("\n%-58s%14s%14s%14s\n", "regret in %, in a job's runs 1-10, 11-30, 31-100",
                 "learned", "least-loaded", "goal");
    for (const struct rsim_curve *c = rsim_curves; c < rsim_curves + rsim_curves_len; c++) {
        double learned[RSIM_SPANS];
        double least[RSIM_SPANS];
        bool met = true;
        rsim_regret(c, ROUTE_LEARNED, o->seeds, learned);
        rsim_regret(c, ROUTE_LEAST_LOADED, o->seeds, least);
        (void)printf("  %-56s", c->title);
        print_spans(learned);
        print_spans(least);
        if (c->goal[0] != 0) {
            print_spans(c->goal);
        }
        for (size_t k = 0; k < RSIM_SPANS; k++) {
            met = met && (c->goal[0] == 0 || meets(learned[k], c->goal[k])) &&
                  (k == 0 || 100 + learned[k] <= 1.05 * (100 + least[k]));
        }
        verdict(met);
    }
}

static void slowdowns(const struct options *o)
{
    enum { RUNS = 6000 };
    const unsigned seeds = o->seeds / 33 + 1;

    (void)printf("\n%-50s%20s%20s%7s\n", "at 60 % load: slowdown mean, p99; processor time",
                 "learned", "least-loaded", "goal");
    for (const struct rsim_crowd *c = rsim_crowds; c < rsim_crowds + rsim_crowds_len; c++) {
        const struct rsim_slowdown a = rsim_slowdown(c, ROUTE_LEARNED, seeds, RUNS);
        const struct rsim_slowdown b = rsim_slowdown(c, ROUTE_LEAST_LOADED, seeds, RUNS);
        (void)printf("  %-48s   %5.2f %5.2f %5.2f   %5.2f %5.2f %5.2f", c->title, a.mean, a.p99,
                     a.cpu, b.mean, b.p99, b.cpu);
        if (c->goal != 0) {
            (void)printf("  %5.2f", c->goal);
        }
        verdict(a.mean <= 1.05 * b.mean && (c->goal == 0 || a.mean <= 1.1 * c->goal));
    }
}

static void print_rivals(const struct options *o)
{
    static const char *const titles[RSIM_FLEETS] = {
        [RSIM_TRACE] = "the Squash trace",
        [RSIM_TRACE_SLOW] = "the trace with two slow machines",
        [RSIM_MIXED] = "jobs differ in their best class",
    };

    (void)printf("\n%-54s%14s%14s%14s\n", "against least-loaded, in %: processor time, response",
                 "learned", "fastest free", "oracle");
    for (enum rsim_fleet fleet = RSIM_TRACE; fleet < RSIM_FLEETS; fleet++) {
        for (int percent = 30; percent <= 90; percent += 30) {
            const struct rsim_contest c =
                rsim_compare_rivals(fleet, percent / 100.0, o->seeds / 10);
            (void)printf("  %-40sat %d %% load  %+6.1f%+6.1f  %+6.1f%+6.1f  %+6.1f%+6.1f",
                         titles[fleet], percent, c.learned.cpu, c.learned.response,
                         c.fastest_free.cpu, c.fastest_free.response, c.oracle.cpu,
                         c.oracle.response);
            verdict(c.learned.response < 0 &&
                    c.learned.response < c.fastest_free.response + (fleet == RSIM_MIXED ? 0 : 5));
        }
    }
}

static void print_machines(const struct options *o)
{
    (void)printf("\n%-54s%10s%10s\n", "one class: response against least-loaded, in %", "learned",
                 "oracle");
    for (const struct rsim_mix *m = rsim_mixes; m < rsim_mixes + rsim_mixes_len; m++) {
        for (int percent = 30; percent <= 90; percent += 30) {
            const struct rsim_responses r =
                rsim_compare_responses(m, percent / 100.0, o->seeds / 20);
            (void)printf("  %-40sat %d %% load%+10.1f%+10.1f", m->title, percent, r.learned,
                         r.oracle);
            verdict(r.learned <= r.oracle + m->goal_points);
        }
    }
    (void)printf("\n%-50s%12s%12s\n", "runs 21-40 on the better machine, in %", "one entry",
                 "any entry");
    for (const struct rsim_find *f = rsim_finds; f < rsim_finds + rsim_finds_len; f++) {
        const double one = 100 * rsim_count_found(f, true, o->seeds / 2);
        const double any = 100 * rsim_count_found(f, false, o->seeds / 2);
        (void)printf("  %-48s%12.0f%12.0f", f->title, one, any);
        verdict(one >= 80 && any >= 80);
    }
    (void)printf("\nof a sleeping job's runs, %.0f %% leave their entry node for a fast disk\n",
                 100 * rsim_count_drawn_sleepers(o->seeds / 5));
    (void)printf("regret in runs 1-100 on a hundred nodes of four classes: %.1f %%\n",
                 100 * rsim_measure_large_regret(o->seeds / 5));
    (void)printf("regret in runs 301-1,000 after the best class has slowed down: %.1f %%\n",
                 100 * rsim_measure_lasting_regret(o->seeds / 10));
}

static void print_batches(const struct options *o)
{
    static const double factors[] = { 1, 1.3, 2, 4, 12, 30 };

    (void)printf("\n%-58s%7s%7s\n", "a batch's time with a second node, over the time without",
                 "mean", "worst");
    for (size_t i = 0; i < ARRAY_LEN(factors); i++) {
        const struct rsim_batches b = rsim_compare_batches(factors[i], o->seeds / 8);
        (void)printf("  the second node takes %4.1f %-29s%7.2f%7.2f", factors[i], "times as long",
                     b.mean, b.worst);
        verdict(b.worst <= 1.2);
    }
    (void)printf("\nof a job's first 100 runs on equally fast classes, %.0f are forwarded; "
                 "with 20 MiB of output, %.0f\n",
                 100 * rsim_count_needless_moves(0, o->seeds),
                 100 * rsim_count_needless_moves(20 << 20, o->seeds));
}

static void savings(const struct options *o)
{
    (void)printf("\n%-50s%7s%7s%9s%12s\n", "saved processor time in %, by `agent status`", "true",
                 "said", "at most", "shown in");
    for (const struct rsim_saving *c = rsim_savings; c < rsim_savings + rsim_savings_len; c++) {
        const struct rsim_saved s = rsim_saved(c, o->seeds);
        (void)printf("  %-48s%7.0f%7.0f%9.0f%5u of %3u", c->title, 100 * s.truth, 100 * s.said,
                     100 * s.said_most, s.shown, o->seeds);
        verdict(c->alike ? s.shown == 0 : s.said < 1.15 * s.truth && s.said > 0.85 * s.truth);
    }
}

/* Releases m. */
static void memory_row(const char *title, struct rsim_memory *m, double slack_goal)
{
    const double slack = 100 * rsim_memory_slack(m);

    (void)printf("  %-48s%7.0f%7.0f%24.1f", title, slack, slack_goal,
                 1000 * (double)m->above / (double)m->runs);
    verdict(meets(slack, slack_goal) && m->above < m->runs / 100);
    rsim_memory_release(m);
}

static void memory(const struct options *o)
{
    struct rsim_memory m;

    (void)printf("\n%-50s%7s%7s%24s\n", "memory that is reserved and not needed, in %", "slack",
                 "goal", "above it in 1,000 runs");
    rsim_memory_init(&m);
    rsim_memory_draw(&m, 200, 30, 20, 3);
    memory_row("need follows the payload, 30 runs", &m, 28);
    rsim_memory_init(&m);
    rsim_memory_draw(&m, 10, 1000, 20, 3);
    memory_row("the same, 1,000 runs", &m, 14);
    rsim_memory_init(&m);
    rsim_memory_draw(&m, 200, 30, 100, 0);
    memory_row("constant need, 30 runs", &m, 46);
    rsim_memory_init(&m);
    if (o->data != NULL && bench_trace_workflows(o->data, &m)) {
        memory_row("WfInstances, real runs", &m, 12);
        rsim_memory_init(&m);
    } else {
        (void)printf("  WfInstances: left out, DATA has no wfinstances/runs.csv\n");
    }
    if (o->data != NULL && bench_trace_azure(o->data, 1000, &m)) {
        memory_row("Azure Functions 2019, 1,000 runs of each", &m, 21);
    } else {
        (void)printf("  Azure Functions 2019: left out, DATA has no azure2019/100/memory.csv\n");
    }
    rsim_memory_release(&m);
}

/* ---- scaling ---- */

static void print_scalers(const struct options *o)
{
    static const struct {
        const char *title;
        struct rsim_market market;
    } rows[] = {
        { "Squash, a job for each function", { .fleet = RSIM_TRACE, .is_by_function = true } },
        { "Squash, a job for each call", { .fleet = RSIM_TRACE } },
        { "the same, priced by speed", { .fleet = RSIM_TRACE, .is_priced_by_speed = true } },
        { "mixed, a job for each function", { .fleet = RSIM_MIXED, .is_by_function = true } },
        { "mixed, a job for each call", { .fleet = RSIM_MIXED } },
    };
    static struct rsim_calls calls;
    const unsigned seeds = o->seeds / 20;

    if (o->data == NULL || !bench_trace_read_calls(o->data, &calls)) {
        (void)printf("\nscaling: left out, DATA has no azure2019/100/invocations.csv\n");
        return;
    }
    (void)printf("\n%-36s%7s%8s%10s%8s%26s\n", "scaling", "seeds", "horizon", "response", "cost",
                 "in % of: by queue, fixed");
    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        for (unsigned first = 1; first <= (o->is_only_scaling ? 4 : 1) * seeds; first += seeds) {
            struct rsim_scaling s[RSIM_HORIZONS];
            rsim_compare_scalers(&calls, &rows[i].market, first, seeds, s);
            for (size_t k = 0; k < RSIM_HORIZONS; k++) {
                (void)printf("  %-34s%3u-%-3u%6.0f s%8.1f s%8.1f%+18.1f%+8.1f",
                             k == 0 ? rows[i].title : "", first, first + seeds - 1, s[k].horizon_s,
                             s[k].own.response_s, s[k].own.cost, s[k].over_queue, s[k].over_fixed);
                verdict((int)s[k].horizon_s != RSIM_DEFAULT_HORIZON_S || s[k].over_queue <= 3);
            }
        }
    }
}

/* ---- the time of a decision ---- */

enum { NODES = 100, CLASSES = 8 };

static double now_us(void)
{
    struct timespec t;

    (void)clock_gettime(CLOCK_MONOTONIC, &t);
    return (double)t.tv_sec * 1e6 + (double)t.tv_nsec / 1e3;
}

/* A run ends on a peer, and the next one is placed. */
static void end_and_decide(struct route_learn *l, struct route_candidate *c, struct rng *rng)
{
    const struct route_request req = { .rng = rng };
    const struct route_query q = { .job = STR("job"), .size_bytes = 1 << 20, .rng = rng };
    const struct route_failures_query failures = { .job = q.job };
    const struct route_observation o = { .ended_us = 1,
                                         .size_bytes = rng_below(rng, 1 << 21),
                                         .elapsed_us = 1000 + rng_below(rng, 1000) };
    struct route_verdict v[NODES];
    struct route_decision d;

    route_learn_heard(l, q.job, q.variant, &c[rng_below(rng, NODES)], &o);
    route_learn_predict(l, &q, c, NODES);
    route_failures_mark(l, &failures, c, NODES);
    route_decide(&req, c, NODES, v, &d);
}

static void decision_time(void)
{
    enum { ROUNDS = 500, REPEATS = 40, GOAL_US = 50 };
    static char name[NODES][8];
    static char class_id[CLASSES][ROUTE_CLASS_CAP];
    const struct route_learn_config cfg = { .node = "entry", .class_id = "class0" };
    struct route_candidate c[NODES];
    struct route_learn *l = NULL;
    struct rng rng;
    double least = INFINITY;

    rng_init(&rng, 1);
    l = route_learn_new(&cfg);
    for (size_t i = 0; i < NODES; i++) {
        (void)snprintf(name[i], sizeof name[i], "n%zu", i);
        (void)snprintf(class_id[i % CLASSES], sizeof class_id[0], "class%zu", i % CLASSES);
        c[i] = (struct route_candidate){ .node = str_of(name[i]),
                                         .class_id = str_of(class_id[i % CLASSES]),
                                         .features = { .bits = i % CLASSES, .llc_mib = 16 },
                                         .image_warm = true,
                                         .cpu_milli = 8000,
                                         .slots = 4,
                                         .slots_free = 4 };
        route_learn_health_put(l, c[i].node, 0.1 * route_normal(&rng));
    }
    for (int repeat = 0; repeat < REPEATS; repeat++) {
        const double began = now_us();
        for (int i = 0; i < ROUNDS; i++) {
            end_and_decide(l, c, &rng);
        }
        least = repeat > 1 ? fmin(least, (now_us() - began) / ROUNDS) : least;
    }
    (void)printf("\none decision with its update, 100 nodes that all have rows: %.1f us (goal %d)",
                 least, GOAL_US);
    verdict(least < GOAL_US);
    route_learn_free(l);
}

int main(int argc, char **argv)
{
    struct options o = { .seeds = 100 };

    for (int i = 1; i < argc; i++) {
        if (strcmp(argv[i], "--quick") == 0) {
            o.seeds = 20;
        } else if (strcmp(argv[i], "--scaling") == 0) {
            o.is_only_scaling = true;
        } else if (strcmp(argv[i], "--data") == 0 && i + 1 < argc) {
            o.data = argv[++i];
        } else {
            (void)fprintf(stderr, "usage: routing [--quick] [--scaling] [--data DIR]\n");
            return 2;
        }
    }
    if (!o.is_only_scaling) {
        (void)printf("%d nodes of %d processors, %u seeds\n", RSIM_NODES, RSIM_PROCESSORS, o.seeds);
        print_rivals(&o);
        print_machines(&o);
        regrets(&o);
        slowdowns(&o);
        print_batches(&o);
        savings(&o);
        memory(&o);
        decision_time();
    }
    print_scalers(&o);
    (void)printf("\n%u of the goals missed\n", missed);
    return 0;
}
