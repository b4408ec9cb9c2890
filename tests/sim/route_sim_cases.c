#include "tests/sim/route_sim_cases.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "common/insist.h"

static const double megabyte = 1e6;
static const double hundredfold_sd = 1.17;

static void one_by_one(struct rsim *s, unsigned job, unsigned runs)
{
    for (unsigned i = 0; i < runs; i++) {
        rsim_submit(s, job, rsim_any_node(s), megabyte);
        rsim_finish(s);
    }
}

static void factors(struct rsim_job *j, double a, double b, double c, double d)
{
    const double v[RSIM_CLASSES] = { a, b, c, d };

    memcpy(j->factor, v, sizeof v);
}

/* ---- one job ---- */

/* Twenty other jobs, which all like the newest class, have run 25 times each. */
static void warm_cluster(struct rsim *s)
{
    for (unsigned job = 1; job <= 20; job++) {
        s->job[job].seconds = route_exp(route_normal(&s->rng));
        one_by_one(s, job, 25);
    }
}

static void constant(struct rsim *s)
{
}

static void sizes(struct rsim *s)
{
    s->job[0].size_sd = hundredfold_sd;
    s->job[0].fixed_seconds = 0.02;
}

static void sizes_and_own_taste(struct rsim *s)
{
    warm_cluster(s);
    sizes(s);
    factors(&s->job[0], 1.5, 1.5, 1, 1.5);
}

static void sizes_and_aes(struct rsim *s)
{
    sizes(s);
    factors(&s->job[0], 1, 1, 1.15, 8);
}

static void nightly(struct rsim *s)
{
    s->job[0].seconds = 1800;
    factors(&s->job[0], 1.6, 1, 1.5, 2);
}

static void odd(struct rsim *s)
{
    for (unsigned job = 1; job <= 20; job++) {
        s->job[job].factor[3] = 5;
    }
    warm_cluster(s);
    factors(&s->job[0], 2, 2, 2, 1);
}

static void odd_and_short(struct rsim *s)
{
    s->job[0].seconds = 0.02;
    factors(&s->job[0], 2, 2, 2, 1);
}

static void jit(struct rsim *s)
{
    s->job[0].absent = ROUTE_HAS_AES | ROUTE_HAS_SHA | ROUTE_HAS_AVX2 | ROUTE_HAS_AVX512;
    factors(&s->job[0], 1, 1, 1.15, 8);
}

static void class_joins(struct rsim *s)
{
    warm_cluster(s);
    factors(&s->job[0], 1, 1.15, 1.5, 0.5);
    s->node[3].down = s->node[7].down = true;
    one_by_one(s, 0, 200);
    s->node[3].down = s->node[7].down = false;
}

static void throttled(struct rsim *s)
{
    one_by_one(s, 0, 200);
    s->node[0].slow = 2;
}

static void only_best_throttled(struct rsim *s)
{
    s->node[4].down = true;
    factors(&s->job[0], 1, 1.5, 1.7, 2);
    one_by_one(s, 0, 200);
    s->node[0].slow = 3;
}

static void recovered(struct rsim *s)
{
    only_best_throttled(s);
    one_by_one(s, 0, 100);
    s->node[0].slow = 1;
}

static void add_outliers(struct rsim *s)
{
    s->job[0].outlier_share = 0.05;
    one_by_one(s, 0, 200);
}

static void slower_image(struct rsim *s)
{
    one_by_one(s, 0, 100);
    s->job[0].variant++;
    s->job[0].level = 30;
}

static void image_with_other_taste(struct rsim *s)
{
    one_by_one(s, 0, 100);
    s->job[0].variant++;
    factors(&s->job[0], 2, 2, 1, 2);
}

const struct rsim_curve rsim_curves[] = {
    { "constant size", constant, 0, { 9, 6, 1 } },
    { "size varies 100-fold", sizes, 0, { 10, 6, 1 } },
    { "the same, and the job prefers another class than others",
      sizes_and_own_taste,
      0,
      { 37, 3, 1 } },
    { "a job of 30 minutes, a revision every 3 runs", nightly, 3, { 22, 6, 1 } },
    { "the same, a revision for each run", nightly, 1, { 32, 14, 7 } },
    { "faster where the others are 5 times as slow", odd, 0, { 99, 17, 0 } },
    { "a faster class with fewer features joins", class_joins, 0, { 1, 0, 0 } },
    { "the best node has recovered", recovered, 0, { 44, 25, 1 } },
    { "size varies, one class is 8 times as slow", sizes_and_aes, 0, { 0 } },
    { "a JIT whose image shows no AES", jit, 0, { 0 } },
    { "a job of 20 ms, twice as fast on the oldest class", odd_and_short, 0, { 0 } },
    { "one of the best nodes is throttled to half", throttled, 0, { 0 } },
    { "the only best node is throttled to a third", only_best_throttled, 0, { 0 } },
    { "one run in 20 takes three times as long by chance", add_outliers, 0, { 0 } },
    { "a new image is 30 times as slow", slower_image, 0, { 0 } },
    { "a new image prefers another class", image_with_other_taste, 0, { 0 } },
};
const size_t rsim_curves_len = ARRAY_LEN(rsim_curves);

static double regret_of(const struct rsim_outcome *from, const struct rsim_outcome *to)
{
    double used = 0;
    double least = 0;

    for (; from < to; from++) {
        used += from->cpu_seconds;
        least += from->least_cpu_seconds;
    }
    return used / least - 1;
}

void rsim_regret(const struct rsim_curve *c, enum route_policy policy, unsigned seeds,
                 double ret[RSIM_SPANS])
{
    static const unsigned edges[RSIM_SPANS + 1] = { 0, 10, 30, 100 };

    memset(ret, 0, RSIM_SPANS * sizeof ret[0]);
    for (unsigned seed = 1; seed <= seeds; seed++) {
        struct rsim *s = rsim_new(policy, seed, RSIM_CLASSES);
        c->set_up(s);
        const struct rsim_outcome *first = &s->outcome[s->runs];
        for (unsigned i = 0; i < edges[RSIM_SPANS]; i++) {
            s->job[0].variant += c->edit_every != 0 && i % c->edit_every == 0;
            one_by_one(s, 0, 1);
        }
        for (size_t k = 0; k < RSIM_SPANS; k++) {
            ret[k] += 100 * regret_of(first + edges[k], first + edges[k + 1]) / seeds;
        }
        rsim_free(s);
    }
}

/* ---- crowds ---- */

static void single_threads(struct rsim *s)
{
    for (unsigned job = 0; job < RSIM_JOBS; job++) {
        s->job[job].seconds = 10;
    }
}

static void half_threaded(struct rsim *s)
{
    for (unsigned job = 0; job < RSIM_JOBS; job++) {
        s->job[job].threads = job % 2 != 0 ? 8 : 1;
        s->job[job].seconds = 10 * s->job[job].threads;
    }
}

/* Jobs of every kind. The factors are measured ones: AES 3 to 12, SHA 2 to 4, AVX-512 up to 2.4. */
static void untidy(struct rsim *s)
{
    for (unsigned job = 0; job < RSIM_JOBS; job++) {
        struct rsim_job *j = &s->job[job];
        const double luck = rng_unit(&s->rng);
        const double aes = job % 4 == 0 ? 3 + 9 * luck : 1;
        const double sha = job % 4 == 1 ? 2 + 2 * luck : 1;
        const double wide = job % 4 == 2 ? 1.4 + luck : 1;
        factors(j, 1, wide, 1.15 * wide * sha, 1.2 * wide * sha * aes);
        j->threads = job % 5 == 0 ? 4 : 1;
        j->seconds = j->threads * route_exp(route_normal(&s->rng));
        j->fixed_seconds = 0.05;
        j->sleep_seconds = job % 7 == 0 ? 10 : 0;
        j->size_sd = job % 3 == 0 ? 0 : hundredfold_sd;
        j->noise_sd = 0.1 + 0.2 * rng_unit(&s->rng);
    }
}

const struct rsim_crowd rsim_crowds[] = {
    { "nodes alike", single_threads, 6, 1, RSIM_NODES, 1, 0, 0.6, 1.00 },
    { "four classes", single_threads, 6, 4, RSIM_NODES, 1, 0, 0.6, 1.10 },
    { "nodes alike, half of the jobs have 8 threads", half_threaded, 6, 1, RSIM_NODES, 1, 0, 0.6,
      1.07 },
    { "four classes, half have 8 threads", half_threaded, 6, 4, RSIM_NODES, 1, 0, 0.6, 1.24 },
    { "nodes alike, one entry node", single_threads, 6, 1, 1, 1, 0, 0.6, 0 },
    { "the same at 30 % load, in bursts of 32", single_threads, 6, 1, 1, 32, 0, 0.3, 0 },
    { "nodes alike at 90 % load", single_threads, 6, 1, RSIM_NODES, 1, 0, 0.9, 0 },
    { "32 untidy jobs with edits, four classes", untidy, 32, 4, RSIM_NODES, 1, 50, 0.6, 0 },
    { "the same on nodes alike", untidy, 32, 1, RSIM_NODES, 1, 50, 0.6, 0 },
};
const size_t rsim_crowds_len = ARRAY_LEN(rsim_crowds);

/* Of more than eight jobs the later ones are rare. */
static double popularity(const struct rsim_crowd *c, unsigned job)
{
    return job < 8 ? 1 : route_exp(-0.2 * (job - 7));
}

static unsigned draw_job(struct rsim *s, const struct rsim_crowd *c)
{
    for (;;) {
        const unsigned job = (unsigned)rng_below(&s->rng, c->jobs);
        if (rng_unit(&s->rng) < popularity(c, job)) {
            return job;
        }
    }
}

/* Of processor time for a run that is placed anywhere. */
static double mean_cost(const struct rsim *s, const struct rsim_crowd *c)
{
    double seconds = 0;
    double all = 0;

    for (unsigned job = 0; job < c->jobs; job++) {
        const struct rsim_job *j = &s->job[job];
        const double usual = j->seconds * route_exp(j->size_sd * j->size_sd / 2);
        for (unsigned i = 0; i < RSIM_NODES; i++) {
            seconds +=
                popularity(c, job) * (j->fixed_seconds + usual * j->factor[s->node[i].class]);
            all += popularity(c, job);
        }
    }
    return seconds / all;
}

static int by_slowdown(const void *a, const void *b)
{
    const double x = ((const struct rsim_outcome *)a)->slowdown;
    const double y = ((const struct rsim_outcome *)b)->slowdown;

    return (x > y) - (x < y);
}

struct rsim_slowdown rsim_slowdown(const struct rsim_crowd *c, enum route_policy policy,
                                   unsigned seeds, size_t runs)
{
    const size_t skipped = runs / 6;
    const size_t counted = runs - skipped;
    struct rsim_slowdown sum = { .mean = 0 };

    for (unsigned seed = 1; seed <= seeds; seed++) {
        struct rsim *s = rsim_new(policy, seed, c->classes);
        c->set_up(s);
        const double gap = mean_cost(s, c) / (c->load * RSIM_NODES * RSIM_PROCESSORS);
        for (size_t i = 0; i < runs; i++) {
            if (i % c->burst == 0) {
                rsim_pass(s, -gap * c->burst * route_ln(1 - rng_unit(&s->rng)));
            }
            if (c->edit_every != 0 && i % c->edit_every == 0) {
                s->job[rng_below(&s->rng, c->jobs)].variant++;
            }
            const unsigned job = draw_job(s, c);
            rsim_submit(s, job, (unsigned)rng_below(&s->rng, c->entries), megabyte);
        }
        rsim_finish(s);
        struct rsim_outcome *o = &s->outcome[skipped];
        sum.cpu += (1 + regret_of(o, o + counted)) / seeds;
        for (size_t i = 0; i < counted; i++) {
            sum.mean += o[i].slowdown / (double)(counted * seeds);
        }
        qsort(o, counted, sizeof o[0], by_slowdown);
        sum.p99 += o[counted * 99 / 100].slowdown / seeds;
        rsim_free(s);
    }
    return sum;
}

/* ---- batches ---- */

static double time_batch(const struct rsim_batch *b, unsigned seed, bool has_slow_node)
{
    struct rsim *s = rsim_new(ROUTE_LEARNED, seed, RSIM_CLASSES);
    const unsigned slow = 1 + seed % (RSIM_CLASSES - 1);
    double seconds = 0;

    s->job[0].factor[slow] = b->slow_factor;
    s->job[0].noise_sd = 0.03;
    for (unsigned i = 0; i < RSIM_NODES; i++) {
        rsim_set_machine(s, i, b->processors, s->node[i].features);
        s->node[i].down = i != slow;
    }
    one_by_one(s, 0, 1);
    s->node[0].down = false;
    s->node[slow].down = true;
    one_by_one(s, 0, 20);
    rsim_pass(s, 20);
    s->node[slow].down = !has_slow_node;
    rsim_submit_batch(s, 0, has_slow_node && seed % 2 == 0 ? slow : 0, b->runs);
    rsim_finish(s);
    for (size_t i = s->runs - b->runs; i < s->runs; i++) {
        seconds = fmax(seconds, s->outcome[i].response_seconds);
    }
    rsim_free(s);
    return seconds;
}

double rsim_compare_batch(const struct rsim_batch *b, unsigned seed)
{
    return time_batch(b, seed, true) / time_batch(b, seed, false);
}

struct rsim_batches rsim_compare_batches(double slow_factor, unsigned seeds)
{
    static const unsigned lengths[] = { 2, 3, 5, 9, 14, 24, 40, 200 };
    struct rsim_batches ratios = { 0, 0 };
    const size_t cases = 2 * ARRAY_LEN(lengths);

    for (unsigned seed = 1; seed <= seeds; seed++) {
        for (size_t i = 0; i < cases; i++) {
            const struct rsim_batch b = { lengths[i / 2], i % 2 == 0 ? 1 : 4, slow_factor };
            const double ratio = rsim_compare_batch(&b, seed);
            ratios.mean += ratio / (double)(cases * seeds);
            ratios.worst = fmax(ratios.worst, ratio);
        }
    }
    return ratios;
}

/* ---- moves that gain nothing ---- */

double rsim_count_needless_moves(double output_bytes, unsigned seeds)
{
    enum { RUNS = 100 };
    double moves = 0;

    for (unsigned seed = 1; seed <= seeds; seed++) {
        struct rsim *s = rsim_new(ROUTE_LEARNED, seed, RSIM_CLASSES);
        s->job[0].seconds = 0;
        s->job[0].fixed_seconds = 0.2;
        s->job[0].output_bytes = output_bytes;
        for (size_t i = 0; i < RUNS; i++) {
            rsim_submit(s, 0, seed % RSIM_NODES, 0);
            rsim_finish(s);
            moves += s->outcome[i].forwarded;
        }
        rsim_free(s);
    }
    return moves / (RUNS * seeds);
}

/* ---- savings ---- */

const struct rsim_saving rsim_savings[] = {
    { "classes differ, constant size", false, 0, false },
    { "classes differ, size varies", false, 1.17, false },
    { "classes alike, size varies", true, 1.17, false },
    { "classes alike, large payloads stay on one", true, 0.3, true },
};
const size_t rsim_savings_len = ARRAY_LEN(rsim_savings);

static void saving_run(struct rsim *s, const struct rsim_saving *c)
{
    const unsigned entry = rsim_any_node(s);
    const bool large = c->apart && s->node[entry].class == RSIM_CLASSES - 1;

    for (unsigned i = 0; i < RSIM_NODES; i++) {
        s->node[i].down = large && i != entry;
    }
    rsim_submit(s, 0, entry, large ? 30 * megabyte : megabyte);
    rsim_finish(s);
    for (unsigned i = 0; i < RSIM_NODES; i++) {
        s->node[i].down = false;
    }
}

struct rsim_saved rsim_saved(const struct rsim_saving *c, unsigned seeds)
{
    struct rsim_saved sum = { .shown = 0 };

    for (unsigned seed = 1; seed <= seeds; seed++) {
        struct rsim *s = rsim_new(ROUTE_LEARNED, seed, RSIM_CLASSES);
        double used = 0;
        double spread = 0;
        s->job[0].size_sd = c->size_sd;
        if (c->alike) {
            factors(&s->job[0], 1, 1, 1, 1);
        }
        for (size_t i = 0; i < 300; i++) {
            saving_run(s, c);
            used += s->outcome[i].cpu_seconds;
            spread += s->outcome[i].mean_cpu_seconds;
        }
        const double said = rsim_saving_shown(s);
        sum.truth += (1 - used / spread) / seeds;
        sum.said += said / seeds;
        sum.said_most = fmax(sum.said_most, said);
        sum.shown += said > 0;
        rsim_free(s);
    }
    return sum;
}
