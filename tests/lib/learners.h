/* learners - what the unit tests of agent/routing share: learners, ends and candidates. */
#ifndef TESTS_LIB_LEARNERS_H
#define TESTS_LIB_LEARNERS_H

#include "agent/routing/size.h"

/* bits: enum route_feature_bit. */
struct route_learn *learners_new(const char *node, const char *class_id, uint8_t bits);
struct route_candidate learners_at(const char *node, const char *class_id, uint8_t bits);
/* A success that kept one processor busy and needed 40 MiB. */
struct route_observation learners_took(uint64_t elapsed_us);
/* Variant n is of revision n, and is newer than variant n - 1. Returns the learner's own row. */
const struct route_row *learners_observe(struct route_learn *l, const char *job, uint32_t variant,
                                         const struct route_observation *o);
/* What the table does with a row. */
void learners_pass_on(struct route_learn *to, const struct route_row *row);
/* Without a draw. */
void learners_predict(struct route_learn *l, const char *job, uint32_t variant, uint64_t size_bytes,
                      struct route_candidate *c, size_t len);

#endif
