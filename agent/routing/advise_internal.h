/* advise_internal - the sums that advise.c gathers and advise_json.c draws conclusions from. */
#ifndef AGENT_ROUTING_ADVISE_INTERNAL_H
#define AGENT_ROUTING_ADVISE_INTERNAL_H

#include "agent/routing/advise.h"
#include "agent/routing/cost.h"

struct route_advice_class {
    char id[ROUTE_CLASS_CAP];
    const struct route_advice_node *first; /* the class's first node in the order of names */
    uint64_t nodes, priced_nodes;
    double processors, priced_processors;
    double price; /* the hourly prices of all priced nodes, summed */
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
    struct route_cost cost; /* its classes are in the order of `class` */
    double peak_runs;
    /* The seconds for which the jobs' runs held a slot, and the same times the processors and the
     * bytes of memory that they held. */
    double busy_s, busy_cpu_s, busy_byte_s;
    /* jobs that ask for far more than they use, the largest ratio of asked to used first */
    struct route_oversized oversized[ROUTE_ADVICE_OVERSIZED];
    size_t oversized_len;
    uint64_t oversized_left_out;
};

/* Returns how many of the cluster's present runs the nodes of class k can stand in for at a time.
 */
double route_advice_capacity(const struct route_advice *a, size_t k);

#endif
