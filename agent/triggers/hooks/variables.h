/*
 * variables - what a web hook or an event tells its run beside the payload, as the options of that
 * run (JOB_OVERRIDE): the trigger's own options, and HOOK_… or CE_… in "env". Pure.
 */
#ifndef AGENT_TRIGGERS_HOOKS_VARIABLES_H
#define AGENT_TRIGGERS_HOOKS_VARIABLES_H

#include "agent/triggers/cloudevent.h"
#include "agent/triggers/triggers.h"

enum {
    TRIGGER_VARIABLES_TEXT_MAX = 192 * 1024, /* always enough for `out` below */
    TRIGGER_PARAMETERS_MAX = 64,             /* further ones are only in HOOK_QUERY */
};

/* The headers that the hook names, the query as HOOK_QUERY, and each parameter as HOOK_QUERY_NAME.
 * query: without its secrets. Appends nothing when there is nothing to say. */
void trigger_variables_of_hook(const struct trigger_hook *h, const struct trigger_hook_request *req,
                               struct str query, struct buf *out);
void trigger_variables_of_event(const struct trigger_event *t, const struct trigger_cloudevent *ev,
                                struct buf *out);

#endif
