/*
 * uv_root - recognizes the tokens of root's logins (common/sys/sys_root_login.h).
 *
 * A client can use such a token only at the node that made it. That node may forward the request,
 * so it publishes the token's hash, and the others accept the token from members.
 */
#ifndef AGENT_DAEMON_UV_ROOT_H
#define AGENT_DAEMON_UV_ROOT_H

#include "agent/base/uv_base.h"
#include "common/token.h"

struct daemon_root {                /* embedded in the daemon, which outlives the node */
    uint8_t hash[TOKEN_HASH_BYTES]; /* of this node's token; all zeros: there is none */
    struct node *node;
    struct scope_timer timer;
};

/* Keeps r->hash published until the node closes. */
void daemon_root_start(struct daemon_root *r, struct node *n);
/* Is this the hash of the token of the node `only` or, for NULL, of any member's? Then
 * *ret is an admin token named root@NODE. */
bool daemon_root_find(const struct daemon_root *r, const uint8_t hash[TOKEN_HASH_BYTES],
                      const char *only, struct token *ret);

#endif
