#include "agent/triggers/uv_deliveries.h"

#include <errno.h>
#include <stdio.h>

#include "agent/triggers/uv_triggers_internal.h"
#include "common/base64.h"
#include "common/log.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    TRIP_ROWS_MAX = 64,                   /* of one transaction */
    WAITING_BYTES_MAX = 64 * 1024 * 1024, /* more is not kept */
    WAITING_MAX = 4096,
    HEADERS_MAX = 256 * 1024,
    QUERY_MAX = 16 * 1024,
};

static const char *const results[DELIVERY_RESULTS] = { "accepted", "replayed", "ignored", "failed",
                                                       "refused" };

/* A question to the database. */
struct ask {
    struct list link;
    struct query *query;
    deliveries_again_fn *again; /* NULL: it is only shown */
    char id[ULID_TEXT_CAP];     /* "": a list */
    char job[RUN_JOB_CAP];
    char hook[TRIGGER_NAME_MAX + 1];
    size_t limit;
    size_t seen;
    struct json_w w;
    struct delivery *found;
    int rc;
};

struct deliveries {
    struct node *node;
    struct deliveries_db *db; /* NULL: nothing is kept */
    struct list waiting;      /* struct delivery */
    size_t waiting_len;
    uint64_t waiting_bytes;
    struct list asks;
    struct log_limit limit;
    bool closed;
    /* The trip that is under way. */
    struct loop_work work;
    bool busy;
    struct list taken;
    struct list asked;
    struct delivery_limits limits;
    int rc;
};

/* ---- one delivery ---- */

static char *copy_of(struct str s)
{
    char *p = mem_strndup(s.n != 0 ? s.p : "", s.n);

    if (p == NULL) {
        base_out_of_memory("a web hook");
    }
    return p;
}

/* The row's texts are the delivery's own. */
static void point(struct delivery *d, size_t body_len)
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

struct delivery *triggers_delivery_new(struct node *n, const struct triggers_hook_call *call,
                                       bool whole)
{
    const struct trigger_hook_request req = { .headers = call->headers,
                                              .headers_len = call->headers_len };
    struct str behind = str_slice(trigger_hook_header(&req, "X-Forwarded-For"), 0, 60);
    struct delivery *d = base_new(sizeof *d, "a web hook");
    struct json_w w;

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
        json_w_init(&w, &d->headers, false);
        trigger_hook_headers(&req, false, &w);
        trigger_hook_query(call->query, &d->query);
    }
    if (buf_error(&d->headers) != 0) {
        buf_reset(&d->headers);
    }
    d->body = copy_of(whole ? call->body : STR(""));
    d->row.bytes = call->body.n;
    point(d, whole ? call->body.n : 0);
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

void triggers_delivery_renew(struct node *n, struct delivery *d)
{
    (void)snprintf(d->detail, sizeof d->detail, "%s once more", d->id);
    d->run[0] = '\0';
    d->row.at_us = sys_wall_us();
    ulid_format(runs_new_id(n, d->row.at_us), d->id);
    point(d, d->row.body.n);
}

static struct delivery *delivery_of(const struct delivery_row *r)
{
    struct delivery *d = base_new(sizeof *d, "a web hook");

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
    if (buf_error(&d->headers) != 0 || buf_error(&d->query) != 0) {
        base_out_of_memory("a web hook");
    }
    d->body = copy_of(r->body);
    point(d, r->body.n);
    return d;
}

/* ---- in JSON ---- */

static void head_json(const struct delivery_row *r, struct json_w *w)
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

static void whole_json(const struct delivery *d, struct json_w *w)
{
    struct str body = str_slice(d->row.body, 0, DELIVERIES_SHOWN_MAX);
    AUTO_BUF struct buf text = BUF_INIT(2 * DELIVERIES_SHOWN_MAX);

    head_json(&d->row, w);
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

/* ---- trips to the database, on a pool thread ---- */

static void on_listed(void *arg, const struct delivery_row *row)
{
    struct ask *a = arg;

    if (a->seen++ < a->limit) {
        head_json(row, &a->w);
        json_w_end(&a->w);
    }
}

static void on_found(void *arg, const struct delivery_row *row)
{
    struct ask *a = arg;

    a->found = delivery_of(row);
}

static void answer(struct deliveries *x, struct ask *a)
{
    if (a->id[0] != '\0') {
        a->rc = x->db != NULL ? trigger_deliveries_get(x->db, str_of(a->id), on_found, a) : -ENOENT;
        return;
    }
    json_w_init(&a->w, &a->query->text, false);
    json_w_obj(&a->w);
    json_kv_arr(&a->w, "deliveries");
    a->rc = x->db != NULL ? trigger_deliveries_list(x->db, str_of(a->job), str_of(a->hook),
                                                    a->limit + 1, on_listed, a)
                          : 0;
    json_w_end(&a->w);
    json_kv_bool(&a->w, "more", a->seen > a->limit);
    json_w_end(&a->w);
}

static int write_taken(struct deliveries *x)
{
    struct delivery_row rows[TRIP_ROWS_MAX];
    size_t n = 0;

    LIST_EACH (l, &x->taken) {
        rows[n++] = LIST_ITEM(l, struct delivery, link)->row;
    }
    return n != 0 && x->db != NULL ? trigger_deliveries_add(x->db, rows, n, &x->limits) : 0;
}

static void trip_work(struct loop_work *w)
{
    struct deliveries *x = CONTAINER_OF(w, struct deliveries, work);

    x->rc = write_taken(x);
    LIST_EACH (l, &x->asked) {
        answer(x, LIST_ITEM(l, struct ask, link));
    }
}

/* ---- on the loop ---- */

static void taken_free(struct deliveries *x)
{
    LIST_EACH_SAFE (l, &x->taken) {
        triggers_delivery_free(LIST_ITEM(l, struct delivery, link));
    }
}

static void take(struct deliveries *x)
{
    x->limits = (struct delivery_limits){
        .count = DELIVERIES_MAX,
        .refused = DELIVERIES_REFUSED_MAX,
        .bytes = DELIVERIES_BYTES_MAX,
        .after_us = sys_wall_us() - (int64_t)x->node->settings.store.retention_ms * 1000,
    };
    for (size_t n = 0; n < TRIP_ROWS_MAX && !list_empty(&x->waiting); n++) {
        struct delivery *d = LIST_ITEM(x->waiting.next, struct delivery, link);
        list_remove(&d->link);
        list_push_back(&x->taken, &d->link);
        x->waiting_len--;
        x->waiting_bytes -= d->row.body.n;
    }
}

static void ask_over(struct deliveries *x, struct ask *a)
{
    struct query *q = a->query;
    struct node *n = x->node;
    struct json_w w;

    if (a->again != NULL && a->rc == 0 && !x->closed) {
        answer_run_fn *fn = q->forgotten ? NULL : q->fn.run;
        void *arg = q->arg;
        query_free(q);
        a->again(n, TAKE(a->found), fn, arg);
    } else if (a->again != NULL) {
        if (!q->forgotten) {
            triggers_refuse(n, a->rc == -ENOENT ? ANSWER_UNKNOWN_DELIVERY : ANSWER_INTERNAL,
                            a->rc == -ENOENT ? "there is no such delivery here" : err_name(a->rc),
                            q->fn.run, q->arg);
        }
        query_free(q);
    } else if (a->rc != 0) {
        query_refuse(q, a->rc == -ENOENT ? ANSWER_UNKNOWN_DELIVERY : ANSWER_INTERNAL, "%s",
                     a->rc == -ENOENT ? "there is no such delivery here" : err_name(a->rc));
    } else {
        if (a->found != NULL) {
            json_w_init(&w, &q->text, false);
            whole_json(a->found, &w);
        }
        query_text(q);
    }
    triggers_delivery_free(a->found);
    list_remove(&a->link);
    mem_free(a);
}

static void trip(struct deliveries *x);

static void trip_over(struct loop_work *w, int status)
{
    struct deliveries *x = CONTAINER_OF(w, struct deliveries, work);
    unsigned hidden = 0;

    x->rc = status != 0 ? status : x->rc;
    if (x->rc != 0 && log_limit_ok(&x->limit, loop_now_ms(x->node->loop), &hidden)) {
        log_warn("web hooks that came are not kept: %s",
                 status == 0 && x->db != NULL ? trigger_deliveries_error(x->db) : err_name(x->rc));
    }
    taken_free(x);
    LIST_EACH_SAFE (l, &x->asked) {
        struct ask *a = LIST_ITEM(l, struct ask, link);
        a->rc = status != 0 ? status : a->rc;
        ask_over(x, a);
    }
    x->busy = false; /* only now: an answer may bring new work, and the thread walks these lists */
    trip(x);
}

static void trip(struct deliveries *x)
{
    if (x->busy || x->closed || (list_empty(&x->waiting) && list_empty(&x->asks))) {
        return;
    }
    take(x);
    while (!list_empty(&x->asks)) {
        struct list *l = x->asks.next;
        list_remove(l);
        list_push_back(&x->asked, l);
    }
    x->busy = true;
    if (loop_work_start(&x->work, &x->node->owner, trip_work, trip_over) != 0) {
        base_out_of_memory("the web hooks that came");
    }
}

void triggers_deliveries_add(struct deliveries *x, struct delivery *d, enum delivery_result result,
                             const struct ulid *run, const char *detail)
{
    d->row.result = result;
    if (run != NULL) {
        ulid_format(*run, d->run);
    }
    if (detail[0] != '\0') {
        (void)str_copy(d->detail, sizeof d->detail, str_of(detail));
    }
    point(d, d->row.body.n);
    if (x->db == NULL || x->waiting_len >= WAITING_MAX ||
        x->waiting_bytes + d->row.body.n > WAITING_BYTES_MAX || job_store_is_full(x->node->store)) {
        triggers_delivery_free(d);
        return;
    }
    list_push_back(&x->waiting, &d->link);
    x->waiting_len++;
    x->waiting_bytes += d->row.body.n;
    trip(x);
}

/* ---- questions ---- */

static struct ask *ask_new(struct deliveries *x, struct query *q)
{
    struct ask *a = base_new(sizeof *a, "a question");

    a->query = q;
    list_init(&a->link);
    list_push_back(&x->asks, &a->link);
    return a;
}

void triggers_deliveries(struct node *n, struct str job, struct str hook, size_t limit,
                         answer_text_fn *fn, void *arg)
{
    struct ask *a = ask_new(triggers_hooks_deliveries(n), query_new(n, fn, arg));

    (void)str_copy(a->job, sizeof a->job, job);
    (void)str_copy(a->hook, sizeof a->hook, hook);
    a->limit = limit;
    trip(triggers_hooks_deliveries(n));
}

/* An id that is none finds nothing. */
static void ask_for(struct ask *a, struct str id)
{
    if (str_copy(a->id, sizeof a->id, id) != 0 || id.n == 0) {
        (void)str_copy(a->id, sizeof a->id, STR("-"));
    }
}

void triggers_delivery(struct node *n, struct str id, answer_text_fn *fn, void *arg)
{
    ask_for(ask_new(triggers_hooks_deliveries(n), query_new(n, fn, arg)), id);
    trip(triggers_hooks_deliveries(n));
}

void triggers_deliveries_again(struct deliveries *x, struct str id, deliveries_again_fn *again,
                               answer_run_fn *fn, void *arg)
{
    struct query *q = query_new(x->node, NULL, arg);
    struct ask *a = ask_new(x, q);

    q->fn.run = fn;
    a->again = again;
    ask_for(a, id);
    trip(x);
}

/* ---- start and end ---- */

struct deliveries *triggers_deliveries_start(struct node *n)
{
    struct deliveries *x = base_new(sizeof *x, "the web hooks that came");
    char dir[SETTINGS_PATH_MAX + 16];
    struct err e = { 0 };

    x->node = n;
    x->limit = (struct log_limit){ .period_ms = 60000, .burst = 5 };
    list_init(&x->waiting);
    list_init(&x->asks);
    list_init(&x->taken);
    list_init(&x->asked);
    (void)snprintf(dir, sizeof dir, "%s/db", n->settings.node.data_dir);
    if (trigger_deliveries_open(dir, &x->db, &e) != 0) {
        log_warn("web hooks that come are not kept: %s", err_text(&e));
        x->db = NULL;
    }
    return x;
}

void triggers_deliveries_close(struct deliveries *x)
{
    x->closed = true;
}

void triggers_deliveries_free(struct deliveries *x)
{
    if (x == NULL) {
        return;
    }
    while (!list_empty(&x->waiting)) {
        take(x);
        (void)write_taken(x);
        taken_free(x);
    }
    LIST_EACH_SAFE (l, &x->asks) {
        struct ask *a = LIST_ITEM(l, struct ask, link);
        query_free(a->query);
        mem_free(a);
    }
    x->db = trigger_deliveries_close(x->db);
    mem_free(x);
}
