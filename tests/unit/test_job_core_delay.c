/* A retry that waits for its time, how many there may be, the time that a run may wait in the
 * queue; and a drain that waits for an end. */

#include "agent/jobs/jobs_core.h"
#include "common/str.h"
#include "tests/lib/cases.h"

static const int64_t T0 = 1700000000000000;

struct bench {
    struct job_core *c;
    struct job_effects fx;
    uint64_t now_ms;
};

static void step(struct bench *b, struct job_event ev)
{
    ev.now_ms = b->now_ms;
    ev.now_us = T0 + (int64_t)b->now_ms * 1000;
    job_step(b->c, &ev, &b->fx);
}

static const struct job_effect *effect(const struct bench *b, enum job_effect_type type)
{
    for (size_t i = 0; i < b->fx.n; i++) {
        if (b->fx.v[i].type == type) {
            return &b->fx.v[i];
        }
    }
    return NULL;
}

/* Queued again a minute ago, for a retry in ten minutes; it may wait for two. */
static struct run delayed(const struct bench *b)
{
    struct ulid id = { { 1 } };
    struct run r;

    run_init(&r, id, T0 + (int64_t)(b->now_ms - 60 * 1000) * 1000);
    r.attempt = 2;
    r.retry_at_us = T0 + (int64_t)(b->now_ms + 600 * 1000) * 1000;
    r.policy.queue_timeout_ms = 120 * 1000;
    return r;
}

static void waits_for_its_time_then_for_room(struct bench *b)
{
    b->now_ms += 599 * 1000;
    step(b, (struct job_event){ .type = JOB_EV_TICK });
    assert_int_equal(b->fx.n, 0);
    b->now_ms += 1000;
    step(b, (struct job_event){ .type = JOB_EV_TICK });
    assert_non_null(effect(b, JOB_FX_PLACE));
    step(b, (struct job_event){ .type = JOB_EV_NO_ROOM, .id = { { 1 } }, .attempt = 2 });
    b->now_ms += 119 * 1000;
    step(b, (struct job_event){ .type = JOB_EV_TICK });
    assert_non_null(effect(b, JOB_FX_PLACE));
    step(b, (struct job_event){ .type = JOB_EV_NO_ROOM, .id = { { 1 } }, .attempt = 2 });
    b->now_ms += 1000;
    step(b, (struct job_event){ .type = JOB_EV_TICK });
    assert_non_null(effect(b, JOB_FX_STORE));
    assert_int_equal(effect(b, JOB_FX_STORE)->run->reason, RUN_REASON_DEADLINE);
}

static struct bench bench_new(void)
{
    const struct job_core_config cfg = { .max_queued = 10, .seed = 5, .k0 = 1, .k1 = 2 };
    struct bench b = { .now_ms = 1000 * 1000 };

    b.c = job_core_new(&cfg);
    return b;
}

TEST(a_restart_does_not_count_the_delay_as_waiting)
{
    struct bench b = bench_new();
    struct run r = delayed(&b);

    step(&b, (struct job_event){ .type = JOB_EV_RECOVER, .run = &r });
    step(&b, (struct job_event){ .type = JOB_EV_RECOVERED });
    waits_for_its_time_then_for_room(&b);
    job_core_free(b.c);
}

TEST(nor_does_a_new_owner)
{
    struct bench b = bench_new();
    struct run r = delayed(&b);

    r.attempt = 1; /* it is the next one from here on */
    step(&b, (struct job_event){ .type = JOB_EV_RECOVERED });
    step(&b, (struct job_event){ .type = JOB_EV_TAKE, .id = r.id, .attempt = 1, .run = &r });
    waits_for_its_time_then_for_room(&b);
    job_core_free(b.c);
}

/* Put off for two days; the clock of the machine is set a day forward meanwhile. */
TEST(who_is_put_off_goes_by_the_clock_on_the_wall)
{
    static const int64_t day_us = INT64_C(86400) * 1000000;
    struct bench b = bench_new();
    struct run r;

    run_init(&r, (struct ulid){ { 1 } }, T0);
    r.retry_at_us = r.scheduled_us = T0 + (int64_t)b.now_ms * 1000 + 2 * day_us;
    r.policy.queue_timeout_ms = 5000;
    step(&b, (struct job_event){ .type = JOB_EV_RECOVERED });
    step(&b, (struct job_event){ .type = JOB_EV_SUBMIT, .id = r.id, .run = &r });
    step(&b, (struct job_event){
                 .type = JOB_EV_STORED, .id = r.id, .seq = effect(&b, JOB_FX_STORE)->seq });
    assert_null(effect(&b, JOB_FX_PLACE));
    b.now_ms += 86400 * 1000 - 1000; /* an earlier release let it go after this day */
    step(&b, (struct job_event){ .type = JOB_EV_TICK });
    assert_int_equal(b.fx.n, 0);
    struct job_event ev = { .type = JOB_EV_TICK,
                            .now_ms = b.now_ms + 60 * 1000,
                            .now_us = r.scheduled_us - 1000 };
    job_step(b.c, &ev, &b.fx);
    assert_int_equal(b.fx.n, 0);
    ev.now_ms += 1;
    ev.now_us += 1000;
    job_step(b.c, &ev, &b.fx);
    assert_non_null(effect(&b, JOB_FX_PLACE));
    job_core_free(b.c);
}

/* A run whose every attempt fails at once; how often it was tried again. */
static unsigned retries(struct bench *b, uint8_t id)
{
    const struct job_result broken = { .reason = RUN_REASON_SANDBOX,
                                       .exit_code = -1,
                                       .detail = "" };
    unsigned attempts = 0;
    struct run r;

    run_init(&r, (struct ulid){ { id } }, T0);
    run_set_text(r.job, sizeof r.job, STR("report"));
    r.policy.retries_max = 4;
    r.policy.retry_budget_milli = 1;
    step(b, (struct job_event){ .type = JOB_EV_SUBMIT, .id = r.id, .run = &r });
    uint64_t seq = effect(b, JOB_FX_STORE)->seq;
    step(b, (struct job_event){ .type = JOB_EV_STORED, .id = r.id, .seq = seq });
    while (effect(b, JOB_FX_PLACE) != NULL) {
        attempts++;
        step(b, (struct job_event){
                    .type = JOB_EV_REFUSED, .id = r.id, .attempt = attempts, .result = &broken });
    }
    seq = effect(b, JOB_FX_STORE)->seq;
    step(b, (struct job_event){ .type = JOB_EV_STORED, .id = r.id, .seq = seq });
    assert_non_null(effect(b, JOB_FX_ENDED));
    return attempts - 1;
}

TEST(the_budget_outlives_the_last_run)
{
    struct bench b = bench_new();
    unsigned sum = 0;

    step(&b, (struct job_event){ .type = JOB_EV_RECOVERED });
    for (uint8_t id = 1; id <= 5; id++) {
        sum += retries(&b, id);
    }
    assert_int_equal(sum, 10);
    b.now_ms += 120 * 1000;
    assert_int_equal(retries(&b, 6), 4);
    job_core_free(b.c);
}

/* A run that is killed for memory, of which this node has more to give: how many attempts it has.
 */
static uint32_t attempts_of_one_that_grows(uint32_t retries_asked_max)
{
    const struct job_result killed = {
        .reason = RUN_REASON_OOM, .exit_code = 137, .grow_bytes = 512 << 20, .detail = ""
    };
    struct bench b = bench_new();
    struct run r;

    run_init(&r, (struct ulid){ { 1 } }, T0);
    r.policy.retries_asked_max = retries_asked_max;
    step(&b, (struct job_event){ .type = JOB_EV_RECOVERED });
    step(&b, (struct job_event){ .type = JOB_EV_SUBMIT, .id = r.id, .run = &r });
    uint64_t seq = effect(&b, JOB_FX_STORE)->seq;
    step(&b, (struct job_event){ .type = JOB_EV_STORED, .id = r.id, .seq = seq });
    assert_non_null(effect(&b, JOB_FX_PLACE));
    step(&b,
         (struct job_event){ .type = JOB_EV_REFUSED, .id = r.id, .attempt = 1, .result = &killed });
    uint32_t attempts = effect(&b, JOB_FX_STORE)->run->attempt;
    job_core_free(b.c);
    return attempts;
}

TEST(no_retries_means_once)
{
    assert_int_equal(attempts_of_one_that_grows(3), 2); /* the document does not speak of it */
    assert_int_equal(attempts_of_one_that_grows(0), 1);
}

/* Who stops tells nobody of an end that is not durable: others would begin the run again. */
TEST(a_drain_waits_for_ends)
{
    struct bench b = bench_new();
    struct run r = delayed(&b);

    step(&b, (struct job_event){ .type = JOB_EV_RECOVER, .run = &r });
    step(&b, (struct job_event){ .type = JOB_EV_RECOVERED });
    step(&b, (struct job_event){ .type = JOB_EV_CANCEL, .id = r.id, .token = 1 });
    uint64_t seq = effect(&b, JOB_FX_STORE)->seq;
    step(&b, (struct job_event){ .type = JOB_EV_DRAIN, .drain_ms = 3000 });
    assert_null(effect(&b, JOB_FX_DRAINED));
    step(&b, (struct job_event){ .type = JOB_EV_STORED, .id = r.id, .seq = seq });
    assert_non_null(effect(&b, JOB_FX_ENDED));
    assert_non_null(effect(&b, JOB_FX_DRAINED));
    job_core_free(b.c);
}
