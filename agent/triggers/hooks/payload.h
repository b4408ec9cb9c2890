/*
 * payload - the body of a web hook, or the data of an event, as the document that conditions look
 * into. Pure.
 */
#ifndef AGENT_TRIGGERS_HOOKS_PAYLOAD_H
#define AGENT_TRIGGERS_HOOKS_PAYLOAD_H

#include "common/err.h"
#include "common/json.h"
#include "common/str.h"

/* type: its Content-Type, or empty. JSON, with a byte order mark or without, or a form when the
 * type says so, also one in parts. 0; or -EINVAL, -E2BIG, -ENOMEM with e: "the payload is not JSON:
 * line 5, column 3: …". */
int trigger_payload_parse(struct str body, struct str type, struct json_doc **ret, struct err *e);

#endif
