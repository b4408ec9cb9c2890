/*
 * pq - a priority queue that needs no memory: a pairing heap whose nodes live in the elements, so
 * no operation can fail. All zero is an empty queue, and a node that is in none. heap.h is faster
 * where adding may fail.
 */
#ifndef COMMON_PQ_H
#define COMMON_PQ_H

#include <stdbool.h>
#include <stdint.h>

struct pq_node {
    struct pq_node *child;
    struct pq_node *next; /* sibling */
    struct pq_node *prev; /* sibling, or parent of the first child; NULL: root or in no queue */
    uint64_t key;
    uint64_t tie; /* unique among the elements: the order is total */
    bool in;
};

struct pq {
    struct pq_node *root; /* the smallest (key, tie); NULL: empty */
};

bool pq_is_before(const struct pq_node *a, const struct pq_node *b);
void pq_add(struct pq *q, struct pq_node *n);    /* key and tie are set */
void pq_remove(struct pq *q, struct pq_node *n); /* nothing happens when it is not in */
void pq_move_all(struct pq *to, struct pq *from);

#endif
