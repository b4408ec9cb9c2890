/* The core of a node, with a job that fails on some nodes. */
#include "agent/executor/learn.h"
#include "tests/lib/cases.h"
#include "tests/lib/learners.h"
#include "tests/lib/runs_case.h"

struct fixture {
    struct runs_case *c;
    struct route_learn *learn;
};

static int setup(void **state)
{
    static struct fixture f;

    f = (struct fixture){ runs_case_new(1, 0), learners_new("n1", "own", 0) };
    runs_core_set_run_time_model(f.c->core, f.learn);
    *state = &f;
    return 0;
}

static int teardown(void **state)
{
    struct fixture *f = *state;

    runs_case_free(f->c);
    route_learn_free(f->learn);
    return 0;
}

/* Each peer is of a class of its own, and has the fact "big". */
static void peer(struct fixture *f, const char *name, unsigned slots_free)
{
    const struct route_fact facts[] = { { STR("big"), STR("true") },
                                        { STR("node.class"), str_of(name) } };
    const uint64_t image = 77;

    runs_case_step(
        f->c, (struct runs_event){
                  .type = RUNS_EV_PEER,
                  .peer = { .name = name,
                            .has = RUNS_PEER_HAS_LOAD | RUNS_PEER_HAS_FACTS | RUNS_PEER_HAS_IMAGES,
                            .size = { .slots = 4, .memory_bytes = 4000, .cpu_milli = 4000 },
                            .slots_free = slots_free,
                            .memory_free_bytes = 4000,
                            .facts = facts,
                            .facts_len = 2,
                            .images = &image,
                            .images_len = 1 } });
}

static struct ulid submit(struct fixture *f, uint32_t retries, uint32_t retries_asked)
{
    struct run run;

    run_init(&run, (struct ulid){ .b = { 0 } }, 1700000000000000);
    run_set_text(run.job, sizeof run.job, STR("j"));
    run.limits.memory_bytes = 100;
    run.policy.retries_max = retries;
    run.policy.retries_asked_max = retries_asked;
    return runs_case_submit_run(f->c, &run);
}

/* As the executor does it: the profile first, then the owner. */
static void fail_here(struct fixture *f, struct ulid id)
{
    const struct route_observation o = { .outcome = ROUTE_OUTCOME_FAILED,
                                         .ended_us =
                                             1700000000000000 + (int64_t)f->c->now_ms * 1000 };

    runs_case_place(f->c, id, 100, "own");
    assert_int_equal(f->c->fx.decision.chosen, 0);
    learners_observe(f->learn, "j", learn_variant(&(struct run){ .revision = 0 }), &o);
    runs_case_end(f->c, id, JOB_EV_ENDED, 1);
}

static void answer_offer(struct fixture *f, struct ulid id, const char *name,
                         enum runs_offer_end end)
{
    runs_case_step(f->c, (struct runs_event){ .type = RUNS_EV_OFFERED,
                                              .job = { .id = id, .attempt = 1 },
                                              .request = { .memory_bytes = 100 },
                                              .peer = { .name = name },
                                              .offered = end });
}

/* The run requires a peer. Returns the attempt that the run is at after this end; 1: it is over. */
static uint32_t end_on_a_peer(struct fixture *f, struct ulid id, const struct job_result *result)
{
    char name[RUN_NODE_CAP];

    runs_case_place(f->c, id, 100, "big");
    assert_non_null(f->c->fx.offer);
    run_set_text(name, sizeof name, str_of(f->c->fx.offer));
    answer_offer(f, id, name, RUNS_OFFER_ACCEPTED);
    runs_case_job(f->c, (struct job_event){ .type = JOB_EV_ENDED,
                                            .id = id,
                                            .attempt = 1,
                                            .node = name,
                                            .elsewhere = true,
                                            .result = result });
    return runs_case_effect(f->c, JOB_FX_STORE)->run->attempt;
}

#define TEST_WITH_FIXTURE(name) TEST_BETWEEN(name, setup, teardown)

TEST_WITH_FIXTURE(what_failed_here_is_tried_again_elsewhere)
{
    struct fixture *f = *state;

    peer(f, "n2", 4);
    const struct ulid id = submit(f, 1, 1);
    fail_here(f, id);
    /* A new run may come here all the same: once says little. */
    const struct ulid other = submit(f, 1, 1);
    fail_here(f, other);
    runs_case_step(f->c,
                   (struct runs_event){ .type = RUNS_EV_PLACE,
                                        .job = { .id = id, .attempt = 2 },
                                        .request = { .memory_bytes = 100 },
                                        .image = { .hash = 77, .warm = true, .here = true } });
    assert_non_null(f->c->fx.offer);
    assert_true(f->c->fx.candidates[0].fails == ROUTE_FAILS_SOME);
}

/* It has room again at once: without a memory for that it would get them all. */
TEST_WITH_FIXTURE(a_node_that_breaks_a_job_gets_no_more_of_it)
{
    const struct job_result done = { .reason = RUN_REASON_EXIT };
    struct fixture *f = *state;

    peer(f, "n2", 4);
    for (unsigned i = 0; i < 8; i++) {
        fail_here(f, submit(f, 0, 0));
        (void)end_on_a_peer(f, submit(f, 0, 0), &done);
    }
    const struct ulid id = submit(f, 0, 0);
    runs_case_place(f->c, id, 100, NULL);
    assert_non_null(f->c->fx.offer);
    /* The peer is waited for, though there is room here; but not for ever. */
    answer_offer(f, id, "n2", RUNS_OFFER_REFUSED);
    runs_case_place(f->c, id, 100, NULL);
    assert_null(f->c->fx.offer);
    assert_int_equal(f->c->fx.decision.hold, 1);
    assert_null(runs_case_effect(f->c, JOB_FX_LAUNCH));
    peer(f, "n2", 0);
    f->c->now_ms += 600000;
    runs_case_job(f->c, (struct job_event){ .type = JOB_EV_CAPACITY });
    runs_case_place(f->c, id, 100, NULL);
    assert_int_equal(f->c->fx.decision.chosen, 0);
}

static const struct job_result illegal = { .reason = RUN_REASON_SIGNAL,
                                           .exit_code = -1,
                                           .signal = 4 };

TEST_WITH_FIXTURE(an_illegal_instruction_is_tried_again_while_another_class_is_left)
{
    struct fixture *f = *state;

    peer(f, "n2", 4);
    peer(f, "n3", 4);
    assert_int_equal(end_on_a_peer(f, submit(f, 0, 3), &illegal), 2);
    assert_int_equal(end_on_a_peer(f, submit(f, 0, 3), &illegal), 1);
}

TEST_WITH_FIXTURE(a_job_that_forbids_retries_is_not_tried_again_for_it)
{
    struct fixture *f = *state;

    peer(f, "n2", 4);
    peer(f, "n3", 4);
    assert_int_equal(end_on_a_peer(f, submit(f, 0, 0), &illegal), 1);
}
