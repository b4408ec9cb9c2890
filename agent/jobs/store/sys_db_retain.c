/* One pass of retention: deletes ended runs and replicas, expired keys and old revisions. */
#include <stdio.h>
#include <string.h>

#include "agent/jobs/store/sys_db_internal.h"

/* How long a deleted job's last revision number is remembered, so that an old ETag does not match a
 * new job of the same name. */
#define TOMBSTONE_US ((int64_t)30 * 24 * 3600 * 1000000)

/* delete_rest() purges old revisions, deleted jobs and empty counters at this interval, and again
 * at once if it deleted REST_MANY revisions. */
#define REST_US ((int64_t)60 * 1000000)
enum { REST_MANY = 1000 };

struct old {
    int64_t cutoff; /* runs that ended before this time are deleted, unless they failed */
    int64_t failed; /* the cutoff for failed runs; never later than `cutoff` */
};

/* Collects runs to delete into `gone`, from rows of (id, attempts). */
static int take_old(struct sys_sqlite_use *u, struct job_store_gone *gone, size_t limit,
                    size_t *ret_n)
{
    size_t n = 0;

    while (n < limit && sys_sqlite_row(u)) {
        struct str id = sys_sqlite_column(u, 0);
        if (id.n != sizeof gone[n].id.b) {
            break;
        }
        memcpy(gone[n].id.b, id.p, id.n);
        gone[n].attempts = (uint32_t)sqlite3_column_int64(u->st, 1);
        n++;
    }
    *ret_n = n;
    return sys_sqlite_end(u);
}

/* Finds runs to delete: first the oldest of any state, then newer expired runs that did not fail.
 * Failed runs that stay are scanned only once a minute, because there may be many. */
static int find_old(struct job_db *db, enum job_db_total_name pool, const struct old *o,
                    struct job_store_gone *gone, size_t limit, size_t *ret_n, bool *ret_more)
{
    int64_t from = o->failed > db->passed_us[pool] ? o->failed : db->passed_us[pool];

    int r = job_db_find_oldest(db, pool, o->failed, gone, limit, ret_n);
    *ret_more = *ret_n != 0;
    if (r != 0 || *ret_n != 0 || from >= o->cutoff) {
        return r;
    }
    struct sys_sqlite_use u = sys_sqlite_use(
        &db->sql, pool == JOB_DB_KEPT ? JOB_ST_RUN_OLD_GOOD : JOB_ST_REPLICA_OLD_GOOD);
    sys_sqlite_bind_i64(&u, from);
    sys_sqlite_bind_i64(&u, o->cutoff);
    sys_sqlite_bind_i64(&u, o->failed);
    sys_sqlite_bind_i64(&u, (int64_t)limit);
    r = take_old(&u, gone, limit, ret_n);
    *ret_more = *ret_n == limit;
    if (r == 0 && !*ret_more) {
        db->passed_us[pool] = o->cutoff;
    }
    return r;
}

static int delete_rest(struct job_db *db, int64_t now_us, const struct old *old)
{
    struct sys_sqlite_use u;
    int r = job_db_settle(db);

    if (r == 0) {
        u = sys_sqlite_use(&db->sql, JOB_ST_COUNT_EMPTY);
        r = sys_sqlite_run(&u);
    }
    if (r == 0) { /* by now the other node has deleted those runs for their age */
        u = sys_sqlite_use(&db->sql, JOB_ST_EVICTED_OLD);
        sys_sqlite_bind_i64(&u, old->failed);
        r = sys_sqlite_run(&u);
    }
    /* This comes first, so that job_db_list_gone_jobs() has every job for at least one pass. */
    if (r == 0) {
        u = sys_sqlite_use(&db->sql, JOB_ST_JOB_OLD);
        sys_sqlite_bind_i64(&u, now_us - TOMBSTONE_US);
        r = sys_sqlite_run(&u);
    }
    if (r == 0) {
        u = sys_sqlite_use(&db->sql, JOB_ST_REVISION_OLD);
        sys_sqlite_bind_i64(&u, JOB_STORE_REVISIONS - 1);
        r = sys_sqlite_run(&u);
        db->rest_us = r == 0 && sqlite3_changes(db->sql.c) < REST_MANY ? now_us : 0;
    }
    memset(db->passed_us, 0, sizeof db->passed_us);
    job_db_shares_rewind(db);
    return r;
}

/* Returns free pages to the file system. Some are kept for the next runs, because returning a page
 * may move another page. */
static int give_pages_back(struct job_db *db, bool *ret_more)
{
    enum { SPARE_BYTES = 1024 * 1024, SPARE_PART = 32, STEP_BYTES = 2 * 1024 * 1024 };
    const int64_t spare_pages = SPARE_BYTES / db->page_bytes;
    char sql[64];
    int64_t pages = 0;
    int64_t unused = 0;

    if (sys_sqlite_i64(db->sql.c, "PRAGMA freelist_count", &unused) != 0 || unused <= spare_pages ||
        sys_sqlite_i64(db->sql.c, "PRAGMA page_count", &pages) != 0 ||
        unused <= pages / SPARE_PART) {
        return 0;
    }
    int64_t left = 0;
    (void)snprintf(sql, sizeof sql, "PRAGMA incremental_vacuum(%lld)",
                   (long long)(STEP_BYTES / db->page_bytes));
    const int r = sys_sqlite_exec(&db->sql, sql);
    if (r == 0 && sys_sqlite_i64(db->sql.c, "PRAGMA freelist_count", &left) == 0 && left < unused) {
        db->has_shrunk = true;
        *ret_more = *ret_more || left > spare_pages;
    }
    return r;
}

/* Deletes expired idempotency keys or claims, depending on the statement. */
static int delete_keys(struct job_db *db, enum job_db_statement which, int64_t now_us, size_t limit,
                       bool *ret_more)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, which);
    sys_sqlite_bind_i64(&u, now_us - (int64_t)JOB_STORE_KEY_HOURS * 3600 * 1000000);
    sys_sqlite_bind_i64(&u, (int64_t)limit);
    int r = sys_sqlite_run(&u);
    *ret_more = *ret_more || (r == 0 && (size_t)sqlite3_changes(db->sql.c) == limit);
    return r;
}

static int64_t before(int64_t now_us, uint64_t age_ms)
{
    return age_ms != 0 && age_ms < (uint64_t)now_us / 1000 ? now_us - (int64_t)(age_ms * 1000) : 0;
}

static int delete_runs(struct job_db *db, const struct job_store_gone *gone, size_t n,
                       int64_t now_us)
{
    int r = 0;

    for (size_t i = 0; r == 0 && i < n; i++) {
        r = job_db_note_expired_run(db, JOB_ST_RUN_GET, &gone[i].id, now_us);
        r = r != 0 ? r : job_db_delete_run(db, &gone[i].id);
    }
    return r;
}

/* Deletes own runs or replicas: first for their age, then for their size. */
static int retain_pool(struct job_db *db, enum job_db_total_name pool, int64_t now_us,
                       const struct old *old, const struct job_db_eviction *how,
                       struct job_store_gone *gone, size_t limit, size_t *ret_n, bool *ret_more)
{
    size_t n = 0;
    size_t found = 0;
    bool more = false;
    int r = limit != 0 ? find_old(db, pool, old, gone, limit, &found, &more) : 0;

    while (r == 0) {
        r = pool == JOB_DB_KEPT ? delete_runs(db, gone + n, found, now_us)
                                : job_db_expire_replicas(db, gone + n, found, now_us);
        n += found;
        r = r != 0 ? r : job_db_evict(db, pool, how, gone + n, limit - n, &found);
        if (r != 0 || found == 0) {
            break;
        }
        r = job_db_note_evictions(db, pool, gone + n, found, now_us);
    }
    *ret_n = n;
    *ret_more = *ret_more || more;
    return r;
}

/* Leaves a quarter of the limit out, so that replicas which are sent again are not evicted again.
 */
static int measure_replica_room(struct job_db *db, uint64_t limit)
{
    const uint64_t most = limit == 0 || limit > INT64_MAX ? INT64_MAX : limit - limit / 4;
    int64_t held = 0;
    const int r = job_db_total(db, JOB_DB_REPLICAS, &held);

    db->replica_room_bytes = held < (int64_t)most ? most - (uint64_t)(held > 0 ? held : 0) : 0;
    return r;
}

/* Returns what the disk's budget allows ended runs and replicas together. That is the peak of the
 * last minute or two, so that a passing large file evicts no runs, unless the disk has had no room
 * for a few seconds. A run that prints without end is stopped sooner. */
static uint64_t smooth_budget(struct job_db *db, int64_t now_us, uint64_t bytes, bool has_room)
{
    enum { NO_ROOM_MS = 4000 };
    uint64_t *peaks = db->budget_peaks;

    if (bytes == UINT64_MAX) {
        return bytes;
    }
    if (has_room || db->no_room_us == 0 || now_us < db->no_room_us) {
        db->no_room_us = has_room ? 0 : now_us;
    }
    if (!has_room && db->no_room_us <= before(now_us, NO_ROOM_MS)) {
        peaks[0] = peaks[1] = 0;
    } else if (now_us >= db->budget_until_us || now_us < db->budget_until_us - REST_US) {
        db->budget_until_us = now_us + REST_US;
        peaks[1] = peaks[0];
        peaks[0] = 0;
    }
    peaks[0] = bytes > peaks[0] ? bytes : peaks[0];
    return peaks[0] > peaks[1] ? peaks[0] : peaks[1];
}

/* The limit of own runs or of replicas: half of the budget, or more if the other kind leaves it. */
static uint64_t compute_pool_limit(uint64_t setting, uint64_t budget, int64_t other_bytes)
{
    const uint64_t other = other_bytes > 0 ? (uint64_t)other_bytes : 0;
    const uint64_t most = budget - (other < budget / 2 ? other : budget / 2);

    return budget == UINT64_MAX || (setting != 0 && setting < most) ? setting : most;
}

/* Fills in the limits that store.retention_bytes and the disk's budget set. */
static int find_limits(struct job_db *db, int64_t now_us, const struct job_retention *keep,
                       struct disk_budget disk, struct job_db_eviction *own,
                       uint64_t *ret_replica_bytes)
{
    enum { SHORT_PART = 4, FRESH_MS = 10 * 1000, READ_MS = 3000 };
    const uint64_t room = disk_budget_compute_room(disk);
    int64_t kept = 0;
    int64_t replicas = 0;
    int r = job_db_total(db, JOB_DB_KEPT, &kept);

    r = r != 0 ? r : job_db_total(db, JOB_DB_REPLICAS, &replicas);
    const uint64_t now =
        disk_budget_compute_history(disk, kept + replicas > 0 ? (uint64_t)(kept + replicas) : 0);
    const uint64_t budget = smooth_budget(db, now_us, now, room != 0);
    own->bytes_max = compute_pool_limit(keep->bytes, budget, replicas);
    own->unread_after_us = keep->unread_ms != 0 ? before(now_us, keep->unread_ms) : INT64_MAX;
    own->fresh_after_us = keep->unread_ms != 0 ? before(now_us, FRESH_MS) : INT64_MAX;
    own->is_disk_short = room < now / SHORT_PART;
    own->read_after_us = own->is_disk_short ? INT64_MAX : before(now_us, READ_MS);
    /* Replicas go when their owners evict the runs. They get more than their share of both limits,
     * so that among equal nodes the owner is always the first to evict. */
    const uint64_t copies = keep->copies != 0 ? keep->copies : 1;
    *ret_replica_bytes =
        compute_pool_limit(keep->bytes < UINT64_MAX / copies ? keep->bytes * copies : 0,
                           budget < UINT64_MAX / 2 ? budget + budget / 4 : budget, kept);
    return r;
}

int job_db_retain(struct job_db *db, int64_t now_us, const struct job_retention *keep,
                  struct disk_budget disk, struct str tenants, struct job_store_gone *gone,
                  size_t limit, size_t *ret_n, bool *ret_more)
{
    struct old old = { .cutoff = before(now_us, keep->age_ms) };
    struct job_db_eviction own = { .tenants = tenants };
    struct job_db_eviction replicas = { .tenants = tenants };
    int64_t kept = 0;
    size_t n = 0;
    size_t copies = 0;
    bool more = false;

    old.failed = keep->failed_ms > keep->age_ms ? before(now_us, keep->failed_ms) : old.cutoff;
    int r = find_limits(db, now_us, keep, disk, &own, &replicas.bytes_max);
    r = r != 0 ? r : retain_pool(db, JOB_DB_KEPT, now_us, &old, &own, gone, limit, &n, &more);
    if (r == 0 && n < limit) {
        r = job_db_total(db, JOB_DB_KEPT, &kept);
        kept -= job_db_count_awaited_bytes(db);
        const bool is_over = own.bytes_max != 0 && kept > 0 && own.bytes_max < (uint64_t)kept;
        db->excess_bytes = is_over ? (uint64_t)kept - own.bytes_max : 0;
    }
    r = r != 0 ? r
               : retain_pool(db, JOB_DB_REPLICAS, now_us, &old, &replicas, gone + n, limit - n,
                             &copies, &more);
    r = r != 0 ? r : measure_replica_room(db, replicas.bytes_max);
    r = r != 0 ? r : job_db_delete_belongings(db, gone, n + copies);
    r = r != 0 ? r : delete_keys(db, JOB_ST_KEY_OLD, now_us, limit, &more);
    r = r != 0 ? r : delete_keys(db, JOB_ST_CLAIM_OLD, now_us, limit, &more);
    r = r != 0 ? r : job_db_trim_expired_runs(db, now_us, keep->expired_max, limit, &more);
    if (r == 0 && (now_us < db->rest_us || now_us - db->rest_us >= REST_US)) {
        r = job_db_bodies_retain(db, old.failed);
        r = r != 0 ? r : delete_rest(db, now_us, &old);
    }
    r = r != 0 ? r : give_pages_back(db, &more);
    if (r == 0) {
        *ret_n = n + copies;
        *ret_more = more || n + copies == limit;
    }
    return r;
}
