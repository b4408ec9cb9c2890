/* uv_pipelines_internal - what the files of pipelines share with each other and with `after`. */
#ifndef AGENT_TRIGGERS_PIPELINES_UV_PIPELINES_INTERNAL_H
#define AGENT_TRIGGERS_PIPELINES_UV_PIPELINES_INTERNAL_H

#include "agent/triggers/pipelines/pipeline.h"
#include "agent/triggers/uv_pipelines.h"
#include "agent/triggers/uv_triggers_internal.h"

/* -- uv_view.c -- */

typedef void pipelines_view_fn(void *arg, const struct pipeline_view *v);
/* Reads and judges a pipeline's records. The members are asked too, unless this node has owned all
 * of the runs from their start. The view has its own scope, a child of `scope`. */
void pipelines_read_steps_and_state(struct node *n, struct scope *scope, struct ulid root,
                                    pipelines_view_fn *fn, void *arg);

/* -- uv_describe.c -- */

/* Appends the API's Pipeline object, with the steps whose jobs begin with `prefix`. */
void pipelines_describe(struct node *n, const struct pipeline_view *v, enum run_state state,
                        const char *prefix, struct buf *out);

/* -- uv_missed_start.c -- */

/* For a pipeline without work: returns a step after which a due job, or a job that such a job
 * needs, has still to be started; or NULL. */
const struct run *pipelines_find_missed_start(struct node *n, const struct pipeline_view *v,
                                              uint32_t *ret_follower);
/* Returns the deleted job that alone keeps a join from starting, or NULL. */
const char *pipelines_find_lacking_job(const struct node *n, const struct pipeline_view *v,
                                       const struct trigger_after *a);

/* -- uv_command.c -- */

enum pipelines_verb {
    PIPELINES_WAKE, /* to a root's owner: a step has changed */
    PIPELINES_CANCEL,
    PIPELINES_RETRY,
    PIPELINES_CANCEL_STEP, /* to a step's owner */
    PIPELINES_RETRY_STEP,
    PIPELINES_REOPEN_STEP,      /* process the entries again that were held back or early */
    PIPELINES_CANCEL_SUBMITTED, /* to all nodes: cancel what the run or its batch has submitted */
    PIPELINES_VERBS
};
struct pipelines_command {
    enum pipelines_verb verb;
    struct ulid run;
    uint32_t batch_len;
    uint32_t follower; /* PIPELINES_REOPEN_STEP: add or reopen the entry for it; or 0 */
    bool current;
    struct caller caller;
};
struct pipelines_result {
    uint64_t changed;          /* runs or pipelines */
    struct answer_error error; /* the first error */
};
typedef void pipelines_result_fn(void *arg, const struct pipelines_result *result);
/* Commands whose results are awaited together. Add them before returning to the loop; fn is called
 * from the loop, also if there are none. */
struct pipelines_commands;
struct pipelines_commands *pipelines_create_command_queue(struct node *n, struct scope *scope,
                                                          pipelines_result_fn *fn, void *arg);
/* `to` is a member or this node. */
void pipelines_add_command(struct pipelines_commands *all, uint32_t to,
                           const struct pipelines_command *command);
/* Passes over the steps and the runs whose jobs do not begin with `prefix`. */
void pipelines_queue_child_run_cancels(struct pipelines_commands *all,
                                       const struct pipeline_view *v, const char *prefix);
bool pipelines_parse_command(struct str text, struct pipelines_command *ret);
pipelines_result_fn pipelines_send_result; /* arg is the command's query */

/* -- uv_tracker.c -- */

/* Returns the entry that makes a run that has just ended the root of a running pipeline. */
struct run_outbox_entry pipelines_make_root_outbox_entry(const struct node *n,
                                                         const struct run *root);
/* Call once the documents are loaded: they say which pipelines hold their schedule's turn. */
void pipelines_load_open_roots(struct node *n);
/* Does this node track a pipeline with this root? */
bool pipelines_is_tracked(const struct node *n, struct ulid root);
/* Does this node own the root of this running pipeline? Then pipelines_is_cancelled() knows. */
bool pipelines_is_running_locally(const struct node *n, struct ulid root);
bool pipelines_is_cancelled(const struct node *n, struct ulid root);
bool pipelines_is_job_cancelled(const struct node *n, struct ulid root, const char *job);
/* For a pipeline with an unfinished step here: has the tracker yet to read or reopen its entry? */
bool pipelines_is_being_reopened(const struct node *n, struct ulid root);
/* False if this node knows that no step of the pipeline was retried or repeated. */
bool pipelines_may_have_replaced_steps(const struct node *n, struct ulid root);
/* Report a record of this node's own, which has been stored; or loaded or adopted. */
void pipelines_track_run(struct node *n, const struct run *run);
void pipelines_track_recovered_run(struct node *n, const struct run *run);
void pipelines_wake_tracker(struct node *n, struct ulid root);
/* Keeps the pipeline from ending at this node until the scope ends. */
void pipelines_defer_completion(struct node *n, struct scope *scope, struct ulid root);
/* Have the tracker store a cancel of the jobs with a prefix, or reopen the pipeline. */
void pipelines_request_cancel(struct node *n, struct ulid root, const char *prefix);
void pipelines_request_retry(struct node *n, struct ulid root);
/* Calls fn whenever this node has written the pipeline's entry, until the scope ends. */
void pipelines_watch_stored_state(struct node *n, struct scope *scope, struct ulid root,
                                  scope_fn *fn, void *arg);

#endif
