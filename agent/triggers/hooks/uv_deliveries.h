/*
 * uv_deliveries - the log of the web hook requests ("deliveries") that this node received in the
 * last days, with their results. They can be listed, inspected and redelivered. Used by uv_hooks.c
 * and uv_arrivals.c.
 *
 * A delivery is created when the request arrives, gets its result once, and is then written in the
 * background. Writes and reads go through one serial queue, so a read sees all earlier deliveries.
 */
#ifndef AGENT_TRIGGERS_HOOKS_UV_DELIVERIES_H
#define AGENT_TRIGGERS_HOOKS_UV_DELIVERIES_H

#include "agent/base/uv_base.h"
#include "agent/triggers/hooks/sys_deliveries.h"
#include "agent/triggers/uv_triggers.h"

enum {
    DELIVERIES_MAX = 1000,
    DELIVERIES_REFUSED_MAX = 100,
    DELIVERIES_BYTES_MAX = 64 * 1024 * 1024,
    DELIVERIES_SHOWN_MAX = 1024 * 1024, /* most bytes of a body shown in a response */
};

/* Pseudo-headers, as in HTTP/2, that store a delivery's method (unless it is POST) and path (unless
 * it is empty). */
#define DELIVERY_METHOD ":method"
#define DELIVERY_PATH ":path"
#define DELIVERY_CLIENT ":client" /* triggers_hook_call.client */

struct deliveries;

struct delivery {
    struct list link;
    struct delivery_row row; /* its strings point to the members below */
    char id[ULID_TEXT_CAP];
    char job[RUN_JOB_CAP];
    char hook[TRIGGER_NAME_MAX + 1];
    char sender[128];
    char asked_by[TOKEN_NAME_CAP]; /* name of the token that asked for a redelivery; not stored */
    char run[ULID_TEXT_CAP];
    char detail[ERR_TEXT_MAX];
    struct buf headers;
    struct buf query;
    char *body;
};

/* Opens the log. If the database cannot be opened, a warning is logged and no deliveries are
 * stored. The log ends with the node's scope, and then writes what is still waiting. */
struct deliveries *triggers_open_delivery_log(struct node *n);

/* Creates the delivery for a request. With `whole` it keeps the headers (except secret ones), the
 * query and the body. The caller must have removed the secrets from the query. */
struct delivery *triggers_delivery_new(struct node *n, const struct triggers_hook_call *call,
                                       bool whole);
/* Gives the delivery a new id and time, for a redelivery. */
void triggers_prepare_redelivery(struct node *n, struct delivery *d);
struct delivery *triggers_delivery_from_row(const struct delivery_row *r); /* copies the row */
void triggers_delivery_free(struct delivery *d);
/* Sets the result and queues the delivery for writing. Takes ownership of d. run is the run's id,
 * or NULL. */
void triggers_deliveries_add(struct deliveries *x, struct delivery *d, enum delivery_result result,
                             const struct ulid *run, const char *detail);
/* Deletes the deliveries of a deleted run, because they hold its payload. */
void triggers_deliveries_delete(struct node *n, const struct run *run);

/* Receives the stored delivery that is to be redelivered. Ownership of d passes to the callee. */
typedef void deliveries_again_fn(struct node *n, struct delivery *d, answer_run_fn *fn, void *arg);
void triggers_repeat_delivery(struct deliveries *x, const struct caller *caller, struct str id,
                              deliveries_again_fn *again, answer_run_fn *fn, void *arg);

/* -- uv_deliveries_run.c -- */

/* Appends the JSON object that the run's document keeps about the delivery. is_wrapped: the run's
 * payload is a function URL event that contains the body. */
void triggers_write_delivery_for_run(const struct delivery *d, bool is_wrapped, struct buf *out);
/* Called when this node adopts a run. If a web hook started the run, its delivery is added to this
 * node's log in the background. */
void triggers_log_delivery_of_adopted_run(struct node *n, const struct run *run);

#endif
