/*
 * Lets a run with "retries": {"max": 0} start at most once. Its program is launched only when every
 * node that could later queue the run again knows that the attempt may have begun:
 *
 *   the executor is ready ─> launch_boot is durable here ─> the replica nodes have it ─> launch
 *
 * An attempt that is lost without that mark has not begun, and is placed again. With the mark, only
 * the executor can tell that it has not, and only until its machine restarts: a power loss may take
 * the sandbox's files, which are not synced.
 */
#include "agent/runs/replicas/uv_replication.h"

struct only_start {
    struct node *node;
    struct ulid id;
    uint32_t attempt, launch_boot;
    runs_confirmed_fn *fn;
    void *arg;
    struct scope_defer later;
};

static bool find_unstarted_attempt(const struct only_start *x, struct run *ret)
{
    return job_core_run(get_run_queue(x->node), x->id, ret) && ret->attempt == x->attempt &&
           ret->state == RUN_PREPARING && !x->node->runs->stopping;
}

static void answer_executor(void *arg, bool is_recorded)
{
    const struct only_start x = *(struct only_start *)arg;
    struct run run;

    (void)scope_end(scope_of(arg));
    x.fn(x.arg, is_recorded && find_unstarted_attempt(&x, &run) && run.launch_boot != 0);
}

static void on_mark_stored(void *arg, int status)
{
    struct only_start *x = arg;
    struct run run;

    if (status == 0 && find_unstarted_attempt(x, &run)) {
        runs_confirm_ownership(x->node, scope_of(x), &run, answer_executor, x);
    } else {
        answer_executor(x, false);
    }
}

static void store_mark(void *arg)
{
    struct only_start *x = arg;
    struct run run;
    struct job_event ev = { .type = JOB_EV_MAY_BEGIN, .id = x->id, .run = &run };

    if (!find_unstarted_attempt(x, &run)) {
        answer_executor(x, false);
        return;
    }
    run.launch_boot = x->launch_boot;
    x->node->replicas->on_event(x->node, &ev);
    /* The queue's write is lazy. When this write is durable, that one is too. */
    job_store_put_run(x->node->store, scope_of(x), &run, NULL, on_mark_stored, x);
}

void runs_record_only_start(struct node *n, struct scope *scope, const struct run *attempt,
                            runs_confirmed_fn *fn, void *arg)
{
    struct only_start *x = scope_open(scope, sizeof *x, NULL);

    *x = (struct only_start){ .node = n,
                              .id = attempt->id,
                              .attempt = attempt->attempt,
                              .launch_boot = attempt->launch_boot,
                              .fn = fn,
                              .arg = arg };
    scope_defer_post(scope_of(x), &x->later, store_mark, x); /* the queue may be in a step */
}
