/*
 * virtual_duties - the clients of the worlds in virtual_sick.h, and what the cluster owes them.
 * There are schedules, jobs with `concurrency: 1`, and delayed runs. These checks apply all the
 * time:
 *
 *   - A run that is due starts within cluster.lease and DUTIES_MARGIN_S, and so does each schedule.
 *   - A delayed run does not start early, and no planned time has two runs.
 *   - Two runs of a limited job do not overlap.
 *   - Nothing that was withdrawn is executed or fired.
 */
#ifndef TESTS_LIB_VIRTUAL_DUTIES_H
#define TESTS_LIB_VIRTUAL_DUTIES_H

#include "tests/lib/virtual_cluster.h"

enum { DUTIES_MARGIN_S = 30, DUTIES_DELAY_S = 20 };
#define DUTIES_RUNNER_LABEL "pool=spot"

/* What the present fault excuses. */
struct duties_excuses {
    unsigned hosts; /* a bit for each: runs that it accepts now are due when the fault has ended */
    unsigned crashing; /* a bit for each host whose process may be killed at any moment */
    bool waiting;      /* there is no healthy majority, so nothing is due */
    bool second_half;  /* the first of two nodes is silent, so runs with limits are not due */
    uint32_t extra_s;  /* the fault takes so much longer to detect */
    bool split;        /* two nodes cannot agree on keys, so both may fire a schedule */
    bool small_disk;   /* retention may delete runs, and a job in results_fill_disk need not fire */
    bool timing;       /* no node knows the time, so runs may start early */
    /* A single node whose clock was ahead has fired these times already, and fires each once. */
    struct duties_period {
        uint64_t from_us, to_us;
    } fired[4];
    size_t fired_len;
};
extern struct duties_excuses duties_excuses;

/* Registers the jobs in a cluster that has formed. The hosts after the members are runners. */
void duties_start(uint32_t members);
void duties_watch_node(struct virtual_host *h); /* call it at each start of a node */
/* Lets a second pass, in which clients may submit. */
void duties_pass_second(void);
void duties_submit_limited(void); /* two runs of each limited job */
void duties_submit_burst(uint32_t runs);
/* Each member gets so many runs that only a runner with DUTIES_RUNNER_LABEL may execute. */
void duties_submit_for_runners(uint32_t runs);
/* Is this a full member that would answer a client? */
bool duties_can_ask(const struct virtual_host *h);
/* Describes an accepted run that is overdue, and whose end no member has reported or stored; NULL
 * if there is none. Only `extra_s` and `timing` excuse a run here. */
const char *duties_find_late_run(void);
/* Excuses the unfinished runs of which no member that can be asked has a record. */
void duties_excuse_runs_without_replica(void);
/* Gives that node something to lose: an ended run, and delayed runs. */
void duties_prepare(struct virtual_host *h);
/* Each of these ended runs must still have all copies of its record and output. */
void duties_check_copies(void);
/* Registers more jobs with schedules. */
void duties_add_triggers(struct virtual_host *h);
/* At that node, pauses some of these triggers and deletes the jobs of the others. */
void duties_withdraw_triggers(struct virtual_host *h);
/* Cancels some of the delayed runs, and waits until the others have ended. */
void duties_withdraw_runs(void);
/* So much time has passed that all delays are over, and retention keeps no ended run. */
void duties_expire(void);
/* Waits until the runs that are due have been executed, and every schedule has fired again. */
void duties_settle(void);
/* Applies a new revision of one job at that node. Returns false if the node refuses it. */
bool duties_revise(struct virtual_host *h);
bool duties_has_last_revision(const struct virtual_host *h);
uint32_t duties_stop(void); /* returns the number of executions */

#endif
