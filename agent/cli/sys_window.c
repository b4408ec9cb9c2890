#include "agent/cli/sys_window.h"

#include "common/mem.h"

enum { SLOW_MS = 10 };

struct sent {
    struct list link;
    struct cli_http *h; /* NULL: no connection could be had, so fn itself sends the request */
    struct cli_request req;
    char *target, *headers, *body;
    cli_window_fn *fn;
    void *item;
};

void cli_window_init(struct cli_window *w, struct cli_ctx *ctx)
{
    *w = (struct cli_window){ .ctx = ctx };
    list_init(&w->sent);
}

static struct sent *get_oldest(const struct cli_window *w)
{
    return LIST_ITEM(w->sent.next, struct sent, link);
}

static void read_oldest(struct cli_window *w)
{
    struct sent *s = get_oldest(w);
    struct err e = { .code = 0 };

    list_remove(&s->link);
    w->len--;
    cli_http_put_back(s->h);
    const int rc = s->fn(w->ctx, &s->req, s->item, &e);
    cli_http_forget_ahead(w->ctx->http);
    if (rc != 0 && w->rc == 0) {
        w->rc = rc;
        w->error = e;
    }
    mem_free(s->target);
    mem_free(s->headers);
    mem_free(s->body);
    mem_free(s->item);
    mem_free(s);
}

static bool must_read_first(struct cli_window *w)
{
    if (w->len == 0) {
        return false;
    }
    if (w->len == CLI_WINDOW_MAX || get_oldest(w)->h == NULL) {
        return true;
    }
    if (cli_http_is_connected(w->ctx->http)) {
        return false;
    }
    w->is_slow = w->is_slow || !cli_http_await_ahead(get_oldest(w)->h, SLOW_MS);
    return !w->is_slow;
}

int cli_window_add(struct cli_window *w, const struct cli_request *req, cli_window_fn *fn,
                   const void *item, size_t item_size)
{
    struct sent *s = mem_zalloc(sizeof *s);

    if (must_read_first(w)) {
        read_oldest(w);
    }
    s->req = *req;
    s->req.target = s->target = mem_strdup(req->target);
    s->req.headers = s->headers = mem_strdup(req->headers != NULL ? req->headers : "");
    s->req.body.p = s->body = mem_strndup(req->body.n != 0 ? req->body.p : "", req->body.n);
    s->fn = fn;
    s->item = mem_dup(item, item_size);
    if (cli_http_take(w->ctx, &s->h, NULL) == 0) {
        cli_http_send_ahead(s->h, &s->req);
    }
    list_push_back(&w->sent, &s->link);
    w->len++;
    return w->rc;
}

int cli_window_finish(struct cli_window *w, struct err *e)
{
    while (w->len != 0) {
        read_oldest(w);
    }
    if (w->rc != 0 && e != NULL) {
        *e = w->error;
    }
    return w->rc;
}
