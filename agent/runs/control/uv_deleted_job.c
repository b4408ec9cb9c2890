/*
 * The runs of a job that was deleted while it was paused: none of them starts any more.
 *
 * The node that deletes the job stores that decision in the pause row "JOB:deleted", before it
 * removes the pause and the job. A node receives another node's rows in order, so no node sees the
 * pause end without the decision. Every node cancels its own waiting runs. Placement checks the row
 * too, for runs that fail over or are retried later. The row lasts as long as a tombstone.
 */
#include "agent/cluster/rows.h"
#include "agent/cluster/uv_fitness.h"
#include "agent/runs/uv_runs_internal.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { CANCELS_PER_TICK = 1024, EXPIRY_MS = 3600 * 1000 };

/* A job that another node has deleted, and whose pause may still have to be removed. */
struct deleted_job {
    struct list link;
    struct runs_deleted_job job;
    char name[RUN_JOB_CAP];
};

struct runs_deleted_jobs {
    struct list unchecked; /* struct deleted_job */
    bool is_search_due;    /* the queue may have runs to cancel */
    struct scope_timer expiry;
};

int runs_end_pause_of_deleted_job(struct node *n, const char *job, struct runs_deleted_job deleted)
{
    const int rc = runs_is_job_paused(n, job) ? runs_write_deleted_job_row(n, job, deleted) : 0;

    if (rc == 0) {
        runs_drop_job_pause(n, job);
    }
    return rc;
}

/* ---- cancelling the runs that wait ---- */

/* Cancels up to *budget of the job's waiting runs, and lowers *budget. Returns false if some are
 * left. */
static bool cancel_waiting_runs(struct node *n, const char *job, size_t *budget)
{
    const struct job_core *queue = get_run_queue(n);
    const struct job_result why = { .detail = RUNS_DELETED_JOB_DETAIL };
    struct job_counts counts;
    struct run run;
    bool is_done = true;

    job_core_counts(queue, &counts);
    AUTO_MEM struct ulid *ids = mem_zalloc((counts.live + 1) * sizeof *ids);
    const size_t len = job_core_ids(queue, job, ids);
    for (size_t i = 0; i < len; i++) {
        struct job_event ev = { .type = JOB_EV_CANCEL, .id = ids[i], .result = &why };
        if (!job_core_run(queue, ids[i], &run) || run.state != RUN_QUEUED ||
            strcmp(run.job, job) != 0 || !runs_is_cancelled_by_deletion(n, &run)) {
            continue;
        }
        if (*budget == 0) {
            return false;
        }
        if (job_core_is_active(queue, run.id)) {
            is_done = false; /* its placement ends it, or returns it to the queue */
        } else {
            --*budget;
            runs_process_job_event(n, &ev);
        }
    }
    return is_done;
}

/* Appends the keys of the decisions that were written before that time, each with a newline. */
static void list_decision_keys(const struct node *n, int64_t before_ms, struct buf *keys)
{
    struct table_walk walk = { .type = TABLE_PAUSE };
    struct table_row_view row;

    while (table_next(table_core(n->table), &walk, &row)) {
        if (str_ends(row.key, RUNS_DELETED_JOB_SUFFIX) && row.written_ms < before_ms) {
            (void)buf_addf(keys, "%.*s\n", STR_ARG(row.key));
        }
    }
    INSIST(buf_error(keys) == 0);
}

/* Cancels up to CANCELS_PER_TICK waiting runs of deleted jobs. Returns false if some are left. */
static bool cancel_runs_of_deleted_jobs(struct node *n)
{
    AUTO_BUF struct buf keys = BUF_INIT(TABLE_MESSAGE_MAX * 8);
    size_t budget = CANCELS_PER_TICK;
    char job[RUN_JOB_CAP];
    bool is_done = true;
    struct str key;

    list_decision_keys(n, INT64_MAX, &keys);
    for (struct str rest = buf_str(&keys); str_split(&rest, '\n', &key) && key.n != 0;) {
        if (str_copy(job, sizeof job, str_slice(key, 0, key.n - strlen(RUNS_DELETED_JOB_SUFFIX))) ==
                0 &&
            job_core_has_job(get_run_queue(n), job) && !cancel_waiting_runs(n, job, &budget)) {
            is_done = false;
        }
    }
    return is_done;
}

static void remove_expired_decisions(void *arg)
{
    AUTO_BUF struct buf keys = BUF_INIT(TABLE_MESSAGE_MAX * 8);
    struct node *n = arg;
    struct str key;

    if (fitness_is_active(n)) {
        list_decision_keys(n, sys_wall_us() / 1000 - (int64_t)n->settings.table.tombstone_ms,
                           &keys);
    }
    for (struct str rest = buf_str(&keys); str_split(&rest, '\n', &key) && key.n != 0;) {
        (void)table_remove(n->table, TABLE_PAUSE, key, NULL, NULL, NULL);
    }
}

/* ---- a deletion that did not know of the pause ---- */

static void on_job_row_changed(void *arg, const struct table_row_view *row,
                               const struct table_row_view *old)
{
    struct node *n = arg;
    struct job *job = NULL;

    if (row == NULL && old != NULL && row_job_parse(old->key, old->value, &job, NULL) == 0) {
        struct deleted_job *x = scope_alloc(&n->scope, sizeof *x, NULL);
        x->job = (struct runs_deleted_job){ job->revision, job_get_incarnation(job) };
        (void)str_copy(x->name, sizeof x->name, old->key);
        list_push_back(&n->runs->deleted_jobs->unchecked, &x->link);
    }
    job_free(job);
}

/* Ends the pauses that deletions have left behind, as on the other side of a network split. Only an
 * active node may do so: a node that is catching up may have yet to learn of a resume. */
static void end_remaining_pauses(struct node *n)
{
    LIST_EACH_SAFE (l, &n->runs->deleted_jobs->unchecked) {
        struct deleted_job *x = LIST_ITEM(l, struct deleted_job, link);
        if (table_get(table_core(n->table), TABLE_JOB, STR(""), str_of(x->name), NULL) ||
            runs_end_pause_of_deleted_job(n, x->name, x->job) == 0) {
            list_remove(l);
            (void)scope_free(x);
        }
    }
}

/* ---- start and tick ---- */

void runs_schedule_deleted_job_search(struct node *n)
{
    n->runs->deleted_jobs->is_search_due = true;
}

static void on_pause_row_changed(void *arg, const struct table_row_view *row,
                                 const struct table_row_view *old)
{
    if (row != NULL && str_ends(row->key, RUNS_DELETED_JOB_SUFFIX)) {
        runs_schedule_deleted_job_search(arg);
    }
}

void runs_deleted_jobs_tick(struct node *n)
{
    struct runs_deleted_jobs *d = n->runs->deleted_jobs;

    if (n->ready && fitness_may_start_runs(n)) {
        end_remaining_pauses(n);
        d->is_search_due = d->is_search_due && !cancel_runs_of_deleted_jobs(n);
    } else {
        d->is_search_due = true; /* the node may load or accept runs meanwhile */
    }
}

int runs_deleted_jobs_start(struct node *n)
{
    struct runs_deleted_jobs *d = scope_alloc(&n->scope, sizeof *d, NULL);

    n->runs->deleted_jobs = d;
    d->is_search_due = true;
    list_init(&d->unchecked);
    scope_timer_start(&n->scope, &d->expiry, EXPIRY_MS, EXPIRY_MS, remove_expired_decisions, n);
    const int rc = table_watch(n->table, &n->scope, TABLE_JOB, on_job_row_changed, n);
    return rc == 0 ? table_watch(n->table, &n->scope, TABLE_PAUSE, on_pause_row_changed, n) : rc;
}
