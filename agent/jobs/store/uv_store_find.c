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

static int find_work(struct job_db *db, struct store_request *q)
{
    struct store_search *x = q->search;

    if (should_interrupt_search(x)) {
        return -ECANCELED;
    }
    x->found.runs = q->runs;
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

/* Moves the search of q into a new request for the searcher. */
static int send_to_searcher(struct job_store *s, struct store_request *q)
{
    struct store_request *again = job_store_request_new(q->scope, q->work, q->done, q->arg);
    struct store_search *x = q->search;

    if (again == NULL) {
        return -ENOMEM;
    }
    again->fn = q->fn;
    again->search = x;
    again->runs = q->runs;
    q->search = NULL;
    q->runs = NULL;
    x->searcher = &s->lanes[STORE_SEARCHER];
    if (q->scope != NULL) {
        scope_hook_add(q->scope, &x->abandon, abandon_search, x);
    }
    job_store_send(s, &s->lanes[STORE_SEARCHER], again);
    return 0;
}

static void find_done(struct job_store *s, struct store_request *q)
{
    struct job_store_found none = { .n = 0 };
    struct store_search *x = q->search;

    scope_hook_remove(&x->abandon);
    if (x->searcher == NULL && x->was_interrupted) {
        q->status = send_to_searcher(s, q);
        if (q->status == 0) {
            return;
        }
    }
    q->fn.found(q->arg, q->status, q->status == 0 ? &x->found : &none);
}

int job_store_find(struct job_store *s, struct scope *scope, const struct run_filter *f,
                   const struct job_store_members *members, job_store_found_fn *fn, void *arg)
{
    REQUIRE(f->limit >= 1 && f->limit <= JOB_STORE_LIST_MAX);
    const size_t others = members != NULL ? members->others_len : 0;
    struct store_search *x = mem_zalloc(sizeof *x + others * sizeof x->others[0]);
    struct run *runs = x != NULL ? mem_calloc(f->limit, sizeof *runs) : NULL;
    struct store_request *q =
        runs != NULL ? job_store_request_new(scope, find_work, find_done, arg) : NULL;

    if (q == NULL) {
        mem_free(x);
        mem_free(runs);
        return -ENOMEM;
    }
    x->filter = *f;
    if (members != NULL) {
        memcpy(x->others, members->others, others * sizeof x->others[0]);
        x->members = (struct job_store_members){ members->self, x->others, others };
        x->has_members = true;
    }
    q->search = x;
    q->runs = runs;
    q->fn.found = fn;
    job_store_send(s, &s->lanes[STORE_READER], q);
    return 0;
}
