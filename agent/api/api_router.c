/* Finds a request's route among the rows of api_routes.h. */
#include "agent/api/api_routes.h"
#include "common/insist.h"

#define MERGE(how, name) .merge = API_MERGE_##how, .merge_key = (name)
#define WRITE .is_write = true
#define CALL .is_call = true
#define DATA .shows_data = true
#define ROW(verb, path, handler, needs, touches, ...) \
    { .method = (verb), \
      .pattern = (path), \
      .scopes = (needs), \
      .reach = API_REACH_##touches, \
      .tenant = API_TENANT_##__VA_ARGS__ },
const struct api_route api_routes[] = { API_ROUTES(ROW) };
const size_t api_routes_len = ARRAY_LEN(api_routes);

/* Splits the next segment off *rest, a path that begins with '/'. Returns false at its end. */
static bool segment_next(struct str *rest, struct str *ret)
{
    if (rest->n == 0) {
        return false;
    }
    struct str s = str_slice(*rest, 1, rest->n - 1);
    ptrdiff_t slash = str_find(s, '/');
    *ret = slash < 0 ? s : str_slice(s, 0, (size_t)slash);
    *rest = str_slice(s, ret->n, s.n - ret->n);
    return true;
}

/* Does the path fit the pattern? params gets the encoded texts of its parameters. */
static bool pattern_fits(const char *pattern, struct str path, struct str params[2])
{
    struct str want = str_of(pattern);
    struct str have = path;
    struct str w;
    struct str h;
    params[0] = params[1] = (struct str){ NULL, 0 };
    while (segment_next(&want, &w)) {
        struct str *param = &params[params[0].n != 0 ? 1 : 0];
        if (str_ends(w, "...}")) {
            *param = have.n > 0 ? str_slice(have, 1, have.n - 1) : have;
            return param->n > 0;
        }
        if (!segment_next(&have, &h)) {
            return false;
        }
        if (str_starts(w, "{")) {
            *param = h;
            if (h.n == 0) {
                return false;
            }
        } else if (!str_eq(w, h)) {
            return false;
        }
    }
    return have.n == 0;
}

static void allow_add(struct api_match *m, const char *method)
{
    size_t n = strlen(m->allow);
    struct str left = { method, strlen(method) };
    if (n > 0 && n + 2 < sizeof(m->allow)) {
        memcpy(m->allow + n, ", ", 3);
        n += 2;
    }
    (void)str_copy(m->allow + n, sizeof(m->allow) - n, left);
}

/* Percent-decodes the path's first parameter into m->param. Returns false if it is invalid, or if
 * it should be one segment and has an encoded slash, which would let it pretend to be two. */
static bool param_decode(const struct api_route *r, struct str raw, struct api_match *m)
{
    size_t n = 0;
    bool rest = m->second.n == 0 && strstr(r->pattern, "...}") != NULL;
    if (http1_unescape(raw, m->param, sizeof(m->param), &n) != 0) {
        return false;
    }
    struct str pieces = { m->param, n };
    struct str piece;
    while (str_split(&pieces, '/', &piece)) {
        if (piece.n == 0 || str_eqs(piece, ".") || str_eqs(piece, "..")) {
            return false;
        }
    }
    return rest || memchr(m->param, '/', n) == NULL;
}

/* Decodes "JOB/HOOK" into m->param. What follows is a function URL's own path. It may have empty
 * segments, but no "." or "..": a proxy might take such a path for that of another hook. */
static bool decode_hook(const struct api_route *r, struct str raw, struct api_match *m)
{
    char text[HTTP1_TARGET_MAX + 1];
    struct str rest = raw;
    struct str piece;
    size_t len = 0;

    (void)str_split(&rest, '/', &piece);
    (void)str_split(&rest, '/', &piece);
    if (!param_decode(r, str_slice(raw, 0, raw.n - rest.n), m) ||
        http1_unescape(rest, text, sizeof text, &len) != 0) {
        return false;
    }
    for (rest = (struct str){ text, len }; str_split(&rest, '/', &piece);) {
        if (str_among(piece, ". ..")) {
            return false;
        }
    }
    return true;
}

static bool takes_method(const struct api_route *r, struct str method)
{
    if (str_among(method, "GET HEAD")) {
        return strcmp(r->method, "GET") == 0;
    }
    return str_eqs(r->is_hook ? STR("POST") : method, r->method);
}

bool api_route_is_preview(const struct api_route *route, struct str query)
{
    bool is_dry = false;

    if (route != NULL && route->has_dry_run) {
        return api_query_flag(query, "dry_run", &is_dry, NULL) == 0 && is_dry;
    }
    return route != NULL && route->is_preview;
}

enum api_found api_route_find(struct str method, struct str path, struct api_match *ret)
{
    enum api_found found = API_NO_PATH;
    struct str params[2];
    memset(ret, 0, sizeof(*ret));
    if (path.n == 0 || path.p[0] != '/') {
        return API_BAD_PATH;
    }
    for (size_t i = 0; i < api_routes_len; i++) {
        const struct api_route *r = &api_routes[i];
        if (!pattern_fits(r->pattern, path, params)) {
            continue;
        }
        if (takes_method(r, method)) {
            ret->route = r;
            ret->second = params[1];
            if (r->is_hook) {
                return decode_hook(r, params[0], ret) ? API_FOUND : API_BAD_PATH;
            }
            return params[0].n == 0 || param_decode(r, params[0], ret) ? API_FOUND : API_BAD_PATH;
        }
        found = API_NO_METHOD;
        allow_add(ret, r->method);
        if (strcmp(r->method, "GET") == 0) {
            allow_add(ret, "HEAD");
        }
    }
    if (found == API_NO_METHOD) {
        allow_add(ret, "OPTIONS");
    }
    return found;
}
