/*
 * uv_runs - the owner of runs: it accepts them, keeps them in order, gives each attempt to an
 * executor here or at another node, and tells the holders of copies how far they are. When an owner
 * dies, a holder goes on in its place.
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

/* What the part above adds to runs: what an end sets off, and who is told of it. */
struct runs_above {
    /* Writes the record of a run that has ended, as job_store_end_run(), with its outbox. */
    void (*store_end)(struct node *n, struct scope *scope, const struct run *run,
                      job_store_run_fn *fn, void *arg);
    /* Adds a receiver to a document. url and secret ("": unsigned) are from outside. 0, -EINVAL
     * with a problem and the sentence in e, -ENOMEM. */
    int (*add_callback)(struct node *n, struct job *job, const char *url, const char *secret,
                        struct job_problems *problems, struct err *e);
};
void runs_set_above(struct node *n, const struct runs_above *above);
/* job_store_change_outbox() has written this record: the run's replicas get it, too.
 * with_output: they may lack the end, and its files. */
void runs_outbox_changed(struct node *n, const struct run *run, bool with_output);

/* ---- uv_submit.c ---- */

/* Its texts are borrowed from the caller. runs_submit_keep() makes a copy that outlives the call.
 */
struct runs_submit_args {
    struct str job;      /* a registered job's name, or empty: a one-off */
    struct str document; /* one-off: its JSON text. Registered: options of the run, may be empty */
    /* Who asks. A trigger's options are the job's own, so only its name counts then. */
    struct caller caller;
    /* The payload as the API stored it: a file in spool/ (name without '/'); empty: none. The file
     * is taken over: it is renamed or removed in every case. */
    struct str spool_name;
    uint64_t payload_bytes;
    struct str payload; /* instead of a file: the bytes themselves; copied */
    enum run_trigger trigger;
    struct run_cause cause;     /* which trigger it was, and more of what set it off */
    int64_t scheduled_us;       /* RUN_TRIGGER_SCHEDULE: the planned time */
    struct str idempotency_key; /* may be empty */
    struct str callback_url;    /* who is told of its end, beside the document's; empty: nobody */
    struct str callback_secret; /* the secret's name that this is signed with; may be empty */
    struct str delivery;        /* becomes `delivery` of the run's own document; may be empty */
    /* Of the request: a job's profile_key may name one. Not all callers have them. */
    const struct http1_header *headers;
    size_t headers_len;
    uint32_t batch_len;         /* its payload is that of a batch of so many runs; 0: it is none */
    uint32_t batch_concurrency; /* of those at a time; 0: as many as the job may have */
    struct str then_only;       /* patterns that a batch's `then` has to match; empty: any job */
    enum run_debug debug;
    struct digest image;      /* instead of what the document's tag names now; all zero: none */
    uint8_t request_hash[32]; /* SHA-256 over method, target and body: tells a repeated request from
                               another one with the same key */
};
/* Answers when the run is durable. What *submit points at is copied before this returns. */
void runs_submit(struct node *n, const struct runs_submit_args *submit, answer_run_fn *fn,
                 void *arg);
/* A copy of *submit, and of all that it points at, in memory of the scope. */
struct runs_submit_args *runs_submit_keep(struct scope *scope,
                                          const struct runs_submit_args *submit);
/* Answers with an error, from the loop as everything is. */
void runs_refuse(struct node *n, const struct answer_error *error, answer_run_fn *fn, void *arg);
struct ulid runs_new_id(struct node *n, int64_t now_us);
/* Answers with the run as it is after the request; a run that has ended: ANSWER_CONFLICT. */
void runs_cancel(struct node *n, struct ulid id, answer_run_fn *fn, void *arg);
/* A new attempt of a run that ended without success. current: with the job's current revision and
 * the image that its tag names now. Without it, this and runs_again() answer ANSWER_CONFLICT when
 * the run had something that was withdrawn since, and that the caller could not give back. */
void runs_retry(struct node *n, const struct caller *caller, struct ulid id, bool current,
                answer_run_fn *fn, void *arg);
struct runs_again_args {
    struct caller caller;
    uint64_t delay_ms;
    bool current;
    /* For a debug run. */
    enum run_debug debug;
    const struct json *command; /* NULL: a shell */
    struct str term;
};
/* A new run with the payload and the document of this one, in whatever state that is. */
void runs_again(struct node *n, struct ulid id, const struct runs_again_args *args,
                answer_run_fn *fn, void *arg);
/* Would a new submit get another revision or another image than this run has? why says which. */
bool runs_is_outdated(struct node *n, const struct run *run, char why[ERR_TEXT_MAX]);
/* May a payload of this size be taken (disk, queue, draining)? Asked before a body is read.
 * ANSWER_OK or the reason in *ret (may be NULL). */
enum answer_code runs_admits(struct node *n, uint64_t payload_bytes, struct answer_error *ret);

/* The job that a document describes, as job_parse() and with all that the parts of a node have to
 * say to it. NULL: *ret says why, its list of problems is `problems`. */
struct job *runs_job_parse(struct node *n, struct str text, enum job_mode mode, struct str name,
                           const struct job *base, struct job_problems *problems,
                           struct answer_error *ret);

/* -EBUSY while a member is below the level that a document needs (job_level_raise()); e names the
 * field and the members. */
struct job_level;
int runs_level_check(const struct node *n, const struct job_level *needed, struct err *e);
/* Is no member below this level? */
bool runs_level_reached(const struct node *n, enum protocol_level level);

/* ---- uv_cancel.c ---- */

/* Cancels the unfinished runs and batches of a job that this node owns, and answers when that is
 * durable: {"cancelled": {"runs": 12, "batches": 1}}. The job may have been deleted. */
void runs_cancel_job(struct node *n, struct str job, bool only_queued, answer_text_fn *fn,
                     void *arg);

/* ---- uv_progress.c ---- */

/* Writes the progress into the record of a run that this node owns, whatever its state. A later
 * report of the job itself replaces it. The answer has no text. */
void runs_set_progress(struct node *n, struct ulid id, const struct run_progress *progress,
                       answer_text_fn *fn, void *arg);

/* ---- uv_read.c ---- */

void runs_get(struct node *n, struct ulid id, answer_run_fn *fn, void *arg);
/* Its earlier attempts, the first first; none that another node knows. */
void runs_attempts(struct node *n, struct ulid id, answer_runs_fn *fn, void *arg);
/* This node's runs, and the ended ones of nodes that are gone as far as it answers for them. */
void runs_find(struct node *n, const struct run_filter *filter, answer_found_fn *fn, void *arg);
/* A descriptor of the tar file with an attempt's results, whose record says that it has `bytes`.
 * -ENOENT: it is not here, or a power cut has left a part of it. On a pool thread, too. */
int runs_results_open(const struct node_dirs *from, struct ulid id, uint32_t attempt,
                      uint64_t bytes);
/* The document of a run that is in memory: a new reference, or NULL. */
struct doc *runs_doc(struct node *n, struct ulid id);

/* ---- uv_batch.c ---- */

enum runs_batch_form {
    RUNS_BATCH_LINES, /* of JSON (agent/jobs/batch.h) */
    RUNS_BATCH_TEXT,  /* each line is a payload */
    RUNS_BATCH_ONE,   /* {"count": 1000, …} */
};
/* submit: the body is a file in spool/, which is taken over; rules: a JSON object that goes before
 * the body's, or empty. Answers with the batch when it is durable as a whole. */
void runs_submit_batch(struct node *n, const struct runs_submit_args *submit,
                       enum runs_batch_form form, struct str rules, answer_run_fn *fn, void *arg);

/* ---- uv_pause.c ---- */

/* Holds the job's queue on every node, or lets it go: {"paused": true, "queued": 12}. */
void runs_pause(struct node *n, const struct caller *caller, struct str job, bool paused,
                answer_text_fn *fn, void *arg);
bool runs_paused(const struct node *n, const char *job);
/* The same for one batch of this node's; answers with the batch. */
void runs_pause_batch(struct node *n, const struct caller *caller, struct ulid id, bool paused,
                      answer_run_fn *fn, void *arg);
bool runs_batch_paused(const struct node *n, const struct run *run); /* the batch, or a run of it */

/* ---- uv_quota.c ---- */

/* document: as quota_parse() of quota.h wants it. Both answer {} when the change is durable. */
void runs_quota_put(struct node *n, const char *prefix, struct str document, answer_text_fn *fn,
                    void *arg);
void runs_quota_delete(struct node *n, const char *prefix, answer_text_fn *fn, void *arg);
/* An array of the quotas that jobs with this prefix can be under, each with how much is used. */
void runs_quotas_json(const struct node *n, const char *prefix, struct json_w *w);

/* ---- uv_history.c ---- */

extern const struct node_part history_part;
/* Ends and busy slots of the whole cluster over time. step_ms 0: about a hundred steps. -EINVAL: e
 * names `since` or `step`. -ENOMEM. */
int runs_history(struct node *n, int64_t since_us, uint64_t step_ms, struct json_w *w,
                 struct err *e);

/* ---- uv_overlap.c: for schedules with `overlap` ---- */

/* status 0: the schedule may fire, and counts as having a run until the scope ends. -EBUSY: some
 * node has an unfinished run of it. -ETIMEDOUT: the job's coordinator has not said. */
typedef void runs_overlap_fn(void *arg, int status);
/* replace: such runs are cancelled, and the answer is not -EBUSY. */
void runs_overlap_ask(struct node *n, struct scope *scope, const char *job, const char *schedule,
                      bool replace, runs_overlap_fn *fn, void *arg);
/* This node owns an unfinished run of the schedule; it does no longer. end: NULL unless it ended.
 */
void runs_overlap_hold(struct node *n, struct ulid run, const char *job, const char *schedule);
void runs_overlap_release(struct node *n, struct ulid run, const struct run *end);

/* ---- uv_explain.c ---- */

/* Why a run went where it went, or what it waits for, as a JSON document. attempt 0: the last. */
void runs_placement(struct node *n, struct ulid id, uint32_t attempt, answer_text_fn *fn,
                    void *arg);
/* What would be decided now for a run of this job. */
void runs_job_placement(struct node *n, struct str name, answer_text_fn *fn, void *arg);
/* Is there a node that could ever take a run of this job? False: why[ERR_TEXT_MAX] says what is
 * missing. What its image needs of a processor is another question. */
bool runs_job_possible(struct node *n, const struct job *job, char *why);

/* ---- where runs are ---- */

/* What a member says of its machine (agent/cluster/facts.h); empty: nothing. Until the next event.
 */
struct str runs_member_fact(const struct node *n, const char *member, const char *fact);

/* Where a run's attempt is now, when that is another node: its name into dst. */
bool runs_is_elsewhere(struct node *n, struct ulid id, uint32_t attempt, char dst[RUN_NODE_CAP]);
/* Who accepted a run, by its id: false when that was this node, or nobody who is there. */
bool runs_entry_node(struct node *n, struct ulid id, char dst[RUN_NODE_CAP]);
/* Does this node's queue have it? */
bool runs_is_mine(struct node *n, struct ulid id);
/* Who is to be asked for a run whose entry node is gone, or has given it up: text is that node's
 * name; empty: this one (or nobody). far: all members are asked when nothing of it is here. */
void runs_where(struct node *n, struct ulid id, bool far, answer_text_fn *fn, void *arg);

/* The record of a run, from whichever node has one. */
void runs_get_anywhere(struct node *n, struct ulid id, answer_run_fn *fn, void *arg);

/* ---- what other nodes ask (agent/cluster/peer_msg.h has the bodies) ---- */

void runs_said_started(struct node *n, struct query *q, struct str from, struct str body);
void runs_said_ended(struct node *n, struct query *q, struct str from, struct str body);
void runs_asked_for_capacity(struct node *n, struct query *q, struct str from, struct str body);
void runs_asked_for_load(struct node *n, struct query *q, struct str from, struct str body);
void runs_asked_to_keep(struct node *n, struct query *q, struct str from, struct str body);
void runs_asked_what_became(struct node *n, struct query *q, struct str from, struct str body);
void runs_asked_where(struct node *n, struct query *q, struct str from, struct str body);
void runs_asked_to_adopt(struct node *n, struct query *q, struct str from, struct str body);
void runs_asked_what_lacks(struct node *n, struct query *q, struct str from, struct str body);
void runs_asked_to_recheck(struct node *n, struct query *q, struct str from, struct str body);
void runs_asked_for_key(struct node *n, struct query *q, struct str from, struct str body);
void runs_asked_for_permits(struct node *n, struct query *q, struct str from, struct str body);
/* Only members of release 0.3.0 ask these three. */
void runs_asked_for_places(struct node *n, struct query *q, struct str from, struct str body);
void runs_asked_for_starts(struct node *n, struct query *q, struct str from, struct str body);
void runs_asked_for_quota(struct node *n, struct query *q, struct str from, struct str body);
/* The payload of a run that this member has of ours: a descriptor, which is the caller's, and its
 * length. -ENOENT: it has no such run. */
int runs_peer_payload(struct node *n, struct str from, struct ulid id, uint64_t *ret_bytes);
/* May this member hand over such a file of an attempt? ANSWER_OK or the reason in *ret. */
enum answer_code runs_peer_may_put(struct node *n, struct str from, struct ulid id,
                                   uint32_t attempt, struct str file, uint64_t bytes,
                                   struct answer_error *ret);
/* It has come: spool_name (in spool/, durable) is taken over in every case. 0 or -Exxx. */
int runs_peer_put(struct node *n, struct str from, struct ulid id, uint32_t attempt,
                  struct str file, const char *spool_name);
/* The same for a file that comes ahead of its copy's record: a payload, or "stdout", …. */
enum answer_code runs_peer_may_replicate(struct node *n, struct str file, uint64_t bytes,
                                         struct answer_error *ret);
int runs_peer_replica_put(struct node *n, struct ulid id, uint32_t attempt, struct str file,
                          const char *spool_name);

/* ---- the queue as a whole ---- */

struct job_core *runs_queue(const struct node *n); /* for its readers */
/* No new runs are taken; waiting ones go to other nodes, running ones go on. */
void runs_set_draining(struct node *n, bool draining);
/* Appends the metrics of claims of keys. */
void runs_demand_metrics(struct node *n, struct buf *out);
void runs_claims_metrics(const struct node *n, struct buf *out);
/* Nothing new; what runs gets grace_ms to end, then it is stopped. fn comes when nothing runs any
 * more here. Queued runs stay in the store for the next start. */
void runs_drain(struct node *n, uint64_t grace_ms, void (*fn)(void *arg), void *arg);
/* Drains like that, and hands every run and image over. fn comes when nothing depends on this node
 * any more, or when no member is left that could take it. A second call only changes the grace. */
void runs_leave(struct node *n, uint64_t grace_ms, void (*fn)(void *arg), void *arg);
struct runs_leave_progress {
    bool leaving;
    bool ended; /* fn has come */
    bool safe;  /* and nothing depends on this node */
    uint64_t unfinished_runs, ended_runs, images;
    uint64_t replicas; /* of other nodes' runs, which have no replacement yet */
};
void runs_leave_progress(const struct node *n, struct runs_leave_progress *ret);

#endif
