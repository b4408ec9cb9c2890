/*
 * jwt - parses a signed JSON Web Token (RFC 7519, in the compact form of RFC 7515), and checks its
 * times and audience. common/jwks.h verifies its signature: until then, anybody may have written
 * it.
 *
 * Pure. Only asymmetric algorithms are known. The header's ways to bring or locate a key (jwk, jku,
 * x5c, x5u) are ignored. Messages never quote the token.
 */
#ifndef COMMON_JWT_H
#define COMMON_JWT_H

#include "common/json.h"

enum {
    JWT_SIGNATURE_MAX = 1024, /* bytes: RSA with 8,192 bits */
    JWT_SUBJECT_MAX = 512,    /* bytes of the claim `sub` */
    JWT_CLOCK_SKEW_S = 60,    /* a token counts so long before its `nbf` */
};

enum jwt_scheme { JWT_RSA, JWT_RSA_PSS, JWT_ECDSA, JWT_ED25519 };

struct jwt_algorithm {
    const char *name; /* as in `alg` */
    enum jwt_scheme scheme;
    unsigned hash_bits;
};

/* A parsed token. `signed_part` points into the token's text, and the other slices into the two
 * documents. */
struct jwt {
    struct json_doc *header, *claims;
    const struct jwt_algorithm *algorithm;
    struct str key_id; /* `kid`; empty: none */
    struct str issuer, subject;
    int64_t not_before_us, expires_us; /* since 1970; not_before_us is 0 without `nbf` */
    struct str signed_part;
    uint8_t signature[JWT_SIGNATURE_MAX];
    size_t signature_len;
};

/* Parses a token of at most TOKEN_JWT_MAX bytes, which must have `iss`, `sub`, `aud` and `exp`.
 * Returns 0 or -EINVAL. */
int jwt_parse(struct str text, struct jwt *ret, struct err *e);
void jwt_release(struct jwt *t); /* a zeroed struct is fine */
#define AUTO_JWT __attribute__((cleanup(jwt_release)))

/* Is this the token's audience, or one of them? */
bool jwt_has_audience(const struct jwt *t, struct str audience);
/* Returns 0, or -EACCES if the token has expired or is not valid yet. */
int jwt_check_times(const struct jwt *t, int64_t now_us, struct err *e);

#endif
