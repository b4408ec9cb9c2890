/* How the runs of several jobs share one node: turns, the part that is kept, holds that follow the
 * measured demand, and threads. */
#include <string.h>

#include "agent/cluster/rows.h"
#include "agent/executor/capacity_internal.h"
#include "tests/lib/cases.h"
#include "tests/lib/recounts.h"

enum { MEMORY = 1600, SECOND_US = 1000000 };
static const uint64_t brief_us = UINT64_C(10) * SECOND_US;
static const uint64_t hour_us = UINT64_C(3600) * SECOND_US;

struct scene {
    struct capacity *room;
    unsigned runs; /* the last run that was asked for */
};

static void set_processors(struct scene *s, uint32_t processors)
{
    const struct facts_size size = { .slots = 32 * processors,
                                     .memory_bytes = MEMORY,
                                     .cpu_milli = processors * 1000,
                                     .cpu_room_milli = processors * 4000 };

    capacity_set(s->room, &size, NULL, 0);
}

static int setup(void **state)
{
    static struct scene s;

    s = (struct scene){ .runs = 0 };
    s.room = capacity_new("n1", 1, 2);
    set_processors(&s, 2);
    *state = &s;
    return 0;
}

static int teardown(void **state)
{
    struct scene *s = *state;

    assert_no_miscount(capacity_recount(s->room));
    capacity_free(s->room);
    return 0;
}

#define TEST_ON_NODE(name) TEST_BETWEEN(name, setup, teardown)

static struct ulid make_id(unsigned run)
{
    return (struct ulid){ .b = { 9, [14] = (uint8_t)(run >> 8), [15] = (uint8_t)run } };
}

static struct route_request make_new_job(uint32_t key)
{
    return (struct route_request){ .memory_bytes = 1, .turn = { .key = key } };
}

static struct route_request make_known_job(uint32_t key, uint64_t alone_us, uint32_t cores_milli)
{
    const struct route_learned learned = { .mean_us = alone_us, .runs = 9, .variant_runs = 9 };
    struct route_request req = make_new_job(key);

    req.cores_milli = cores_milli;
    route_add_learned_turn(&req, &learned, 0);
    return req;
}

static bool offer_run(struct scene *s, struct route_request req)
{
    const bool is_taken = capacity_ask(s->room, make_id(s->runs + 1), 1, &req, 0) == CAPACITY_TAKEN;

    s->runs += is_taken;
    return is_taken;
}

/* Returns how many more such runs the node takes. */
static unsigned fill_node(struct scene *s, struct route_request req)
{
    const unsigned before = s->runs;

    while (offer_run(s, req)) {
    }
    return s->runs - before;
}

static void measure_all(struct scene *s, uint32_t demand_milli, uint64_t age_us)
{
    for (unsigned run = 1; run <= s->runs; run++) {
        (void)capacity_follow_demand(s->room, make_id(run), demand_milli, age_us);
    }
}

static void fill_with_long_jobs(struct scene *s)
{
    for (uint32_t key = 1; key <= 4; key++) {
        assert_int_equal(fill_node(s, make_known_job(key, hour_us, 1000)), 2);
    }
    assert_false(offer_run(s, make_known_job(5, hour_us, 1000)));
}

static uint32_t get_last_threads(const struct scene *s)
{
    return capacity_get_threads(s->room, make_id(s->runs)).count;
}

/* ---- turns ---- */

TEST_ON_NODE(a_jobs_runs_hold_the_processors_once)
{
    struct scene *s = *state;

    assert_int_equal(fill_node(s, make_known_job(1, hour_us, 1000)), 2);
    assert_int_equal(fill_node(s, make_new_job(2)), 2);
    assert_int_equal(fill_node(s, make_known_job(3, brief_us, 250)), 8);
    assert_int_equal(fill_node(s, make_known_job(4, hour_us, 2000)), 1);
}

/* Returns how many such runs start at once, and ends them. */
static unsigned count_first_wave(struct scene *s, const struct run *run, struct route_request req)
{
    const unsigned before = s->runs;

    capacity_apply_caution(run, &req);
    const unsigned count = fill_node(s, req);
    for (unsigned i = before; i <= s->runs; i++) {
        (void)capacity_release(s->room, make_id(i), 1);
    }
    return count;
}

TEST_ON_NODE(a_run_without_retry_starts_no_more_densely_than_a_new_jobs)
{
    const struct run usual = { .policy.retries_asked_max = 3 };
    const struct run once = { .policy.retries_asked_max = 0 };

    for (uint32_t milli = 10; milli <= 850; milli += 140) {
        const struct route_request req = make_known_job(1, brief_us, milli);
        assert_in_range(count_first_wave(*state, &usual, req), 3, 56);
        assert_int_equal(count_first_wave(*state, &once, req), 2);
    }
}

TEST_ON_NODE(sleepers_start_together_unless_they_may_read_and_have_little_time)
{
    static const struct needs volume = { .mounts_len = 1,
                                         .mounts = { { .name = "data", .optional = true } } };
    const struct run usual = { .policy.retries_asked_max = 3 };
    struct route_request req = make_known_job(1, brief_us, 10);

    req.turn.timeout_ms = 20000;
    assert_int_equal(count_first_wave(*state, &usual, req), 56);
    req.needs = &volume;
    assert_int_equal(count_first_wave(*state, &usual, req), 2);
    req.turn.timeout_ms = 60000;
    assert_int_equal(count_first_wave(*state, &usual, req), 56);
    /* A known reader is limited by its disk, which may serve many. */
    req.turn.timeout_ms = 20000;
    req.turn.disk_milli = 1000;
    capacity_apply_caution(&usual, &req);
    assert_int_equal(req.cores_milli, 10);
}

TEST_ON_NODE(a_number_of_slots_is_the_only_bound)
{
    struct scene *s = *state;

    capacity_set(s->room,
                 &(struct facts_size){ .slots = 20, .memory_bytes = MEMORY, .cpu_milli = 2000 },
                 NULL, 0);
    assert_int_equal(fill_node(s, make_known_job(1, hour_us, 1000)), 20);
    assert_false(offer_run(s, make_known_job(2, 1000, 1000)));
}

TEST_ON_NODE(very_short_runs_fill_the_whole_room)
{
    assert_int_equal(fill_node(*state, make_known_job(1, 1000, 1000)), 8);
}

TEST_ON_NODE(short_runs_and_higher_priorities_pass_a_full_node)
{
    struct scene *s = *state;
    struct route_request urgent = make_known_job(6, hour_us, 1000);

    fill_with_long_jobs(s);
    capacity_set_queue(s->room, &(struct capacity_queue){ .wants = true, .until_ms = 1 });
    urgent.turn.priority = 50;
    assert_int_equal(fill_node(s, urgent), 2);
    urgent.turn.key = 7;
    assert_int_equal(fill_node(s, urgent), 2);
    urgent.turn.key = 8;
    assert_false(offer_run(s, urgent));
    urgent.turn.priority = 51;
    assert_true(offer_run(s, urgent));
    assert_int_equal(fill_node(s, make_known_job(9, 1000, 1000)), 4);
}

TEST_ON_NODE(a_short_call_or_a_higher_priority_passes_its_own_jobs_runs)
{
    struct scene *s = *state;
    struct route_request req = make_known_job(1, hour_us, 1000);

    assert_int_equal(fill_node(s, req), 2);
    assert_true(offer_run(s, make_known_job(1, 20000, 1000)));
    req.turn.priority = 1;
    assert_int_equal(fill_node(s, req), 1);
}

TEST_ON_NODE(slots_and_memory_are_kept_for_short_runs)
{
    struct scene *s = *state;
    struct route_request waiting = make_known_job(1, brief_us, 10);
    struct route_request call = make_known_job(2, 1000, 10);

    waiting.memory_bytes = 10;
    assert_int_equal(fill_node(s, waiting), 56);
    capacity_set_memory(s->room, make_id(1), 1, MEMORY - 550);
    call.memory_bytes = MEMORY / 32;
    assert_int_equal(fill_node(s, call), 2);
}

TEST_ON_NODE(a_short_run_that_hangs_leaves_the_kept_part)
{
    struct scene *s = *state;

    fill_with_long_jobs(s);
    assert_int_equal(fill_node(s, make_known_job(6, 1000, 1000)), 4);
    assert_false(offer_run(s, make_known_job(7, 1000, 1000)));
    measure_all(s, 1000, 3 * (uint64_t)SECOND_US);
    assert_false(offer_run(s, make_known_job(6, 1000, 1000)));
    assert_true(offer_run(s, make_known_job(7, 1000, 1000)));
}

TEST_ON_NODE(a_new_job_gets_one_run_on_a_full_node)
{
    struct scene *s = *state;

    fill_with_long_jobs(s);
    assert_int_equal(fill_node(s, make_new_job(6)), 1);
    assert_int_equal(fill_node(s, make_new_job(7)), 1);
    assert_int_equal(fill_node(s, make_new_job(8)), 0);
}

/* ---- measured demand ---- */

TEST_ON_NODE(a_new_job_that_waits_gets_the_room_and_no_more)
{
    struct scene *s = *state;

    assert_int_equal(fill_node(s, make_new_job(1)), 2);
    measure_all(s, 990, SECOND_US);
    assert_int_equal(fill_node(s, make_new_job(1)), 0);
    measure_all(s, 0, 2 * (uint64_t)SECOND_US);
    assert_int_equal(fill_node(s, make_new_job(1)), 6);
    measure_all(s, 0, hour_us);
    assert_int_equal(fill_node(s, make_new_job(1)), 0);
    assert_int_equal(fill_node(s, make_known_job(2, hour_us, 1000)), 2); /* the node is idle */
}

TEST_ON_NODE(a_new_job_whose_memory_grows_keeps_its_processors)
{
    struct scene *s = *state;

    assert_int_equal(fill_node(s, make_new_job(1)), 2);
    capacity_set_memory(s->room, make_id(1), 1, 2);
    capacity_set_memory(s->room, make_id(2), 1, 2);
    measure_all(s, 0, SECOND_US);
    assert_int_equal(fill_node(s, make_new_job(1)), 0);
    measure_all(s, 0, 20 * (uint64_t)SECOND_US);
    assert_int_equal(fill_node(s, make_new_job(1)), 6);
}

TEST_ON_NODE(a_known_run_that_downloads_first_keeps_its_hold_until_it_is_overdue)
{
    struct scene *s = *state;
    const struct route_request req = make_known_job(1, hour_us, 1000);

    assert_int_equal(fill_node(s, req), 2);
    measure_all(s, 0, hour_us / 2);
    assert_int_equal(fill_node(s, req), 0);
    measure_all(s, 0, 4 * hour_us);
    assert_int_equal(fill_node(s, req), 1);
}

TEST_ON_NODE(a_run_that_needs_more_than_was_learned_holds_more)
{
    struct scene *s = *state;
    const struct route_request req = make_known_job(1, hour_us, 100);

    assert_true(offer_run(s, req));
    measure_all(s, 2000, SECOND_US);
    assert_int_equal(capacity_cpu_held(s->room), 2000);
    assert_false(offer_run(s, req));
}

TEST_ON_NODE(a_light_jobs_next_runs_are_as_busy_as_its_last_runs_were)
{
    struct scene *s = *state;
    const struct route_request req = make_known_job(1, 2 * (uint64_t)SECOND_US, 10);

    assert_int_equal(fill_node(s, req), 56);
    measure_all(s, 1000, SECOND_US);
    assert_true(capacity_was_misjudged(s->room, make_id(s->runs)));
    for (unsigned run = 1; run <= s->runs; run++) {
        assert_true(capacity_release(s->room, make_id(run), 1));
    }
    assert_int_equal(fill_node(s, req), 2);
}

TEST_ON_NODE(long_runs_that_used_to_wait_are_measured_before_many_start)
{
    struct scene *s = *state;
    const struct route_request req = make_known_job(1, hour_us, 10);

    assert_int_equal(fill_node(s, req), 2);
    measure_all(s, 0, SECOND_US);
    assert_int_equal(fill_node(s, req), 54);
}

TEST_ON_NODE(parents_leave_slots_and_memory_to_their_children)
{
    struct scene *s = *state;
    struct route_request parent = make_known_job(1, brief_us, 10);

    parent.turn.is_parent = true;
    parent.memory_bytes = MEMORY / 4;
    assert_int_equal(fill_node(s, parent), 2);
    parent.memory_bytes = 0;
    assert_int_equal(fill_node(s, parent), 30);
    assert_int_equal(fill_node(s, make_known_job(2, hour_us, 1000)), 2);
}

TEST_ON_NODE(a_claim_for_a_share_holds_back_only_that_job)
{
    struct scene *s = *state;
    const struct route_request req = make_known_job(1, hour_us, 1000);
    const struct peer_capacity claim = { .id = make_id(1000),
                                         .lease_ms = 3000,
                                         .memory_bytes = MEMORY,
                                         .cores_milli = 1000,
                                         .key = req.turn.key,
                                         .is_for_share = true };

    assert_int_equal(capacity_claim(s->room, &claim, false, 0), 0);
    assert_int_equal(fill_node(s, req), 1);
    assert_int_equal(fill_node(s, make_known_job(2, hour_us, 1000)), 2);
    assert_int_equal(capacity_ask(s->room, claim.id, 1, &req, 0), CAPACITY_TAKEN);
}

/* Returns whether a job that holds nothing gets the next free place, before an older claim of this
 * size by a job that holds two processors. */
static bool does_small_share_pass(struct scene *s, uint64_t older_bytes)
{
    struct peer_capacity claim = { .id = make_id(1000),
                                   .since_us = 1,
                                   .lease_ms = 3000,
                                   .memory_bytes = older_bytes,
                                   .cores_milli = 1000,
                                   .key = 1 };
    const struct route_request req = make_known_job(5, hour_us, 1000);

    fill_with_long_jobs(s);
    assert_int_equal(capacity_claim(s->room, &claim, false, 0), 0);
    claim = (struct peer_capacity){ .id = make_id(1001),
                                    .since_us = 2,
                                    .lease_ms = 3000,
                                    .memory_bytes = 1,
                                    .cores_milli = 1000,
                                    .key = 5 };
    assert_int_equal(capacity_claim(s->room, &claim, false, 0), 0);
    assert_true(capacity_release(s->room, make_id(s->runs), 1));
    return capacity_ask(s->room, claim.id, 1, &req, 0) == CAPACITY_TAKEN;
}

TEST_ON_NODE(a_job_that_holds_little_passes_an_older_claim)
{
    assert_true(does_small_share_pass(*state, 1));
}

TEST_ON_NODE(a_job_that_holds_little_passes_no_claim_for_a_large_run)
{
    assert_false(does_small_share_pass(*state, MEMORY / 2));
}

/* ---- threads ---- */

TEST_ON_NODE(a_run_alone_keeps_the_machine_and_a_batch_divides_it)
{
    struct scene *s = *state;
    struct route_request wide = make_known_job(1, brief_us, 16000);

    set_processors(s, 16);
    assert_true(offer_run(s, make_known_job(2, 1000, 1000))); /* a short call does not count */
    assert_int_equal(fill_node(s, wide), 1);
    assert_int_equal(get_last_threads(s), 0);
    assert_true(capacity_release(s->room, make_id(s->runs), 1));
    for (wide.turn.starting = 4; wide.turn.starting != 0; wide.turn.starting--) {
        assert_true(offer_run(s, wide));
        assert_int_equal(get_last_threads(s), 4);
    }
    assert_false(offer_run(s, wide));
}

TEST_ON_NODE(a_run_gets_the_threads_that_its_memory_or_its_timeout_call_for)
{
    struct scene *s = *state;
    const struct route_learned learned = { .mean_us = hour_us / 16, .runs = 9, .variant_runs = 9 };
    struct route_request large = make_new_job(1);
    struct route_request hurried = make_new_job(2);

    set_processors(s, 16);
    large.memory_bytes = MEMORY / 2;
    large.turn.starting = hurried.turn.starting = 100;
    assert_true(offer_run(s, large));
    assert_int_equal(get_last_threads(s), 8);
    assert_true(capacity_release(s->room, make_id(s->runs), 1));
    hurried.cores_milli = 16000;
    route_add_learned_turn(&hurried, &learned, hour_us / 1000);
    /* Until a long run is measured, the program may be one that ignores its threads. */
    assert_int_equal(fill_node(s, hurried), 1);
    measure_all(s, 2000, SECOND_US);
    assert_int_equal(fill_node(s, hurried), 7);
    assert_int_equal(get_last_threads(s), 2);
}

TEST_ON_NODE(a_short_call_weighs_as_much_as_the_long_runs_on_a_processor)
{
    struct scene *s = *state;

    assert_int_equal(fill_node(s, make_known_job(1, hour_us, 1000)), 2);
    assert_true(offer_run(s, make_known_job(9, 1000, 1000)));
    const struct ulid call = make_id(s->runs);
    assert_int_equal(capacity_get_weight_times(s->room, call), 1);
    for (uint32_t key = 2; key <= 3; key++) {
        assert_int_equal(fill_node(s, make_known_job(key, hour_us, 1000)), 2);
    }
    assert_int_equal(capacity_get_weight_times(s->room, call), 3);
    assert_int_equal(capacity_get_weight_times(s->room, make_id(1)), 1);
    measure_all(s, 1000, 3 * (uint64_t)SECOND_US);
    assert_int_equal(capacity_get_weight_times(s->room, call), 1);
}

/* ---- what peers see ---- */

TEST(the_load_row_of_a_large_and_full_machine_fits)
{
    AUTO_BUF struct buf out = BUF_INIT(ROW_LOAD_BYTES);
    const uint64_t bytes = UINT64_C(4) << 40;
    struct row_load load = { .slots_free = 4000,
                             .memory_free_bytes = bytes,
                             .memory_foreign_bytes = bytes / 9,
                             .wait_us = hour_us,
                             .running = 4000,
                             .active = 4000,
                             .queued = 1000000,
                             .stock = { .disk_bytes = 4 * bytes, .kinds_len = NEEDS_KINDS_MAX },
                             .cpu = { .held_milli = 2048000,
                                      .light_slots = 1000,
                                      .sharing = { .presumed_milli = 100000,
                                                   .short_milli = 100000,
                                                   .kept_slots = 4000,
                                                   .kept_memory_bytes = bytes / 16,
                                                   .disk_milli = 128000,
                                                   .disk_width = 128,
                                                   .disk_ways = 64 } } };

    for (uint32_t i = 0; i < NEEDS_KINDS_MAX; i++) {
        load.stock.kinds[i].hash = UINT32_MAX - i;
        load.stock.kinds[i].free = 8;
        route_list_share(&load.cpu.sharing,
                         &(struct route_share){ UINT32_MAX - i, 100, 100000, 100000, 100, 100000 });
    }
    row_write_node_load(&out, &load);
    assert_int_equal(buf_error(&out), 0);
    assert_int_equal(row_parse_node_load(buf_str(&out), &load, NULL), 0);
    assert_int_equal(load.cpu.sharing.disk_width, 128);
}

TEST_ON_NODE(the_load_row_has_the_shares)
{
    struct scene *s = *state;
    AUTO_BUF struct buf out = BUF_INIT(ROW_LOAD_BYTES);
    struct capacity_load load;
    struct row_load row;

    set_processors(s, 512);
    for (uint32_t key = 1; key <= 20; key++) {
        struct route_request req = make_known_job(UINT32_MAX - key, hour_us, key * 9000);
        req.turn.priority = 100;
        req.turn.threads_min = key * 9;
        assert_true(offer_run(s, req));
    }
    capacity_load_of(s->room, 0, &load);
    row_write_node_load(&out, &(struct row_load){ .slots_free = load.slots_free, .cpu = load.cpu });
    assert_int_equal(row_parse_node_load(buf_str(&out), &row, NULL), 0);
    assert_int_equal(row.cpu.sharing.len, ROUTE_SHARES_MAX);
    assert_int_equal(row.cpu.sharing.full_priority, 100);
    assert_int_equal(route_find_share(&row.cpu.sharing, UINT32_MAX - 20).held_milli, 180000);
    assert_int_equal(route_find_share(&row.cpu.sharing, UINT32_MAX - 1).runs, 0);
}
