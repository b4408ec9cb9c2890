/* uv_fan - the rounds of fan-ins (`after` several jobs) that are no joins, in the shared table. */
#ifndef AGENT_TRIGGERS_AFTER_UV_FAN_H
#define AGENT_TRIGGERS_AFTER_UV_FAN_H

#include "agent/triggers/after/round.h"
#include "agent/triggers/schedules/pairing.h"
#include "agent/triggers/uv_triggers_internal.h"

/* The key of a row, or the beginning of the keys of several rows. */
struct triggers_round_key {
    char text[TABLE_KEY_MAX + 1];
};

/* An end on its way through a fan-in. It has its own scope. */
struct triggers_fan_end {
    struct node *node;
    struct triggers_follower what;  /* its key is that of the end, not of the round */
    struct run_outbox_entry stored; /* its outbox entry, with the `round` that it is to get */
    struct trigger_round_entry entry;
    struct triggers_round_key row; /* of its round */
    uint32_t dependencies;         /* trigger_after_hash_dependencies() when the run ended */
    struct err write_error;        /* of the last look at the round */
    int64_t planned_us;            /* of the run; 0: no schedule has planned it */
    bool is_backfill;
    bool is_reloaded; /* an earlier process or another node may have done part of the work */

    /* the run that TRIGGER_ROUND_START or TRIGGER_ROUND_FAIL asks for */
    char key[TRIGGERS_KEY_CAP];
    char error[RUN_DETAIL_CAP]; /* "": it has its input */
    struct run_inputs inputs;
    bool is_due;     /* that run is being submitted */
    bool is_counted; /* the round is a counted one */

    /* uv_planned_rounds.c */
    struct trigger_pairing pairing;
    uint64_t revisions; /* a hash of the documents that `pairing` is from */
    uint32_t absent;    /* jobs whose time has passed without a run */
    uint64_t ask_ms;    /* no search for other jobs' runs before this */
    struct ulid unfinished[TRIGGER_AFTER_JOBS_MAX]; /* what those searches have found */
    bool is_added;
};

/* -- uv_fan.c -- */

/* Sets what *e takes from the run. The caller has set node, what, stored, entry.is_unfit and
 * is_reloaded. */
void triggers_init_fan_end(struct triggers_fan_end *e, const struct trigger_after *a,
                           const struct run *run);
/* Adds the end to its round if necessary, and says what comes next. Call it again after
 * TRIGGER_ROUND_WAIT, which is also the result if a row cannot be written. `a` may be NULL. */
enum trigger_round_step triggers_advance_round(struct triggers_fan_end *e,
                                               const struct trigger_after *a);
/* The run with e->key exists. Returns what comes next, which is not a start. */
enum trigger_round_step triggers_settle_round(struct triggers_fan_end *e,
                                              const struct trigger_after *a, const struct run *run);
/* Returns the jobs that have ended in the current round, by trigger_after_find_row(). */
uint32_t triggers_list_ended_jobs(const struct node *n, const char *job,
                                  const struct trigger_after *a);
table_join_fn triggers_join_round_rows;

/* `kind` may be "", for all rows of the fan-in. */
struct triggers_round_key triggers_format_round_prefix(const char *job,
                                                       const struct trigger_after *a,
                                                       const char *kind);
struct triggers_round_key triggers_format_round_key(const char *job, const struct trigger_after *a,
                                                    const char *kind, uint64_t index);
struct trigger_round triggers_read_round(const struct node *n, struct triggers_round_key key);
/* These set e->write_error if they fail. */
void triggers_write_round(struct triggers_fan_end *e, struct triggers_round_key key,
                          const struct trigger_round *r);
void triggers_write_fan_in_row(struct triggers_fan_end *e, struct str key, struct str value);

/* -- uv_planned_rounds.c -- */

/* Are the fan-in's rounds those of planned times? */
bool triggers_has_planned_rounds(const struct node *n, const struct trigger_after *a);
enum trigger_round_step triggers_advance_planned_round(struct triggers_fan_end *e,
                                                       const struct trigger_after *a);

/* -- uv_old_rounds.c -- */

/* Returns true, and what comes next, if the rows of release 0.6.0 decide about this end. */
bool triggers_advance_old_round(struct triggers_fan_end *e, const struct trigger_after *a,
                                enum trigger_round_step *ret);
/* Adds the ends that wait in those rows to *r, as round 1. */
void triggers_add_old_ends(const struct node *n, const char *job, const struct trigger_after *a,
                           struct trigger_round *r);
void triggers_delete_old_rounds(struct node *n, const char *job, const struct trigger_after *a);

#endif
