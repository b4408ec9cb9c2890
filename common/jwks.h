/*
 * jwks - an issuer's public keys (a JSON Web Key Set, RFC 7517), with which OpenSSL verifies the
 * signatures of JWTs.
 *
 * Pure. The usable keys are RSA with 2,048 to 8,192 bits, P-256, P-384, P-521 and Ed25519. Others,
 * and keys that are not for signatures, are skipped.
 */
#ifndef COMMON_JWKS_H
#define COMMON_JWKS_H

#include "common/jwt.h"

enum { JWKS_KEYS_MAX = 64, JWKS_TEXT_MAX = 256 * 1024 };

struct jwks;

/* Parses {"keys": [...]}. A set may have no usable key: so an issuer withdraws them all. Returns 0,
 * -EINVAL or -E2BIG. */
int jwks_parse(struct str text, struct jwks **ret, struct err *e);
struct jwks *jwks_free(struct jwks *set); /* NULL is fine; returns NULL */
size_t jwks_count_keys(const struct jwks *set);
/* Is there a key for the token's `kid` and algorithm? A token without `kid` needs a set in which
 * exactly one key suits its algorithm. set may be NULL. */
bool jwks_has_key(const struct jwks *set, const struct jwt *t);
/* Returns 0, -ENOKEY if jwks_has_key() is false, or -EACCES if the signature is wrong. */
int jwks_verify_signature(const struct jwks *set, const struct jwt *t, struct err *e);

#endif
