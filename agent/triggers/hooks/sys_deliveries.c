#include "agent/triggers/hooks/sys_deliveries.h"

#include <errno.h>
#include <sqlite3.h>

#include "common/buf.h"
#include "common/mem.h"
#include "common/sys/sys_sqlite.h"

enum {
    APPLICATION_ID = 0x61676468,  /* "agdh" */
    VALUE_MAX = 80 * 1024 * 1024, /* bytes of one row; http.max_event_bytes is 64 MiB at most */
};

/* Schema version n is the result of the first n migrations. Never change a released migration:
 * append a new one. The body is the last column, so that lists need not read through it. */
static const char *const migrations[DELIVERIES_DB_VERSION] = {
    "CREATE TABLE delivery("
    " id TEXT NOT NULL PRIMARY KEY, job TEXT NOT NULL, hook TEXT NOT NULL, sender TEXT NOT NULL,"
    " at INTEGER NOT NULL, result INTEGER NOT NULL, run TEXT NOT NULL, detail TEXT NOT NULL,"
    " bytes INTEGER NOT NULL, headers TEXT NOT NULL, query TEXT NOT NULL, body BLOB NOT NULL);",
};

#define HEAD "id, job, hook, sender, at, result, run, detail, bytes"

enum statement { ST_ADD, ST_OLD, ST_SIZES, ST_DROP, ST_LIST, ST_GET, ST_DELETE, ST_COUNT_ };

static const char *const statements[ST_COUNT_] = {
    [ST_ADD] = "INSERT OR REPLACE INTO delivery(" HEAD ", headers, query, body)"
               " VALUES(?,?,?,?,?,?,?,?,?,?,?,?)",
    [ST_OLD] = "DELETE FROM delivery WHERE at < ?",
    [ST_SIZES] = "SELECT rowid, job, result, length(body) FROM delivery ORDER BY id",
    [ST_DROP] = "DELETE FROM delivery WHERE rowid = ?",
    [ST_LIST] = "SELECT " HEAD " FROM delivery WHERE (?1 = '' OR job GLOB ?1)"
                " AND (?2 = '' OR hook = ?2) ORDER BY id DESC LIMIT ?3",
    [ST_GET] = "SELECT " HEAD ", headers, query, body FROM delivery WHERE id = ?",
    [ST_DELETE] = "DELETE FROM delivery WHERE run = ?",
};

struct deliveries_db {
    struct sys_sqlite db;
    sqlite3_stmt *st[ST_COUNT_];
};

int trigger_deliveries_open(const char *dir, struct deliveries_db **ret, struct err *e)
{
    static const struct sys_sqlite_file file = {
        .name = "deliveries.db",
        .application_id = APPLICATION_ID,
        .migrations = migrations,
        .version = DELIVERIES_DB_VERSION,
        .remedy = "remove the file",
        .pragmas = "PRAGMA journal_size_limit=16777216; PRAGMA cache_size=-1024;",
        .value_max = VALUE_MAX,
    };
    struct deliveries_db *db = mem_zalloc(sizeof *db);

    db->db = (struct sys_sqlite){
        .name = "deliveries.db", .sql = statements, .st = db->st, .len = ST_COUNT_
    };
    int rc = sys_sqlite_open(dir, &file, true, &db->db.c, e);
    /* The log of deliveries is not worth an fsync per transaction. */
    if (rc == 0 && (rc = sys_sqlite_exec(&db->db, "PRAGMA synchronous=NORMAL")) != 0) {
        (void)err_say(e, rc, "%s", trigger_deliveries_get_error(db));
    }
    if (rc != 0) {
        trigger_deliveries_close(db);
        return rc;
    }
    *ret = db;
    return 0;
}

struct deliveries_db *trigger_deliveries_close(struct deliveries_db *db)
{
    if (db != NULL) {
        sys_sqlite_close(&db->db);
        mem_free(db);
    }
    return NULL;
}

const char *trigger_deliveries_get_error(const struct deliveries_db *db)
{
    return err_text(&db->db.error);
}

/* --- writing --- */

static int insert_delivery(struct deliveries_db *db, const struct delivery_row *r)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->db, ST_ADD);

    sys_sqlite_bind_text(&u, r->id);
    sys_sqlite_bind_text(&u, r->job);
    sys_sqlite_bind_text(&u, r->hook);
    sys_sqlite_bind_text(&u, r->sender);
    sys_sqlite_bind_i64(&u, r->at_us);
    sys_sqlite_bind_i64(&u, r->result);
    sys_sqlite_bind_text(&u, r->run);
    sys_sqlite_bind_text(&u, r->detail);
    sys_sqlite_bind_i64(&u, (int64_t)r->bytes);
    sys_sqlite_bind_text(&u, r->headers);
    sys_sqlite_bind_text(&u, r->query);
    sys_sqlite_bind_blob(&u, r->body);
    return sys_sqlite_run(&u);
}

static int delete_old_deliveries(struct deliveries_db *db, enum statement which, int64_t limit)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->db, which);

    sys_sqlite_bind_i64(&u, limit);
    return sys_sqlite_run(&u);
}

enum pool { POOL_VERIFIED, POOL_REFUSED, POOL_BYTES, POOLS };

/* What one stored delivery takes of each limit. */
struct usage {
    int64_t rowid;
    size_t tenant;
    uint64_t amount[POOLS];
};

/* Returns the place in the list, from 1, of the job's longest prefix; 0 if the list has none. */
static size_t find_tenant(struct str tenants, struct str job)
{
    struct str prefix;
    size_t longest = 0;
    size_t found = 0;

    for (size_t i = 1; str_split(&tenants, ',', &prefix); i++) {
        if (prefix.n > longest && str_eq(str_slice(job, 0, prefix.n), prefix)) {
            longest = prefix.n;
            found = i;
        }
    }
    return found;
}

/* Deletes deliveries until the pool holds at most `limit`. v is sorted, oldest first. */
static int trim_deliveries_to_limit(struct deliveries_db *db, struct usage *v, size_t len,
                                    size_t tenants, enum pool pool, uint64_t limit)
{
    AUTO_MEM uint64_t *held = mem_calloc(tenants, sizeof *held);
    uint64_t used = 0;
    int rc = 0;

    for (size_t i = 0; i < len; i++) {
        held[v[i].tenant] += v[i].amount[pool];
        used += v[i].amount[pool];
    }
    while (rc == 0 && used > limit) {
        struct usage *victim = v;
        for (struct usage *x = v; x < v + len; x++) {
            if (x->amount[pool] != 0 &&
                (victim->amount[pool] == 0 || held[x->tenant] > held[victim->tenant])) {
                victim = x;
            }
        }
        held[victim->tenant] -= victim->amount[pool];
        used -= victim->amount[pool];
        rc = delete_old_deliveries(db, ST_DROP, victim->rowid);
        *victim = (struct usage){ .rowid = 0 };
    }
    return rc;
}

static int enforce_limits(struct deliveries_db *db, const struct delivery_limits *limits)
{
    const uint64_t most[POOLS] = { limits->count, limits->refused, limits->bytes };
    AUTO_BUF struct buf all = BUF_INIT(VALUE_MAX);
    struct sys_sqlite_use u = sys_sqlite_use(&db->db, ST_SIZES);
    size_t tenants = 1;

    while (sys_sqlite_row(&u)) {
        struct usage x = { .rowid = sqlite3_column_int64(u.st, 0),
                           .tenant = find_tenant(limits->tenants, sys_sqlite_column(&u, 1)) };
        x.amount[sqlite3_column_int(u.st, 2) == DELIVERY_REFUSED ? POOL_REFUSED : POOL_VERIFIED] =
            1;
        x.amount[POOL_BYTES] = (uint64_t)sqlite3_column_int64(u.st, 3);
        tenants = x.tenant < tenants ? tenants : x.tenant + 1;
        (void)buf_add(&all, &x, sizeof x);
    }
    int rc = sys_sqlite_end(&u);
    rc = rc == 0 ? buf_error(&all) : rc;
    for (enum pool pool = 0; rc == 0 && pool < POOLS; pool++) {
        rc = trim_deliveries_to_limit(db, (void *)all.data, all.len / sizeof(struct usage), tenants,
                                      pool, most[pool]);
    }
    return rc;
}

int trigger_deliveries_add(struct deliveries_db *db, const struct delivery_row *rows, size_t n,
                           const struct delivery_limits *limits)
{
    int rc = sys_sqlite_exec(&db->db, "BEGIN IMMEDIATE");

    for (size_t i = 0; rc == 0 && i < n; i++) {
        rc = insert_delivery(db, &rows[i]);
    }
    rc = rc == 0 ? delete_old_deliveries(db, ST_OLD, limits->after_us) : rc;
    rc = rc == 0 ? enforce_limits(db, limits) : rc;
    rc = rc == 0 ? sys_sqlite_exec(&db->db, "COMMIT") : rc;
    if (rc != 0 && sqlite3_get_autocommit(db->db.c) == 0) {
        (void)sqlite3_exec(db->db.c, "ROLLBACK", NULL, NULL, NULL);
    }
    return rc;
}

int trigger_deliveries_delete(struct deliveries_db *db, struct str run)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->db, ST_DELETE);

    sys_sqlite_bind_text(&u, run);
    const int rc = sys_sqlite_run(&u);
    if (rc == 0 && sqlite3_changes(db->db.c) != 0) {
        (void)sys_sqlite_empty_log(&db->db);
    }
    return rc;
}

/* --- reading --- */

static struct delivery_row read_summary_columns(const struct sys_sqlite_use *u)
{
    return (struct delivery_row){
        .id = sys_sqlite_column(u, 0),
        .job = sys_sqlite_column(u, 1),
        .hook = sys_sqlite_column(u, 2),
        .sender = sys_sqlite_column(u, 3),
        .at_us = sqlite3_column_int64(u->st, 4),
        .result = (unsigned)sqlite3_column_int(u->st, 5),
        .run = sys_sqlite_column(u, 6),
        .detail = sys_sqlite_column(u, 7),
        .bytes = (uint64_t)sqlite3_column_int64(u->st, 8),
    };
}

int trigger_deliveries_list(struct deliveries_db *db, struct str job, struct str hook, size_t limit,
                            deliveries_each_fn *each, void *arg)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->db, ST_LIST);

    sys_sqlite_bind_text(&u, job);
    sys_sqlite_bind_text(&u, hook);
    sys_sqlite_bind_i64(&u, (int64_t)limit);
    while (sys_sqlite_row(&u)) {
        const struct delivery_row r = read_summary_columns(&u);
        each(arg, &r);
    }
    return sys_sqlite_end(&u);
}

int trigger_deliveries_get(struct deliveries_db *db, struct str id, deliveries_each_fn *each,
                           void *arg)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->db, ST_GET);

    sys_sqlite_bind_text(&u, id);
    bool found = sys_sqlite_row(&u);
    if (found) {
        struct delivery_row r = read_summary_columns(&u);
        r.headers = sys_sqlite_column(&u, 9);
        r.query = sys_sqlite_column(&u, 10);
        r.body = sys_sqlite_column(&u, 11);
        each(arg, &r);
    }
    int rc = sys_sqlite_end(&u);
    return rc != 0 ? rc : found ? 0 : -ENOENT;
}
