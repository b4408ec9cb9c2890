/*
 * job_core_internal - the internals of jobs_core.h: entries (one for each run), their phases, and
 * the queue of each job.
 *
 *   job_core.c         the handlers of events
 *   job_core_queue.c   which run goes next; delays and deadlines
 *   job_core_permit.c  runs that need a permit; what a run waits for
 *   job_core_amount.c  how much of a quota runs use
 *   job_core_entry.c   memory: entries, packed records, queues
 *   job_core_owner.c   runs that change their owner, or whose owner has lost a placement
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
    JOB_ASKERS_MAX = 4, /* requests that may wait for the same write of one run */
    /* the most retry budgets remembered for jobs that currently have no run here */
    JOB_BUDGETS_KEPT = 64,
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
    JOB_PH_ENDING,    /* the ended record is not durable yet: waits for STORED */
    JOB_PH_END_AGAIN, /* storing the ended record failed: waits for a timer, then stores again */
};

enum job_permit {
    JOB_NO_PERMIT,
    JOB_ASKED,
    JOB_GRANTED,
    JOB_RETURNING, /* the permit is given up, but JOB_PERMIT_RETURN has not been emitted yet */
};

/* The name of the queue that holds all batches; no job can have this name. */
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
    struct job_queue_kind {
        uint64_t hash;
        size_t waiting, granted;
        struct ulid sample; /* the newest run that has entered; it may have left */
    } * kinds;
    size_t kinds_len;
};

struct job_queue {
    struct list link;     /* in job_core.queues, in order of first appearance */
    struct list rest;     /* in job_core.resting or .away */
    struct pq wait;       /* the waiting entries, by priority and age */
    struct pq_node ready; /* in job_core.ready, ordered by `pass` */
    uint64_t pass;        /* virtual time of stride scheduling; the lowest value goes next */
    size_t entries;
    size_t waiting; /* entries in the phases WAITING and DELAYED */
    size_t active;  /* entries in the phases PLACING to RUNNING */
    bool paused;    /* no run of this job may start */
    /* the job's first run found no capacity, so the job is skipped until job_core_wake() */
    bool resting;
    bool awaits_own; /* with `resting`: the end of one of the job's attempts also wakes the job */
    /* in the queue of one-offs: runs moved to job_core.aside since the last job_core_wake() */
    unsigned missed;
    struct job_budget budget;
    uint64_t memory_bytes, disk_bytes; /* sums over the active entries */
    /* If the job has limits, the heap `wait` holds only entries with a permit. The others are in
     * `line` (no permit requested yet) or `asked` (response pending); see job_core_permit.c. */
    uint8_t limits;    /* JOB_LIMITED… flags */
    uint8_t waits_for; /* enum run_waits: the last permit response that applied to the whole job */
    /* yielded: the job has found no capacity for so long that it gave its permits back, in favour
     * of the other jobs of its quota. yields: the next JOB_PERMIT_ASK reports that. */
    bool yielded, yields;
    struct pq line, asked;
    /* entries that have or await a permit and are not placed yet; limited by WINDOW in
     * job_core_permit.c */
    size_t window;
    uint64_t last_rank;   /* the highest job_core_rank() among the entries counted in `window` */
    uint64_t moved_ms;    /* when a run was last placed, or the first permit was granted */
    struct list asking;   /* in job_core.asking */
    struct list in_quota; /* in job_core.in_quota */
    struct job_queue_demand demand;
    /* The image that an attempt could not get last (job_hash_image()), and the detail for its runs
     * that reach their queue_timeout; "": none. */
    uint32_t awaited_image;
    char image_detail[RUN_DETAIL_CAP];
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
    uint64_t missed_ms; /* when this attempt first found no capacity; 0: never */
    uint64_t key;       /* a hash of the run's job and profile_key value; 0: the run has no key */
    /* in the phases STORING and ENDING: the seq of the JOB_FX_STORE that the entry waits for */
    uint64_t end_seq;
    /* the seq of the JOB_FX_STORE after which the requests in `tokens` are answered; 0: none */
    uint64_t answer_seq;
    uint64_t tokens[JOB_ASKERS_MAX];
    uint32_t attempt;
    uint32_t image; /* job_hash_image() */
    /* How often the run found no capacity on this node. At exactly JOB_PASSED_MAX it goes before
     * other jobs' runs; the count returns to that value after every JOB_PASSED_MAX further
     * failures. */
    uint16_t passed;
    uint8_t phase; /* enum job_phase */
    uint8_t priority;
    uint8_t askers;         /* used elements of `tokens` */
    bool cancel_stored : 1; /* the cancel request is durable */
    bool stop_sent : 1; /* STOP was sent, because of a drain or because the run overran its timeout
                         */
    bool overtime : 1;
    bool elsewhere : 1;        /* LAUNCHING or RUNNING on another node */
    bool has_largest_disk : 1; /* no node would give a next attempt a larger one */
    bool has_outgrown : 1;     /* an attempt was killed for memory, and the next ones got more */
    bool was_disk_crowded : 1; /* an attempt timed out because other runs used its disk */
    bool other_class : 1; /* a node with a different kind of processor could take the attempt */
    /* The entry waits in job_key.beside, behind runs with the same profile_key value, and is in no
     * heap of its queue. */
    bool beside_key : 1;
    bool is_offered : 1;   /* in the phase PLACING: counted in job_core.n_offered */
    bool in_window : 1;    /* counted in job_queue.window */
    bool asked_by_key : 1; /* counted in job_key.asked */
    uint8_t permit;        /* enum job_permit */
    uint8_t waits_for;     /* enum run_waits: the last response to a permit request or a PLACE */
    /* in the phase WAITING: which sum of queue->demand counts the run (GROUP_… in
     * job_core_demand.c); 0: none */
    uint8_t demand_group;
    bool demand_granted; /* also counted in the sum of runs with a permit */
    uint8_t demand_kind; /* with demand_group: 1 + the index in queue->demand.kinds; 0: none */
    uint32_t packed_cap;
    /* from PLACING to RUNNING: what the run adds to queue->memory_bytes and queue->disk_bytes */
    uint32_t memory_mib, disk_mib;
    uint8_t *packed;
};

/* The runs of a job that share one profile_key value. Exists while any of them has a permit request
 * pending or waits in `beside`. */
struct job_key {
    uint64_t hash; /* a hash of the job and the key */
    size_t asked;
    uint64_t last_rank;
    struct pq beside;
    uint8_t waits_for; /* enum run_waits: the last permit response for this key */
};

struct job_core {
    struct job_core_config cfg;
    struct rng rng;
    uint64_t now_ms;
    int64_t now_us;
    uint64_t next_seq; /* counter for the seq of durable STORE effects */
    uint64_t next_tie;
    uint64_t steps;     /* calls of job_step(); a simulator recounts when this has changed */
    struct map entries; /* by id */
    struct map names;   /* queues by name */
    struct map keys;    /* struct job_key */
    struct list queues;
    bool suspended; /* by JOB_EV_SUSPEND */
    struct list limbo;
    struct list in_quota;  /* queues of jobs that have a quota */
    struct list asking;    /* queues that may have a permit to request */
    struct list returning; /* entries whose permit is still to be returned */
    struct list active;    /* entries in the phases LAUNCHING and RUNNING */
    struct list resting;
    struct list away;  /* queues that are skipped until another node has capacity */
    struct list aside; /* WAITING one-offs that were set aside so as not to block others */
    /* the entry to place before all others (job_core_put_first()), or NULL */
    struct job_entry *first;
    struct pq ready;
    struct pq timers;
    /* retry budgets of jobs without a queue; a ring, with the next slot at budgets_next */
    struct {
        uint64_t job; /* a hash of the job's name; 0: unused */
        struct job_budget budget;
    } budgets[JOB_BUDGETS_KEPT];
    unsigned budgets_next;
    uint64_t vtime;
    uint64_t wake_ms; /* when skipped queues are tried again; UINT64_MAX: there are none */
    unsigned misses;
    /* limit on pending PLACE effects: JOB_PLACING_MAX, less after a NO_ROOM */
    unsigned placing_max;
    unsigned placed_row; /* PLACED events since the last NO_ROOM */
    uint64_t place_ms;   /* time of the last PLACE */
    size_t n_storing, n_waiting, n_placing, n_offered, n_active, n_running, n_elsewhere, n_ending;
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
/* Packs r into the entry's buffer as its new record. */
void job_core_pack(struct job_entry *e, const struct run *r);
/* Returns how many bytes of struct run's texts have no row in run_fields. Packing would lose them,
 * so the result must be 0. */
size_t job_core_unpacked_bytes(void);
/* Shrinks the buffer that holds a waiting entry's packed record, to save memory. r must be that
 * record. */
void job_core_fold(struct job_entry *e, const struct run *r);
/* Grows the buffer of the entry's packed record for everything that an attempt may add, except
 * `detail`. */
void job_core_unfold(struct job_entry *e, const struct run *r);
/* Creates an entry that is counted in its job's queue but is in no list yet. -ENOBUFS (max_live),
 * -EEXIST. */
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
void job_core_abandon_waiting_run(struct job_core *c, const struct job_event *ev);
uint64_t job_core_store(struct job_core *c, const struct job_entry *e, const struct run *r,
                        bool durable);

/* --- runs that change their owner (job_core_owner.c) --- */

/* Handles the events HELD, FOUND, TAKE, FENCED, REPLICA_NODES, PROGRESS and SIZED. */
void job_core_owner(struct job_core *c, const struct job_event *ev);

/* --- permits (job_core_permit.c) --- */

uint64_t job_core_key(const struct job_core *c, const struct run *r);
/* Requests a permit for an entry that is still being stored, so that the response is there when the
 * record is durable. Does nothing if the job has too many requests pending, or other runs wait to
 * make theirs. */
void job_core_permit_early(struct job_core *c, struct job_entry *e);
/* job_core_permit_wait() adds the entry to the heap that matches the state of its permit;
 * job_core_permit_unwait() removes it. keeps: the entry keeps its permit instead of giving it back.
 */
void job_core_permit_wait(struct job_core *c, struct job_entry *e);
void job_core_permit_unwait(struct job_core *c, struct job_entry *e, bool keeps);
/* Emits a JOB_FX_PERMIT effect with `op` and updates e->permit. The entry must be in no heap. Emits
 * nothing if the job has no limits and the entry has no permit. */
void job_core_permit_notify(struct job_core *c, struct job_entry *e, enum job_permit_op op);
/* Adds the queue to job_core.asking if it may request another permit. */
void job_core_permit_tick(struct job_core *c, struct job_queue *q);
void job_core_permit_ask(struct job_core *c);
void job_core_permit_answered(struct job_core *c, const struct job_event *ev);
/* Gives back all of the queue's unused permits, and sets its JOB_LIMITED… flags to `limits`. */
void job_core_permit_reset(struct job_core *c, struct job_queue *q, unsigned limits);
/* Call when a run of the queue found no capacity. If the job has a quota and has placed no run for
 * a while, gives back its permits so that the quota's other jobs can go first. */
void job_core_permit_missed(struct job_core *c, struct job_queue *q);

/* --- quotas (job_core_amount.c) --- */

/* adds r to its queue's sums */
void job_core_amount_take(struct job_entry *e, const struct run *r);
void job_core_amount_leave(const struct job_entry *e); /* subtracts it again */

/* --- what waiting runs could use (job_core_demand.c) --- */

/* Adds the run to its queue's demand sums, when e becomes WAITING. */
void job_core_demand_enter(struct job_entry *e, const struct run *r);
/* Subtracts the run from those sums. Returns false if it was not counted there. */
bool job_core_demand_leave(struct job_entry *e);
/* Counts the run anew in its queue's demand sums. Call it after e->permit may have changed. */
void job_core_demand_permit(struct job_entry *e);

/* --- scheduling order and timers (job_core_queue.c) --- */

/* Returns how much of the run's retry delay or requested delay is left. */
uint64_t job_core_delay_ms(const struct job_core *c, const struct run *r);
/* Returns the run's sort key among waiting runs: by priority; then the runs that a run of the
 * same job has submitted, single runs, and the runs of batches; then by age. */
uint64_t job_core_rank(const struct run *r);
/* Sets the entry's queue deadline, counting from now or from the end of the run's delay. */
void job_core_set_deadline(const struct job_core *c, struct job_entry *e, const struct run *r);
/* Makes the entry WAITING, or DELAYED if r->retry_at_us is in the future. Before RECOVERED it goes
 * to LIMBO instead. */
void job_core_wait(struct job_core *c, struct job_entry *e, const struct run *r);
/* Moves the entry from WAITING to DELAYED, without changing its record. */
void job_core_delay(struct job_core *c, struct job_entry *e, uint64_t ms);
/* Takes the entry out of WAITING or DELAYED, and gives its permit back. */
void job_core_unwait(struct job_core *c, struct job_entry *e);
/* Remembers why an attempt could not get its image, until another attempt has got that image. */
void job_core_track_image_wait(const struct job_entry *e, const struct run *attempt);
/* Returns the detail for a run that has reached its queue_timeout. */
const char *job_core_explain_deadline(const struct job_entry *e);
void job_core_set_timer(struct job_core *c, struct job_entry *e, uint64_t at_ms);
/* Adds the queue to job_core.ready if it may place a run, and removes it otherwise. */
void job_core_ready(struct job_core *c, struct job_queue *q);
/* Handles an entry that found no capacity: its queue is skipped until the next job_core_wake().
 * elsewhere: the run waits for another node's capacity. */
void job_core_missed(struct job_core *c, struct job_entry *e, bool elsewhere);
/* Notes a successful placement, here or on another node: gradually lets more runs be placed at once
 * again. */
void job_core_hit(struct job_core *c, bool elsewhere);
/* Returns when job_core_dispatch() can continue without another event; UINT64_MAX: never. */
uint64_t job_core_dispatch_ms(const struct job_core *c);
/* Lets the queues that were skipped for lack of capacity place runs again. */
void job_core_wake(struct job_core *c);
/* Lets a single resting job be placed again. */
void job_core_wake_queue(struct job_core *c, struct job_queue *q);
void job_core_dispatch(struct job_core *c);

/* job_core_again() decides whether an ended attempt is retried, and whether that uses up a retry
 * (job_core_again.c). If the retry budget forbids it, r->detail says so. */
enum job_again { JOB_AGAIN_NO, JOB_AGAIN_RETRY, JOB_AGAIN_FREE };
enum job_again job_core_again(struct job_core *c, const struct job_entry *e, struct run *r,
                              const struct job_result *res);
/* Changes the limits for the attempt after `former`, by what that one has lacked. */
void job_core_size_again(const struct job_entry *e, const struct run *former,
                         const struct job_result *res, struct run_limits *l);

/* --- job_core_recount.c --- */

/* For tests: returns NULL, or the first inconsistency in the state (common/recount.h). */
const char *job_core_recount(const struct job_core *c);

#endif
