/* uv_graph - the graph that the `after` triggers of the current documents form. */
#ifndef AGENT_TRIGGERS_AFTER_UV_GRAPH_H
#define AGENT_TRIGGERS_AFTER_UV_GRAPH_H

#include "agent/triggers/pipelines/pipeline.h"
#include "agent/triggers/uv_triggers_internal.h"

/* Adds a problem if these triggers of the job would form a cycle that runs for ever. */
void triggers_check_cycles(struct node *n, const char *job, const struct trigger_set *set,
                           struct job_problems *problems);
/* Would starting job after prior form such a cycle? Two documents can be applied at one time. */
bool triggers_is_in_cycle(struct node *n, const char *prior, const char *job);

/* Calls fn (may be NULL) for each job that single triggers and joins lead to from `origin`, the
 * nearest first. fn must not begin another walk. */
typedef void triggers_walk_fn(void *arg, struct trigger_entry *job, const char *origin);
void triggers_walk_followers(struct node *n, const char *origin, triggers_walk_fn *fn, void *arg);
/* Has the last walk reached this trigger? A fan-in is reached, and is then a join, if all its jobs
 * are reached or depend on a missing job. */
bool triggers_was_visited_in_traversal(const struct node *n, const char *origin,
                                       const struct trigger_after *a);
bool triggers_is_pipeline_join(struct node *n, const char *origin, const struct trigger_after *a);
/* Returns a job that does not exist and without which `job` cannot start, perhaps `job` itself; or
 * NULL. Jobs with a step in v, which may be NULL, count as present. */
const char *triggers_find_missing_job(const struct node *n, const char *job,
                                      const struct pipeline_view *v);
/* Returns the job whose schedules plan the runs of `job`: that job itself, or the head of the chain
 * of single triggers that alone starts it. NULL: there is none. */
const struct trigger_entry *triggers_find_planning_job(const struct node *n, const char *job);

/* Returns the triggers that wait for the job, as struct trigger_ref. */
const struct list *triggers_get_followers(const struct node *n, const char *job);
/* Returns the `place` that outbox entries have for this trigger. */
uint32_t triggers_hash_follower(const struct trigger_ref *r);
/* Returns the trigger after `prior` that has this hash, or NULL. */
const struct trigger_after *triggers_find_follower(const struct node *n, const char *prior,
                                                   uint32_t follower);
bool triggers_has_pipeline_follower(const struct node *n, const char *job);

#endif
