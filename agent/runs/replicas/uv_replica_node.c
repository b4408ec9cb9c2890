/*
 * The replica node's side of replication: stores replicas, and checks them with their owners.
 *
 *   POST /v1/peer/replicate   records, small payloads and outputs: all stored in one transaction
 *   PUT  /v1/peer/copy        a large payload (uv_ahead.c) or file, ahead of its record
 *   POST /v1/peer/copies      a replica node asks an owner what became of these runs
 *   POST /v1/peer/where       does this node have a run? "run" (as its owner), "copy" (a replica),
 *                             "none" (perhaps with the run's tombstone) or "accepting"
 */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/jobs/uv_store_tombstones.h"
#include "agent/runs/leases/uv_limits.h"
#include "agent/runs/replicas/uv_replicas.h"
#include "agent/runs/replicas/uv_replication.h"
#include "common/code_probe.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { ASK_ANSWER_MS = 30000 };

/* ---- records ---- */

/* The records of one message. A pool thread links the payloads that arrived ahead of them. */
struct replicas_job {
    struct node_dirs dirs;
    char *body; /* the message, which the records point into */
    struct peer_replicas copies;
    struct buf rows; /* the records' outputs, encoded as database rows */
    int rc;
};

struct holding {
    struct query *query;
    struct replicas_job *job;
    uint32_t from;
};

static void free_received_replicas(void *p)
{
    struct replicas_job *job = p;

    peer_replicas_release(&job->copies);
    buf_release(&job->rows);
    mem_free(job->body);
}

/* Cancels this node's run if a record from a former owner, a replica node or the owner of the run's
 * batch has a cancel: a client was promised that cancel, so it binds this node too. It does not
 * apply if the run was retried since, which began yet another epoch. */
static void apply_cancel_from_peer_record(struct node *n, const struct job_replica *v)
{
    struct job_event ev = { .type = JOB_EV_CANCEL, .id = v->run.id };
    struct run now;

    if (v->run.cancel_asked && job_core_run(get_run_queue(n), v->run.id, &now) &&
        !now.cancel_asked && now.epoch <= v->run.epoch + (v->own ? 0 : 1)) {
        CODE_PROBE(failover_cancel_of_former_owner);
        runs_process_job_event(n, &ev);
    }
}

/* After this node has refused a record of a run that has ended here, sends the final record with
 * the run's output; the refusal itself carries only the record. The owner needs the output if its
 * disk is from a backup, or if it took the run over without knowing that it had ended. A sender
 * that is not the owner needs the final record too, or it would keep sending its stale replica. */
static void send_final_record_to_owner(struct node *n, const struct job_replica *v, uint32_t sender)
{
    const uint32_t owner = run_owner(&v->run);

    if (!run_is_ended(&v->stands) || job_replica_is_same_end(&v->stands, &v->run)) {
        return;
    }
    if (owner != n->id32) {
        CODE_PROBE(replica_end_given_back_to_owner);
        runs_replication_send_record(n, &v->stands, owner);
    }
    if (sender != owner) {
        CODE_PROBE(replica_end_given_back_to_sender);
        runs_replication_send_record(n, &v->stands, sender);
    }
}

/* Is the payload too large for the message, so that it was sent ahead of it? */
static bool is_payload_sent_ahead(const struct job_replica *v)
{
    return v->spec.n != 0 && v->run.payload_bytes > v->payload.n && !v->own;
}

static void on_replicas_stored(void *arg, int status)
{
    struct holding *x = arg;
    struct node *n = x->query->node;
    char id[ULID_TEXT_CAP];

    if (status == -ENOSPC || status == -EDQUOT) {
        query_refuse(x->query, ANSWER_DISK_FULL, "the disk of this node is full");
    } else if (status != 0) {
        query_refuse(x->query, ANSWER_STARTING, "the replicas could not be stored: %s",
                     err_name(status));
    } else {
        roster_note_store_change(n);
        peer_replica_answer_write(&x->query->text, x->job->copies.v, x->job->copies.n);
        query_text(x->query);
    }
    for (size_t i = 0; i < x->job->copies.n; i++) {
        const struct job_replica *v = &x->job->copies.v[i];
        if (is_payload_sent_ahead(v)) {
            runs_end_storing_early_payload(n, v->run.id,
                                           status == 0 && v->said != JOB_REPLICA_WANTED);
        }
    }
    for (size_t i = 0; status == 0 && i < x->job->copies.n; i++) {
        const struct job_replica *v = &x->job->copies.v[i];
        if (v->doubled) {
            runs_note_merged_end(n, v);
        }
        if (v->former != 0 && (v->run.state == RUN_QUEUED || v->run.attempt > v->stands.attempt)) {
            /* The new owner's replica may have been too old to have this attempt's start. */
            runs_count_adopted_run_in_rate_limits(n, &v->stands, true);
        }
        if (v->former != 0 && v->former != n->id32) {
            /* the former owner may not know that it was replaced */
            runs_replication_send_record(n, &v->run, v->former);
            n->runs->copies.changed = n->runs->copies.changed || v->has_large_files;
        }
        if (v->said == JOB_REPLICA_DEMOTED ||
            (v->restored && runs_is_ended_run_still_in_queue(n, &v->run))) {
            runs_give_up_ownership(n, v);
        } else if (v->said == JOB_REPLICA_REFUSED) {
            apply_cancel_from_peer_record(n, v);
            send_final_record_to_owner(n, v, x->from);
        } else if (v->own) {
            apply_cancel_from_peer_record(n, v);
        }
        if (v->owner_lacks_cancel) {
            runs_send_cancel_to_owner(n, &v->run);
        }
        if (v->dropped && run_is_ended(&v->run)) {
            log_debug("the surplus replica of run %s is dropped", base_id_text(v->run.id, id));
            runs_retention_drop_replica(n, &v->run);
        } else if (v->dropped) {
            files_remove(n->dirs.copies, base_id_text(v->run.id, id)); /* the replica's payload */
        }
    }
}

static void link_files_in_thread(void *p)
{
    struct replicas_job *x = p;

    for (size_t i = 0; i < x->copies.n; i++) {
        struct job_replica *v = &x->copies.v[i];
        if (is_payload_sent_ahead(v)) {
            /* If the payload is missing, the response asks for both record and payload again. */
            v->full = runs_link_early_payload(&x->dirs, v->run.id, v->run.payload_bytes);
        }
    }
    x->rc = sys_fsync_dir(x->dirs.copies);
}

/* Encodes the files that came inside the message as database rows. Returns 0, -EFBIG or -ENOMEM. */
static int encode_inline_files_as_rows(struct replicas_job *x)
{
    for (size_t i = 0; i < x->copies.n; i++) {
        const size_t before = x->rows.len;
        const int rc =
            x->copies.files[i].has ? sandbox_row_encode(x->copies.files[i].v, &x->rows) : 0;
        if (rc != 0) {
            return rc;
        }
        x->copies.v[i].output.n = x->rows.len - before;
    }
    /* Point each entry at its output only now: the buffer could move while it grew. */
    const char *at = buf_cstr(&x->rows);
    for (size_t i = 0; i < x->copies.n; i++) {
        x->copies.v[i].output.p = at;
        at += x->copies.v[i].output.n;
    }
    return 0;
}

static void store_replicas(void *arg)
{
    struct holding *x = arg;
    const struct peer_replicas *copies = &x->job->copies;

    if (x->job->rc != 0) {
        on_replicas_stored(x, x->job->rc);
        return;
    }
    for (size_t i = 0; i < copies->n; i++) {
        if (!copies->v[i].gone) {
            runs_reclaim_if_running(x->query->node, &copies->v[i].run);
        }
    }
    base_asked(job_store_replicate(x->query->node->store, scope_of(x), copies->v, copies->n,
                                   on_replicas_stored, x));
}

void runs_serve_replication_request(struct node *n, struct query *q, struct str from,
                                    struct str body)
{
    struct holding *x = base_alloc(scope_of(q), sizeof(*x), NULL);
    struct replicas_job *job = base_alloc(scope_of(q), sizeof(*job), free_received_replicas);
    struct err e = { .code = 0 };
    bool files = false;

    *x = (struct holding){ .query = q, .job = job, .from = cluster_hash_node_name(from) };
    job->dirs = n->dirs;
    buf_init(&job->rows, 2 * PEER_MSG_MAX);
    job->body = mem_dup(body.n != 0 ? body.p : "", body.n + 1);
    if (job->body == NULL) {
        base_out_of_memory("copies");
    }
    int rc = peer_replica_parse((struct str){ job->body, body.n }, PEER_REPLICA_BATCH_MAX,
                                &job->copies, &e);
    if (rc == 0 && (rc = encode_inline_files_as_rows(job)) != 0) {
        (void)err_set(&e, rc, "cannot keep the output of a run that another node replicated");
    }
    if (rc != 0 || job->copies.n == 0) {
        query_refuse(
            q, ANSWER_BAD_JSON, "%s",
            rc != 0
                ? err_text(&e)
                : "another node sent invalid data: the replication request has no valid records");
        return;
    }
    runs_record_owner_contact_time(n, cluster_hash_node_name(from));
    for (size_t i = 0; i < job->copies.n; i++) {
        struct job_replica *v = &job->copies.v[i];
        v->own = run_owner(&v->run) == n->id32;
        v->has_large_files = runs_has_large_files(n, &v->run);
        files = files || is_payload_sent_ahead(v);
        if (is_payload_sent_ahead(v)) {
            runs_begin_storing_early_payload(n, v->run.id);
        }
    }
    if (files) {
        SCOPE_WORK(&x->job, link_files_in_thread, store_replicas, x);
    } else {
        store_replicas(x);
    }
}

/* ---- POST /v1/peer/copies: what became of these runs? ---- */

struct checking {
    struct node *node;
    struct query *query;
    uint32_t replica_node;
    size_t n, pending;
    struct peer_about v[PEER_MSG_CHECK_MAX];
};
struct check_one {
    struct checking *all;
    size_t at;
};

static void respond_if_all_states_read(struct checking *x)
{
    if (--x->pending == 0) {
        peer_write_attempt_list(&x->query->text, x->v, x->n);
        query_text(x->query);
    }
}

/* An adoption from the asking node's replica would undo changes, such as a pipeline's cancel. */
static bool has_newer_outbox(const struct run *run, const struct peer_about *asked)
{
    return asked->outbox != 0 && run_is_ended(run) && run->epoch + 1 == asked->epoch &&
           run->attempt == asked->attempt && run->outbox.version > asked->outbox;
}

static void on_queried_run_read(void *arg, int status, const struct run *run, bool own)
{
    struct check_one *one = arg;
    struct checking *x = one->all;

    /* A read error, or a record that is still being written, must not be reported as unknown. But
     * after a lost or restored disk this node's record may be older than the replica. That is
     * reported as unknown, so that the replica node takes the run over. */
    bool older = status == 0 && run->epoch < x->v[one->at].epoch &&
                 !has_newer_outbox(run, &x->v[one->at]) &&
                 !job_replica_ends_round(run, x->v[one->at].open_round);
    /* Two owners with the same epoch may each have given the run up to the other. Report it as
     * unknown, so that the asking node takes it over. */
    older = older || (status == 0 && !own && !run_is_ended(run) &&
                      run_owner(run) == x->replica_node && run->epoch == x->v[one->at].epoch);
    /* Also unknown: this node owned the run on a disk that it has lost, and has only received a
     * replica since. */
    older = older || (status == 0 && !own && run_owner(run) == x->node->id32);
    CODE_PROBE_IF(replica_of_own_run_on_new_disk,
                  status == 0 && !own && run_owner(run) == x->node->id32);
    const struct runs_replication *c = runs_replication_find(x->node, x->v[one->at].id);
    bool known = status != -ENOENT || (c != NULL && (!c->ended || c->gone));
    x->v[one->at].known = known && !older;
    if (status == 0 && !older) {
        runs_replication_send_record(x->node, run, x->replica_node);
    }
    respond_if_all_states_read(x);
}

void runs_serve_run_states(struct node *n, struct query *q, struct str from, struct str body)
{
    struct checking *x = base_alloc(scope_of(q), sizeof(*x), NULL);
    struct err e = { .code = 0 };

    if (peer_parse_attempt_list(body, x->v, PEER_MSG_CHECK_MAX, &x->n, &e) != 0) {
        query_refuse(q, ANSWER_BAD_JSON, "%s", err_text(&e));
        return;
    }
    x->node = n;
    x->query = q;
    x->replica_node = cluster_hash_node_name(from);
    x->pending = 1;
    for (size_t i = 0; i < x->n; i++) {
        struct run now;
        x->v[i].known = job_core_run(get_run_queue(n), x->v[i].id, &now) && !run_is_ended(&now) &&
                        now.epoch >= x->v[i].epoch;
        if (x->v[i].known) {
            runs_replication_send_record(n, &now, x->replica_node);
            continue;
        }
        struct check_one *one = base_alloc(scope_of(q), sizeof(*one), NULL);
        *one = (struct check_one){ .all = x, .at = i };
        x->pending++;
        base_asked(
            job_store_get_known(n->store, scope_of(q), x->v[i].id, on_queried_run_read, one));
    }
    respond_if_all_states_read(x);
}

struct asked {
    struct node *node;
    char owner[RUN_NODE_CAP];
    struct ulid last;
    bool more;
    bool successor; /* the asked node is the runs' successor, not their owner */
};

static void check_next_replicas(struct node *n, const char *owner, struct ulid after);

static void record_owner_report_complete(struct node *n, const struct asked *a)
{
    if (!a->successor) {
        runs_record_owner_report_time(n, cluster_hash_node_name(str_of(a->owner)));
    }
}

static void ask_owner_again_soon(struct node *n, uint32_t owner)
{
    runs_record_owner_query_time(n, owner, loop_now_ms(n->loop) - RUNS_ASK_MS + RUNS_ASK_AGAIN_MS);
}

/* Handles a replica whose owner lacks the run. Returns true if the run should be taken over. */
static bool handle_disowned_replica(struct node *n, uint32_t owner, struct ulid id)
{
    const enum runs_verdict verdict = runs_is_too_old_for_failover(n, owner, id)
                                          ? RUNS_VERDICT_LOST
                                          : runs_judge_disowned_replica(n, owner, id);

    if (verdict == RUNS_VERDICT_LOST) {
        runs_failover_delete_replica(n, id);
    } else if (verdict == RUNS_VERDICT_WAIT) {
        ask_owner_again_soon(n, owner);
    }
    return verdict == RUNS_VERDICT_GO_ON;
}

static void on_run_states_response(void *arg, const struct peer_call_end *end)
{
    struct asked a = *(struct asked *)arg;
    struct node *n = a.node;
    const uint32_t asked = cluster_hash_node_name(str_of(a.owner));
    struct peer_about *v = mem_calloc(PEER_MSG_CHECK_MAX, sizeof(*v));
    size_t len = 0;

    (void)scope_end(scope_of(arg));
    if (v != NULL && end->rc == 0 &&
        peer_parse_attempt_list(end->text, v, PEER_MSG_CHECK_MAX, &len, NULL) == 0) {
        size_t disowned = 0;
        for (size_t i = 0; i < len; i++) {
            if (!v[i].known && (a.successor || handle_disowned_replica(n, asked, v[i].id))) {
                v[disowned++] = v[i];
            }
        }
        if (disowned != 0) {
            CODE_PROBE_IF(failover_owner_lacks_run, !a.successor);
            CODE_PROBE_IF(failover_successor_lacks_replica, a.successor);
            runs_adopt_ownerless_runs(n, v, disowned);
        }
        if (a.more) {
            check_next_replicas(n, a.owner, a.last);
        } else {
            record_owner_report_complete(n, &a);
        }
    } else if (!a.successor) {
        ask_owner_again_soon(n, asked);
    }
    mem_free(v);
}

/* Asks the node a->owner what became of these runs: of all of them if `failovers` is NULL,
 * otherwise of each runs[i] whose next owner, failovers[i], is `successor`. */
static void send_run_states_request(struct asked *a, const struct run *runs, size_t len,
                                    const uint32_t *failovers, uint32_t successor)
{
    AUTO_BUF struct buf body = BUF_INIT(PEER_MSG_MAX);
    struct peer_about *v = mem_calloc(len, sizeof(*v));
    size_t n = 0;

    if (v == NULL) {
        base_out_of_memory("a question about copies");
    }
    a->successor = failovers != NULL;
    for (size_t i = 0; i < len; i++) {
        if (failovers == NULL || failovers[i] == successor) {
            v[n++] = (struct peer_about){ runs[i].id, runs[i].epoch, runs[i].attempt,
                                          .open_round = job_replica_get_open_round(&runs[i]) };
        }
    }
    peer_write_attempt_list(&body, v, n);
    peer_post(a->node, scope_of(a), a->owner, "/v1/peer/copies", &body, ASK_ANSWER_MS,
              on_run_states_response, a);
    mem_free(v);
}

static struct asked *create_run_states_request(struct node *n, const char *name)
{
    struct asked *a = base_open(&n->scope, sizeof(*a), NULL);

    a->node = n;
    (void)str_copy(a->owner, sizeof(a->owner), str_of(name));
    return a;
}

static void on_replicas_read(void *arg, int status, const struct run *runs, size_t len, bool more)
{
    struct asked *a = arg;

    if (status != 0 || len == 0) {
        if (status == 0) {
            record_owner_report_complete(a->node, a); /* no replicas are left to ask about */
        }
        (void)scope_end(scope_of(a));
        return;
    }
    a->last = runs[len - 1].id;
    a->more = more;
    send_run_states_request(a, runs, len, NULL, 0);
}

static void check_next_replicas(struct node *n, const char *owner, struct ulid after)
{
    struct asked *a = create_run_states_request(n, owner);

    base_asked(job_store_replicas(n->store, scope_of(a), cluster_hash_node_name(str_of(owner)),
                                  after, PEER_MSG_CHECK_MAX, on_replicas_read, a));
}

void runs_ask_owner_about_replicas(struct node *n, const struct member *owner)
{
    runs_record_owner_query_time(n, owner->id, loop_now_ms(n->loop));
    check_next_replicas(n, owner->name, (struct ulid){ { 0 } });
    runs_check_overdue_outboxes(n, owner->id);
}

void runs_query_successor_run_states(struct node *n, const struct run *runs,
                                     const uint32_t *failovers, size_t len)
{
    for (size_t i = 0; i < len; i++) {
        const struct member *p = member_find_live_by_id(n, failovers[i]);
        bool asked = p == NULL;
        for (size_t k = 0; k < i && !asked; k++) {
            asked = failovers[k] == failovers[i];
        }
        if (!asked) {
            send_run_states_request(create_run_states_request(n, p->name), runs, len, failovers,
                                    failovers[i]);
        }
    }
}

/* ---- POST /v1/peer/where: does this node have the run? ---- */

struct where {
    struct node *node;
    struct query *query;
    struct ulid id;
};

static void respond_with_run_location(struct where *x, const char *have, const struct run *run)
{
    struct json_w w;

    json_w_begin(&w, &x->query->text);
    json_kv_u64(&w, "v", 1);
    json_kv_cstr(&w, "have", have);
    if (run != NULL) {
        json_w_key(&w, run->is_deleted ? "tombstone" : "run");
        run_to_record(&w, run);
    }
    json_w_end(&w);
    query_text(x->query);
}

static void on_tombstone_read_for_location(void *arg, int status, const struct run *tombstone,
                                           const struct job *spec)
{
    respond_with_run_location(arg, "none", tombstone);
}

static void on_record_read_for_location(void *arg, int status, const struct run *run, bool own)
{
    struct where *x = arg;

    if (runs_is_acceptance_pending(x->node, x->id) || runs_claim_is_pending(x->node, x->id)) {
        respond_with_run_location(x, RUNS_ACCEPTING, NULL);
    } else if (status == -ENOENT) {
        base_asked(job_store_get_tombstone(x->node->store, scope_of(x), x->id,
                                           on_tombstone_read_for_location, x));
    } else {
        respond_with_run_location(x, status != 0 ? "none" : own ? "run" : "copy", run);
    }
}

void runs_serve_run_location(struct node *n, struct query *q, struct str from, struct str body)
{
    struct where *x = base_alloc(scope_of(q), sizeof(*x), NULL);
    struct peer_about about;
    struct err e = { .code = 0 };
    size_t len = 0;

    if (peer_parse_attempt_list(body, &about, 1, &len, &e) != 0 || len != 1) {
        query_refuse(q, ANSWER_BAD_JSON, "%s", err_text(&e));
        return;
    }
    *x = (struct where){ .node = n, .query = q, .id = about.id };
    base_asked(job_store_get_known(n->store, scope_of(q), x->id, on_record_read_for_location, x));
}
