/* Idempotency keys whose owners or arbiters fail, on whole nodes (tests/lib/virtual_script.h). */
#include "agent/base/uv_bodies.h"
#include "agent/runs/keys/uv_claim.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"

#define NEVER_STARTS ",\"wait_for_node\":true,\"require\":[\"node.name=none\"]"

static struct script_answer first, second;

static void begin_cluster(uint32_t nodes, uint32_t replicas)
{
    script_begin(&(struct script_cluster){ test_seed("claim"), nodes, replicas, replicas });
    script_apply(0, "");
}

/* n0 has the key for a run that it will refuse, because only n1 gets a replica. Meanwhile a second
 * client repeats the key at n1, whose questions to n0 meet this fate. */
static void repeat_key_of_refused_run(enum virtual_fate fate)
{
    begin_cluster(3, 3);
    script_intercept(0, 2, "replicate", VIRTUAL_HELD);
    script_submit(0, "key", &first);
    SCRIPT_AWAIT(script_seen.requests == 1);
    script_intercept(1, 0, "where", fate);
    script_submit(1, "key", &second);
    SCRIPT_AWAIT(first.came && second.came);
    assert_int_not_equal(first.code, ANSWER_OK);
}

SCENARIO(a_failed_question_to_the_owner_is_no_acceptance)
{
    repeat_key_of_refused_run(VIRTUAL_RESET);
    assert_int_equal(second.code, ANSWER_KEY_IN_FLIGHT);
    virtual_cluster_stop();
}

SCENARIO(questions_that_time_out_do_not_prolong_the_wait_for_another_run)
{
    repeat_key_of_refused_run(VIRTUAL_HELD);
    assert_int_equal(second.code, ANSWER_KEY_IN_FLIGHT);
    assert_in_range(script_seen.requests, 3, 6); /* with the replica and its deletion */
    virtual_cluster_stop();
}

SCENARIO(the_next_client_creates_a_run_that_is_gone_again)
{
    begin_cluster(3, 1);
    const struct ulid gone = script_accept(0, "key").id;
    script_set_repair_after(40);
    script_power_off(0);
    script_pass(15);
    script_submit(1, "key", &second);
    SCRIPT_AWAIT(second.came);
    assert_int_equal(second.code, ANSWER_KEY_IN_FLIGHT); /* n0 may be rebooting */
    script_pass(40);
    const struct ulid id = script_accept(1, "key").id;
    assert_true(ulid_eq(id, gone));
    assert_true(ulid_eq(script_accept(2, "key").id, id));
    virtual_cluster_stop();
}

/* n0 stores the key's run, and goes down before any replica node has it. */
static void strand_key(struct str payload)
{
    script_begin(&(struct script_cluster){ test_seed("claim"), 3, 2, 1 });
    script_apply(0, payload.n != 0 ? NEVER_STARTS : "");
    script_set_repair_after(20);
    script_intercept(0, 1, "replicate", VIRTUAL_HELD);
    script_intercept(0, 2, "replicate", VIRTUAL_HELD);
    script_submit_payload(0, "key", payload, &first);
    SCRIPT_AWAIT(script_seen.requests == 1);
    script_pass(1);
    script_power_off(0);
    script_pass(40);
    script_intercept(0, 1, "replicate", VIRTUAL_DELIVERED);
    script_intercept(0, 2, "replicate", VIRTUAL_DELIVERED);
}

SCENARIO(the_first_creation_yields_to_one_of_another_revision)
{
    strand_key(STR(""));
    script_apply(1, ", \"timeout\": \"2h\"");
    const struct run again = script_accept(1, "key");
    assert_int_equal(again.revision, 2);
    virtual_node_start(&virtual_hosts[0]);
    script_pass(90);
    assert_int_equal(script_seen.starts, 1);
    assert_false(script_owns_run(0, again.id));
    assert_int_equal(script_accept(0, "key").revision, 2);
    virtual_cluster_stop();
}

SCENARIO(the_first_creation_leaves_no_payload_for_the_second)
{
    static const size_t sizes[][2] = {
        { 10, 20 }, { 10, 100000 }, { 100000, 10 }, { 100000, 100000 }, { 90000, 100000 }
    };
    static char bytes[2][100000];

    memset(bytes[1], 'b', sizeof bytes[1]);
    for (size_t i = 0; i < ARRAY_LEN(sizes); i++) {
        AUTO_BODY struct body kept = { .form = BODY_NONE };
        uint32_t checksum = 0;
        strand_key((struct str){ bytes[0], sizes[i][0] });
        script_submit_payload(1, "key", (struct str){ bytes[1], sizes[i][1] }, &second);
        SCRIPT_AWAIT(second.came);
        assert_int_equal(second.code, ANSWER_OK);
        script_power_off(2);
        virtual_node_start(&virtual_hosts[0]);
        script_pass(90);
        assert_int_equal(script_record(0, second.run.id).payload_checksum,
                         second.run.payload_checksum);
        assert_int_equal(bodies_open_payload(&virtual_hosts[0].node->dirs, second.run.id, &kept),
                         0);
        assert_int_equal(bodies_compute_checksum(&kept, &checksum), 0);
        assert_int_equal(checksum, second.run.payload_checksum);
        body_release(&kept);
        virtual_cluster_stop();
    }
}

SCENARIO(of_two_clients_that_find_a_run_gone_only_one_creates_it)
{
    strand_key(STR(""));
    virtual_hosts[1].disk_us = virtual_hosts[2].disk_us = 50000;
    script_submit(1, "key", &first);
    script_submit(2, "key", &second);
    virtual_run(virtual_now_us() + 900000); /* each has lost to the old claim, and searches */
    script_intercept(1, 2, "where", VIRTUAL_HELD);
    script_intercept(2, 1, "where", VIRTUAL_HELD);
    script_pass(1); /* so both searches end at once */
    script_intercept(1, 2, "where", VIRTUAL_DELIVERED);
    script_intercept(2, 1, "where", VIRTUAL_DELIVERED);
    SCRIPT_AWAIT(first.came && second.came);
    assert_int_equal(first.code, ANSWER_OK);
    assert_int_equal(second.code, ANSWER_OK);
    assert_true(ulid_eq(first.run.id, second.run.id));
    assert_int_equal(run_owner(&first.run), run_owner(&second.run));
    script_pass(30);
    assert_int_equal(script_seen.starts, 1);
    virtual_cluster_stop();
}

static void on_claim_stored(void *arg, int status, const struct job_claim *claim)
{
    *(struct job_claim *)arg = *claim;
}

static struct job_claim store_claim(size_t host, struct job_claim claim)
{
    struct virtual_host *was = virtual_be(&virtual_hosts[host]);
    struct node *n = virtual_hosts[host].node;
    struct job_claim result = { .is_known = false };

    job_store_claim(n->store, &n->scope, STR("key"), &claim, on_claim_stored, &result);
    (void)virtual_be(was);
    SCRIPT_AWAIT(result.is_known);
    return result;
}

SCENARIO(a_claim_outlasts_a_second_request_that_renews_it_and_dies)
{
    strand_key(STR(""));
    const struct job_claim old = store_claim(1, (struct job_claim){ .how = JOB_CLAIM_LOOK });
    script_submit(1, "key", &second);
    virtual_run(virtual_now_us() + 300000);
    for (size_t host = 1; host <= 2; host++) {
        (void)store_claim(host, (struct job_claim){ .how = JOB_CLAIM_ASK,
                                                    .run = old.known,
                                                    .hash = { 1 },
                                                    .at_us = old.known_us + 1 });
    }
    SCRIPT_AWAIT(second.came);
    assert_int_equal(second.code, ANSWER_OK);
    assert_true(ulid_eq(second.run.id, old.known));
    virtual_cluster_stop();
}

SCENARIO(the_replica_of_a_refused_run_does_not_block_its_key)
{
    for (size_t host = 0; host < 3; host++) {
        script_begin(&(struct script_cluster){ test_seed("claim"), 3, 2, 2 });
        script_apply(0, "");
        script_pass(5);
        script_intercept(0, 1, "replicate", VIRTUAL_ANSWER_LOST);
        script_intercept(0, 2, "replicate", VIRTUAL_RESET);
        script_submit(0, "key", &first);
        SCRIPT_AWAIT(first.came);
        assert_int_not_equal(first.code, ANSWER_OK);
        script_intercept(0, 1, "replicate", VIRTUAL_RESET); /* the deletion never arrives */
        script_intercept(0, 2, "replicate", VIRTUAL_DELIVERED);
        script_submit(host, "key", &second);
        SCRIPT_AWAIT(second.came);
        assert_int_equal(second.code, ANSWER_OK);
        script_pass(90);
        assert_int_equal(script_seen.starts, 1);
        virtual_cluster_stop();
    }
}

SCENARIO(a_key_holds_while_all_nodes_with_its_run_are_down)
{
    begin_cluster(5, 2);
    const struct run run = script_accept(0, "key");
    const size_t replica = script_host_of(run.replica_nodes[0]);
    const size_t other = replica == 1 ? 2 : 1;
    script_pass(15);
    script_power_off(0);
    script_power_off(replica);
    script_pass(15);
    script_submit(other, "key", &second);
    SCRIPT_AWAIT(second.came);
    assert_int_equal(second.code, ANSWER_KEY_IN_FLIGHT);
    virtual_node_start(&virtual_hosts[replica]);
    script_pass(15);
    assert_true(ulid_eq(script_accept(other, "key").id, run.id));
    virtual_cluster_stop();
}

static void on_follower_submitted(void *arg, const struct answer_error *error,
                                  const struct run *run, bool replayed)
{
    struct script_answer *answer = arg;

    answer->came = true;
    answer->code = error != NULL ? error->code : ANSWER_OK;
    if (error == NULL) {
        answer->run = *run;
    }
}

static void submit_follower(size_t host, struct script_answer *ret)
{
    const struct runs_submit_args args = { .job = STR("job"),
                                           .trigger = RUN_TRIGGER_AFTER,
                                           .idempotency_key = STR("after:key"),
                                           .request_hash = { 1 } };
    struct virtual_host *was = virtual_be(&virtual_hosts[host]);

    ret->came = false;
    runs_submit(virtual_hosts[host].node, &args, on_follower_submitted, ret);
    (void)virtual_be(was);
    SCRIPT_AWAIT(ret->came);
}

/* The second submit is that of a node which adopts a stale replica of the preceding run. */
SCENARIO(the_key_of_a_follower_holds_while_all_nodes_with_its_run_are_down)
{
    begin_cluster(5, 2);
    submit_follower(0, &first);
    const size_t replica = script_host_of(first.run.replica_nodes[0]);
    const size_t other = replica == 1 ? 2 : 1;
    script_pass(15);
    script_power_off(0);
    script_power_off(replica);
    script_pass(15);
    submit_follower(other, &second);
    assert_int_equal(second.code, ANSWER_KEY_IN_FLIGHT);
    virtual_node_start(&virtual_hosts[replica]);
    script_pass(15);
    submit_follower(other, &second);
    assert_int_equal(second.code, ANSWER_OK);
    assert_int_equal(second.run.created_us, first.run.created_us);
    virtual_cluster_stop();
}

SCENARIO(a_key_holds_when_a_slow_arbiter_is_not_waited_for)
{
    begin_cluster(3, 2);
    script_intercept(0, 2, "claim", VIRTUAL_HELD);
    for (char key[] = "a"; key[0] <= 'b'; key[0]++) { /* for the second key n2 is known as slow */
        const struct ulid id = script_accept(0, key).id;
        assert_true(ulid_eq(script_accept(2, key).id, id));
    }
    virtual_cluster_stop();
}

SCENARIO(keys_hold_when_other_nodes_stand_in_for_dead_arbiters)
{
    begin_cluster(5, 2);
    script_set_minority_wait(0);
    for (size_t host = 2; host < 5; host++) {
        script_power_off(host);
    }
    for (size_t host = 2; host < 5; host++) {
        SCRIPT_AWAIT(!virtual_node_sees(&virtual_hosts[0], &virtual_hosts[host]) &&
                     !virtual_node_sees(&virtual_hosts[1], &virtual_hosts[host]));
    }
    for (char key[] = "a"; key[0] <= 'h'; key[0]++) {
        const struct ulid id = script_accept(0, key).id;
        assert_true(ulid_eq(script_accept(1, key).id, id));
    }
    assert_int_not_equal(virtual_hosts[0].node->runs->claims->short_of_quorum, 0);
    virtual_cluster_stop();
}

SCENARIO(a_run_is_refused_when_no_arbiter_of_its_key_responds)
{
    begin_cluster(5, 1);
    for (size_t host = 1; host < 5; host++) {
        script_intercept(0, host, "claim", VIRTUAL_RESET);
    }
    first.code = ANSWER_OK;
    for (char key[] = "a"; key[0] <= 'z' && first.code == ANSWER_OK; key[0]++) {
        script_submit(0, key, &first); /* n0 is an arbiter of some keys */
        SCRIPT_AWAIT(first.came);
    }
    assert_int_equal(first.code, ANSWER_STARTING);
    virtual_cluster_stop();
}

SCENARIO(a_key_is_not_stranded_while_a_node_with_a_slow_clock_accepts_its_run)
{
    script_begin(&(struct script_cluster){ test_seed("claim"), 3, 2, 1 });
    script_apply(0, "");
    virtual_hosts[0].wall_off_us = virtual_hosts[1].wall_off_us - INT64_C(20) * 1000000;
    script_intercept(0, 1, "replicate", VIRTUAL_HELD);
    script_intercept(0, 2, "replicate", VIRTUAL_HELD);
    script_submit(0, "key", &first);
    SCRIPT_AWAIT(script_seen.requests == 1);
    script_submit(1, "key", &second);
    SCRIPT_AWAIT(first.came && second.came);
    assert_int_equal(first.code, ANSWER_OK);
    assert_true(second.code == ANSWER_KEY_IN_FLIGHT || ulid_eq(second.run.id, first.run.id));
    virtual_cluster_stop();
}

static void repeat_key_beside_hidden_owner(bool is_cut_off)
{
    begin_cluster(3, 3);
    script_intercept(0, 2, "replicate", VIRTUAL_HELD);
    script_submit(0, "key", &first);
    SCRIPT_AWAIT(script_seen.requests == 1);
    script_submit(1, "key", &second);
    script_pass(1);
    struct virtual_host *was = virtual_be(&virtual_hosts[1]);
    struct member owner = *member_find(virtual_hosts[1].node, STR("n0"));
    owner.hidden = true;
    owner.is_cut_off = is_cut_off;
    owner.fitness = is_cut_off ? FITNESS_DISK : FITNESS_ACTIVE;
    member_add_or_update(virtual_hosts[1].node, &owner);
    (void)virtual_be(was);
    SCRIPT_AWAIT(first.came && second.came);
    assert_int_not_equal(first.code, ANSWER_OK);
    assert_int_not_equal(second.code, ANSWER_OK);
    virtual_cluster_stop();
}

SCENARIO(the_replica_of_an_owner_that_is_cut_off_is_no_acceptance)
{
    repeat_key_beside_hidden_owner(true);
}

SCENARIO(the_replica_of_an_owner_that_is_hidden_for_its_certificate_is_no_acceptance)
{
    repeat_key_beside_hidden_owner(false);
}
