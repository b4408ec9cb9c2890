/* This node's own writes: clocks, budgets, rate limits, and waiting for the disk. */
#include <errno.h>

#include "agent/table/table_internal.h"
#include "common/mem.h"

enum {
    CLOCK_COUNT_BITS = 16,
    YIELD_MS = 300, /* time between checks whether a low-priority row may be published */
    /* that check first comes after a random delay of up to this much per member */
    YIELD_SPREAD_MS = 10,
};

/* --- the clock --- */

static uint64_t clock_next(struct table *t)
{
    uint64_t wall = (uint64_t)t->wall_ms << CLOCK_COUNT_BITS;

    t->clock = wall > t->clock ? wall : t->clock + 1;
    return t->clock;
}

void table_clock_seen(struct table *t, uint64_t clock)
{
    if (clock > t->clock) {
        t->clock = clock;
    }
}

/* --- own streams --- */

int table_own_nodes(struct table *t)
{
    for (unsigned kind = 0; kind < TABLE_KIND_CLUSTER; kind++) {
        uint64_t id = table_stream_id(t->cfg.name, t->epoch, kind);
        t->own[kind] = table_stream_new(t, id, kind, t->cfg.name);
        if (t->own[kind] == NULL) {
            return -ENOMEM;
        }
        t->own[kind]->own = true;
        t->own[kind]->epoch = t->epoch;
    }
    return 0;
}

/* Returns this node's stream of the kind, or NULL if there are too many. Its cluster-owned streams
 * are created here, at their first write. */
struct table_stream *table_own_stream(struct table *t, unsigned kind)
{
    if (t->own[kind] == NULL) {
        uint64_t parts[3] = { t->cfg.epoch, ++t->streams_made, kind };
        uint64_t id = map_hash(t->cfg.entropy, t->cfg.node_id, parts, sizeof parts);
        t->own[kind] = table_stream_new(t, id, kind, t->cfg.name);
        if (t->own[kind] != NULL) {
            t->own[kind]->own = true;
            t->counters.streams_begun++;
            table_fx_stream(t, t->own[kind], false); /* store the stream before its rows */
        }
    }
    return t->own[kind];
}

/* Returns true if a write to the stream must be durable before it is published. That is not so if
 * there is no disk, or if the stream is node-owned and therefore not stored. */
static bool waits_for_disk(const struct table *t, const struct table_stream *s)
{
    return t->cfg.persist && (s->kind & TABLE_KIND_CLUSTER) != 0;
}

void table_notify_up_to(struct table *t, struct table_stream *s, uint64_t version)
{
    uint64_t known = s->report;

    if (version > known) {
        s->report = version;
        table_stream_changed(t, s);
        table_stream_rehash(t, s);
        table_differs(t);
        table_hot(t, s, known);
    }
}

/* Hides a write from the hashes that members compare while it waits for the disk, which may be
 * slow. sign is 1 to hide the write, and -1 to reveal it. */
static void hold_back(struct table *t, const struct table_durable *d, int sign)
{
    struct table_stream *s = table_stream_find(t, d->stream);
    struct table_stream *from = d->taken != 0 ? table_stream_find(t, d->from) : NULL;

    if (s != NULL) {
        s->held += sign > 0 ? d->put : 0 - d->put;
        table_stream_rehash(t, s);
    }
    if (from != NULL) {
        from->held -= sign > 0 ? d->taken : 0 - d->taken;
        table_stream_rehash(t, from);
    }
}

void table_on_persisted(struct table *t, uint64_t seq)
{
    size_t done = 0;

    while (done < t->durable_len && t->durable[done].seq <= seq) {
        const struct table_durable *d = &t->durable[done++];
        struct table_stream *s = table_stream_find(t, d->stream);
        hold_back(t, d, -1);
        if (s != NULL && s->own) {
            table_notify_up_to(t, s, d->version);
        }
    }
    t->durable_len -= done;
    if (done == 0) {
        return;
    }
    memmove(t->durable, t->durable + done, t->durable_len * sizeof *t->durable);
}

void table_await_disk(struct table *t, struct table_stream *s, const struct table_durable *change)
{
    if (waits_for_disk(t, s)) {
        if (t->durable_len == t->durable_cap) {
            t->durable_cap = t->durable_cap != 0 ? t->durable_cap * 2 : 16;
            t->durable = mem_realloc(t->durable, t->durable_cap * sizeof *t->durable);
        }
        struct table_durable *d = &t->durable[t->durable_len++];
        *d = *change;
        d->seq = t->persist_seq;
        d->stream = s->id;
        d->version = s->version;
        hold_back(t, d, 1);
    } else {
        table_notify_up_to(t, s, s->version);
    }
}

/* Returns the clock for a write that replaces `old` (may be NULL). The date of a node-owned row
 * decides nothing, and stays wrong when the machine's clock is set right. */
static uint64_t date_write(struct table *t, const struct table_row *old)
{
    uint64_t clock = clock_next(t);

    if (old != NULL && (old->stream->kind & TABLE_KIND_CLUSTER) != 0 &&
        (clock <= old->clock || t->is_rewriting) && !table_is_ahead(t, old->clock)) {
        clock = old->clock + 1;
        table_clock_seen(t, clock);
    }
    return clock;
}

/* Adds r to this node's stream s in place of `old` (may be NULL), gives r a version, and emits the
 * effects. Members get the row once it is durable. */
static void publish(struct table *t, struct table_stream *s, struct table_row *r,
                    struct table_row *old)
{
    struct table_stream *left = old != NULL ? old->stream : NULL;
    struct table_durable change = { .seq = 0 };

    if (left != NULL && !left->doubtful) {
        change.from = left->id;
        change.taken = table_row_hash(old);
    }
    r->version = ++s->version;
    table_row_reserve(t, r->type);
    table_row_place(t, s, r, old);
    table_stream_changed(t, s);
    table_fx_row(t, r, false);
    table_fx_stream(t, s, false);
    table_fx_changed(t, r, old);
    change.put = table_row_hash(r);
    table_await_disk(t, s, &change);
}

/* --- writes --- */

static struct table_row *own_row(const struct table *t, const struct table_type_info *i,
                                 unsigned type, struct str key)
{
    struct str owner = i->ownership != TABLE_OF_CLUSTER ? t->cfg.name : (struct str){ "", 0 };

    return table_row_find(t, type, owner, key);
}

static int check_budget(const struct table *t, const struct table_type_info *i, unsigned type,
                        struct str key, struct str value, const struct table_row *old,
                        struct err *e)
{
    const struct table_rows *a = &t->types[type];
    uint64_t had = old != NULL ? old->key_len + old->value_len : 0U;
    uint64_t used = i->ownership == TABLE_OF_CLUSTER ? a->bytes : a->own_bytes;
    uint64_t would = used - (used < had ? used : had) + key.n + value.n;

    if (key.n > TABLE_KEY_MAX) {
        return err_say(e, -EINVAL,
                       "a key of type '%s' is too long for the cluster's shared state: the "
                       "limit is %d bytes, it has %zu",
                       i->name, TABLE_KEY_MAX, key.n);
    }
    if (value.n > i->value_max) {
        return err_say(e, -E2BIG,
                       "%s '%.*s' is too large for the cluster's shared state: %zu bytes, at "
                       "most %u are allowed",
                       i->name, STR_ARG(key), value.n, i->value_max);
    }
    if (would > i->rows_bytes && key.n + value.n > had) {
        return err_say(e, -EDQUOT,
                       "%s '%.*s' is not stored: entries of this type would take %llu bytes of "
                       "the cluster's shared state; the limit is %u",
                       i->name, STR_ARG(key), (unsigned long long)would, i->rows_bytes);
    }
    if (t->bytes + key.n + value.n + sizeof(struct table_row) > t->cfg.memory_max) {
        return err_say(e, -ENOMEM,
                       "%s '%.*s' is not stored: the cluster's shared state has reached its "
                       "limit of %llu bytes",
                       i->name, STR_ARG(key), (unsigned long long)t->cfg.memory_max);
    }
    return 0;
}

static void make_room(struct table *t, const struct table_type_info *i, unsigned type,
                      struct str key, struct str value);

static int write_row(struct table *t, const struct table_type_info *i, unsigned type,
                     struct str key, struct str value, unsigned flags, struct err *e)
{
    if ((flags & TABLE_ROW_DELETED) == 0) {
        make_room(t, i, type, key, value);
    }
    struct table_row *old = own_row(t, i, type, key);
    struct table_stream *s = table_own_stream(t, table_kind_of(i));

    flags |= i->ownership != TABLE_OF_CLUSTER ? TABLE_ROW_OWNED : 0U;
    if (old != NULL && !i->writes_equal_value && old->flags == flags && !old->stream->doubtful &&
        str_eq(table_row_value(old), value) && !table_expired(t, type, flags, old->clock)) {
        return 0;
    }
    int rc = check_budget(t, i, type, key, value, old, e);
    if (rc != 0 && (flags & TABLE_ROW_DELETED) == 0) {
        return rc;
    }
    if (s == NULL) {
        return err_set(e, -ENOMEM, "cannot write %s '%.*s'", i->name, STR_ARG(key));
    }
    struct table_row *r = table_row_new(t, type, flags, key, value);
    r->clock = date_write(t, old);
    publish(t, s, r, old);
    return 0;
}

int table_republish(struct table *t, struct table_row *old)
{
    if ((old->flags & TABLE_ROW_OWNED) != 0 && !str_eq(table_row_owner(old), t->cfg.name)) {
        return -EPERM;
    }
    struct table_stream *s = table_own_stream(t, old->stream->kind);
    if (s == NULL) {
        return -ENOMEM;
    }
    struct table_row *r =
        table_row_new(t, old->type, old->flags, table_row_key(old), table_row_value(old));
    /* A row keeps its date, so that later writes win. A tombstone of that date has expired. */
    const bool keeps_date = (old->flags & TABLE_ROW_DELETED) == 0 && !table_is_ahead(t, old->clock);
    r->clock = keeps_date ? old->clock : date_write(t, old);
    publish(t, s, r, old);
    return 0;
}

int table_write_seen(struct table *t, struct str key)
{
    return write_row(t, table_limits(TABLE_SEEN), TABLE_SEEN, key, STR(""), TABLE_ROW_DELETED,
                     NULL);
}

void table_renew(struct table *t, const struct table_row *r)
{
    (void)write_row(t, table_limits(r->type), r->type, table_row_key(r), table_row_value(r), 0,
                    NULL);
}

/* --- rate limits: values that wait until their row may be published again --- */

static struct str staged_name(const struct table_staged *g)
{
    return (struct str){ g->name, 1 + (size_t)g->key_len };
}

static struct table_staged *staged_find(const struct table *t, unsigned type, struct str key)
{
    char name[1 + TABLE_KEY_MAX];

    if (key.n > TABLE_KEY_MAX) {
        return NULL;
    }
    name[0] = (char)type;
    memcpy(name + 1, key.n != 0 ? key.p : "", key.n);
    return map_get(&t->staged, (struct str){ name, 1 + key.n });
}

/* Discards the value that waits to be published for this row. */
static void staged_forget(const struct table *t, unsigned type, struct str key)
{
    struct table_staged *g = staged_find(t, type, key);

    if (g != NULL) {
        g->waits = false;
    }
}

/* Returns the oldest row of the type, other than `key`, for eviction; a stream is in write order.
 * Returns NULL if live rows use less than half of the budget: tombstones fill the rest, and
 * evicting more would only add tombstones. */
static const struct table_row *oldest_but(const struct table_stream *s,
                                          const struct table_type_info *i, unsigned type,
                                          struct str key)
{
    const struct table_row *oldest = NULL;
    uint64_t bytes = 0;

    LIST_EACH (at, &s->rows) {
        const struct table_row *r = LIST_ITEM(at, struct table_row, link);
        if (r->type != type || (r->flags & TABLE_ROW_DELETED) != 0) {
            continue;
        }
        bytes += (uint64_t)r->key_len + r->value_len;
        if (oldest == NULL && !str_eq(table_row_key(r), key)) {
            oldest = r;
        }
        if (oldest != NULL && bytes >= i->rows_bytes / 2) {
            return oldest;
        }
    }
    return NULL;
}

static void make_room(struct table *t, const struct table_type_info *i, unsigned type,
                      struct str key, struct str value)
{
    const struct table_stream *s = i->forgets ? t->own[table_kind_of(i)] : NULL;

    while (s != NULL &&
           check_budget(t, i, type, key, value, own_row(t, i, type, key), NULL) == -EDQUOT) {
        const struct table_row *r = oldest_but(s, i, type, key);
        if (r == NULL) {
            return;
        }
        staged_forget(t, type, table_row_key(r));
        if (write_row(t, i, type, table_row_key(r), (struct str){ "", 0 }, TABLE_ROW_DELETED,
                      NULL) != 0) {
            return;
        }
    }
}

static void staged_remove(struct table *t, struct table_staged *g)
{
    heap_remove(&t->staged_heap, &g->node);
    (void)map_remove(&t->staged, staged_name(g));
    mem_free(g->value);
    mem_free(g);
}

/* Starts an interval of wait_ms during which the row is not published. NULL: too many. */
static struct table_staged *staged_begin(struct table *t, unsigned type, struct str key,
                                         uint64_t wait_ms)
{
    struct table_staged *g = mem_zalloc(sizeof *g + 1 + key.n);

    heap_node_init(&g->node);
    g->type = (uint8_t)type;
    g->key_len = (uint8_t)key.n;
    g->name[0] = (char)type;
    memcpy(g->name + 1, key.n != 0 ? key.p : "", key.n);
    if (map_add(&t->staged, staged_name(g), g) != 0) {
        return mem_free(g);
    }
    if (heap_push(&t->staged_heap, &g->node, t->now_ms + wait_ms) != 0) {
        staged_remove(t, g);
        return NULL;
    }
    return g;
}

/* Adds jitter, so that nodes that started together do not keep publishing at the same moment. */
static uint64_t spread(struct table *t, uint64_t wait_ms)
{
    return wait_ms + rng_below(&t->rng, wait_ms / 8 + 1);
}

/* Returns the time until the row may be published again. A low-priority row gets its type's plain
 * interval here; staged_due() delays it further if needed. */
static uint64_t wait_of(struct table *t, const struct table_type_info *i)
{
    return spread(t, i->yields ? i->interval_ms : table_interval_ms(t, i));
}

static void staged_set(const struct table *t, struct table_staged *g, struct str value)
{
    char *copy = mem_dup(value.n != 0 ? value.p : "", value.n != 0 ? value.n : 1);

    mem_free(g->value);
    g->value = copy;
    g->value_len = value.n;
    g->since_ms = g->waits ? g->since_ms : t->now_ms;
    g->waits = true;
}

/* Called when a row may be published again: publishes the value that has been waiting and starts
 * the next interval, or removes g if no value waits. A low-priority row may be delayed further. */
static void staged_due(struct table *t, struct table_staged *g)
{
    const struct table_type_info *i = table_type_info(g->type);
    struct str key = { g->name + 1, g->key_len };

    if (g->waits && i->yields && !table_has_spare(t) &&
        t->now_ms < g->since_ms + table_interval_ms(t, i)) {
        heap_update(&t->staged_heap, &g->node, t->now_ms + spread(t, YIELD_MS));
        return;
    }
    if (g->waits) {
        g->waits = false;
        (void)write_row(t, i, g->type, key, (struct str){ g->value, g->value_len }, 0, NULL);
        heap_update(&t->staged_heap, &g->node, t->now_ms + wait_of(t, i));
        return;
    }
    staged_remove(t, g);
}

void table_staged_tick(struct table *t)
{
    struct heap_node *n;

    while ((n = heap_min(&t->staged_heap)) != NULL && n->key <= t->now_ms) {
        staged_due(t, CONTAINER_OF(n, struct table_staged, node));
    }
}

void table_staged_free(struct table *t)
{
    struct table_staged *g;

    heap_release(&t->staged_heap); /* first, because it reads the nodes that are freed below */
    for (size_t i = 0; (g = map_next(&t->staged, &i)) != NULL;) {
        mem_free(g->value);
        mem_free(g);
    }
    map_release(&t->staged);
}

void table_flush(struct table *t, uint64_t now_ms, int64_t wall_ms, struct table_effects *fx)
{
    struct table_staged *g;

    table_begin(t, now_ms, wall_ms);
    for (size_t i = 0; (g = map_next(&t->staged, &i)) != NULL;) {
        if (g->waits) {
            g->waits = false;
            (void)write_row(t, table_type_info(g->type), g->type,
                            (struct str){ g->name + 1, g->key_len },
                            (struct str){ g->value, g->value_len }, 0, NULL);
        }
    }
    table_end(t, fx);
}

/* --- public write functions --- */

static int put_owned(struct table *t, unsigned type, struct str key, struct str value,
                     struct err *e)
{
    const struct table_type_info *i = table_type_info(type);

    if (i == NULL || i->ownership == TABLE_OF_CLUSTER) {
        return err_say(e, -EINVAL,
                       "internal error: row type %u of the cluster's shared state is not for "
                       "rows of single nodes",
                       type);
    }
    struct table_staged *g = i->interval_ms != 0 ? staged_find(t, type, key) : NULL;
    if (g == NULL && i->yields) {
        /* Start after a random delay. If many nodes write at the same moment, the first ones use
         * the spare bandwidth, and the others see the traffic and wait. */
        g = staged_begin(t, type, key, rng_below(&t->rng, YIELD_SPREAD_MS * t->up_len + 1));
    }
    if (g != NULL) {
        make_room(t, i, type, key, value);
        int rc = check_budget(t, i, type, key, value, own_row(t, i, type, key), e);
        if (rc == 0) {
            staged_set(t, g, value);
        }
        return rc;
    }
    uint64_t before = t->own[table_kind_of(i)] != NULL ? t->own[table_kind_of(i)]->version : 0;
    int rc = write_row(t, i, type, key, value, 0, e);
    if (rc == 0 && i->interval_ms != 0 && t->own[table_kind_of(i)]->version != before) {
        /* Start the row's interval. If too many rows wait, the next write is just published without
         * waiting. */
        (void)staged_begin(t, type, key, wait_of(t, i));
    }
    return rc;
}

int table_put_node(struct table *t, uint64_t now_ms, int64_t wall_ms, unsigned type, struct str key,
                   struct str value, struct table_effects *fx, struct err *e)
{
    table_begin(t, now_ms, wall_ms);
    table_check_clock(t);
    int rc = put_owned(t, type, key, value, e);
    table_end(t, fx);
    return rc;
}

int table_put(struct table *t, uint64_t now_ms, int64_t wall_ms, unsigned type, struct str key,
              struct str value, struct table_effects *fx, struct err *e)
{
    const struct table_type_info *i = table_type_info(type);
    int rc;

    table_begin(t, now_ms, wall_ms);
    table_check_clock(t);
    if (i == NULL || i->ownership != TABLE_OF_CLUSTER) {
        rc = err_say(e, -EINVAL,
                     "internal error: row type %u of the cluster's shared state is not for "
                     "cluster-wide rows",
                     type);
    } else {
        rc = write_row(t, i, type, key, value, 0, e);
    }
    table_end(t, fx);
    return rc;
}

int table_put_again(struct table *t, uint64_t now_ms, int64_t wall_ms, unsigned type,
                    struct str key, struct str value, struct table_effects *fx, struct err *e)
{
    t->is_rewriting = true;
    const int rc = table_put(t, now_ms, wall_ms, type, key, value, fx, e);
    t->is_rewriting = false;
    return rc;
}

int table_delete(struct table *t, uint64_t now_ms, int64_t wall_ms, unsigned type, struct str key,
                 struct table_effects *fx, struct err *e)
{
    const struct table_type_info *i = table_type_info(type);
    int rc = 0;

    table_begin(t, now_ms, wall_ms);
    table_check_clock(t);
    const struct table_row *old = i != NULL ? own_row(t, i, type, key) : NULL;
    staged_forget(t, type, key);
    if (old == NULL || (old->flags & TABLE_ROW_DELETED) != 0) {
        rc = err_say(e, -ENOENT, "the cluster's shared state has no such entry");
    } else {
        rc = write_row(t, i, type, key, (struct str){ "", 0 }, TABLE_ROW_DELETED, e);
    }
    table_end(t, fx);
    return rc;
}
