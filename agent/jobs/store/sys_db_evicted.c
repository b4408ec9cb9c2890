/* The table `evicted`: the runs that retention has deleted for their size, each with a node that
 * has yet to hear of that. uv_store_replicas.h describes the operations. */
#include <errno.h>
#include <string.h>

#include "agent/jobs/store/sys_db_internal.h"

static int add_notice(struct job_db *db, uint32_t node, const struct ulid *id, int64_t now_us,
                      bool is_replica)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_EVICTED_PUT);

    sys_sqlite_bind_i64(&u, node);
    job_db_bind_id(&u, id);
    sys_sqlite_bind_i64(&u, now_us);
    sys_sqlite_bind_i64(&u, is_replica);
    return sys_sqlite_run(&u);
}

static int note_eviction(struct job_db *db, enum job_db_total_name pool, const struct ulid *id,
                         int64_t now_us)
{
    struct run run;
    int r =
        job_db_read_one(db, pool == JOB_DB_KEPT ? JOB_ST_RUN_GET : JOB_ST_REPLICA_GET, id, &run);

    if (r != 0) {
        return r == -EBADMSG ? 0 : r; /* a damaged record must not stop retention */
    }
    if (pool == JOB_DB_REPLICAS) {
        return add_notice(db, run_owner(&run), id, now_us, true);
    }
    for (size_t i = 0; r == 0 && i < run.replica_nodes_len; i++) {
        r = add_notice(db, run.replica_nodes[i], id, now_us, false);
    }
    return r;
}

int job_db_note_evictions(struct job_db *db, enum job_db_total_name pool,
                          const struct job_store_gone *gone, size_t n, int64_t now_us)
{
    int r = 0;

    for (size_t i = 0; r == 0 && i < n; i++) {
        r = note_eviction(db, pool, &gone[i].id, now_us);
    }
    return r;
}

int job_db_list_evictions(struct job_db *db, struct job_evictions *page)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_EVICTED_LIST);

    sys_sqlite_bind_i64(&u, page->node);
    for (page->len = 0; page->len < JOB_EVICTIONS_MAX && sys_sqlite_row(&u);) {
        const struct str id = sys_sqlite_column(&u, 1);
        page->node = (uint32_t)sqlite3_column_int64(u.st, 0);
        if (id.n == sizeof page->v[0].b) {
            memcpy(page->v[page->len++].b, id.p, id.n);
        }
    }
    return sys_sqlite_end(&u);
}

int job_db_count_evicted_replicas(struct job_db *db, struct job_evictions *page)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_EVICTED_REPLICAS);

    sys_sqlite_bind_i64(&u, page->node);
    page->replicas = sys_sqlite_row(&u) ? (uint64_t)sqlite3_column_int64(u.st, 0) : 0;
    return sys_sqlite_end(&u);
}

int job_db_forget_evictions(struct job_db *db, const struct job_evictions *page)
{
    int r = 0;

    for (size_t i = 0; r == 0 && i < page->len; i++) {
        struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_EVICTED_DELETE);
        sys_sqlite_bind_i64(&u, page->node);
        job_db_bind_id(&u, &page->v[i]);
        r = sys_sqlite_run(&u);
    }
    return r;
}

/* Takes page->node off the replica nodes of an own run. */
static int unlist_replica_node(struct job_db *db, struct job_evictions *page, struct run *run)
{
    uint32_t others[RUN_REPLICA_NODES_MAX];
    size_t len = 0;

    for (size_t i = 0; i < run->replica_nodes_len; i++) {
        if (run->replica_nodes[i] != page->node) {
            others[len++] = run->replica_nodes[i];
        }
    }
    if (len == run->replica_nodes_len) {
        return 0;
    }
    const uint64_t bytes = 1 + (uint64_t)job_db_count_replica_bytes(run);
    page->lacking_bytes = bytes > page->lacking_bytes ? bytes : page->lacking_bytes;
    run_set_replica_nodes(run, others, len);
    return job_db_put(db, run, NULL);
}

int job_db_apply_evictions(struct job_db *db, struct job_evictions *page, int64_t now_us,
                           struct job_store_gone *gone, size_t *ret_n)
{
    size_t n = 0;
    int r = 0;

    page->lacking_bytes = 0;
    for (size_t i = 0; r == 0 && i < page->len; i++) {
        struct run run;
        r = job_db_read_one(db, JOB_ST_RUN_GET, &page->v[i], &run);
        const bool is_own = r == 0;
        if (r == -ENOENT) {
            r = job_db_read_one(db, JOB_ST_REPLICA_GET, &page->v[i], &run);
        }
        if (r != 0 || !run_is_ended(&run)) {
            r = r == -ENOENT || r == -EBADMSG ? 0 : r;
        } else if (is_own) {
            r = unlist_replica_node(db, page, &run);
        } else if (run_owner(&run) == page->node) {
            gone[n].id = run.id;
            r = job_db_expire_replicas(db, &gone[n++], 1, now_us);
        }
    }
    *ret_n = n;
    return r != 0 ? r : job_db_delete_belongings(db, gone, n);
}
