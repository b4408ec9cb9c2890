/* Reads when the runs of jobs started, so that rate limits still count those starts after a restart
 * or a failover. */
#include <errno.h>

#include "agent/jobs/store/sys_db_internal.h"
#include "common/mem.h"

static void start_add(struct job_starts *all, const struct run *r)
{
    if (all->n == all->cap) {
        all->cap = all->cap != 0 ? 2 * all->cap : 64;
        all->v = mem_realloc(all->v, all->cap * sizeof *all->v);
    }
    struct job_start *s = &all->v[all->n++];
    s->run = r->id;
    s->attempt = r->attempt;
    s->owner = run_owner(r);
    s->at_us = r->started_us;
    run_set_text(s->job, sizeof s->job, str_of(r->job));
    run_set_text(s->profile, sizeof s->profile, str_of(r->profile));
}

static int add_from(struct job_db *db, enum job_db_statement which, struct str jobs,
                    int64_t since_us, struct run *r, struct job_starts *ret)
{
    struct sys_sqlite_use u = sys_sqlite_use(&db->sql, which);
    int rc = 0;

    sys_sqlite_bind_text(&u, jobs);
    sys_sqlite_bind_i64(&u, since_us);
    while (rc == 0 && ret->n < JOB_STARTS_MAX && sys_sqlite_row(&u)) {
        rc = job_db_read_run(&u, 0, r);
        if (rc == 0 && r->started_us >= since_us && !run_is_batch(r)) {
            start_add(ret, r);
        }
        rc = rc == -EBADMSG ? 0 : rc; /* an unreadable record is skipped */
    }
    int end = sys_sqlite_end(&u);
    return end != 0 ? end : rc;
}

int job_db_starts(struct job_db *db, struct str jobs, int64_t since_us, struct job_starts *ret)
{
    static const enum job_db_statement from[] = { JOB_ST_STARTS_LIVE, JOB_ST_STARTS_ENDED,
                                                  JOB_ST_STARTS_BEFORE, JOB_ST_STARTS_REPLICAS_LIVE,
                                                  JOB_ST_STARTS_REPLICAS_ENDED };
    struct run *r = mem_zalloc(sizeof *r);
    int rc = 0;

    ret->n = 0;
    for (size_t i = 0; rc == 0 && i < ARRAY_LEN(from); i++) {
        rc = add_from(db, from[i], jobs, since_us, r, ret);
    }
    mem_free(r);
    return rc;
}
