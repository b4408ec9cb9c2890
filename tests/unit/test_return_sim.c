/* What a node does that was away, or is taken for dead (tests/lib/virtual_cluster.h). */
#include <stdio.h>

#include "agent/gossip/gossip.h"
#include "agent/node/uv_node.h"
#include "agent/triggers/after/round.h"
#include "tests/lib/cases.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_cluster.h"

enum { NODES = 3, SECOND_US = 1000000, STARTS_MAX = 32 };

static struct {
    struct ulid starts[STARTS_MAX]; /* the runs of the job that comes after the two others */
    size_t starts_len;
    unsigned attempts;
    const char *awaited; /* a job; NULL when a run of it has succeeded */
} seen;

static void on_change(void *arg, const struct run *run)
{
    bool is_new = strcmp(run->job, "both") == 0;

    if (seen.awaited != NULL && run->state == RUN_SUCCEEDED &&
        strcmp(run->job, seen.awaited) == 0) {
        seen.awaited = NULL;
    }
    for (size_t i = 0; i < seen.starts_len; i++) {
        is_new = is_new && !ulid_eq(seen.starts[i], run->id);
    }
    if (is_new && seen.starts_len < STARTS_MAX) {
        seen.starts[seen.starts_len++] = run->id;
    }
}

static void on_start(struct virtual_host *h)
{
    assert_non_null(watch_run(h->node, NULL, on_change, h));
}

static void on_began(const struct virtual_host *h, struct ulid run, uint32_t attempt)
{
    seen.attempts++;
}

static void pass_seconds(uint64_t seconds)
{
    virtual_run(virtual_now_us() + seconds * SECOND_US);
}

static void on_applied(void *arg, const struct answer_error *error, const struct job *job,
                       bool created, bool changed)
{
    virtual_check(error == NULL, "a document is refused: %s", error != NULL ? error->detail : "");
}

static void apply(const char *name, const char *more)
{
    struct virtual_host *was = virtual_be(&virtual_hosts[0]);
    char text[256];

    (void)snprintf(text, sizeof text, "{\"image\":\"" VIRTUAL_IMAGE "\",\"command\":[\"/job\"]%s}",
                   more);
    node_job_put(virtual_hosts[0].node, CALLER_NODE, str_of(name), str_of(text), 0, on_applied,
                 NULL);
    (void)virtual_be(was);
}

static void on_accepted(void *arg, const struct answer_error *error, const struct run *run,
                        bool replayed)
{
    virtual_check(error == NULL, "a run is refused: %s", error != NULL ? error->detail : "");
}

static void submit(size_t host, const char *job)
{
    const struct runs_submit_args s = { .job = str_of(job) };
    struct virtual_host *was = virtual_be(&virtual_hosts[host]);

    runs_submit(virtual_hosts[host].node, &s, on_accepted, NULL);
    (void)virtual_be(was);
}

/* Waits for the run's end, and for what follows from that end. */
static void run_through(size_t host, const char *job)
{
    seen.awaited = job;
    submit(host, job);
    for (unsigned s = 0; seen.awaited != NULL; s++) {
        assert_true(s < 60);
        pass_seconds(1);
    }
    pass_seconds(3);
}

/* Every program takes a second, and every node has unpacked the image. */
static void begin(uint64_t replicas)
{
    static struct virtual_cluster cluster = { .nodes = NODES, .on_start = on_start };

    memset(&seen, 0, sizeof seen);
    settings_defaults(&cluster.settings);
    cluster.settings.store.replicas = replicas;
    cluster.seed = test_seed("return");
    virtual_network = (struct virtual_network){ .delay_max_us = 1000 };
    virtual_jobs =
        (struct virtual_jobs){ .run_min_us = SECOND_US, .run_max_us = SECOND_US, .slots = 3 };
    virtual_box_began = on_began;
    virtual_cluster_start(&cluster);
    for (size_t i = 0; i < NODES; i++) {
        virtual_hosts[i].wall_off_us = i == 0 ? 45 * SECOND_US : 0; /* n0 makes higher ids */
        virtual_node_start(&virtual_hosts[i]);
    }
    pass_seconds(4);
    apply("warm", "");
    apply("left", "");
    apply("right", "");
    apply("both", ",\"triggers\":{\"after\":[{\"jobs\":[\"left\",\"right\"]}]}");
    pass_seconds(16);
    for (size_t i = 0; i < NODES; i++) {
        run_through(i, "warm");
    }
    seen.attempts = 0;
}

/* The next round takes a new end of each job, and starts one run. */
static void play_round(void)
{
    const size_t before = seen.starts_len;

    run_through(1, "right");
    assert_int_equal(seen.starts_len, before);
    run_through(1, "left");
    assert_int_equal(seen.starts_len, before + 1);
}

TEST(a_round_stays_over_when_its_node_dies_right_after_the_start)
{
    begin(2);
    run_through(0, "left");
    submit(0, "right");
    for (unsigned ms = 0; ms < 5000 && seen.starts_len == 0; ms++) {
        virtual_run(virtual_now_us() + 1000);
    }
    virtual_run(virtual_now_us() + SECOND_US / 50); /* the replicas get the marks of the outboxes */
    virtual_node_kill(&virtual_hosts[0], true);
    pass_seconds(15);
    assert_int_equal(seen.starts_len, 1);
    play_round();
    virtual_cluster_stop();
}

static bool has_full_round(size_t host)
{
    struct table_walk walk = { .type = TABLE_SCHEDULE };
    struct table_row_view row;

    while (table_next(table_core(virtual_hosts[host].node->table), &walk, &row)) {
        const struct trigger_round round = trigger_round_decode(row.value);
        if (str_ends(row.key, ":count:1") && trigger_round_list_fit_jobs(&round) == 3) {
            return true;
        }
    }
    return false;
}

TEST(a_job_starts_when_the_node_of_the_last_end_dies_between_its_rows)
{
    begin(2);
    run_through(1, "left");
    virtual_hosts[0].disk_us = SECOND_US / 10;
    submit(0, "right");
    for (unsigned ms = 0; !has_full_round(1); ms++) {
        assert_true(ms < 10000);
        virtual_run(virtual_now_us() + 1000);
    }
    virtual_hosts[0].group = 1;
    virtual_node_kill(&virtual_hosts[0], true);
    pass_seconds(30);
    assert_int_equal(seen.starts_len, 1);
    play_round();
    virtual_cluster_stop();
}

TEST(a_node_that_returns_counts_no_end_of_an_earlier_round_again)
{
    begin(1);
    run_through(0, "left");
    virtual_node_kill(&virtual_hosts[0], true);
    pass_seconds(10);
    run_through(1, "right");
    assert_int_equal(seen.starts_len, 1);
    play_round();
    virtual_node_start(&virtual_hosts[0]);
    pass_seconds(10);
    assert_int_equal(seen.starts_len, 2);
    play_round();
    virtual_cluster_stop();
}

TEST(a_node_that_wakes_counts_no_end_of_a_run_that_has_failed_over)
{
    begin(2);
    submit(0, "left");
    virtual_run(virtual_now_us() + SECOND_US / 2);
    virtual_hosts[0].hung_until_us = virtual_now_us() + 200 * (uint64_t)SECOND_US;
    pass_seconds(20);
    run_through(1, "right");
    assert_int_equal(seen.starts_len, 1);
    for (size_t i = 0; i < 12; i++) { /* more rounds than the table remembers */
        play_round();
    }
    virtual_run(virtual_hosts[0].hung_until_us + 10 * (uint64_t)SECOND_US);
    assert_int_equal(seen.starts_len, 13);
    play_round();
    virtual_cluster_stop();
}

/* Gossip tells the other nodes this about n0. */
static void tell_of_first(enum gossip_state state, enum gossip_change change)
{
    const struct gossip_meta meta = { .level = PROTOCOL_CURRENT,
                                      .http_port = 8080,
                                      .boot = virtual_node_life(&virtual_hosts[0]) };
    struct gossip_view m = {
        .name = STR("n0"), .addr = { .ip = { 10, 0, 0, 0 }, .len = 4 }, .state = state, .ours = true
    };
    uint8_t text[GOSSIP_META_OWN_MAX];

    gossip_meta_write(&meta, text, &m.meta.n);
    m.meta.p = (const char *)text;
    for (size_t i = 1; i < NODES; i++) {
        struct virtual_host *was = virtual_be(&virtual_hosts[i]);
        cluster_on_member_changed(virtual_hosts[i].node, change, &m);
        (void)virtual_be(was);
    }
}

SCENARIO(a_new_run_stays_with_an_owner_whose_return_gossip_has_not_told_yet)
{
    begin(2);
    virtual_jobs.run_min_us = virtual_jobs.run_max_us = 5 * SECOND_US;
    tell_of_first(GOSSIP_DEAD, GOSSIP_DIED);
    pass_seconds(1);
    submit(0, "left");
    pass_seconds(3);
    tell_of_first(GOSSIP_ALIVE, GOSSIP_JOINED);
    pass_seconds(10);
    assert_int_equal(seen.attempts, 1);
    virtual_cluster_stop();
}

TEST(a_run_fails_over_when_its_owner_dies_before_gossip_has_told_its_return)
{
    begin(2);
    tell_of_first(GOSSIP_DEAD, GOSSIP_DIED);
    pass_seconds(1);
    submit(0, "left");
    virtual_run(virtual_now_us() + SECOND_US / 2);
    virtual_node_kill(&virtual_hosts[0], true);
    pass_seconds(20);
    run_through(1, "right");
    assert_int_equal(seen.starts_len, 1);
    virtual_cluster_stop();
}
