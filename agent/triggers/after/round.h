/*
 * round - the rounds of a fan-in as values of the shared table, and what an end does next. Pure.
 *
 * A round is a number and a set of ends. Two values of a row are joined: the higher number wins,
 * and with equal numbers the sets are united. README.md has the laws, which
 * tests/unit/models/test_rounds_model.c enumerates through these functions.
 */
#ifndef AGENT_TRIGGERS_AFTER_ROUND_H
#define AGENT_TRIGGERS_AFTER_ROUND_H

#include "agent/jobs/run.h"
#include "agent/triggers/triggers.h"
#include "common/buf.h"

enum {
    /* Round N is in row N % TRIGGER_ROUND_ROWS. A prime, so that planned times use all rows. */
    TRIGGER_ROUND_ROWS = 17,
    TRIGGER_ROUND_RIVALS = 2, /* ends of one job that a round keeps */
    TRIGGER_ROUND_BYTES_MAX = 1024,
    /* A bit in an end's rank: the round's run has started with this end as an input. */
    TRIGGER_ROUND_USED = 1,
    TRIGGER_ROUND_FIT = 2, /* the rank of a new end, and the step to an end that replaces it */
};

struct trigger_round_end {
    struct ulid run; /* zero: none */
    uint64_t rank;   /* 0: the run has not ended as the trigger requires. The higher rank wins. */
};

/* A job is known by trigger_after_find_row(), and a set of jobs has a bit for each. */
struct trigger_round {
    uint64_t number; /* a count from 1, or a planned time in seconds; 0: none */
    struct trigger_round_end ends[TRIGGER_AFTER_JOBS_MAX][TRIGGER_ROUND_RIVALS]; /* best first */
};

/* These return whether *r has changed. The join is commutative, associative and idempotent. */
bool trigger_round_join(struct trigger_round *r, const struct trigger_round *other);
bool trigger_round_add(struct trigger_round *r, uint64_t number, size_t job,
                       struct trigger_round_end end);
bool trigger_round_mark_used(struct trigger_round *r, const struct run_inputs *inputs);
/* Returns the jobs that have an end with a rank. */
uint32_t trigger_round_list_fit_jobs(const struct trigger_round *r);
void trigger_round_encode(const struct trigger_round *r, struct buf *out);
struct trigger_round trigger_round_decode(struct str value); /* all zero if it is malformed */

/* What the owner of an ended run keeps in memory about that end. */
struct trigger_round_entry {
    struct ulid run;
    uint64_t number;    /* of the round that it has joined; 0: none yet */
    uint64_t passed;    /* the last round that has started without it */
    uint8_t job;        /* trigger_after_find_row() */
    bool is_unfit;      /* the run has not ended as the trigger requires */
    bool has_met_rival; /* its round had another end of its job while that round was open */
};

enum trigger_round_step {
    TRIGGER_ROUND_WAIT,
    TRIGGER_ROUND_START, /* submit the round's run */
    TRIGGER_ROUND_FAIL,  /* submit it as a run that fails for lack of its input */
    TRIGGER_ROUND_SKIP,  /* count the end as skipped, and close its outbox entry */
    TRIGGER_ROUND_CLOSE, /* close the entry */
};

/* ---- counted rounds; `rounds` has all of a fan-in's rows ---- */

/* Returns the number of the first round that lacks one of `jobs`. */
uint64_t trigger_round_find_open(const struct trigger_round *rounds, uint32_t jobs);
/* Returns the latest round that has the end, or 0. */
uint64_t trigger_round_find_end(const struct trigger_round *rounds,
                                const struct trigger_round_entry *e);
/* Adds the end to its round, and chooses that round first if necessary. *ret_changed says whether
 * the row of round e->number has to be written. */
enum trigger_round_step trigger_round_count_end(struct trigger_round *rounds, uint32_t jobs,
                                                struct trigger_round_entry *e, bool *ret_changed);
/* Lists the ends with which e starts its round; none if a later round has taken the row. */
struct run_inputs trigger_round_list_inputs(const struct trigger_round *r, uint32_t jobs,
                                            const struct trigger_round_entry *e);
/* The round's run exists, with these inputs. With TRIGGER_ROUND_WAIT the end is counted anew. */
enum trigger_round_step trigger_round_settle(struct trigger_round_entry *e,
                                             const struct run_inputs *inputs);

/* ---- rounds of planned times; r is the round e->number ---- */

/* Adds an end to its round, where it replaces an earlier run for the same time. Returns whether *r
 * has changed. */
bool trigger_round_add_planned_end(struct trigger_round *r, const struct trigger_round_entry *e);
/* Returns the jobs that make the round fail. `absent`: jobs whose time has passed without a run. */
uint32_t trigger_round_list_failed_jobs(const struct trigger_round *r, uint32_t absent);
enum trigger_round_step trigger_round_judge(const struct trigger_round *r, uint32_t jobs,
                                            uint32_t absent);

#endif
