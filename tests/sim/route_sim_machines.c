#include "tests/sim/route_sim_machines.h"

#include <math.h>

#include "common/insist.h"

enum { JOBS = 24, RUNS = 3000 };
static const double megabyte = 1e6;

static void resize_node(struct rsim *s, unsigned node, unsigned processors)
{
    rsim_set_machine(s, node, processors, s->node[node].features);
    s->node[node].kind = processors;
}

/* ---- many jobs ---- */

/* Two nodes have disks that are ten times as fast, and two three times. No label shows that. A disk
 * serves four runs at once, and a third of the jobs hardly read. */
static void mix_disks(struct rsim *s)
{
    static const double slowness[] = { 1, 1, 0.33, 0.1 };

    for (unsigned i = 0; i < s->nodes; i++) {
        s->node[i].part = i % RSIM_PARTS;
        s->node[i].slots = 4;
    }
    for (unsigned job = 0; job < JOBS; job++) {
        const double seconds = 10 * route_exp(0.5 * route_normal(&s->rng));
        const double reading = job % 3 == 0 ? 0 : 0.5 + 0.45 * rng_unit(&s->rng);
        s->job[job].seconds = seconds * (1 - reading);
        for (size_t k = 0; k < RSIM_PARTS; k++) {
            s->job[job].part_seconds[k] = seconds * reading * slowness[k];
        }
    }
}

/* Three pools with four cards in each node. A job gains 1.2 to 4 times by the second model, and 0.8
 * to 2.5 times as much by the third. */
static void mix_cards(struct rsim *s)
{
    for (unsigned i = 0; i < s->nodes; i++) {
        s->node[i].part = i % 3;
        s->node[i].kind = 1 + i % 3;
        s->node[i].slots = 4;
    }
    for (unsigned job = 0; job < JOBS; job++) {
        double *seconds = s->job[job].part_seconds;
        seconds[0] = 60 * route_exp(0.5 * route_normal(&s->rng));
        seconds[1] = seconds[0] / (1.2 + 2.8 * rng_unit(&s->rng));
        seconds[2] = seconds[1] / (0.8 + 1.7 * rng_unit(&s->rng));
    }
}

/* Nodes of 2 to 16 processors. Half of the jobs use all that they find, up to 4 or 8. */
static void mix_sizes(struct rsim *s)
{
    for (unsigned i = 0; i < s->nodes; i++) {
        resize_node(s, i, 2U << i % 4);
    }
    for (unsigned job = 0; job < JOBS; job++) {
        struct rsim_job *j = &s->job[job];
        j->threads = job % 2 == 0 ? 1 : 4 + 4 * (job / 2 % 2);
        j->fits_threads = true;
        j->seconds = 10 * j->threads * route_exp(0.5 * route_normal(&s->rng));
    }
}

const struct rsim_mix rsim_mixes[] = {
    { "disks of three speeds, without labels", mix_disks, 10 },
    { "three pools with different cards", mix_cards, 6 },
    { "2 to 16 processors", mix_sizes, 6 },
};
const size_t rsim_mixes_len = ARRAY_LEN(rsim_mixes);

/* Returns the runs a second that the fleet can take if every node gets the same mix of jobs. */
static double sum_throughput(const struct rsim *s)
{
    double throughput = 0;

    for (unsigned i = 0; i < s->nodes; i++) {
        double seconds = 0;
        double cpu_seconds = 0;
        for (unsigned job = 0; job < JOBS; job++) {
            seconds += rsim_get_usual_seconds(s, job, i) / JOBS;
            cpu_seconds += s->job[job].seconds / JOBS;
        }
        throughput += fmin(s->node[i].slots / seconds, s->node[i].processors / cpu_seconds);
    }
    return throughput;
}

static double sum_responses(const struct rsim_mix *m, enum route_policy policy, bool is_oracle,
                            double load, unsigned seeds)
{
    double seconds = 0;

    for (unsigned seed = 1; seed <= seeds; seed++) {
        struct rsim *s = rsim_new(policy, seed, 1);
        m->set_up(s);
        s->is_oracle = is_oracle;
        const double rate = load * sum_throughput(s);
        for (size_t i = 0; i < RUNS; i++) {
            rsim_pass(s, -route_ln(1 - rng_unit(&s->rng)) / rate);
            const unsigned job = (unsigned)rng_below(&s->rng, JOBS);
            rsim_submit(s, job, rsim_any_node(s), megabyte);
        }
        rsim_finish(s);
        for (size_t i = 0; i < RUNS; i++) {
            seconds += s->outcome[i].response_seconds;
        }
        rsim_free(s);
    }
    return seconds;
}

struct rsim_responses rsim_compare_responses(const struct rsim_mix *m, double load, unsigned seeds)
{
    const double least_loaded = sum_responses(m, ROUTE_LEAST_LOADED, false, load, seeds);

    return (struct rsim_responses){
        .learned = 100 * (sum_responses(m, ROUTE_LEARNED, false, load, seeds) / least_loaded - 1),
        .oracle =
            100 * (sum_responses(m, ROUTE_LEAST_LOADED, true, load, seeds) / least_loaded - 1),
    };
}

/* ---- one job ---- */

static void give_one_fast_disk(struct rsim *s)
{
    s->job[0].seconds = 0.03;
    s->job[0].part_seconds[0] = 3;
    s->job[0].part_seconds[1] = 1;
    s->node[s->nodes - 1].part = 1;
}

static void give_disk_and_noise(struct rsim *s)
{
    give_one_fast_disk(s);
    s->job[0].noise_sd = 0.3;
}

static void give_one_fast_card(struct rsim *s)
{
    give_one_fast_disk(s);
    for (unsigned i = 0; i < s->nodes; i++) {
        s->node[i].kind = 1 + s->node[i].part;
    }
}

static void give_one_large_node(struct rsim *s)
{
    s->job[0].seconds = s->job[0].threads = 6;
    s->job[0].fits_threads = true;
    for (unsigned i = 0; i < s->nodes; i++) {
        resize_node(s, i, i == s->nodes - 1 ? 6 : 2);
    }
}

/* Each kind has two nodes, and every fifth kind has the fast card. */
static void give_many_kinds(struct rsim *s)
{
    give_one_fast_disk(s);
    for (unsigned i = 0; i < s->nodes; i++) {
        s->node[i].kind = 1 + i / 2;
        s->node[i].part = i / 2 % 5 == 4;
    }
}

const struct rsim_find rsim_finds[] = {
    { "a disk, on one node of 2", give_one_fast_disk, 2, 0 },
    { "a disk, on one node of 8", give_one_fast_disk, 8, 0 },
    { "on one of 4, and times scatter by 30 %", give_disk_and_noise, 4, 0 },
    { "on one of 4, and a revision every 3 runs", give_one_fast_disk, 4, 3 },
    { "a card, on one node of 30", give_one_fast_card, 30, 0 },
    { "a size, on one node of 8", give_one_large_node, 8, 0 },
    { "a card, in 8 of 40 kinds of machines", give_many_kinds, 80, 0 },
};
const size_t rsim_finds_len = ARRAY_LEN(rsim_finds);

static const struct rsim_outcome *run_alone(struct rsim *s, unsigned job, unsigned entry)
{
    rsim_submit(s, job, entry, megabyte);
    rsim_finish(s);
    return &s->outcome[s->runs - 1];
}

double rsim_count_found(const struct rsim_find *f, bool has_one_entry, unsigned seeds)
{
    double found = 0;

    for (unsigned seed = 1; seed <= seeds; seed++) {
        struct rsim *s = rsim_new_fleet(ROUTE_LEARNED, seed, 1, f->nodes);
        f->set_up(s);
        const double best_seconds = rsim_get_usual_seconds(s, 0, s->nodes - 1);
        for (unsigned i = 0; i < 40; i++) {
            s->job[0].variant += f->edit_every != 0 && i % f->edit_every == 0;
            const unsigned node = run_alone(s, 0, has_one_entry ? 0 : rsim_any_node(s))->node;
            found += i >= 20 && rsim_get_usual_seconds(s, 0, node) <= best_seconds;
        }
        rsim_free(s);
    }
    return found / (20 * seeds);
}

double rsim_count_drawn_sleepers(unsigned seeds)
{
    enum { ROUNDS = 80 };
    double drawn = 0;

    for (unsigned seed = 1; seed <= seeds; seed++) {
        struct rsim *s = rsim_new_fleet(ROUTE_LEARNED, seed, 1, 4);
        give_one_fast_disk(s);
        s->job[0].part_seconds[1] = 0.3;
        s->job[1].seconds = 0.002;
        s->job[1].sleep_seconds = 1;
        for (unsigned i = 0; i < ROUNDS; i++) {
            (void)run_alone(s, 0, rsim_any_node(s));
            drawn += s->node[run_alone(s, 1, i % 3)->node].part == 1;
        }
        rsim_free(s);
    }
    return drawn / (ROUNDS * seeds);
}

double rsim_measure_large_regret(unsigned seeds)
{
    double used = 0;
    double least = 0;

    for (unsigned seed = 1; seed <= seeds; seed++) {
        struct rsim *s = rsim_new_fleet(ROUTE_LEARNED, seed, RSIM_CLASSES, RSIM_NODES_MAX);
        for (unsigned i = 0; i < 100; i++) {
            const struct rsim_outcome *o = run_alone(s, 0, rsim_any_node(s));
            used += o->cpu_seconds;
            least += o->least_cpu_seconds;
        }
        rsim_free(s);
    }
    return used / least - 1;
}

double rsim_measure_lasting_regret(unsigned seeds)
{
    double used = 0;
    double least = 0;

    for (unsigned seed = 1; seed <= seeds; seed++) {
        struct rsim *s = rsim_new(ROUTE_LEARNED, seed, 2);
        s->job[0].factor[1] = 2;
        for (int i = -200; i < 1000; i++) {
            s->job[0].factor[0] = i < 0 ? 1 : 4;
            const struct rsim_outcome *o = run_alone(s, 0, rsim_any_node(s));
            used += i >= 300 ? o->cpu_seconds : 0;
            least += i >= 300 ? o->least_cpu_seconds : 0;
        }
        rsim_free(s);
    }
    return used / least - 1;
}
