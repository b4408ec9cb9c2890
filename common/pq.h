/*
 * pq - an intrusive priority queue (a pairing heap). Its nodes live in the elements, so it never
 * allocates and no operation can fail. A zeroed queue is empty, and a zeroed node is in no queue.
 * heap.h is faster, if the caller can handle a failed insertion.
 */
#ifndef COMMON_PQ_H
#define COMMON_PQ_H

#include <stdbool.h>
#include <stdint.h>

struct pq_node {
    struct pq_node *child;
    struct pq_node *next; /* next sibling */
    /* previous sibling, or a first child's parent; NULL: root or not queued */
    struct pq_node *prev;
    uint64_t key;
    uint64_t tie; /* breaks ties between equal keys; must be unique */
    bool in;
};

struct pq {
    struct pq_node *root; /* the smallest (key, tie); NULL: empty */
};

bool pq_is_before(const struct pq_node *a, const struct pq_node *b);
void pq_add(struct pq *q, struct pq_node *n);    /* set n->key and n->tie first */
void pq_remove(struct pq *q, struct pq_node *n); /* does nothing if n is not queued */
void pq_move_all(struct pq *to, struct pq *from);

#endif
