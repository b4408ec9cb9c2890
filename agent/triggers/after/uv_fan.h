/* uv_fan - the rounds of fan-ins (`after` several jobs) that are no joins, in the shared table. */
#ifndef AGENT_TRIGGERS_AFTER_UV_FAN_H
#define AGENT_TRIGGERS_AFTER_UV_FAN_H

#include "agent/triggers/after/round.h"
#include "agent/triggers/schedules/pairing.h"
#include "agent/triggers/uv_triggers_internal.h"

/* An end on its way through a fan-in. It has its own scope. */
struct triggers_fan_end {
    struct node *node;
    struct list link;               /* in a list of uv_waiting.c, unless it is starting its round */
    struct open_entry *open;        /* its outbox entry, of which it holds a reference */
    struct triggers_follower what;  /* its key is that of the end, not of the round */
    struct run_outbox_entry stored; /* that entry, with the `round` that it is to get */
    struct trigger_round_entry entry;
    int64_t planned_us; /* of the run; 0: no schedule has planned it */
    bool is_backfill;
    bool is_reloaded; /* an earlier process or another node may have done part of the work */

    /* the run that TRIGGER_ROUND_START or TRIGGER_ROUND_FAIL asks for */
    char key[TRIGGERS_KEY_CAP];
    char error[RUN_DETAIL_CAP]; /* "": it has its input */
    struct run_inputs inputs;
    bool is_due;     /* the last step has asked for that run */
    bool is_counted; /* the round is a counted one */

    /* uv_planned_rounds.c */
    struct trigger_pairing pairing;
    uint64_t revisions; /* a hash of the documents that `pairing` is from */
    uint32_t absent;    /* jobs whose time has passed without a run */
    uint64_t ask_ms;    /* no search for other jobs' runs before this */
    bool is_added;
};

/* -- uv_fan.c -- */

/* Adds the end to its round if necessary, and says what comes next. Call it again after
 * TRIGGER_ROUND_WAIT. */
enum trigger_round_step triggers_advance_round(struct triggers_fan_end *e,
                                               const struct trigger_after *a);
/* The run with e->key exists. Returns what comes next, which may be another start. */
enum trigger_round_step triggers_settle_round(struct triggers_fan_end *e,
                                              const struct trigger_after *a, const struct run *run);
/* Returns the jobs that have ended in the current round, by trigger_after_find_row(). */
uint32_t triggers_list_ended_jobs(const struct node *n, const char *job,
                                  const struct trigger_after *a);
/* Removes the fan-in's rows whose names begin with `kind`, if they are older than before_ms. */
void triggers_delete_rounds(struct node *n, const char *job, const struct trigger_after *a,
                            const char *kind, int64_t before_ms);
table_join_fn triggers_join_round_rows;
struct trigger_round triggers_read_round(const struct node *n, const char *job,
                                         const struct trigger_after *a, const char *kind,
                                         uint64_t index);
void triggers_write_round(struct node *n, const char *job, const struct trigger_after *a,
                          const char *kind, uint64_t index, const struct trigger_round *r);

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

/* -- uv_waiting.c -- */

void triggers_init_waiting_ends(struct node *n);
/* Takes an end through its fan-in. The caller has set node, open, what, stored, entry.is_unfit and
 * is_reloaded of *end, which is copied. */
void triggers_add_waiting_end(const struct run *run, const struct triggers_fan_end *end);
void triggers_advance_waiting_ends(struct node *n);
void triggers_drop_waiting_ends(struct node *n, const char *job, size_t place);
/* Ends what triggers_start_round() has begun. run is NULL if this end will never start the job. */
void triggers_finish_round(struct triggers_fan_end *e, const struct run *run);

/* -- uv_after.c -- */

void triggers_start_round(struct triggers_fan_end *e);
/* Stores which round an end has joined. The run's next owner needs that if later rounds have taken
 * the round's row. */
void triggers_record_round_number(struct open_entry *x, uint64_t round);
/* Releases the entry once the members have confirmed this node's rows. */
void triggers_close_round_entry(struct open_entry *x);
/* Writes a row of a fan-in. The rounds that are queued from now on start only when the live members
 * have confirmed the row, so that no later end finds such a round open. */
void triggers_write_fan_in_row(struct node *n, struct str key, struct str value);

#endif
