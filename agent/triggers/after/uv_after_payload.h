/*
 * uv_after_payload - turns the outputs or result files of runs into the payload of the job that
 * follows them, or into its batch, and evaluates the trigger's condition. The payload has every
 * byte that the records name, or is an error. The data is linked, or copied from file to file,
 * never into memory as a whole. Used by uv_after.c.
 */
#ifndef AGENT_TRIGGERS_AFTER_UV_AFTER_PAYLOAD_H
#define AGENT_TRIGGERS_AFTER_UV_AFTER_PAYLOAD_H

#include "agent/triggers/pipelines/pipeline.h"
#include "agent/triggers/uv_triggers_internal.h"

struct triggers_payload {
    /* The code is 0, -ENODATA (the payload can never be made), -EAGAIN (a part may still come), or
     * an error of the store, the disk or a peer. */
    struct err error;
    uint32_t awaited; /* with -EAGAIN: the node that may have the part; 0: none */
    bool is_skipped;  /* the trigger's condition is false, so no run is to start */
};

/* Begins to make the payload from the run of `end`, or if `join` is not NULL from that view's
 * newest steps. Calls fn when the result is filled in. The result has its own scope, a child of
 * `scope`, whose end removes the file. */
struct triggers_payload *triggers_payload_make(struct node *n, struct scope *scope,
                                               const struct trigger_after *a,
                                               const struct triggers_follower *end,
                                               const struct pipeline_view *join,
                                               void (*fn)(void *arg), void *arg);
/* Does the trigger read anything of the preceding runs? */
bool triggers_payload_is_needed(const struct trigger_after *after);
/* Gives the payload, or its error, to a submit. The submit must follow at once. */
void triggers_attach_payload_to_submit(struct triggers_payload *payload,
                                       struct runs_submit_args *submit);

#endif
