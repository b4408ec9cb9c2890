/*
 * The replica node's side of replication: stores replicas, and says which it has.
 *
 *   POST /v1/peer/replicate   records, small payloads and outputs: all stored in one transaction
 *                             or a hash list: does this node have these records?
 *   PUT  /v1/peer/copy        a large payload (uv_ahead.c) or file, ahead of its record
 *   POST /v1/peer/where       does this node have a run? "run" (as its owner), "copy" (a replica),
 *                             "none" (perhaps with the run's tombstone) or "accepting"
 */
#include <errno.h>

#include "agent/jobs/uv_store_replicas.h"
#include "agent/jobs/uv_store_tombstones.h"
#include "agent/runs/leases/uv_limits.h"
#include "agent/runs/replicas/uv_ownership.h"
#include "common/code_probe.h"
#include "common/mem.h"
#include "common/sys/sys.h"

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
            runs_end_storing_early_payload(n, v, status == 0);
        } else if (status == 0 && v->has_other_payload) {
            files_remove(n->dirs.copies, ulid_format(v->run.id, id));
        }
    }
    for (size_t i = 0; status == 0 && i < x->job->copies.n; i++) {
        const struct job_replica *v = &x->job->copies.v[i];
        if (v->former != 0 && (v->run.state == RUN_QUEUED || v->run.attempt > v->stands.attempt)) {
            /* The new owner's replica may have been too old to have this attempt's start. */
            runs_count_adopted_run_in_rate_limits(n, &v->stands, true);
        }
        if (v->former != 0 && v->former != n->id32) {
            /* the former owner may not know that it was replaced */
            runs_replication_send_record(n, &v->run, v->former);
            n->replicas->changed = n->replicas->changed || v->has_large_files;
        }
        runs_act_on_merged_record(n, v);
        if (v->said == JOB_REPLICA_REFUSED || v->own) {
            apply_cancel_from_peer_record(n, v);
        }
        if (v->said == JOB_REPLICA_REFUSED) {
            send_final_record_to_owner(n, v, x->from);
        }
        if (v->dropped && run_is_ended(&v->run)) {
            log_debug("the surplus replica of run %s is dropped", ulid_format(v->run.id, id));
            runs_retention_drop_replica(n, &v->run);
        } else if (v->dropped) {
            files_remove(n->dirs.copies, ulid_format(v->run.id, id)); /* the replica's payload */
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

/* Encodes the files that came inside the message as database rows. Returns 0 or -EFBIG. */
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
    job_store_replicate(x->query->node->store, scope_of(x), copies->v, copies->n,
                        on_replicas_stored, x);
}

static void serve_records(struct node *n, struct query *q, struct str from, struct str body)
{
    struct holding *x = scope_alloc(scope_of(q), sizeof(*x), NULL);
    struct replicas_job *job = scope_alloc(scope_of(q), sizeof(*job), free_received_replicas);
    struct err e = { .code = 0 };
    bool files = false;

    *x = (struct holding){ .query = q, .job = job, .from = cluster_hash_node_name(from) };
    job->dirs = n->dirs;
    buf_init(&job->rows, 2 * PEER_MSG_MAX);
    job->body = mem_dup(body.n != 0 ? body.p : "", body.n + 1);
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
    struct contact *sender = &runs_get_contact(n, x->from)->core;
    sender->heard_ms = loop_now_ms(n->loop);
    sender->has_sent_late_records |= sender->state != CONTACT_REACHABLE;
    for (size_t i = 0; i < job->copies.n; i++) {
        struct job_replica *v = &job->copies.v[i];
        v->own = run_owner(&v->run) == n->id32;
        v->is_forwarded = run_owner(&v->run) != x->from;
        v->keeps_surplus = runs_is_node_leaving(n);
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

/* ---- hash lists ---- */

struct checking {
    struct query *query;
    struct peer_hash_list list;
    struct job_replica_check check;
};

static void on_replicas_checked(void *arg, int status)
{
    const struct checking *x = arg;

    if (status != 0) {
        query_refuse(x->query, ANSWER_STARTING, "the replicas could not be read: %s",
                     err_name(status));
        return;
    }
    peer_replica_answer_write(&x->query->text, x->check.others, x->check.others_len);
    query_text(x->query);
}

static void serve_hash_list(struct node *n, struct query *q, uint32_t owner, struct str body)
{
    struct checking *x = scope_alloc(scope_of(q), sizeof *x, NULL);

    if (peer_parse_hash_list(body, &x->list) != 0) {
        query_refuse(q, ANSWER_BAD_JSON,
                     "another node sent invalid data: a list of hashes has a wrong length");
        return;
    }
    runs_get_contact(n, owner)->core.heard_ms = loop_now_ms(n->loop);
    x->query = q;
    x->check =
        (struct job_replica_check){ .owner = owner, .hashes = x->list.v, .len = x->list.len };
    x->check.others = scope_alloc(scope_of(q), x->list.len * sizeof *x->check.others, NULL);
    job_store_check_replicas(n->store, scope_of(q), &x->check, on_replicas_checked, x);
}

void runs_serve_replication_request(struct node *n, struct query *q, struct str from,
                                    struct str body)
{
    if (peer_is_hash_list(body)) {
        serve_hash_list(n, q, cluster_hash_node_name(from), body);
    } else {
        serve_records(n, q, from, body);
    }
}

/* ---- POST /v1/peer/where: does this node have the run? ---- */

struct where {
    struct node *node;
    struct query *query;
    struct ulid id;
    bool does_owner_lack; /* as the sender has just heard from the owner */
};

static void respond_with_run_location(struct where *x, int status, const char *have,
                                      const struct run *run)
{
    struct json_w w;

    if (status != 0 && status != -ENOENT) {
        query_refuse(x->query, ANSWER_INTERNAL, "the store cannot be read: %s", err_name(status));
        return;
    }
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
    respond_with_run_location(arg, status, "none", tombstone);
}

static void on_record_read_for_location(void *arg, int status, const struct run *run, bool own)
{
    struct where *x = arg;

    if (runs_is_acceptance_pending(x->node, x->id) || runs_claim_is_pending(x->node, x->id)) {
        respond_with_run_location(x, 0, RUNS_ACCEPTING, NULL);
    } else if (status == -ENOENT) {
        job_store_get_tombstone(x->node->store, scope_of(x), x->id, on_tombstone_read_for_location,
                                x);
    } else {
        if (status == 0 && !own && x->does_owner_lack && !run_is_ended(run)) {
            runs_ask_owner_soon(x->node, run_owner(run));
        }
        respond_with_run_location(x, status, own ? "run" : "copy", run);
    }
}

void runs_serve_run_location(struct node *n, struct query *q, struct str from, struct str body)
{
    struct where *x = scope_alloc(scope_of(q), sizeof(*x), NULL);
    struct peer_about about;
    struct err e = { .code = 0 };
    size_t len = 0;

    if (peer_parse_attempt_list(body, &about, 1, &len, &e) != 0 || len != 1) {
        query_refuse(q, ANSWER_BAD_JSON, "%s", err_text(&e));
        return;
    }
    *x = (struct where){
        .node = n, .query = q, .id = about.id, .does_owner_lack = about.is_refused
    };
    job_store_get_known(n->store, scope_of(q), x->id, on_record_read_for_location, x);
}
