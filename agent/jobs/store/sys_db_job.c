/* Job documents in the database. */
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
