/*
 * explorer - a model checker: visits every state that a model can reach, breadth first.
 *
 * A state is `state_size` plain bytes, padding zeroed. The model's `expand` is called once for each
 * state. It checks its laws there, and offers each successor.
 */
#ifndef TESTS_LIB_EXPLORER_H
#define TESTS_LIB_EXPLORER_H

#include <stddef.h>

struct explorer;

struct exploration {
    size_t states;
    const char *broken_law; /* NULL if none */
    char trace[2048];       /* a shortest way to the state that breaks it */
};

struct exploration explore(const void *first, size_t state_size,
                           void (*expand)(struct explorer *e, const void *state, void *arg),
                           void *arg);
/* `action` and `law` are literals. The trace shows `action(who)`. */
void explorer_offer(struct explorer *e, const void *next, const char *action, int who);
void explorer_require(struct explorer *e, bool holds, const char *law);

#endif
