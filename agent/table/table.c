/* The table's core: effects, creation, steps and lookups. */
#include "agent/table/table.h"

#include <errno.h>

#include "agent/table/table_internal.h"
#include "common/mem.h"
#include "common/num.h"

enum { DAY_MS = 24 * 60 * 60 * 1000 };

/* --- effects --- */

static void *grow_vector(void *v, size_t *cap, size_t size)
{
    *cap = *cap != 0 ? *cap * 2 : 32;
    return mem_realloc(v, *cap * size);
}

/* Defers the free to the next step, because this step's effects may still point into p. */
void table_garbage(struct table *t, void *p)
{
    if (p == NULL) {
        return;
    }
    if (t->garbage_len == t->garbage_cap) {
        t->garbage = grow_vector(t->garbage, &t->garbage_cap, sizeof *t->garbage);
    }
    t->garbage[t->garbage_len++] = p;
}

void table_fx_add(struct table *t, const struct table_effect *fx)
{
    if (t->fx_len == t->fx_cap) {
        t->fx = grow_vector(t->fx, &t->fx_cap, sizeof *t->fx);
    }
    t->fx[t->fx_len++] = *fx;
}

void table_fx_changed(struct table *t, const struct table_row *r, const struct table_row *old)
{
    struct table_effect fx = { .type = TABLE_FX_CHANGED };

    if (r != NULL && (r->flags & TABLE_ROW_DELETED) == 0) {
        fx.has_row = true;
        table_row_view(r, &fx.row);
    }
    if (old != NULL && (old->flags & TABLE_ROW_DELETED) == 0) {
        fx.has_old = true;
        table_row_view(old, &fx.old);
    }
    if (fx.has_row || fx.has_old) {
        table_fx_add(t, &fx);
    }
}

static void persist(struct table *t, const struct table_record *record)
{
    if (t->cfg.persist) {
        t->persist_seq++;
        table_fx_add(t, &(struct table_effect){ .type = TABLE_FX_PERSIST, .record = *record });
    }
}

void table_fx_row(struct table *t, const struct table_row *r, bool drop)
{
    const struct table_record record = {
        .op = drop ? TABLE_ROW_DROP : TABLE_ROW_PUT,
        .stream = r->stream->id,
        .version = r->version,
        .type = r->type,
        .owner = table_row_owner(r),
        .key = table_row_key(r),
        .value = table_row_value(r),
        .clock = r->clock,
        .deleted = (r->flags & TABLE_ROW_DELETED) != 0,
    };

    if ((r->stream->kind & TABLE_KIND_CLUSTER) != 0) {
        persist(t, &record);
    }
}

void table_fx_stream(struct table *t, const struct table_stream *s, bool drop)
{
    const struct table_record record = {
        .op = drop ? TABLE_STREAM_DROP : TABLE_STREAM_PUT,
        .stream = s->id,
        .version = s->version,
        .kind = s->kind,
        .own = s->own,
        .writer = table_stream_name(s),
    };

    if ((s->kind & TABLE_KIND_CLUSTER) != 0) {
        persist(t, &record);
    }
}

void table_begin(struct table *t, uint64_t now_ms, int64_t wall_ms)
{
    uint64_t before_ms = t->now_ms;

    t->steps++;
    t->now_ms = now_ms > t->now_ms ? now_ms : t->now_ms;
    table_take_time(t, wall_ms > 0 ? wall_ms : 0, (int64_t)(t->now_ms - before_ms));
    t->fx_len = 0;
    for (size_t i = 0; i < t->garbage_len; i++) {
        mem_free(t->garbage[i]);
    }
    t->garbage_len = 0;
    table_begin_incarnation(t);
    table_bucket_refill(&t->small, t->now_ms);
    table_bucket_refill(&t->bulk, t->now_ms);
}

void table_end(struct table *t, struct table_effects *fx)
{
    table_look_busy(t);
    *fx = (struct table_effects){ .v = t->fx, .n = t->fx_len, .persist_seq = t->persist_seq };
}

/* --- creation --- */

static uint64_t or_default(uint64_t v, uint64_t otherwise)
{
    return v != 0 ? v : otherwise;
}

/* Sets up the token bucket for ordinary traffic. Its rate is below bytes_per_s, so that any five
 * seconds stay within the limit, including the burst and the debt that comparisons may cause. */
static void set_small(struct table *t)
{
    t->small.per_s = t->cfg.bytes_per_s / 10 * 9;
    t->small.most = (int64_t)t->cfg.bytes_per_s / 4;
    t->small.left = t->small.left < t->small.most ? t->small.left : t->small.most;
}

void table_set_limits(struct table *t, uint64_t tombstone_ms, uint64_t bytes_per_s)
{
    t->cfg.tombstone_ms = tombstone_ms;
    t->cfg.bytes_per_s = bytes_per_s;
    set_small(t);
}

static void set_defaults(struct table *t)
{
    struct table_config *c = &t->cfg;

    c->tombstone_ms = or_default(c->tombstone_ms, 7ULL * DAY_MS);
    c->skew_max_ms = or_default(c->skew_max_ms, 60 * 1000);
    c->bytes_per_s = or_default(c->bytes_per_s, 20 * 1000);
    c->bulk_bytes_per_s = or_default(c->bulk_bytes_per_s, 4 * 1024 * 1024);
    c->memory_max = or_default(c->memory_max, 256ULL * 1024 * 1024);
    t->small.left = INT64_MAX;
    set_small(t);
    t->bulk = (struct table_bucket){ .per_s = c->bulk_bytes_per_s,
                                     .most = (int64_t)c->bulk_bytes_per_s,
                                     .left = (int64_t)c->bulk_bytes_per_s };
}

int table_new(const struct table_config *cfg, struct table **ret, struct err *e)
{
    if (cfg->name.n == 0 || cfg->name.n > TABLE_NAME_MAX) {
        return err_say(e, -EINVAL,
                       "cannot create the cluster's shared state: the node's name must have 1 "
                       "to %d bytes",
                       TABLE_NAME_MAX);
    }
    struct table *t = mem_zalloc(sizeof *t);
    t->cfg = *cfg;
    memcpy(t->name, cfg->name.p, cfg->name.n);
    t->cfg.name = (struct str){ t->name, cfg->name.n };
    t->epoch = cfg->epoch;
    set_defaults(t);
    t->stale = t->cfg.is_new || t->cfg.absent_ms > t->cfg.tombstone_ms;
    rng_init(&t->rng, cfg->seed);
    map_init(&t->streams, TABLE_STREAMS_MAX, cfg->hash_k0, cfg->hash_k1);
    map_init(&t->peers, TABLE_PEERS_MAX, cfg->hash_k0, cfg->hash_k1);
    map_init(&t->staged, 65536, cfg->hash_k0, cfg->hash_k1);
    heap_init(&t->staged_heap, 65536);
    list_init(&t->doubtful);
    for (size_t p = 0; p < TABLE_PLANES; p++) {
        list_init(&t->planes[p].hot);
        list_init(&t->planes[p].recent);
        for (size_t b = 0; b < TABLE_BUCKETS; b++) {
            list_init(&t->planes[p].buckets[b]);
        }
    }
    if (table_own_nodes(t) != 0) {
        table_free(t);
        return err_set(e, -ENOMEM, "cannot create the cluster's shared state");
    }
    *ret = t;
    return 0;
}

static void free_streams(struct table *t)
{
    LIST_EACH_SAFE (i, &t->doubtful) {
        mem_free(LIST_ITEM(i, struct table_stream, bucket));
    }
    map_release_with_values(&t->streams);
}

struct table *table_free(struct table *t)
{
    struct table_peer *p;

    if (t == NULL) {
        return NULL;
    }
    for (size_t type = 0; type < TABLE_TYPES; type++) {
        for (size_t i = 0; i < t->types[type].n; i++) {
            mem_free(t->types[type].v[i]);
        }
        mem_free(t->types[type].v);
    }
    free_streams(t);
    for (size_t i = 0; (p = map_next(&t->peers, &i)) != NULL;) {
        mem_free(p->goal);
        mem_free(p);
    }
    map_release(&t->peers);
    table_staged_free(t);
    for (size_t i = 0; i < t->garbage_len; i++) {
        mem_free(t->garbage[i]);
    }
    mem_free(t->garbage);
    mem_free(t->fx);
    mem_free(t->index);
    mem_free(t->up);
    mem_free(t->durable);
    return mem_free(t);
}

/* --- steps --- */

/* Returns the sender, or NULL if the message is refused. */
static struct table_peer *admit_message(struct table *t, struct str name, struct str bytes)
{
    struct table_peer *from = table_peer_find(t, name);

    t->counters.received_messages++;
    t->counters.received_bytes += bytes.n;
    if (from == NULL || from->up_at == SIZE_MAX) {
        t->counters.refused_stranger++;
        return NULL;
    }
    if (!table_message_check(bytes)) {
        t->counters.refused_malformed++;
        return NULL;
    }
    from->heard_ms = t->heard_ms = t->now_ms;
    return from;
}

static void on_message(struct table *t, struct str name, struct str bytes)
{
    struct table_peer *from = admit_message(t, name, bytes);
    struct cur c;
    struct cur body;
    enum table_part part;
    uint64_t progress = t->progress;
    uint64_t created_ms = 0;
    bool had_delta = false;
    bool is_roll_call = false;

    if (from == NULL) {
        return;
    }
    cur_init(&c, bytes.p + 1, bytes.n - 1); /* after the version, which is checked */
    while (table_next_part(&c, &part, &body)) {
        switch (part) {
        case TABLE_PART_CREATED:
            created_ms = cur_le64(&body);
            break;
        case TABLE_PART_DOWN:
            from->down_ms = cur_le64(&body);
            break;
        case TABLE_PART_SYNC:
            table_on_sync(t, from, &body, created_ms);
            table_confirm_heard(t, from);
            break;
        case TABLE_PART_BUCKETS:
            /* Buckets after a delta mean that the delta was cut short, and invite us to fetch the
             * rest. Do so only if the delta brought something new; otherwise the exchange would
             * never end. */
            if (!had_delta || t->progress != progress) {
                table_on_buckets(t, from, &body, bytes.n <= TABLE_DIRECT_MAX);
            }
            break;
        case TABLE_PART_DIGEST:
            table_on_digest(t, from, &body);
            break;
        case TABLE_PART_WANT:
            table_on_want(t, from, &body);
            break;
        case TABLE_PART_DELTA:
            table_on_delta(t, from, &body, bytes.n <= TABLE_DIRECT_MAX);
            had_delta = true;
            break;
        case TABLE_PART_CONFIRM:
            table_on_confirm(t, from, &body);
            break;
        case TABLE_PART_ACK:
            table_on_ack(t, from, &body);
            break;
        case TABLE_PART_FALLBACK:
            table_on_fallback(t, from, &body);
            break;
        case TABLE_PART_ROLL_CALL:
            is_roll_call = true;
            break;
        case TABLE_PART_PRESENT:
            table_on_present(t, from, &body);
            break;
        case TABLE_PART_QUERY:
            table_on_query(t, from, &body, is_roll_call);
            return; /* a query is the only part of its message that is read */
        case TABLE_PART_VERSIONS:
            table_on_versions(t, from, &body);
            break;
        }
    }
    table_check_goal(t, from);
    table_acknowledge(t, from);
}

static void on_member(struct table *t, const struct table_event *ev)
{
    struct table_peer *p = table_peer_find(t, ev->peer);

    memset(t->refused, 0, sizeof t->refused);
    if (str_eq(ev->peer, t->cfg.name)) {
        return;
    }
    if (ev->member == TABLE_MEMBER_UP) {
        (void)table_peer_up(t, ev->peer, ev->speaks);
    } else if (p != NULL && ev->member == TABLE_MEMBER_DOWN) {
        table_peer_down(t, p);
    } else if (p != NULL) {
        table_peer_reap(t, p);
    }
}

void table_step(struct table *t, const struct table_event *ev, struct table_effects *fx)
{
    table_begin(t, ev->now_ms, ev->wall_ms);
    table_leave_restored_streams(t);
    table_check_clock(t);
    switch (ev->type) {
    case TABLE_EV_MEMBER:
        on_member(t, ev);
        break;
    case TABLE_EV_MESSAGE:
        t->is_current = ev->is_current;
        on_message(t, ev->peer, ev->bytes);
        break;
    case TABLE_EV_PERSISTED:
        table_on_persisted(t, ev->persist_seq);
        break;
    case TABLE_EV_CONFIRM:
        table_confirm_begin(t, TABLE_KIND_CLUSTER);
        break;
    case TABLE_EV_CONFIRM_PROFILES:
        table_confirm_begin(t, TABLE_KIND_CLUSTER | TABLE_KIND_VOLATILE);
        break;
    case TABLE_EV_CATCH_UP:
    case TABLE_EV_ROLL_CALL:
        table_catch_up_ask(t, ev->peer, ev->type == TABLE_EV_ROLL_CALL);
        break;
    case TABLE_EV_TICK:
    default:
        break;
    }
    table_staged_tick(t);
    table_confirm_tick(t);
    table_push_tick(t);
    table_sync_tick(t);
    table_sweep(t);
    table_end(t, fx);
}

uint64_t table_deadline_ms(const struct table *t)
{
    uint64_t at = t->next_sweep_ms;
    const struct heap_node *staged = heap_min(&t->staged_heap);

    if (staged != NULL) {
        at = num_min(at, staged->key);
    }
    if (t->round.awaited != 0) {
        at = num_min(at, t->round.repeat_ms);
    }
    if (t->up_len != 0) {
        at = num_min(at, t->next_sync_ms);
        if (!list_empty(&t->planes[0].hot) || !list_empty(&t->planes[1].hot)) {
            at = num_min(at, t->next_push_ms);
        }
    }
    return at;
}

/* --- lookups and statistics --- */

bool table_get(const struct table *t, unsigned type, struct str owner, struct str key,
               struct table_row_view *ret)
{
    const struct table_row *r = type < TABLE_TYPES ? table_row_find(t, type, owner, key) : NULL;

    if (r == NULL || (r->flags & TABLE_ROW_DELETED) != 0) {
        return false;
    }
    if (ret != NULL) {
        table_row_view(r, ret);
    }
    return true;
}

bool table_deleted(const struct table *t, unsigned type, struct str owner, struct str key,
                   int64_t *ret_ms)
{
    const struct table_row *r = type < TABLE_TYPES ? table_row_find(t, type, owner, key) : NULL;

    if (r == NULL || (r->flags & TABLE_ROW_DELETED) == 0) {
        return false;
    }
    *ret_ms = (int64_t)table_clock_ms(r->clock);
    return true;
}

uint64_t table_clock_of(const struct table *t, unsigned type, struct str key)
{
    const struct table_row *r = type < TABLE_TYPES ? table_row_find(t, type, STR(""), key) : NULL;

    return r != NULL ? r->clock : 0;
}

bool table_next(const struct table *t, struct table_walk *w, struct table_row_view *ret)
{
    if (w->type >= TABLE_TYPES) {
        return false;
    }
    const struct table_rows *a = &t->types[w->type];
    while (w->at < a->n) {
        const struct table_row *r = a->v[w->at++];
        if (((r->flags & TABLE_ROW_DELETED) == 0 || w->with_deleted) &&
            (w->owner.p == NULL || str_eq(table_row_owner(r), w->owner))) {
            table_row_view(r, ret);
            return true;
        }
    }
    return false;
}

size_t table_count(const struct table *t, unsigned type)
{
    return type < TABLE_TYPES ? t->types[type].n - t->types[type].deleted : 0;
}

uint64_t table_bytes(const struct table *t, unsigned type)
{
    return type < TABLE_TYPES ? t->types[type].bytes : 0;
}

void table_counters(const struct table *t, struct table_counters *ret)
{
    *ret = t->counters;
}

void table_sizes(const struct table *t, struct table_sizes *ret)
{
    *ret = (struct table_sizes){ .streams = t->streams.len,
                                 .peers = t->up_len,
                                 .root = t->planes[0].root ^ t->planes[1].root,
                                 .created_ms = t->cfg.created_ms,
                                 .isolated_ms = table_isolated_ms(t),
                                 .settled = !t->stale,
                                 .has_matched = t->has_matched,
                                 .was_reverted = t->was_reverted,
                                 .in_step_ms = t->in_step_ms,
                                 .equal_ms = t->equal_ms };
    for (size_t i = 0; i < TABLE_TYPES; i++) {
        ret->rows += t->types[i].n - t->types[i].deleted;
        ret->tombstones += t->types[i].deleted;
        ret->bytes += t->types[i].cap * sizeof(void *);
    }
    ret->bytes += t->bytes + t->index_cap * sizeof(void *) +
                  t->streams.len * (sizeof(struct table_stream) + 32) +
                  t->streams.cap * sizeof(struct map_entry);
}
