#include "common/pq.h"

#include <stddef.h>

#include "common/insist.h"

bool pq_is_before(const struct pq_node *a, const struct pq_node *b)
{
    return a->key != b->key ? a->key < b->key : a->tie < b->tie;
}

/* Merges two heaps. Both arguments are roots without siblings; either may be NULL. */
static struct pq_node *meld(struct pq_node *a, struct pq_node *b)
{
    if (a == NULL || b == NULL) {
        return a != NULL ? a : b;
    }
    if (pq_is_before(b, a)) {
        struct pq_node *t = a;
        a = b;
        b = t;
    }
    b->prev = a;
    b->next = a->child;
    if (a->child != NULL) {
        a->child->prev = b;
    }
    a->child = b;
    return a;
}

/* Merges the children of a removed node into one heap: first in pairs from the left, then the pairs
 * from the right. */
static struct pq_node *meld_children(struct pq_node *first)
{
    struct pq_node *pairs = NULL; /* linked by next, the last pair first */
    struct pq_node *root = NULL;

    while (first != NULL) {
        struct pq_node *a = first;
        struct pq_node *b = a->next;
        first = b != NULL ? b->next : NULL;
        a->next = a->prev = NULL;
        if (b != NULL) {
            b->next = b->prev = NULL;
        }
        a = meld(a, b);
        a->next = pairs;
        pairs = a;
    }
    while (pairs != NULL) {
        struct pq_node *a = pairs;
        pairs = a->next;
        a->next = NULL;
        root = meld(root, a);
    }
    return root;
}

void pq_add(struct pq *q, struct pq_node *n)
{
    REQUIRE(!n->in);
    n->child = n->next = n->prev = NULL;
    n->in = true;
    q->root = meld(q->root, n);
}

void pq_remove(struct pq *q, struct pq_node *n)
{
    if (!n->in) {
        return;
    }
    struct pq_node *below = meld_children(n->child);
    if (n == q->root) {
        q->root = below;
    } else {
        if (n->prev->child == n) {
            n->prev->child = n->next;
        } else {
            n->prev->next = n->next;
        }
        if (n->next != NULL) {
            n->next->prev = n->prev;
        }
        q->root = meld(q->root, below);
    }
    n->child = n->next = n->prev = NULL;
    n->in = false;
}

void pq_move_all(struct pq *to, struct pq *from)
{
    to->root = meld(to->root, from->root);
    from->root = NULL;
}
