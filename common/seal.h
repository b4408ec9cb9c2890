/*
 * seal - encrypts secrets at rest and in transit with AES-256-GCM under the cluster's key. To
 * "seal" is to encrypt, and to "open" is to decrypt.
 *
 * A sealed text is version (1), nonce (12 random bytes), ciphertext, tag (16). It is bound to a
 * context (the secret's name) and cannot be opened under another. Nonces are random, so one key may
 * seal 2^32 texts (NIST SP 800-38D, 8.3), far more than a cluster has secrets.
 */
#ifndef COMMON_SEAL_H
#define COMMON_SEAL_H

#include <stddef.h>
#include <stdint.h>

#include "common/buf.h"
#include "common/err.h"
#include "common/str.h"

enum { SEAL_KEY_BYTES = 32, SEAL_NONCE_BYTES = 12, SEAL_OVERHEAD = 1 + 12 + 16 };

enum { SEAL_KEYS_MAX = 16, SEAL_KEYS_TEXT_CAP = SEAL_KEYS_MAX * 45 + 1 };
/* A set of keys. The first key encrypts; decryption tries all of them. */
struct seal_keys {
    uint8_t v[SEAL_KEYS_MAX][SEAL_KEY_BYTES];
    size_t len;
};
/* Parses one base64 key per line, skipping empty lines. Returns -EBADMSG if there is no key, there
 * are too many, or a line is not a key. */
int seal_keys_parse(struct str text, struct seal_keys *ret);
char *seal_keys_format(const struct seal_keys *keys,
                       char dst[SEAL_KEYS_TEXT_CAP]); /* returns dst */
/* Tries seal_open() with each key. Returns the index of the key that worked, or -Exxx. */
int seal_keys_open(const struct seal_keys *keys, struct str context, struct str sealed,
                   struct buf *out);

/* Encrypts `plain` and appends the result. The nonce must be fresh kernel randomness for each call.
 * Returns 0, -ENOMEM or -ENOBUFS. */
int seal_close(const uint8_t key[SEAL_KEY_BYTES], const uint8_t nonce[SEAL_NONCE_BYTES],
               struct str context, struct str plain, struct buf *out);
/* Decrypts `sealed` and appends the plain text. Returns -EBADMSG if the key or context is wrong or
 * the text was modified. The caller wipes *out. */
int seal_open(const uint8_t key[SEAL_KEY_BYTES], struct str context, struct str sealed,
              struct buf *out);

#endif
