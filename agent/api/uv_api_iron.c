/*
 * What agent/iron needs of this API. It serves a request to /2 by calling /v1 over an in-process
 * connection, so that /v1's checks, forwarding and merged lists apply to both.
 *
 * It makes changes with the client's own token. For lookups, and for tasks, whose tokens are in no
 * table, it states the rights in the Authorization header. That header is trusted on the in-process
 * connection, and from a member that forwards such a request.
 */
#include <errno.h>

#include "agent/api/api_internal.h"
#include "agent/node/problems/uv_list.h"
#include "common/sys/sys.h"

int api_token_find(struct api *a, struct http_req *req, struct str text, struct token *ret,
                   struct err *e)
{
    uint8_t hash[TOKEN_HASH_BYTES];

    if (a->tokens == NULL) {
        *ret = (struct token){ .scopes = TOKEN_ALL };
        return 0;
    }
    const int rc = token_text_check(text);
    token_hash(text, hash);
    const struct token *t = rc == 0 ? token_table_find(a->tokens, hash) : NULL;
    if (t != NULL) {
        node_note_token_use(a->node, t);
    }
    if (t != NULL && !token_expired(t, sys_wall_us())) {
        *ret = *t;
        http_req_set_credential(req, hash);
        http_req_set_group(req, t->prefix);
        return 0;
    }
    a->auth_refused_total++;
    return err_say(e, -EACCES, "%s",
                   text.n == 0     ? "a token is needed: set IRON_TOKEN (see 'agent iron env')"
                   : rc == -EILSEQ ? "the token is mistyped: its checksum is wrong"
                   : rc != 0 ? "the credentials are not a token of an agent (see 'agent iron env')"
                   : t != NULL ? "the token has expired"
                               : "the token is not known here (revoked, or of another node)");
}

int api_connect(struct api *a)
{
    return http_server_connect(a->server);
}

bool api_is_inner(const struct api_call *c)
{
    return str_starts(http1_header(c->head, "Authorization"), API_INNER_SCHEME);
}

const struct token *api_inner_token(struct api_call *c)
{
    struct str rest = http1_header(c->head, "Authorization");
    struct token *t = &c->api->inner;
    struct str scopes = { 0 };
    struct str name = { 0 };
    struct str peer;
    /* The most that the header may claim: never admin rights, which a node's certificate does not
     * grant, and push only in-process, because pushes are never forwarded. */
    const unsigned most = TOKEN_READ | TOKEN_SUBMIT | (http_req_is_inner(c->req) ? TOKEN_PUSH : 0U);

    rest = str_slice(rest, strlen(API_INNER_SCHEME), rest.n);
    (void)str_split(&rest, ' ', &scopes);
    (void)str_split(&rest, ' ', &name);
    *t = (struct token){ 0 };
    if ((!http_req_is_inner(c->req) && !c->is_runners_own && !api_peer_name(c, &peer)) ||
        token_scopes_parse(scopes, &t->scopes, NULL) != 0 || (t->scopes & ~most) != 0 ||
        str_copy(t->name, sizeof t->name, name) != 0 ||
        str_copy(t->prefix, sizeof t->prefix, rest) != 0) {
        c->api->auth_refused_total++;
        api_fail(c, 401, "unauthorized",
                 "the credentials are not an agent API token; such a token begins with agt_");
        return NULL;
    }
    return t;
}

/* Checks that a job document's "iron.prefix" lies within the caller's prefix, because the job's
 * IronWorker tasks may read and start all that it covers. Returns false after sending a 403. */
bool api_iron_may(struct api_call *c, struct str document)
{
    AUTO_JSON struct json_doc *doc = NULL;

    if (c->caller.prefix[0] != '\0') {
        (void)json_parse(document.p, document.n, NULL, &doc, NULL);
    }
    const struct json *iron = doc != NULL ? json_get(json_root(doc), "iron") : NULL;
    if (iron != NULL && iron->type == JSON_OBJECT &&
        !str_starts(str_of(json_text(iron, "prefix")), c->caller.prefix)) {
        api_fail(c, 403, "forbidden_scope", "iron.prefix: must begin with the token's prefix '%s'",
                 c->caller.prefix);
        return false;
    }
    return true;
}
