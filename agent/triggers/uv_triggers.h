/*
 * uv_triggers - what sets runs off on this node besides a direct call: the triggers of all job
 * documents, planned, matched and fired. For the other uv_node files.
 *
 * The plan (agent/triggers/plan.h) says when a schedule fires; a firing is submitted like any other
 * run, with the firing's name as its idempotency key. What has ended sets off what comes after.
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

/* With hooks and sensors. -ENOMEM, -EINVAL or -EIO (mqtt.url), -Exxx (its password). */
int triggers_new(struct node *n, uint64_t k0, uint64_t k1, struct err *e);
/* Reads the triggers of all registered jobs out of the store; firing begins when that is done. */
void triggers_load(struct node *n);
void triggers_close(struct node *n); /* ends the sessions with the broker */
void triggers_free(struct node *n);

/* Are the document's triggers sound, its zones known, its chain of jobs without a
 * circle? Schedules are then in the form that every release reads. 0, -EINVAL with a problem for
 * each (as far as they fit) and the first in e, -EBUSY (a member is too old for them), -ENOMEM. */
int triggers_check(struct node *n, struct job *job, struct job_problems *problems, struct err *e);
/* The triggers of a document, with one reference; NULL: it has none. -EINVAL, -ENOMEM. */
int triggers_parse(const struct job *job, struct trigger_set **ret, struct err *e);
/* A job's newest revision is in force; it is gone. */
void triggers_job(struct node *n, const struct job *job);
void triggers_drop(struct node *n, struct str name);
/* This node owns this run from now on: it is of an earlier life, of another owner, or new. */
void triggers_recovered(struct node *n, const struct run *run);
/* A run has ended, durably. */
void triggers_ended(struct node *n, const struct run *run);
/* A run is another node's from now on: no schedule waits for its end here. */
void triggers_let_go(struct node *n, struct ulid run);
/* What both of these mean for the run's schedule. end: NULL when it is another node's. */
void triggers_schedule_over(struct node *n, struct ulid run, const struct run *end);

/* The compiled triggers of a job, until the next call of this header; NULL: it has none. */
const struct trigger_set *triggers_find(const struct node *n, struct str job);

/* ---- for the API ---- */

/* The last and the next firing of each schedule, and how many it has missed. These are figures of
 * the whole cluster: every node writes the same. */
void triggers_schedules_metrics(struct node *n, struct buf *out);
/* Walks the active schedules whose last run was refused: *pos starts at 0. The texts are valid
 * until the next event. */
struct triggers_refused {
    struct str job, schedule, reason;
};
bool triggers_refused_next(const struct node *n, size_t *pos, struct triggers_refused *ret);
/* Nothing without a broker. */
void triggers_sensors_metrics(struct node *n, struct buf *out);
/* Is there a topic filter of this node that it hears nothing of? */
bool triggers_sensors_deaf(const struct node *n);
/* Has this node or one that it knows a broker? */
bool triggers_sensors_heard(const struct node *n);
bool triggers_sensors_reads(struct node *n, const char *name); /* has this node such a reading? */
void triggers_next_firing(struct node *n, const char *job,
                          int64_t *at_us); /* of struct node_part */
/* Writes what of the job's i-th schedule is hardly meant so: it runs far too often, or never. */
void triggers_schedule_trap(struct node *n, struct str job, size_t i, struct buf *out);
/* A web hook as it came. */
struct triggers_hook_call {
    struct str job;
    struct str hook;
    struct str method;
    struct str path; /* what follows the hook's name, still percent-encoded; empty as a rule */
    const struct http1_header *headers;
    size_t headers_len;
    struct str query; /* still percent-encoded */
    struct str body;
    const char *from; /* the sender's address */
};
/* Verifies it, and triggers the run when it is an event whose condition holds (else ANSWER_IGNORED
 * or ANSWER_ECHO). A delivery that came before gives the run of then. What *call points at is
 * copied as needed. */
void triggers_hook(struct node *n, const struct triggers_hook_call *call, answer_run_fn *fn,
                   void *arg);
/* Does this hook take calls from anybody ("verify": "none")? False for one that does not exist. */
bool triggers_hook_unsigned(const struct node *n, struct str job, struct str hook);
/* Is there such a hook, and does it take the call's method and path? */
bool triggers_hook_serves(const struct node *n, const struct triggers_hook_call *call);
struct triggers_reply {
    uint64_t wait_ms;     /* how long the sender waits for the output; 0: it gets the run's id */
    bool is_function_url; /* the output is a result for trigger_url_response() */
};
struct triggers_reply triggers_hook_reply(const struct node *n, struct str job, struct str hook);
/* One whose body was not read. */
void triggers_hook_too_large(struct node *n, const struct triggers_hook_call *call);
/* Is there such a hook, and is the token its secret? For handshakes that have no signature. */
bool triggers_hook_token(struct node *n, struct str job, struct str hook, struct str token);
/* The name of the secret that it is verified with; "": it has none, or does not exist. */
const char *triggers_hook_secret(const struct node *n, struct str job, struct str hook);
/* The headers that the sender of this hook would send with the body. -ENOENT: no such hook, or
 * secret. */
int triggers_hook_sign(struct node *n, struct str job, struct str hook, struct str body,
                       struct buf *ret_headers, struct err *e);
/* What came to web hooks in the last days, the newest first: {"deliveries": […], "more": …}. Of one
 * job, or one hook of it (empty: any). */
void triggers_deliveries(struct node *n, struct str job, struct str hook, size_t limit,
                         answer_text_fn *fn, void *arg);
/* One of them, with its headers and body. ANSWER_UNKNOWN_DELIVERY: it is not on this node. */
void triggers_delivery(struct node *n, struct str id, answer_text_fn *fn, void *arg);
/* As if it came once more now: through the hook's condition of today, and never the run of then. */
void triggers_redeliver(struct node *n, const struct caller *caller, struct str id,
                        answer_run_fn *fn, void *arg);
/* Triggers every job with a trigger that an event matches: {"runs": [{"id", "job", "replayed"} or
 * {"code", "detail"}], "matched": n}, when all of them are durable. Only the wanted jobs hear of
 * them (run_filter_has_job()). */
void triggers_event(struct node *n, const struct caller *caller, struct str wanted,
                    const struct trigger_cloudevent *events, size_t events_len, answer_text_fn *fn,
                    void *arg);
/* {"triggers": [...]}: of one job, or (job empty) of all: kind, name, next firing, … */
void triggers_list(struct node *n, struct str job, answer_text_fn *fn, void *arg);
/* A trigger is "JOB/NAME", or "JOB/KIND/NAME" (kind: schedule, hook, sensor, event, after), or
 * "JOB" where that is enough: ANSWER_UNKNOWN_TRIGGER, ANSWER_AMBIGUOUS. */

/* All of a job's ("JOB"), or one: nothing of them sets a run off until they are resumed, on any
 * node and over restarts. Firings missed meanwhile are not made up for. Answers {} when it is
 * durable. */
void triggers_pause(struct node *n, const struct caller *caller, struct str trigger, bool paused,
                    answer_text_fn *fn, void *arg);
/* Sets a run off now, whatever its condition says, paused or not; payload: the run's. */
void triggers_fire(struct node *n, const struct caller *caller, struct str trigger,
                   struct str payload, answer_run_fn *fn, void *arg);
/* Would this input set it off? {"would_fire", "paused", "detail", …}; nothing is started and no
 * signature looked at. "parts" is what each part of the condition met, and "payload_problem" why
 * the payload could not be looked into. body: the hook's payload, the sensor's reading, the event
 * (structured, or binary with its headers), or
 * {"job", "state"} of the job before; a schedule takes none and says its next times. */
struct triggers_input {
    struct str body;
    struct str topic; /* of a sensor's message; may be empty */
    struct str query; /* of a hook's call */
    const struct http1_header *headers;
    size_t headers_len;
};
void triggers_test(struct node *n, struct str trigger, const struct triggers_input *in,
                   answer_text_fn *fn, void *arg);

#endif
