/*
 * tls - TLS as a filter between a connection's encrypted bytes and plaintext, in both directions.
 *
 * Nothing here owns a socket, blocks or calls back: the owner of the connection feeds in what it
 * has read and writes what comes out. So the client and server on the loop and the blocking
 * command-line client all share this code. Only TLS 1.3 is used, except by clients of third-party
 * servers (`foreign`). ALPN is "http/1.1".
 *
 * A struct tls_context holds one side's own certificate and the authorities that it trusts. It is
 * reference-counted. tls_context_reload() replaces the certificates without a restart: open
 * connections keep the old ones, but their peers are verified again by the new rules. PEM is passed
 * as bytes (reading files is left to sys_*). Use everything from one thread, and call
 * OPENSSL_init_ssl(OPENSSL_INIT_NO_LOAD_CONFIG) first.
 */
#ifndef COMMON_LOOP_TLS_H
#define COMMON_LOOP_TLS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/buf.h"
#include "common/err.h"
#include "common/str.h"

struct tls_context;
struct tls_session;

enum {
    TLS_RECORD_MAX = 16 * 1024 + 256, /* largest record on the wire */
    TLS_HELLO = 0x16,                 /* first byte of a TLS handshake */
    TLS_NAME_CAP = 256,
};

/* The slices hold PEM text; an empty slice means "none". */
struct tls_config {
    bool server;
    bool foreign;    /* a client of third-party servers: also allows a safe subset of TLS 1.2 */
    struct str cert; /* this side's certificate, then its intermediates */
    struct str key;  /* the certificate's private key */
    /* Trusted authorities. For a client, the server's certificate must chain to them; if empty, no
     * server is trusted. A server requests (but does not require) client certificates, which must
     * chain to them; if empty, it requests none. */
    struct str ca;
    struct str crl; /* revocation lists; if any is given, each certificate's issuer needs one */
    /* A certificate fingerprint: 32 to 64 hex digits, not PEM. A client without `ca` trusts the
     * authority in the server's chain whose SHA-256 begins with these digits. Only
     * tls_context_new() uses this member. */
    struct str pin;
    /* Accept certificates outside their validity periods. Only tls_context_new() uses this member.
     */
    bool ignores_dates;
};

/* Creates a context with one reference. Returns 0, -ENOMEM, or -EINVAL with a message that names
 * the problem (a server without a certificate, a key that does not match, text that is not PEM,
 * ...). */
int tls_context_new(const struct tls_config *config, struct tls_context **ret, struct err *e);
/* Creates a client context for third-party servers that trusts the authorities in this file.
 * Blocks. Returns 0, -EINVAL or another -Exxx. */
int tls_context_of_file(const char *path, struct tls_context **ret, struct err *e);
/* Replaces the context's certificates; on failure the context is unchanged. Old session tickets
 * become invalid. config->server must not change. */
int tls_context_reload(struct tls_context *c, const struct tls_config *config, struct err *e);
struct tls_context *tls_context_ref(struct tls_context *c);   /* NULL is fine */
struct tls_context *tls_context_unref(struct tls_context *c); /* NULL is fine; returns NULL */
/* Returns when this side's certificate expires, in seconds since 1970, or 0 if it has none. */
int64_t tls_context_not_after(const struct tls_context *c);

/* Returns the certificate (PEM) of the authority that a server presented and that matched
 * tls_config.pin; empty if there was none yet. */
struct str tls_context_pinned(const struct tls_context *c);

/* Returns the extension nsComment of the server's certificate, from the latest refused handshake
 * that had one. Nothing about it is verified. */
struct str tls_context_refusal_comment(const struct tls_context *c);

struct tls_stats {
    uint64_t handshakes_total; /* completed */
    uint64_t resumed_total;    /* completed handshakes that resumed a session */
    uint64_t failed_total;
};
const struct tls_stats *tls_context_stats(const struct tls_context *c);

/* Start the client or the server side of a connection. Bytes to send at once are appended to `out`.
 * name is the SAN that the server's certificate must carry (a DNS name, or an address as text).
 * Stored session tickets are looked up by name and port. */
int tls_session_client(struct tls_context *c, const char *name, uint16_t port,
                       struct tls_session **ret, struct buf *out, struct err *e);
int tls_session_server(struct tls_context *c, struct tls_session **ret, struct err *e);
struct tls_session *tls_session_free(struct tls_session *s); /* NULL is fine; returns NULL */

/* Decrypts n bytes read from the connection, or advances the handshake with them; all are consumed.
 * Plaintext goes to `plain`, whose cap must be at least n + TLS_RECORD_MAX. Bytes to send are
 * appended to out, even after a failure (an alert). Returns 0; -EACCES if either side refused a
 * certificate; -EPROTO for input that is not TLS, no common version or a bad record; or -ENOMEM.
 * The *ret_n bytes of plaintext are valid even after a failure. */
int tls_session_feed(struct tls_session *s, const void *p, size_t n, char *plain, size_t cap,
                     size_t *ret_n, struct buf *out, struct err *e);
/* Is the handshake complete? Writing is allowed only after that. */
bool tls_session_ready(const struct tls_session *s);
/* Has the context been reloaded since the session began? Then this side's certificate may soon be
 * refused, and the connection should carry no more requests. */
bool tls_session_is_outdated(const struct tls_session *s);
/* Has the peer sent close_notify? A connection that ends without it was truncated. */
bool tls_session_closed(const struct tls_session *s);
/* Encrypts n bytes into out. Returns 0, -ENOMEM, -ENOBUFS or -EPROTO. */
int tls_session_write(struct tls_session *s, const void *p, size_t n, struct buf *out,
                      struct err *e);
/* Appends close_notify to out, which tells the peer that nothing more will be sent. */
void tls_session_end(struct tls_session *s, struct buf *out);

/* Returns the peer's node name, the first DNS name in its certificate. Returns "" unless the
 * certificate was verified, is still valid by the context's current rules and the clock, and has
 * the extended key usages of both client and server. Valid until the next call or
 * tls_session_free(). */
const char *tls_session_node(struct tls_session *s);

#endif
