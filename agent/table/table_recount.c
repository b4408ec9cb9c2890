/* Recounts the table's indexes, byte budgets and hashes from its rows (common/recount.h). */
#include <string.h>

#include "agent/table/table_internal.h"
#include "common/recount.h"

/* Sums over all streams. */
struct totals {
    size_t rows;
    uint64_t bytes;
    uint64_t roots[TABLE_PLANES];
    uint64_t hashes[TABLE_PLANES][TABLE_BUCKETS];
};

static bool is_row_indexed(const struct table *t, const struct table_row *r)
{
    const size_t mask = t->index_cap - 1;
    size_t at = r->hash & mask;

    while (t->index[at] != NULL && t->index[at] != r) {
        at = (at + 1) & mask;
    }
    return t->index[at] == r;
}

/* Returns the part of the stream's content hash that waits for the disk. */
static uint64_t sum_held(const struct table *t, const struct table_stream *s)
{
    uint64_t held = 0;

    for (size_t i = 0; i < t->durable_len && !s->doubtful; i++) {
        held += t->durable[i].stream == s->id ? t->durable[i].put : 0;
        held -= t->durable[i].from == s->id ? t->durable[i].taken : 0;
    }
    return held;
}

static const char *recount_stream(const struct table *t, const struct table_stream *s,
                                  struct totals *all)
{
    uint64_t version = 0;
    uint64_t bytes = 0;
    size_t rows = 0;

    LIST_EACH (pos, &s->rows) {
        const struct table_row *r = LIST_ITEM(pos, struct table_row, link);
        RECOUNT(r->stream == s && r->version > version);
        RECOUNT(r->at < t->types[r->type].n && t->types[r->type].v[r->at] == r);
        RECOUNT(is_row_indexed(t, r));
        version = r->version;
        bytes += r->key_len + r->value_len;
        rows++;
    }
    RECOUNT(s->rows_len == rows);
    RECOUNT(s->bytes == bytes);
    RECOUNT(s->held == sum_held(t, s));
    RECOUNT(s->report <= s->version);
    RECOUNT(s->own == (t->own[s->kind] == s));
    all->rows += rows;
    all->bytes += bytes + rows * (sizeof(struct table_row) + TABLE_ROW_OVERHEAD);
    all->roots[s->kind & TABLE_KIND_VOLATILE] ^= s->hashed;
    all->hashes[s->kind & TABLE_KIND_VOLATILE][s->id >> 58] ^= s->hashed;
    return NULL;
}

static const char *recount_type(const struct table_rows *a)
{
    uint64_t bytes = 0;
    uint64_t own_bytes = 0;
    size_t deleted = 0;

    for (size_t i = 0; i < a->n; i++) {
        const struct table_row *r = a->v[i];
        RECOUNT(a->oldest <= r->clock);
        bytes += r->key_len + r->value_len;
        own_bytes += r->stream->own ? r->key_len + r->value_len : 0;
        deleted += (r->flags & TABLE_ROW_DELETED) != 0;
    }
    RECOUNT(a->bytes == bytes);
    RECOUNT(a->own_bytes == own_bytes);
    RECOUNT(a->deleted == deleted);
    return NULL;
}

static const char *recount_peers(const struct table *t)
{
    const struct table_peer *p;
    size_t up = 0;
    size_t awaited = 0;
    size_t unasked = 0;

    for (size_t i = 0; (p = map_next(&t->peers, &i)) != NULL;) {
        const bool is_up = p->up_at != SIZE_MAX;
        RECOUNT(!is_up || (p->up_at < t->up_len && t->up[p->up_at] == p));
        RECOUNT(is_up || !p->awaited);
        up += is_up;
        awaited += p->awaited;
        unasked += p->unasked;
    }
    RECOUNT(t->up_len == up);
    RECOUNT(t->round.awaited == awaited);
    RECOUNT(t->round.unasked == unasked);
    return NULL;
}

const char *table_recount(const struct table *t)
{
    struct totals all = { 0 };
    const struct table_stream *s;
    size_t of_types = 0;

    for (size_t i = 0; (s = map_next(&t->streams, &i)) != NULL;) {
        RECOUNT_PART(recount_stream(t, s, &all));
    }
    LIST_EACH (pos, &t->doubtful) {
        RECOUNT_PART(recount_stream(t, LIST_ITEM(pos, struct table_stream, bucket), &all));
    }
    for (const struct table_rows *a = t->types; a < t->types + TABLE_TYPES; a++) {
        if (a->cap != 0) {
            RECOUNT_PART(recount_type(a));
            of_types += a->n;
        }
    }
    RECOUNT(t->index_len == all.rows && of_types == all.rows);
    RECOUNT(t->bytes == all.bytes);
    RECOUNT(t->staged.len == t->staged_heap.len);
    for (size_t i = 0; i < TABLE_PLANES; i++) {
        RECOUNT(t->planes[i].root == all.roots[i]);
        RECOUNT(memcmp(t->planes[i].hashes, all.hashes[i], sizeof all.hashes[i]) == 0);
    }
    return recount_peers(t);
}

const char *table_recount_hashes(const struct table *t)
{
    const struct table_stream *s;

    for (size_t i = 0; (s = map_next(&t->streams, &i)) != NULL;) {
        uint64_t content = 0;
        LIST_EACH (pos, &s->rows) {
            content += table_row_hash(LIST_ITEM(pos, struct table_row, link));
        }
        RECOUNT(s->content == content);
        RECOUNT(s->hashed == table_stream_hash(s));
    }
    return NULL;
}
