/* What a backlog of queued runs costs between whole nodes (tests/lib/virtual_script.h). */
#include <string.h>

#include "agent/runs/replicas/uv_ownership.h"
#include "common/log.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"

enum {
    NODES = 3,
    FEW = 20,
    MANY = 10 * FEW,
    MOST = 500, /* a replica node's share of so many records exceeds PEER_MSG_ANSWER_MAX */
    AT_ONCE = FEW,
    RECORD_BYTES = 1000, /* a record has more */
};

static struct ulid ids[MOST];
static size_t ids_len;
static bool is_done;

static void on_paused(void *arg, const struct answer_error *error, struct str text)
{
    assert_null(error);
    is_done = true;
}

/* Makes the backlog of n0 so long. */
static void grow_backlog(size_t len)
{
    static struct script_answer answers[AT_ONCE];

    while (ids_len < len) {
        for (size_t i = 0; i < AT_ONCE; i++) {
            script_submit(0, "", &answers[i]);
        }
        for (size_t i = 0; i < AT_ONCE; i++) {
            SCRIPT_AWAIT(answers[i].came);
            assert_int_equal(answers[i].code, ANSWER_OK);
            ids[ids_len++] = answers[i].run.id;
        }
    }
    script_pass(2);
}

static void begin_with_backlog(size_t len)
{
    script_begin(&(struct script_cluster){ test_seed("unchanged"), NODES, 2, 1 });
    script_apply(0, "");
    struct virtual_host *was = virtual_be(&virtual_hosts[0]);
    is_done = false;
    runs_set_job_paused(virtual_hosts[0].node, CALLER_NODE, STR("job"), true, on_paused, NULL);
    (void)virtual_be(was);
    SCRIPT_AWAIT(is_done);
    ids_len = 0;
    grow_backlog(len);
}

static uint64_t count_replica_bytes(void)
{
    return virtual_get_traffic("replicate").bytes + virtual_get_traffic("copies").bytes;
}

/* Each replica node asks the owner once in this time. */
static uint64_t measure_round_bytes(void)
{
    virtual_reset_traffic();
    script_pass(CONTACT_ASK_MS / 1000 + 2);
    return count_replica_bytes();
}

static void start_and_settle(size_t host)
{
    virtual_reset_traffic();
    virtual_node_start(&virtual_hosts[host]);
    SCRIPT_AWAIT(virtual_node_is_ready(&virtual_hosts[host]) &&
                 fitness_is_active(virtual_hosts[host].node));
    script_pass(20);
}

static size_t count_owned_runs(size_t host)
{
    size_t count = 0;
    struct run run;

    for (size_t i = 0; i < ids_len; i++) {
        count += job_core_run(get_run_queue(virtual_hosts[host].node), ids[i], &run);
    }
    return count;
}

static void on_stored(void *arg, int status)
{
    assert_int_equal(status, 0);
    is_done = true;
}

/* Writes a replica into a host's store, without its owner's knowledge. */
static void plant_replica(size_t host, const struct run *run)
{
    static struct job_replica v;
    AUTO_BUF struct buf text = BUF_INIT(65536);
    struct node *n = virtual_hosts[host].node;
    struct json_w w;

    json_w_init(&w, &text, false);
    run_to_record(&w, run);
    v = (struct job_replica){ .run = *run, .record = buf_str(&text), .full = true };
    v.spec = STR("{\"image\":\"" VIRTUAL_IMAGE "\",\"command\":[\"/job\"]}");
    is_done = false;
    job_store_replicate(n->store, &n->scope, &v, 1, on_stored, NULL);
    SCRIPT_AWAIT(is_done);
}

SCENARIO(an_idle_minute_costs_the_same_with_ten_times_the_backlog)
{
    begin_with_backlog(FEW);
    assert_in_range(measure_round_bytes(), 1, 200);
    grow_backlog(MANY);
    assert_in_range(measure_round_bytes(), 1, 200);
    assert_int_equal(virtual_get_traffic("replicate").requests, 0);
    virtual_cluster_stop();
}

SCENARIO(a_stale_replica_is_mended_for_the_price_of_a_few_records)
{
    begin_with_backlog(MANY);
    struct run stale = script_record(0, ids[MANY / 2]);
    const size_t host = script_host_of(stale.replica_nodes[0]);
    stale.queued_us -= 1000000;
    plant_replica(host, &stale);
    assert_in_range(measure_round_bytes(), RECORD_BYTES, 4 * RECORD_BYTES);
    assert_int_equal(script_record(host, stale.id).queued_us, stale.queued_us + 1000000);
    assert_in_range(measure_round_bytes(), 1, 200);
    virtual_cluster_stop();
}

SCENARIO(a_run_that_its_owner_lacks_is_found_in_a_backlog)
{
    begin_with_backlog(MANY);
    struct run lacked = script_record(0, ids[MANY / 2]);
    const size_t host = script_host_of(lacked.replica_nodes[0]);
    lacked.id.b[12] ^= 0x80;
    plant_replica(host, &lacked);
    assert_in_range(measure_round_bytes(), RECORD_BYTES, 10 * RECORD_BYTES);
    assert_true(script_owns_run(host, lacked.id));
    virtual_cluster_stop();
}

SCENARIO(a_restart_sends_no_record_of_an_unchanged_backlog)
{
    begin_with_backlog(MANY);
    for (size_t host = 0; host < 2; host++) { /* the owner, then a replica node */
        virtual_node_quit(&virtual_hosts[host]);
        SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[host]));
        start_and_settle(host);
        assert_in_range(count_replica_bytes(), 1, 150 * MANY);
    }
    assert_int_equal(count_owned_runs(0), MANY);
    assert_in_range(measure_round_bytes(), 1, 200);
    virtual_cluster_stop();
}

SCENARIO(a_replica_node_with_a_new_disk_gets_the_backlog_again)
{
    begin_with_backlog(FEW);
    script_replace_disk(1);
    script_pass(20);
    script_power_off(0);
    SCRIPT_AWAIT(count_owned_runs(1) + count_owned_runs(2) == FEW);
    virtual_cluster_stop();
}

static unsigned drop_warnings;

static void count_drop_warning(void *arg, enum log_level level, const char *line, size_t len)
{
    drop_warnings += memmem(line, len, "this node drops", strlen("this node drops")) != NULL;
}

static void fail_backlog_over(size_t len)
{
    begin_with_backlog(len);
    script_power_off(0);
    SCRIPT_AWAIT(count_owned_runs(1) + count_owned_runs(2) == len);
    script_pass(5);
}

static void assert_backlog_has_one_owner(void)
{
    assert_int_equal(count_owned_runs(0), 0);
    assert_int_equal(count_owned_runs(1) + count_owned_runs(2), ids_len);
}

SCENARIO(the_return_of_an_owner_moves_under_4_kb_a_run_and_logs_one_line)
{
    fail_backlog_over(MANY);
    drop_warnings = 0;
    log_init(LOG_WARN, LOG_TEXT, "test", count_drop_warning, NULL, NULL);
    start_and_settle(0);
    log_set_level(LOG_ERROR);
    assert_backlog_has_one_owner();
    assert_in_range(virtual_get_traffic(NULL).bytes, RECORD_BYTES * MANY, 4000 * MANY);
    assert_int_equal(drop_warnings, 1);
    virtual_cluster_stop();
}

SCENARIO(an_owner_that_returns_learns_of_the_failover_by_its_own_requests)
{
    fail_backlog_over(MOST);
    script_intercept(1, 0, "replicate", VIRTUAL_RESET);
    script_intercept(2, 0, "replicate", VIRTUAL_RESET);
    virtual_node_start(&virtual_hosts[0]);
    SCRIPT_AWAIT(virtual_node_is_ready(&virtual_hosts[0]) && count_owned_runs(0) == 0);
    assert_backlog_has_one_owner();
    virtual_cluster_stop();
}

SCENARIO(records_are_repeated_less_often_and_fewer_at_a_time_after_timeouts)
{
    begin_with_backlog(MANY);
    script_power_off(0);
    script_intercept(1, 2, "replicate", VIRTUAL_HELD);
    SCRIPT_AWAIT(count_owned_runs(1) + count_owned_runs(2) == MANY);
    script_pass(30);
    virtual_reset_traffic();
    script_pass(60);
    assert_in_range(virtual_get_traffic("replicate").requests, 1, 10);
    assert_in_range(virtual_get_traffic("replicate").bytes, 1, 2 * MANY * RECORD_BYTES);
    script_intercept(1, 2, "replicate", VIRTUAL_DELIVERED);
    script_pass(10);
    script_power_off(1);
    virtual_node_start(&virtual_hosts[3]);
    SCRIPT_AWAIT(count_owned_runs(2) == MANY);
    virtual_cluster_stop();
}
