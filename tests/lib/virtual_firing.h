/*
 * virtual_firing - the clients and faults of a cluster with triggers, as steps for random worlds
 * and for scenarios. Each step is recorded in the model of virtual_due.h, which has the checks.
 */
#ifndef TESTS_LIB_VIRTUAL_FIRING_H
#define TESTS_LIB_VIRTUAL_FIRING_H

#include "tests/lib/virtual_due.h"
#include "tests/lib/virtual_script.h"

enum firing_fault {
    FIRING_CRASH,   /* the process is killed */
    FIRING_POWER,   /* the machine goes down */
    FIRING_RESTART, /* the process ends in order, without a good-bye */
    FIRING_STOP,    /* it drains, says good-bye and ends */
    FIRING_DRAIN,
    FIRING_SPLIT,      /* the hosts have no network; they must be fewer than half */
    FIRING_FULL_QUEUE, /* on all nodes */
    FIRING_NO_IMAGE,   /* on all nodes */
    FIRING_FAULTS
};
enum { FIRING_ALL_HOSTS = 0xff };

/* Starts a cluster. Its schedules will end after so many seconds. */
void firing_begin(uint64_t seed, uint32_t nodes, uint32_t seconds);
bool firing_is_over(void);
/* Waits until the schedules and all runs have ended, checks the model, and stops the cluster. */
struct due_totals firing_end(void);

/* These change the draft of a job's document, as does a change of a trigger's `spec`. */
struct due_trigger *firing_add(const struct due_spec *spec); /* at the top of its list */
void firing_move_to_top(struct due_trigger *t);
void firing_remove(struct due_trigger *t);
bool firing_is_of_job(const struct due_trigger *t, const char *job); /* and not removed */

/* These ask any active node and wait for its answer. Without one, the draft is discarded. */
void firing_apply(const char *job);
void firing_delete_job(const char *job);
void firing_pause(struct due_trigger *t, bool paused);
void firing_pause_job(const char *job, bool paused);

/* Publishes a sensor's next message. Each topic of a sensor with a threshold and without `for` gets
 * four readings: high, high, low, high. Other sensors get one message on each topic. */
void firing_publish(struct due_trigger *t);
void firing_call_hook(struct due_trigger *t);
bool firing_submit(const char *job); /* returns whether the run was accepted */
void firing_submit_batch(void);      /* of the job "batch", with "then" as its `then` */
unsigned firing_count_changes(void); /* of the states of all runs, so far */
bool firing_has_submit_ended(void);  /* the run of the last firing_submit() */

const char *firing_fault_name(enum firing_fault fault);
void firing_begin_fault(enum firing_fault fault, unsigned hosts); /* a bit for each host */
void firing_end_fault(void);
/* Is the cluster whole again? A fault counts until this has returned true. */
bool firing_has_recovered(void);

#endif
