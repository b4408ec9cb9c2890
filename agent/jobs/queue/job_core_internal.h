/*
 * job_core_internal - the internals of jobs_core.h: entries (one for each run), their phases, and
 * the queue of each job.
 *
 *   job_core.c         the handlers of events
 *   job_core_queue.c   which run goes next; delays and deadlines
 *   job_core_permit.c  runs that need a permit; what a run waits for
 *   job_core_amount.c  how much of a quota runs use
 *   job_core_entry.c   memory: entries, packed records, queues
 *   job_core_owner.c   runs that change their owner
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
    JOB_ASKERS_MAX = 4,    /* requests that may wait for the same write of one run */
    JOB_BUDGETS_KEPT = 64, /* retry budgets kept for jobs that currently have no run here */
};

/* What the core waits for on behalf of a run. This is finer than the run's state, which users see.
 */
enum job_phase {
    JOB_PH_STORING,   /* accepted, not durable yet: waits for STORED */
    JOB_PH_LIMBO,     /* loaded from the store: waits for RECOVERED */
    JOB_PH_WAITING,   /* waits for its turn and for capacity */
    JOB_PH_DELAYED,   /* waits for a delay to pass */
    JOB_PH_PLACING,   /* waits for PLACED, NO_ROOM or REFUSED */
    JOB_PH_LAUNCHING, /* waits for STARTED, ENDED or NO_ROOM */
    JOB_PH_RUNNING,   /* waits for ENDED */
    JOB_PH_ENDING,    /* the end is not durable yet: waits for STORED */
    JOB_PH_END_AGAIN, /* storing the end failed: waits for a timer, then stores again */
};

enum job_permit {
    JOB_NO_PERMIT,
    JOB_ASKED,
    JOB_GRANTED,
    JOB_RETURNING, /* no permit, but the RETURN effect has not been emitted yet */
};

/* The queue of all batches; no job has this name. */
#define JOB_QUEUE_BATCHES "/batches"

struct job_demand_pair {
    struct job_demand_sum waiting; /* entries in the phase WAITING */
    struct job_demand_sum granted; /* the waiting entries that have a permit */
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
    struct list link;     /* in job_core.queues, in order of first appearance */
    struct list rest;     /* in job_core.resting or .away */
    struct pq wait;       /* the waiting entries, by priority and age */
    struct pq_node ready; /* in job_core.ready, ordered by `pass` */
    uint64_t pass;        /* virtual time of stride scheduling; the lowest value goes next */
    size_t entries;
    size_t waiting;  /* entries in the phases WAITING and DELAYED */
    size_t active;   /* entries in the phases PLACING to RUNNING */
    bool paused;     /* no run of this job may start */
    bool resting;    /* the first run found no capacity; skipped until job_core_wake() */
    unsigned missed; /* one-offs that were set aside since the last wake */
    struct job_budget budget;
    uint64_t memory_bytes, disk_bytes; /* sums over the active entries */
    /* If the job has limits, `wait` holds only entries with a permit. The others are in `line` or
     * `asked` (job_core_permit.c). */
    uint8_t limits;    /* JOB_LIMITED… flags */
    uint8_t waits_for; /* enum run_waits: the last permit response that applied to the whole job */
    /* yielded: the job has long found no capacity. yields: the next JOB_PERMIT_ASK reports that. */
    bool yielded, yields;
    struct pq line, asked;
    size_t window;        /* entries that have requested a permit and count against WINDOW */
    uint64_t last_rank;   /* the highest rank among those entries */
    uint64_t moved_ms;    /* when a run was last placed, or the first permit was granted */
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
    uint64_t missed_ms;  /* when this attempt first found no capacity; 0: never */
    uint64_t key;        /* a hash of the run's job and profile_key value; 0: the run has no key */
    uint64_t end_seq;    /* in ENDING and STORING: the seq of the STORE that the entry waits for */
    uint64_t answer_seq; /* the seq of the STORE that `tokens` wait for; 0: none */
    uint64_t tokens[JOB_ASKERS_MAX];
    uint32_t attempt;
    /* How often the run found no capacity here. Above JOB_PASSED_MAX the count wraps back to
     * JOB_PASSED_MAX. */
    uint16_t passed;
    uint8_t phase; /* enum job_phase */
    uint8_t priority;
    uint8_t askers;     /* used elements of `tokens` */
    bool cancel_stored; /* the cancel request is durable */
    bool stop_sent; /* STOP was sent, because of a drain or because the run overran its timeout */
    bool overtime;
    bool elsewhere;   /* LAUNCHING or RUNNING on another node */
    bool other_class; /* set by job_core_set_other_class() */
    /* waits in job_key.beside behind runs of its key, not in a heap of the queue */
    bool beside_key : 1;
    bool in_window : 1;    /* counted in job_queue.window */
    bool asked_by_key : 1; /* counted in job_key.asked */
    uint8_t permit;        /* enum job_permit */
    uint8_t waits_for;     /* enum run_waits: the last response to a permit request or a PLACE */
    uint8_t demand_group; /* in WAITING: the demand sum of the queue that counts the run; 0: none */
    bool demand_granted;  /* also counted in the sum of runs with a permit */
    uint32_t packed_cap;
    uint32_t memory_mib, disk_mib; /* from PLACING to RUNNING: the run's part of its queue's sums */
    uint8_t *packed;
};

struct job_core {
    struct job_core_config cfg;
    struct rng rng;
    uint64_t now_ms;
    int64_t now_us;
    uint64_t next_seq; /* counter for the seq of durable STORE effects */
    uint64_t next_tie;
    struct map entries; /* by id */
    struct map names;   /* queues by name */
    struct map keys;    /* struct job_key */
    struct list queues;
    struct list limbo;
    struct list in_quota;  /* queues of jobs that have a quota */
    struct list asking;    /* queues that may have a permit to request */
    struct list returning; /* entries whose permit is still to be returned */
    struct list active;    /* entries in the phases LAUNCHING and RUNNING */
    struct list resting;
    struct list away;        /* queues that are skipped until another node has capacity */
    struct list aside;       /* WAITING one-offs that were set aside so as not to block others */
    struct job_entry *first; /* set by job_core_put_first(), or NULL */
    struct pq ready;
    struct pq timers;
    struct {
        uint64_t job; /* a hash of the job's name; 0: unused */
        struct job_budget budget;
    } budgets[JOB_BUDGETS_KEPT]; /* a ring, with the next slot at budgets_next */
    unsigned budgets_next;
    uint64_t vtime;
    uint64_t wake_ms; /* when skipped queues are tried again; UINT64_MAX: there are none */
    unsigned misses;
    /* limit on pending PLACE effects: JOB_PLACING_MAX, less after a NO_ROOM */
    unsigned placing_max;
    unsigned placed_row; /* PLACED events since the last NO_ROOM */
    uint64_t place_ms;   /* time of the last PLACE */
    size_t n_storing, n_waiting, n_placing, n_active, n_running, n_elsewhere, n_ending;
    bool recovered;
    bool draining;
    bool drain_forward;
    bool drained;
    bool drain_stopped;
    bool more; /* work was left for the next step because the list of effects was full */
    uint64_t drain_deadline_ms;
    unsigned limits;        /* the `limits` of the current event */
    struct job_effects *fx; /* the effects of the current step */
    size_t runs_n;
    struct run runs[JOB_EFFECTS_MAX]; /* the records that the effects point to */
};

/* --- memory (job_core_entry.c) --- */

/* Returns an uninitialised record that this step's effects may point to. */
struct run *job_core_scratch(struct job_core *c);
/* Like job_core_scratch(), but filled with the entry's record. */
struct run *job_core_unpack(struct job_core *c, const struct job_entry *e);
void job_core_read(const struct job_entry *e, struct run *ret);
/* Stores r as the entry's record. If memory runs out, r->detail is truncated to fit. */
void job_core_pack(struct job_entry *e, const struct run *r);
/* The bytes of struct run that packing would lose: texts that have no row in run_fields. */
size_t job_core_unpacked_bytes(void);
/* Shrinks the buffer of a waiting entry. r must be the entry's record. */
void job_core_fold(struct job_entry *e, const struct run *r);
/* Grows the entry's buffer for everything that an attempt may add, except `detail`. Returns false
 * if memory runs out. */
bool job_core_unfold(struct job_entry *e, const struct run *r);
/* Creates an entry that is counted in its job's queue but is in no list yet. -ENOMEM, -ENOBUFS
 * (max_live), -EEXIST. */
int job_core_enter(struct job_core *c, const struct run *r, struct job_entry **ret);
void job_core_forget(struct job_core *c, struct job_entry *e); /* frees the entry */
struct job_entry *job_core_find(const struct job_core *c, const struct ulid *id);
struct job_queue *job_core_queue(const struct job_core *c, struct str name);
void job_core_release(struct job_core *c);

struct job_effect *job_core_fx(struct job_core *c, enum job_effect_type type,
                               const struct job_entry *e, const struct run *r);
/* Does this step have space for the effects of one more event? */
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

/* Handles the events TAKE, FENCED, REPLICA_NODES and PROGRESS. */
void job_core_owner(struct job_core *c, const struct job_event *ev);

/* --- permits (job_core_permit.c) --- */

uint64_t job_core_key(const struct job_core *c, const struct run *r);
/* Requests a permit for a STORING entry if the window allows it, so that the response is there when
 * the record is durable. */
void job_core_permit_early(struct job_core *c, struct job_entry *e);
/* Add the entry to the heap in which it waits, and remove it. keeps: the entry keeps its permit. */
void job_core_permit_wait(struct job_core *c, struct job_entry *e);
void job_core_permit_unwait(struct job_core *c, struct job_entry *e, bool keeps);
/* Emits the PERMIT effect for an entry that is in no heap. Emits nothing if the job has no limits
 * and the entry has no permit. */
void job_core_permit_notify(struct job_core *c, struct job_entry *e, enum job_permit_op op);
/* Adds the queue to job_core.asking if it may request another permit. */
void job_core_permit_tick(struct job_core *c, struct job_queue *q);
void job_core_permit_ask(struct job_core *c);
void job_core_permit_answered(struct job_core *c, const struct job_event *ev);
/* Returns all of the queue's unused permits, and sets its limits. */
void job_core_permit_reset(struct job_core *c, struct job_queue *q, unsigned limits);
/* Called when a run of the queue found no capacity. */
void job_core_permit_missed(struct job_core *c, struct job_queue *q);

/* --- quotas (job_core_amount.c) --- */

void job_core_amount_take(struct job_entry *e, const struct run *r); /* e becomes active */
void job_core_amount_leave(const struct job_entry *e);               /* e stops being active */

/* --- what waiting runs could use (job_core_demand.c) --- */

void job_core_demand_enter(struct job_entry *e, const struct run *r); /* e becomes WAITING */
bool job_core_demand_leave(struct job_entry *e);                      /* false: e was in no sum */
void job_core_demand_permit(struct job_entry *e); /* call after e->permit may have changed */

/* --- scheduling order and timers (job_core_queue.c) --- */

/* Returns how much of the run's retry delay or requested delay is left. */
uint64_t job_core_delay_ms(const struct job_core *c, const struct run *r);
/* Returns the run's sort key among waiting runs: by priority, then by age. */
uint64_t job_core_rank(const struct run *r);
/* Sets the entry's queue deadline, counting from now or from the end of the run's delay. */
void job_core_set_deadline(const struct job_core *c, struct job_entry *e, const struct run *r);
/* Makes the entry WAITING, or DELAYED if r->retry_at_us is in the future. Before RECOVERED it goes
 * to LIMBO instead. */
void job_core_wait(struct job_core *c, struct job_entry *e, const struct run *r);
/* Moves the entry from WAITING to DELAYED, without changing its record. */
void job_core_delay(struct job_core *c, struct job_entry *e, uint64_t ms);
/* Takes the entry out of WAITING or DELAYED, and returns its permit. */
void job_core_unwait(struct job_core *c, struct job_entry *e);
void job_core_set_timer(struct job_core *c, struct job_entry *e, uint64_t at_ms);
/* Adds the queue to job_core.ready if it may place a run, and removes it otherwise. */
void job_core_ready(struct job_core *c, struct job_queue *q);
/* Handles an entry that found no capacity: its queue is skipped until the next wake. elsewhere: the
 * run waits for another node's capacity. */
void job_core_missed(struct job_core *c, struct job_entry *e, bool elsewhere);
/* Handles a successful placement, here or on another node, by allowing more placements. */
void job_core_hit(struct job_core *c, bool elsewhere);
/* Returns when job_core_dispatch() can continue without another event; UINT64_MAX: never. */
uint64_t job_core_dispatch_ms(const struct job_core *c);
void job_core_wake(struct job_core *c); /* makes skipped queues take part again */
void job_core_dispatch(struct job_core *c);

/* job_core_again() decides whether an ended attempt is retried, and whether that uses up a retry
 * (job_core_again.c). If the retry budget forbids it, r->detail says so. */
enum job_again { JOB_AGAIN_NO, JOB_AGAIN_RETRY, JOB_AGAIN_FREE };
enum job_again job_core_again(struct job_core *c, const struct job_entry *e, struct run *r,
                              const struct job_result *res);

#endif
