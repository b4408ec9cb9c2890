/* Members: more of them than a node can have to do with, back at once, slow, and old. */
#include <errno.h>
#include <stdio.h>

#include "agent/base/uv_base_internal.h"
#include "agent/base/uv_feed.h"
#include "agent/cluster/uv_cluster_internal.h"
#include "agent/cluster/uv_roster_internal.h"
#include "agent/jobs/document/job_parse_internal.h"
#include "agent/runs/replicas/uv_replication.h"
#include "agent/runs/uv_runs_internal.h"
#include "common/mem.h"
#include "tests/lib/cases.h"

/* As much of a node as a member without runs concerns: it takes part in nothing. */
static void set(struct node *n, unsigned i, bool alive)
{
    struct member p = { .state = alive ? GOSSIP_ALIVE : GOSSIP_DEAD,
                        .alive = alive,
                        .hidden = true };

    (void)snprintf(p.name, sizeof p.name, "n%u", i);
    member_add_or_update(n, &p);
}

static bool is_known(const struct node *n, unsigned i)
{
    char name[RUN_NODE_CAP];

    (void)snprintf(name, sizeof name, "n%u", i);
    return member_find(n, str_of(name)) != NULL;
}

/* As much of a node as these tests need. */
struct some {
    struct node *n;
    struct loop loop;
    uv_loop_t uv;
    struct cluster cluster;
    struct runs runs;
    struct runs_replicas replicas;
};

static void owner_closed(struct loop_owner *o)
{
}

static void some_new(struct some *s)
{
    static const struct node_part *const nobody[] = { NULL };

    s->n = mem_zalloc(sizeof *s->n);
    assert_int_equal(uv_loop_init(&s->uv), 0);
    assert_int_equal(loop_init(&s->loop, &s->uv), 0);
    s->n->loop = &s->loop;
    s->n->parts = nobody;
    loop_owner_init(&s->n->owner, &s->loop, owner_closed);
    scope_init(&s->n->scope, &s->n->owner);
    s->n->feed = feed_new(s->n);
    s->n->cluster = &s->cluster;
    s->n->runs = &s->runs;
    s->n->replicas = &s->replicas;
    list_init(&s->cluster.members);
    list_init(&s->replicas.senders.list);
    map_init(&s->cluster.names, MEMBERS_MAX, 1, 2);
}

static void some_free(struct some *s)
{
    struct node *n = s->n;

    while (!list_empty(&s->cluster.members)) {
        struct member *m = LIST_ITEM(s->cluster.members.next, struct member, link);
        list_remove(&m->link);
        mem_free(m);
    }
    map_release(&s->cluster.names);
    runs_senders_free(n);
    feed_free(n->feed);
    scope_end(&n->scope);
    loop_owner_close(&n->owner);
    (void)uv_run(&s->uv, UV_RUN_NOWAIT);
    mem_free(n);
    loop_close(&s->loop);
    assert_int_equal(uv_run(&s->uv, UV_RUN_DEFAULT), 0);
    assert_int_equal(uv_loop_close(&s->uv), 0);
}

TEST(there_is_an_end_to_members)
{
    struct some s;

    some_new(&s);
    struct node *n = s.n;
    for (unsigned i = 0; i < MEMBERS_MAX; i++) {
        set(n, i, true);
    }
    set(n, MEMBERS_MAX, true);
    assert_false(is_known(n, MEMBERS_MAX));
    assert_true(is_known(n, 0) && is_known(n, MEMBERS_MAX - 1));
    /* Those that are not there any more make room, the first to go first; for nobody like them. */
    s.uv.time++;
    set(n, 7, false);
    s.uv.time++;
    set(n, 3, false);
    set(n, MEMBERS_MAX + 1, false);
    assert_true(is_known(n, 7) && !is_known(n, MEMBERS_MAX + 1));
    set(n, MEMBERS_MAX, true);
    assert_true(is_known(n, MEMBERS_MAX) && is_known(n, 3) && !is_known(n, 7));
    assert_int_equal(member_count(n), MEMBERS_MAX);
    some_free(&s);
}

TEST(ids_lead_to_names)
{
    struct some s;

    some_new(&s);
    for (unsigned i = 0; i < 10; i++) {
        set(s.n, i, i % 2 == 0);
    }
    assert_string_equal(member_get_name(s.n, cluster_hash_node_name(STR("n3"))),
                        "n3"); /* gone, but known */
    assert_null(member_get_name(s.n, cluster_hash_node_name(STR("n10"))));
    some_free(&s);
}

static unsigned came;

static void count_news(struct node *n, const struct member_news *news)
{
    came += news->came;
}

/* Who is back before anybody missed it may have lost all that it knew. */
TEST(a_new_start_is_noticed)
{
    static const struct node_part counter = { .member = count_news };
    static const struct node_part *const parts[] = { &counter, NULL };
    struct member p = { .name = "n", .state = GOSSIP_ALIVE, .alive = true, .boot = 1 };
    struct some s;

    some_new(&s);
    s.n->parts = parts;
    member_add_or_update(s.n, &p);
    member_add_or_update(s.n, &p);
    assert_int_equal(came, 1);
    p.boot = 2;
    member_add_or_update(s.n, &p);
    assert_int_equal(came, 2);
    some_free(&s);
}

TEST(who_is_slow_comes_last)
{
    uint32_t ids[] = { 1, 2, 3, 4 };
    struct some s;

    some_new(&s);
    s.uv.time = 10000;
    runs_record_peer_latency(s.n, 3, 9900);
    assert_int_equal(runs_sort_slow_nodes_last(s.n, ids, 4, RUNS_SLOW_MS), 4);
    runs_record_peer_latency(s.n, 2, 9000);
    runs_record_peer_latency(s.n, 2, 9900); /* once is enough for a while */
    assert_int_equal(runs_sort_slow_nodes_last(s.n, ids, 4, 2000), 4);
    assert_int_equal(runs_sort_slow_nodes_last(s.n, ids, 4, RUNS_SLOW_MS), 3);
    assert_int_equal(ids[3], 2);
    assert_int_equal(ids[0] + ids[1] + ids[2], 1 + 3 + 4);
    s.uv.time += 10 * 60 * 1000;
    assert_int_equal(runs_sort_slow_nodes_last(s.n, ids, 4, RUNS_SLOW_MS), 4);
    some_free(&s);
}

/* Checks a document as if "size" were a field of the coming release. */
static int level_check(const struct node *n, const struct job *j, const struct job *base,
                       struct err *e)
{
    static const struct job_field coming[] = {
        { FIELD(job, size, "size", UINT), .since = PROTOCOL_CURRENT },
        { .modes = 0 },
    };
    struct job_level level = { 0 };

    job_fields_raise_level(coming, &level, j, base);
    return runs_check_protocol_level(n, &level, e);
}

/* A field that an older node passes over is no field: the document waits for its upgrade. */
TEST(old_members_are_named)
{
    const struct job plain = { .size = 0 };
    const struct job sized = { .size = 5 };
    struct member p = { .name = "old", .state = GOSSIP_DEAD, .level = PROTOCOL_OLDEST };
    struct err e = { 0 };
    struct some s;

    some_new(&s);
    member_add_or_update(s.n, &p);
    assert_int_equal(level_check(s.n, &plain, NULL, &e), 0);
    assert_int_equal(level_check(s.n, &sized, &sized, &e), 0);
    assert_int_equal(level_check(s.n, &sized, &plain, &e), -EBUSY);
    assert_int_equal(level_check(s.n, &sized, NULL, &e), -EBUSY);
    assert_string_equal(
        err_text(&e),
        "the field \"size\" is not supported by nodes of an earlier release: upgrade old");
    assert_false(cluster_supports_protocol(s.n, PROTOCOL_CURRENT));
    p.level = PROTOCOL_CURRENT;
    member_add_or_update(s.n, &p);
    assert_true(cluster_supports_protocol(s.n, PROTOCOL_CURRENT));
    assert_int_equal(level_check(s.n, &sized, NULL, &e), 0);
    p.level = PROTOCOL_OLDEST;
    p.state = GOSSIP_LEFT;
    member_add_or_update(s.n, &p);
    assert_int_equal(level_check(s.n, &sized, NULL, &e), 0);
    some_free(&s);
}

static unsigned refusals;

static void count_refusal(struct node *n, struct job_event *ev)
{
    refusals += ev->type == JOB_EV_STORED && ev->status == -ENOSPC;
}

/* A line of a batch that a full disk refused comes again under its id, while its holder has not
 * heard of the refusal yet. */
TEST(a_refused_run_comes_again_before_its_holder_answers)
{
    const struct member slow = { .name = "slow", .state = GOSSIP_ALIVE, .alive = true };
    struct run run = { .id = { { 1 } }, .batch_len = 2, .batch_index = 1, .replica_nodes_len = 1 };
    struct some s = { .n = NULL };
    static struct roster roster;

    some_new(&s);
    s.cluster.roster = &roster;
    s.n->dirs.spool = -1;
    s.replicas.on_event = count_refusal;
    list_init(&s.replicas.list);
    map_init(&s.replicas.by_run, 16, 1, 2);
    member_add_or_update(s.n, &slow);
    run.replica_nodes[0] = member_find(s.n, STR("slow"))->id;
    for (unsigned i = 1; i <= 3; i++) {
        runs_replicate_new_run(s.n, &run, i, &(struct peer_link){ .bytes = 0 }, false);
        assert_true(runs_is_acceptance_pending(s.n, run.id));
        assert_int_equal(s.replicas.pending, 0);
        runs_replication_on_new_run_stored(s.n, run.id, -ENOSPC);
        assert_int_equal(refusals, i);
        assert_true(runs_replication_find(s.n, run.id)->gone);
        assert_int_equal(s.replicas.pending, 1);
        assert_int_equal(s.runs.batches.forgetting, 0);
    }
    scope_defer_cancel(&s.replicas.senders.now); /* the loop has not run: nothing was sent */
    runs_replications_free(s.n);
    some_free(&s);
}
