/*
 * sharing_world - nodes whose runs share processors, on a virtual clock.
 *
 * Each node is the product's own core of runs, capacity and learner, with default settings. The
 * world adds what programs really do (sharing_world_cpu.c), and the messages between the nodes.
 * A miscount, or a job that exceeds its share of a node, ends the program.
 */
#ifndef TESTS_LIB_SHARING_WORLD_H
#define TESTS_LIB_SHARING_WORLD_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum { SHARING_NODES_MAX = 4, SHARING_FIGURES_MAX = 64 };

enum sharing_threads {
    SHARING_ONE_THREAD,
    SHARING_OPENMP, /* uses the threads that it is told; otherwise all processors, and spins */
    SHARING_WIDE,   /* has a thread for each processor, whatever it is told */
};

/* A job's program waits and then computes. The times of its runs scatter by a tenth. */
struct sharing_job {
    const char *name;
    double wait_s;
    double work_s; /* with one thread */
    enum sharing_threads threads;
    double timeout_s;                /* 0: a day */
    const struct sharing_job *child; /* the program only submits a run of that job, and waits */
};

struct sharing_cluster {
    uint64_t seed;
    unsigned nodes, processors;
    bool is_logged;   /* prints each start */
    bool has_gateway; /* one more node, the first, accepts runs but cannot execute them */
    bool joins_later; /* only the first node is there before sharing_world_join_node() */
    /* Not 0: GNU parallel takes the product's place, with so many runs on each node. */
    unsigned rival_jobs, rival_threads;
};

struct sharing_submit {
    const struct sharing_job *job; /* must outlive the world */
    unsigned node, runs;
    bool is_batch;
    double gap_s; /* between single runs */
};

/* What became of the runs of one submit. A run that has not ended counts as ending now. */
struct sharing_result {
    unsigned unfinished, timed_out;
    double last_s, mean_s, p99_s; /* from a run's submit to its result */
    double first_start_s, first_end_s;
    double longest_wait_s; /* from a run's submit to its start */
};

struct sharing_world;
struct sharing_group;

struct sharing_world *sharing_world_new(const struct sharing_cluster *cluster);
void sharing_world_free(struct sharing_world *w);
void sharing_world_join_node(struct sharing_world *w, unsigned node);
/* The group belongs to the world. */
struct sharing_group *sharing_world_submit_runs(struct sharing_world *w, struct sharing_submit s);
void sharing_world_pass_time(struct sharing_world *w, double seconds);
/* Plays until the group's runs have ended, but for two days at most. */
struct sharing_result sharing_world_await_runs(struct sharing_world *w,
                                               const struct sharing_group *g);
struct sharing_result sharing_world_sum_runs(const struct sharing_world *w,
                                             const struct sharing_group *g);
/* Returns how many times as fast a program of many threads is with so many. */
double sharing_compute_speedup(double threads);

/* ---- scenarios (sharing_world_scenarios.c) ---- */

struct sharing_figure {
    char name[64];
    double value; /* NaN: the scenario needs more nodes */
    double bound;
    bool is_excused; /* the rule is known to miss the bound: tests/sim/README.md says why */
};

struct sharing_play {
    uint64_t seed;
    unsigned nodes, processors;
    double run_s;     /* the time of a long run */
    const char *only; /* the name of one scenario; NULL: all */
    bool is_logged;
    size_t len;
    struct sharing_figure figures[SHARING_FIGURES_MAX];
};

/* Fills in p->figures, whose names and order are the same for every cluster. */
void sharing_play_scenarios(struct sharing_play *p);
bool sharing_is_figure_missed(const struct sharing_figure *f);

#endif
