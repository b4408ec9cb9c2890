/*
 * An owner meets a record of its run that wins over its own. The epoch is a fencing token: the
 * owner stores that record as a replica, and gives the run up. If its own record had reached an
 * end, that is kept aside. Only an owner that may reclaim the run (ownership.h) keeps it.
 */
#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

#include "agent/base/files.h"
#include "agent/runs/leases/uv_limits.h"
#include "agent/runs/replicas/uv_ownership.h"
#include "common/code_probe.h"

/* Removes the directories of the run's ended attempts. A live attempt's directory is removed when
 * that attempt ends. A queued run has none, and asking anyway costs the launcher a process. */
static void remove_attempt_dirs(struct node *n, const struct run *own)
{
    char name[SANDBOX_DIR_CAP];

    for (uint32_t a = 1; a <= own->attempt; a++) {
        sandbox_dir_name(own->id, a, name);
        if (faccessat(executor_dir_of(&n->dirs, name), name, F_OK, 0) == 0 || errno != ENOENT) {
            executor_remove_ended(n, own->id, a);
        }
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

static void log_given_up_run(struct node *n, const struct run *winner)
{
    const char *name = member_get_name(n, run_owner(winner));
    unsigned unlogged = 0;

    if (log_limit_ok(&n->replicas->given_up_log, loop_now_ms(n->loop), &unlogged)) {
        log_warn("run %s now belongs to '%s' (epoch %u): this node drops it (further such runs "
                 "are not logged for a minute)",
                 ULID_TEXT(winner->id), name != NULL ? name : "another node", winner->epoch);
    }
}

void runs_give_up_ownership(struct node *n, const struct job_replica *v)
{
    const struct run *stands = &v->run;
    struct job_event ev = { .type = JOB_EV_FENCED, .id = stands->id };
    struct runs_replication *c = runs_replication_find(n, stands->id);
    const bool is_same_end =
        v->said == JOB_REPLICA_DEMOTED && job_replica_is_same_end(stands, &v->stands);
    char id[ULID_TEXT_CAP];
    struct run now;

    if (v->restored) {
        log_warn(
            "this node's record of run %s was outdated: the run has ended, and a replica has its result",
            ulid_format(stands->id, id));
    } else if (!runs_is_node_leaving(n) && !stands->is_deleted &&
               job_core_run(get_run_queue(n), stands->id, &now)) {
        log_debug("run %s is given up (epoch %u)", ulid_format(stands->id, id), stands->epoch);
        log_given_up_run(n, stands);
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
    if (v->has_other_payload) {
        files_remove(n->dirs.spool, ulid_format(stands->id, id));
    }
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
    n->replicas->changed =
        n->replicas->changed || v->has_large_files || (is_same_end && runs_is_node_leaving(n));
    if (!is_same_end) {
        watch_notify(n, stands);
    }
}

/* Does the other owner execute the attempt that is to go on? That is the attempt of a majority, and
 * between equal halves the original. A successor with a stale replica has low attempt numbers too,
 * so the original must also have started first. */
static bool is_preferred_attempt_at_other_owner(const struct node *n, const struct run *own,
                                                const struct run *come)
{
    const bool is_earlier = come->state == RUN_RUNNING && come->attempt < own->attempt &&
                            come->started_us < own->started_us;
    const struct run *preferred = is_earlier && !fitness_has_kept_majority(n) ? come : own;

    return cluster_hash_node_name(str_of(preferred->node)) == run_owner(come);
}

void runs_reclaim_if_running(struct node *n, const struct run *come)
{
    struct run own;
    struct job_event ev = { .type = JOB_EV_RECLAIMED, .id = come->id, .run = &own };

    if (run_owner(come) == n->id32 || !job_core_run(get_run_queue(n), come->id, &own) ||
        job_replica_cmp(come, &own) <= 0) {
        return;
    }
    const struct ownership_facts facts = {
        .owner = OWNERSHIP_OWNER_SELF,
        .answers.has_later_record = true,
        .may_reclaim = job_replica_should_reclaim(&own, come) &&
                       !is_preferred_attempt_at_other_owner(n, &own, come) &&
                       !runs_is_node_leaving(n) && fitness_has_stayed_in_cluster(n),
    };
    if (ownership_decide_run(&facts) == OWNERSHIP_YIELD) {
        return; /* the store replaces the record */
    }
    CODE_PROBE(failover_undone_by_owner);
    own.epoch = come->epoch + 1;
    own.reclaims++;
    log_warn(
        "run %s stays with this node (epoch %u): another node took it over during a split, but "
        "its attempt is still running",
        ULID_TEXT(own.id), own.epoch);
    runs_renew_remote_attempt_epoch(n, &own);
    runs_process_job_event(n, &ev);
    runs_announce_adoption(n, &own, come);
}

static void pass_on_joined_outbox(void *arg, int status, const struct run *run, bool own)
{
    struct node *n = arg;

    if (status == 0 && own) {
        CODE_PROBE(failover_outbox_of_former_owner);
        runs_replicate_changed_outbox(n, run, false);
        n->runs->above->reload_outbox(n, run->id);
    } else if (status == 0 && run_owner(run) != n->id32) {
        runs_replication_send_record(n, run, run_owner(run));
    }
}

void runs_act_on_merged_record(struct node *n, const struct job_replica *v)
{
    if (v->doubled) {
        runs_note_merged_end(n, v);
    }
    if (v->said == JOB_REPLICA_DEMOTED ||
        (v->restored && runs_is_ended_run_still_in_queue(n, &v->run))) {
        runs_give_up_ownership(n, v);
    }
    if (v->owner_lacks_cancel) {
        runs_send_cancel_to_owner(n, v->said == JOB_REPLICA_REFUSED ? &v->stands : &v->run);
    }
    if (v->has_joined_outbox) {
        job_store_get_known(n->store, &n->scope, v->run.id, pass_on_joined_outbox, n);
    }
}

struct yielding {
    struct node *node;
    struct job_replica v;
};

static void on_ownership_loss_stored(void *arg, int status)
{
    struct yielding *y = arg;
    struct node *n = y->node;

    if (status == 0 && !y->v.gone && !y->v.own && y->v.said == JOB_REPLICA_KEPT) {
        runs_give_up_ownership(n, &y->v); /* the store had given the run up before */
    }
    if (status == 0) {
        runs_act_on_merged_record(n, &y->v);
    }
    struct runs_replication *c = runs_replication_find(n, y->v.run.id);
    if (c != NULL) {
        c->refused_by = 0;
    }
    n->replicas->yielding -= !y->v.gone;
    (void)scope_end(scope_of(y));
}

void runs_yield_to_record(struct node *n, const struct run *stands)
{
    struct yielding *y = scope_open(&n->scope, sizeof(*y), NULL);

    runs_reclaim_if_running(n, stands);
    y->node = n;
    y->v.run = *stands;
    y->v.is_forwarded = true;
    y->v.own = run_owner(stands) == n->id32;
    y->v.has_large_files = runs_has_large_files(n, stands);
    n->replicas->yielding++;
    job_store_replicate(n->store, scope_of(y), &y->v, 1, on_ownership_loss_stored, y);
}

void runs_delete_replica(struct node *n, struct ulid id)
{
    struct yielding *y = scope_open(&n->scope, sizeof(*y), NULL);

    y->node = n;
    y->v.run.id = id;
    y->v.gone = true;
    files_remove(n->dirs.copies, ULID_TEXT(id));
    job_store_replicate(n->store, scope_of(y), &y->v, 1, on_ownership_loss_stored, y);
}
