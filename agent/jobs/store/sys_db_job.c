/* Job documents in the database, and statistics. */
#include <errno.h>
#include <stdio.h>

#include "agent/jobs/jobs_internal.h"
#include "agent/jobs/store/sys_db_internal.h"
#include "common/mem.h"
#include "common/sys/sys_clock.h"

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
        return -EBADMSG;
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
