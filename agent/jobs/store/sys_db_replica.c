/* Replicas of other nodes' runs, records that lost a merge, and claims of idempotency keys. */
#include <errno.h>
#include <string.h>

#include "agent/jobs/jobs_internal.h"
#include "agent/jobs/replica.h"
#include "agent/jobs/store/sys_db_internal.h"
#include "common/mem.h"

int64_t job_db_count_replica_bytes(const struct run *r)
{
    return (int64_t)((r->payload_bytes + r->output_bytes + r->log_bytes + r->files_bytes) &
                     INT64_MAX);
}

/* ---- stored replicas ---- */

int job_db_read_one(struct job_db *db, enum job_db_statement which, const struct ulid *id,
                    struct run *ret)
{
    int r = 0;

    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, which);
    job_db_bind_id(&u, id);
    bool found = sys_sqlite_row(&u);
    if (found) {
        r = job_db_read_run(&u, 0, ret);
    }
    int end = sys_sqlite_end(&u);
    return end != 0 ? end : !found ? -ENOENT : r;
}

static int index_row_delete(struct job_db *db, const struct run *copy)
{
    return run_is_ended(copy) ? job_db_index_row_delete(db, run_owner(copy), &copy->id) : 0;
}

static int replica_delete(struct job_db *db, const struct run *have)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_REPLICA_DELETE);
    job_db_bind_id(&u, &have->id);
    int r = sys_sqlite_run(&u);
    if (r == 0) {
        job_db_add_bytes(db, JOB_DB_REPLICAS, have->job, 0, -job_db_count_replica_bytes(have));
    }
    r = r != 0 ? r : job_db_forget_large_files(db, &have->id);
    return r != 0 ? r : index_row_delete(db, have);
}

/* Saves a record that lost against another owner's record of the same run, at most once per owner
 * and epoch. */
static int merged_put(struct job_db *db, const struct run *other)
{
    AUTO_BUF struct buf text = BUF_INIT(JOB_DB_RECORD_MAX);
    int r = job_db_record(other, &text);

    if (r != 0) {
        return r;
    }
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_MERGED_PUT);
    job_db_bind_id(&u, &other->id);
    sys_sqlite_bind_i64(&u, other->epoch);
    sys_sqlite_bind_i64(&u, run_owner(other));
    sys_sqlite_bind_text(&u, buf_str(&text));
    return sys_sqlite_run(&u);
}

static int replica_add(struct job_db *db, const struct job_replica *v, struct str spec)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_REPLICA_ADD);
    job_db_bind_id(&u, &v->run.id);
    sys_sqlite_bind_i64(&u, run_owner(&v->run));
    sys_sqlite_bind_i64(&u, run_is_ended(&v->run) ? v->run.ended_us : 0);
    sys_sqlite_bind_i64(&u, job_db_count_replica_bytes(&v->run));
    sys_sqlite_bind_text(&u, v->record);
    sys_sqlite_bind_text(&u, spec);
    sys_sqlite_bind_i64(&u, job_db_outbox_level(&v->run));
    int r = sys_sqlite_run(&u);
    if (r == 0) {
        job_db_add_bytes(db, JOB_DB_REPLICAS, v->run.job, v->run.ended_us,
                         job_db_count_replica_bytes(&v->run));
    }
    r = r != 0 ? r : job_db_put_step(db, &v->run);
    return r != 0 ? r : job_db_index_row_put(db, run_owner(&v->run), &v->run);
}

static int replica_put(struct job_db *db, const struct run *have, const struct job_replica *v)
{
    if (run_has_other_document(have, &v->run)) {
        const int r = replica_delete(db, have);
        return r != 0 ? r : replica_add(db, v, v->spec);
    }
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_REPLICA_PUT);
    sys_sqlite_bind_i64(&u, run_owner(&v->run));
    sys_sqlite_bind_i64(&u, run_is_ended(&v->run) ? v->run.ended_us : 0);
    sys_sqlite_bind_i64(&u, job_db_count_replica_bytes(&v->run));
    sys_sqlite_bind_text(&u, v->record);
    sys_sqlite_bind_i64(&u, job_db_outbox_level(&v->run));
    job_db_bind_id(&u, &v->run.id);
    int r = sys_sqlite_run(&u);
    if (r == 0) {
        job_db_add_bytes(db, JOB_DB_REPLICAS, v->run.job, v->run.ended_us,
                         job_db_count_replica_bytes(&v->run) - job_db_count_replica_bytes(have));
        r = index_row_delete(db, have);
    }
    return r != 0 ? r : job_db_index_row_put(db, run_owner(&v->run), &v->run);
}

/* Stores the payload and output that were sent with the record, if any. */
static int bodies_put(struct job_db *db, const struct job_replica *v)
{
    const struct job_body_key payload = { v->run.id, JOB_BODY_PAYLOAD, 0 };
    const struct job_body_key output = { v->run.id, JOB_BODY_OUTPUT, v->run.attempt };
    const int r = v->payload.n != 0 ? job_db_body_put(db, &payload, v->payload, 0) : 0;

    return r != 0 || v->output.n == 0 ? r : job_db_body_put(db, &output, v->output, 0);
}

static int drop_payload(struct job_db *db, const struct ulid *id)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_PAYLOAD_DROP);

    job_db_bind_id(&u, id);
    return sys_sqlite_run(&u);
}

/* ---- incoming records ---- */

/* Turns this node's own run into a replica of the record `v`, which another owner wrote. */
static int demote(struct job_db *db, const struct run *own, const struct job_replica *v)
{
    AUTO_BUF struct buf spec = BUF_INIT(JOB_TEXT_MAX);
    struct job *job = NULL;
    struct run same;
    int r = job_db_get(db, &own->id, &same, &job);

    if (r == 0 && job != NULL) {
        job_to_text(job, &spec);
        r = buf_error(&spec);
    }
    job_free(job);
    r = r != 0 ? r : job_db_delete_run(db, &own->id);
    if (r == 0 && !job_replica_is_same_end(own, &v->run)) {
        r = job_db_bodies_drop_from(db, &own->id, 1);
    } else if (r == 0 && v->has_large_files) {
        r = job_db_note_files_sent(db, &own->id, 0);
    }
    return r != 0 ? r : replica_add(db, v, v->full ? v->spec : buf_str(&spec));
}

/* Replaces a replica by the record `v`. If that has another owner, sets v->former. */
static int replace_replica(struct job_db *db, const struct run *have, struct job_replica *v)
{
    int r = replica_put(db, have, v);

    if (r != 0 || run_owner(have) == run_owner(&v->run)) {
        return r;
    }
    v->former = run_owner(have);
    if (!job_replica_is_same_end(have, &v->run)) {
        r = job_db_bodies_drop_from(db, &have->id, v->run.attempt);
    }
    /* The former owner may count this node as having its record, and may never ask again. */
    return r != 0 ? r : job_db_owe_record(db, &have->id, v->former);
}

/* An owner sends no `seq` while it or this node has release 0.6.0. Its request then counts as the
 * latest, and its outbox is taken whole, because that release does not count reopenings. */
static struct job_replica_joined join_incoming(struct run *have, const struct job_replica *v)
{
    if (v->run.seq != 0 || v->is_forwarded) {
        return job_replica_join(have, &v->run);
    }
    struct run latest = v->run;
    latest.seq = UINT64_MAX;
    const bool is_outbox_late =
        job_replica_is_same_stage(have, &latest) && latest.outbox.version < have->outbox.version;
    if (job_replica_cmp(&latest, have) > 0) {
        if (is_outbox_late) {
            latest.outbox.len = 0;
        } else {
            have->outbox = latest.outbox;
        }
    }
    const struct job_replica_joined joined = job_replica_join(have, &latest);
    if (joined.has_new_body) {
        have->seq = 0;
    }
    return joined;
}

/* Stores `joined` in place of `have`. The text that came serves, unless the join differs from it.
 */
static int store_join(struct job_db *db, struct job_replica *v, const struct run *have, bool own,
                      const struct run *joined, bool is_as_sent)
{
    AUTO_BUF struct buf text = BUF_INIT(JOB_DB_RECORD_MAX);
    struct job_replica next = *v;
    int r = 0;

    if (!is_as_sent || v->record.n == 0) {
        next.run = *joined;
        r = job_db_record(joined, &text);
        next.record = buf_str(&text);
    }
    if (r != 0) {
        return r;
    }
    if (own) {
        return demote(db, have, &next);
    }
    r = replace_replica(db, have, &next);
    v->former = next.former;
    return r;
}

static enum job_replica_said choose_answer(const struct job_replica *v, const struct run *have,
                                           bool own, bool has_new_body)
{
    if (has_new_body) {
        return own ? JOB_REPLICA_DEMOTED : JOB_REPLICA_KEPT;
    }
    if (!job_replica_is_same_stage(have, &v->run)) {
        return JOB_REPLICA_REFUSED;
    }
    /* Only the owner has to know of a higher `seq`: it may have sent that before a restart. */
    if (have->seq > v->run.seq && !v->is_forwarded) {
        return JOB_REPLICA_REFUSED;
    }
    return JOB_REPLICA_KEPT;
}

/* For a forwarded record that wins with another document. Nobody sends that document, and this node
 * must not go on as the owner. So it keeps nothing of the run. */
static int delete_own_run(struct job_db *db, const struct ulid *id)
{
    const struct job_store_gone gone = { .id = *id };
    const int r = job_db_delete_run(db, id);

    return r != 0 ? r : job_db_delete_belongings(db, &gone, 1);
}

/* Merges the incoming record into `have`, which is this node's own run or a replica. */
static int merge(struct job_db *db, struct job_replica *v, const struct run *have, bool own)
{
    struct run joined = *have;
    const struct job_replica_joined how = join_incoming(&joined, v);
    const struct run *winner = how.has_new_body ? &v->run : have;
    const struct run *loser = how.has_new_body ? have : &v->run;
    /* While this node owns the run, the queue writes its record, and gets a cancel by an event. */
    const bool is_written = how.has_new_body || (how.has_gained && !own);
    const bool has_other_document = run_has_other_document(have, &v->run);
    int r = 0;

    if (how.has_new_body && has_other_document && !v->full && !(own && v->is_forwarded)) {
        v->said = JOB_REPLICA_WANTED;
        return 0;
    }
    v->said = choose_answer(v, have, own, how.has_new_body);
    v->stands = *have;
    v->doubled = job_replica_doubled(winner, loser);
    v->doubled_state = loser->state;
    v->owner_lacks_cancel =
        is_written && !run_is_ended(&joined) && joined.cancel_asked && !winner->cancel_asked;
    v->has_joined_outbox = is_written && run_is_ended(&joined) && how.has_new_entries;
    v->has_other_payload = how.has_new_body && run_has_other_payload(have, &v->run);
    if (v->has_other_payload && (r = drop_payload(db, &have->id)) != 0) {
        return r;
    }
    if (how.has_new_body && has_other_document && !v->full) {
        return delete_own_run(db, &have->id);
    }
    if (is_written) {
        r = store_join(db, v, have, own, &joined, how.has_new_body && !how.has_gained);
    }
    if (r == 0 && v->doubled) {
        r = merged_put(db, loser);
    }
    if (r != 0) {
        return r;
    }
    if (how.has_new_body || job_replica_is_same_end(have, &v->run)) {
        return bodies_put(db, v);
    }
    /* A late message may bring the payload. */
    if (job_replica_is_same_stage(have, &v->run) && !has_other_document) {
        return bodies_put(db, v);
    }
    return 0;
}

/* A batch's new owner may have created a run again while its replica was arriving. A record that
 * wins against both rows leaves only a replica. */
static int merge_beside_replica(struct job_db *db, struct job_replica *v, const struct run *replica)
{
    struct run own;

    if (!run_is_of_batch(replica) || job_db_read_one(db, JOB_ST_RUN_GET, &replica->id, &own) != 0) {
        return merge(db, v, replica, false);
    }
    const bool is_stale =
        job_replica_cmp(replica, &v->run) > 0 && !job_replica_is_same_stage(replica, &v->run);
    const bool is_rival = !run_is_ended(&own) && own.revision == v->run.revision &&
                          run_owner(&own) != run_owner(&v->run);
    if (is_stale || !is_rival || job_replica_cmp(&own, &v->run) > 0) {
        return merge(db, v, replica, false);
    }
    int r = job_db_delete_run(db, &own.id);
    r = r != 0 ? r : merge(db, v, replica, false);
    if (r == 0) {
        v->said = JOB_REPLICA_DEMOTED;
        v->stands = own;
    }
    return r;
}

/* Merges an ended record that a replica node sent back into this node's own, and sets v->restored
 * if the store has that end afterwards. This happens when the node's disk was restored from a
 * backup made before the run ended, and when a former owner's outbox has added something. */
static int restore_end(struct job_db *db, struct job_replica *v)
{
    struct run have;
    int r = job_db_read_one(db, JOB_ST_RUN_GET, &v->run.id, &have);

    if (r == -ENOENT) {
        /* Retention may have deleted the run while a former owner was sending its files. */
        v->dropped = v->has_large_files;
        return 0;
    }
    if (r != 0) {
        return r;
    }
    struct run joined = have;
    joined.seq = UINT64_MAX; /* no message of this node is later than its own record */
    const struct job_replica_joined how = job_replica_join(&joined, &v->run);
    joined.seq = 0;
    if (!job_replica_is_same_end(&joined, &v->run)) {
        return 0;
    }
    if (how.has_new_body && run_has_other_document(&have, &v->run)) {
        /* A replica node adopts the run, because this node has a new disk. */
        v->said = JOB_REPLICA_DEMOTED;
        v->stands = have;
        v->has_other_payload = run_has_other_payload(&have, &v->run);
        return delete_own_run(db, &have.id);
    }
    v->has_joined_outbox = how.has_new_entries;
    joined.outbox.version += how.has_new_entries;
    if (have.epoch == joined.epoch && have.attempt > joined.attempt) {
        r = job_db_put_earlier_end(db, &joined);
    } else if (how.has_new_body || how.has_gained) {
        r = job_db_put(db, &joined, NULL);
    }
    if (r != 0) {
        return r == -ESTALE ? 0 : r;
    }
    /* If the end was stored already, this message may add its output. */
    v->restored = joined.epoch == v->run.epoch;
    return v->restored ? bodies_put(db, v) : 0;
}

static int add_unknown_run(struct job_db *db, struct job_replica *v)
{
    int r = job_db_refuse_deleted(db, &v->run.id);

    if (r == -ESTALE) { /* the sender will get the tombstone from the shared table */
        v->said = JOB_REPLICA_KEPT;
        v->dropped = true;
        return 0;
    }
    v->said = v->full ? JOB_REPLICA_KEPT : JOB_REPLICA_WANTED;
    r = r != 0 || !v->full ? r : replica_add(db, v, v->spec);
    return r != 0 || !v->full ? r : bodies_put(db, v);
}

/* Is the replica `have` more than an earlier copy of `come`, whose owner wants it deleted? A lower
 * epoch may have a user's retry or an end that wins. */
static bool is_of_other_owner(const struct run *have, const struct run *come)
{
    if (have->epoch > come->epoch) {
        return true;
    }
    if (run_owner(have) == run_owner(come)) {
        return false;
    }
    return have->epoch == come->epoch || job_replica_cmp(have, come) > 0;
}

int job_db_replicate(struct job_db *db, struct job_replica *v)
{
    struct run have;
    int r = job_db_read_one(db, JOB_ST_REPLICA_GET, &v->run.id, &have);

    v->doubled = false;
    v->restored = false;
    v->has_other_payload = false;
    v->dropped = false;
    v->owner_lacks_cancel = false;
    v->has_joined_outbox = false;
    v->former = 0;
    if (v->own && (r != 0 || !run_is_ended(&v->run))) {
        v->said = JOB_REPLICA_KEPT;
        return r != -ENOENT ? r : run_is_ended(&v->run) && !v->gone ? restore_end(db, v) : 0;
    }
    if (v->gone && run_is_ended(&v->run) && (r != 0 || is_of_other_owner(&have, &v->run))) {
        /* The sender wants a surplus replica of an ended run deleted, but this node has none, or
         * one from another owner. Refuse if the record here wins: if the run has a new owner, this
         * response may be the sender's only chance to learn of it. */
        r = r == -ENOENT ? job_db_read_one(db, JOB_ST_RUN_GET, &v->run.id, &have) : r;
        const bool stands = r == 0 && job_replica_cmp(&have, &v->run) > 0;
        v->said = stands ? JOB_REPLICA_REFUSED : JOB_REPLICA_KEPT;
        if (stands) {
            v->stands = have;
        }
        return r == -ENOENT ? 0 : r;
    }
    /* A former owner's request to delete the replica does not apply after a failover. A request
     * without a record has epoch 0, and always applies. */
    if (v->gone && r == 0 && v->run.epoch != 0 && have.epoch > v->run.epoch) {
        v->said = JOB_REPLICA_KEPT;
        return 0;
    }
    /* A replica is never surplus on a leaving node, or on the node that keeps its large files. */
    if (v->gone && !(r == 0 && job_replica_is_same_end(&have, &v->run) &&
                     (v->keeps_surplus || job_db_keeps_large_files(db, &have.id)))) {
        v->said = JOB_REPLICA_KEPT;
        v->dropped = true;
        r = r == -ENOENT ? 0 : r != 0 ? r : replica_delete(db, &have);
        r = r != 0 ? r : job_db_clear_owed_run(db, &v->run.id);
        return r != 0 ? r : job_db_bodies_delete(db, &v->run.id);
    }
    if (r == 0) {
        return merge_beside_replica(db, v, &have);
    }
    r = r == -ENOENT ? job_db_read_one(db, JOB_ST_RUN_GET, &v->run.id, &have) : r;
    if (r == 0) {
        return merge(db, v, &have, true);
    }
    return r == -ENOENT ? add_unknown_run(db, v) : r;
}

/* ---- reading and taking over ---- */

int job_db_replica(struct job_db *db, const struct ulid *id, struct run *ret, struct job **ret_spec)
{
    struct job *spec = NULL;
    int r = 0;

    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_REPLICA_GET);
    job_db_bind_id(&u, id);
    bool found = sys_sqlite_row(&u);
    if (found) {
        struct str text = sys_sqlite_column(&u, 1);
        r = job_db_read_run(&u, 0, ret);
        r = r == 0 && text.n != 0 ? job_parse_stored(text, &spec, &db->sql.error) : r;
    }
    int end = sys_sqlite_end(&u);
    r = end != 0 ? end : !found ? -ENOENT : r;
    if (r == 0 && spec != NULL) {
        spec->revision = ret->revision;
    }
    if (r != 0) {
        spec = job_free(spec);
    }
    *ret_spec = spec;
    return r;
}

int job_db_replicas(struct job_db *db, enum job_db_statement which, uint32_t owner,
                    const struct ulid *after, size_t limit, struct run *runs, size_t *ret_n,
                    bool *ret_more)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, which);

    sys_sqlite_bind_i64(&u, owner);
    job_db_bind_id(&u, after);
    sys_sqlite_bind_i64(&u, (int64_t)limit + 1);
    return job_db_read_runs(&u, limit, runs, ret_n, ret_more);
}

int job_db_adopt(struct job_db *db, const struct run *run)
{
    AUTO_BUF struct buf spec = BUF_INIT(JOB_TEXT_MAX);
    struct run have = { .epoch = 0 };
    int r = 0;

    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_REPLICA_GET);
    job_db_bind_id(&u, &run->id);
    bool found = sys_sqlite_row(&u);
    if (found) {
        r = job_db_read_run(&u, 0, &have);
        r = r == 0 ? buf_addstr(&spec, sys_sqlite_column(&u, 1)) : r;
    }
    int end = sys_sqlite_end(&u);
    r = end != 0 ? end : !found ? -ENOENT : r;
    if (r == 0 && (have.epoch >= run->epoch || ((run_is_ended(&have) || run_is_ended(run)) &&
                                                !job_replica_is_same_end(&have, run)))) {
        return -ESTALE; /* meanwhile another node took over, or the run ended */
    }
    if (r == 0 && have.launch_boot != 0 && run->launch_boot == 0) {
        return -ESTALE; /* meanwhile the owner has let the program start */
    }
    bool replayed = false;
    r = r != 0 ? r : job_db_owe_record(db, &run->id, run_owner(&have));
    /* An ended run keeps replica nodes that its former owner may never have reached. */
    for (size_t i = 0; r == 0 && run_is_ended(run) && i < run->replica_nodes_len; i++) {
        r = job_db_owe_record(db, &run->id, run->replica_nodes[i]);
    }
    if (r == 0 && run->state == RUN_SUCCEEDED) {
        r = job_db_note_unknown_read(db, &run->id);
    }
    r = r != 0 ? r : replica_delete(db, &have);
    return r != 0 ? r : job_db_accept(db, run, buf_str(&spec), STR(""), &replayed, &have);
}

int job_db_drop_replica(struct job_db *db, const struct ulid *id)
{
    struct run have;
    int r = job_db_read_one(db, JOB_ST_REPLICA_GET, id, &have);

    return r == -ENOENT ? 0 : r != 0 ? r : replica_delete(db, &have);
}

int job_db_merged(struct job_db *db, const struct ulid *id, uint32_t *ret)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_MERGED_COUNT);
    job_db_bind_id(&u, id);
    if (sys_sqlite_row(&u)) {
        *ret = (uint32_t)sqlite3_column_int64(u.st, 0);
    }
    return sys_sqlite_end(&u);
}

/* ---- comparing by hashes ---- */

int job_db_list_replica_hashes(struct job_db *db, struct job_replica_hashes *page)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_REPLICAS);
    size_t len = 0;
    bool is_damaged = false;

    sys_sqlite_bind_i64(&u, page->owner);
    job_db_bind_id(&u, &page->after);
    sys_sqlite_bind_i64(&u, JOB_REPLICA_HASHES_MAX);
    while (!is_damaged && sys_sqlite_row(&u)) {
        const struct str id = sys_sqlite_column(&u, 1);
        is_damaged = id.n != sizeof page->after.b;
        if (!is_damaged) {
            memcpy(page->v[len].id.b, id.p, id.n);
            page->v[len++].hash = job_replica_hash_record(sys_sqlite_column(&u, 0));
        }
    }
    const int r = sys_sqlite_end(&u);
    if (r != 0 || is_damaged) {
        return r != 0 ? r : -EBADMSG;
    }
    page->len = len;
    page->more = len == JOB_REPLICA_HASHES_MAX;
    page->after = len != 0 ? page->v[len - 1].id : page->after;
    return 0;
}

/* Hashes the record that the statement finds. *ret is 0 if there is none. */
static int hash_stored_record(struct job_db *db, enum job_db_statement which, const struct ulid *id,
                              uint64_t *ret)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, which);

    job_db_bind_id(&u, id);
    *ret = sys_sqlite_row(&u) ? job_replica_hash_record(sys_sqlite_column(&u, 0)) : 0;
    return sys_sqlite_end(&u);
}

static int check_replica(struct job_db *db, struct job_replica_check *check,
                         const struct job_replica_hash *come)
{
    uint64_t replica = 0;
    uint64_t own = 0;
    int r = hash_stored_record(db, JOB_ST_REPLICA_GET, &come->id, &replica);

    r = r != 0 ? r : hash_stored_record(db, JOB_ST_RUN_GET, &come->id, &own);
    if (r != 0 || (replica != 0 && replica == come->hash && own == 0)) {
        return r;
    }
    struct job_replica *v = &check->others[check->others_len++];
    v->run.id = come->id;
    v->said = JOB_REPLICA_WANTED;
    if ((replica != 0) == (own != 0)) {
        return 0; /* with both rows, merge_beside_replica() needs the record */
    }
    r = job_db_read_one(db, own != 0 ? JOB_ST_RUN_GET : JOB_ST_REPLICA_GET, &come->id, &v->stands);
    if (r == 0 && !run_is_ended(&v->stands) && run_owner(&v->stands) != check->owner) {
        v->said = JOB_REPLICA_REFUSED;
    }
    return r;
}

int job_db_check_replicas(struct job_db *db, struct job_replica_check *check)
{
    int r = 0;

    check->others_len = 0;
    for (size_t i = 0; r == 0 && i < check->len; i++) {
        r = check_replica(db, check, &check->hashes[i]);
    }
    return r;
}

/* ---- claims ---- */

int job_db_claim(struct job_db *db, struct str key, struct job_claim *c)
{
    const int64_t day_us = (int64_t)JOB_STORE_KEY_HOURS * 3600 * 1000000;
    bool known;

    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_CLAIM_GET);
    sys_sqlite_bind_text(&u, key);
    sys_sqlite_bind_i64(&u, c->at_us - day_us);
    known = sys_sqlite_row(&u);
    if (known) {
        struct str hash = sys_sqlite_column(&u, 0);
        struct str run = sys_sqlite_column(&u, 1);
        known = run.n == sizeof c->known.b && hash.n == sizeof c->known_hash;
        if (known) {
            memcpy(c->known.b, run.p, run.n);
            memcpy(c->known_hash, hash.p, hash.n);
            c->known_us = sqlite3_column_int64(u.st, 2);
        }
    }
    int r = sys_sqlite_end(&u);
    c->is_known = known;
    c->granted = job_claim_is_granted(c);
    if (r != 0 || !c->granted) {
        return r;
    }
    u = sys_sqlite_use(&db->sql, c->how == JOB_CLAIM_DROP ? JOB_ST_CLAIM_DROP : JOB_ST_CLAIM_PUT);
    sys_sqlite_bind_text(&u, key);
    if (c->how == JOB_CLAIM_DROP) {
        job_db_bind_id(&u, &c->run);
    } else {
        sys_sqlite_bind_blob(&u, (struct str){ (const char *)c->hash, sizeof c->hash });
        job_db_bind_id(&u, &c->run);
        sys_sqlite_bind_i64(&u, job_claim_get_stored_us(c));
    }
    return sys_sqlite_run(&u);
}

/* ---- retention ---- */

int job_db_expire_replicas(struct job_db *db, struct job_store_gone *gone, size_t n, int64_t now_us)
{
    int r = 0;

    for (size_t i = 0; r == 0 && i < n; i++) {
        struct run have;
        r = job_db_read_one(db, JOB_ST_REPLICA_GET, &gone[i].id, &have);
        gone[i].attempts = r == 0 ? have.attempt : 0;
        r = r == 0 ? job_db_note_expired_run(db, JOB_ST_REPLICA_GET, &have.id, now_us) : r;
        r = r == 0 ? replica_delete(db, &have) : r;
    }
    return r;
}
