#include "agent/triggers/function_url.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "agent/triggers/hooks/form.h"
#include "common/base64.h"
#include "common/digest.h"
#include "common/egress.h"
#include "common/ids.h"
#include "common/insist.h"

static struct str lowercase_text(struct str name, struct buf *out)
{
    buf_reset(out);
    for (size_t i = 0; i < name.n; i++) {
        (void)buf_addc(out, str_lower_char(name.p[i]));
    }
    return buf_str(out);
}

/* ---- the caller's address ---- */

/* Returns the host in "192.0.2.1:40312" or "[2001:db8::1]:40312"; the port is optional. A suffix
 * " for …" is ignored, and an IPv4-mapped address becomes IPv4. */
static struct str strip_port(struct str from)
{
    struct str host = STR("");

    (void)str_split(&from, ' ', &host);
    const ptrdiff_t colon = str_find(host, ':');
    const ptrdiff_t bracket = str_find(host, ']');
    if (str_starts(host, "[") && bracket > 0) {
        host = str_slice(host, 1, (size_t)bracket - 1);
    } else if (colon >= 0 && colon == str_rfind(host, ':')) {
        host.n = (size_t)colon;
    }
    return str_matches(host, STR("::ffff:*.*")) ? str_slice(host, 7, SIZE_MAX) : host;
}

static bool parse_address(struct str text, struct egress_net *ret)
{
    return str_find(text, '/') < 0 && egress_net_parse(text, ret, NULL) == 0;
}

static bool is_trusted_proxy(struct str address, const char *proxies)
{
    struct egress_net host;
    struct egress_net net;

    if (!parse_address(address, &host)) {
        return false;
    }
    for (struct str rest = str_of(proxies), one; str_split(&rest, ',', &one);) {
        if (egress_net_parse(one, &net, NULL) == 0 &&
            egress_net_holds(&net, host.kind, host.addr)) {
            return true;
        }
    }
    return false;
}

struct str trigger_url_find_client_ip(const struct trigger_hook_request *req, struct str from,
                                      const char *proxies)
{
    struct str client = strip_port(from);
    struct egress_net unused;

    if (!is_trusted_proxy(client, proxies)) {
        return STR("");
    }
    /* Read from the end: each proxy appends its own peer, and the caller writes the beginning. */
    for (size_t i = req->headers_len; i > 0; i--) {
        struct str rest = req->headers[i - 1].value;
        while (rest.n != 0 && str_ieqs(req->headers[i - 1].name, "X-Forwarded-For")) {
            const ptrdiff_t comma = str_rfind(rest, ',');
            const size_t at = comma < 0 ? 0 : (size_t)comma + 1;
            const struct str hop = strip_port(str_trim(str_slice(rest, at, SIZE_MAX)));
            if (!is_trusted_proxy(client, proxies) || !parse_address(hop, &unused)) {
                return client;
            }
            client = hop;
            rest.n = comma < 0 ? 0 : (size_t)comma;
        }
    }
    return client;
}

static struct str choose_client_address(const struct trigger_url_args *a)
{
    return a->client.n != 0 ? a->client : strip_port(a->from);
}

/* Writes the headers that Lambda adds. A trusted proxy's own scheme and port take precedence. */
static void write_forwarded_headers(struct json_w *w, const struct trigger_url_args *a)
{
    const struct str host = trigger_hook_get_header(a->req, "Host");
    const ptrdiff_t colon = str_rfind(host, ':');
    struct str scheme = trigger_hook_get_header(a->req, "X-Forwarded-Proto");
    struct str port = trigger_hook_get_header(a->req, "X-Forwarded-Port");

    if (a->client.n == 0 || scheme.n == 0) {
        scheme = str_of(a->is_tls ? "https" : "http");
    }
    if (a->client.n == 0 || port.n == 0) {
        const struct str usual = str_of(str_eqs(scheme, "https") ? "443" : "80");
        port = colon > str_find(host, ']') ? str_slice(host, (size_t)colon + 1, SIZE_MAX) : usual;
    }
    json_kv_str(w, "x-forwarded-for", choose_client_address(a));
    json_kv_str(w, "x-forwarded-proto", scheme);
    json_kv_str(w, "x-forwarded-port", port);
}

/* ---- the request ---- */

/* Does the handler get the request's header of this lower-case name? */
static bool is_header_forwarded(const struct trigger_url_args *a, struct str name)
{
    if (str_among(name, "forwarded x-forwarded-host x-real-ip")) {
        return a->client.n != 0;
    }
    /* WSGI and CGI would take x_forwarded_for for x-forwarded-for. */
    return !str_matches(name, STR(":* connection cookie expect keep-alive te trailer "
                                  "transfer-encoding upgrade x_forwarded* x-forwarded_* "
                                  "x-forwarded-for x-forwarded-proto x-forwarded-port "
                                  "x_real_ip x_real-ip x-real_ip")) &&
           (a->with_secrets || !trigger_hook_is_secret_header(name));
}

/* Writes "headers". The values of a repeated header are joined with commas. */
static void write_headers(struct json_w *w, const struct trigger_url_args *a)
{
    AUTO_BUF struct buf name = BUF_INIT(HTTP1_HEAD_MAX);
    AUTO_BUF struct buf value = BUF_INIT(3 * HTTP1_HEAD_MAX);
    const struct http1_header *all = a->req->headers;

    json_kv_obj(w, "headers");
    for (size_t i = 0; i < a->req->headers_len; i++) {
        bool skip = !is_header_forwarded(a, lowercase_text(all[i].name, &name));
        buf_reset(&value);
        for (size_t k = 0; !skip && k < a->req->headers_len; k++) {
            if (str_ieqs(all[k].name, buf_cstr(&name))) {
                skip = k < i;
                (void)buf_addf(&value, "%s%.*s", k > i ? "," : "", STR_ARG(all[k].value));
            }
        }
        if (!skip) {
            json_kv_str(w, buf_cstr(&name), buf_str(&value));
        }
    }
    write_forwarded_headers(w, a);
    json_w_end(w);
}

static void write_cookies(struct json_w *w, const struct trigger_url_args *a)
{
    bool has_begun = false;

    for (size_t i = 0; a->with_secrets && i < a->req->headers_len; i++) {
        struct str rest = a->req->headers[i].value;
        if (!str_ieqs(a->req->headers[i].name, "Cookie") || rest.n == 0) {
            continue;
        }
        if (!has_begun) {
            json_kv_arr(w, "cookies");
            has_begun = true;
        }
        for (struct str one; str_split(&rest, ';', &one);) {
            json_w_str(w, str_trim(one));
        }
    }
    if (has_begun) {
        json_w_end(w);
    }
}

/* Appends the values of all parameters named `at`, joined with commas. `at` points into query.
 * Returns false if the name also occurs before `at`, and so has been written already. */
static bool join_parameter_values(struct str query, struct str at, struct buf *out)
{
    AUTO_BUF struct buf wanted = BUF_INIT(at.n + 1);
    AUTO_BUF struct buf other = BUF_INIT(query.n + 1);
    struct str name;
    struct str value;

    form_decode(at, &wanted);
    for (size_t i = 0; i < TRIGGER_FORM_FIELDS_MAX && form_next_field(&query, &name, &value); i++) {
        buf_reset(&other);
        form_decode(name, &other);
        if (str_eq(buf_str(&other), buf_str(&wanted))) {
            if (name.p < at.p) {
                return false;
            }
            (void)buf_adds(out, name.p > at.p ? "," : "");
            form_decode(value, out);
        }
    }
    return true;
}

/* Writes "queryStringParameters". Parameters that are not UTF-8, or beyond TRIGGER_FORM_FIELDS_MAX,
 * appear only in rawQueryString. */
static void write_query_parameters(struct json_w *w, struct str query)
{
    AUTO_BUF struct buf key = BUF_INIT(query.n + 1);
    AUTO_BUF struct buf values = BUF_INIT(query.n + 1);
    struct str rest = query;
    struct str name;
    struct str unused;

    json_kv_obj(w, "queryStringParameters");
    for (size_t i = 0; i < TRIGGER_FORM_FIELDS_MAX && form_next_field(&rest, &name, &unused); i++) {
        buf_reset(&key);
        buf_reset(&values);
        form_decode(name, &key);
        if (join_parameter_values(query, name, &values) && str_is_utf8(buf_str(&key)) &&
            str_is_utf8(buf_str(&values))) {
            json_kv_str(w, buf_cstr(&key), buf_str(&values));
        }
    }
    json_w_end(w);
}

/* Writes "time" in the form "12/Mar/2020:19:03:58 +0000", and "timeEpoch". */
static void write_request_time(struct json_w *w, int64_t at_us)
{
    static const char months[] = "JanFebMarAprMayJunJulAugSepOctNovDec";
    char iso[TIME_TEXT_CAP];
    char text[32];
    uint64_t month = 1;

    (void)str_u64_in(str_slice(str_of(time_format(at_us, iso)), 5, 2), 1, 12, &month);
    (void)snprintf(text, sizeof text, "%.2s/%.3s/%.4s:%.8s +0000", iso + 8,
                   months + 3 * (month - 1), iso, iso + 11);
    json_kv_cstr(w, "time", text);
    json_kv_int(w, "timeEpoch", at_us / 1000);
}

static void write_request_context(struct json_w *w, const struct trigger_url_args *a,
                                  struct str path)
{
    const struct str host = trigger_hook_get_header(a->req, "Host");
    struct str rest = host;
    struct str label = STR("");

    (void)str_split(&rest, '.', &label);
    json_kv_obj(w, "requestContext");
    json_kv_cstr(w, "accountId", "anonymous");
    json_kv_str(w, "apiId", label);
    json_kv_str(w, "domainName", host);
    json_kv_str(w, "domainPrefix", label);
    json_kv_obj(w, "http");
    json_kv_str(w, "method", a->method);
    json_kv_str(w, "path", path);
    json_kv_cstr(w, "protocol", "HTTP/1.1");
    json_kv_str(w, "sourceIp", choose_client_address(a));
    json_kv_str(w, "userAgent", trigger_hook_get_header(a->req, "User-Agent"));
    json_w_end(w);
    json_kv_str(w, "requestId", a->id);
    json_kv_cstr(w, "routeKey", "$default");
    json_kv_cstr(w, "stage", "$default");
    write_request_time(w, a->at_us);
    json_w_end(w);
}

/* Does the text have a control character that takes six bytes in JSON? */
static bool has_control_character(struct str text)
{
    for (size_t i = 0; i < text.n; i++) {
        const unsigned char c = (unsigned char)text.p[i];
        if (c < '\b' || c == '\v' || (c > '\r' && c < ' ') || c == 0x7f) {
            return true;
        }
    }
    return false;
}

/* Writes the body as text or base64. Like Lambda, it decides by the Content-Type, and encodes forms
 * as base64 too. Either way the body at most doubles in size. */
static void write_body(struct json_w *w, const struct trigger_hook_request *req)
{
    AUTO_BUF struct buf text = BUF_INIT(SIZE_MAX / 2);
    struct str rest = lowercase_text(trigger_hook_get_header(req, "Content-Type"), &text);
    struct str type = STR("");

    (void)str_split(&rest, ';', &type);
    const bool is_text =
        str_matches(str_trim(type), STR("text/* */json *+json */xml *+xml */javascript")) &&
        !has_control_character(req->body) && str_is_utf8(req->body);
    buf_reset(&text);
    if (!is_text && base64_encode(&text, req->body.p, req->body.n) != 0) {
        w->out->error = buf_error(&text);
    }
    if (req->body.n != 0) {
        json_kv_str(w, "body", is_text ? req->body : buf_str(&text));
    }
    json_kv_bool(w, "isBase64Encoded", req->body.n != 0 && !is_text);
}

void trigger_url_write_request_event(const struct trigger_url_args *a, struct buf *out)
{
    const struct str path = a->path.n != 0 ? a->path : STR("/");
    struct json_w w;

    json_w_begin(&w, out);
    json_kv_cstr(&w, "version", "2.0");
    json_kv_cstr(&w, "routeKey", "$default");
    json_kv_str(&w, "rawPath", path);
    json_kv_str(&w, "rawQueryString", a->query);
    write_cookies(&w, a);
    write_headers(&w, a);
    if (a->query.n != 0) {
        write_query_parameters(&w, a->query);
    }
    write_request_context(&w, a, path);
    write_body(&w, a->req);
    json_w_end(&w);
}

/* May a handler, or a proxy before the node, identify the caller by this lower-case header? A
 * signature that the node has verified is left out, because senders sign each retry anew. */
static bool is_credential_header(const struct trigger_url_args *a, struct str name)
{
    if (str_matches(name, STR("*signature* *hmac*"))) {
        return a->with_secrets;
    }
    return trigger_hook_is_secret_header(name) ||
           (!str_ends(name, "user-agent") &&
            str_matches(name, STR("*key* *session* *jwt* *oidc* *cert* *user* *email* *identity* "
                                  "*principal* *account* *tenant* *client-id*")));
}

static int compare_digests(const void *a, const void *b)
{
    return memcmp(((const struct digest *)a)->b, ((const struct digest *)b)->b, 32);
}

int trigger_url_hash_credentials(const struct trigger_url_args *a, struct buf *out)
{
    AUTO_BUF struct buf line = BUF_INIT(SIZE_MAX / 2);
    struct digest credentials[HTTP1_HEADERS_MAX];
    size_t len = 0;

    REQUIRE(a->req->headers_len <= HTTP1_HEADERS_MAX);
    for (size_t i = 0; i < a->req->headers_len; i++) {
        const struct http1_header *h = &a->req->headers[i];
        const bool counts = is_credential_header(a, lowercase_text(h->name, &line));
        (void)buf_addf(&line, ":%.*s", STR_ARG(h->value));
        if (counts) {
            digest_of(DIGEST_SHA256, line.data, line.len, &credentials[len++]);
        }
    }
    qsort(credentials, len, sizeof credentials[0], compare_digests);
    (void)buf_addf(out, "%.*s %.*s?%.*s\n", STR_ARG(a->method), STR_ARG(a->path),
                   STR_ARG(a->query));
    for (size_t i = 0; i < len; i++) {
        (void)buf_add(out, credentials[i].b, 32);
    }
    return buf_error(out);
}

/* Appends the body of an event or a result. Both have it in "body" and "isBase64Encoded". */
static int body_read(const struct json *o, struct buf *out, struct err *e)
{
    const struct json *body = json_given(o, "body");
    struct str text = STR("");
    size_t n = 0;

    if (body != NULL && !json_str(body, &text)) {
        struct json_w w;
        json_w_init(&w, out, false);
        json_w_value(&w, body);
        return buf_error(out);
    }
    if (text.n == 0 || !json_flag(o, "isBase64Encoded")) {
        return buf_addstr(out, text);
    }
    void *room = buf_reserve(out, text.n);
    if (room == NULL) {
        return buf_error(out);
    }
    if (base64_read(text, room, text.n, &n) != 0) {
        return err_say(e, -EINVAL, "isBase64Encoded is true, but body is not base64");
    }
    buf_grow(out, n);
    return 0;
}

int trigger_url_extract_event_body(struct str event, struct buf *out)
{
    AUTO_JSON struct json_doc *doc = NULL;

    return json_parse(event.p, event.n, NULL, &doc, NULL) != 0
               ? -EINVAL
               : body_read(json_root(doc), out, NULL);
}

/* ---- the response ---- */

static bool is_http_token(struct str name)
{
    bool is = name.n != 0;

    for (size_t i = 0; i < name.n; i++) {
        is = is && name.p[i] > ' ' && name.p[i] <= '~' &&
             str_find(STR("\"(),/:;<=>?@[\\]{}"), name.p[i]) < 0;
    }
    return is;
}

static bool is_valid_header_value(struct str value)
{
    bool is = true;

    for (size_t i = 0; i < value.n; i++) {
        is = is && (value.p[i] == '\t' || ((unsigned char)value.p[i] >= ' ' && value.p[i] != 0x7f));
    }
    return is;
}

/* Whether a Location is a path of the handler's own, which begins below its hook. A handler may
 * also name a hook's whole path, or another host by "//". */
static bool is_handler_path(struct str location)
{
    return str_starts(location, "/") && !str_starts(location, "//") &&
           !str_starts(location, "/v1/hooks/");
}

/* Adds a response header, unless a handler may not set it. v is a string, a number or a boolean. */
static int add_response_header(struct trigger_url_response *r, struct str name,
                               const struct json *v, struct str hook_path, struct err *e)
{
    const struct str left_out =
        STR("connection content-length date keep-alive proxy-* server te trailer "
            "transfer-encoding upgrade agent-* x-request-id x-content-type-options x-accel-* "
            "x-sendfile alt-svc clear-site-data nel report-to service-worker-allowed "
            "strict-transport-security");
    AUTO_BUF struct buf low = BUF_INIT(name.n + 1);
    AUTO_BUF struct buf text = BUF_INIT(64);
    struct str value = STR("");

    if (!json_str(v, &value) && v->type != JSON_ARRAY && v->type != JSON_OBJECT) {
        struct json_w w;
        json_w_init(&w, &text, false);
        json_w_value(&w, v);
        value = buf_str(&text);
    }
    if (!is_http_token(name) || !is_valid_header_value(value) || v->type == JSON_OBJECT ||
        v->type == JSON_ARRAY) {
        return err_say(e, -EINVAL, "the header '%.*s' has an invalid name or value",
                       STR_ARG(is_http_token(name) ? str_slice(name, 0, 60) : STR("?")));
    }
    if (v->type == JSON_NULL || str_matches(lowercase_text(name, &low), left_out)) {
        return buf_error(&low);
    }
    const struct str prefix =
        str_ieqs(name, "Location") && is_handler_path(value) ? hook_path : STR("");
    (void)buf_addf(&r->headers, "%.*s%c%.*s%.*s", STR_ARG(name), '\0', STR_ARG(prefix),
                   STR_ARG(value));
    /* Append this hook's path to a cookie. Browsers obey the last Path attribute, so they never
     * send the cookie to other hooks. */
    if (str_ieqs(name, "Set-Cookie")) {
        (void)buf_addf(&r->headers, "; Path=%.*s", STR_ARG(hook_path));
    }
    return buf_addc(&r->headers, '\0') == -ENOBUFS
               ? err_say(e, -EINVAL, "the headers have over %d bytes", TRIGGER_URL_HEADERS_MAX)
               : buf_error(&r->headers);
}

/* Reads a result's statusCode, headers and cookies. A header's value may be a list, as in streamed
 * responses from Rust handlers. */
static int read_status_and_headers(const struct json *o, struct str hook_path,
                                   struct trigger_url_response *r, struct err *e)
{
    const struct json *status = json_given(o, "statusCode");
    const struct json *headers = json_given(o, "headers");
    const struct json *cookies = json_given(o, "cookies");
    uint64_t code = 200;
    struct str text;
    int rc = 0;

    if (status != NULL &&
        ((json_str(status, &text) ? str_u64(text, &code) != 0 : !json_uint(status, 599, &code)) ||
         code < 200 || code > 599)) {
        return err_say(e, -EINVAL, "statusCode is not from 200 to 599");
    }
    if ((headers != NULL && headers->type != JSON_OBJECT) ||
        (cookies != NULL && cookies->type != JSON_ARRAY)) {
        return err_say(e, -EINVAL, "headers must be an object, and cookies a list");
    }
    r->status = (int)code;
    for (const struct json *m = headers != NULL ? headers->child : NULL; m != NULL; m = m->next) {
        const bool is_list = m->type == JSON_ARRAY;
        for (const struct json *v = is_list ? m->child : m; rc == 0 && v != NULL;
             v = is_list ? v->next : NULL) {
            rc = add_response_header(r, m->key, v, hook_path, e);
        }
    }
    for (const struct json *v = json_first(o, "cookies"); rc == 0 && v != NULL; v = v->next) {
        rc = add_response_header(r, STR("Set-Cookie"), v, hook_path, e);
    }
    return rc;
}

void trigger_url_response_release(struct trigger_url_response *r)
{
    buf_release(&r->headers);
    buf_release(&r->body);
}

/* Converts a handler's result to a response. A handler that streams writes status and headers as
 * JSON, then eight NULs, then the body's bytes. Any other result without statusCode is the body
 * itself. */
int trigger_url_build_response(struct str result, struct str hook_path,
                               struct trigger_url_response *ret, struct err *e)
{
    static const char gap[8] = { 0 };
    const struct json_limits limits = { .big_numbers = true, .keep_numbers = true };
    AUTO_JSON struct json_doc *doc = NULL;
    const char *found = result.n != 0 ? memmem(result.p, result.n, gap, sizeof gap) : NULL;
    const size_t head_len = found != NULL ? (size_t)(found - result.p) : result.n;
    const int parsed = json_parse(result.p, head_len, &limits, &doc, NULL);

    *ret = (struct trigger_url_response){ .status = 200,
                                          .headers = BUF_INIT(TRIGGER_URL_HEADERS_MAX),
                                          .body = BUF_INIT(SIZE_MAX / 2) };
    const struct json *o = parsed == 0 ? json_root(doc) : NULL;
    if (o != NULL && o->type == JSON_OBJECT && found != NULL) {
        const int rc = read_status_and_headers(o, hook_path, ret, e);
        return rc != 0 ? rc
                       : buf_addstr(&ret->body, str_slice(result, head_len + sizeof gap, SIZE_MAX));
    }
    if (json_given(o, "statusCode") != NULL) {
        const int rc = read_status_and_headers(o, hook_path, ret, e);
        return rc != 0 ? rc : body_read(o, &ret->body, e);
    }
    if (o != NULL && found == NULL) {
        (void)json_str(o, &result); /* a JSON string is sent without its quotes */
    }
    return buf_addstr(&ret->body, result);
}
