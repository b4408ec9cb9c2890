/*
 * Confirming this node's writes with the members.
 *
 *   the writer                              each member
 *   delta (if it fits), confirm  ------->   requests the rows that it lacks (want, delta)
 *                                <-------   ack, when it has the stream up to that version
 *
 * One round runs at a time and covers all of the writer's stable cluster-owned rows, or all its
 * profile rows. The request is
 * repeated until the round's deadline. A member that misses the deadline is marked late: it still
 * gets requests, but no round waits for it until it has acknowledged one. So a stalled member, or a
 * member of a release without confirmations, delays one write and not every write.
 *
 * A round asks every live member, but only a window of them at a time, so that the acknowledgements
 * of a large cluster fit into the writer's socket buffer. The window doubles at each repetition, so
 * silent members cannot keep it full.
 */
#include "agent/table/table_internal.h"
#include "common/code_probe.h"

enum { REPEAT_MS = 250 }; /* time between requests to a member that has not acknowledged */

static void put_mark(struct buf *message, enum table_part part, const struct table_entry *mark)
{
    AUTO_BUF struct buf body = BUF_INIT(32);

    (void)buf_add_le64(&body, mark->id);
    table_put_varint(&body, mark->version);
    table_part_add(message, part, &body);
}

/* --- the writer --- */

/* Asks the peer to acknowledge our writes. The request counts as bulk traffic, so that a series of
 * writes does not use up the send rate for load rows and comparisons. */
static void ask(struct table *t, struct table_peer *p, bool with_rows)
{
    const struct table_stream *s = table_stream_find(t, t->round.mark.id);
    AUTO_BUF struct buf body = BUF_INIT(TABLE_DIRECT_MAX);
    struct buf message;

    table_message_begin(&message);
    (void)buf_add_u8(&body, 0);
    table_put_varint(&body, 1);
    if (with_rows && s != NULL && table_put_news(&body, s, t->round.base, TABLE_DIRECT_ROOM)) {
        table_part_add(&message, TABLE_PART_DELTA, &body);
    }
    put_mark(&message, TABLE_PART_CONFIRM, &t->round.mark);
    table_send(t, table_peer_name(p), &message, true);
    table_expect_response(t, p);
}

/* Asks more members for their acknowledgement, up to r->window unanswered requests, once at most
 * half that many are outstanding. The deadline counts from the request to the last member. */
static void ask_more(struct table *t)
{
    struct table_round *r = &t->round;

    if (r->unasked == 0 || r->awaited - r->unasked > r->window / 2) {
        return;
    }
    for (size_t i = 0; i < t->up_len && r->awaited - r->unasked < r->window; i++) {
        if (t->up[i]->unasked) {
            t->up[i]->unasked = false;
            r->unasked--;
            ask(t, t->up[i], true);
        }
    }
    r->deadline_ms = t->now_ms + TABLE_CONFIRM_MS;
}

void table_confirm_begin(struct table *t, unsigned kind)
{
    const struct table_stream *s = t->own[kind];
    struct table_round *r = &t->round;

    REQUIRE(r->awaited == 0);
    if (s == NULL || s->report == 0) {
        return;
    }
    r->base = r->mark.id == s->id ? r->mark.version : 0;
    r->mark = (struct table_entry){ .id = s->id, .version = s->report };
    r->repeat_ms = t->now_ms + REPEAT_MS;
    r->window = TABLE_CONFIRM_WINDOW;
    for (size_t i = 0; i < t->up_len; i++) {
        struct table_peer *p = t->up[i];
        p->awaited = p->unasked = !p->late;
        r->awaited += p->awaited;
        if (p->late) {
            ask(t, p, true);
        }
    }
    r->unasked = r->awaited;
    ask_more(t);
}

void table_confirm_release(struct table *t, struct table_peer *p)
{
    t->round.awaited -= p->awaited;
    t->round.unasked -= p->unasked;
    p->awaited = p->unasked = false;
    p->late = false;
}

static void give_up(struct table *t, struct table_peer *p)
{
    table_confirm_release(t, p);
    CODE_PROBE(table_member_late);
    p->late = true;
    table_fx_add(t, &(struct table_effect){ .type = TABLE_FX_LATE, .peer = table_peer_name(p) });
}

static void repeat(struct table *t)
{
    struct table_round *r = &t->round;
    const bool over = r->unasked == 0 && t->now_ms >= r->deadline_ms;

    r->window *= r->unasked != 0 ? 2 : 1;
    t->counters.unconfirmed += over;
    r->repeat_ms = t->now_ms + REPEAT_MS;
    for (size_t i = 0; i < t->up_len; i++) {
        if (t->up[i]->awaited && over) {
            give_up(t, t->up[i]);
        } else if (t->up[i]->awaited && !t->up[i]->unasked) {
            ask(t, t->up[i], true);
        }
    }
}

void table_confirm_tick(struct table *t)
{
    if (t->round.awaited != 0 && t->now_ms >= t->round.repeat_ms) {
        repeat(t);
    }
    ask_more(t);
}

void table_confirm_heard(struct table *t, struct table_peer *from)
{
    if (from->late) {
        ask(t, from, false);
    }
}

void table_on_ack(struct table *t, struct table_peer *from, struct cur *c)
{
    struct table_entry mark;

    table_read_entry(c, TABLE_PART_ACK, &mark);
    from->requested_ms = 0;
    if (mark.id == t->round.mark.id && mark.version >= t->round.mark.version) {
        table_confirm_release(t, from);
    }
}

bool table_is_confirming(const struct table *t)
{
    return t->round.awaited != 0;
}

bool table_is_late(const struct table *t, struct str member)
{
    const struct table_peer *p = table_peer_find(t, member);

    return p != NULL && p->late;
}

/* --- a member --- */

void table_on_confirm(struct table *t, struct table_peer *from, struct cur *c)
{
    table_read_entry(c, TABLE_PART_CONFIRM, &from->ack_due);
    const struct table_stream *s = table_stream_find(t, from->ack_due.id);
    const struct table_entry known = { .id = from->ack_due.id,
                                       .version = s != NULL ? s->version : 0 };

    if (known.version < from->ack_due.version && (s == NULL || !s->own)) {
        table_ask(t, from, &known, 1);
    }
}

void table_acknowledge(struct table *t, struct table_peer *to)
{
    const struct table_stream *s =
        to->ack_due.version != 0 ? table_stream_find(t, to->ack_due.id) : NULL;
    const size_t at = t->fx_len;
    struct buf message;

    if (s == NULL || s->version < to->ack_due.version) {
        return;
    }
    table_message_begin(&message);
    put_mark(&message, TABLE_PART_ACK, &to->ack_due);
    table_send(t, table_peer_name(to), &message, true);
    if (t->fx_len > at) {
        t->fx[at].is_ack = true;
    }
    to->ack_due.version = 0;
}
