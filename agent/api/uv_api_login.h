/*
 * uv_api_login - JWTs in place of tokens. common/login.h has the rules; uv_api_issuers.c fetches
 * the issuers' keys; uv_api_login.c applies both to requests.
 *
 * A node keeps nothing of a JWT: whoever needs its claims reads them from the request again.
 * Without [issuers] nothing here starts a timer, sends a request or changes a response.
 */
#ifndef AGENT_API_UV_API_LOGIN_H
#define AGENT_API_UV_API_LOGIN_H

#include "agent/api/api_internal.h"
#include "common/jwks.h"
#include "common/loop/http_client.h"

/* -- uv_api_issuers.c -- */

/* Follows [issuers], at the start and after a reload, and fetches the keys of each issuer. An
 * issuer whose address and ca_file are unchanged keeps its keys meanwhile. */
void api_issuers_update(struct api *a);
/* Returns the keys of the issuer with this name, or NULL. *ret_trouble says why the last fetch
 * failed, or is "". Both are valid until control returns to the loop. */
const struct jwks *api_issuer_get_keys(const struct api *a, struct str name,
                                       const char **ret_trouble);
/* Has the issuer's keys fetched, and calls fn from the loop when that has succeeded or failed.
 * Returns false, and never calls fn, if requests have caused a fetch too recently. */
bool api_issuer_await_keys(struct api_call *c, struct str name, void (*fn)(struct api_call *c));

/* -- uv_api_login.c -- */

/* Does the node have issuers, and the request a JWT where a token would be? */
bool api_login_is_offered(const struct api *a, const struct http1_head *head);
/* Does the request have a JWT, valid or not, of a configured issuer and audience? */
bool api_login_is_for_cluster(const struct api_call *c);
/* Returns true if the request's JWT needs a key that is being fetched. fn is then called later. */
bool api_login_await_keys(struct api_call *c, void (*fn)(struct api_call *c));
/* Verifies the request's JWT, and binds the request to the rights that it gives. Returns 0;
 * -EINVAL, -EACCES or -ENOKEY for a JWT that is not valid; -EPERM if no rule admits it; -EAGAIN if
 * the keys cannot be fetched. */
int api_login_admit(struct api_call *c, struct token *ret, struct err *e);
/* Gives the present rights of a request that api_login_admit() has admitted, which may have
 * expired. Returns false if its rule or its key is gone, or if the rule gives other rights. */
bool api_login_find_rights(const struct api *a, const struct http_req *req, struct token *ret);
/* Copies the claim `sub` if the request's JWT was verified; otherwise dst is "". */
void api_login_read_subject(const struct api *a, const struct http_req *req,
                            char dst[JWT_SUBJECT_MAX + 1]);
/* Adds the caller's JWT to a request to another member. */
void api_login_forward(const struct api_call *c, struct http_call *up);
/* Adds an entry without scopes for each rule with a tenant, by which the node knows that tenant.
 * No token has its name or its hash. */
void api_login_add_tenants(const struct api *a, struct token_table *tokens);

#endif
