/*
 * Chooses the ended runs to delete: the oldest. When they exceed store.retention_bytes on a node
 * with tenants, these are the oldest runs of the prefix that holds the most bytes. All jobs without
 * a tenant count as one prefix.
 *
 * The runs of a live batch or pipeline are spared, but count as deleted. Otherwise a large batch
 * would have all other runs deleted as soon as they end.
 *
 * The bytes of each prefix are counted when they are first needed or the tenants have changed, and
 * are then updated with each write. Own runs and replicas are two separate pools.
 */
#include <errno.h>
#include <string.h>

#include "agent/jobs/store/sys_db_internal.h"
#include "common/mem.h"

struct share {
    struct str prefix;
    int64_t bytes;
    int64_t spared_bytes; /* of the spared runs up to passed_us */
    int64_t passed_us; /* the prefix's runs that ended up to this time are deleted, or must stay */
    bool is_stuck;     /* this job_db_evict() call found no run of the prefix that it may delete */
};

struct job_db_shares {
    char *tenants; /* a copy of the tenant list, which the prefixes point into */
    int64_t total;
    size_t len;
    struct share v[]; /* v[0] has the empty prefix, for jobs without a tenant */
};

static struct share *share_of(struct job_db_shares *s, struct str job)
{
    struct share *longest = &s->v[0];

    for (size_t i = 1; i < s->len; i++) {
        const struct str prefix = s->v[i].prefix;
        if (prefix.n > longest->prefix.n && str_eq(str_slice(job, 0, prefix.n), prefix)) {
            longest = &s->v[i];
        }
    }
    return longest;
}

void job_db_add_bytes(struct job_db *db, enum job_db_total_name pool, const char *job,
                      int64_t bytes)
{
    struct job_db_shares *s = db->shares[pool];

    job_db_add_total(db, pool, bytes);
    if (s != NULL && bytes != 0) {
        share_of(s, str_of(job))->bytes += bytes;
        s->total += bytes;
    }
}

void job_db_shares_forget(struct job_db *db, enum job_db_total_name pool)
{
    if (db->shares[pool] != NULL) {
        mem_free(db->shares[pool]->tenants);
        db->shares[pool] = mem_free(db->shares[pool]);
    }
}

void job_db_shares_rewind(struct job_db *db)
{
    for (size_t pool = 0; pool < JOB_DB_TOTALS; pool++) {
        db->spared[pool] = (struct job_db_spared){ 0, 0 };
        for (size_t i = 0; db->shares[pool] != NULL && i < db->shares[pool]->len; i++) {
            db->shares[pool]->v[i].passed_us = 0;
            db->shares[pool]->v[i].spared_bytes = 0;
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

int job_db_find_oldest(struct job_db *db, enum job_db_total_name pool, int64_t until_us,
                       int64_t over, struct job_store_gone *gone, size_t limit, size_t *ret_n)
{
    enum { RESCAN_MAX = 256 }; /* more spared runs than this are not read again at each call */
    struct job_db_spared spared = db->spared[pool];
    struct sys_sqlite_use u = ended_after(db, pool, spared.until_us);
    size_t spared_len = 0;
    size_t n = 0;

    while (n < limit && sys_sqlite_row(&u) &&
           (over > spared.bytes || sqlite3_column_int64(u.st, ENDED) <= until_us)) {
        const struct str id = sys_sqlite_column(&u, ID);
        if (id.n != sizeof gone->id.b || sqlite3_column_int64(u.st, MAY_GO) == 0) {
            continue;
        }
        if (sqlite3_column_int64(u.st, IS_SPARED) != 0) {
            spared.until_us = sqlite3_column_int64(u.st, ENDED);
            spared.bytes += sqlite3_column_int64(u.st, BYTES);
            spared_len++;
        } else {
            memcpy(gone[n].id.b, id.p, id.n);
            gone[n++].attempts = (uint32_t)sqlite3_column_int64(u.st, ATTEMPTS);
            over -= sqlite3_column_int64(u.st, BYTES);
        }
    }
    if (spared_len > RESCAN_MAX) {
        db->spared[pool] = spared;
    }
    *ret_n = n;
    return sys_sqlite_end(&u);
}

static int count(struct job_db *db, enum job_db_total_name pool, struct str tenants, int64_t total)
{
    size_t len = 1;

    for (size_t i = 0; i < tenants.n; i++) {
        len += tenants.p[i] == ',' ? 1 : 0;
    }
    job_db_shares_forget(db, pool);
    struct job_db_shares *s = db->shares[pool] = mem_zalloc(sizeof *s + len * sizeof s->v[0]);
    if (s == NULL || (s->tenants = mem_strndup(tenants.p, tenants.n)) == NULL) {
        job_db_shares_forget(db, pool);
        return -ENOMEM;
    }
    s->total = total;
    s->len = len;
    tenants = str_of(s->tenants);
    for (size_t i = 1; i < len; i++) {
        (void)str_split(&tenants, ',', &s->v[i].prefix);
    }
    struct sys_sqlite_use u = ended_after(db, pool, 0);
    while (sys_sqlite_row(&u)) {
        share_of(s, sys_sqlite_column(&u, JOB))->bytes += sqlite3_column_int64(u.st, BYTES);
    }
    const int r = sys_sqlite_end(&u);
    if (r != 0) {
        job_db_shares_forget(db, pool);
    }
    return r;
}

/* The runs that one job_db_evict() call has chosen for deletion. They stay in the table, and in the
 * tenants' byte counts, until that call has returned. */
struct choice {
    struct job_store_gone *gone;
    size_t len, limit;
    int64_t over;
};

/* Adds the oldest runs of the tenant `of` to c, until they add up to `bytes`. Returns the bytes of
 * the chosen and the spared runs. */
static int64_t choose(struct sys_sqlite_use *u, struct job_db_shares *s, struct share *of,
                      int64_t bytes, struct choice *c)
{
    int64_t given = 0;

    while (given < bytes && c->len < c->limit && sys_sqlite_row(u)) {
        const struct str id = sys_sqlite_column(u, ID);
        of->passed_us = sqlite3_column_int64(u->st, ENDED);
        if (id.n == sizeof c->gone->id.b && sqlite3_column_int64(u->st, MAY_GO) != 0 &&
            share_of(s, sys_sqlite_column(u, JOB)) == of) {
            if (sqlite3_column_int64(u->st, IS_SPARED) != 0) {
                of->spared_bytes += sqlite3_column_int64(u->st, BYTES);
            } else {
                memcpy(c->gone[c->len].id.b, id.p, id.n);
                c->gone[c->len++].attempts = (uint32_t)sqlite3_column_int64(u->st, ATTEMPTS);
            }
            given += sqlite3_column_int64(u->st, BYTES);
        }
    }
    return given;
}

/* Returns the tenant that holds the most bytes and still has runs to delete, or NULL if there is
 * none. *ret_lead is its lead in bytes over the second largest. */
static struct share *largest(struct job_db_shares *s, int64_t *ret_lead)
{
    struct share *first = NULL;
    int64_t second = 0;

    for (struct share *v = s->v; v < s->v + s->len; v++) {
        if (v->is_stuck) {
            continue;
        }
        const bool is_first = first == NULL || v->bytes > first->bytes;
        const int64_t other = !is_first ? v->bytes : first != NULL ? first->bytes : 0;
        second = other > second ? other : second;
        first = is_first ? v : first;
    }
    *ret_lead = first != NULL ? first->bytes - second : 0;
    return first;
}

int job_db_evict(struct job_db *db, enum job_db_total_name pool, struct str tenants, int64_t total,
                 int64_t most, struct job_store_gone *gone, size_t limit, size_t *ret_n)
{
    struct job_db_shares *s = db->shares[pool];
    struct choice c = { .gone = gone, .limit = limit, .over = total - most };
    /* A rolled-back transaction changes the tenants' byte counts in memory, but not the total in
     * the database. Recount if the two have drifted apart. */
    const bool is_right = s != NULL && str_eqs(tenants, s->tenants) &&
                          s->total - total <= most / 16 && total - s->total <= most / 16;
    int r = is_right ? 0 : count(db, pool, tenants, total);
    int64_t lead = 0;

    *ret_n = 0;
    if (r != 0) {
        return r;
    }
    s = db->shares[pool];
    AUTO_MEM struct share *before = mem_dup(s->v, s->len * sizeof s->v[0]);
    if (before == NULL) {
        return -ENOMEM;
    }
    for (size_t i = 0; i < s->len; i++) {
        s->v[i].bytes -= s->v[i].spared_bytes;
        c.over -= s->v[i].spared_bytes;
    }
    for (struct share *of;
         r == 0 && c.over > 0 && c.len < limit && (of = largest(s, &lead)) != NULL;) {
        const size_t len = c.len;
        struct sys_sqlite_use u = ended_after(db, pool, of->passed_us);
        const int64_t given = choose(&u, s, of, lead < c.over ? lead + 1 : c.over, &c);
        r = sys_sqlite_end(&u);
        /* If no run of this tenant could be chosen, its runs have pending call-backs and must stay.
         * The other tenants do not have to make up for those bytes. */
        of->is_stuck = c.len == len && given == 0;
        c.over -= of->is_stuck ? of->bytes : given;
        of->bytes -= given;
    }
    for (size_t i = 0; i < s->len; i++) {
        s->v[i].bytes = before[i].bytes;
        s->v[i].is_stuck = false;
    }
    *ret_n = c.len;
    return r;
}
