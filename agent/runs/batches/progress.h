/* progress - the progress of a batch: the states of its runs, and how many more may begin. Pure. */
#ifndef AGENT_RUNS_BATCHES_PROGRESS_H
#define AGENT_RUNS_BATCHES_PROGRESS_H

#include "agent/jobs/batch.h"

enum {
    /* Limit for a batch's runs in the queue. It is high enough to keep free slots busy, and low
     * enough that the job's other runs do not wait for the whole batch. */
    PROGRESS_WAITING_MAX = 128,
    PROGRESS_MISSING = RUN_STATE_COUNT, /* the run has not been created yet */
    PROGRESS_AGAIN,                     /* the run has ended, and is to be retried */
};

struct progress {
    struct batch_rules rules;
    uint32_t len;
    uint8_t *states; /* per run: an enum run_state, PROGRESS_MISSING or PROGRESS_AGAIN */
    uint32_t counts[PROGRESS_AGAIN + 1];
    uint32_t next; /* no run before this index is MISSING or AGAIN */
    bool stopped;  /* no further run may begin */
};

/* Sets up *p for a batch of `len` runs, none of which exists yet. */
void progress_init(struct progress *p, uint32_t len, const struct batch_rules *rules);
void progress_release(struct progress *p);
void progress_set_run_state(struct progress *p, uint32_t index, uint8_t state);
/* Returns how many more runs may begin now. */
uint32_t progress_count_free_run_slots(const struct progress *p);
/* Like progress_count_free_run_slots(), but without the limit PROGRESS_WAITING_MAX, and counting
 * only runs that are still to begin. */
uint32_t progress_count_startable_runs(const struct progress *p);
/* Returns the index of the next run to begin, or p->len if none is left. */
uint32_t progress_find_next_run_to_start(struct progress *p);
uint32_t progress_count_unfinished_runs(
    const struct progress *p); /* runs that have begun and not ended */
uint32_t progress_count_failed(const struct progress *p);
/* Have enough runs failed or succeeded for the rule stop_after to stop the batch? */
bool progress_is_stop_rule_met(const struct progress *p);
bool progress_has_batch_ended(const struct progress *p);
/* Have all runs succeeded, or as many as the rule stop_after asks for? */
bool progress_has_batch_succeeded(const struct progress *p);
/* Writes the counts by state into the batch's record. Runs that are still to begin count as queued,
 * or as cancelled once the batch is over. */
void progress_copy_counts_to_record(const struct progress *p, struct run *batch);

#endif
