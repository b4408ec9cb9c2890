/* The caches of jobs: listed and deleted on all nodes. */
#include "agent/api/api_internal.h"

static void caches_send(struct api_call *c, struct str job, struct str name, bool forget)
{
    AUTO_BUF struct buf own = BUF_INIT(API_JSON_MAX);
    int rc = node_caches(c->api->node, job, name, forget, &own);
    if (rc != 0) {
        api_fail(c, 503, "not_ready", "this node cannot reach its caches now: %s", err_name(rc));
    } else {
        api_send_all(c, &own);
    }
}

void api_cache_list(struct api_call *c)
{
    static const char *const names[] = { "job", NULL };
    char job[RUN_JOB_CAP];
    if (api_query_known(c, names) && api_query_job(c, job)) {
        caches_send(c, str_of(job), STR(""), false);
    }
}

void api_cache_delete(struct api_call *c)
{
    static const char *const none[] = { NULL };
    char name[API_PARAM_CAP];
    if (!api_query_known(c, none) || !api_param_second(c, name, sizeof(name))) {
        return;
    }
    const bool job_ok = str_is_name(str_of(c->param));
    if (!job_ok || (c->second.n != 0 && !str_is_name(str_of(name)))) {
        api_fail(c, 400, "bad_name", "invalid %s name '%.64s'", job_ok ? "cache" : "job",
                 job_ok ? name : c->param);
        return;
    }
    caches_send(c, str_of(c->param), str_of(name), true);
}
