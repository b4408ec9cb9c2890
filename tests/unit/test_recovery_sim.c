/* What survives when nodes return after an outage (tests/lib/virtual_cluster.h). */
#include <stdio.h>

#include "agent/base/uv_bodies.h"
#include "agent/cluster/uv_roster.h"
#include "agent/node/uv_node.h"
#include "tests/lib/cases.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_cluster.h"

enum { NODES = 3, SECOND_US = 1000000, RUNS = 6 };

static struct virtual_cluster cluster;
static struct {
    struct ulid runs[RUNS];
    size_t runs_len;
    struct run record;
} seen;

static void pass_seconds(uint64_t seconds)
{
    virtual_run(virtual_now_us() + seconds * SECOND_US);
}

static void on_start(struct virtual_host *h)
{
}

/* Here and below, `hosts` has a digit for each host. */
static void start_nodes(const char *hosts)
{
    for (; *hosts != '\0'; hosts++) {
        virtual_node_start(&virtual_hosts[*hosts - '0']);
    }
}

static void cut_power(const char *hosts)
{
    for (; *hosts != '\0'; hosts++) {
        virtual_node_kill(&virtual_hosts[*hosts - '0'], true);
    }
    pass_seconds(3);
}

static void start_cluster(uint64_t run_seconds)
{
    if (virtual_hosts != NULL) {
        virtual_cluster_stop(); /* left by a case that failed */
    }
    memset(&seen, 0, sizeof seen);
    cluster = (struct virtual_cluster){ .seed = test_seed("recovery"),
                                        .nodes = NODES,
                                        .on_start = on_start };
    settings_defaults(&cluster.settings);
    virtual_network = (struct virtual_network){ .delay_max_us = 1000 };
    virtual_jobs = (struct virtual_jobs){ .run_min_us = run_seconds * SECOND_US,
                                          .run_max_us = run_seconds * SECOND_US,
                                          .write_permille = 1000,
                                          .slots = RUNS };
    virtual_cluster_start(&cluster);
    start_nodes("012");
    pass_seconds(10);
}

static void on_accepted(void *arg, const struct answer_error *error, const struct run *run,
                        bool replayed)
{
    assert_null(error);
    seen.runs[seen.runs_len++] = run->id;
}

/* Submits RUNS runs at n0. Every second run executes there, and the others on n1. */
static void submit_runs(void)
{
    struct virtual_host *was = virtual_be(&virtual_hosts[0]);
    char text[128];

    for (unsigned i = 0; i < RUNS; i++) {
        (void)snprintf(text, sizeof text,
                       "{\"image\":\"" VIRTUAL_IMAGE "\",\"command\":[\"/job\"],"
                       "\"require\":[\"node.name=n%u\"]}",
                       i % 2);
        const struct runs_submit_args s = { .document = str_of(text), .trigger = RUN_TRIGGER_API };
        runs_submit(virtual_hosts[0].node, &s, on_accepted, NULL);
    }
    (void)virtual_be(was);
    pass_seconds(20);
    assert_int_equal(seen.runs_len, RUNS);
}

static void on_record(void *arg, const struct answer_error *error, const struct run *run,
                      bool replayed)
{
    assert_null(error);
    seen.record = *run;
}

/* Returns the record of run number i, as n2 finds it. */
static const struct run *read_record(size_t i)
{
    struct virtual_host *was = virtual_be(&virtual_hosts[2]);

    seen.record.attempt = 0;
    runs_get_anywhere(virtual_hosts[2].node, seen.runs[i], on_record, NULL);
    (void)virtual_be(was);
    while (seen.record.attempt == 0) {
        virtual_run(virtual_now_us() + 1000);
    }
    return &seen.record;
}

/* ---- attempts ---- */

TEST(a_run_that_loses_power_is_retried_three_times_wherever_it_ran)
{
    start_cluster(600);
    submit_runs();
    for (unsigned cuts = 1; cuts <= 4; cuts++) {
        cut_power("012");
        start_nodes("012");
        pass_seconds(45);
        for (size_t i = 0; i < RUNS; i++) {
            const struct run *run = read_record(i);
            assert_int_equal(run->state, cuts <= 3 ? RUN_RUNNING : RUN_LOST);
            assert_int_equal(run->retries, cuts <= 3 ? cuts : 3);
        }
    }
    virtual_cluster_stop();
}
