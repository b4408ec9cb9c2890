/*
 * An owner can die when its store has the run of a firing, but no replica node has. A successor
 * of release 0.6.0 then repeats the firing with a new id. When the owner returns, its run is a
 * duplicate.
 *
 *   a replica node lacks a queued run ─> read its key ─> a later run has that key ─> delete the run
 */
#include "agent/jobs/uv_store_claims.h"
#include "agent/runs/accepting/uv_firing.h"
#include "agent/runs/replicas/uv_ownership.h"
#include "common/code_probe.h"

struct check {
    struct node *node;
    struct ulid id;
};

static bool find_unstarted_fired_run(const struct node *n, struct ulid id, struct run *ret)
{
    return job_core_run(get_run_queue(n), id, ret) && runs_is_run_of_firing(ret) &&
           ret->state == RUN_QUEUED && ret->attempt == 1 && ret->epoch == 1;
}

static void finish_duplicate_check(void *arg, enum answer_code code, const struct run *other)
{
    const struct check x = *(struct check *)arg;
    struct runs_replication *c = runs_replication_find(x.node, x.id);
    struct job_event fenced = { .type = JOB_EV_FENCED, .id = x.id };
    char ids[2][ULID_TEXT_CAP];
    struct run run;

    (void)scope_end(scope_of(arg));
    x.node->replicas->yielding--;
    if (c == NULL) {
        return;
    }
    c->refused_by = 0;
    if (other != NULL && ulid_cmp(other->id, x.id) > 0 &&
        find_unstarted_fired_run(x.node, x.id, &run)) {
        CODE_PROBE(duplicate_firing_deleted);
        log_warn("run %s is deleted: run %s was started in its place while this node was away",
                 ulid_format(x.id, ids[0]), ulid_format(other->id, ids[1]));
        runs_replication_delete_run(c, &run);
        runs_process_job_event(x.node, &fenced);
        runs_cancel_placement(x.node, x.id);
        runs_stop_tracking_batch(x.node, x.id);
        BASE_NOTIFY(x.node, run_let_go, x.node, x.id);
    }
}

static void on_idempotency_key_read(void *arg, int status, const struct job_store_key *keys,
                                    size_t len)
{
    struct check *x = arg;

    if (len == 0) {
        finish_duplicate_check(x, ANSWER_OK, NULL);
    } else {
        runs_find_other_run_with_key(x->node, scope_of(x), str_of(keys[0].key), x->id,
                                     finish_duplicate_check, x);
    }
}

void runs_check_for_duplicate_run(struct node *n, struct ulid id, uint32_t replica_node)
{
    struct runs_replication *c = runs_replication_find(n, id);
    struct run run;

    if (cluster_supports_protocol(n, PROTOCOL_0_7)) {
        return;
    }
    if (c->refused_by == 0 && find_unstarted_fired_run(n, id, &run)) {
        struct check *x = scope_open(&n->scope, sizeof *x, NULL);
        *x = (struct check){ n, id };
        /* This keeps the run from starting during the check: see runs_find_awaited_replica(). */
        c->refused_by = replica_node;
        n->replicas->yielding++;
        job_store_read_key(n->store, scope_of(x), &run, on_idempotency_key_read, x);
    }
}
