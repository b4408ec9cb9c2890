/*
 * variables - builds the overrides (JOB_OVERRIDE) for a run that a web hook or an event starts: the
 * trigger's own options, plus HOOK_… or CE_… variables in "env". Pure.
 */
#ifndef AGENT_TRIGGERS_HOOKS_VARIABLES_H
#define AGENT_TRIGGERS_HOOKS_VARIABLES_H

#include "agent/triggers/cloudevent.h"
#include "agent/triggers/triggers.h"

enum {
    /* a buffer limit that always suffices for the output of the functions below */
    TRIGGER_VARIABLES_TEXT_MAX = 192 * 1024,
    TRIGGER_PARAMETERS_MAX = 64, /* further query parameters are only in HOOK_QUERY */
};

/* Appends overrides with variables for the headers that the hook lists, for the query (HOOK_QUERY),
 * and for each parameter (HOOK_QUERY_NAME). query must have its secrets removed. Appends nothing if
 * there are no variables and no options. size is that of the run's input; 0: unknown. */
void trigger_write_hook_variables(const struct trigger_hook *h,
                                  const struct trigger_hook_request *req, struct str query,
                                  uint64_t size, struct buf *out);
void trigger_write_event_variables(const struct trigger_event *t,
                                   const struct trigger_cloudevent *ev, struct buf *out);

#endif
