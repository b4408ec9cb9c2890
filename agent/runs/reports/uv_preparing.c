/* Lists the runs of this owner that stay long in the state `preparing`, on any node. */
#include "agent/runs/uv_runs_internal.h"
#include "common/mem.h"

enum { LONG_S = 120, JOBS_MAX = 32 };

struct listing {
    struct node *node;
    const struct problem_sink *sink;
    struct run run;
    size_t jobs_len;
    char jobs[JOBS_MAX][RUN_JOB_CAP]; /* that are listed; each gets one entry */
};

static bool add_job(struct listing *l, const char *job)
{
    for (size_t i = 0; i < l->jobs_len; i++) {
        if (str_eqs(str_of(job), l->jobs[i])) {
            return false;
        }
    }
    return l->jobs_len < JOBS_MAX &&
           str_copy(l->jobs[l->jobs_len++], RUN_JOB_CAP, str_of(job)) == 0;
}

static void report_run(struct listing *l, struct ulid id)
{
    const struct run *run = &l->run;
    const int64_t long_us = LONG_S * INT64_C(1000000);

    if (!job_core_run(get_run_queue(l->node), id, &l->run) || run->state != RUN_PREPARING ||
        l->sink->now_us - run->preparing_us < long_us || !add_job(l, run->job)) {
        return;
    }
    const char *text = ULID_TEXT(id);
    const struct problem p = { PROBLEM_RUN_PREPARING, .subject = str_of(run->job),
                               .id = str_of(text), .at_us = run->preparing_us + long_us };
    problem_report(l->sink, p,
                   "a run of %s has been preparing on %s for over %d s; its image is %s",
                   run->job[0] != '\0' ? run->job : "no job", run->node, LONG_S, run->image);
}

void runs_report_long_preparations(struct node *n, const struct problem_sink *sink)
{
    AUTO_MEM struct listing *l = mem_zalloc(sizeof *l);
    struct executor_attempt here;

    l->node = n;
    l->sink = sink;
    runs_report_image_waits(n, sink, &l->run);
    for (const void *pos = NULL; executor_each_attempt(n, &pos, &here);) {
        if (!here.running) {
            report_run(l, here.run->id);
        }
    }
    LIST_EACH (pos, &n->runs->remotes.list) {
        const struct runs_remote *remote = LIST_ITEM(pos, struct runs_remote, link);
        if (remote->state == REMOTE_TAKEN && !remote->started) {
            report_run(l, remote->id);
        }
    }
}
