/*
 * jobs_core - the queue of one node: which accepted run goes next, and what happens to it until it
 * has ended.
 *
 * Pure: an event in, effects out. The caller (node/) carries out the effects in their order and
 * feeds back what came of them. Equal seeds and events give equal effects.
 *
 * A run's way, with the effects that are asked for and the events that answer them:
 *
 *   SUBMIT      STORE(accept)     STORED        ANSWER(0), CHANGED, then in its turn:
 *               PLACE             PLACED        STORE(lazy), CHANGED, LAUNCH
 *                                 NO_ROOM       waits; others may go first
 *                                 REFUSED       as an end
 *               LAUNCH            STARTED       STORE(lazy), CHANGED
 *                                 NO_ROOM       back into the queue, same attempt
 *                                 ENDED         (could not be started: reason sandbox)
 *   running     -                 ENDED         STORE(durable)
 *                                 STORED        CHANGED, ENDED, DROP
 *                                 ENDED, to be tried again:
 *                                               STORE(lazy, with former), CHANGED (queued)
 *
 * Promises. A run that was answered with 0 is never lost: it stays until its end is durable. Every
 * attempt ends once; a run is ENDED once (per retry that somebody asks for). Nobody is told of an
 * acceptance or of an end before it is durable. A run of a job with limits is placed only with a
 * permit: the effect PERMIT asks, and the event PERMIT answers. Answers for an attempt that is
 * over, or for an unknown run, change nothing (STARTED of a run that should not be alive is
 * answered with STOP).
 *
 * Order. Jobs take turns: each has a share of 1 + priority (of its first waiting run) of all
 * starts; one-offs are one job together. Inside a job: the higher priority first, then the older
 * run. A run without room does not hold up other jobs. After every JOB_PASSED_MAX times that it
 * found no room here it goes first once, and so does the run that job_core_put_first() names.
 * CAPACITY is what makes the queue try again.
 *
 * Elsewhere. A run may be PLACED on another node: that node launches it, so there is no LAUNCH
 * here; its STARTED and ENDED come as they do for a run of this node's. It is not stopped by a
 * drain, which does not wait for it either.
 *
 * Start. All unfinished runs of the store come as RECOVER; then what the launcher knows, as STARTED
 * and ENDED, and what other nodes have, as HELD; then RECOVERED. Until then nothing is placed;
 * afterwards a run that was placed or preparing and that nobody knows is queued again (same
 * attempt), a running one is lost (and tried again when its policy allows).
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
    JOB_PLACING_MAX = 16,   /* PLACE without an answer, at a time; after NO_ROOM one, then more */
    JOB_PLACE_SLOW_MS = 10, /* a PLACE that takes longer lets another go beside it */
    JOB_MISSES_MAX = 8,     /* NO_ROOM answers in a row after which the queue rests */
    JOB_PASSED_MAX = 64,    /* a run that found no room here so often goes first once */
    JOB_EFFECTS_MAX = 64,   /* of one step */
    JOB_NO_ROOM_MS = 1000,  /* the queue's rest when no CAPACITY comes */
    JOB_STORE_RETRY_MS = 1000, /* an end that could not be stored is tried again after this */
    JOB_OVERTIME_MS = 10000,   /* past timeout and grace: STOP again, every so often */
};

struct job_core_config {
    size_t max_queued; /* runs waiting; more: -ENOBUFS ("queue_full"); for a job that holds more
                          than seven times what is free -EUSERS ("job_queue_full") before that */
    size_t max_live;   /* runs in memory in all; RECOVER may pass max_queued but not this. 0: twice
                          max_queued and 65,536 */
    uint64_t seed;     /* of the jitter */
    uint64_t k0, k1;   /* of the hash tables, from the caller's entropy */
};

enum job_event_type {
    JOB_EV_SUBMIT,  /* run (accepted by the API, state queued), token */
    JOB_EV_STORED,  /* id, seq, status: the STORE with this seq is done */
    JOB_EV_PLACED,  /* id, attempt, node, elsewhere */
    JOB_EV_HELD,    /* id, attempt: before RECOVERED, node has it (or is asked for it) */
    JOB_EV_NO_ROOM, /* id, attempt, elsewhere, waits_for (NODE, or else it is room). paused: this
                       run alone rests for JOB_NO_ROOM_MS */
    JOB_EV_REFUSED, /* id, attempt, result (reason, detail): no node will ever take it */
    JOB_EV_STARTED, /* id, attempt, start, started_us */
    JOB_EV_ENDED,   /* id, attempt, result */
    JOB_EV_CANCEL,  /* id, token: ANSWER 0, -ENOENT (not in memory), -EALREADY (has ended), -EBUSY
                       (others ask) */
    JOB_EV_RETRY, /* run (as stored, ended), token: ANSWER 0, -EBUSY (not ended or not yet stored),
                     -EALREADY (succeeded), -ERANGE (no attempts left), -ENOBUFS, … */
    JOB_EV_RECOVER,   /* run: an unfinished one of the store */
    JOB_EV_RECOVERED, /* the launcher has told all */
    JOB_EV_DRAIN,     /* drain_ms: no new runs; running ones are stopped after this (UINT64_MAX:
                         never). forward: those that wait are still placed, elsewhere. DRAINED when
                         none is left */
    JOB_EV_RESUME,    /* the end of a drain */
    JOB_EV_CAPACITY,  /* something became free: try again */
    JOB_EV_PAUSE,     /* job, paused: what waits goes on waiting, what runs goes on running */
    JOB_EV_LIMITS,    /* job, limits: they are others now, so unused permits are asked for again */
    JOB_EV_PERMIT,    /* id, attempt, waits_for: the answer to an ASK; NOTHING: it is granted */
    JOB_EV_TAKE,      /* run: of a dead owner, ours from here on, durably (agent/jobs/replica.h).
                         elsewhere: node may have it, as HELD; here: this one has it; else its
                         attempt is lost */
    JOB_EV_FENCED,    /* id: somebody else speaks for it: whatever is here of it is stopped and
                         forgotten (STOP, ANSWER -ESTALE, DROP) */
    JOB_EV_REPLICA_NODES, /* id, run: only its holders count */
    JOB_EV_PROGRESS,      /* id, run: only its progress counts */
    JOB_EV_TICK,          /* only time has passed */
};

/* The first is set whenever another is. */
enum { JOB_LIMITED = 1, JOB_LIMITED_BY_KEY = 2, JOB_LIMITED_BY_QUOTA = 4 };

/* What runs take of a quota. */
struct job_amount {
    uint64_t runs, memory_bytes, disk_bytes;
};
/* Of one run, in whole MiB. A file system in memory counts as its memory, not as a disk. */
struct job_amount job_amount_of(const struct run *r);
struct job_amount job_amount_plus(struct job_amount a, struct job_amount b); /* never wraps */
bool job_amount_fits(struct job_amount a, struct job_amount most);

/* What an attempt came to. */
struct job_result {
    enum run_reason reason; /* not NONE. CANCELLED: it ended because of STOP */
    int exit_code;          /* -1: none */
    int signal;             /* 0: none */
    bool output_truncated;
    bool log_truncated;
    /* NODE_LOST, and not by what it did: tried again without using up a retry. QUOTA: of the node's
     * disk, before it began: tried again as when a node is lost. */
    bool uncharged;
    /* OOM: tried again at once with this reservation, and a limit of at least as much, which uses
     * up no retry; 0: an end like any other */
    uint64_t grow_bytes;
    /* Of a run whose memory may grow: the limit and the reservation that it ended with; else 0. */
    uint64_t memory_bytes, memory_reserve_bytes;
    bool files_killed;       /* OOM, and much of its memory was files in its tmpfs */
    bool disk_learned;       /* its next attempts get a disk where one is free */
    bool had_disk;           /* with disk_learned: this one got it */
    uint64_t retry_after_ms; /* the job asked for this long until its next attempt; 0: it did not */
    uint64_t output_bytes;
    uint64_t log_bytes;
    uint64_t files_bytes, files_count;
    int64_t started_us; /* 0: not known, or never */
    int64_t ended_us;   /* 0: now */
    struct run_usage usage;
    struct run_progress progress;
    const char *detail; /* "" or NULL: none */
};

/* Did it die of SIGILL, or does a shell say so of its child? */
bool job_result_is_illegal(const struct job_result *r);

/* Takes the state along its table to one from which `to` is a legal move. */
void job_run_advance(struct run *r, enum run_state to, int64_t now_us);
/* The attempt is over: what the record says of it. */
void job_run_end(struct run *r, enum run_reason why, const struct job_result *res, int64_t now_us);

struct job_event {
    enum job_event_type type;
    uint64_t now_ms; /* monotonic; never goes back */
    int64_t now_us;  /* wall clock, for the record only */
    struct ulid id;
    uint32_t attempt;
    uint64_t token; /* comes back in ANSWER */
    uint64_t seq;
    int status; /* 0 or -Exxx */
    uint64_t drain_ms;
    const struct run *former; /* RETRY: the ended attempt, if `run` has another document; or NULL */
    bool forward;
    bool elsewhere; /* PLACED: node is another one; NO_ROOM: it waits for another one's room */
    bool here;
    bool lapsed;      /* JOB_EV_NO_ROOM: this node has stalled or was away; request a new permit */
    bool handed_over; /* TAKE: by its owner, so the record is not behind */
    enum run_start start;
    int64_t started_us;
    bool paused;     /* the job's queue, also where a run comes in */
    unsigned limits; /* JOB_LIMITED, ...: the same */
    enum run_waits waits_for;
    const char *job;
    const char *node;
    const struct run *run;           /* SUBMIT, RETRY, RECOVER, TAKE, HOLDERS, PROGRESS */
    const struct job_result *result; /* REFUSED, ENDED */
    uint64_t memory_max_bytes; /* ENDED: the most that a retry after a kill may get; 0: no bound */
};

enum job_effect_type {
    JOB_FX_STORE,  /* write run. seq != 0: durable, answer with STORED; accept: it is a new one (its
                      document, payload and idempotency key go with it). seq 0: may be lazy */
    JOB_FX_ANSWER, /* token, status: to who sent SUBMIT, CANCEL or RETRY; run when status is 0 */
    JOB_FX_PLACE,  /* find a node for run: PLACED, NO_ROOM or REFUSED */
    JOB_FX_LAUNCH, /* start it on this node: STARTED then ENDED; or ENDED; or NO_ROOM */
    JOB_FX_STOP, /* run->id, run->attempt: stop signal, grace, kill. The end comes as ENDED. Before
                    STARTED: it may be given up with NO_ROOM; an answer still comes */
    JOB_FX_CHANGED, /* run has another state: to watchers */
    JOB_FX_ENDED,   /* run has ended, durably: to waiters, profiles, metrics */
    JOB_FX_DROP,    /* id is no longer in memory */
    JOB_FX_DRAINED, /* nothing is placed, prepared or running any more; ends are durable */
    JOB_FX_PERMIT,  /* id, attempt, permit: of a job with limits */
};

enum job_permit_op {
    JOB_PERMIT_ASK,     /* run, rank, yields; it gives up a permit that the attempt had */
    JOB_PERMIT_HOLD,    /* run: the attempt is active, perhaps without having asked */
    JOB_PERMIT_STARTED, /* run: the same, and it has started, or may have */
    JOB_PERMIT_RETURN,  /* this queue needs no permit for it any more */
    JOB_PERMIT_ENDED,   /* the same, because the attempt is over */
};

struct job_effect {
    enum job_effect_type type;
    enum job_permit_op permit;
    uint64_t rank; /* by priority, then by age: the lowest goes first */
    bool yields;   /* the job finds no room: other jobs of its quota should go first */
    bool accept;
    uint64_t seq;
    uint64_t token;
    int status;
    struct ulid id;
    uint32_t attempt;
    const struct run *run; /* NULL in DROP, DRAINED, ANSWER with an error, STOP of an unknown run */
    const struct run *former; /* STORE: the attempt that ended as run was queued again, or NULL */
};

struct job_effects {
    size_t n;
    struct job_effect v[JOB_EFFECTS_MAX];
};

struct job_core;

/* -ENOMEM. */
int job_core_new(const struct job_core_config *cfg, struct job_core **ret);
struct job_core *job_core_free(struct job_core *c); /* NULL is fine; returns NULL */
/* Runs that wait already stay. */
void job_core_set_max_queued(struct job_core *c, size_t max_queued);

/* Carries one event in. *fx and the runs in it stay valid until the next step of the same core. A
 * core has one step at a time: an effect that can be answered at once is answered by the next step,
 * after the effects of this one were carried out. */
void job_step(struct job_core *c, const struct job_event *ev, struct job_effects *fx);
/* When to send TICK: a time of now_ms's clock, at or before the present when there is more to do
 * right now; UINT64_MAX: no need. */
uint64_t job_deadline_ms(const struct job_core *c);

struct job_counts {
    size_t live;      /* in memory, in any state */
    size_t queued;    /* durable and waiting (retry delays included) */
    size_t active;    /* placed, preparing or running */
    size_t running;   /* started */
    size_t elsewhere; /* active, on another node */
    size_t placing;   /* PLACE not answered yet */
    size_t storing;   /* accepted by us, not durable yet */
};
void job_core_counts(const struct job_core *c, struct job_counts *ret);
/* The runs that count against max_queued. A run that is being placed counts too, because it returns
 * to the queue when no node has room. */
size_t job_core_queue_len(const struct job_core *c);
/* queued_us of the oldest among the jobs' first runs and the one-offs that wait for another node;
 * 0: none waits. Looks at every job. */
int64_t job_core_oldest_us(const struct job_core *c);

struct job_job_counts {
    const char *job; /* "": one-offs */
    size_t queued;
    size_t active;
};
/* Walks the jobs that have runs in memory, in order of first appearance: *pos starts at NULL. False
 * at the end. No step meanwhile. */
bool job_core_each(const struct job_core *c, const void **pos, struct job_job_counts *ret);

bool job_core_has_job(const struct job_core *c, const char *job); /* are runs of it in memory? */
/* The ids of a job's runs in memory, and of all batches, in no order. dst has room for
 * job_counts.live. Returns how many. */
size_t job_core_ids(const struct job_core *c, const char *job, struct ulid *dst);

/* Walks the runs of a job that are preparing or running, as job_core_each() does. */
bool job_core_each_active(const struct job_core *c, const char *job, const void **pos,
                          struct run *ret);

/* Of a job under a quota. */
struct job_use {
    const char *job;
    size_t queued; /* its runs in memory that are not active */
    struct job_amount active;
};
/* Walks them as job_core_each() does. */
bool job_core_each_in_quota(const struct job_core *c, const void **pos, struct job_use *ret);

/* NOTHING: the run is not queued here. */
enum run_waits job_core_waits_for(const struct job_core *c, struct ulid id);

/* A copy of a run that is in memory. False: it is not (it may be in the store). */
bool job_core_run(const struct job_core *c, struct ulid id, struct run *ret);
bool job_core_draining(const struct job_core *c);
/* For how long this attempt has been finding no room; 0: it has not been asked for yet. */
uint64_t job_core_missed_ms(const struct job_core *c, struct ulid id, uint64_t now_ms);
enum job_waits {
    JOB_WAITS_NOT,   /* not for room: it has a place, is over, paused, behind another run, … */
    JOB_WAITS_ROOM,  /* it is being placed, or is the next of its job */
    JOB_WAITS_GRANT, /* the same, but it needs a permit again; or we drain */
};
enum job_waits job_core_waits(const struct job_core *c, struct ulid id);
/* There is room for this run: from the next CAPACITY on it is asked for first. Zero: no run. */
void job_core_put_first(struct job_core *c, struct ulid id);
/* Did some run find no room, and waits for it? */
bool job_core_wants_room(const struct job_core *c);

/* Could a node of another class take the attempt that is being placed? If so, an attempt that dies
 * of SIGILL is tried again at once, which uses up no retry. */
void job_core_set_other_class(struct job_core *c, struct ulid id, bool other_class);

#endif
