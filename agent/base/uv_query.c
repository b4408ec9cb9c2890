/* Queries: requests from the API and from peers, from the call to the response. */
#include <errno.h>
#include <stdarg.h>
#include <stdio.h>

#include "agent/base/uv_base.h"
#include "common/mem.h"

static void query_release(void *p)
{
    struct query *q = p;

    buf_release(&q->text);
    mem_free(q->problems);
    mem_free(q->state);
}

static void query_unlink(void *arg)
{
    struct query *q = arg;

    q->fn.text = NULL;
    list_remove(&q->link);
}

struct query *query_new(struct node *n, answer_text_fn *fn, void *arg)
{
    struct query *q = scope_open(&n->scope, sizeof *q, query_release);

    q->node = n;
    q->arg = arg;
    q->fn.text = fn;
    buf_init(&q->text, QUERY_TEXT_MAX);
    list_push_back(&n->queries, &q->link);
    scope_hook_add(scope_of(q), &q->unlink, query_unlink, q);
    return q;
}

struct query *query_new_cancellable(struct node *n, answer_text_fn *fn, void *arg)
{
    struct query *q = query_new(n, fn, arg);

    q->is_cancellable = true;
    return q;
}

void query_free(struct query *q)
{
    (void)scope_end(scope_of(q));
}

void query_answer_text(void *arg, const struct answer_error *error, struct str text)
{
    struct query *q = arg;

    if (q->fn.text != NULL) {
        q->fn.text(q->arg, error, text);
    }
    query_free(q);
}

void query_answer_run(void *arg, const struct answer_error *error, const struct run *run,
                      bool replayed)
{
    struct query *q = arg;

    if (q->fn.run != NULL) {
        q->fn.run(q->arg, error, run, replayed);
    }
    query_free(q);
}

void query_answer_job(void *arg, const struct answer_error *error, const struct job *job,
                      bool created, bool changed)
{
    struct query *q = arg;

    if (q->fn.job != NULL) {
        q->fn.job(q->arg, error, job, created, changed);
    }
    query_free(q);
}

void query_answer(struct query *q)
{
    int rc = buf_error(&q->text);

    if (q->error.code == ANSWER_OK && rc != 0) {
        q->error.code = ANSWER_INTERNAL;
        (void)snprintf(q->error.detail, sizeof q->error.detail,
                       "cannot build the response, which may be too large: %s", err_name(rc));
    }
    query_answer_text(q, q->error.code != ANSWER_OK ? &q->error : NULL, buf_str(&q->text));
}

static void answer_later(void *q)
{
    query_answer(q);
}

void query_text(struct query *q)
{
    scope_defer_post(scope_of(q), &q->later, answer_later, q);
}

void query_refuse(struct query *q, enum answer_code code, const char *fmt, ...)
{
    va_list ap;

    q->error.code = code;
    q->error.retry_after_s = code == ANSWER_STARTING ? 1 : 0;
    va_start(ap, fmt);
    (void)vsnprintf(q->error.detail, sizeof q->error.detail, fmt, ap);
    va_end(ap);
    query_text(q);
}

void query_forget(struct node *n, const void *arg)
{
    struct list gone; /* collected first, because the end of one query may end others */

    list_init(&gone);
    LIST_EACH_SAFE (pos, &n->queries) {
        if (LIST_ITEM(pos, struct query, link)->arg == arg) {
            list_remove(pos);
            list_push_back(&gone, pos);
        }
    }
    while (!list_empty(&gone)) {
        struct query *q = LIST_ITEM(gone.next, struct query, link);
        query_unlink(q);
        if (q->is_cancellable) {
            query_free(q);
        }
    }
    BASE_NOTIFY(n, forget, n, arg);
}

void query_not_durable(struct query *q, int status)
{
    query_refuse(q, status == -ENOSPC ? ANSWER_DISK_FULL : ANSWER_INTERNAL,
                 "the change could not be written to disk: %s", err_name(status));
}

void query_written(void *arg, int status)
{
    struct query *q = arg;

    if (status != 0) {
        query_not_durable(q, status);
        return;
    }
    (void)buf_adds(&q->text, "{}");
    query_text(q);
}
