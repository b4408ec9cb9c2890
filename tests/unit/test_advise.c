/* What is advised from noisy runs of mixed sizes, and when nothing may be said. */
#include <math.h>
#include <stdio.h>

#include "agent/routing/advise.h"
#include "agent/routing/data.h"
#include "tests/lib/cases.h"
#include "tests/lib/learners.h"

#define A "00000000000000aa"
#define B "00000000000000bb"
#define MIB(n) ((uint64_t)(n) << 20)

static const struct route_fact zone[] = { { { "zone", 4 }, { "b", 1 } } };

/* Node a of class A and node b of class B, which alone is in a zone. */
struct lab {
    struct route_learn *learn[2];
    struct route_advice_node nodes[3];
    size_t nodes_len;
    double peak_runs;
    struct rng rng;
    struct json_doc *doc;
};

static struct lab lab_of(uint64_t price_a, uint64_t price_b, uint64_t seed)
{
    struct lab lab = {
        .learn = { learners_new("a", A, ROUTE_HAS_AES), learners_new("b", B, 0) },
        .nodes = { { STR("a"),
                     STR(A),
                     STR(""),
                     { .slots = 128, .cpu_milli = 4000, .memory_bytes = MIB(8192) },
                     price_a * 1000,
                     NULL,
                     0,
                     STR("amd64"),
                     3,
                     0 },
                   { STR("b"),
                     STR(B),
                     STR(""),
                     { .slots = 128, .cpu_milli = 4000, .memory_bytes = MIB(16384) },
                     price_b * 1000,
                     zone,
                     1,
                     STR("amd64"),
                     3,
                     0 } },
        .nodes_len = 2,
    };

    rng_init(&lab.rng, seed);
    return lab;
}

static void lab_release(struct lab *lab)
{
    route_learn_free(lab->learn[0]);
    route_learn_free(lab->learn[1]);
    json_free(lab->doc);
}

static void ended(struct lab *lab, size_t at, const char *job, const struct route_observation *o)
{
    learners_pass_on(lab->learn[1 - at], learners_observe(lab->learn[at], job, 1, o));
}

/* Runs that take so many seconds for each MiB, with sizes around `mib`. */
static void ran(struct lab *lab, size_t at, const char *job, unsigned runs, double seconds,
                double mib)
{
    for (unsigned i = 0; i < runs; i++) {
        const double size = mib * exp(route_normal(&lab->rng));
        struct route_observation o =
            learners_took((uint64_t)(1e6 * seconds * size * exp(0.2 * route_normal(&lab->rng))));
        o.size_bytes = (uint64_t)(size * (double)MIB(1));
        ended(lab, at, job, &o);
    }
}

static const struct json *advise(struct lab *lab, const struct route_advice_job *jobs, size_t len)
{
    AUTO_BUF struct buf text = BUF_INIT(1 << 20);
    struct route_advice *a = NULL;
    struct json_w w;

    a = route_advice_new(lab->learn[0], lab->nodes, lab->nodes_len, lab->peak_runs);
    for (size_t i = 0; i < len; i++) {
        route_advice_add(a, &jobs[i]);
    }
    json_w_init(&w, &text, false);
    route_advice_to_json(a, &w);
    route_advice_free(a);
    lab->doc = json_free(lab->doc);
    assert_int_equal(json_parse(buf_cstr(&text), text.len, NULL, &lab->doc, NULL), 0);
    return json_root(lab->doc);
}

static const struct json *item(const struct json *root, const char *list, size_t at)
{
    JSON_EACH (v, json_get(root, list)) {
        if (at-- == 0) {
            return v;
        }
    }
    return NULL;
}

static double number(const struct json *o, const char *key)
{
    double v = 0;

    assert_true(json_real(json_get(o, key), &v));
    return v;
}

static bool says(const struct json *o, const char *key, const char *text)
{
    struct str s;

    return json_str(json_get(o, key), &s) && str_eqs(s, text);
}

#define JOB(text) .name = STR(text), .revision = 1

TEST(cost_is_processor_time_times_the_price_of_a_processor)
{
    const struct route_advice_job job = { JOB("j") };
    struct lab lab = lab_of(4, 4, 1);

    ran(&lab, 0, "j", 60, 1, 4);
    ran(&lab, 1, "j", 30, 2, 1);
    const struct json *root = advise(&lab, &job, 1);
    const struct json *retire = item(root, "changes", 1);
    const struct json *ratio = json_get(retire, "cost_ratio");
    assert_true(says(item(root, "changes", 0), "action", "add"));
    assert_true(says(retire, "action", "retire") && says(retire, "class", B));
    assert_true(number(ratio, "low") > 1.5 && number(ratio, "low") < 2);
    assert_true(number(ratio, "high") > 2 && number(ratio, "high") < 2.6);
    const struct json *a = item(root, "classes", 0);
    assert_true(fabs(number(a, "cost_per_1000_runs") - number(a, "cpu_seconds") / 3.6) < 1e-3);

    lab.nodes[1].size.cpu_milli *= 2; /* half as fast at half the price */
    assert_null(item(advise(&lab, &job, 1), "changes", 0));
    lab.nodes[1].size.cpu_milli *= 2;
    assert_true(says(item(advise(&lab, &job, 1), "changes", 0), "action", "retire"));

    lab.nodes[1].price_milli = 0;
    root = advise(&lab, &job, 1);
    assert_null(item(root, "changes", 0));
    assert_non_null(json_get(item(root, "classes", 1), "cpu_ratio"));
    assert_null(json_get(item(root, "classes", 1), "cost_per_1000_runs"));
    assert_non_null(item(root, "notes", 0));
    lab_release(&lab);
}

/* Runs that hardly compute, and take 0.5 s on a and 1.5 s on b. Each node has one card and 3 GiB of
 * disk, and costs 1 an hour. */
static struct lab run_idle_job(void)
{
    const struct route_amount equipment = { .disk_bytes = MIB(3072),
                                            .kinds_len = 1,
                                            .devices = { { route_kind_hash(STR("a.b/gpu")), 1 } } };
    struct lab lab = lab_of(1, 1, 1);

    for (size_t at = 0; at < 2; at++) {
        struct route_observation o = learners_took(at == 0 ? 500000 : 1500000);
        o.cpu_us = 3000;
        for (int i = 0; i < 30; i++) {
            ended(&lab, at, "j", &o);
        }
        route_amount_add(&lab.nodes[at].size, &equipment);
    }
    return lab;
}

static void assert_costs(const struct json *root, double part)
{
    for (size_t at = 0; at < 2; at++) {
        const double truth = part * (at == 0 ? 0.5 : 1.5) / 3.6;
        const struct json *c = item(root, "classes", at);
        assert_true(fabs(number(c, "cost_per_1000_runs") / truth - 1) < 0.03);
        assert_true(fabs(number(c, "cpu_seconds") - 0.003) < 1e-4);
    }
}

TEST(a_run_costs_the_time_for_which_it_holds_its_card_or_its_part_of_the_disk)
{
    static const struct needs card = { .devices_len = 1, .devices = { { "a.b/gpu", 1, "" } } };
    const struct route_advice_job with_card = { JOB("j"), .needs = &card };
    const struct route_advice_job with_disk = { JOB("j"), .disk_bytes = MIB(1536) };
    struct lab lab = run_idle_job();

    assert_costs(advise(&lab, &with_disk, 1), 0.5);
    assert_costs(advise(&lab, &with_card, 1), 1);
    assert_true(says(item(json_root(lab.doc), "changes", 1), "action", "retire"));
    lab.peak_runs = 1; /* the one card that would remain */
    assert_true(says(item(advise(&lab, &with_card, 1), "changes", 1), "action", "keep"));
    lab.nodes[1].size.devices[0].count = 6; /* three times as slow, on a sixth of the node */
    assert_true(says(item(advise(&lab, &with_card, 1), "changes", 1), "action", "add"));
    lab_release(&lab);
}

/* The figures of a class are means, which say nothing about its best or its worst node. */
TEST(a_class_whose_nodes_cost_differently_is_neither_added_nor_retired)
{
    static const struct needs card = { .devices_len = 1, .devices = { { "a.b/gpu", 1, "" } } };
    const struct route_advice_job with_card = { JOB("j"), .needs = &card };
    const struct route_advice_job busy = { JOB("busy") };
    struct lab lab = run_idle_job();

    ran(&lab, 0, "busy", 60, 1, 4);
    ran(&lab, 1, "busy", 30, 2, 1);
    lab.nodes_len = 3;
    for (size_t at = 0; at < 2; at++) {
        lab.nodes[2] = lab.nodes[at];
        lab.nodes[2].name = STR("0"); /* the advice names the first node of a class */
        assert_non_null(item(advise(&lab, &with_card, 1), "changes", 1));

        lab.nodes[2].kind = 1; /* its card may be faster or slower, but not its processor */
        assert_null(item(advise(&lab, &with_card, 1), "changes", 0));
        assert_non_null(item(json_root(lab.doc), "notes", 0));
        assert_non_null(item(advise(&lab, &busy, 1), "changes", 1));

        /* It is the dearest node of the cheaper class, or the cheapest of the dearer class. */
        lab.nodes[2].price_milli = at == 0 ? 2100 : 400;
        assert_null(item(advise(&lab, &busy, 1), "changes", 0));
        assert_non_null(item(json_root(lab.doc), "notes", 0));
    }
    lab_release(&lab);
}

TEST(equal_nodes_at_equal_prices_get_no_advice_whatever_sizes_they_ran)
{
    const struct route_advice_job job = { JOB("j") };

    for (unsigned seed = 0; seed < 100; seed++) {
        struct lab lab = lab_of(4, 4, seed);
        ran(&lab, 0, "j", 40, 1, 1);
        ran(&lab, 1, "j", 5 + seed % 20, 1, seed % 2 ? 50 : 1);
        assert_null(item(advise(&lab, &job, 1), "changes", 0));
        lab_release(&lab);
    }
}

TEST(a_job_that_suffered_once_on_a_class_counts_against_it)
{
    const struct route_advice_job jobs[] = { { JOB("any") }, { JOB("picky") } };
    struct lab lab = lab_of(10, 7, 1);

    ran(&lab, 0, "any", 15, 2, 1);
    ran(&lab, 1, "any", 15, 2, 1);
    ran(&lab, 0, "picky", 29, 1, 1);
    ran(&lab, 1, "picky", 1, 8, 1);
    const struct json *change = item(advise(&lab, jobs, 2), "changes", 1);
    const struct json *ratio = json_get(change, "cost_ratio");
    assert_true(says(change, "action", "retire") && says(change, "class", B));
    assert_true(number(ratio, "low") < 7 / 3.0 && number(ratio, "high") > 7 / 3.0);
    lab_release(&lab);
}

TEST(a_class_on_which_most_of_the_work_never_ran_gets_no_figure)
{
    const struct route_advice_job jobs[] = { { JOB("large") }, { JOB("small") } };
    struct lab lab = lab_of(1, 100, 1);

    ran(&lab, 0, "large", 100, 10, 1);
    ran(&lab, 0, "small", 30, 0.1, 1);
    ran(&lab, 1, "small", 30, 0.5, 1);
    const struct json *root = advise(&lab, jobs, 2);
    assert_null(item(root, "changes", 0));
    assert_non_null(json_get(item(root, "classes", 0), "cpu_seconds"));
    assert_null(json_get(item(root, "classes", 1), "cpu_seconds"));
    assert_non_null(item(root, "notes", 0));
    lab_release(&lab);
}

TEST(a_class_that_a_job_needs_is_not_retired)
{
    const struct str in_zone = STR("zone=b");
    const struct route_advice_job bound[] = {
        { JOB("requires"), .require = &in_zone, .require_len = 1 },
        { JOB("large"), .memory_bytes = MIB(10000) },
        { JOB("mounts"), .needs_more = true },
        { JOB("fails") },
    };
    const struct route_observation illegal = { .outcome = ROUTE_OUTCOME_ILLEGAL };
    struct route_advice_job jobs[] = { { JOB("j") }, { JOB("broken") } };
    struct lab lab = lab_of(1, 4, 1);

    ran(&lab, 0, "j", 30, 1, 1);
    ran(&lab, 1, "j", 30, 1, 1);
    ran(&lab, 1, "mounts", 1, 1, 1);
    ran(&lab, 1, "fails", 1, 1, 1);
    ended(&lab, 0, "fails", &illegal);
    ended(&lab, 0, "broken", &illegal); /* it has worked nowhere, so no class is to blame */
    assert_true(says(item(advise(&lab, jobs, 2), "changes", 1), "action", "retire"));
    ended(&lab, 1, "broken", &illegal);
    assert_true(says(item(advise(&lab, jobs, 2), "changes", 1), "action", "retire"));
    for (size_t i = 0; i < sizeof bound / sizeof bound[0]; i++) {
        jobs[1] = bound[i];
        const struct json *change = item(advise(&lab, jobs, 2), "changes", 1);
        assert_true(says(change, "action", "keep") && says(change, "needed_by", bound[i].name.p));
    }
    lab_release(&lab);
}

TEST(a_class_is_kept_for_a_program_that_the_others_may_not_execute)
{
    const struct route_advice_job jobs[] = { { JOB("j") }, { JOB("rare") } };
    struct lab lab = lab_of(1, 4, 1);

    ran(&lab, 0, "j", 30, 1, 1);
    ran(&lab, 1, "j", 30, 1, 1);
    ran(&lab, 1, "rare", 1, 1, 1);
    assert_true(says(item(advise(&lab, jobs, 2), "changes", 1), "action", "retire"));
    lab.nodes[1].isa = 4;
    assert_true(says(item(advise(&lab, jobs, 2), "changes", 1), "needed_by", "rare"));
    lab.nodes[1].isa = 0;
    lab.nodes[1].arch = STR("arm64");
    assert_true(says(item(advise(&lab, jobs, 2), "changes", 1), "needed_by", "rare"));
    lab_release(&lab);
}

TEST(a_class_that_the_load_needs_is_not_retired)
{
    static const struct {
        double peak_runs, seconds_on_a;
        unsigned slots, memory_mib;
        const char *action;
    } cases[] = {
        { 2.5, 1, 128, 8192, "retire" }, { 4, 1, 128, 8192, "keep" },
        { 2.5, 1, 2, 8192, "keep" },     { 2.5, 1, 128, 100, "keep" },
        { 2.5, 3, 128, 8192, "keep" },   { 4, 0.3, 128, 8192, "retire" },
    };
    const struct route_advice_job job = { JOB("j") };

    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct lab lab = lab_of(1, 10, 1);
        ran(&lab, 0, "j", 30, cases[i].seconds_on_a, 1);
        ran(&lab, 1, "j", 60, 1, 1);
        lab.peak_runs = cases[i].peak_runs;
        lab.nodes[0].size.slots = cases[i].slots;
        lab.nodes[0].size.memory_bytes = MIB(cases[i].memory_mib);
        const struct json *change = item(advise(&lab, &job, 1), "changes", 1);
        assert_true(says(change, "action", cases[i].action));
        assert_true((number(change, "remaining_load") > 0.8) == says(change, "action", "keep"));
        lab_release(&lab);
    }
}

TEST(of_two_classes_that_cannot_both_go_the_dearer_is_retired)
{
    const struct route_advice_job job = { JOB("j") };
    const struct route_observation second = learners_took(1000000);
    struct route_learn *third = learners_new("c", "cc", 0);
    struct lab lab = lab_of(1, 4, 1);

    lab.nodes[lab.nodes_len++] = lab.nodes[1];
    lab.nodes[2].class_id = STR("cc");
    lab.nodes[2].price_milli *= 2;
    for (unsigned i = 0; i < 20; i++) {
        ended(&lab, i % 2, "j", &second);
        learners_pass_on(lab.learn[0], learners_observe(third, "j", 1, &second));
    }
    lab.peak_runs = 5;
    const struct json *root = advise(&lab, &job, 1);
    assert_true(says(item(root, "changes", 1), "action", "keep"));
    assert_true(says(item(root, "changes", 2), "action", "retire"));
    route_learn_free(third);
    lab_release(&lab);
}

TEST(a_job_is_oversized_only_by_enough_runs_of_its_document)
{
    struct route_advice_job job = { JOB("j"), .memory_bytes = MIB(2048), .cpus_milli = 4000 };
    struct route_observation large = learners_took(1000000);
    struct lab lab = lab_of(0, 0, 1);

    ran(&lab, 0, "j", ROUTE_ADVICE_RUNS - 1, 1, 1);
    assert_null(item(advise(&lab, &job, 1), "oversized", 0));
    ran(&lab, 0, "j", 1, 1, 1);
    const struct json *root = advise(&lab, &job, 1);
    assert_true(says(item(root, "oversized", 0), "field", "memory"));
    assert_true(fabs(number(item(root, "oversized", 0), "used") / (double)MIB(41) - 1) < 0.05);
    assert_true(says(item(root, "oversized", 1), "field", "cpus"));
    job.revision++;
    assert_null(item(advise(&lab, &job, 1), "oversized", 0));
    job.revision--;
    job.cpus_milli = 2000;
    large.memory_need_bytes = MIB(1024);
    ended(&lab, 0, "j", &large);
    assert_null(item(advise(&lab, &job, 1), "oversized", 0));
    lab_release(&lab);
}

TEST(a_full_list_keeps_the_worst_jobs_and_counts_the_rest)
{
    enum { JOBS = ROUTE_ADVICE_OVERSIZED + 7 };
    struct route_advice_job jobs[JOBS];
    struct lab lab = lab_of(1, 1, 1);
    char names[JOBS][16];

    for (unsigned i = 0; i < JOBS; i++) {
        (void)snprintf(names[i], sizeof names[i], "j%u", i);
        jobs[i] = (struct route_advice_job){ .name = str_of(names[i]),
                                             .revision = 1,
                                             .memory_bytes = MIB(1000 + i * 5 % JOBS) };
        ran(&lab, 0, names[i], ROUTE_ADVICE_RUNS, 1, 1);
    }
    const struct json *root = advise(&lab, jobs, JOBS);
    assert_int_equal((int)number(root, "oversized_left_out"), 7);
    for (unsigned i = 0; i < ROUTE_ADVICE_OVERSIZED; i++) {
        assert_int_equal((uint64_t)number(item(root, "oversized", i), "asked"),
                         MIB(1000 + JOBS - 1 - i));
    }
    lab_release(&lab);
}
