#include <stdlib.h>

#include "agent/table/table_internal.h"
#include "common/backoff.h"
#include "common/mem.h"

/*
 * Comparing the table with a member's (anti-entropy).
 *
 *   we                                 the member
 *   sync: roots          ---------->   equal: nothing. Else
 *                        <----------   buckets: 64 hashes
 *   digest: streams of   ---------->
 *   buckets that differ  <----------   delta: what we lack; want: what it lacks
 *   delta                ---------->
 *
 * Each response depends only on the message that it answers. A delta that was cut short ends with
 * the sender's buckets, so that a member that is far behind continues at once. Large differences
 * are fetched from one member at a time per plane, so that nothing is fetched twice.
 */

enum {
    BUSY_MS = 1000,
    FEW_BUCKETS = 4,
    FAR_BYTES = 32 * 1024, /* a member that lacks this much is far behind, and gets large chunks */
    WANTS_MAX = 4096,
    FREE_REPEATS = 3, /* a member may ask again while a large delta is on its way */
    /* Gossip takes a TCP port for closed only while connects fail at least every 10 s. */
    REPEAT_PAUSE_MAX_MS = 4000,
};

void table_differs(struct table *t)
{
    t->differ_ms = t->now_ms;
    t->in_step_ms = 0;
    t->idle_syncs = 0;
    if (t->next_sync_ms > t->now_ms + TABLE_SYNC_MS) {
        t->next_sync_ms = t->now_ms + rng_below(&t->rng, TABLE_SYNC_MS) + 1;
    }
}

/* Returns true if the send rate allows a comparison of this plane (0: stable, 1: volatile rows).
 * Comparisons may overdraw the token bucket, which delays pushes: when there are more new rows than
 * the rate allows, comparing is more efficient. The volatile plane may overdraw only half as much.
 */
static bool may_compare(const struct table *t, unsigned plane)
{
    return t->small.left > (plane == 0 ? -t->small.most : -t->small.most / 2);
}

void table_put_buckets(struct table *t, struct buf *message, unsigned plane)
{
    AUTO_BUF struct buf body = BUF_INIT(1024);

    (void)buf_add_u8(&body, (uint8_t)plane);
    for (size_t i = 0; i < TABLE_BUCKETS; i++) {
        (void)buf_add_le32(&body, (uint32_t)t->planes[plane].hashes[i]);
    }
    table_part_add(message, TABLE_PART_BUCKETS, &body);
}

static void put_entry(struct buf *b, const struct table_stream *s)
{
    (void)buf_add_le64(b, s->id);
    table_put_varint(b, s->report);
    (void)buf_add_le32(b, table_stream_reported(s));
}

/* Appends to the message the ids and versions of the most recently changed stable streams, so that
 * a member that missed a change requests it at once. */
static void put_recent(struct table *t, struct buf *message)
{
    AUTO_BUF struct buf entries = BUF_INIT(256);
    AUTO_BUF struct buf body = BUF_INIT(512);
    size_t n = 0;

    LIST_EACH (i, &t->planes[0].recent) {
        const struct table_stream *s = LIST_ITEM(i, struct table_stream, recent);
        if (n == TABLE_RECENT || s->changed_ms + TABLE_FRESH_MS < t->now_ms) {
            break;
        }
        if (table_stream_listed(s)) {
            put_entry(&entries, s);
            n++;
        }
    }
    if (n != 0) {
        (void)buf_add_u8(&body, 0);
        (void)buf_add_u8(&body, 0);
        (void)buf_add_le64(&body, 0);
        table_put_varint(&body, n);
        (void)buf_add(&body, entries.data, entries.len);
        table_part_add(message, TABLE_PART_DIGEST, &body);
    }
}

/* --- sync --- */

void table_sync_tick(struct table *t)
{
    if (t->up_len == 0 || t->now_ms < t->next_sync_ms) {
        return;
    }
    t->idle_syncs += t->now_ms - t->differ_ms > TABLE_ACTIVE_MS;
    const uint64_t ms = backoff_get_pause_ms(t->idle_syncs + 1, TABLE_SYNC_MS, TABLE_SYNC_IDLE_MS);
    t->next_sync_ms = t->now_ms + ms * 3 / 4 + rng_below(&t->rng, ms / 2);
    if (!may_compare(t, 0)) {
        return;
    }
    struct table_peer *p = table_partner(t);
    AUTO_BUF struct buf body = BUF_INIT(64);
    struct buf message;
    table_message_begin(&message);
    (void)buf_add_le64(&body, t->cfg.created_ms);
    table_part_add(&message, TABLE_PART_CREATED, &body);
    buf_reset(&body);
    if (t->stale && table_down_ms(t) != 0) {
        (void)buf_add_le64(&body, table_down_ms(t));
        table_part_add(&message, TABLE_PART_DOWN, &body);
        buf_reset(&body);
    }
    (void)buf_add_u8(&body, table_knows_deletes(t) ? 0 : TABLE_FLAG_STALE);
    (void)buf_add_le64(&body, (uint64_t)(t->wall_ms - t->off_ms));
    for (size_t i = 0; i < TABLE_PLANES; i++) {
        (void)buf_add_le64(&body, t->planes[i].root);
    }
    table_part_add(&message, TABLE_PART_SYNC, &body);
    put_recent(t, &message);
    table_send(t, table_peer_name(p), &message, false);
    table_check_datagrams(t, p);
}

static bool is_near(const struct table *t, int64_t a, int64_t b)
{
    return (uint64_t)(a > b ? a - b : b - a) <= t->cfg.skew_max_ms;
}

/* Sets t->wall_ms from the machine's clock. If that clock has jumped, the table keeps to its
 * previous time until members report theirs, because the clock may have been right before the jump.
 */
void table_take_time(struct table *t, int64_t wall_ms, int64_t passed_ms)
{
    int64_t set = wall_ms - (t->wall_ms - t->off_ms + passed_ms);

    if (t->up_len == 0) {
        t->off_ms = 0;
    } else if (!is_near(t, set, 0)) {
        t->off_ms = is_near(t, t->off_ms, set) ? 0 : t->off_ms - set;
        for (size_t i = 0; i < t->up_len; i++) {
            t->up[i]->off_ms -= set;
            t->up[i]->measured_ms = 0;
        }
    }
    t->wall_ms = wall_ms + t->off_ms;
}

int64_t table_clock_off_ms(const struct table *t)
{
    return t->off_ms;
}

int64_t table_clock_lead_ms(const struct table *t)
{
    int64_t lead_ms = t->off_ms;

    for (size_t i = 0; i < t->up_len; i++) {
        const struct table_peer *p = t->up[i];
        if (p->said && p->off_ms > lead_ms && is_near(t, p->off_ms, t->off_ms)) {
            lead_ms = p->off_ms;
        }
    }
    return lead_ms;
}

/* A delayed message makes a clock seem behind, but never ahead. */
static int64_t estimate_off_ms(const struct table_peer *p)
{
    return p->off_ms > p->steady_off_ms ? p->off_ms : p->steady_off_ms;
}

static bool is_median(const struct table *t, int64_t off_ms)
{
    enum { NOISE_MS = 1000 };
    size_t all = 1;
    size_t slower = off_ms > NOISE_MS;
    size_t faster = off_ms < -NOISE_MS;

    for (size_t i = 0; i < t->up_len; i++) {
        const int64_t other_ms = estimate_off_ms(t->up[i]);
        if (t->up[i]->said && is_near(t, t->up[i]->off_ms, 0)) {
            all++;
            slower += other_ms < off_ms - NOISE_MS;
            faster += other_ms > off_ms + NOISE_MS;
        }
    }
    return 2 * slower < all && 2 * faster <= all;
}

int64_t table_clock_median_ms(const struct table *t)
{
    int64_t off_ms = 0;

    for (size_t i = 0; !is_median(t, off_ms) && i < t->up_len; i++) {
        off_ms = estimate_off_ms(t->up[i]);
    }
    return off_ms;
}

/* Are most clocks, including this machine's, about off_ms ahead of this machine's? */
static bool has_majority(const struct table *t, int64_t off_ms)
{
    size_t all = 1;
    size_t same = is_near(t, off_ms, 0) ? 1 : 0;

    for (size_t i = 0; i < t->up_len; i++) {
        all += t->up[i]->said ? 1 : 0;
        same += t->up[i]->said && is_near(t, off_ms, t->up[i]->off_ms) ? 1 : 0;
    }
    return 2 * same > all;
}

static void adopt_time(struct table *t, int64_t off_ms)
{
    if (!is_near(t, off_ms, t->off_ms)) {
        off_ms = is_near(t, off_ms, 0) ? 0 : off_ms;
        t->wall_ms += off_ms - t->off_ms;
        t->off_ms = off_ms;
    }
}

/* Records the time that a member reports. The table uses the majority's time: otherwise a node with
 * a wrong clock would have its writes refused by the others, or would refuse theirs. */
void table_hear_time(struct table *t, struct table_peer *from, uint64_t wall)
{
    enum { JITTER_MS = 500, STEADY_MS = 5000 };
    int64_t said = wall < INT64_MAX / 4 ? (int64_t)wall : INT64_MAX / 4;
    int64_t off = said - (t->wall_ms - t->off_ms);

    if (!from->said || llabs(off - from->off_ms) > JITTER_MS) {
        from->off_changed_ms = t->now_ms;
    } else if (t->now_ms - from->off_changed_ms >= STEADY_MS) {
        from->steady_off_ms = off;
    }
    from->off_ms = off;
    from->said = true;
    if (has_majority(t, off)) {
        adopt_time(t, off);
    }
    t->clock_agrees = is_near(t, said, t->wall_ms);
}

void table_break_time_tie(struct table *t, const struct table_peer *from, bool is_peer_current)
{
    if (is_peer_current != t->is_current && !has_majority(t, t->off_ms)) {
        adopt_time(t, is_peer_current ? from->off_ms : 0);
        t->clock_agrees = is_near(t, from->off_ms, t->off_ms);
        table_check_clock(t);
    }
}

void table_on_sync(struct table *t, struct table_peer *from, struct cur *c, uint64_t created_ms)
{
    struct buf message;
    bool is_stale = (cur_u8(c) & TABLE_FLAG_STALE) != 0;
    bool differs = false;

    table_hear_time(t, from, cur_le64(c));
    table_heard(t, from, is_stale);
    t->counters.compares++;
    table_message_begin(&message);
    for (unsigned p = 0; p < TABLE_PLANES; p++) {
        if (cur_le64(c) == t->planes[p].root) {
            t->has_matched = t->has_matched || p == 0;
            if (p == 0 && !is_stale) {
                table_in_step(t, created_ms);
            }
            continue;
        }
        differs = true;
        if (may_compare(t, p)) {
            table_put_buckets(t, &message, p);
        }
    }
    if (differs) {
        table_differs(t);
    } else {
        t->counters.compares_equal++;
        t->in_step_ms = t->in_step_ms != 0 ? t->in_step_ms : t->now_ms;
        t->equal_ms = t->now_ms;
    }
    if (message.len > 1) {
        table_send(t, table_peer_name(from), &message, false);
    } else {
        buf_release(&message);
    }
}

/* --- digests --- */

static int by_id(const void *a, const void *b)
{
    const struct table_entry *x = a;
    const struct table_entry *y = b;

    return (x->id > y->id) - (x->id < y->id);
}

/* Appends digest entries with version 0 for the streams that this node refuses (those of
 * non-members, or from before a node's restart), so that the member does not send them again each
 * time. `covered` is a bit mask of the buckets to include. Returns the number of entries. */
static size_t put_refused(const struct table *t, struct buf *b, uint64_t covered)
{
    size_t n = 0;

    for (size_t i = 0; i < TABLE_REFUSED_LEN; i++) {
        uint64_t id = t->refused[i].id;
        if (t->now_ms < t->refused[i].until_ms && (covered >> (id >> 58) & 1) != 0 &&
            table_stream_find(t, id) == NULL) {
            (void)buf_add_le64(b, id);
            table_put_varint(b, 0);
            (void)buf_add_le32(b, 0);
            n++;
        }
    }
    return n;
}

/* Appends id, version and hash of each stream in `buckets` (a bit mask), for as many whole buckets
 * as fit in `room`. Returns a bit mask of the buckets written. */
static uint64_t put_digest(struct table *t, struct buf *b, unsigned plane, uint64_t buckets,
                           size_t room, size_t *ret_n)
{
    uint64_t covered = 0;
    unsigned first = (unsigned)rng_below(&t->rng, TABLE_BUCKETS);

    *ret_n = 0;
    for (unsigned i = 0; i < TABLE_BUCKETS; i++) {
        unsigned k = (first + i) % TABLE_BUCKETS;
        size_t before = b->len;
        size_t n = 0;
        if ((buckets >> k & 1) == 0) {
            continue;
        }
        LIST_EACH (at, &t->planes[plane].buckets[k]) {
            const struct table_stream *s = LIST_ITEM(at, struct table_stream, bucket);
            if (table_stream_listed(s)) {
                put_entry(b, s);
                n++;
            }
        }
        if (b->len > room && covered != 0) {
            b->len = before;
            break;
        }
        *ret_n += n;
        covered |= (uint64_t)1 << k;
    }
    *ret_n += put_refused(t, b, covered);
    return covered;
}

static void send_digest(struct table *t, struct table_peer *to, unsigned plane, uint64_t buckets,
                        bool bulk)
{
    AUTO_BUF struct buf entries = BUF_INIT(TABLE_MESSAGE_MAX / 2);
    AUTO_BUF struct buf body = BUF_INIT(TABLE_MESSAGE_MAX);
    struct buf message;
    size_t n = 0;
    uint64_t covered =
        put_digest(t, &entries, plane, buckets,
                   bulk && t->bulk.left > 0 ? TABLE_DIGEST_BYTES : TABLE_DIRECT_ROOM, &n);

    (void)buf_add_u8(&body, (uint8_t)plane);
    (void)buf_add_u8(&body, bulk ? TABLE_FLAG_BULK : 0);
    (void)buf_add_le64(&body, covered);
    table_put_varint(&body, n);
    (void)buf_add(&body, entries.data, entries.len);
    table_message_begin(&message);
    table_part_add(&message, TABLE_PART_DIGEST, &body);
    table_send(t, table_peer_name(to), &message, false);
}

void table_on_buckets(struct table *t, struct table_peer *from, struct cur *c, bool direct)
{
    unsigned plane = cur_u8(c);
    struct table_plane *p = &t->planes[plane];
    uint64_t differ = 0;
    unsigned n = 0;

    for (unsigned i = 0; i < TABLE_BUCKETS; i++) {
        if (cur_le32(c) != (uint32_t)p->hashes[i]) {
            differ |= (uint64_t)1 << i;
            n++;
        }
    }
    bool with_another = t->now_ms < p->busy_ms && !str_eq(p->busy_with, table_peer_name(from));
    if (differ == 0) {
        p->busy_ms = 0;
        return;
    }
    table_differs(t);
    /* Fetch a large difference from only one member at a time, so that nothing is fetched twice.
     * Small differences may be fetched from several at once. */
    bool much = n > FEW_BUCKETS || !direct;
    if ((with_another && much) || !may_compare(t, plane)) {
        return;
    }
    memcpy(p->busy_name, from->name, from->name_len);
    p->busy_with = (struct str){ p->busy_name, from->name_len };
    p->busy_ms = t->now_ms + BUSY_MS;
    /* The last argument asks for a bulk response: always for stable rows, and otherwise if this
     * message was larger than a datagram, which means that this node is far behind. */
    send_digest(t, from, plane, differ, plane == 0 || !direct);
}

/* --- streams to request or to send --- */

struct wants {
    struct table_entry *v; /* each `version` is the last one that the receiver has */
    size_t n, cap;
};

static void want_add(struct wants *w, uint64_t id, uint64_t version)
{
    if (w->n == w->cap && w->cap < WANTS_MAX) {
        w->cap = w->cap != 0 ? w->cap * 2 : 64;
        w->v = mem_realloc(w->v, w->cap * sizeof *w->v);
    }
    if (w->n < w->cap) {
        w->v[w->n++] = (struct table_entry){ .id = id, .version = version };
    }
}

void table_ask(struct table *t, struct table_peer *peer, const struct table_entry *entries,
               size_t n)
{
    AUTO_BUF struct buf list = BUF_INIT(TABLE_MESSAGE_MAX / 2);
    AUTO_BUF struct buf body = BUF_INIT(TABLE_MESSAGE_MAX);
    struct buf message;
    size_t asked = 0;

    for (size_t i = 0; i < n; i++) {
        struct table_stream *s = table_stream_find(t, entries[i].id);
        if (s != NULL && s->asked_ms != 0 && t->now_ms < s->asked_ms + TABLE_ASK_MS) {
            continue;
        }
        if (s != NULL) {
            s->asked_ms = t->now_ms;
        }
        (void)buf_add_le64(&list, entries[i].id);
        table_put_varint(&list, entries[i].version);
        asked++;
    }
    if (asked == 0) {
        return;
    }
    (void)buf_add_u8(&body, 0);
    table_put_varint(&body, asked);
    (void)buf_add(&body, list.data, list.len);
    table_message_begin(&message);
    table_part_add(&message, TABLE_PART_WANT, &body);
    table_send(t, table_peer_name(peer), &message, false);
}

/* Handles a stream of which a member has the same version as we do, but different rows. That is
 * normal while new rows are in transit. If it persists, adds the stream to w, to be fetched again
 * from its beginning. */
static void odd(struct table *t, struct table_stream *s, struct wants *w)
{
    if (s->own && (s->kind & TABLE_KIND_CLUSTER) == 0) {
        /* These are this node's own node-owned rows, so our copy is right by definition. It is the
         * member that has to fetch the stream again. */
        return;
    }
    if (s->odd == 0) {
        s->odd_ms = t->now_ms;
    }
    s->odd = s->odd < UINT8_MAX ? (uint8_t)(s->odd + 1) : UINT8_MAX;
    if (s->odd >= TABLE_ODD_TIMES && t->now_ms - s->odd_ms >= TABLE_ODD_MS) {
        s->odd = 0;
        s->repair = true;
        t->counters.repairs++;
        if (s->own) {
            /* Versions were used twice: this node's disk was restored to an older state. */
            table_restream(t, s->kind);
        }
        want_add(w, s->id, 0);
    }
}

static void compare_entry(struct table *t, const struct table_entry *e, struct wants *give,
                          struct wants *take)
{
    struct table_stream *s = table_stream_find(t, e->id);

    if (e->version == 0) {
        return; /* the member refuses this stream */
    }
    if (s == NULL) {
        if (!table_is_refused(t, e->id)) {
            want_add(take, e->id, 0);
        }
        return;
    }
    if (s->own && e->version > s->version) {
        if ((s->kind & TABLE_KIND_CLUSTER) != 0) {
            table_restream(t, s->kind);
            want_add(take, e->id, s->version);
        }
        return;
    }
    if (e->version < s->report) {
        want_add(give, s->id, e->version);
    } else if (e->version > s->report && !s->own) {
        want_add(take, s->id, s->version);
    } else if (e->content != table_stream_reported(s)) {
        odd(t, s, take);
    } else {
        s->odd = 0;
    }
}

/* --- deltas --- */

static uint64_t behind(const struct table *t, const struct table_entry *e)
{
    const struct table_stream *s = table_stream_find(t, e->id);

    return s != NULL && s->report > e->version ? s->report - e->version : 0;
}

/* Returns how many bytes of rows the member lacks. Counting stops at FAR_BYTES. */
static uint64_t lacks(const struct table *t, const struct wants *w)
{
    uint64_t bytes = 0;

    for (size_t i = 0; i < w->n && bytes < FAR_BYTES; i++) {
        struct table_stream *s = table_stream_find(t, w->v[i].id);
        struct list *at = s != NULL ? s->rows.prev : NULL;
        while (s != NULL && at != &s->rows && bytes < FAR_BYTES) {
            const struct table_row *r = LIST_ITEM(at, struct table_row, link);
            if (r->version <= w->v[i].version) {
                break;
            }
            bytes += table_row_wire_max(r);
            at = at->prev;
        }
    }
    return bytes;
}

struct order {
    uint64_t behind;
    struct table_entry entry;
};

static int most_behind(const void *a, const void *b)
{
    const struct order *x = a;
    const struct order *y = b;

    if (x->behind != y->behind) {
        return x->behind > y->behind ? -1 : 1;
    }
    return by_id(&x->entry, &y->entry);
}

/* Writes as many of the rows above version `from` as fit, oldest first. Returns true if all fit. */
static bool put_rows(struct buf *b, struct table_stream *s, uint64_t from, size_t room, bool any)
{
    struct table_row *first = table_stream_after(s, from);
    struct list *at = first != NULL ? &first->link : &s->rows;
    size_t left = room - table_section_wire_max(s);
    size_t n = 0;
    uint64_t to = from;
    bool whole = true;

    for (struct list *i = at; i != &s->rows; i = i->next) {
        const struct table_row *r = CONTAINER_OF(i, struct table_row, link);
        size_t cost = table_row_wire_max(r);
        if (r->version > s->report) {
            break;
        }
        if (cost > left && (n != 0 || !any)) {
            whole = false;
            break;
        }
        left -= cost < left ? cost : left;
        to = r->version;
        n++;
    }
    if (!whole && n == 0) {
        return false;
    }
    table_put_section(b, s, true, from, whole ? s->report : to, n);
    uint64_t before = from;
    for (struct list *i = at; n > 0; i = i->next, n--) {
        const struct table_row *r = CONTAINER_OF(i, struct table_row, link);
        table_put_row(b, r, before);
        before = r->version;
    }
    return whole;
}

/* A member that keeps asking for the same rows does not get them, as when its TCP port is closed.
 * So the pause before the next large delta grows. `first` is where this delta begins. */
static void pace_large_deltas(const struct table *t, struct table_peer *to,
                              const struct table_entry *first)
{
    const uint32_t hash = (uint32_t)map_hash(first->id, first->version, "", 0);
    bool is_repeat = false;

    for (size_t i = 0; i < ARRAY_LEN(to->large_deltas); i++) {
        is_repeat = is_repeat || to->large_deltas[i] == hash;
    }
    if (!is_repeat) {
        memmove(to->large_deltas + 1, to->large_deltas, sizeof to->large_deltas - sizeof hash);
        to->large_deltas[0] = hash;
        to->large_repeats = 0;
    } else if (++to->large_repeats > FREE_REPEATS) {
        to->next_large_ms = t->now_ms + backoff_get_pause_ms(to->large_repeats - FREE_REPEATS,
                                                             TABLE_SYNC_MS, REPEAT_PAUSE_MAX_MS);
    }
}

static size_t put_sections(struct table *t, struct buf *b, struct order *o, size_t n, size_t room,
                           bool may_be_large, bool *ret_whole)
{
    size_t sections = 0;

    *ret_whole = true;
    for (size_t i = 0; i < n; i++) {
        struct table_stream *s = table_stream_find(t, o[i].entry.id);
        if (s == NULL || s->report <= o[i].entry.version) {
            continue;
        }
        size_t used = b->len;
        if (used + table_section_wire_max(s) >= room) {
            *ret_whole = false;
            break;
        }
        /* The first row is sent whatever its size; a large message goes over a connection. */
        bool any = sections == 0 && may_be_large;
        bool whole = put_rows(b, s, o[i].entry.version, room - used, any);
        sections += b->len != used;
        if (!whole) {
            *ret_whole = false;
            if (b->len + table_section_wire_max(s) >= room || b->len > TABLE_DIRECT_ROOM) {
                break;
            }
        }
    }
    return sections;
}

static void give(struct table *t, struct table_peer *to, struct wants *w, bool bulk, unsigned plane)
{
    AUTO_BUF struct buf sections = BUF_INIT(TABLE_MESSAGE_MAX - 1024);
    AUTO_BUF struct buf body = BUF_INIT(TABLE_MESSAGE_MAX);
    AUTO_MEM struct order *o = mem_calloc(w->n + 1, sizeof *o);
    struct buf message;
    bool whole = true;

    if (w->n == 0 || (!may_compare(t, 0) && t->bulk.left <= 0)) {
        return;
    }
    for (size_t i = 0; i < w->n; i++) {
        o[i] = (struct order){ .behind = behind(t, &w->v[i]), .entry = w->v[i] };
    }
    qsort(o, w->n, sizeof *o, most_behind);
    bulk = bulk || lacks(t, w) >= FAR_BYTES;
    const bool may_be_large = t->bulk.left > 0 && t->now_ms >= to->next_large_ms;
    const size_t room = bulk && may_be_large ? TABLE_REPLY_BYTES : TABLE_DIRECT_ROOM;
    size_t n = put_sections(t, &sections, o, w->n, room, may_be_large, &whole);
    if (n == 0) {
        return;
    }
    (void)buf_add_u8(&body, 0);
    table_put_varint(&body, n);
    (void)buf_add(&body, sections.data, sections.len);
    table_message_begin(&message);
    table_part_add(&message, TABLE_PART_DELTA, &body);
    if (!whole && (bulk || message.len > TABLE_DIRECT_MAX)) {
        table_put_buckets(t, &message, plane);
    }
    if (message.len > TABLE_DIRECT_MAX) {
        pace_large_deltas(t, to, &o[0].entry);
    }
    table_send(t, table_peer_name(to), &message, false);
}

static size_t read_entries(struct cur *c, enum table_part part, struct table_entry **ret)
{
    uint64_t n = table_cur_varint(c);
    size_t max = cur_left(c) / 9;
    size_t len = n < max ? (size_t)n : max;
    struct table_entry *v = mem_calloc(len + 1, sizeof *v);

    for (size_t i = 0; i < len; i++) {
        table_read_entry(c, part, &v[i]);
    }
    *ret = v;
    return len;
}

/* Adds to give_it the streams that the member lacks altogether: those which are in a bucket that
 * its digest covers, but are not among the digest's entries. */
static void add_unnamed(struct table *t, unsigned plane, uint64_t covered,
                        const struct table_entry *entries, size_t n, struct wants *give_it)
{
    for (unsigned k = 0; k < TABLE_BUCKETS; k++) {
        if ((covered >> k & 1) == 0) {
            continue;
        }
        LIST_EACH (at, &t->planes[plane].buckets[k]) {
            const struct table_stream *s = LIST_ITEM(at, struct table_stream, bucket);
            const struct table_entry key = { .id = s->id };
            if (table_stream_listed(s) &&
                bsearch(&key, entries, n, sizeof *entries, by_id) == NULL) {
                want_add(give_it, s->id, 0);
            }
        }
    }
}

void table_on_digest(struct table *t, struct table_peer *from, struct cur *c)
{
    unsigned plane = cur_u8(c);
    bool bulk = (cur_u8(c) & TABLE_FLAG_BULK) != 0;
    uint64_t covered = cur_le64(c);
    struct wants giving = { .v = NULL };
    struct wants taking = { .v = NULL };
    AUTO_MEM struct table_entry *entries = NULL;
    size_t n = read_entries(c, TABLE_PART_DIGEST, &entries);

    if (entries == NULL) {
        return;
    }
    qsort(entries, n, sizeof *entries, by_id);
    for (size_t i = 0; i < n; i++) {
        compare_entry(t, &entries[i], &giving, &taking);
    }
    if (covered != 0) {
        add_unnamed(t, plane, covered, entries, n, &giving);
    }
    if (giving.n + taking.n != 0) {
        table_differs(t);
    }
    give(t, from, &giving, bulk, plane);
    table_ask(t, from, taking.v, taking.n);
    mem_free(giving.v);
    mem_free(taking.v);
}

void table_on_want(struct table *t, struct table_peer *from, struct cur *c)
{
    bool bulk = (cur_u8(c) & TABLE_FLAG_BULK) != 0;
    struct wants w = { .v = NULL };
    AUTO_MEM struct table_entry *entries = NULL;
    size_t n = read_entries(c, TABLE_PART_WANT, &entries);
    unsigned plane = TABLE_PLANES - 1;

    for (size_t i = 0; i < n; i++) {
        struct table_stream *s = table_stream_find(t, entries[i].id);
        if (s != NULL) {
            plane &= s->kind & TABLE_KIND_VOLATILE;
            want_add(&w, entries[i].id, entries[i].version);
        }
    }
    give(t, from, &w, bulk || plane == 0, plane);
    mem_free(w.v);
}
