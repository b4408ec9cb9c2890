/*
 * hints - recognizes words from other tools in a job document, and suggests what to write instead.
 *
 * A hint is a suffix for an error message: "; …", or "" when there is no hint. Pure.
 */
#ifndef AGENT_TRIGGERS_HINTS_H
#define AGENT_TRIGGERS_HINTS_H

#include "common/buf.h"
#include "common/str.h"

const char *trigger_get_condition_hint(struct str word); /* for AND, body, startsWith, … */
const char *trigger_get_sender_hint(struct str word); /* for gitea, svix, …: the `verify` to use */
const char *trigger_get_cron_hint(struct str word);   /* for daily, every, … */
/* For a word such as "cron" or "webhooks", returns the member of `triggers` that is meant, or NULL.
 */
const char *trigger_suggest_kind_name(struct str word);
/* Appends a hint for a time zone name such as PST or UTC+2. Returns false if there is no hint for
 * the name. */
bool trigger_add_time_zone_hint(struct str name, struct buf *out);

#endif
