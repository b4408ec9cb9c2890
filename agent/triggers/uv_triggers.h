/*
 * uv_triggers - the triggers of all job documents on a running node: it plans schedules, matches
 * web hooks, events and sensor readings, and submits the runs. This is the interface for node/ and
 * the API.
 *
 * The plan (plan.h) says when a schedule fires. A firing is submitted like any other run, with an
 * idempotency key that names the firing. A run's end starts the jobs that come after it.
 */
#ifndef AGENT_TRIGGERS_UV_TRIGGERS_H
#define AGENT_TRIGGERS_UV_TRIGGERS_H

#include "agent/base/uv_base.h"
#include "agent/jobs/uv_store.h"
#include "agent/triggers/cloudevent.h"
#include "agent/triggers/hooks/hook.h"
#include "agent/triggers/triggers.h"
#include "common/err.h"

struct triggers;
extern const struct node_part triggers_part, triggers_last_part;

/* Creates the node's trigger state, with hooks and sensors. Returns 0, -EINVAL or -EIO
 * (mqtt.url), or -Exxx (the MQTT password file). */
int triggers_new(struct node *n, uint64_t k0, uint64_t k1, struct err *e);
/* Reads the triggers of all registered jobs out of the store; firing begins when that is done. */
void triggers_load(struct node *n);
/* Stores the sensors' firings and states, and closes the MQTT sessions. May be called again. */
void triggers_close(struct node *n);
void triggers_free(struct node *n);

/* Checks that the document's triggers are valid, that its time zones exist, and that its `after`
 * triggers form no cycle. Also rewrites its schedules into the form that every release reads.
 * Returns 0 or -EINVAL (problems has as many as fit, e the first). */
int triggers_check_document(struct node *n, struct job *job, struct job_problems *problems,
                            struct err *e);
/* Parses a document's triggers. *ret has one reference, or is NULL if the job has no triggers.
 * Returns 0 or -EINVAL. */
int triggers_parse(const struct job *job, struct trigger_set **ret, struct err *e);
/* Sets job->trigger_ids, by which the triggers of a new revision continue those of `old`, which
 * may be NULL. job->updated_us must be set. */
void triggers_assign_ids(const struct node *n, const struct job *old, struct job *job);
/* Chooses the client ids of the job's new MQTT sessions. Call it before writing the job's row: a
 * node's rows arrive in their order, so every node that has the revision then knows them. */
void triggers_prepare_sessions(struct node *n, const struct job *job);
/* triggers_update_job() installs the triggers of a job's newest revision; triggers_remove_job()
 * removes a job's triggers. */
void triggers_update_job(struct node *n, const struct job *job);
void triggers_remove_job(struct node *n, struct str name);
/* Tracks an unfinished run that a schedule started, for the schedule's `overlap` rule. Called when
 * this node becomes a run's owner: the run is new, adopted from another owner, or from before a
 * restart. */
void triggers_track_scheduled_run(struct node *n, const struct run *run);
/* The run's former owner may have died before it published the schedule's tally. */
void triggers_count_adopted_firing(struct node *n, const struct run *run);
/* Stops tracking a run for its schedule's `overlap` rule. Called when the run's end is durable. */
void triggers_on_run_end(struct node *n, const struct run *run);
/* Like triggers_on_run_end(), for a run that another node has taken over. */
void triggers_untrack_scheduled_run(struct node *n, struct ulid run);
/* Implements triggers_on_run_end() and triggers_untrack_scheduled_run(). end is the ended run's
 * record, or NULL when the run went to another node. */
void triggers_schedule_on_run_end(struct node *n, struct ulid run, const struct run *end);
/* Records that `overlap: replace` is cancelling the run, or its pipeline. */
void triggers_mark_replaced_run(struct node *n, struct ulid run);

/* Returns the compiled triggers of a job, or NULL if it has none. The set is valid until the next
 * call of a function in this header. */
const struct trigger_set *triggers_find(const struct node *n, struct str job);

/* Returns the nearest job in whose pipelines this fan-in is a join, or NULL. */
const char *triggers_find_join_root_job(struct node *n, const struct trigger_after *a);

/* ---- for the API ---- */

/* Writes the metrics of each schedule: last firing, next firing and missed count. They describe the
 * whole cluster, so every node writes the same values. */
void triggers_write_schedule_metrics(struct node *n, struct buf *out);
/* Returns how often the schedule with this id has fired, which counts against its run_times. */
uint64_t triggers_count_firings(const struct node *n, const char *job, const char *schedule);
/* Records that the schedule has fired `count` times, unless more firings are recorded already. The
 * job need not exist yet. */
int triggers_restore_firing_count(struct node *n, const char *job, const char *schedule,
                                  uint64_t count, struct err *e);
/* triggers_next_schedule_refusal() iterates over the active schedules whose last run was refused;
 * start with *pos = 0. The texts are valid until the next event of the loop. */
struct triggers_refused {
    struct str job, schedule, reason;
};
bool triggers_next_schedule_refusal(const struct node *n, size_t *pos,
                                    struct triggers_refused *ret);
/* Writes the MQTT metrics; nothing if no broker is configured. */
void triggers_write_sensor_metrics(struct node *n, struct buf *out);
/* Does a topic filter that a job's change has just brought still wait for the broker? That ends
 * with the broker's answer, a failure, or after 1.5 s. */
bool triggers_is_subscribing(const struct node *n);
/* Is the connection to the MQTT broker down for any topic filter that this node owns? */
bool triggers_is_mqtt_broker_down(const struct node *n);
/* Do other nodes listen in this node's place, because it alone cannot reach the broker? */
bool triggers_has_stepped_back_from_broker(const struct node *n);
/* Is an MQTT broker configured on this node or on any known member? */
bool triggers_sensors_have_broker(const struct node *n);
/* Can this node take the measurement that a sensor names, such as "load1"? */
bool triggers_is_node_metric_available(struct node *n, const char *name);
void triggers_find_next_firing(struct node *n, const char *job,
                               int64_t *at_us); /* see struct node_part */
/* Appends a warning if the job's i-th schedule is probably a mistake: it runs far too often, or
 * never. */
void triggers_write_schedule_warning(struct node *n, struct str job, size_t i, struct buf *out);
/* An incoming web hook request. */
struct triggers_hook_call {
    struct str job;
    struct str hook;
    struct str method;
    struct str path; /* what follows the hook's name, still percent-encoded; usually empty */
    const struct http1_header *headers;
    size_t headers_len;
    struct str query; /* still percent-encoded */
    struct str body;
    const char *from;  /* the sender's address */
    struct str client; /* the caller's IP address if `from` is a trusted proxy; otherwise empty */
};
/* Verifies a web hook request, and submits a run if it is an event whose condition holds; otherwise
 * responds with ANSWER_IGNORED or ANSWER_ECHO. A repeated delivery gets the run of the first one.
 * The data that *call points to is copied as needed. */
void triggers_receive_hook(struct node *n, const struct triggers_hook_call *call, answer_run_fn *fn,
                           void *arg);
/* How the API treats a call; all zero if the hook does not exist. The strings are valid until
 * control returns to the loop. */
struct triggers_hook_rules {
    bool is_open;         /* anybody may call the hook: "verify" is "none" */
    bool serves;          /* the hook accepts the call's method and path */
    bool is_function_url; /* the run's output describes the HTTP response */
    uint64_t wait_ms;     /* how long the sender waits for the output; 0: it gets the run's id */
    const char *methods;  /* separated by spaces */
    const char *origins;  /* the same; NULL: none */
};
struct triggers_hook_rules triggers_get_hook_http_options(const struct node *n,
                                                          const struct triggers_hook_call *call);
/* Records the refusal of a call whose body was too large to be read. */
void triggers_record_oversized_hook(struct node *n, const struct triggers_hook_call *call);
/* Does the hook exist, and is the token its secret? For handshakes that have no signature. */
bool triggers_verify_hook_token(struct node *n, struct str job, struct str hook, struct str token);
/* Returns the name of the hook's secret, or "" if the hook has none or does not exist. */
const char *triggers_get_hook_secret(const struct node *n, struct str job, struct str hook);
/* Writes the signature headers that the hook's sender would send with this body. Returns -ENOENT if
 * the hook or its secret does not exist. */
int triggers_hook_sign(struct node *n, struct str job, struct str hook, struct str body,
                       struct buf *ret_headers, struct err *e);
/* Lists the web hook deliveries of the last days, newest first: {"deliveries": […], "more": …}. job
 * and hook filter the list unless they are empty. */
void triggers_list_deliveries(struct node *n, struct str job, struct str hook, size_t limit,
                              answer_text_fn *fn, void *arg);
/* Responds with one delivery, including headers and body, or with ANSWER_UNKNOWN_DELIVERY if it is
 * not on this node. */
void triggers_get_delivery(struct node *n, struct str id, answer_text_fn *fn, void *arg);
/* Processes a stored delivery as if it had just arrived. The hook's current condition applies, and
 * the delivery is never treated as a duplicate. */
void triggers_redeliver(struct node *n, const struct caller *caller, struct str id,
                        answer_run_fn *fn, void *arg);
/* Submits a run for every trigger that one of the events matches. When all runs are durable,
 * responds with {"runs": [{"id", "job", "replayed"} or {"code", "detail"}], "matched": n}. Only
 * jobs that pass the filter `wanted` (run_filter_has_job()) are considered. `head` is the
 * request's. */
void triggers_receive_events(struct node *n, const struct caller *caller, struct str wanted,
                             const struct http1_head *head, const struct trigger_cloudevent *events,
                             size_t events_len, answer_text_fn *fn, void *arg);
/* Responds with {"triggers": [...]} for one job, or for all if job is empty: kind, name, next
 * firing, … */
void triggers_list(struct node *n, struct str job, answer_text_fn *fn, void *arg);
/* Below, `trigger` is "JOB/NAME", "JOB/KIND/NAME" (KIND: schedule, hook, sensor, event, after), or
 * "JOB" if that is unambiguous. A failed lookup gives ANSWER_UNKNOWN_TRIGGER or ANSWER_AMBIGUOUS.
 */

/* Pauses or resumes one trigger, or all triggers of a job ("JOB"). A pause applies on all nodes and
 * survives restarts. Firings missed during a pause are not made up for. Responds with {} when the
 * change is durable. */
void triggers_set_paused(struct node *n, const struct caller *caller, struct str trigger,
                         bool paused, answer_text_fn *fn, void *arg);
/* Submits a run for the trigger now, ignoring its condition and any pause. payload is the run's
 * payload. `at`, unless empty, is the planned time of a schedule's run, in the past. `head` is the
 * request's. */
void triggers_fire_manually(struct node *n, const struct caller *caller, struct str trigger,
                            struct str at, const struct http1_head *head, struct str payload,
                            answer_run_fn *fn, void *arg);
/* Responds with {"times": […]}: a schedule's past times in a range that includes both ends. */
void triggers_list_past_schedule_times(struct node *n, struct str trigger, struct str from,
                                       struct str to, answer_text_fn *fn, void *arg);
/* The input of triggers_test_trigger(), a dry run that starts nothing and checks no signature. The
 * response is {"would_fire", "paused", "detail", …}: "parts" has the values that each comparison
 * saw, and "payload_problem" says why the payload could not be parsed. body is the hook's payload,
 * the sensor's reading, the event (structured, or binary with its headers), or {"job", "state"} of
 * the preceding job. A schedule needs no input and reports its next times. */
struct triggers_input {
    struct str body;
    struct str topic; /* topic of a sensor's message; may be empty */
    struct str query; /* query string of a web hook request */
    const struct http1_header *headers;
    size_t headers_len;
};
void triggers_test_trigger(struct node *n, struct str trigger, const struct triggers_input *in,
                           answer_text_fn *fn, void *arg);

#endif
