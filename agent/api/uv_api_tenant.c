/* What operations do for a caller that is a tenant; api_tenant.h has the rules. */
#include <errno.h>
#include <stdio.h>

#include "agent/api/api_internal.h"

struct api_tenant api_tenant_of(const struct api_call *c)
{
    return (struct api_tenant){ .prefix = c->prefix,
                                .shared = c->api->node->settings.registry.shared,
                                .tokens = c->api->tokens };
}

bool api_tenant_sees(const struct api_call *c, const char *name)
{
    return !c->tenant || str_starts(str_of(name), c->prefix);
}

char *api_tenant_jobs(const struct api_call *c, char job[RUN_JOB_CAP])
{
    _Static_assert(TOKEN_TENANT_MAX + 2 <= RUN_JOB_CAP, "the prefix and a star");
    if (c->tenant && job[0] == '\0') {
        (void)snprintf(job, RUN_JOB_CAP, "%.*s*", TOKEN_TENANT_MAX, c->prefix);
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

bool api_tenant_may_apply(const struct api_call *c, const struct job *job,
                          struct job_problems *problems, struct answer_error *ret)
{
    const struct api_tenant t = api_tenant_of(c);
    struct trigger_set *triggers = NULL;
    struct err e = { 0 };

    if (!c->tenant) {
        return true;
    }
    problems->n = problems->more = 0;
    int rc = triggers_parse(job, &triggers, &e);
    rc = rc == 0 ? api_tenant_check(&t, job, triggers, problems, &e) : rc;
    (void)trigger_set_unref(triggers);
    if (rc != 0) {
        *ret = (struct answer_error){ .code = rc == -EINVAL ? ANSWER_FORBIDDEN : ANSWER_INTERNAL,
                                      .problems = rc == -EINVAL ? problems : NULL };
        (void)snprintf(ret->detail, sizeof ret->detail, "%s", err_text(&e));
    }
    return rc == 0;
}

/* A sixteenth of what the shared table takes: no tenant fills it for the others. */
bool api_tenant_has_room(struct api_call *c, unsigned type, size_t bytes)
{
    const unsigned most_mib = type == TABLE_JOB ? 4 : 1;

    if (c->tenant && node_rows_bytes(c->api->node, type, c->prefix, c->param) + bytes >
                         (uint64_t)most_mib << 20) {
        api_fail(c, 507, "table_full", "a tenant's %s may have %u MiB together: delete some first",
                 type == TABLE_JOB ? "job documents" : "secrets", most_mib);
        return false;
    }
    return true;
}

bool api_tenant_may_tag(struct api_call *c)
{
    const uint32_t most = table_type_info(TABLE_TAG)->rows_bytes / 16;
    struct image_route route;
    char key[IMAGE_REF_CAP];
    char text[128];

    if (!c->tenant || !str_eqs(c->head->method, "PUT") ||
        image_route_parse(c->head->path, &route, NULL) != 0 || route.kind != IMAGE_ROUTE_MANIFEST ||
        (route.ref.tag[0] == '\0' && c->head->query.n == 0)) {
        return true;
    }
    (void)snprintf(key, sizeof key, "%s:%s", route.ref.repository, route.ref.tag);
    if (node_rows_bytes(c->api->node, TABLE_TAG, c->prefix, key) <= most) {
        return true;
    }
    (void)snprintf(text, sizeof text,
                   "a tenant's tags may have %u KiB together: remove some first (agent images rm)",
                   most >> 10);
    c->api->opt.registry_error(c->req, 507, "DENIED", text);
    return false;
}

void api_tenant_answer(struct api_call *c, const struct answer_error *error, struct str text,
                       void (*show)(const struct api_tenant *t, struct str text, struct buf *out))
{
    const struct api_tenant t = api_tenant_of(c);
    struct buf b = BUF_INIT(API_JSON_MAX);

    if (error != NULL || !c->tenant) {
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

    json_w_init(&w, c->tenant ? &whole : out, false);
    node_self_json(c->api->node, &w);
    if (c->tenant) {
        api_tenant_show_node(&t, buf_str(&whole), out);
    }
}
