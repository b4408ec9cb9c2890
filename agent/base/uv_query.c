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

    q->forgotten = true;
    list_remove(&q->link);
}

struct query *query_new(struct node *n, answer_text_fn *fn, void *arg)
{
    struct query *q = base_open(&n->scope, sizeof *q, query_release);

    q->node = n;
    q->arg = arg;
    q->fn.text = fn;
    buf_init(&q->text, QUERY_TEXT_MAX);
    list_push_back(&n->queries, &q->link);
    scope_hook_add(scope_of(q), &q->unlink, query_unlink, q);
    return q;
}

void query_free(struct query *q)
{
    (void)scope_end(scope_of(q));
}

void query_answer(struct query *q)
{
    int rc = buf_error(&q->text);

    if (q->error.code == ANSWER_OK && rc != 0) {
        q->error.code = ANSWER_INTERNAL;
        (void)snprintf(q->error.detail, sizeof q->error.detail, "no room for the answer: %s",
                       err_name(rc));
    }
    if (!q->forgotten) {
        q->fn.text(q->arg, q->error.code != ANSWER_OK ? &q->error : NULL, buf_str(&q->text));
    }
    query_free(q);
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
    LIST_EACH (pos, &n->queries) {
        struct query *q = LIST_ITEM(pos, struct query, link);
        q->forgotten = q->forgotten || q->arg == arg;
    }
    BASE_NOTIFY(n, forget, n, arg);
}

void query_not_durable(struct query *q, int status)
{
    query_refuse(q, status == -ENOSPC ? ANSWER_DISK_FULL : ANSWER_INTERNAL,
                 "it could not be made durable: %s", err_name(status));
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
