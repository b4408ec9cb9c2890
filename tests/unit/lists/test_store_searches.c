/* Long searches hold up no other read, and counts need no scan. */
#include <stdatomic.h>

#include "agent/jobs/store/uv_store_internal.h"
#include "tests/lib/cases.h"
#include "tests/unit/paper_store.h"

static atomic_bool is_searcher_held;
static atomic_uint searcher_statements;
static uint64_t counts[RUN_STATE_COUNT];

static int hold_searcher(unsigned type, void *arg, void *statement, void *sql)
{
    atomic_fetch_add(&searcher_statements, 1);
    while (atomic_load(&is_searcher_held)) {
        uv_sleep(1);
    }
    return 0;
}

static void execute_sql(const struct fixture *f, const char *sql)
{
    sqlite3 *c = NULL;

    assert_int_equal(sqlite3_open(f->s->health.path, &c), SQLITE_OK);
    assert_int_equal(sqlite3_exec(c, sql, NULL, NULL, NULL), SQLITE_OK);
    (void)sqlite3_close(c);
}

/* Makes a store with 20,000 index rows of the job "old", which have no records. */
static struct fixture *make_long_history(void)
{
    struct fixture *f = make();

    execute_sql(f, "WITH RECURSIVE k(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM k LIMIT 20000)"
                   " INSERT INTO card(owner, id, state, job, labels)"
                   " SELECT 0, CAST(printf('%016d', i) AS BLOB), 'failed', 'old', '' FROM k");
    atomic_store(&searcher_statements, 0);
    (void)sqlite3_trace_v2(f->s->lanes[STORE_SEARCHER].db->sql.c, SQLITE_TRACE_STMT, hold_searcher,
                           NULL);
    return f;
}

static void keep_found(void *arg, int status, struct job_store_found *found)
{
    struct fixture *f = arg;

    f->n = found->n;
    memcpy(counts, found->counts, sizeof counts);
    on_done(arg, status);
}

/* A prefix makes the store read the index rows. */
static void start_count(struct fixture *f, struct scope *scope, const char *job,
                        struct run_filter filter)
{
    filter.limit = 1;
    filter.counts = true;
    assert_int_equal(run_filter_set(&filter, "job", str_of(job), 0, NULL), 0);
    job_store_find(f->s, scope, &filter, NULL, keep_found, f);
}

static void start_long_search(struct fixture *f, struct scope *scope)
{
    const struct run_filter filter = { .states = BIT(RUN_LOST) };

    start_count(f, scope, "o*", filter);
}

TEST(reads_and_short_lists_pass_a_long_search)
{
    struct fixture *f = make_long_history();
    const struct run run = new_run(f, "new", T0);

    assert_int_equal(accept_run(f, &run, ""), 0);
    atomic_store(&is_searcher_held, true);
    start_count(f, NULL, "o*", (struct run_filter){ 0 });
    start_count(f, NULL, "new", (struct run_filter){ 0 });
    job_store_get_run(f->s, NULL, run.id, on_run, f);
    await(f, 2);
    assert_true(f->has_run);
    assert_int_equal(counts[RUN_QUEUED], 1);
    atomic_store(&is_searcher_held, false);
    await(f, 1);
    assert_int_equal(f->status, 0);
    assert_int_equal(counts[RUN_FAILED], 20000);
    unmake(f);
}

static void ignore_closing(struct loop_owner *owner)
{
}

TEST(searches_end_with_their_scope)
{
    struct fixture *f = make_long_history();
    struct job_store_counters before, after;
    struct loop_owner owner;
    struct scope scope;

    loop_owner_init(&owner, &f->loop, ignore_closing);
    scope_init(&scope, &owner);
    atomic_store(&is_searcher_held, true);
    for (size_t i = 0; i < 5; i++) {
        start_long_search(f, &scope);
    }
    start_long_search(f, NULL);
    assert_int_equal(get(f, new_run(f, "new", T0).id), -ENOENT); /* all have left the reader */
    job_store_counters(f->s, &before);
    (void)scope_end(&scope);
    atomic_store(&is_searcher_held, false);
    await(f, 1);
    job_store_counters(f->s, &after);
    assert_int_equal(f->status, 0);
    assert_int_equal(after.requests - before.requests, 1);
    loop_owner_close(&owner);
    unmake(f);
}

TEST(closing_ends_a_search_that_has_begun)
{
    struct fixture *f = make_long_history();
    bool is_closed = false;

    atomic_store(&is_searcher_held, true);
    start_long_search(f, NULL);
    while (atomic_load(&searcher_statements) == 0) {
        (void)uv_run(&f->uv, UV_RUN_NOWAIT);
    }
    job_store_close(f->s, closed, &is_closed);
    atomic_store(&is_searcher_held, false);
    (void)uv_run(&f->uv, UV_RUN_DEFAULT);
    assert_true(is_closed);
    assert_int_equal(f->answers, 1);
    assert_int_equal(f->status, -ECANCELED);
    loop_close(&f->loop);
    (void)uv_run(&f->uv, UV_RUN_DEFAULT);
    assert_int_equal(uv_loop_close(&f->uv), 0);
    f->s = NULL;
    unmake(f);
}

static void assert_counts_equal_scan(struct fixture *f, const char *job, const char *prefix,
                                     struct run_filter filter)
{
    uint64_t scanned[RUN_STATE_COUNT];

    start_count(f, NULL, prefix, filter);
    await(f, 1);
    memcpy(scanned, counts, sizeof scanned);
    start_count(f, NULL, job, filter);
    await(f, 1);
    assert_int_equal(f->status, 0);
    assert_memory_equal(counts, scanned, sizeof scanned);
}

TEST(counts_from_the_counters_equal_those_of_a_scan)
{
    enum { RUNS = 900 };
    static const size_t bounds[] = { 0, 10, 450, 890, RUNS - 1 };
    static struct ulid ids[RUNS];
    struct fixture *f = make();

    for (size_t i = 0; i < RUNS; i++) {
        struct run r = new_run(f, i % 9 == 0 ? "b" : "a", T0 + (int64_t)i * 1000);
        r.revision = 1 + i % 2;
        if (i % 7 == 0) {
            finish(&r, RUN_FAILED, r.created_us + 1);
        }
        if (i % 90 == 0) { /* a batch's run, of a batch that is not here */
            r.batch_len = r.batch_index = 1;
        }
        ids[i] = r.id;
        job_store_accept_run(f->s, NULL, &r, NULL, STR(""), on_accept, f);
    }
    await(f, RUNS);
    for (size_t i = 0; i < ARRAY_LEN(bounds) * ARRAY_LEN(bounds); i++) {
        const size_t from = bounds[i / ARRAY_LEN(bounds)], before = bounds[i % ARRAY_LEN(bounds)];
        struct run_filter filter = { .from = ids[from] };
        filter.before = before != 0 ? ids[before] : filter.before;
        assert_counts_equal_scan(f, "a", "a*", filter);
        assert_counts_equal_scan(f, "b", "b*", filter);
        assert_counts_equal_scan(f, "", "*", filter);
        filter.batched = RUN_FILTER_ALL_BATCHED;
        filter.states = BIT(RUN_QUEUED);
        assert_counts_equal_scan(f, "", "*", filter);
    }
    start_count(f, NULL, "b", (struct run_filter){ 0 });
    await(f, 1);
    assert_int_equal(counts[RUN_QUEUED] + counts[RUN_FAILED], 100);
    execute_sql(f, "DELETE FROM card WHERE job = 'a'"); /* a scan would now count nothing */
    start_count(f, NULL, "a", (struct run_filter){ .from = ids[10] });
    await(f, 1);
    assert_int_equal(counts[RUN_QUEUED] + counts[RUN_FAILED], 792);
    unmake(f);
}
