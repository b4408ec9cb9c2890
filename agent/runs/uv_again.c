/* A run once more, whatever became of it: a new run with the old one's payload and document, whose
 * cause is the old one. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <unistd.h>

#include "agent/base/files.h"
#include "agent/base/uv_bodies.h"
#include "agent/runs/uv_request.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

/* A row's bytes go into *row. A file gets a second name: nobody writes into it, and it stays until
 * both runs are forgotten. */
static int payload_share(struct node *n, struct ulid from, struct body *row, char name[64])
{
    char old[ULID_TEXT_CAP];
    char new[ULID_TEXT_CAP];
    const int rc = bodies_open_payload(&n->dirs, from, row);

    if (rc != 0 || body_bytes(row, NULL)) {
        return rc;
    }
    (void)snprintf(name, 64, "again-%s", base_id_text(runs_new_id(n, sys_wall_us()), new));
    return linkat(n->dirs.spool, base_id_text(from, old), n->dirs.spool, name, 0) == 0 ? 0 : -errno;
}

struct again {
    struct caller caller;
    uint64_t delay_ms;
};

static void on_run(void *arg, int status, const struct run *run, const struct job *spec)
{
    struct query *q = arg;
    struct node *n = q->node;
    const struct again *x = q->state;
    struct answer_error e = { 0 };
    struct job *job = status == 0 && spec != NULL ? job_dup(spec) : NULL;
    AUTO_BODY struct body payload = { .form = BODY_NONE };
    char name[64] = "";

    if (q->forgotten) {
        job_free(job);
        query_free(q);
        return;
    }
    if (job != NULL) {
        job->delay_ms = x->delay_ms;
        job->size = run->size;
        job->delivery = mem_free(job->delivery);
    }
    if (status != 0) {
        e = answer_of_store(status, ANSWER_UNKNOWN_RUN, "run");
    } else if (spec == NULL) {
        e.code = ANSWER_CONFLICT;
        (void)snprintf(e.detail, sizeof e.detail,
                       "the job's document is not in the store any more");
    } else if (job == NULL) {
        base_out_of_memory("a job document");
    } else if (!runs_may_repeat(n, &x->caller, run->job, spec, &e)) {
        INSIST(e.code != ANSWER_OK);
    } else if (run->payload_bytes != 0 &&
               (status = payload_share(n, run->id, &payload, name)) != 0) {
        e.code = ANSWER_CONFLICT;
        (void)snprintf(e.detail, sizeof e.detail, "the run's payload is not here any more: %s",
                       err_name(status));
    }
    if (e.code != ANSWER_OK) {
        job_free(job);
        runs_refuse(n, &e, q->fn.run, q->arg);
    } else {
        struct runs_submit_args s = { .caller = x->caller,
                                      .spool_name = str_of(name),
                                      .payload_bytes = run->payload_bytes,
                                      .trigger = RUN_TRIGGER_API,
                                      .batch_len = run_is_batch(run) ? run->batch_len : 0,
                                      .batch_concurrency = run->policy.concurrency,
                                      .cause = { .run = run->id,
                                                 .job = str_of(run->job),
                                                 .end = run_is_ended(run) ? run : NULL } };
        (void)body_bytes(&payload, &s.payload);
        run_payload_of(run, &s.cause.payload);
        runs_submit_document(n, job, str_of(run->profile), &s, q->fn.run, q->arg);
    }
    query_free(q);
}

void runs_again(struct node *n, const struct caller *caller, struct ulid id, uint64_t delay_ms,
                answer_run_fn *fn, void *arg)
{
    struct query *q = query_new(n, NULL, arg);

    q->id = id;
    q->fn.run = fn;
    q->state = base_new(sizeof(struct again), "a run once more");
    *(struct again *)q->state = (struct again){ *caller, delay_ms };
    base_asked(job_store_get_run(n->store, scope_of(q), id, on_run, q));
}
