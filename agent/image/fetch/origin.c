/* Parses URLs, challenges, tokens and error responses. All input comes from a remote registry, so
 * it is bounded, and rejected when in doubt. */
#include "agent/image/origin.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "common/base64.h"
#include "common/form.h"
#include "common/insist.h"
#include "common/json.h"

/* ---- URLs ---- */

static bool host_ok(struct str s, bool v6)
{
    return s.n > 0 && (v6 ? str_has_only(s, STR_HEX_DIGITS ":.") : str_is_alnum_or(s, ".-_"));
}

/* Parses host, host:port, [v6] or [v6]:port. */
static int take_authority(struct str s, struct image_url *url)
{
    struct str host = s;
    struct str port = STR("");
    bool v6 = s.n > 0 && s.p[0] == '[';
    if (v6) {
        ptrdiff_t end = str_find(s, ']');
        if (end < 0) {
            return -EINVAL;
        }
        host = str_slice(s, 1, (size_t)end - 1);
        port = str_slice(s, (size_t)end + 1, s.n);
        if (port.n > 0 && port.p[0] != ':') {
            return -EINVAL;
        }
        port = str_slice(port, 1, port.n);
    } else {
        ptrdiff_t colon = str_rfind(s, ':');
        if (colon >= 0) {
            host = str_slice(s, 0, (size_t)colon);
            port = str_slice(s, (size_t)colon + 1, s.n);
        }
    }
    uint64_t number = url->https ? 443 : 80;
    if (!host_ok(host, v6) || str_copy(url->host, sizeof(url->host), host) < 0 ||
        (port.n > 0 && str_u64_in(port, 1, 65535, &number) < 0)) {
        return -EINVAL;
    }
    url->port = (uint16_t)number;
    return 0;
}

int image_url_parse(struct str s, struct image_url *ret, struct err *e)
{
    struct image_url url = { .https = str_starts(s, "https://") };
    if (!url.https && !str_starts(s, "http://")) {
        return err_say(e, -EINVAL, "'%.*s' is not an http or https URL",
                       STR_ARG(str_slice(s, 0, 80)));
    }
    struct str rest = str_slice(s, url.https ? 8 : 7, s.n);
    size_t n = 0;
    while (n < rest.n && rest.p[n] != '/' && rest.p[n] != '?') {
        n++;
    }
    struct str path = str_slice(rest, n, rest.n);
    bool slash = path.n > 0 && path.p[0] == '/';
    url.path[0] = '/';
    if (!str_is_graphic(rest) || str_find(rest, '#') >= 0 ||
        take_authority(str_slice(rest, 0, n), &url) < 0 ||
        str_copy(url.path + (slash ? 0 : 1), sizeof(url.path) - (slash ? 0 : 1), path) < 0) {
        return err_say(e, -EINVAL, "'%.*s' is not a valid URL", STR_ARG(str_slice(s, 0, 80)));
    }
    *ret = url;
    return 0;
}

/* Turns "/a/./b/../c" into "/a/c" (RFC 3986, 5.2.4). The query after a '?' is not changed. */
static void drop_dots(char *path)
{
    char *out = path;
    const char *in = path;
    while (*in == '/') {
        size_t n = 1 + strcspn(in + 1, "/?");
        bool last = in[n] != '/';
        bool up = n == 3 && in[1] == '.' && in[2] == '.';
        if (up || (n == 2 && in[1] == '.')) {
            while (up && out > path && *--out != '/') {
            }
            if (last) {
                *out++ = '/';
            }
        } else {
            memmove(out, in, n);
            out += n;
        }
        in += n;
    }
    memmove(out, in, strlen(in) + 1);
}

/* Returns true if s begins with a scheme. A relative reference has no colon in its first segment.
 */
static bool is_absolute(struct str s)
{
    ptrdiff_t colon = str_find(s, ':');
    ptrdiff_t slash = str_find(s, '/');
    return colon >= 0 && (slash < 0 || colon < slash);
}

int image_url_follow(const struct image_url *base, struct str location, struct image_url *ret,
                     struct err *e)
{
    struct image_url url = *base;
    AUTO_BUF struct buf text = BUF_INIT(2 * (size_t)IMAGE_URL_PATH_MAX);
    ptrdiff_t fragment = str_find(location, '#');
    struct str to = fragment < 0 ? location : str_slice(location, 0, (size_t)fragment);
    if (is_absolute(to)) {
        return image_url_parse(to, ret, e);
    }
    if (str_starts(to, "//")) {
        (void)buf_addf(&text, "%s:%.*s", base->https ? "https" : "http", STR_ARG(to));
        return buf_error(&text) < 0
                   ? err_say(e, -EINVAL, "the redirect's Location header is too long")
                   : image_url_parse(buf_str(&text), ret, e);
    }
    if (to.n > 0 && to.p[0] != '/') {
        size_t n = strcspn(base->path, "?");
        while (to.p[0] != '?' && base->path[n - 1] != '/') {
            n--;
        }
        (void)buf_add(&text, base->path, n);
    }
    (void)buf_addstr(&text, to);
    if (to.n == 0 || !str_is_graphic(to) || buf_error(&text) < 0 ||
        str_copy(url.path, sizeof(url.path), buf_str(&text)) < 0) {
        return err_say(e, -EINVAL, "the redirect's Location header is not a usable URL");
    }
    drop_dots(url.path);
    *ret = url;
    return 0;
}

bool image_url_same(const struct image_url *a, const struct image_url *b)
{
    bool upgraded = !a->https && a->port == 80 && b->https && b->port == 443;
    return str_ieqs(str_of(a->host), b->host) &&
           (upgraded || (a->port == b->port && a->https == b->https));
}

/* ---- challenges and tokens ---- */

static void skip(struct str *s, const char *what)
{
    while (s->n > 0 && strchr(what, s->p[0]) != NULL && s->p[0] != '\0') {
        *s = str_slice(*s, 1, s->n);
    }
}

static struct str take_word(struct str *s)
{
    size_t n = 0;
    while (n < s->n && s->p[n] != '\0' && strchr(" \t,=\"", s->p[n]) == NULL) {
        n++;
    }
    struct str word = str_slice(*s, 0, n);
    *s = str_slice(*s, n, s->n);
    return word;
}

/* Reads a token or a quoted string into dst, without escapes. Returns false if the value is too
 * long or malformed. */
static bool take_value(struct str *s, char *dst, size_t cap)
{
    size_t out = 0;
    if (s->n == 0 || s->p[0] != '"') {
        return str_copy(dst, cap, take_word(s)) == 0;
    }
    size_t i = 1;
    for (; i < s->n && s->p[i] != '"'; i++) {
        if (s->p[i] == '\\' && i + 1 < s->n) {
            i++;
        }
        if (out + 1 >= cap || s->p[i] == '\0') {
            return false;
        }
        dst[out++] = s->p[i];
    }
    dst[out] = '\0';
    bool ended = i < s->n;
    *s = str_slice(*s, i + 1, s->n);
    return ended;
}

/* Reads the parameters of one challenge. Returns false if they are malformed. */
static bool take_parameters(struct str *s, struct image_challenge *c)
{
    for (;;) {
        skip(s, " \t,");
        struct str before = *s;
        struct str key = take_word(s);
        skip(s, " \t");
        if (key.n == 0 || s->n == 0 || s->p[0] != '=') {
            *s = before; /* not a parameter: the next challenge begins, or the header ends */
            return true;
        }
        *s = str_slice(*s, 1, s->n);
        skip(s, " \t");
        char other[1024];
        bool realm = str_ieqs(key, "realm");
        bool service = str_ieqs(key, "service");
        bool scope = str_ieqs(key, "scope");
        char *dst = realm ? c->realm : service ? c->service : scope ? c->scope : other;
        size_t cap = realm     ? sizeof(c->realm)
                     : service ? sizeof(c->service)
                     : scope   ? sizeof(c->scope)
                               : sizeof(other);
        if (!take_value(s, dst, cap)) {
            return false;
        }
    }
}

void image_challenge_parse(struct str value, struct image_challenge *ret)
{
    memset(ret, 0, sizeof(*ret));
    while (value.n > 0) {
        struct image_challenge c = { 0 };
        skip(&value, " \t,");
        struct str scheme = take_word(&value);
        if (scheme.n == 0 || !take_parameters(&value, &c)) {
            return;
        }
        c.scheme = str_ieqs(scheme, "Bearer")  ? IMAGE_AUTH_BEARER
                   : str_ieqs(scheme, "Basic") ? IMAGE_AUTH_BASIC
                                               : IMAGE_AUTH_NONE;
        if (c.scheme != IMAGE_AUTH_NONE) {
            *ret = c;
            return;
        }
    }
}

static void add_parameter(struct buf *out, const char *name, struct str value)
{
    buf_addf(out, "%s=", name);
    form_encode(out, value);
}

/* Appends the scope parameter: the challenge's own scope, or else permission to pull the
 * repository. */
static void add_scope(struct buf *out, const struct image_challenge *c, const char *repository)
{
    char scope[IMAGE_NAME_MAX + 32];
    snprintf(scope, sizeof(scope), "repository:%s:pull", repository);
    add_parameter(out, "scope", str_of(c->scope[0] != '\0' ? c->scope : scope));
}

int image_token_url(const struct image_challenge *c, const char *repository, const char *user,
                    struct image_url *ret_url, struct err *e)
{
    AUTO_BUF struct buf path = BUF_INIT(IMAGE_URL_PATH_MAX - 1);
    struct image_url url;
    int r = image_url_parse(str_of(c->realm), &url, e);
    if (r < 0) {
        return r;
    }
    buf_adds(&path, url.path);
    buf_addc(&path, strchr(url.path, '?') != NULL ? '&' : '?');
    if (user != NULL) {
        add_parameter(&path, "account", str_of(user));
        buf_addc(&path, '&');
    }
    if (c->service[0] != '\0') {
        add_parameter(&path, "service", str_of(c->service));
        buf_addc(&path, '&');
    }
    add_scope(&path, c, repository);
    if (buf_error(&path) < 0) {
        return err_say(e, -EINVAL, "the URL of the registry's token service is too long");
    }
    r = str_copy(url.path, sizeof(url.path), buf_str(&path));
    INSIST(r == 0);
    *ret_url = url;
    return 0;
}

void image_token_form(struct buf *out, const struct image_challenge *c, const char *repository,
                      const char *identity)
{
    buf_adds(out, "grant_type=refresh_token&client_id=agent&");
    add_parameter(out, "service", str_of(c->service));
    buf_addc(out, '&');
    add_scope(out, c, repository);
    buf_addc(out, '&');
    add_parameter(out, "refresh_token", str_of(identity));
}

int image_token_parse(struct str text, char dst[IMAGE_SECRET_MAX], struct err *e)
{
    struct json_doc AUTO_JSON *doc = NULL;
    struct str token = STR("");
    int r = json_parse(text.p, text.n, NULL, &doc, e);
    if (r < 0) {
        return -EINVAL;
    }
    static const char *const names[] = { "token", "access_token" };
    for (size_t i = 0; token.n == 0 && i < ARRAY_LEN(names); i++) {
        (void)json_str(json_get(json_root(doc), names[i]), &token);
    }
    if (token.n == 0) {
        return err_say(e, -EINVAL, "the registry's answer holds no token");
    }
    if (!str_is_graphic(token) || str_copy(dst, IMAGE_SECRET_MAX, token) < 0) {
        return err_say(e, -EINVAL, "the registry's token cannot be used");
    }
    return 0;
}

void image_basic_header(struct buf *out, const char *user, const char *password)
{
    AUTO_BUF struct buf both = BUF_INIT(2 * (size_t)IMAGE_SECRET_MAX);
    buf_addf(&both, "%s:%s", user, password);
    buf_adds(out, "Basic ");
    (void)base64_encode(out, buf_cstr(&both), both.len);
}

/* ---- error responses ---- */

/* Finds the reason in a JSON error body. Registries send {"errors": [{"code", "message"}]}; token
 * services and others put it in the top-level object. */
static struct str reason_in(const struct json *root)
{
    static const char *const names[] = { "message", "error_description",
                                         "details", "detail",
                                         "error",   "code" };
    const struct json *first = json_at(json_get(root, "errors"), 0);
    struct str said = STR("");
    for (size_t i = 0; said.n == 0 && i < ARRAY_LEN(names); i++) {
        (void)json_str(json_get(first != NULL ? first : root, names[i]), &said);
    }
    return said;
}

/* Finds the <Message>…</Message> in an object store's XML error. Other markup gives no reason. */
static struct str reason_in_page(struct str text)
{
    static const char tag[] = "<Message>";
    const char *at = memmem(text.p, text.n, tag, sizeof(tag) - 1);
    if (at == NULL) {
        return STR("");
    }
    struct str rest = str_slice(text, (size_t)(at - text.p) + sizeof(tag) - 1, text.n);
    ptrdiff_t end = str_find(rest, '<');
    return str_slice(rest, 0, end < 0 ? rest.n : (size_t)end);
}

void image_reason_parse(struct str body, char dst[IMAGE_REASON_CAP])
{
    struct json_doc AUTO_JSON *doc = NULL;
    size_t out = 0;
    struct str said = str_trim(body);
    if (str_starts(said, "<")) {
        said = reason_in_page(said);
    } else if (json_parse(said.p, said.n, NULL, &doc, NULL) == 0) {
        said = reason_in(json_root(doc));
    } else if (str_starts(said, "{")) {
        said = STR("");
    }
    said = str_trim(said);
    for (size_t i = 0; i < said.n && out < IMAGE_REASON_CAP - 1; i++) {
        unsigned char c = (unsigned char)said.p[i];
        bool c1 = c == 0xc2 && i + 1 < said.n && (unsigned char)said.p[i + 1] < 0xa0;
        i += c1 ? 1 : 0;
        dst[out++] = c < ' ' || c == 0x7f || c1 ? ' ' : (char)c;
    }
    dst[str_utf8_span((struct str){ dst, out })] = '\0';
}
