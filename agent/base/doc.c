/* Reference-counted job documents and their LRU cache; see doc.h. */
#include "agent/base/doc.h"

#include "common/insist.h"
#include "common/mem.h"

struct entry {
    struct list link;
    struct doc *doc;
    size_t key_len;
    char key[];
};

struct doc *doc_new(struct job *job)
{
    struct doc *d = mem_zalloc(sizeof *d);

    *d = (struct doc){ .refs = 1, .job = job };
    return d;
}

struct doc *doc_ref(struct doc *d)
{
    d->refs++;
    return d;
}

struct doc *doc_unref(struct doc *d)
{
    if (d != NULL && --d->refs == 0) {
        job_free(d->job);
        mem_free(d);
    }
    return NULL;
}

void docs_init(struct docs *d, size_t max, uint64_t k0, uint64_t k1)
{
    map_init(&d->map, max, k0, k1);
    list_init(&d->lru);
    d->max = max;
}

static void entry_free(struct docs *d, struct entry *x)
{
    (void)map_remove(&d->map, (struct str){ x->key, x->key_len });
    list_remove(&x->link);
    doc_unref(x->doc);
    mem_free(x);
}

void docs_release(struct docs *d)
{
    while (!list_empty(&d->lru)) {
        entry_free(d, LIST_ITEM(d->lru.next, struct entry, link));
    }
    map_release(&d->map);
}

struct doc *docs_get(struct docs *d, struct str key)
{
    struct entry *x = map_get(&d->map, key);

    if (x == NULL) {
        return NULL;
    }
    list_remove(&x->link);
    list_push_back(&d->lru, &x->link);
    return doc_ref(x->doc);
}

void docs_put(struct docs *d, struct str key, struct doc *doc)
{
    docs_drop(d, key);
    if (d->map.len == d->max) {
        entry_free(d, LIST_ITEM(d->lru.next, struct entry, link));
    }
    struct entry *x = mem_alloc(sizeof *x + key.n);
    x->key_len = key.n;
    memcpy(x->key, key.p, key.n);
    INSIST(map_add(&d->map, (struct str){ x->key, x->key_len }, x) == 0);
    x->doc = doc_ref(doc);
    list_push_back(&d->lru, &x->link);
}

void docs_drop(struct docs *d, struct str key)
{
    struct entry *x = map_get(&d->map, key);

    if (x != NULL) {
        entry_free(d, x);
    }
}
