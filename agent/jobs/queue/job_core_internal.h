/*
 * job_core_internal - the inside of jobs_core.h: entries, their phases, the queues of jobs.
 *
 *   job_core.c        events, and what follows from them
 *   job_core_queue.c  whose turn it is; delays and deadlines
 *   job_core_permit.c runs that need a permit; what a run waits for
 *   job_core_amount.c what runs take of a quota
 *   job_core_entry.c  memory: entries, packed records, queues
 *   job_core_owner.c  runs that change their owner
 */
#ifndef AGENT_JOBS_QUEUE_JOB_CORE_INTERNAL_H
#define AGENT_JOBS_QUEUE_JOB_CORE_INTERNAL_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/jobs/job_demand.h"
#include "agent/jobs/job_retry.h"
#include "agent/jobs/jobs_core.h"
#include "common/list.h"
#include "common/map.h"
#include "common/pq.h"
#include "common/rng.h"

/* --- entries --- */

enum {
    JOB_ASKERS_MAX = 4,    /* who wait for the same answer about a run */
    JOB_BUDGETS_KEPT = 64, /* of jobs that have no run here for now */
};

/* What the core waits for. Finer than the run's state, which people see. */
enum job_phase {
    JOB_PH_STORING,   /* accepted, not durable yet: STORED */
    JOB_PH_LIMBO,     /* of the store, before RECOVERED */
    JOB_PH_WAITING,   /* its turn, and room */
    JOB_PH_DELAYED,   /* the time of its retry */
    JOB_PH_PLACING,   /* PLACED, NO_ROOM, REFUSED */
    JOB_PH_LAUNCHING, /* STARTED, ENDED, NO_ROOM */
    JOB_PH_RUNNING,   /* ENDED */
    JOB_PH_ENDING,    /* the end is not durable yet: STORED */
    JOB_PH_END_AGAIN, /* that failed: time, then STORE again */
};

enum job_permit {
    JOB_NO_PERMIT,
    JOB_ASKED,
    JOB_GRANTED,
    JOB_RETURNING, /* as none, but the caller is still to be told */
};

/* The queue of all batches; no job has this name. */
#define JOB_QUEUE_BATCHES "/batches"

struct job_demand_pair {
    struct job_demand_sum waiting; /* entries in the phase WAITING */
    struct job_demand_sum granted; /* those of them that have a permit */
};

struct job_queue_demand {
    struct job_demand_pair plain, other; /* as in struct job_demand */
    struct job_demand_group {
        char requirement[RUN_REQUIREMENT_CAP];
        struct job_demand_pair sums;
    } * groups;
    size_t len;
};

struct job_queue {
    struct list link;     /* in job_core.queues, by first appearance */
    struct list rest;     /* in job_core.resting or .away */
    struct pq wait;       /* entries, by priority and age */
    struct pq_node ready; /* in job_core.ready, by pass */
    uint64_t pass;        /* virtual time: the fewer starts per share, the smaller */
    size_t entries;
    size_t waiting;  /* WAITING and DELAYED */
    size_t active;   /* PLACING to RUNNING */
    bool paused;     /* none of it starts */
    bool resting;    /* its first run found no room; until the next wake */
    unsigned missed; /* one-offs that were put aside since then */
    struct job_budget budget;
    uint64_t memory_bytes, disk_bytes; /* of the active ones */
    /* With limits, `wait` has only the entries that have a permit (job_core_permit.c). */
    uint8_t limits;       /* JOB_LIMITED, ... */
    uint8_t waits_for;    /* enum run_waits: of the last answer that held for the whole job */
    bool yielded, yields; /* it has found no room for long; the next ASK says so */
    struct pq line, asked;
    size_t window;        /* entries that count as having asked */
    uint64_t last_rank;   /* the highest among them */
    uint64_t moved_ms;    /* a run was placed, or the first permit came */
    struct list asking;   /* in job_core.asking */
    struct list in_quota; /* in job_core.in_quota */
    struct job_queue_demand demand;
    char name[RUN_JOB_CAP];
};

struct job_entry {
    struct ulid id;
    struct job_queue *queue;
    struct pq_node wait;
    struct pq_node timer;
    struct list link;           /* in job_core.limbo, .active, .aside or .returning */
    uint64_t queue_deadline_ms; /* UINT64_MAX: none */
    uint64_t not_before_ms;
    uint64_t missed_ms;  /* when this attempt first found no room; 0: it has not */
    uint64_t key;        /* a hash of its job and profile_key; 0: it has no key */
    uint64_t end_seq;    /* ENDING, STORING: the STORE that counts */
    uint64_t answer_seq; /* 0, or the STORE that the tokens wait for */
    uint64_t tokens[JOB_ASKERS_MAX];
    uint32_t attempt;
    uint16_t passed; /* times that it found no room here; from JOB_PASSED_MAX on it goes round */
    uint8_t phase;   /* enum job_phase */
    uint8_t priority;
    uint8_t askers;     /* in tokens */
    bool cancel_stored; /* the wish to cancel is durable */
    bool stop_sent;     /* by a drain, or for overtime */
    bool overtime;
    bool elsewhere;        /* PREPARING to RUNNING: on another node */
    bool other_class;      /* job_core_set_other_class() */
    bool beside_key : 1;   /* WAITING: for others of its key, in none of the queue's heaps */
    bool in_window : 1;    /* it counts in job_queue.window */
    bool asked_by_key : 1; /* it counts among those of its key that have asked */
    uint8_t permit;        /* enum job_permit */
    uint8_t waits_for;     /* enum run_waits: the last answer to an ASK or a PLACE */
    uint8_t demand_group;  /* WAITING: which of its queue's sums it is in; 0: none */
    bool demand_granted;   /* it is in the sum of those with a permit, too */
    uint32_t packed_cap;
    uint32_t memory_mib, disk_mib; /* PLACING to RUNNING: what it adds to its queue's sums */
    uint8_t *packed;
};

struct job_core {
    struct job_core_config cfg;
    struct rng rng;
    uint64_t now_ms;
    int64_t now_us;
    uint64_t next_seq; /* of STORE */
    uint64_t next_tie;
    struct map entries; /* by id */
    struct map names;   /* queues by name */
    struct map keys;    /* struct job_key */
    struct list queues;
    struct list limbo;
    struct list in_quota;  /* queues */
    struct list asking;    /* queues that may have a permit to ask for */
    struct list returning; /* entries */
    struct list active;    /* PREPARING to RUNNING */
    struct list resting;
    struct list away;        /* queues that rest until another node has room */
    struct list aside;       /* one-offs that hold up no other: of WAITING */
    struct job_entry *first; /* job_core_put_first(), or NULL */
    struct pq ready;
    struct pq timers;
    struct {
        uint64_t job; /* a hash of its name; 0: none */
        struct job_budget budget;
    } budgets[JOB_BUDGETS_KEPT]; /* in turn */
    unsigned budgets_next;
    uint64_t vtime;
    uint64_t wake_ms; /* UINT64_MAX: nobody rests */
    unsigned misses;
    unsigned placing_max; /* PLACE at a time: JOB_PLACING_MAX, fewer after a NO_ROOM */
    unsigned placed_row;  /* PLACED since then */
    uint64_t place_ms;    /* the last PLACE */
    size_t n_storing, n_waiting, n_placing, n_active, n_running, n_elsewhere, n_ending;
    bool recovered;
    bool draining;
    bool drain_forward;
    bool drained;
    bool drain_stopped;
    bool more; /* work was left because the effects were full */
    uint64_t drain_deadline_ms;
    unsigned limits;        /* of the event that is on */
    struct job_effects *fx; /* of the step that is on */
    size_t runs_n;
    struct run runs[JOB_EFFECTS_MAX]; /* what the effects point to */
};

/* --- memory (job_core_entry.c) --- */

/* A fresh record for this step's effects. */
struct run *job_core_scratch(struct job_core *c);
/* The same, filled with the entry's record. */
struct run *job_core_unpack(struct job_core *c, const struct job_entry *e);
void job_core_read(const struct job_entry *e, struct run *ret);
/* Keeps r as the entry's record. Without memory the detail is cut to what fits. */
void job_core_pack(struct job_entry *e, const struct run *r);
/* The bytes of struct run that packing would lose: texts that have no row in run_fields. */
size_t job_core_unpacked_bytes(void);
/* r is the entry's record, and it waits: what it does not need is given back. */
void job_core_fold(struct job_entry *e, const struct run *r);
/* Room for all that an attempt may add, but for the detail. False: no memory. */
bool job_core_unfold(struct job_entry *e, const struct run *r);
/* An entry in its queue's count, in no list. -ENOMEM, -ENOBUFS (max_live), -EEXIST. */
int job_core_enter(struct job_core *c, const struct run *r, struct job_entry **ret);
void job_core_forget(struct job_core *c, struct job_entry *e); /* frees */
struct job_entry *job_core_find(const struct job_core *c, const struct ulid *id);
struct job_queue *job_core_queue(const struct job_core *c, struct str name);
void job_core_release(struct job_core *c);

struct job_effect *job_core_fx(struct job_core *c, enum job_effect_type type,
                               const struct job_entry *e, const struct run *r);
/* Room for one more event's effects? */
bool job_core_has_room(const struct job_core *c);

/* --- events (job_core.c), for job_core_owner.c --- */

void job_core_leave_active(struct job_core *c, struct job_entry *e);
void job_core_answer(struct job_core *c, struct job_entry *e, int status, const struct run *r);
void job_core_attempt_over(struct job_core *c, struct job_entry *e, struct run *r,
                           const struct job_result *res);
void job_core_held(struct job_core *c, const struct job_event *ev);
uint64_t job_core_store(struct job_core *c, const struct job_entry *e, const struct run *r,
                        bool durable);

/* --- runs that change their owner (job_core_owner.c) --- */

/* TAKE, FENCED, HOLDERS. */
void job_core_owner(struct job_core *c, const struct job_event *ev);

/* --- permits (job_core_permit.c) --- */

uint64_t job_core_key(const struct job_core *c, const struct run *r);
/* STORING: asks now if it may, so that the answer is there when the record is durable. */
void job_core_permit_early(struct job_core *c, struct job_entry *e);
/* Into the heap in which it waits, and out of it. keeps: it goes on with its permit. */
void job_core_permit_wait(struct job_core *c, struct job_entry *e);
void job_core_permit_unwait(struct job_core *c, struct job_entry *e, bool keeps);
/* Of an entry that is in no heap; nothing for a job without limits. */
void job_core_permit_notify(struct job_core *c, struct job_entry *e, enum job_permit_op op);
void job_core_permit_tick(struct job_core *c, struct job_queue *q); /* it may have more to ask */
void job_core_permit_ask(struct job_core *c);
void job_core_permit_answered(struct job_core *c, const struct job_event *ev);
/* Gives back all permits that are not in use, and sets the queue's limits. */
void job_core_permit_reset(struct job_core *c, struct job_queue *q, unsigned limits);
void job_core_permit_missed(struct job_core *c, struct job_queue *q); /* it found no room */

/* --- quotas (job_core_amount.c) --- */

void job_core_amount_take(struct job_entry *e, const struct run *r); /* it is active */
void job_core_amount_leave(const struct job_entry *e);               /* not any more */

/* --- what waiting runs could use (job_core_demand.c) --- */

void job_core_demand_enter(struct job_entry *e, const struct run *r); /* it is WAITING now */
bool job_core_demand_leave(struct job_entry *e);                      /* false: it was in no sum */
void job_core_demand_permit(struct job_entry *e); /* its permit may have changed */

/* --- turns and times (job_core_queue.c) --- */

/* How long its retry is still to wait. */
uint64_t job_core_delay_ms(const struct job_core *c, const struct run *r);
/* Its place in the order of waiting runs: by priority, then by age. */
uint64_t job_core_rank(const struct run *r);
/* When it has waited for too long, if it begins to wait now or after its delay. */
void job_core_set_deadline(const struct job_core *c, struct job_entry *e, const struct run *r);
/* Into the queue (or into limbo, before RECOVERED); delayed when r->retry_at_us lies ahead. */
void job_core_wait(struct job_core *c, struct job_entry *e, const struct run *r);
/* From WAITING to DELAYED, without a change to its record. */
void job_core_delay(struct job_core *c, struct job_entry *e, uint64_t ms);
/* Out of WAITING or DELAYED; a permit is given back. */
void job_core_unwait(struct job_core *c, struct job_entry *e);
void job_core_set_timer(struct job_core *c, struct job_entry *e, uint64_t at_ms);
/* Makes the queue take part again when it may. */
void job_core_ready(struct job_core *c, struct job_queue *q);
/* e found no room: its queue rests. elsewhere: it waits for another node's. */
void job_core_missed(struct job_core *c, struct job_entry *e, bool elsewhere);
/* PLACED: there is room for more, here or elsewhere. */
void job_core_hit(struct job_core *c, bool elsewhere);
/* When dispatch goes on without another event, UINT64_MAX: it does not. */
uint64_t job_core_dispatch_ms(const struct job_core *c);
void job_core_wake(struct job_core *c); /* nobody rests any more */
void job_core_dispatch(struct job_core *c);

/* May this end be tried again, and does that use up a retry (job_core_again.c)? Says in the record
 * when it is the budget that forbids it. */
enum job_again { JOB_AGAIN_NO, JOB_AGAIN_RETRY, JOB_AGAIN_FREE };
enum job_again job_core_again(struct job_core *c, const struct job_entry *e, struct run *r,
                              const struct job_result *res);

#endif
