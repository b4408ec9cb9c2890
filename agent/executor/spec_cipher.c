/*
 * Payloads that IronWorker's clients have encrypted for a project's public key:
 *
 *   base64( RSA-OAEP-SHA1(k) | AES-128-GCM(k, nonce, text) | tag, 16 bytes | nonce, 12 bytes )
 */
#include <errno.h>
#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/pem.h>
#include <openssl/rsa.h>

#include "agent/executor/spec.h"
#include "common/base64.h"
#include "common/mem.h"

enum { KEY_BYTES = 16, TAG_BYTES = 16, NONCE_BYTES = 12, MODULUS_MAX = 1024 /* 8192 bits */ };

/* Parses a private key. Returns NULL unless `pem` is an RSA key of a supported size without a
 * passphrase. */
static EVP_PKEY *read_key(struct str pem)
{
    char no_passphrase[] = "";
    BIO *in = BIO_new_mem_buf(pem.p, (int)pem.n);
    EVP_PKEY *key = in != NULL ? PEM_read_bio_PrivateKey(in, NULL, NULL, no_passphrase) : NULL;

    BIO_free(in);
    if (key != NULL &&
        (EVP_PKEY_get_base_id(key) != EVP_PKEY_RSA || EVP_PKEY_get_size(key) > MODULUS_MAX)) {
        EVP_PKEY_free(key);
        return NULL;
    }
    return key;
}

static bool open_key(EVP_PKEY *key, const uint8_t *sealed, uint8_t ret[MODULUS_MAX])
{
    EVP_PKEY_CTX *ctx = EVP_PKEY_CTX_new(key, NULL);
    size_t n = MODULUS_MAX;
    const bool ok = ctx != NULL && EVP_PKEY_decrypt_init(ctx) > 0 &&
                    EVP_PKEY_CTX_set_rsa_padding(ctx, RSA_PKCS1_OAEP_PADDING) > 0 &&
                    EVP_PKEY_decrypt(ctx, ret, &n, sealed, (size_t)EVP_PKEY_get_size(key)) > 0;

    EVP_PKEY_CTX_free(ctx);
    return ok && n == KEY_BYTES;
}

/* Decrypts the n bytes at p into dst. The tag and the nonce follow them. */
static bool open_text(const uint8_t *key, uint8_t *p, size_t n, uint8_t *dst)
{
    EVP_CIPHER_CTX *ctx = EVP_CIPHER_CTX_new();
    int len = 0;
    const bool ok = ctx != NULL &&
                    EVP_DecryptInit_ex(ctx, EVP_aes_128_gcm(), NULL, key, p + n + TAG_BYTES) > 0 &&
                    EVP_DecryptUpdate(ctx, dst, &len, p, (int)n) > 0 &&
                    EVP_CIPHER_CTX_ctrl(ctx, EVP_CTRL_GCM_SET_TAG, TAG_BYTES, p + n) > 0 &&
                    EVP_DecryptFinal_ex(ctx, dst + len, &len) > 0;

    EVP_CIPHER_CTX_free(ctx);
    return ok;
}

int spec_task_decrypt(struct str pem, struct str payload, struct buf *out)
{
    AUTO_MEM uint8_t *sealed = mem_alloc(payload.n + 1);
    uint8_t *dst = buf_reserve(out, payload.n + 1);
    uint8_t secret[MODULUS_MAX];
    size_t n = 0;

    if (dst == NULL) {
        return buf_error(out);
    }
    EVP_PKEY *key = read_key(pem);
    const size_t front = key != NULL ? (size_t)EVP_PKEY_get_size(key) : 0;
    const size_t around = front + TAG_BYTES + NONCE_BYTES;
    const int rc = key == NULL ? -EINVAL
                   : base64_read(str_trim(payload), sealed, payload.n, &n) == 0 && n >= around &&
                           open_key(key, sealed, secret) &&
                           open_text(secret, sealed + front, n - around, dst)
                       ? 0
                       : -EBADMSG;
    if (rc == 0) {
        buf_grow(out, n - around);
    }
    mem_wipe(secret, sizeof secret);
    EVP_PKEY_free(key);
    ERR_clear_error(); /* otherwise the TLS code would take these errors for its own */
    return rc;
}
