/* Splits of the network, on whole nodes (tests/lib/virtual_script.h). */
#include "agent/node/problems/uv_list.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"
#include "tests/lib/virtual_split.h"

#define ONLY_ON(node) ",\"require\":[\"node.name=" node "\"]"

enum { HOUR_S = 3600, NO_WAIT = 0, DEAD_S = 100 }; /* all nodes declare the silent dead in DEAD_S */

static void begin_cluster(uint32_t nodes, uint32_t minority_wait_s, const char *document)
{
    script_begin(&(struct script_cluster){
        .seed = test_seed("minority"), .nodes = nodes, .replicas = nodes });
    script_set_minority_wait(minority_wait_s);
    script_apply(0, document);
}

/* Submits a run at n0, and waits until all nodes know that it is running. */
static struct run start_run(uint32_t nodes)
{
    const struct ulid id = script_accept(0, "").id;

    for (size_t i = 0; i < nodes; i++) {
        SCRIPT_AWAIT(script_record(i, id).state == RUN_RUNNING);
    }
    return script_record(0, id);
}

static size_t find_executor(const struct run *run)
{
    return script_host_of(cluster_hash_node_name(str_of(run->node)));
}

static bool is_waiting(size_t host)
{
    return fitness_is_in_minority(virtual_hosts[host].node);
}

static bool is_active(size_t host)
{
    struct virtual_host *was = virtual_be(&virtual_hosts[host]);
    const bool active = fitness_is_active(virtual_hosts[host].node);

    (void)virtual_be(was);
    return active;
}

static void heal_split(void)
{
    virtual_split_end();
    SCRIPT_AWAIT(virtual_split_has_healed());
    script_pass(20);
}

static void await_success_everywhere(uint32_t nodes, struct ulid id, uint32_t attempt)
{
    for (size_t i = 0; i < nodes; i++) {
        SCRIPT_AWAIT(script_record(i, id).state == RUN_SUCCEEDED);
        assert_int_equal(script_record(i, id).attempt, attempt);
    }
}

/* ---- the minority waits ---- */

SCENARIO(a_minority_takes_nothing_over_and_disturbs_no_attempt)
{
    static const uint32_t sides[][2] = { { 3, BIT(2) }, { 5, BIT(3) | BIT(4) } };
    static const uint32_t seconds[] = { 10, 70, 300 };

    for (size_t i = 0; i < ARRAY_LEN(sides) * ARRAY_LEN(seconds); i++) {
        const uint32_t nodes = sides[i % 2][0];
        begin_cluster(nodes, HOUR_S, ONLY_ON("n1"));
        const struct ulid id = start_run(nodes).id;
        virtual_split_begin(sides[i % 2][1]);
        script_pass(seconds[i / 2]);
        assert_true(is_waiting(nodes - 1) && is_active(0) && is_active(1));
        heal_split();
        script_finish(1);
        await_success_everywhere(nodes, id, 1);
        assert_int_equal(script_record(0, id).epoch, 1);
        virtual_cluster_stop();
    }
}

SCENARIO(a_minority_waits_although_its_nodes_miss_each_others_gossip)
{
    begin_cluster(5, HOUR_S, "");
    virtual_split_begin(BIT(3) | BIT(4));
    for (unsigned ms = 0; ms < 30000; ms += 50) { /* n3 never learns that n4 waits too */
        LIST_EACH (pos, member_list(virtual_hosts[3].node)) {
            LIST_ITEM(pos, struct member, link)->fitness = FITNESS_ACTIVE;
        }
        virtual_run(virtual_now_us() + 50000);
    }
    assert_true(is_waiting(3) && is_waiting(4));
    virtual_cluster_stop();
}

SCENARIO(a_switch_that_restarts_costs_no_attempt)
{
    begin_cluster(3, HOUR_S, ONLY_ON("n1"));
    const struct ulid id = start_run(3).id;
    for (uint32_t i = 0; i < 3; i++) {
        virtual_hosts[i].group = i;
    }
    script_pass(DEAD_S);
    heal_split();
    script_finish(1);
    await_success_everywhere(3, id, 1);
    virtual_cluster_stop();
}

/* The majority has taken the run over, and would execute it although the cancel was confirmed. */
SCENARIO(a_minority_cancels_only_what_it_can_stop)
{
    struct script_answer answer;

    begin_cluster(3, HOUR_S, ONLY_ON("n1"));
    const struct ulid elsewhere = start_run(3).id;
    script_apply(0, ONLY_ON("n2"));
    script_pass(1);
    const struct ulid here = script_accept(2, "").id;
    SCRIPT_AWAIT(script_record(2, here).state == RUN_RUNNING);
    virtual_split_begin(BIT(2));
    script_pass(DEAD_S);
    script_cancel(2, elsewhere, &answer);
    SCRIPT_AWAIT(answer.came);
    assert_int_equal(answer.code, ANSWER_STARTING);
    const struct ulid cancellable[] = { here, script_accept(2, "").id };
    for (size_t i = 0; i < ARRAY_LEN(cancellable); i++) {
        script_cancel(2, cancellable[i], &answer);
        SCRIPT_AWAIT(answer.came);
        assert_int_equal(answer.code, ANSWER_OK);
    }
    heal_split();
    script_finish(1);
    await_success_everywhere(3, elsewhere, 1);
    virtual_cluster_stop();
}

/* A batch is "running" at its owner, but the majority's new owner goes on creating its runs. */
SCENARIO(a_minority_does_not_cancel_its_own_batch)
{
    struct script_answer answer;

    begin_cluster(3, HOUR_S, ONLY_ON("n1"));
    const struct ulid batch = script_accept_batch(2, "{\"count\": 2}").id;
    SCRIPT_AWAIT(script_record(2, batch).state == RUN_RUNNING);
    script_pass(2);
    virtual_split_begin(BIT(2));
    script_pass(DEAD_S);
    script_cancel(2, batch, &answer);
    SCRIPT_AWAIT(answer.came);
    assert_int_equal(answer.code, ANSWER_STARTING);
    heal_split();
    assert_false(script_record(2, batch).cancel_asked);
    virtual_cluster_stop();
}

SCENARIO(a_minority_refuses_keys_and_keeps_other_runs_for_later)
{
    struct script_answer answer;

    begin_cluster(3, HOUR_S, "");
    virtual_split_begin(BIT(2));
    script_submit(2, "early", &answer); /* before the node has noticed */
    SCRIPT_AWAIT(answer.came);
    assert_int_equal(answer.code, ANSWER_STARTING);
    script_submit(2, "late", &answer);
    SCRIPT_AWAIT(answer.came);
    assert_int_equal(answer.code, ANSWER_STARTING);
    const struct ulid id = script_accept(2, "").id;
    script_pass(DEAD_S);
    assert_int_equal(script_seen.starts, 0);
    heal_split();
    assert_int_equal(script_record(2, id).state, RUN_RUNNING);
    virtual_cluster_stop();
}

SCENARIO(a_failure_without_a_network_does_not_end_the_run)
{
    begin_cluster(3, HOUR_S, "");
    struct run run = start_run(3);
    while (find_executor(&run) != 0) {
        run = start_run(3);
    }
    virtual_split_begin(BIT(0));
    script_finish(0);
    script_pass(30);
    assert_int_equal(script_record(0, run.id).state, RUN_RUNNING);
    heal_split();
    script_finish(1);
    script_finish(2);
    await_success_everywhere(3, run.id, 2);
    virtual_cluster_stop();
}

SCENARIO(a_failure_ends_the_run_although_its_replica_node_has_just_died)
{
    begin_cluster(3, HOUR_S, ONLY_ON("n0"));
    const struct ulid id = start_run(3).id;
    script_power_off(1);
    virtual_jobs.fail_permille = 1000;
    script_finish(0);
    script_pass(3);
    assert_int_equal(script_record(0, id).state, RUN_FAILED);
    virtual_cluster_stop();
}

/* ---- the end of the wait ---- */

SCENARIO(survivors_go_on_when_one_of_them_is_activated)
{
    begin_cluster(5, HOUR_S, "");
    for (size_t i = 2; i < 5; i++) {
        script_power_off(i);
    }
    SCRIPT_AWAIT(is_waiting(0) && is_waiting(1));
    assert_int_not_equal(fitness_speaks_for_minority(virtual_hosts[0].node),
                         fitness_speaks_for_minority(virtual_hosts[1].node));
    struct virtual_host *was = virtual_be(&virtual_hosts[0]);
    fitness_stop_awaiting_nodes(virtual_hosts[0].node);
    (void)virtual_be(was);
    SCRIPT_AWAIT(is_active(0) && is_active(1));
    for (unsigned s = 0; s < 2 * DEAD_S; s++) {
        script_pass(1);
        assert_false(is_waiting(0) || is_waiting(1));
    }
    virtual_cluster_stop();
}

SCENARIO(a_restart_does_not_shorten_the_wait)
{
    enum { WAIT_S = 600 }; /* twice cluster.start_alone_after */

    begin_cluster(3, WAIT_S, "");
    virtual_split_begin(BIT(2));
    SCRIPT_AWAIT(is_waiting(2));
    script_power_off(2);
    virtual_node_start(&virtual_hosts[2]);
    script_pass(WAIT_S - 1);
    assert_true(is_waiting(2));
    SCRIPT_AWAIT(is_active(2));
    virtual_cluster_stop();
}

SCENARIO(nodes_that_stop_in_order_leave_no_minority)
{
    begin_cluster(3, HOUR_S, "");
    virtual_node_leave(&virtual_hosts[1]);
    virtual_node_leave(&virtual_hosts[2]);
    script_pass(DEAD_S);
    assert_true(is_active(0));
    virtual_cluster_stop();
}

/* ---- both sides go on ---- */

static void count_ended_twice(void *arg, const struct problem *p)
{
    *(unsigned *)arg += p->code == PROBLEM_RUN_ENDED_TWICE;
}

static unsigned count_problems(size_t host)
{
    struct virtual_host *was = virtual_be(&virtual_hosts[host]);
    unsigned count = 0;

    node_problems_each(virtual_hosts[host].node, count_ended_twice, &count);
    (void)virtual_be(was);
    return count;
}

/* Cuts the last node off, and waits until it executes the run too. */
static struct run start_second_attempt(uint32_t nodes, size_t executor)
{
    struct run run = start_run(nodes);

    while (find_executor(&run) != executor) {
        run = start_run(nodes);
    }
    for (size_t i = 0; i < nodes; i++) {
        if (i != executor) {
            script_finish(i); /* the earlier runs */
        }
    }
    script_pass(1);
    virtual_split_begin(BIT(nodes - 1));
    SCRIPT_AWAIT(script_record(nodes - 1, run.id).attempt == 2 &&
                 script_record(nodes - 1, run.id).state == RUN_RUNNING);
    return run;
}

SCENARIO(a_success_wins_over_the_failure_of_a_later_epoch)
{
    begin_cluster(2, HOUR_S, "");
    const struct ulid id = start_second_attempt(2, 0).id;
    script_finish(0);
    script_finish(1);
    SCRIPT_AWAIT(script_record(1, id).state == RUN_FAILED);
    assert_int_equal(count_problems(1), 0);
    heal_split();
    await_success_everywhere(2, id, 1);
    assert_int_equal(count_problems(1), 1);
    virtual_cluster_stop();
}

/* Each of two nodes takes the other for dead. The owner starts a second attempt. */
SCENARIO(the_original_attempt_goes_on_if_its_executor_takes_the_run_over)
{
    begin_cluster(2, HOUR_S, ",\"prefer\":[\"node.name=n1\"]");
    const struct run run = start_run(2);
    const struct ulid id = run.id;
    assert_int_equal(find_executor(&run), 1);
    virtual_split_begin(BIT(0));
    SCRIPT_AWAIT(script_seen.starts == 2);
    heal_split();
    assert_false(virtual_boxes_have(&virtual_hosts[0], id, true));
    script_finish(1);
    await_success_everywhere(2, id, 1);
    virtual_cluster_stop();
}

SCENARIO(the_attempt_of_a_majority_goes_on_whatever_a_single_node_executes)
{
    begin_cluster(3, NO_WAIT, ",\"prefer\":[\"node.name=n2\"]");
    const struct run run = start_run(3);
    assert_int_equal(find_executor(&run), 2);
    virtual_split_begin(BIT(2));
    SCRIPT_AWAIT(script_seen.starts == 2 && script_owns_run(2, run.id));
    heal_split();
    assert_false(virtual_boxes_have(&virtual_hosts[2], run.id, true));
    script_finish(0);
    script_finish(1);
    await_success_everywhere(3, run.id, 2);
    virtual_cluster_stop();
}

SCENARIO(the_original_attempt_outlives_a_takeover)
{
    for (unsigned i = 0; i < 6; i++) {
        const uint32_t nodes = i < 2 ? 2 : 3;
        const size_t executor = i < 4 ? 0 : 1;
        begin_cluster(nodes, NO_WAIT, "");
        const struct ulid id = start_second_attempt(nodes, executor).id;
        if (i % 2 == 1) {
            script_finish(nodes - 1);
            SCRIPT_AWAIT(script_record(nodes - 1, id).state == RUN_FAILED);
        }
        heal_split();
        assert_false(virtual_boxes_have(&virtual_hosts[nodes - 1], id, true));
        script_finish(executor);
        await_success_everywhere(nodes, id, 1);
        virtual_cluster_stop();
    }
}

/* Cuts n0 off, submits a run there, and ends the split so many seconds after all others have
 * declared n0 dead. A replica that is there before that may be of an accepted run. TCP then
 * delivers the replicas, although n0 has stopped waiting, and often before gossip has healed. */
static void submit_in_split(const struct script_cluster *cluster, uint32_t seconds,
                            struct script_answer *answer)
{
    script_begin(cluster);
    script_apply(0, "");
    script_pass(20);
    virtual_split_begin(BIT(0));
    script_submit(0, "", answer);
    SCRIPT_AWAIT(answer->came);
    for (size_t i = 1; i < cluster->nodes; i++) {
        SCRIPT_AWAIT(!virtual_node_sees(&virtual_hosts[i], &virtual_hosts[0]));
    }
    script_pass(seconds);
    virtual_split_end();
}

SCENARIO(a_refused_run_does_not_start_when_its_replica_arrives_after_the_split)
{
    static const uint32_t seconds[] = { 1, 7, 20, 60 };

    for (size_t i = 0; i < 2 * ARRAY_LEN(seconds); i++) {
        const struct script_cluster cluster = { test_seed("minority"), i % 2 == 0 ? 3 : 5, 2, 2 };
        struct script_answer answer;
        submit_in_split(&cluster, seconds[i / 2], &answer);
        assert_int_not_equal(answer.code, ANSWER_OK);
        script_pass(DEAD_S);
        assert_int_equal(script_seen.starts, 0);
        script_power_off(0); /* no replica is left that could fail over */
        script_pass(DEAD_S);
        assert_int_equal(script_seen.starts, 0);
        virtual_cluster_stop();
    }
}

/* The owner stays, dies while the others cannot ask it, or returns without its disk. */
SCENARIO(an_accepted_run_starts_when_its_replica_arrives_after_the_split)
{
    for (unsigned i = 0; i < 3; i++) {
        struct script_answer answer;
        submit_in_split(&(struct script_cluster){ test_seed("minority"), 3, 2, 1 }, 1, &answer);
        assert_int_equal(answer.code, ANSWER_OK);
        const struct ulid id = answer.run.id;
        SCRIPT_AWAIT(script_record(1, id).epoch != 0 || script_record(2, id).epoch != 0);
        if (i == 1) {
            script_power_off(0);
        } else if (i == 2) {
            script_replace_disk(0);
        }
        script_pass(DEAD_S);
        for (size_t host = i == 1; host < 3; host++) {
            script_finish(host);
        }
        SCRIPT_AWAIT(script_record(1, id).state == RUN_SUCCEEDED ||
                     script_record(2, id).state == RUN_SUCCEEDED);
        virtual_cluster_stop();
    }
}
