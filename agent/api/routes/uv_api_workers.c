/*
 * Workers are listed across the cluster. Requests to read or stop a worker, or for its log, go to
 * the node that the worker's id names.
 *
 *   log: open and read a chunk (pool) ─> write ─> read a chunk (pool) ─> … ─> end
 */
#include <errno.h>

#include "agent/api/api_internal.h"

enum { WORKER_JSON_MAX = 64 * 1024, CHUNK = 32 * 1024 };

void api_worker_list(struct api_call *c)
{
    static const char *const names[] = { "job", "node", "all", NULL };
    AUTO_BUF struct buf own = BUF_INIT(API_JSON_MAX);
    char job[RUN_JOB_CAP];
    char node[RUN_NODE_CAP];
    bool all = false;
    struct json_w w;
    struct err e;

    if (!api_query_known(c, names) || !api_query_job(c, job) ||
        !api_query_text(c, "node", "a node's name", node, sizeof node)) {
        return;
    }
    if (api_query_flag(c->head->query, "all", &all, &e) != 0) {
        api_fail(c, 400, "bad_request", "%s", e.text);
        return;
    }
    json_w_begin(&w, &own);
    json_kv_arr(&w, "workers");
    if (node[0] == '\0' || base_is_self(c->api->node, str_of(node))) {
        executor_workers_json(c->api->node, str_of(job), all, &w);
    }
    json_w_end(&w);
    json_w_end(&w);
    api_send_all(c, &own);
}

/* ---- a single worker ---- */

static bool worker_write(struct api_call *c, struct ulid id, struct buf *out)
{
    struct json_w w;

    json_w_init(&w, out, false);
    return executor_worker_json(c->api->node, id, &w);
}

/* Returns true if the token's prefix covers the job of this worker, which is given as JSON. */
static bool token_sees(const struct api_call *c, struct str worker)
{
    AUTO_JSON struct json_doc *doc = NULL;

    return c->caller.prefix[0] == '\0' ||
           (json_parse(worker.p, worker.n, NULL, &doc, NULL) == 0 &&
            str_starts(str_of(json_text(json_root(doc), "job")), c->caller.prefix));
}

/* Finds the path's worker on this node. Returns false after sending an error response, or after
 * forwarding the request to the worker's node. A worker outside the token's prefix gets a 404. */
static bool worker_here(struct api_call *c, struct ulid *ret)
{
    static const char *const none[] = { NULL };
    AUTO_BUF struct buf worker = BUF_INIT(WORKER_JSON_MAX);

    if (!api_query_known(c, none)) {
        return false;
    }
    if (ulid_parse(str_of(c->param), ret) == 0) {
        if (worker_write(c, *ret, &worker) && token_sees(c, buf_str(&worker))) {
            return true;
        }
        const struct member *m = member_find_live_by_id(c->api->node, ulid_node(*ret));
        if (m != NULL && !api_is_hop(c)) {
            api_proxy(c, m->name);
            return false;
        }
    }
    api_fail(c, 404, "unknown_worker", "no worker '%.64s'", c->param);
    return false;
}

void api_worker_get(struct api_call *c)
{
    struct buf b = BUF_INIT(WORKER_JSON_MAX);
    struct ulid id;

    if (worker_here(c, &id)) {
        (void)worker_write(c, id, &b);
        api_send_json(c, 200, &b);
    }
}

void api_worker_stop(struct api_call *c)
{
    struct buf b = BUF_INIT(WORKER_JSON_MAX);
    struct ulid id;

    if (worker_here(c, &id)) {
        (void)executor_worker_stop(c->api->node, id);
        (void)worker_write(c, id, &b); /* works even if it has just ended */
        api_send_json(c, 200, &b);
    }
}

/* ---- a worker's log ---- */

/* The request's state, which is also its pool job. */
struct reader {
    struct sandbox_output *out;
    bool begun;
    uint64_t pos;
    uint64_t end; /* the log's size at the start; a worker may write faster than a client reads */
    size_t n;
    int rc;
    char piece[CHUNK];
};

static void reader_release(void *arg)
{
    struct reader *r = arg;

    (void)sandbox_output_free(r->out);
}

static void work_read(void *job)
{
    struct reader *r = job;
    struct sandbox_output_stat stat = { .total = 0 };

    r->n = 0;
    if (!r->begun) {
        r->rc = sandbox_output_stat(r->out, SANDBOX_STDERR, &stat, NULL);
        r->end = stat.total;
        r->begun = true;
    }
    if (r->rc == 0) {
        r->rc = sandbox_output_read(r->out, SANDBOX_STDERR, &r->pos, r->piece, CHUNK, &r->n, NULL);
    }
}

static void was_read(void *arg);

static void read_more(void *arg, struct http_req *req)
{
    struct api_call *c = arg;

    if (c->state != NULL) {
        api_state_work(c, work_read, was_read);
    }
}

static void was_read(void *arg)
{
    struct api_call *c = arg;
    const struct reader *r = c->state;

    if (r->rc != 0) {
        c->on_stop = NULL;
        http_res_abort(c->req);
        return;
    }
    const bool room = r->n == 0 || http_res_write(c->req, r->piece, r->n);
    if (r->n == 0 || r->pos >= r->end) {
        c->on_stop = NULL;
        http_res_end(c->req);
    } else if (room) {
        read_more(c, c->req);
    }
}

void api_worker_logs(struct api_call *c)
{
    static const char type[] = "text/plain; charset=utf-8";
    struct ulid id;
    struct reader *r = worker_here(c, &id) ? api_reader_new(c, sizeof *r, reader_release) : NULL;

    if (r == NULL) {
        return;
    }
    int rc = executor_worker_log(c->api->node, id, &r->out, NULL);
    if (rc == -ENOENT) {
        api_send_text(c, 200, type, STR(""));
        return;
    }
    if (rc != 0) {
        api_fail(c, 500, "internal", "the log could not be read: %s", err_name(rc));
        return;
    }
    c->on_stop = api_abort;
    api_headers(c);
    http_res_begin(c->req, 200, type, read_more, c);
    read_more(c, c->req);
}
