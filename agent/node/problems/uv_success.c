/* When each registered job last succeeded, for /metrics, and how its last run ended, for the list
 * of problems (uv_ends.c). A node knows this only for the runs that it owns, and reads it back
 * from the store after a restart. Debug runs and cancelled runs do not count. */
#include "agent/node/uv_node_internal.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    JOBS_MAX = 2000, /* jobs beyond this number get no time series in /metrics */
    JOBS_PER_PAGE = 50,
    RUNS_READ = 8, /* runs read per job: the newest run is not always the one that ended last */
    /* In each period so many ends are published at once. Further ones wait for the period's end, so
     * a job that fails a thousand times a second causes few writes. */
    PROMPT_WRITES = 4,
    PERIOD_MS = 1000,
    PERIOD_WRITES = 200,
};

struct success {
    struct list link; /* in successes.pending, or in no list */
    struct node_end last;
    struct node_end hidden; /* a failure that `last` has replaced before it was published */
    int64_t ended_us;       /* 0: this node knows of no success */
    int64_t created_us;     /* the job's; earlier ends are those of a deleted job of this name */
    char job[RUN_JOB_CAP];  /* the map's key */
};

struct successes {
    struct map by_job;   /* struct success */
    struct list pending; /* jobs whose last end has to be compared with the published one */
    uint64_t period_end_ms;
    unsigned prompt_writes;
    size_t searches;         /* store searches in flight */
    char after[RUN_JOB_CAP]; /* the next page of jobs begins after this name; "": no next page */
};

/* Adds an entry for the job to the map, unless it has one. Returns false if the map is full. */
static bool job_add(struct node *n, const struct job *job)
{
    struct success *s = map_get(&n->successes->by_job, str_of(job->name));

    if (s != NULL) {
        s->created_us = job->created_us;
        return true;
    }
    s = mem_zalloc(sizeof *s);
    list_init(&s->link);
    s->created_us = job->created_us;
    (void)str_copy(s->job, sizeof s->job, str_of(job->name));
    if (map_add(&n->successes->by_job, str_of(s->job), s) != 0) {
        telemetry_count(n->metrics, TELEMETRY_DROPPED_TOTAL, TELEMETRY_LABELS("last_success"), 1);
        mem_free(s);
        return false;
    }
    return true;
}

static void on_job(struct node *n, const struct job_news *news)
{
    (void)job_add(n, news->job);
}

static void on_job_gone(struct node *n, const char *job)
{
    struct success *s = map_remove(&n->successes->by_job, str_of(job));

    if (s != NULL) {
        list_remove(&s->link);
        mem_free(s);
    }
}

static void publish_later(struct node *n, struct success *s)
{
    if (s != NULL && list_empty(&s->link)) {
        list_push_back(&n->successes->pending, &s->link);
    }
}

static bool publish_end(struct node *n, struct success *s)
{
    if (s->hidden.run[0] != '\0') {
        (void)node_end_publish(n, s->job, &s->hidden);
        s->hidden.run[0] = '\0';
    }
    const bool has_written = node_end_publish(n, s->job, &s->last);

    list_remove(&s->link);
    s->last.is_new = false;
    return has_written;
}

static void publish_pending(struct node *n, size_t writes_max)
{
    struct list *pending = &n->successes->pending;

    for (size_t writes = 0; writes < writes_max && !list_empty(pending);) {
        writes += publish_end(n, LIST_ITEM(pending->next, struct success, link));
    }
}

static void record_end(struct node *n, const struct run *run, bool is_new)
{
    struct successes *all = n->successes;
    struct success *s = map_get(&all->by_job, str_of(run->job));
    const bool may_write = is_new && !n->closing;

    if (run->job[0] == '\0' || run->debug != RUN_DEBUG_NONE || !run_is_ended(run) ||
        run->state == RUN_CANCELLED || run->reason == RUN_REASON_MISSED) {
        return;
    }
    const struct node_end end = node_end_from_run(n, run, is_new);
    if (s == NULL) {
        if (may_write) { /* a job beyond JOBS_MAX */
            (void)node_end_publish(n, run->job, &end);
        }
        return;
    }
    if (!is_new && run->ended_us < s->created_us) {
        return;
    }
    if (run->state == RUN_SUCCEEDED && !run_is_batch(run) && run->ended_us > s->ended_us) {
        s->ended_us = run->ended_us;
    }
    if (!node_end_supersedes(n, &end, &s->last)) {
        return;
    }
    if (s->last.is_new && s->last.run[0] != '\0' && run->state == RUN_SUCCEEDED) {
        s->hidden = s->last;
    }
    s->last = end;
    if (may_write && all->prompt_writes < PROMPT_WRITES) {
        all->prompt_writes += publish_end(n, s);
    } else {
        publish_later(n, s);
    }
}

static void on_run_ended(struct node *n, const struct run *run)
{
    record_end(n, run, true);
}

static void on_adopted(struct node *n, const struct run *run)
{
    record_end(n, run, false);
}

static void on_fired_row(void *arg, const struct table_row_view *row,
                         const struct table_row_view *old)
{
    struct node *n = arg;

    if (row != NULL) {
        publish_later(n, map_get(&n->successes->by_job, node_end_parse_key(row->key)));
    }
}

static void tick(struct node *n)
{
    struct successes *all = n->successes;

    if (all->searches == 0 && loop_now_ms(n->loop) >= all->period_end_ms) {
        all->period_end_ms = loop_now_ms(n->loop) + PERIOD_MS;
        all->prompt_writes = 0;
        publish_pending(n, PERIOD_WRITES);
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

/* ---- reading ends from before the restart, one page of jobs at a time ---- */

static void page_read(struct node *n);

static void on_found(void *arg, int status, struct job_store_found *found)
{
    struct node *n = arg;

    for (size_t i = 0; status == 0 && i < found->n; i++) {
        record_end(n, &found->runs[i], false);
    }
    if (--n->successes->searches == 0 && n->successes->after[0] != '\0') {
        page_read(n);
    }
}

static void on_page(void *arg, int status, const struct job *const *jobs, size_t len, bool more)
{
    struct node *n = arg;
    struct successes *all = n->successes;
    struct run_filter filter = { .batched = RUN_FILTER_ALL_BATCHED, .limit = RUNS_READ };

    if (status != 0) {
        log_warn("the metrics omit runs that succeeded before this node started: %s",
                 err_name(status));
        return;
    }
    for (size_t i = 0; i < len && job_add(n, jobs[i]); i++) {
        (void)str_copy(filter.job, sizeof filter.job, str_of(jobs[i]->name));
        filter.states = BIT(RUN_SUCCEEDED);
        job_store_find(n->store, &n->scope, &filter, NULL, on_found, n);
        filter.states = RUN_STATES_FAILED;
        job_store_find(n->store, &n->scope, &filter, NULL, on_found, n);
        all->searches += 2;
    }
    (void)str_copy(all->after, sizeof all->after, str_of(more ? filter.job : ""));
}

static void page_read(struct node *n)
{
    job_store_list_jobs(n->store, &n->scope, str_of(n->successes->after), JOBS_PER_PAGE, on_page,
                        n);
}

/* ---- the hooks of this node_part ---- */

static int start(struct node *n, struct err *e)
{
    n->successes = mem_zalloc(sizeof *n->successes);
    map_init(&n->successes->by_job, JOBS_MAX, sys_random_u64(), sys_random_u64());
    list_init(&n->successes->pending);
    return table_watch(n->table, &n->scope, TABLE_FIRED, on_fired_row, n);
}

static void release(struct node *n)
{
    map_release_with_values(&n->successes->by_job);
    n->successes = mem_free(n->successes);
}

const struct node_part node_success_part = {
    .start = start,
    .ready = page_read,
    .job = on_job,
    .job_gone = on_job_gone,
    .run_ended = on_run_ended,
    .adopted = on_adopted,
    .tick = tick,
    .release = release,
};
