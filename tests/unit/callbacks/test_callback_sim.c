/* The ids of call-backs through failovers, and call-backs beyond a node's memory
 * (tests/lib/virtual_script.h). */
#include <stdio.h>

#include "agent/triggers/callbacks/uv_callbacks_internal.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"

#define RECEIVER "{\"url\":\"http://" VIRTUAL_RECEIVER "/\"}"
#define CALLBACK ",\"callbacks\":[" RECEIVER "]"
#define FOUR RECEIVER "," RECEIVER "," RECEIVER "," RECEIVER

enum { HEARD_MAX = 16 };

static struct receiver {
    int status;
    size_t len;
    char ids[HEARD_MAX][64];
    size_t accepted;
} receiver;

static int on_callback(const char *webhook_id, struct str body)
{
    if (receiver.len < HEARD_MAX) {
        (void)str_copy(receiver.ids[receiver.len], sizeof receiver.ids[0], str_of(webhook_id));
    }
    receiver.len++;
    receiver.accepted += receiver.status == 204 ? 1 : 0;
    return receiver.status;
}

static void begin_cluster(uint32_t nodes, const char *document, int status)
{
    script_begin(&(struct script_cluster){
        .seed = test_seed("callback"), .nodes = nodes, .replicas = nodes });
    receiver = (struct receiver){ .status = status };
    virtual_receive = on_callback;
    script_apply(0, document);
}

static void assert_heard(size_t nth, struct ulid run, const char *suffix)
{
    char expected[64];

    (void)snprintf(expected, sizeof expected, "%s%s", ULID_TEXT(run), suffix);
    assert_string_equal(receiver.ids[nth], expected);
}

SCENARIO(the_real_end_after_lost_has_another_id)
{
    begin_cluster(2, CALLBACK ",\"retries\":{\"max\":0},\"require\":[\"node.name=n0\"]", 204);
    const struct ulid id = script_accept(0, "").id;
    SCRIPT_AWAIT(script_record(1, id).state == RUN_RUNNING);
    virtual_hosts[0].group = 1;
    SCRIPT_AWAIT(receiver.len == 1);
    script_finish(0);
    SCRIPT_AWAIT(script_record(0, id).state == RUN_SUCCEEDED);
    virtual_hosts[0].group = 0;
    SCRIPT_AWAIT(script_record(1, id).state == RUN_SUCCEEDED && receiver.len >= 2);
    assert_heard(0, id, ".1.0.lost");
    assert_heard(1, id, ".1.0");
    virtual_cluster_stop();
}

/* n0 reports a failure in vain, and dies. Returns the run when n1 has reported it again. */
static struct ulid report_failure_from_two_owners(void)
{
    begin_cluster(2, CALLBACK ",\"retries\":{\"max\":0}", 503);
    virtual_jobs.run_min_us = virtual_jobs.run_max_us = 1000;
    virtual_jobs.fail_permille = 1000;
    const struct ulid id = script_accept(0, "").id;
    SCRIPT_AWAIT(receiver.len == 1 && script_record(1, id).state == RUN_FAILED);
    script_power_off(0);
    SCRIPT_AWAIT(receiver.len == 2);
    virtual_cluster_stop();
    return id;
}

SCENARIO(a_failure_keeps_its_id_through_a_failover)
{
    const struct ulid id = report_failure_from_two_owners();

    assert_heard(0, id, ".1.0.failed");
    assert_heard(1, id, ".1.0.failed");
}

/* The tenants' shares and the real size of the memory are left to the system tests. */
SCENARIO(call_backs_beyond_the_memory_wait_on_disk_and_hold_up_no_new_ones)
{
    enum { ROOM = 20, RUNS = 15, ALL = 4 * RUNS };
    struct share_claim others = { .pool = NULL };

    begin_cluster(1, ",\"callbacks\":[" FOUR "]", 503);
    virtual_jobs.run_min_us = virtual_jobs.run_max_us = 1000;
    struct callbacks *c = virtual_hosts[0].node->callbacks;
    assert_true(share_take(&c->waiting, CALLBACKS_MAX, &others, "", CALLBACKS_MAX - ROOM));
    for (size_t i = 0; i < RUNS; i++) {
        (void)script_accept(0, "");
    }
    SCRIPT_AWAIT(receiver.len == 2 * ALL); /* the next tries follow in five minutes */
    script_pass(5);
    assert_int_equal(c->ids.len, ROOM);
    assert_int_equal(c->backlog.len, ALL - ROOM);

    receiver.status = 204;
    (void)script_accept(0, "");
    script_pass(1);
    assert_int_equal(receiver.accepted, 4);
    script_pass(400);
    assert_int_equal(receiver.accepted, ALL + 4);
    assert_int_equal(c->backlog.len, 0);
    assert_int_equal(c->dropped_total, 0);
    share_give(&others);
    virtual_cluster_stop();
}
