/*
 * lease - permits for the attempts of jobs with limits, for the whole cluster. README.md explains
 * the protocol.
 *
 * A node plays two roles. As a member it has a ticket for each attempt that it wants to start or
 * knows to be running, and reports its tickets to the job's coordinator. As a coordinator it counts
 * what the members report, and grants permits while the limits allow it.
 *
 * Pure. The caller tells the time with lease_tick() before any other call, sends what
 * lease_next_report() gives it, and reads lease_next_news() afterwards. Functions that return int
 * give 0 or -ENOMEM.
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
    LEASE_NAME_CAP = 64,        /* of a job, a key, a schedule or a quota's prefix, with the NUL */
    LEASE_MESSAGE_MAX = 524288, /* bytes of a report or an answer */
    LEASE_STARTS_MAX = 1048576, /* starts that a node remembers for rates */
};

struct lease_amount {
    uint64_t runs, memory_bytes, disk_bytes;
};

/* For all runs of a job, or for those with one key. 0 is no limit. */
struct lease_limit {
    uint32_t concurrency;
    uint32_t starts, period_ms;
};

enum lease_scope { LEASE_PER_KEY, LEASE_PER_JOB, LEASE_SCOPES };

/* The limits in force for a job. */
struct lease_job {
    char name[LEASE_NAME_CAP];
    char quota_prefix[LEASE_NAME_CAP]; /* "": it is under no quota */
    struct lease_amount quota;
    struct lease_limit limits[LEASE_SCOPES];
    /* An attempt waits until the run's earlier attempt has ended, or its lease has. False for a job
     * that has only rates. */
    bool exclusive;
};

/* Attempt 0 stands for an unfinished run of a schedule. Its key is the schedule's name, and it
 * counts only against other such runs of that schedule, of which one is allowed. */
struct lease_id {
    struct ulid run;
    uint32_t attempt;
};

/* An attempt, and what it counts for. Everything is copied. */
struct lease_use {
    struct lease_id id;
    const struct lease_job *job;
    const char *key; /* "": none */
    struct lease_amount amount;
    const char *schedule; /* its attempts take turns; NULL or "": none */
};

/* The numbers are sent to other nodes. */
enum lease_verdict {
    LEASE_PENDING = 0, /* the coordinator has not answered */
    LEASE_GRANTED = 1,
    LEASE_UNCONFIRMED = 2,     /* the coordinator lacks the report of a member */
    LEASE_EARLIER_ATTEMPT = 3, /* of the same run, which may still be running */
    LEASE_KEY_CONCURRENCY = 4,
    LEASE_KEY_RATE = 5,
    LEASE_CONCURRENCY = 6,
    LEASE_RATE = 7,
    LEASE_QUOTA = 8,
    LEASE_REPLACED = 9, /* a schedule's run is to be cancelled for the next firing */
    /* The former coordinator is silent, and may still grant permits behind a network split. */
    LEASE_EARLIER_COORDINATOR = 10,
    LEASE_OVERLAP = 11, /* an attempt of another run of the schedule has not ended */
    LEASE_VERDICTS
};

struct lease_why {
    enum lease_verdict verdict;
    uint32_t node;     /* PENDING, UNCONFIRMED, EARLIER_COORDINATOR: the node that is waited for */
    uint64_t until_ms; /* a rate's next start, or the end of a lease; 0: not known */
};

struct lease_config {
    uint32_t self;
    uint64_t lease_ms;
    uint64_t boot; /* random, another in each process */
    uint64_t k0, k1;
};

struct lease;

int lease_new(const struct lease_config *cfg, struct lease **ret);
struct lease *lease_free(struct lease *l); /* NULL is fine; returns NULL */
void lease_set_length(struct lease *l, uint64_t lease_ms);
/* now_ms is monotonic, and above 0. */
void lease_tick(struct lease *l, uint64_t now_ms);
/* When the last stall of this process ended; 1: there was none. The other members may have given
 * up what was granted or accepted before that time. */
uint64_t lease_resumed_ms(const struct lease *l);
/* When to tick and ask for reports again; UINT64_MAX: no need. */
uint64_t lease_deadline_ms(const struct lease *l);

/* ---- members ---- */

struct lease_member {
    uint32_t id;
    bool present;      /* its report is waited for; also true until its runs have failed over */
    bool draining;     /* it coordinates only when all members drain */
    bool said_goodbye; /* it stopped in good order, so it starts nothing more */
};
/* All members, this node among them. A member that is not named is not present. Returns
 * how many were present before and are no longer, or -ENOMEM. */
int lease_set_members(struct lease *l, const struct lease_member *v, size_t len);
/* Reports are held back until the caller has made tickets for all its attempts and starts. */
void lease_set_ready(struct lease *l, bool ready);
uint32_t lease_coordinator(const struct lease *l, const struct lease_job *job);

/* ---- tickets ---- */

enum {
    LEASE_YIELDS = 1,   /* the job has found no room: other jobs of its quota go first, once */
    LEASE_REPLACES = 2, /* attempt 0: granted at once; the schedule's other runs get REPLACED */
};
/* Asks for a permit, and gives up one that the attempt had. The lowest rank is served first. */
int lease_ask(struct lease *l, const struct lease_use *use, uint64_t rank, unsigned flags);
/* The attempt takes a permit without asking: it began earlier. */
int lease_hold(struct lease *l, const struct lease_use *use);
/* An ago_ms that is longer than any rate's period. */
#define LEASE_LONG_AGO_MS UINT32_MAX
/* The attempt counts in its job's rates. Only the first call for an attempt has an effect. */
int lease_started(struct lease *l, const struct lease_use *use, uint64_t ago_ms);
/* The same from the attempt's executor. An owner that restarts may place an attempt a second time,
 * so each executor's start counts. */
int lease_started_here(struct lease *l, const struct lease_use *use, uint64_t ago_ms);
/* The attempt may be running on a node that does not answer. It counts until that node has
 * reported, or until the lease that began ago_ms before now has ended. */
int lease_doubt(struct lease *l, const struct lease_use *use, uint32_t node, uint64_t ago_ms);
/* Doubts the ticket `id` as long as the ticket `like` is doubted, if both exist. */
void lease_doubt_like(struct lease *l, struct lease_id id, struct lease_id like);
/* Is the attempt's permit from before a stall, and still unused? Then ask for a new permit. */
bool lease_has_lapsed(const struct lease *l, struct lease_id id);
/* Undoes lease_ask() and lease_hold(). ended: the attempt is over, so other nodes' tickets for it
 * count no longer either; that is ignored after lease_doubt(). */
void lease_release(struct lease *l, struct lease_id id, bool ended);

/* Tells of an attempt that is on this machine, whichever node owns it. It counts until
 * lease_observed_all() is called without a lease_observe() for it since the call before. */
int lease_observe(struct lease *l, const struct lease_use *use, bool running);
void lease_observed_all(struct lease *l);
/* Will the next report tell a coordinator that nothing is left out, or go to another node? Then the
 * observations should be fresh. */
bool lease_wants_observations(const struct lease *l);

/* The job has other limits. recheck: members may have attempts of it that they have not reported,
 * so its coordinator asks them all again before it grants. */
void lease_job_changed(struct lease *l, const struct lease_job *spec, bool recheck);
/* Walks the names of the jobs that have tickets, in no order: *pos starts at 0. */
const char *lease_next_job(const struct lease *l, size_t *pos);
/* The job has no limits any more. */
void lease_job_drop(struct lease *l, const char *name);

/* A ticket's verdict has changed. False: there is no more news. */
bool lease_next_news(struct lease *l, struct lease_id *ret_id, enum lease_verdict *ret);
/* Why this attempt has no permit; without a ticket, what the job `name` was told last. */
struct lease_why lease_why(const struct lease *l, struct lease_id id, const char *name);
/* Starts that did not count in a rate, because LEASE_STARTS_MAX was reached; since the last call.
 */
uint64_t lease_take_dropped(struct lease *l);

/* ---- messages ---- */

/* Writes a report that is due for the node *ret_to, which may be this one. False: none is due. Each
 * report needs a lease_answered() before that node gets the next. */
bool lease_next_report(struct lease *l, uint32_t *ret_to, struct buf *out);
/* Takes a member's report, and writes the answer. -EINVAL, -ENOMEM. */
int lease_receive(struct lease *l, uint32_t from, struct str report, struct buf *answer);
/* answer: empty when none came. */
void lease_answered(struct lease *l, uint32_t to, struct str answer);
/* Do the coordinators have all changes of this node's tickets? */
bool lease_is_flushed(const struct lease *l);

#endif
