/*
 * What a run keeps in memory: little while it waits, room for all that an attempt adds from its
 * start on; and the record reads the same at every moment.
 */
#include <string.h>

#include "agent/jobs/queue/job_core_internal.h"
#include "tests/lib/cases.h"

static const int64_t T0 = 1700000000000000;

struct world {
    struct job_core *c;
    struct job_effects fx;
    uint64_t now_ms;
    uint8_t next_id;
};

static void step(struct world *w, struct job_event ev)
{
    ev.now_ms = w->now_ms;
    ev.now_us = T0 + (int64_t)w->now_ms * 1000;
    job_step(w->c, &ev, &w->fx);
}

static void world_init(struct world *w)
{
    const struct job_core_config cfg = { .max_queued = 100, .seed = 5, .k0 = 1, .k1 = 2 };

    *w = (struct world){ .now_ms = 5000 };
    w->c = job_core_new(&cfg);
}

static struct run run_new(struct world *w)
{
    struct run r;

    run_init(&r, (struct ulid){ .b = { [15] = ++w->next_id } }, T0);
    r.limits.memory_bytes = 16 << 20;
    r.policy.priority = 50;
    run_set_text(r.image, sizeof r.image, STR("team/encrypt:1.2.3"));
    run_set_text(r.entry_node, sizeof r.entry_node, STR("node-17"));
    run_set_text(r.labels, sizeof r.labels, STR("{\"a\":\"b\"}"));
    return r;
}

static const struct job_effect *fx_of(const struct world *w, enum job_effect_type type)
{
    for (size_t i = 0; i < w->fx.n; i++) {
        if (w->fx.v[i].type == type) {
            return &w->fx.v[i];
        }
    }
    return NULL;
}

static void submit(struct world *w, const struct run *r)
{
    step(w, (struct job_event){ .type = JOB_EV_SUBMIT, .run = r, .token = 1 });
    const struct job_effect *fx = fx_of(w, JOB_FX_STORE);
    assert_non_null(fx);
    step(w, (struct job_event){ .type = JOB_EV_STORED, .id = r->id, .seq = fx->seq });
}

static void same(const struct world *w, const struct run *r)
{
    struct run now;

    assert_true(job_core_run(w->c, r->id, &now));
    assert_memory_equal(&now.limits, &r->limits, sizeof r->limits);
    assert_memory_equal(&now.policy, &r->policy, sizeof r->policy);
    assert_memory_equal(&now.image_digest, &r->image_digest, sizeof r->image_digest);
    assert_int_equal(now.exit_code, r->exit_code);
    assert_int_equal(now.created_us, r->created_us);
    assert_string_equal(now.image, r->image);
    assert_string_equal(now.entry_node, r->entry_node);
    assert_string_equal(now.labels, r->labels);
    assert_string_equal(now.detail, "");
}

/* A world in which one run has come; the run as it was sent. */
static struct run world_with_one(struct world *w)
{
    world_init(w);
    struct run r = run_new(w);
    submit(w, &r);
    return r;
}

TEST(one_that_waits_keeps_little)
{
    struct world w;

    struct run r = world_with_one(&w);
    const struct job_entry *e = job_core_find(w.c, &r.id);
    size_t before = e->packed_cap;
    assert_true(before >= offsetof(struct run, job)); /* room for an attempt: it may be running */
    same(&w, &r);
    step(&w, (struct job_event){ .type = JOB_EV_DRAIN, .drain_ms = 1 }); /* nothing is placed */
    step(&w, (struct job_event){ .type = JOB_EV_RECOVERED });
    assert_int_equal(e->phase, JOB_PH_WAITING);
    assert_true(e->packed_cap <= before / 2);
    assert_true(sizeof *e + e->packed_cap <= 640);
    same(&w, &r);
    step(&w, (struct job_event){ .type = JOB_EV_RESUME });
    assert_int_equal(e->phase, JOB_PH_PLACING);
    assert_int_equal(e->packed_cap, before);
    same(&w, &r);
    job_core_free(w.c);
}

TEST(a_queued_run_is_small_from_its_recovery_until_it_is_found_running)
{
    struct world w;

    world_init(&w);
    struct run r = run_new(&w);
    step(&w, (struct job_event){ .type = JOB_EV_RECOVER, .id = r.id, .run = &r });
    const struct job_entry *e = job_core_find(w.c, &r.id);
    assert_true(sizeof *e + e->packed_cap <= 640);
    same(&w, &r);
    step(&w, (struct job_event){ .type = JOB_EV_STARTED, .id = r.id, .attempt = 1, .node = "n1" });
    assert_int_equal(e->phase, JOB_PH_RUNNING);
    assert_true(e->packed_cap >= offsetof(struct run, job));
    same(&w, &r);
    job_core_free(w.c);
}

TEST(a_waiting_run_takes_replica_nodes_and_an_end)
{
    struct world w;

    struct run r = world_with_one(&w);
    step(&w, (struct job_event){ .type = JOB_EV_DRAIN, .drain_ms = 1 });
    step(&w, (struct job_event){ .type = JOB_EV_RECOVERED });
    struct run held = r;
    held.replica_nodes_len = RUN_REPLICA_NODES_MAX;
    for (uint32_t i = 0; i < RUN_REPLICA_NODES_MAX; i++) {
        held.replica_nodes[i] = 7 + i;
    }
    step(&w, (struct job_event){ .type = JOB_EV_REPLICA_NODES, .id = r.id, .run = &held });
    same(&w, &r);
    step(&w, (struct job_event){ .type = JOB_EV_CANCEL, .id = r.id, .token = 9 });
    struct run now;
    assert_true(job_core_run(w.c, r.id, &now));
    assert_int_equal(now.state, RUN_CANCELLED);
    assert_int_equal(now.replica_nodes_len, RUN_REPLICA_NODES_MAX);
    assert_memory_equal(now.replica_nodes, held.replica_nodes, sizeof held.replica_nodes);
    assert_true(now.ended_us != 0);
    assert_string_equal(now.labels, r.labels);
    job_core_free(w.c);
}

TEST(every_text_of_a_run_has_a_row_and_is_packed)
{
    assert_int_equal(job_core_unpacked_bytes(), 0);
}
