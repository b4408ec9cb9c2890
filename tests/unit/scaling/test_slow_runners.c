/* Waiting runs stay off the busy runners that are slow for their job. */
#include <string.h>

#include "agent/executor/learn.h"
#include "agent/routing/data.h"
#include "tests/lib/cases.h"
#include "tests/lib/learners.h"
#include "tests/lib/runs_case.h"

enum { FAST, SLOW, SPARE, NODES, SECOND_US = 1000000 };

/* ---- the rule ---- */

static struct route_candidate nodes[NODES];
static struct route_verdict verdicts[NODES];
static struct route_request request;

static void set_time(size_t i, uint64_t seconds)
{
    nodes[i].run_us = nodes[i].learned.mean_us = seconds * SECOND_US;
}

/* Only SLOW has room, although its processors are busy. */
static void reset_nodes(void)
{
    static const char *const names[] = { "fast", "slow", "spare" };

    for (size_t i = 0; i < NODES; i++) {
        nodes[i] = learners_at(names[i], names[i], 0);
        nodes[i].leaves_when_idle = true;
        nodes[i].draining = i == SPARE;
        nodes[i].cpu_milli = nodes[i].cpu_held_milli = 4000;
        nodes[i].slots_free = i != FAST;
        nodes[i].learned = (struct route_learned){ .runs = 20, .class_runs = 10 };
        set_time(i, i == FAST ? 10 : 20);
    }
    request = (struct route_request){ .job = STR("job"), .horizon_us = 60 * SECOND_US };
}

static ptrdiff_t choose_node(void)
{
    struct route_decision d;

    route_decide(&request, nodes, NODES, verdicts, &d);
    assert_true(d.possible && d.equipped);
    return d.chosen;
}

TEST(a_run_stays_off_a_busy_slow_runner_until_it_has_waited_for_the_horizon)
{
    reset_nodes();
    request.waited_us = request.horizon_us - 1;
    assert_int_equal(choose_node(), -1);
    assert_int_equal(verdicts[SLOW].kind, ROUTE_SLOW_RUNNER);
    request.waited_us++;
    assert_int_equal(choose_node(), SLOW);
}

TEST(the_record_of_the_decision_says_why)
{
    AUTO_BUF struct buf out = BUF_INIT(8192);
    struct route_decision d;
    struct json_w w;

    reset_nodes();
    route_decide(&request, nodes, NODES, verdicts, &d);
    json_w_init(&w, &out, false);
    route_to_json(&w, &request, nodes, NODES, verdicts, &d);
    assert_non_null(strstr(buf_cstr(&out), "\"verdict\":\"slow_runner\""));
    assert_non_null(strstr(buf_cstr(&out), "much faster elsewhere"));
}

TEST(a_slow_runner_takes_a_run_for_each_free_processor)
{
    reset_nodes();
    nodes[SLOW].cpu_held_milli = 3060;
    assert_int_equal(choose_node(), SLOW);
    reset_nodes();
    nodes[SLOW].sharing.presumed_milli = 1000;
    assert_int_equal(choose_node(), SLOW);
}

TEST(a_node_that_stays_and_a_run_with_a_priority_are_exempt)
{
    reset_nodes();
    nodes[SLOW].leaves_when_idle = false;
    assert_int_equal(choose_node(), SLOW);
    reset_nodes();
    request.turn.priority = 1;
    assert_int_equal(choose_node(), SLOW);
}

TEST(the_difference_must_be_measured_and_clear)
{
    for (size_t i = FAST; i <= SLOW; i++) {
        reset_nodes();
        nodes[i].learned.class_runs = 2;
        assert_int_equal(choose_node(), SLOW);
    }
    reset_nodes();
    set_time(SLOW, 12);
    assert_int_equal(choose_node(), SLOW);
}

TEST(a_runner_that_is_slow_but_cheap_or_costly_but_fast_takes_the_run)
{
    reset_nodes();
    nodes[FAST].price_milli = 2000;
    nodes[SLOW].price_milli = 1500;
    assert_int_equal(choose_node(), -1);
    nodes[SLOW].price_milli = 1000;
    assert_int_equal(choose_node(), SLOW);
    nodes[SLOW].price_milli = 9000;
    set_time(SLOW, 10);
    assert_int_equal(choose_node(), SLOW);
}

TEST(a_run_waits_only_for_a_node_that_it_would_go_to)
{
    static const struct route_fact label = { { "near", 4 }, { "true", 4 } };

    reset_nodes();
    nodes[FAST].draining = true;
    assert_int_equal(choose_node(), SLOW);
    reset_nodes();
    nodes[FAST].fails = ROUTE_FAILS_SOME;
    assert_int_equal(choose_node(), SLOW);
    reset_nodes();
    nodes[SLOW].facts = &label;
    nodes[SLOW].facts_len = request.prefer_len = 1;
    request.prefer = &label.name;
    assert_int_equal(choose_node(), SLOW);
}

TEST(a_slow_runner_goes_before_a_surplus_runner)
{
    reset_nodes();
    nodes[SPARE].draining = false;
    nodes[SPARE].is_surplus = true;
    nodes[SPARE].cpu_held_milli = 0;
    assert_int_equal(choose_node(), SLOW);
}

/* ---- with the queue ---- */

enum { CRYPT, PACK, OTHER, JOBS, POOLS = 2, PROCESSORS = 4, ASKED_MAX = 64 };

static const char *const jobs[] = { "crypt", "pack", "other" };
static const char *const pools[] = { "aes", "plain" }; /* job k is fast only in pool k */

struct cluster {
    struct runs_case *owner;
    struct route_learn *learn;
    struct ulid asked[ASKED_MAX]; /* runs that the queue wants placed */
    size_t asked_len;
    unsigned started[JOBS][POOLS];
    struct ulid newest[JOBS];
};

static void note_effects(struct cluster *c)
{
    for (size_t i = 0; i < c->owner->fx.jobs.n; i++) {
        if (c->owner->fx.jobs.v[i].type == JOB_FX_PLACE) {
            assert_true(c->asked_len < ASKED_MAX);
            c->asked[c->asked_len++] = c->owner->fx.jobs.v[i].id;
        }
    }
}

/* Answers the queue until it rests. The runners accept each offer. */
static void place_runs(struct cluster *c)
{
    const struct str on_a_runner = STR(FACT_LEAVES);

    for (note_effects(c); c->asked_len != 0; note_effects(c)) {
        const struct ulid id = c->asked[--c->asked_len];
        struct run run;
        size_t job = 0;

        assert_true(job_core_run(runs_core_get_queue(c->owner->core), id, &run));
        while (job < OTHER && !str_eqs(str_of(run.job), jobs[job])) {
            job++;
        }
        struct runs_event ev = { .type = RUNS_EV_PLACE,
                                 .job = { .id = id, .attempt = 1 },
                                 .request = { .turn.key = route_kind_hash(str_of(run.job)),
                                              .memory_bytes = 100,
                                              .require = &on_a_runner,
                                              .require_len = 1 } };
        runs_case_step(c->owner, ev);
        if (c->owner->fx.offer != NULL) {
            const size_t pool = str_eqs(str_of(c->owner->fx.offer), pools[PACK]);
            c->started[job][pool]++;
            c->newest[job] = id;
            note_effects(c);
            ev.type = RUNS_EV_OFFERED;
            ev.peer.name = pools[pool];
            ev.offered = RUNS_OFFER_ACCEPTED;
            runs_case_step(c->owner, ev);
        }
    }
}

static void submit_runs(struct cluster *c, size_t job, unsigned runs)
{
    for (unsigned i = 0; i < runs; i++) {
        struct run run;

        run_init(&run, (struct ulid){ .b = { 0 } }, 1700000000000000);
        run_set_text(run.job, sizeof run.job, str_of(jobs[job]));
        run.limits.memory_bytes = 100;
        (void)runs_case_submit_run(c->owner, &run);
        place_runs(c);
    }
}

static void pass_time(struct cluster *c, uint64_t ms)
{
    c->owner->now_ms += ms;
    runs_case_job(c->owner, (struct job_event){ .type = JOB_EV_TICK });
    place_runs(c);
}

static void add_runner(struct cluster *c, size_t pool)
{
    const struct route_fact facts[] = { { STR(FACT_LEAVES), STR("true") },
                                        { STR("node.class"), str_of(pools[pool]) } };
    struct route_learn *learn = learners_new(pools[pool], pools[pool], 0);

    for (size_t i = 0; i < 40; i++) {
        const struct route_observation o = learners_took((i % 2 == pool ? 10U : 15U) * SECOND_US);
        learners_pass_on(
            c->learn, learners_observe(learn, jobs[i % 2], learn_variant(&(struct run){ 0 }), &o));
    }
    route_learn_free(learn);
    runs_case_step(c->owner,
                   (struct runs_event){ .type = RUNS_EV_PEER,
                                        .peer = { .name = pools[pool],
                                                  .has = RUNS_PEER_HAS_LOAD | RUNS_PEER_HAS_FACTS,
                                                  .size = { .slots = 16,
                                                            .memory_bytes = 4000,
                                                            .cpu_milli = PROCESSORS * 1000,
                                                            .cpu_room_milli = PROCESSORS * 4000 },
                                                  .slots_free = 16,
                                                  .memory_free_bytes = 4000,
                                                  .facts = facts,
                                                  .facts_len = ARRAY_LEN(facts) } });
}

TEST(two_backlogs_sort_themselves_onto_two_pools_and_hold_up_no_other_job)
{
    const struct job_result success = { .reason = RUN_REASON_EXIT };
    struct cluster c = { .owner = runs_case_new(1, 0), .learn = learners_new("n1", "own", 0) };

    runs_core_set_run_time_model(c.owner->core, c.learn);
    add_runner(&c, CRYPT);
    add_runner(&c, PACK);
    for (unsigned i = 0; i < 20; i++) {
        submit_runs(&c, i % 2, 1);
    }
    pass_time(&c, RUNS_CASE_HORIZON_MS / 2);
    assert_int_equal(c.started[CRYPT][CRYPT], PROCESSORS);
    assert_int_equal(c.started[PACK][PACK], PROCESSORS);
    assert_int_equal(c.started[CRYPT][PACK] + c.started[PACK][CRYPT], 0);

    runs_case_job(c.owner, (struct job_event){ .type = JOB_EV_ENDED,
                                               .id = c.newest[CRYPT],
                                               .attempt = 1,
                                               .node = pools[CRYPT],
                                               .elsewhere = true,
                                               .result = &success });
    place_runs(&c);
    pass_time(&c, JOB_NO_ROOM_MS);
    assert_int_equal(c.started[CRYPT][CRYPT] + c.started[PACK][CRYPT], PROCESSORS + 1);

    submit_runs(&c, OTHER, 1);
    assert_int_equal(c.started[OTHER][CRYPT] + c.started[OTHER][PACK], 1);
    assert_int_equal(c.started[CRYPT][PACK], 0);

    pass_time(&c, RUNS_CASE_HORIZON_MS / 2);
    assert_int_equal(c.started[CRYPT][PACK], PROCESSORS);
    runs_case_free(c.owner);
    route_learn_free(c.learn);
}
