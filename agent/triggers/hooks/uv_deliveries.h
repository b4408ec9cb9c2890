/*
 * uv_deliveries - what came to this node's web hooks in the last days, and what became of it: for
 * lists, to be looked at, and to be sent again. For uv_hooks.c and uv_arrivals.c.
 *
 * A delivery is made when it comes, says its result once, and is written down soon after; nobody
 * waits for that. Writes and reads go through one serial queue, so a read sees what came before.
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
    DELIVERIES_SHOWN_MAX = 1024 * 1024, /* bytes of a body in an answer */
};

/* Kept among a delivery's headers, as HTTP/2 has them, when they are not POST and empty. */
#define DELIVERY_METHOD ":method"
#define DELIVERY_PATH ":path"

struct deliveries;

struct delivery {
    struct list link;
    struct delivery_row row; /* its texts are below */
    char id[ULID_TEXT_CAP];
    char job[RUN_JOB_CAP];
    char hook[TRIGGER_NAME_MAX + 1];
    char sender[128];
    char asked_by[TOKEN_NAME_CAP]; /* the token that has it taken once more; not stored */
    char run[ULID_TEXT_CAP];
    char detail[ERR_TEXT_MAX];
    struct buf headers;
    struct buf query;
    char *body;
};

/* A file that cannot be opened is a warning: then nothing is kept. It ends with the node's scope,
 * and writes what is left. */
struct deliveries *triggers_deliveries_start(struct node *n);

/* whole: with headers (but for secrets), query and body; the caller has taken the secrets out of
 * the query. */
struct delivery *triggers_delivery_new(struct node *n, const struct triggers_hook_call *call,
                                       bool whole);
/* It comes once more: with an id and a time of its own. */
void triggers_delivery_renew(struct node *n, struct delivery *d);
struct delivery *triggers_delivery_of(const struct delivery_row *r); /* a copy */
void triggers_delivery_free(struct delivery *d);
/* Takes it over. run: its id, or NULL. */
void triggers_deliveries_add(struct deliveries *x, struct delivery *d, enum delivery_result result,
                             const struct ulid *run, const char *detail);

/* One that is to be sent again, as it came; d is the callee's. */
typedef void deliveries_again_fn(struct node *n, struct delivery *d, answer_run_fn *fn, void *arg);
void triggers_deliveries_again(struct deliveries *x, const struct caller *caller, struct str id,
                               deliveries_again_fn *again, answer_run_fn *fn, void *arg);

/* -- uv_deliveries_run.c -- */

/* What the run's document keeps of it, as a JSON object. is_wrapped: the run's payload is the event
 * of a function URL, with the body in it. */
void triggers_delivery_for_run(const struct delivery *d, bool is_wrapped, struct buf *out);
/* This node has adopted the run: the delivery that started it, if any, is listed here soon. */
void triggers_deliveries_adopted(struct node *n, const struct run *run);

#endif
