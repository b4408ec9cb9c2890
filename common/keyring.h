/*
 * keyring - the keys of a managed cluster, of which every member has a copy: the authority that
 * signs the nodes' certificates, the gossip keys, and the keys of secrets.
 *
 * A rotation takes three versions. Any member makes the next one when all live members have the
 * present one, and all members compute the same:
 *
 *   STEADY --keyring_rotate()--> STAGED --keyring_advance()--> ACTIVE --keyring_advance()--> STEADY
 *                                the new keys are accepted     they are used     the old ones go
 *
 * Old keys of secrets are kept, as far as there is room: they open backups, and what a node sealed
 * while it was cut off. Pure; the structs are values, which their owners wipe.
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
    KEYRING_PIN_CAP = 33, /* the first 128 bits of a certificate's SHA-256 in hex, and a NUL */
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
    uint64_t version; /* from 1 */
    enum keyring_step step;
    struct seal_keys gossip, secrets; /* the first of each is in use */
    struct seal_keys tasks; /* one key that no rotation changes: cluster_secret_derive() */
    struct keyring_authority authorities[2]; /* the first signs; both are trusted */
    size_t authorities_len;
    char former[KEYRING_FORMER_MAX][KEYRING_PIN_CAP]; /* earlier authorities, the latest first */
};

/* The file db/keyring, and what a member answers a node that asks for the keys. */
struct keyring_file {
    struct keyring ring;
    struct keyring_peer {
        char http[KEYRING_ADDRESS_CAP], gossip[KEYRING_ADDRESS_CAP];
    } peers[KEYRING_PEERS_MAX]; /* where members were seen last */
    size_t peers_len;
    char tokens[1024]; /* lines of common/token.h from `agent init`, until the table has them */
};

/* Begins a rotation of a STEADY ring. authority: NULL keeps the present one. */
void keyring_rotate(struct keyring *r, const uint8_t gossip[SEAL_KEY_BYTES],
                    const uint8_t secrets[SEAL_KEY_BYTES],
                    const struct keyring_authority *authority);
void keyring_advance(struct keyring *r);
/* Equal for equal rings. Of two rings, the one whose stamp is greater by strcmp() stands. */
char *keyring_stamp(const struct keyring *r, char dst[KEYRING_STAMP_CAP]);
/* Takes the other ring if that one stands. True: *r has changed. */
bool keyring_merge(struct keyring *r, const struct keyring *other);
/* Secrets may be sealed with this key. If the ring lacks it, the ring gets it, in a new version. */
void keyring_keep_secrets_key(struct keyring *r, const uint8_t key[SEAL_KEY_BYTES]);
/* Is or was this the pin of one of the ring's authorities? */
bool keyring_has_had(const struct keyring *r, struct str pin);
const char *keyring_step_name(enum keyring_step step);

/* 0, or the buf's error. */
int keyring_file_write(struct buf *out, const struct keyring_file *f);
/* -EINVAL, -EPROTONOSUPPORT (a later format), -ENOMEM. *ret is undefined after a failure. */
int keyring_file_parse(struct str text, struct keyring_file *ret, struct err *e);

/* A join token is an API token, a dot, and the authority's pin. -EINVAL, -EILSEQ with a sentence.
 */
int keyring_join_token_split(struct str text, struct str *ret_token, struct str *ret_pin,
                             struct err *e);
bool keyring_is_pin(struct str text);

#endif
