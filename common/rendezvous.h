/*
 * rendezvous - rendezvous hashing (highest random weight; Thaler and Ravishankar, 1998): chooses
 * which live members are responsible for a key. Nodes that know the same members pick the same
 * members in the same order, and when a member leaves only its keys move. The weight function must
 * never change, because nodes of different releases have to agree on it.
 */
#ifndef COMMON_RENDEZVOUS_H
#define COMMON_RENDEZVOUS_H

#include <stddef.h>
#include <stdint.h>

#include "common/str.h"

/* Hashes a key. The seed is fixed on purpose: all nodes must get the same hash. */
uint64_t rendezvous_key(struct str key);
/* Returns a node's weight for a key. The highest weight wins, and the smaller node id breaks ties.
 */
uint64_t rendezvous_weight(uint64_t key, uint32_t node);
/* Stores the `want` nodes with the highest weights in ret, best first, and returns min(n, want).
 * Takes time n * want, so keep want small. The ids in nodes must be distinct. */
size_t rendezvous_pick(uint64_t key, const uint32_t *nodes, size_t n, uint32_t *ret, size_t want);

#endif
