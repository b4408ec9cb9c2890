/*
 * node - one machine of the cluster, as api/ sees it: the headers of its parts, and what belongs to
 * none of them.
 *
 * All calls are for the loop's thread; answers come as agent/base/answer.h says.
 */
#ifndef AGENT_NODE_NODE_H
#define AGENT_NODE_NODE_H

#include "agent/base/uv_base.h"
#include "agent/base/uv_feed.h"
#include "agent/cluster/uv_cluster.h"
#include "agent/cluster/uv_roster.h"
#include "agent/executor/uv_executor.h"
#include "agent/executor/uv_learn.h"
#include "agent/runs/uv_runs.h"
#include "agent/supply/uv_supply.h"
#include "agent/triggers/uv_callbacks.h"
#include "agent/triggers/uv_triggers.h"

/* -- jobs -- */

/* document: the JSON text as sent. if_match: 0, or the revision that must be current. */
void node_job_put(struct node *n, const struct caller *caller, struct str name, struct str document,
                  uint32_t if_match, answer_job_fn *fn, void *arg);
/* What a client can say about its change of a job. */
struct node_change {
    uint32_t if_match;
    bool is_refreshed; /* the client has just had the image's upstream asked */
    /* The change is part of a deploy that began age_ms ago. It is refused if a change of the job
     * that began later has overtaken it, unless it changes nothing. */
    bool is_deploy;
    uint64_t age_ms;
    /* A hash of what the image was built from; 0: none. Two installs of one source give different
     * images, but neither overtakes the other. */
    uint64_t source;
};
/* node_job_put() with all of those options. */
void node_job_put_with(struct node *n, const struct caller *caller, struct str name,
                       struct str document, const struct node_change *how, answer_job_fn *fn,
                       void *arg);
/* Answers with the document as it would be kept, or with what is wrong; changes nothing. */
void node_job_check(struct node *n, const struct caller *caller, struct str name,
                    struct str document, answer_job_fn *fn, void *arg);
void node_job_get(struct node *n, struct str name, uint32_t revision /* 0: newest */,
                  answer_job_fn *fn, void *arg);
void node_job_delete(struct node *n, struct str name, uint32_t if_match, answer_job_fn *fn,
                     void *arg);
void node_job_delete_with(struct node *n, struct str name, const struct node_change *how,
                          answer_job_fn *fn, void *arg);

void node_job_list(struct node *n, struct str after, size_t limit, answer_jobs_fn *fn, void *arg);
/* The job's revisions on this node with numbers less than `below`, newest first. */
void node_job_list_revisions(struct node *n, struct str name, uint32_t below, size_t limit,
                             answer_jobs_fn *fn, void *arg);

/* {"lacks": [a sentence for each thing that a run of this job would miss now]}: its image, secrets,
 * the jobs that it comes after, a node for it. */
void node_job_lacks(struct node *n, struct str name, answer_text_fn *fn, void *arg);

/* A document, and what else its deploy changes. The lists are given by their first elements. */
struct node_preview_args {
    const struct json *document;
    const struct json *applied; /* other documents; only "name", "files" and "triggers" are read */
    const struct json *deleted; /* names of jobs */
    bool pushes_image;
};
/* Does node_job_check() and node_job_lacks() as if the deploy were done, and changes nothing.
 * Answers {"document", "notes", "lacks"}, and "missing" if an image or secret does not exist. */
void node_job_preview(struct node *n, const struct caller *caller, struct str name,
                      const struct node_preview_args *args, answer_text_fn *fn, void *arg);

/* -- a backup of the cluster -- */

/* "jobs", "images", "secrets", "tokens", "quotas", "pools", "pauses" or "key"; NULL for any other
 * name. */
struct node_backup_kind;
const struct node_backup_kind *node_backup_kind(struct str name);
/* {"records": [{"name", "value"}], "next": …}: about 2 MiB of the records whose names follow
 * `after`. */
void node_backup_page(struct node *n, const struct node_backup_kind *kind, const char *after,
                      answer_text_fn *fn, void *arg);
struct node_restore_options {
    bool check_only; /* answer the same, and change nothing */
    bool replace;    /* also undo the change or removal of a secret, or a token's revocation */
};
/* Writes one record anew; not a token, an image or the key. A job's schedules are paused, and the
 * answer lists them as "paused". */
void node_backup_restore(struct node *n, const struct node_backup_kind *kind, struct str name,
                         const struct json *record, struct node_restore_options options,
                         answer_text_fn *fn, void *arg);

/* -- other nodes -- */

/* What a peer asks of this node: the bodies and answers are agent/cluster/peer_msg.h's. */
enum node_ask {
    NODE_ASK_OFFER,     /* will you take this run? */
    NODE_ASK_CANCEL,    /* end it */
    NODE_ASK_CHECK,     /* do you have these? */
    NODE_ASK_STARTED,   /* it runs */
    NODE_ASK_END,       /* it has ended */
    NODE_ASK_PROBE,     /* how busy are you? */
    NODE_ASK_REPLICATE, /* keep copies of these (agent/cluster/peer_replica.h) */
    NODE_ASK_COPIES,    /* we have copies of these: what became of them? */
    NODE_ASK_WHERE,     /* who has this run? */
    NODE_ASK_RESULTS,   /* what have the runs of this batch left? (runs/reports/uv_results.h) */
    NODE_ASK_ADOPT,     /* we are leaving: own these from now on */
    NODE_ASK_LACKING,   /* how many of your runs lack a replica now that we leave? */
    NODE_ASK_JOB_LOCK,  /* may we change this job's document now? */
    NODE_ASK_RECHECK,   /* we adopted ended runs of yours while you were away */
    NODE_ASK_EVICTED,   /* our retention has deleted these runs for their size */
    NODE_ASK_CLAIM,     /* a key for the whole cluster */
    NODE_ASK_LEASE,     /* these are our tickets: which get a permit? (agent/lease/lease_wire.h) */
    NODE_ASK_ROOM,      /* keep what becomes free for this run */
    NODE_ASK_HOLD,      /* start no run of this job: its cancel follows */
    NODE_ASK_LINK,      /* this run's payload is an output that you wrote */
    NODE_ASK_STEPS,     /* which records of this pipeline do you have? */
    NODE_ASK_PIPELINE,  /* cancel or retry this pipeline, or this step of it */
    NODE_ASK_PROBLEMS,  /* which problems do only you know? */
    NODE_ASK_WORK,      /* which of your runs wait or run, and how long would they take? */
};
/* from: who asks, as it was authenticated. Any answer_error is said before anything was taken. */
void node_peer_asks(struct node *n, enum node_ask ask, struct str from, struct str body,
                    answer_text_fn *fn, void *arg);

/* What the shared table has of that member, as its part of a Status: an object with `nodes` and,
 * while it is alive, the counts that it tells. Asks nobody. false: not all of it is known (it has
 * just come, is of a version that does not tell it, or is no agent or not alive). */
bool node_member_status(struct node *n, const struct member *p, struct buf *out);
/* The same for a node of the roster that does not answer: `nodes` only. */
void node_absent_status(struct node *n, const struct roster_absent *absent, struct buf *out);
/* Where a member's API is: HOST:PORT. */
enum { NODE_ADDRESS_CAP = 96 };
const char *node_member_address(const struct member *m, char dst[NODE_ADDRESS_CAP]);

/* -- the node itself -- */

void node_self_json(struct node *n, struct json_w *w);           /* Node */
void node_status(struct node *n, answer_text_fn *fn, void *arg); /* Status */
/* A Status that counts only the jobs whose names begin with the prefix. */
void node_tenant_status(struct node *n, const char *prefix, answer_text_fn *fn, void *arg);
/* Appends `text`, which is a Profile or a ProfileList, with each profile's ranking. */
void node_write_rankings(struct node *n, struct str text, struct buf *out);
/* Appends {"caches": […]}: this node's of that job and that name, where empty means any. With
 * `forget`, which needs a job, no later run finds them. -Exxx: the launcher is not there. */
int node_caches(struct node *n, struct str job, struct str name, bool forget, struct buf *out);
/* Prometheus text. The API appends its own families. */
void node_metrics(struct node *n, struct buf *out);

#endif
