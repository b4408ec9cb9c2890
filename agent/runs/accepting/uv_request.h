/* uv_request - API requests that change runs, from their arrival to their response (uv_submit.c,
 * uv_retry.c, uv_request.c). */
#ifndef AGENT_RUNS_ACCEPTING_UV_REQUEST_H
#define AGENT_RUNS_ACCEPTING_UV_REQUEST_H

#include "agent/jobs/batch.h"
#include "agent/runs/replicas/uv_replication.h"

enum { RETRY_AFTER_S = 1, RETRY_AFTER_DRAIN_S = 10 };

/* The kinds of struct request, an API request that waits for the core's result. A request's scope
 * is a child of the node's scope, so it continues even if its client has gone. */
enum request_op { REQUEST_SUBMIT, REQUEST_CANCEL, REQUEST_RETRY };

struct request {
    struct list link;
    struct scope_hook unlink;
    struct node *node;
    enum request_op op;
    struct caller caller; /* only for a retry */
    uint64_t token;       /* the key in requests.by_token */
    answer_run_fn *fn;    /* NULL: the caller no longer wants the response */
    void *arg;
    struct ulid id;
    struct run run;
    struct doc *doc;
    struct doc *batch_doc;   /* is stored instead of doc, if the run's line has no options */
    struct list gossip_wait; /* link in requests.gossip_waits */
    void (*again)(struct request *r); /* the step that is retried after waiting for gossip */
    unsigned tries;
    /* programs.fn is set while the request waits for the inspection of its image */
    struct supply_wait programs;
    uint64_t programs_until_ms;
    bool is_repeat;
    uint32_t incarnation;        /* of the run that is repeated */
    uint64_t learned_disk_bytes; /* that run's, or 0 */
    bool replayed;
    bool key_reused;
    bool is_pull_error;         /* see struct answer_error */
    bool is_accepted_as_failed; /* the run's cause has a refusal, so the run never starts */
    bool confirm;               /* a cancel whose response waits until a replica has it */
    bool claimed; /* this request has made the key's claim, and drops it if it fails */
    int64_t claimed_us;
    bool is_sent; /* a replica node may have the run */
    char key[JOB_STORE_KEY_MAX + 1];
    char spool_name[64]; /* the payload's file in spool/; "": there is no file to remove */
    char *inline_payload;
    size_t inline_payload_len;
    uint64_t batch_offset; /* of the payload within that of the run's batch; 0: it is not there */
    char profile[RUN_PROFILE_CAP]; /* the profile value from a request header; "": none */
    bool is_encoded;               /* the payload came with a Content-Encoding */
    char cause[RUN_CAUSE_CAP];     /* becomes run.cause */
    char *callback_url;            /* a call-back in addition to the document's; NULL: none */
    char callback_secret[RUN_JOB_CAP];
    struct peer_link linked;
    struct payload_job *keeping;
    struct key_job *key_reading;
    struct scope_defer later;
    struct run *known;
    /* A retry that changes the run's document: to the job's current revision, or to its batch's. */
    bool current, follows_batch;
    bool is_reopening; /* the retry of a batch, caused by that of one of its runs */
    /* A last step, which the first request_succeed() calls instead of responding; may be NULL. */
    void (*before_response)(struct request *r, const struct run *run);
    /* The profile_key whose value run.profile is known to have; "": none. */
    char read_key[JOB_PROFILE_KEY_MAX + 1];
    uint16_t batch_ends; /* for the run's record; 0: the record keeps its value */
    uint32_t batch_revision;
    struct digest batch_image;
    /* The job.variant of the batch's record and of its document, which has the batch's options too.
     * A run with neither comes from another document, though its revision may have that number. */
    uint32_t batch_variants[2];
};

struct request *request_new(struct node *n, enum request_op op, answer_run_fn *fn, void *arg);
/* Finds a request by its token. Returns NULL once it has had its response. */
struct request *request_find(const struct node *n, uint64_t token);
/* These send the response and free the request. */
void request_succeed(struct request *r, const struct run *run);
void request_fail(struct request *r, enum answer_code code, unsigned retry_after_s,
                  const struct job_problems *problems, const char *fmt, ...)
    __attribute__((format(printf, 5, 6)));
void request_fail_key_reused(struct request *r);
void request_fail_with_store_error(struct request *r,
                                   int status); /* status: the store's or the queue's */
/* Like request_fail(), but responds later from the loop. Use it for errors that are known at once.
 */
void request_refuse(struct request *r, const struct answer_error *error);
/* Do the job's quota and its tenant's share of the queue allow one more waiting run? Returns false
 * after it has sent an error response and freed the request. */
bool request_check_queue_limits(struct request *r, const char *job);

/* Resolves the image of r->run, sets the run's learned limits, and checks that a node could take
 * it. A submit then claims its idempotency key, and a retry continues with
 * runs_resume_retry_after_node_check().
 */
void request_find_image(struct request *r);
void runs_resume_retry_after_node_check(struct request *r);
/* Retries run number `index` of a batch, with the revision and image of the batch, whose document
 * is `document`. */
void runs_retry_batch_run(struct node *n, const struct run *batch, const struct job *document,
                          uint32_t index, answer_run_fn *fn, void *arg);

/* Submits a new run that repeats `earlier`, with the document `job`, whose ownership passes to this
 * function. The document and the idempotency key in *s are ignored. */
void runs_submit_document(struct node *n, struct job *job, const struct run *earlier,
                          const struct runs_submit_args *s, answer_run_fn *fn, void *arg);
/* What a line of a batch says about its run. */
struct runs_line {
    struct doc *doc;
    struct doc *batch_doc;
    bool differs;           /* the line has options, so doc differs from batch_doc */
    struct batch_file file; /* if doc has a payload, that is the file's content */
};
/* Submits run number `index` of a batch; the image and the replica nodes are the batch's. fn may be
 * called at once. */
void runs_submit_batch_run(struct node *n, const struct run *batch, uint32_t index,
                           uint32_t attempt, const struct runs_line *line, answer_run_fn *fn,
                           void *arg);

/* -- uv_submit_payload.c: steps of a submit -- */

/* Continues the submit, perhaps at once. rc is 0 or -Exxx; for -EBADMSG and -EMEDIUMTYPE,
 * `why` says why the job cannot take the payload. */
typedef void request_payload_fn(struct request *r, int rc, const char *why);
/* Sets r->run.profile, the run's value of its job's profile_key. */
void request_read_profile_key(struct request *r, request_payload_fn *next);
/* Sets the payload's checksum. Stores a large payload; a small one is left in r->inline_payload, to
 * go with the record. */
void request_store_payload(struct request *r, request_payload_fn *next);

/* -- uv_revise.c -- */

struct runs_revise_args {
    const struct caller *caller;
    const struct run *run;
    const struct job *document; /* the run's current document */
    uint32_t revision;          /* the target revision; 0: the job's current one */
    bool is_replaced; /* the run's revision is known to be replaced by another of that number */
};
/* Parses the document of an install into r->doc (uv_install.c). Returns false after
 * it has sent an error response. */
bool request_parse_install_document(struct request *r, const struct runs_submit_args *s);

/* Builds the document that the run would have had at that revision; fn owns the result. A one-off
 * keeps its document. *args is copied, and fn is called from the loop. */
typedef void runs_revised_fn(void *arg, const struct answer_error *error, struct job *document);
void runs_revise_document(struct node *n, struct scope *scope, const struct runs_revise_args *args,
                          runs_revised_fn *fn, void *arg);

/* -- uv_rights.c -- */

/* Like runs_check_admission(). A draining node admits the followers of its runs, and places them
 * elsewhere.
 */
enum answer_code runs_check_trigger_admission(struct node *n, enum run_trigger trigger,
                                              struct answer_error *ret);
/* May the caller run this earlier document of the job `name` again? If not, *ret says why. */
bool runs_may_caller_repeat_run(const struct node *n, const struct caller *caller, const char *name,
                                const struct job *old, struct answer_error *ret);

/* -- uv_cancel_replicas.c -- */

/* Is this the replica of an unfinished run whose owner is absent (an orphan)? */
bool runs_is_orphaned_replica(const struct node *n, const struct run *replica);
/* Cancels orphans: unfinished runs whose owner is absent, given by their replicas here. This node
 * takes over and counts the runs for which it is the first live replica node, or all of them with
 * any_replica. The runs of batches are not counted. */
struct runs_cancelled {
    uint64_t runs, batches;
};
typedef void runs_orphans_fn(void *arg, int status, struct runs_cancelled count);
void runs_cancel_orphans(struct node *n, struct scope *scope, const struct run *const *replicas,
                         size_t len, bool any_replica, runs_orphans_fn *fn, void *arg);

#endif
