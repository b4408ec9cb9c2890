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
#include "common/form.h"
#include "common/json.h"
#include "common/str.h"

enum {
    TRIGGER_FORM_FIELDS_MAX = 256,
    TRIGGER_FORM_PAIRS_MAX = 65536, /* fields, if repeated names count too */
};

/* Writes the fields as one JSON object. If a name is repeated, the first field wins. Returns false
 * if fields beyond a limit were left out. */
bool trigger_form_to_json(struct str form, struct json_w *w);
/* Converts a form to a JSON document: the JSON in its field `payload`, or else an object of all
 * fields. limits apply to the JSON. Returns 0, -E2BIG, -ENOBUFS or an error of json_parse(). */
int trigger_form_parse(struct str form, const struct json_limits *limits, struct json_doc **ret,
                       struct err *e);

#endif
