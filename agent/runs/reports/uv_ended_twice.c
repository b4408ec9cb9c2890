/*
 * The problem `run_ended_twice`: both sides of a split have executed a run to its end, and one
 * result was set aside. The nodes that merge the records remember that for a day, by job.
 */
#include "agent/base/problem.h"
#include "agent/jobs/replica.h"
#include "agent/runs/uv_runs_internal.h"
#include "common/sys/sys.h"

enum { JOBS_MAX = 64, LISTED_MS = 24 * 3600 * 1000 };

struct runs_ended_twice {
    struct twice_ended_job {
        char job[RUN_JOB_CAP]; /* "": one-off runs */
        struct ulid last;
        uint8_t lost_state; /* of the end that was set aside */
        bool has_more;      /* other runs of the job have ended twice too */
        uint64_t at_ms;     /* 0: unused */
        int64_t wall_us;    /* the same moment by the wall clock */
    } jobs[JOBS_MAX];
};

static bool is_listed(const struct node *n, const struct twice_ended_job *x)
{
    return x->at_ms != 0 && loop_now_ms(n->loop) - x->at_ms < LISTED_MS;
}

/* Returns the job's entry, or else the oldest. */
static struct twice_ended_job *find_entry(struct runs_ended_twice *all, const char *job)
{
    struct twice_ended_job *oldest = all->jobs;

    for (struct twice_ended_job *x = all->jobs; x < all->jobs + JOBS_MAX; x++) {
        if (x->at_ms != 0 && strcmp(x->job, job) == 0) {
            return x;
        }
        oldest = x->at_ms < oldest->at_ms ? x : oldest;
    }
    return oldest;
}

void runs_note_merged_end(struct node *n, const struct job_replica *v)
{
    telemetry_count(n->metrics, TELEMETRY_RUNS_MERGED_TOTAL, TELEMETRY_NO_LABELS, 1);
    if (v->doubled_state == RUN_LOST || v->doubled_state == RUN_CANCELLED) {
        return; /* no program has ended in that way */
    }
    if (n->runs->ended_twice == NULL) {
        n->runs->ended_twice = scope_alloc(&n->scope, sizeof *n->runs->ended_twice, NULL);
    }
    struct twice_ended_job *x = find_entry(n->runs->ended_twice, v->run.job);
    const bool is_known_job = is_listed(n, x) && strcmp(x->job, v->run.job) == 0;
    if (is_known_job && ulid_eq(x->last, v->run.id)) {
        return;
    }
    log_warn("run %s has ended on two nodes; the result '%s' is set aside", ULID_TEXT(v->run.id),
             run_state_name((enum run_state)v->doubled_state));
    *x = (struct twice_ended_job){ .last = v->run.id,
                                   .lost_state = v->doubled_state,
                                   .has_more = is_known_job,
                                   .at_ms = loop_now_ms(n->loop),
                                   .wall_us = sys_wall_us() };
    memcpy(x->job, v->run.job, sizeof x->job);
}

void runs_report_ended_twice(struct node *n, const struct problem_sink *sink)
{
    char id[ULID_TEXT_CAP];

    for (size_t i = 0; n->runs->ended_twice != NULL && i < JOBS_MAX; i++) {
        const struct twice_ended_job *x = &n->runs->ended_twice->jobs[i];
        if (!is_listed(n, x)) {
            continue;
        }
        const struct problem p = { PROBLEM_RUN_ENDED_TWICE, .subject = str_of(x->job),
                                   .id = str_of(ulid_format(x->last, id)), .at_us = x->wall_us };
        problem_report(sink, p,
                       "%s of %s ended twice while nodes did not reach each other, and a result "
                       "(%s) was set aside",
                       x->has_more ? "several runs" : "a run",
                       x->job[0] != '\0' ? x->job : "no job",
                       run_state_name((enum run_state)x->lost_state));
    }
}
