/*
 * Indexes of long arrays and large objects, so that many lookups cost about as much as a single
 * walk. An index has a 32-bit hash of each member's text, and of each item's number. A lookup scans
 * the hashes, and compares only the members whose hash is equal.
 */
#include "agent/triggers/conditions/when_internal.h"
#include "common/insist.h"
#include "common/mem.h"

enum {
    HASH_BYTES = 8,   /* what the budget is charged for each member that a scan passes */
    HASHED_MAX = 256, /* bytes at each end of a long text that make its hash */
    /* A hash has the bit 2 set, and the bit 1 only for the number of a numeric text. So these two
     * values equal no hash, and not each other. */
    NO_HASH = 0,
    NOT_WANTED = 4,
};

struct hashes {
    uint32_t text;   /* of a key, or of an item that is no number */
    uint32_t number; /* of an item that is a number or a numeric text */
};

struct trigger_when_index {
    const struct json *parent; /* the key in trigger_when_work.indexes */
    const struct json **members;
    struct hashes hashes[];
};

struct trigger_when_work trigger_begin_work(void)
{
    struct trigger_when_work work = { .budget = TRIGGER_WHEN_BUDGET };

    map_init(&work.indexes, SIZE_MAX, 0, 0);
    return work;
}

void trigger_release_indexes(struct trigger_when_work *work)
{
    struct trigger_when_index *x;

    for (size_t i = 0; (x = map_next(&work->indexes, &i)) != NULL;) {
        mem_free(x->members);
        mem_free(x);
    }
    map_release(&work->indexes);
    map_init(&work->indexes, SIZE_MAX, 0, 0);
}

static uint32_t shorten_hash(uint64_t hash)
{
    return ((uint32_t)(hash >> 32) | 2U) & ~1U;
}

static uint32_t hash_text(struct str s)
{
    if (s.n <= 2 * HASHED_MAX) {
        return shorten_hash(map_hash(0, 0, s.n != 0 ? s.p : "", s.n));
    }
    const uint64_t end = map_hash(0, 0, s.p + s.n - HASHED_MAX, HASHED_MAX);
    return shorten_hash(map_hash(end, s.n, s.p, HASHED_MAX));
}

static struct hashes hash_value(const struct json *v, int64_t *budget)
{
    struct hashes h = { NO_HASH, NO_HASH };
    uint64_t number;

    if (trigger_hash_number(v, budget, &number)) {
        h.number = shorten_hash(number) + (v->type == JSON_STRING);
    }
    if (v->type == JSON_STRING) {
        h.text = hash_text(v->u.s);
    } else if (v->type == JSON_NULL || v->type == JSON_BOOL) {
        h.text = v->type == JSON_NULL ? 2U : 6U + 4U * v->u.b;
    }
    return h;
}

const struct trigger_when_index *trigger_get_index(struct trigger_when_work *work,
                                                   const struct json *parent)
{
    struct trigger_when_index *x =
        map_get(&work->indexes, (struct str){ (const char *)&parent, sizeof(void *) });
    int64_t uncharged = 0; /* the build happens once, and costs less than parsing the JSON did */
    size_t i = 0;

    if (x != NULL) {
        return x;
    }
    x = mem_alloc(sizeof *x + parent->count * sizeof x->hashes[0]);
    x->parent = parent;
    x->members = mem_alloc(parent->count * sizeof(void *));
    INSIST(map_add(&work->indexes, (struct str){ (const char *)&x->parent, sizeof(void *) }, x) ==
           0);
    JSON_EACH (m, parent) {
        x->hashes[i] = parent->type == JSON_OBJECT ? (struct hashes){ hash_text(m->key), NO_HASH }
                                                   : hash_value(m, &uncharged);
        x->members[i++] = m;
    }
    return x;
}

const struct json *trigger_get_indexed_member(const struct trigger_when_index *x, size_t i)
{
    return x->members[i];
}

struct trigger_when_lookup trigger_begin_lookup(const struct trigger_when_index *x,
                                                const struct json *wanted, size_t from,
                                                int64_t *budget)
{
    const bool is_text = wanted->type == JSON_STRING;
    const struct hashes h = x->parent->type == JSON_OBJECT
                                ? (struct hashes){ hash_text(wanted->u.s), NO_HASH }
                                : hash_value(wanted, budget);

    /* A number equals numbers and numeric texts. A numeric text equals only numbers. */
    return (struct trigger_when_lookup){ .index = x,
                                         .at = from,
                                         .text = h.text != NO_HASH ? h.text : NOT_WANTED,
                                         .number =
                                             h.number != NO_HASH ? h.number & ~1U : NOT_WANTED,
                                         .number_mask = is_text ? ~0U : ~1U };
}

const struct json *trigger_find_next_match(struct trigger_when_lookup *k, int64_t *budget)
{
    const struct hashes *hashes = k->index->hashes;
    const size_t len = k->index->parent->count;
    size_t i = k->at;

    if (*budget < 0) {
        return NULL;
    }
    while (i < len && hashes[i].text != k->text &&
           (hashes[i].number & k->number_mask) != k->number) {
        i++;
    }
    *budget -= (int64_t)((i - k->at) * HASH_BYTES);
    k->at = i + 1;
    return i < len && *budget >= 0 ? k->index->members[i] : NULL;
}
