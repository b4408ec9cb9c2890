#include "tests/sim/route_sim_rivals.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/insist.h"

enum {
    JOBS = RSIM_TRACE_JOBS,
    INPUTS = RSIM_TRACE_INPUTS,
    MACHINES = 6,
    PROCESSORS = 4,
    RUNS = 3000
};

/* In the order of the trace's columns. */
static const struct route_features machines[MACHINES] = {
    { ROUTE_HAS_AES | ROUTE_HAS_AVX2, 8, 3.2F },
    { ROUTE_HAS_AES, 6, 3.1F },
    { 0, 3, 3.1F },
    { ROUTE_HAS_AES, 6, 2.0F },
    { 0, 1, 1.86F },
    { 0, 0.5F, 1.8F },
};
static const unsigned machines_of[RSIM_FLEETS][RSIM_CLASSES] = {
    [RSIM_TRACE] = { 0, 1, 2, 3 },
    [RSIM_TRACE_SLOW] = { 0, 3, 4, 5 },
    [RSIM_MIXED] = { 0, 1, 2, 3 },
};

/* A line has job, input, bytes, and the seconds on each machine. */
static struct rsim_input parse_input(char *line, enum rsim_fleet fleet)
{
    struct rsim_input input;
    double seconds[MACHINES];
    char *at = strchr(line, ',');

    at = at != NULL ? strchr(at + 1, ',') : NULL;
    INSIST(at != NULL);
    input.bytes = strtod(at + 1, &at);
    for (size_t i = 0; i < MACHINES; i++) {
        INSIST(*at == ',');
        seconds[i] = strtod(at + 1, &at);
    }
    for (size_t k = 0; k < RSIM_CLASSES; k++) {
        input.seconds[k] = seconds[machines_of[fleet][k]];
    }
    return input;
}

static void read_trace(struct rsim_workload *w)
{
    FILE *f = fopen("tests/sim/squash/runs.csv", "re");
    char line[256];

    INSIST(f != NULL && fgets(line, sizeof line, f) != NULL);
    for (size_t job = 0; job < JOBS; job++) {
        for (size_t i = 0; i < INPUTS; i++) {
            INSIST(fgets(line, sizeof line, f) != NULL);
            w->input[job][i] = parse_input(line, w->fleet);
        }
    }
    (void)fclose(f);
}

/* Keeps the trace's sizes and its times on the first machine. A job takes 1.2 to 2.4 times as long
 * on each class but its best, whatever the features say. */
static void draw_best_classes(struct rsim_workload *w, unsigned seed)
{
    struct rng rng;

    rng_init(&rng, seed);
    for (size_t job = 0; job < JOBS; job++) {
        for (size_t k = RSIM_CLASSES; k-- > 0;) {
            const double factor = k == job % RSIM_CLASSES ? 1 : 1.2 + 1.2 * rng_unit(&rng);
            for (size_t i = 0; i < INPUTS; i++) {
                w->input[job][i].seconds[k] = factor * w->input[job][i].seconds[0];
            }
        }
    }
}

void rsim_load_workload(enum rsim_fleet fleet, unsigned seed, struct rsim_workload *ret)
{
    ret->fleet = fleet;
    read_trace(ret);
    if (fleet == RSIM_MIXED) {
        draw_best_classes(ret, seed);
    }
}

/* Gives the jobs their inputs, tells the rivals the truth, and returns the runs a second that the
 * fleet can take if every class gets the same mix of jobs. */
static double set_up_fleet(struct rsim *s, const struct rsim_workload *w, bool is_told_each_job)
{
    double throughput = 0;

    for (unsigned k = 0; k < RSIM_CLASSES; k++) {
        double class_mean = 0;
        for (size_t job = 0; job < JOBS; job++) {
            struct rsim_job *j = &s->job[job];
            j->inputs = w->input[job];
            j->inputs_len = INPUTS;
            for (size_t i = 0; i < INPUTS; i++) {
                j->told_seconds[k] += j->inputs[i].seconds[k] / INPUTS;
            }
            class_mean += j->told_seconds[k] / JOBS;
        }
        for (size_t job = 0; job < JOBS && !is_told_each_job; job++) {
            s->job[job].told_seconds[k] = class_mean;
        }
        for (unsigned node = k; node < RSIM_NODES; node += RSIM_CLASSES) {
            rsim_set_machine(s, node, PROCESSORS, machines[machines_of[w->fleet][k]]);
            throughput += PROCESSORS / class_mean;
        }
    }
    return throughput;
}

enum contestant { LEAST_LOADED, LEARNED, FASTEST_FREE, ORACLE, CONTESTANTS };

static void play_stream(const struct rsim_workload *w, enum contestant who, double load,
                        unsigned seed, struct rsim_standing *sum)
{
    struct rsim *s =
        rsim_new(who == LEARNED ? ROUTE_LEARNED : ROUTE_LEAST_LOADED, seed, RSIM_CLASSES);
    const double rate = load * set_up_fleet(s, w, who == ORACLE);

    s->is_told = who == FASTEST_FREE || who == ORACLE;
    for (size_t i = 0; i < RUNS; i++) {
        rsim_pass(s, -route_ln(1 - rng_unit(&s->rng)) / rate);
        const unsigned job = (unsigned)rng_below(&s->rng, JOBS);
        rsim_submit(s, job, rsim_any_node(s), 0);
    }
    rsim_finish(s);
    for (size_t i = 0; i < RUNS; i++) {
        sum->cpu += s->outcome[i].cpu_seconds;
        sum->response += s->outcome[i].response_seconds;
    }
    rsim_free(s);
}

static struct rsim_standing compare_sums(const struct rsim_standing *sums, enum contestant who)
{
    return (struct rsim_standing){ 100 * (sums[who].cpu / sums[LEAST_LOADED].cpu - 1),
                                   100 * (sums[who].response / sums[LEAST_LOADED].response - 1) };
}

struct rsim_contest rsim_compare_rivals(enum rsim_fleet fleet, double load, unsigned seeds)
{
    struct rsim_standing sums[CONTESTANTS] = { { 0, 0 } };
    struct rsim_workload w;

    for (unsigned seed = 1; seed <= seeds; seed++) {
        rsim_load_workload(fleet, seed, &w);
        for (enum contestant who = LEAST_LOADED; who < CONTESTANTS; who++) {
            play_stream(&w, who, load, seed, &sums[who]);
        }
    }
    return (struct rsim_contest){ .learned = compare_sums(sums, LEARNED),
                                  .fastest_free = compare_sums(sums, FASTEST_FREE),
                                  .oracle = compare_sums(sums, ORACLE) };
}
