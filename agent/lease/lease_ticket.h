/* lease_ticket - a member's tickets, for lease_ticket.c and lease_recount.c. */
#ifndef AGENT_LEASE_LEASE_TICKET_H
#define AGENT_LEASE_LEASE_TICKET_H

#include "agent/lease/lease_internal.h"

/* A job that has tickets. */
struct job {
    struct lease_job spec;
    uint8_t shard;
    struct list tickets;
    struct lease_why why; /* the last verdict that applied to the whole job */
};

struct ticket {
    struct lease_id id;
    struct job *job;
    struct list of_job, of_shard;
    struct list changed;  /* in lease_shard.changed until the new state is reported */
    struct list news;     /* in lease.news */
    struct list observed; /* in lease.observed or .unobserved */
    struct pq_node expiry;
    uint8_t state, ask_flags;
    bool reported; /* a coordinator may have an entry for this ticket */
    bool running;  /* the attempt was running when it was last observed */
    uint32_t doubted;
    uint64_t doubt_to_ms;
    uint64_t held_ms;   /* when the ticket got its permit */
    int64_t started_ms; /* negative if the start was before this machine booted */
    uint64_t number, rank;
    struct lease_amount amount;
    struct lease_why why;
    char key[LEASE_NAME_CAP];
    char schedule[LEASE_NAME_CAP];
};

#endif
