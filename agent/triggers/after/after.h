/*
 * after - the logic of `after` triggers: which ends of other jobs a job waits for. Pure.
 */
#ifndef AGENT_TRIGGERS_AFTER_AFTER_H
#define AGENT_TRIGGERS_AFTER_AFTER_H

#include <stdbool.h>
#include <stdint.h>

#include "agent/jobs/run.h"
#include "agent/triggers/triggers.h"
#include "common/ids.h"

/* Does the trigger wait for this outcome of this job, alone or as part of a fan-in? */
bool trigger_after_matches_outcome(const struct trigger_after *a, const char *job,
                                   enum trigger_after_on end);
/* Returns how the run had ended when it got this outbox entry. */
enum trigger_after_on trigger_after_classify_run_end(const struct run *run,
                                                     const struct run_outbox_entry *end);
/* Returns the trigger with this `place`, or NULL. set may be NULL. */
const struct trigger_after *trigger_after_find_by_position(const struct trigger_set *set,
                                                           size_t place);

/* Returns the number under which a round has the job: its lowest value in a->rows, since a document
 * may name a job twice. Returns a->jobs_len if the trigger does not wait for the job. */
size_t trigger_after_find_row(const struct trigger_after *a, const char *job);
/* Returns a bit for each of these numbers. */
uint32_t trigger_after_list_rows(const struct trigger_after *a);
/* Returns the job that has this value in a->rows. */
const char *trigger_after_get_job(const struct trigger_after *a, size_t row);
/* Stands for the trigger's creation, its jobs and their outcome. The ends that were counted for a
 * trigger stay valid after an edit that keeps the hash. */
uint32_t trigger_after_hash_dependencies(const struct trigger_after *a);

#endif
