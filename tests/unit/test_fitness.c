#include "agent/cluster/fitness.h"
#include "common/insist.h"
#include "tests/lib/cases.h"

enum { START_MS = 1000, ALONE_MS = 300000 };

static struct fitness_core core;
static struct fitness_input in;

static void start_node(size_t awaited)
{
    fitness_init(&core, START_MS);
    in = (struct fitness_input){ .now_ms = START_MS,
                                 .is_loaded = true,
                                 .awaited = awaited,
                                 .are_runs_compared = true,
                                 .alone_after_ms = ALONE_MS };
}

static enum fitness step_after(uint64_t ms)
{
    in.now_ms += ms;
    (void)fitness_advance_state(&core, &in);
    in.was_away = false;
    return core.state;
}

TEST(a_single_node_is_active_as_soon_as_its_runs_are_loaded)
{
    start_node(0);
    in.is_loaded = false;
    assert_int_equal(step_after(0), FITNESS_CATCHING_UP);
    in.is_loaded = true;
    assert_int_equal(step_after(0), FITNESS_ACTIVE);
}

TEST(starting_nodes_need_more_than_half_of_the_set)
{
    static const size_t needed[] = { 0, 1, 1, 2, 2, 3 };

    for (size_t awaited = 1; awaited < ARRAY_LEN(needed); awaited++) {
        start_node(awaited);
        for (; in.compared < needed[awaited]; in.compared++) {
            assert_int_equal(step_after(10000), FITNESS_CATCHING_UP);
        }
        assert_int_equal(step_after(0), FITNESS_ACTIVE);
    }
}

TEST(an_active_member_suffices_once_the_runs_are_compared)
{
    start_node(9);
    in.compared = 1;
    in.compared_active = true;
    in.are_runs_compared = false;
    assert_int_equal(step_after(10000), FITNESS_CATCHING_UP);
    in.are_runs_compared = true;
    assert_int_equal(step_after(0), FITNESS_ACTIVE);
}

TEST(a_stall_outdates_comparisons_but_does_not_prolong_the_wait)
{
    start_node(2);
    in.was_away = true;
    assert_int_equal(step_after(ALONE_MS - 1), FITNESS_CATCHING_UP);
    assert_int_equal(core.away_ms, in.now_ms);
    assert_int_equal(step_after(1), FITNESS_ACTIVE);
}

TEST(a_fault_that_comes_and_goes_does_not_flap)
{
    start_node(0);
    in.has_stand_in = true;
    assert_int_equal(step_after(0), FITNESS_ACTIVE);
    in.fault = FITNESS_DISK;
    assert_int_equal(step_after(0), FITNESS_ACTIVE);
    assert_int_equal(step_after(FITNESS_YIELD_MS), FITNESS_DISK);
    for (int i = 0; i < 9; i++) {
        in.fault = i % 2 == 0 ? FITNESS_ACTIVE : FITNESS_DISK;
        assert_int_equal(step_after(0), FITNESS_DISK);
        assert_int_equal(step_after(FITNESS_RETURN_MS - 1), FITNESS_DISK);
    }
    assert_int_equal(step_after(1), FITNESS_CATCHING_UP);
}

TEST(only_a_refused_node_steps_back_without_a_stand_in)
{
    for (enum fitness fault = FITNESS_DISK; fault <= FITNESS_REFUSED; fault++) {
        start_node(0);
        in.fault = fault;
        (void)step_after(0);
        assert_int_equal(step_after(ALONE_MS), fault == FITNESS_REFUSED ? fault : FITNESS_ACTIVE);
    }
}

TEST(the_majority_then_a_synchronised_clock_then_the_oldest_is_trusted)
{
    struct fitness_clock v[] = { { .id = 1, .set_ms = 9000 },
                                 { .id = 2, .ahead_ms = 7200000, .set_ms = 1000 },
                                 { .id = 3, .ahead_ms = 7230000, .set_ms = 5000 } };

    assert_int_equal(fitness_pick_trusted_clock(v, 2)->id, 2);
    v[0].is_synchronised = true;
    assert_int_equal(fitness_pick_trusted_clock(v, 2)->id, 1);
    assert_int_equal(fitness_pick_trusted_clock(v, 3)->id, 2);
}

TEST(of_each_break_one_node_steps_back_and_never_all)
{
    enum { NODES = 4 };

    for (unsigned graph = 0; graph < 1U << NODES * NODES; graph++) {
        struct fitness_break v[NODES * NODES];
        unsigned unfit = 0;
        size_t len = 0;
        for (uint32_t i = 0; i < NODES * NODES; i++) {
            if ((graph >> i & 1) != 0 && i / NODES != i % NODES) {
                v[len++] = (struct fitness_break){ i / NODES, i % NODES, i % NODES == graph % 5 };
            }
        }
        for (uint32_t id = 0; id < NODES; id++) {
            unfit |= (unsigned)fitness_is_node_unreachable(id, v, len) << id;
        }
        assert_int_not_equal(unfit, (1U << NODES) - 1);
        for (size_t i = 0; i < len; i++) {
            assert_int_not_equal(unfit & (1U << v[i].from | 1U << v[i].to), 0);
        }
    }
}

TEST(the_node_with_the_closed_port_steps_back)
{
    const struct fitness_break v[] = { { 2, 1, false }, { 3, 1, false } };

    for (size_t len = 1; len <= ARRAY_LEN(v); len++) {
        for (uint32_t id = 1; id <= 3; id++) {
            assert_int_equal(fitness_is_node_unreachable(id, v, len), id == 1);
        }
    }
}
