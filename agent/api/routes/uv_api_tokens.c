/*
 * The cluster's tokens. They are created, listed and revoked here, and valid on every node.
 *
 *   auth.tokens_file ──┐
 *                      ├─> a->tokens, against which every request is checked
 *   rows of the table ─┘      (if both have a name, the file's token wins)
 *
 * Only nodes that require tokens (auth.tokens_file is set) take part: an open node must not be able
 * to create tokens for the protected ones.
 */
#include <errno.h>

#include "agent/api/api_internal.h"
#include "agent/api/api_token.h"
#include "agent/api/uv_api_login.h"
#include "common/digest.h"
#include "common/sys/sys.h"

/* -- the set of valid tokens -- */

struct gather {
    struct token_table *table;
    unsigned bad, clashing;
};

static void gather_row(void *arg, struct str name, struct str line)
{
    struct gather *g = arg;
    struct token t;
    if (token_line_parse(str_trim(line), &t, NULL) != 0 || !str_eqs(name, t.name)) {
        g->bad++; /* written by a newer release, or by a faulty member */
        return;
    }
    int rc = token_table_add(g->table, &t, NULL);
    g->clashing += rc == -EEXIST || rc == -E2BIG ? 1 : 0;
}

/* Builds one table from the file's tokens, the tenants of [logins] and the cluster's tokens. */
static struct token_table *tokens_gather(struct api *a)
{
    struct gather g = { .table = token_table_new() };
    for (size_t i = 0; i < token_table_len(a->file_tokens); i++) {
        INSIST(token_table_add(g.table, token_table_at(a->file_tokens, i), NULL) == 0);
    }
    api_login_add_tenants(a, g.table);
    cluster_visit_tokens(a->node, gather_row, &g);
    if (g.bad + g.clashing > 0) {
        log_warn("tokens: %u of the cluster's tokens cannot be read by this node, and %u "
                 "duplicate the name or the hash of another token",
                 g.bad, g.clashing);
    }
    return g.table;
}

/* -- ending open requests whose token or local user no longer counts -- */

_Static_assert((int)HTTP_CREDENTIAL_BYTES == (int)TOKEN_HASH_BYTES,
               "a credential is a token's hash");

bool api_checks_local_users(const struct api *a)
{
    return a->tokens == NULL && !a->node->settings.auth.insecure && a->opt.admit_user != NULL;
}

static bool is_local_user_removed(const struct api *a, struct http_req *req)
{
    uint32_t uid = 0;

    return api_checks_local_users(a) && http_req_find_owner(req, a->opt.socket_diag, &uid) &&
           !a->opt.admit_user(a->opt.arg, uid);
}

/* Returns why the request must end, or NULL if it may go on. */
static const char *find_reason_to_end(struct api *a, struct http_req *req)
{
    if (a->tokens == NULL) {
        return is_local_user_removed(a, req) ? "the user is no longer in auth.local_users" : NULL;
    }
    const struct token *t = token_table_find(a->tokens, http_req_credential(req));
    struct token login;
    if (t == NULL && api_login_find_rights(a, req, &login)) {
        t = &login;
    }
    if (t != NULL && !token_expired(t, sys_wall_us())) {
        api_tokens_note_expiry(a, t->expires_us);
        return NULL;
    }
    return t == NULL ? "the token was revoked" : "the token has expired";
}

static void request_check(void *arg, struct http_req *req)
{
    struct api *a = arg;
    const struct http1_head *head = http_req_head(req);
    const struct str path = str_slice(head->path, 0, 300);
    const char *why = find_reason_to_end(a, req);
    unsigned dropped = 0;
    if (why == NULL) {
        return;
    }
    a->auth_refused_total++;
    if (log_limit_ok(&a->refused_limit, loop_now_ms(a->loop), &dropped)) {
        log_warn("audit: ended a request of '%s' from %s: %.*s %.*s: %s (%u more were not logged)",
                 http_req_user(req), http_req_peer(req), STR_ARG(head->method), STR_ARG(path), why,
                 dropped);
    }
    http_req_revoke(req, why);
}

static void expiry_fired(void *arg);

/* Sets the timer for the next expiry of a token. Tokens expire by the wall clock, which may jump,
 * so the timer never sleeps for long. */
static void expiry_wait(struct api *a)
{
    enum { SLEEP_MAX_MS = 10000 };
    const int64_t left_ms = (a->expiry_us - sys_wall_us()) / 1000 + 1;
    if (a->expiry_us == 0) {
        scope_timer_stop(&a->expiry_timer);
        return;
    }
    scope_timer_start(&a->scope, &a->expiry_timer,
                      left_ms < 1              ? 1
                      : left_ms < SLEEP_MAX_MS ? (uint64_t)left_ms
                                               : SLEEP_MAX_MS,
                      0, expiry_fired, a);
}

void api_tokens_note_expiry(struct api *a, int64_t at_us)
{
    if (at_us != 0 && (a->expiry_us == 0 || at_us < a->expiry_us)) {
        a->expiry_us = at_us;
        expiry_wait(a);
    }
}

static void expiry_find(struct api *a)
{
    const int64_t now_us = sys_wall_us();
    a->expiry_us = 0;
    for (size_t i = 0; a->tokens != NULL && i < token_table_len(a->tokens); i++) {
        const int64_t at_us = token_table_at(a->tokens, i)->expires_us;
        if (at_us > now_us && (a->expiry_us == 0 || at_us < a->expiry_us)) {
            a->expiry_us = at_us;
        }
    }
    expiry_wait(a);
}

/* Ends the open requests whose token or local user no longer counts. It looks for the next expiry
 * before it does so, so that no token can expire unnoticed between the two steps. */
static void requests_check(struct api *a)
{
    if (a->server == NULL) {
        return; /* the server has closed */
    }
    expiry_find(a);
    http_server_each_credential(a->server, request_check, a);
}

static void expiry_fired(void *arg)
{
    struct api *a = arg;
    if (sys_wall_us() >= a->expiry_us) {
        requests_check(a);
    } else {
        expiry_wait(a);
    }
}

/* -- updating the tokens when the file or the shared table changes -- */

void api_tokens_renew(struct api *a)
{
    struct token_table *next = a->file_tokens != NULL ? tokens_gather(a) : NULL;
    a->tokens = token_table_free(a->tokens);
    a->node->tokens = a->tokens = next;
    requests_check(a);
}

static void rows_changed(void *arg)
{
    api_tokens_renew(arg);
}

void api_set_tokens(struct api *a, struct token_table *tokens)
{
    a->file_tokens = token_table_free(a->file_tokens);
    a->file_tokens = tokens;
    api_tokens_renew(a);
}

void api_tokens_start(struct api *a, struct token_table *tokens)
{
    a->file_tokens = tokens;
    a->tokens = tokens != NULL ? tokens_gather(a) : NULL;
    a->node->tokens = a->tokens;
    a->node->tenant_check = api_tenant_check_job;
    expiry_find(a);
    cluster_token_watch(a->node, rows_changed, a);
}

void api_tokens_stop(struct api *a)
{
    cluster_token_watch(a->node, NULL, NULL);
}

/* -- list -- */

bool api_tokens_in_use(struct api_call *c)
{
    if (c->api->file_tokens == NULL) {
        api_fail(c, 409, "no_tokens",
                 "authentication is off on this node: set auth.tokens_file (one admin token "
                 "of 'agent token new' in it is enough) and restart the node");
        return false;
    }
    return true;
}

void api_token_list(struct api_call *c)
{
    static const char *const names[] = { NULL };
    const struct token_table *all = c->api->tokens;
    struct buf b = BUF_INIT(API_JSON_MAX);
    struct json_w w;
    if (!api_query_known(c, names) || !api_tokens_in_use(c)) {
        return;
    }
    json_w_begin(&w, &b);
    json_kv_arr(&w, "tokens");
    for (size_t i = 0; i < token_table_len(all); i++) {
        const struct token *t = token_table_at(all, i);
        if (t->scopes == 0) {
            continue; /* it stands for a tenant of [logins] */
        }
        bool file = token_table_named(c->api->file_tokens, str_of(t->name)) != NULL;
        json_w_obj(&w);
        api_token_write(&w, t, file ? "file" : "cluster");
        json_w_end(&w);
    }
    json_w_end(&w);
    json_w_end(&w);
    api_send_json(c, 200, &b);
}

/* -- create -- */

struct made {
    struct token token;
    char text[TOKEN_TEXT_CAP]; /* "": the client generated the token itself */
};

static void made_wipe(void *made)
{
    mem_wipe(made, sizeof(struct made));
}

static bool write_ok(struct api_call *c, int status)
{
    if (status == -ENOSPC || status == -EDQUOT) {
        api_fail(c, 507, "disk_full", "the token could not be stored: the disk is full");
    } else if (status != 0) {
        api_fail(c, 500, "internal", "the token could not be stored: %s", err_name(status));
    }
    return status == 0;
}

static void create_written(void *arg, int status)
{
    struct api_call *c = arg;
    const struct made *m = c->state;
    AUTO_BUF struct buf scopes = BUF_INIT(256);
    struct buf b = BUF_INIT(8192);
    struct json_w w;
    if (!write_ok(c, status)) {
        return;
    }
    token_scopes_write(&scopes, m->token.scopes);
    log_info("audit: '%s' from %s: made the token '%s' (%s%s%s)", http_req_user(c->req),
             http_req_peer(c->req), m->token.name, buf_cstr(&scopes),
             m->token.tenant              ? ", tenant "
             : m->token.prefix[0] != '\0' ? ", prefix "
                                          : "",
             m->token.prefix);
    json_w_begin(&w, &b);
    api_token_write(&w, &m->token, "cluster");
    if (m->text[0] != '\0') {
        json_kv_cstr(&w, "token", m->text);
    }
    json_w_end(&w);
    http_res_headerf(c->req, "Location", "/v1/tokens/%s", m->token.name);
    api_send_json(c, 201, &b);
}

/* Generates a token from 32 random bytes. The node stores only its hash. */
static void make_secret(struct made *m)
{
    uint8_t secret[TOKEN_SECRET_BYTES];
    sys_random(secret, sizeof(secret));
    (void)token_format(secret, m->text);
    mem_wipe(secret, sizeof(secret));
    token_hash(str_of(m->text), m->token.hash);
}

/* Checks that the prefix does not overlap another tenant's. Returns false after sending a 409. */
static bool tenant_fits(struct api_call *c, const struct token *t)
{
    for (size_t i = 0; i < token_table_len(c->api->tokens); i++) {
        const struct token *other = token_table_at(c->api->tokens, i);
        const bool is_rule = other->scopes == 0; /* its name begins with a colon */
        if (other->tenant && token_tenant_clash(other->prefix, t->prefix)) {
            api_fail(c, 409, "conflict",
                     "the prefixes '%s' and '%s' (of the %s '%s') overlap: end prefixes with '-'",
                     t->prefix, other->prefix, is_rule ? "login rule" : "token",
                     other->name + (is_rule ? 1 : 0));
            return false;
        }
    }
    return true;
}

/* Checks that the caller may give these scopes. Returns false after sending an error response. */
static bool scopes_fit(struct api_call *c, const struct token *t)
{
    if (c->has_jwt && token_has(t, TOKEN_JOIN)) {
        api_fail(
            c, 403, "forbidden_scope",
            "a login cannot make a token with the scope admin or join, which could join a node: use an admin token, or root on a member");
        return false;
    }
    return true;
}

/* Records the caller as the token's creator. A line can hold only a token's name, so the other
 * characters of a login's name become '-'. */
static void set_creator(struct token *t, const char *user)
{
    (void)str_copy(t->by, sizeof t->by, str_of(user));
    for (size_t i = 0; t->by[i] != '\0'; i++) {
        if (!token_name_ok((struct str){ t->by, i + 1 })) {
            t->by[i] = '-';
        }
    }
    if (!token_name_ok(str_of(t->by))) {
        t->by[0] = '\0';
    }
}

static void create_body(void *arg, struct http_req *req, int status, struct str body)
{
    struct api_call *c = arg;
    struct err e = { .code = 0 };
    bool hashed = false;
    if (!api_body_ok(c, status, API_TOKEN_DOCUMENT_MAX)) {
        return;
    }
    struct made *m = api_state_new(c, sizeof(*m), made_wipe);
    if (api_token_parse(body, sys_wall_us(), &m->token, &hashed, &e) != 0) {
        api_fail(c, 422, "invalid_token", "%s", e.text);
        return;
    }
    if (!hashed) {
        make_secret(m);
    }
    if (token_table_named(c->api->tokens, str_of(m->token.name)) != NULL ||
        token_table_find(c->api->tokens, m->token.hash) != NULL) {
        api_fail(c, 409, "token_exists",
                 "a token with the name '%s', or with the same hash, exists already",
                 m->token.name);
        return;
    }
    const char *taken =
        token_tenant_reserved(m->token.prefix, c->api->node->settings.registry.shared);
    if (m->token.tenant && taken != NULL) {
        api_fail(c, 409, "conflict", "a tenant cannot have the prefix '%s': it would own %s",
                 m->token.prefix, taken);
        return;
    }
    if (!scopes_fit(c, &m->token) || (m->token.tenant && !tenant_fits(c, &m->token))) {
        return;
    }
    AUTO_BUF struct buf line = BUF_INIT(2048);
    set_creator(&m->token, http_req_user(c->req));
    token_line_write(&line, &m->token);
    const int rc = buf_error(&line) != 0
                       ? buf_error(&line)
                       : cluster_token_put(c->api->node, str_of(m->token.name),
                                           str_trim(buf_str(&line)), create_written, c, &e);
    if (rc != 0) {
        /* Pool: only admins write tokens, so no tenant can use up the space for them. */
        api_fail(c, rc == -ENOBUFS || rc == -ENOSPC || rc == -EDQUOT ? 507 : 503, "table_full",
                 "the cluster cannot store more tokens: %s", e.text);
    }
}

void api_token_create(struct api_call *c)
{
    if (!api_tokens_in_use(c)) {
        return;
    }
    if (token_table_len(c->api->tokens) >= TOKEN_ENTRIES_MAX) {
        api_fail(c, 409, "too_many_tokens", "the limit of %d tokens is reached: revoke some first",
                 TOKEN_ENTRIES_MAX);
        return;
    }
    api_read_json(c, create_body);
}

/* -- restore -- */

static void restore_written(void *arg, int status)
{
    if (write_ok(arg, status)) {
        api_answer_text(arg, NULL, STR("{}"));
    }
}

void api_token_restore(struct api_call *c, struct str name, const struct json *value,
                       struct node_restore_options options)
{
    const struct token_table *all = c->api->tokens;
    struct err e = { .code = 0 };
    struct str line;
    struct token t;
    if (!api_tokens_in_use(c)) {
        return;
    }
    if (!json_str(value, &line) || token_line_parse(str_trim(line), &t, NULL) != 0 ||
        !str_eqs(name, t.name)) {
        api_fail(c, 422, "invalid_token",
                 "value: must be this token's line, in the format of auth.tokens_file");
        return;
    }
    const struct token *named = token_table_named(all, name);
    const struct token *hashed = token_table_find(all, t.hash);
    if (named != NULL || hashed != NULL) {
        api_answer_text(c, NULL,
                        named == hashed ? STR("{\"existed\":true}") : STR("{\"name_taken\":true}"));
    } else if (!options.replace && cluster_is_token_revoked(c->api->node, name)) {
        api_fail(c, 409, "token_revoked", "the token '%s' was revoked; replace=true undoes that",
                 t.name);
    } else if (!scopes_fit(c, &t) || (t.tenant && !tenant_fits(c, &t))) {
        return;
    } else if (token_table_len(all) >= TOKEN_ENTRIES_MAX) {
        api_fail(c, 409, "too_many_tokens", "the limit of %d tokens is reached: revoke some first",
                 TOKEN_ENTRIES_MAX);
    } else if (options.check_only) {
        restore_written(c, 0);
    } else if (cluster_token_put(c->api->node, name, str_trim(line), restore_written, c, &e) != 0) {
        /* Pool: only admins write tokens, so no tenant can use up the space for them. */
        api_fail(c, 507, "table_full", "the cluster cannot store more tokens: %s", e.text);
    }
}

/* -- revoke -- */

static void revoke_written(void *arg, int status)
{
    struct api_call *c = arg;
    if (write_ok(c, status)) {
        api_headers(c);
        http_res_send(c->req, 204, NULL, NULL, 0);
    }
}

void api_token_revoke(struct api_call *c)
{
    struct str name = str_of(c->param);
    struct err e = { .code = 0 };
    if (!api_tokens_in_use(c)) {
        return;
    }
    if (!c->has_jwt && str_eqs(name, http_req_user(c->req))) {
        /* a token revokes itself: unbind this request, so that it still gets its response */
        http_req_set_credential(c->req, NULL);
    }
    if (token_table_named(c->api->file_tokens, name) != NULL) {
        api_fail(c, 409, "file_token",
                 "'%.64s' is listed in auth.tokens_file of this node: remove its line from "
                 "that file. A token of the cluster with that name stays valid until you "
                 "revoke it afterwards",
                 c->param);
    } else if (!token_name_ok(name) || token_table_named(c->api->tokens, name) == NULL) {
        api_fail(c, 404, "unknown_token", "no token '%.64s'", c->param);
    } else if (cluster_token_delete(c->api->node, name, revoke_written, c, &e) != 0) {
        /* Pool: only admins write tokens, so no tenant can use up the space for them. */
        api_fail(c, 503, "table_full", "%s", e.text);
    }
}

void api_me(struct api_call *c)
{
    struct token admin = { .scopes = TOKEN_ADMIN }; /* root's login, or anyone at an open node */
    const uint8_t *hash = c->api->tokens != NULL ? http_req_credential(c->req) : NULL;
    const struct token *t = hash != NULL ? token_table_find(c->api->tokens, hash) : NULL;
    struct buf b = BUF_INIT(API_JSON_MAX);
    struct json_w w;
    struct token login = { .scopes = 0 };
    if (c->has_jwt) {
        (void)api_login_find_rights(c->api, c->req, &login);
        t = &login;
    }
    json_w_begin(&w, &b);
    (void)str_copy(admin.name, sizeof admin.name, str_of(http_req_user(c->req)));
    api_token_rights_write(&w, t != NULL ? t : &admin);
    json_w_end(&w);
    api_send_json(c, 200, &b);
}
