/*
 * uv_learn - learns job profiles from the runs on this node, and publishes them as rows of the
 * shared table.
 */
#ifndef AGENT_EXECUTOR_UV_LEARN_H
#define AGENT_EXECUTOR_UV_LEARN_H

#include "agent/base/uv_base.h"
#include "agent/executor/learn.h"
#include "agent/jobs/jobs_core.h"
#include "agent/routing/size.h"

enum { LEARN_SHOWN_MAX = 1000 };

struct route_learn *learn_model(const struct node *n);
/* Sets the number of nodes and the memory of the largest node, which caps growing memory limits. */
void learn_set_cluster(struct node *n, size_t nodes, uint64_t largest_bytes);
/* Sets the reservation and limits of a run that is about to be accepted, from what its job has
 * needed for inputs of this size. The run's image digest must be known. */
void learn_size(struct node *n, struct run *run);
/* Lowers a learned memory to what a run gets without a profile. Returns true if it was higher. */
bool learn_forget_memory(const struct node *n, struct run_limits *l);
/* What the job's measured runs needed, without a margin; UINT64_MAX if none is measured. Where the
 * need follows the input's size, both are for this run's size. */
struct learn_memory {
    uint64_t least_bytes, median_bytes;
};
struct learn_memory learn_get_memory_need(const struct node *n, const struct run *run);
/* Lets a run whose disk nobody declared ask for a real disk of at least this size. */
void learn_size_disk(const struct node *n, struct run *run, uint64_t bytes);
/* Sizes the first attempt of a job's run anew, by what is known now. Returns true if that
 * has changed its limits. */
bool learn_size_again(struct node *n, struct run *run, const struct job *job);
/* Runs are learned separately for each run->profile. Clears it if the job has too many values
 * already, unless limits or workers depend on it. */
void learn_limit_profiles(struct node *n, const struct job *job, struct run *run);
/* The first function writes {"profiles": […], "health": …}. The second writes all that is known
 * about one job; it writes nothing and returns false if no run of the job has ended on any node. */
void learn_profiles_json(struct node *n, struct str wanted, bool classes, struct json_w *w);
bool learn_profile_json(struct node *n, struct str job, struct json_w *w);
/* Writes the response of GET /v1/advice, for the nodes that are alive now. peak_runs: the mean
 * number of running attempts in the cluster's busiest hour. */
void learn_advice_json(struct node *n, double peak_runs, struct json_w *w);
/* Computes what learned placement has saved on the nodes that are alive now. */
struct route_savings;
void learn_savings(const struct node *n, struct route_savings *ret);
/* Returns true if several jobs fail on this node that succeed on others. */
bool learn_is_broken(const struct node *n);

/* -- for executor/ -- */
/* Builds the input for route_size_decide(), which chooses a run's memory and CPU. NULL limits mean
 * that no memory limit was requested. */
struct route_size_ask learn_ask(const struct node *n, const struct run_limits *limits,
                                bool one_off);
int learn_start(struct node *n, struct err *e);
void learn_release(struct node *n);
/* Publishes the rows that were held back, because the node stops. Later rows are not held back. */
void learn_publish_all(struct node *n);
/* Starts uv_learn_fold.c, which folds the rows of departed nodes. */
int learn_start_folding(struct node *n, struct route_learn *model);
/* Corrections to what is learned from a run's measurements, for runs in a worker or with a growing
 * memory limit. */
struct learn_lesson {
    bool untimed;                /* the run's duration is not typical of the job */
    uint64_t memory_need_bytes;  /* of the run or its worker; 0: not known from this run */
    uint64_t memory_limit_bytes; /* of the run or its worker */
};
/* Learns from an attempt, of any owner, that has ended here. lesson may be NULL. */
void learn_ended(struct node *n, const struct run *run, const struct job_result *result,
                 const struct telemetry_totals *totals, const struct learn_lesson *lesson);
/* Learns from an attempt that could not be started here. */
void learn_not_started(struct node *n, const struct run *run, enum run_reason reason);

#endif
