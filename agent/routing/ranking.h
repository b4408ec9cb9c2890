/*
 * ranking - where a job runs best, and why. Pure.
 *
 * A row is the nodes of one class on which the job takes the same time (learn_offsets.c). The
 * dashboard and `agent profile` print the rows and the finding as they are.
 */
#ifndef AGENT_ROUTING_RANKING_H
#define AGENT_ROUTING_RANKING_H

#include "agent/routing/learn.h"
#include "common/json.h"

/* A node of the cluster. */
struct route_ranked_machine {
    struct str name, class_id, brand;
    uint32_t kind;
    bool is_alive;
};

struct route_ranking_args {
    struct str job;    /* the name of a profile */
    struct str device; /* a kind of device that the job's runs hold; empty: none */
    const struct route_ranked_machine *machines;
    size_t machines_len;
};

/* Writes "ranking" into an open JSON object, and "gain" and "finding" if there are such. Writes
 * nothing if the job has no profile. Like a prediction, it tells l the kinds of the machines. */
void route_ranking_write(struct route_learn *l, const struct route_ranking_args *args,
                         struct json_w *w);

#endif
