/*
 * Failover: takes over the runs of dead owners, and gives up runs that another node has taken over.
 * The epoch in a run's record is a fencing token. ../README.md describes the steps.
 *
 *   gossip: owner is dead ─> scan the replicas of its unfinished runs ─ is this node the first live
 *   replica node? ─> if the replica says `queued`, search for an executor ─> link the payload into
 *   spool/ ─> store the run as ours, with epoch + 1 ─> notify the replica nodes
 *   ─> queue: the attempt continues, or is lost and placed again
 *
 *   restart ─> send every unfinished run to its replica nodes ─┬─ kept ─> the run is still ours
 *                                                              └─ refused ─> fenced: give it up
 *   a split heals ─> both sides send the records that they own. The losing record is given up, and
 *   is kept aside if it had reached an end.
 */
#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

#include "agent/base/files.h"
#include "agent/runs/leases/uv_limits.h"
#include "agent/runs/replicas/uv_replicas.h"
#include "agent/runs/replicas/uv_replication.h"
#include "common/code_probe.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    FAILOVERS_MAX = 128, /* replicas that are scanned and taken over at a time */
    TICK_MS = 1000,      /* interval between two checks for dead owners */
    /* wait before failing over a node that stopped cleanly: it may be restarting */
    LEFT_MS = 10 * 1000,
    /* When a node that gossip calls dead sends records, gossip has this long to confirm that it is
     * back. */
    HEARD_MS = 5000,
    /* interval between two scans of all replicas, which find owners that gossip does not know */
    STRANGERS_MS = 60 * 1000,
    /* the granting of permits waits at most this long for the failover of a dead member's runs */
    FAILOVER_MS = 5000,
    RETURN_TICK_MS = 250,
    /* for this long after its own start, this node may not know every live member */
    DISCOVERY_MS = 15 * 1000,
    /* the longest wait for an absent owner before replicas of its runs that are too old to take
     * over are deleted */
    GIVE_UP_MS = 86400000,
};

/* Links the large payload of a run that is taken over from db/copies into spool/. */
struct payload_job {
    struct node_dirs dirs;
    char id[ULID_TEXT_CAP];
    int rc;
};

struct successor {
    struct list link;
    struct node *node;
    struct run run; /* the record as it will be after the failover */
    struct run before;
    uint32_t owner;              /* only a run of this owner is adopted; 0: any unfinished run */
    uint32_t released;           /* the attempt that the owner itself has handed over; 0: none */
    bool has_searched;           /* for the executor of the attempt in `before` */
    char executor[RUN_NODE_CAP]; /* the node that has that attempt; "": none was found */
    bool adopted;
    runs_failover_fn *fn;
    void *arg;
    struct doc *doc;
    struct payload_job *payload;
};

/* This node's state for another node that owns runs with replicas here. */
struct runs_owner {
    struct list link;
    uint32_t id;
    /* when the owner was last asked about its runs that have replicas here, and when it had last
     * responded about all of them */
    uint64_t asked_ms, reported_ms;
    uint64_t scanned_ms;     /* when the replicas of its runs were last scanned */
    uint64_t failed_over_ms; /* get_member_failure_time_ms() of the member, once its runs have
                                failed over */
    uint64_t heard_ms;       /* when the owner last sent records to this node */
};

struct runs_failovers {
    struct node *node;
    struct list list; /* struct successor: the runs that are being taken over */
    unsigned len;
    bool scanning, more;  /* a chunk of replicas is being read; more chunks follow */
    uint32_t owner;       /* the owner whose replicas are scanned; 0: all owners */
    uint32_t after_owner; /* cursor of the scan: the last replica's owner */
    struct ulid after;    /* cursor of the scan: the last replica's id */
    /* the members are being asked whether they have later records of a chunk's runs */
    bool checking;
    size_t orphans; /* runs without a live owner that the current scan has found */
    /* the roster's version when the scan began; 0: a member has died since */
    uint64_t scan_version;
    /* On a leaving node: scan_version of the last scan of all replicas, if that found no run
     * without a live owner; else 0. */
    uint64_t clear;
    uint64_t tick_ms, strangers_ms; /* when the next check and the next full scan are due */
    struct list owners;             /* struct runs_owner, the newest last */
    struct map owners_by_id;
    struct scope_timer back;
    struct runs_executor_searches *searches;
};

static void continue_replica_scan(struct node *n);
static void read_replica(struct successor *x);

static void free_failover_state(void *p)
{
    doc_unref(((struct successor *)p)->doc);
}

static void finish_failover(struct successor *x)
{
    struct node *n = x->node;

    list_remove(&x->link);
    n->runs->failovers->len--;
    if (x->fn != NULL) {
        x->fn(x->arg, x->adopted);
    }
    (void)scope_end(scope_of(x));
    if (n->runs->failovers->len == 0) {
        continue_replica_scan(n);
    }
}

/* ---- taking over a run ---- */

static void on_run_adopted(void *arg, int status)
{
    struct successor *x = arg;
    struct node *n = x->node;
    struct job_event ev = {
        .type = JOB_EV_TAKE, .id = x->run.id, .attempt = x->run.attempt, .run = &x->run
    };
    char id[ULID_TEXT_CAP];

    if (status != 0) {
        if (status != -ESTALE && status != -ENOENT) {
            log_error("run %s could not be taken over: %s", base_id_text(x->run.id, id),
                      err_name(status));
        }
        finish_failover(x);
        return;
    }
    x->adopted = true;
    if (run_is_ended(&x->run)) {
        CODE_PROBE(failover_of_ended_run);
        log_debug("ended run %s is adopted (epoch %u)", base_id_text(x->run.id, id), x->run.epoch);
        runs_announce_adoption(n, &x->run, &x->before);
        BASE_NOTIFY(n, adopted, n, &x->run);
        finish_failover(x);
        return;
    }
    telemetry_count(n->metrics, TELEMETRY_RUNS_TAKEN_OVER_TOTAL, TELEMETRY_NO_LABELS, 1);
    ev.handed_over = x->released == x->before.attempt;
    log_info("this node has taken over run %s (epoch %u): its previous owner is %s",
             base_id_text(x->run.id, id), x->run.epoch, ev.handed_over ? "leaving" : "gone");
    if (x->doc != NULL) {
        docs_put(&n->runs->docs, str_of(id), x->doc);
    }
    runs_replicate_adopted_run(n, &x->run);
    runs_announce_adoption(n, &x->run, &x->before);
    const struct member *there = member_find(n, str_of(x->run.node));
    if (run_is_batch(&x->run)) {
        /* a batch just continues; it needs no slot, so the queue treats it as running elsewhere */
        ev.elsewhere = true;
    } else if (x->run.state == RUN_PREPARING || x->run.state == RUN_RUNNING) {
        ev.here = executor_take_over(n, &x->run);
        ev.elsewhere = !ev.here && there != NULL && there->alive && !there->is_cut_off;
        if (!ev.here && !ev.elsewhere && !base_is_self(n, str_of(x->run.node))) {
            CODE_PROBE(failover_attempt_given_up);
            runs_add_replaced_attempt(n, &x->run, x->run.node, 0);
        }
    }
    CODE_PROBE_IF(failover_attempt_goes_on_here, ev.here);
    runs_count_adopted_run_in_rate_limits(n, &x->before, !ev.here && !ev.elsewhere);
    ev.node = x->run.node;
    if (ev.elsewhere && !run_is_batch(&x->run)) {
        CODE_PROBE(failover_attempt_goes_on_at_peer);
        runs_adopt_remote_attempt(n, &x->run);
    }
    runs_process_job_event(n, &ev);
    runs_batch_recover(n, &x->run);
    BASE_NOTIFY(n, adopted, n, &x->run);
    finish_failover(x);
}

static void link_payload_in_thread(void *p)
{
    struct payload_job *x = p;
    /* the payload is already in spool/ if this node owned the run before */
    const bool there = faccessat(x->dirs.spool, x->id, F_OK, 0) == 0;

    x->rc = there || linkat(x->dirs.copies, x->id, x->dirs.spool, x->id, 0) == 0 ? 0 : -errno;
    x->rc = x->rc == 0 ? sys_fsync_dir(x->dirs.spool) : x->rc;
}

static void adopt_run(struct successor *x)
{
    base_asked(job_store_adopt(x->node->store, scope_of(x), &x->run, on_run_adopted, x));
}

static void on_payload_linked(void *arg)
{
    struct successor *x = arg;

    if (x->payload->rc != 0 && !(x->payload->rc == -ENOENT && run_is_ended(&x->run))) {
        log_error("cannot take over run %s, because its payload is unavailable: %s", x->payload->id,
                  err_name(x->payload->rc));
        finish_failover(x);
        return;
    }
    adopt_run(x);
}

/* Makes this node the owner in an ended run's record. The record may list only replica nodes that
 * have confirmed their replica, so none is added here: uv_repair.c does that later. */
static void take_over_ended_run(const struct node *n, struct run *run)
{
    const struct run before = *run;

    run->epoch++;
    run->owner = n->id32;
    run->replica_nodes_len = 0;
    memset(run->replica_nodes, 0, sizeof run->replica_nodes);
    for (size_t i = 0; i < before.replica_nodes_len; i++) {
        if (before.replica_nodes[i] != n->id32 &&
            roster_is_valid_replica_node(n, before.replica_nodes[i])) {
            run->replica_nodes[run->replica_nodes_len++] = before.replica_nodes[i];
        }
    }
}

static void take_over_unfinished_run(const struct node *n, struct run *run)
{
    struct run chosen = *run;

    runs_replication_choose_nodes(n, &chosen);
    if (chosen.replica_nodes_len < RUN_REPLICA_NODES_MAX &&
        !runs_id_list_contains(chosen.replica_nodes, chosen.replica_nodes_len, run_owner(run))) {
        /* List the old owner as a replica node, so that it gets the new record when it returns.
         */
        chosen.replica_nodes[chosen.replica_nodes_len++] = run_owner(run);
    }
    job_replica_take_over(run, n->id32, chosen.replica_nodes, chosen.replica_nodes_len);
}

static void on_executor_found(void *arg, const char *executor)
{
    struct successor *x = arg;

    x->has_searched = true;
    (void)str_copy(x->executor, sizeof x->executor, str_of(executor));
    read_replica(x); /* the replica may have changed during the search */
}

/* Records the placement that the owner made but did not replicate. */
static void restore_placement(struct run *run, const char *executor)
{
    CODE_PROBE(failover_attempt_not_replicated);
    run_set_text(run->node, sizeof run->node, str_of(executor));
    job_run_advance(run, RUN_RUNNING, sys_wall_us()); /* stops at `preparing` */
}

static void on_replica_read(void *arg, int status, const struct run *run, const struct job *spec,
                            struct str payload)
{
    struct successor *x = arg;
    struct node *n = x->node;

    if (status != 0 || (x->owner != 0 ? run_owner(run) != x->owner : run_is_ended(run)) ||
        (x->has_searched && run->epoch != x->before.epoch)) {
        finish_failover(x);
        return;
    }
    const bool may_be_placed =
        run->state == RUN_QUEUED && !run_is_batch(run) && x->released != run->attempt;
    const bool is_found = x->executor[0] != '\0' && run->attempt == x->before.attempt;
    x->before = *run;
    if (may_be_placed && !x->has_searched) {
        runs_find_executor(n->runs->failovers->searches, run, on_executor_found, x);
        return;
    }
    if (may_be_placed && is_found) {
        restore_placement(&x->before, x->executor);
    }
    x->run = x->before;
    if (run_is_ended(run)) {
        take_over_ended_run(n, &x->run);
    } else {
        struct job *copy = spec != NULL ? job_dup(spec) : NULL;
        x->doc = copy != NULL ? doc_new(copy) : NULL;
        take_over_unfinished_run(n, &x->run);
    }
    /* no payload, or a small one in the database: no file has to be linked */
    if (run->payload_bytes == payload.n) {
        adopt_run(x);
        return;
    }
    x->payload = base_alloc(scope_of(x), sizeof(*x->payload), NULL);
    x->payload->dirs = n->dirs;
    ulid_format(run->id, x->payload->id);
    SCOPE_WORK(&x->payload, link_payload_in_thread, on_payload_linked, x);
}

static void read_replica(struct successor *x)
{
    base_asked(job_store_get_replica(x->node->store, scope_of(x), x->run.id, on_replica_read, x));
}

bool runs_failover_is_adopting(const struct node *n, struct ulid id)
{
    LIST_EACH (pos, &n->runs->failovers->list) {
        if (ulid_eq(LIST_ITEM(pos, struct successor, link)->run.id, id)) {
            return true;
        }
    }
    return false;
}

bool runs_failover_adopt_run(struct node *n, struct ulid id, uint32_t owner, uint32_t released,
                             runs_failover_fn *fn, void *arg)
{
    if (runs_failover_is_adopting(n, id)) {
        return false;
    }
    struct successor *x = base_open(&n->scope, sizeof(*x), free_failover_state);
    x->node = n;
    x->run.id = id;
    x->owner = owner;
    x->released = released;
    x->fn = fn;
    x->arg = arg;
    list_push_back(&n->runs->failovers->list, &x->link);
    n->runs->failovers->len++;
    read_replica(x);
    return true;
}

void runs_failover_adopt_by_id(struct node *n, struct ulid id)
{
    (void)runs_failover_adopt_run(n, id, 0, 0, NULL, NULL);
}

/* ---- finding the runs to take over ---- */

static struct str make_id_key(const uint32_t *id)
{
    return (struct str){ (const char *)id, sizeof *id };
}

static struct runs_owner *find_or_add_owner(struct node *n, uint32_t id)
{
    struct runs_failovers *h = n->runs->failovers;
    struct runs_owner *o = map_get(&h->owners_by_id, make_id_key(&id));

    if (o != NULL) {
        return o;
    }
    if (h->owners_by_id.len < MEMBER_IDS_MAX) {
        o = base_new(sizeof *o, "an owner of runs");
    } else {
        o = LIST_ITEM(h->owners.next, struct runs_owner, link);
        (void)map_remove(&h->owners_by_id, make_id_key(&o->id));
        list_remove(&o->link);
    }
    *o = (struct runs_owner){ .id = id };
    list_push_back(&h->owners, &o->link);
    if (map_add(&h->owners_by_id, make_id_key(&o->id), o) != 0) {
        base_out_of_memory("an owner of runs");
    }
    return o;
}

void runs_record_owner_query_time(struct node *n, uint32_t id, uint64_t at_ms)
{
    find_or_add_owner(n, id)->asked_ms = at_ms;
}

void runs_record_owner_report_time(struct node *n, uint32_t id)
{
    find_or_add_owner(n, id)->reported_ms = loop_now_ms(n->loop);
}

void runs_record_owner_contact_time(struct node *n, uint32_t id)
{
    find_or_add_owner(n, id)->heard_ms = loop_now_ms(n->loop);
}

static const struct member *find_member_by_id(const struct node *n, uint32_t id)
{
    const char *name = member_get_name(n, id);

    return name != NULL ? member_find(n, str_of(name)) : NULL;
}

/* Returns when a member that is dead or unfit became so. */
static uint64_t get_member_failure_time_ms(const struct member *m)
{
    return m->alive ? m->unfit_ms : m->gone_ms;
}

/* Returns the time at which the failover of such a member may begin. */
static uint64_t get_failover_time_ms(const struct member *m)
{
    if (m->alive) {
        return m->unfit_ms + FITNESS_FAILOVER_MS;
    }
    return m->gone_ms + (m->state == GOSSIP_LEFT ? LEFT_MS : 0);
}

static bool does_member_keep_runs(const struct node *n, const struct member *m)
{
    return m != NULL && member_is_alive(m) &&
           (m->unfit_ms == 0 || loop_now_ms(n->loop) < get_failover_time_ms(m));
}

/* An owner with a wrong clock or a full disk still records the ends of its running attempts. */
static bool does_run_stay_with_owner(const struct node *n, const struct run *run)
{
    const struct member *m = find_member_by_id(n, run_owner(run));

    return does_member_keep_runs(n, m) ||
           (m != NULL && m->alive && !m->hidden && run->state != RUN_QUEUED && !run_is_batch(run));
}

bool runs_failover_owner_keeps_runs(const struct node *n, uint32_t owner)
{
    return does_member_keep_runs(n, find_member_by_id(n, owner));
}

/* Has an owner that gossip calls dead sent records lately? A restarted node accepts runs before
 * gossip has told every member that it is back. */
static bool has_owner_returned(const struct node *n, uint32_t owner)
{
    const struct runs_owner *o = map_get(&n->runs->failovers->owners_by_id, make_id_key(&owner));
    const struct member *m = find_member_by_id(n, owner);

    return o != NULL && (m == NULL || !m->alive) && o->heard_ms > (m != NULL ? m->gone_ms : 0) &&
           loop_now_ms(n->loop) - o->heard_ms < HEARD_MS;
}

bool runs_may_owner_be_restarting(const struct node *n, uint32_t owner)
{
    const struct member *m = find_member_by_id(n, owner);

    return has_owner_returned(n, owner) ||
           (m != NULL && m->state == GOSSIP_LEFT && loop_now_ms(n->loop) < m->gone_ms + LEFT_MS);
}

static bool may_take_over(const struct node *n)
{
    return fitness_is_active(n) && !fitness_may_be_cut_off(n);
}

static bool may_scan_replicas(const struct node *n)
{
    return may_take_over(n) || (runs_is_node_leaving(n) && !fitness_may_be_cut_off(n));
}

bool runs_is_membership_settled(const struct node *n)
{
    return may_take_over(n) && loop_now_ms(n->loop) >= n->started_ms + DISCOVERY_MS;
}

bool runs_is_too_old_for_failover(struct node *n, uint32_t owner, struct ulid id)
{
    uint64_t now = loop_now_ms(n->loop);
    uint64_t keep = n->settings.store.retention_ms;
    int64_t age_ms = sys_wall_us() / 1000 - (int64_t)ulid_ms(id);
    uint64_t reported_ms = find_or_add_owner(n, owner)->reported_ms;

    return age_ms > (int64_t)keep &&
           (reported_ms == 0 || now - reported_ms > keep + 2 * (uint64_t)RUNS_ASK_MS);
}

/* Might the run have ended, and its final record have been deleted everywhere? Like
 * runs_is_too_old_for_failover(), but a delayed run cannot have ended before its start time. */
static bool is_too_late_for_failover(struct node *n, const struct run *run)
{
    int64_t keep_us = (int64_t)n->settings.store.retention_ms * 1000;

    return (!run_is_put_off(run) || sys_wall_us() - run->retry_at_us > keep_us) &&
           runs_is_too_old_for_failover(n, run_owner(run), run->id);
}

/* Returns the id of the node that should take this run over; 0 while its owner is alive, if the run
 * is too old, or if this node is stopping. */
static uint32_t choose_successor(struct node *n, const struct run *run)
{
    uint32_t live[MEMBER_IDS_MAX];

    if (does_run_stay_with_owner(n, run) || run_owner(run) == n->id32 ||
        (n->runs->stopping && !runs_is_node_leaving(n)) || is_too_late_for_failover(n, run)) {
        return 0;
    }
    size_t len = member_list_schedulable_ids(n, live, MEMBER_IDS_MAX);
    uint32_t successor = job_replica_successor(run, live, len);
    /* All live replica nodes are draining: the first of them takes the run over. */
    for (size_t i = 0;
         n->draining && !runs_is_node_leaving(n) && successor == 0 && i < run->replica_nodes_len;
         i++) {
        const uint32_t id = run->replica_nodes[i];
        successor = id == n->id32 || member_find_live_by_id(n, id) != NULL ? id : 0;
    }
    return successor != 0 ? successor : n->id32;
}

/* Should this replica be deleted? Yes if the run may have ended so long ago that its final record
 * has been deleted everywhere, and its owner has been gone too long to be waited for. Otherwise the
 * run would be shown as unfinished for ever. */
static bool is_replica_expired(struct node *n, const struct run *run)
{
    const struct member *p = find_member_by_id(n, run_owner(run));
    uint64_t since = p != NULL && p->gone_ms != 0 ? p->gone_ms : n->started_ms;
    uint64_t keep = n->settings.store.retention_ms;

    return !member_is_alive(p) && run_owner(run) != n->id32 && is_too_late_for_failover(n, run) &&
           loop_now_ms(n->loop) - since > (keep < GIVE_UP_MS ? keep : GIVE_UP_MS);
}

static void on_owner_checked(void *arg, size_t adopted)
{
    struct node *n = arg;

    n->runs->failovers->checking = false;
    continue_replica_scan(n);
}

/* Has the owner died recently, while this node was active, and after it had sent records or
 * responses to this process? Then the replicas here are up to date. */
static bool has_owner_died_recently(struct node *n, uint32_t owner)
{
    const struct runs_owner *o = find_or_add_owner(n, owner);
    const struct member *m = find_member_by_id(n, owner);

    return roster_is_valid_replica_node(n, owner) && (o->reported_ms != 0 || o->heard_ms != 0) &&
           m != NULL && get_member_failure_time_ms(m) >= fitness_get_state_start_ms(n);
}

/* Handles one chunk of the replicas that a scan has read. The runs of an owner that has just died
 * fail over at once. Any other absent owner's runs may have ended or moved without this node's
 * knowledge, so the members are asked first. */
static void on_replica_chunk_read(void *arg, int status, const struct run *runs, size_t len,
                                  bool more)
{
    struct node *n = arg;
    struct runs_failovers *h = n->runs->failovers;
    AUTO_MEM struct run *doubtful = NULL;
    size_t doubtful_len = 0;
    uint32_t failovers[FAILOVERS_MAX];

    h->scanning = false;
    if (status != 0 || !may_scan_replicas(n)) {
        return;
    }
    h->more = more;
    for (size_t i = 0; i < len; i++) {
        h->after = runs[i].id;
        h->after_owner = run_owner(&runs[i]);
        failovers[i] = choose_successor(n, &runs[i]);
        h->orphans += failovers[i] != 0 ? 1 : 0;
        if (has_owner_returned(n, run_owner(&runs[i]))) {
            CODE_PROBE(failover_owner_seems_back);
            failovers[i] = 0; /* a later scan decides */
        } else if (failovers[i] == n->id32 && has_owner_died_recently(n, run_owner(&runs[i]))) {
            runs_failover_adopt_by_id(n, runs[i].id);
        } else if (failovers[i] == n->id32) {
            doubtful = doubtful != NULL ? doubtful : base_new(len * sizeof *doubtful, "replicas");
            doubtful[doubtful_len++] = runs[i];
        } else if (is_replica_expired(n, &runs[i])) {
            runs_failover_delete_replica(n, runs[i].id);
        }
    }
    if (h->owner == 0) {
        runs_query_successor_run_states(n, runs, failovers, len);
    }
    /* Update `clear`, which tells a leaving node that none of its replicas needs a failover. It is
     * not reset when a scan begins, because with many replicas the scans follow each other without
     * a gap. */
    if (h->orphans != 0) {
        h->clear = 0;
    } else if (h->owner == 0 && !more && runs_is_node_leaving(n)) {
        h->clear = h->scan_version;
    }
    if (doubtful_len != 0) {
        h->checking = true;
        runs_adopt_unless_newer_record(n, doubtful, doubtful_len, on_owner_checked, n);
    } else if (h->len == 0) {
        continue_replica_scan(n);
    }
}

bool runs_failover_may_node_stop(const struct node *n)
{
    return n->runs->failovers->clear == roster_get_version(n) && n->runs->failovers->len == 0;
}

static void scan_next_replica_chunk(struct node *n)
{
    struct runs_failovers *h = n->runs->failovers;

    h->scanning = true;
    h->more = false;
    base_asked(h->owner != 0 ? job_store_replicas(n->store, &n->scope, h->owner, h->after,
                                                  FAILOVERS_MAX, on_replica_chunk_read, n)
                             : job_store_all_replicas(n->store, &n->scope, h->after_owner, h->after,
                                                      FAILOVERS_MAX, on_replica_chunk_read, n));
}

static void start_replica_scan(struct node *n, uint32_t owner)
{
    struct runs_failovers *h = n->runs->failovers;

    h->owner = owner;
    h->after_owner = 0;
    h->after = (struct ulid){ { 0 } };
    h->orphans = 0;
    h->scan_version = roster_get_version(n);
    scan_next_replica_chunk(n);
}

static void continue_replica_scan(struct node *n)
{
    if (!n->runs->failovers->scanning && !n->runs->failovers->checking &&
        n->runs->failovers->more) {
        scan_next_replica_chunk(n);
    }
}

static bool is_scanning_replicas(const struct node *n)
{
    const struct runs_failovers *h = n->runs->failovers;

    return h->scanning || h->checking || h->more || h->len != 0;
}

void runs_failover_on_member_gone(struct node *n, uint32_t owner)
{
    n->runs->failovers->clear = n->runs->failovers->scan_version = 0;
    if (may_take_over(n) && !is_scanning_replicas(n)) {
        find_or_add_owner(n, owner)->scanned_ms = loop_now_ms(n->loop);
        start_replica_scan(n, owner);
    }
}

bool runs_is_member_failover_done(struct node *n, const struct member *m)
{
    struct runs_owner *o = find_or_add_owner(n, m->id);
    const bool is_done = !has_owner_returned(n, m->id) &&
                         o->scanned_ms >= get_failover_time_ms(m) &&
                         !(is_scanning_replicas(n) && n->runs->failovers->owner == m->id);

    if (is_done || roster_get_node_state(n, m->id) == ROSTER_REMOVED ||
        loop_now_ms(n->loop) >= get_failover_time_ms(m) + FAILOVER_MS) {
        o->failed_over_ms = get_member_failure_time_ms(m); /* later scans do not undo it */
    }
    return o->failed_over_ms == get_member_failure_time_ms(m);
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
        uint64_t asked_ms = find_or_add_owner(n, m->id)->asked_ms;
        if (m->alive && !m->hidden && now - asked_ms >= RUNS_ASK_MS && asked_ms < oldest_ms) {
            oldest_ms = asked_ms;
            next = m;
        }
    }
    if (next != NULL) {
        runs_ask_owner_about_replicas(n, next);
    }
}

/* Scans the replicas of one dead member per tick, in turn. Once a minute it scans all replicas, to
 * find owners that gossip has forgotten. */
void runs_failover_tick(struct node *n)
{
    uint64_t now = loop_now_ms(n->loop);

    if (is_scanning_replicas(n) || now < n->runs->failovers->tick_ms) {
        return;
    }
    n->runs->failovers->tick_ms = now + TICK_MS;
    if (!may_scan_replicas(n)) {
        return;
    }
    query_next_owner_run_states(n, now);
    if ((now >= n->runs->failovers->strangers_ms && runs_is_membership_settled(n)) ||
        (runs_is_node_leaving(n) && !list_empty(member_list(n)))) {
        n->runs->failovers->strangers_ms = now + STRANGERS_MS;
        start_replica_scan(n, 0);
        return;
    }
    struct runs_owner *next = NULL;
    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        struct runs_owner *o = find_or_add_owner(n, m->id);
        if ((m->alive ? m->unfit_ms != 0 : !m->hidden) && now >= get_failover_time_ms(m) &&
            (next == NULL || o->scanned_ms < next->scanned_ms)) {
            next = o;
        }
    }
    if (next != NULL) {
        next->scanned_ms = now;
        start_replica_scan(n, next->id);
    }
}

/* ---- giving up a run that another node owns now ---- */

/* Removes the directories of the run's ended attempts. A live attempt's directory is removed when
 * that attempt ends. */
static void remove_attempt_dirs(struct node *n, const struct run *own)
{
    for (uint32_t a = 1; a <= own->attempt; a++) {
        executor_remove_ended(n, own->id, a);
    }
}

static bool is_sending_files(const struct runs_replication *c)
{
    for (unsigned i = 0; i < c->n; i++) {
        if (c->moving && c->to[i].whole) {
            return true;
        }
    }
    return false;
}

/* Sends a run's winning record to the replica nodes that this node had chosen as its owner. The
 * new owner may not know them, and they would take the run over if this node died. */
static void forward_winning_record(struct node *n, const struct run *winner, const struct run *own)
{
    for (size_t i = 0; i < own->replica_nodes_len; i++) {
        const uint32_t id = own->replica_nodes[i];
        const bool is_left_behind =
            !run_is_ended(own) &&
            !runs_id_list_contains(winner->replica_nodes, winner->replica_nodes_len, id);
        if (id != run_owner(winner) && (winner->epoch < own->epoch || is_left_behind)) {
            runs_replication_send_record(n, winner, id);
        }
    }
}

void runs_give_up_ownership(struct node *n, const struct job_replica *v)
{
    const struct run *stands = &v->run;
    struct job_event ev = { .type = JOB_EV_FENCED, .id = stands->id };
    struct runs_replication *c = runs_replication_find(n, stands->id);
    const char *name = member_get_name(n, run_owner(stands));
    const bool is_same_end =
        v->said == JOB_REPLICA_DEMOTED && job_replica_is_same_end(stands, &v->stands);
    char id[ULID_TEXT_CAP];
    struct run now;

    if (v->restored) {
        log_warn(
            "this node's record of run %s was outdated: the run has ended, and a replica has its result",
            base_id_text(stands->id, id));
    } else if (!runs_is_node_leaving(n) && !stands->is_deleted &&
               job_core_run(get_run_queue(n), stands->id, &now)) {
        log_warn("run %s now belongs to '%s' (epoch %u): this node drops it",
                 base_id_text(stands->id, id), name != NULL ? name : "another node", stands->epoch);
    }
    if (job_core_run(get_run_queue(n), stands->id, &now)) {
        const struct runs_remote *r = runs_find_remote_attempt(n, stands->id);
        if (r != NULL && !runs_is_node_leaving(n)) {
            /* keep counting the attempt against its limits: the new owner may not know of it */
            runs_lease_mark_possibly_running(n, &now, r->peer, 0);
        }
        if (!n->ready && executor_has_launched(n, now.id, now.attempt)) {
            /* Count the attempt against rate limits: it may have started and ended while this node
             * was down. */
            runs_lease_record_start(n, &now);
        }
        const bool is_other_attempt =
            stands->attempt != now.attempt || strcmp(stands->node, now.node) != 0;
        if (run_is_ended(stands) || (stands->reclaims > now.reclaims && is_other_attempt)) {
            /* Stop the attempt on the peer: the run has ended or has its earlier attempt back, so
             * no new owner will adopt this attempt. */
            (void)runs_stop_remote_attempt(n, stands->id, now.attempt);
        }
    }
    runs_untrack_remote_attempt(n, stands->id);
    runs_process_job_event(n, &ev);
    runs_cancel_placement(n, stands->id);
    executor_let_go(n, stands->id);
    runs_stop_tracking_batch(n, stands->id);
    BASE_NOTIFY(n, run_let_go, n, stands->id);
    if (v->said == JOB_REPLICA_DEMOTED && !is_same_end) {
        remove_attempt_dirs(n, &v->stands);
    }
    /* Free the run's replication state, unless its submit still waits for the store's write, or
     * a move would then take its large files for confirmed. */
    if (c != NULL && (c->run == NULL || c->stored) && !is_sending_files(c)) {
        runs_replication_free(c);
    }
    if (v->said == JOB_REPLICA_DEMOTED) {
        forward_winning_record(n, stands, &v->stands);
    }
    n->runs->copies.changed =
        n->runs->copies.changed || v->has_large_files || (is_same_end && runs_is_node_leaving(n));
    if (!is_same_end) {
        watch_notify(n, stands);
    }
}

/* Does the other owner execute the attempt of `own`, or an earlier one? Then it does not take that
 * attempt for lost by mistake, and a reclaim would stop the original. */
static bool is_original_at_other_owner(const struct run *own, const struct run *come)
{
    const struct run *original =
        come->state == RUN_RUNNING && come->attempt < own->attempt ? come : own;

    return cluster_hash_node_name(str_of(original->node)) == run_owner(come);
}

void runs_reclaim_if_running(struct node *n, const struct run *come)
{
    struct run own;
    struct job_event ev = { .type = JOB_EV_RECLAIMED, .id = come->id, .run = &own };
    char id[ULID_TEXT_CAP];

    if (run_owner(come) == n->id32 || !job_core_run(get_run_queue(n), come->id, &own) ||
        !job_replica_should_reclaim(&own, come) || is_original_at_other_owner(&own, come) ||
        runs_is_node_leaving(n) || !fitness_has_stayed_in_cluster(n)) {
        return;
    }
    CODE_PROBE(failover_undone_by_owner);
    own.epoch = come->epoch + 1;
    own.reclaims++;
    log_warn(
        "run %s stays with this node (epoch %u): another node took it over during a split, but "
        "its attempt is still running",
        base_id_text(own.id, id), own.epoch);
    runs_renew_remote_attempt_epoch(n, &own);
    runs_process_job_event(n, &ev);
    runs_announce_adoption(n, &own, come);
}

struct yielding {
    struct node *node;
    struct buf record;
    struct job_replica v;
};

static void free_winning_record(void *p)
{
    buf_release(&((struct yielding *)p)->record);
}

static void on_ownership_loss_stored(void *arg, int status)
{
    struct yielding *y = arg;
    struct node *n = y->node;

    if (status == 0 && y->v.doubled) {
        runs_note_merged_end(n, &y->v);
    }
    const bool stands = y->v.own
                            ? y->v.restored && runs_is_ended_run_still_in_queue(n, &y->v.run)
                            : y->v.said == JOB_REPLICA_DEMOTED || y->v.said == JOB_REPLICA_KEPT;
    if (status == 0 && !y->v.gone && stands) {
        runs_give_up_ownership(n, &y->v);
    }
    if (status == 0 && y->v.owner_lacks_cancel) {
        runs_send_cancel_to_owner(n, &y->v.run);
    }
    struct runs_replication *c = runs_replication_find(n, y->v.run.id);
    if (c != NULL) {
        c->refused_by = 0;
    }
    n->runs->copies.yielding -= !y->v.gone;
    (void)scope_end(scope_of(y));
}

void runs_failover_on_record_refused(struct node *n, const struct run *stands)
{
    struct yielding *y = base_open(&n->scope, sizeof(*y), free_winning_record);
    struct json_w w;

    runs_reclaim_if_running(n, stands);
    y->node = n;
    y->v.run = *stands;
    y->v.own = run_owner(stands) == n->id32;
    y->v.has_large_files = runs_has_large_files(n, stands);
    n->runs->copies.yielding++;
    buf_init(&y->record, 64 * 1024);
    json_w_init(&w, &y->record, false);
    run_to_record(&w, stands);
    y->v.record = buf_str(&y->record);
    base_asked(job_store_replicate(n->store, scope_of(y), &y->v, 1, on_ownership_loss_stored, y));
}

void runs_failover_delete_replica(struct node *n, struct ulid id)
{
    struct yielding *y = base_open(&n->scope, sizeof(*y), free_winning_record);
    char name[ULID_TEXT_CAP];

    y->node = n;
    y->v.run.id = id;
    y->v.gone = true;
    files_remove(n->dirs.copies, base_id_text(id, name));
    base_asked(job_store_replicate(n->store, scope_of(y), &y->v, 1, on_ownership_loss_stored, y));
}

/* ---- after a start ---- */

static void on_ownership_check_timer(void *n)
{
    runs_failover_confirm_ownership(n);
}

void runs_failover_confirm_ownership(struct node *n)
{
    struct runs_failovers *h = n->runs->failovers;

    if ((runs_are_all_replicas_confirmed(n) && n->runs->copies.yielding == 0) ||
        fitness_is_member_search_over(n)) {
        executor_adopt(n);
    } else {
        scope_timer_start(&n->scope, &h->back, RETURN_TICK_MS, 0, on_ownership_check_timer, n);
    }
}

/* ---- start and end ---- */

void runs_failover_init(struct node *n)
{
    struct runs_failovers *h = base_new(sizeof *h, "the state of failovers");

    n->runs->failovers = h;
    h->node = n;
    h->searches = runs_init_executor_searches(n);
    list_init(&h->list);
    list_init(&h->owners);
    map_init(&h->owners_by_id, MEMBER_IDS_MAX, sys_random_u64(), sys_random_u64());
}

void runs_failover_free(struct node *n)
{
    struct runs_failovers *h = n->runs->failovers;

    while (!list_empty(&h->owners)) {
        struct runs_owner *o = LIST_ITEM(h->owners.next, struct runs_owner, link);
        list_remove(&o->link);
        mem_free(o);
    }
    map_release(&h->owners_by_id);
    n->runs->failovers = mem_free(h);
}
