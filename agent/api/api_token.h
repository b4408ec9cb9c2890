/*
 * api_token - parses the request for a new token, and writes tokens as JSON. Pure.
 */
#ifndef AGENT_API_API_TOKEN_H
#define AGENT_API_API_TOKEN_H

#include <stdbool.h>

#include "common/json.h"
#include "common/token.h"

enum { API_TOKEN_DOCUMENT_MAX = 8192 };

/* Parses a document like this: {"name": "ci", "scopes": ["read", "submit"], "prefix": "team/",
 * "expires": "90d" or a time, "sha256": "HEX" of a token that the client made itself, "tenant":
 * false for a prefix that is not a tenant} Without sha256, *ret_hashed is false and the caller must
 * fill in the hash. -EINVAL or -E2BIG, with a message that never shows a secret. */
int api_token_parse(struct str text, int64_t now_us, struct token *ret, bool *ret_hashed,
                    struct err *e);
/* Writes the members of a token's JSON object, all but the hash. source is "cluster" or "file". */
void api_token_write(struct json_w *w, const struct token *t, const char *source);
/* Writes only the name, scopes, prefix, tenant and expiry. */
void api_token_rights_write(struct json_w *w, const struct token *t);

#endif
