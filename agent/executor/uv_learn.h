/*
 * uv_learn - what runs teach this node, and what it says of it: profiles of jobs, kept as rows of
 * the shared table.
 */
#ifndef AGENT_EXECUTOR_UV_LEARN_H
#define AGENT_EXECUTOR_UV_LEARN_H

#include "agent/base/uv_base.h"
#include "agent/executor/learn.h"
#include "agent/jobs/jobs_core.h"
#include "agent/routing/size.h"

enum { LEARN_SHOWN_MAX = 1000 };

struct route_learn *learn_model(const struct node *n);
/* How many nodes there are, and the memory of the largest: a limit that grows grows no further. */
void learn_set_cluster(struct node *n, size_t nodes, uint64_t largest_bytes);
/* What a run that is about to be accepted holds and may use, by what its job needed at this size.
 * Its image's digest is known. */
void learn_size(struct node *n, struct run *run);
/* Which part of its job's profile a new run belongs to; header: its value in the request
 * (job_profile_text). */
void learn_profile(struct node *n, const struct job *job, struct str payload, struct str header,
                   struct run *run);
/* {"profiles": […], "health": …}, and all that is known of one job (false, and nothing written: no
 * run of it ended yet, anywhere). */
void learn_profiles_json(struct node *n, struct str wanted, bool classes, struct json_w *w);
bool learn_profile_json(struct node *n, struct str job, struct json_w *w);
/* The answer of GET /v1/advice, for the nodes that live now. -ENOMEM. */
int learn_advice_json(struct node *n, struct json_w *w);
/* What placement has saved on the nodes that live now. */
struct route_savings;
void learn_savings(const struct node *n, struct route_savings *ret);
/* Do several jobs fail on this node that succeed on others? */
bool learn_is_broken(const struct node *n);

/* -- for executor/ -- */
/* What the sizing rules are asked. limits NULL: nobody asks for anything. */
struct route_size_ask learn_ask(const struct node *n, const struct run_limits *limits,
                                bool one_off);
int learn_start(struct node *n, struct err *e);
void learn_release(struct node *n);
/* What a run teaches otherwise than its totals say: in a worker, or with memory that may grow. */
struct learn_lesson {
    bool untimed;                /* its time is not the job's */
    uint64_t memory_need_bytes;  /* of the worker; 0: this run does not tell */
    uint64_t memory_limit_bytes; /* of the worker */
};
/* An attempt ended here, whoever owns it. lesson may be NULL. */
void learn_ended(struct node *n, const struct run *run, const struct job_result *result,
                 const struct telemetry_totals *totals, const struct learn_lesson *lesson);
/* An attempt could not be started here. */
void learn_not_started(struct node *n, const struct run *run, enum run_reason reason);

#endif
