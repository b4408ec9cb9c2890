/*
 * Falling back to TCP between two nodes whose datagrams do not arrive.
 *
 *   the node that misses a response, or hears nothing        the member
 *   propose                           ------- TCP ------>    sends by TCP from now on
 *   sends by TCP from now on          <------ TCP -------    accept
 *
 * A stalled member accepts nothing, so no connections to it pile up. Each side then sends a ping by
 * UDP, at once and with each comparison, and returns to datagrams when it gets the pong. So a false
 * alarm lasts for one round trip.
 */
#include "agent/table/table_internal.h"

enum signal { PROPOSE, ACCEPT, PING, PONG }; /* the body of TABLE_PART_FALLBACK */

enum {
    RESPONSE_MS = 500, /* a write is still confirmed within TABLE_CONFIRM_MS */
    PROPOSE_EVERY_MS = 5000,
    /* Proposals to all members together: a burst, and then one in each interval. Many silent
     * members are more likely overloaded; and if this node's own datagrams fail, each member
     * proposes too. */
    PROPOSALS_BURST = 8,
    PROPOSALS_INTERVAL_MS = 4000,
    /* A member compares with its peers in turn, in a new order each round. So this time, times the
     * number of peers, is more than the gap between two of its messages. */
    PEER_SILENCE_MS = 3 * TABLE_SYNC_IDLE_MS,
    /* In a large cluster comparisons arrive at random, so shorter silences happen by chance. */
    TOTAL_SILENCE_MS = 12 * TABLE_SYNC_IDLE_MS,
};

static void send_signal(struct table *t, const struct table_peer *p, enum signal signal)
{
    AUTO_BUF struct buf body = BUF_INIT(16);
    struct buf message;

    (void)buf_add_u8(&body, (uint8_t)signal);
    table_message_begin(&message);
    table_part_add(&message, TABLE_PART_FALLBACK, &body);
    table_send_by(t, table_peer_name(p), &message, true, signal == PROPOSE || signal == ACCEPT);
}

static void propose_tcp(struct table *t, struct table_peer *p)
{
    const uint64_t free_ms = t->proposals_ms > t->now_ms ? t->proposals_ms : t->now_ms;

    if (t->now_ms >= p->next_proposal_ms &&
        free_ms - t->now_ms < (uint64_t)PROPOSALS_BURST * PROPOSALS_INTERVAL_MS) {
        t->proposals_ms = free_ms + PROPOSALS_INTERVAL_MS;
        p->next_proposal_ms = t->now_ms + PROPOSE_EVERY_MS;
        send_signal(t, p, PROPOSE);
    }
}

void table_expect_response(struct table *t, struct table_peer *p)
{
    if (p->requested_ms == 0) {
        p->requested_ms = t->now_ms;
    } else if (t->now_ms - p->requested_ms >= RESPONSE_MS) {
        propose_tcp(t, p);
    }
}

void table_check_datagrams(struct table *t, struct table_peer *p)
{
    if (p->uses_tcp) {
        send_signal(t, p, PING);
    }
    const uint64_t silent_ms = t->now_ms - p->heard_ms;
    if (silent_ms > PEER_SILENCE_MS * t->up_len ||
        (silent_ms > TOTAL_SILENCE_MS && t->now_ms - t->heard_ms > TOTAL_SILENCE_MS)) {
        propose_tcp(t, p);
    }
}

void table_on_fallback(struct table *t, struct table_peer *from, struct cur *c)
{
    const unsigned signal = cur_u8(c);

    if (signal == PROPOSE) {
        send_signal(t, from, ACCEPT);
    }
    if (signal == PROPOSE || signal == ACCEPT) {
        from->uses_tcp = true;
        send_signal(t, from, PING);
    } else if (signal == PING) {
        send_signal(t, from, PONG);
    } else if (signal == PONG) {
        from->uses_tcp = false;
    }
}
