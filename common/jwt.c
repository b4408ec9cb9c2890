#include "common/jwt.h"

#include <errno.h>

#include "common/base64.h"
#include "common/ids.h"
#include "common/insist.h"
#include "common/token.h"

#define YEAR_10000_S 253402300800.0

static const struct jwt_algorithm algorithms[] = {
    { "RS256", JWT_RSA, 256 },     { "RS384", JWT_RSA, 384 },       { "RS512", JWT_RSA, 512 },
    { "PS256", JWT_RSA_PSS, 256 }, { "PS384", JWT_RSA_PSS, 384 },   { "PS512", JWT_RSA_PSS, 512 },
    { "ES256", JWT_ECDSA, 256 },   { "ES384", JWT_ECDSA, 384 },     { "ES512", JWT_ECDSA, 512 },
    { "EdDSA", JWT_ED25519, 512 }, { "Ed25519", JWT_ED25519, 512 },
};

static int parse_object(struct str part, const char *what, struct json_doc **ret, struct err *e)
{
    const struct json_limits limits = { .depth_max = 16, .big_numbers = true };
    char text[TOKEN_JWT_MAX / 4 * 3];
    size_t len = 0;

    int rc = base64_read(part, text, sizeof text, &len);
    rc = rc == 0 ? json_parse(text, len, &limits, ret, NULL) : rc;
    if (rc != 0 || json_root(*ret)->type != JSON_OBJECT) {
        return err_say(e, -EINVAL, "the JWT's %s is not a JSON object in Base64", what);
    }
    return 0;
}

static int read_header(struct jwt *t, struct err *e)
{
    const struct json *header = json_root(t->header);
    const struct json *key_id = json_get(header, "kid");

    for (size_t i = 0; i < ARRAY_LEN(algorithms); i++) {
        if (str_eqs(json_slice(header, "alg"), algorithms[i].name)) {
            t->algorithm = &algorithms[i];
        }
    }
    if (t->algorithm == NULL) {
        return err_say(e, -EINVAL,
                       "the JWT's 'alg' is not accepted: it must be RS, PS or ES with 256, 384 or "
                       "512, or EdDSA");
    }
    if (json_get(header, "crit") != NULL) {
        return err_say(e, -EINVAL, "the JWT's header has 'crit', and no extension is known here");
    }
    if (key_id != NULL && !json_str(key_id, &t->key_id)) {
        return err_say(e, -EINVAL, "the JWT's 'kid' is not a string");
    }
    return 0;
}

/* Reads seconds since 1970, and drops their fraction. */
static bool read_time(const struct json *v, int64_t *ret_us)
{
    double seconds = 0;

    if (!json_real(v, &seconds) || seconds < 0 || seconds >= YEAR_10000_S) {
        return false;
    }
    *ret_us = (int64_t)seconds * 1000000;
    return true;
}

static int read_claims(struct jwt *t, struct err *e)
{
    const struct json *claims = json_root(t->claims);
    const struct json *audience = json_get(claims, "aud");
    const struct json *not_before = json_get(claims, "nbf");

    t->issuer = json_slice(claims, "iss");
    t->subject = json_slice(claims, "sub");
    if (t->issuer.n == 0) {
        return err_say(e, -EINVAL, "the JWT names no issuer in 'iss'");
    }
    if (t->subject.n == 0 || t->subject.n > JWT_SUBJECT_MAX) {
        return err_say(e, -EINVAL, "the JWT needs a subject of 1 to %d bytes in 'sub'",
                       JWT_SUBJECT_MAX);
    }
    if (audience == NULL || (audience->type != JSON_STRING && audience->type != JSON_ARRAY)) {
        return err_say(e, -EINVAL, "the JWT names no audience in 'aud'");
    }
    if (!read_time(json_get(claims, "exp"), &t->expires_us)) {
        return err_say(e, -EINVAL, "the JWT needs an expiry in 'exp', in seconds since 1970");
    }
    if (not_before != NULL && !read_time(not_before, &t->not_before_us)) {
        return err_say(e, -EINVAL, "the JWT's 'nbf' is not in seconds since 1970");
    }
    return 0;
}

int jwt_parse(struct str text, struct jwt *ret, struct err *e)
{
    struct jwt t = { .header = NULL };
    struct str signature = text;
    struct str header;
    struct str claims;

    if (text.n > TOKEN_JWT_MAX) {
        return err_say(e, -EINVAL, "the JWT is longer than %d bytes", TOKEN_JWT_MAX);
    }
    if (!token_is_jwt(text) || !str_split(&signature, '.', &header) ||
        !str_split(&signature, '.', &claims)) {
        return err_say(e, -EINVAL, "a JWT has three parts of Base64, with dots between them");
    }
    t.signed_part = str_slice(text, 0, header.n + 1 + claims.n);
    int rc = parse_object(header, "header", &t.header, e);
    rc = rc == 0 ? read_header(&t, e) : rc;
    rc = rc == 0 ? parse_object(claims, "payload", &t.claims, e) : rc;
    rc = rc == 0 ? read_claims(&t, e) : rc;
    if (rc == 0 && (signature.n == 0 || base64_read(signature, t.signature, sizeof t.signature,
                                                    &t.signature_len) != 0)) {
        rc = err_say(e, -EINVAL, "the JWT's signature is not 1 to %d bytes in Base64",
                     JWT_SIGNATURE_MAX);
    }
    if (rc != 0) {
        jwt_release(&t);
        return rc;
    }
    *ret = t;
    return 0;
}

void jwt_release(struct jwt *t)
{
    t->header = json_free(t->header);
    t->claims = json_free(t->claims);
}

bool jwt_has_audience(const struct jwt *t, struct str audience)
{
    const struct json *claims = json_root(t->claims);
    struct str one;

    for (const struct json *v = json_first(claims, "aud"); v != NULL; v = v->next) {
        if (json_str(v, &one) && str_eq(one, audience)) {
            return true;
        }
    }
    return json_str(json_get(claims, "aud"), &one) && str_eq(one, audience);
}

int jwt_check_times(const struct jwt *t, int64_t now_us, struct err *e)
{
    if (now_us >= t->expires_us) {
        return err_say(e, -EACCES, "the JWT has expired at %s", TIME_TEXT(t->expires_us));
    }
    if (now_us < t->not_before_us - INT64_C(1000000) * JWT_CLOCK_SKEW_S) {
        return err_say(e, -EACCES, "the JWT is not valid before %s: check this node's clock",
                       TIME_TEXT(t->not_before_us));
    }
    return 0;
}
