#include "common/jwks.h"

#include <errno.h>
#include <openssl/core_names.h>
#include <openssl/ec.h>
#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/param_build.h>
#include <openssl/rsa.h>

#include "common/base64.h"
#include "common/insist.h"
#include "common/mem.h"

enum {
    RSA_BITS_MIN = 2048,
    RSA_EXPONENT_BYTES_MAX = 4, /* bounds the time of a verification */
    COORDINATE_BYTES_MAX = 66,
    ED25519_BYTES = 32,
};

struct curve {
    const char *name;
    unsigned hash_bits; /* of the one algorithm that uses this curve */
    size_t coordinate_bytes;
};

static const struct curve curves[] = {
    { "P-256", 256, 32 },
    { "P-384", 384, 48 },
    { "P-521", 512, COORDINATE_BYTES_MAX },
};

struct key {
    struct str id, algorithm; /* empty: not stated */
    enum jwt_scheme scheme;   /* JWT_RSA also serves JWT_RSA_PSS */
    const struct curve *curve;
    EVP_PKEY *public_key;
};

struct jwks {
    struct json_doc *doc; /* the keys' slices point into it */
    struct key keys[JWKS_KEYS_MAX];
    size_t keys_len;
};

/* -- reading keys -- */

/* Decodes a member, and returns its length, or 0 if it is missing, malformed or too long. */
static size_t read_bytes(const struct json *jwk, const char *name, uint8_t *dst, size_t cap)
{
    size_t len = 0;

    return base64_read(json_slice(jwk, name), dst, cap, &len) == 0 ? len : 0;
}

static EVP_PKEY *build_key(const char *type, OSSL_PARAM_BLD *builder)
{
    OSSL_PARAM *params = OSSL_PARAM_BLD_to_param(builder);
    EVP_PKEY_CTX *ctx = EVP_PKEY_CTX_new_from_name(NULL, type, NULL);
    EVP_PKEY *key = NULL;

    if (params != NULL && ctx != NULL && EVP_PKEY_fromdata_init(ctx) == 1) {
        (void)EVP_PKEY_fromdata(ctx, &key, EVP_PKEY_PUBLIC_KEY, params);
    }
    EVP_PKEY_CTX_free(ctx);
    OSSL_PARAM_free(params);
    return key;
}

static EVP_PKEY *read_rsa_key(const struct json *jwk)
{
    uint8_t bytes[JWT_SIGNATURE_MAX];
    BIGNUM *modulus = BN_bin2bn(bytes, (int)read_bytes(jwk, "n", bytes, sizeof bytes), NULL);
    BIGNUM *exponent =
        BN_bin2bn(bytes, (int)read_bytes(jwk, "e", bytes, RSA_EXPONENT_BYTES_MAX), NULL);
    OSSL_PARAM_BLD *builder = OSSL_PARAM_BLD_new();
    EVP_PKEY *key = NULL;

    /* With the exponent 1, anybody could sign. */
    if (modulus != NULL && exponent != NULL && builder != NULL &&
        BN_num_bits(modulus) >= RSA_BITS_MIN && BN_num_bits(exponent) > 1 &&
        OSSL_PARAM_BLD_push_BN(builder, OSSL_PKEY_PARAM_RSA_N, modulus) == 1 &&
        OSSL_PARAM_BLD_push_BN(builder, OSSL_PKEY_PARAM_RSA_E, exponent) == 1) {
        key = build_key("RSA", builder);
    }
    OSSL_PARAM_BLD_free(builder);
    BN_free(exponent);
    BN_free(modulus);
    return key;
}

/* OpenSSL refuses a point that is not on the curve. */
static EVP_PKEY *read_ec_key(const struct json *jwk, const struct curve *curve)
{
    const size_t len = curve->coordinate_bytes;
    uint8_t point[1 + 2 * COORDINATE_BYTES_MAX] = { POINT_CONVERSION_UNCOMPRESSED };
    OSSL_PARAM_BLD *builder = OSSL_PARAM_BLD_new();
    EVP_PKEY *key = NULL;

    if (builder != NULL && read_bytes(jwk, "x", point + 1, len) == len &&
        read_bytes(jwk, "y", point + 1 + len, len) == len &&
        OSSL_PARAM_BLD_push_utf8_string(builder, OSSL_PKEY_PARAM_GROUP_NAME, curve->name, 0) == 1 &&
        OSSL_PARAM_BLD_push_octet_string(builder, OSSL_PKEY_PARAM_PUB_KEY, point, 1 + 2 * len) ==
            1) {
        key = build_key("EC", builder);
    }
    OSSL_PARAM_BLD_free(builder);
    return key;
}

static bool is_for_signatures(const struct json *jwk)
{
    struct str operation;

    for (const struct json *v = json_first(jwk, "key_ops"); v != NULL; v = v->next) {
        if (json_str(v, &operation) && str_eqs(operation, "verify")) {
            return true;
        }
    }
    return json_given(jwk, "key_ops") == NULL &&
           (json_given(jwk, "use") == NULL || str_eqs(json_slice(jwk, "use"), "sig"));
}

/* The result's public_key is NULL if the key is not usable. */
static struct key read_key(const struct json *jwk)
{
    struct key key = { .id = json_slice(jwk, "kid"), .algorithm = json_slice(jwk, "alg") };
    const struct str type = json_slice(jwk, "kty");
    const struct str curve = json_slice(jwk, "crv");
    uint8_t raw[ED25519_BYTES];

    if (!is_for_signatures(jwk)) {
        return key;
    }
    if (str_eqs(type, "RSA")) {
        key.scheme = JWT_RSA;
        key.public_key = read_rsa_key(jwk);
    } else if (str_eqs(type, "OKP") && str_eqs(curve, "Ed25519") &&
               read_bytes(jwk, "x", raw, sizeof raw) == sizeof raw) {
        key.scheme = JWT_ED25519;
        key.public_key = EVP_PKEY_new_raw_public_key(EVP_PKEY_ED25519, NULL, raw, sizeof raw);
    }
    for (size_t i = 0; i < ARRAY_LEN(curves); i++) {
        if (str_eqs(type, "EC") && str_eqs(curve, curves[i].name)) {
            key.scheme = JWT_ECDSA;
            key.curve = &curves[i];
            key.public_key = read_ec_key(jwk, key.curve);
        }
    }
    ERR_clear_error();
    return key;
}

static int read_keys(struct jwks *set, struct err *e)
{
    const struct json *keys = json_get(json_root(set->doc), "keys");

    if (keys == NULL || keys->type != JSON_ARRAY) {
        return err_say(e, -EINVAL, "the key set has no array 'keys'");
    }
    if (keys->count > JWKS_KEYS_MAX) {
        return err_say(e, -E2BIG, "the key set has more than %d keys", JWKS_KEYS_MAX);
    }
    JSON_EACH (jwk, keys) {
        const struct key key = read_key(jwk);
        if (key.public_key != NULL) {
            set->keys[set->keys_len++] = key;
        }
    }
    return 0;
}

int jwks_parse(struct str text, struct jwks **ret, struct err *e)
{
    const struct json_limits limits = { .depth_max = 8, .big_numbers = true };

    if (text.n > JWKS_TEXT_MAX) {
        return err_say(e, -E2BIG, "the key set is longer than %d bytes", JWKS_TEXT_MAX);
    }
    struct jwks *set = mem_zalloc(sizeof *set);
    int rc = json_parse(text.p, text.n, &limits, &set->doc, e);
    rc = rc == 0 ? read_keys(set, e) : rc;
    if (rc != 0) {
        (void)jwks_free(set);
        return rc;
    }
    *ret = set;
    return 0;
}

struct jwks *jwks_free(struct jwks *set)
{
    if (set != NULL) {
        for (size_t i = 0; i < set->keys_len; i++) {
            EVP_PKEY_free(set->keys[i].public_key);
        }
        (void)json_free(set->doc);
        mem_free(set);
    }
    return NULL;
}

size_t jwks_count_keys(const struct jwks *set)
{
    return set->keys_len;
}

/* -- verifying -- */

static bool suits_algorithm(const struct key *key, const struct jwt_algorithm *a)
{
    return key->scheme == (a->scheme == JWT_RSA_PSS ? JWT_RSA : a->scheme) &&
           (key->curve == NULL || key->curve->hash_bits == a->hash_bits) &&
           (key->algorithm.n == 0 || str_eqs(key->algorithm, a->name));
}

static const struct key *find_key(const struct jwks *set, const struct jwt *t)
{
    const struct key *found = NULL;
    size_t count = 0;

    for (size_t i = 0; set != NULL && i < set->keys_len; i++) {
        const struct key *key = &set->keys[i];
        if (suits_algorithm(key, t->algorithm) &&
            (t->key_id.n == 0 || str_eq(key->id, t->key_id))) {
            found = count++ == 0 ? key : found;
        }
    }
    return t->key_id.n != 0 || count == 1 ? found : NULL;
}

bool jwks_has_key(const struct jwks *set, const struct jwt *t)
{
    return find_key(set, t) != NULL;
}

static const EVP_MD *choose_hash(const struct jwt_algorithm *a)
{
    if (a->scheme == JWT_ED25519) {
        return NULL; /* the scheme has its own */
    }
    if (a->hash_bits == 256) {
        return EVP_sha256();
    }
    return a->hash_bits == 384 ? EVP_sha384() : EVP_sha512();
}

static bool is_signed(const struct key *key, const struct jwt *t, const uint8_t *signature,
                      size_t len)
{
    EVP_MD_CTX *ctx = EVP_MD_CTX_new();
    EVP_PKEY_CTX *options = NULL;
    bool ok = ctx != NULL && EVP_DigestVerifyInit(ctx, &options, choose_hash(t->algorithm), NULL,
                                                  key->public_key) == 1;

    if (ok && t->algorithm->scheme == JWT_RSA_PSS) {
        ok = EVP_PKEY_CTX_set_rsa_padding(options, RSA_PKCS1_PSS_PADDING) == 1 &&
             EVP_PKEY_CTX_set_rsa_pss_saltlen(options, RSA_PSS_SALTLEN_DIGEST) == 1;
    }
    ok = ok && EVP_DigestVerify(ctx, signature, len, (const unsigned char *)t->signed_part.p,
                                t->signed_part.n) == 1;
    EVP_MD_CTX_free(ctx);
    return ok;
}

/* A JWT has ECDSA's two numbers side by side, and OpenSSL wants them in DER. */
static bool is_signed_by_ecdsa(const struct key *key, const struct jwt *t)
{
    const size_t half = key->curve->coordinate_bytes;

    if (t->signature_len != 2 * half) {
        return false;
    }
    ECDSA_SIG *pair = ECDSA_SIG_new();
    BIGNUM *r = BN_bin2bn(t->signature, (int)half, NULL);
    BIGNUM *s = BN_bin2bn(t->signature + half, (int)half, NULL);
    uint8_t der[2 * COORDINATE_BYTES_MAX + 16];
    uint8_t *end = der;
    int len = 0;

    if (pair != NULL && r != NULL && s != NULL && ECDSA_SIG_set0(pair, r, s) == 1) {
        len = i2d_ECDSA_SIG(pair, &end);
    } else {
        BN_free(r);
        BN_free(s);
    }
    ECDSA_SIG_free(pair);
    return len > 0 && is_signed(key, t, der, (size_t)len);
}

int jwks_verify_signature(const struct jwks *set, const struct jwt *t, struct err *e)
{
    const struct key *key = find_key(set, t);

    if (key == NULL) {
        return err_say(e, -ENOKEY, "the issuer has no key for the JWT's 'kid' and 'alg'");
    }
    const bool ok = key->curve != NULL ? is_signed_by_ecdsa(key, t)
                                       : is_signed(key, t, t->signature, t->signature_len);
    ERR_clear_error();
    return ok ? 0 : err_say(e, -EACCES, "the JWT's signature is wrong");
}
