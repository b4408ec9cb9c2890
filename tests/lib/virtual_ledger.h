/*
 * virtual_ledger - what clients submitted, what the launchers executed and when nodes were silent,
 * and the checks of limits against that record. Nothing here asks the product. A check that fails
 * ends the program.
 *
 *   - At each start, no more executions go on than the limit allows. An execution does not count
 *     once its node has been silent, or the cluster split, for the lease, unless that silence is
 *     fenced. A new limit does not hold
 *     back an attempt that was waiting for its image already.
 *   - No period has more starts than the rate. A rate waits for no lease, so it misses starts
 * across a split, and while store.replicas nodes are silent. After a silence it has stored times,
 * so its period may be shorter by the difference of the clocks.
 *   - A schedule waits for no lease either: each side of a split that is not fenced may fire a run.
 *   - Order: if run A was confirmed a second before run B was submitted (plus what the clock of
 *     A's node is ahead of B's), A begins first. Excepted is an A that may have failed over.
 *   - Two executions of one run do not both go on when all nodes have been reachable for 15 s,
 *     nor does an execution whose successor is complete, unless the successor's owner had yielded.
 *   - A run executes no older document than the one that was confirmed before its submit, and does
 *     not begin while its job is paused.
 */
#ifndef TESTS_LIB_VIRTUAL_LEDGER_H
#define TESTS_LIB_VIRTUAL_LEDGER_H

#include "tests/lib/virtual_cluster.h"

/* A limit on the executions whose command's argument begins with `jobs`. */
struct ledger_limit {
    const char *jobs;
    uint32_t most;
    uint32_t period_s; /* of a rate; 0: `most` at a time */
    bool per_key;
    bool ordered;
    bool of_schedule;
};

struct ledger_run {
    const char *job;
    const struct virtual_host *entry;
    uint32_t key;
    uint32_t version; /* of the job's document: the argument of its command is "JOB.VERSION" */
    uint64_t submitted_us;
    uint64_t accepted_us; /* 0: the client got no id */
    uint64_t resumed_us;  /* the job was paused from before the submit until then */
    struct ulid id;
    uint64_t began_us; /* its first execution that has ended; 0: none */
    bool completed;
};

/* A time in which a node did not answer. */
struct ledger_silence {
    const struct virtual_host *host; /* NULL: a split */
    uint64_t from_us, until_us;      /* until_us is UINT64_MAX while the silence lasts */
    /* cluster.minority_wait applies, and one side at most goes on: the lease excuses nothing. */
    bool is_fenced;
};

struct ledger_counts {
    uint32_t runs, executions;
    uint32_t at_limit; /* starts that took the last permit */
    uint32_t excused;  /* starts beyond a limit, after a lease had ended */
    uint32_t ordered;  /* pairs of runs that waited together and began in their order */
};

/* Takes virtual_box_ended, until ledger_stop(). */
void ledger_start(uint64_t lease_us);
void ledger_stop(void);

/* Before a submit. The caller fills in the rest; the memory stays valid until ledger_stop(). */
struct ledger_run *ledger_submit(const char *job, const struct virtual_host *entry);
void ledger_accepted(struct ledger_run *run, struct ulid id);
struct ledger_silence *ledger_silence_begins(const struct virtual_host *host);

/* The accepted runs of the job that no launcher has completed. The oldest is put into *ret. */
uint32_t ledger_unfinished(const char *job, const struct ledger_run **ret);
/* When an execution of the job last ended; 0: never. With `before`, only the runs count that
 * were accepted no later than that run, by the clocks of their nodes. */
uint64_t ledger_last_end_us(const char *job, const struct ledger_run *before);
/* The largest difference between two machines' wall clocks. */
uint64_t ledger_clock_spread_us(void);

/* Both judge the executions that have ended. The limit is judged at the starts in that time. */
void ledger_check_limit(const struct ledger_limit *limit, uint64_t from_us, uint64_t until_us,
                        struct ledger_counts *counts);
void ledger_check_runs(struct ledger_counts *counts);

#endif
