/* Lists and counts of runs, executed on the store's reader thread. */
#include <errno.h>

#include "agent/jobs/store/uv_store_internal.h"
#include "common/mem.h"

struct store_search {
    struct run_filter filter;
    struct job_store_found found;
    bool has_members;
    struct job_store_members members;
    uint32_t others[];
};

static int find_work(struct job_db *db, struct store_request *q)
{
    struct store_search *x = q->search;

    x->found.runs = q->runs;
    return job_db_find(db, &x->filter, x->has_members ? &x->members : NULL, &x->found);
}

static void find_done(struct job_store *s, struct store_request *q)
{
    struct job_store_found none = { .n = 0 };

    q->fn.found(q->arg, q->status, q->status == 0 ? &q->search->found : &none);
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
