/* The list of a job's revisions. A node stores only those that it has seen, so all members are
 * asked. */
#include "agent/api/api_internal.h"
#include "agent/api/api_merge.h"

void api_revisions_write(const struct api_call *c, struct buf *out, const struct job *const *jobs,
                         size_t len)
{
    struct json_w w;

    json_w_begin(&w, out);
    json_kv_arr(&w, "revisions");
    for (size_t i = 0; i < len; i++) {
        json_w_obj(&w);
        api_job_write_members(c, &w, jobs[i]);
        json_w_end(&w);
    }
    json_w_end(&w);
    json_w_end(&w);
}

static void send_list(void *arg, const struct answer_error *error, const struct job *const *jobs,
                      size_t len, const char *next)
{
    struct buf own = BUF_INIT(API_JSON_MAX);

    if (error != NULL) {
        api_fail_node(arg, error);
        return;
    }
    api_revisions_write(arg, &own, jobs, len);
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
