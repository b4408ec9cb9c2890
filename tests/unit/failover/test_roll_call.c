#include "agent/cluster/roll_call.h"
#include "tests/lib/cases.h"

enum { START_MS = 1000, WAIT_MS = 3600000 };

static struct roll_call call;
static struct roll_call_input in;
static bool has_given_up;

static enum roll_call_state step_after(uint64_t ms)
{
    in.now_ms += ms;
    has_given_up = roll_call_advance_state(&call, &in);
    in.has_new_doubt = in.has_stalled = false;
    return call.state;
}

static void begin_roll_call(size_t voters)
{
    call = (struct roll_call){ .state = ROLL_CALL_IDLE };
    in = (struct roll_call_input){ .now_ms = START_MS,
                                   .voters = voters,
                                   .answered = 1,
                                   .doubted = 1,
                                   .has_new_doubt = true,
                                   .wait_ms = WAIT_MS };
    (void)step_after(0);
}

static void enter_minority(size_t voters)
{
    begin_roll_call(voters);
    assert_int_equal(step_after(ROLL_CALL_MS), ROLL_CALL_MINORITY);
}

TEST(a_side_waits_exactly_if_it_has_fewer_than_half)
{
    for (size_t voters = 1; voters <= 9; voters++) {
        for (size_t side = 1; side <= voters; side++) {
            begin_roll_call(voters);
            in.answered = side;
            assert_int_not_equal(step_after(ROLL_CALL_MS - 1), ROLL_CALL_MINORITY);
            assert_int_equal(step_after(1),
                             side < voters - side ? ROLL_CALL_MINORITY : ROLL_CALL_IDLE);
            assert_false(has_given_up);
        }
    }
}

TEST(a_half_without_the_tie_break_waits_and_follows_no_active_node)
{
    enter_minority(4);
    in.answered = 2;
    in.lacks_tie_break = in.hears_active_node = true;
    assert_int_equal(step_after(1), ROLL_CALL_SECOND_HALF);
    assert_int_equal(step_after(WAIT_MS - 1), ROLL_CALL_SECOND_HALF);
    in.answered = 3;
    assert_int_equal(step_after(0), ROLL_CALL_REJOINING);
    in.answered = 2;
    assert_int_equal(step_after(1), ROLL_CALL_SECOND_HALF);
    assert_int_equal(step_after(WAIT_MS), ROLL_CALL_IDLE);
    assert_true(has_given_up);
}

TEST(only_recent_answers_to_the_present_roll_call_count)
{
    begin_roll_call(3);
    assert_int_equal(roll_call_get_answer_start_ms(&call, START_MS + 1), START_MS);
    assert_int_equal(roll_call_get_answer_start_ms(&call, START_MS + ROLL_CALL_MS + 7),
                     START_MS + 7);
    in.answered = 2;
    assert_int_equal(step_after(5), ROLL_CALL_IDLE);
    assert_int_equal(call.confirmed_ms, START_MS);
    assert_int_equal(roll_call_get_answer_start_ms(&call, in.now_ms), UINT64_MAX);
}

TEST(a_process_that_has_stalled_asks_again)
{
    begin_roll_call(3);
    in.has_stalled = true;
    assert_int_equal(step_after(60000), ROLL_CALL_ASKING);
    assert_int_equal(step_after(ROLL_CALL_MS), ROLL_CALL_MINORITY);
}

TEST(the_wait_ends_at_its_limit)
{
    enter_minority(3);
    assert_int_equal(step_after(WAIT_MS - 1), ROLL_CALL_MINORITY);
    assert_int_equal(step_after(1), ROLL_CALL_IDLE);
    assert_true(has_given_up);
    enter_minority(3);
    in.wait_ms = UINT64_MAX;
    assert_int_equal(step_after(UINT64_C(1000) * WAIT_MS), ROLL_CALL_MINORITY);
    begin_roll_call(3);
    in.wait_ms = 0;
    assert_int_equal(step_after(ROLL_CALL_MS), ROLL_CALL_IDLE);
    assert_true(has_given_up);
}

TEST(a_minority_follows_a_node_that_stays_active)
{
    enter_minority(5);
    in.answered = 2;
    in.hears_active_node = true;
    assert_int_equal(step_after(ROLL_CALL_FOLLOW_MS - 1), ROLL_CALL_MINORITY);
    in.hears_active_node = false; /* that node has noticed the split too */
    assert_int_equal(step_after(1), ROLL_CALL_MINORITY);
    in.hears_active_node = true;
    assert_int_equal(step_after(ROLL_CALL_FOLLOW_MS), ROLL_CALL_IDLE);
    assert_true(has_given_up);
}

TEST(a_node_rejoins_when_gossip_has_revived_the_voters_or_had_time_to)
{
    enter_minority(3);
    in.answered = 2;
    assert_int_equal(step_after(1), ROLL_CALL_REJOINING);
    assert_int_equal(step_after(ROLL_CALL_SETTLE_MS - 1), ROLL_CALL_REJOINING);
    assert_int_equal(step_after(1), ROLL_CALL_IDLE);
    enter_minority(3);
    in.answered = 2;
    assert_int_equal(step_after(1), ROLL_CALL_REJOINING);
    in.answered = 1;
    assert_int_equal(step_after(1), ROLL_CALL_MINORITY);
    in.answered = 3;
    in.doubted = 0;
    assert_int_equal(step_after(1), ROLL_CALL_REJOINING);
    assert_int_equal(step_after(1), ROLL_CALL_IDLE);
    assert_false(has_given_up);
}
