/*
 * form - converts application/x-www-form-urlencoded bodies and query strings to JSON documents for
 * conditions. Pure.
 *
 * GitHub, Gitea and Slack put a whole JSON document into the field `payload`; that becomes the
 * document. Otherwise, as with Slack's slash commands, each field becomes a string member.
 */
#ifndef AGENT_TRIGGERS_HOOKS_FORM_H
#define AGENT_TRIGGERS_HOOKS_FORM_H

#include <stdbool.h>

#include "common/buf.h"
#include "common/json.h"
#include "common/str.h"

enum { TRIGGER_FORM_FIELDS_MAX = 256 };  /* further fields are ignored */
enum { TRIGGER_FORM_PAIRS_MAX = 65536 }; /* the same, if repeated names count too */

/* Is the Content-Type that of a URL-encoded form? Parameters such as charset are ignored. */
bool trigger_is_form_content_type(struct str content_type);
/* Takes the next "name=value" off *rest; both stay encoded. */
bool trigger_form_next_field(struct str *rest, struct str *ret_name, struct str *ret_value);
/* Appends the decoded bytes of a field's name or value. */
void trigger_form_decode(struct str s, struct buf *out);
/* Appends the decoded value of the first field of that name. Returns 0, -ENOENT or the buffer's
 * error. */
int trigger_form_get_field(struct str form, const char *name, struct buf *out);
/* Writes the fields as one JSON object. If a name is repeated, the first field wins. */
void trigger_form_to_json(struct str form, struct json_w *w);
/* Converts a form to a JSON document: the JSON in its field `payload`, or else an object of all
 * fields. limits apply to the JSON. Returns 0 or an error of json_parse(). */
int trigger_form_parse(struct str form, const struct json_limits *limits, struct json_doc **ret);

#endif
