/*
 * progress - how far a batch is: the states of its runs, and how many more may begin. Pure.
 */
#ifndef AGENT_RUNS_BATCHES_PROGRESS_H
#define AGENT_RUNS_BATCHES_PROGRESS_H

#include "agent/jobs/batch.h"

enum {
    /* Runs of a batch that wait in the queue: enough that no free slot waits for the next, and few,
     * so that others of the job do not wait for all of them. */
    PROGRESS_WAITING_MAX = 128,
    PROGRESS_MISSING = RUN_STATE_COUNT, /* the run is still to be made */
    PROGRESS_AGAIN,                     /* it has ended, and is to be tried again */
};

struct progress {
    struct batch_rules rules;
    uint32_t len;
    uint8_t *states; /* by index: enum run_state, or one of the above */
    uint32_t counts[PROGRESS_AGAIN + 1];
    uint32_t next; /* none before it is MISSING or AGAIN */
    bool stopped;  /* no other begins */
};

/* -ENOMEM. */
int progress_init(struct progress *p, uint32_t len, const struct batch_rules *rules);
void progress_release(struct progress *p);
void progress_set(struct progress *p, uint32_t index, uint8_t state);
/* How many may begin now. */
uint32_t progress_room(const struct progress *p);
/* How many that have not begun could, if any number of them might wait in the queue. */
uint32_t progress_ahead(const struct progress *p);
/* The next that is to begin; len: none is left. */
uint32_t progress_next(struct progress *p);
uint32_t progress_live(const struct progress *p); /* begun, and not ended */
uint32_t progress_failed(const struct progress *p);
/* Does the rule stop_after say that this is enough? */
bool progress_is_enough(const struct progress *p);
bool progress_is_over(const struct progress *p);
/* All that were to succeed did. */
bool progress_is_good(const struct progress *p);
/* In the record of the batch. Those that are not made wait, or are cancelled once it is over. */
void progress_report(const struct progress *p, struct run *batch);

#endif
