/* Finding runs in a large cluster of whole nodes (tests/lib/virtual_cluster.h). */
#include "agent/node/node.h"
#include "agent/runs/uv_runs.h"
#include "tests/lib/cases.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_cluster.h"

enum { NODES = 70, SECOND_US = 1000000 };

static struct ulid runs[NODES];
static size_t accepted, found;

static void on_start(struct virtual_host *h)
{
}

static void on_accepted(void *arg, const struct answer_error *error, const struct run *run,
                        bool replayed)
{
    virtual_check(error == NULL, "a run is refused: %s", error != NULL ? error->detail : "");
    if (error == NULL) {
        runs[accepted++] = run->id;
    }
}

static void on_found(void *arg, const struct answer_error *error, const struct run *run,
                     bool replayed)
{
    found += error == NULL;
}

static void pass_seconds(uint64_t seconds)
{
    virtual_run(virtual_now_us() + seconds * SECOND_US);
}

TEST(every_run_is_found_among_more_members_than_are_asked_at_once)
{
    static struct virtual_cluster cluster = { .nodes = NODES, .on_start = on_start };
    const struct runs_submit_args submit = { .document = STR("{\"image\":\"" VIRTUAL_IMAGE
                                                             "\",\"command\":[\"/job\"]}"),
                                             .trigger = RUN_TRIGGER_API };

    settings_defaults(&cluster.settings);
    cluster.settings.store.min_free_bytes = 0;
    cluster.settings.store.replicas = 1; /* only its owner knows a run */
    cluster.seed = test_seed("locate");
    virtual_network = (struct virtual_network){ .delay_max_us = 1000 };
    virtual_jobs = (struct virtual_jobs){ .run_min_us = 5000, .run_max_us = 50000, .slots = 3 };
    virtual_cluster_start(&cluster);
    for (size_t i = 0; i < NODES; i++) {
        virtual_node_start(&virtual_hosts[i]);
    }
    pass_seconds(4);
    for (size_t i = 0; i < NODES; i++) {
        struct virtual_host *was = virtual_be(&virtual_hosts[i]);
        runs_submit(virtual_hosts[i].node, &submit, on_accepted, NULL);
        (void)virtual_be(was);
    }
    pass_seconds(2);
    assert_int_equal(accepted, NODES);
    struct virtual_host *was = virtual_be(&virtual_hosts[0]);
    for (size_t i = 0; i < NODES; i++) {
        runs_get_record_from_any_node(virtual_hosts[0].node, runs[i], on_found, NULL);
    }
    (void)virtual_be(was);
    pass_seconds(3);
    assert_int_equal(found, NODES);
    virtual_cluster_stop();
}
