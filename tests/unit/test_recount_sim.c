/* The recounts of the four cores find a miscount that is planted in a busy node. */
#include "agent/executor/capacity_internal.h"
#include "agent/executor/inventory_internal.h"
#include "agent/jobs/queue/job_core_internal.h"
#include "agent/lease/lease_internal.h"
#include "agent/runs/leases/uv_limits.h"
#include "agent/table/table_internal.h"
#include "agent/table/uv_table_internal.h"
#include "tests/lib/cases.h"
#include "tests/lib/virtual_script.h"

#define ASSERT_FOUND(recount, counter) \
    do { \
        (counter)++; \
        assert_non_null(recount); \
        (counter)--; \
        assert_null(recount); \
    } while (0)

/* One run of the job is running, and two runs wait for their permits. */
static struct node *start_busy_node(void)
{
    static struct script_answer answers[3];

    script_begin(&(struct script_cluster){ .seed = 1, .nodes = 1, .replicas = 1 });
    script_apply(0, ",\"concurrency\":1,\"rate\":\"5/m\"");
    for (size_t i = 0; i < ARRAY_LEN(answers); i++) {
        script_submit(0, "", &answers[i]);
    }
    SCRIPT_AWAIT(script_seen.starts == 1);
    return virtual_hosts[0].node;
}

TEST(the_queue_finds_a_miscount)
{
    struct job_core *c = get_run_queue(start_busy_node());
    struct job_queue *q = job_core_queue(c, STR("job"));

    ASSERT_FOUND(job_core_recount(c), c->n_waiting);
    ASSERT_FOUND(job_core_recount(c), c->n_elsewhere);
    ASSERT_FOUND(job_core_recount(c), q->window);
    ASSERT_FOUND(job_core_recount(c), q->memory_bytes);
    ASSERT_FOUND(job_core_recount(c), q->demand.plain.granted.runs);
    virtual_cluster_stop();
}

TEST(the_leases_find_a_miscount)
{
    struct lease *l = start_busy_node()->runs->leases->core;
    struct lease_counter *c;

    ASSERT_FOUND(lease_recount(l), l->waiting);
    ASSERT_FOUND(lease_recount(l), l->starts);
    assert_int_equal(l->counters.len, 4); /* the job and its runs */
    for (size_t i = 0; (c = map_next(&l->counters, &i)) != NULL;) {
        ASSERT_FOUND(lease_recount(l), c->refs);
        ASSERT_FOUND(lease_recount(l), c->held.runs);
        ASSERT_FOUND(lease_recount(l), c->starts_len);
    }
    virtual_cluster_stop();
}

TEST(the_capacity_finds_a_miscount)
{
    struct capacity *r = executor_capacity(start_busy_node());

    ASSERT_FOUND(capacity_recount(r), r->slots_used);
    ASSERT_FOUND(capacity_recount(r), r->memory_used);
    ASSERT_FOUND(capacity_recount(r), r->cache_used[RUN_CACHE_POLLUTER]);
    ASSERT_FOUND(capacity_recount(r), r->stock->disk_held_bytes);
    inventory_hold(r->stock, 0, STR("gpu=0"));
    assert_non_null(capacity_recount(r));
    virtual_cluster_stop();
}

TEST(the_table_finds_a_miscount)
{
    struct table *t = start_busy_node()->table->core;

    ASSERT_FOUND(table_recount(t), t->bytes);
    ASSERT_FOUND(table_recount(t), t->types[TABLE_JOB].own_bytes);
    ASSERT_FOUND(table_recount(t), t->types[TABLE_JOB].v[0]->at);
    ASSERT_FOUND(table_recount_hashes(t), t->own[TABLE_KIND_CLUSTER]->content);
    ASSERT_FOUND(table_recount(t), t->planes[0].hashes[0]);
    ASSERT_FOUND(table_recount(t), t->round.awaited);
    virtual_cluster_stop();
}
