/* Records which nodes keep each ended run. The column `holders` of an index row has four bytes for
 * each replica node. In a replica's index row, a single byte instead means that the run's owner has
 * lost its disk. */
#include <errno.h>
#include <string.h>

#include "agent/jobs/store/sys_db_internal.h"
#include "common/cur.h"

enum { DISKS_MAX = 65536 }; /* disk ids are kept for this many nodes, the most recent ones */

static bool read_id(struct sys_sqlite_use *u, int column, struct ulid *ret)
{
    const struct str bytes = sys_sqlite_column(u, column);

    if (bytes.n != sizeof ret->b) {
        return false;
    }
    memcpy(ret->b, bytes.p, bytes.n);
    return true;
}

/* Parses an index row. Returns false if the run has not ended or the row is damaged. */
static bool read_placement(struct sys_sqlite_use *u, struct job_placement *ret)
{
    const struct str replica_nodes = sys_sqlite_column(u, 4);
    enum run_state state = RUN_QUEUED;
    struct cur c;

    *ret = (struct job_placement){ .owner = (uint32_t)sqlite3_column_int64(u->st, 0),
                                   .owner_lost_disk = replica_nodes.n == 1,
                                   .open_outbox = sqlite3_column_int64(u->st, 5) != 0,
                                   .unsent_files = sqlite3_column_int64(u->st, 6) != 0,
                                   .open_root = sqlite3_column_int64(u->st, 8) != 0,
                                   .batch_owner = (uint32_t)sqlite3_column_int64(u->st, 9) };
    cur_init(&c, replica_nodes.p, replica_nodes.n);
    while (cur_left(&c) >= 4 && ret->replica_nodes_len < RUN_REPLICA_NODES_MAX) {
        ret->replica_nodes[ret->replica_nodes_len++] = cur_le32(&c);
    }
    const bool has_id = read_id(u, 1, &ret->id);
    if (!read_id(u, 3, &ret->batch)) {
        ret->batch = ret->id;
    }
    if (!read_id(u, 7, &ret->pipeline)) {
        ret->pipeline = ret->batch;
    }
    return has_id && run_state_parse(sys_sqlite_column(u, 2), &state) == 0 &&
           (BIT(state) & RUN_STATES_ENDED) != 0;
}

int job_db_placements(struct job_db *db, struct job_placements *page)
{
    int64_t runs = 0;
    int64_t copies = 0;
    size_t rows = 0;
    struct job_placement last = { .owner = page->after_owner, .id = page->after_id };
    int r = job_db_total(db, JOB_DB_UNINDEXED_RUNS, &runs);

    r = r != 0 ? r : job_db_total(db, JOB_DB_UNINDEXED_REPLICAS, &copies);
    if (r != 0) {
        return r;
    }
    page->incomplete = runs != 0 || copies != 0;
    page->len = 0;
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_PLACEMENTS);
    sys_sqlite_bind_i64(&u, page->after_owner);
    job_db_bind_id(&u, &page->after_id);
    for (; rows < JOB_PLACEMENTS_MAX && sys_sqlite_row(&u); rows++) {
        if (read_placement(&u, &last)) {
            page->v[page->len++] = last;
        }
    }
    r = sys_sqlite_end(&u);
    if (r == 0) {
        page->more = rows == JOB_PLACEMENTS_MAX;
        page->after_owner = last.owner;
        page->after_id = last.id;
    }
    return r;
}

int job_db_set_replica_nodes(struct job_db *db, const struct run *run)
{
    struct run stored;
    const int r = job_db_read_one(db, JOB_ST_RUN_GET, &run->id, &stored);

    if (r != 0 || !run_is_ended(&stored) || stored.epoch != run->epoch) {
        return r == -ENOENT ? 0 : r;
    }
    run_set_replica_nodes(&stored, run->replica_nodes, run->replica_nodes_len);
    return job_db_put(db, &stored, NULL);
}

int job_db_note_files_sent(struct job_db *db, const struct ulid *id, uint32_t node)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_LARGE_FILES_PUT);

    job_db_bind_id(&u, id);
    sys_sqlite_bind_i64(&u, node);
    return sys_sqlite_run(&u);
}

void job_db_mark_old_large_results(struct job_db *db)
{
    /* 1048576 is RUNS_LARGE_RESULT. The column `bytes` includes the result, and spares most records
     * the parsing. */
    static const char mark[] =
        "BEGIN IMMEDIATE; INSERT OR REPLACE INTO large_files SELECT id, 0xFFFFFFFF FROM run"
        " WHERE bytes > 1048576 AND CASE WHEN json_valid(record) THEN"
        " (SELECT total(value) FROM json_each(record)"
        "  WHERE key IN ('output_bytes', 'log_bytes', 'files_bytes')) > 1048576 END;"
        " INSERT INTO total(name, value) VALUES('large_results_marked', 1); COMMIT";
    static const char done[] = "SELECT 1 FROM total WHERE name = 'large_results_marked'";
    int64_t is_done = 0;

    (void)sys_sqlite_i64(db->sql.c, done, &is_done);
    if (is_done == 0 && sys_sqlite_exec(&db->sql, mark) != 0 && job_db_in_transaction(db)) {
        (void)sys_sqlite_exec(&db->sql, "ROLLBACK");
    }
}

bool job_db_keeps_large_files(struct job_db *db, const struct ulid *id)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_LARGE_FILES_GET);

    job_db_bind_id(&u, id);
    const bool found = sys_sqlite_row(&u);
    return sys_sqlite_end(&u) != 0 || found;
}

int job_db_forget_large_files(struct job_db *db, const struct ulid *id)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_LARGE_FILES_DELETE);

    job_db_bind_id(&u, id);
    return sys_sqlite_run(&u);
}

int job_db_forget_replica_node(struct job_db *db, uint32_t node)
{
    const uint8_t id[4] = { (uint8_t)node, (uint8_t)(node >> 8), (uint8_t)(node >> 16),
                            (uint8_t)(node >> 24) };
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_REPLICA_NODE_FORGET);

    sys_sqlite_bind_blob(&u, (struct str){ (const char *)id, sizeof id });
    return sys_sqlite_run(&u);
}

static int run_for_node(struct job_db *db, enum job_db_statement which, uint32_t node)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, which);

    sys_sqlite_bind_i64(&u, node);
    return sys_sqlite_run(&u);
}

static int disk_put(struct job_db *db, uint32_t node, int64_t disk)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_DISK_PUT);

    sys_sqlite_bind_i64(&u, node);
    sys_sqlite_bind_i64(&u, disk);
    const int r = sys_sqlite_run(&u);
    if (r != 0) {
        return r;
    }
    u = sys_sqlite_use(&db->sql, JOB_ST_DISK_OLD);
    sys_sqlite_bind_i64(&u, DISKS_MAX);
    return sys_sqlite_run(&u);
}

int job_db_note_disk(struct job_db *db, struct job_disk *disk)
{
    const int64_t now = (int64_t)(disk->disk & INT64_MAX);
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_DISK_GET);

    sys_sqlite_bind_i64(&u, disk->node);
    const bool known = sys_sqlite_row(&u);
    const int64_t before = known ? sqlite3_column_int64(u.st, 0) : 0;
    disk->adopted_from = known && sqlite3_column_int64(u.st, 1) != 0;
    int r = sys_sqlite_end(&u);
    if (r == 0 && before != 0 && before != now) {
        r = job_db_forget_replica_node(db, disk->node);
        r = r != 0 ? r : run_for_node(db, JOB_ST_OWNER_LOST_DISK, disk->node);
        r = r != 0 ? r : run_for_node(db, JOB_ST_OWED_DELETE_NODE, disk->node);
    }
    r = r != 0 ? r : job_db_is_node_owed(db, disk->node, &disk->is_owed);
    return r != 0 || (before == now && !disk->adopted_from) ? r : disk_put(db, disk->node, now);
}
