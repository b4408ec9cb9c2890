/*
 * A run gets its outbox entries when it ends. So a job can wait for a start that no entry will
 * cause: that job or a branch was edited since, or a retry was known only to a missing node.
 */
#include "agent/cluster/uv_fitness.h"
#include "agent/cluster/uv_roster.h"
#include "agent/triggers/after/uv_graph.h"
#include "agent/triggers/pipelines/uv_pipelines_internal.h"
#include "common/sys/sys.h"

struct search {
    struct node *node;
    const struct pipeline_view *view;
    struct list needed;      /* struct trigger_entry: jobs without a step that should get one */
    struct buf expected;     /* the names of such jobs, during a walk */
    const struct run *prior; /* the result; NULL: none yet */
    uint32_t follower;
};

const char *pipelines_find_lacking_job(const struct node *n, const struct pipeline_view *v,
                                       const struct trigger_after *a)
{
    const char *missing = NULL;

    for (size_t k = 0; k < a->jobs_len; k++) {
        const struct pipeline_step *s = pipeline_find_newest_step(v, a->jobs[k]);
        if (s != NULL ? !pipeline_run_end_matches_trigger(a, &s->run)
                      : (missing = triggers_find_missing_job(n, a->jobs[k], v)) == NULL) {
            return NULL;
        }
    }
    return missing;
}

/* Returns true if the trigger has all its ends. Otherwise notes the jobs that it lacks. */
static bool check_dependencies_ended(struct search *x, const struct trigger_after *a)
{
    for (size_t k = 0; k < a->jobs_len; k++) {
        struct trigger_entry *job = triggers_find_indexed_job(x->node, str_of(a->jobs[k]));
        if (job != NULL && job->walk != x->node->triggers->walks &&
            pipeline_find_newest_step(x->view, job->name) == NULL) {
            job->walk = x->node->triggers->walks;
            list_push_back(&x->needed, &job->behind);
        }
    }
    return pipeline_compute_join_state(x->view, a) == PIPELINE_JOIN_READY;
}

/* Looks at each join that follows `run` and has no step, or only a step whose input was replaced.
 * Makes that join the search's result if it can start now, or if a job that it needs has been
 * deleted or applied again since the end of `run` was processed. */
static void check_unstarted_joins(struct search *x, const struct run *run)
{
    for (size_t i = 0; i < run->outbox.len; i++) {
        const struct run_outbox_entry *e = &run->outbox.entries[i];
        const bool has_started = e->outcome == PIPELINE_STARTED;
        if (e->role != RUN_ROLE_JOIN || e->attempt != run->attempt ||
            (!has_started && e->outcome != PIPELINE_EARLY && e->outcome != PIPELINE_LACKS_JOB) ||
            pipeline_find_follower_step(x->view, e->place) != NULL ||
            pipeline_find_follower_outcome(x->view, e->place) != e->outcome) {
            continue;
        }
        const struct trigger_after *a = triggers_find_follower(x->node, run->job, e->place);
        const bool lacks_job = a != NULL && pipelines_find_lacking_job(x->node, x->view, a) != NULL;
        if (lacks_job != (e->outcome == PIPELINE_LACKS_JOB) ||
            (a != NULL && check_dependencies_ended(x, a) && !has_started)) {
            x->prior = run;
            x->follower = e->place;
        }
    }
}

static void check_join_dependency(struct search *x, const struct trigger_entry *job)
{
    for (size_t i = 0; i < job->set->after_len; i++) {
        const struct trigger_after *a = &job->set->after[i];
        const uint32_t follower = run_outbox_follower(str_of(job->name), a->place);
        if (a->of_pipeline || !check_dependencies_ended(x, a)) {
            continue;
        }
        /* A full outbox may have dropped the entry. An entry without a step has met the job while
         * that was deleted. */
        const struct run *prior = &pipeline_find_newest_step(x->view, a->jobs[0])->run;
        if (pipeline_find_outbox_entry(prior, follower) == NULL
                ? prior->outbox.len < RUN_OUTBOX_MAX
                : pipeline_find_follower_outcome(x->view, follower) == PIPELINE_NO_STEP) {
            x->prior = prior;
            x->follower = follower;
        }
    }
}

/* Returns when the run was created, by the clock that dates jobs. */
static int64_t convert_creation_time_us(const struct node *n, const struct run *run)
{
    const int64_t here_us =
        run->created_us - roster_get_clock_ahead_ms(n, ulid_node(run->id)) * 1000;

    return here_us + fitness_get_schedule_time_us(n) - sys_wall_us();
}

/* A job that is older than the pipeline belongs to it, even if an edit has moved its trigger. A
 * further trigger may have been added, and then applies only to later ends. */
static void note_expected_job(void *arg, struct trigger_entry *job, const char *origin)
{
    struct search *x = arg;

    if (job->created_us < convert_creation_time_us(x->node, x->view->root) &&
        job->set->after_len == 1 && pipeline_find_newest_step(x->view, job->name) == NULL) {
        INSIST(buf_add(&x->expected, job->name, RUN_JOB_CAP) == 0);
    }
}

static void list_expected_jobs(struct search *x)
{
    buf_init(&x->expected, SIZE_MAX / 2);
    if (!x->view->lacks_step && x->view->root->job[0] != '\0') {
        triggers_walk_followers(x->node, x->view->root->job, note_expected_job, x);
    }
    x->node->triggers->walks++;
    for (size_t at = 0; at < x->expected.len; at += RUN_JOB_CAP) {
        struct trigger_entry *job =
            triggers_find_indexed_job(x->node, str_of(x->expected.data + at));
        job->walk = x->node->triggers->walks;
        list_push_back(&x->needed, &job->behind);
    }
    buf_release(&x->expected);
}

const struct run *pipelines_find_missed_start(struct node *n, const struct pipeline_view *v,
                                              uint32_t *ret_follower)
{
    struct search x = { .node = n, .view = v };

    list_init(&x.needed);
    list_expected_jobs(&x);
    for (size_t i = 0; !v->lacks_step && i < v->len; i++) {
        if (!v->steps[i].is_replaced) {
            check_unstarted_joins(&x, &v->steps[i].run);
        }
    }
    while (!list_empty(&x.needed)) {
        struct trigger_entry *job = LIST_ITEM(x.needed.next, struct trigger_entry, behind);
        list_remove(&job->behind);
        check_join_dependency(&x, job);
    }
    *ret_follower = x.follower;
    return x.prior;
}
