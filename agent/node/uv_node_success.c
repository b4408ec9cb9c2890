/* The time at which each registered job last succeeded, for /metrics. A node knows this only for
 * the runs that it owns, so the cluster's value is the maximum over all nodes. After a restart the
 * times are read back from the records in the store. */
#include "agent/node/uv_node_internal.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    JOBS_MAX = 2000, /* jobs beyond this number get no time series in /metrics */
    JOBS_PER_PAGE = 50,
    RUNS_READ = 8, /* runs read per job: the newest run is not always the one that ended last */
};

struct success {
    int64_t ended_us;      /* 0: this node knows of no success */
    char job[RUN_JOB_CAP]; /* the map's key */
};

struct successes {
    struct map by_job;       /* struct success */
    size_t searches;         /* store searches in flight */
    char after[RUN_JOB_CAP]; /* the next page of jobs begins after this name; "": no next page */
};

/* Adds an entry for the job to the map, unless it has one. Returns false if the map is full. */
static bool job_add(struct node *n, const char *job)
{
    if (map_get(&n->successes->by_job, str_of(job)) != NULL) {
        return true;
    }
    struct success *s = base_new(sizeof *s, "a job's last success");
    (void)str_copy(s->job, sizeof s->job, str_of(job));
    if (map_add(&n->successes->by_job, str_of(s->job), s) != 0) {
        telemetry_count(n->metrics, TELEMETRY_DROPPED_TOTAL, TELEMETRY_LABELS("last_success"), 1);
        mem_free(s);
        return false;
    }
    return true;
}

static void on_job(struct node *n, const struct job_news *news)
{
    (void)job_add(n, news->job->name);
}

static void on_job_gone(struct node *n, const char *job)
{
    mem_free(map_remove(&n->successes->by_job, str_of(job)));
}

static void on_run_ended(struct node *n, const struct run *run)
{
    struct success *s = map_get(&n->successes->by_job, str_of(run->job));

    if (s != NULL && run->state == RUN_SUCCEEDED && !run_is_batch(run) &&
        run->debug == RUN_DEBUG_NONE && run->ended_us > s->ended_us) {
        s->ended_us = run->ended_us;
    }
}

void node_success_metrics(const struct node *n, struct buf *out)
{
    static const char name[] = "agent_job_last_success_timestamp_seconds";
    struct telemetry_label labels[TELEMETRY_JOB_LABELS];
    const struct success *s;

    telemetry_prom_family(out, name, TELEMETRY_GAUGE,
                          "When a run of the job that this node owns last succeeded; 0: the node "
                          "knows of none.");
    for (size_t at = 0; (s = map_next(&n->successes->by_job, &at)) != NULL;) {
        telemetry_job_labels(labels, str_of(s->job));
        telemetry_prom_seconds(out, name, labels, ARRAY_LEN(labels), (uint64_t)s->ended_us);
    }
}

/* ---- reading successes from before the restart, one page of jobs at a time ---- */

static void page_read(struct node *n);

static void on_found(void *arg, int status, struct job_store_found *found)
{
    struct node *n = arg;

    for (size_t i = 0; status == 0 && i < found->n; i++) {
        on_run_ended(n, &found->runs[i]);
    }
    if (--n->successes->searches == 0 && n->successes->after[0] != '\0') {
        page_read(n);
    }
}

static void on_page(void *arg, int status, const struct job *const *jobs, size_t len, bool more)
{
    struct node *n = arg;
    struct successes *all = n->successes;
    struct run_filter filter = { .states = BIT(RUN_SUCCEEDED),
                                 .batched = RUN_FILTER_ALL_BATCHED,
                                 .limit = RUNS_READ };

    if (status != 0) {
        log_warn("the metrics lack successes from before this start: %s", err_name(status));
        return;
    }
    for (size_t i = 0; i < len && job_add(n, jobs[i]->name); i++) {
        (void)str_copy(filter.job, sizeof filter.job, str_of(jobs[i]->name));
        base_asked(job_store_find(n->store, &n->scope, &filter, NULL, on_found, n));
        all->searches++;
    }
    (void)str_copy(all->after, sizeof all->after, str_of(more ? filter.job : ""));
}

static void page_read(struct node *n)
{
    base_asked(job_store_list_jobs(n->store, &n->scope, str_of(n->successes->after), JOBS_PER_PAGE,
                                   on_page, n));
}

/* ---- the hooks of this node_part ---- */

static int start(struct node *n, struct err *e)
{
    n->successes = base_new(sizeof *n->successes, "the last successes of jobs");
    map_init(&n->successes->by_job, JOBS_MAX, sys_random_u64(), sys_random_u64());
    return 0;
}

static void release(struct node *n)
{
    struct success *s;

    for (size_t at = 0; (s = map_next(&n->successes->by_job, &at)) != NULL;) {
        mem_free(s);
    }
    map_release(&n->successes->by_job);
    n->successes = mem_free(n->successes);
}

const struct node_part node_success_part = {
    .start = start,
    .ready = page_read,
    .job = on_job,
    .job_gone = on_job_gone,
    .run_ended = on_run_ended,
    .release = release,
};
