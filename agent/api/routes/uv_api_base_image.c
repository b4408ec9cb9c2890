/* POST /v1/images/base/{name}: what `agent push --from` needs to put layers on a base image. */
#include "agent/api/api_internal.h"
#include "agent/base/uv_tenants.h"
#include "common/share.h"

/* Checks that the caller may use this base image, and returns false after sending a 403. The base's
 * layers become readable in the caller's repository, so a token with a prefix gets only the images
 * that a tenant may run. */
static bool base_allowed(struct api_call *c, const struct image_ref *base)
{
    const struct api_tenant t = api_tenant_of(c);

    if (c->caller.prefix[0] == '\0') {
        return true;
    }
    if (base->digest.algo != DIGEST_NONE) { /* a digest matches in any repository */
        api_fail(c, 403, "forbidden_scope",
                 "a token with a prefix must name the base image by its tag, not its digest");
        return false;
    }
    if (!api_tenant_has_image(&t, str_of(base->repository))) {
        api_fail(c, 403, "forbidden_scope",
                 "the base image's repository must begin with '%s', or be one of registry.shared",
                 c->caller.prefix);
        return false;
    }
    return true;
}

/* Sends the base's description, a JSON object, with one more member. By these limits a client
 * refuses a folder before it reads the files. */
static void send_with_limits(void *arg, const struct answer_error *error, struct str text)
{
    struct api_call *c = arg;
    const struct settings *s = &c->api->node->settings;
    struct buf out = BUF_INIT(text.n + 256);
    struct json_w w;

    if (error != NULL) {
        api_fail_node(c, error);
        return;
    }
    (void)buf_addstr(&out, str_slice(text, 0, (size_t)str_rfind(text, '}')));
    (void)buf_adds(&out, ",\"limits\":");
    json_w_begin(&w, &out);
    json_kv_u64(&w, "store_bytes",
                c->caller.prefix[0] != '\0' ? share_left(s->image.max_bytes, 0, 0)
                                            : s->image.max_bytes);
    json_kv_u64(&w, "layer_bytes", s->image.layer_bytes);
    json_kv_u64(&w, "layer_entries", s->image.layer_entries);
    json_w_end(&w);
    (void)buf_addc(&out, '}');
    api_send_json(c, 200, &out);
}

/* A caller that may not have the base fetched gets its description from a node that has it. */
static void describe_base(struct api_call *c, const struct supply_base_args *args)
{
    const char *holder = args->stores_nothing && !api_is_hop(c)
                             ? supply_find_holder(c->api->node, args->base)
                             : NULL;

    if (holder != NULL) {
        api_proxy(c, holder);
    } else {
        supply_base_image(c->api->node, args, send_with_limits, c);
    }
}

void api_image_base(struct api_call *c)
{
    static const char *const names[] = { "from",      "dry_run",     "no_upstream",
                                         "refreshed", "same_tenant", NULL };
    char said[RUN_IMAGE_CAP];
    char name[RUN_IMAGE_CAP];
    struct err e = { .code = 0 };
    struct image_ref base;
    bool dry = false;
    bool no_upstream = false;
    bool same_tenant = false;
    bool is_refreshed = false;

    if (!api_query_known(c, names) || !api_query_text(c, "from", "an image", said, sizeof said)) {
        return;
    }
    if (api_query_flag(c->head->query, "dry_run", &dry, &e) != 0 ||
        api_query_flag(c->head->query, "no_upstream", &no_upstream, &e) != 0 ||
        api_query_flag(c->head->query, "same_tenant", &same_tenant, &e) != 0 ||
        api_query_flag(c->head->query, "refreshed", &is_refreshed, &e) != 0) {
        api_fail(c, 400, "bad_request", "%s", err_text(&e));
    } else if (!image_name_ok(str_of(c->param))) {
        api_fail(c, 400, "bad_request", "the path must end with a repository such as team/report");
    } else if (supply_name(c->api->node, str_of(said), name, &e) != 0 ||
               image_ref_parse(str_of(name), &base, &e) != 0) {
        api_fail(c, 400, "bad_request", "query parameter 'from': %s", err_text(&e));
    } else if (same_tenant && strcmp(base_tenant_of(c->api->node, str_of(base.repository)),
                                     base_tenant_of(c->api->node, str_of(c->param))) != 0) {
        api_fail(c, 409, "conflict", "the base image's repository belongs to another tenant");
    } else if (base_allowed(c, &base)) {
        const struct supply_base_args args = { .base = &base,
                                               .repository = dry ? "" : c->param,
                                               .refreshes = !dry && !no_upstream && !is_refreshed,
                                               .no_upstream = no_upstream,
                                               .stores_nothing =
                                                   !caller_has(&c->caller, TOKEN_PUSH) };
        describe_base(c, &args);
    }
}
