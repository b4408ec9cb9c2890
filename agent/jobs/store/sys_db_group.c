/*
 * A group is what retention deletes as a whole when it needs bytes: a pipeline, a batch, or a run
 * that belongs to neither. Its root is the pipeline's root, the batch or that run. Its units are
 * the root and the steps, and a unit that is a batch has runs, whose ids follow its own.
 */
#include <string.h>

#include "agent/jobs/store/sys_db_internal.h"

enum { ID, ATTEMPTS, IS_IN_UNIT, IS_OPEN, IS_UNREAD, IS_ADOPTED };

static bool read_id(struct sys_sqlite_use *u, int column, struct ulid *ret)
{
    const struct str id = sys_sqlite_column(u, column);

    if (id.n == sizeof ret->b) {
        memcpy(ret->b, id.p, id.n);
    }
    return id.n == sizeof ret->b;
}

static struct sys_sqlite_use use_with_id(struct job_db *db, enum job_db_statement which,
                                         const struct ulid *id)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, which);

    job_db_bind_id(&u, id);
    return u;
}

int job_db_find_group(struct job_db *db, const struct ulid *id, struct ulid *ret_root,
                      bool *ret_is_alone)
{
    struct sys_sqlite_use u = use_with_id(db, JOB_ST_GROUP_ROOT, id);

    *ret_root = *id;
    *ret_is_alone = !sys_sqlite_row(&u) || !read_id(&u, 0, ret_root);
    return sys_sqlite_end(&u);
}

/* A pass over the runs of a group. It ends at the first run that has to stay. */
struct walk {
    int64_t unread_after_us;
    enum job_db_group_state state;
    bool has_adopted; /* it has passed a result that may have been read at a former owner */
    struct job_store_gone *gone; /* NULL: the runs are not listed */
    size_t len, limit;
};

static bool is_walk_over(const struct walk *w)
{
    return w->state != JOB_DB_GROUP_MAY_GO || (w->gone != NULL && w->len == w->limit);
}

/* Lists the unit after its runs, because a later walk finds those runs only through the unit. */
static int walk_unit(struct job_db *db, const struct ulid *unit, struct walk *w)
{
    struct sys_sqlite_use u = use_with_id(db, JOB_ST_GROUP_UNIT_RUNS, unit);
    struct job_store_gone head = { .attempts = 0 };
    bool has_head = false;

    sys_sqlite_bind_i64(&u, w->unread_after_us);
    while (!is_walk_over(w) && sys_sqlite_row(&u) && sqlite3_column_int64(u.st, IS_IN_UNIT) != 0) {
        struct job_store_gone run = { .attempts = (uint32_t)sqlite3_column_int64(u.st, ATTEMPTS) };
        if (sqlite3_column_int64(u.st, IS_OPEN) != 0 || !read_id(&u, ID, &run.id)) {
            w->state = JOB_DB_GROUP_OPEN;
        } else if (sqlite3_column_int64(u.st, IS_UNREAD) != 0 &&
                   sqlite3_column_int64(u.st, IS_ADOPTED) != 0) {
            w->has_adopted = true;
        } else if (sqlite3_column_int64(u.st, IS_UNREAD) != 0) {
            w->state = JOB_DB_GROUP_UNREAD;
        } else if (ulid_eq(run.id, *unit)) {
            head = run;
            has_head = true;
        } else if (w->gone != NULL) {
            w->gone[w->len++] = run;
        }
    }
    if (has_head && w->gone != NULL && !is_walk_over(w)) {
        w->gone[w->len++] = head;
    }
    return sys_sqlite_end(&u);
}

static int walk_group(struct job_db *db, const struct ulid *root, struct walk *w)
{
    struct sys_sqlite_use u = use_with_id(db, JOB_ST_GROUP_UNITS, root);
    struct ulid unit;
    int r = 0;

    while (r == 0 && !is_walk_over(w) && sys_sqlite_row(&u)) {
        r = read_id(&u, 0, &unit) ? walk_unit(db, &unit, w) : 0;
    }
    const int ended = sys_sqlite_end(&u);
    return r != 0 ? r : ended;
}

int job_db_judge_group(struct job_db *db, const struct ulid *root, int64_t unread_after_us,
                       enum job_db_group_state *ret)
{
    struct walk w = { .unread_after_us = unread_after_us };
    const int r = walk_group(db, root, &w);

    *ret = w.state == JOB_DB_GROUP_MAY_GO && w.has_adopted ? JOB_DB_GROUP_ADOPTED : w.state;
    return r;
}

int job_db_list_group(struct job_db *db, const struct ulid *root, struct job_store_gone *gone,
                      size_t limit, size_t *ret_n)
{
    struct walk w = { .unread_after_us = INT64_MAX, .gone = gone, .limit = limit };
    const int r = walk_group(db, root, &w);

    *ret_n = w.state == JOB_DB_GROUP_MAY_GO ? w.len : 0;
    return r;
}

int job_db_note_read(struct job_db *db, const struct ulid *id, int64_t now_us)
{
    struct sys_sqlite_use u = use_with_id(db, JOB_ST_WAS_READ_PUT, id);

    sys_sqlite_bind_i64(&u, now_us);
    const int r = sys_sqlite_run(&u);
    if (r != 0 || db->overflows.len == 0 || sqlite3_changes(db->sql.c) == 0) {
        return r;
    }
    u = use_with_id(db, JOB_ST_RUN_HEAD, id);
    if (sys_sqlite_row(&u)) {
        job_db_rewind_share(db, sys_sqlite_column(&u, 0));
    }
    return sys_sqlite_end(&u);
}

bool job_db_was_read(struct job_db *db, const struct ulid *id, int64_t after_us)
{
    struct sys_sqlite_use u = use_with_id(db, JOB_ST_WAS_READ_GET, id);

    sys_sqlite_bind_i64(&u, after_us);
    const bool has_row = sys_sqlite_row(&u);
    return sys_sqlite_end(&u) == 0 && has_row;
}

int job_db_note_unknown_read(struct job_db *db, const struct ulid *id)
{
    struct sys_sqlite_use u = use_with_id(db, JOB_ST_WAS_READ_UNKNOWN, id);

    return sys_sqlite_run(&u);
}

int job_db_forget_read(struct job_db *db, const struct ulid *id)
{
    struct sys_sqlite_use u = use_with_id(db, JOB_ST_WAS_READ_DELETE, id);

    return sys_sqlite_run(&u);
}
