#include "common/heap.h"

#include <errno.h>
#include <stdbool.h>

#include "common/insist.h"
#include "common/mem.h"

enum { HEAP_FIRST = 16, CHILDREN = 4 };

void heap_init(struct heap *h, size_t max)
{
    *h = (struct heap){ .max = max };
}

void heap_release(struct heap *h)
{
    for (size_t i = 0; i < h->len; i++) {
        h->slots[i].node->index = SIZE_MAX;
    }
    mem_free(h->slots);
    heap_init(h, h->max);
}

void heap_node_init(struct heap_node *n)
{
    *n = (struct heap_node){ .index = SIZE_MAX };
}

static bool heap_less(const struct heap_slot *a, const struct heap_slot *b)
{
    return a->key != b->key ? a->key < b->key : a->seq < b->seq;
}

static void heap_put(struct heap *h, size_t i, struct heap_slot s)
{
    h->slots[i] = s;
    s.node->index = i;
}

/* Sifts s up from the free slot i. Returns its final index. */
static size_t heap_up(struct heap *h, size_t i, struct heap_slot s)
{
    while (i > 0) {
        size_t parent = (i - 1) / CHILDREN;
        if (!heap_less(&s, &h->slots[parent])) {
            break;
        }
        heap_put(h, i, h->slots[parent]);
        i = parent;
    }
    heap_put(h, i, s);
    return i;
}

/* Sifts s down from the free slot i. */
static void heap_down(struct heap *h, size_t i, struct heap_slot s)
{
    for (;;) {
        size_t first = CHILDREN * i + 1;
        size_t end = first + CHILDREN < h->len ? first + CHILDREN : h->len;
        size_t least = first;
        if (first >= h->len) {
            break;
        }
        for (size_t c = first + 1; c < end; c++) {
            least = heap_less(&h->slots[c], &h->slots[least]) ? c : least;
        }
        if (!heap_less(&h->slots[least], &s)) {
            break;
        }
        heap_put(h, i, h->slots[least]);
        i = least;
    }
    heap_put(h, i, s);
}

static void heap_place(struct heap *h, size_t i, struct heap_slot s)
{
    if (heap_up(h, i, s) == i) {
        heap_down(h, i, s);
    }
}

int heap_push(struct heap *h, struct heap_node *n, uint64_t key)
{
    REQUIRE(n->index == SIZE_MAX);
    if (h->len >= h->max) {
        return -ENOBUFS;
    }
    if (h->len == h->cap) {
        size_t cap = h->cap != 0 ? h->cap * 2 : HEAP_FIRST;
        h->slots = mem_realloc(h->slots, cap * sizeof *h->slots);
        h->cap = cap;
    }
    n->key = key;
    (void)heap_up(h, h->len++, (struct heap_slot){ key, h->next_seq++, n });
    return 0;
}

struct heap_node *heap_min(const struct heap *h)
{
    return h->len != 0 ? h->slots[0].node : NULL;
}

void heap_remove(struct heap *h, struct heap_node *n)
{
    if (n->index == SIZE_MAX) {
        return;
    }
    INSIST(n->index < h->len && h->slots[n->index].node == n);
    struct heap_slot last = h->slots[--h->len];
    if (last.node != n) {
        heap_place(h, n->index, last);
    }
    n->index = SIZE_MAX;
}

void heap_update(struct heap *h, struct heap_node *n, uint64_t key)
{
    REQUIRE(n->index < h->len && h->slots[n->index].node == n);
    n->key = key;
    heap_place(h, n->index, (struct heap_slot){ key, h->next_seq++, n });
}
