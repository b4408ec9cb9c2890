/*
 * pipeline - what the records of a pipeline's runs say about the whole. Pure.
 *
 * The root's outbox entry with RUN_ROLE_PIPELINE is waiting while the pipeline runs. Its members:
 *
 *   end, at_us     the state in which the pipeline ended, and when
 *   user_retries   pipeline_view.retries at that end
 *   cancel_scope, continuations, steps: see struct run_outbox_entry
 */
#ifndef AGENT_TRIGGERS_PIPELINES_PIPELINE_H
#define AGENT_TRIGGERS_PIPELINES_PIPELINE_H

#include "agent/jobs/run.h"
#include "agent/triggers/triggers.h"

enum { PIPELINE_STEPS_MAX = 1000 };

/* What became of a follower: the `outcome` of its finished outbox entry. Records store the numbers.
 * An entry that stands for several followers has the highest of their values. */
enum pipeline_outcome {
    PIPELINE_NO_STEP, /* the job or its trigger is gone, or its run is not in the pipeline */
    PIPELINE_STARTED,
    PIPELINE_EARLY,     /* the join lacked a fitting end of another job */
    PIPELINE_FALSE,     /* the trigger's `when` was false */
    PIPELINE_PAUSED,    /* the trigger was paused */
    PIPELINE_CANCELLED, /* the pipeline was being cancelled */
    PIPELINE_LACKS_JOB, /* the join waits for a job that cannot run, because a job is deleted */
};

struct pipeline_step {
    struct run run;
    struct run_step place;
    struct ulid parent;
    uint32_t follower;  /* run_outbox_follower() of the trigger that started the step */
    bool is_from_owner; /* otherwise the record is a replica, and may be stale */
    bool is_repeated;   /* a newer step repeats this step */
    bool has_replaced_input;
    bool is_outdated; /* it has a replaced input, or an input was retried since */
    bool is_replaced; /* repeated or outdated: the step's end no longer counts */
};

/* The winning records of a pipeline's runs. A batch is one step. */
struct pipeline_view {
    struct ulid id;
    struct pipeline_step *steps; /* pipeline_compute_state() sorts: root, then causes first */
    size_t len, cap;
    bool is_over_limit;
    bool is_exhaustive; /* no other node can have further records */
    /* A node executes an attempt of a step. After a split, that step's record can have an end. */
    bool has_attempt;
    /* set by pipeline_compute_state() */
    const struct run *root;               /* NULL: not found */
    const struct run_outbox_entry *entry; /* the root's RUN_ROLE_PIPELINE; or NULL */
    const struct run *failed;             /* the first step that did not succeed; or NULL */
    enum pipeline_outcome held; /* why a due step has no run; PIPELINE_NO_STEP: there is none */
    bool has_work;              /* a step is unfinished, or a follower's entry waits */
    bool is_current;            /* all records with such work are from their owners */
    bool lacks_step;            /* a step was started whose record is not in the view */
    bool is_cancelled;
    bool keeps_cancel;      /* it was reopened after a cancel, but no step was repeated or added */
    uint32_t retries;       /* how often users have repeated a step */
    enum run_state outcome; /* the state in which the pipeline would end now */
    enum run_state state;   /* as users see it: running, succeeded, failed or cancelled */
};

/* Adds a record that the node with id `from` has, unless the view has a better record. */
void pipeline_add_run_record(struct pipeline_view *v, const struct run *run, uint32_t from);
void pipeline_compute_state(struct pipeline_view *v);
void pipeline_free_steps(struct pipeline_view *v);

/* These return NULL if there is no such step. A replaced step is never the newest. */
const struct pipeline_step *pipeline_find_step_by_run_id(const struct pipeline_view *v,
                                                         struct ulid id);
const struct pipeline_step *pipeline_find_newest_step(const struct pipeline_view *v,
                                                      const char *job);
const struct pipeline_step *pipeline_find_follower_step(const struct pipeline_view *v,
                                                        uint32_t follower);
/* Returns the highest outcome that the steps which are not replaced have for that follower. */
enum pipeline_outcome pipeline_find_follower_outcome(const struct pipeline_view *v,
                                                     uint32_t follower);

/* May this entry start a step of its run's pipeline? */
bool pipeline_is_step_outbox_entry(const struct run_outbox_entry *e);
/* Returns the run's first entry for that follower, or NULL. */
const struct run_outbox_entry *pipeline_find_outbox_entry(const struct run *run, uint32_t follower);
/* Returns why a due follower of this step's success has no run, or PIPELINE_NO_STEP. A retry of the
 * pipeline starts such a follower. */
enum pipeline_outcome pipeline_find_held_outcome(const struct pipeline_view *v,
                                                 const struct pipeline_step *s);
bool pipeline_is_held_outcome(unsigned outcome);
/* Writes the prefix of the jobs to which the pipeline's cancel applies. Returns dst. */
const char *pipeline_read_cancel_prefix(const struct run *root, char dst[RUN_JOB_CAP]);
/* Is the step still waiting for its first start, although an input is replaced? */
bool pipeline_is_step_needless(const struct pipeline_step *s);
/* Returns the root and origin for a follower of `prior`; all zero if `prior` is in no pipeline. */
struct run_step pipeline_make_step(const struct run *prior);
/* Has the run ended in a way that the trigger waits for? */
bool pipeline_run_end_matches_trigger(const struct trigger_after *a, const struct run *run);

enum pipeline_join {
    PIPELINE_JOIN_READY,   /* each job's newest step has a fitting end */
    PIPELINE_JOIN_EARLY,   /* a later end or a retry may complete the join */
    PIPELINE_JOIN_UNKNOWN, /* a node that may know more has not responded */
    PIPELINE_JOIN_LOST,    /* a record that the join needs is gone */
};
enum pipeline_join pipeline_compute_join_state(const struct pipeline_view *v,
                                               const struct trigger_after *a);
/* Returns the newest steps of a join that is ready. */
struct run_inputs pipeline_list_join_inputs(const struct pipeline_view *v,
                                            const struct trigger_after *a);
/* Returns how often users have repeated the steps that a join waits for. */
uint32_t pipeline_count_dependency_retries(const struct pipeline_view *v,
                                           const struct trigger_after *a);
/* Has a step been submitted with this runs_submit_args.request_hash? */
bool pipeline_has_step_with_request_hash(const struct pipeline_view *v, const uint8_t hash[32]);
/* Returns why records are missing from the view. */
const char *pipeline_explain_missing_records(const struct pipeline_view *v);

#endif
