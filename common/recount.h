/*
 * recount - helpers for the functions with which a core checks its counters, lists and indexes
 * against each other. Such a function changes nothing, and returns NULL or the first condition that
 * does not hold. Only tests call these functions, so the product does not link them.
 */
#ifndef COMMON_RECOUNT_H
#define COMMON_RECOUNT_H

#include <stddef.h>

#include "common/list.h"
#include "common/pq.h"

/* Returns the file and the text of a condition that is false. */
#define RECOUNT(cond) \
    do { \
        if (!(cond)) { \
            return __FILE__ ": " #cond; \
        } \
    } while (0)

/* Calls another recounting function, and returns its finding if there is one. */
#define RECOUNT_PART(call) \
    do { \
        const char *finding = (call); \
        if (finding != NULL) { \
            return finding; \
        } \
    } while (0)

static inline size_t recount_list(const struct list *head)
{
    size_t len = 0;

    LIST_EACH (pos, head) {
        len++;
    }
    return len;
}

/* Walks a priority queue from its root, in no particular order. Returns NULL after the last node.
 */
static inline struct pq_node *recount_pq_next(const struct pq_node *n)
{
    if (n->child != NULL) {
        return n->child;
    }
    while (n != NULL && n->next == NULL) {
        while (n->prev != NULL && n->prev->child != n) {
            n = n->prev;
        }
        n = n->prev; /* from a first child to its parent */
    }
    return n != NULL ? n->next : NULL;
}

static inline size_t recount_pq(const struct pq *q)
{
    size_t len = 0;

    for (const struct pq_node *n = q->root; n != NULL; n = recount_pq_next(n)) {
        len++;
    }
    return len;
}

#endif
