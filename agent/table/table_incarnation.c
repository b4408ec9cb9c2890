#include <errno.h>
#include <stdio.h>

#include "agent/table/table_internal.h"
#include "common/code_probe.h"

/*
 * Restarts, restored disks, wrong clocks, long absences, and expiry.
 *
 * After a restore from a backup, other nodes know more of our own stream than we do. We then fetch
 * that stream like any other, and move the rows written since this process started to a new stream.
 * A node that knows of the restore does so at once.
 *
 * If the node was down for longer than tombstones live, rows on its disk may have been deleted
 * meanwhile. Such rows are doubtful: readable, but not published. Once we are in sync with a member
 * that was not away, the rows which that member has seen and now lacks are dropped, and the others
 * are published again. Members whose table began after this node went down have seen none, and
 * no member has seen what this node wrote after it had lost them all.
 *
 * If all members were away as long, the member that went down last makes its rows valid again once
 * it is active. A stream is forgotten once it has no rows, so that member also records what it has
 * seen, in tombstones of the type TABLE_SEEN. Their keys are "STREAM:VERSION", and "0:TIME" for the
 * Unix time in ms at which it went down. They expire before the tombstone of any later delete.
 *
 * A node with a new disk also does not know what the cluster deleted until it has synchronized with
 * such a member. But its rows are no older than the disk, so a restart does not make them doubtful.
 */

enum {
    SWEEP_STREAMS = 256,
    SEEN_TIME = 0,
    STALE_MEMBERS_ENOUGH = 16, /* to conclude that a larger cluster was down as a whole */
};

/* --- moving rows from an own stream to a new one --- */

/* Returns a new date for an own row that is dated in the future. If this process wrote it by a
 * clock whose error is now known, that is the true time of the write. */
static uint64_t correct_date(struct table *t, uint64_t clock)
{
    const int64_t true_ms = (int64_t)table_clock_ms(clock) + t->off_ms;

    if (table_clock_ms(clock) >= t->cfg.epoch / 1000 && true_ms > 0 && true_ms <= t->wall_ms) {
        return (uint64_t)true_ms << 16;
    }
    return ++t->clock;
}

static void move_row(struct table *t, struct table_row *r, struct table_stream *to, bool restamp,
                     unsigned later)
{
    struct table_stream *from = r->stream;
    uint64_t size = (uint64_t)r->key_len + r->value_len;

    list_remove(&r->link);
    from->rows_len--;
    from->bytes -= size;
    from->content -= table_row_hash(r);
    r->clock = restamp ? correct_date(t, r->clock) : r->clock + later;
    if (r->clock < t->types[r->type].oldest) {
        t->types[r->type].oldest = r->clock;
    }
    table_clock_seen(t, r->clock);
    r->stream = to;
    r->version = ++to->version;
    list_push_back(&to->rows, &r->link);
    to->rows_len++;
    to->bytes += size;
    to->content += table_row_hash(r);
    table_fx_row(t, r, false);
}

static void disown(struct table *t, struct table_stream *s)
{
    s->own = false;
    table_stream_empty(t, s);
    LIST_EACH (i, &s->rows) {
        const struct table_row *r = LIST_ITEM(i, struct table_row, link);
        t->types[r->type].own_bytes -= (uint64_t)r->key_len + r->value_len;
    }
}

static void restream(struct table *t, unsigned kind, bool restamp)
{
    struct table_stream *old = t->own[kind];

    t->own[kind] = NULL;
    struct table_stream *s = table_own_stream(t, kind);
    if (s == NULL) {
        t->own[kind] = old; /* too many streams: a later step tries again */
        return;
    }
    struct table_row *r;
    while ((r = table_stream_after(old, old->boot_version)) != NULL) {
        /* Date the row one tick later, so that it wins over the copies that other nodes have from
         * the old stream. */
        move_row(t, r, s, restamp && table_clock_ms(r->clock) > (uint64_t)t->wall_ms, 1);
    }
    old->version = old->boot_version;
    old->report = old->version;
    disown(t, old);
    table_stream_rehash(t, old);
    table_fx_stream(t, old, false);
    table_fx_stream(t, s, false);
    table_await_disk(t, s, &(struct table_durable){ .seq = 0 });
}

void table_restream(struct table *t, unsigned kind)
{
    t->was_reverted |= kind == TABLE_KIND_CLUSTER;
    restream(t, kind, false);
}

/* New writes would otherwise reuse the versions that only an absent node still has, and that node
 * would then take its rows for known. */
void table_leave_restored_streams(struct table *t)
{
    for (unsigned kind = TABLE_KIND_CLUSTER; t->cfg.is_restored && kind < TABLE_KINDS; kind++) {
        if (t->own[kind] != NULL && t->own[kind]->boot_version != 0) {
            restream(t, kind, false);
        }
    }
    t->cfg.is_restored = false;
}

void table_epoch_jump(struct table *t, uint64_t seen)
{
    struct table_stream *old[TABLE_KIND_CLUSTER];

    for (unsigned kind = 0; kind < TABLE_KIND_CLUSTER; kind++) {
        old[kind] = t->own[kind];
    }
    uint64_t before = t->epoch;
    t->epoch = seen + 1;
    if (table_own_nodes(t) != 0) {
        t->epoch = before;
        for (unsigned kind = 0; kind < TABLE_KIND_CLUSTER; kind++) {
            if (t->own[kind] != old[kind] && t->own[kind] != NULL) {
                table_stream_drop(t, t->own[kind]);
            }
            t->own[kind] = old[kind];
        }
        return;
    }
    t->counters.streams_begun++;
    for (unsigned kind = 0; kind < TABLE_KIND_CLUSTER; kind++) {
        while (!list_empty(&old[kind]->rows)) {
            move_row(t, LIST_ITEM(old[kind]->rows.next, struct table_row, link), t->own[kind],
                     false, 0);
        }
        table_stream_drop(t, old[kind]);
        table_notify_up_to(t, t->own[kind], t->own[kind]->version);
    }
}

/* Returns the value to which the table's logical clock is reset after it ran ahead: the latest
 * clock of any row that is not dated in the future, but at least now minus half a tombstone's
 * lifetime. */
static uint64_t right_clock(const struct table *t)
{
    int64_t since_ms = t->wall_ms - (int64_t)(t->cfg.tombstone_ms / 2);
    uint64_t latest = since_ms > 0 ? (uint64_t)since_ms << 16 : 0;

    for (size_t type = 0; type < TABLE_TYPES; type++) {
        for (size_t i = 0; i < t->types[type].n; i++) {
            uint64_t clock = t->types[type].v[i]->clock;
            latest = clock > latest && !table_is_ahead(t, clock) ? clock : latest;
        }
    }
    return latest;
}

/* Gives new dates to the rows that this node dated in the future, because no member would accept
 * them yet. That is needed when the machine's clock was set back and now agrees with a member's.
 * The new dates lie in the past, because others may have written the same keys since. */
void table_check_clock(struct table *t)
{
    if (!table_is_ahead(t, t->clock)) {
        return;
    }
    t->clock = right_clock(t);
    for (unsigned kind = TABLE_KIND_CLUSTER; kind < TABLE_KINDS; kind++) {
        struct table_stream *s = t->own[kind];
        const struct table_row *first = NULL;
        if (s == NULL) {
            continue;
        }
        LIST_EACH (i, &s->rows) {
            const struct table_row *r = LIST_ITEM(i, struct table_row, link);
            first = first == NULL && table_is_ahead(t, r->clock) ? r : first;
        }
        if (first != NULL) {
            uint64_t clock = first->clock;
            s->boot_version =
                first->version <= s->boot_version ? first->version - 1 : s->boot_version;
            CODE_PROBE(table_rows_dated_anew);
            restream(t, kind, true);
            t->clock = t->own[kind] == s ? clock : t->clock; /* too many streams: retry later */
        }
    }
}

/* --- expiry --- */

/* Returns how long such a row is kept after it was written; 0: forever. The rows with `forgets` are
 * profiles, which outlive their node for a limited time. */
static uint64_t life_ms(const struct table *t, unsigned type, unsigned flags)
{
    if ((flags & TABLE_ROW_DELETED) != 0) {
        return t->cfg.tombstone_ms;
    }
    return table_limits(type)->forgets ? TABLE_FORGET * t->cfg.tombstone_ms : 0;
}

bool table_expired(const struct table *t, unsigned type, unsigned flags, uint64_t clock)
{
    uint64_t life = life_ms(t, type, flags);

    return life != 0 && table_clock_ms(clock) + life <= (uint64_t)t->wall_ms;
}

/* Removes expired rows. Expiry depends on the row's clock, so all nodes remove a row at the same
 * time. This node's own profiles are renewed instead. */
static void sweep_rows(struct table *t, struct table_rows *a)
{
    a->oldest = UINT64_MAX;
    for (size_t i = a->n; i > 0; i--) {
        struct table_row *r = a->v[i - 1];
        struct table_stream *s = r->stream;
        bool deleted = (r->flags & TABLE_ROW_DELETED) != 0;
        bool over = table_expired(t, r->type, r->flags, r->clock) && r->version <= s->report &&
                    !(deleted && s->doubtful);
        bool ours = !deleted && !t->stale && str_eq(table_row_owner(r), t->cfg.name);
        if (!over || ours) {
            a->oldest = r->clock < a->oldest ? r->clock : a->oldest;
        }
        if (over && ours) {
            table_renew(t, r);
        } else if (over) {
            table_fx_row(t, r, true);
            if (!deleted) {
                table_fx_changed(t, NULL, r);
            }
            table_row_remove(t, r);
            table_stream_rehash(t, s);
            t->counters.expired++;
        }
    }
}

int table_drop_row(struct table *t, uint64_t now_ms, int64_t wall_ms, unsigned type,
                   struct str owner, struct str key, struct table_effects *fx)
{
    REQUIRE(table_limits(type)->ownership == TABLE_PER_ORIGIN);
    table_begin(t, now_ms, wall_ms);
    struct table_row *r = table_row_find(t, type, owner, key);
    int rc = r == NULL || (r->flags & TABLE_ROW_DELETED) != 0 ? -ENOENT : 0;
    if (rc == 0) {
        struct table_stream *s = r->stream;
        table_fx_row(t, r, true);
        table_fx_changed(t, NULL, r);
        table_row_remove(t, r);
        table_stream_rehash(t, s);
    }
    table_end(t, fx);
    return rc;
}

static void sweep_streams(struct table *t)
{
    struct table_stream *gone[SWEEP_STREAMS];
    struct table_stream *s;
    size_t n = 0;

    if (t->now_ms <= t->empty_ms) {
        return; /* there are thousands of streams: scan them only when one may have expired */
    }
    t->empty_ms = UINT64_MAX;
    for (size_t i = 0; (s = map_next(&t->streams, &i)) != NULL;) {
        uint64_t until = s->changed_ms + TABLE_EMPTY_MS;
        if (s->own || (s->kind & TABLE_KIND_CLUSTER) == 0 || !list_empty(&s->rows)) {
            continue;
        }
        if (until < t->now_ms && s->held == 0 && n < SWEEP_STREAMS) {
            gone[n++] = s;
        } else {
            t->empty_ms = until < t->empty_ms ? until : t->empty_ms;
        }
    }
    for (size_t i = 0; i < n; i++) {
        table_fx_stream(t, gone[i], true);
        table_stream_drop(t, gone[i]);
    }
}

void table_sweep(struct table *t)
{
    if (t->now_ms < t->next_sweep_ms) {
        return;
    }
    t->next_sweep_ms = t->now_ms + TABLE_SWEEP_MS;
    for (size_t i = 0; i < TABLE_TYPES; i++) {
        struct table_rows *a = &t->types[i];
        if (a->deleted != 0 || (a->n != 0 && table_expired(t, (unsigned)i, 0, a->oldest))) {
            sweep_rows(t, a);
        }
    }
    sweep_streams(t);
}

/* --- loading from disk --- */

static int load_stream(struct table *t, const struct table_record *rec)
{
    bool fine = rec->kind < TABLE_KINDS && (rec->kind & TABLE_KIND_CLUSTER) != 0 &&
                rec->writer.n >= 1 && rec->writer.n <= TABLE_NAME_MAX &&
                table_stream_find(t, rec->stream) == NULL;

    if (!fine) {
        return -EBADMSG;
    }
    struct table_stream *s = table_stream_new(t, rec->stream, rec->kind, rec->writer);
    if (s == NULL) {
        return -ENOMEM;
    }
    s->version = s->report = s->boot_version = rec->version;
    s->doubtful = t->cfg.absent_ms > t->cfg.tombstone_ms;
    if (rec->own && !s->doubtful && t->own[rec->kind] == NULL && str_eq(rec->writer, t->cfg.name)) {
        s->own = true;
        t->own[rec->kind] = s;
    }
    return 0;
}

static bool number_taken(const struct table_stream *s, uint64_t version)
{
    const struct table_row *r = table_stream_after(s, version - 1);

    return r != NULL && r->version == version;
}

static int load_row(struct table *t, const struct table_record *rec)
{
    struct table_stream *s = table_stream_find(t, rec->stream);
    unsigned flags = rec->deleted ? TABLE_ROW_DELETED : 0U;

    flags |= rec->owner.n != 0 ? TABLE_ROW_OWNED : 0U;
    if (s == NULL || rec->type == 0 || rec->type >= TABLE_TYPES || rec->key.n > TABLE_KEY_MAX ||
        rec->value.n > table_limits(rec->type)->value_max || rec->version == 0 ||
        number_taken(s, rec->version) ||
        (rec->owner.n != 0 && !str_eq(rec->owner, table_stream_name(s))) ||
        table_row_find(t, rec->type, rec->owner, rec->key) != NULL) {
        return -EBADMSG;
    }
    struct table_row *r = table_row_new(t, rec->type, flags, rec->key, rec->value);
    table_row_reserve(t, rec->type);
    r->version = rec->version;
    r->clock = rec->clock;
    table_row_place(t, s, r, NULL);
    if (s->own && r->version > s->version) {
        s->version = s->report = s->boot_version = r->version;
    }
    table_clock_seen(t, rec->clock);
    table_stream_rehash(t, s);
    return 0;
}

int table_load(struct table *t, int64_t wall_ms, const struct table_record *record)
{
    t->wall_ms = wall_ms;
    switch (record->op) {
    case TABLE_STREAM_PUT:
        return load_stream(t, record);
    case TABLE_ROW_PUT:
        return load_row(t, record);
    case TABLE_STREAM_DROP:
    case TABLE_ROW_DROP:
    default:
        return -EBADMSG;
    }
}

/* --- absence --- */

/* Moves the doubtful streams (loaded after so long an absence that their rows may have been
 * deleted) from t->streams to t->doubtful, so that they are fetched as if they were unknown. */
static void set_doubtful_aside(struct table *t)
{
    struct table_stream *s;
    size_t i = 0;

    while ((s = map_next(&t->streams, &i)) != NULL) {
        if (s->doubtful) {
            (void)map_remove(&t->streams, (struct str){ (const char *)&s->id, sizeof s->id });
            list_remove(&s->bucket);
            list_remove(&s->recent);
            list_push_back(&t->doubtful, &s->bucket);
            i = 0; /* restart the scan: a removal moves entries */
        }
    }
}

void table_begin_incarnation(struct table *t)
{
    if (!t->begun) {
        t->begun = true;
        set_doubtful_aside(t);
    }
}

uint64_t table_down_ms(const struct table *t)
{
    const uint64_t start_ms = t->cfg.epoch / 1000;
    const uint64_t absent_ms = t->cfg.absent_ms;

    return absent_ms > t->cfg.tombstone_ms && absent_ms < start_ms ? start_ms - absent_ms : 0;
}

/* Returns the greatest number that the cluster has recorded for a stream or for SEEN_TIME, or 0. */
static uint64_t find_seen(const struct table *t, uint64_t id)
{
    const struct table_rows *a = &t->types[TABLE_SEEN];
    uint64_t most = 0;

    for (size_t i = 0; i < a->n; i++) {
        struct str rest = table_row_key(a->v[i]);
        struct str first;
        uint64_t n = 0;
        if (!a->v[i]->stream->doubtful &&
            !table_expired(t, TABLE_SEEN, TABLE_ROW_DELETED, a->v[i]->clock) &&
            str_split(&rest, ':', &first) && str_u64(first, &n) == 0 && n == id &&
            str_u64(rest, &n) == 0 && n > most) {
            most = n;
        }
    }
    return most;
}

/* Returns false if the table is full. */
static bool record_seen(struct table *t, uint64_t id, uint64_t number)
{
    char key[48];

    (void)snprintf(key, sizeof key, "%llu:%llu", (unsigned long long)id,
                   (unsigned long long)number);
    return number <= find_seen(t, id) || table_write_seen(t, str_of(key)) != -ENOMEM;
}

uint64_t table_isolated_ms(const struct table *t)
{
    if (!list_empty(&t->doubtful)) {
        return t->cfg.isolated_ms;
    }
    if (t->up_len != 0) {
        return 0;
    }
    if (t->heard_ms != 0) {
        return (uint64_t)t->wall_ms - (t->now_ms - t->heard_ms);
    }
    return t->cfg.isolated_ms != 0 ? t->cfg.isolated_ms : t->cfg.epoch / 1000;
}

/* Returns the version up to which the members have seen the doubtful stream s. */
static uint64_t find_seen_version(const struct table *t, const struct table_stream *s)
{
    const struct table_stream *theirs = table_stream_find(t, s->id);
    const uint64_t recorded = find_seen(t, s->id);
    const uint64_t down_ms = find_seen(t, SEEN_TIME);

    if (theirs != NULL && theirs->version > recorded) {
        return theirs->version;
    }
    if (recorded != 0) {
        return recorded;
    }
    /* The members have forgotten the stream, unless it was written after they had all gone down, or
     * after this node had lost them. */
    const uint64_t isolated_ms = str_eq(table_stream_name(s), t->cfg.name) ? t->cfg.isolated_ms : 0;
    LIST_EACH (i, &s->rows) {
        const struct table_row *r = LIST_ITEM(i, struct table_row, link);
        if ((down_ms != 0 && table_clock_ms(r->clock) + t->cfg.skew_max_ms > down_ms) ||
            (isolated_ms != 0 && table_clock_ms(r->clock) >= isolated_ms)) {
            return r->version - 1;
        }
    }
    return UINT64_MAX;
}

/* Empties a doubtful stream. Rows that the members have never seen are published again. The members
 * have deleted the other rows. Returns false if the table is full; the remaining rows stay
 * doubtful.
 *
 * Being in step covers only the stable plane, so it says nothing about a stream of profiles. Only
 * their origin deletes profiles: this node publishes all its own again, and fetches the others. */
static bool merge_doubtful(struct table *t, struct table_stream *s)
{
    const bool is_stable = (s->kind & TABLE_KIND_VOLATILE) == 0;
    struct table_stream *theirs = is_stable ? table_stream_find(t, s->id) : NULL;
    const uint64_t seen = is_stable ? find_seen_version(t, s) : 0;

    t->was_reverted |=
        theirs != NULL && theirs->version > s->version && str_eq(table_stream_name(s), t->cfg.name);
    while (!list_empty(&s->rows)) {
        struct table_row *r = LIST_ITEM(s->rows.next, struct table_row, link);
        if (r->version > seen && (r->flags & TABLE_ROW_DELETED) == 0) {
            const int rc = table_republish(t, r);
            if (rc == -ENOMEM) {
                return false;
            }
            if (rc == 0) {
                continue;
            }
        }
        table_fx_row(t, r, true);
        table_fx_changed(t, NULL, r);
        CODE_PROBE(table_doubtful_row_dropped);
        table_row_remove(t, r);
    }
    /* These versions count as seen now, or the next returning node would publish them again. */
    if (theirs != NULL && theirs->version < s->version) {
        theirs->version = s->version;
        table_fx_stream(t, theirs, false);
        table_notify_up_to(t, theirs, s->version);
    }
    return true;
}

/* Makes a doubtful stream valid again and publishes its rows. Returns false if the table is full.
 */
static bool revive_doubtful(struct table *t, struct table_stream *s)
{
    if (map_add(&t->streams, (struct str){ (const char *)&s->id, sizeof s->id }, s) != 0) {
        return false;
    }
    CODE_PROBE(table_doubtful_rows_kept);
    s->doubtful = false;
    list_remove(&s->bucket);
    list_push_back(&t->planes[s->kind & TABLE_KIND_VOLATILE].buckets[s->id >> 58], &s->bucket);
    table_stream_changed(t, s);
    table_stream_rehash(t, s);
    table_hot(t, s, 0);
    return true;
}

/* Clears t->stale, and decides about the doubtful rows, which the cluster may have deleted while
 * this node was down. `confirmed`: this node is in sync with a member that knows those deletes.
 * While the table is full the node stays stale, and continues at the next comparison. */
static void unstale(struct table *t, bool confirmed)
{
    if (!t->stale) {
        return;
    }
    const bool follows_shutdown = find_seen(t, SEEN_TIME) != 0;
    while (!list_empty(&t->doubtful)) {
        struct table_stream *s = LIST_ITEM(t->doubtful.next, struct table_stream, bucket);
        const bool revives =
            !confirmed && !list_empty(&s->rows) && table_stream_find(t, s->id) == NULL;
        if ((!revives && !merge_doubtful(t, s)) ||
            (follows_shutdown && !record_seen(t, s->id, s->version)) ||
            (revives && !revive_doubtful(t, s))) {
            return;
        }
        if (s->doubtful) {
            if (table_stream_find(t, s->id) == NULL) {
                table_fx_stream(t, s, true);
            }
            table_stream_drop(t, s);
        }
    }
    t->stale = false;
    t->settled_seq = follows_shutdown ? t->persist_seq : 0;
    table_differs(t);
}

bool table_knows_deletes(const struct table *t)
{
    /* The hashes leave out the writes of unstale() until those are durable. */
    return !t->stale && (t->durable_len == 0 || t->durable[0].seq > t->settled_seq);
}

void table_in_step(struct table *t, uint64_t created_ms)
{
    const uint64_t start_ms = t->cfg.epoch / 1000;
    const bool began_later =
        t->cfg.absent_ms < start_ms && created_ms > start_ms - t->cfg.absent_ms;

    unstale(t, !began_later);
    if (!t->stale && created_ms < t->cfg.created_ms) {
        t->cfg.created_ms = created_ms;
    }
}

/* Have the members all said that they are stale too, and went down no later than this node? */
static bool is_last_to_go_down(const struct table *t)
{
    size_t stale = 0;

    for (size_t i = 0; i < t->up_len; i++) {
        if (t->up[i]->is_stale && t->up[i]->down_ms > table_down_ms(t)) {
            return false;
        }
        stale += t->up[i]->is_stale ? 1 : 0;
    }
    return !t->has_witness && (stale == t->up_len || stale >= STALE_MEMBERS_ENOUGH);
}

bool table_awaits_deletes(const struct table *t)
{
    return !list_empty(&t->doubtful) && !is_last_to_go_down(t);
}

/* Records whether a member is stale, that is, may have missed deletes during a long absence. An
 * active node waits for no further member. If none of those that it has knows better, the rows that
 * it loaded from its disk become valid again. */
void table_heard(struct table *t, struct table_peer *from, bool is_stale)
{
    from->is_stale = is_stale;
    t->has_witness = t->has_witness || !is_stale;
    if (t->stale && t->is_current && is_last_to_go_down(t) &&
        record_seen(t, SEEN_TIME, table_down_ms(t))) {
        unstale(t, false);
    }
}
