/* Admits requests by their JWTs; see uv_api_login.h. */
#include "agent/api/uv_api_login.h"

#include <errno.h>
#include <stdio.h>

#include "agent/api/api_invoke.h"
#include "common/base64.h"
#include "common/digest.h"
#include "common/login.h"
#include "common/sys/sys.h"

/* A request's JWT. Its slices may point into `decoded`, so it is not copied. */
struct offer {
    struct str text;
    struct jwt jwt;
    struct login_issuer issuer;
    char decoded[TOKEN_JWT_MAX + 256]; /* "USER:JWT" of the scheme Basic */
    size_t decoded_len;
};

static void release_offer(struct offer *o)
{
    jwt_release(&o->jwt);
    mem_wipe(o->decoded, o->decoded_len);
}
#define AUTO_OFFER __attribute__((cleanup(release_offer)))

/* Looks for a JWT in the three places in which a token can be, and sets o->text. */
static bool find_jwt(const struct http1_head *head, struct offer *o)
{
    const struct str session = http1_header(head, "X-Amz-Security-Token");
    struct str text = http1_header(head, "Authorization");
    struct str word = STR("");

    if (session.p != NULL && api_invoke_is_path(head->path)) {
        text = session;
    } else if (str_split(&text, ' ', &word) && str_ieqs(word, "Bearer")) {
        text = str_trim(text);
    } else if (str_ieqs(word, "Basic") &&
               (str_eqs(head->path, "/v2") || str_starts(head->path, "/v2/")) &&
               base64_read(str_trim(text), o->decoded, sizeof o->decoded, &o->decoded_len) == 0) {
        text = (struct str){ o->decoded, o->decoded_len };
        (void)str_split(&text, ':', &word);
    } else {
        return false;
    }
    o->text = text;
    return token_is_jwt(text);
}

/* Parses the request's JWT, and finds its issuer. Nothing is verified. */
static int read_offer(const struct api *a, const struct http1_head *head, struct offer *o,
                      struct err *e)
{
    if (!find_jwt(head, o)) {
        return err_say(e, -EINVAL, "the credentials are not a JWT");
    }
    const int rc = jwt_parse(o->text, &o->jwt, e);
    return rc == 0 ? login_find_issuer(a->node->settings.issuers.lines, &o->jwt, &o->issuer, e)
                   : rc;
}

bool api_login_is_offered(const struct api *a, const struct http1_head *head)
{
    if (a->node->settings.issuers.lines[0] == '\0') {
        return false;
    }
    AUTO_OFFER struct offer o = { .decoded_len = 0 };
    return find_jwt(head, &o);
}

bool api_login_is_for_cluster(const struct api_call *c)
{
    if (!api_login_is_offered(c->api, c->head)) {
        return false;
    }
    AUTO_OFFER struct offer o = { .decoded_len = 0 };
    return read_offer(c->api, c->head, &o, NULL) == 0;
}

bool api_login_await_keys(struct api_call *c, void (*fn)(struct api_call *c))
{
    const char *trouble = NULL;

    if (c->socket != NULL || (c->route != NULL && c->route->scopes == 0) ||
        !api_login_is_offered(c->api, c->head)) {
        return false;
    }
    AUTO_OFFER struct offer o = { .decoded_len = 0 };
    return read_offer(c->api, c->head, &o, NULL) == 0 &&
           jwt_check_times(&o.jwt, sys_wall_us(), NULL) == 0 &&
           !jwks_has_key(api_issuer_get_keys(c->api, o.issuer.name, &trouble), &o.jwt) &&
           api_issuer_await_keys(c, o.issuer.name, fn);
}

static int verify_offer(const struct api *a, const struct offer *o, struct err *e)
{
    const char *trouble = NULL;
    const struct jwks *keys = api_issuer_get_keys(a, o->issuer.name, &trouble);
    const int rc = jwks_verify_signature(keys, &o->jwt, e);

    /* The sender may be anybody, so the reason stays in the log. */
    if (rc == -ENOKEY && (keys == NULL || trouble[0] != '\0')) {
        return err_say(e, -EAGAIN,
                       "the keys of the issuer '%.*s' cannot be fetched; the log of node '%s' says "
                       "why",
                       STR_ARG(o->issuer.name), a->node->settings.node.name);
    }
    return rc;
}

int api_login_admit(struct api_call *c, struct token *ret, struct err *e)
{
    AUTO_OFFER struct offer o = { .decoded_len = 0 };
    char name[TOKEN_NAME_CAP];

    int rc = read_offer(c->api, c->head, &o, e);
    rc = rc == 0 ? jwt_check_times(&o.jwt, sys_wall_us(), e) : rc;
    rc = rc == 0 ? verify_offer(c->api, &o, e) : rc;
    if (rc != 0) {
        return rc;
    }
    rc = login_grant_rights(c->api->node->settings.logins.lines, &o.issuer, &o.jwt, ret, e);
    if (rc == 0) {
        c->has_jwt = true;
        http_req_set_credential(c->req, ret->hash);
        api_tokens_note_expiry(c->api, ret->expires_us);
    } else {
        login_name_caller(&o.issuer, &o.jwt, name);
        http_req_set_user(c->req, name);
    }
    return rc;
}

bool api_login_find_rights(const struct api *a, const struct http_req *req, struct token *ret)
{
    const uint8_t *credential = http_req_credential(req);
    const char *trouble = NULL;

    if (credential == NULL || !api_login_is_offered(a, http_req_head(req))) {
        return false;
    }
    AUTO_OFFER struct offer o = { .decoded_len = 0 };
    return read_offer(a, http_req_head(req), &o, NULL) == 0 &&
           jwks_has_key(api_issuer_get_keys(a, o.issuer.name, &trouble), &o.jwt) &&
           login_grant_rights(a->node->settings.logins.lines, &o.issuer, &o.jwt, ret, NULL) == 0 &&
           memcmp(ret->hash, credential, TOKEN_HASH_BYTES) == 0;
}

void api_login_read_subject(const struct api *a, const struct http_req *req,
                            char dst[JWT_SUBJECT_MAX + 1])
{
    const struct str user = str_of(http_req_user(req));

    /* Only runs and the holders of verified JWTs have names with a colon. */
    dst[0] = '\0';
    if (str_find(user, ':') < 0 || str_starts(user, API_RUN_CALLER)) {
        return;
    }
    AUTO_OFFER struct offer o = { .decoded_len = 0 };
    if (find_jwt(http_req_head(req), &o) && jwt_parse(o.text, &o.jwt, NULL) == 0) {
        (void)str_copy(dst, JWT_SUBJECT_MAX + 1, o.jwt.subject);
    }
}

void api_login_forward(const struct api_call *c, struct http_call *up)
{
    AUTO_OFFER struct offer o = { .decoded_len = 0 };

    if (find_jwt(c->head, &o)) {
        http_call_headerf(up, "Authorization", "Bearer %.*s", STR_ARG(o.text));
    }
}

void api_login_add_tenants(const struct api *a, struct token_table *tokens)
{
    struct str lines = str_of(a->node->settings.logins.lines);

    for (struct login_rule rule; login_next_rule(&lines, &rule);) {
        struct token t = { .tenant = true };
        if (rule.tenant.n == 0) {
            continue;
        }
        (void)str_copy(t.prefix, sizeof t.prefix, rule.tenant);
        (void)snprintf(t.name, sizeof t.name, ":%.*s", STR_ARG(rule.name));
        token_hash(str_of(t.name), t.hash);
        (void)token_table_add(tokens, &t, NULL);
    }
}
