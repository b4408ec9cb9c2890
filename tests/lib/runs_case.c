#include "tests/lib/runs_case.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "common/mem.h"
#include "tests/lib/recounts.h"

struct runs_case *runs_case_new(unsigned slots, uint64_t settle_ms)
{
    static const struct route_fact own = { { "own", 3 }, { "true", 4 } };
    struct runs_case *c = mem_zalloc(sizeof *c);

    assert_non_null(c);
    c->now_ms = 5000;
    c->room = capacity_new("n1", 2, 3);
    const struct runs_core_config cfg = {
        .jobs = { .max_queued = 1000, .seed = 1, .k0 = 2, .k1 = 3 },
        .capacity = c->room,
        .settle_ms = settle_ms,
        .scale_horizon_ms = RUNS_CASE_HORIZON_MS,
    };
    c->core = runs_core_new(&cfg);
    capacity_set(c->room,
                 &(struct facts_size){ .slots = slots, .memory_bytes = 1000, .cpu_milli = 2000 },
                 &own, 1);
    runs_case_step(c, (struct runs_event){ .type = RUNS_EV_CAPACITY });
    runs_case_job(c, (struct job_event){ .type = JOB_EV_RECOVERED });
    return c;
}

void runs_case_free(struct runs_case *c)
{
    runs_core_free(c->core);
    capacity_free(c->room);
    mem_free(c);
}

void runs_case_step(struct runs_case *c, struct runs_event ev)
{
    ev.job.now_ms = c->now_ms;
    ev.job.now_us = (int64_t)c->now_ms * 1000 + 1700000000000000;
    runs_core_handle_event(c->core, &ev, &c->fx);
    assert_no_miscount(job_core_recount(runs_core_get_queue(c->core)));
    assert_no_miscount(capacity_recount(c->room));
}

void runs_case_job(struct runs_case *c, struct job_event ev)
{
    runs_case_step(c, (struct runs_event){ .type = RUNS_EV_JOB, .job = ev });
}

const struct job_effect *runs_case_effect(const struct runs_case *c, enum job_effect_type type)
{
    for (size_t i = 0; i < c->fx.jobs.n; i++) {
        if (c->fx.jobs.v[i].type == type) {
            return &c->fx.jobs.v[i];
        }
    }
    return NULL;
}

struct ulid runs_case_submit_run(struct runs_case *c, struct run *run)
{
    run->id = (struct ulid){ .b = { 1, 2, 3, 4, 5, 6, [15] = (uint8_t)++c->next } };
    const struct ulid id = run->id;

    runs_case_job(c, (struct job_event){ .type = JOB_EV_SUBMIT, .id = id, .run = run, .token = 1 });
    const struct job_effect *store = runs_case_effect(c, JOB_FX_STORE);
    assert_non_null(store);
    assert_true(store->accept);
    runs_case_job(c, (struct job_event){ .type = JOB_EV_STORED, .id = id, .seq = store->seq });
    return id;
}

struct ulid runs_case_submit(struct runs_case *c, uint64_t memory)
{
    struct run run;

    run_init(&run, (struct ulid){ .b = { 0 } }, 1700000000000000);
    run.limits.memory_bytes = memory;
    return runs_case_submit_run(c, &run);
}

void runs_case_place(struct runs_case *c, struct ulid id, uint64_t memory, const char *require)
{
    const struct str r = str_of(require);

    runs_case_step(c, (struct runs_event){
                          .type = RUNS_EV_PLACE,
                          .job = { .id = id, .attempt = 1 },
                          .request = { .memory_bytes = memory,
                                       .require = &r,
                                       .require_len = require != NULL ? 1 : 0 },
                          .image = { .hash = 77, .warm = true, .here = true },
                      });
}

void runs_case_end(struct runs_case *c, struct ulid id, enum job_event_type type, int exit_code)
{
    const struct job_result result = { .reason = RUN_REASON_EXIT, .exit_code = exit_code };

    (void)capacity_release(c->room, id, 1);
    runs_case_job(c, (struct job_event){ .type = type, .id = id, .attempt = 1, .result = &result });
}
