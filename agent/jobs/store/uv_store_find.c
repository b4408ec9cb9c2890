/*
 * Lists and counts of runs. Each begins on the reader's thread, where most end at once. A search
 * that needs more than READER_STEPS is interrupted and begins again on the searcher's thread, so
 * that other reads do not wait for it. There it runs until it is done or its scope ends.
 */
#include <errno.h>

#include "agent/jobs/store/uv_store_internal.h"
#include "common/mem.h"

/* In instructions of SQLite's virtual machine. READER_STEPS read a few thousand index rows. */
enum { CHECK_STEPS = 1000, READER_STEPS = 30 * CHECK_STEPS };

struct store_search {
    struct job_store *store;
    struct scope *scope;
    job_store_found_fn *fn;
    void *arg;
    unsigned requests; /* two while it moves to the searcher */
    struct run *runs;
    struct run_filter filter;
    struct job_store_found found;
    const struct store_lane *searcher; /* NULL while the search is on the reader's thread */
    uint64_t steps;
    bool was_interrupted;
    _Atomic bool is_abandoned;
    struct scope_hook abandon;
    bool has_members;
    struct job_store_members members;
    uint32_t others[];
};

static int should_interrupt_search(void *arg)
{
    struct store_search *x = arg;

    x->steps += CHECK_STEPS;
    x->was_interrupted = x->searcher == NULL
                             ? x->steps > READER_STEPS
                             : atomic_load(&x->is_abandoned) || atomic_load(&x->searcher->closing);
    return x->was_interrupted;
}

static int find_runs(struct job_db *db, void *op)
{
    struct store_search *x = op;

    if (should_interrupt_search(x)) {
        return -ECANCELED;
    }
    x->found.runs = x->runs;
    sqlite3_progress_handler(db->sql.c, CHECK_STEPS, should_interrupt_search, x);
    const int r = job_db_find(db, &x->filter, x->has_members ? &x->members : NULL, &x->found);
    sqlite3_progress_handler(db->sql.c, 0, NULL, NULL);
    return x->was_interrupted ? -ECANCELED : r;
}

static void abandon_search(void *arg)
{
    struct store_search *x = arg;

    atomic_store(&x->is_abandoned, true);
}

static void free_search(void *op)
{
    struct store_search *x = op;

    if (--x->requests == 0) {
        mem_free(x->runs);
        mem_free(x);
    }
}

static void report_found(void *op, int status);

static void send_search(struct store_search *x, enum store_lane_id lane)
{
    x->requests++;
    job_store_send(x->store, lane,
                   job_store_request_new(x->scope, find_runs, x, free_search, report_found, x));
}

static void report_found(void *op, int status)
{
    struct job_store_found none = { .n = 0 };
    struct store_search *x = op;

    scope_hook_remove(&x->abandon);
    if (x->searcher != NULL || !x->was_interrupted) {
        x->fn(x->arg, status, status == 0 ? &x->found : &none);
        return;
    }
    x->searcher = &x->store->lanes[STORE_SEARCHER];
    if (x->scope != NULL) {
        scope_hook_add(x->scope, &x->abandon, abandon_search, x);
    }
    (void)send_search(x, STORE_SEARCHER);
}

void job_store_find(struct job_store *s, struct scope *scope, const struct run_filter *f,
                    const struct job_store_members *members, job_store_found_fn *fn, void *arg)
{
    REQUIRE(f->limit >= 1 && f->limit <= JOB_STORE_LIST_MAX);
    const size_t others = members != NULL ? members->others_len : 0;
    struct store_search *x = mem_alloc(sizeof *x + others * sizeof x->others[0]);

    *x = (struct store_search){ .store = s, .scope = scope, .fn = fn, .arg = arg, .filter = *f };
    x->runs = mem_calloc(f->limit, sizeof *x->runs);
    if (members != NULL) {
        memcpy(x->others, members->others, others * sizeof x->others[0]);
        x->members = (struct job_store_members){ members->self, x->others, others };
        x->has_members = true;
    }
    send_search(x, STORE_READER);
}
