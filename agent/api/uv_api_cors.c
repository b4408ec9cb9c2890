/* The CORS headers of a web hook that has "origins". api_hook() answers its preflights. */
#include "agent/api/api_internal.h"

bool api_hook_admit_origin(struct api_call *c)
{
    const struct str origin = http1_header(c->head, "Origin");
    struct triggers_hook_call call = { .method = c->head->method };
    struct str names = str_of(c->param);

    (void)str_split(&names, '/', &call.job);
    (void)str_split(&names, '/', &call.hook);
    const char *listed = triggers_get_hook_http_options(c->api->node, &call).origins;
    if (origin.n == 0 || listed == NULL || !str_matches(origin, str_of(listed))) {
        return false;
    }
    const struct str allowed = str_among(origin, listed) ? origin : STR("*");
    http_res_headerf(c->req, "Access-Control-Allow-Origin", "%.*s", STR_ARG(allowed));
    /* Any site can get the origin "null", so it may not read what a user's cookies give. */
    if (!str_among(allowed, "* null")) {
        http_res_header(c->req, "Access-Control-Allow-Credentials", "true");
    }
    c->has_listed_origin = true;
    return true;
}

bool api_hook_owns_header(const struct api_call *c, struct str name)
{
    return c->has_listed_origin && (str_ieqs(name, "Access-Control-Allow-Origin") ||
                                    str_ieqs(name, "Access-Control-Allow-Credentials"));
}
