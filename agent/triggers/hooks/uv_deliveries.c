#include "agent/triggers/hooks/uv_deliveries.h"

#include <errno.h>
#include <stdio.h>

#include "agent/base/uv_tenants.h"
#include "agent/triggers/uv_triggers_internal.h"
#include "common/base64.h"
#include "common/log.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    WRITE_ROWS_MAX = 64,                  /* rows per transaction */
    WAITING_BYTES_MAX = 64 * 1024 * 1024, /* beyond this backlog, deliveries are dropped */
    WAITING_MAX = 4096,
    HEADERS_MAX = 256 * 1024,
    TENANTS_BYTES_MAX = 1024 * 1024,
    QUERY_MAX = 16 * 1024,
};

static const char *const results[DELIVERY_RESULTS] = { "accepted", "replayed", "ignored", "failed",
                                                       "refused" };

/* A pool job that writes one transaction. */
struct write_job {
    struct deliveries_db *db;
    struct delivery *rows[WRITE_ROWS_MAX];
    size_t len;
    struct delivery_limits limits;
    struct buf tenants; /* limits.tenants points into it */
    int rc;
};

struct writing {
    struct deliveries *all;
    struct write_job *job;
};

/* A pool job that reads a list or one delivery. */
struct read_job {
    struct deliveries_db *db; /* NULL: the database could not be opened */
    char id[ULID_TEXT_CAP];
    char job[RUN_JOB_CAP];
    char hook[TRIGGER_NAME_MAX + 1];
    size_t limit;
    size_t seen;
    struct buf text;
    struct json_w w;
    struct delivery *found;
    int rc;
};

struct reading {
    struct query *query;
    deliveries_again_fn *again; /* NULL: the delivery is only shown, not redelivered */
    struct read_job *job;
};

struct deliveries {
    struct node *node;
    struct deliveries_db *db; /* NULL: the database could not be opened */
    struct scope_queue queue; /* serializes the pool jobs that use db */
    struct list waiting;      /* struct delivery: gathered for the next write */
    size_t unwritten;         /* deliveries in `waiting` or in queued writes */
    uint64_t unwritten_bytes;
    unsigned writes; /* write jobs in the queue */
    struct scope_hook ended;
    struct log_limit limit;
};

/* ---- one delivery ---- */

static char *copy_text(struct str s)
{
    char *p = mem_strndup(s.n != 0 ? s.p : "", s.n);

    return p;
}

/* Points the strings of d->row at the delivery's own buffers. */
static void point_row_at_delivery_buffers(struct delivery *d, size_t body_len)
{
    d->row.id = str_of(d->id);
    d->row.job = str_of(d->job);
    d->row.hook = str_of(d->hook);
    d->row.sender = str_of(d->sender);
    d->row.run = str_of(d->run);
    d->row.detail = str_of(d->detail);
    d->row.headers = buf_str(&d->headers);
    d->row.query = buf_str(&d->query);
    d->row.body = (struct str){ d->body, body_len };
}

static void copy_delivery_headers(const struct triggers_hook_call *call, struct buf *out)
{
    struct http1_header all[3 + HTTP1_HEADERS_MAX];
    struct trigger_hook_request req = { .headers = all };
    struct json_w w;

    if (!str_eqs(call->method, "POST")) {
        all[req.headers_len++] = (struct http1_header){ STR(DELIVERY_METHOD), call->method };
    }
    if (call->path.n != 0) {
        all[req.headers_len++] = (struct http1_header){ STR(DELIVERY_PATH), call->path };
    }
    if (call->client.n != 0) {
        all[req.headers_len++] = (struct http1_header){ STR(DELIVERY_CLIENT), call->client };
    }
    for (size_t i = 0; i < call->headers_len && i < HTTP1_HEADERS_MAX; i++) {
        all[req.headers_len++] = call->headers[i];
    }
    json_w_init(&w, out, false);
    trigger_hook_write_headers_json(&req, false, &w);
}

struct delivery *triggers_delivery_new(struct node *n, const struct triggers_hook_call *call,
                                       bool whole)
{
    const struct trigger_hook_request req = { .headers = call->headers,
                                              .headers_len = call->headers_len };
    struct str behind = str_slice(
        call->client.n != 0 ? call->client : trigger_hook_get_header(&req, "X-Forwarded-For"), 0,
        60);
    struct delivery *d = mem_zalloc(sizeof *d);

    list_init(&d->link);
    buf_init(&d->headers, HEADERS_MAX);
    buf_init(&d->query, QUERY_MAX);
    d->row.at_us = sys_wall_us();
    ulid_format(runs_new_id(n, d->row.at_us), d->id);
    (void)str_copy(d->job, sizeof d->job, call->job);
    (void)str_copy(d->hook, sizeof d->hook, call->hook);
    (void)snprintf(d->sender, sizeof d->sender, "%s%s%.*s", call->from,
                   behind.n != 0 ? " for " : "", STR_ARG(behind));
    if (whole) {
        copy_delivery_headers(call, &d->headers);
        (void)buf_addstr(&d->query, call->query);
    }
    if (buf_error(&d->headers) != 0) {
        buf_reset(&d->headers);
    }
    d->body = copy_text(whole ? call->body : STR(""));
    d->row.bytes = call->body.n;
    point_row_at_delivery_buffers(d, whole ? call->body.n : 0);
    return d;
}

void triggers_delivery_free(struct delivery *d)
{
    if (d != NULL) {
        list_remove(&d->link);
        buf_release(&d->headers);
        buf_release(&d->query);
        mem_free(d->body);
        mem_free(d);
    }
}

void triggers_prepare_redelivery(struct node *n, struct delivery *d)
{
    (void)snprintf(d->detail, sizeof d->detail, "%s once more", d->id);
    d->run[0] = '\0';
    d->row.at_us = sys_wall_us();
    ulid_format(runs_new_id(n, d->row.at_us), d->id);
    point_row_at_delivery_buffers(d, d->row.body.n);
}

struct delivery *triggers_delivery_from_row(const struct delivery_row *r)
{
    struct delivery *d = mem_zalloc(sizeof *d);

    list_init(&d->link);
    buf_init(&d->headers, r->headers.n + 1);
    buf_init(&d->query, r->query.n + 1);
    d->row = *r;
    (void)str_copy(d->id, sizeof d->id, r->id);
    (void)str_copy(d->job, sizeof d->job, r->job);
    (void)str_copy(d->hook, sizeof d->hook, r->hook);
    (void)str_copy(d->sender, sizeof d->sender, r->sender);
    (void)str_copy(d->run, sizeof d->run, r->run);
    (void)str_copy(d->detail, sizeof d->detail, r->detail);
    (void)buf_addstr(&d->headers, r->headers);
    (void)buf_addstr(&d->query, r->query);
    INSIST(buf_error(&d->headers) == 0);
    INSIST(buf_error(&d->query) == 0);
    d->body = copy_text(r->body);
    point_row_at_delivery_buffers(d, r->body.n);
    return d;
}

/* ---- JSON output ---- */

static void write_summary_json(const struct delivery_row *r, struct json_w *w)
{
    json_w_obj(w);
    json_kv_str(w, "id", r->id);
    json_kv_str(w, "job", r->job);
    json_kv_str(w, "hook", r->hook);
    json_kv_time(w, "at", r->at_us);
    json_kv_str(w, "from", r->sender);
    json_kv_cstr(w, "result", r->result < DELIVERY_RESULTS ? results[r->result] : "");
    json_w_key(w, "run");
    if (r->run.n != 0) {
        json_w_str(w, r->run);
    } else {
        json_w_null(w);
    }
    json_kv_str(w, "detail", r->detail);
    json_kv_u64(w, "bytes", r->bytes);
}

static void write_full_delivery_json(const struct delivery *d, struct json_w *w)
{
    struct str body = str_slice(d->row.body, 0, DELIVERIES_SHOWN_MAX);
    AUTO_BUF struct buf text = BUF_INIT(2 * DELIVERIES_SHOWN_MAX);

    write_summary_json(&d->row, w);
    json_w_key(w, "headers");
    json_w_raw(w, d->headers.len != 0 ? buf_str(&d->headers) : STR("{}"));
    json_kv_str(w, "query", d->row.query);
    if (str_is_utf8(d->row.body)) {
        json_kv_str(w, "body", str_slice(body, 0, str_utf8_span(body)));
    } else {
        (void)base64_encode(&text, body.p, body.n);
        json_kv_str(w, "body_base64", buf_str(&text));
    }
    json_w_end(w);
}

/* ---- writing ---- */

static void write_rows_in_thread(void *p)
{
    struct write_job *job = p;
    struct delivery_row rows[WRITE_ROWS_MAX];

    for (size_t i = 0; i < job->len; i++) {
        rows[i] = job->rows[i]->row;
    }
    job->rc = trigger_deliveries_add(job->db, rows, job->len, &job->limits);
}

static void free_write_task(void *p)
{
    struct write_job *job = p;

    for (size_t i = 0; i < job->len; i++) {
        triggers_delivery_free(job->rows[i]);
    }
    buf_release(&job->tenants);
}

static void flush_deliveries(void *arg);

static void on_rows_written(void *arg)
{
    const struct writing *w = arg;
    struct deliveries *x = w->all;
    unsigned hidden = 0;

    if (w->job->rc != 0 && log_limit_ok(&x->limit, loop_now_ms(x->node->loop), &hidden)) {
        log_warn("received web hooks could not be recorded: %s",
                 trigger_deliveries_get_error(x->db));
    }
    for (size_t i = 0; i < w->job->len; i++) {
        x->unwritten--;
        x->unwritten_bytes -= w->job->rows[i]->row.body.n;
    }
    (void)scope_end(scope_of(w));
    if (--x->writes == 0) {
        flush_deliveries(x);
    }
}

/* Queues write jobs for all waiting deliveries. */
static void flush_deliveries(void *arg)
{
    struct deliveries *x = arg;

    while (!list_empty(&x->waiting)) {
        struct writing *w = scope_open(scope_of(x), sizeof *w, NULL);
        struct write_job *job = scope_alloc(scope_of(w), sizeof *job, free_write_task);
        *w = (struct writing){ x, job };
        job->db = x->db;
        buf_init(&job->tenants, TENANTS_BYTES_MAX);
        base_tenants_write(x->node, &job->tenants);
        job->limits = (struct delivery_limits){
            .tenants = buf_str(&job->tenants),
            .count = DELIVERIES_MAX,
            .refused = DELIVERIES_REFUSED_MAX,
            .bytes = DELIVERIES_BYTES_MAX,
            .after_us = sys_wall_us() - (int64_t)x->node->settings.store.retention_ms * 1000,
        };
        while (job->len < WRITE_ROWS_MAX && !list_empty(&x->waiting)) {
            job->rows[job->len++] = LIST_ITEM(x->waiting.next, struct delivery, link);
            list_remove(x->waiting.next);
        }
        x->writes++;
        SCOPE_WORK_IN(&x->queue, &w->job, write_rows_in_thread, on_rows_written, w);
    }
}

void triggers_deliveries_add(struct deliveries *x, struct delivery *d, enum delivery_result result,
                             const struct ulid *run, const char *detail)
{
    d->row.result = result;
    if (run != NULL) {
        ulid_format(*run, d->run);
    }
    if (run != NULL && result == DELIVERY_ACCEPTED) {
        /* The delivery takes its run's id, so that it is found on any node that has the run. */
        ulid_format(*run, d->id);
    }
    if (detail[0] != '\0') {
        (void)str_copy(d->detail, sizeof d->detail, str_of(detail));
    }
    point_row_at_delivery_buffers(d, d->row.body.n);
    if (x->db == NULL || x->unwritten >= WAITING_MAX ||
        x->unwritten_bytes + d->row.body.n > WAITING_BYTES_MAX ||
        job_store_is_full(x->node->store)) {
        triggers_delivery_free(d);
        return;
    }
    list_push_back(&x->waiting, &d->link);
    x->unwritten++;
    x->unwritten_bytes += d->row.body.n;
    if (x->writes == 0 || scope_ended(scope_of(x))) {
        flush_deliveries(x);
    }
}

/* ---- deleting ---- */

struct delete_job {
    struct deliveries_db *db;
    char run[ULID_TEXT_CAP];
    int rc;
};

struct deleting {
    struct delete_job *job;
};

static void delete_rows(void *p)
{
    struct delete_job *job = p;

    job->rc = trigger_deliveries_delete(job->db, str_of(job->run));
}

static void on_rows_deleted(void *arg)
{
    const struct deleting *d = arg;

    if (d->job->rc != 0) {
        log_warn("cannot delete the recorded web hook request of the deleted run %s; it "
                 "stays until this node restarts: %s",
                 d->job->run, err_name(d->job->rc));
    }
    (void)scope_end(scope_of(d));
}

void triggers_deliveries_delete(struct node *n, const struct run *run)
{
    struct deliveries *x = triggers_get_deliveries(n);

    if (run->trigger != RUN_TRIGGER_HOOK || x == NULL || x->db == NULL) {
        return;
    }
    flush_deliveries(x);
    struct deleting *d = scope_open(scope_of(x), sizeof *d, NULL);
    d->job = scope_alloc(scope_of(d), sizeof *d->job, NULL);
    d->job->db = x->db;
    ulid_format(run->id, d->job->run);
    SCOPE_WORK_IN(&x->queue, &d->job, delete_rows, on_rows_deleted, d);
}

/* ---- reading ---- */

static void on_row_listed(void *arg, const struct delivery_row *row)
{
    struct read_job *job = arg;

    if (job->seen++ < job->limit) {
        write_summary_json(row, &job->w);
        json_w_end(&job->w);
    }
}

static void list_rows_in_thread(void *p)
{
    struct read_job *job = p;

    json_w_obj(&job->w);
    json_kv_arr(&job->w, "deliveries");
    job->rc = job->db != NULL
                  ? trigger_deliveries_list(job->db, str_of(job->job), str_of(job->hook),
                                            job->limit + 1, on_row_listed, job)
                  : 0;
    json_w_end(&job->w);
    json_kv_bool(&job->w, "more", job->seen > job->limit);
    json_w_end(&job->w);
}

static void on_row_found(void *arg, const struct delivery_row *row)
{
    ((struct read_job *)arg)->found = triggers_delivery_from_row(row);
}

static void find_row_in_thread(void *p)
{
    struct read_job *job = p;

    job->rc = job->db != NULL ? trigger_deliveries_get(job->db, str_of(job->id), on_row_found, job)
                              : -ENOENT;
}

static void free_read_task(void *p)
{
    struct read_job *job = p;

    triggers_delivery_free(job->found);
    buf_release(&job->text);
}

static void on_rows_read(void *arg)
{
    const struct reading *r = arg;
    struct read_job *job = r->job;
    struct query *q = r->query;
    const enum answer_code code = job->rc == -ENOENT ? ANSWER_UNKNOWN_DELIVERY : ANSWER_INTERNAL;
    const char *why =
        job->rc == -ENOENT ? "this node has no web hook delivery with this id" : err_name(job->rc);

    if (r->again != NULL) {
        if (job->rc == 0) {
            (void)str_copy(job->found->asked_by, sizeof job->found->asked_by, str_of(q->state));
            r->again(q->node, TAKE(job->found), query_answer_run, q);
        } else {
            q->error.code = code;
            (void)str_copy(q->error.detail, sizeof q->error.detail, str_of(why));
            query_answer_run(q, &q->error, NULL, false);
        }
    } else if (job->rc != 0) {
        query_refuse(q, code, "%s", why);
    } else {
        if (job->found != NULL) {
            write_full_delivery_json(job->found, &job->w);
        }
        const struct buf empty = q->text;
        q->text = job->text;
        job->text = empty;
        query_text(q);
    }
    (void)scope_end(scope_of(r));
}

static struct reading *create_read_request(struct deliveries *x, struct query *q)
{
    struct reading *r = scope_open(scope_of(x), sizeof *r, NULL);

    r->query = q;
    r->job = scope_alloc(scope_of(r), sizeof *r->job, free_read_task);
    r->job->db = x->db;
    buf_init(&r->job->text, QUERY_TEXT_MAX);
    json_w_init(&r->job->w, &r->job->text, false);
    flush_deliveries(x); /* write the waiting deliveries first, so that the read sees them */
    return r;
}

void triggers_list_deliveries(struct node *n, struct str job, struct str hook, size_t limit,
                              answer_text_fn *fn, void *arg)
{
    struct deliveries *x = triggers_get_deliveries(n);
    struct reading *r = create_read_request(x, query_new(n, fn, arg));

    (void)str_copy(r->job->job, sizeof r->job->job, job);
    (void)str_copy(r->job->hook, sizeof r->job->hook, hook);
    r->job->limit = limit;
    SCOPE_WORK_IN(&x->queue, &r->job, list_rows_in_thread, on_rows_read, r);
}

static void find_delivery(struct deliveries *x, struct query *q, struct str id,
                          deliveries_again_fn *again)
{
    struct reading *r = create_read_request(x, q);

    r->again = again;
    if (str_copy(r->job->id, sizeof r->job->id, id) != 0 || id.n == 0) {
        (void)str_copy(r->job->id, sizeof r->job->id, STR("-")); /* an id that matches no row */
    }
    SCOPE_WORK_IN(&x->queue, &r->job, find_row_in_thread, on_rows_read, r);
}

void triggers_get_delivery(struct node *n, struct str id, answer_text_fn *fn, void *arg)
{
    find_delivery(triggers_get_deliveries(n), query_new(n, fn, arg), id, NULL);
}

void triggers_repeat_delivery(struct deliveries *x, const struct caller *caller, struct str id,
                              deliveries_again_fn *again, answer_run_fn *fn, void *arg)
{
    struct query *q = query_new(x->node, NULL, arg);

    q->fn.run = fn;
    q->state = copy_text(str_of(caller->name));
    find_delivery(x, q, id, again);
}

/* ---- startup and shutdown ---- */

static void close_delivery_database(void *p)
{
    (void)trigger_deliveries_close(((struct deliveries *)p)->db);
}

struct deliveries *triggers_open_delivery_log(struct node *n)
{
    struct deliveries *x = scope_open(&n->scope, sizeof *x, close_delivery_database);
    char dir[SETTINGS_PATH_MAX + 16];
    struct err e = { 0 };

    x->node = n;
    x->limit = (struct log_limit){ .period_ms = 60000, .burst = 5 };
    list_init(&x->waiting);
    scope_hook_add(scope_of(x), &x->ended, flush_deliveries, x);
    (void)snprintf(dir, sizeof dir, "%s/db", n->settings.node.data_dir);
    if (trigger_deliveries_open(dir, &x->db, &e) != 0) {
        log_warn("incoming web hooks will not be recorded: %s", err_text(&e));
        x->db = NULL;
    }
    return x;
}
