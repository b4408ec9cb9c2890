/* The core of a node among others: whom it offers runs to, whose runs it takes. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include "agent/executor/learn.h"
#include "agent/routing/data.h"
#include "agent/runs/core/core.h"
#include "common/insist.h"
#include "common/rng.h"
#include "tests/lib/cases.h"
#include "tests/lib/learners.h"
#include "tests/lib/runs_case.h"

static int setup(void **state)
{
    *state = runs_case_new(1, 0);
    return 0;
}

static int teardown(void **state)
{
    runs_case_free(*state);
    return 0;
}

static void peer_full(struct runs_case *f, const char *name, unsigned slots_free, uint64_t wait_us,
                      const char *fact, uint64_t image)
{
    const struct route_fact one = { str_of(fact), STR("true") };

    runs_case_step(
        f, (struct runs_event){
               .type = RUNS_EV_PEER,
               .peer = { .name = name,
                         .has = RUNS_PEER_HAS_LOAD | RUNS_PEER_HAS_FACTS | RUNS_PEER_HAS_IMAGES,
                         .size = { .slots = 4, .memory_bytes = 4000, .cpu_milli = 4000 },
                         .slots_free = slots_free,
                         .memory_free_bytes = 4000,
                         .wait_us = wait_us,
                         .facts = &one,
                         .facts_len = 1,
                         .images = &image,
                         .images_len = 1 },
           });
}

static void peer(struct runs_case *f, const char *name, unsigned slots_free)
{
    peer_full(f, name, slots_free, 0, "big", 77);
}

static void offered(struct runs_case *f, struct ulid id, const char *name, enum runs_offer_end how,
                    unsigned slots_free)
{
    runs_case_step(
        f, (struct runs_event){
               .type = RUNS_EV_OFFERED,
               .job = { .id = id, .attempt = 1 },
               .request = { .memory_bytes = 100 },
               .peer = { .name = name, .slots_free = slots_free, .memory_free_bytes = 4000 },
               .offered = how });
}

#define TEST_WITH_FIXTURE(name) TEST_BETWEEN(name, setup, teardown)

TEST_WITH_FIXTURE(the_local_node_comes_first)
{
    struct runs_case *f = *state;

    peer(f, "n2", 4);
    struct ulid id = runs_case_submit(f, 100);
    runs_case_place(f, id, 100, NULL);
    assert_null(f->fx.offer);
    assert_int_equal(f->fx.decision.chosen, 0);
    assert_int_equal(f->fx.candidates_len, 2);
    assert_non_null(runs_case_effect(f, JOB_FX_LAUNCH));
}

TEST_WITH_FIXTURE(what_waits_at_each_is_said)
{
    struct runs_case *f = *state;

    runs_case_step(
        f, (struct runs_event){
               .type = RUNS_EV_PEER,
               .peer = { .name = "n2", .has = RUNS_PEER_HAS_LOAD, .slots_free = 1, .queued = 7 } });
    struct ulid id = runs_case_submit(f, 100);
    for (size_t i = 0; i < JOB_PLACING_MAX + 4; i++) {
        (void)runs_case_submit(f, 100);
    }
    runs_case_place(f, id, 100, NULL);
    assert_int_equal(f->fx.candidates[0].queued, 5);
    assert_int_equal(f->fx.candidates[1].queued, 7);
}

static void peer_cold(struct runs_case *f, const char *name, struct route_cold_line cold)
{
    runs_case_step(f, (struct runs_event){ .type = RUNS_EV_PEER,
                                           .peer = { .name = name,
                                                     .has = RUNS_PEER_HAS_LOAD,
                                                     .slots_free = 4,
                                                     .memory_free_bytes = 4000,
                                                     .cold = cold } });
}

static void place_cold(struct runs_case *f, struct ulid id, uint64_t bytes, bool here,
                       struct route_cold_line cold)
{
    runs_case_step(f, (struct runs_event){ .type = RUNS_EV_PLACE,
                                           .job = { .id = id, .attempt = 1 },
                                           .request = { .memory_bytes = 100, .image_bytes = bytes },
                                           /* nobody has it ready */
                                           .image = { .hash = 5, .here = here, .cold = cold } });
}

TEST_WITH_FIXTURE(who_fetches_fast_gets_what_nobody_has)
{
    struct runs_case *f = *state;
    const uint64_t bytes = UINT64_C(100) << 20;
    const struct route_cold_line slow = { 1000000, 40000, 3 };
    const struct route_cold_line fast = { 10000, 1000, 3 };
    const struct route_cold_line guess = route_cold_guess(ROUTE_COLD_AWAY);

    peer(f, "n2", 4);
    peer(f, "n3", 4);
    peer(f, "n4", 4);
    peer_cold(f, "n2", slow);
    peer_cold(f, "n3", fast);
    place_cold(f, runs_case_submit(f, 100), bytes, false, guess);
    assert_string_equal(f->fx.offer, "n3");
    assert_int_equal(f->fx.candidates[1].cold_us, 5000000);
    assert_int_equal(f->fx.candidates[1].cold_runs, 3);
    assert_int_equal(f->fx.candidates[2].cold_us, 110000);
    /* Who said nothing, and this node as long as it has measured nothing, by the guess. */
    assert_int_equal(f->fx.candidates[3].cold_us, route_cold_us(&guess, bytes));
    assert_int_equal(f->fx.candidates[3].cold_runs, 0);
    assert_int_equal(f->fx.candidates[0].cold_us, route_cold_us(&guess, bytes));
    /* This node's own figures: of what it has to fetch, and of what is in its store. */
    place_cold(f, runs_case_submit(f, 100), bytes, false, slow);
    assert_int_equal(f->fx.candidates[0].cold_us, 5000000);
    place_cold(f, runs_case_submit(f, 100), bytes, true, (struct route_cold_line){ 0, 500, 9 });
    assert_int_equal(f->fx.candidates[0].cold_us, 50000);
    assert_int_equal(f->fx.candidates[0].cold_runs, 9);
    assert_null(f->fx.offer);
}

TEST_WITH_FIXTURE(what_finds_no_room_here_goes_to_a_peer)
{
    struct runs_case *f = *state;
    struct runs_peer p;

    peer(f, "n2", 2);
    runs_case_place(f, runs_case_submit(f, 100), 100, NULL);
    struct ulid id = runs_case_submit(f, 100);
    runs_case_place(f, id, 100, NULL);
    assert_string_equal(f->fx.offer, "n2");
    assert_int_equal(f->fx.jobs.n, 0);
    /* What is on offer counts already. */
    assert_true(runs_core_get_peer_state(f->core, STR("n2"), &p));
    assert_int_equal(p.slots_free, 1);
    assert_int_equal(p.memory_free_bytes, 3900);
    offered(f, id, "n2", RUNS_OFFER_ACCEPTED, 0);
    assert_false(f->fx.recall);
    assert_string_equal(runs_case_effect(f, JOB_FX_CHANGED)->run->node, "n2");
    assert_null(runs_case_effect(f, JOB_FX_LAUNCH));
    assert_int_equal(capacity_slots_used(f->room), 1); /* not here */
    const struct job_result done = { .reason = RUN_REASON_EXIT };
    runs_case_job(f, (struct job_event){ .type = JOB_EV_ENDED,
                                         .id = id,
                                         .attempt = 1,
                                         .node = "n2",
                                         .elsewhere = true,
                                         .result = &done });
    assert_true(f->fx.capacity_freed);
    assert_true(runs_core_get_peer_state(f->core, STR("n2"), &p));
    assert_int_equal(p.slots_free, 2);
}

TEST_WITH_FIXTURE(a_refusal_leads_to_the_next_and_then_to_waiting)
{
    struct runs_case *f = *state;

    peer(f, "n2", 2);
    peer_full(f, "n3", 2, 50, "big", 77);
    runs_case_place(f, runs_case_submit(f, 100), 100, NULL);
    struct ulid id = runs_case_submit(f, 100);
    runs_case_place(f, id, 100, NULL);
    assert_string_equal(f->fx.offer, "n2");
    offered(f, id, "n2", RUNS_OFFER_REFUSED, 2); /* it says no: its figures do not matter */
    runs_case_place(f, id, 100, NULL);
    assert_string_equal(f->fx.offer, "n3");
    offered(f, id, "n3", RUNS_OFFER_UNREACHED, 0);
    runs_case_place(f, id, 100, NULL);
    assert_null(f->fx.offer);
    assert_int_equal(f->fx.decision.chosen, -1);
    assert_true(f->fx.decision.possible);
    assert_null(runs_case_effect(f, JOB_FX_STORE)); /* it waits here */
    /* Newer word of a peer wakes the queue. */
    peer(f, "n2", 3);
    assert_true(f->fx.capacity_freed);
    runs_case_job(f, (struct job_event){ .type = JOB_EV_CAPACITY });
    assert_non_null(runs_case_effect(f, JOB_FX_PLACE));
    runs_case_place(f, id, 100, NULL);
    assert_string_equal(f->fx.offer, "n2");
}

TEST_WITH_FIXTURE(requirements_and_images_choose)
{
    struct runs_case *f = *state;

    peer_full(f, "n2", 2, 0, "big", 1);
    peer_full(f, "n3", 2, 90000, "big", 77);
    peer_full(f, "n4", 2, 0, "small", 77);
    struct ulid id = runs_case_submit(f, 100);
    runs_case_place(f, id, 100, "big");
    assert_string_equal(f->fx.offer, "n3"); /* has the image, and waits less than a pull takes */
    struct ulid none = runs_case_submit(f, 100);
    runs_case_place(f, none, 100, "huge");
    assert_int_equal(runs_case_effect(f, JOB_FX_STORE)->run->reason, RUN_REASON_NO_MATCH);
    const struct route_request req = { .memory_bytes = 3000 };
    struct route_verdict v;
    assert_true(runs_core_can_any_node_run(f->core, &req, &v));
    assert_int_equal(v.kind, ROUTE_FIT); /* not here, but there */
}

TEST_WITH_FIXTURE(a_run_waits_while_an_absent_node_could_take_it)
{
    struct runs_case *f = *state;
    struct runs_event ev = { .type = RUNS_EV_PLACE,
                             .job = { .id = runs_case_submit(f, 100), .attempt = 1 },
                             .request = { .memory_bytes = 1ULL << 50 },
                             .absent = RUNS_ABSENT_UNKNOWN };

    runs_case_step(f, ev);
    assert_true(f->fx.ask_absent);
    assert_null(runs_case_effect(f, JOB_FX_STORE));
    ev.absent = RUNS_ABSENT_FITS;
    runs_case_step(f, ev);
    assert_false(f->fx.ask_absent);
    assert_null(runs_case_effect(f, JOB_FX_STORE));
    f->now_ms += 1001;
    runs_case_job(f, (struct job_event){ .type = JOB_EV_TICK });
    assert_non_null(runs_case_effect(f, JOB_FX_PLACE));
    ev.absent = RUNS_ABSENT_NONE;
    runs_case_step(f, ev);
    assert_int_equal(runs_case_effect(f, JOB_FX_STORE)->run->reason, RUN_REASON_NO_MATCH);
}

/* The peer starts the attempt at once, so the run and its permit must last until it reports. */
TEST_WITH_FIXTURE(a_run_cancelled_during_its_offer_ends_when_the_peer_has_stopped_it)
{
    struct runs_case *f = *state;
    const struct job_result stopped = { .reason = RUN_REASON_CANCELLED, .exit_code = 143 };
    struct runs_peer p;

    peer(f, "n2", 2);
    runs_case_place(f, runs_case_submit(f, 100), 100, NULL);
    struct ulid id = runs_case_submit(f, 100);
    runs_case_place(f, id, 100, NULL);
    runs_case_job(f, (struct job_event){ .type = JOB_EV_CANCEL, .id = id, .token = 4 });
    offered(f, id, "n2", RUNS_OFFER_ACCEPTED, 0);
    assert_false(f->fx.recall);
    assert_int_equal(runs_case_effect(f, JOB_FX_STORE)->run->state, RUN_PREPARING);
    assert_non_null(runs_case_effect(f, JOB_FX_STOP));
    assert_true(runs_core_get_peer_state(f->core, STR("n2"), &p));
    assert_int_equal(p.slots_free, 1);
    runs_case_job(f, (struct job_event){ .type = JOB_EV_ENDED,
                                         .id = id,
                                         .attempt = 1,
                                         .node = "n2",
                                         .elsewhere = true,
                                         .result = &stopped });
    assert_int_equal(runs_case_effect(f, JOB_FX_STORE)->run->state, RUN_CANCELLED);
    assert_true(runs_core_get_peer_state(f->core, STR("n2"), &p));
    assert_int_equal(p.slots_free, 2);
}

TEST_WITH_FIXTURE(an_accepted_offer_is_recalled_if_its_run_has_ended)
{
    struct runs_case *f = *state;
    const struct job_result refusal = { .reason = RUN_REASON_SANDBOX, .exit_code = -1 };
    struct runs_peer p;

    peer(f, "n2", 2);
    runs_case_place(f, runs_case_submit(f, 100), 100, NULL);
    struct ulid id = runs_case_submit(f, 100);
    runs_case_place(f, id, 100, NULL);
    runs_case_job(f, (struct job_event){
                         .type = JOB_EV_REFUSED, .id = id, .attempt = 1, .result = &refusal });
    offered(f, id, "n2", RUNS_OFFER_ACCEPTED, 0);
    assert_true(f->fx.recall);
    assert_true(runs_core_get_peer_state(f->core, STR("n2"), &p));
    assert_int_equal(p.slots_free, 2);
}

TEST_WITH_FIXTURE(peers_that_drain_or_go_get_nothing)
{
    struct runs_case *f = *state;
    struct runs_peer p;
    size_t pos = 0;

    peer(f, "n2", 2);
    peer(f, "n3", 2);
    runs_case_step(f, (struct runs_event){ .type = RUNS_EV_PEER,
                                           .peer = { .name = "n2", .state = RUNS_PEER_DRAINING } });
    runs_case_step(f, (struct runs_event){ .type = RUNS_EV_PEER,
                                           .peer = { .name = "n3", .state = RUNS_PEER_GONE } });
    assert_int_equal(runs_core_count_peers(f->core), 1);
    assert_true(runs_core_get_next_peer(f->core, &pos, &p));
    assert_string_equal(p.name, "n2");
    assert_int_equal(p.slots_free, 2); /* only what was given has changed */
    assert_false(runs_core_get_next_peer(f->core, &pos, &p));
    runs_case_place(f, runs_case_submit(f, 100), 100, NULL);
    struct ulid id = runs_case_submit(f, 100);
    runs_case_place(f, id, 100, NULL);
    assert_null(f->fx.offer);
    /* What only a draining node could take is not refused: it may come back. */
    struct ulid big = runs_case_submit(f, 3000);
    runs_case_place(f, big, 3000, NULL);
    assert_null(runs_case_effect(f, JOB_FX_STORE));
}

/* Right after a start peers are not known yet: what only they can run waits. */
TEST_WITH_FIXTURE(nothing_is_refused_before_peers_are_known)
{
    struct runs_case *f = runs_case_new(1, 10000);

    runs_case_free(*state);
    *state = f;
    struct ulid id = runs_case_submit(f, 100);
    runs_case_place(f, id, 100, "big");
    assert_null(runs_case_effect(f, JOB_FX_STORE));
    f->now_ms += 9999;
    assert_false(runs_core_is_peer_discovery_done(f->core, f->now_ms));
    runs_case_job(f, (struct job_event){ .type = JOB_EV_TICK });
    runs_case_place(f, id, 100, "big");
    assert_null(runs_case_effect(f, JOB_FX_STORE));
    f->now_ms += 1001;
    runs_case_job(f, (struct job_event){ .type = JOB_EV_TICK });
    assert_non_null(runs_case_effect(f, JOB_FX_PLACE));
    runs_case_place(f, id, 100, "big");
    assert_int_equal(runs_case_effect(f, JOB_FX_STORE)->run->reason, RUN_REASON_NO_MATCH);
    assert_true(runs_core_is_peer_discovery_done(f->core, f->now_ms));
    /* The only one that could take it is started again meanwhile. */
    peer(f, "p1", 0);
    id = runs_case_submit(f, 100);
    runs_case_place(f, id, 100, "big");
    assert_null(runs_case_effect(f, JOB_FX_STORE));
    runs_case_step(f, (struct runs_event){ .type = RUNS_EV_PEER,
                                           .peer = { .name = "p1", .state = RUNS_PEER_GONE } });
    f->now_ms += 9000;
    runs_case_job(f, (struct job_event){ .type = JOB_EV_TICK });
    assert_non_null(runs_case_effect(f, JOB_FX_PLACE));
    runs_case_place(f, id, 100, "big");
    assert_null(runs_case_effect(f, JOB_FX_STORE));
    peer(f, "p1", 1);
    runs_case_job(f, (struct job_event){ .type = JOB_EV_CAPACITY });
    runs_case_place(f, id, 100, "big");
    assert_string_equal(f->fx.offer, "p1");
}

/* The most that this node has, and then what only a larger one has. */
TEST_WITH_FIXTURE(who_was_killed_with_all_of_this_node_goes_to_a_larger_one)
{
    struct runs_case *f = *state;
    static const uint64_t limits[] = { 1000, 2000, 4000 };
    struct job_result oom = { .reason = RUN_REASON_OOM, .exit_code = -1 };
    struct ulid id = { .b = { 1 } };
    struct run run;

    peer(f, "n2", 4);
    run_init(&run, id, 1700000000000000);
    run.policy.retries_asked_max = 3; /* its document does not speak of retries */
    run.limits.memory_bytes = 600;
    run.limits.memory_learned = 1;
    runs_case_job(f,
                  (struct job_event){ .type = JOB_EV_SUBMIT, .id = id, .run = &run, .token = 1 });
    runs_case_job(f, (struct job_event){ .type = JOB_EV_STORED,
                                         .id = id,
                                         .seq = runs_case_effect(f, JOB_FX_STORE)->seq });
    for (uint32_t attempt = 1; attempt <= ARRAY_LEN(limits) + 1; attempt++) {
        const struct job_event about = { .id = id, .attempt = attempt, .node = "n2" };
        struct job_event ev = about;
        ev.type = JOB_EV_PLACED;
        ev.elsewhere = true;
        runs_case_job(f, ev);
        ev.type = JOB_EV_STARTED;
        runs_case_job(f, ev);
        ev.type = JOB_EV_ENDED;
        ev.result = &oom;
        runs_case_job(f, ev);
        assert_true(job_core_run(runs_core_get_queue(f->core), id, &run));
        if (attempt <= ARRAY_LEN(limits)) {
            assert_int_equal(run.state, RUN_QUEUED);
            assert_int_equal(run.limits.memory_bytes, limits[attempt - 1]);
        }
    }
    assert_int_equal(run.state, RUN_FAILED);
}

TEST_WITH_FIXTURE(peers_are_in_the_order_of_their_names)
{
    struct runs_case *f = *state;
    char name[16];

    for (int i = 9; i >= 0; i--) {
        (void)snprintf(name, sizeof(name), "p%d", i);
        runs_case_step(f, (struct runs_event){ .type = RUNS_EV_PEER, .peer = { .name = name } });
    }
    struct runs_peer p;
    char last[16] = "";
    for (size_t pos = 0; runs_core_get_next_peer(f->core, &pos, &p);) {
        assert_true(strcmp(last, p.name) < 0);
        (void)str_copy(last, sizeof(last), str_of(p.name));
    }
}

TEST_WITH_FIXTURE(polluters_are_counted_in_the_load)
{
    struct runs_case *f = *state;
    const struct ulid id = { .b = { 9 } };
    const struct route_request dirty = { .memory_bytes = 10, .pollutes = true };
    struct capacity_load load;

    assert_int_equal(capacity_ask(f->room, id, 1, &dirty, f->now_ms), CAPACITY_TAKEN);
    capacity_load_of(f->room, f->now_ms, &load);
    assert_int_equal(load.polluters, 1);
    assert_true(capacity_release(f->room, id, 1));
    capacity_load_of(f->room, f->now_ms, &load);
    assert_int_equal(load.polluters, 0);
}

static uint32_t variant_of_j(void)
{
    return learn_variant(&(struct run){ .revision = 0 });
}

/* Thirty runs of "j" on a node, told by its row. */
static void teach(struct route_learn *l, const char *node, const char *class_id, uint64_t us)
{
    struct route_learn *there = learners_new(node, class_id, 0);
    const struct route_observation o = learners_took(us);

    for (int i = 0; i < 30; i++) {
        learners_pass_on(l, learners_observe(there, "j", variant_of_j(), &o));
    }
    route_learn_free(there);
}

/* The peer saves 20 ms. That is worth sending a kilobyte there, but not 30 MB. */
TEST_WITH_FIXTURE(a_payload_moves_only_when_that_pays)
{
    struct runs_case *f = *state;
    struct route_learn *l = learners_new("n1", "own", 0);
    const struct route_fact own = { STR("node.class"), STR("own") };
    const struct route_fact fast = { STR("node.class"), STR("fast") };
    const uint64_t image = 77;

    capacity_set(f->room, &(struct facts_size){ .slots = 2, .memory_bytes = 1000 }, &own, 1);
    teach(l, "n3", "own", 30000);
    teach(l, "n2", "fast", 10000);
    runs_core_set_run_time_model(f->core, l);
    runs_case_step(f,
                   (struct runs_event){ .type = RUNS_EV_PEER,
                                        .peer = { .name = "n2",
                                                  .has = RUNS_PEER_HAS_LOAD | RUNS_PEER_HAS_FACTS |
                                                         RUNS_PEER_HAS_IMAGES,
                                                  .size = { .slots = 4, .memory_bytes = 4000 },
                                                  .slots_free = 4,
                                                  .memory_free_bytes = 4000,
                                                  .facts = &fast,
                                                  .facts_len = 1,
                                                  .images = &image,
                                                  .images_len = 1 } });
    for (uint64_t bytes = 1000; bytes <= 30000000; bytes *= 30000) {
        struct run run;
        run_init(&run, (struct ulid){ .b = { 0 } }, 1700000000000000);
        run_set_text(run.job, sizeof run.job, STR("j"));
        run.limits.memory_bytes = 100;
        run.payload_bytes = bytes;
        run.size = 1; /* the call says that the work is the same */
        runs_case_place(f, runs_case_submit_run(f, &run), 100, NULL);
        assert_int_equal(f->fx.decision.chosen, bytes == 1000 ? 1 : 0);
    }
    runs_core_set_run_time_model(f->core, NULL);
    route_learn_free(l);
}

/* The row of a peer whose only card is free or taken. */
static void report_card(struct runs_case *f, const char *name, const char *class_id,
                        uint32_t free_cards)
{
    const struct route_fact facts[] = { { STR("node.class"), str_of(class_id) },
                                        { STR("device.v.com/gpu"), STR("1") } };
    const uint64_t image = 77;

    runs_case_step(
        f,
        (struct runs_event){
            .type = RUNS_EV_PEER,
            .peer = { .name = name,
                      .has = RUNS_PEER_HAS_LOAD | RUNS_PEER_HAS_FACTS | RUNS_PEER_HAS_IMAGES,
                      .size = { .slots = 4, .memory_bytes = 4000 },
                      .slots_free = 4,
                      .memory_free_bytes = 4000,
                      .stock = { .kinds_len = 1,
                                 .kinds = { { route_kind_hash(STR("v.com/gpu")), free_cards } } },
                      .facts = facts,
                      .facts_len = ARRAY_LEN(facts),
                      .images = &image,
                      .images_len = 1 } });
}

static struct ulid submit_to_j(struct runs_case *f)
{
    struct run run;

    run_init(&run, (struct ulid){ .b = { 0 } }, 1700000000000000);
    run_set_text(run.job, sizeof run.job, STR("j"));
    run.limits.memory_bytes = 100;
    return runs_case_submit_run(f, &run);
}

static void place_on_card(struct runs_case *f, struct ulid id, unsigned tries)
{
    static const struct needs card = { .devices_len = 1,
                                       .devices = { { .kind = "v.com/gpu", .count = 1 } } };

    runs_case_step(f, (struct runs_event){ .type = RUNS_EV_PLACE,
                                           .job = { .id = id, .attempt = 1 },
                                           .tries = tries,
                                           .request = { .memory_bytes = 100, .needs = &card },
                                           .image = { .hash = 77, .warm = true, .here = true } });
}

TEST_WITH_FIXTURE(a_late_row_does_not_take_the_card_that_a_run_has_freed)
{
    struct runs_case *f = *state;
    const struct job_result done = { .reason = RUN_REASON_EXIT, .usage.devices = "v.com/gpu=0" };
    struct ulid id = submit_to_j(f);

    report_card(f, "n2", "fast", 1);
    place_on_card(f, id, 0);
    offered(f, id, "n2", RUNS_OFFER_ACCEPTED, 3);
    runs_case_job(f, (struct job_event){ .type = JOB_EV_ENDED,
                                         .id = id,
                                         .attempt = 1,
                                         .node = "n2",
                                         .elsewhere = true,
                                         .result = &done });
    f->now_ms += 50;
    report_card(f, "n2", "fast", 0);
    id = submit_to_j(f);
    place_on_card(f, id, 0);
    assert_non_null(f->fx.offer);
    offered(f, id, "n2", RUNS_OFFER_REFUSED, 3);
    place_on_card(f, id, 1);
    assert_int_equal(f->fx.verdicts[1].kind, ROUTE_DEVICE_TAKEN);
}

TEST_WITH_FIXTURE(a_faster_card_that_a_row_shows_as_taken_gets_one_offer)
{
    struct runs_case *f = *state;
    struct route_learn *l = learners_new("n1", "own", 0);

    teach(l, "n2", "fast", 1000000);
    teach(l, "n3", "slow", 3000000);
    runs_core_set_run_time_model(f->core, l);
    report_card(f, "n2", "fast", 0);
    report_card(f, "n3", "slow", 1);
    const struct ulid id = submit_to_j(f);
    place_on_card(f, id, 0);
    assert_string_equal(f->fx.offer, "n2");
    offered(f, id, "n2", RUNS_OFFER_REFUSED, 4);
    place_on_card(f, id, 1);
    assert_string_equal(f->fx.offer, "n3");
    runs_core_set_run_time_model(f->core, NULL);
    route_learn_free(l);
}

/* One that did not answer, or has no memory left, has said nothing of when it will take a run. */
TEST_WITH_FIXTURE(who_does_not_say_for_how_long_is_not_waited_for)
{
    struct runs_case *f = *state;
    const struct route_learn_config cfg = { .node = "n1", .class_id = "own" };
    const struct ulid id = { .b = { 1 } };
    struct route_learn *l = NULL;
    struct run run;

    l = route_learn_new(&cfg);
    teach(l, "n2", "fast", 1000000);
    teach(l, "n3", "slow", 60000000);
    runs_core_set_run_time_model(f->core, l);
    for (char n = '2'; n <= '3'; n++) {
        const char name[] = { 'n', n, '\0' };
        const struct route_fact class_is = { STR("node.class"),
                                             n == '2' ? STR("fast") : STR("slow") };
        runs_case_step(
            f, (struct runs_event){ .type = RUNS_EV_PEER,
                                    .peer = { .name = name,
                                              .has = RUNS_PEER_HAS_LOAD | RUNS_PEER_HAS_FACTS,
                                              .size = { .slots = 4, .memory_bytes = 4000 },
                                              .slots_free = 4,
                                              .memory_free_bytes = 4000,
                                              .facts = &class_is,
                                              .facts_len = 1 } });
    }
    run_init(&run, id, 1700000000000000);
    run_set_text(run.job, sizeof run.job, STR("j"));
    run.limits.memory_bytes = 2000; /* more than there is here */
    runs_case_job(f,
                  (struct job_event){ .type = JOB_EV_SUBMIT, .id = id, .run = &run, .token = 1 });
    runs_case_job(f, (struct job_event){ .type = JOB_EV_STORED,
                                         .id = id,
                                         .seq = runs_case_effect(f, JOB_FX_STORE)->seq });
    runs_case_place(f, id, 2000, NULL);
    assert_string_equal(f->fx.offer, "n2");
    offered(f, id, "n2", RUNS_OFFER_UNREACHED, 0);
    runs_case_place(f, id, 2000, NULL);
    assert_non_null(f->fx.offer);
    assert_string_equal(f->fx.offer, "n3");
    runs_core_set_run_time_model(f->core, NULL);
    route_learn_free(l);
}

/* Room here is kept for a run that has waited long; others still go where there is some. */
TEST_WITH_FIXTURE(kept_room_holds_up_nobody_who_goes_elsewhere)
{
    struct runs_case *f = *state;

    capacity_set(f->room,
                 &(struct facts_size){ .slots = 3, .memory_bytes = 1000, .cpu_milli = 2000 },
                 &(struct route_fact){ STR("own"), STR("true") }, 1);
    peer(f, "n2", 2);
    struct ulid first = runs_case_submit(f, 600);
    runs_case_place(f, first, 600, "own");
    struct ulid big = runs_case_submit(f, 600);
    for (int i = 0; i <= JOB_PASSED_MAX; i++) {
        f->now_ms += 1000;
        runs_case_job(f, (struct job_event){ .type = JOB_EV_CAPACITY });
        runs_case_place(f, big, 600, "own");
        assert_null(f->fx.offer);
    }
    /* One more small run gets past it, and shows that it is large. */
    struct ulid last = runs_case_submit(f, 100);
    runs_case_place(f, last, 100, "own");
    runs_case_end(f, last, JOB_EV_ENDED, 0);
    struct ulid small = runs_case_submit(f, 100);
    assert_non_null(runs_case_effect(f, JOB_FX_PLACE));
    runs_case_place(f, small, 100, NULL);
    assert_string_equal(f->fx.offer, "n2");
    offered(f, small, "n2", RUNS_OFFER_ACCEPTED, 1);
    assert_true(ulid_eq(runs_case_effect(f, JOB_FX_PLACE)->id, big)); /* a peer had room */
    runs_case_place(f, big, 600, "own");
    struct ulid local = runs_case_submit(f, 100);
    assert_non_null(runs_case_effect(f, JOB_FX_PLACE));
    runs_case_place(f, local, 100, "own");
    assert_int_equal(f->fx.decision.chosen, -1);
    runs_case_end(f, first, JOB_EV_ENDED, 0);
    runs_case_job(f, (struct job_event){ .type = JOB_EV_CAPACITY });
    assert_true(ulid_eq(runs_case_effect(f, JOB_FX_PLACE)->id, big));
    runs_case_place(f, big, 600, "own");
    assert_int_equal(f->fx.decision.chosen, 0);
    runs_case_job(f, (struct job_event){ .type = JOB_EV_CAPACITY });
    runs_case_place(f, local, 100, "own");
    assert_int_equal(f->fx.decision.chosen, 0);
}

/* Many peers may say that they have room and refuse all the same: that is no reason to keep room
 * here for a run that cannot use it. */
TEST_WITH_FIXTURE(who_is_refused_often_keeps_no_room_here)
{
    struct runs_case *f = *state;

    peer(f, "n2", 2);
    struct ulid far = runs_case_submit(f, 100);
    for (int i = 0; i <= JOB_PASSED_MAX; i++) {
        runs_case_job(f, (struct job_event){ .type = JOB_EV_CAPACITY });
        runs_case_step(f,
                       (struct runs_event){ .type = RUNS_EV_PLACE,
                                            .job = { .id = far, .attempt = 1 },
                                            .request = { .require = &STR("big"), .require_len = 1 },
                                            .tries = RUNS_TRIES_MAX });
        assert_null(f->fx.offer);
    }
    runs_case_place(f, runs_case_submit(f, 100), 100, NULL);
    assert_int_equal(f->fx.decision.chosen, 0);
}

static void accept_with_load(struct runs_case *f, struct ulid id, const char *name,
                             unsigned slots_free)
{
    runs_case_step(f, (struct runs_event){ .type = RUNS_EV_OFFERED,
                                           .job = { .id = id, .attempt = 1 },
                                           .peer = { .name = name,
                                                     .has = RUNS_PEER_HAS_LOAD,
                                                     .slots_free = slots_free,
                                                     .memory_free_bytes = 4000 },
                                           .offered = RUNS_OFFER_ACCEPTED });
}

static struct ulid offer_big_run(struct runs_case *f)
{
    const struct ulid id = runs_case_submit(f, 100);

    runs_case_place(f, id, 100, "big");
    return id;
}

TEST_WITH_FIXTURE(the_response_to_an_offer_counts_in_place_of_the_row)
{
    struct runs_case *f = *state;
    struct runs_peer p;

    peer(f, "p1", 4);
    accept_with_load(f, offer_big_run(f), "p1", 0); /* other owners have filled it */
    const struct ulid id = offer_big_run(f);
    assert_null(f->fx.offer);
    assert_true(f->fx.candidates[1].probed);
    assert_true(runs_core_get_peer_state(f->core, STR("p1"), &p));
    assert_int_equal(p.slots_free, 3); /* the row is kept, since it is sent only once */
    f->now_ms += JOB_NO_ROOM_MS;
    runs_case_step(f, (struct runs_event){ .type = RUNS_EV_JOB, .job = { .type = JOB_EV_TICK } });
    runs_case_place(f, id, 100, "big");
    assert_string_equal(f->fx.offer, "p1");
    assert_false(f->fx.candidates[1].probed);
}

TEST_WITH_FIXTURE(unanswered_offers_stay_reserved_when_a_load_arrives)
{
    struct runs_case *f = *state;

    peer(f, "p1", 4);
    const struct ulid first = offer_big_run(f);
    (void)offer_big_run(f);
    (void)offer_big_run(f);
    peer(f, "p1", 4);
    (void)offer_big_run(f);
    assert_int_equal(f->fx.candidates[1].slots_free, 1);
    accept_with_load(f, first, "p1", 3);
    (void)offer_big_run(f);
    assert_null(f->fx.offer);
}

TEST_WITH_FIXTURE(an_unanswered_offer_holds_up_no_other_placement)
{
    struct runs_case *f = *state;
    char name[8];

    for (unsigned i = 0; i < JOB_PLACING_MAX; i++) {
        (void)snprintf(name, sizeof name, "p%u", i);
        peer(f, name, 3);
    }
    for (unsigned i = 0; i < 3 * JOB_PLACING_MAX; i++) {
        struct job_counts counts;
        (void)offer_big_run(f);
        assert_non_null(f->fx.offer);
        job_core_counts(runs_core_get_queue(f->core), &counts);
        assert_int_equal(counts.placing, i + 1);
    }
}

/* Whatever comes in whatever order: no peer is given more than it said it has, figures stay within
 * what there is. */
TEST_WITH_FIXTURE(figures_stay_within_bounds)
{
    struct runs_case *f = *state;
    struct rng r;
    static const char *const names[] = { "n2", "n3", "n4" };
    struct ulid waiting = { .b = { 0 } };

    rng_init(&r, 20261127);
    for (int i = 0; i < 4000; i++) {
        const char *name = names[rng_below(&r, 3)];
        f->now_ms += rng_below(&r, 300);
        switch (rng_below(&r, 6)) {
        case 0:
            peer(f, name, (unsigned)rng_below(&r, 5));
            break;
        case 1:
            runs_case_step(
                f, (struct runs_event){ .type = RUNS_EV_PEER,
                                        .peer = { .name = name, .state = RUNS_PEER_GONE } });
            break;
        case 2:
            offered(f, waiting, name, (enum runs_offer_end)rng_below(&r, 3), 1);
            break;
        default:
            runs_case_step(f, (struct runs_event){ .type = RUNS_EV_PLACE,
                                                   .job = { .id = waiting, .attempt = 1 },
                                                   .request = { .memory_bytes = 300 } });
            break;
        }
        struct runs_peer p;
        for (size_t pos = 0; runs_core_get_next_peer(f->core, &pos, &p);) {
            assert_true(p.slots_free <= 4);
            assert_true(p.memory_free_bytes <= 4000);
        }
    }
}

TEST_WITH_FIXTURE(every_peer_keeps_its_images_and_facts)
{
    struct runs_case *f = *state;
    struct runs_peer p;
    char name[16];

    for (int i = 0; i < 40; i++) {
        (void)snprintf(name, sizeof(name), "m%02d", i);
        peer_full(f, name, 1, 0, "big", 5);
        assert_true(runs_core_get_peer_state(f->core, str_of(name), &p));
        assert_true(p.images_len != 0 && p.facts_len != 0);
    }
    assert_int_equal(runs_core_count_peers(f->core), 40);
}
