/* Counters that are updated with every write. Changes are summed in memory and written once per
 * transaction, so a thousand runs of one job update only two or three rows. */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/jobs/store/sys_db_internal.h"
#include "common/insist.h"

static const char *total_text(enum job_db_total_name which)
{
    static const char *const names[] = {
        [JOB_DB_KEPT] = "kept_bytes",
        [JOB_DB_REPLICAS] = "copy_bytes",
        [JOB_DB_UNINDEXED_RUNS] = "cardless_runs",
        [JOB_DB_UNINDEXED_REPLICAS] = "cardless_copies",
        [JOB_DB_JOBS] = "jobs",
    };

    return names[which];
}

static int write_count(struct job_db *db, const struct job_db_counters *t)
{
    char state[32];

    (void)snprintf(state, sizeof state, "%s%s", t->batches ? JOB_DB_BATCHES : "",
                   run_state_name(t->state));
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_COUNT_ADD);
    sys_sqlite_bind_text(&u, str_of(t->job));
    sys_sqlite_bind_i64(&u, t->revision);
    sys_sqlite_bind_text(&u, str_of(state));
    sys_sqlite_bind_i64(&u, t->n);
    sys_sqlite_bind_i64(&u, t->newest_us);
    return sys_sqlite_run(&u);
}

static int write_total(struct job_db *db, enum job_db_total_name which)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_TOTAL_ADD);
    sys_sqlite_bind_text(&u, str_of(total_text(which)));
    sys_sqlite_bind_i64(&u, db->totals[which]);
    return sys_sqlite_run(&u);
}

int job_db_settle(struct job_db *db)
{
    int r = 0;

    for (size_t i = 0; r == 0 && i < db->tallies_n; i++) {
        r = write_count(db, &db->tallies[i]);
    }
    for (size_t i = 0; r == 0 && i < ARRAY_LEN(db->totals); i++) {
        r = db->totals[i] == 0 ? 0 : write_total(db, (enum job_db_total_name)i);
    }
    if (r == 0) {
        job_db_unsettle(db);
    }
    return r;
}

void job_db_unsettle(struct job_db *db)
{
    db->tallies_n = 0;
    memset(db->totals, 0, sizeof db->totals);
}

static bool is_of(const struct job_db_counters *t, const char *job, uint32_t revision,
                  enum run_state state, bool batches)
{
    return t->state == state && t->revision == revision && t->batches == batches &&
           strcmp(t->job, job) == 0;
}

static int count(struct job_db *db, const char *job, uint32_t revision, enum run_state state,
                 bool batches, int n, int64_t created_us)
{
    struct job_db_counters *t = db->tallies;

    while (t < db->tallies + db->tallies_n && !is_of(t, job, revision, state, batches)) {
        t++;
    }
    if (t == db->tallies + ARRAY_LEN(db->tallies)) {
        int r = job_db_settle(db);
        if (r != 0) {
            return r;
        }
        t = db->tallies;
    }
    if (t == db->tallies + db->tallies_n) {
        *t = (struct job_db_counters){ .revision = revision, .state = state, .batches = batches };
        run_set_text(t->job, sizeof t->job, str_of(job));
        db->tallies_n++;
    }
    t->n += n;
    t->newest_us = n > 0 && created_us > t->newest_us ? created_us : t->newest_us;
    db->counted++;
    return 0;
}

int job_db_count(struct job_db *db, const char *job, uint32_t revision, enum run_state state,
                 bool is_batch, int n, int64_t created_us)
{
    int r = count(db, job, revision, state, false, n, created_us);

    return r != 0 || !is_batch ? r : count(db, job, revision, state, true, n, 0);
}

int job_db_count_jobs(struct job_db *db)
{
    int64_t counted = 0;
    int64_t known = 0;
    char sql[128];
    int rc = sys_sqlite_i64(db->sql.c, "SELECT count(*) FROM job WHERE deleted = 0", &counted);

    rc = sys_sqlite_error(db->sql.c, db->sql.name, rc, &db->sql.error);
    rc = rc != 0 ? rc : job_db_total(db, JOB_DB_JOBS, &known);
    (void)snprintf(sql, sizeof sql, "INSERT OR REPLACE INTO total(name, value) VALUES('%s', %lld)",
                   total_text(JOB_DB_JOBS), (long long)counted);
    return rc != 0 || known == counted ? rc : sys_sqlite_exec(&db->sql, sql);
}

void job_db_add_total(struct job_db *db, enum job_db_total_name which, int64_t bytes)
{
    db->totals[which] += bytes;
    db->counted += bytes != 0 ? 1 : 0;
}

int job_db_total(struct job_db *db, enum job_db_total_name which, int64_t *ret)
{
    *ret = db->totals[which];
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, JOB_ST_TOTAL_GET);
    sys_sqlite_bind_text(&u, str_of(total_text(which)));
    if (sys_sqlite_row(&u)) {
        *ret += sqlite3_column_int64(u.st, 0);
    }
    return sys_sqlite_end(&u);
}

uint64_t job_db_changes(const struct job_db *db)
{
    return (uint64_t)sqlite3_total_changes64(db->sql.c) + db->counted;
}
