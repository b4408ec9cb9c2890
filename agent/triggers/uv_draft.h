/*
 * uv_draft - the triggers as they would be after a deploy, for checks that change nothing.
 *
 * Between begin and end, triggers_find(), the search for circles and the search for joins see a
 * separate index instead of the node's. Control must not return to the loop in between.
 */
#ifndef AGENT_TRIGGERS_UV_DRAFT_H
#define AGENT_TRIGGERS_UV_DRAFT_H

#include "agent/triggers/uv_triggers.h"

void triggers_draft_init(struct node *n);
/* Adds a job with a document's member "triggers", which may be NULL. The first job of a name
 * counts. Returns false if the name or the triggers are invalid. */
bool triggers_draft_add_job(struct node *n, struct str name, const struct json *triggers);
/* Adds the registered jobs that the draft's jobs come after, directly or not, as far as their names
 * begin with the prefix. */
void triggers_draft_add_preceding_jobs(struct node *n, const char *prefix);
void triggers_draft_free(struct node *n);

#endif
