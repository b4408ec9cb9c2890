/* advise_internal - the sums that advise.c gathers and advise_json.c draws conclusions from. */
#ifndef AGENT_ROUTING_ADVISE_INTERNAL_H
#define AGENT_ROUTING_ADVISE_INTERNAL_H

#include "agent/routing/advise.h"
#include "agent/routing/cost.h"

enum { ROUTE_ADVICE_MIX = 1 << 20 }; /* so many that rounding does not matter */

struct route_advice_class {
    char id[ROUTE_CLASS_CAP];
    const struct route_advice_node *first; /* the class's first node in the order of names */
    uint64_t nodes, priced_nodes;
    double processors, priced_processors;
    double price;                   /* the hourly prices of all priced nodes, summed */
    double least_price, most_price; /* of one processor, among the priced nodes */
    bool has_several_kinds;
};

/* Compares the node classes A and B, for route_advice.pair[A][B]. */
struct route_advice_pair {
    uint64_t stranded; /* jobs that can use A and cannot use B */
    char first_stranded[ROUTE_JOB_CAP];
};

struct route_oversized {
    char job[ROUTE_JOB_CAP];
    bool memory;        /* true: oversized in memory; false: in processors */
    double asked, used; /* in bytes or in processors */
    double runs;
};

struct route_advice {
    const struct route_learn *learn;
    const struct route_advice_node *nodes;
    size_t nodes_len;
    uint64_t nodes_left_out;
    size_t classes;
    struct route_advice_class class[ROUTE_ADVICE_CLASSES]; /* ascending by id */
    struct route_advice_pair pair[ROUTE_ADVICE_CLASSES][ROUTE_ADVICE_CLASSES];
    /* The processor time that the runs take, and the processor time that their parts of the nodes
     * are worth (measure.h), which is what they cost. Both have the classes of `class`. */
    struct route_cost cost, held;
    double held_more_s; /* the part of held.cpu_s from jobs that hold more than their processors */
    double peak_runs;
    double busy_s; /* for which the jobs' runs held a slot */
    /* What ROUTE_ADVICE_MIX typical runs hold together. Each job counts by its part of busy_s. */
    struct route_amount mix;
    /* jobs that ask for far more than they use, the largest ratio of asked to used first */
    struct route_oversized oversized[ROUTE_ADVICE_OVERSIZED];
    size_t oversized_len;
    uint64_t oversized_left_out;
};

/* Returns how many of the cluster's present runs the nodes of class k can stand in for at a time.
 */
double route_advice_capacity(const struct route_advice *a, size_t k);

#endif
