/*
 * savings - how much processor time the choice of nodes has saved. Pure.
 *
 * The runs as they were stand against the same runs spread over the node classes by their slots,
 * which is what placement does when it knows nothing of processors. README.md has the rule.
 */
#ifndef AGENT_ROUTING_SAVINGS_H
#define AGENT_ROUTING_SAVINGS_H

#include "agent/routing/learn.h"

enum {
    ROUTE_SAVINGS_RUNS = 20, /* a job counts from so many on, and a class's cost is certain */
    ROUTE_SAVINGS_CLASSES = 64,
};

/* The slots of the nodes that live now, by class. It begins zeroed. */
struct route_fleet {
    struct {
        char class_id[ROUTE_CLASS_CAP];
        uint64_t slots;
    } v[ROUTE_SAVINGS_CLASSES];
    size_t len;
};
/* Adds a node. Runs on classes beyond the cap do not count. */
void route_fleet_add(struct route_fleet *f, struct str class_id, uint64_t slots);

struct route_savings {
    uint64_t jobs, runs; /* that count */
    double cpu_s;        /* what they took */
    double spread_cpu_s; /* what they would have taken */
    bool about;          /* much of that rests on few runs */
};
void route_savings_of(const struct route_learn *l, const struct route_fleet *f,
                      struct route_savings *ret);

/* The share of spread_cpu_s that was saved. It is 0 below 5 %, for chance gives as much. */
double route_savings_share(const struct route_savings *s);
/* Writes null when that share is 0. */
void route_savings_to_json(const struct route_savings *s, struct json_w *w);

#endif
