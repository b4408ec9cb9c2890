/* Lease cores of four nodes, with a network between them that delays, reorders and loses messages.
 * Limits are judged by the attempts that the test lets run. */
#include <stdio.h>
#include <string.h>

#include "agent/lease/lease.h"
#include "common/insist.h"
#include "common/rng.h"
#include "tests/lib/cases.h"
#include "tests/lib/recounts.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"

enum { NODES = 4, JOBS = 8, RUNS = 400, LEASE_MS = 20000, STEP_MS = 20, NOTICE_MS = 1000 };
enum state { UNBORN, WAITING, RUNNING, ENDED };

struct attempt {
    enum state state;
    size_t node, job;
    uint64_t started_ms, ends_ms;
};

/* A report on its way, or its answer. */
struct call {
    bool is_on, is_answer, is_lost;
    uint64_t due_ms;
    struct buf bytes;
};

static struct {
    struct rng rng;
    uint64_t now_ms;
    struct lease *nodes[NODES];
    struct lease_member views[NODES][NODES];
    struct call calls[NODES][NODES];
    unsigned side;    /* a bit for each node that is cut off from the others */
    unsigned loss;    /* percent */
    uint64_t reports; /* between different nodes */
    struct lease_job jobs[JOBS];
    const char *schedule; /* of all runs */
    struct attempt runs[RUNS];
    size_t len;
    size_t cancels; /* how often a node got LEASE_REPLACED */
} w;

static struct lease_use use_of(size_t run)
{
    return (struct lease_use){ { ulid_plus((struct ulid){ { 0 } }, (int64_t)run), 1 },
                               &w.jobs[w.runs[run].job],
                               "",
                               { .runs = 1 },
                               w.schedule };
}

static void ask(size_t run)
{
    const struct lease_use use = use_of(run);

    lease_request_permit(w.nodes[w.runs[run].node], &use, run, 0);
}

static size_t submit(size_t node, size_t job, uint64_t length_ms)
{
    w.runs[w.len] = (struct attempt){ WAITING, node, job, 0, length_ms };
    ask(w.len);
    return w.len++;
}

static size_t count(size_t job, enum state state)
{
    size_t n = 0;

    for (size_t i = 0; i < w.len; i++) {
        n += w.runs[i].job == job && w.runs[i].state == state;
    }
    return n;
}

static void start(size_t run)
{
    struct attempt *a = &w.runs[run];
    const struct lease_limit *limit = &w.jobs[a->job].limits[LEASE_PER_JOB];
    const struct lease_use use = use_of(run);
    size_t recent = 0;

    assert_int_equal(a->state, WAITING);
    a->state = RUNNING;
    a->started_ms = w.now_ms;
    a->ends_ms += w.now_ms;
    lease_record_attempt_start(w.nodes[a->node], &use, 0);
    for (size_t i = 0; i < w.len; i++) {
        recent += w.runs[i].job == a->job && w.runs[i].state >= RUNNING &&
                  w.runs[i].started_ms + limit->period_ms > w.now_ms;
    }
    assert_true(limit->concurrency == 0 || count(a->job, RUNNING) <= limit->concurrency);
    assert_true(limit->starts == 0 || recent <= limit->starts);
}

/* A new process: it finds its attempts and its starts, as a node does. */
static void boot(size_t node)
{
    const struct lease_config cfg = { .self = (uint32_t)node + 1,
                                      .lease_ms = LEASE_MS,
                                      .replicas = 1, /* no run fails over here */
                                      .boot = rng_u64(&w.rng),
                                      .k0 = 1,
                                      .k1 = 2 };

    lease_free(w.nodes[node]);
    w.nodes[node] = lease_new(&cfg);
    lease_tick(w.nodes[node], w.now_ms);
    assert_int_equal(lease_set_members(w.nodes[node], w.views[node], NODES), 0);
    for (size_t to = 0; to < NODES; to++) {
        w.calls[node][to].is_on = false;
    }
    for (size_t i = 0; i < w.len; i++) {
        const struct lease_use use = use_of(i);
        const struct attempt *a = &w.runs[i];
        if (a->node == node && a->state == WAITING) {
            ask(i);
        } else if (a->node == node) {
            if (a->state == RUNNING) {
                lease_hold_permit_for_active_attempt(w.nodes[node], &use);
            }
            lease_record_attempt_start(w.nodes[node], &use, w.now_ms - a->started_ms);
        }
    }
    lease_set_ready_to_report(w.nodes[node], true);
}

static bool is_cut(size_t a, size_t b)
{
    return (w.side >> a & 1) != (w.side >> b & 1);
}

static void carry(size_t from, size_t to)
{
    struct call *c = &w.calls[from][to];
    AUTO_BUF struct buf answer = BUF_INIT(LEASE_MESSAGE_MAX);

    if (!c->is_on || c->due_ms > w.now_ms) {
        return;
    }
    c->is_lost |= from != to && (is_cut(from, to) || rng_below(&w.rng, 100) < w.loss);
    if (c->is_answer) {
        c->is_on = false;
        lease_handle_report_response(w.nodes[from], (uint32_t)to + 1,
                                     c->is_lost ? STR("") : buf_str(&c->bytes));
        return;
    }
    if (!c->is_lost) {
        assert_int_equal(
            lease_receive_report(w.nodes[to], (uint32_t)from + 1, buf_str(&c->bytes), &answer), 0);
        assert_no_miscount(lease_recount(w.nodes[to]));
    }
    buf_reset(&c->bytes);
    (void)buf_addstr(&c->bytes, buf_str(&answer));
    c->is_answer = true;
    c->due_ms = w.now_ms + rng_below(&w.rng, 3 * (uint64_t)STEP_MS);
}

static void step_node(size_t node)
{
    AUTO_BUF struct buf report = BUF_INIT(LEASE_MESSAGE_MAX);
    struct lease *l = w.nodes[node];
    enum lease_verdict verdict;
    struct lease_id id;
    uint32_t to;

    for (; lease_write_next_report(l, &to, &report); buf_reset(&report)) {
        struct call *c = &w.calls[node][to - 1];
        assert_false(c->is_on);
        buf_reset(&c->bytes);
        (void)buf_addstr(&c->bytes, buf_str(&report));
        c->is_on = true;
        c->is_answer = c->is_lost = false;
        c->due_ms = w.now_ms + rng_below(&w.rng, 3 * (uint64_t)STEP_MS);
        w.reports += to - 1 != node;
    }
    for (size_t other = 0; other < NODES; other++) {
        carry(node, other);
    }
    while (lease_pop_changed_verdict(l, &id, &verdict)) {
        w.cancels += verdict == LEASE_REPLACED;
        if (verdict == LEASE_GRANTED && id.attempt != 0) {
            start((size_t)ulid_behind((struct ulid){ { 0 } }, id.run));
        }
    }
}

static void pass(uint64_t ms)
{
    for (const uint64_t to_ms = w.now_ms + ms; w.now_ms < to_ms;) {
        w.now_ms += STEP_MS;
        for (size_t node = 0; node < NODES; node++) {
            lease_tick(w.nodes[node], w.now_ms);
        }
        for (size_t i = 0; i < w.len; i++) {
            if (w.runs[i].state == RUNNING && w.runs[i].ends_ms <= w.now_ms) {
                w.runs[i].state = ENDED;
                lease_release_permit(w.nodes[w.runs[i].node], use_of(i).id, true);
            }
        }
        for (size_t node = 0; node < NODES; node++) {
            step_node(node);
        }
    }
}

/* Each node notices the split, or its end, at another moment. */
static void split(unsigned side)
{
    w.side = side;
    for (size_t node = 0; node < NODES; node++) {
        pass(rng_below(&w.rng, NOTICE_MS / NODES));
        for (size_t other = 0; other < NODES; other++) {
            w.views[node][other].present = !is_cut(node, other);
        }
        assert_true(lease_set_members(w.nodes[node], w.views[node], NODES) >= 0);
    }
}

static void drain(size_t which, bool draining)
{
    for (size_t node = 0; node < NODES; node++) {
        pass(rng_below(&w.rng, NOTICE_MS / NODES));
        w.views[node][which].draining = draining;
        assert_int_equal(lease_set_members(w.nodes[node], w.views[node], NODES), 0);
    }
}

static void begin(uint64_t seed, struct lease_limit limit)
{
    memset(&w, 0, sizeof w);
    rng_init(&w.rng, seed);
    w.now_ms = 1000;
    for (size_t job = 0; job < JOBS; job++) {
        (void)snprintf(w.jobs[job].name, LEASE_NAME_CAP, "job-%zu", job);
        w.jobs[job].limits[LEASE_PER_JOB] = limit;
        w.jobs[job].exclusive = limit.concurrency != 0;
    }
    for (size_t node = 0; node < NODES; node++) {
        for (size_t other = 0; other < NODES; other++) {
            w.views[node][other] =
                (struct lease_member){ .id = (uint32_t)other + 1, .present = true };
            buf_init(&w.calls[node][other].bytes, LEASE_MESSAGE_MAX);
        }
        boot(node);
    }
}

static void end(void)
{
    for (size_t node = 0; node < NODES; node++) {
        lease_free(w.nodes[node]);
        for (size_t other = 0; other < NODES; other++) {
            buf_release(&w.calls[node][other].bytes);
        }
    }
}

static size_t any(size_t n)
{
    return (size_t)rng_below(&w.rng, n);
}

static void submit_some(size_t n)
{
    for (size_t i = 0; i < n && w.len < RUNS; i++) {
        (void)submit(any(NODES), any(JOBS), any(3000));
        pass(any(200));
    }
}

static void play(uint64_t seed, struct lease_limit limit, bool splits)
{
    begin(seed, limit);
    w.loss = 3;
    for (int round = 0; round < 12; round++) {
        const size_t node = any(NODES);
        submit_some(10);
        switch (any(splits ? 3 : 2)) {
        case 0:
            boot(node);
            break;
        case 1:
            drain(node, !w.views[0][node].draining);
            break;
        default:
            split(1U << node | 1U << any(NODES));
            submit_some(10);
            pass(any(LEASE_MS / 2));
            split(0);
        }
    }
    w.loss = 0;
    pass(100000);
    for (size_t i = 0; i < w.len; i++) {
        assert_int_equal(w.runs[i].state, ENDED);
    }
    end();
}

TEST(concurrency_holds_through_restarts_drains_and_short_splits)
{
    const uint64_t seed = test_seed("lease");

    for (uint32_t i = 0; i < 12; i++) {
        play(seed + i, (struct lease_limit){ .concurrency = 1 + i % 2 }, true);
    }
}

TEST(a_rate_holds_through_restarts_and_drains)
{
    const uint64_t seed = test_seed("lease");

    for (uint32_t i = 0; i < 6; i++) {
        play(seed + i, (struct lease_limit){ .starts = 2, .period_ms = 4000 }, false);
    }
}

TEST(an_attempt_that_asks_again_after_its_start_counts_each_start)
{
    begin(1, (struct lease_limit){ .starts = 3, .period_ms = 10000 });
    const size_t run = submit(0, 0, 100);
    for (unsigned i = 0; i < 3; i++) {
        pass(2000);
        assert_int_equal(w.runs[run].state, ENDED);
        w.runs[run] = (struct attempt){ .state = WAITING, .ends_ms = 100 };
        ask(run);
    }
    pass(2000);
    assert_int_equal(w.runs[run].state, WAITING);
    pass(4000);
    assert_int_equal(w.runs[run].state, ENDED);
    end();
}

TEST(the_oldest_run_goes_first_also_at_a_new_coordinator)
{
    begin(1, (struct lease_limit){ .concurrency = 1 });
    (void)submit(0, 0, 5000);
    pass(2000);
    for (size_t i = 1; i < 20; i++) {
        (void)submit(i * 3 % NODES, 0, 300);
    }
    pass(1000);
    boot(lease_get_coordinator(w.nodes[0], &w.jobs[0]) - 1);
    pass(30000);
    for (size_t i = 1; i < 20; i++) {
        assert_true(w.runs[i].started_ms > w.runs[i - 1].started_ms);
    }
    end();
}

SCENARIO(permits_of_a_silent_node_and_of_a_silent_coordinator_wait_for_the_lease)
{
    for (size_t offset = 0; offset < 2; offset++) {
        begin(2, (struct lease_limit){ .concurrency = 1 });
        const size_t silent = (lease_get_coordinator(w.nodes[0], &w.jobs[0]) - 1 + offset) % NODES;
        const size_t first = submit(silent, 0, 3000);
        pass(2000);
        assert_int_equal(w.runs[first].state, RUNNING);
        split(1U << silent);
        const size_t next = submit((silent + 2) % NODES, 0, 100);
        pass(LEASE_MS - NOTICE_MS);
        assert_int_equal(
            lease_get_wait_reason(w.nodes[w.runs[next].node], use_of(next).id, "job-0").verdict,
            offset == 0 ? LEASE_EARLIER_COORDINATOR : LEASE_CONCURRENCY);
        pass(3 * (uint64_t)NOTICE_MS);
        assert_int_equal(w.runs[next].state, ENDED);
        end();
    }
}

/* Cuts off a node that runs job 0, and checks that the next run waits until the split ends. */
static void check_wait_for_silent(size_t silent)
{
    split(1U << silent);
    const size_t next = submit((silent + 1) % NODES, 0, 100);
    pass(LEASE_MS / 2);
    assert_int_equal(w.runs[next].state, WAITING);
    split(0);
    pass(2000);
    assert_int_equal(w.runs[next].state, ENDED);
}

TEST(a_restarted_coordinator_waits_for_a_silent_member_that_has_not_reported)
{
    begin(2, (struct lease_limit){ .concurrency = 1 });
    const size_t coordinator = lease_get_coordinator(w.nodes[0], &w.jobs[0]) - 1;
    const size_t member = (coordinator + 1) % NODES;
    (void)submit(member, 0, 8000);
    pass(2000);
    boot(coordinator);
    check_wait_for_silent(member);
    end();
}

TEST(a_report_from_before_the_coordinators_drain_is_not_enough)
{
    begin(2, (struct lease_limit){ .concurrency = 1 });
    const size_t coordinator = lease_get_coordinator(w.nodes[0], &w.jobs[0]) - 1;
    const size_t member = (coordinator + 1) % NODES;
    (void)submit(member, 0, 100);
    pass(2000);
    drain(coordinator, true);
    (void)submit(member, 0, 8000);
    pass(2000);
    w.side = 1U << member;
    drain(coordinator, false);
    check_wait_for_silent(member);
    end();
}

TEST(a_silent_member_that_has_reported_no_permit_delays_no_run)
{
    begin(2, (struct lease_limit){ .concurrency = 1 });
    const size_t coordinator = lease_get_coordinator(w.nodes[0], &w.jobs[0]) - 1;
    (void)submit(coordinator, 0, 100);
    pass(2000);
    split(1U << (coordinator + 1) % NODES);
    (void)submit(coordinator, 0, 100);
    pass(2000);
    assert_int_equal(count(0, ENDED), 2);
    end();
}

SCENARIO(a_doubt_ends_when_the_doubted_node_reports)
{
    begin(3, (struct lease_limit){ .concurrency = 1 });
    const size_t owner = lease_get_coordinator(w.nodes[0], &w.jobs[0]) - 1;
    const size_t executor = (owner + 1) % NODES;
    const struct lease_use lost = { { { { 9 } }, 1 }, &w.jobs[0], "", { .runs = 1 }, "" };

    split(1U << executor);
    lease_record_local_attempt(w.nodes[executor], &lost, true);
    lease_end_local_attempt_list(w.nodes[executor]);
    lease_mark_possibly_running(w.nodes[owner], &lost, (uint32_t)executor + 1, 0);
    const size_t next = submit(owner, 0, 100);
    pass(3000);
    split(0);
    pass(3000);
    assert_int_equal(w.runs[next].state, WAITING); /* the attempt is still there */
    lease_end_local_attempt_list(w.nodes[executor]);
    pass(1000);
    assert_int_equal(w.runs[next].state, ENDED);
    end();
}

TEST(attempts_of_one_schedule_take_turns)
{
    begin(5, (struct lease_limit){ .concurrency = 10 });
    w.schedule = "night";
    const size_t first = submit(0, 0, 4000);
    pass(2000);
    const size_t next = submit(1, 0, 100);
    const size_t of_other_job = submit(1, 1, 100);
    w.schedule = "day";
    const size_t of_other_schedule = submit(2, 0, 100);
    pass(1500);
    assert_int_equal(lease_get_wait_reason(w.nodes[1], use_of(next).id, "job-0").verdict,
                     LEASE_OVERLAP);
    assert_int_equal(w.runs[of_other_job].state, ENDED);
    assert_int_equal(w.runs[of_other_schedule].state, ENDED);
    pass(4000);
    assert_true(w.runs[next].started_ms >= w.runs[first].ends_ms);
    end();
}

SCENARIO(an_attempt_that_began_on_two_nodes_counts_twice_in_a_rate)
{
    begin(6, (struct lease_limit){ .starts = 3, .period_ms = 10000 });
    const struct lease_use twice = { { { { 9 } }, 1 }, &w.jobs[0], "", { .runs = 1 }, "" };

    lease_record_attempt_start(w.nodes[0], &twice, 0);
    lease_record_executor_start(w.nodes[1], &twice, 0);
    lease_record_executor_start(w.nodes[2], &twice, 0);
    const size_t third = submit(3, 0, 100);
    const size_t fourth = submit(3, 0, 100);
    pass(9000);
    assert_int_equal(w.runs[third].state, ENDED);
    assert_int_equal(w.runs[fourth].state, WAITING);
    pass(2000);
    assert_int_equal(w.runs[fourth].state, ENDED);
    end();
}

/* Returns the ticket of a schedule's run, or of a firing. */
static struct lease_use make_overlap_use(size_t run)
{
    return (struct lease_use){
        .id = { use_of(run).id.run, 0 }, .job = &w.jobs[0], .key = "nightly", .amount.runs = 1
    };
}

/* Makes a node other than the coordinator own an unfinished run, and returns that node. */
static size_t hold_scheduled_run(void)
{
    const size_t owner = lease_get_coordinator(w.nodes[0], &w.jobs[0]) % NODES;
    const struct lease_use use = make_overlap_use(0);

    lease_hold_permit_for_active_attempt(w.nodes[owner], &use);
    pass(2000);
    return owner;
}

static void fire_to_replace(size_t firing)
{
    const struct lease_use use = make_overlap_use(firing);

    lease_request_permit(w.nodes[0], &use, 0, LEASE_REPLACES);
}

TEST(a_run_is_replaced_although_messages_are_lost)
{
    for (uint64_t seed = 0; seed < 100; seed++) {
        begin(seed, (struct lease_limit){ 0 });
        (void)hold_scheduled_run();
        w.loss = 20;
        fire_to_replace(1);
        pass(10000);
        w.loss = 0;
        pass(10000);
        const size_t cancels = w.cancels;
        end();
        assert_true(cancels >= 1);
    }
}

TEST(a_run_is_replaced_although_its_owner_restarts_before_the_cancel_is_stored)
{
    begin(1, (struct lease_limit){ 0 });
    const size_t owner = hold_scheduled_run();
    fire_to_replace(1);
    pass(2000);
    assert_int_equal(w.cancels, 1);
    boot(owner);
    (void)hold_scheduled_run();
    assert_int_equal(w.cancels, 2);
    end();
}

TEST(a_firing_at_a_node_that_has_died_is_no_overlap_but_its_run_is)
{
    for (int has_run = 0; has_run < 2; has_run++) {
        begin(1, (struct lease_limit){ 0 });
        const size_t dead = lease_get_coordinator(w.nodes[0], &w.jobs[0]) % NODES;
        const size_t next = (dead + 1) % NODES;
        const struct lease_use first = make_overlap_use(1);
        const struct lease_use second = make_overlap_use(2);
        lease_request_permit(w.nodes[dead], &first, 0, 0);
        pass(2000);
        if (has_run) {
            (void)hold_scheduled_run();
        }
        split(1U << dead);
        pass(NOTICE_MS + 4000);
        lease_request_permit(w.nodes[next], &second, 0, 0);
        pass(2000);
        assert_int_equal(lease_get_wait_reason(w.nodes[next], second.id, "job-0").verdict,
                         has_run ? LEASE_KEY_CONCURRENCY : LEASE_GRANTED);
        end();
    }
}

TEST(each_firing_repeats_a_cancel_that_had_no_effect)
{
    begin(1, (struct lease_limit){ 0 });
    (void)hold_scheduled_run();
    for (size_t firing = 1; firing <= 3; firing++) {
        fire_to_replace(firing);
        pass(2000);
        assert_int_equal(w.cancels, firing);
    }
    end();
}

TEST(many_permits_take_few_messages_and_an_idle_cluster_none)
{
    begin(4, (struct lease_limit){ .concurrency = 1000 });
    pass(10000);
    assert_int_equal(w.reports, 0);
    for (size_t i = 0; i < RUNS; i++) {
        (void)submit(i % NODES, 0, 100);
    }
    pass(3000);
    assert_int_equal(count(0, ENDED), RUNS);
    assert_in_range(w.reports, 1, RUNS / 5);
    const uint64_t reports = w.reports;
    pass(10000);
    assert_int_equal(w.reports, reports);
    end();
}
