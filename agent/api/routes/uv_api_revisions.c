/*
 * A job's revisions, and the rollback to one of them. A node stores only the revisions that it has
 * seen, so both routes ask all members.
 *
 *   rollback:  all nodes' revisions ─> preview of the chosen one ─> put, as the caller
 */
#include <stdio.h>

#include "agent/api/api_internal.h"
#include "agent/api/api_merge.h"

/* Writes this node's part of the list. */
static void write_revisions(struct buf *out, const struct job *const *jobs, size_t len)
{
    struct json_w w;

    json_w_begin(&w, out);
    json_kv_arr(&w, "revisions");
    for (size_t i = 0; i < len; i++) {
        json_w_obj(&w);
        api_job_write_members(&w, jobs[i]);
        json_w_end(&w);
    }
    json_w_end(&w);
    json_w_end(&w);
}

/* ---- the list ---- */

static void send_list(void *arg, const struct answer_error *error, const struct job *const *jobs,
                      size_t len, const char *next)
{
    struct buf own = BUF_INIT(API_JSON_MAX);

    if (error != NULL) {
        api_fail_node(arg, error);
        return;
    }
    write_revisions(&own, jobs, len);
    api_send_all(arg, &own);
}

void api_revision_list(struct api_call *c)
{
    static const char *const names[] = { "limit", "after", NULL };
    uint64_t after = 0;
    size_t limit = 0;
    struct err e;

    if (!api_query_known(c, names)) {
        return;
    }
    if (api_query_limit(c->head->query, &limit, &e) != 0 ||
        api_query_u64(c->head->query, "after", 1, UINT32_MAX, UINT32_MAX, &after, &e) != 0) {
        api_fail(c, 400, "bad_request", "%s", e.text);
        return;
    }
    /* One more than a page tells the merge whether there is a next page. */
    limit = (limit < API_REVISIONS_PAGE ? limit : API_REVISIONS_PAGE) + 1;
    node_job_list_revisions(c->api->node, str_of(c->param), (uint32_t)after, limit, send_list, c);
}

/* ---- the rollback ---- */

struct rollback {
    uint64_t to; /* 0: the revision before the current one */
    uint32_t if_match;
    bool is_forced;
    struct buf document;
};

static void release_rollback(void *arg)
{
    buf_release(&((struct rollback *)arg)->document);
}

static int parse_request(const struct api_call *c, struct rollback *ret, struct err *e)
{
    *ret = (struct rollback){ .document = BUF_INIT(API_JSON_MAX) };
    int rc = api_query_u64(c->head->query, "to", 1, INT32_MAX, 0, &ret->to, e);
    rc = rc == 0 ? api_query_flag(c->head->query, "force", &ret->is_forced, e) : rc;
    return rc == 0 ? api_job_read_if_match(c, &ret->if_match, e) : rc;
}

static uint32_t compute_cursor(const struct rollback *r)
{
    return r->to != 0 ? (uint32_t)r->to + 1 : UINT32_MAX;
}

static void send_result(void *arg, const struct answer_error *error, const struct job *job,
                        bool created, bool changed)
{
    struct api_call *c = arg;
    const struct rollback *r = c->state;
    struct buf out = BUF_INIT(API_JSON_MAX);
    struct json_w w;

    if (error != NULL) {
        api_fail_node(c, error);
        return;
    }
    json_w_begin(&w, &out);
    json_kv_u64(&w, "restored", r->to);
    json_kv_bool(&w, "changed", changed);
    json_kv_obj(&w, "job");
    api_job_write_members(&w, job);
    json_w_end(&w);
    json_w_end(&w);
    api_send_json(c, 200, &out);
}

static void put_previewed(void *arg, const struct answer_error *error, struct str text)
{
    struct api_call *c = arg;
    const struct rollback *r = c->state;
    AUTO_JSON struct json_doc *preview = NULL;

    if (error != NULL) {
        api_fail_node(c, error);
    } else if (json_parse(text.p, text.n, &api_merge_limits, &preview, NULL) != 0) {
        api_fail(c, 503, "queue_full", "out of memory");
    } else if (!r->is_forced && json_get(json_root(preview), "missing") != NULL) {
        api_fail(c, 409, "revision_incomplete",
                 "revision %u needs the %s, which is gone: restore it, or use 'agent rollback "
                 "--force'",
                 (unsigned)r->to, json_text(json_root(preview), "missing"));
    } else {
        node_job_put(c->api->node, &c->caller, str_of(c->param), buf_str(&r->document), r->if_match,
                     send_result, c);
    }
}

/* Returns the revision to restore, and completes *r. Returns NULL after sending an error. */
static const struct json *choose_revision(struct api_call *c, struct rollback *r,
                                          const struct json *list)
{
    const struct json *found = json_first(list, "revisions");
    struct str silent;

    if (r->to == 0 && found == NULL) {
        api_fail(c, 404, "unknown_job", "there is no such job");
        return NULL;
    }
    if (r->to == 0) {
        const uint32_t current = (uint32_t)json_count(found, "revision");
        r->if_match = r->if_match != 0 ? r->if_match : current;
        r->to = current - 1;
        found = found->next;
    }
    if (found != NULL && json_count(found, "revision") == r->to) {
        return found;
    }
    if (r->to == 0) {
        api_fail(c, 404, "unknown_revision", "the job has no earlier revision");
    } else if (json_str(json_first(list, "partial"), &silent)) {
        api_fail(c, 503, "node_unreachable",
                 "revision %u was not found; it may be on the node %s, which did not send "
                 "its revisions",
                 (unsigned)r->to, silent.p);
    } else {
        api_fail(c, 404, "unknown_revision",
                 "no node has revision %u of this job (see 'agent revisions')", (unsigned)r->to);
    }
    return NULL;
}

static void preview_revision(struct api_call *c, struct str merged)
{
    struct rollback *r = api_state_new(c, sizeof *r, release_rollback);
    AUTO_JSON struct json_doc *list = NULL;
    struct json_w w;

    if (r == NULL) {
        return;
    }
    (void)parse_request(c, r, NULL); /* the handler has checked it */
    if (json_parse(merged.p, merged.n, &api_merge_limits, &list, NULL) != 0) {
        api_fail(c, 503, "queue_full", "out of memory");
        return;
    }
    const struct node_preview_args args = { .document = choose_revision(c, r, json_root(list)) };
    if (args.document != NULL) {
        json_w_init(&w, &r->document, false);
        json_w_value(&w, args.document);
        node_job_preview(c->api->node, &c->caller, str_of(c->param), &args, put_previewed, c);
    }
}

static void ask_members(void *arg, const struct answer_error *error, const struct job *const *jobs,
                        size_t len, const char *next)
{
    AUTO_BUF struct buf own = BUF_INIT(API_JSON_MAX);
    struct api_call *c = arg;
    char target[API_PARAM_CAP + 64];
    struct rollback r;

    if (error != NULL) {
        api_fail_node(c, error);
        return;
    }
    (void)parse_request(c, &r, NULL); /* the handler has checked it */
    (void)snprintf(target, sizeof target, "/v1/jobs/%s/revisions?limit=2&after=%u", c->param,
                   compute_cursor(&r));
    write_revisions(&own, jobs, len);
    api_get_from_all(c, target, buf_str(&own), preview_revision);
}

void api_job_rollback(struct api_call *c)
{
    static const char *const names[] = { "to", "force", NULL };
    struct rollback r;
    struct err e;

    if (!api_query_known(c, names)) {
        return;
    }
    if (parse_request(c, &r, &e) != 0) {
        api_fail(c, 400, "bad_request", "%s", e.text);
    } else if (!job_name_ok(str_of(c->param))) {
        api_fail(c, 404, "unknown_job", "there is no such job");
    } else {
        node_job_list_revisions(c->api->node, str_of(c->param), compute_cursor(&r), 2, ask_members,
                                c);
    }
}
