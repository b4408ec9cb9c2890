/* Builds the spans and log records of a run that has ended. Its earlier attempts are fetched from
 * the store, and its logs are read in a pool thread. The store and the pool each get only one
 * request at a time, so that this work does not delay runs. */

#include "agent/base/uv_bodies.h"
#include "agent/cluster/rows.h"
#include "agent/otlp/uv_otlp_internal.h"
#include "agent/runs/uv_runs.h"
#include "agent/table/uv_table.h"
#include "common/mem.h"

enum {
    ATTEMPTS_MAX = 32,  /* attempts exported per run; the latest are kept */
    RETRIED_MAX = 1024, /* most runs that wait for their earlier attempts */
    LOGS_MAX = 4096,    /* most logs that wait to be read */
    LOGS_AT_ONCE = 8,
};

/* ---- logs ---- */

struct log_job {
    struct list link;
    struct otlp_source source;
    int rc;
    struct buf text;
    uint64_t records;
};

struct logs_job {
    struct node_dirs dirs;
    struct list logs;
};

static int tail_read(const struct node_dirs *dirs, const struct otlp_source *source,
                     struct otlp_tail *t)
{
    struct sandbox_output *output = NULL;
    struct sandbox_output_stat stat = { .total = 0 };
    struct sandbox_merge merge = { .entry = 0 };
    char piece[16 * 1024];
    size_t len = 0;
    int64_t wall_us = 0;
    int rc = bodies_open_output(dirs, source->run, source->attempt, &output, NULL);

    rc = rc == 0 ? sandbox_output_stat(output, SANDBOX_STDERR, &stat, NULL) : rc;
    /* Read a little less than the tail holds, to leave space for the marker that the reader inserts
     * where the stored log was truncated. */
    const uint64_t room = OTLP_TAIL_BYTES - SANDBOX_READ_MIN;
    t->skipped = merge.pos[SANDBOX_STDERR] = stat.total > room ? stat.total - room : 0;
    for (bool more = rc == 0; more;) {
        rc = sandbox_output_timed(output, SANDBOX_STDERR, &merge, piece, sizeof piece, &len,
                                  &wall_us, NULL);
        more = rc == 0 && len != 0 && otlp_tail_add(t, (struct str){ piece, len }, wall_us);
    }
    sandbox_output_free(output);
    return rc;
}

static void logs_work(void *p)
{
    struct logs_job *job = p;

    LIST_EACH (pos, &job->logs) {
        struct log_job *j = LIST_ITEM(pos, struct log_job, link);
        AUTO_MEM struct otlp_tail *t = mem_zalloc(sizeof *t);
        j->rc = tail_read(&job->dirs, &j->source, t);
        j->rc = j->rc == 0 ? otlp_log_records(&j->source, t, &j->text, &j->records) : j->rc;
    }
}

static void logs_free(struct list *logs)
{
    LIST_EACH_SAFE (pos, logs) {
        struct log_job *j = LIST_ITEM(pos, struct log_job, link);
        buf_release(&j->text);
        mem_free(j);
    }
    list_init(logs);
}

static void logs_release(void *p)
{
    logs_free(&((struct logs_job *)p)->logs);
}

static void logs_next(struct otlp *o);

static void logs_done(void *arg)
{
    struct otlp *o = arg;

    LIST_EACH (pos, &o->reading->logs) {
        struct log_job *j = LIST_ITEM(pos, struct log_job, link);
        if (j->rc == 0) {
            otlp_add(o, OTLP_LOGS, buf_str(&j->text), j->records);
        } else {
            o->logs_skipped++;
        }
        o->logs_len--;
    }
    logs_free(&o->reading->logs);
    logs_next(o);
    otlp_pump(o);
}

static void logs_next(struct otlp *o)
{
    if (o->closed || o->reading == NULL || list_empty(&o->logs)) {
        return;
    }
    for (size_t i = 0; i < LOGS_AT_ONCE && !list_empty(&o->logs); i++) {
        struct list *first = o->logs.next;
        list_remove(first);
        list_push_back(&o->reading->logs, first);
    }
    SCOPE_WORK(&o->reading, logs_work, logs_done, o);
}

static void log_want(struct otlp *o, const struct run *attempt)
{
    if (!o->node->settings.otlp.logs || attempt->log_bytes == 0) {
        return;
    }
    struct log_job *j = o->logs_len < LOGS_MAX ? mem_zalloc(sizeof *j) : NULL;
    if (j == NULL || otlp_attempt_ids(attempt, &j->source.ids) != 0) {
        o->logs_skipped++;
        mem_free(j);
        return;
    }
    j->source.run = attempt->id;
    j->source.attempt = attempt->attempt;
    memcpy(j->source.job, attempt->job, sizeof j->source.job);
    memcpy(j->source.node, attempt->node, sizeof j->source.node);
    buf_init(&j->text, OTLP_ITEM_BYTES);
    list_push_back(&o->logs, &j->link);
    o->logs_len++;
}

/* ---- spans ---- */

static void machine_of(struct node *n, const char *name, struct otlp_machine *ret)
{
    struct table_row_view row;
    struct row_capability is;

    *ret = (struct otlp_machine){ .class_id = "" };
    if (base_is_self(n, str_of(name))) {
        run_set_text(ret->class_id, sizeof ret->class_id, str_of(n->class_id));
        run_set_text(ret->processor, sizeof ret->processor, str_of(n->facts.brand));
    } else if (name[0] != '\0' && n->table != NULL &&
               table_get(table_core(n->table), TABLE_CAPABILITY, str_of(name), STR(""), &row) &&
               row_capability_parse(row.value, &is, NULL) == 0) {
        run_set_text(ret->class_id, sizeof ret->class_id, is.class_id);
        run_set_text(ret->processor, sizeof ret->processor, is.brand);
        row_capability_release(&is);
    }
}

/* Queues the spans and logs of a run. `earlier` holds its attempts before the last, oldest first.
 * Attempts of an earlier epoch of the run are skipped: they were exported when the run ended before
 * a user retried it, or date from an owner node that has since died. */
static void run_gather(struct otlp *o, const struct run *run, const struct run *earlier, size_t len)
{
    AUTO_BUF struct buf text = BUF_INIT(OTLP_ITEM_BYTES);
    struct otlp_machine machine;
    uint64_t records = 0;
    size_t first = 0;

    while (len > 0 && earlier[len - 1].attempt >= run->attempt) {
        len--; /* drop attempts of a retry that began after the end that is being exported */
    }
    while (first < len && earlier[first].epoch != run->epoch) {
        first++;
    }
    const int64_t since_us = run->epoch == 1 ? run->created_us
                             : first < len   ? earlier[first].queued_us
                                             : run->queued_us;
    if (len - first >= ATTEMPTS_MAX) {
        o->attempts_skipped += len - first - (ATTEMPTS_MAX - 1);
        first = len - (ATTEMPTS_MAX - 1);
    }
    int rc = otlp_run_span(run, since_us, &text, &records);
    for (size_t i = first; i <= len && !run_is_batch(run); i++) {
        const struct run *attempt = i < len ? &earlier[i] : run;
        machine_of(o->node, attempt->node, &machine);
        rc = rc == 0 ? otlp_attempt_spans(attempt, &machine, &text, &records) : rc;
        log_want(o, attempt);
    }
    if (rc == 0) {
        otlp_add(o, OTLP_TRACES, buf_str(&text), records);
    } else {
        o->attempts_skipped += len - first + 1;
    }
    logs_next(o);
}

/* ---- earlier attempts ---- */

struct retried {
    struct list link;
    struct run run;
};

/* Queues the records of a run with only its last attempt, and counts the others as skipped. Used
 * when there are no earlier attempts or they could not be fetched. */
static void last_gather(struct otlp *o, const struct run *run)
{
    o->attempts_skipped += run->attempt - 1;
    run_gather(o, run, NULL, 0);
}

static void retried_next(struct otlp *o);

static struct retried *retried_take(struct otlp *o)
{
    struct retried *r = LIST_ITEM(o->retried.next, struct retried, link);

    list_remove(&r->link);
    o->retried_len--;
    return r;
}

static void on_attempts(void *arg, int status, const struct run *runs, size_t len, bool more)
{
    struct otlp *o = arg;
    AUTO_MEM struct retried *r = retried_take(o);

    if (status == 0) {
        run_gather(o, &r->run, runs, len);
    } else {
        last_gather(o, &r->run);
    }
    retried_next(o);
    otlp_pump(o);
}

static void retried_next(struct otlp *o)
{
    while (!list_empty(&o->retried)) {
        const struct ulid id = LIST_ITEM(o->retried.next, struct retried, link)->run.id;
        if (!o->node->closing) {
            job_store_attempts(o->node->store, NULL, id, on_attempts, o);
            return;
        }
        AUTO_MEM struct retried *r = retried_take(o);
        last_gather(o, &r->run);
    }
}

void otlp_gather(struct otlp *o, const struct run *run)
{
    struct retried *r =
        run->attempt > 1 && o->retried_len < RETRIED_MAX ? mem_alloc(sizeof *r) : NULL;

    if (r == NULL) {
        last_gather(o, run);
        return;
    }
    r->run = *run;
    list_push_back(&o->retried, &r->link);
    if (++o->retried_len == 1) {
        retried_next(o);
    }
}

bool otlp_gather_is_idle(const struct otlp *o)
{
    return o->retried_len == 0 && o->logs_len == 0;
}

void otlp_gather_init(struct otlp *o)
{
    list_init(&o->retried);
    list_init(&o->logs);
    o->reading = scope_alloc(&o->scope, sizeof *o->reading, logs_release);
    o->reading->dirs = o->node->dirs;
    list_init(&o->reading->logs);
}

void otlp_gather_release(struct otlp *o)
{
    INSIST(list_empty(&o->retried)); /* all store requests have completed */
    logs_free(&o->logs);
}
