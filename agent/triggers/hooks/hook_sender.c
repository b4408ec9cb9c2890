/* Examines a verified delivery: its id, the secrets to strip from it, and whether it is only a
 * ping. */
#include "agent/triggers/hooks/form.h"
#include "agent/triggers/hooks/hook.h"
#include "common/insist.h"

struct str trigger_hook_get_header(const struct trigger_hook_request *req, const char *name)
{
    for (size_t i = 0; i < req->headers_len; i++) {
        if (str_ieqs(req->headers[i].name, name)) {
            return req->headers[i].value;
        }
    }
    return (struct str){ 0 };
}

bool trigger_hook_is_id_in_body(const struct trigger_hook_rule *r)
{
    return r->kind == TRIGGER_HOOK_STRIPE || r->kind == TRIGGER_HOOK_SLACK ||
           r->kind == TRIGGER_HOOK_BASIC;
}

/* Headers that carry a delivery's id. Signed ones come first, so that an added unsigned header
 * cannot override them. */
static const struct {
    const char *id;
    const char *beside; /* a second header that is part of the identity, or NULL */
} known_headers[] = {
    { "webhook-id", NULL }, /* Standard Webhooks, GitLab */
    { "svix-id", NULL },
    { "Idempotency-Key", NULL }, /* GitLab: stays the same when an event is resent */
    { "X-GitHub-Delivery", NULL },
    { "X-Shopify-Event-Id", "X-Shopify-Topic" },
    { "X-Request-UUID", NULL }, /* Bitbucket */
    /* GitLab: not unique, as all events that a web hook's own call causes share it */
    { "X-Gitlab-Event-UUID", NULL },
};

struct trigger_hook_known trigger_hook_identify_delivery(const struct trigger_hook_rule *r,
                                                         const struct trigger_hook_request *req,
                                                         const struct json *payload)
{
    struct trigger_hook_known k = { 0 };

    if (r->id_header[0] != '\0') {
        k.id = trigger_hook_get_header(req, r->id_header);
        return k;
    }
    if (r->kind == TRIGGER_HOOK_STRIPE || r->kind == TRIGGER_HOOK_SLACK) {
        k.id = json_slice(payload, r->kind == TRIGGER_HOOK_STRIPE ? "id" : "event_id");
        k.alone = true;
        return k;
    }
    for (size_t i = 0; k.id.n == 0 && i < ARRAY_LEN(known_headers); i++) {
        k.id = trigger_hook_get_header(req, known_headers[i].id);
        k.beside = known_headers[i].beside != NULL
                       ? trigger_hook_get_header(req, known_headers[i].beside)
                       : k.beside;
    }
    if (k.id.n == 0 && json_get(payload, "notificationId") != NULL &&
        json_get(payload, "publisherId") != NULL) {
        k.id = json_slice(payload, "id"); /* Azure DevOps has the id in the body */
    }
    return k;
}

/* ---- stripping secrets ---- */

static bool contains_ignoring_case(struct str name, const char *part)
{
    size_t n = strlen(part);

    for (size_t i = 0; i + n <= name.n; i++) {
        if (str_ieqs(str_slice(name, i, n), part)) {
            return true;
        }
    }
    return false;
}

bool trigger_hook_is_secret_header(struct str name)
{
    static const char *const parts[] = { "auth",    "token",  "secret", "passw",     "credential",
                                         "api-key", "apikey", "cookie", "access-key" };

    for (size_t i = 0; i < ARRAY_LEN(parts); i++) {
        if (contains_ignoring_case(name, parts[i])) {
            return true;
        }
    }
    return str_ieqs(name, "key") || str_ieqs(name, "sig") || str_ieqs(name, "code");
}

void trigger_hook_write_headers_json(const struct trigger_hook_request *req, bool all,
                                     struct json_w *w)
{
    json_w_obj(w);
    for (size_t i = 0; i < req->headers_len; i++) {
        char low[TRIGGER_HOOK_HEADER_MAX + 1] = "";
        struct str name = str_slice(req->headers[i].name, 0, sizeof low - 1);
        bool again = false;
        for (size_t k = 0; k < name.n; k++) {
            low[k] = str_lower_char(name.p[k]);
        }
        for (size_t k = 0; k < i; k++) {
            again = again || str_ieqs(req->headers[k].name, low);
        }
        struct str value = req->headers[i].value;
        const ptrdiff_t query_at = str_find(value, '?');
        if (!all && query_at >= 0 && str_matches(str_of(low), STR("referer *-uri *-url *-path"))) {
            value.n = (size_t)query_at;
        }
        if (!again && (all || !trigger_hook_is_secret_header(name))) {
            json_kv_str(w, low, value);
        }
    }
    json_w_end(w);
}

/* Does a query parameter's name suggest that it holds a secret? Stricter than the rule for headers:
 * the headers Idempotency-Key and X-Hub-Signature are harmless, but query parameters with such
 * names are secrets. */
static bool is_secret_parameter(struct str name)
{
    static const char *const whole[] = { "pass", "pwd", "pw", "pin", "jwt", "otp" };
    static const char *const parts[] = { "_key",      "-key",       "accesskey", "privatekey",
                                         "signature", "passphrase", "hmac" };
    bool is = trigger_hook_is_secret_header(name);

    for (size_t i = 0; i < ARRAY_LEN(whole); i++) {
        is = is || str_ieqs(name, whole[i]);
    }
    for (size_t i = 0; i < ARRAY_LEN(parts); i++) {
        is = is || contains_ignoring_case(name, parts[i]);
    }
    return is;
}

static bool contains_secret_line(struct str text, struct str secret)
{
    bool found = false;

    for (struct str line; text.n != 0 && str_split(&secret, '\n', &line);) {
        line = str_trim(line);
        found = (line.n != 0 && memmem(text.p, text.n, line.p, line.n) != NULL) || found;
    }
    return found;
}

static void remove_secret_parameters(struct str query, struct str secret, bool checks_names,
                                     struct buf *out)
{
    AUTO_BUF struct buf plain = BUF_INIT(query.n + 1);
    struct str pair;

    while (str_split(&query, '&', &pair)) {
        const ptrdiff_t eq = str_find(pair, '=');
        const size_t name_len = eq < 0 ? pair.n : (size_t)eq;
        buf_reset(&plain);
        form_decode(str_slice(pair, 0, name_len), &plain);
        const bool by_name = checks_names && is_secret_parameter(buf_str(&plain));
        form_decode(str_slice(pair, name_len, SIZE_MAX), &plain);
        if (pair.n != 0 && !by_name && buf_error(&plain) == 0 &&
            !contains_secret_line(pair, secret) && !contains_secret_line(buf_str(&plain), secret)) {
            (void)buf_adds(out, out->len != 0 ? "&" : "");
            (void)buf_addstr(out, pair);
        }
    }
}

void trigger_hook_redact_query(struct str query, struct str secret, struct buf *out)
{
    remove_secret_parameters(query, secret, true, out);
}

void trigger_hook_strip_secret(struct str query, struct str secret, struct buf *out)
{
    remove_secret_parameters(query, secret, false, out);
}

/* ---- pings ---- */

bool trigger_hook_is_ping(const struct trigger_hook_request *req)
{
    return str_eqs(trigger_hook_get_header(req, "X-GitHub-Event"), "ping") ||
           str_eqs(trigger_hook_get_header(req, "X-Event-Key"), "diagnostics:ping"); /* Bitbucket */
}
