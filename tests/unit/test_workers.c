/* The rules of workers, played on a virtual clock: programs that take a time to start and a time
 * for each payload, and runs that come as a test says or as a seed does. */
#include <string.h>

#include "agent/executor/workers/workers.h"
#include "common/rng.h"
#include "tests/lib/cases.h"
#include "tests/lib/seed.h"

#define MS(n) ((uint64_t)(n)*1000)
#define S(n) (MS(n) * 1000)
enum { JOBS = 4, PROGRAMS = 64, RUNS = 64, SEATS = 4, MIB = 1 << 20 };

struct job {
    struct worker_pool pool;
    uint64_t init_us, run_us;
    bool broken; /* its program ends instead of asking for a payload */
    unsigned starts, done, failed;
};

struct program {
    struct worker w;
    struct job *job;         /* NULL: the place is free */
    uint64_t ready_us;       /* 0: it is */
    uint64_t gone_us;        /* 0: nobody has stopped it */
    uint64_t done_us[SEATS]; /* 0: no payload */
};

struct run {
    struct worker_wait wait;
    uint64_t came_us;
};

static struct world {
    struct workers all;
    struct job jobs[JOBS];
    struct program programs[PROGRAMS];
    struct run runs[RUNS];
    uint64_t now, longest_wait_us;
    unsigned ends[WORKER_LOST + 1];
} x;

static int world_begin(void **state)
{
    memset(&x, 0, sizeof x);
    workers_init(&x.all);
    x.all.max = PROGRAMS;
    x.all.idle_max = PROGRAMS / 2;
    x.all.capacity.memory_bytes = UINT64_C(100000) * MIB;
    x.now = S(1000);
    return 0;
}

#define WORLD(name) TEST_BETWEEN(name, world_begin, NULL)

static struct job *job_new(size_t i, uint64_t init_us, uint64_t run_us)
{
    struct job *j = &x.jobs[i];

    worker_pool_init(&j->pool, &x.all);
    j->pool.idle_timeout_us = S(300);
    j->pool.init_timeout_us = S(60);
    j->pool.size.memory_bytes = 100 * MIB;
    j->init_us = init_us;
    j->run_us = run_us;
    return j;
}

static void program_start(struct job *j)
{
    struct program *p = x.programs;

    assert_true(x.all.len < x.all.max);
    while (p->job != NULL) {
        p++;
    }
    *p = (struct program){ .job = j, .ready_us = x.now + j->init_us };
    worker_add(&p->w, &j->pool, x.now);
    j->starts++;
}

static void program_take(struct program *p, const struct run *r)
{
    const struct worker_pool *pool = &p->job->pool;
    uint64_t *seat = p->done_us;

    assert_int_equal(p->w.state, WORKER_READY);
    assert_in_range(p->w.busy, 1, pool->concurrency);
    assert_true(pool->max_runs == 0 || p->w.runs <= pool->max_runs);
    while (*seat != 0) {
        seat++;
    }
    *seat = x.now + p->job->run_us;
    if (x.now - r->came_us > x.longest_wait_us) {
        x.longest_wait_us = x.now - r->came_us;
    }
}

static void settle(void)
{
    struct worker_effect fx;

    for (unsigned steps = 0; workers_next(&x.all, x.now, &fx); steps++) {
        struct job *j = CONTAINER_OF(fx.pool, struct job, pool);
        assert_true(steps < 1000);
        if (fx.type == WORKER_FX_START) {
            program_start(j);
        } else if (fx.type == WORKER_FX_HAND) {
            program_take(CONTAINER_OF(fx.worker, struct program, w),
                         CONTAINER_OF(fx.wait, struct run, wait));
        } else if (fx.type == WORKER_FX_END) {
            assert_int_equal(fx.worker->busy, 0); /* no run is lost to the rules */
            CONTAINER_OF(fx.worker, struct program, w)->gone_us = x.now + MS(5);
        } else {
            j->failed++;
        }
    }
    assert_true(workers_deadline_us(&x.all, x.now) > x.now); /* or the agent would spin */
}

static void program_gone(struct program *p)
{
    struct job *j = p->job;

    worker_remove(&p->w, x.now);
    x.ends[p->w.reason]++;
    p->job = NULL;
    while (p->w.reason == WORKER_FAILED && !worker_pool_serves(&j->pool) && j->pool.waiting != 0) {
        worker_wait_end(LIST_ITEM(j->pool.waits.next, struct worker_wait, link));
        j->failed++;
    }
}

static bool is_due(uint64_t *at_us)
{
    const bool due = *at_us != 0 && *at_us <= x.now;

    *at_us = due ? 0 : *at_us;
    return due;
}

static void program_step(struct program *p)
{
    const uint32_t seats = p->job->pool.concurrency;
    const bool ready = is_due(&p->ready_us);

    if (is_due(&p->gone_us) || (ready && p->job->broken)) {
        program_gone(p);
        return;
    }
    if (ready) {
        worker_open(&p->w, seats, p->job->init_us, x.now);
    }
    for (size_t i = 0; i < SEATS; i++) {
        if (is_due(&p->done_us[i])) {
            p->job->done++;
            worker_done(&p->w, p->job->run_us, x.now);
            worker_open(&p->w, seats - p->w.busy, 0, x.now);
        }
    }
}

static uint64_t sooner(uint64_t next, uint64_t at)
{
    return at != 0 && at < next ? at : next;
}

/* The clock jumps from one event or deadline to the next: a deadline that is missing shows. */
static void pass(uint64_t us)
{
    for (const uint64_t until = x.now + us; x.now < until;) {
        uint64_t next = sooner(until, workers_deadline_us(&x.all, x.now));
        for (const struct program *p = x.programs; p < x.programs + PROGRAMS; p++) {
            next = p->job == NULL ? next : sooner(sooner(next, p->ready_us), p->gone_us);
            for (size_t i = 0; p->job != NULL && i < SEATS; i++) {
                next = sooner(next, p->done_us[i]);
            }
        }
        x.now = next;
        for (struct program *p = x.programs; p < x.programs + PROGRAMS; p++) {
            if (p->job != NULL) {
                program_step(p);
            }
        }
        settle();
    }
}

/* Returns how many of n runs have found a place to wait. */
static unsigned submit(struct job *j, unsigned n)
{
    unsigned came = 0;

    for (struct run *r = x.runs; r < x.runs + RUNS && came < n; r++) {
        if (r->wait.pool == NULL) {
            r->came_us = x.now;
            worker_wait_begin(&r->wait, &j->pool, x.now);
            came++;
        }
    }
    settle();
    return came;
}

/* ---- when one starts ---- */

WORLD(short_runs_that_come_together_share_one_slow_worker)
{
    struct job *j = job_new(0, MS(500), MS(2));

    submit(j, 8);
    pass(S(5));
    assert_int_equal(j->done, 8);
    assert_int_equal(j->starts, 1);
    assert_int_equal(worker_pool_wait_us(&j->pool, x.now), 0);
}

WORLD(long_runs_get_a_worker_each)
{
    struct job *j = job_new(0, MS(500), S(60));

    submit(j, 8);
    pass(S(62));
    assert_int_equal(j->done, 8);
    assert_int_equal(j->starts, 8);
    assert_int_equal(x.longest_wait_us, MS(1500)); /* nobody knew how long they take */
    pass(S(400));
    assert_int_equal(x.ends[WORKER_IDLE], 8);
    assert_int_equal(worker_pool_wait_us(&j->pool, x.now), MS(500));

    x.longest_wait_us = 0; /* both times are known now */
    submit(j, 8);
    pass(S(61));
    assert_int_equal(j->done, 16);
    assert_int_equal(x.longest_wait_us, MS(500));
}

WORLD(a_run_waits_twice_a_start_at_most_behind_one_that_takes_long)
{
    struct job *j = job_new(0, MS(500), MS(2));

    submit(j, 1);
    pass(S(1));
    j->run_us = S(100);
    submit(j, 2);
    pass(S(2));
    assert_int_equal(j->starts, 2);
    assert_int_equal(x.longest_wait_us, S(1));
}

/* The queue lets only as many runs come as the node has slots, however many there are. */
WORLD(a_batch_gets_workers_while_its_runs_keep_waiting)
{
    struct job *j = job_new(0, MS(500), MS(10));

    for (unsigned came = 0; j->done < 2000; pass(MS(1))) {
        came += submit(j, 8 - (came - j->done));
    }
    assert_in_range(j->starts, 7, 8);
}

WORLD(a_batch_of_brief_runs_gets_a_worker_for_each_processor)
{
    struct job *j = job_new(0, MS(50), 300);

    x.all.cpus = 3;
    for (unsigned came = 0; j->done < 10000; pass(300)) {
        came += submit(j, 32 - (came - j->done));
    }
    assert_int_equal(j->starts, 3);
}

WORLD(the_worker_that_was_used_last_stays_and_the_others_go)
{
    struct job *j = job_new(0, MS(10), S(1));

    submit(j, 4);
    pass(S(5));
    assert_int_equal(j->starts, 4);
    for (unsigned i = 0; i < 100; i++) {
        submit(j, 1);
        pass(S(4));
    }
    assert_int_equal(j->starts, 4);
    assert_int_equal(x.all.len, 1);
}

WORLD(with_one_run_each_the_next_worker_waits_ready)
{
    struct job *j = job_new(0, MS(500), MS(2));

    j->pool.max_runs = 1;
    submit(j, 1);
    pass(S(2));
    x.longest_wait_us = 0;
    for (unsigned i = 0; i < 5; i++) {
        submit(j, 1);
        pass(S(2));
    }
    assert_int_equal(x.longest_wait_us, 0);
    assert_int_equal(x.ends[WORKER_MAX_RUNS], 6);
    assert_int_equal(j->starts, 7);
}

WORLD(a_schedule_finds_a_worker_however_short_the_idle_timeout)
{
    struct job *j = job_new(0, S(3), MS(2));

    j->pool.idle_timeout_us = MS(1);
    submit(j, 1);
    pass(S(10));
    x.longest_wait_us = 0;
    j->pool.due_us = x.now + S(600);
    pass(S(590));
    assert_int_equal(x.all.len, 0);
    pass(S(10));
    j->pool.due_us += S(600);
    pass(MS(300)); /* the firing is claimed and stored */
    submit(j, 1);
    pass(S(10));
    assert_int_equal(x.longest_wait_us, 0);
    assert_int_equal(j->starts, 2);
    assert_int_equal(x.all.len, 0);
}

WORLD(a_broken_program_is_started_ever_more_seldom_and_no_run_waits_long)
{
    struct job *j = job_new(0, MS(100), MS(2));
    unsigned came = 0;

    j->broken = true;
    for (unsigned i = 0; i < 600; i++) {
        came += submit(j, 1);
        pass(S(1));
        assert_in_range(j->pool.waiting, 0, 6);
    }
    assert_in_range(j->starts, 10, 16);
    j->broken = false;
    pass(S(61));
    came += submit(j, 1);
    pass(S(1));
    assert_int_equal(j->failed + j->done, came);
    assert_true(j->done != 0 && j->pool.failures == 0);
}

/* ---- when one ends ---- */

WORLD(the_worker_that_was_idle_longest_yields)
{
    x.all.capacity.memory_bytes = 250 * MIB;
    for (size_t i = 0; i < 3; i++) {
        submit(job_new(i, MS(10), MS(1)), 1);
        pass(S(1));
    }
    assert_int_equal(x.ends[WORKER_ROOM], 1);
    assert_true(worker_pool_is_empty(&x.jobs[0].pool));

    x.all.capacity.memory_bytes = 150 * MIB; /* a run without a worker has come */
    settle();
    pass(S(1));
    assert_true(worker_pool_is_empty(&x.jobs[1].pool) && worker_pool_serves(&x.jobs[2].pool));
}

WORLD(no_worker_starts_ahead_at_the_cost_of_another)
{
    struct job *j = job_new(0, MS(10), S(5));

    x.all.capacity.memory_bytes = 250 * MIB;
    submit(job_new(1, MS(10), MS(1)), 1);
    pass(S(1));
    j->pool.max_runs = 1;
    submit(j, 1);
    pass(S(10));
    assert_int_equal(j->starts, 1);
    assert_int_equal(x.ends[WORKER_ROOM], 0);
}

WORLD(an_outdated_pool_serves_those_who_wait_and_ends)
{
    struct job *j = job_new(0, MS(500), MS(2));

    submit(j, 3);
    worker_pool_outdate(&j->pool);
    pass(MS(600));
    assert_int_equal(j->done, 3);
    assert_int_equal(x.ends[WORKER_REVISION], 1);
    for (unsigned i = 0; i < 10; i++) { /* runs that were accepted before */
        submit(j, 1);
        pass(S(1));
    }
    pass(S(2));
    assert_int_equal(j->starts, 2);
    assert_int_equal(x.all.len, 0);
}

WORLD(a_worker_of_an_earlier_life_that_never_asks_again_is_ended)
{
    struct job *j = job_new(0, MS(10), MS(1));

    program_start(j);
    x.programs[0].ready_us = 0;
    worker_resume(&x.programs[0].w, 7, 0, x.now);
    pass(S(9));
    assert_int_equal(x.all.len, 1);
    pass(S(2));
    assert_int_equal(x.ends[WORKER_LOST], 1);
}

WORLD(a_device_never_has_two_workers)
{
    struct job *j = job_new(0, MS(10), MS(1));

    j->pool.has_devices = true;
    program_start(j);
    x.programs[0].ready_us = x.now + S(1); /* it is slow to ask again after a restart */
    worker_resume(&x.programs[0].w, 7, 0, x.now);
    submit(j, 1);
    pass(S(2));
    assert_int_equal(j->done, 1);
    assert_int_equal(j->starts, 1);

    worker_retire(&x.programs[0].w, WORKER_FULL);
    submit(j, 1);
    assert_int_equal(x.all.len, 1); /* the next one waits until this one has gone */
    pass(S(1));
    assert_int_equal(j->done, 2);
    assert_int_equal(j->starts, 2);
}

/* ---- at random ---- */

static void disturb(struct rng *rng)
{
    struct program *p = &x.programs[rng_below(rng, PROGRAMS)];
    struct job *j = &x.jobs[rng_below(rng, JOBS)];

    switch (rng_below(rng, 40)) {
    case 0:
        x.all.draining = !x.all.draining;
        break;
    case 1:
        x.all.pressed = !x.all.pressed;
        break;
    case 2:
        x.all.capacity.memory_bytes = rng_below(rng, 1000) * MIB;
        break;
    case 3:
        j->broken = !j->broken;
        break;
    case 4:
        j->pool.due_us = x.now + MS(rng_below(rng, 5000));
        break;
    case 5:
        if (rng_below(rng, 10) == 0) {
            worker_pool_outdate(&j->pool);
        }
        break;
    default:
        if (p->job != NULL && p->w.busy == 0 && rng_below(rng, 2) == 0) {
            program_gone(p);
        } else if (p->job != NULL) {
            worker_retire(&p->w, WORKER_FULL);
        }
        break;
    }
    settle();
}

TEST(every_run_ends_and_every_worker_goes)
{
    struct rng rng;

    rng_init(&rng, test_seed("workers"));
    for (unsigned world = 0; world < 100; world++) {
        unsigned came[JOBS] = { 0 };
        world_begin(NULL);
        x.all.max = 1 + (uint32_t)rng_below(&rng, 12);
        x.all.idle_max = 1 + (uint32_t)rng_below(&rng, 8);
        for (size_t i = 0; i < JOBS; i++) {
            struct job *j = job_new(i, 1 + MS(rng_below(&rng, 800)), 1 + MS(rng_below(&rng, 300)));
            j->pool.max_runs = (uint32_t)rng_below(&rng, 4);
            j->pool.concurrency = 1 + (uint32_t)rng_below(&rng, SEATS);
            j->pool.idle_timeout_us = 1 + MS(rng_below(&rng, 3000));
            j->pool.has_devices = rng_below(&rng, 4) == 0;
        }
        for (unsigned step = 0; step < 200; step++) {
            const size_t i = (size_t)rng_below(&rng, JOBS);
            came[i] += submit(&x.jobs[i], (unsigned)rng_below(&rng, 4));
            disturb(&rng);
            pass(MS(rng_below(&rng, 400)));
        }
        pass(S(300));
        for (size_t i = 0; i < JOBS; i++) {
            assert_int_equal(x.jobs[i].done + x.jobs[i].failed, came[i]);
        }
        assert_int_equal(x.all.len, 0);
    }
}

TEST(a_worker_is_filling_when_it_grows_towards_a_limit)
{
    assert_true(worker_is_filling(80, 81));
    assert_true(worker_is_filling(35, 70)); /* the next run would not fit */
    assert_false(worker_is_filling(30, 60));
    assert_false(worker_is_filling(95, 95)); /* a model that it has loaded, for one */
    assert_false(worker_is_filling(95, 90));
}
