/*
 * lease_internal - declarations shared by the files of lease/.
 *
 *   lease_ticket.c  the member: this node's tickets
 *   lease_book.c    the coordinator: the reported tickets, and the counters that they add to
 *   lease_judge.c   the coordinator: which waiting ticket gets a permit
 *   lease_link.c    members, sessions and terms
 */
#ifndef AGENT_LEASE_LEASE_INTERNAL_H
#define AGENT_LEASE_LEASE_INTERNAL_H

#include "agent/lease/lease.h"
#include "agent/lease/lease_wire.h"
#include "common/list.h"
#include "common/map.h"
#include "common/pq.h"

enum {
    LEASE_SLACK_MS = 10, /* added to a rate's period, because clocks are read slightly late */
    /* the longest delay in reporting a change while no request waits for a permit */
    LEASE_LAZY_MS = 100,
};

/* ---- the coordinator ---- */

/* What one run, schedule, profile_key value, job or quota has in use, and the permit requests that
 * wait for it. */
struct lease_counter {
    size_t refs; /* how many permits and waiting entries point to this counter */
    struct lease_amount held;
    uint64_t unstarted;  /* permits whose attempts have not started, but may at any moment */
    struct pq starts;    /* struct lease_start, ordered by when each stops counting */
    uint64_t starts_len; /* the sum of `times` over `starts` */
    struct list permits; /* the permits that count here; kept only for a counter at LEASE_PER_KEY */
    struct pq parked;    /* the waiting struct lease_entry, by rank */
    struct lease_why why;  /* why the first parked entry waits */
    struct pq_node timer;  /* in lease.wakeups */
    uint64_t yields_to_ms; /* after LEASE_YIELDS: the job gets no permit before this time */
    struct str name;       /* the key in lease.counters; empty for a shard's `gate` and `fence` */
};

/* Indexes into lease_permit.counters. The first two indexes are those of enum lease_scope. */
enum { LEASE_BY_QUOTA = LEASE_SCOPES, LEASE_BY_RUN, LEASE_BY_SCHEDULE, LEASE_COUNTERS };

struct lease_start {
    struct pq_node node;
    uint32_t times; /* how many starts this attempt counts as: one for each executor */
};

/* The coordinator's view of one attempt. It counts once, however many members report it. */
struct lease_permit {
    struct lease_id id;
    struct list entries;
    struct lease_counter *counters[LEASE_COUNTERS]; /* NULL: none */
    struct list of_key;
    bool ended;
    /* What this permit currently adds to its counters. */
    struct lease_amount held;
    bool unstarted;
    struct lease_start starts[LEASE_SCOPES];
};

/* The coordinator's copy of one member's ticket. */
struct lease_entry {
    struct lease_permit *permit;
    struct lease_link *link;
    struct list of_permit, of_link;
    /* in lease_link.in.untold while the verdict has not been sent to the member */
    struct list untold;
    struct list doubt; /* in lease.doubts */
    uint64_t session;  /* lease_link.in.sessions when the ticket was last reported */
    uint8_t state, shard, ask_flags;
    uint32_t doubted;
    uint64_t number;
    /* until when its start counts in each rate; 0: it does not count */
    uint64_t counts_to_ms[LEASE_SCOPES];
    struct lease_amount amount, quota;
    struct lease_limit limits[LEASE_SCOPES];
    struct lease_why why;
    /* A waiting entry is either in counter->parked, blocked by that counter's limit, or in
     * lease.turns, about to be judged. In lease.turns, `counter` is the counter that woke the
     * entry, or NULL. */
    struct pq_node turn;
    struct lease_counter *counter;
    bool parked;
};

/* ---- both roles ---- */

/* This node's state for one member, which may be this node itself. */
struct lease_link {
    struct list link;
    struct lease_member member;
    bool named;         /* listed in the current call of lease_set_members() */
    uint64_t absent_ms; /* when the member stopped being present */
    bool has_lease;     /* the member is silent, and its lease has not expired */
    /* The member fell silent before its first report to this process, less than a lease ago. */
    bool is_unheard;
    uint64_t sweep_ms; /* while the member is absent: when to check its entries next */
    struct {           /* reports from this node to the member */
        uint64_t shards;
        uint64_t session, seq;
        /* The member's term (see lease.term): as last received from it, and as last sent back to
         * it. */
        uint64_t echo, echoed;
        uint64_t busy_session; /* the session of the report that awaits a response; 0: none */
        uint64_t sent_ms, retry_ms;
        bool due, contended;
    } out;
    struct { /* reports from the member to this node */
        uint64_t shards;
        uint64_t boot, session, seq; /* of the member's last report; seq 0: there is no session */
        uint64_t sessions;           /* how many sessions have begun */
        bool syncing;                /* entries from earlier sessions have not been dropped yet */
        /* the latest lease.term that the member has echoed in a complete report */
        uint64_t confirmed;
        /* Mask of the shards in which this node knows all of the member's permits: the member has
         * confirmed a term, and no other coordinator can have granted since. */
        uint64_t known_shards;
        uint64_t heard_ms, poll_ms;
        struct list entries, untold;
    } in;
};

struct lease_shard {
    struct lease_link *coordinator;
    struct list tickets, changed;
    size_t asking; /* tickets that have no permit yet */
    /* As coordinator: holds the permit requests that wait until all members have reported. */
    struct lease_counter gate;
    /* `silent` is the node that would coordinate this shard of the jobs if it still responded, or
     * NULL. `fence` holds the permit requests that wait for that node's lease to expire. */
    struct lease_link *silent;
    struct lease_counter fence;
    uint64_t limited_ms; /* when a job that may have attempts last got new limits; 0: never */
};

struct lease {
    struct lease_config cfg;
    uint64_t now_ms, began_ms, resumed_ms;
    uint64_t steps;  /* calls of lease_tick(); a simulator recounts when this has changed */
    uint64_t serial; /* counter for session numbers, ticket numbers and tie-breakers */
    bool ready, draining;
    struct list links;
    uint64_t view, view_ms; /* a hash of the present members, and when it changed */
    uint64_t leases;        /* a hash of the members with has_lease or is_unheard */
    struct lease_shard shards[LEASE_SHARDS];

    /* This node as a member. Jobs are divided into 64 shards, and each mask (changed, urgent,
     * asking, recheck) has one bit for each. */
    struct map tickets, jobs;
    struct list news, observed, unobserved;
    struct pq expiries;
    uint64_t changed, urgent, asking, recheck;
    uint64_t lazy_ms; /* when to report changes that are not urgent */
    size_t starts;
    uint64_t dropped;

    /* This node as a coordinator. `term` grows whenever it needs fresh reports from all members
     * before it may grant again. */
    struct map permits, counters;
    struct pq turns, wakeups;
    struct list doubts;
    size_t waiting; /* entries that wait for a permit */
    uint64_t term;
    /* mask of the shards in which permits may be granted, because all members have reported in this
     * term */
    uint64_t open;
};

static inline uint64_t lease_get_shard_bit(size_t shard)
{
    return UINT64_C(1) << shard;
}

static inline struct str lease_make_attempt_key(const struct lease_id *id)
{
    _Static_assert(sizeof *id == sizeof id->run + sizeof id->attempt, "no padding");
    return (struct str){ (const char *)id, sizeof *id };
}

static inline bool lease_is_request_queued(const struct lease_entry *e)
{
    return e->turn.in;
}

/* -- lease_ticket.c -- */
uint8_t lease_get_job_shard(const struct lease_job *job);
/* Begins a new session of reports to the coordinator `link`, in which it gets all of this node's
 * tickets for its shards again. */
void lease_tickets_resend(struct lease *l, struct lease_link *link);
/* Writes one report line for each changed ticket in the mask `shards`, at most LEASE_LINES_MAX.
 * Returns their number. */
uint32_t lease_tickets_write(struct lease *l, uint64_t shards, struct buf *out);
void lease_ticket_apply_verdict(struct lease *l, const struct lease_link *from,
                                const struct lease_wire_verdict *v);
void lease_tickets_expire(struct lease *l);
void lease_free_tickets(struct lease *l);

/* -- lease_book.c -- */
/* Applies one line of a member's report, which describes one attempt. Returns 1 if the line says
 * that the attempt may be running on a silent node, so that a new report from that node is needed.
 * Otherwise returns 0. */
int lease_apply_report_line(struct lease *l, struct lease_link *from,
                            const struct lease_line *line);
void lease_drop_reported_ticket(struct lease *l, struct lease_entry *e);
/* Recomputes what the permit adds to its counters. Call it after the permit's entries have changed.
 */
void lease_update_permit_counters(struct lease *l, struct lease_permit *p);
/* Stops counting the attempts that other members only suspected to be running on the member `link`.
 * Call it when that member's own report is complete and current. */
void lease_drop_suspected_attempts(struct lease *l, const struct lease_link *link);
/* Cleans up what an absent member had reported. Drops what the member cannot be using; once its
 * lease has expired, only the starts that count in rate limits are kept. */
void lease_prune_absent_member(struct lease *l, struct lease_link *link);
void lease_counter_unref(struct lease *l, struct lease_counter *c); /* NULL is fine */

/* -- lease_judge.c -- */
void lease_enqueue_permit_request(struct lease *l, struct lease_entry *e, uint64_t rank);
void lease_dequeue_permit_request(struct lease *l,
                                  struct lease_entry *e); /* does nothing unless e waits */
/* Sends e->why with the next response to the entry's member. */
void lease_queue_verdict(struct lease_entry *e);
/* Schedules the first request that waits at this counter to be judged again. Call it when the
 * counter may be below its limit. */
void lease_wake_first_waiter(struct lease *l, struct lease_counter *c);
void lease_decide_waiting_requests(struct lease *l);

/* -- lease_recount.c -- */

/* For tests: returns NULL, or the first inconsistency in the state (common/recount.h). */
const char *lease_recount(const struct lease *l);

#endif
