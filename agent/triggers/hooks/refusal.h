/* refusal - says why the condition of a web hook or an event does not hold. Pure. */
#ifndef AGENT_TRIGGERS_HOOKS_REFUSAL_H
#define AGENT_TRIGGERS_HOOKS_REFUSAL_H

#include "agent/triggers/conditions/when.h"

/* Writes the message for the sender. It names `blame`, the path from trigger_eval_with_reason(),
 * but no value. payload is the error from parsing the payload, which is named instead if it is the
 * cause.
 */
void trigger_explain_refusal_to_sender(struct str blame, const struct err *payload,
                                       char dst[ERR_TEXT_MAX]);
/* Writes the message for the delivery log: every false comparison with its values. `shown` are the
 * same variables as `values`, without their secrets. */
void trigger_explain_refusal_to_owner(const struct trigger_when *when,
                                      const struct json *const *values,
                                      const struct json *const *shown,
                                      struct trigger_when_work *work, const struct err *payload,
                                      char dst[ERR_TEXT_MAX]);
/* Writes the message for a condition that is undecided. payload is the error from parsing the
 * payload; without one, the query was the cause. */
void trigger_explain_unread_input(const struct err *payload, char dst[ERR_TEXT_MAX]);

#endif
