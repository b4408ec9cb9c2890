/*
 * gossip_layers - adds ("wraps") and removes ("peels") the layers around a message: label,
 * encryption, CRC and compression, for datagrams and streams. Pure. Internal to gossip/, its tests
 * and other code that drives a core with real bytes; the key functions also check a key file before
 * a node starts. The "dialler" is the side that opened a stream.
 *
 *   datagram  [label] [AES-GCM] [CRC] [compressed] message
 *   stream    [label, from the dialler only] [encrypted, length] [compressed] message
 */
#ifndef AGENT_GOSSIP_GOSSIP_LAYERS_H
#define AGENT_GOSSIP_GOSSIP_LAYERS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/buf.h"
#include "common/err.h"
#include "common/str.h"

enum { GOSSIP_KEYS_MAX = 16, GOSSIP_LABEL_MAX = 255, GOSSIP_NONCE_PREFIX = 8 };

/* --- keys --- */

struct gossip_keys;

/* Parses a key file: each line has the base64 of 16, 24 or 32 bytes; empty lines and lines that
 * begin with '#' are skipped. The first key encrypts, and all are tried for decryption. Returns 0,
 * -EINVAL (e names the line) or -ENOMEM. */
int gossip_keys_parse(struct str text, struct gossip_keys **ret, struct err *e);
/* Like gossip_keys_parse(), but error messages name `path`, and an empty text sets *ret to NULL. */
int gossip_keys_take(const char *path, struct str text, struct gossip_keys **ret, struct err *e);
struct gossip_keys *gossip_keys_free(struct gossip_keys *k); /* accepts and returns NULL */
size_t gossip_keys_len(const struct gossip_keys *k);

/* --- the layers of one node --- */

/* The result of removing the layers: OK, or why the bytes were not accepted. */
enum gossip_peel {
    GOSSIP_PEEL_OK,
    GOSSIP_PEEL_MORE,      /* the stream message is not complete yet */
    GOSSIP_PEEL_LABEL,     /* the label is wrong, missing or unexpected */
    GOSSIP_PEEL_CRYPT,     /* no key decrypts the message, or only one side uses encryption */
    GOSSIP_PEEL_CRC,       /* wrong checksum */
    GOSSIP_PEEL_LZW,       /* the compression is corrupt or nested, or the output is too large */
    GOSSIP_PEEL_MALFORMED, /* a bad length or type */
    GOSSIP_PEEL_MEMORY,
    GOSSIP_PEELS,
};
const char *gossip_peel_name(enum gossip_peel p);

struct gossip_layers {
    char label[GOSSIP_LABEL_MAX];
    uint8_t label_len;
    struct gossip_keys *keys; /* NULL: no encryption */
    uint8_t nonce[GOSSIP_NONCE_PREFIX];
    uint32_t nonce_at;
    struct buf opened;   /* decrypted */
    struct buf unpacked; /* decompressed */
};

/* Initializes *l. `nonce` is the first part of every AES-GCM nonce, and must be fresh random bytes
 * for each start of the node. A counter is appended to it, so a nonce repeats only if 64 random
 * bits collide. Ownership of keys passes to l. */
void gossip_layers_init(struct gossip_layers *l, struct str label, struct gossip_keys *keys,
                        const uint8_t nonce[GOSSIP_NONCE_PREFIX]);
void gossip_layers_release(struct gossip_layers *l);
/* Replaces the encryption keys, and frees the old ones. Ownership of the new keys passes to l. */
void gossip_layers_set_keys(struct gossip_layers *l, struct gossip_keys *keys);
/* Returns how many more messages can be encrypted before gossip_layers_set_nonce() must supply new
 * random bytes. */
uint32_t gossip_layers_nonces_left(const struct gossip_layers *l);
void gossip_layers_set_nonce(struct gossip_layers *l, const uint8_t nonce[GOSSIP_NONCE_PREFIX]);
/* Returns the number of bytes that the layers add to a datagram. */
uint32_t gossip_layers_overhead(const struct gossip_layers *l);

/* Appends msg with its layers to out. Errors: -ENOMEM, -EOVERFLOW (no nonces left), or out's error.
 */
int gossip_wrap_packet(struct gossip_layers *l, struct str msg, struct buf *out);
/* Removes a datagram's layers. *ret points into `in` or into *l, and is valid until the next call.
 */
enum gossip_peel gossip_peel_packet(struct gossip_layers *l, struct str in, struct str *ret);

/* Appends a stream message with its layers, compressed if that makes it smaller. dialler is true if
 * this side opened the stream; only then is the label sent. */
int gossip_wrap_stream(struct gossip_layers *l, struct str msg, bool dialler, struct buf *out);

/* The parser state for the incoming bytes of a stream. Initialize it with zeroes. */
struct gossip_reader {
    bool dialler;  /* this side opened the stream, so the reply has no label */
    bool labelled; /* the label was read */
    bool counted;  /* the header of a member list, with its record count, was read */
    size_t start;  /* offset of the message, after the label */
    size_t at;     /* offset of the first record that is not yet complete */
    uint32_t left; /* records of the member list that are still to come */
    uint32_t user; /* bytes of application data that follow the records */
};

/* Parses a stream; `in` has all bytes received so far. With GOSSIP_PEEL_OK, *ret is the whole
 * message, valid as for gossip_peel_packet(). With GOSSIP_PEEL_MORE, call again when more bytes
 * have arrived. After any other result, close the stream. */
enum gossip_peel gossip_peel_stream(struct gossip_layers *l, struct gossip_reader *r, struct str in,
                                    struct str *ret);

#endif
