/*
 * Finds the replicas that need a verdict (uv_judge.c): scans the store for the unfinished runs of
 * dead and unfit owners, and has the live owners asked about theirs (uv_witness.c).
 */
#include <string.h>

#include "agent/runs/replicas/uv_ownership.h"

enum {
    CHUNK = 128,    /* replicas that are scanned and taken over at a time */
    TICK_MS = 1000, /* interval between two checks for dead owners */
    /* interval between two scans of all replicas, which find owners that gossip does not know */
    STRANGERS_MS = 60 * 1000,
    /* the granting of permits waits at most this long for the failover of a dead member's runs */
    FAILOVER_MS = 5000,
};

struct runs_failovers {
    bool scanning, more;  /* a scan is under way; more chunks follow the current one */
    uint32_t owner;       /* the owner whose replicas are scanned; 0: all owners */
    uint32_t after_owner; /* cursor of the scan: the last replica's owner */
    struct ulid after;    /* cursor of the scan: the last replica's id */
    size_t orphans;       /* runs without a live owner that the current scan has found */
    /* the roster's version when the scan began; 0: a member has died since */
    uint64_t scan_version;
    /* On a leaving node: scan_version of the last scan of all replicas, if that found no run
     * without a live owner; else 0. */
    uint64_t clear;
    uint64_t tick_ms;      /* when the next check is due */
    uint64_t full_scan_ms; /* when the next scan of all replicas is due */
};

static void scan_next_replica_chunk(struct node *n);

static void on_chunk_judged(void *arg, const struct runs_judged *result)
{
    struct node *n = arg;
    struct runs_failovers *h = n->replicas->failovers;

    if (result->undecided != 0 && h->owner != 0) {
        runs_get_contact(n, h->owner)->has_undecided_runs = true;
    } else if (result->undecided != 0) {
        h->full_scan_ms = loop_now_ms(n->loop) + RUNS_ASK_AGAIN_MS;
    }
    h->scanning = h->more;
    if (h->more) {
        scan_next_replica_chunk(n);
    }
}

static void on_replica_chunk_read(void *arg, int status, const struct run *runs, size_t len,
                                  bool more)
{
    struct node *n = arg;
    struct runs_failovers *h = n->replicas->failovers;

    if (status != 0 || !runs_may_take_over(n)) {
        h->scanning = false;
        return;
    }
    h->more = more;
    for (size_t i = 0; i < len; i++) {
        h->after = runs[i].id;
        h->after_owner = run_owner(&runs[i]);
        h->orphans += runs_needs_successor(n, &runs[i]);
    }
    if (h->owner == 0 && more &&
        contact_does_node_keep_runs(&runs_get_contact(n, h->after_owner)->core,
                                    loop_now_ms(n->loop))) {
        memset(h->after.b, 0xff, sizeof h->after.b); /* no run of this owner needs a verdict */
    }
    /* Update `clear`, which tells a leaving node that none of its replicas needs a failover. It is
     * not reset when a scan begins, because with many replicas the scans follow each other without
     * a gap. */
    if (h->orphans != 0) {
        h->clear = 0;
    } else if (h->owner == 0 && !more && runs_is_node_leaving(n)) {
        h->clear = h->scan_version;
    }
    runs_judge_replicas(n, &n->scope, runs, len,
                        h->owner != 0 ? RUNS_JUDGE_SCAN : RUNS_JUDGE_FULL_SCAN, on_chunk_judged, n);
}

bool runs_failover_may_node_stop(const struct node *n)
{
    return n->replicas->failovers->clear == roster_get_version(n) &&
           list_empty(&n->replicas->adoptions);
}

static void scan_next_replica_chunk(struct node *n)
{
    struct runs_failovers *h = n->replicas->failovers;

    if (h->owner != 0) {
        job_store_replicas(n->store, &n->scope, h->owner, h->after, CHUNK, on_replica_chunk_read,
                           n);
    } else {
        job_store_all_replicas(n->store, &n->scope, h->after_owner, h->after, CHUNK,
                               on_replica_chunk_read, n);
    }
}

static void start_replica_scan(struct node *n, uint32_t owner)
{
    struct runs_failovers *h = n->replicas->failovers;

    if (owner != 0) {
        struct runs_contact *c = runs_get_contact(n, owner);
        c->scanned_ms = loop_now_ms(n->loop);
        c->has_undecided_runs = false;
    }
    h->scanning = true;
    h->owner = owner;
    h->after_owner = 0;
    h->after = (struct ulid){ { 0 } };
    h->orphans = 0;
    h->scan_version = roster_get_version(n);
    scan_next_replica_chunk(n);
}

void runs_failover_on_member_gone(struct node *n, uint32_t owner)
{
    struct runs_failovers *h = n->replicas->failovers;

    h->clear = h->scan_version = 0;
    if (runs_may_take_over(n) && !runs_is_node_leaving(n) && !h->scanning) {
        start_replica_scan(n, owner);
    }
}

bool runs_is_member_failover_done(struct node *n, const struct member *m)
{
    const struct runs_failovers *h = n->replicas->failovers;
    const uint64_t now = loop_now_ms(n->loop);
    struct runs_contact *c = runs_get_contact(n, m->id);
    const uint64_t due_ms = contact_get_failover_time_ms(&c->core);
    const bool is_done = !contact_has_node_returned(&c->core, now) && c->scanned_ms >= due_ms &&
                         !c->has_undecided_runs && !(h->scanning && h->owner == m->id);

    if (is_done || roster_get_node_state(n, m->id) == ROSTER_REMOVED ||
        now >= due_ms + FAILOVER_MS) {
        c->failed_over_ms = contact_get_failure_time_ms(&c->core); /* later scans do not undo it */
    }
    return c->failed_over_ms == contact_get_failure_time_ms(&c->core);
}

/* Asks one owner, the one that was asked longest ago, what became of its runs that have replicas
 * here. A former replica node of a run still has a replica, but gets no updates. By asking it
 * learns that the run has ended, and so will not restart the run when the owner dies. */
static void query_next_owner_run_states(struct node *n, uint64_t now)
{
    const struct member *next = NULL;
    uint64_t oldest_ms = now;

    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        uint64_t asked_ms = runs_get_contact(n, m->id)->asked_ms;
        if (m->alive && !m->hidden && now - asked_ms >= CONTACT_ASK_MS && asked_ms < oldest_ms) {
            oldest_ms = asked_ms;
            next = m;
        }
    }
    if (next != NULL) {
        runs_ask_owner_about_replicas(n, next->id);
    }
}

/* Returns the dead or unfit member whose runs are due and were scanned longest ago, or 0. */
static uint32_t choose_owner_to_scan(const struct node *n, uint64_t now)
{
    uint64_t oldest_ms = UINT64_MAX;
    uint32_t next = 0;

    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        const struct runs_contact *c = runs_get_contact(n, m->id);
        if (!m->is_runner && (m->alive ? m->unfit_ms != 0 : !m->hidden) &&
            now >= contact_get_failover_time_ms(&c->core) && c->scanned_ms < oldest_ms) {
            oldest_ms = c->scanned_ms;
            next = m->id;
        }
    }
    /* Until the first scan of all replicas, an owner that died before this process started would be
     * overlooked, and for good on a node that keeps restarting. */
    struct roster_absent absent;
    for (size_t pos = 0;
         !runs_is_membership_settled(n) && roster_next_absent_node(n, &pos, &absent);) {
        const uint32_t id = cluster_hash_node_name(str_of(absent.name));
        if (member_is_reported_dead(n, absent.name) &&
            runs_get_contact(n, id)->scanned_ms < oldest_ms) {
            oldest_ms = runs_get_contact(n, id)->scanned_ms;
            next = id;
        }
    }
    return next;
}

/* Scans the replicas of one dead member per tick, in turn. Once a minute it scans all replicas, to
 * find owners that gossip has forgotten. */
void runs_failover_tick(struct node *n)
{
    struct runs_failovers *h = n->replicas->failovers;
    const uint64_t now = loop_now_ms(n->loop);

    if (h->scanning || now < h->tick_ms) {
        return;
    }
    h->tick_ms = now + TICK_MS;
    if (!runs_may_take_over(n)) {
        return;
    }
    query_next_owner_run_states(n, now);
    if ((now >= h->full_scan_ms && runs_is_membership_settled(n)) ||
        (runs_is_node_leaving(n) && cluster_has_other_full_member(n))) {
        h->full_scan_ms = now + STRANGERS_MS;
        start_replica_scan(n, 0);
        return;
    }
    const uint32_t next = choose_owner_to_scan(n, now);
    if (next != 0) {
        start_replica_scan(n, next);
    }
}

void runs_failover_init(struct node *n)
{
    n->replicas->failovers = scope_alloc(&n->scope, sizeof *n->replicas->failovers, NULL);
}
