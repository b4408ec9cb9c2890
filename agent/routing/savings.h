/*
 * savings - how much processor time the choice of nodes has saved. Pure.
 *
 * The actual runs are compared with the same runs spread over the node classes in proportion to
 * their slots, which is what placement would do without knowing about processors. README.md has the
 * rule.
 */
#ifndef AGENT_ROUTING_SAVINGS_H
#define AGENT_ROUTING_SAVINGS_H

#include "agent/routing/learn.h"

enum {
    /* runs needed for a job to count, and for a class's cost to be certain */
    ROUTE_SAVINGS_RUNS = 20,
    ROUTE_SAVINGS_CLASSES = 64,
};

/* How many runs the live nodes can run at once, by node class. Start with a zeroed struct. */
struct route_fleet {
    struct {
        char class_id[ROUTE_CLASS_CAP];
        uint64_t slots;
    } v[ROUTE_SAVINGS_CLASSES];
    size_t len;
};
/* Adds a node. Classes beyond ROUTE_SAVINGS_CLASSES are ignored, and so are the runs on them. */
void route_fleet_add(struct route_fleet *f, struct str class_id, uint64_t slots);

struct route_savings {
    uint64_t jobs, runs; /* totals over the jobs with enough runs */
    double cpu_s;        /* the processor seconds that these runs took */
    /* what they would have taken if spread over the classes in proportion to their slots */
    double spread_cpu_s;
    bool about; /* the figure is rough, because much of it rests on few runs */
};
void route_savings_of(const struct route_learn *l, const struct route_fleet *f,
                      struct route_savings *ret);

/* Returns the share of spread_cpu_s that was saved. A share below 5 % gives 0, because chance alone
 * can produce that much. */
double route_savings_share(const struct route_savings *s);
/* Writes the savings as an object, or null if the share is 0. */
void route_savings_to_json(const struct route_savings *s, struct json_w *w);

#endif
