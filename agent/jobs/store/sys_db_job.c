/* Job documents in the database, retention, and statistics. */
#include <errno.h>
#include <stdio.h>

#include "agent/jobs/jobs_internal.h"
#include "agent/jobs/store/sys_db_internal.h"
#include "common/mem.h"
#include "common/sys/sys_clock.h"

/* How long a deleted job's last revision number is remembered, so that an old ETag does not match a
 * new job of the same name. */
#define TOMBSTONE_US ((int64_t)30 * 24 * 3600 * 1000000)

struct job_head {
    bool known; /* the job has a row, even if it is deleted */
    bool deleted;
    int64_t revision;
    int64_t created_us;
    int64_t updated_us;
};

static int head_get(struct job_db *db, struct str name, struct job_head *ret)
{
    *ret = (struct job_head){ 0 };
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_JOB_HEAD);
    sys_sqlite_bind_text(&u, name);
    if (sys_sqlite_row(&u)) {
        ret->known = true;
        ret->revision = sqlite3_column_int64(u.st, 0);
        ret->created_us = sqlite3_column_int64(u.st, 1);
        ret->updated_us = sqlite3_column_int64(u.st, 2);
        ret->deleted = sqlite3_column_int64(u.st, 3) != 0;
    }
    return sys_sqlite_end(&u);
}

/* Parses a job from the current row, whose columns are revision, created, updated, document and
 * applied_by. */
static int read_job(struct sys_sqlite_use *u, struct job **ret)
{
    struct job *j = NULL;
    int r = job_parse_stored(sys_sqlite_column(u, 3), &j, &u->db->error);

    if (r != 0) {
        return r == -ENOMEM ? r : -EBADMSG;
    }
    j->revision = (uint32_t)sqlite3_column_int64(u->st, 0);
    j->created_us = sqlite3_column_int64(u->st, 1);
    j->updated_us = sqlite3_column_int64(u->st, 2);
    run_set_text(j->applied_by, sizeof j->applied_by, sys_sqlite_column(u, 4));
    *ret = j;
    return 0;
}

int job_db_get_job(struct job_db *db, struct str name, uint32_t revision, struct job **ret)
{
    struct job *j = NULL;
    int r = -ENOENT;

    struct sys_sqlite_use u =
        sys_sqlite_use(&db->sql, revision == 0 ? JOB_ST_JOB_GET : JOB_ST_REVISION_GET);
    sys_sqlite_bind_text(&u, name);
    if (revision != 0) {
        sys_sqlite_bind_i64(&u, revision);
    }
    if (sys_sqlite_row(&u)) {
        r = read_job(&u, &j);
    }
    int end = sys_sqlite_end(&u);
    if (end != 0 || r != 0) {
        job_free(j);
        return end != 0 ? end : r;
    }
    *ret = j;
    return 0;
}

static int job_put(struct job_db *db, struct str name, const struct job_head *h)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_JOB_PUT);
    sys_sqlite_bind_text(&u, name);
    sys_sqlite_bind_i64(&u, h->revision);
    sys_sqlite_bind_i64(&u, h->created_us);
    sys_sqlite_bind_i64(&u, h->updated_us);
    job_db_add_total(db, JOB_DB_JOBS, h->known && !h->deleted ? 0 : 1);
    return sys_sqlite_run(&u);
}

/* After a network split another document can arrive under a stored revision's number. The runs that
 * refer to that revision then get the stored document as their own. */
static int copy_replaced_revision_to_runs(struct job_db *db, struct str name, uint32_t revision,
                                          struct str new_document)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_REVISION_COPY_TO_RUNS);

    sys_sqlite_bind_text(&u, name);
    sys_sqlite_bind_i64(&u, revision);
    sys_sqlite_bind_text(&u, new_document);
    return sys_sqlite_run(&u);
}

static int revision_put(struct job_db *db, struct str name, const struct job_db_version *v,
                        struct str document)
{
    enum { LARGE = 16 * 1024 };

    if (document.n > LARGE) {
        /* Purge old revisions at the next retention pass: a minute of such large ones could fill
         * the disk. */
        db->rest_us = 0;
    }
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_REVISION_PUT);
    sys_sqlite_bind_text(&u, name);
    sys_sqlite_bind_i64(&u, v->revision);
    sys_sqlite_bind_i64(&u, v->updated_us);
    sys_sqlite_bind_text(&u, document);
    sys_sqlite_bind_text(&u, str_of(v->applied_by));
    return sys_sqlite_run(&u);
}

int job_db_add_revision(struct job_db *db, struct str name, const struct job_db_version *v,
                        struct str document)
{
    const int r = copy_replaced_revision_to_runs(db, name, v->revision, document);

    return r != 0 ? r : revision_put(db, name, v, document);
}

/* Sets *ret if `document` equals the text of the job's newest revision. */
static int same_document(struct job_db *db, struct str name, struct str document, bool *ret)
{
    *ret = false;
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_JOB_GET);
    sys_sqlite_bind_text(&u, name);
    if (sys_sqlite_row(&u)) {
        *ret = str_eq(sys_sqlite_column(&u, 3), document);
    }
    return sys_sqlite_end(&u);
}

int job_db_last_revision(struct job_db *db, struct str name, uint32_t *ret)
{
    struct job_head h;
    const int r = head_get(db, name, &h);

    if (r == 0) {
        *ret = (uint32_t)h.revision;
    }
    return r;
}

int job_db_take_job(struct job_db *db, struct str key, const struct job_db_version *v,
                    struct str document, bool *ret_created, bool *ret_changed, struct job **ret)
{
    struct job_head h;
    bool same = false;
    int r = head_get(db, key, &h);

    r = r != 0 ? r : same_document(db, key, document, &same);
    if (r != 0) {
        return r;
    }
    bool exists = h.known && !h.deleted;
    *ret_created = !exists;
    *ret_changed = !same || !exists || h.revision != v->revision;
    if (*ret_changed) {
        h.revision = v->revision;
        h.created_us = v->created_us;
        h.updated_us = v->updated_us;
        r = job_put(db, key, &h);
        r = r != 0 ? r : job_db_add_revision(db, key, v, document);
    }
    return r != 0 ? r : job_db_get_job(db, key, 0, ret);
}

/* Logs a job whose document cannot be read, such as one from a newer version. The other jobs are
 * still listed. */
static void skip_job(struct job_db *db, const struct sys_sqlite_use *u)
{
    unsigned dropped;

    if (log_limit_ok(&db->bad_log, sys_mono_ms(), &dropped)) {
        log_error("job '%.*s' is left out, its document cannot be read: %s",
                  STR_ARG(sys_sqlite_column(u, 5)), err_text(&db->sql.error));
    }
}

static int read_jobs(struct job_db *db, struct sys_sqlite_use *u, size_t limit, struct job **jobs,
                     size_t *ret_n, bool *ret_more)
{
    size_t n = 0;
    int r = 0;

    *ret_more = false;
    while (r == 0 && !*ret_more && sys_sqlite_row(u)) {
        if (n == limit) {
            *ret_more = true;
        } else if ((r = read_job(u, &jobs[n])) == -EBADMSG) {
            skip_job(db, u);
            r = 0;
        } else {
            n += r == 0;
        }
    }
    int end = sys_sqlite_end(u);
    *ret_n = n; /* the caller frees the jobs, even after an error */
    return end != 0 ? end : r;
}

int job_db_list_jobs(struct job_db *db, struct str after, size_t limit, struct job **jobs,
                     size_t *ret_n, bool *ret_more)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_JOB_LIST);
    sys_sqlite_bind_text(&u, after);
    return read_jobs(db, &u, limit, jobs, ret_n, ret_more);
}

int job_db_list_revisions(struct job_db *db, struct str name, uint32_t below, size_t limit,
                          struct job **jobs, size_t *ret_n, bool *ret_more)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_REVISION_LIST);
    sys_sqlite_bind_text(&u, name);
    sys_sqlite_bind_i64(&u, below);
    return read_jobs(db, &u, limit, jobs, ret_n, ret_more);
}

static int append_lines(struct sys_sqlite_use *u, struct buf *out)
{
    while (sys_sqlite_row(u)) {
        (void)buf_addstr(out, sys_sqlite_column(u, 0));
        (void)buf_addc(out, '\n');
    }
    const int r = sys_sqlite_end(u);
    return r != 0 ? r : buf_error(out);
}

int job_db_list_images(struct job_db *db, struct str part, struct buf *out)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_REVISION_IMAGES);

    sys_sqlite_bind_text(&u, part);
    sys_sqlite_bind_i64(&u, JOB_STORE_REVISIONS - 1);
    return append_lines(&u, out);
}

int job_db_list_gone_jobs(struct job_db *db, struct buf *out)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_JOB_GONE);

    return append_lines(&u, out);
}

int job_db_delete_job(struct job_db *db, struct str name)
{
    struct job_head h;
    int r = head_get(db, name, &h);

    if (r != 0 || !h.known || h.deleted) {
        return r != 0 ? r : -ENOENT;
    }
    job_db_add_total(db, JOB_DB_JOBS, -1);
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_JOB_DELETE);
    sys_sqlite_bind_i64(&u, sys_wall_us());
    sys_sqlite_bind_text(&u, name);
    return sys_sqlite_run(&u);
}

/* --- retention --- */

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

int job_db_delete_belongings(struct job_db *db, const struct job_store_gone *gone, size_t n)
{
    int r = 0;

    for (size_t i = 0; r == 0 && i < n; i++) {
        struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_MERGED_DELETE);
        job_db_bind_id(&u, &gone[i].id);
        r = sys_sqlite_run(&u);
        r = r != 0 ? r : job_db_bodies_delete(db, &gone[i].id);
        r = r != 0 ? r : job_db_forget_large_files(db, &gone[i].id);
        r = r != 0 ? r : job_db_forget_read(db, &gone[i].id);
    }
    return r;
}

/* Returns what the disk's budget allows ended runs and replicas together. While the disk has room,
 * that is the peak of the last minute or two, so that a passing large file evicts no runs. */
static uint64_t smooth_budget(struct job_db *db, int64_t now_us, uint64_t bytes, bool has_room)
{
    uint64_t *peaks = db->budget_peaks;

    if (bytes == UINT64_MAX) {
        return bytes;
    }
    if (!has_room) {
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

/* --- statistics --- */

/* Reads rows of (state, count). The records of batches are subtracted from by_state, because their
 * runs are counted there. */
static void read_states(struct sys_sqlite_use *u, uint64_t by_state[RUN_STATE_COUNT],
                        uint64_t batches[RUN_STATE_COUNT])
{
    while (sys_sqlite_row(u)) {
        struct str name = sys_sqlite_column(u, 0);
        int64_t n = sqlite3_column_int64(u->st, 1);
        size_t skip = str_starts(name, JOB_DB_BATCHES) ? sizeof(JOB_DB_BATCHES) - 1 : 0;
        enum run_state s;
        if (n > 0 && run_state_parse(str_slice(name, skip, name.n - skip), &s) == 0) {
            (skip != 0 ? batches : by_state)[s] = (uint64_t)n;
        }
    }
    for (size_t s = 0; s < RUN_STATE_COUNT; s++) {
        batches[s] = batches[s] < by_state[s] ? batches[s] : by_state[s];
        by_state[s] -= batches[s];
    }
}

static int stats_jobs(struct job_db *db, struct str wanted, size_t jobs_max,
                      struct job_store_job_stats *jobs, size_t *ret_n)
{
    size_t n = 0;

    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_STATS_JOBS);
    sys_sqlite_bind_text(&u, wanted.n != 0 ? wanted : STR("*"));
    sys_sqlite_bind_i64(&u, (int64_t)jobs_max);
    while (n < jobs_max && sys_sqlite_row(&u)) {
        memset(&jobs[n], 0, sizeof jobs[n]);
        run_set_text(jobs[n].job, sizeof jobs[n].job, sys_sqlite_column(&u, 0));
        jobs[n].last_us = sqlite3_column_int64(u.st, 1);
        n++;
    }
    int r = sys_sqlite_end(&u);
    for (size_t i = 0; r == 0 && i < n; i++) {
        uint64_t batches[RUN_STATE_COUNT] = { 0 };
        u = sys_sqlite_use(&db->sql, JOB_ST_STATS_JOB);
        sys_sqlite_bind_text(&u, str_of(jobs[i].job));
        read_states(&u, jobs[i].by_state, batches);
        r = sys_sqlite_end(&u);
    }
    *ret_n = n;
    return r;
}

int job_db_stats(struct job_db *db, struct str wanted, size_t jobs_max,
                 struct job_store_stats *stats, struct job_store_job_stats *jobs, size_t *ret_n)
{
    int64_t kept = 0;
    int64_t documents = 0;

    memset(stats, 0, sizeof *stats);
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_STATS_ALL);
    read_states(&u, stats->by_state, stats->batches);
    int r = sys_sqlite_end(&u);
    for (size_t i = 0; i < RUN_STATE_COUNT; i++) {
        stats->runs += stats->by_state[i] + stats->batches[i];
    }
    r = r != 0 ? r : job_db_total(db, JOB_DB_KEPT, &kept);
    stats->kept_bytes = kept > 0 ? (uint64_t)kept : 0;
    r = r != 0 ? r : job_db_total(db, JOB_DB_JOBS, &documents);
    stats->jobs = documents > 0 ? (uint64_t)documents : 0;
    stats->file_bytes = job_db_file_bytes(db);
    return r != 0 ? r : stats_jobs(db, wanted, jobs_max, jobs, ret_n);
}
