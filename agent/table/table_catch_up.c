/*
 * Catching up with the writes that were made while this node was away.
 *
 *   the node that was away              a member
 *   query: its time           ------>
 *                             <------   versions: that time, its wall clock, and the version
 *                                       of each stable cluster-owned stream;
 *                                       buckets, which begin a comparison
 *
 * The node has caught up when it has those versions, however much is written meanwhile.
 *
 * In a roll call every node asks many members at once. Its query gets only the two times.
 */
#include "agent/table/table_internal.h"
#include "common/mem.h"

enum {
    /* A goal is replaced after this time, because a stream vanishes with its last row. */
    GOAL_MS = 2000,
    ROUND_TRIP_MAX_MS = 5000, /* a later response says nothing about the member's clock */
    MEASURED_MS = 10000,      /* how long a measurement of that clock is used */
};

void table_catch_up_ask(struct table *t, struct str member, bool is_roll_call)
{
    struct table_peer *p = table_peer_find(t, member);
    AUTO_BUF struct buf body = BUF_INIT(16);
    struct buf message;

    if (p == NULL || p->up_at == SIZE_MAX) {
        return;
    }
    table_message_begin(&message);
    if (is_roll_call) {
        table_part_add(&message, TABLE_PART_ROLL_CALL, &body);
    }
    (void)buf_add_le64(&body, t->now_ms);
    table_part_add(&message, TABLE_PART_QUERY, &body);
    table_send(t, table_peer_name(p), &message, true);
    table_expect_response(t, p);
}

/* ---- versions ---- */

void table_on_query(struct table *t, struct table_peer *from, struct cur *c, bool is_roll_call)
{
    AUTO_BUF struct buf body = BUF_INIT(TABLE_MESSAGE_MAX / 2);
    const struct table_stream *s;
    struct buf message;

    (void)buf_add_le64(&body, cur_le64(c));
    (void)buf_add_u8(&body, t->is_current);
    (void)buf_add_le64(&body, (uint64_t)(t->wall_ms - t->off_ms));
    for (size_t pos = 0; !is_roll_call && (s = map_next(&t->streams, &pos)) != NULL;) {
        if (s->kind == TABLE_KIND_CLUSTER && table_stream_listed(s)) {
            (void)buf_add_le64(&body, s->id);
            table_put_varint(&body, s->report);
        }
    }
    if (buf_error(&body) != 0) {
        return;
    }
    table_message_begin(&message);
    table_part_add(&message, is_roll_call ? TABLE_PART_PRESENT : TABLE_PART_VERSIONS, &body);
    if (!is_roll_call) {
        table_put_buckets(t, &message, 0);
    }
    table_send(t, table_peer_name(from), &message, true);
}

/* Returns true, and records it, if this node has all that the body of a versions part lists. */
static bool cover_versions(const struct table *t, struct table_peer *p, struct str body)
{
    struct cur c;

    if (table_awaits_deletes(t)) {
        return false;
    }
    cur_init(&c, body.p, body.n);
    const uint64_t asked_ms = cur_le64(&c);
    const bool was_current = cur_u8(&c) != 0;
    cur_skip(&c, 8);
    while (cur_ok(&c) && cur_left(&c) != 0) {
        const struct table_stream *s = table_stream_find(t, cur_le64(&c));
        if (s == NULL || s->version < table_cur_varint(&c)) {
            return false;
        }
    }
    if (asked_ms >= p->covered_ms) {
        p->covered_ms = asked_ms;
        p->was_current = was_current;
    }
    return true;
}

void table_check_goal(const struct table *t, struct table_peer *p)
{
    if (p->goal != NULL && cover_versions(t, p, (struct str){ p->goal, p->goal_len })) {
        p->goal = mem_free(p->goal);
    }
}

/* Reads the times with which each response to a query begins. Returns false for a response to an
 * earlier process. */
static bool read_response_times(struct table *t, struct table_peer *from, struct cur *c)
{
    const uint64_t asked_ms = cur_le64(c);
    const bool is_current = cur_u8(c) != 0;

    from->requested_ms = 0;
    if (asked_ms > t->now_ms) {
        return false;
    }
    if (t->now_ms - asked_ms <= ROUND_TRIP_MAX_MS) {
        table_hear_time(t, from, cur_le64(c));
        table_break_time_tie(t, from, is_current);
        from->measured_off_ms = from->off_ms;
        from->measured_ms = t->now_ms;
        from->is_current = is_current;
    }
    return true;
}

void table_on_present(struct table *t, struct table_peer *from, struct cur *c)
{
    (void)read_response_times(t, from, c);
}

void table_on_versions(struct table *t, struct table_peer *from, struct cur *c)
{
    const struct str body = cur_bytes(c, cur_left(c));

    cur_init(c, body.p, body.n);
    if (!read_response_times(t, from, c)) {
        return;
    }
    table_check_goal(t, from);
    if (!cover_versions(t, from, body) &&
        (from->goal == NULL || t->now_ms - from->goal_ms >= GOAL_MS)) {
        mem_free(from->goal);
        from->goal = mem_dup(body.p, body.n);
        from->goal_len = body.n;
        from->goal_ms = t->now_ms;
    }
}

struct table_comparison table_read_comparison(const struct table *t, struct str member)
{
    const struct table_peer *p = table_peer_find(t, member);

    if (p == NULL) {
        return (struct table_comparison){ .covered_ms = 0 };
    }
    return (struct table_comparison){
        .covered_ms = p->covered_ms,
        .was_current = p->was_current,
        .answered_ms = p->measured_ms,
        .is_current = p->is_current,
        .is_clock_measured = p->measured_ms != 0 && t->now_ms - p->measured_ms < MEASURED_MS,
        .ahead_ms = p->measured_off_ms,
        .heard_ahead_ms = p->said ? p->off_ms : 0,
    };
}
