/* The saving and the advice against the truth, in random fleets whose runs the learned policy
 * places. The goals are rates, so the seed is fixed; TEST_SEED=N draws other fleets. */
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#include "agent/routing/advise.h"
#include "agent/routing/savings.h"
#include "tests/lib/cases.h"
#include "tests/lib/learners.h"
#include "tests/lib/seed.h"

enum { FLEETS = 200, CLASSES = 4, NODES = 2 * CLASSES, JOBS = 12, PROCESSORS = 4 };
static const char *const class_ids[CLASSES] = { "0", "1", "2", "3" };
static const char *const names[JOBS] = {
    "a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"
};
static const double clear_ratio = 1.5; /* a difference in cost that should lead to advice */

struct fleet {
    struct rng world, draws;
    struct route_learn *learn;
    size_t classes, nodes, jobs; /* node i is of class i % classes */
    bool equal;                  /* the classes differ only in features and price */
    double load;                 /* the chance that a run finds a node's processors taken */
    struct route_features features[CLASSES];
    double slowness[CLASSES], price[CLASSES];
    double used_s, on_class_s[CLASSES]; /* the truth */
    unsigned suffered[2];               /* jobs that ran never, and once, where they suffer */
};

struct job {
    struct str name;
    uint32_t variant;
    size_t away; /* a class that is drained while the job runs; CLASSES: none */
    double seconds, slowness[CLASSES];
    double noise_sd, size_sd;
    double fixed; /* the share of a usual run's time that does not depend on its size */
};

struct counts {
    unsigned wrong, clear, advised, ratios, ratios_covered, suffered[2];
    unsigned covered, equal, equal_shown, saving, saving_shown;
    double error;
};

static double draw_between(struct fleet *f, double low, double high)
{
    return low * route_exp(route_ln(high / low) * rng_unit(&f->world));
}

static double draw_factor(struct fleet *f, double sd)
{
    return route_exp(sd * route_normal(&f->world));
}

static bool draw_one_in(struct fleet *f, uint64_t n)
{
    return rng_below(&f->world, n) == 0;
}

static size_t place_run(struct fleet *f, const struct job *j, uint64_t bytes,
                        struct route_candidate *c)
{
    const struct route_query q = {
        .job = j->name, .variant = j->variant, .size_bytes = bytes, .rng = &f->draws
    };
    const struct route_request request = { .rng = &f->draws, .waited_us = UINT64_MAX };
    const size_t entry = rng_below(&f->world, f->nodes);
    struct route_verdict verdicts[NODES];
    struct route_decision d;

    for (size_t i = 0; i < f->nodes; i++) {
        c[i] = learners_at(names[i], class_ids[i % f->classes], 0);
        c[i].features = f->features[i % f->classes];
        c[i].local = i == entry;
        c[i].draining = i % f->classes == j->away;
        c[i].forward_us = i == entry ? 0 : route_forward_us(bytes);
        c[i].cpu_milli = PROCESSORS * 1000;
        c[i].cpu_held_milli = rng_unit(&f->world) < f->load ? c[i].cpu_milli : 0;
    }
    route_learn_predict(f->learn, &q, c, f->nodes);
    route_decide(&request, c, f->nodes, verdicts, &d);
    assert_true(d.chosen >= 0);
    return (size_t)d.chosen;
}

/* Returns the class on which the job ran. */
static size_t run_job(struct fleet *f, const struct job *j)
{
    const double size = draw_factor(f, j->size_sd);
    const double work =
        j->seconds * (j->fixed + (1 - j->fixed) * size) * draw_factor(f, j->noise_sd);
    struct route_observation o = { .size_bytes = (uint64_t)(1e6 * size),
                                   .created_us = j->variant,
                                   .ended_us = 1 };
    struct route_candidate c[NODES];
    const size_t node = place_run(f, j, o.size_bytes, c);
    const double seconds = work * j->slowness[node % f->classes];

    o.cpu_us = o.elapsed_us = (uint64_t)(1e6 * seconds);
    route_learn_heard(f->learn, j->name, j->variant, &c[node], &o);
    f->used_s += seconds;
    for (size_t k = 0; k < f->classes; k++) {
        f->on_class_s[k] += work * j->slowness[k];
    }
    return node % f->classes;
}

static void play_job(struct fleet *f, const char *name, unsigned runs)
{
    const size_t suffers_on =
        !f->equal && draw_one_in(f, 4) ? rng_below(&f->world, f->classes) : CLASSES;
    const bool edited = draw_one_in(f, 4);
    struct job j = { .name = str_of(name), .variant = 1 };
    unsigned suffered = 0;

    j.away = draw_one_in(f, 20) ? rng_below(&f->world, f->classes) : CLASSES;
    j.away = draw_one_in(f, 8) ? suffers_on : j.away;
    j.seconds = draw_between(f, 0.5, 20);
    j.noise_sd = draw_between(f, 0.03, 0.6);
    j.size_sd = draw_one_in(f, 2) ? 0 : draw_between(f, 0.3, 1.5);
    j.fixed = draw_between(f, 0.02, 1);
    for (size_t k = 0; k < f->classes; k++) {
        j.slowness[k] = f->equal ? 1 : f->slowness[k] * draw_factor(f, 0.15);
        j.slowness[k] *= k == suffers_on ? 10 : 1;
    }
    for (unsigned i = 0; i < runs; i++) {
        if (edited && draw_one_in(f, 1 + runs / 3)) {
            j.variant++;
            j.seconds *= draw_factor(f, 0.4);
        }
        suffered += run_job(f, &j) == suffers_on;
    }
    if (suffers_on != CLASSES && suffered < 2) {
        f->suffered[suffered]++;
    }
}

static void play_fleet(struct fleet *f, uint64_t seed)
{
    *f = (struct fleet){ .learn = learners_new("observer", "none", 0) };
    rng_init(&f->world, seed);
    rng_init(&f->draws, ~seed);
    f->classes = 2 + rng_below(&f->world, CLASSES - 1);
    f->nodes = f->classes + rng_below(&f->world, f->classes + 1);
    f->jobs = (size_t)draw_between(f, 1, JOBS + 1);
    f->equal = draw_one_in(f, 4);
    f->load = draw_one_in(f, 2) ? 0 : 0.8 * rng_unit(&f->world);
    const double price_sd = draw_one_in(f, 4) ? 0 : 0.4;
    for (size_t k = 0; k < f->classes; k++) {
        const double ghz = draw_between(f, 2, 3.6);
        f->features[k] =
            (struct route_features){ (uint8_t)rng_below(&f->world, 16), 16, (float)ghz };
        f->slowness[k] = 3 / ghz * draw_factor(f, 0.2);
        f->price[k] = round(10000 * draw_factor(f, price_sd));
    }
    const double usual_runs = draw_between(f, 12, 150);
    for (size_t j = 0; j < f->jobs; j++) {
        const double runs = usual_runs * draw_between(f, 0.25, 3);
        play_job(f, names[j], (unsigned)fmax(runs, j == 0 ? ROUTE_COST_RUNS : 1));
    }
}

static void judge_saving(const struct fleet *f, struct counts *n)
{
    struct route_fleet nodes = { .len = 0 };
    struct route_savings s;
    double spread_s = 0;

    for (size_t i = 0; i < f->nodes; i++) {
        route_fleet_add(&nodes, str_of(class_ids[i % f->classes]), PROCESSORS);
        spread_s += f->on_class_s[i % f->classes] / (double)f->nodes;
    }
    route_savings_of(f->learn, &nodes, &s);
    const double truth = 1 - f->used_s / spread_s;
    const double shown = route_savings_share(&s);
    n->covered += s.share.low <= truth && truth <= s.share.high;
    n->equal += f->equal;
    n->equal_shown += f->equal && shown > 0;
    if (truth >= 0.2) {
        n->saving++;
        n->saving_shown += shown > 0;
        n->error += shown > 0 ? fabs(shown - truth) : 0;
    }
}

static struct json_doc *ask_advice(const struct fleet *f)
{
    AUTO_BUF struct buf text = BUF_INIT(1 << 20);
    struct route_advice_node nodes[NODES];
    struct route_advice *a = NULL;
    struct json_doc *doc = NULL;
    struct json_w w;

    for (size_t i = 0; i < f->nodes; i++) {
        nodes[i] = (struct route_advice_node){
            .name = str_of(names[i]),
            .class_id = str_of(class_ids[i % f->classes]),
            .brand = STR(""),
            .size = { .slots = 112, .cpu_milli = PROCESSORS * 1000, .memory_bytes = 16ULL << 30 },
            .price_milli = (uint64_t)f->price[i % f->classes]
        };
    }
    a = route_advice_new(f->learn, nodes, f->nodes, 0);
    for (size_t j = 0; j < f->jobs; j++) {
        route_advice_add(a, &(struct route_advice_job){ .name = str_of(names[j]) });
    }
    json_w_init(&w, &text, false);
    route_advice_to_json(a, &w);
    route_advice_free(a);
    assert_int_equal(json_parse(buf_cstr(&text), text.len, NULL, &doc, NULL), 0);
    return doc;
}

/* Returns the true cost of all runs on the class that a member of o names. */
static double find_cost(const struct fleet *f, const struct json *o, const char *key)
{
    struct str id;

    assert_true(json_str(json_get(o, key), &id));
    return f->on_class_s[id.p[0] - '0'] * f->price[id.p[0] - '0'];
}

static void judge_advice(const struct fleet *f, struct counts *n)
{
    struct json_doc *doc = ask_advice(f);
    const unsigned ratios_before = n->ratios;
    double least = INFINITY;
    double most = 0;
    bool wrong = false;

    JSON_EACH (c, json_get(json_root(doc), "classes")) {
        least = fmin(least, find_cost(f, c, "class"));
        most = fmax(most, find_cost(f, c, "class"));
    }
    JSON_EACH (change, json_get(json_root(doc), "changes")) {
        const double truth = find_cost(f, change, "class") / find_cost(f, change, "against");
        struct str action;
        double low = 0;
        double high = 0;
        assert_true(json_str(json_get(change, "action"), &action));
        assert_true(json_real(json_get(json_get(change, "cost_ratio"), "low"), &low));
        assert_true(json_real(json_get(json_get(change, "cost_ratio"), "high"), &high));
        wrong = wrong || (str_eqs(action, "add") ? truth >= 1 : truth <= 1);
        n->ratios++;
        n->ratios_covered += low <= truth && truth <= high;
    }
    n->wrong += wrong;
    n->clear += most >= clear_ratio * least;
    n->advised += most >= clear_ratio * least && n->ratios > ratios_before;
    json_free(doc);
}

TEST(advice_and_saving_agree_with_the_truth)
{
    const uint64_t first = getenv("TEST_SEED") != NULL ? test_seed("cost") * FLEETS : 0;
    struct counts n = { .wrong = 0 };

    for (uint64_t i = 0; i < FLEETS; i++) {
        struct fleet f;
        play_fleet(&f, first + i);
        judge_saving(&f, &n);
        judge_advice(&f, &n);
        n.suffered[0] += f.suffered[0];
        n.suffered[1] += f.suffered[1];
        route_learn_free(f.learn);
    }
    print_message(
        "%d fleets; %u jobs never ran where they suffer, and %u once\n"
        "advice: wrong in %u; given in %u of %u clear cases; %u of %u intervals cover\n"
        "saving: %u intervals cover; shown in %u of %u equal fleets, and in %u of %u that "
        "save a fifth, off by %.1f points\n",
        FLEETS, n.suffered[0], n.suffered[1], n.wrong, n.advised, n.clear, n.ratios_covered,
        n.ratios, n.covered, n.equal_shown, n.equal, n.saving_shown, n.saving,
        100 * n.error / n.saving_shown);
    assert_true(n.suffered[0] > 0 && n.suffered[1] > 0);
    assert_in_range(n.wrong, 0, FLEETS / 100);
    assert_true(n.advised >= 0.8 * n.clear && n.ratios_covered >= 0.9 * n.ratios);
    assert_true(n.covered >= 0.9 * FLEETS);
    assert_int_equal(n.equal_shown, 0);
    assert_true(n.saving_shown >= 0.8 * n.saving && n.error < 0.08 * n.saving_shown);
}
