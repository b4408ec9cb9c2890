/*
 * Paused queues. A paused job's runs are accepted but wait, on every node and across restarts. The
 * pause is a row of the shared table with the key "JOB/queue"; paused triggers have rows of the
 * same type (agent/triggers). A paused batch has the key "/BATCH" until it is resumed or ends.
 */
#include <errno.h>
#include <stdio.h>

#include "agent/cluster/rows.h"
#include "agent/runs/uv_runs_internal.h"
#include "common/sys/sys.h"

#define QUEUE "/queue"

enum { KEY_CAP = RUN_JOB_CAP + sizeof(QUEUE) };

static char *format_job_key(char dst[KEY_CAP], struct str job)
{
    (void)snprintf(dst, KEY_CAP, "%.*s" QUEUE, STR_ARG(str_slice(job, 0, RUN_JOB_CAP - 1)));
    return dst;
}

static bool is_row_paused(struct str row)
{
    AUTO_JSON struct json_doc *doc = NULL;
    bool paused = false;

    return json_parse(row.p, row.n, NULL, &doc, NULL) == 0 &&
           json_bool(json_get(json_root(doc), "paused"), &paused) && paused;
}

bool runs_is_job_paused(const struct node *n, const char *job)
{
    struct table_row_view row;
    char key[KEY_CAP];

    return job[0] != '\0' &&
           table_get(table_core(n->table), TABLE_PAUSE, STR(""),
                     str_of(format_job_key(key, str_of(job))), &row) &&
           is_row_paused(row.value);
}

bool runs_is_job_held(const struct node *n, const char *job)
{
    LIST_EACH (l, &n->runs->holds) {
        if (strcmp(LIST_ITEM(l, struct runs_hold, link)->job, job) == 0) {
            return true;
        }
    }
    return false;
}

bool runs_is_job_paused_or_held(const struct node *n, const char *job)
{
    return runs_is_job_paused(n, job) || runs_is_job_held(n, job);
}

static struct str format_batch_key(char dst[KEY_CAP], struct ulid batch)
{
    dst[0] = '/';
    ulid_format(batch, dst + 1);
    return str_of(dst);
}

bool runs_is_batch_paused(const struct node *n, const struct run *run)
{
    char key[KEY_CAP];

    return run->batch_len != 0 && table_get(table_core(n->table), TABLE_PAUSE, STR(""),
                                            format_batch_key(key, run_batch(run)), NULL);
}

void runs_drop_batch_pause(struct node *n, const struct run *run)
{
    char key[KEY_CAP];

    if (run_is_batch(run)) {
        (void)table_remove(n->table, TABLE_PAUSE, format_batch_key(key, run->id), NULL, NULL, NULL);
    }
}

void runs_explain_pause(const struct node *n, struct run *run)
{
    if ((run->state != RUN_QUEUED && !run_is_batch(run)) || run->detail[0] != '\0') {
        return;
    }
    if (runs_is_job_paused(n, run->job)) {
        run_set_text(run->detail, sizeof run->detail, STR("the job's queue is paused"));
    } else if (runs_is_batch_paused(n, run)) {
        run_set_text(run->detail, sizeof run->detail, STR("the batch is paused"));
    }
}

void runs_update_queue_pause(struct node *n, const char *job)
{
    struct job_event ev = { .type = JOB_EV_PAUSE,
                            .job = job,
                            .paused = runs_is_job_paused_or_held(n, job) };

    runs_process_job_event(n, &ev);
}

static void on_pause_row_changed(void *arg, const struct table_row_view *row,
                                 const struct table_row_view *old)
{
    const struct str key = row != NULL ? row->key : old != NULL ? old->key : STR("");
    struct node *n = arg;
    char job[RUN_JOB_CAP];

    if (str_ends(key, QUEUE) &&
        str_copy(job, sizeof job, str_slice(key, 0, key.n - (sizeof(QUEUE) - 1))) == 0) {
        runs_update_queue_pause(n, job);
    }
}

int runs_watch_pause_rows(struct node *n)
{
    return table_watch(n->table, &n->scope, TABLE_PAUSE, on_pause_row_changed, n);
}

void runs_drop_job_pause(struct node *n, const char *job)
{
    struct table_row_view row;
    char key[KEY_CAP];

    if (table_get(table_core(n->table), TABLE_PAUSE, STR(""),
                  str_of(format_job_key(key, str_of(job))), &row)) {
        (void)table_remove(n->table, TABLE_PAUSE, str_of(key), NULL, NULL, NULL);
    }
}

/* ---- for the API ---- */

/* Adds up the job's waiting runs that the members have last published. */
static uint64_t count_runs_queued_elsewhere(const struct node *n, const char *job)
{
    struct row_job_published reported;
    struct table_row_view row;
    uint64_t sum = 0;
    char key[sizeof(ROW_JOB) + RUN_JOB_CAP];

    (void)snprintf(key, sizeof key, ROW_JOB "%s", job);
    LIST_EACH (l, member_list(n)) {
        const struct member *m = LIST_ITEM(l, struct member, link);
        if (m->alive &&
            table_get(table_core(n->table), TABLE_RUNS, str_of(m->name), str_of(key), &row) &&
            row_parse_job_stats(row.value, &reported, NULL) == 0) {
            sum += reported.by_state[RUN_QUEUED];
        }
    }
    return sum;
}

/* Responds to a pause or resume. Until now q->text has held the job's name. */
static void on_runs_counted(void *arg, int status, const struct job_store_stats *stats,
                            const struct job_store_job_stats *jobs, size_t jobs_len)
{
    const uint64_t here = status == 0 && jobs_len != 0 ? jobs[0].by_state[RUN_QUEUED] : 0;
    struct query *q = arg;
    char job[RUN_JOB_CAP];
    struct json_w w;

    (void)str_copy(job, sizeof job, buf_str(&q->text));
    buf_reset(&q->text);
    json_w_begin(&w, &q->text);
    json_kv_bool(&w, "paused", runs_is_job_paused(q->node, job));
    json_kv_u64(&w, "queued", here + count_runs_queued_elsewhere(q->node, job));
    json_w_end(&w);
    query_text(q);
}

/* The store counts the runs, because the queue has only a part of each batch. */
static void on_pause_written(void *arg, int status)
{
    struct query *q = arg;

    if (status != 0) {
        query_not_durable(q, status);
        return;
    }
    job_store_stats_of(q->node->store, scope_of(q), buf_str(&q->text), 1, on_runs_counted, q);
}

void runs_set_job_paused(struct node *n, const struct caller *caller, struct str job, bool paused,
                         answer_text_fn *fn, void *arg)
{
    struct query *q = query_new(n, fn, arg);
    AUTO_BUF struct buf value = BUF_INIT(128);
    struct table_row_view row;
    char key[KEY_CAP];
    struct json_w w;
    struct err e = { 0 };

    if (!table_get(table_core(n->table), TABLE_JOB, STR(""), job, &row)) {
        query_refuse(q, ANSWER_UNKNOWN_JOB, "there is no job '%.*s'", STR_ARG(job));
        return;
    }
    json_w_begin(&w, &value);
    json_kv_bool(&w, "paused", paused);
    json_kv_int(&w, "since_us", sys_wall_us());
    json_w_end(&w);
    (void)buf_addstr(&q->text, job);
    int rc = base_rows_admit(n, caller->prefix, TABLE_PAUSE, str_of(format_job_key(key, job)),
                             value.len, &e);
    rc = rc == 0 ? table_write(n->table, TABLE_PAUSE, str_of(key), buf_str(&value),
                               on_pause_written, q, &e)
                 : rc;
    if (rc != 0) {
        query_refuse(q, rc == -EDQUOT || rc == -E2BIG ? ANSWER_QUEUE_FULL : ANSWER_INTERNAL, "%s",
                     err_text(&e));
        return;
    }
    log_info("the queue of job '%.*s' %s", STR_ARG(job), paused ? "is paused" : "goes on");
}

static void respond_with_batch_record(void *arg)
{
    struct query *q = arg;

    if (q->error.code != ANSWER_OK) {
        query_answer_run(q, &q->error, NULL, false);
    } else {
        runs_get(q->node, q->id, query_answer_run, q);
    }
}

static void on_batch_pause_written(void *arg, int status)
{
    struct query *q = arg;

    if (status != 0 && status != -ENOENT) {
        q->error = answer_of_store(status, ANSWER_INTERNAL, "batch");
    }
    scope_defer_post(scope_of(q), &q->later, respond_with_batch_record, q);
}

/* Refuses to pause or resume a batch that is not active here. The error says that the id is
 * unknown, that no such batch is at work, or that this node has only a replica of the batch. */
static void refuse_inactive_batch(void *arg, const struct answer_error *error,
                                  const struct run *run, bool replayed)
{
    static const struct answer_error idle = { .code = ANSWER_CONFLICT,
                                              .detail = "no batch with this id is in progress" };
    static const struct answer_error away = {
        .code = ANSWER_TOO_FEW,
        .detail = "the node that owns this batch cannot be reached from here: try again",
        .retry_after_s = 5,
    };
    struct query *q = arg;

    if (error == NULL) {
        /* The owner's stored record is not ended either while the batch's end is being written. */
        const bool is_replica = run_owner(run) != q->node->id32;
        error = is_replica && run_is_batch(run) && !run_is_ended(run) ? &away : &idle;
    }
    query_answer_run(q, error, NULL, false);
}

void runs_pause_batch(struct node *n, const struct caller *caller, struct ulid id, bool paused,
                      answer_run_fn *fn, void *arg)
{
    struct query *q = query_new(n, NULL, arg);
    char key[KEY_CAP];
    struct run batch;

    q->id = id;
    q->fn.run = fn;
    if (!job_core_run(get_run_queue(n), id, &batch) || !run_is_batch(&batch) ||
        run_is_ended(&batch)) {
        runs_get(n, id, refuse_inactive_batch, q);
        return;
    }
    /* The row's key does not say which tenant owns the batch, so the rows of all tenants count
     * against one common share of the table, that of the prefix "/". */
    const char *share = paused && caller->prefix[0] != '\0' ? "/" : "";
    const struct str value = STR("{\"paused\":true}");
    int rc = base_rows_admit(n, share, TABLE_PAUSE, format_batch_key(key, id), value.n, NULL);
    if (rc == 0) {
        rc = paused ? table_write(n->table, TABLE_PAUSE, str_of(key), value, on_batch_pause_written,
                                  q, NULL)
                    : table_remove(n->table, TABLE_PAUSE, str_of(key), on_batch_pause_written, q,
                                   NULL);
    }
    if (rc != 0) {
        on_batch_pause_written(q, rc);
    }
}
