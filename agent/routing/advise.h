/*
 * advise - what this cluster's jobs cost on each node class, and what to change. Pure.
 *
 * The caller passes the live nodes, adds every registered job, and then writes the result as JSON.
 * Anything that the runs do not show clearly is left out; README.md has the rules.
 */
#ifndef AGENT_ROUTING_ADVISE_H
#define AGENT_ROUTING_ADVISE_H

#include "agent/routing/learn.h"
#include "agent/routing/measure.h"
#include "common/json.h"

enum {
    ROUTE_ADVICE_RUNS = 20,      /* runs that a job needs before it is called oversized */
    ROUTE_ADVICE_CLASSES = 32,   /* the most classes; nodes of further classes count as left out */
    ROUTE_ADVICE_OVERSIZED = 50, /* the most entries in the list of oversized jobs */
};

struct route_advice_node {
    struct str name, class_id, brand;
    struct route_amount size;
    uint64_t price_milli; /* price of one hour, in thousandths; 0: not set */
    const struct route_fact *facts;
    size_t facts_len;
    struct str arch;
    uint8_t isa;   /* x86-64 level; 0: not known */
    uint32_t kind; /* as in struct route_candidate */
};

/* What a job's document asks for. */
struct route_advice_job {
    struct str name;
    uint32_t revision;
    uint64_t memory_bytes; /* 0: the document sets no memory */
    uint64_t cpus_milli;   /* 0: the document sets no cpus */
    const struct str *require;
    size_t require_len;
    /* The job needs mounts, devices or isolation, so only a successful run shows that a class of
     * nodes suits it. */
    bool needs_more;
    const struct needs *needs; /* NULL: no devices */
    uint64_t disk_bytes;       /* that a run reserves on a disk */
};

struct route_advice;

/* Creates empty advice. The learned profiles l and the nodes, including their texts, must outlive
 * it and stay unchanged. peak_runs: the mean number of running attempts in the cluster's busiest
 * hour. */
struct route_advice *route_advice_new(const struct route_learn *l,
                                      const struct route_advice_node *nodes, size_t nodes_len,
                                      double peak_runs);
struct route_advice *route_advice_free(struct route_advice *a); /* NULL is fine; returns NULL */
/* Adds a job to the advice. Call it even for a job that never ran, because its requirements may be
 * a reason to keep a class of nodes. */
void route_advice_add(struct route_advice *a, const struct route_advice_job *job);
/* Writes the response of GET /v1/advice, as one object. */
void route_advice_to_json(const struct route_advice *a, struct json_w *w);

#endif
