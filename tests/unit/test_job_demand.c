/* What waiting runs could use: the queue's sums follow its entries. */

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/jobs/job_demand.h"
#include "agent/jobs/jobs_core.h"
#include "common/str.h"
#include "tests/lib/cases.h"

enum { RUNS = 3000, REQUIREMENTS = 100, MEMORY = 1000 };
static const int64_t T0 = 1700000000000000;

struct bench {
    struct job_core *c;
    struct job_effects fx;
    struct job_demand demand;
};

/* No node has room. */
static void step(struct bench *b, struct job_event ev)
{
    struct ulid placing[JOB_EFFECTS_MAX];
    size_t len = 0;

    ev.now_ms = 1000;
    ev.now_us = T0;
    job_step(b->c, &ev, &b->fx);
    for (size_t i = 0; i < b->fx.n; i++) {
        if (b->fx.v[i].type == JOB_FX_PLACE) {
            placing[len++] = b->fx.v[i].id;
        }
    }
    for (size_t i = 0; i < len; i++) {
        step(b, (struct job_event){
                    .type = JOB_EV_NO_ROOM, .id = placing[i], .attempt = 1, .elsewhere = true });
    }
}

static struct ulid id_of(unsigned i)
{
    return ulid_plus((struct ulid){ { 1 } }, i);
}

static void submit(struct bench *b, unsigned i, int64_t retry_at_us)
{
    struct run r;

    run_init(&r, id_of(i), T0);
    r.limits.memory_bytes = MEMORY;
    r.limits.cores_milli = 250;
    r.retry_at_us = r.scheduled_us = retry_at_us;
    (void)snprintf(r.requirement, sizeof r.requirement, "pool=%u", i % REQUIREMENTS);
    step(b, (struct job_event){ .type = JOB_EV_SUBMIT, .id = r.id, .run = &r });
    assert_int_equal(b->fx.v[0].type, JOB_FX_STORE);
    step(b, (struct job_event){ .type = JOB_EV_STORED, .id = r.id, .seq = b->fx.v[0].seq });
}

static void assert_total(struct bench *b, uint64_t runs)
{
    memset(&b->demand, 0, sizeof b->demand);
    job_core_demand(b->c, &b->demand);
    struct job_demand_sum all = b->demand.other;
    for (size_t i = 0; i < b->demand.len; i++) {
        all.runs += b->demand.rows[i].sum.runs;
        all.cpu_milli += b->demand.rows[i].sum.cpu_milli;
        all.memory_bytes += b->demand.rows[i].sum.memory_bytes;
    }
    assert_int_equal(all.runs, runs);
    assert_int_equal(all.cpu_milli, runs * 250);
    assert_int_equal(all.memory_bytes, runs * MEMORY);
}

TEST(one_offs_count_until_they_end_and_have_a_bounded_number_of_rows)
{
    const struct job_core_config cfg = { .max_queued = 2 * RUNS, .seed = 5, .k0 = 1, .k1 = 2 };
    static struct bench b;
    struct run r;

    b.c = job_core_new(&cfg);
    step(&b, (struct job_event){ .type = JOB_EV_RECOVERED });
    for (unsigned i = 0; i < RUNS; i++) {
        submit(&b, i, 0);
    }
    submit(&b, RUNS, T0 + 60000000);
    assert_total(&b, RUNS);
    assert_int_equal(b.demand.len, JOB_DEMAND_ROWS_MAX);
    assert_int_equal(job_core_demand_has(b.c, id_of(0), &r), 1);
    assert_int_equal(job_core_demand_has(b.c, id_of(RUNS), &r), 0);
    for (unsigned i = 0; i < RUNS; i++) {
        step(&b, (struct job_event){ .type = JOB_EV_CANCEL, .id = id_of(i), .token = i + 1 });
    }
    assert_total(&b, 0);
    assert_int_equal(b.demand.len, 0);
    assert_int_equal(job_core_demand_has(b.c, id_of(0), &r), -ENOENT);
    job_core_free(b.c);
}
