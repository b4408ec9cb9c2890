/*
 * keyring - the keys of a managed cluster (one that makes its own keys and certificates): the
 * certificate authority that signs the nodes' certificates, the gossip keys, and the keys that
 * encrypt secrets. Every member has a copy.
 *
 * A key rotation passes through three versions of the keyring. Any member makes the next version
 * once all live members have the current one, and all members compute the same result:
 *
 *   STEADY --keyring_rotate()---> STAGED    the new keys are accepted
 *   STAGED --keyring_advance()--> ACTIVE    the new keys are used
 *   ACTIVE --keyring_advance()--> STEADY    the old keys are dropped
 *
 * Old keys of secrets are kept, up to a limit: they decrypt backups, and secrets that a node
 * encrypted while it was partitioned. Pure. The structs hold no pointers; wipe them after use.
 */
#ifndef COMMON_KEYRING_H
#define COMMON_KEYRING_H

#include <stdbool.h>
#include <stdint.h>

#include "common/json.h"
#include "common/seal.h"

/* Every managed node's certificate has this name too, for callers that know only an address. */
#define KEYRING_TLS_NAME "node.agent.invalid"

enum {
    KEYRING_PEM_CAP = 1024,
    /* Size of a pin, which identifies a certificate: the first 128 bits of its SHA-256 in hex, and
     * a NUL. */
    KEYRING_PIN_CAP = 33,
    KEYRING_FORMER_MAX = 16,
    KEYRING_PEERS_MAX = 16,
    KEYRING_ADDRESS_CAP = 280,
    KEYRING_STAMP_CAP = 33,
    KEYRING_TEXT_MAX = 32 * 1024,
};

enum keyring_step { KEYRING_STEADY, KEYRING_STAGED, KEYRING_ACTIVE, KEYRING_STEPS };

struct keyring_authority {
    char cert[KEYRING_PEM_CAP], key[KEYRING_PEM_CAP];
    char pin[KEYRING_PIN_CAP];
};

struct keyring {
    uint64_t version; /* starts at 1 */
    enum keyring_step step;
    struct seal_keys gossip, secrets; /* the first key of each set is in use */
    /* A single key, from which cluster_secret_derive() derives values. Rotations leave it
     * unchanged, so those values stay the same. */
    struct seal_keys tasks;
    /* certificate authorities: the first signs; both are trusted */
    struct keyring_authority authorities[2];
    size_t authorities_len;
    /* the pins (certificate fingerprints) of past certificate authorities, newest first */
    char former[KEYRING_FORMER_MAX][KEYRING_PIN_CAP];
    /* For each of these, its retirement notice: the statement that it has been replaced, signed
     * (HMAC) with its private key. "" if release 0.4.0 stored the ring without it. */
    char notices[KEYRING_FORMER_MAX][KEYRING_PIN_CAP];
};

/* The content of the file db/keyring, and of a member's response to a node that requests the keys.
 */
struct keyring_file {
    struct keyring ring;
    struct keyring_peer {
        char http[KEYRING_ADDRESS_CAP], gossip[KEYRING_ADDRESS_CAP];
    } peers[KEYRING_PEERS_MAX]; /* last known addresses of members */
    size_t peers_len;
    /* Token lines (see common/token.h) from `agent init`, kept until the shared table has them. */
    char tokens[1024];
    /* The pin of this node's authority, if the node has seen that authority's retirement notice. */
    char refused[KEYRING_PIN_CAP];
};

/* Begins a key rotation: adds the new gossip key, secrets key and certificate authority to a STEADY
 * ring, which becomes STAGED. If authority is NULL, the current authority stays. */
void keyring_rotate(struct keyring *r, const uint8_t gossip[SEAL_KEY_BYTES],
                    const uint8_t secrets[SEAL_KEY_BYTES],
                    const struct keyring_authority *authority);
void keyring_advance(struct keyring *r);
/* Formats the ring's stamp, a text made of its version and a hash of its keys, and returns dst.
 * Equal rings have equal stamps. Of two rings, the one whose stamp is greater by strcmp() wins a
 * merge. */
char *keyring_stamp(const struct keyring *r, char dst[KEYRING_STAMP_CAP]);
/* Replaces *r with the other ring if that ring's keyring_stamp() is greater. Returns true if *r has
 * changed. */
bool keyring_merge(struct keyring *r, const struct keyring *other);
/* Makes sure that the ring can decrypt secrets sealed with this key. Adding the key makes a new
 * version. */
void keyring_keep_secrets_key(struct keyring *r, const uint8_t key[SEAL_KEY_BYTES]);
/* Is `pin` the fingerprint of one of the ring's certificate authorities, current or past? */
bool keyring_has_had(const struct keyring *r, struct str pin);
/* Appends the ring's retirement notices, which are public, separated by spaces. */
void keyring_notices_write(struct buf *out, const struct keyring *r);
/* Is the retirement notice of r's signing authority among `notices`, which may come from anybody?
 */
bool keyring_is_retired(const struct keyring *r, struct str notices);
const char *keyring_step_name(enum keyring_step step);

/* Appends the keyring file as JSON. Returns 0 or the buffer's error. */
int keyring_file_write(struct buf *out, const struct keyring_file *f);
/* Parses the JSON text of a keyring file. Returns 0, -EINVAL or -EPROTONOSUPPORT (a newer format).
 * *ret is undefined after a failure. */
int keyring_file_parse(struct str text, struct keyring_file *ret, struct err *e);

/* Splits a join token, which is an API token, a dot, and the pin (fingerprint) of the cluster's
 * certificate authority. Fails with a message and -EINVAL, or -EILSEQ if the token is mistyped. */
int keyring_join_token_split(struct str text, struct str *ret_token, struct str *ret_pin,
                             struct err *e);
bool keyring_is_pin(struct str text);

#endif
