/*
 * Catching up with the writes that were confirmed while this node was down or stalled.
 *
 *   the node that was away                  a few members
 *   check: its time, its hash   -------->   equal: agree, with that time
 *                               <--------   else: buckets, which begin a comparison
 *
 * The hash covers the rows that decide whether a run may start. Several members are asked, because
 * a member that was away at the same time has the same old rows.
 */
#include "agent/table/table_internal.h"

enum { WITNESSES = 3 };

static uint64_t hash_of_rules(const struct table *t)
{
    static const unsigned types[] = { TABLE_JOB, TABLE_QUOTA, TABLE_PAUSE };
    uint64_t sum = 0;

    for (size_t i = 0; i < ARRAY_LEN(types); i++) {
        struct table_walk walk = { .type = types[i] };
        struct table_row_view row;
        while (table_next(t, &walk, &row)) {
            sum += map_hash(types[i], row.clock, row.key.p, row.key.n);
        }
    }
    return sum;
}

/* Returns how many more members have to confirm that they have the same jobs, quotas and pauses as
 * this node. If enough have, records that in caught_up_ms. */
static size_t count_agreed(struct table *t)
{
    size_t needed = t->up_len < WITNESSES ? t->up_len : WITNESSES;

    for (size_t i = 0; i < t->up_len && needed != 0; i++) {
        needed -= t->up[i]->agreed_ms >= t->away_until_ms ? 1 : 0;
    }
    if (needed == 0 && t->up_len != 0) {
        t->caught_up_ms = t->away_until_ms;
    }
    return needed;
}

void table_catch_up_ask(struct table *t, uint64_t away_until_ms)
{
    AUTO_BUF struct buf body = BUF_INIT(16);

    t->away_until_ms = away_until_ms;
    size_t needed = count_agreed(t);
    const size_t first = needed != 0 ? (size_t)rng_below(&t->rng, t->up_len) : 0;
    (void)buf_add_le64(&body, t->now_ms);
    (void)buf_add_le64(&body, hash_of_rules(t));
    for (size_t i = 0; i < t->up_len && needed != 0; i++) {
        const struct table_peer *p = t->up[(first + i) % t->up_len];
        struct buf message;
        if (p->agreed_ms < away_until_ms) {
            table_message_begin(&message);
            table_part_add(&message, TABLE_PART_CHECK, &body);
            table_send(t, table_peer_name(p), &message, true);
            needed--;
        }
    }
}

void table_on_check(struct table *t, struct table_peer *from, struct cur *c)
{
    AUTO_BUF struct buf body = BUF_INIT(16);
    struct buf message;

    (void)buf_add_le64(&body, cur_le64(c));
    table_message_begin(&message);
    if (cur_le64(c) == hash_of_rules(t)) {
        table_part_add(&message, TABLE_PART_AGREE, &body);
    } else {
        table_put_buckets(t, &message, 0);
    }
    table_send(t, table_peer_name(from), &message, true);
}

void table_on_agree(struct table *t, struct table_peer *from, struct cur *c)
{
    const uint64_t asked_ms = cur_le64(c);

    if (asked_ms > from->agreed_ms && asked_ms <= t->now_ms) {
        from->agreed_ms = asked_ms;
        (void)count_agreed(t);
    }
}

uint64_t table_caught_up_ms(const struct table *t)
{
    return t->caught_up_ms;
}
