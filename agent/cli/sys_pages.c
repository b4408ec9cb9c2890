/* Paginated lists: each page is printed before the next one is requested. */
#include <errno.h>
#include <string.h>
#include <unistd.h>

#include "agent/cli/sys_cli.h"
#include "common/form.h"

enum { PAGE = 1000, PARTIAL_MAX = 1024 * 1024 };

int cli_check_partial(const struct json *root, const char *items, int code)
{
    AUTO_BUF struct buf names = BUF_INIT(8192);

    cli_silent_nodes(&names, root);
    if (names.len == 0) {
        return code;
    }
    return cli_fail(CLI_EXIT_FAILED, "the list may lack %s from these nodes: %s", items,
                    buf_cstr(&names));
}

static bool is_unwanted(const struct cli_ctx *ctx, const struct cli_pages *p,
                        const struct json *item)
{
    if (p->filters_labels) {
        return cli_find_missing_label(&ctx->args, item) != NULL;
    }
    /* An ended debug run says "succeeded" whatever its command did, so it does not belong in a
     * selection by state. */
    return strstr(p->target, "state=") != NULL && json_get(item, "debug") != NULL &&
           str_eqs(json_slice(item, "state"), "succeeded");
}

/* Removes the unwanted elements from a page. Returns their number. */
static size_t filter_page(const struct cli_ctx *ctx, const struct cli_pages *p,
                          const struct json *root)
{
    struct json *list = root->child;
    size_t dropped = 0;

    while (list != NULL && !str_eqs(list->key, p->key)) {
        list = list->next;
    }
    for (struct json **at = list != NULL ? &list->child : NULL; at != NULL && *at != NULL;) {
        if (is_unwanted(ctx, p, *at)) {
            *at = (*at)->next;
            list->count--;
            dropped++;
        } else {
            at = &(*at)->next;
        }
    }
    return dropped;
}

/* Adds the names in a page's "partial" to `nodes`, each once and followed by a space. Returns true
 * if any was new. */
static bool collect_partial_nodes(struct buf *nodes, const struct json *root)
{
    const size_t before = nodes->len;
    struct str name;

    for (const struct json *v = json_first(root, "partial"); json_str(v, &name); v = v->next) {
        if (!str_among(name, buf_cstr(nodes))) {
            (void)buf_addf(nodes, "%.*s ", STR_ARG(name));
        }
    }
    return nodes->len != before;
}

/* Does the work of cli_each_page(), and collects the nodes whose part any page lacks. */
static int read_pages(struct cli_ctx *ctx, const struct cli_pages *p, cli_page_fn *fn, void *arg,
                      struct buf *partial, struct err *e)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    AUTO_BUF struct buf after = BUF_INIT(CLI_TARGET_MAX);

    for (uint64_t have = 0; p->limit == 0 || have < p->limit;) {
        uint64_t want = p->limit == 0 || p->limit - have > PAGE ? PAGE : p->limit - have;
        AUTO_JSON struct json_doc *doc = NULL;
        buf_reset(&target);
        (void)buf_addf(&target, "%s%climit=%llu", p->target,
                       strchr(p->target, '?') == NULL ? '?' : '&', (unsigned long long)want);
        if (after.len > 0) {
            (void)buf_addf(&target, "&after=%s", buf_cstr(&after));
        }
        int rc = cli_get(ctx, buf_cstr(&target), &doc, e);
        if (rc != 0) {
            return rc;
        }
        const struct json *root = json_root(doc);
        if (collect_partial_nodes(partial, root)) {
            ctx->has_partial_list = true;
            (void)cli_check_partial(root,
                                    json_get(root, "revisions") != NULL ? "revisions" : "runs", 0);
        }
        const size_t dropped = filter_page(ctx, p, root);
        const struct json *list = json_get(root, p->key);
        size_t got = list != NULL && list->type == JSON_ARRAY ? list->count : 0;
        struct str next = json_slice(root, "next");
        const bool is_last = next.n == 0 || got + dropped == 0;
        rc = got != 0 || (have == 0 && is_last) ? fn(ctx, root, arg, e) : 0;
        if (rc != 0 || is_last) {
            return rc;
        }
        have += got;
        buf_reset(&after);
        form_encode(&after, next);
    }
    return 1;
}

int cli_each_page(struct cli_ctx *ctx, const struct cli_pages *p, cli_page_fn *fn, void *arg,
                  struct err *e)
{
    AUTO_BUF struct buf partial = BUF_INIT(PARTIAL_MAX);

    return read_pages(ctx, p, fn, arg, &partial, e);
}

struct showing {
    const struct cli_pages *pages;
    struct json_w json; /* with -o json, all pages are merged into this one document */
    bool begun;
};

/* Returns a page as YAML. Later pages omit the line with the list's key, so that they continue the
 * first page's document. */
static struct str page_as_yaml(struct cli_ctx *ctx, const struct showing *s,
                               const struct json *root)
{
    struct json_w w;

    json_w_begin(&w, &ctx->out);
    json_kv_arr(&w, s->pages->key);
    json_w_elements(&w, json_get(root, s->pages->key));
    json_w_end(&w);
    json_w_end(&w);
    ctx->yaml_documents = 0;
    cli_convert(ctx);
    struct str text = buf_str(&ctx->out);
    size_t skip = s->begun ? (size_t)(str_find(text, '\n') + 1) : 0;
    return str_slice(text, skip, text.n - skip);
}

static int page_show(struct cli_ctx *ctx, const struct json *root, void *arg, struct err *e)
{
    struct showing *s = arg;

    if (ctx->view.format != CLI_FORMAT_JSON) {
        s->pages->view(&ctx->view, root);
        ctx->view.heads = false;
    } else if (!ctx->yaml) {
        if (!s->begun) {
            json_w_init(&s->json, &ctx->out, true);
            json_w_obj(&s->json);
            json_kv_arr(&s->json, s->pages->key);
        }
        json_w_elements(&s->json, json_get(root, s->pages->key));
        cli_text_json(&ctx->out, 0);
    }
    struct str text = ctx->yaml ? page_as_yaml(ctx, s, root) : buf_str(&ctx->out);
    if (buf_error(&ctx->out) != 0) {
        return err_say(e, -ENOBUFS, "the output does not fit in memory");
    }
    s->begun = true;
    int rc = cli_write(STDOUT_FILENO, text.p, text.n);
    buf_reset(&ctx->out);
    return rc == 0 ? 0 : err_set(e, rc, "cannot write to stdout");
}

/* Ends the JSON or YAML document, with the member "partial" if the list lacks some node's part. */
static void end_document(struct cli_ctx *ctx, struct showing *s, struct str partial)
{
    struct str name;

    if (ctx->yaml && partial.n == 0) {
        return;
    }
    if (ctx->yaml) { /* cli_print() converts this object into further lines of the document */
        json_w_begin(&s->json, &ctx->out);
        ctx->yaml_documents = 0;
    } else {
        json_w_end(&s->json);
    }
    if (partial.n != 0) {
        json_kv_arr(&s->json, "partial");
        while (str_split(&partial, ' ', &name)) {
            json_w_str(&s->json, name);
        }
        json_w_end(&s->json);
    }
    json_w_end(&s->json);
    (void)buf_addc(&ctx->out, '\n');
    cli_text_json(&ctx->out, 0);
}

int cli_show_pages(struct cli_ctx *ctx, const struct cli_pages *p)
{
    size_t widths[CLI_COLUMNS_MAX] = { 0 };
    AUTO_BUF struct buf partial = BUF_INIT(PARTIAL_MAX);
    struct showing s = { .pages = p };
    struct err e;

    ctx->view.widths = widths;
    int rc = read_pages(ctx, p, page_show, &s, &partial, &e);
    ctx->view.widths = NULL;
    if (rc < 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    if (ctx->view.format == CLI_FORMAT_JSON) {
        end_document(ctx, &s, buf_str(&partial));
        if (cli_print(ctx, CLI_EXIT_OK) != CLI_EXIT_OK) {
            return CLI_EXIT_FAILED;
        }
    }
    if (rc == 1 && !cli_args_has(&ctx->args, "limit")) {
        (void)cli_fail(0, "there are more than these %llu %s: -n 0 lists all",
                       (unsigned long long)p->limit, p->key);
    }
    return ctx->has_partial_list ? CLI_EXIT_FAILED : CLI_EXIT_OK;
}

int cli_show_list(struct cli_ctx *ctx, const char *target,
                  void (*view)(struct cli_view *v, const struct json *root), const char *advice)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct err e;

    if (cli_get(ctx, target, &doc, &e) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "%s", e.text);
    }
    view(&ctx->view, json_root(doc));
    int code = cli_print(ctx, CLI_EXIT_OK);
    const bool more = json_flag(json_root(doc), "more");
    if (more && code == CLI_EXIT_OK && !cli_args_has(&ctx->args, "limit")) {
        (void)cli_fail(0, "the list is cut short: %s", advice);
    }
    return cli_check_partial(json_root(doc), "entries", code);
}
