/* Parses and writes the JSON documents of tokens. */
#include "agent/api/api_token.h"

#include <errno.h>
#include <string.h>

#include "common/ids.h"

/* Parses scopes given as "read" or as ["read", "submit"]. */
static int take_scopes(const struct json *v, unsigned *ret, struct err *e)
{
    AUTO_BUF struct buf text = BUF_INIT(256);
    struct str s;
    if (json_str(v, &s)) {
        return token_scopes_parse(s, ret, e);
    }
    if (v->type != JSON_ARRAY) {
        return err_say(e, -EINVAL, "scopes: expected a list such as [\"read\", \"submit\"]");
    }
    JSON_EACH (item, v) {
        if (!json_str(item, &s) || str_find(s, ',') >= 0) {
            return err_say(e, -EINVAL, "scopes: expected a list of words");
        }
        (void)buf_adds(&text, text.len > 0 ? "," : "");
        (void)buf_addstr(&text, s);
    }
    return buf_error(&text) != 0 ? err_say(e, -EINVAL, "scopes: the list is too long")
                                 : token_scopes_parse(buf_str(&text), ret, e);
}

static int take_expires(struct str s, int64_t now_us, int64_t *ret_us, struct err *e)
{
    uint64_t ms;
    if (time_parse(s, ret_us) == 0 && *ret_us > now_us) {
        return 0;
    }
    if (str_duration_ms(s, &ms) == 0 && ms > 0 && ms <= UINT64_C(36600) * 24 * 3600 * 1000) {
        /* Rounded up to a whole second, so the token lasts at least as long as was asked. */
        *ret_us = (now_us + (int64_t)ms * 1000 + 999999) / 1000000 * 1000000;
        return 0;
    }
    return err_say(
        e, -EINVAL,
        "expires: expected a duration such as 30d, or a future time such as 2027-01-31T00:00:00Z");
}

static int take_text(const struct json *v, struct token *t, bool *hashed, int64_t now_us,
                     struct err *e)
{
    struct str s;
    if (!json_str(v, &s)) {
        return err_say(e, -EINVAL, "%.*s: expected text", STR_ARG(str_slice(v->key, 0, 32)));
    }
    if (str_eqs(v->key, "name")) {
        return token_name_ok(s)
                   ? str_copy(t->name, sizeof(t->name), s)
                   : err_say(e, -EINVAL,
                             "name: expected 1 to 64 letters, digits, '.', '_', '@', '-', "
                             "beginning with a letter or digit");
    }
    if (str_eqs(v->key, "prefix")) {
        return s.n == 0 || token_prefix_ok(s)
                   ? str_copy(t->prefix, sizeof(t->prefix), s)
                   : err_say(e, -EINVAL,
                             "prefix: expected 1 to 128 letters, digits, '.', '_', '/', '-'");
    }
    if (str_eqs(v->key, "expires")) {
        return take_expires(s, now_us, &t->expires_us, e);
    }
    *hashed = true;
    return s.n == (size_t)2 * TOKEN_HASH_BYTES && str_unhex(s, t->hash, TOKEN_HASH_BYTES) == 0
               ? 0
               : err_say(e, -EINVAL, "sha256: expected 64 hex digits");
}

/* Reads "tenant". If it is absent (v is NULL), a token with a prefix is a tenant's. */
static int take_tenant(const struct json *v, struct token *t, struct err *e)
{
    t->tenant = t->prefix[0] != '\0';
    if (v != NULL && !json_bool(v, &t->tenant)) {
        return err_say(e, -EINVAL, "tenant: expected true or false");
    }
    if (t->tenant && (t->prefix[0] == '\0' || strlen(t->prefix) > TOKEN_TENANT_MAX)) {
        return err_say(e, -EINVAL, "prefix: a tenant's token needs a prefix of 1 to %d bytes",
                       TOKEN_TENANT_MAX);
    }
    return 0;
}

int api_token_parse(struct str text, int64_t now_us, struct token *ret, bool *ret_hashed,
                    struct err *e)
{
    const struct json_limits limits = { .depth_max = 4, .nodes_max = 64 };
    AUTO_JSON struct json_doc *doc = NULL;
    struct token t = { .scopes = 0 };
    bool hashed = false;
    int rc = json_parse(text.p, text.n, &limits, &doc, e);
    if (rc == 0 && json_root(doc)->type != JSON_OBJECT) {
        rc = err_say(e, -EINVAL, "expected a JSON object");
    }
    if (rc != 0) {
        return rc;
    }
    JSON_EACH (v, json_root(doc)) {
        if (str_eqs(v->key, "tenant")) {
            continue;
        }
        if (!str_among(v->key, "name scopes prefix expires sha256")) {
            return err_say(
                e, -EINVAL,
                "unknown field; the fields are name, scopes, prefix, tenant, expires and sha256");
        }
        rc = str_eqs(v->key, "scopes") ? take_scopes(v, &t.scopes, e)
                                       : take_text(v, &t, &hashed, now_us, e);
        if (rc != 0) {
            return rc;
        }
    }
    if (t.name[0] == '\0' || t.scopes == 0) {
        return err_say(e, -EINVAL, "name and scopes are required");
    }
    if (t.prefix[0] != '\0' && (t.scopes & TOKEN_ADMIN) != 0) {
        return err_say(e, -EINVAL,
                       "prefix: cannot be combined with the scope admin, which covers all names");
    }
    rc = take_tenant(json_get(json_root(doc), "tenant"), &t, e);
    if (rc != 0) {
        return rc;
    }
    t.created_us = now_us;
    *ret = t;
    *ret_hashed = hashed;
    return 0;
}

void api_token_rights_write(struct json_w *w, const struct token *t)
{
    AUTO_BUF struct buf names = BUF_INIT(256);
    struct str piece;
    token_scopes_write(&names, t->scopes);
    struct str rest = buf_str(&names);
    json_kv_cstr(w, "name", t->name);
    json_kv_arr(w, "scopes");
    while (str_split(&rest, ',', &piece)) {
        json_w_str(w, piece);
    }
    json_w_end(w);
    json_kv_cstr(w, "prefix", t->prefix);
    json_kv_bool(w, "tenant", t->tenant);
    json_kv_time(w, "expires_at", t->expires_us);
}

void api_token_write(struct json_w *w, const struct token *t, const char *source)
{
    api_token_rights_write(w, t);
    json_kv_time(w, "created_at", t->created_us);
    json_kv_cstr(w, "created_by", t->by);
    json_kv_cstr(w, "source", source);
}
