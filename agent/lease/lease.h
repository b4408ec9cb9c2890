/*
 * lease - permits for the attempts of jobs with limits, for the whole cluster. README.md explains
 * the protocol.
 *
 * A node plays two roles. As a member it has a ticket for each attempt that it wants to start or
 * knows to be running, and reports its tickets to the job's coordinator. As a coordinator it counts
 * what the members report, and grants permits while the limits allow it.
 *
 * Pure. The caller sets the time with lease_tick() before any other call, sends the reports that
 * lease_write_next_report() writes, and then reads changed verdicts with
 * lease_pop_changed_verdict().
 */
#ifndef AGENT_LEASE_LEASE_H
#define AGENT_LEASE_LEASE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/buf.h"
#include "common/ids.h"
#include "common/str.h"

enum {
    /* a job's or schedule's name, a profile_key value or a quota prefix, with its NUL */
    LEASE_NAME_CAP = 64,
    LEASE_MESSAGE_MAX = 524288, /* bytes of a report or its response */
    LEASE_STARTS_MAX = 1048576, /* starts that a node remembers for rate limits */
};

struct lease_amount {
    uint64_t runs, memory_bytes, disk_bytes;
};

/* Limits on all runs of a job, or on its runs with one profile_key value: a concurrency, and a rate
 * of `starts` per period_ms. 0 means no limit. */
struct lease_limit {
    uint32_t concurrency;
    uint32_t starts, period_ms;
};

enum lease_scope { LEASE_PER_KEY, LEASE_PER_JOB, LEASE_SCOPES };

/* The limits in force for a job. */
struct lease_job {
    char name[LEASE_NAME_CAP];
    char quota_prefix[LEASE_NAME_CAP]; /* "": the job is under no quota */
    struct lease_amount quota;
    struct lease_limit limits[LEASE_SCOPES];
    /* If set, an attempt waits until the run's earlier attempt has ended or its lease has expired.
     * False for a job that has only rate limits. */
    bool exclusive;
};

/* Identifies a ticket, a node's record of one attempt. Attempt 0 instead stands for an unfinished
 * run of a schedule. Such a ticket has the schedule's name as lease_use.key, and counts only
 * against other such tickets of that schedule, of which one is allowed at a time.
 * LEASE_PIPELINE_ATTEMPT stands for the pipeline of a run that has begun. It counts only for
 * lease_use.schedule, where it makes the attempts of all other runs wait. */
#define LEASE_PIPELINE_ATTEMPT UINT32_C(0x7fffffff)
struct lease_id {
    struct ulid run;
    uint32_t attempt;
};

/* An attempt, and the limits that it counts against. Functions copy what they need from this
 * struct. */
struct lease_use {
    struct lease_id id;
    const struct lease_job *job;
    const char *key; /* the run's profile_key value; "": none */
    struct lease_amount amount;
    const char *schedule; /* attempts with the same schedule run one at a time; NULL or "": none */
};

/* A coordinator's decision on a request for a permit: granted, or the reason to wait. The numbers
 * are sent to other nodes. */
enum lease_verdict {
    LEASE_PENDING = 0, /* the coordinator has not responded yet */
    LEASE_GRANTED = 1,
    LEASE_UNCONFIRMED = 2,     /* the coordinator still waits for a member's report */
    LEASE_EARLIER_ATTEMPT = 3, /* an earlier attempt of the run may still be running */
    LEASE_KEY_CONCURRENCY = 4,
    LEASE_KEY_RATE = 5,
    LEASE_CONCURRENCY = 6,
    LEASE_RATE = 7,
    LEASE_QUOTA = 8,
    LEASE_REPLACED = 9, /* the schedule's next firing replaces this run, so cancel it */
    /* The former coordinator is silent, and may still grant permits behind a network split. */
    LEASE_EARLIER_COORDINATOR = 10,
    LEASE_OVERLAP = 11, /* an attempt of another run of the schedule has not ended */
    LEASE_VERDICTS
};

struct lease_why {
    enum lease_verdict verdict;
    uint32_t node; /* for PENDING, UNCONFIRMED, EARLIER_COORDINATOR: the node that is waited for */
    uint64_t until_ms; /* when a rate allows the next start, or a lease expires; 0: unknown */
};

struct lease_config {
    uint32_t self;
    uint64_t lease_ms;
    uint64_t replicas; /* see lease_configure(); 0: every node */
    uint64_t boot;     /* a random number that differs for each agent process */
    uint64_t k0, k1;
};

struct lease;

struct lease *lease_new(const struct lease_config *cfg);
struct lease *lease_free(struct lease *l); /* NULL is fine; returns NULL */
/* replicas: how many nodes have each run's record. */
void lease_configure(struct lease *l, uint64_t lease_ms, uint64_t replicas);
/* Sets the time and handles what has expired. now_ms is monotonic, and above 0. */
void lease_tick(struct lease *l, uint64_t now_ms);
/* Returns when this process last resumed after a stall (a long gap between two calls of
 * lease_tick()), or 1 if it never stalled. The other members may have given up on whatever was
 * granted or accepted before that time. */
uint64_t lease_get_stall_end_ms(const struct lease *l);
/* Returns when to call lease_tick() and lease_write_next_report() again; UINT64_MAX: there is no
 * need. */
uint64_t lease_get_deadline_ms(const struct lease *l);

/* ---- members ---- */

struct lease_member {
    uint32_t id;
    /* Coordinators wait for this member's reports. Stays true after the member is lost, until its
     * runs have failed over. */
    bool present;
    bool is_silent;    /* it is dead or cut off, so it does not become present during its lease */
    bool draining;     /* the member coordinates only if all members are draining */
    bool said_goodbye; /* the member shut down cleanly, so it starts nothing more */
    bool is_awaited;   /* the member may have been working when this process started */
    bool is_runner;    /* the member owns no runs, and coordinates only while it is alone */
};
/* Sets the list of members, including this node. A member that is not listed is not present.
 * Returns how many members have stopped being present. */
int lease_set_members(struct lease *l, const struct lease_member *v, size_t len);
/* Allows or stops this node's reports to coordinators; none is sent until ready is true. Set it
 * once all of this node's attempts and recent starts have been entered. */
void lease_set_ready_to_report(struct lease *l, bool ready);
uint32_t lease_get_coordinator(const struct lease *l, const struct lease_job *job);

/* ---- tickets ---- */

enum {
    LEASE_YIELDS = 1, /* the job found no capacity: other jobs of its quota go first, once */
    /* For a schedule's run (attempt 0): grant at once, and give the schedule's other runs
     * LEASE_REPLACED. Each firing and each new session repeats that verdict. */
    LEASE_REPLACES = 2,
};
/* Requests a permit, and gives up any permit that the attempt had. The lowest rank is served first.
 */
void lease_request_permit(struct lease *l, const struct lease_use *use, uint64_t rank,
                          unsigned flags);
/* Takes a permit without a request, for an attempt that is already active. */
void lease_hold_permit_for_active_attempt(struct lease *l, const struct lease_use *use);
/* An ago_ms that is longer than any rate's period. */
#define LEASE_LONG_AGO_MS UINT32_MAX
/* Records that the attempt started ago_ms ago, so that it counts in its job's rates. Only the first
 * call for an attempt has an effect. */
void lease_record_attempt_start(struct lease *l, const struct lease_use *use, uint64_t ago_ms);
/* Like lease_record_attempt_start(), but called on the attempt's executor. An owner that restarts
 * may place an attempt a second time, so each executor's start counts. */
void lease_record_executor_start(struct lease *l, const struct lease_use *use, uint64_t ago_ms);
/* Call when the attempt may start again, because its owner has restarted or changed. An earlier
 * start moves to a ticket of its own, so that rates count both. lease_request_permit() does this
 * itself. */
void lease_move_start_to_own_ticket(struct lease *l, struct lease_id id);
struct lease_left_start {
    struct lease_id id;
    char job[LEASE_NAME_CAP], key[LEASE_NAME_CAP];
    uint64_t ago_ms;
};
/* Iterates over the starts that still count, and that members reported to this node before they
 * said good-bye. Pass them to lease_overwrite_start_time(), so that the next coordinator learns of
 * them. Start with *pos NULL, and call no other function of the core meanwhile. Returns false at
 * the end.
 */
bool lease_iterate_departed_member_starts(const struct lease *l, const void **pos,
                                          struct lease_left_start *ret);
/* Like lease_record_attempt_start(), but replaces an earlier time, which may have come from a
 * record. */
void lease_overwrite_start_time(struct lease *l, const struct lease_use *use, uint64_t ago_ms);
/* Records that the attempt may be running on `node`, which does not respond. The attempt counts
 * until that node has reported, or until the lease that began ago_ms ago has expired. */
void lease_mark_possibly_running(struct lease *l, const struct lease_use *use, uint32_t node,
                                 uint64_t ago_ms);
/* If lease_mark_possibly_running() has marked the attempt `like` as possibly running on a silent
 * node, marks the attempt `id` in the same way and for as long. Does nothing unless both have
 * tickets. */
void lease_copy_possibly_running_mark(struct lease *l, struct lease_id id, struct lease_id like);
/* Removes those marks for `node`, which has shut down cleanly, and so will never report again. */
void lease_clear_possibly_running_marks(struct lease *l, uint32_t node);
/* Does the attempt hold an unused permit that was granted before this process last stalled? If so,
 * the caller must request a new permit. */
bool lease_has_permit_expired(const struct lease *l, struct lease_id id);
/* Undoes lease_request_permit() and lease_hold_permit_for_active_attempt(). ended: the attempt is
 * over, so other nodes' tickets for it stop counting too. `ended` is ignored while the attempt may
 * be running on a silent node (lease_mark_possibly_running()). */
void lease_release_permit(struct lease *l, struct lease_id id, bool ended);

/* Records an attempt that is on this machine, whichever node owns it. Call
 * lease_record_local_attempt() for each such attempt, then lease_end_local_attempt_list(). An
 * attempt that was not observed since the previous lease_end_local_attempt_list() stops counting.
 */
void lease_record_local_attempt(struct lease *l, const struct lease_use *use, bool running);
void lease_end_local_attempt_list(struct lease *l);
/* Should the caller list this machine's attempts with lease_record_local_attempt() now? True if
 * the next report goes to another node, or answers this node's own request, as a coordinator, for
 * fresh reports (a new term). */
bool lease_needs_local_attempt_list(const struct lease *l);

/* Updates a job's limits. recheck: members may have attempts of the job that they have not
 * reported, so the coordinator needs new reports from all members before it grants. */
void lease_update_job_limits(struct lease *l, const struct lease_job *spec, bool recheck);
/* Iterates over the names of the jobs that have tickets, in no particular order. Start with *pos 0;
 * returns NULL at the end. */
const char *lease_get_next_job_name(const struct lease *l, size_t *pos);
/* Drops the tickets of a job's attempts, because the job no longer has limits. */
void lease_drop_job_tickets(struct lease *l, const char *name);

/* Takes the next attempt whose coordinator has changed its verdict, and gives that verdict. Returns
 * false if there is none. */
bool lease_pop_changed_verdict(struct lease *l, struct lease_id *ret_id, enum lease_verdict *ret);
/* Returns why this attempt has no permit. If it has no ticket, returns the last verdict that
 * applied to the whole job `name`. */
struct lease_why lease_get_wait_reason(const struct lease *l, struct lease_id id, const char *name);
/* Returns how many starts since the last call were not counted in a rate because LEASE_STARTS_MAX
 * was reached. */
uint64_t lease_pop_dropped_start_count(struct lease *l);

/* ---- messages ---- */

/* Writes a report that is due for the node *ret_to, which may be this node. Returns false if none
 * is due. That node gets no further report until lease_handle_report_response() is called for this
 * one. */
bool lease_write_next_report(struct lease *l, uint32_t *ret_to, struct buf *out);
/* As a coordinator, processes a member's report and writes the response. -EINVAL. */
int lease_receive_report(struct lease *l, uint32_t from, struct str report, struct buf *answer);
/* Processes the response to a report. Pass an empty `answer` if no response came. */
void lease_handle_report_response(struct lease *l, uint32_t to, struct str answer);
/* Has everything that this node has to report about its attempts reached the coordinators? */
bool lease_are_reports_delivered(const struct lease *l);

#endif
