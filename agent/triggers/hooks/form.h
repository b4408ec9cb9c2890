/*
 * form - bodies of the type application/x-www-form-urlencoded, and query strings, as documents for
 * conditions. Pure.
 *
 * GitHub, Gitea and Slack put a whole JSON document into the field `payload`: then that is the
 * document. Slack's slash commands and others send fields: they are an object's members, all texts.
 */
#ifndef AGENT_TRIGGERS_HOOKS_FORM_H
#define AGENT_TRIGGERS_HOOKS_FORM_H

#include <stdbool.h>

#include "common/buf.h"
#include "common/json.h"
#include "common/str.h"

enum { TRIGGER_FORM_FIELDS_MAX = 256 }; /* further ones are passed over */

/* Does a Content-Type name such a form? Parameters (charset) do not count. */
bool trigger_form_is(struct str content_type);
/* Takes the next "name=value" off *rest; both stay encoded. */
bool trigger_form_next(struct str *rest, struct str *ret_name, struct str *ret_value);
/* Appends the bytes that an encoded name or value stands for. */
void trigger_form_decode(struct str s, struct buf *out);
/* Appends the decoded bytes of the first field of that name; -ENOENT, or the buf's error. */
int trigger_form_field(struct str form, const char *name, struct buf *out);
/* Writes the fields as one object; of several with one name the first counts. */
void trigger_form_to_json(struct str form, struct json_w *w);
/* The form's document, as above. limits: of the JSON in it. 0, or as json_parse(). */
int trigger_form_parse(struct str form, const struct json_limits *limits, struct json_doc **ret);

#endif
