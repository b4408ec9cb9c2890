/* A job with a rate on whole nodes (tests/lib/virtual_cluster.h): clients submit its runs anywhere
 * while nodes are killed, and every start is seen by the launchers. */
#include <string.h>

#include "agent/node/node.h"
#include "agent/runs/uv_runs.h"
#include "common/insist.h"
#include "tests/lib/cases.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_cluster.h"

enum { NODES = 4, STARTS_MAX = 4096, SECOND_US = 1000000, RATE = 10, PERIOD_S = 5 };

static struct {
    uint64_t at_us[STARTS_MAX];
    size_t starts, submitted;
    struct accepted {
        struct ulid id;
        uint64_t at_us, started_us; /* 0: it has not started */
    } runs[STARTS_MAX];
    bool is_applied;
} seen;

static void on_began(const struct virtual_host *h, struct ulid run, uint32_t attempt)
{
    INSIST(seen.starts < STARTS_MAX);
    seen.at_us[seen.starts++] = virtual_now_us();
    for (size_t i = 0; i < seen.submitted; i++) {
        if (ulid_eq(seen.runs[i].id, run)) {
            seen.runs[i].started_us = virtual_now_us();
        }
    }
}

static void on_start(struct virtual_host *h)
{
}

static void on_applied(void *arg, const struct answer_error *error, const struct job *job,
                       bool created, bool changed)
{
    virtual_check(error == NULL, "the job is refused: %s", error != NULL ? error->detail : "");
    seen.is_applied = true;
}

static void on_submitted(void *arg, const struct answer_error *error, const struct run *run,
                         bool replayed)
{
    if (error == NULL) {
        INSIST(seen.submitted < STARTS_MAX);
        seen.runs[seen.submitted++] = (struct accepted){ run->id, virtual_now_us(), 0 };
    }
}

static void submit(struct virtual_host *h)
{
    const struct runs_submit_args s = { .job = STR("sync"), .trigger = RUN_TRIGGER_API };
    struct virtual_host *was = virtual_be(h);

    runs_submit(h->node, &s, on_submitted, NULL);
    (void)virtual_be(was);
}

static void begin(uint64_t seed, uint32_t nodes)
{
    static struct virtual_cluster cluster;

    settings_defaults(&cluster.settings);
    cluster.settings.store.min_free_bytes = 0;
    cluster.seed = seed;
    cluster.nodes = nodes;
    cluster.on_start = on_start;
    virtual_network = (struct virtual_network){ .delay_max_us = 1000 };
    virtual_jobs = (struct virtual_jobs){ .run_min_us = 5000, .run_max_us = 500000, .slots = 3 };
    virtual_cluster_start(&cluster);
    virtual_sent = NULL;
    virtual_box_began = on_began;
    memset(&seen, 0, sizeof seen);
    for (uint32_t i = 0; i < nodes; i++) {
        virtual_hosts[i].wall_off_us = 0; /* a dead node's starts count by its own clock */
        virtual_node_start(&virtual_hosts[i]);
    }
    virtual_run(virtual_now_us() + 20 * (uint64_t)SECOND_US);
    struct virtual_host *was = virtual_be(&virtual_hosts[0]);
    node_job_put(virtual_hosts[0].node, CALLER_NODE, STR("sync"),
                 STR("{\"image\":\"" VIRTUAL_IMAGE "\",\"command\":[\"/job\"],\"rate\":\"10/5s\"}"),
                 0, on_applied, NULL);
    (void)virtual_be(was);
    virtual_run(virtual_now_us() + 5 * (uint64_t)SECOND_US);
    assert_true(seen.is_applied);
}

/* The most starts in any period. */
static size_t most(void)
{
    size_t best = 0;

    for (size_t i = 0, first = 0; i < seen.starts; i++) {
        while (seen.at_us[i] - seen.at_us[first] >= PERIOD_S * (uint64_t)SECOND_US) {
            first++;
        }
        best = i - first + 1 > best ? i - first + 1 : best;
    }
    return best;
}

/* Twice as many runs as may start, for so long. kill_s: a node is killed so often; 0: never. */
static void live(uint64_t seed, uint64_t seconds, uint64_t kill_s)
{
    struct virtual_host *down = NULL;

    begin(seed, NODES);
    for (uint64_t s = 0; s < seconds; s++) {
        for (int i = 0; i < 2 * RATE / PERIOD_S; i++) {
            struct virtual_host *h = &virtual_hosts[virtual_between(0, NODES - 1)];
            if (virtual_node_is_ready(h)) {
                submit(h);
            }
        }
        if (kill_s != 0 && s % kill_s == kill_s / 2) {
            down = &virtual_hosts[virtual_between(0, NODES - 1)];
            virtual_node_kill(down, false);
        } else if (down != NULL && virtual_node_is_down(down) && s % kill_s == 0) {
            virtual_node_start(down);
        }
        virtual_run(virtual_now_us() + SECOND_US);
    }
    virtual_cluster_stop();
}

/* How often a run started while an older run, by the clocks of the accepting nodes, had been
 * waiting for a period and never started. Starts of the last period may still be under way. */
static size_t overtaken(void)
{
    const uint64_t period_us = PERIOD_S * (uint64_t)SECOND_US;
    const uint64_t last_us = seen.at_us[seen.starts - 1];
    size_t n = 0;

    for (const struct accepted *a = seen.runs; a < seen.runs + seen.submitted; a++) {
        for (const struct accepted *b = seen.runs; b < seen.runs + seen.submitted; b++) {
            n += a->started_us == 0 && a->at_us + period_us < b->started_us &&
                 b->started_us + period_us < last_us && ulid_ms(a->id) + 1000 < ulid_ms(b->id);
        }
    }
    return n;
}

TEST(no_period_has_more_starts)
{
    uint64_t seed = test_seed("rate_sim");

    for (uint64_t i = 0; i < 2; i++) {
        live(seed + i, 40, 0);
        assert_in_range(most(), 1, RATE);
        assert_in_range(seen.starts, 40 / PERIOD_S * RATE * 8 / 10, 40 / PERIOD_S * RATE + RATE);
        assert_int_equal(overtaken(), 0);
    }
}

TEST(nor_when_nodes_are_killed)
{
    uint64_t seed = test_seed("rate_sim");

    for (uint64_t i = 0; i < 3; i++) {
        live(seed + i, 100, 20);
        assert_in_range(most(), 1, RATE);
        assert_true(seen.starts > 100 / PERIOD_S * RATE / 4);
    }
}

/* Submits runs to the first node until it has started `total`. Each submission makes the node check
 * the rate. */
static void submit_until_started(size_t total)
{
    for (int i = 0; seen.starts < total; i++) {
        assert_true(i < 1000);
        submit(&virtual_hosts[0]);
        virtual_run(virtual_now_us() + SECOND_US / 20);
    }
}

/* A restarted node counts `stored` starts from its store and the rest as they happen, all while its
 * loop's cached time is behind the clock, as at the end of a long iteration. */
static void count_starts_with_lag(size_t stored)
{
    begin(test_seed("rate_sim"), 1);
    struct virtual_host *h = &virtual_hosts[0];

    virtual_jobs.run_max_us = virtual_jobs.run_min_us;
    submit_until_started(stored);
    virtual_run(virtual_now_us() + SECOND_US);
    virtual_node_kill(h, false);
    virtual_run(virtual_now_us() + SECOND_US / 2);
    h->loop_lag_us = 5 * SECOND_US / 2; /* more than the unpacking of the image delays a start */
    virtual_node_start(h);
    virtual_run(virtual_now_us() + SECOND_US);
    submit_until_started(RATE);
    h->loop_lag_us = 0;
    submit_until_started(2 * (size_t)RATE);
    virtual_cluster_stop();
    assert_int_equal(most(), RATE);
}

TEST(a_busy_loop_counts_stored_starts_for_the_whole_period)
{
    count_starts_with_lag(RATE);
}

TEST(a_busy_loop_counts_new_starts_for_the_whole_period)
{
    count_starts_with_lag(0);
}
