/* What the records of a pipeline say: a diamond whose root is `a`, with the branches b and c. */
#include <string.h>

#include "agent/triggers/pipelines/pipeline.h"
#include "tests/lib/cases.h"

enum { OWNER = 7, OTHER = 8 };
#define AUTO_VIEW __attribute__((cleanup(pipeline_free_steps)))

static const struct ulid root_id = { { 1, 2, 3, 4, 5, 6, 0, 0, 0, OWNER } };
static const struct trigger_after join = { .jobs = { "b", "c" },
                                           .jobs_len = 2,
                                           .on = TRIGGER_AFTER_SUCCEEDED };

static struct run make_run(const char *job, int number, enum run_state state)
{
    const struct run_cause cause = { .step = { .root = root_id, .origin = "a" }, .run = root_id };
    struct run run;

    run_init(&run, ulid_plus(root_id, number), 1000);
    run_set_text(run.job, sizeof run.job, str_of(job));
    run.state = (uint8_t)state;
    run.owner = OWNER;
    run.ends_stand = true;
    if (number != 0) {
        run_cause_text(&cause, run.cause);
    }
    return run;
}

static void add_run(struct pipeline_view *v, const struct run *run, uint32_t from)
{
    pipeline_add_run_record(v, run, from);
    pipeline_compute_state(v);
}

static void add_step(struct pipeline_view *v, const char *job, int number, enum run_state state,
                     uint32_t from)
{
    const struct run run = make_run(job, number, state);

    add_run(v, &run, from);
}

/* The root has started both branches, and b has succeeded. */
static struct pipeline_view make_view(enum run_state end)
{
    struct pipeline_view v = { .id = root_id };
    struct run root = make_run("a", 0, RUN_SUCCEEDED);
    struct run_outbox_entry e = { .role = RUN_ROLE_PIPELINE,
                                  .end = (uint8_t)end,
                                  .state = end == RUN_RUNNING ? RUN_OUTBOX_WAITING
                                                              : RUN_OUTBOX_DELIVERED };

    assert_true(run_outbox_add(&root.outbox, &e));
    for (size_t k = 0; k < join.jobs_len; k++) {
        e = run_outbox_entry_of(&root, RUN_OUTBOX_FOLLOWER,
                                run_outbox_follower(str_of(join.jobs[k]), 0));
        e.state = RUN_OUTBOX_DELIVERED;
        e.outcome = PIPELINE_STARTED;
        assert_true(run_outbox_add(&root.outbox, &e));
    }
    add_step(&v, "b", 1, RUN_SUCCEEDED, OWNER);
    add_run(&v, &root, OWNER);
    return v;
}

TEST(a_missing_record_is_awaited_and_then_fails_the_pipeline)
{
    AUTO_VIEW struct pipeline_view v = make_view(RUN_RUNNING);

    assert_int_equal(pipeline_compute_join_state(&v, &join), PIPELINE_JOIN_UNKNOWN);
    v.is_exhaustive = true;
    assert_int_equal(pipeline_compute_join_state(&v, &join), PIPELINE_JOIN_LOST);
    assert_int_equal(v.outcome, RUN_FAILED);
}

TEST(only_its_owner_can_say_that_a_branch_is_unfinished)
{
    AUTO_VIEW struct pipeline_view v = make_view(RUN_RUNNING);

    add_step(&v, "c", 2, RUN_RUNNING, OTHER);
    assert_int_equal(pipeline_compute_join_state(&v, &join), PIPELINE_JOIN_UNKNOWN);
    add_step(&v, "c", 2, RUN_QUEUED, OWNER);
    assert_int_equal(pipeline_compute_join_state(&v, &join), PIPELINE_JOIN_EARLY);
    add_step(&v, "c", 2, RUN_SUCCEEDED, OWNER);
    add_step(&v, "c", 2, RUN_RUNNING, OTHER);
    assert_int_equal(pipeline_compute_join_state(&v, &join), PIPELINE_JOIN_READY);
}

TEST(an_end_outlasts_deleted_records_and_stale_replicas)
{
    AUTO_VIEW struct pipeline_view v = make_view(RUN_SUCCEEDED);

    assert_int_equal(v.state, RUN_SUCCEEDED);
    add_step(&v, "c", 2, RUN_RUNNING, OTHER);
    assert_int_equal(v.state, RUN_SUCCEEDED);
}

TEST(a_newer_step_stands_for_a_failed_step_and_outdates_the_end)
{
    AUTO_VIEW struct pipeline_view v = make_view(RUN_FAILED);

    add_step(&v, "c", 2, RUN_FAILED, OWNER);
    assert_int_equal(v.state, RUN_FAILED);
    add_step(&v, "c", 3, RUN_SUCCEEDED, OWNER);
    assert_int_equal(v.state, RUN_RUNNING);
    assert_int_equal(v.outcome, RUN_SUCCEEDED);
}

TEST(a_repetition_stands_for_its_step_although_its_clock_was_behind)
{
    AUTO_VIEW struct pipeline_view v = make_view(RUN_FAILED);

    add_step(&v, "c", 9, RUN_FAILED, OWNER);
    for (int number = 8; number >= 7; number--) {
        const struct run_cause cause = { .step = { .root = root_id, .origin = "a" },
                                         .run = ulid_plus(root_id, number + 1) };
        struct run again = make_run("c", number, number == 8 ? RUN_FAILED : RUN_SUCCEEDED);
        run_cause_text(&cause, again.cause);
        add_run(&v, &again, OWNER);
        assert_true(ulid_eq(pipeline_find_newest_step(&v, "c")->run.id, again.id));
    }
    assert_int_equal(v.retries, 2);
    assert_int_equal(v.outcome, RUN_SUCCEEDED);
}

/* The joins d and e have run, a user has repeated b, and they have run again. Each step is from
 * another node, and `order` numbers the orders of their ids. */
static struct pipeline_view make_view_of_repeated_joins(unsigned order, struct ulid ids[7])
{
    static const struct {
        const char *job;
        int parent; /* -1: the root */
    } steps[7] = { { "b", -1 }, { "c", -1 }, { "d", 0 }, { "e", 2 },
                   { "b", 0 },  { "d", 4 },  { "e", 5 } };
    struct pipeline_view v = { .id = root_id };
    uint8_t times[] = { 10, 11, 12, 13, 14, 15, 16 };
    const struct run root = make_run("a", 0, RUN_SUCCEEDED);

    pipeline_add_run_record(&v, &root, OWNER);
    for (unsigned i = 0, left = 7; i < 7; i++, order /= left, left--) {
        struct run run = make_run(steps[i].job, 1, i == 6 ? RUN_FAILED : RUN_SUCCEEDED);
        struct run_cause cause = { .step = { .root = root_id, .origin = "a" },
                                   .run = steps[i].parent < 0 ? root_id : ids[steps[i].parent] };
        run.id.b[5] = times[order % left];
        times[order % left] = times[left - 1];
        run.id.b[6] = (uint8_t)i;
        run.trigger = i == 4 ? RUN_TRIGGER_API : RUN_TRIGGER_AFTER;
        ids[i] = run.id;
        if (steps[i].job[0] >= 'd') {
            cause.step.inputs = (struct run_inputs){ { ids[1], cause.run }, 2, 0 };
        }
        run_cause_text(&cause, run.cause);
        pipeline_add_run_record(&v, &run, OWNER);
    }
    pipeline_compute_state(&v);
    return v;
}

TEST(the_newest_steps_are_the_same_whatever_the_clocks_that_made_their_ids)
{
    struct ulid ids[7];

    for (unsigned order = 0; order < 7 * 6 * 5 * 4 * 3 * 2; order++) {
        AUTO_VIEW struct pipeline_view v = make_view_of_repeated_joins(order, ids);
        for (size_t i = 0; i < ARRAY_LEN(ids); i++) {
            assert_int_equal(pipeline_find_step_by_run_id(&v, ids[i])->is_replaced,
                             i < 4 && i != 1);
        }
        assert_int_equal(v.retries, 3);
        assert_int_equal(v.outcome, RUN_FAILED);
    }
}

/* The pipeline was cancelled with two runs, and is reopened. */
TEST(a_step_that_was_added_ends_the_cancel_although_its_clock_was_behind)
{
    AUTO_VIEW struct pipeline_view v = make_view(RUN_RUNNING);
    struct run root = *v.root;

    root.outbox.entries[0].end = RUN_CANCELLED;
    root.outbox.entries[0].at_us = root.created_us + 50000000;
    root.outbox.entries[0].steps = 2;
    add_run(&v, &root, OWNER);
    add_step(&v, "c", 2, RUN_FAILED, OWNER);
    assert_int_equal(v.outcome, RUN_FAILED);
}

TEST(a_step_after_another_run_hides_no_failure)
{
    AUTO_VIEW struct pipeline_view v = make_view(RUN_RUNNING);
    const struct run_cause cause = { .step = { .root = root_id, .origin = "a" },
                                     .run = ulid_plus(root_id, 1) };
    struct run second = make_run("c", 3, RUN_SUCCEEDED);

    add_step(&v, "c", 2, RUN_FAILED, OWNER);
    run_cause_text(&cause, second.cause);
    add_run(&v, &second, OWNER);
    assert_int_equal(v.outcome, RUN_FAILED);
}

/* The join d names c as its parent, and b is then repeated. Release 0.5.0 recorded no inputs. */
TEST(a_join_is_outdated_by_any_of_its_inputs_with_or_without_their_list)
{
    for (uint32_t inputs = 0; inputs <= 2; inputs += 2) {
        AUTO_VIEW struct pipeline_view v = make_view(RUN_RUNNING);
        struct run b = make_run("b", 1, RUN_SUCCEEDED);
        struct run d = make_run("d", 3, RUN_FAILED);
        struct run_outbox_entry e =
            run_outbox_entry_of(&b, RUN_OUTBOX_FOLLOWER, run_outbox_follower(STR("d"), 0));
        const struct run_cause cause = {
            .step = { .root = root_id,
                      .origin = "a",
                      .inputs = { .runs = { b.id, ulid_plus(root_id, 2) }, .len = inputs } },
            .run = ulid_plus(root_id, 2)
        };

        e.role = RUN_ROLE_JOIN;
        e.state = RUN_OUTBOX_DELIVERED;
        assert_true(run_outbox_add(&b.outbox, &e));
        run_cause_text(&cause, d.cause);
        add_run(&v, &b, OWNER);
        add_step(&v, "c", 2, RUN_SUCCEEDED, OWNER);
        add_run(&v, &d, OWNER);
        assert_int_equal(v.outcome, RUN_FAILED);
        add_step(&v, "b", 4, RUN_SUCCEEDED, OWNER);
        assert_null(pipeline_find_newest_step(&v, "d"));
        assert_int_equal(v.outcome, RUN_SUCCEEDED);
    }
}

TEST(too_many_steps_fail_the_pipeline)
{
    AUTO_VIEW struct pipeline_view v = make_view(RUN_RUNNING);

    for (int i = 2; i < PIPELINE_STEPS_MAX; i++) {
        const struct run run = make_run("c", i, RUN_SUCCEEDED);
        pipeline_add_run_record(&v, &run, OWNER);
    }
    pipeline_compute_state(&v);
    assert_int_equal(v.outcome, RUN_SUCCEEDED);
    add_step(&v, "c", PIPELINE_STEPS_MAX, RUN_SUCCEEDED, OWNER);
    assert_int_equal(v.outcome, RUN_FAILED);
    assert_non_null(strstr(pipeline_explain_missing_records(&v), "1,000"));
}

TEST(a_full_outbox_keeps_the_entry_of_its_pipeline)
{
    AUTO_VIEW struct pipeline_view v = make_view(RUN_FAILED);
    struct run root = *v.root;

    for (uint32_t i = 0; i < 2 * RUN_OUTBOX_MAX; i++) {
        const struct run_outbox_entry e = run_outbox_entry_of(&root, RUN_OUTBOX_CALLBACK, i);
        assert_true(run_outbox_add(&root.outbox, &e));
    }
    assert_non_null(run_find_pipeline_entry(&root));
}
