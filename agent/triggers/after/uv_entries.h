/* uv_entries - the outbox entries that a run's end gets for the jobs that follow it. */
#ifndef AGENT_TRIGGERS_AFTER_UV_ENTRIES_H
#define AGENT_TRIGGERS_AFTER_UV_ENTRIES_H

#include "agent/triggers/uv_outbox.h"
#include "agent/triggers/uv_triggers_internal.h"

/* Does trigger r wait for this end of the run, by the current documents? */
bool triggers_does_end_match(struct node *n, const struct trigger_ref *r, const struct run *run,
                             const struct run_outbox_entry *end);
/* origin: "" if the run is in no pipeline. */
enum run_outbox_role triggers_choose_entry_role(struct node *n, const char *origin,
                                                const struct trigger_after *a);
/* Makes an outbox entry for each job that follows `prior`, and returns their number. If there are
 * too many jobs, `rest` (a RUN_OUTBOX_AFTER entry) stands for the remainder. Fan-ins get their own
 * entries first: they may wait for weeks, and jobs that shared their entry would start again once
 * their idempotency keys have expired. A root also gets its pipeline's entry. */
size_t triggers_make_follower_entries(struct node *n, const struct run *prior,
                                      const struct run_outbox_entry *rest,
                                      struct run_outbox_entry ret[TRIGGERS_AFTER_ENTRIES_MAX]);

#endif
