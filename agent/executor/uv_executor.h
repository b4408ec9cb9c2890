/*
 * uv_executor - runs attempts on this machine, for whichever node owns their runs.
 *
 * The owner of a run gives each attempt to an executor, which reports when the attempt starts and
 * how it ends. A local owner is this node's queue (struct executor_owner). An owner on another node
 * exchanges the same information in messages (agent/cluster/peer_msg.h).
 */
#ifndef AGENT_EXECUTOR_UV_EXECUTOR_H
#define AGENT_EXECUTOR_UV_EXECUTOR_H

#include "agent/base/doc.h"
#include "agent/base/uv_base.h"
#include "agent/cluster/peer_msg.h"
#include "agent/executor/capacity.h"
#include "agent/jobs/jobs_core.h"
#include "agent/sandbox/uv_sandbox.h"
#include "common/token.h"

extern const struct node_part executor_part;

/* Callbacks into this node's queue. Events come from the loop, never from inside a call to the
 * executor. */
struct executor_owner {
    /* The launcher has reported the machine's resources: the queue can be loaded. */
    void (*hello)(struct node *n);
    /* All attempts that were running or had ended before the restart have been reported. */
    void (*adopted)(struct node *n);
    void (*started)(struct node *n, struct ulid run, uint32_t attempt, enum run_start how,
                    int64_t at_us);
    void (*ended)(struct node *n, struct ulid run, uint32_t attempt,
                  const struct job_result *result);
    /* The attempt did not start. The run is queued again with the same attempt number. */
    void (*returned)(struct node *n, struct ulid run, uint32_t attempt);
    /* Capacity has become free. */
    void (*capacity)(struct node *n);
    /* Run directories were removed, and so few removals are pending that the owner may request
     * more. */
    void (*removed)(struct node *n);
    /* Copies the record of a run that the queue owns. Returns false if there is none. */
    bool (*knows)(struct node *n, struct ulid run, struct run *ret);
    /* Returns true if the queue owns the run or is taking it over, and so owns its payload. */
    bool (*has)(struct node *n, struct ulid run);
    /* Returns true if an attempt that this node accepted at taken_ms (0: before a restart) may
     * still start: the permit that it got under its job's cluster-wide limits has not lapsed. */
    bool (*permits)(struct node *n, const struct run *run, uint64_t taken_ms);
    /* Does the run's job have a concurrency, a quota or an `overlap` now? */
    bool (*is_exclusive)(const struct node *n, const struct run *run);
    /* Calls fn, possibly at once, when an attempt of this node's own run may be launched: when its
     * start will count against its job's rates even if this node dies. A run that starts only once
     * must not be launched unless `is_confirmed` is true. */
    void (*announce_start)(struct node *n, struct scope *scope, const struct run *run,
                           void (*fn)(void *arg, bool is_confirmed), void *arg);
    /* An attempt of another node's run was accepted here, and has begun here. */
    void (*remote_attempt_taken)(struct node *n, const struct run *run);
    void (*remote_attempt_began)(struct node *n, const struct run *run);
    /* Such an attempt has ended, and its files are still here. */
    void (*remote_attempt_ended)(struct node *n, const struct run *run, const char *owner);
    /* Links an offered run's payload into spool/, if such an attempt has lately written it. */
    void (*link_payload)(struct node *n, const struct peer_offer *offer, const char *owner);
    /* Returns the total quota that applies to a job; UINT64_MAX in each member without a limit. */
    struct job_amount (*quota)(const struct node *n, const char *job);
};
void executor_set_owner(struct node *n, const struct executor_owner *owner);

/* ---- for the queue of this node ---- */

/* Returns this machine's capacity and reservations. */
struct capacity *executor_capacity(const struct node *n);
/* Returns the most memory that a run of this job may grow to on any node: the lesser of
 * sandbox.memory_max and its quota. */
uint64_t executor_memory_max(const struct node *n, const char *job);
/* Returns how much of the node's memory for runs the machine's other programs use now. */
uint64_t executor_memory_foreign(const struct node *n);
struct executor_attempt {
    const struct run *run;
    bool running;
    uint64_t grown_bytes; /* memory used beyond what the owner counts against the quota */
};
/* Iterates over the local attempts that have not ended, of any owner. Set *pos to NULL at first. */
bool executor_each_attempt(const struct node *n, const void **pos, struct executor_attempt *ret);
/* Returns true while an attempt from before a restart is still being stopped because another node
 * has taken its run over. */
bool executor_has_strays(const struct node *n);
/* Among the attempts of jobs with this prefix, kills the one that has grown furthest above its
 * memory limit. Does nothing while the previous victim is still ending. */
void executor_kill_grown(struct node *n, const char *prefix);
/* After a run has been queued or running for this long, its learned memory reservation may be
 * lowered, so that queued runs can start. */
enum { EXECUTOR_PATIENCE_US = 60 * 1000 * 1000 };
/* Returns true if attempts are running here, but together use at most 2 % of one processor, and
 * leave at least unused_bytes of the node's memory unused. */
bool executor_is_idle(const struct node *n, uint64_t unused_bytes);
/* Starts an attempt that already has its reservation. The payload is copied; it is empty if the
 * payload is a file in spool/. */
void executor_begin(struct node *n, const struct run *run, struct doc *doc, struct str payload);
/* Stops the attempt: stop signal, grace period, kill. The owner then gets ended() or returned(). */
void executor_stop(struct node *n, struct ulid run, uint32_t attempt);
/* Gives up the local attempt of a run that another node owns now. An attempt that has not started
 * is dropped, and the result of one that has started is not reported. */
void executor_let_go(struct node *n, struct ulid run);
/* Turns the attempt that runs here for the run's previous owner into an attempt of the local queue.
 * Called when this node has taken the run over. Returns false if there is no such attempt that can
 * continue. */
bool executor_take_over(struct node *n, const struct run *run);

/* ---- requests from other nodes that own runs: offer, cancel and check attempts ---- */

void executor_offered(struct node *n, struct query *q, struct str from, struct str body);
void executor_cancelled(struct node *n, struct query *q, struct str from, struct str body);
void executor_checked(struct node *n, struct query *q, struct str from, struct str body);
/* Responds to a peer's request with `says` and this node's current load. */
void executor_say(struct query *q, enum peer_says says);

/* ---- inspection ---- */

/* Copies the local record of an attempt whose run another node owns. Returns false if there is
 * none. */
bool executor_remote_attempt(struct node *n, struct ulid run, struct run *ret);
/* Is that attempt here for another owner, and not told to stop? The attempt may have ended. */
bool executor_has_remote_attempt(struct node *n, struct ulid run, uint32_t attempt);
/* If the run's attempt is on this node, copies the attempt's current progress, devices and worker
 * into *run. */
void executor_say_progress(const struct node *n, struct run *run);
size_t executor_running(const struct node *n);
/* Do the settings, or the machine's IP forwarding, keep runs from getting the network "nat"? */
bool executor_lacks_nat(const struct node *n);
/* Reads the machine's IP forwarding now, as happens once a second, and publishes a change. */
void executor_refresh_nat(struct node *n);
/* Returns the total running time of all attempts here since this process started. */
uint64_t executor_busy_us(const struct node *n);
const struct sandbox_hello *executor_hello(const struct node *n);
/* Sets the gauges of disk, caches and devices. */
void executor_data_metrics(struct node *n);
/* Appends the container_* metrics of the running attempts. */
void executor_metrics(struct node *n, struct buf *out);
/* Passes a run's resource samples to fn as a JSON document. attempt 0 means the last attempt. */
void executor_samples(struct node *n, struct ulid run, uint32_t attempt, answer_text_fn *fn,
                      void *arg);
/* Stores the samples document of an ended attempt: in the store if it is small, else in a file that
 * is not synced. */
void executor_samples_put(struct node *n, struct ulid run, uint32_t attempt, struct str text);
enum { SAMPLES_NAME_CAP = ULID_TEXT_CAP + 12 };
void executor_samples_name(struct ulid id, uint32_t attempt, char dst[SAMPLES_NAME_CAP]);

/* Writes this node's "disk", "volumes", "caches", "devices" and "device_problems" into an open JSON
 * object. */
void executor_data_json(const struct node *n, struct json_w *w);
/* Deletes the job's cache `name` (empty: all its caches) on this node. Returns how many matching
 * caches were known, or -Exxx if the request could not be sent to the launcher. */
int executor_forget_caches(struct node *n, struct str job, struct str name);
uint64_t executor_get_disk_max(const struct node *n); /* the largest disk of a run */

/* Returns the descriptor of the parent of an attempt's directory `name` ("<RUNID>.<attempt>"):
 * db/answers if it exists there (a worker ran the attempt), else the launcher's directory.
 * Thread-safe. */
int executor_dir_of(const struct node_dirs *dirs, const char *name);

/* ---- uv_sockets.c: sandbox sockets that a higher layer serves ---- */

struct executor_sandbox {
    struct ulid id; /* of the run, or of the worker */
    uint32_t attempt;
    const struct run *run; /* for a worker: a run of its job and revision */
    const struct job *job; /* NULL: the sandbox was started by an earlier process */
};

/* Callbacks of the layer that serves the sockets. Ownership of each fd passes to the callback. */
struct executor_sockets {
    /* A socket that listens on the sandbox's own loopback, for calls of the API. */
    void (*api)(void *arg, const struct executor_sandbox *sandbox, int fd);
    /* The terminal socket (SANDBOX_DOOR_TERMINAL) of a debug run. */
    void (*terminal)(void *arg, const struct run *run, int fd);
    /* Called when any sandbox ends. exit_code is what a shell would report. */
    void (*ended)(void *arg, struct ulid sandbox, int exit_code);
    void *arg;
};

/* Copies the callbacks. With NULL, such sockets are closed instead of served. */
void executor_set_sockets(struct node *n, const struct executor_sockets *sockets);
/* Derives the API token of a sandbox, which stays the same across restarts. dst is "" if out of
 * memory. */
void executor_run_token(const struct node *n, struct ulid run, uint32_t attempt,
                        char dst[TOKEN_TEXT_CAP]);
/* Sets a run's progress as if the job had written its progress file. Returns false if the run is
 * not running here in a sandbox of its own. */
bool executor_set_progress(struct node *n, struct ulid run, const struct run_progress *progress);

/* ---- workers ---- */

/* The subsystem that runs workers. It must come directly after executor_part in the node's list of
 * parts. */
extern const struct node_part executor_workers_part;

/* Writes an object for each of this node's workers into an open JSON array. An empty `job` selects
 * all jobs. `ended` includes the most recently ended workers. */
void executor_workers_json(struct node *n, struct str job, bool ended, struct json_w *w);
/* Writes one worker's object. Returns false if this node does not know the worker; ulid_node() of
 * the id tells which node does. */
bool executor_worker_json(struct node *n, struct ulid id, struct json_w *w);
/* Stops an idle worker at once, or a busy one after its runs. Returns false if this node does not
 * know the worker. */
bool executor_worker_stop(struct node *n, struct ulid id);
/* Opens the worker's own log, as the stream SANDBOX_STDERR. -ENOENT: it has logged nothing. */
int executor_worker_log(struct node *n, struct ulid id, struct sandbox_output **ret, struct err *e);
void executor_workers_metrics(struct node *n); /* sets the workers' gauges */
/* Fills *ret with each job's worker start and wait times, for placement. */
void executor_workers_publish(struct node *n, struct route_workers *ret);
/* Starts a worker that could take runs like this one, unless there is such a worker already or it
 * would displace another. A failed start counts as a failure of the job on this node. */
void executor_start_worker_ahead(struct node *n, const struct run *run, struct doc *doc);

/* ---- startup, shutdown and cleanup ---- */

/* Asks the launcher for the sandboxes that an earlier agent process left behind. */
void executor_adopt(struct node *n);
/* Announces that clients are being served: systemd learns that the service has started, and signals
 * are handled from now on. */
void executor_announce_ready(struct node *n);
/* Gives remote attempts grace_ms to end, and then stops them. */
void executor_drain(struct node *n, uint64_t grace_ms);
/* Stops each running attempt so early that its job's grace is over within in_ms, or at once if the
 * grace is longer. UINT64_MAX: no deadline. */
void executor_set_deadline(struct node *n, uint64_t in_ms);
/* Returns true when no remote attempt runs, their owners have the results or the wait for them has
 * timed out, and no worker is left. */
bool executor_is_drained(struct node *n);
/* Has this runner had no work for limit_ms, and run for as long? Work is an attempt,
 * from its offer until its owner has accepted the result. Idle workers are no work. */
bool executor_is_idle_too_long(const struct node *n, uint64_t limit_ms);
/* Returns true if a sandbox was made for the attempt on this machine, perhaps by an earlier agent
 * process. */
bool executor_has_launched(const struct node *n, struct ulid run, uint32_t attempt);
/* Schedules the removal of an ended attempt's directory. */
void executor_remove(struct node *n, struct ulid run, uint32_t attempt);
/* Like executor_remove(), unless the attempt still exists here: then its end removes the
 * directory. */
void executor_remove_ended(struct node *n, struct ulid run, uint32_t attempt);
/* Returns true while many directory removals are pending. */
bool executor_is_removing(const struct node *n);

#endif
