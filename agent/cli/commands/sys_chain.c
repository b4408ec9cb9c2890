/* inspect --tree: finds the root cause of a run, and all runs that the root caused directly or
 * indirectly. */
#include "agent/cli/sys_cli.h"

enum { LINES_MAX = 1000, DEPTH_MAX = 100 };

/* One level of the tree walk: the runs that one run caused, newest first. */
struct level {
    struct json_doc *doc;
    size_t left; /* how many of them are not written yet */
};

struct chain {
    struct cli_ctx *ctx;
    struct json_w w; /* writes the runs in display order, each with its depth */
    size_t lines, depth;
    struct level levels[DEPTH_MAX];
};

/* Follows each run to the run that caused it, and puts the record of the first run of that chain
 * into *top. *top stays NULL if no run caused `run`, or that run was deleted or is hidden from this
 * token. */
static void climb(struct cli_ctx *ctx, const struct json *run, struct json_doc **top)
{
    for (size_t i = 1; i < DEPTH_MAX; i++) {
        AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
        struct str parent = json_slice(json_get(run, "cause"), "run");
        struct json_doc *doc = NULL;
        struct err e;
        cli_target(&target, "/v1/runs/", parent, "");
        if (parent.n == 0 || cli_get(ctx, buf_cstr(&target), &doc, &e) != 0) {
            return;
        }
        (void)json_free(*top);
        *top = doc;
        run = json_root(doc);
    }
}

/* Writes a run to c->w, and pushes the list of the runs that it caused onto c->levels. */
static int enter(struct chain *c, const struct json *run, struct err *e)
{
    AUTO_BUF struct buf target = BUF_INIT(CLI_TARGET_MAX);
    struct json_doc *doc = NULL;

    json_w_obj(&c->w);
    json_kv_u64(&c->w, "depth", c->depth);
    json_w_members(&c->w, run, "");
    json_w_end(&c->w);
    c->lines++;
    cli_target(&target, "/v1/runs?limit=1000&parent=", json_slice(run, "id"), "");
    int rc = cli_get(c->ctx, buf_cstr(&target), &doc, e);
    if (rc == 0) {
        const struct json *runs = json_get(json_root(doc), "runs");
        c->levels[c->depth++] = (struct level){ doc, runs != NULL ? runs->count : 0 };
    }
    return rc;
}

int cli_chain(struct cli_ctx *ctx, const struct json *run, struct json_doc **ret, struct err *e)
{
    const struct json_limits limits = { .nodes_max = 1024 * LINES_MAX };
    AUTO_BUF struct buf text = BUF_INIT(CLI_ANSWER_MAX);
    AUTO_JSON struct json_doc *top = NULL;
    struct chain c = { .ctx = ctx };
    bool more = false;

    climb(ctx, run, &top);
    json_w_begin(&c.w, &text);
    json_kv_arr(&c.w, "runs");
    int rc = enter(&c, top != NULL ? json_root(top) : run, e);
    while (c.depth > 0) {
        struct level *l = &c.levels[c.depth - 1];
        const struct json *next = json_at(json_get(json_root(l->doc), "runs"), l->left - 1);
        if (rc == 0 && next != NULL && c.lines < LINES_MAX && c.depth < DEPTH_MAX) {
            l->left--;
            rc = enter(&c, next, e);
        } else {
            more = more || next != NULL;
            (void)json_free(l->doc);
            c.depth--;
        }
    }
    json_w_end(&c.w);
    json_kv_bool(&c.w, "more", more);
    json_w_end(&c.w);
    return rc != 0 ? rc : json_parse(text.data, text.len, &limits, ret, e);
}
