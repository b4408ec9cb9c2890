/* The owner of runs on this machine: who holds its room, and for how long. */
#include "agent/runs/core/core.h"

#include <errno.h>
#include <string.h>

#include "common/insist.h"
#include "tests/lib/cases.h"
#include "tests/lib/runs_case.h"

static int setup(void **state)
{
    *state = runs_case_new(2, 0);
    return 0;
}

static int teardown(void **state)
{
    runs_case_free(*state);
    return 0;
}

#define TEST_WITH_FIXTURE(name) TEST_BETWEEN(name, setup, teardown)

TEST_WITH_FIXTURE(room_is_held_until_the_end)
{
    struct runs_case *f = *state;
    struct ulid id = runs_case_submit(f, 400);

    assert_non_null(runs_case_effect(f, JOB_FX_PLACE));
    runs_case_place(f, id, 400, NULL);
    assert_true(f->fx.decided);
    assert_int_equal(f->fx.decision.chosen, 0);
    assert_non_null(runs_case_effect(f, JOB_FX_LAUNCH));
    assert_int_equal(capacity_slots_used(f->room), 1);
    assert_int_equal(capacity_memory_used(f->room), 400);
    runs_case_job(f, (struct job_event){ .type = JOB_EV_STARTED, .id = id, .attempt = 1 });
    assert_int_equal(capacity_slots_used(f->room), 1);
    runs_case_end(f, id, JOB_EV_ENDED, 0);
    assert_int_equal(capacity_slots_used(f->room), 0);
    assert_int_equal(capacity_memory_used(f->room), 0);
    /* A second word about the same end changes nothing. */
    runs_case_end(f, id, JOB_EV_ENDED, 0);
    assert_int_equal(capacity_slots_used(f->room), 0);
}

/* Room is held for what a job is known to need, not for what it asked for. */
TEST_WITH_FIXTURE(learned_need_is_what_is_reserved)
{
    struct runs_case *f = *state;
    const struct run asked = { .limits = { .memory_bytes = 900, .memory_reserve_bytes = 300 } };
    const struct run grown = { .limits = { .memory_bytes = 200, .memory_reserve_bytes = 300 } };
    const struct job job = { .name = "" };
    struct str texts[CAPACITY_TEXTS_MAX];
    struct route_request req;

    assert_int_equal(capacity_reserve_of(&grown.limits), 200);
    capacity_request_of(&asked, &job, texts, &req);
    assert_int_equal(req.memory_bytes, 300);
    assert_int_equal(req.memory_limit_bytes, 900);
    struct ulid ids[2];
    for (size_t i = 0; i < 2; i++) { /* 1,000 bytes in all: two of 900 would never fit */
        ids[i] = runs_case_submit(f, 900);
        runs_case_step(f, (struct runs_event){ .type = RUNS_EV_PLACE,
                                               .job = { .id = ids[i], .attempt = 1 },
                                               .request = req });
        assert_int_equal(f->fx.decision.chosen, 0);
    }
    assert_int_equal(capacity_memory_used(f->room), 600);
    for (size_t i = 0; i < 2; i++) {
        runs_case_end(f, ids[i], JOB_EV_ENDED, 0);
    }
    assert_int_equal(capacity_memory_used(f->room), 0);
    /* The limit itself has to be there. */
    req.memory_limit_bytes = 1001;
    struct route_verdict v;
    assert_false(runs_core_can_any_node_run(f->core, &req, &v));
    assert_int_equal(v.kind, ROUTE_TOO_MUCH_MEMORY);
}

TEST_WITH_FIXTURE(every_way_to_end_gives_room_back)
{
    static const enum job_event_type ends[] = { JOB_EV_NO_ROOM, JOB_EV_ENDED };
    struct runs_case *f = *state;

    for (size_t i = 0; i < ARRAY_LEN(ends); i++) {
        struct ulid id = runs_case_submit(f, 100);
        assert_non_null(runs_case_effect(f, JOB_FX_PLACE));
        runs_case_place(f, id, 100, NULL);
        assert_int_equal(capacity_slots_used(f->room), 1);
        runs_case_end(f, id, ends[i], 0);
        assert_int_equal(capacity_slots_used(f->room), 0);
        assert_int_equal(capacity_memory_used(f->room), 0);
        runs_case_job(f, (struct job_event){ .type = JOB_EV_CAPACITY });
        if (ends[i] == JOB_EV_NO_ROOM) {
            runs_case_job(f, (struct job_event){ .type = JOB_EV_CANCEL, .id = id, .token = 9 });
            runs_case_end(f, id, JOB_EV_NO_ROOM, 0);
        }
    }
}

TEST_WITH_FIXTURE(full_memory_waits_though_slots_are_free)
{
    struct runs_case *f = *state;
    struct ulid first = runs_case_submit(f, 700);

    runs_case_place(f, first, 700, NULL);
    struct ulid second = runs_case_submit(f, 700);
    runs_case_place(f, second, 700, NULL);
    assert_int_equal(f->fx.decision.chosen, -1);
    assert_true(f->fx.decision.possible);
    assert_null(runs_case_effect(f, JOB_FX_LAUNCH));
    assert_int_equal(capacity_slots_used(f->room), 1);
}

TEST_WITH_FIXTURE(what_can_never_fit_is_refused_with_a_reason)
{
    struct runs_case *f = *state;
    struct ulid id = runs_case_submit(f, 100);

    runs_case_place(f, id, 100, "cpu-cpuid.SHA");
    const struct job_effect *store = runs_case_effect(f, JOB_FX_STORE);
    assert_non_null(store);
    assert_int_equal(store->run->state, RUN_FAILED);
    assert_int_equal(store->run->reason, RUN_REASON_NO_MATCH);
    assert_non_null(strstr(store->run->detail, "cpu-cpuid.SHA"));

    struct ulid big = runs_case_submit(f, 5000);
    runs_case_place(f, big, 5000, NULL);
    assert_int_equal(runs_case_effect(f, JOB_FX_STORE)->run->reason, RUN_REASON_NO_MATCH);
    assert_int_equal(capacity_slots_used(f->room), 0);

    struct route_verdict v;
    const struct route_request req = { .memory_bytes = 5000 };
    assert_false(runs_core_can_any_node_run(f->core, &req, &v));
    assert_int_equal(v.kind, ROUTE_TOO_MUCH_MEMORY);
}

static enum capacity_answer ask(struct runs_case *f, uint8_t id, uint32_t attempt, uint64_t memory)
{
    const struct route_request req = { .memory_bytes = memory };

    return capacity_ask(f->room, (struct ulid){ .b = { 7, id } }, attempt, &req, f->now_ms);
}

TEST_WITH_FIXTURE(guests_take_room_until_they_are_over)
{
    struct runs_case *f = *state;
    const struct ulid first = { .b = { 7, 1 } };

    assert_int_equal(ask(f, 1, 1, 400), CAPACITY_TAKEN);
    assert_int_equal(capacity_memory_used(f->room), 400);
    assert_int_equal(ask(f, 1, 1, 400), CAPACITY_TAKEN); /* said twice is once */
    assert_int_equal(capacity_slots_used(f->room), 1);
    assert_int_equal(ask(f, 1, 2, 400),
                     CAPACITY_BUSY); /* the next attempt waits for the first's end */
    assert_int_equal(ask(f, 2, 1, 601), CAPACITY_BUSY);
    assert_int_equal(ask(f, 3, 1, 5000), CAPACITY_IMPOSSIBLE);
    assert_true(capacity_release(f->room, first, 1));
    assert_int_equal(capacity_slots_used(f->room), 0);
    assert_false(capacity_release(f->room, first, 1));
}

TEST_WITH_FIXTURE(what_was_alive_before_us_counts_beyond_what_there_is)
{
    struct runs_case *f = *state;

    for (uint8_t i = 1; i <= 3; i++) {
        const struct ulid id = { .b = { 8, i } };
        const struct route_request held = { .memory_bytes = 2000, .cores_milli = 1000 };
        assert_int_equal(capacity_hold_for(f->room, id, 9, &held), 0);
        assert_int_equal(capacity_hold_for(f->room, id, 9, &held), -EEXIST);
    }
    assert_int_equal(capacity_slots_used(f->room), 3);
    assert_int_equal(capacity_memory_used(f->room), 6000);
    assert_int_equal(ask(f, 1, 1, 1), CAPACITY_BUSY);
}

TEST_WITH_FIXTURE(own_runs_that_wait_go_before_guests)
{
    struct runs_case *f = *state;
    struct capacity_load load;

    capacity_set(f->room,
                 &(struct facts_size){ .slots = 1, .memory_bytes = 1000, .cpu_milli = 2000 }, NULL,
                 0);
    struct ulid first = runs_case_submit(f, 600);
    runs_case_place(f, first, 600, NULL);
    struct ulid second = runs_case_submit(f, 600);
    runs_case_place(f, second, 600, NULL); /* waits */
    runs_case_end(f, first, JOB_EV_ENDED, 0);
    capacity_learn(f->room, 2000000);
    assert_int_equal(ask(f, 1, 1, 10), CAPACITY_BUSY);
    capacity_load_of(f->room, f->now_ms, &load);
    assert_int_equal(load.slots_free, 0);
    assert_int_equal(load.wait_us, 4000000); /* two runs' time, one slot */
    /* A run that waits for another node keeps nobody out. */
    runs_case_place(f, second, 600, NULL);
    struct ulid third = runs_case_submit(f, 10);
    runs_case_end(f, second, JOB_EV_ENDED, 0);
    runs_case_step(f, (struct runs_event){ .type = RUNS_EV_PEER,
                                           .peer = { .name = "n2", .has = RUNS_PEER_HAS_LOAD } });
    runs_case_place(f, third, 10, "big");
    f->now_ms += 5000;
    assert_int_equal(ask(f, 1, 1, 10), CAPACITY_TAKEN);
    assert_true(capacity_release(f->room, (struct ulid){ .b = { 7, 1 } }, 1));
    runs_case_job(f, (struct job_event){ .type = JOB_EV_DRAIN, .drain_ms = UINT64_MAX });
    assert_int_equal(ask(f, 1, 1, 10), CAPACITY_DRAINING);
}

TEST_WITH_FIXTURE(cancelled_while_placing_holds_nothing)
{
    struct runs_case *f = *state;
    struct ulid id = runs_case_submit(f, 100);

    assert_non_null(runs_case_effect(f, JOB_FX_PLACE));
    runs_case_job(f, (struct job_event){ .type = JOB_EV_CANCEL, .id = id, .token = 5 });
    runs_case_place(f, id, 100, NULL);
    assert_null(runs_case_effect(f, JOB_FX_LAUNCH));
    assert_int_equal(capacity_slots_used(f->room), 0);
}
