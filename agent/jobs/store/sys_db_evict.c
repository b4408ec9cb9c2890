/*
 * Chooses the ended runs to delete: by age, and when they exceed their limit of bytes.
 *
 * For the bytes, the tenant that holds the most gives up runs; all jobs without a tenant count as
 * one tenant. Its largest job loses its oldest runs, so that one job's bulk evicts no runs of
 * others. If no job is bulky, the tenant's oldest runs go: among many small jobs, a large new
 * result would otherwise be deleted before anybody has read it.
 *
 * The runs of a live batch or pipeline are spared, but count as deleted. Otherwise a large batch
 * would have all other runs deleted as soon as they end.
 *
 * Of own runs, a batch or a pipeline goes whole, and a recent result that nobody has read stays
 * (sys_db_group.c). A job that has to give up runs and has only such results "overflows": the node
 * refuses its new runs. Reads are not replicated, so a result that was adopted from another owner
 * may have been read. It stays too, but counts as deleted unless the disk is short.
 *
 * The bytes of each job are counted when they are first needed or the tenants have changed, and
 * are then updated with each write. Own runs and replicas are two separate pools.
 */
#include <errno.h>
#include <string.h>

#include "agent/jobs/store/sys_db_internal.h"
#include "common/mem.h"

enum {
    RESCAN_MAX = 256,  /* more skipped rows than this are not read again at each call */
    UNREAD_MAX = 4096, /* after this many unread groups, a scan gives up */
    BULKY_PART = 8,    /* a job is bulky if it holds more than this part of the limit */
    STEP_PART = 1024,  /* equal jobs or tenants take turns, each giving this part of the limit */
};

/* What one job holds. */
struct share {
    char job[RUN_JOB_CAP];
    size_t tenant; /* index in job_db_shares.tenants */
    int64_t bytes;
    int64_t from_us;       /* the job has no run that ended up to this time */
    int64_t passed_us;     /* its runs that ended after from_us and up to this time must stay */
    size_t skipped;        /* rows that were read since the first of those runs */
    int64_t spared_bytes;  /* of those runs, as far as they are spared */
    int64_t awaited_bytes; /* the part of those that awaits_caller() or an adoption spares */
    bool has_unread;       /* some of those runs are unread */
    bool is_stuck;         /* this job_db_evict() call found no run of the job that it may delete */
};

struct job_db_shares {
    char *list; /* a copy of the tenant list, which the prefixes point into */
    int64_t total;
    struct share *v; /* sorted by job; at most one for each job that had runs in the last minute */
    size_t len, cap;
    size_t tenants_len;
    struct tenant {
        struct str prefix; /* empty for tenants[0], which has the jobs without a tenant */
        int64_t bytes;     /* scratch of find_victim() */
    } tenants[];
};

static size_t find_tenant(const struct job_db_shares *s, struct str job)
{
    size_t longest = 0;

    for (size_t i = 1; i < s->tenants_len; i++) {
        const struct str prefix = s->tenants[i].prefix;
        if (prefix.n > s->tenants[longest].prefix.n &&
            str_eq(str_slice(job, 0, prefix.n), prefix)) {
            longest = i;
        }
    }
    return longest;
}

/* Returns the job's share, or NULL. *ret_index is where that is, or belongs. */
static struct share *find_share(const struct job_db_shares *s, struct str job, size_t *ret_index)
{
    size_t low = 0;

    for (size_t high = s->len; low < high;) {
        const size_t middle = low + (high - low) / 2;
        if (str_cmp(str_of(s->v[middle].job), job) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    *ret_index = low;
    return low < s->len && str_eqs(job, s->v[low].job) ? &s->v[low] : NULL;
}

static void add_to_share(struct job_db_shares *s, struct str job, int64_t ended_us, int64_t bytes)
{
    size_t at = 0;
    struct share *v = find_share(s, job, &at);

    if (v == NULL && (s->v == NULL || s->len == s->cap)) {
        s->cap = 2 * s->cap + 16;
        s->v = mem_realloc(s->v, s->cap * sizeof *s->v);
    }
    if (v == NULL) {
        v = &s->v[at];
        memmove(v + 1, v, (s->len++ - at) * sizeof *v);
        *v = (struct share){ .tenant = find_tenant(s, job),
                             .from_us = INT64_MAX,
                             .passed_us = INT64_MAX };
        (void)str_copy(v->job, sizeof v->job, job);
    }
    v->bytes += bytes;
    if (ended_us > 0 && ended_us <= v->from_us) {
        v->from_us = ended_us - 1;
        v->passed_us = v->skipped == 0 ? v->from_us : v->passed_us;
    }
}

void job_db_add_bytes(struct job_db *db, enum job_db_total_name pool, const char *job,
                      int64_t ended_us, int64_t bytes)
{
    struct job_db_shares *s = db->shares[pool];

    job_db_add_total(db, pool, bytes);
    if (s == NULL || (bytes == 0 && ended_us == 0)) {
        return;
    }
    s->total += bytes;
    add_to_share(s, str_of(job), ended_us, bytes);
}

void job_db_shares_forget(struct job_db *db, enum job_db_total_name pool)
{
    if (db->shares[pool] != NULL) {
        mem_free(db->shares[pool]->list);
        mem_free(db->shares[pool]->v);
        db->shares[pool] = mem_free(db->shares[pool]);
    }
}

static void rewind_share(struct share *v)
{
    v->passed_us = v->from_us;
    v->skipped = 0;
    v->spared_bytes = v->awaited_bytes = 0;
    v->has_unread = false;
}

void job_db_rewind_share(struct job_db *db, struct str job)
{
    size_t index = 0;
    struct share *v =
        db->shares[JOB_DB_KEPT] != NULL ? find_share(db->shares[JOB_DB_KEPT], job, &index) : NULL;

    if (v != NULL) {
        rewind_share(v);
    }
}

/* Makes the next scan reconsider the runs that had to stay, for each job that has skipped no more
 * than skipped_max rows. Drops the jobs that hold nothing. */
static void rewind_shares(struct job_db_shares *s, size_t skipped_max)
{
    size_t len = 0;

    for (size_t i = 0; i < s->len; i++) {
        struct share v = s->v[i];
        if (v.skipped <= skipped_max) {
            rewind_share(&v);
        }
        v.is_stuck = false;
        s->v[len] = v;
        len += v.bytes != 0;
    }
    s->len = len;
}

void job_db_shares_rewind(struct job_db *db)
{
    for (size_t pool = 0; pool < JOB_DB_TOTALS; pool++) {
        db->spared_us[pool] = 0;
        if (db->shares[pool] != NULL) {
            rewind_shares(db->shares[pool], SIZE_MAX);
        }
    }
}

enum { ID, ENDED, BYTES, ATTEMPTS, JOB, MAY_GO, IS_SPARED };

static struct sys_sqlite_use ended_after(struct job_db *db, enum job_db_total_name pool, int64_t us)
{
    struct sys_sqlite_use u =
        sys_sqlite_use(&db->sql, pool == JOB_DB_KEPT ? JOB_ST_RUN_ENDED : JOB_ST_REPLICA_ENDED);

    sys_sqlite_bind_i64(&u, us);
    return u;
}

/* Has a run of this run's pipeline ended after that time? An error counts as yes. */
static bool has_pipeline_ended_later(struct job_db *db, struct str id, int64_t us)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_PIPELINE_IS_KEPT);

    sys_sqlite_bind_blob(&u, id);
    sys_sqlite_bind_i64(&u, us);
    sys_sqlite_bind_i64(&u, us);
    const bool has_row = sys_sqlite_row(&u);
    return sys_sqlite_end(&u) != 0 || has_row;
}

int job_db_find_oldest(struct job_db *db, enum job_db_total_name pool, int64_t until_us,
                       struct job_store_gone *gone, size_t limit, size_t *ret_n)
{
    int64_t spared_us = db->spared_us[pool];
    struct sys_sqlite_use u = ended_after(db, pool, spared_us);
    size_t spared_len = 0;
    size_t n = 0;

    while (n < limit && sys_sqlite_row(&u) && sqlite3_column_int64(u.st, ENDED) <= until_us) {
        const struct str id = sys_sqlite_column(&u, ID);
        if (id.n != sizeof gone->id.b || sqlite3_column_int64(u.st, MAY_GO) == 0) {
            continue;
        }
        if (sqlite3_column_int64(u.st, IS_SPARED) != 0 ||
            (pool == JOB_DB_KEPT && has_pipeline_ended_later(db, id, until_us))) {
            spared_us = sqlite3_column_int64(u.st, ENDED);
            spared_len++;
        } else {
            memcpy(gone[n].id.b, id.p, id.n);
            gone[n++].attempts = (uint32_t)sqlite3_column_int64(u.st, ATTEMPTS);
        }
    }
    if (spared_len > RESCAN_MAX) {
        db->spared_us[pool] = spared_us;
    }
    *ret_n = n;
    return sys_sqlite_end(&u);
}

static int count_shares(struct job_db *db, enum job_db_total_name pool, struct str tenants,
                        int64_t total)
{
    size_t len = 1;
    int r = 0;

    for (size_t i = 0; i < tenants.n; i++) {
        len += tenants.p[i] == ',' ? 1 : 0;
    }
    job_db_shares_forget(db, pool);
    struct job_db_shares *s = db->shares[pool] = mem_zalloc(sizeof *s + len * sizeof s->tenants[0]);
    s->list = mem_strndup(tenants.n != 0 ? tenants.p : "", tenants.n);
    s->total = total;
    s->tenants_len = len;
    tenants = str_of(s->list);
    for (size_t i = 1; i < len; i++) {
        (void)str_split(&tenants, ',', &s->tenants[i].prefix);
    }
    struct sys_sqlite_use u = ended_after(db, pool, 0);
    while (r == 0 && sys_sqlite_row(&u)) {
        add_to_share(s, sys_sqlite_column(&u, JOB), sqlite3_column_int64(u.st, ENDED),
                     sqlite3_column_int64(u.st, BYTES));
    }
    const int ended = sys_sqlite_end(&u);
    r = r != 0 ? r : ended;
    if (r != 0) {
        job_db_shares_forget(db, pool);
    }
    return r;
}

/* The job's bytes that the current job_db_evict() call may still find runs for. */
static int64_t count_open_bytes(const struct share *v)
{
    return v->is_stuck || v->bytes < v->spared_bytes ? 0 : v->bytes - v->spared_bytes;
}

/* Who gives up runs next. */
struct victim {
    size_t tenant;
    const struct share *job; /* NULL: all jobs of the tenant */
    int64_t bytes;
};

static bool is_victim(const struct victim *of, const struct share *v)
{
    return of->job != NULL ? v == of->job : v->tenant == of->tenant && !v->is_stuck;
}

/* The largest of some amounts, and the second largest. */
struct ranking {
    size_t index;
    int64_t first, second;
};

static void rank_amount(struct ranking *r, size_t index, int64_t amount)
{
    if (amount > r->first) {
        *r = (struct ranking){ index, amount, r->first };
    } else if (amount > r->second) {
        r->second = amount;
    }
}

/* Returns false if no job has runs to delete. A victim gives up its lead over the second largest,
 * and one step more. */
static bool find_victim(struct job_db_shares *s, int64_t most, struct victim *ret)
{
    struct ranking tenants = { 0, 0, 0 };
    struct ranking jobs = { 0, 0, 0 };

    for (size_t i = 0; i < s->tenants_len; i++) {
        s->tenants[i].bytes = 0;
    }
    for (size_t i = 0; i < s->len; i++) {
        s->tenants[s->v[i].tenant].bytes += count_open_bytes(&s->v[i]);
    }
    for (size_t i = 0; i < s->tenants_len; i++) {
        rank_amount(&tenants, i, s->tenants[i].bytes);
    }
    for (size_t i = 0; i < s->len; i++) {
        rank_amount(&jobs, i, s->v[i].tenant == tenants.index ? count_open_bytes(&s->v[i]) : 0);
    }
    *ret = (struct victim){ .tenant = tenants.index, .bytes = tenants.first - tenants.second };
    if (jobs.first > most / BULKY_PART) {
        ret->job = &s->v[jobs.index];
        ret->bytes = jobs.first - jobs.second < ret->bytes ? jobs.first - jobs.second : ret->bytes;
    }
    ret->bytes += most / STEP_PART + 1;
    return tenants.first > 0;
}

/* The runs that one job_db_evict() call has chosen for deletion. They stay in the table, and in the
 * jobs' byte counts, until that call has returned. */
struct choice {
    struct job_db *db;
    enum job_db_total_name pool;
    const struct job_db_eviction *how;
    struct job_store_gone *gone;
    size_t len, limit;
    int64_t over;
    int64_t allowed;    /* the part of the limit that the overflowing jobs leave to the others */
    bool is_miscounted; /* a job has bytes, but no runs */
    int rc;
    size_t unread; /* the unread groups that the current scan has met */
    /* the last group that was judged, for its other runs */
    struct ulid root;
    enum job_db_group_state state;
    struct job_store_overflows overflows;
};

static bool is_deleting_group(const struct choice *c)
{
    return c->pool == JOB_DB_KEPT && c->db->is_deleting_group;
}

/* Adds the run to c, or begins the deletion of its batch or pipeline, if they may go. */
static enum job_db_group_state take_group(struct choice *c, struct job_store_gone run,
                                          bool must_wait)
{
    struct ulid root = run.id;
    bool is_alone = true;

    if (c->pool == JOB_DB_KEPT) {
        c->rc = job_db_find_group(c->db, &run.id, &root, &is_alone);
    }
    if (c->pool == JOB_DB_KEPT && c->rc == 0 && !ulid_eq(root, c->root)) {
        c->root = root;
        c->rc = job_db_judge_group(c->db, &root, c->how->unread_after_us, &c->state);
        if (c->state == JOB_DB_GROUP_ADOPTED && c->how->is_disk_short) {
            c->state = JOB_DB_GROUP_UNREAD;
        }
        c->unread += c->state == JOB_DB_GROUP_UNREAD ? 1 : 0;
    }
    if (c->rc != 0 || c->state != JOB_DB_GROUP_MAY_GO) {
        return c->state;
    }
    if (must_wait) {
        return JOB_DB_GROUP_OPEN;
    }
    if (is_alone) {
        c->gone[c->len++] = run;
    } else {
        c->db->deleted_group = root;
        c->db->is_deleting_group = true;
    }
    return JOB_DB_GROUP_MAY_GO;
}

/* Some runs stay for a few seconds, so that their callers can learn how they ended: one that has
 * just been read, and one whose payload or log exceeds half of the limit by itself. */
static bool awaits_caller(struct sys_sqlite_use *u, const struct choice *c)
{
    struct ulid id;

    if (c->pool != JOB_DB_KEPT) {
        return false;
    }
    memcpy(id.b, sys_sqlite_column(u, ID).p, sizeof id.b);
    return job_db_was_read(c->db, &id, c->how->read_after_us) ||
           (sqlite3_column_int64(u->st, ENDED) > c->how->fresh_after_us &&
            (uint64_t)sqlite3_column_int64(u->st, BYTES) > c->how->bytes_max / 2 &&
            !job_db_was_read(c->db, &id, 0));
}

/* Chooses the victim's run in the current row, or notes that it must stay. Returns the bytes that
 * count as deleted. */
static int64_t take_row(struct sys_sqlite_use *u, struct share *v, struct choice *c)
{
    const struct str id = sys_sqlite_column(u, ID);
    const bool may_go = id.n == sizeof c->gone->id.b && sqlite3_column_int64(u->st, MAY_GO) != 0;
    int64_t bytes = may_go ? sqlite3_column_int64(u->st, BYTES) : 0;

    if (may_go && sqlite3_column_int64(u->st, IS_SPARED) == 0) {
        struct job_store_gone run = { .attempts = (uint32_t)sqlite3_column_int64(u->st, ATTEMPTS) };
        memcpy(run.id.b, id.p, id.n);
        const bool is_awaited = awaits_caller(u, c);
        const enum job_db_group_state state = take_group(c, run, is_awaited);
        if (state == JOB_DB_GROUP_MAY_GO) {
            return bytes;
        }
        v->has_unread = v->has_unread || state == JOB_DB_GROUP_UNREAD;
        bytes = state == JOB_DB_GROUP_UNREAD ? 0 : bytes;
        v->awaited_bytes += is_awaited || state == JOB_DB_GROUP_ADOPTED ? bytes : 0;
    }
    if (v->skipped == 0) {
        v->from_us = sqlite3_column_int64(u->st, ENDED) - 1;
        v->skipped = 1;
    }
    v->spared_bytes += bytes;
    return bytes;
}

static void note_overflow(struct choice *c, const struct share *v, bool is_unfinished)
{
    if (c->overflows.len < ARRAY_LEN(c->overflows.v)) {
        struct job_store_overflow *o = &c->overflows.v[c->overflows.len++];
        *o = (struct job_store_overflow){ .bytes = (uint64_t)v->bytes,
                                          .is_unfinished = is_unfinished };
        memcpy(o->job, v->job, sizeof o->job);
    }
}

/* The victim has no run that may go, and the other jobs do not have to make up for its bytes. But
 * each overflowing job may take half of what the limit has left them, so that the sum of all stays
 * below twice the limit. */
static void excuse_victim(const struct victim *of, struct choice *c)
{
    struct job_db_shares *s = c->db->shares[c->pool];
    struct share *largest = NULL;

    for (size_t i = 0; i < s->len; i++) {
        struct share *v = &s->v[i];
        if (is_victim(of, v) && v->has_unread && (largest == NULL || v->bytes > largest->bytes)) {
            largest = v;
        }
    }
    if (largest != NULL) {
        const int64_t bytes = count_open_bytes(largest);
        const int64_t taken = (bytes < c->allowed ? bytes : c->allowed) / 2;
        c->allowed -= taken;
        c->over -= bytes - taken;
        largest->is_stuck = true;
        note_overflow(c, largest, false);
        return;
    }
    for (size_t i = 0; i < s->len; i++) { /* the remaining runs have pending call-backs */
        struct share *v = &s->v[i];
        if (is_victim(of, v)) {
            c->over -= count_open_bytes(v);
            c->is_miscounted = c->is_miscounted || (v->skipped == 0 && v->bytes != 0);
            v->is_stuck = true;
        }
    }
}

static bool may_scan_on(const struct choice *c)
{
    return c->rc == 0 && c->len < c->limit && c->unread < UNREAD_MAX && !is_deleting_group(c);
}

/* Adds the victim's oldest runs to c, and moves its jobs past the rows that were read. */
static int choose_runs(const struct victim *of, struct choice *c)
{
    struct job_db_shares *s = c->db->shares[c->pool];
    const int64_t wanted = of->bytes < c->over ? of->bytes : c->over;
    int64_t at_us = INT64_MAX;
    int64_t given = 0;
    size_t rows = 0;

    for (size_t i = 0; i < s->len; i++) {
        at_us = is_victim(of, &s->v[i]) && s->v[i].passed_us < at_us ? s->v[i].passed_us : at_us;
    }
    c->unread = 0;
    struct sys_sqlite_use u = ended_after(c->db, c->pool, at_us);
    for (size_t index; given < wanted && may_scan_on(c) && sys_sqlite_row(&u); rows++) {
        struct share *v = find_share(s, sys_sqlite_column(&u, JOB), &index);
        at_us = sqlite3_column_int64(u.st, ENDED);
        given += v != NULL && is_victim(of, v) && at_us > v->passed_us ? take_row(&u, v, c) : 0;
    }
    for (size_t i = 0; i < s->len; i++) {
        struct share *v = &s->v[i];
        if (!is_victim(of, v)) {
            continue;
        }
        if (at_us > v->passed_us && v->skipped != 0) {
            v->passed_us = at_us;
            v->skipped += rows - c->len;
        } else if (at_us > v->passed_us) { /* further runs may have ended at the same time */
            v->passed_us = v->from_us = at_us - 1;
        }
    }
    if (given == 0 && c->len == 0) {
        excuse_victim(of, c);
    }
    c->over -= given;
    const int ended = sys_sqlite_end(&u);
    return c->rc != 0 ? c->rc : ended;
}

/* Lists the next runs of the batch or pipeline whose deletion has begun, if there is one. */
static int continue_group(struct choice *c)
{
    if (!is_deleting_group(c) || c->len != 0) {
        return 0;
    }
    const int r = job_db_list_group(c->db, &c->db->deleted_group, c->gone, c->limit, &c->len);
    c->db->is_deleting_group = r != 0 || c->len != 0;
    return r;
}

static int choose_beyond_limit(struct choice *c, int64_t total)
{
    const int64_t most = (int64_t)c->how->bytes_max;
    struct job_db_shares *s = c->db->shares[c->pool];
    struct victim of;
    /* A rolled-back transaction changes the jobs' byte counts in memory, but not the total in the
     * database. Recount if the two have drifted apart. */
    const bool is_right = s != NULL && str_eqs(c->how->tenants, s->list) &&
                          s->total - total <= most / 16 && total - s->total <= most / 16;
    int r = is_right ? 0 : count_shares(c->db, c->pool, c->how->tenants, total);

    if (r != 0) {
        return r;
    }
    s = c->db->shares[c->pool];
    rewind_shares(s, RESCAN_MAX);
    c->allowed = most;
    c->over = total - most;
    for (size_t i = 0; i < s->len; i++) {
        c->over -= s->v[i].spared_bytes;
    }
    while (r == 0 && c->over > 0 && c->len == 0 && !is_deleting_group(c) &&
           find_victim(s, most, &of)) {
        r = choose_runs(&of, c);
    }
    for (size_t i = 0; c->how->is_disk_short && i < s->len; i++) {
        if (s->v[i].spared_bytes > most / BULKY_PART) {
            note_overflow(c, &s->v[i], true);
        }
    }
    if (c->is_miscounted) {
        job_db_shares_forget(c->db, c->pool);
    }
    return r != 0 ? r : continue_group(c);
}

int64_t job_db_count_awaited_bytes(const struct job_db *db)
{
    const struct job_db_shares *s = db->shares[JOB_DB_KEPT];
    int64_t bytes = 0;

    for (size_t i = 0; s != NULL && i < s->len; i++) {
        bytes += s->v[i].awaited_bytes;
    }
    return bytes;
}

int job_db_evict(struct job_db *db, enum job_db_total_name pool, const struct job_db_eviction *how,
                 struct job_store_gone *gone, size_t limit, size_t *ret_n)
{
    struct choice c = { .db = db, .pool = pool, .how = how, .gone = gone, .limit = limit };
    int64_t total = 0;

    *ret_n = 0;
    if (limit == 0) {
        return 0;
    }
    int r = continue_group(&c);
    r = r != 0 ? r : job_db_total(db, pool, &total);
    if (r == 0 && c.len == 0 && how->bytes_max != 0 && total > 0 &&
        (uint64_t)total > how->bytes_max) {
        r = choose_beyond_limit(&c, total);
    }
    if (r == 0 && c.len == 0 && pool == JOB_DB_KEPT) {
        db->overflows = c.overflows;
    }
    *ret_n = c.len;
    return r;
}
