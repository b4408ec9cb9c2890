#include <errno.h>

#include "agent/table/table_internal.h"
#include "common/mem.h"

/*
 * Pushing. Rows that a node has just written or received are sent to a few members at once, and
 * again until enough members have them: ln n + 6 for stable rows, fewer for volatile rows. A member
 * that misses all pushes gets the rows from a comparison.
 */

enum {
    LEAST_VOLATILE = 3, /* members that a volatile row is pushed to */
    VOLATILE_WIRE = 72, /* approximate bytes of a volatile row on the wire */
    /* A low-priority row (`yields`) takes about 400 bytes on the wire. It is counted as eight times
     * that, so that under load it uses an eighth of the volatile rows' send rate. */
    YIELDING_WIRE = 3200,
    SPARE_MS = 2,  /* quiet time, per member, before low-priority rows are published */
    SPARE_HOT = 4, /* with more streams than this to push, traffic counts as high */
    SECTION_MIN = 32,
    PACKET_HEAD = 28, /* bytes of the IP and UDP headers */
};

/* --- sending and rate limits --- */

void table_bucket_refill(struct table_bucket *b, uint64_t now_ms)
{
    uint64_t passed = now_ms > b->at_ms ? now_ms - b->at_ms : 0;

    b->at_ms = now_ms;
    if (passed > 100 * 1000) {
        passed = 100 * 1000;
    }
    b->rest += passed * b->per_s;
    b->left += (int64_t)(b->rest / 1000);
    b->rest %= 1000;
    if (b->left > b->most) {
        b->left = b->most;
    }
}

void table_send(struct table *t, struct str peer, struct buf *bytes, bool bulk)
{
    const struct table_peer *p = table_peer_find(t, peer);
    const bool is_large = bytes->len > TABLE_DIRECT_MAX;

    table_send_by(t, peer, bytes, bulk || is_large, is_large || (p != NULL && p->uses_tcp));
}

void table_send_by(struct table *t, struct str peer, struct buf *bytes, bool bulk, bool reliable)
{
    if (buf_error(bytes) != 0) {
        buf_release(bytes);
        return; /* too long: drop the message; the protocol recovers */
    }
    size_t n = bytes->len;
    char *p = buf_take(bytes);
    table_garbage(t, p);
    table_fx_add(
        t, &(struct table_effect){
               .type = TABLE_FX_SEND, .peer = peer, .bytes = { p, n }, .reliable = reliable });
    (bulk ? &t->bulk : &t->small)->left -= (int64_t)(n + PACKET_HEAD);
    t->counters.sent_messages++;
    t->counters.sent_bytes += n;
    t->counters.sent_reliable += reliable;
    t->counters.sent_bulk_bytes += bulk ? n : 0;
}

/* --- members --- */

struct table_peer *table_peer_find(const struct table *t, struct str name)
{
    return map_get(&t->peers, name);
}

static struct table_peer *peer_add(struct table *t, struct str name)
{
    if (name.n == 0 || name.n > TABLE_NAME_MAX) {
        return NULL;
    }
    struct table_peer *p = mem_zalloc(sizeof *p + name.n);
    p->up_at = SIZE_MAX;
    p->name_len = (uint8_t)name.n;
    memcpy(p->name, name.p, name.n);
    if (map_add(&t->peers, table_peer_name(p), p) != 0) {
        return mem_free(p);
    }
    return p;
}

int table_peer_up(struct table *t, struct str name, bool speaks)
{
    struct table_peer *p = table_peer_find(t, name);

    if (p == NULL) {
        p = peer_add(t, name);
    }
    if (p == NULL) {
        return -ENOMEM;
    }
    if (!speaks) {
        table_peer_down(t, p);
        return 0;
    }
    if (p->up_at != SIZE_MAX) {
        p->late = false; /* the peer may have been restarted: wait for its acks again */
        return 0;
    }
    if (t->up_len == t->up_cap) {
        t->up_cap = t->up_cap != 0 ? t->up_cap * 2 : 16;
        t->up = mem_realloc(t->up, t->up_cap * sizeof *t->up);
    }
    /* Insert the peer at a random position, so that table_partner() may pick it before it has gone
     * through all the other peers. */
    size_t at = (size_t)rng_below(&t->rng, t->up_len + 1);
    if (at < t->up_len) {
        t->up[t->up_len] = t->up[at];
        t->up[t->up_len]->up_at = t->up_len;
    }
    t->up[at] = p;
    p->up_at = at;
    p->heard_ms = t->now_ms;
    p->requested_ms = 0;
    p->large_repeats = 0;
    p->next_large_ms = 0;
    p->is_stale = false;
    t->up_len++;
    table_differs(t);
    return 0;
}

void table_peer_down(struct table *t, struct table_peer *p)
{
    if (p->up_at == SIZE_MAX) {
        return;
    }
    table_confirm_release(t, p);
    struct table_peer *last = t->up[--t->up_len];
    t->up[p->up_at] = last;
    last->up_at = p->up_at;
    p->up_at = SIZE_MAX;
    for (size_t i = 0; i < TABLE_PLANES; i++) {
        if (str_eq(t->planes[i].busy_with, table_peer_name(p))) {
            t->planes[i].busy_ms = 0;
        }
    }
}

void table_peer_reap(struct table *t, struct table_peer *p)
{
    table_peer_down(t, p);
    for (size_t i = 0; i < ARRAY_LEN(p->streams); i++) {
        if (p->streams[i] != NULL) {
            table_stream_drop(t, p->streams[i]);
        }
    }
    (void)map_remove(&t->peers, table_peer_name(p));
    mem_free(p->goal);
    table_garbage(t, p); /* this step's effects may point to its name */
}

/* Returns the next peer to gossip with, or NULL if none is live. Goes through all live peers once,
 * then shuffles them and starts over. */
struct table_peer *table_partner(struct table *t)
{
    if (t->up_len == 0) {
        return NULL;
    }
    if (t->up_next >= t->up_len) {
        t->up_next = 0;
        for (size_t i = t->up_len - 1; i > 0; i--) {
            size_t k = (size_t)rng_below(&t->rng, i + 1);
            struct table_peer *p = t->up[i];
            t->up[i] = t->up[k];
            t->up[k] = p;
            t->up[i]->up_at = i;
            t->up[k]->up_at = k;
        }
    }
    return t->up[t->up_next++];
}

/* --- pushing new rows --- */

static unsigned reported_enough(const struct table *t, unsigned kind)
{
    size_t n = t->up_len + 1;
    unsigned log2 = 0;

    if ((kind & TABLE_KIND_VOLATILE) != 0) {
        return LEAST_VOLATILE;
    }
    while (n >> log2 > 1) {
        log2++;
    }
    return 6 + (log2 * 7 + 9) / 10; /* 6 + ln n, where ln n is about 0.7 * log2 n */
}

/* Returns the interval between publications of a row, chosen so that the cluster's volatile rows
 * use at most half of each member's send rate. For low-priority rows (`yields`) this is the longest
 * delay, however high the other traffic is. */
uint64_t table_interval_ms(const struct table *t, const struct table_type_info *i)
{
    uint64_t wire = i->yields ? YIELDING_WIRE : VOLATILE_WIRE;
    uint64_t all = (uint64_t)(t->up_len + 1) * LEAST_VOLATILE * wire * 1000;
    uint64_t wait = all / (t->cfg.bytes_per_s / 2 + 1);

    return wait > i->interval_ms ? wait : i->interval_ms;
}

void table_look_busy(struct table *t)
{
    size_t hot = 0;

    LIST_EACH (i, &t->planes[TABLE_KIND_VOLATILE].hot) {
        if (++hot > SPARE_HOT) {
            break;
        }
    }
    if (hot > SPARE_HOT || t->small.left < t->small.most / 8 * 7) {
        t->busy_ms = t->now_ms;
    }
}

/* Returns true if traffic has been low for long enough to publish low-priority rows. That time
 * grows with the cluster, because other members' rows may still be on their way. */
bool table_has_spare(struct table *t)
{
    table_look_busy(t);
    return t->now_ms >= t->busy_ms + SPARE_MS * t->up_len;
}

void table_hot(struct table *t, struct table_stream *s, uint64_t base)
{
    if (t->up_len == 0) {
        return;
    }
    if (list_empty(&s->hot)) {
        s->hot_base = base;
        list_push_back(&t->planes[s->kind & TABLE_KIND_VOLATILE].hot, &s->hot);
        if (t->next_push_ms > t->last_push_ms + TABLE_PUSH_MS || t->next_push_ms == 0) {
            t->next_push_ms = t->last_push_ms + TABLE_PUSH_MS;
        }
    } else if (base < s->hot_base) {
        s->hot_base = base;
    }
    s->hot_left = reported_enough(t, s->kind);
}

void table_cold(struct table_stream *s)
{
    list_remove(&s->hot);
    s->hot_left = 0;
}

bool table_put_news(struct buf *b, const struct table_stream *s, uint64_t above, size_t room)
{
    size_t left = room - table_section_wire_max(s);
    size_t n = 0;
    uint64_t base = 0;
    struct list *from = NULL;

    for (struct list *at = s->rows.prev; at != &s->rows; at = at->prev) {
        const struct table_row *r = CONTAINER_OF(at, struct table_row, link);
        size_t cost = table_row_wire_max(r);
        if (r->version > s->report) {
            continue;
        }
        if (r->version <= above || cost > left) {
            base = r->version;
            break;
        }
        left -= cost;
        from = at;
        n++;
    }
    if (n == 0) {
        return false;
    }
    /* Include the writer's name if the receiver may not know the stream. Volatile streams include
     * it only now and then: a receiver that needs it requests it. */
    bool named = base == 0 && ((s->kind & TABLE_KIND_VOLATILE) == 0 || s->report % 8 < 2);
    table_put_section(b, s, named, base, s->report, n);
    uint64_t before = base;
    for (struct list *at = from; n > 0; at = at->next, n--) {
        const struct table_row *r = CONTAINER_OF(at, struct table_row, link);
        table_put_row(b, r, before);
        before = r->version;
    }
    return true;
}

/* Announces only the stream's version, for rows too large for a datagram. A member that lacks the
 * rows requests them. */
static void put_hint(struct buf *b, const struct table_stream *s)
{
    (void)buf_add_le64(b, s->id);
    table_put_varint(b, s->report);
    (void)buf_add_le32(b, table_stream_reported(s));
}

struct news {
    struct buf sections, hints;
    size_t sections_n, hints_n;
    unsigned plane;
    size_t room;
};

/* Adds one stream's new rows to the push. Returns false if the datagram is full. */
static bool gather_one(struct news *w, struct table_stream *s)
{
    if (w->room < table_section_wire_max(s) + SECTION_MIN) {
        return false;
    }
    size_t before = w->sections.len + w->hints.len;
    if (table_put_news(&w->sections, s, s->hot_base, w->room)) {
        w->sections_n++;
    } else if (s->report > s->hot_base && !list_empty(&s->rows)) {
        put_hint(&w->hints, s);
        w->hints_n++;
    } else {
        s->hot_left = 0; /* the new rows no longer exist */
    }
    w->room -= w->sections.len + w->hints.len - before;
    return true;
}

static void gather(struct table *t, struct news *w)
{
    struct list *hot = &t->planes[w->plane].hot;
    struct list later;

    /* Streams that were pushed move to the end of the list, so that the others get their turn. */
    list_init(&later);
    while (!list_empty(hot)) {
        struct table_stream *s = LIST_ITEM(hot->next, struct table_stream, hot);
        if (!gather_one(w, s)) {
            break;
        }
        s->hot_left = s->hot_left > TABLE_FANOUT ? s->hot_left - TABLE_FANOUT : 0;
        list_remove(&s->hot);
        if (s->hot_left != 0) {
            list_push_back(&later, &s->hot);
        }
    }
    list_move_all(hot, &later);
}

static void report(struct table *t, struct news *w)
{
    AUTO_BUF struct buf body = BUF_INIT(TABLE_MESSAGE_MAX);
    struct buf message;
    size_t fanout = t->up_len < TABLE_FANOUT ? t->up_len : TABLE_FANOUT;

    for (size_t i = 0; i < fanout; i++) {
        struct table_peer *p = table_partner(t);
        table_message_begin(&message);
        if (w->sections_n != 0) {
            buf_reset(&body);
            (void)buf_add_u8(&body, 0);
            table_put_varint(&body, w->sections_n);
            (void)buf_add(&body, w->sections.data, w->sections.len);
            table_part_add(&message, TABLE_PART_DELTA, &body);
        }
        if (w->hints_n != 0) {
            buf_reset(&body);
            (void)buf_add_u8(&body, (uint8_t)w->plane);
            (void)buf_add_u8(&body, 0);
            (void)buf_add_le64(&body, 0);
            table_put_varint(&body, w->hints_n);
            (void)buf_add(&body, w->hints.data, w->hints.len);
            table_part_add(&message, TABLE_PART_DIGEST, &body);
        }
        table_send(t, table_peer_name(p), &message, false);
    }
}

static void push_plane(struct table *t, unsigned plane)
{
    struct news w = { .sections = BUF_INIT(TABLE_DIRECT_MAX),
                      .hints = BUF_INIT(TABLE_DIRECT_MAX),
                      .plane = plane,
                      .room = TABLE_DIRECT_ROOM };

    gather(t, &w);
    if (w.sections_n + w.hints_n != 0) {
        report(t, &w);
    }
    buf_release(&w.sections);
    buf_release(&w.hints);
}

void table_push_tick(struct table *t)
{
    for (unsigned p = 0; t->up_len == 0 && p < TABLE_PLANES; p++) {
        while (!list_empty(&t->planes[p].hot)) {
            table_cold(LIST_ITEM(t->planes[p].hot.next, struct table_stream, hot));
        }
    }
    if (t->now_ms < t->next_push_ms ||
        (list_empty(&t->planes[0].hot) && list_empty(&t->planes[1].hot))) {
        return;
    }
    if (t->small.left > 0) {
        push_plane(t, 0);
    }
    /* Push the volatile rows (plane 1) only while the token bucket is over half full, so that the
     * rest is left for the stable rows. */
    if (t->small.left > t->small.most / 2) {
        push_plane(t, 1);
    }
    t->last_push_ms = t->now_ms;
    t->next_push_ms = t->now_ms + TABLE_PUSH_MS;
}
