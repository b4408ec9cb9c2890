/*
 * lease_internal - what the files of lease/ share.
 *
 *   lease_ticket.c  the member: this node's tickets
 *   lease_book.c    the coordinator: what members have reported, and what that counts for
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
    LEASE_SLACK_MS = 10, /* a rate's period is longer by this: clocks are read a moment late */
    LEASE_LAZY_MS = 100, /* a change that no ticket waits for may be reported so late */
};

/* ---- the coordinator ---- */

/* What one run, schedule, key, job or quota has in use, and the tickets that wait for it. */
struct lease_counter {
    size_t refs; /* how many permits and waiting entries point to this counter */
    struct lease_amount held;
    uint64_t unstarted;    /* permits whose attempts may start at any moment */
    struct pq starts;      /* struct lease_start, by the end of the period in which they count */
    uint64_t starts_len;   /* the sum of their `times` */
    struct list permits;   /* of a key or a schedule */
    struct pq parked;      /* struct lease_entry, by rank */
    struct lease_why why;  /* the first of them waits */
    struct pq_node timer;  /* in lease.wakeups */
    uint64_t yields_to_ms; /* LEASE_YIELDS: the job gets nothing before this */
    struct str name;       /* key in lease.counters; empty in a shard's gate and fence */
};

/* The first two are those of enum lease_scope. */
enum { LEASE_BY_QUOTA = LEASE_SCOPES, LEASE_BY_RUN, LEASE_BY_SCHEDULE, LEASE_COUNTERS };

struct lease_start {
    struct pq_node node;
    uint32_t times; /* starts that this attempt counts as in a rate: one for each executor */
};

/* One attempt. It counts once, however many members report it. */
struct lease_permit {
    struct lease_id id;
    struct list entries;
    struct lease_counter *counters[LEASE_COUNTERS]; /* NULL: none */
    struct list of_key;
    bool ended;
    /* What the counters have of it. */
    struct lease_amount held;
    bool unstarted;
    struct lease_start starts[LEASE_SCOPES];
};

/* The coordinator's copy of one member's ticket. */
struct lease_entry {
    struct lease_permit *permit;
    struct lease_link *link;
    struct list of_permit, of_link;
    struct list untold; /* in the link's: the member has not got the verdict */
    struct list doubt;  /* in lease.doubts */
    uint64_t session;   /* lease_link.in.sessions when the ticket was reported last */
    uint8_t state, shard, ask_flags;
    uint32_t doubted;
    uint64_t number;
    uint64_t counts_to_ms[LEASE_SCOPES]; /* of its start; 0: it does not count */
    struct lease_amount amount, quota;
    struct lease_limit limits[LEASE_SCOPES];
    struct lease_why why;
    /* While it waits: in parked of `counter`, or in lease.turns. There `counter` is the one that
     * has woken it, or NULL. */
    struct pq_node turn;
    struct lease_counter *counter;
    bool parked;
};

/* ---- both roles ---- */

/* What this node has to do with one member, itself included. */
struct lease_link {
    struct list link;
    struct lease_member member;
    bool named;         /* by the lease_set_members() that is on */
    uint64_t absent_ms; /* since when it is not present */
    bool has_lease;     /* it is silent, and its lease has not ended */
    uint64_t sweep_ms;  /* while it is absent: the next look at its entries */
    struct {            /* this node reports to it */
        uint64_t shards;
        uint64_t session, seq;
        uint64_t echo, echoed; /* its term as heard, and as sent back */
        uint64_t busy_session; /* of the report that has no answer yet; 0: there is none */
        uint64_t sent_ms, retry_ms;
        bool due, contended;
    } out;
    struct { /* it reports to this node */
        uint64_t shards;
        uint64_t boot, session, seq; /* seq 0: there is no session */
        uint64_t sessions;           /* so many have begun */
        bool syncing;                /* entries of earlier sessions are still there */
        uint64_t confirmed;          /* the last term in which its report was complete */
        uint64_t heard_ms, poll_ms;
        struct list entries, untold;
    } in;
};

struct lease_shard {
    struct lease_link *coordinator;
    struct list tickets, changed;
    size_t asking;             /* tickets that have no permit yet */
    struct lease_counter gate; /* as a coordinator: entries that wait for members' reports */
    /* The node that would coordinate it, if it were not silent; and entries that wait for its
     * lease. */
    struct lease_link *silent;
    struct lease_counter fence;
};

struct lease {
    struct lease_config cfg;
    uint64_t now_ms, resumed_ms;
    uint64_t serial; /* for sessions, tickets' numbers and ties */
    bool ready, draining;
    struct list links;
    uint64_t view, view_ms; /* a hash of the present members, and when it changed */
    uint64_t leases;        /* a hash of the members with has_lease */
    struct lease_shard shards[LEASE_SHARDS];

    /* The member. The masks have a bit for each shard. */
    struct map tickets, jobs;
    struct list news, observed, unobserved;
    struct pq expiries;
    uint64_t changed, urgent, asking, recheck;
    uint64_t lazy_ms; /* when changes that are not urgent are due */
    size_t starts;
    uint64_t dropped;

    /* The coordinator. */
    struct map permits, counters;
    struct pq turns, wakeups;
    struct list doubts;
    size_t waiting; /* entries */
    uint64_t term;
    uint64_t open; /* shards in which all members have confirmed the term */
};

static inline uint64_t lease_bit(size_t shard)
{
    return UINT64_C(1) << shard;
}

static inline struct str lease_id_key(const struct lease_id *id)
{
    _Static_assert(sizeof *id == sizeof id->run + sizeof id->attempt, "no padding");
    return (struct str){ (const char *)id, sizeof *id };
}

static inline bool lease_entry_waits(const struct lease_entry *e)
{
    return e->turn.in;
}

/* -- lease_ticket.c -- */
uint8_t lease_shard_of(const struct lease_job *job);
/* A new session: the link's coordinator gets all tickets of its shards again. */
void lease_tickets_resend(struct lease *l, struct lease_link *link);
/* Writes changed tickets of these shards, LEASE_LINES_MAX at most. Returns how many. */
uint32_t lease_tickets_write(struct lease *l, uint64_t shards, struct buf *out);
void lease_ticket_judged(struct lease *l, const struct lease_link *from,
                         const struct lease_wire_verdict *v);
void lease_tickets_expire(struct lease *l);
void lease_tickets_release(struct lease *l);

/* -- lease_book.c -- */
/* 1: the line doubts an attempt on a node, so that node's report is needed. 0, -ENOMEM. */
int lease_book_take(struct lease *l, struct lease_link *from, const struct lease_line *line);
void lease_book_drop(struct lease *l, struct lease_entry *e);
/* After a change of the permit's entries. */
void lease_book_count(struct lease *l, struct lease_permit *p);
/* The member's report is complete in the present term: doubts about it are settled. */
void lease_book_confirmed(struct lease *l, const struct lease_link *link);
/* Of a member that is absent: drops what it cannot be using, and after the lease all but starts. */
void lease_book_sweep(struct lease *l, struct lease_link *link);
void lease_counter_unref(struct lease *l, struct lease_counter *c); /* NULL is fine */

/* -- lease_judge.c -- */
void lease_judge_enter(struct lease *l, struct lease_entry *e, uint64_t rank);
void lease_judge_leave(struct lease *l, struct lease_entry *e); /* if it waits */
/* The counter may have room again: its first parked entry gets a turn. */
void lease_judge_wake(struct lease *l, struct lease_counter *c);
void lease_judge(struct lease *l);

#endif
