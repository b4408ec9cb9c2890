/* bindings - the values of the variables in the condition of a web hook or an event. Pure. */
#ifndef AGENT_TRIGGERS_HOOKS_BINDINGS_H
#define AGENT_TRIGGERS_HOOKS_BINDINGS_H

#include "agent/triggers/triggers.h"

struct trigger_bindings {
    struct json_doc *docs[2]; /* the documents that own the values; each may be NULL */
    /* in the order of the names that the condition was compiled with */
    const struct json *values[3];
    unsigned unread; /* see struct trigger_when_work */
};

/* Returns NULL if text is not JSON. */
struct json_doc *trigger_bindings_parse_text(const struct buf *text);
/* Returns NULL if doc is NULL. */
const struct json *trigger_bindings_get_root(const struct json_doc *doc);
void trigger_bindings_release(struct trigger_bindings *b);
/* Evaluates a condition with these variables, for a trigger's test. A NULL condition always holds.
 * If the result is false, *ret_why says why. */
bool trigger_bindings_meet_condition(const struct trigger_when *when,
                                     const struct trigger_bindings *b, const char **ret_why);

#endif
