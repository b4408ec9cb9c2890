/*
 * jobs_core - the queue of one node. It decides which accepted run goes next, and tracks each run
 * until it has ended.
 *
 * Pure: an event goes in, effects come out. The caller (agent/runs) carries out the effects in
 * order and feeds their results back as events. Equal seeds and events give equal effects.
 *
 * The path of a run:
 *
 *   event       effect            next event    further effects
 *   SUBMIT      STORE(accept)     STORED        ANSWER(0), CHANGED, then in its turn:
 *               PLACE             PLACED        STORE(lazy), CHANGED, LAUNCH
 *                                 NO_ROOM       the run waits; others may go first
 *                                 REFUSED       the run ends
 *               LAUNCH            STARTED       STORE(lazy), CHANGED
 *                                 NO_ROOM       back into the queue, same attempt
 *                                 ENDED         (could not be started: reason sandbox)
 *   running     -                 ENDED         STORE(durable)
 *                                 STORED        CHANGED, ENDED, DROP
 *                                 ENDED, to be retried:
 *                                               STORE(lazy, with former), CHANGED (queued)
 *
 * Guarantees. A run that got ANSWER(0) is never lost: it stays in the queue until its end is
 * durable. Every attempt ends once. A run gets one ENDED effect, and one more for each retry that a
 * user requests. Neither an acceptance nor an end is reported before it is durable. A run of a job
 * with limits is placed only with a permit: the effect PERMIT requests it, and the event PERMIT
 * brings the response. Events for a finished attempt or an unknown run change nothing, except that
 * STARTED for a run that should not be running causes STOP.
 *
 * Order. Jobs take turns. A job's share of all starts is proportional to 1 + the priority of its
 * first waiting run; all one-offs together count as one job. Within a job, higher priority goes
 * first, then a single run before the runs of batches, then the older run. A run that finds no
 * capacity does not block other jobs. It goes first once after every JOB_PASSED_MAX failures to
 * find capacity on this node, as does the run named by job_core_put_first(). The event CAPACITY
 * makes the queue try again.
 *
 * Other nodes. A run may be PLACED on another node. That node launches it, so there is no LAUNCH
 * here, but STARTED and ENDED arrive as for a local run. A drain neither stops such a run nor waits
 * for it.
 *
 * Start-up. The caller sends RECOVER for each unfinished run in the store; then STARTED and ENDED
 * for what the launcher knows, and HELD for attempts on other nodes; then RECOVERED. Nothing is
 * placed before that. Afterwards, a run that no event has accounted for is queued again with the
 * same attempt if it was placed or preparing. If it was running it is lost, and is retried if its
 * policy allows.
 */
#ifndef AGENT_JOBS_JOBS_CORE_H
#define AGENT_JOBS_JOBS_CORE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/jobs/run.h"
#include "common/err.h"
#include "common/ids.h"
#include "common/str.h"

enum {
    /* The most runs that may be in placement at once (PLACE effects without a response). After a
     * NO_ROOM event the limit drops to one, then grows again. */
    JOB_PLACING_MAX = 16,
    /* Runs that were offered to another node do not count as such, up to this number. */
    JOB_OFFERED_MAX = 1024,
    JOB_PLACE_SLOW_MS = 10, /* once a PLACE has taken this long, another may start beside it */
    JOB_MISSES_MAX = 8,     /* after this many NO_ROOM events in a row the queue backs off */
    JOB_PASSED_MAX = 64,    /* a run goes first once after finding no capacity here this often */
    JOB_EFFECTS_MAX = 64,   /* effects of one step */
    JOB_NO_ROOM_MS = 1000,  /* how long the queue backs off if no CAPACITY event comes */
    /* delay before an ended run's record is written again after a failure */
    JOB_STORE_RETRY_MS = 1000,
    /* A run this long past its timeout and grace period gets STOP, repeated at this interval. */
    JOB_OVERTIME_MS = 10000,
};

struct job_core_config {
    /* The most runs that may wait; beyond that SUBMIT gets -ENOBUFS ("queue_full"). Before that, a
     * job gets -EUSERS ("job_queue_full") once its waiting runs are seven times as many as the
     * places still free in the queue. */
    size_t max_queued;
    /* The most runs in memory. RECOVER may exceed max_queued, but not this limit. 0: twice
     * max_queued plus 65,536. */
    size_t max_live;
    uint64_t seed;   /* seed for the jitter of retry delays */
    uint64_t k0, k1; /* random keys for the hash tables */
};

/* Each comment lists the members of struct job_event that the event uses, then its meaning. */
enum job_event_type {
    JOB_EV_SUBMIT, /* run (accepted by the API, in the state queued), token */
    JOB_EV_STORED, /* id, seq, status: the STORE effect with this seq has completed */
    JOB_EV_PLACED, /* id, attempt, node, elsewhere */
    /* id, attempt: the placement waits for another node's response, and holds up no other */
    JOB_EV_OFFERED,
    /* id, attempt: during recovery, another node has this attempt or is being asked about it */
    JOB_EV_HELD,
    /* id, attempt, node: that node has the attempt of a waiting run, whose placement was lost in a
     * crash. The run becomes `preparing` there, also if its job is paused. */
    JOB_EV_FOUND,
    /* id, attempt, elsewhere, waits_for (RUN_WAITS_NODE; any other value means capacity): the
     * attempt cannot be placed or started now, and returns to the queue. With `paused`, only this
     * run is delayed, by JOB_NO_ROOM_MS. */
    JOB_EV_NO_ROOM,
    JOB_EV_REFUSED, /* id, attempt, result (reason, detail): no node can ever run it */
    JOB_EV_STARTED, /* id, attempt, start, started_us */
    JOB_EV_ENDED,   /* id, attempt, result */
    /* id, token: a user cancels the run. The ANSWER is 0, -ENOENT (not in memory), -EALREADY (has
     * ended) or -EBUSY (too many cancel requests are pending). If there is a `result`, a waiting
     * run gets its detail. */
    JOB_EV_CANCEL,
    /* run (the stored, ended record), token: a user asks for a retry. The ANSWER is 0, -EBUSY (not
     * ended or not yet stored), -EALREADY (succeeded), -ERANGE (no attempts left), -ENOBUFS, … */
    JOB_EV_RETRY,
    JOB_EV_RECOVER,   /* run: an unfinished run from the store */
    JOB_EV_RECOVERED, /* the launcher has reported all its attempts; recovery is complete */
    /* drain_ms, forward: accept no new runs, and stop running ones after drain_ms (UINT64_MAX:
     * never). With `forward`, waiting runs are still placed on other nodes. DRAINED follows when no
     * local attempt is left. */
    JOB_EV_DRAIN,
    JOB_EV_RESUME,   /* ends a drain */
    JOB_EV_CAPACITY, /* capacity became free: try to place again */
    /* paused: the node may not act. No run is placed, asks for a permit, or times out. */
    JOB_EV_SUSPEND,
    JOB_EV_PAUSE, /* job, paused: a paused job starts no run; its running runs continue */
    /* job, limits: the job's limits changed, so unused permits are requested again */
    JOB_EV_LIMITS,
    /* id, attempt, waits_for: the response to JOB_PERMIT_ASK. RUN_WAITS_NOTHING grants the permit.
     */
    JOB_EV_PERMIT,
    /* run: this node has durably taken over the run from another owner (replica.h). If `elsewhere`
     * is set, the current attempt may still run on another node; if `here` is set, it runs on this
     * node; otherwise the attempt is lost. */
    JOB_EV_TAKE,
    /* id: another node owns the run now, so this node stops and forgets it (STOP, ANSWER -ESTALE,
     * DROP) */
    JOB_EV_FENCED,
    JOB_EV_RECLAIMED, /* id, run: only run->epoch and run->reclaims are copied */
    JOB_EV_ABANDON,   /* id, result (reason, detail): the run ends without a retry, if it waits */
    JOB_EV_REPLICA_NODES, /* id, run: only run->replica_nodes is copied */
    JOB_EV_MAY_BEGIN,     /* id, run: only run->launch_boot is copied */
    JOB_EV_PROGRESS,      /* id, run: only run->progress is copied */
    JOB_EV_SIZED,         /* id, run: only run->limits is copied, while the run is being placed */
    JOB_EV_TICK,          /* only time has passed */
};

/* Flags for the kinds of limits that a job has. JOB_LIMITED is set whenever another flag is. */
enum { JOB_LIMITED = 1, JOB_LIMITED_BY_KEY = 2, JOB_LIMITED_BY_QUOTA = 4 };

/* What runs count against a quota: their number, their memory and their disk space. */
struct job_amount {
    uint64_t runs, memory_bytes, disk_bytes;
};
/* Returns what the run r counts against a quota, rounded down to whole MiB. A file system in memory
 * counts as memory, not as disk. */
struct job_amount job_amount_of(const struct run *r);
struct job_amount job_amount_plus(struct job_amount a, struct job_amount b); /* saturating sum */
bool job_amount_fits(struct job_amount a, struct job_amount most);

/* The outcome of an attempt. */
struct job_result {
    enum run_reason reason; /* never NONE; CANCELLED: the attempt ended because of STOP */
    int exit_code;          /* -1: none */
    int signal;             /* 0: none */
    bool output_truncated;
    bool log_truncated;
    /* The failure was not the run's fault. If `reason` is NODE_LOST, or IMAGE (the node could
     * not get the image for now), the run is retried without using up a retry. If it is QUOTA, the
     * node's disk was full before the run began, and the run is retried as after a lost node. If it
     * is OOM, see job_result_is_bystander(). If it is TIMEOUT, too many of the job's runs were
     * started, and the run is retried with its processors unknown. */
    bool uncharged;
    /* With NODE_LOST: the executor is gone or its machine has restarted, so a started_us of 0 does
     * not prove that the program has not begun. */
    bool is_start_unknown;
    /* If `reason` is OOM: retry at once with this memory reservation and at least this limit,
     * without using up a retry. 0: the normal retry policy applies. */
    uint64_t grow_bytes;
    /* For a run whose memory may grow: the limit and the reservation that it had at its end.
     * Otherwise 0. */
    uint64_t memory_bytes, memory_reserve_bytes;
    bool files_killed;       /* with OOM: much of the memory was files in the run's tmpfs */
    bool disk_learned;       /* the run's next attempts get a disk if the node has one free */
    uint64_t disk_bytes;     /* size of this attempt's real disk; 0: it had a tmpfs */
    uint64_t retry_after_ms; /* the retry delay that the job asked for; 0: none */
    uint64_t output_bytes;
    uint64_t log_bytes;
    uint64_t files_bytes, files_count;
    int64_t started_us; /* 0: unknown, or the attempt never started */
    int64_t ended_us;   /* 0: now */
    struct run_usage usage;
    struct run_progress progress;
    const char *detail; /* "" or NULL: none */
};

/* Did the attempt die of SIGILL, or exit with the code by which a shell reports SIGILL of a child?
 */
bool job_result_is_illegal(const struct job_result *r);
/* Was the attempt killed within its own memory, because its machine ran out? Such an end says
 * nothing about the job. */
bool job_result_is_bystander(const struct job_result *r);
/* Did the attempt fail on a full disk that nobody declared? */
bool job_result_needs_disk(const struct job_result *r);

/* Moves the run forward through placed, preparing and running, until `to` is a legal next state. */
void job_run_advance(struct run *r, enum run_state to, int64_t now_us);
/* Writes the outcome of a finished attempt into the run's record. */
void job_run_end(struct run *r, enum run_reason why, const struct job_result *res, int64_t now_us);

struct job_event {
    enum job_event_type type;
    uint64_t now_ms; /* monotonic; never goes back */
    int64_t now_us;  /* wall clock, for the record only */
    struct ulid id;
    uint32_t attempt;
    uint64_t token; /* the caller's handle for the request; returned in ANSWER */
    uint64_t seq;
    int status; /* 0 or -Exxx */
    uint64_t drain_ms;
    /* For JOB_EV_RETRY: if `run` was rebuilt from a newer job document, the record as it was when
     * the run ended; else NULL. */
    const struct run *former;
    bool forward;
    /* For JOB_EV_PLACED: the run was placed on another node. For JOB_EV_NO_ROOM: the run waits for
     * another node's capacity. */
    bool elsewhere;
    bool here;
    /* For JOB_EV_NO_ROOM: try the job again as soon as one of its own attempts is over. */
    bool awaits_own;
    /* For JOB_EV_NO_ROOM: the run's permit may have expired, because this node has stalled or was
     * away; request a new one. */
    bool lapsed;
    /* For JOB_EV_TAKE: the former owner handed the run over, so the record is up to date. */
    bool handed_over;
    enum run_start start;
    int64_t started_us;
    bool paused;     /* whether the job is paused; also set in events that add a run */
    unsigned limits; /* the job's JOB_LIMITED… flags; also set in events that add a run */
    enum run_waits waits_for;
    const char *job;
    const char *node;
    /* set for JOB_EV_SUBMIT, _RETRY, _RECOVER, _TAKE, _REPLICA_NODES, _MAY_BEGIN, _PROGRESS and
     * _SIZED */
    const struct run *run;
    const struct job_result *result; /* set for JOB_EV_REFUSED and JOB_EV_ENDED */
    /* For JOB_EV_ENDED: the most memory that a retry after an OOM kill may get; 0: no limit. */
    uint64_t memory_max_bytes;
};

enum job_effect_type {
    /* Write `run` to the store. If seq is not 0, write durably and respond with STORED; otherwise
     * the write may be lazy. With `accept` the run is new, and its document, payload and
     * idempotency key are written too. */
    JOB_FX_STORE,
    /* token, status: respond to a SUBMIT, CANCEL or RETRY; `run` is set if status is 0 */
    JOB_FX_ANSWER,
    JOB_FX_PLACE, /* find a node for `run`; respond with PLACED, NO_ROOM or REFUSED */
    /* start `run` on this node; respond with STARTED then ENDED, or ENDED, or NO_ROOM */
    JOB_FX_LAUNCH,
    /* id, attempt: stop the attempt (stop signal, grace period, kill) and respond with ENDED. An
     * attempt that has not started may be given up with NO_ROOM instead; one of the two must come.
     */
    JOB_FX_STOP,
    JOB_FX_CHANGED, /* the state of `run` changed: notify watchers */
    JOB_FX_ENDED,   /* the end of `run` is durable: notify waiters, profiles and metrics */
    JOB_FX_DROP,    /* the run `id` is no longer in memory */
    JOB_FX_DRAINED, /* no attempt is being placed or is active here, and all ends are durable */
    JOB_FX_PERMIT,  /* id, attempt, permit: a permit operation for a job with limits */
};

enum job_permit_op {
    JOB_PERMIT_ASK, /* run, rank, yields: request a permit, giving up any that the attempt had */
    /* run: count the attempt as holding a permit, even if it never requested one */
    JOB_PERMIT_HOLD,
    JOB_PERMIT_STARTED, /* run: as HOLD, and the attempt has started or may have started */
    JOB_PERMIT_RETURN,  /* this queue no longer needs a permit for the attempt */
    JOB_PERMIT_ENDED,   /* as RETURN, because the attempt has ended */
};

struct job_effect {
    enum job_effect_type type;
    enum job_permit_op permit;
    uint64_t rank; /* orders runs by priority, then by age; the lowest rank goes first */
    bool yields;   /* the job finds no capacity, so other jobs of its quota should go first */
    bool accept;
    bool awaits_image; /* for JOB_FX_STORE: `former` could not get its image for now */
    uint64_t seq;
    uint64_t token;
    int status;
    struct ulid id;
    uint32_t attempt;
    /* The run's record. NULL for JOB_FX_DROP, JOB_FX_DRAINED, a JOB_FX_ANSWER with an error, and a
     * JOB_FX_STOP of an unknown run. */
    const struct run *run;
    /* For JOB_FX_STORE: the ended attempt's record if `run` was requeued, else NULL. */
    const struct run *former;
};

struct job_effects {
    size_t n;
    struct job_effect v[JOB_EFFECTS_MAX];
};

struct job_core;

/* Creates an empty queue. */
struct job_core *job_core_new(const struct job_core_config *cfg);
struct job_core *job_core_free(struct job_core *c); /* NULL is fine; returns NULL */
/* Changes the number of runs that may wait. Runs that are already waiting stay, even above the new
 * limit. */
void job_core_set_max_queued(struct job_core *c, size_t max_queued);

/* Processes one event. *fx and the runs that it points to stay valid until the core's next step.
 * Steps must not nest: even if an effect completes at once, carry out all effects of this step
 * before sending its result as the next event. */
void job_step(struct job_core *c, const struct job_event *ev, struct job_effects *fx);
/* Returns when to send TICK, on the clock of now_ms. A time that is not in the future means that
 * work is left now; UINT64_MAX means that no TICK is needed. */
uint64_t job_deadline_ms(const struct job_core *c);

struct job_counts {
    size_t live;      /* in memory, in any state */
    size_t queued;    /* durable and waiting (retry delays included) */
    size_t active;    /* placed, preparing or running */
    size_t running;   /* started */
    size_t elsewhere; /* active, on another node */
    size_t placing;   /* the PLACE effect has no response yet */
    size_t storing;   /* submitted, but not durable yet */
};
void job_core_counts(const struct job_core *c, struct job_counts *ret);
/* Returns the number of runs that count against max_queued. A run that is being placed counts too,
 * because it returns to the queue when no node has room. */
size_t job_core_queue_len(const struct job_core *c);
/* Returns the oldest queued_us among each job's first waiting run and the one-offs that wait for
 * another node; 0 if no run waits. Visits every job. */
int64_t job_core_oldest_us(const struct job_core *c);

struct job_job_counts {
    const char *job; /* "": one-offs */
    size_t queued;
    size_t active;
};
/* Iterates over the jobs that have runs in memory, in order of first appearance. Start with *pos
 * NULL; returns false at the end. Do not call job_step() while iterating. */
bool job_core_each(const struct job_core *c, const void **pos, struct job_job_counts *ret);

bool job_core_has_job(const struct job_core *c, const char *job); /* has it runs in memory? */
/* Writes the ids of the job's runs in memory, and of all batches, to dst in no particular order.
 * dst must hold job_counts.live ids. Returns their number. */
size_t job_core_ids(const struct job_core *c, const char *job, struct ulid *dst);

/* Iterates, like job_core_each(), over a job's runs that are preparing or running. */
bool job_core_each_active(const struct job_core *c, const char *job, const void **pos,
                          struct run *ret);

/* What one job uses of its quota. */
struct job_use {
    const char *job;
    size_t queued; /* the job's runs in memory that are not active */
    struct job_amount active;
};
/* Iterates, like job_core_each(), over the jobs that have a quota. */
bool job_core_each_in_quota(const struct job_core *c, const void **pos, struct job_use *ret);

/* Returns how many runs of the run's job could start now if there were room, at least 1.
 * batch_runs is that number for the run's batch, with the runs that are not in the queue yet. */
size_t job_core_count_startable(const struct job_core *c, const struct run *run, size_t batch_runs);
/* Returns how many waiting runs of its job go before this run. Visits every run. */
size_t job_core_count_ahead(const struct job_core *c, struct ulid id);

/* Returns what the run waits for; RUN_WAITS_NOTHING if it is not queued here. */
enum run_waits job_core_waits_for(const struct job_core *c, struct ulid id);

/* Copies the record of a run that is in memory. Returns false otherwise; the run may then be in the
 * store. */
bool job_core_run(const struct job_core *c, struct ulid id, struct run *ret);
/* Is the run being placed, placed, preparing or running? */
bool job_core_is_active(const struct job_core *c, struct ulid id);
uint32_t job_hash_image(const struct digest *d);
/* Does a run that has not started have an image with the same hash as d? Visits every run. */
bool job_core_needs_image(const struct job_core *c, const struct digest *d);
bool job_core_draining(const struct job_core *c);
/* Returns the time since this attempt first found no capacity; 0 if that has not happened. */
uint64_t job_core_missed_ms(const struct job_core *c, struct ulid id, uint64_t now_ms);
enum job_waits {
    /* The run does not wait for capacity: it is placed, ended, paused, behind another run, … */
    JOB_WAITS_NOT,
    JOB_WAITS_ROOM,  /* the run is being placed, or is the next of its job */
    JOB_WAITS_GRANT, /* the run waits for capacity, but needs a permit again or the node drains */
};
enum job_waits job_core_waits(const struct job_core *c, struct ulid id);
/* Reports that capacity is free for this run: from the next CAPACITY event on, it is placed first.
 * A zero id clears the choice. */
void job_core_put_first(struct job_core *c, struct ulid id);
/* Is any run waiting after it found no capacity? */
bool job_core_wants_room(const struct job_core *c);

/* Records whether a node with a different kind of processor could take the attempt that is being
 * placed. If so, an attempt that dies of SIGILL is retried at once, without using up a retry. So
 * is one that fills a disk which nobody declared, if some node would give it a larger disk. */
void job_core_set_alternatives(struct job_core *c, struct ulid id, bool other_class,
                               bool larger_disk);
/* Has the run itself proved that it needs its memory? That is forgotten in a restart. */
bool job_core_has_outgrown(const struct job_core *c, struct ulid id);
/* Has an attempt of the run timed out because other runs used its disk? */
bool job_core_was_disk_crowded(const struct job_core *c, struct ulid id);

#endif
