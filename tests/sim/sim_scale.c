/*
 * What a run, an idle minute and an overload cost each node, in clusters of n and of 10 n whole
 * nodes. The bounds are the same for both sizes. The same seed gives the same lines.
 *
 *   sim_scale [--nodes N] [--seed N] [--log]
 */
#include <stdio.h>
#include <string.h>

#include "agent/cluster/uv_fitness.h"
#include "agent/cluster/uv_roster.h"
#include "agent/gossip/uv_gossip.h"
#include "agent/runs/batches/progress.h"
#include "common/str.h"
#include "tests/lib/virtual_play.h"
#include "tests/lib/virtual_script.h"
#include "tests/lib/virtual_split.h"

enum {
    SECOND_US = 1000000,
    SLOTS = 4,
    RUNS_PER_NODE = 30,
    FAR_US = 80000,              /* the longest delay of a message; a round trip takes 80 ms */
    OVERLOAD_US = 5 * SECOND_US, /* the same in an overload */
    OVERLOAD_S = 60,
    RECOVERY_MAX_S = 60,
};

static struct {
    uint64_t all, records, probes;
    unsigned ended;
} seen;

static void count_request(const struct virtual_host *from, const struct virtual_host *to,
                          const char *target, struct str body)
{
    seen.all++;
    seen.records += strcmp(target, "/v1/peer/replicate") == 0;
    seen.probes += strcmp(target, "/v1/peer/probe") == 0;
}

static void count_end(const struct virtual_execution *x)
{
    seen.ended++;
}

static void ignore_start(struct virtual_host *h)
{
}

static uint64_t sum_gossip_counter(enum gossip_counter counter)
{
    uint64_t sum = 0;

    for (uint32_t i = 0; i < virtual_hosts_len; i++) {
        sum += gossip_counter(gossip_shell_core(virtual_hosts[i].gossip), counter);
    }
    return sum;
}

static bool is_cluster_active(void)
{
    for (uint32_t i = 0; i < virtual_hosts_len; i++) {
        struct virtual_host *was = virtual_be(&virtual_hosts[i]);
        const struct node *n = virtual_hosts[i].node;
        bool is_active = fitness_is_active(n) && roster_count_replica_nodes(n) == virtual_hosts_len;
        for (uint32_t k = 0; k < virtual_hosts_len; k++) {
            is_active = is_active && virtual_node_sees(&virtual_hosts[i], &virtual_hosts[k]);
        }
        (void)virtual_be(was);
        if (!is_active) {
            return false;
        }
    }
    return true;
}

static void check_figure(const char *name, double value, double most)
{
    printf("%s scale, %u nodes: %s: %.2f (at most %g)\n", value <= most ? "ok  " : "FAIL",
           virtual_hosts_len, name, value, most);
    virtual_check(value <= most, "%s", name);
}

static void start_cluster(uint64_t seed, uint32_t nodes)
{
    static struct virtual_cluster cluster;

    cluster = (struct virtual_cluster){ .seed = seed, .nodes = nodes, .on_start = ignore_start };
    settings_defaults(&cluster.settings);
    cluster.settings.cluster.minority_wait_ms = VIRTUAL_MINORITY_WAIT_MS;
    virtual_network = (struct virtual_network){ .delay_max_us = 1000 };
    virtual_jobs =
        (struct virtual_jobs){ .run_min_us = 100000, .run_max_us = 300000, .slots = SLOTS };
    virtual_sent = count_request;
    virtual_box_ended = count_end;
    virtual_cluster_start(&cluster);
    for (uint32_t i = 0; i < nodes; i++) {
        virtual_hosts[i].wall_off_us = 0;
        virtual_node_start(&virtual_hosts[i]);
    }
    SCRIPT_AWAIT(is_cluster_active());
    script_apply(0, ",\"require\":[\"node.name!=n0\"]");
    script_pass(20);
}

/* Plays a batch whose runs all execute on other nodes than their owner. Returns its seconds. */
static double play_batch(unsigned runs)
{
    const uint64_t began_us = virtual_now_us();
    char document[32];

    (void)snprintf(document, sizeof document, "{\"count\":%u}", runs);
    memset(&seen, 0, sizeof seen);
    (void)script_accept_batch(0, document);
    SCRIPT_AWAIT(seen.ended >= runs);
    const double seconds = (double)(virtual_now_us() - began_us) / SECOND_US;
    script_pass(1);
    return seconds;
}

static void measure_runs(void)
{
    const unsigned runs = RUNS_PER_NODE * (virtual_hosts_len - 1);

    (void)play_batch(runs);
    const double near_s = play_batch(runs);
    check_figure("requests for a run", (double)(seen.all - seen.records) / runs, 3.2);
    check_figure("requests that carry its replicas", (double)seen.records / runs, 2.5);
    check_figure("probes in a batch", (double)seen.probes, 0);
    virtual_network.delay_max_us = FAR_US;
    const double far_s = play_batch(runs);
    check_figure("requests for a run 80 ms away", (double)(seen.all - seen.records) / runs, 3.5);
    /* A batch has few runs in the queue, each for two round trips: to its replica and its executor.
     * That limit decides from about 50 nodes. */
    const double limit_s = 2.0 * FAR_US / SECOND_US * runs / PROGRESS_WAITING_MAX;
    check_figure("a batch's time 80 ms away, to that nearby or its queue's limit",
                 far_s / (near_s > limit_s ? near_s : limit_s), 2);
    virtual_network.delay_max_us = 1000;
}

static void measure_idle_minute(void)
{
    script_pass(20);
    memset(&seen, 0, sizeof seen);
    const uint64_t packets = sum_gossip_counter(GOSSIP_C_PACKETS_OUT);
    script_pass(60);
    check_figure("requests of a node in an idle minute", (double)seen.all / virtual_hosts_len, 5);
    check_figure(
        "datagrams of a node in an idle second",
        (double)(sum_gossip_counter(GOSSIP_C_PACKETS_OUT) - packets) / virtual_hosts_len / 60, 10);
}

/* Every message takes seconds, as when all nodes lack processor time. Whatever a node sends then
 * adds to the overload, above all a connection. */
static void measure_overload(void)
{
    const double node_seconds = (double)virtual_hosts_len * OVERLOAD_S;
    const uint64_t streams = sum_gossip_counter(GOSSIP_C_STREAMS_OUT);

    memset(&seen, 0, sizeof seen);
    virtual_network.delay_max_us = OVERLOAD_US;
    script_pass(OVERLOAD_S);
    const double opened = (double)(sum_gossip_counter(GOSSIP_C_STREAMS_OUT) - streams);
    const double probes = (double)seen.probes;
    const double requests = (double)seen.all;
    virtual_network.delay_max_us = 1000;
    const uint64_t ended_us = virtual_now_us();
    SCRIPT_AWAIT(is_cluster_active());
    check_figure("probes of a node in a second of overload", probes / node_seconds, 1.5);
    check_figure("requests of a node in a second of overload", requests / node_seconds, 5);
    check_figure("gossip connections of a node in a second of overload", opened / node_seconds, 15);
    check_figure("seconds until all nodes are active after the overload",
                 (double)(virtual_now_us() - ended_us) / SECOND_US, RECOVERY_MAX_S);
}

int main(int argc, char **argv)
{
    uint64_t seed = 1;
    uint64_t nodes = 3;

    for (int i = 1; i < argc; i++) {
        uint64_t *value = strcmp(argv[i], "--seed") == 0    ? &seed
                          : strcmp(argv[i], "--nodes") == 0 ? &nodes
                                                            : NULL;
        if (strcmp(argv[i], "--log") == 0) {
            virtual_play_log("scale");
        } else if (value == NULL || ++i == argc || str_u64(str_of(argv[i]), value) != 0 ||
                   nodes < 2 || nodes > 100) {
            printf("usage: sim_scale [--nodes 2..100] [--seed N] [--log]\n");
            return 2;
        }
    }
    for (uint32_t factor = 1; factor <= 10; factor *= 10) {
        start_cluster(seed, (uint32_t)nodes * factor);
        measure_runs();
        measure_idle_minute();
        measure_overload();
        virtual_cluster_stop();
    }
    return 0;
}
