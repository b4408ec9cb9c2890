/*
 * route_sim - a cluster on a virtual clock in which every placement and every profile goes through
 * the product's own code (agent/routing). The simulation adds the truth: what a run costs on a
 * class, processors that are shared as Linux shares them, and rows that travel as the table
 * carries them. Nodes have default settings.
 *
 * The same seed gives the same result on every machine.
 */
#ifndef TESTS_SIM_ROUTE_SIM_H
#define TESTS_SIM_ROUTE_SIM_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/routing/learn.h"

enum {
    RSIM_NODES = 8, /* unless rsim_new_fleet() says otherwise */
    RSIM_NODES_MAX = 100,
    RSIM_PARTS = 4,      /* models of disks or cards */
    RSIM_PROCESSORS = 8, /* of each node, unless rsim_set_machine() says otherwise */
    RSIM_CLASSES = 4,    /* from the newest, with all features, to the oldest */
    RSIM_JOBS = 32,
    RSIM_RUNS_MAX = 8192,
};

/* An input with measured times. The call states its size, so no payload moves. */
struct rsim_input {
    double bytes;
    double seconds[RSIM_CLASSES];
};

/* The truth of a job. */
struct rsim_job {
    double seconds;              /* of processor time for a payload of 1 MB, on the first class */
    double fixed_seconds;        /* whatever the payload and the class */
    double sleep_seconds;        /* spent waiting for something else than a processor */
    double factor[RSIM_CLASSES]; /* of `seconds` */
    double part_seconds[RSIM_PARTS]; /* spent waiting for a disk or card of that model */
    bool fits_threads;               /* it starts no more threads than the node has processors */
    double size_sd;                  /* of ln(payload bytes); 1.17 has 95 % within 100-fold */
    double noise_sd;                 /* of ln(one run's time) */
    double outlier_share;            /* of the runs: these take three times as long, on any node */
    double threads;
    double level;    /* multiplies all processor time: an edit may change it */
    unsigned absent; /* enum route_feature_bit */
    uint32_t variant;
    double output_bytes;
    const struct rsim_input *inputs; /* if set, each run draws an input, and takes its time */
    size_t inputs_len;
    double told_seconds[RSIM_CLASSES]; /* see rsim.is_told */
};

struct rsim_node {
    char name[12];
    unsigned class;
    uint32_t kind; /* what its facts show of its size, pool and cards */
    unsigned part; /* the model of its disk or cards */
    unsigned slots;
    unsigned processors;
    struct route_features features;
    bool down;
    double slow; /* multiplies all processor time there */
    struct route_learn *learn;
};

/* What became of a run. */
struct rsim_outcome {
    double cpu_seconds;
    double least_cpu_seconds; /* on the node that was best for it */
    double mean_cpu_seconds;  /* over all nodes that were up */
    double slowdown;          /* response over the time alone on the best node */
    double response_seconds;
    bool forwarded;
    unsigned node;
};

/* A scenario changes jobs and nodes as it likes, and reads the outcomes. */
struct rsim {
    struct rng rng; /* draws the workload: the same under every policy */
    struct rsim_job job[RSIM_JOBS];
    struct rsim_node node[RSIM_NODES_MAX];
    unsigned nodes;
    /* In place of the policy: a free processor on the class with the least told_seconds. If none is
     * free, the node with the least product of told_seconds and runs. */
    bool is_told;
    /* In place of the policy: the node with room where the run adds least to all response times. */
    bool is_oracle;
    size_t runs; /* submitted so far */
    struct rsim_outcome outcome[RSIM_RUNS_MAX];
    struct rsim_state *state;
};

/* Node i is of class i % classes. Every job takes a second, 1 : 1.15 : 1.5 : 2 by class. */
struct rsim *rsim_new(enum route_policy policy, uint64_t seed, unsigned classes);
struct rsim *rsim_new_fleet(enum route_policy policy, uint64_t seed, unsigned classes,
                            unsigned nodes);
void rsim_free(struct rsim *s);
/* Call it before the first run. */
void rsim_set_machine(struct rsim *s, unsigned node, unsigned processors,
                      struct route_features features);
/* What a run of the job with a payload of 1 MB takes alone on the node, without noise. */
double rsim_get_usual_seconds(const struct rsim *s, unsigned job, unsigned node);
unsigned rsim_any_node(struct rsim *s); /* that is up */
/* A run comes in now, with a payload drawn about median_bytes. */
void rsim_submit(struct rsim *s, unsigned job, unsigned entry, double median_bytes);
/* The same for a batch of `runs` runs. There is at most one batch at a time. */
void rsim_submit_batch(struct rsim *s, unsigned job, unsigned entry, unsigned runs);
void rsim_pass(struct rsim *s, double seconds);
void rsim_finish(struct rsim *s); /* until every run has ended */
/* The share of processor time that `agent status` says was saved, at the first node. */
double rsim_saving_shown(struct rsim *s);

#endif
