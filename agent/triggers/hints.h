/*
 * hints - words that people bring along from other tools, and what to write here instead.
 *
 * Each is the end of a sentence that has said what is wrong: "" or "; …". Pure.
 */
#ifndef AGENT_TRIGGERS_HINTS_H
#define AGENT_TRIGGERS_HINTS_H

#include "common/buf.h"
#include "common/str.h"

const char *trigger_hint_condition(struct str word); /* AND, body, startsWith */
const char *trigger_hint_sender(struct str word);    /* gitea, svix: who signs as another does */
const char *trigger_hint_cron(struct str word);      /* daily, every */
/* cron, webhooks: the list in `triggers` that is meant, or NULL. */
const char *trigger_hint_list(struct str word);
/* PST, UTC+2. Appends; false: it is none of these. */
bool trigger_hint_zone(struct str name, struct buf *out);

#endif
