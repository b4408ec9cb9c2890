/*
 * uv_callbacks - call-backs out: a run that ends here makes a delivery per receiver of its
 * document; each is durable, tried by the schedule of agent/triggers/callback.h, listed, and can be
 * sent again.
 *
 *   WAITING ──2xx──> DELIVERED          FAILED: its tries are used up, or its address is closed
 *      │ └──410──> GONE                 OFF: its receiver has answered 410 to this job before
 *      └──no more tries──> FAILED       any end: POST /v1/callbacks/{id}/retry leads back to
 * WAITING
 *
 * A delivery is an entry of its run's outbox (uv_outbox.h), so it is stored and replicated with the
 * end, and sent at least once by whichever node owns the run. Its id is made of the run, the
 * attempt that ended, and the receiver's place in the document: the same at every node and for
 * every try.
 */
#ifndef AGENT_TRIGGERS_UV_CALLBACKS_H
#define AGENT_TRIGGERS_UV_CALLBACKS_H

#include "agent/base/uv_base.h"
#include "agent/triggers/callback.h"
#include "common/err.h"
#include "common/loop/tls.h"

enum {
    CALLBACKS_MAX = 10000, /* deliveries kept, those that are over among them */
    CALLBACKS_FLYING = 32, /* sent at a time */
    CALLBACKS_TO_ONE = 4,  /* of those, to one host and port */
    CALLBACKS_BODY_MAX = 64 * 1024,
    CALLBACKS_ANSWER_MAX = 64 * 1024, /* bytes read of an answer */
};

struct callbacks;
extern const struct node_part callbacks_part;

/* -E… of callbacks.ca_file. After the table and the store are open. */
int callbacks_start(struct node *n, uint64_t k0, uint64_t k1, struct err *e);
/* After the node's scope has stopped; done(n) when the last connection has gone. */
void callbacks_close(struct node *n, void (*done)(struct node *n));
void callbacks_free(struct node *n);

/* Are the document's call-backs sound, and addressed to where this node sends? 0, -EINVAL with a
 * problem and the sentence in e, -ENOMEM. */
int callbacks_check(struct node *n, struct job *job, struct job_problems *problems, struct err *e);
/* Adds one to a document. url and secret ("": unsigned) are from outside. Errors as above. */
int callbacks_add(struct node *n, struct job *job, const char *url, const char *secret,
                  struct job_problems *problems, struct err *e);
/* Takes up the call-backs in the store; nothing is sent before they are all known. */
void callbacks_load(struct node *n);
/* The entries for the outbox of a run that has just ended. Returns how many. */
size_t callbacks_entries(struct node *n, const struct run *run,
                         struct run_outbox_entry ret[TRIGGER_CALLBACKS_MAX]);
/* This node's store has the record: its call-backs are listed and sent here. */
void callbacks_take(struct node *n, const struct run *run);
/* Another node owns the run from now on. */
void callbacks_let_go(struct node *n, struct ulid run);
/* A job was applied here: receivers that had answered 410 are told again. */
void callbacks_applied(struct node *n, const char *job);
void callbacks_metrics(struct node *n, struct buf *out);

/* ---- for the API ---- */

/* {"callbacks": [...], "more"}, the newest first; job, state: empty: any. limit: 1 to 1,000. */
void callbacks_list(struct node *n, struct str job, struct str state, size_t limit,
                    answer_text_fn *fn, void *arg);
bool callbacks_is_here(const struct node *n, struct str id);
const char *callbacks_job_of(const struct node *n, struct str id); /* "": of none, or not here */
bool callbacks_state_ok(struct str state);                         /* "waiting", "delivered", … */
/* Sends it now, whatever became of it, with all its tries before it. Answers with it.
 * ANSWER_CONFLICT: it is being sent. */
void callbacks_retry(struct node *n, struct str id, answer_text_fn *fn, void *arg);

#endif
