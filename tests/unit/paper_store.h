/*
 * paper_store - a job store in a directory of its own, for unit tests: requests that are waited
 * for, and what their callbacks said.
 */
#ifndef TESTS_UNIT_PAPER_STORE_H
#define TESTS_UNIT_PAPER_STORE_H

#include <fcntl.h>
#include <setjmp.h>
#include <sqlite3.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "agent/jobs/jobs.h"
#include "agent/jobs/uv_store.h"
#include "common/insist.h"
#include "common/sys/sys.h"

/* One store in a directory of its own, and what its callbacks said. */
struct fixture {
    char dir[64];
    uv_loop_t uv;
    struct loop loop;
    struct job_store *s;
    struct ulid_gen gen;
    unsigned answers;
    int status;
    bool replayed, created, changed, more, has_run, has_spec;
    struct run run;
    struct job *job;
    size_t n;
    struct run *runs;
    struct job_store_gone gone[1000];
    char names[16][RUN_JOB_CAP];
    struct job_store_stats stats;
    struct job_store_job_stats jobs[8];
};

static const int64_t T0 = 1700000000000000;

static inline void open_store(struct fixture *f, struct job_store_config cfg)
{
    struct err e = { 0 };

    cfg.dir = f->dir;
    assert_int_equal(uv_loop_init(&f->uv), 0);
    assert_int_equal(loop_init(&f->loop, &f->uv), 0);
    int r = job_store_open(&f->loop, &cfg, &f->s, &e);
    if (r != 0) {
        fail_msg("open: %s", err_text(&e));
    }
}

static inline void closed(void *arg)
{
    *(bool *)arg = true;
}

static inline void close_store(struct fixture *f)
{
    bool is_closed = false;

    job_store_close(f->s, closed, &is_closed);
    uv_run(&f->uv, UV_RUN_DEFAULT);
    assert_true(is_closed);
    loop_close(&f->loop);
    uv_run(&f->uv, UV_RUN_DEFAULT);
    assert_int_equal(uv_loop_close(&f->uv), 0);
    f->s = NULL;
}

static inline struct fixture *make_with(struct job_store_config cfg)
{
    struct fixture *f = test_calloc(1, sizeof *f);

    (void)snprintf(f->dir, sizeof f->dir, "/tmp/agent-store-XXXXXX");
    assert_non_null(mkdtemp(f->dir));
    f->gen.node = 7;
    f->runs = test_calloc(JOB_STORE_LIST_MAX, sizeof f->runs[0]);
    open_store(f, cfg);
    return f;
}

static inline struct fixture *make(void)
{
    return make_with((struct job_store_config){ 0 });
}

static inline void unmake(struct fixture *f)
{
    if (f->s != NULL) {
        close_store(f);
    }
    job_free(f->job);
    assert_int_equal(sys_remove_tree(AT_FDCWD, f->dir, NULL), 0);
    test_free(f->runs);
    test_free(f);
}

static inline void await(struct fixture *f, unsigned answers)
{
    while (f->answers < answers) {
        assert_int_not_equal(uv_run(&f->uv, UV_RUN_ONCE), 0);
    }
    f->answers = 0;
}

/* --- callbacks --- */

static inline void on_done(void *arg, int status)
{
    struct fixture *f = arg;

    f->status = status;
    f->answers++;
}

static inline void on_accept(void *arg, int status, bool replayed, const struct run *known)
{
    struct fixture *f = arg;

    f->replayed = replayed;
    f->has_run = known != NULL;
    if (known != NULL) {
        f->run = *known;
    }
    on_done(arg, status);
}

static inline void on_run(void *arg, int status, const struct run *run, const struct job *spec)
{
    struct fixture *f = arg;

    f->has_run = run != NULL;
    f->has_spec = spec != NULL;
    f->job = job_free(f->job);
    if (run != NULL) {
        f->run = *run;
    }
    if (spec != NULL) {
        f->job = job_dup(spec);
    }
    on_done(arg, status);
}

static inline void on_runs(void *arg, int status, const struct run *runs, size_t n, bool more)
{
    struct fixture *f = arg;

    f->n = n;
    f->more = more;
    memcpy(f->runs, runs, n * sizeof runs[0]);
    on_done(arg, status);
}

static inline void on_piece(void *arg, int status, const struct run *runs, size_t n, bool more)
{
    struct fixture *f = arg;

    assert_int_equal(status, 0);
    memcpy(f->runs + f->n, runs, n * sizeof runs[0]);
    f->n += n;
}

static inline void on_job(void *arg, int status, const struct job *job, bool created, bool changed)
{
    struct fixture *f = arg;

    f->job = job_free(f->job);
    f->job = job != NULL ? job_dup(job) : NULL;
    f->created = created;
    f->changed = changed;
    on_done(arg, status);
}

static inline void on_jobs(void *arg, int status, const struct job *const *jobs, size_t n,
                           bool more)
{
    struct fixture *f = arg;

    f->n = n;
    f->more = more;
    for (size_t i = 0; i < n && i < ARRAY_LEN(f->names); i++) {
        memcpy(f->names[i], jobs[i]->name, sizeof f->names[i]);
    }
    on_done(arg, status);
}

static inline void on_gone(void *arg, int status, const struct job_store_gone *gone, size_t n,
                           bool more)
{
    struct fixture *f = arg;

    f->n = n;
    f->more = more;
    memcpy(f->gone, gone, n * sizeof gone[0]);
    on_done(arg, status);
}

static inline void on_stats(void *arg, int status, const struct job_store_stats *stats,
                            const struct job_store_job_stats *jobs, size_t n)
{
    struct fixture *f = arg;

    assert_non_null(stats);
    f->stats = *stats;
    f->n = n;
    memcpy(f->jobs, jobs, n * sizeof jobs[0]);
    on_done(arg, status);
}

/* --- helpers --- */

static inline struct job *job_of(const char *name, const char *text)
{
    struct settings *set = test_calloc(1, sizeof *set);
    struct job_problems *problems = test_calloc(1, sizeof *problems);
    struct job *j = NULL;
    struct err e = { 0 };

    set->sandbox.memory = 64 << 20;
    set->sandbox.disk_bytes = 1 << 30;
    set->sandbox.pids = 64;
    set->sandbox.timeout_ms = 60000;
    int r = job_parse(str_of(text), name[0] != '\0' ? JOB_REGISTERED : JOB_ONE_OFF, str_of(name),
                      NULL, set, &j, problems, &e);
    if (r != 0) {
        fail_msg("%s", err_text(&e));
    }
    test_free(problems);
    test_free(set);
    return j;
}

static inline struct run new_run(struct fixture *f, const char *job, int64_t now_us)
{
    struct run r;

    run_init(&r, ulid_next(&f->gen, (uint64_t)now_us / 1000, 0x123456789abcdef), now_us);
    run_set_text(r.job, sizeof r.job, str_of(job));
    run_set_text(r.image, sizeof r.image, STR("team/x:1"));
    r.revision = job[0] != '\0';
    r.payload_bytes = 100;
    return r;
}

static inline int accept_run(struct fixture *f, const struct run *r, const char *key)
{
    job_store_accept_run(f->s, NULL, r, NULL, str_of(key), on_accept, f);
    await(f, 1);
    return f->status;
}

static inline int put(struct fixture *f, const struct run *r, const struct run *former)
{
    job_store_put_run(f->s, NULL, r, former, on_done, f);
    await(f, 1);
    return f->status;
}

static inline int get(struct fixture *f, struct ulid id)
{
    job_store_get_run(f->s, NULL, id, on_run, f);
    await(f, 1);
    return f->status;
}

static inline void finish(struct run *r, enum run_state end, int64_t now_us)
{
    run_move(r, RUN_PLACED, now_us);
    run_move(r, RUN_PREPARING, now_us);
    run_move(r, RUN_RUNNING, now_us);
    run_move(r, end, now_us);
    r->reason = RUN_REASON_EXIT;
    r->exit_code = end == RUN_SUCCEEDED ? 0 : 1;
}

static inline void in_db(struct fixture *f, const char *sql)
{
    char path[128];
    sqlite3 *c = NULL;
    char *why = NULL;

    (void)snprintf(path, sizeof path, "%s/agent.db", f->dir);
    assert_int_equal(sqlite3_open(path, &c), SQLITE_OK);
    if (sqlite3_exec(c, sql, NULL, NULL, &why) != SQLITE_OK) {
        fail_msg("%s", why);
    }
    assert_int_equal(sqlite3_close(c), SQLITE_OK);
}

static inline void stats(struct fixture *f)
{
    job_store_stats(f->s, NULL, 8, on_stats, f);
    await(f, 1);
}

#endif
