/*
 * uv_runs - the owner of runs. It accepts runs, queues them, gives each attempt to an executor on
 * this or another node, and sends each change of a run to the run's replica nodes. When an owner
 * dies, a replica node takes over its runs (README.md).
 */
#ifndef AGENT_RUNS_UV_RUNS_H
#define AGENT_RUNS_UV_RUNS_H

#include "agent/base/doc.h"
#include "agent/base/uv_base.h"
#include "agent/base/uv_tenants.h"
#include "agent/jobs/uv_store.h"
#include "agent/sandbox/sandbox.h"
#include "common/http1.h"
#include "common/protocol.h"

extern const struct node_part runs_part;

/* Hooks for the layer above (agent/triggers), which knows what a run's end starts and whom it
 * notifies. */
struct runs_above {
    /* Writes the record of a run that has ended, like job_store_end_run(), together with its
     * outbox: the call-backs and `after` jobs that are still to be delivered. */
    void (*store_end)(struct node *n, struct scope *scope, const struct run *run,
                      job_store_run_fn *fn, void *arg);
    /* The stored outbox of this node's run has been merged with a former owner's. */
    void (*reload_outbox)(struct node *n, struct ulid run);
    /* Adds a call-back to a document. url and secret ("": unsigned) are untrusted input. Returns 0
     * or -EINVAL (with an entry in `problems` and a message in e). */
    int (*add_callback)(struct node *n, struct job *job, const char *url, const char *secret,
                        struct job_problems *problems, struct err *e);
    /* Does a job after `job` take the output, or with `files` the result files, as its payload? */
    bool (*is_output_taken)(const struct node *n, const char *job, bool files);
    /* Retries a step that lacked its input: builds the payload again, for a new run. */
    void (*restart_step)(struct node *n, const struct run *step, answer_run_fn *fn, void *arg);
    /* Called when `overlap: replace` ends a run. Cancels the run's pipeline, if its schedule asks
     * for that, and returns whether it does. */
    bool (*replace_pipeline)(struct node *n, struct ulid run);
    /* Must the run wait, as a step of a retried pipeline, for another pipeline of its schedule? */
    bool (*must_await_turn)(struct node *n, const struct run *run);
};
void runs_set_trigger_hooks(struct node *n, const struct runs_above *above);
/* Sends the record that job_store_change_outbox() has just written to the run's replica nodes. Set
 * with_output if they may still lack the run's end and its files. */
void runs_replicate_changed_outbox(struct node *n, const struct run *run, bool with_output);
/* Calls each() for this node's runs whose outbox has that level, in the order of
 * job_store_outboxes(), until each() returns false. Then calls done(), which may be NULL. A failed
 * read is retried. */
typedef bool runs_outbox_each_fn(struct node *n, const struct run *run);
void runs_outbox_scan(struct node *n, enum job_outbox_level level, runs_outbox_each_fn *each,
                      void (*done)(struct node *n));
/* Returns a replica node that has a winning record of the run, or is absent and may have one; or 0.
 * Until then neither the run nor the jobs that follow it may start. */
uint32_t runs_find_awaited_replica(const struct node *n, struct ulid id);
/* Waits, for a second at most, until a replica has the last change of each of these runs. fn may be
 * called at once. */
typedef void runs_confirmed_fn(void *arg, bool in_time);
void runs_await_replicas(struct node *n, struct scope *scope, const struct ulid *ids, size_t len,
                         runs_confirmed_fn *fn, void *arg);
/* Asks the node that owns a run to cancel it, by sending that node the run's record with
 * cancel_asked set. The caller gets no response. */
void runs_send_cancel_to_owner(struct node *n, const struct run *replica);

/* No caller waits while a result above this size is copied to its replica nodes. */
enum { RUNS_LARGE_RESULT = 1024 * 1024 };
static inline bool runs_has_large_result(const struct run *r)
{
    return r->output_bytes + r->log_bytes + r->files_bytes > RUNS_LARGE_RESULT;
}

/* ---- uv_submit.c ---- */

/* The arguments of a submit. The strings are borrowed from the caller; runs_submit_keep()
 * makes a copy that outlives the call. */
struct runs_submit_args {
    struct str job; /* a registered job's name, or empty: a one-off */
    /* for a one-off its JSON document; for a registered job the run's options, which may be empty
     */
    struct str document;
    /* The client that submits. For a trigger only caller.name is used, because a trigger's options
     * come from the job itself. */
    struct caller caller;
    /* The payload as the API stored it: the name (without '/') of a file in spool/; empty: none.
     * Ownership of the file passes to the submit, which always renames or removes it. */
    struct str spool_name;
    uint64_t payload_bytes;
    uint32_t payload_checksum; /* of the earlier run whose payload this is; 0: compute it */
    struct str payload;        /* instead of a file: the bytes themselves; copied */
    bool is_output, is_files;  /* the payload is the output, or the result files, of cause.end */
    enum run_trigger trigger;
    struct run_cause cause; /* the trigger and the event that started the run */
    int64_t scheduled_us;   /* the planned time; 0: none */
    bool checks_secrets; /* refuse the run if a secret is missing, instead of failing its attempt */
    bool must_be_startable;     /* refuse a missed run if an ordinary run would be refused */
    struct str idempotency_key; /* may be empty */
    /* a URL to notify of the end, in addition to the document's; may be empty */
    struct str callback_url;
    struct str callback_secret; /* name of the secret that signs that call-back; may be empty */
    struct str delivery;        /* becomes `delivery` of the run's own document; may be empty */
    /* The request's headers, one of which a job's profile_key may name. Not all callers have
     * headers. */
    const struct http1_header *headers;
    size_t headers_len;
    /* the labels of the step before, as a JSON object; the run's own labels win. May be empty. */
    struct str inherited_labels;
    bool is_install; /* `document` is the run's own, and makes a layer for `job` (uv_install.c) */
    bool is_batch;
    uint32_t batch_len;         /* for a batch: the number of runs in its payload; otherwise 0 */
    uint32_t batch_concurrency; /* the batch's limit on concurrent runs; 0: only the job's limit */
    struct str then_only;       /* patterns that a batch's `then` has to match; empty: any job */
    enum run_debug debug;
    /* used instead of the digest that the document's tag names now; all zero: use the tag */
    struct digest image;
    /* SHA-256 of method, target and body. It distinguishes a repeated request from a different
     * request with the same idempotency key. */
    uint8_t request_hash[32];
};
/* Submits a new run, and responds when it is durable. Everything that *submit points to is copied
 * before this returns. */
void runs_submit(struct node *n, const struct runs_submit_args *submit, answer_run_fn *fn,
                 void *arg);
/* Returns a deep copy of *submit, allocated in the scope. */
struct runs_submit_args *runs_submit_keep(struct scope *scope,
                                          const struct runs_submit_args *submit);
/* Calls fn with this error. Like every response, that happens later, from the loop. */
void runs_refuse_request(struct node *n, const struct answer_error *error, answer_run_fn *fn,
                         void *arg);
struct ulid runs_new_id(struct node *n, int64_t now_us);
/* Cancels a run. Responds with its record after the cancel, or with ANSWER_CONFLICT if the run has
 * ended. */
void runs_cancel(struct node *n, struct ulid id, answer_run_fn *fn, void *arg);
/* Starts a new attempt of a run that ended without success. With `current` it uses the job's
 * current revision and the image that its tag names now. Without `current`, this function and
 * runs_repeat_run() respond with ANSWER_CONFLICT if the run had a right that has been withdrawn
 * since and that the caller could not grant. */
void runs_retry(struct node *n, const struct caller *caller, struct ulid id, bool current,
                answer_run_fn *fn, void *arg);
struct runs_again_args {
    struct caller caller;
    uint64_t delay_ms;
    bool current;
    /* The next three fields are only for a debug run, which runs a shell or another command. */
    enum run_debug debug;
    const struct json *command; /* NULL: a shell */
    struct str term;
};
/* Submits a new run with the payload and the document of run `id`, which may be in any state. */
void runs_repeat_run(struct node *n, struct ulid id, const struct runs_again_args *args,
                     answer_run_fn *fn, void *arg);
/* Would a new submit get another revision or another image than this run has? `why` says which. */
bool runs_is_revision_outdated(struct node *n, const struct run *run, char why[ERR_TEXT_MAX]);
/* Would this node accept a run with a payload of this size (disk, queue, draining)? Called before a
 * request's body is read. Returns ANSWER_OK, or an error code with details in *ret (may be NULL).
 */
enum answer_code runs_check_admission(struct node *n, uint64_t payload_bytes,
                                      struct answer_error *ret);

/* Parses a document like job_parse(), and has all parts of the node check it. Returns NULL on an
 * error, which *ret describes; ret->problems may point to `problems`. */
struct job *runs_job_parse(struct node *n, struct str text, enum job_mode mode, struct str name,
                           const struct job *base, struct job_problems *problems,
                           struct answer_error *ret);

/* Checks that all members understand a document. Returns -EBUSY while a member is below the
 * protocol level that the document needs (job_level_raise()); e then names the field and the
 * members. */
struct job_level;
int runs_check_protocol_level(const struct node *n, const struct job_level *needed, struct err *e);

/* ---- uv_ended_twice.c ---- */

struct problem_sink;
void runs_report_ended_twice(struct node *n, const struct problem_sink *sink);
void runs_report_long_preparations(struct node *n, const struct problem_sink *sink);

/* ---- uv_deadlock.c ---- */

struct runs_parent {
    struct ulid id; /* of a run, or of a worker */
    const char *job;
    bool is_worker;
};
/* Notes that the parent asks about a run that it has started, for as long as `request` lasts. */
void runs_note_waiting_parent(struct node *n, struct scope *request,
                              const struct runs_parent *parent, const struct run *child);
void runs_report_deadlocks(struct node *n, const struct problem_sink *sink);

/* Retries this node's failed runs and batches that match the filter, with their job's current
 * revision. Responds {"retrying": {"nodes": 1}} after the first and goes on, or 0 if there is none.
 */
void runs_retry_failed(struct node *n, const struct caller *caller, const struct run_filter *filter,
                       answer_text_fn *fn, void *arg);

/* ---- uv_cancel.c ---- */

/* Cancels those unfinished runs and batches of a job that this node owns. When that is durable it
 * responds with {"absent": ["gamma"], "cancelled": {"runs": 12, "batches": 1}}. It has also
 * cancelled the runs of the absent nodes of which it has replicas. The job may have been deleted.
 * is_first: the caller asks the members next, so they must start no run of the job until then. */
void runs_cancel_job(struct node *n, struct str job, bool only_queued, bool is_first,
                     answer_text_fn *fn, void *arg);
/* Serves POST /v1/peer/hold (uv_hold.c). */
void runs_serve_hold(struct node *n, struct query *q, struct str from, struct str body);

/* ---- uv_progress.c ---- */

/* Writes the progress into the record of a run that this node owns, whatever its state. A later
 * report of the job itself replaces it. The response has no text. */
void runs_set_progress(struct node *n, struct ulid id, const struct run_progress *progress,
                       answer_text_fn *fn, void *arg);

/* ---- uv_read.c ---- */

void runs_get(struct node *n, struct ulid id, answer_run_fn *fn, void *arg);
/* Adds to a stored record what only the queue knows, if the run is unfinished and this node's. */
void runs_refresh_record(struct node *n, struct run *run);
/* Responds with the run's earlier attempts, oldest first, as far as this node's store has them. */
void runs_list_attempts(struct node *n, struct ulid id, answer_runs_fn *fn, void *arg);
/* Searches this node's runs, and the ended runs of absent nodes for which this node is the first
 * live replica node. */
void runs_find(struct node *n, const struct run_filter *filter, answer_found_fn *fn, void *arg);
/* Returns true while this node catches up beside an active member. That member may have taken over
 * some of this node's runs, so both would count them. */
bool runs_may_own_too_many(const struct node *n);
/* Opens the tar file with an attempt's results, which according to its record has `bytes` bytes.
 * Returns the descriptor, or -ENOENT if the file is not here or a power cut has truncated it. May
 * be called on a pool thread. */
int runs_open_result_archive(const struct node_dirs *from, struct ulid id, uint32_t attempt,
                             uint64_t bytes);
/* Returns a new reference to the run's document, or NULL if the document is not cached in memory.
 */
struct doc *runs_get_cached_document(struct node *n, struct ulid id);

/* ---- uv_batch.c ---- */

enum runs_batch_form {
    RUNS_BATCH_LINES, /* each line is JSON (agent/jobs/batch.h) */
    RUNS_BATCH_TEXT,  /* each line is a payload */
    RUNS_BATCH_ONE,   /* one document for all runs: {"count": 1000, …} */
};
/* Submits a batch. Its body is the file submit->spool_name, whose ownership passes to this
 * function. `rules` is a JSON object that takes precedence over the rules in the body, or is empty.
 * Responds with the batch when all of it is durable. */
void runs_submit_batch(struct node *n, const struct runs_submit_args *submit,
                       enum runs_batch_form form, struct str rules, answer_run_fn *fn, void *arg);

/* ---- uv_pause.c ---- */

/* Pauses or resumes the job's queue on every node. Responds with {"paused": true, "queued": 12}. */
void runs_set_job_paused(struct node *n, const struct caller *caller, struct str job, bool paused,
                         answer_text_fn *fn, void *arg);
bool runs_is_job_paused(const struct node *n, const char *job);
/* Pauses or resumes one batch that this node owns. Responds with the batch. */
void runs_pause_batch(struct node *n, const struct caller *caller, struct ulid id, bool paused,
                      answer_run_fn *fn, void *arg);
/* Does this node execute the batch, and has yet to create the run with that index? */
bool runs_is_batch_run_yet_to_create(const struct node *n, struct ulid id, uint32_t index);
/* Is this batch, or the batch that this run belongs to, paused? */
bool runs_is_batch_paused(const struct node *n, const struct run *run);

/* ---- uv_deleted_job.c ---- */

struct runs_deleted_job {
    uint32_t revision, incarnation;
};
/* Call this just before the job's row is removed. If the job is paused, no run of this or an
 * earlier revision starts any more, on any node. Fails as table_write() does, and then changes
 * nothing. */
int runs_end_pause_of_deleted_job(struct node *n, const char *job, struct runs_deleted_job deleted);

/* ---- uv_quota.c ---- */

/* These set and delete the quota for the jobs whose names begin with `prefix`. `document` has the
 * format of quota_parse(). Both respond with {} when the change is durable. */
void runs_quota_put(struct node *n, const char *prefix, struct str document, answer_text_fn *fn,
                    void *arg);
void runs_quota_delete(struct node *n, const char *prefix, answer_text_fn *fn, void *arg);
/* Writes a JSON array of the quotas that can apply to jobs with this prefix, each with its usage.
 */
void runs_write_quotas_json(const struct node *n, const char *prefix, struct json_w *w);

/* ---- uv_history.c ---- */

extern const struct node_part history_part;
/* Writes the ended runs and busy slots of the whole cluster over time. step_ms 0 gives about a
 * hundred steps. Returns 0 or -EINVAL (e names `since` or `step`). */
int runs_write_history(struct node *n, int64_t since_us, uint64_t step_ms, struct json_w *w,
                       struct err *e);
/* Gets the mean number of running attempts in the cluster's busiest hour of the last seven days. */
void runs_get_peak_hour_load(struct node *n, double *ret);

/* ---- uv_overlap.c: for schedules with `overlap` ---- */

/* Receives the result of runs_overlap_request_permit(). Status 0: the schedule may fire, and counts
 * as having a run until the scope ends. -EBUSY: some node has an unfinished run of the schedule.
 * -ETIMEDOUT: the job's coordinator has not responded. */
typedef void runs_overlap_fn(void *arg, int status);
/* Asks the job's coordinator whether the schedule may fire. With `replace`, the schedule's
 * unfinished runs are cancelled, and the status is never -EBUSY. */
void runs_overlap_request_permit(struct node *n, struct scope *scope, const char *job,
                                 const char *schedule, bool replace, runs_overlap_fn *fn,
                                 void *arg);
/* These report that this node owns an unfinished run of the schedule, and that it no longer does.
 * `end` is the final record if the run has ended, and otherwise NULL. */
void runs_overlap_hold_permit(struct node *n, struct ulid run, const char *job,
                              const char *schedule);
void runs_overlap_release_permit(struct node *n, struct ulid run, const struct run *end);
/* Makes the attempts of the schedule's other runs wait, until runs_overlap_release_permit(). */
void runs_overlap_hold_turn(struct node *n, struct ulid root, const char *job,
                            const char *schedule);
/* Asks for the turn, ahead of the schedule's runs that wait. Once it is granted, hold it. */
void runs_overlap_request_turn(struct node *n, struct ulid root, const char *job,
                               const char *schedule);
bool runs_overlap_is_turn_granted(struct node *n, struct ulid root, const char *job);
/* At its start, this node reports to no coordinator until it has called this. */
void runs_overlap_finish_loading_turns(struct node *n);

/* ---- uv_explain.c ---- */

/* Responds with JSON that explains where an attempt was placed, or what the run waits for. Attempt
 * 0 means the last attempt. */
void runs_explain_placement(struct node *n, struct ulid id, uint32_t attempt, answer_text_fn *fn,
                            void *arg);
/* Responds with the placement that a run of this job would get now. */
void runs_explain_job_placement(struct node *n, struct str name, answer_text_fn *fn, void *arg);
/* Is there a node that could ever take a run of this job? If not, why[ERR_TEXT_MAX] says what is
 * missing. The processor features that the job's image needs are not checked. */
bool runs_can_place_job(struct node *n, const struct job *job, char *why);

/* ---- uv_volumes.c ---- */

/* Reports each writable volume whose directories differ between the nodes. */
void runs_report_differing_volumes(struct node *n, const struct problem_sink *sink);

/* ---- where runs are ---- */

/* Returns a fact that a member has published (agent/cluster/facts.h), or an empty string. The
 * result is valid until the next event. */
struct str runs_get_member_fact(const struct node *n, const char *member, const char *fact);

/* Returns true if the run's attempt is on another node, and copies that node's name into dst. */
bool runs_is_attempt_on_other_node(struct node *n, struct ulid id, uint32_t attempt,
                                   char dst[RUN_NODE_CAP]);
/* Copies the name of the node that accepted the run (its entry node) into dst. Returns false if
 * that is this node, or is not a live member. */
bool runs_get_entry_node_name(struct node *n, struct ulid id, char dst[RUN_NODE_CAP]);
/* Is the run in this node's queue? */
bool runs_is_in_local_queue(struct node *n, struct ulid id);
/* Finds the node to ask about a run whose entry node is gone or no longer owns it. The response is
 * that node's name; it is empty for this node, or if no node has the run. The error is
 * ANSWER_STARTING if the run was not found, but may be on a node that is silent or missing. */
void runs_find_node_of_run(struct node *n, struct ulid id, answer_text_fn *fn, void *arg);

/* The record of a run, from whichever node has one. Fails with ANSWER_UNKNOWN_RUN, or as above. */
void runs_get_record_from_any_node(struct node *n, struct ulid id, answer_run_fn *fn, void *arg);

/* ---- handlers for requests of other nodes (agent/cluster/peer_msg.h has the bodies) ---- */

void runs_serve_start_report(struct node *n, struct query *q, struct str from, struct str body);
void runs_serve_end_report(struct node *n, struct query *q, struct str from, struct str body);
void runs_serve_capacity_claim(struct node *n, struct query *q, struct str from, struct str body);
void runs_serve_load_probe(struct node *n, struct query *q, struct str from, struct str body);
void runs_serve_replication_request(struct node *n, struct query *q, struct str from,
                                    struct str body);
void runs_serve_file_link_request(struct node *n, struct query *q, struct str from,
                                  struct str body);
void runs_serve_run_states(struct node *n, struct query *q, struct str from, struct str body);
void runs_serve_run_location(struct node *n, struct query *q, struct str from, struct str body);
void runs_serve_adoption_request(struct node *n, struct query *q, struct str from, struct str body);
void runs_serve_missing_replica_count(struct node *n, struct query *q, struct str from,
                                      struct str body);
void runs_serve_evictions(struct node *n, struct query *q, struct str from, struct str body);
void runs_serve_replica_recheck(struct node *n, struct query *q, struct str from, struct str body);
void runs_serve_key_claim(struct node *n, struct query *q, struct str from, struct str body);
void runs_serve_permit_report(struct node *n, struct query *q, struct str from, struct str body);
/* Opens the payload of a run that this node has given to the member `from`, and gets its length.
 * Returns a descriptor that the caller must close, or -ENOENT if that member has no such run. */
int runs_open_payload_for_peer(struct node *n, struct str from, struct ulid id,
                               uint64_t *ret_bytes);
/* May the member `from` upload this file of an attempt? Returns ANSWER_OK, or an error code with
 * details in *ret. */
enum answer_code runs_check_output_upload(struct node *n, struct str from, struct ulid id,
                                          uint32_t attempt, struct str file, uint64_t bytes,
                                          struct answer_error *ret);
/* Stores an attempt's file that runs_check_output_upload() has allowed, after its upload.
 * spool_name is a durable file in spool/, which is always moved or removed. Returns 0 or -Exxx. */
int runs_store_output_upload(struct node *n, struct str from, struct ulid id, uint32_t attempt,
                             struct str file, const char *spool_name);
/* Like runs_check_output_upload() and runs_store_output_upload(), these allow and store an upload,
 * but of a replica's file that arrives ahead of its record: "payload", "stdout" and so on. */
enum answer_code runs_check_replica_upload(struct node *n, struct str file, uint64_t bytes,
                                           struct answer_error *ret);
int runs_store_replica_file(struct node *n, struct ulid id, uint32_t attempt, struct str file,
                            const char *spool_name);

/* ---- the queue as a whole ---- */

struct job_core *runs_get_queue(const struct node *n); /* for read-only use */
/* Starts or ends draining. While draining, the node accepts no new runs. Waiting runs go to other
 * nodes, and running ones continue. */
void runs_set_draining(struct node *n, bool draining);
/* Is this node draining, and has it no active run left? */
bool runs_is_node_drained(struct node *n);
/* Does the node drain in order to stop or to leave? */
bool runs_is_node_ending(const struct node *n);
/* These append metrics: the demand gauges for autoscalers, and the counter for claims of keys. */
void runs_write_demand_metrics(struct node *n, struct buf *out);
void runs_write_claim_metrics(const struct node *n, struct buf *out);
/* Drains the node before it stops: no new attempt starts, and running attempts are stopped after
 * grace_ms. fn is called when nothing runs here any more. Queued runs stay in the store for the
 * next start. */
void runs_drain_node(struct node *n, uint64_t grace_ms, void (*fn)(void *arg), void *arg);
/* Does a live replica node with room still lack the large result of an ended run of this node? */
bool runs_is_copying_large_result(const struct node *n);
/* Drains like runs_drain_node(), and hands every run and image over to other nodes. fn is called
 * when nothing depends on this node any more, or when no member is left that could take over. A
 * second call only changes the grace period. */
void runs_leave_cluster(struct node *n, uint64_t grace_ms, void (*fn)(void *arg), void *arg);
struct runs_leave_progress {
    bool leaving;
    bool ended; /* the call-back of runs_leave_cluster() was called */
    bool safe;  /* the leave has ended, and nothing depends on this node */
    uint64_t unfinished_runs, ended_runs, images;
    bool awaits_room;            /* no other node has disk space for the remaining runs */
    uint64_t replicas;           /* replicas of other nodes' runs that have no replacement yet */
    char volume[NEEDS_NAME_CAP]; /* after the end: a volume whose data no other node has, or "" */
};
void runs_get_leave_progress(const struct node *n, struct runs_leave_progress *ret);

struct problem_sink;
/* Notes that a client has the run's output or result files, so that retention may delete the run.
 */
void runs_note_result_read(struct node *n, struct ulid id);
/* Reports it if this node keeps more ended runs than its limits allow. */
void runs_report_retention_over_limit(struct node *n, const struct problem_sink *sink);
void runs_report_nodes_without_room(struct node *n, const struct problem_sink *sink);

#endif
