#include <errno.h>

#include "agent/table/table_internal.h"
#include "common/code_probe.h"
#include "common/mem.h"

/*
 * Merging received rows. The message has been validated already; this file decides which rows are
 * new.
 *
 * A section with the versions (base, to] is applied if the stream is known without a gap up to
 * base. Rows up to the known version are skipped, so a repeated or late message changes nothing. Of
 * two rows with the same key, the later one wins within a stream. Between streams the greater clock
 * wins, then the greater stream id. This is a total order, so the order of arrival does not matter.
 */

/* --- stream ids that are refused for a while --- */

bool table_is_refused(const struct table *t, uint64_t id)
{
    size_t at = (size_t)(id % TABLE_REFUSED_LEN);

    return t->refused[at].id == id && t->now_ms < t->refused[at].until_ms;
}

static void refuse(struct table *t, uint64_t id)
{
    size_t at = (size_t)(id % TABLE_REFUSED_LEN);

    t->refused[at].id = id;
    t->refused[at].until_ms = t->now_ms + TABLE_REFUSED_MS;
}

/* --- one row --- */

enum took { TOOK_NEWS, TOOK_KNOWN, TOOK_REFUSED };

/* Returns true if a row of stream s with this clock wins over `old`, a row of another stream. */
static bool stands(const struct table *t, const struct table_stream *s, uint64_t clock,
                   const struct table_row *old)
{
    if (old->stream->doubtful) {
        return true; /* take_row() has published a later doubtful row again, if it could */
    }
    if ((s->kind & TABLE_KIND_CLUSTER) == 0) {
        return true; /* node-owned: s is from a later start of the node than old's stream */
    }
    return clock != old->clock ? clock > old->clock || table_is_ahead(t, old->clock)
                               : s->id > old->stream->id;
}

/* May `old` owe its victory over a row with this clock to a wrong clock of this node? A returning
 * node knows that only when its time agrees with a member's, and must not skip the row before. */
static bool may_be_redated(const struct table *t, const struct table_row *old, uint64_t clock)
{
    return old->stream->own && !t->clock_agrees && !t->is_current &&
           table_clock_ms(old->clock) > table_clock_ms(clock) + t->cfg.skew_max_ms;
}

static bool over_budget(const struct table *t, const struct table_stream *s,
                        const struct table_wire_row *r)
{
    const struct table_type_info *i = table_limits(r->type);
    uint64_t more = r->key.n + r->value.n;
    /* Rows that can be evicted (profiles) get only half of the memory, to leave space for the rows
     * that are essential. */
    uint64_t most = i->forgets ? t->cfg.memory_max / 2 : t->cfg.memory_max;

    if (t->bytes + more + sizeof(struct table_row) > most) {
        return true;
    }
    if (i->ownership != TABLE_OF_CLUSTER) {
        return s->bytes + more > 2 * table_stream_budget(s->kind);
    }
    /* Allow twice the budget: two writers may have used its last bytes at the same time. */
    return t->types[r->type].bytes + more > 2ULL * i->rows_bytes;
}

/* Checks whether another row of the stream has r's version, which can happen after a disk restore.
 * If so, picks the same winner on every node, and removes the other row if r wins. Returns false if
 * r loses, and true if r may be inserted. */
static bool number_is_free(struct table *t, struct table_stream *s, const struct table_wire_row *r,
                           const struct table_row *old)
{
    struct table_row *other = table_stream_after(s, r->version - 1);

    if (other == NULL || other == old || other->version != r->version) {
        return true;
    }
    if (other->clock != r->clock ? other->clock > r->clock
                                 : str_cmp(table_row_key(other), r->key) > 0) {
        return false;
    }
    CODE_PROBE(table_version_reused_for_other_key);
    table_fx_row(t, other, true);
    table_fx_changed(t, NULL, other);
    table_row_remove(t, other);
    return true;
}

/* Returns true if r is the same as `old`, or older. If a disk restore gave both the same version,
 * the later write wins on every node. */
static bool is_known(const struct table_row *old, const struct table_wire_row *r)
{
    if (old->version != r->version) {
        return old->version > r->version;
    }
    if (old->clock != r->clock) {
        CODE_PROBE(table_version_reused_for_same_key);
        return old->clock > r->clock;
    }
    return str_cmp(table_row_value(old), r->value) >= 0;
}

static enum took take_row(struct table *t, struct table_stream *s, const struct table_wire_row *r)
{
    bool of_cluster = (s->kind & TABLE_KIND_CLUSTER) != 0;
    struct str owner =
        (r->flags & TABLE_ROW_OWNED) != 0 ? table_stream_name(s) : (struct str){ "", 0 };
    struct table_row *old = table_row_find(t, r->type, owner, r->key);

    if (of_cluster && table_clock_ms(r->clock) > (uint64_t)t->wall_ms + t->cfg.skew_max_ms) {
        CODE_PROBE(table_row_from_future);
        t->counters.refused_skew++;
        return TOOK_REFUSED;
    }
    if (old != NULL && old->stream == s && is_known(old, r)) {
        return TOOK_KNOWN;
    }
    if (old == NULL && table_expired(t, r->type, r->flags, r->clock)) {
        return TOOK_KNOWN;
    }
    if (of_cluster) {
        table_clock_seen(t, r->clock);
    }
    if (old != NULL && old->stream->doubtful && old->clock > r->clock &&
        !table_is_ahead(t, old->clock)) {
        /* The member has an earlier write of this key, so it has never seen this node's row. */
        const int rc = table_republish(t, old);
        if (rc != -EPERM) {
            return rc == 0 ? TOOK_KNOWN : TOOK_REFUSED;
        }
    }
    if (old != NULL && old->stream != s && !stands(t, s, r->clock, old)) {
        return may_be_redated(t, old, r->clock) ? TOOK_REFUSED : TOOK_KNOWN;
    }
    if (over_budget(t, s, r)) {
        t->counters.refused_budget++;
        return TOOK_REFUSED;
    }
    struct table_row *row = table_row_new(t, r->type, r->flags, r->key, r->value);
    table_row_reserve(t, r->type);
    if (!number_is_free(t, s, r, old)) {
        mem_free(row);
        return TOOK_KNOWN;
    }
    row->version = r->version;
    row->clock = r->clock;
    table_row_place(t, s, row, old);
    table_fx_row(t, row, false);
    table_fx_changed(t, row, old);
    return TOOK_NEWS;
}

/* --- finding a section's stream --- */

/* Sends the member the header of s, even if s has no rows yet, so that it learns that the node
 * which writes s has restarted. Called when the member has sent a stream from before that restart.
 */
static void report_incarnation(struct table *t, struct table_peer *to, const struct table_stream *s)
{
    AUTO_BUF struct buf body = BUF_INIT(TABLE_DIRECT_MAX);
    struct buf message;

    (void)buf_add_u8(&body, 0);
    table_put_varint(&body, 1);
    table_put_section(&body, s, true, 0, 0, 0);
    table_message_begin(&message);
    table_part_add(&message, TABLE_PART_DELTA, &body);
    table_send(t, (struct str){ to->name, to->name_len }, &message, false);
}

/* Creates a member's node-owned stream, or returns NULL if the stream is refused for now. *ret_old
 * is the stream that it replaces, from before the member's restart. */
static struct table_stream *new_node_stream(struct table *t, struct table_peer *from,
                                            const struct table_section *sec,
                                            struct table_stream **ret_old)
{
    struct table_peer *p = table_peer_find(t, sec->name);
    unsigned of = sec->kind & TABLE_KIND_VOLATILE;

    if (str_eq(sec->name, t->cfg.name)) {
        if (sec->epoch >= t->epoch) {
            CODE_PROBE(table_epoch_from_future);
            table_epoch_jump(t, sec->epoch);
        }
        refuse(t, sec->id);
        report_incarnation(t, from, t->own[of]);
        return NULL;
    }
    if (p == NULL) {
        t->counters.refused_stranger++;
        refuse(t, sec->id);
        return NULL;
    }
    struct table_stream *old = p->streams[of];
    if (old != NULL && old->epoch >= sec->epoch) {
        refuse(t, sec->id);
        report_incarnation(t, from, old);
        return NULL;
    }
    struct table_stream *s = table_stream_new(t, sec->id, sec->kind, sec->name);
    struct table_stream *other = p->streams[of ^ TABLE_KIND_VOLATILE];
    if (s != NULL && other != NULL && other->epoch < sec->epoch) {
        p->streams[of ^ TABLE_KIND_VOLATILE] = NULL;
        table_stream_drop(t, other); /* the peer's other stream is from before its restart, too */
    }
    if (s != NULL) {
        s->epoch = sec->epoch;
        p->streams[of] = s;
        *ret_old = old;
    }
    return s;
}

static struct table_stream *stream_of(struct table *t, struct table_peer *from,
                                      const struct table_section *sec,
                                      struct table_stream **ret_old)
{
    struct table_stream *s = table_stream_find(t, sec->id);

    if (s != NULL || !sec->named || sec->base != 0) {
        return s != NULL && s->kind == sec->kind ? s : NULL;
    }
    if ((sec->kind & TABLE_KIND_CLUSTER) == 0) {
        return new_node_stream(t, from, sec, ret_old);
    }
    /* Do not create a stream that has no rows. */
    if (sec->rows != 0) {
        s = table_stream_new(t, sec->id, sec->kind, sec->name);
    }
    if (s != NULL) {
        table_fx_stream(t, s, false); /* store the stream before its rows */
    }
    return s;
}

/* --- a section --- */

struct take {
    uint64_t to; /* the stream is known without a gap up to this version */
    uint64_t newest_ms;
    size_t news;
    bool stopped;
};

static void take_rows(struct table *t, struct table_stream *s, const struct table_section *sec,
                      struct cur *c, struct take *k)
{
    struct table_wire_row r;
    uint64_t before = sec->base;

    for (uint64_t i = 0; i < sec->rows; i++) {
        table_read_row(c, sec, before, &r);
        INSIST(!c->failed);
        before = r.version;
        if (k->stopped) {
            continue;
        }
        if (s == NULL || (r.version <= s->version && !s->repair)) {
            t->counters.rows_known++;
            continue;
        }
        enum took took = take_row(t, s, &r);
        if (took == TOOK_REFUSED) {
            k->stopped = true;
            k->to = r.version - 1;
            continue;
        }
        if (took == TOOK_NEWS) {
            k->news++;
            if (table_clock_ms(r.clock) > k->newest_ms) {
                k->newest_ms = table_clock_ms(r.clock);
            }
        }
        t->counters.rows_received += took == TOOK_NEWS;
        t->counters.rows_known += took == TOOK_KNOWN;
    }
}

static void skip_rows(struct table *t, const struct table_section *sec, struct cur *c)
{
    struct take k = { .stopped = true };

    take_rows(t, NULL, sec, c, &k);
}

static void settle(struct table *t, struct table_stream *s, const struct table_section *sec,
                   const struct take *k, bool direct)
{
    uint64_t known = s->version;
    uint64_t to = k->stopped ? k->to : sec->to;

    if (sec->base == 0) {
        s->repair = s->repair && k->stopped;
    }
    if (to > s->version) {
        s->version = to;
        table_stream_changed(t, s);
        table_fx_stream(t, s, false);
    }
    s->report = s->version;
    t->progress += s->version > known || k->news != 0;
    table_stream_rehash(t, s);
    if (!k->stopped) {
        s->asked_ms = 0;
    }
    if (s->version > known) {
        table_differs(t); /* compare more often: some members may still lack these rows */
    }
    if (k->news != 0 && direct && k->newest_ms + TABLE_FRESH_MS > (uint64_t)t->wall_ms) {
        table_hot(t, s, known);
    }
}

/* Asks the sender for the stream's missing rows. Called for a section that cannot be applied: it
 * follows a gap, or it belongs to an unknown stream and lacks the writer's name. */
static void ask_for(struct table *t, struct table_peer *from, const struct table_section *sec,
                    const struct table_stream *s)
{
    const struct table_entry e = { .id = sec->id, .version = s != NULL ? s->version : 0 };

    if (s == NULL && (table_is_refused(t, sec->id) || (sec->named && sec->base == 0))) {
        return;
    }
    t->counters.refused_gap++;
    table_ask(t, from, &e, 1);
}

static void take_section(struct table *t, struct table_peer *from, const struct table_section *sec,
                         struct cur *c, bool direct)
{
    struct table_stream *former = NULL;
    struct table_stream *s = stream_of(t, from, sec, &former);
    struct take k = { .to = sec->base };

    if (s != NULL && s->own) {
        if (sec->to > s->version && (s->kind & TABLE_KIND_CLUSTER) != 0) {
            CODE_PROBE(table_own_stream_from_backup);
            table_restream(t, s->kind);
        }
        skip_rows(t, sec, c);
        return;
    }
    if (s == NULL || sec->base > s->version) {
        ask_for(t, from, sec, s);
        skip_rows(t, sec, c);
        return;
    }
    take_rows(t, s, sec, c, &k);
    settle(t, s, sec, &k, direct);
    if (former != NULL) {
        /* `former` is the writer's stream from before its restart: drop the rows that the new
         * stream has not replaced. */
        table_stream_drop(t, former);
    }
}

void table_on_delta(struct table *t, struct table_peer *from, struct cur *c, bool direct)
{
    struct table_section sec;

    (void)cur_u8(c);
    uint64_t n = table_cur_varint(c);
    for (uint64_t i = 0; i < n && !c->failed; i++) {
        table_read_section(c, &sec);
        take_section(t, from, &sec, c, direct);
    }
}
