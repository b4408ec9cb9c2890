/* The queue together with the lease core: which runs of jobs with limits start, and what the others
 * say that they wait for. */
#include <stdio.h>
#include <string.h>

#include "tests/lib/recounts.h"
#include "tests/lib/scenario.h"
#include "tests/unit/paper_permits.h"

enum { RUNS_MAX = 1024, JOBS = 2 };

static const int64_t T0 = 1700000000000000;

static struct {
    struct job_core *queue;
    struct lease *lease;
    struct lease_job jobs[JOBS]; /* "a" and "b" */
    bool is_full[JOBS];          /* no node has room for that job */
    uint64_t now_ms;
    uint32_t submitted;
    uint32_t order[RUNS_MAX]; /* the numbers of the runs, as they started */
    size_t started;
    size_t asks;
    struct job_event todo[4 * RUNS_MAX];
    size_t todo_first, todo_len;
} w;

static struct ulid id_of(uint32_t number)
{
    return ulid_plus((struct ulid){ { 0 } }, number);
}

static unsigned limits_of(const struct lease_job *job)
{
    const struct lease_limit *key = &job->limits[LEASE_PER_KEY];
    const struct lease_limit *whole = &job->limits[LEASE_PER_JOB];

    return ((key->concurrency | key->starts) != 0 ? JOB_LIMITED | JOB_LIMITED_BY_KEY : 0U) |
           ((whole->concurrency | whole->starts) != 0 ? JOB_LIMITED : 0U) |
           (job->quota_prefix[0] != '\0' ? JOB_LIMITED | JOB_LIMITED_BY_QUOTA : 0U);
}

static void answer(const struct job_effect *fx, enum job_event_type type)
{
    w.todo[(w.todo_first + w.todo_len++) % ARRAY_LEN(w.todo)] = (struct job_event){
        .type = type, .id = fx->id, .attempt = fx->attempt, .seq = fx->seq, .node = "n"
    };
}

static void step(struct job_event ev)
{
    static struct job_effects all;

    ev.now_ms = w.now_ms;
    ev.now_us = T0 + (int64_t)w.now_ms * 1000;
    job_step(w.queue, &ev, &all);
    assert_no_miscount(job_core_recount(w.queue));
    for (const struct job_effect *fx = all.v; fx < all.v + all.n; fx++) {
        const size_t job = fx->run != NULL && fx->run->job[0] == 'b';
        if (fx->type == JOB_FX_PERMIT) {
            w.asks += fx->permit == JOB_PERMIT_ASK;
            permits_take(w.lease, fx, &w.jobs[job]);
        } else if (fx->type == JOB_FX_STORE && fx->seq != 0) {
            answer(fx, JOB_EV_STORED);
        } else if (fx->type == JOB_FX_PLACE) {
            answer(fx, w.is_full[job] ? JOB_EV_NO_ROOM : JOB_EV_PLACED);
        } else if (fx->type == JOB_FX_LAUNCH) {
            w.order[w.started++] = (uint32_t)ulid_behind(id_of(0), fx->id);
            answer(fx, JOB_EV_STARTED);
        }
    }
}

/* The event, and all that follows from it. */
static void feed(struct job_event ev)
{
    for (bool more = true; more;) {
        step(ev);
        if (job_deadline_ms(w.queue) <= w.now_ms) {
            ev = (struct job_event){ .type = JOB_EV_TICK };
        } else if (w.todo_len != 0) {
            ev = w.todo[w.todo_first++ % ARRAY_LEN(w.todo)];
            w.todo_len--;
        } else {
            more = permits_next(w.lease, w.now_ms, &ev);
        }
    }
}

static void pass(uint64_t ms)
{
    for (const uint64_t to_ms = w.now_ms + ms; w.now_ms < to_ms;) {
        w.now_ms += 10;
        feed((struct job_event){ .type = JOB_EV_TICK });
    }
}

static void begin(void)
{
    const struct job_core_config cfg = { .max_queued = 4096, .seed = 5, .k0 = 1, .k1 = 2 };

    memset(&w, 0, sizeof w);
    w.now_ms = 500000;
    w.jobs[0] = (struct lease_job){ .name = "a" };
    w.jobs[1] = (struct lease_job){ .name = "b" };
    w.lease = permits_new(w.now_ms);
    w.queue = job_core_new(&cfg);
    feed((struct job_event){ .type = JOB_EV_RECOVERED });
}

static void end(void)
{
    job_core_free(w.queue);
    lease_free(w.lease);
}

static uint32_t submit(size_t job, const char *key, uint32_t priority)
{
    struct run r;

    w.submitted++;
    run_init(&r, id_of(w.submitted), T0 + w.submitted);
    run_set_text(r.job, sizeof r.job, str_of(w.jobs[job].name));
    run_set_text(r.profile, sizeof r.profile, str_of(key));
    r.policy.priority = priority;
    feed((struct job_event){ .type = JOB_EV_SUBMIT, .run = &r, .limits = limits_of(&w.jobs[job]) });
    return w.submitted;
}

static void finish(uint32_t number)
{
    static const struct job_result ok = { .reason = RUN_REASON_EXIT };

    feed((struct job_event){
        .type = JOB_EV_ENDED, .id = id_of(number), .attempt = 1, .result = &ok });
}

static void limits_changed(size_t job)
{
    const struct lease_job *spec = &w.jobs[job];
    const void *pos = NULL;
    struct run r;

    lease_update_job_limits(w.lease, spec, true);
    while (job_core_each_active(w.queue, spec->name, &pos, &r)) {
        const struct lease_use use = { { r.id, r.attempt }, spec, r.profile, { .runs = 1 }, "" };
        lease_hold_permit_for_active_attempt(w.lease, &use);
    }
    feed((struct job_event){ .type = JOB_EV_LIMITS, .job = spec->name, .limits = limits_of(spec) });
}

#define assert_waits(number, why) assert_int_equal(job_core_waits_for(w.queue, id_of(number)), why)

TEST(priority_then_age_also_beyond_the_window)
{
    begin();
    w.jobs[0].limits[LEASE_PER_JOB].concurrency = 1;
    for (int i = 0; i < 200; i++) {
        (void)submit(0, "", 0);
    }
    assert_in_range(w.asks, 2, 70);
    assert_waits(2, RUN_WAITS_CONCURRENCY);
    assert_waits(200, RUN_WAITS_CONCURRENCY);
    const uint32_t urgent = submit(0, "", 9);
    for (uint32_t i = 0; i <= 200; i++) {
        assert_int_equal(w.started, i + 1);
        assert_int_equal(w.order[i], i == 0 ? 1 : i == 1 ? urgent : i);
        finish(w.order[i]);
    }
    end();
}

TEST(a_limit_that_comes_or_changes_counts_what_runs)
{
    begin();
    (void)submit(0, "", 0);
    w.is_full[0] = true;
    for (int i = 0; i < 5; i++) {
        assert_waits(submit(0, "", 0), RUN_WAITS_ROOM);
    }
    w.jobs[0].limits[LEASE_PER_JOB].concurrency = 4;
    limits_changed(0);
    w.jobs[0].limits[LEASE_PER_JOB].concurrency = 2; /* three permits are unused by now */
    limits_changed(0);
    w.is_full[0] = false;
    pass(2000);
    assert_int_equal(w.started, 2);
    w.jobs[0].limits[LEASE_PER_JOB].concurrency = 0;
    limits_changed(0);
    assert_int_equal(w.started, 6);
    end();
}

SCENARIO(busy_keys_hold_up_no_other)
{
    char key[16];

    begin();
    w.jobs[0].limits[LEASE_PER_KEY].concurrency = 1;
    for (int i = 0; i < 800; i++) {
        (void)snprintf(key, sizeof key, "k%d", i % 100);
        (void)submit(0, key, 0);
    }
    assert_int_equal(w.started, 100);
    assert_waits(101, RUN_WAITS_KEY_CONCURRENCY);
    assert_waits(800, RUN_WAITS_KEY_CONCURRENCY);
    (void)submit(0, "new", 0);
    (void)submit(0, "", 0);
    (void)submit(0, "", 0);
    assert_int_equal(w.started, 103);
    for (uint32_t number = 101; number <= 401; number += 100) { /* all that have asked for k0 */
        feed((struct job_event){ .type = JOB_EV_CANCEL, .id = id_of(number) });
    }
    for (uint32_t number = 1; number < 701; number = w.order[w.started - 1]) {
        finish(number);
        assert_int_equal(w.order[w.started - 1], number == 1 ? 501 : number + 100);
    }
    assert_int_equal(w.started, 106);
    end();
}

TEST(a_rate_counts_starts_and_not_runs_without_room)
{
    begin();
    w.jobs[0].limits[LEASE_PER_JOB] = (struct lease_limit){ .starts = 2, .period_ms = 5000 };
    w.is_full[0] = true;
    for (int i = 0; i < 5; i++) {
        (void)submit(0, "", 0);
    }
    pass(8000);
    assert_waits(1, RUN_WAITS_ROOM);
    assert_waits(3, RUN_WAITS_RATE);
    w.is_full[0] = false;
    feed((struct job_event){ .type = JOB_EV_CAPACITY });
    finish(1);
    pass(5000);
    assert_int_equal(w.started, 2);
    pass(20);
    assert_int_equal(w.started, 4);
    end();
}

static void share_a_quota(void)
{
    for (size_t job = 0; job < JOBS; job++) {
        (void)str_copy(w.jobs[job].quota_prefix, LEASE_NAME_CAP, STR("team"));
        w.jobs[job].quota = (struct lease_amount){ 2, UINT64_MAX, UINT64_MAX };
    }
    w.is_full[0] = true;
    for (int i = 0; i < 3; i++) {
        (void)submit(0, "", 0);
    }
}

SCENARIO(a_job_without_room_lets_others_have_the_quota)
{
    begin();
    share_a_quota();
    const uint32_t other = submit(1, "", 0);
    assert_waits(other, RUN_WAITS_QUOTA);
    pass(3100);
    assert_int_equal(w.started, 1);
    assert_int_equal(w.order[0], other);
    w.is_full[0] = false;
    pass(1100);
    assert_int_equal(w.started, 2);
    assert_int_equal(w.order[1], 1);
    end();
}

TEST(a_paused_job_gives_its_permits_back)
{
    begin();
    share_a_quota();
    const uint32_t other = submit(1, "", 0);
    feed((struct job_event){ .type = JOB_EV_PAUSE, .job = "a", .paused = true });
    assert_waits(1, RUN_WAITS_PAUSE);
    assert_int_equal(w.started, 1);
    w.is_full[0] = false;
    finish(other);
    pass(1100);
    assert_int_equal(w.started, 1);
    feed((struct job_event){ .type = JOB_EV_PAUSE, .job = "a" });
    assert_int_equal(w.started, 3);
    assert_waits(3, RUN_WAITS_QUOTA);
    end();
}
