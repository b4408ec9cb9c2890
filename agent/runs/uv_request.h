/*
 * uv_request - calls of the API that change runs, until they are answered (uv_submit.c,
 * uv_retry.c, uv_request.c).
 */
#ifndef AGENT_RUNS_UV_REQUEST_H
#define AGENT_RUNS_UV_REQUEST_H

#include "agent/runs/replicas/uv_replication.h"

enum { RETRY_AFTER_S = 1, RETRY_AFTER_DRAIN_S = 10 };

/* A call of the API that waits for the core's answer. Its scope is a child of the node's, so it
 * goes on when its caller has gone. */
enum request_op { REQUEST_SUBMIT, REQUEST_CANCEL, REQUEST_RETRY };

struct request {
    struct list link;
    struct scope_hook unlink;
    struct node *node;
    enum request_op op;
    struct caller caller; /* of a retry */
    uint64_t token;       /* the map's key */
    answer_run_fn *fn;    /* NULL: the caller forgot it */
    void *arg;
    struct ulid id;
    struct run run;
    struct doc *doc;
    bool has_spec;                    /* the run has a document of its own */
    struct list gossip_wait;          /* link in requests.gossip_waits */
    void (*again)(struct request *r); /* the step that is retried after the wait */
    unsigned tries;
    struct supply_wait programs; /* its fn is set while what its image needs is being found out */
    uint64_t programs_until_ms;
    bool replayed;
    bool key_reused;
    bool confirm; /* a cancel that is answered when a replica has it */
    bool claimed; /* the key is this run's in the whole cluster */
    char key[JOB_STORE_KEY_MAX + 1];
    char spool_name[64]; /* "" when there is nothing (any more) to remove */
    char *inline_payload;
    size_t inline_payload_len;
    char profile[RUN_PROFILE_CAP]; /* of a header; "": none */
    char cause[RUN_CAUSE_CAP];     /* of the run */
    char *callback_url;            /* beside the document's; NULL: none */
    char callback_secret[RUN_JOB_CAP];
    struct payload_job *keeping;
    struct scope_defer later;
    struct run *known;
    /* A retry that changes the run's document: to the job's current revision, or to its batch's. */
    bool current, follows_batch;
    uint32_t batch_revision;
    struct digest batch_image;
};

struct request *request_new(struct node *n, enum request_op op, answer_run_fn *fn, void *arg);
struct request *request_find(const struct node *n, uint64_t token); /* NULL: it is answered */
/* These answer, and free it. */
void request_succeed(struct request *r, const struct run *run);
void request_fail(struct request *r, enum answer_code code, unsigned retry_after_s,
                  const struct job_problems *problems, const char *fmt, ...)
    __attribute__((format(printf, 5, 6)));
void request_fail_reused(struct request *r);
void request_fail_store(struct request *r, int status); /* what the store, or the queue, said */
/* The same from the loop, for what is known at once. */
void request_refuse(struct request *r, const struct answer_error *error);
/* Do the job's quota and its tenant's share of the queue let one more run wait? False: answered,
 * and freed. */
bool request_may_wait(struct request *r, const char *job);

/* Resolves the image of r->run, sizes the run, and checks that a node could take it. A submit then
 * goes on to its key, a retry to runs_retry_placeable(). */
void request_find_image(struct request *r);
void runs_retry_placeable(struct request *r);
/* The retry of a batch's run, with the revision and the image that the batch has. */
void runs_retry_batched(struct node *n, const struct run *batch, uint32_t index, answer_run_fn *fn,
                        void *arg);

/* A new run after `earlier`, with this document, which is taken over. The submit's own document and
 * key are not looked at. */
void runs_submit_document(struct node *n, struct job *job, const struct run *earlier,
                          const struct runs_submit_args *s, answer_run_fn *fn, void *arg);
/* A run of a batch, whose job, image and place in the cluster are known. doc: the run's; differs:
 * from the job's. fn may be called at once. */
void runs_submit_batched(struct node *n, const struct run *batch, uint32_t index, uint32_t attempt,
                         struct doc *doc, bool differs, answer_run_fn *fn, void *arg);

/* -- uv_revise.c -- */

struct runs_revise_args {
    const struct caller *caller;
    const struct run *run;
    const struct job *document; /* the run's */
    uint32_t revision;          /* 0: the current one */
};
/* Makes the document that the run would have had at that revision; the callee owns it. A one-off
 * keeps its document. *args is copied, and fn is called from the loop. */
typedef void runs_revised_fn(void *arg, const struct answer_error *error, struct job *document);
void runs_revise(struct node *n, struct scope *scope, const struct runs_revise_args *args,
                 runs_revised_fn *fn, void *arg);

/* -- uv_rights.c -- */

/* May the caller run this earlier document of the job `name` once more? False: *ret says why not.
 */
bool runs_may_repeat(const struct node *n, const struct caller *caller, const char *name,
                     const struct job *old, struct answer_error *ret);

/* -- uv_cancel_replicas.c -- */

/* Waits until a replica of each of these cancelled runs has its record, for a second at most. fn
 * may be called at once. */
typedef void runs_confirmed_fn(void *arg, bool in_time);
void runs_cancel_confirm(struct node *n, struct scope *scope, const struct ulid *ids, size_t len,
                         runs_confirmed_fn *fn, void *arg);
/* Is it the replica of an unfinished run whose owner is absent? */
bool runs_cancel_is_orphan(const struct node *n, const struct run *replica);
/* Cancels such runs, at least one. This node takes over and counts those whose first live replica
 * it has, or with any_replica all. The runs of batches are not counted. */
struct runs_cancelled {
    uint64_t runs, batches;
};
typedef void runs_orphans_fn(void *arg, int status, struct runs_cancelled count);
void runs_cancel_orphans(struct node *n, struct scope *scope, const struct run *const *replicas,
                         size_t len, bool any_replica, runs_orphans_fn *fn, void *arg);

#endif
