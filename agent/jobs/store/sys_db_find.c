/* Lists and counts of runs. A list filtered only by job and state uses the indexes of the table
 * `run`. Its counts use those indexes and `run_count`. Every other query reads the index rows
 * (sys_db_index.c). A list shows a batch as one entry, and a count counts the batch's runs. */
#include <errno.h>

#include "agent/jobs/store/sys_db_internal.h"
#include "common/cur.h"

enum { SQL_MAX = 8192, TERMS_MAX = 10 + RUN_FILTER_LABELS_MAX };

struct search {
    struct job_db *db;
    const struct run_filter *f;
    const struct job_store_members *members;
    struct ulid before;
    struct ulid last_parent;       /* zero: the filter has at most one parent */
    struct job_store_found *found; /* holds the newest runs found so far, newest first */
    const char *more_terms;        /* SQL that narrows the index rows further, or NULL */
};

static struct sys_sqlite_use prepare(struct job_db *db, const struct buf *sql)
{
    struct sys_sqlite_use u = { .db = &db->sql, .rc = SQLITE_NOMEM };

    if (buf_error(sql) == 0) {
        u.rc = sqlite3_prepare_v3(db->sql.c, buf_cstr(sql), -1, 0, &u.st, NULL);
    }
    return u;
}

static int finalize(struct sys_sqlite_use *u, int r)
{
    int end = sys_sqlite_end(u);

    (void)sqlite3_finalize(u->st);
    return end != 0 ? end : r;
}

/* Is the page already full of runs that are newer than `id`? Sets `more` whenever the page is full.
 */
static bool is_beyond(const struct search *s, struct ulid id)
{
    struct job_store_found *x = s->found;

    x->more = x->more || x->n == s->f->limit;
    return x->n == s->f->limit && ulid_cmp(id, x->runs[x->n - 1].id) < 0;
}

static void insert(const struct search *s, const struct run *run)
{
    struct job_store_found *x = s->found;
    size_t at = x->n < s->f->limit ? x->n++ : x->n - 1;

    for (; at > 0 && ulid_cmp(x->runs[at - 1].id, run->id) < 0; at--) {
        x->runs[at] = x->runs[at - 1];
    }
    x->runs[at] = *run;
}

/* ---- using the indexes of the table `run` ---- */

static bool is_by_prefix(const struct run_filter *f)
{
    return str_ends(str_of(f->job), "*");
}

static bool needs_index_rows(const struct run_filter *f)
{
    return f->node[0] != '\0' || f->reason[0] != '\0' || f->trigger[0] != '\0' ||
           f->labels_len != 0 || !ulid_is_zero(f->parent) || f->batched == RUN_FILTER_BATCHES ||
           is_by_prefix(f) || !ulid_is_zero(f->pipeline);
}

/* Builds the SQL that lists the matching records, newest first. It has one index scan per state,
 * merged as they are read, so SQLite walks no row that does not match. */
static void records_sql(const struct run_filter *f, struct buf *sql)
{
    static const char select[] = "SELECT record, id FROM run WHERE id < ?1 AND id >= ?2";

    if (f->job[0] == '\0' && f->states == 0) {
        buf_adds(sql, select);
    } else {
        for (unsigned s = 0; s < RUN_STATE_COUNT; s++) {
            if (f->states == 0 || (f->states & BIT(s)) != 0) {
                buf_addf(sql, "%s%s AND state = '%s'%s", sql->len != 0 ? " UNION ALL " : "", select,
                         run_state_name((enum run_state)s),
                         f->job[0] != '\0' ? " AND job = ?3" : "");
            }
        }
    }
    buf_adds(sql, " ORDER BY id DESC");
}

static void records_from(struct sys_sqlite_use *u, const struct run_filter *f,
                         const struct ulid *before)
{
    job_db_bind_id(u, before);
    job_db_bind_id(u, &f->from);
    if (f->job[0] != '\0') {
        sys_sqlite_bind_text(u, str_of(f->job));
    }
}

static int list_records(const struct search *s)
{
    AUTO_BUF struct buf sql = BUF_INIT(SQL_MAX);
    const struct run_filter *f = s->f;
    struct ulid before = s->before;
    struct run one;
    int r = 0;

    records_sql(f, &sql);
    struct sys_sqlite_use u = prepare(s->db, &sql);
    records_from(&u, f, &before);
    while (sys_sqlite_row(&u) && (r = job_db_read_run(&u, 0, &one)) == 0) {
        bool other = f->batched == RUN_FILTER_ONE_BATCH && !ulid_eq(run_batch(&one), f->batch);
        if (run_is_of_batch(&one) && (other || f->batched == RUN_FILTER_NO_BATCHED)) {
            /* The filter excludes this batch's runs. Their ids are consecutive, so restart the
             * query below all of them. */
            u = (struct sys_sqlite_use){ .db = u.db, .st = u.st, .rc = sqlite3_reset(u.st) };
            before = ulid_plus(run_batch(&one), 1);
            records_from(&u, f, &before);
        } else if (!other) {
            if (is_beyond(s, one.id)) {
                break;
            }
            insert(s, &one);
        }
    }
    return finalize(&u, r);
}

/* ---- using the index rows ---- */

#define IN_PIPELINE " IN (SELECT :root UNION ALL SELECT id FROM step WHERE root = :root)"

struct terms {
    struct buf *sql;
    size_t n;
    struct {
        struct str value;
        bool is_id;
    } v[TERMS_MAX];
};

static void text_term(struct terms *t, const char *sql, const char *value)
{
    if (value[0] != '\0') {
        buf_addf(t->sql, " AND %s", sql);
        t->v[t->n++].value = str_of(value);
    }
}

static void id_term(struct terms *t, const char *sql, const struct ulid *id)
{
    if (!ulid_is_zero(*id)) {
        buf_addf(t->sql, " AND %s", sql);
        t->v[t->n].is_id = true;
        t->v[t->n++].value = ulid_key(id);
    }
}

/* Prepares the query for one owner's matching index rows, newest first. Columns: state, id,
 * holders, job, and whether the row is a batch's own. */
static struct sys_sqlite_use index_rows_of(const struct search *s, uint32_t owner,
                                           const struct ulid *before)
{
    AUTO_BUF struct buf sql = BUF_INIT(SQL_MAX);
    const struct run_filter *f = s->f;
    struct terms t = { .sql = &sql };

    buf_addf(&sql, "SELECT state, id, holders, job, batch = id FROM card%s WHERE owner = ?",
             !ulid_is_zero(f->parent)           ? " INDEXED BY card_by_parent"
             : f->batched == RUN_FILTER_BATCHES ? " INDEXED BY card_of_batch"
                                                : "");
    id_term(&t, "id < ?", before);
    id_term(&t, "id >= ?", &f->from);
    id_term(&t, f->parent_batch_len != 0 ? "parent > ?" : "parent = ?", &f->parent);
    id_term(&t, "parent <= ?", &s->last_parent);
    id_term(&t, "batch = ?", &f->batch);
    id_term(&t,
            f->batched == RUN_FILTER_NO_BATCHED ? "id" IN_PIPELINE
                                                : "coalesce(batch, id)" IN_PIPELINE,
            &f->pipeline);
    text_term(&t, is_by_prefix(f) ? "job GLOB ?" : "job = ?", f->job);
    text_term(&t, "node = ?", f->node);
    text_term(&t, "reason = ?", f->reason);
    text_term(&t, "? IN (kind, name)", f->trigger);
    for (size_t i = 0; i < f->labels_len; i++) {
        text_term(&t, "instr(labels, ?)", f->labels[i]);
    }
    buf_adds(&sql, f->batched == RUN_FILTER_BATCHES      ? " AND batch = id"
                   : f->batched == RUN_FILTER_NO_BATCHED ? " AND (batch IS NULL OR batch = id)"
                                                         : "");
    buf_addf(&sql, "%s ORDER BY id DESC", s->more_terms != NULL ? s->more_terms : "");
    struct sys_sqlite_use u = prepare(s->db, &sql);
    sys_sqlite_bind_i64(&u, owner);
    for (size_t i = 0; i < t.n; i++) {
        (t.v[i].is_id ? sys_sqlite_bind_blob : sys_sqlite_bind_text)(&u, t.v[i].value);
    }
    return u;
}

static bool is_alive(const struct job_store_members *m, uint32_t id)
{
    for (size_t i = 0; i < m->others_len; i++) {
        if (m->others[i] == id) {
            return true;
        }
    }
    return false;
}

/* Should this node list a replica whose owner is gone? Of a run's replica nodes only the first live
 * one does, so that the run is listed once. */
static bool answers_for(const struct job_store_members *m, struct str replica_nodes)
{
    struct cur c;

    for (cur_init(&c, replica_nodes.p, replica_nodes.n); cur_left(&c) >= 4;) {
        uint32_t id = cur_le32(&c);
        if (id == m->self || is_alive(m, id)) {
            return id == m->self;
        }
    }
    return true;
}

static bool next_index_row(const struct search *s, uint32_t owner, struct sys_sqlite_use *u,
                           enum run_state *ret)
{
    while (sys_sqlite_row(u)) {
        if (run_state_parse(sys_sqlite_column(u, 0), ret) == 0 &&
            (s->f->states == 0 || (s->f->states & BIT(*ret)) != 0) &&
            (owner == JOB_DB_OWN || answers_for(s->members, sys_sqlite_column(u, 2)))) {
            return true;
        }
    }
    return false;
}

static struct ulid read_id(struct sys_sqlite_use *u, int column)
{
    const struct str key = sys_sqlite_column(u, column);
    struct ulid id = { { 0 } };

    if (key.n == sizeof id.b) {
        memcpy(id.b, key.p, key.n);
    }
    return id;
}

static int list_index_rows(const struct search *s, uint32_t owner)
{
    struct sys_sqlite_use u = index_rows_of(s, owner, &s->before);
    enum run_state state;
    int r = 0;

    while (r == 0 && next_index_row(s, owner, &u, &state)) {
        const struct ulid id = read_id(&u, 1);
        struct run one;
        if (is_beyond(s, id)) {
            break;
        }
        r = job_db_read_one(s->db, owner == JOB_DB_OWN ? JOB_ST_RUN_GET : JOB_ST_REPLICA_GET, &id,
                            &one);
        if (r == 0) {
            insert(s, &one);
        }
        r = r == -ENOENT ? 0 : r;
    }
    return finalize(&u, r);
}

/* Adds `step` to the count of each matching row's state. */
static int count_index_rows(const struct search *s, uint32_t owner, int step)
{
    struct sys_sqlite_use u = index_rows_of(s, owner, &s->f->before);
    enum run_state state;

    while (next_index_row(s, owner, &u, &state)) {
        s->found->counts[state] += (uint64_t)step;
    }
    return finalize(&u, 0);
}

/* ---- counting without the index rows ---- */

static const struct ulid id_max = { { 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff,
                                      0xff, 0xff, 0xff, 0xff, 0xff, 0xff } };

/* Prepares `head`, the condition on the filter's job if it has one, and `tail`. The job is the
 * parameter 1, and the caller binds the parameters from 2 on. */
static struct sys_sqlite_use prepare_for_job(const struct search *s, const char *head,
                                             const char *tail)
{
    AUTO_BUF struct buf sql = BUF_INIT(SQL_MAX);

    buf_addf(&sql, "%s AND %s%s", head, s->f->job[0] != '\0' ? "job = ?1" : "?1 = ''", tail);
    struct sys_sqlite_use u = prepare(s->db, &sql);
    sys_sqlite_bind_text(&u, str_of(s->f->job));
    return u;
}

static int read_number(struct sys_sqlite_use *u, int64_t *ret)
{
    *ret = sys_sqlite_row(u) ? sqlite3_column_int64(u->st, 0) : 0;
    return finalize(u, 0);
}

/* Counts the runs in one state with from <= id < before. */
static int count_range(const struct search *s, struct str state, const struct ulid *from,
                       const struct ulid *before, int64_t *ret)
{
    struct sys_sqlite_use u = prepare_for_job(
        s, "SELECT count(*) FROM run WHERE state = ?2 AND id >= ?3 AND id < ?4", "");

    sys_sqlite_bind_text(&u, state);
    job_db_bind_id(&u, from);
    job_db_bind_id(&u, before);
    return read_number(&u, ret);
}

/* Reads the time of the oldest or of the newest run in one state. */
static int read_end_time(const struct search *s, struct str state, bool is_newest, uint64_t *ret_ms)
{
    struct sys_sqlite_use u = prepare_for_job(s, "SELECT id FROM run WHERE state = ?2",
                                              is_newest ? " ORDER BY id DESC" : " ORDER BY id");

    sys_sqlite_bind_text(&u, state);
    *ret_ms = sys_sqlite_row(&u) ? ulid_ms(read_id(&u, 0)) : 0;
    return finalize(&u, 0);
}

/* Counts the filter's runs in a state that has `total` runs. If the filter covers most of the time
 * of those runs, it is faster to count the runs outside its range, and to subtract them. */
static int count_state(const struct search *s, struct str state, int64_t total, int64_t *ret)
{
    const struct ulid id_min = { { 0 } };
    const struct ulid *from = &s->f->from;
    const struct ulid *before = ulid_is_zero(s->f->before) ? &id_max : &s->f->before;
    uint64_t oldest_ms = 0;
    uint64_t newest_ms = 0;
    int64_t older = 0;
    int64_t newer = 0;
    int r = read_end_time(s, state, false, &oldest_ms);

    r = r != 0 ? r : read_end_time(s, state, true, &newest_ms);
    if (r != 0) {
        return r;
    }
    const uint64_t first_ms = ulid_ms(*from) > oldest_ms ? ulid_ms(*from) : oldest_ms;
    const uint64_t last_ms = ulid_ms(*before) < newest_ms ? ulid_ms(*before) : newest_ms;
    if (last_ms <= first_ms + (newest_ms - oldest_ms) / 2) {
        return count_range(s, state, from, before, ret);
    }
    r = count_range(s, state, &id_min, from, &older);
    r = r != 0 ? r : count_range(s, state, before, &id_max, &newer);
    *ret = total - older - newer;
    return r;
}

static int count_records(const struct search *s)
{
    struct sys_sqlite_use u =
        prepare_for_job(s, "SELECT state, sum(n) FROM run_count WHERE n > 0", " GROUP BY state");
    int r = 0;

    while (r == 0 && sys_sqlite_row(&u)) {
        const struct str name = sys_sqlite_column(&u, 0);
        enum run_state state;
        int64_t count = 0;
        if (run_state_parse(name, &state) == 0 &&
            (s->f->states == 0 || (s->f->states & BIT(state)) != 0)) {
            r = count_state(s, name, sqlite3_column_int64(u.st, 1), &count);
            s->found->counts[state] += count > 0 ? (uint64_t)count : 0;
        }
    }
    return finalize(&u, r);
}

/* ---- counting a batch as its runs ---- */

/* Adds to *sum the runs that an unfinished batch has not created yet. A batch creates its runs in
 * the order of their ids, and retention spares them. */
static int add_runs_to_come(struct job_db *db, struct ulid id, uint64_t *sum)
{
    struct run batch;
    const int r = job_db_read_one(db, JOB_ST_RUN_GET, &id, &batch);

    if (r != 0) {
        return r == -ENOENT ? 0 : r;
    }
    const struct ulid last = ulid_plus(id, batch.batch_len);
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_NEWEST_BETWEEN);
    job_db_bind_id(&u, &id);
    job_db_bind_id(&u, &last);
    if (sys_sqlite_row(&u)) {
        *sum += batch.batch_len - (uint64_t)ulid_behind(id, read_id(&u, 0));
    }
    return sys_sqlite_end(&u);
}

/* Does so for the newest batches_max of this node's unfinished batches that match f. */
static int sum_runs_to_come(struct job_db *db, struct run_filter f, uint64_t batches_max,
                            uint64_t *sum)
{
    const struct search s = { .db = db, .f = &f };
    enum run_state state;
    int r = 0;

    if (f.batched == RUN_FILTER_ONE_BATCH) {
        f.from = f.batch;
    }
    f.batched = RUN_FILTER_BATCHES;
    f.states = RUN_STATES_LIVE;
    struct sys_sqlite_use u = index_rows_of(&s, JOB_DB_OWN, &f.before);
    for (; r == 0 && batches_max != 0 && next_index_row(&s, JOB_DB_OWN, &u, &state);
         batches_max--) {
        r = add_runs_to_come(db, read_id(&u, 1), sum);
    }
    return finalize(&u, r);
}

/* Adds the failed runs to found->failures, by job. */
static int count_failures(struct search s, uint32_t owner)
{
    const struct job_store_failures *end = s.found->failures + ARRAY_LEN(s.found->failures);
    enum run_state state;

    if (owner == JOB_DB_OWN) { /* the index rows have no index by state */
        s.more_terms = " AND id IN (SELECT id FROM run WHERE state" JOB_DB_HAS_FAILED ")";
    }
    struct sys_sqlite_use u = index_rows_of(&s, owner, &s.f->before);
    while (next_index_row(&s, owner, &u, &state)) {
        const struct str job = sys_sqlite_column(&u, 3);
        const struct ulid id = read_id(&u, 1);
        struct job_store_failures *of = s.found->failures;
        while (of < end && of->runs != 0 && !str_eqs(job, of->job)) {
            of++;
        }
        if (of < end && (BIT(state) & RUN_STATES_FAILED) != 0 && sqlite3_column_int(u.st, 4) == 0) {
            run_set_text(of->job, sizeof of->job, job);
            of->newest = ulid_cmp(id, of->newest) > 0 ? id : of->newest;
            of->runs++;
        }
    }
    return finalize(&u, 0);
}

/* The runs of a batch have no parent, so a search by parent counts the batch itself. */
static int count_runs(struct search s, uint32_t owner)
{
    struct run_filter f = *s.f;

    s.f = &f;
    if (!ulid_is_zero(f.parent) || f.batched == RUN_FILTER_BATCHES) {
        return count_index_rows(&s, owner, 1);
    }
    if (f.batched == RUN_FILTER_NO_BATCHED) {
        f.batched = RUN_FILTER_ALL_BATCHED;
    }
    const bool uses_counters = owner == JOB_DB_OWN && !needs_index_rows(&f) &&
                               f.batched != RUN_FILTER_ONE_BATCH && !s.found->incomplete;
    int r = uses_counters ? count_records(&s) : count_index_rows(&s, owner, 1);
    r = r != 0 ? r : count_failures(s, owner);
    if (r == 0 && owner == JOB_DB_OWN && f.node[0] == '\0' &&
        (f.states == 0 || (f.states & BIT(RUN_QUEUED)) != 0)) {
        r = sum_runs_to_come(s.db, f, UINT64_MAX, &s.found->counts[RUN_QUEUED]);
    }
    f.batched = RUN_FILTER_BATCHES;
    return r != 0 ? r : count_index_rows(&s, owner, -1); /* a batch itself is no run */
}

/* ---- this node's runs, then those of each owner that is gone ---- */

static int search_of(const struct search *s, uint32_t owner)
{
    const bool uses_records = owner == JOB_DB_OWN && !needs_index_rows(s->f);
    const int r = uses_records ? list_records(s) : list_index_rows(s, owner);

    return r != 0 || !s->f->counts ? r : count_runs(*s, owner);
}

/* Advances *owner to the next owner that has index rows here, or to JOB_DB_OWN if there is none. */
static int next_owner(struct job_db *db, uint32_t *owner)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_INDEX_ROW_OWNER);

    sys_sqlite_bind_i64(&u, *owner);
    *owner = sys_sqlite_row(&u) ? (uint32_t)sqlite3_column_int64(u.st, 0) : JOB_DB_OWN;
    return sys_sqlite_end(&u);
}

int job_db_find(struct job_db *db, const struct run_filter *f,
                const struct job_store_members *members, struct job_store_found *ret)
{
    struct search s = { .db = db, .f = f, .members = members, .before = f->before, .found = ret };
    uint32_t owner = JOB_DB_OWN;
    int64_t unindexed = 0;

    if (f->parent_batch_len != 0) {
        s.last_parent = ulid_plus(f->parent, f->parent_batch_len);
    }
    if (ulid_is_zero(s.before)) {
        s.before = id_max;
    }
    if (!ulid_is_zero(f->after) && ulid_cmp(f->after, s.before) < 0) {
        s.before = f->after;
    }
    int r =
        needs_index_rows(f) || f->counts ? job_db_total(db, JOB_DB_UNINDEXED_RUNS, &unindexed) : 0;
    *ret = (struct job_store_found){ .runs = ret->runs, .incomplete = unindexed != 0 };
    r = r != 0 ? r : search_of(&s, JOB_DB_OWN);
    while (r == 0 && members != NULL && (r = next_owner(db, &owner)) == 0 && owner != JOB_DB_OWN) {
        r = is_alive(members, owner) ? 0 : search_of(&s, owner);
    }
    return r;
}

/* ---- statistics ---- */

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

/* Counts as queued the runs that the job's batches have not created yet. "" is for all jobs. */
static int add_queued_of_batches(struct job_db *db, const char *job,
                                 const uint64_t batches[RUN_STATE_COUNT],
                                 uint64_t by_state[RUN_STATE_COUNT])
{
    const uint64_t live =
        batches[RUN_QUEUED] + batches[RUN_PLACED] + batches[RUN_PREPARING] + batches[RUN_RUNNING];
    struct run_filter f = { .limit = 0 };

    run_set_text(f.job, sizeof f.job, str_of(job));
    return live == 0 ? 0 : sum_runs_to_come(db, f, live, &by_state[RUN_QUEUED]);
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
        r = r != 0 ? r : add_queued_of_batches(db, jobs[i].job, batches, jobs[i].by_state);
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
    r = r != 0 ? r : add_queued_of_batches(db, "", stats->batches, stats->by_state);
    r = r != 0 ? r : job_db_total(db, JOB_DB_KEPT, &kept);
    stats->kept_bytes = kept > 0 ? (uint64_t)kept : 0;
    r = r != 0 ? r : job_db_total(db, JOB_DB_JOBS, &documents);
    stats->jobs = documents > 0 ? (uint64_t)documents : 0;
    stats->file_bytes = job_db_file_bytes(db);
    return r != 0 ? r : stats_jobs(db, wanted, jobs_max, jobs, ret_n);
}
