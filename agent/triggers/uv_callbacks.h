/*
 * uv_callbacks - outgoing call-backs. A run that ends on this node gets one delivery for each
 * receiver in its document. A delivery is durable, is retried on the schedule in callback.h, can
 * be listed, and can be sent again.
 *
 *   WAITING ──2xx──> DELIVERED          FAILED: no tries are left, or the address is not allowed
 *      │ └──410──> GONE                 OFF: the receiver has answered 410 for this job before
 *      └──no more tries──> FAILED
 *
 * POST /v1/callbacks/{id}/retry leads from any final state back to WAITING.
 *
 * A delivery is an entry of its run's outbox (uv_outbox.h), so it is stored and replicated with the
 * run's end, and sent at least once by whichever node owns the run. Its id consists of the run's
 * id, the attempt that ended, and the receiver's index in the document. So the id is the same on
 * every node and for every try. Its webhook-id is that id, followed by the state unless that is
 * `succeeded`.
 */
#ifndef AGENT_TRIGGERS_UV_CALLBACKS_H
#define AGENT_TRIGGERS_UV_CALLBACKS_H

#include "agent/base/uv_base.h"
#include "agent/triggers/callback.h"
#include "common/err.h"
#include "common/loop/tls.h"

enum {
    CALLBACKS_MAX = 10000, /* deliveries in memory, finished ones included; more wait on disk */
    CALLBACKS_FLYING = 32, /* requests in flight at a time */
    CALLBACKS_TO_ONE = 4,  /* requests in flight to one host and port */
    CALLBACKS_LINK_CAP = SETTINGS_TEXT_MAX + 8,
    CALLBACKS_BODY_MAX = 64 * 1024,
    CALLBACKS_ANSWER_MAX = 64 * 1024, /* most bytes read of a response */
};

struct callbacks;
extern const struct node_part callbacks_part;

/* Sets up the node's call-backs. Call it after the shared table and the store are open. Returns
 * -Exxx if callbacks.ca_file cannot be used. */
int callbacks_start(struct node *n, uint64_t k0, uint64_t k1, struct err *e);
/* Closes the connections to receivers, and calls done(n) when the last has closed. Call it after
 * the node's scope has stopped. */
void callbacks_close(struct node *n, void (*done)(struct node *n));
void callbacks_free(struct node *n);

/* Checks that the document's call-backs are valid and that this node may send to their addresses.
 * Returns 0 or -EINVAL (with an entry in problems and a message in e). */
int callbacks_check_document(struct node *n, struct job *job, struct job_problems *problems,
                             struct err *e);
/* Adds a call-back to a document. url and secret ("": unsigned) are untrusted input. Returns the
 * same errors as callbacks_check_document(). */
int callbacks_add_to_document(struct node *n, struct job *job, const char *url, const char *secret,
                              struct job_problems *problems, struct err *e);
/* Loads the call-backs from the store. Nothing is sent until all of them are loaded. */
void callbacks_load(struct node *n);
void callbacks_resume_sending(
    struct node *n); /* sends what has waited for the node to become active */
/* Fills in the call-back entries for the outbox of a run that has just ended. Returns their number.
 */
size_t callbacks_make_outbox_entries(struct node *n, const struct run *run,
                                     struct run_outbox_entry ret[TRIGGER_CALLBACKS_MAX]);
/* Makes this node list and send the run's call-backs. The run's record must be in this node's
 * store. */
void callbacks_load_outbox(struct node *n, const struct run *run);
/* Counts and reports the call-backs that the run's full outbox has dropped since its count of them
 * was `before`. */
void callbacks_count_dropped(struct node *n, const struct run *run, uint16_t before);
/* Forgets the run's deliveries, because another node owns the run from now on. */
void callbacks_drop_run_deliveries(struct node *n, struct ulid run);
/* Turns the job's receivers that had answered 410 Gone back on. Called when the job is applied on
 * this node. */
void callbacks_on_job_applied(struct node *n, const char *job);
/* Lets the job's next failure be sent to its own chat, because a message was not delivered, or the
 * failure has been acknowledged. */
void callbacks_chat_clear_failure_state(struct node *n, const char *job);
void callbacks_write_metrics(struct node *n, struct buf *out);

/* ---- chat messages that belong to no run ---- */

#define CALLBACKS_DEFAULT \
    ((struct trigger_callback){ .url_secret = TRIGGER_DEFAULT_SECRET, .is_chat = true })
bool callbacks_has_default_receiver(const struct node *n);
/* Returns the dashboard's URL for links in messages, without a slash at its end. */
const char *callbacks_format_dashboard_url(const struct node *n, char dst[CALLBACKS_LINK_CAP]);
/* Returns 0, -EINVAL (no URL) or -EPERM (not public). The message has no part of the URL. */
int callbacks_check_secret_url(const struct node *n, struct str url, struct err *e);
/* failure: why the receiver has not accepted the message, or "". */
typedef void callbacks_sent_fn(void *arg, const char *failure, uint64_t retry_after_s);
/* Tries once to send the text. fn is called from the loop, unless the scope ends first. */
void callbacks_send_chat(struct node *n, struct scope *scope, const struct trigger_callback *to,
                         struct str text, callbacks_sent_fn *fn, void *arg);
/* Sends a sample to the job's chat call-backs or, for "", to the default receiver. Responds with
 * {"receivers": [{"index", "delivered", "detail"}]}. */
void callbacks_test_chat(struct node *n, struct str job, answer_text_fn *fn, void *arg);

/* ---- for the API ---- */

/* Responds with {"callbacks": [...], "more"}, newest first. An empty job or state matches all.
 * limit is 1 to 1,000. */
void callbacks_list(struct node *n, struct str job, struct str state, size_t limit,
                    answer_text_fn *fn, void *arg);
bool callbacks_has_delivery(const struct node *n, struct str id);
const char *callbacks_get_delivery_job(const struct node *n,
                                       struct str id); /* "": unknown id, or no job */
bool callbacks_is_state_name(struct str state);        /* is it "waiting", "delivered", …? */
/* Sends a delivery now, whatever its state, with a fresh count of tries. Responds with the
 * delivery, or with ANSWER_CONFLICT if it is being sent. */
void callbacks_retry(struct node *n, struct str id, answer_text_fn *fn, void *arg);

#endif
