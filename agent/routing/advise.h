/*
 * advise - what this cluster's jobs cost on each node class, and what to change. Pure.
 *
 * The caller names the living nodes, adds every registered job, and writes the answer. Whatever the
 * runs do not show clearly is left out; README.md has the rules.
 */
#ifndef AGENT_ROUTING_ADVISE_H
#define AGENT_ROUTING_ADVISE_H

#include "agent/routing/learn.h"
#include "common/json.h"

enum {
    ROUTE_ADVICE_RUNS = 20,      /* a job counts from so many runs on */
    ROUTE_ADVICE_CLASS_RUNS = 5, /* and on a class from so many there */
    ROUTE_ADVICE_CLASSES = 32,   /* nodes of further classes are counted as left out */
    ROUTE_ADVICE_OVERSIZED = 50, /* the same for entries in the list of oversized jobs */
};

struct route_advice_node {
    struct str name, class_id, brand;
    uint32_t cpu_milli;
    uint64_t memory_bytes;
    uint64_t price_milli; /* of an hour; 0: not said */
    const struct route_fact *facts;
    size_t facts_len;
};

/* What a job's document asks for. */
struct route_advice_job {
    struct str name;
    uint32_t revision;
    uint64_t memory_bytes; /* 0: not fixed */
    uint64_t cpus_milli;   /* 0: not fixed */
    const struct str *require;
    size_t require_len;
    bool needs_more; /* mounts, devices or isolation: only a success shows that a class has them */
};

struct route_advice;

/* The learner and the nodes, with their texts, must outlive the advice unchanged. -ENOMEM. */
int route_advice_new(const struct route_learn *l, const struct route_advice_node *nodes,
                     size_t nodes_len, struct route_advice **ret);
struct route_advice *route_advice_free(struct route_advice *a); /* NULL is fine; returns NULL */
/* Also for a job that never ran: its requirements may keep a class from being retired. */
void route_advice_add(struct route_advice *a, const struct route_advice_job *job);
/* One object: the answer of GET /v1/advice. */
void route_advice_to_json(const struct route_advice *a, struct json_w *w);

#endif
