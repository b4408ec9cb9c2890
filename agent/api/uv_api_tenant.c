/* Helpers with which handlers restrict a tenant's requests. api_tenant.h has the rules. */
#include <stdio.h>

#include "agent/api/api_internal.h"

struct api_tenant api_tenant_of(const struct api_call *c)
{
    return (struct api_tenant){ .prefix = c->caller.prefix,
                                .shared = c->api->node->settings.registry.shared,
                                .tokens = c->api->tokens };
}

bool api_tenant_sees(const struct api_call *c, const char *name)
{
    return !c->caller.tenant || str_starts(str_of(name), c->caller.prefix);
}

char *api_tenant_jobs(const struct api_call *c, char job[RUN_JOB_CAP])
{
    _Static_assert(TOKEN_TENANT_MAX + 2 <= RUN_JOB_CAP, "the prefix and a star");
    if (c->caller.tenant && job[0] == '\0') {
        (void)snprintf(job, RUN_JOB_CAP, "%.*s*", TOKEN_TENANT_MAX, c->caller.prefix);
    }
    return job;
}

bool api_query_job(struct api_call *c, char dst[RUN_JOB_CAP])
{
    if (!api_query_text(c, "job", "a job's name", dst, RUN_JOB_CAP)) {
        return false;
    }
    (void)api_tenant_jobs(c, dst);
    return true;
}

int api_tenant_check_job(const struct node *n, const char *prefix, const struct job *job,
                         struct job_problems *problems, struct err *e)
{
    const struct api_tenant t = { prefix, n->settings.registry.shared, n->tokens };
    struct trigger_set *triggers = NULL;
    int rc = triggers_parse(job, &triggers, e);

    rc = rc == 0 ? api_tenant_check(&t, job, triggers, problems, e) : rc;
    (void)trigger_set_unref(triggers);
    return rc;
}

bool api_tenant_may_tag(struct api_call *c)
{
    enum { TAG_ROW_BYTES = 112 };
    struct image_route route;
    char key[IMAGE_REF_CAP];
    struct err e = { .code = 0 };

    if (!str_eqs(c->head->method, "PUT") || image_route_parse(c->head->path, &route, NULL) != 0 ||
        route.kind != IMAGE_ROUTE_MANIFEST || (route.ref.tag[0] == '\0' && c->head->query.n == 0)) {
        return true;
    }
    (void)snprintf(key, sizeof key, "%s:%s", route.ref.repository, route.ref.tag);
    if (base_rows_admit(c->api->node, c->caller.prefix, TABLE_TAG, str_of(key), TAG_ROW_BYTES,
                        &e) != 0) {
        c->api->opt.registry_error(c->req, 507, "DENIED", err_text(&e));
    }
    return e.code == 0;
}

void api_tenant_answer(struct api_call *c, const struct answer_error *error, struct str text,
                       void (*show)(const struct api_tenant *t, struct str text, struct buf *out))
{
    const struct api_tenant t = api_tenant_of(c);
    struct buf b = BUF_INIT(API_JSON_MAX);

    if (error != NULL || !c->caller.tenant) {
        api_answer_text(c, error, text);
        return;
    }
    show(&t, text, &b);
    api_send_json(c, 200, &b);
}

void api_self_write(const struct api_call *c, struct buf *out)
{
    const struct api_tenant t = api_tenant_of(c);
    AUTO_BUF struct buf whole = BUF_INIT(API_JSON_MAX);
    struct json_w w;

    json_w_init(&w, c->caller.tenant ? &whole : out, false);
    node_self_json(c->api->node, &w);
    if (c->caller.tenant) {
        api_tenant_show_node(&t, buf_str(&whole), out);
    }
}
