#include "tests/lib/explorer.h"

#include <assert.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include "common/map.h"
#include "common/mem.h"

enum { STATES_MAX = 1 << 25, TRACE_MAX = 100 };

struct step {
    const char *action;
    uint32_t from;
    int who;
};

struct explorer {
    size_t state_size, len, cap, current;
    char *states;       /* in the order of their discovery, which is the queue */
    struct step *steps; /* how each was first reached */
    uint32_t *slots;    /* 2 * cap; a state's index + 1, or 0. A map's entry would take 32 bytes. */
    const char *broken_law;
};

static char *state_at(const struct explorer *e, size_t i)
{
    return e->states + i * e->state_size;
}

static uint32_t *slot_of(const struct explorer *e, const void *state)
{
    size_t mask = 2 * e->cap - 1;
    size_t i = map_hash(0, 0, state, e->state_size) & mask;

    while (e->slots[i] != 0 && memcmp(state_at(e, e->slots[i] - 1), state, e->state_size) != 0) {
        i = (i + 1) & mask;
    }
    return &e->slots[i];
}

static void grow(struct explorer *e)
{
    e->cap = e->cap == 0 ? 1024 : 2 * e->cap;
    assert(e->cap <= STATES_MAX);
    e->states = mem_realloc(e->states, e->cap * e->state_size);
    e->steps = mem_realloc(e->steps, e->cap * sizeof(*e->steps));
    mem_free(e->slots);
    e->slots = mem_calloc(2 * e->cap, sizeof(*e->slots));
    for (size_t i = 0; i < e->len; i++) {
        *slot_of(e, state_at(e, i)) = (uint32_t)i + 1;
    }
}

void explorer_offer(struct explorer *e, const void *next, const char *action, int who)
{
    if (e->len == e->cap) {
        grow(e);
    }
    uint32_t *slot = slot_of(e, next);
    if (*slot != 0) {
        return;
    }
    memcpy(state_at(e, e->len), next, e->state_size);
    e->steps[e->len] = (struct step){ action, (uint32_t)e->current, who };
    *slot = (uint32_t)++e->len;
}

void explorer_require(struct explorer *e, bool holds, const char *law)
{
    if (!holds && e->broken_law == NULL) {
        e->broken_law = law;
    }
}

static void write_trace(const struct explorer *e, char *text, size_t size)
{
    const struct step *way[TRACE_MAX];
    size_t steps = 0;

    for (size_t i = e->current; i != 0 && steps < TRACE_MAX; i = e->steps[i].from) {
        way[steps++] = &e->steps[i];
    }
    for (size_t len = 0; steps-- > 0 && len < size;) {
        len += (size_t)snprintf(text + len, size - len, "%s(%d) ", way[steps]->action,
                                way[steps]->who);
    }
}

struct exploration explore(const void *first, size_t state_size,
                           void (*expand)(struct explorer *e, const void *state, void *arg),
                           void *arg)
{
    struct explorer e = { .state_size = state_size };
    struct exploration result = {};
    char AUTO_MEM *state = mem_alloc(state_size); /* a copy, because an offer can move `states` */

    explorer_offer(&e, first, "start", 0);
    for (; e.current < e.len; e.current++) {
        expand(&e, memcpy(state, state_at(&e, e.current), state_size), arg);
        if (e.broken_law != NULL) {
            write_trace(&e, result.trace, sizeof(result.trace));
            break;
        }
    }
    result.states = e.len;
    result.broken_law = e.broken_law;
    mem_free(e.states);
    mem_free(e.steps);
    mem_free(e.slots);
    return result;
}
