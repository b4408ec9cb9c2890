#include "agent/cluster/roll_call.h"

#include "common/insist.h"

uint64_t roll_call_get_answer_start_ms(const struct roll_call *c, uint64_t now_ms)
{
    if (c->state == ROLL_CALL_IDLE) {
        return UINT64_MAX;
    }
    return now_ms - c->began_ms > ROLL_CALL_MS ? now_ms - ROLL_CALL_MS : c->began_ms;
}

static void enter_state(struct roll_call *c, enum roll_call_state state, uint64_t now_ms)
{
    c->state = state;
    c->state_ms = c->inactive_ms = now_ms;
}

static bool is_wait_over(const struct roll_call *c, const struct roll_call_input *in)
{
    return in->now_ms - c->state_ms >= in->wait_ms ||
           in->now_ms - c->inactive_ms >= ROLL_CALL_FOLLOW_MS;
}

bool roll_call_advance_state(struct roll_call *c, const struct roll_call_input *in)
{
    REQUIRE(in->answered <= in->voters && in->now_ms >= c->state_ms);
    const bool is_second_half = 2 * in->answered == in->voters && in->lacks_tie_break;
    const bool has_half = 2 * in->answered >= in->voters && !is_second_half;

    if ((c->state == ROLL_CALL_IDLE && in->has_new_doubt) ||
        (c->state == ROLL_CALL_ASKING && in->has_stalled)) {
        enter_state(c, ROLL_CALL_ASKING, in->now_ms);
        c->began_ms = in->now_ms;
    }
    if (c->state == ROLL_CALL_IDLE) {
        return false;
    }
    if (has_half) {
        c->confirmed_ms = roll_call_get_answer_start_ms(c, in->now_ms);
        if (c->state == ROLL_CALL_MINORITY || c->state == ROLL_CALL_SECOND_HALF) {
            enter_state(c, ROLL_CALL_REJOINING, in->now_ms);
        } else if (c->state == ROLL_CALL_ASKING || in->doubted == 0 ||
                   in->now_ms - c->state_ms >= ROLL_CALL_SETTLE_MS) {
            enter_state(c, ROLL_CALL_IDLE, in->now_ms);
        }
        return false;
    }
    if (c->state == ROLL_CALL_ASKING && in->now_ms - c->state_ms < ROLL_CALL_MS) {
        return false;
    }
    const enum roll_call_state next = is_second_half ? ROLL_CALL_SECOND_HALF : ROLL_CALL_MINORITY;
    if (c->state != next) {
        enter_state(c, next, in->now_ms);
    }
    if (is_second_half || !in->hears_active_node) {
        c->inactive_ms = in->now_ms;
    }
    if (!is_wait_over(c, in)) {
        return false;
    }
    enter_state(c, ROLL_CALL_IDLE, in->now_ms);
    return true;
}
