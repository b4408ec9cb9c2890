/*
 * contact - what a node concludes about another node from gossip and from that node's messages:
 * whether it keeps its runs, whether their replicas have expired, and how long it has been silent.
 * Pure; uv_contacts.c keeps the state. Times are those of the loop, and 0 means never.
 */
#ifndef AGENT_RUNS_REPLICAS_CONTACT_H
#define AGENT_RUNS_REPLICAS_CONTACT_H

#include <stdint.h>

#include "agent/runs/replicas/ownership.h"

enum {
    /* interval for asking an owner about its unfinished runs that have replicas here */
    CONTACT_ASK_MS = 60 * 1000,
    /* wait before failing over a node that stopped cleanly: it may be restarting */
    CONTACT_LEFT_MS = 10 * 1000,
    /* When a node that gossip calls dead sends records, gossip has this long to confirm that it is
     * back. A restarted node accepts runs before every member has heard of it. */
    CONTACT_HEARD_MS = 5000,
    CONTACT_GIVE_UP_MS = 86400000, /* or store.retention, if that is shorter */
};

enum contact_state {
    CONTACT_UNKNOWN, /* to gossip */
    CONTACT_DEAD,
    CONTACT_LEFT,    /* it has announced its stop */
    CONTACT_FOREIGN, /* alive, but no node of this cluster */
    CONTACT_HIDDEN,  /* alive, but it gets no requests */
    CONTACT_REACHABLE,
};

struct contact {
    /* from gossip */
    enum contact_state state;
    uint64_t gone_ms, unfit_ms;
    /* from its messages */
    uint64_t heard_ms;    /* when it last sent records */
    uint64_t reported_ms; /* when it had last answered about all replicas of its runs */
    uint64_t silent_since_ms, silent_last_ms;
    /* It has sent records while it was not reachable, and has not been asked about them since. A
     * split may have held them up until it had refused their runs. */
    bool has_sent_late_records;
};

/* This node, as far as the functions below depend on it. */
struct contact_observer {
    uint64_t now_ms, started_ms;
    uint64_t retention_ms;
};

/* For a node that is dead or unfit: since when, and from when its runs may fail over. */
uint64_t contact_get_failure_time_ms(const struct contact *c);
uint64_t contact_get_failover_time_ms(const struct contact *c);
/* False if the node is dead, or has been unfit for FITNESS_FAILOVER_MS. */
bool contact_does_node_keep_runs(const struct contact *c, uint64_t now_ms);
/* Has a node that gossip calls dead sent records lately? */
bool contact_has_node_returned(const struct contact *c, uint64_t now_ms);
/* That, or the node has just announced its stop. */
bool contact_may_node_be_restarting(const struct contact *c, uint64_t now_ms);
/* Classifies the node as the owner of an unfinished run. has_attempt: the run is not queued, and no
 * batch. */
enum ownership_owner contact_classify_owner(const struct contact *c,
                                            const struct contact_observer *o, bool has_attempt);
/* Might a run of that node, which may have been executed for age_ms, have ended and been deleted
 * everywhere without this node's knowledge? */
bool contact_is_replica_expired(const struct contact *c, const struct contact_observer *o,
                                int64_t age_ms);
/* Records that the node has not answered a question. Returns how long that has gone on. */
enum ownership_silence contact_note_silence(struct contact *c, uint64_t now_ms);

#endif
