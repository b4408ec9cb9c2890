/*
 * tls_internal - what uv_tls_context.c and uv_tls_session.c share.
 */
#ifndef COMMON_LOOP_TLS_INTERNAL_H
#define COMMON_LOOP_TLS_INTERNAL_H

#include <openssl/bio.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>

#include "common/list.h"
#include "common/loop/tls.h"

enum {
    TLS_TICKETS_MAX = 1024, /* most session tickets that a client keeps, one per server */
    TLS_KEY_CAP = TLS_NAME_CAP + 8,
};

struct tls_context {
    unsigned refs;
    bool server;
    bool ignores_dates;
    uint64_t generation; /* counts reloads */
    SSL_CTX *ssl;
    BIO_METHOD *bio;
    int64_t not_after;
    struct tls_stats stats;
    struct list tickets; /* struct tls_ticket, most recently used first */
    unsigned tickets_len;
    const char *alias; /* see tls_alias.h; NULL: none */
    char pin[65];
    struct buf pinned;
    struct buf refusal_comment;
};

struct tls_session {
    SSL *ssl;
    struct tls_context *context;
    struct str in;   /* during a call: input that OpenSSL has not read yet */
    struct buf *out; /* during a call: where OpenSSL's output is appended */
    uint64_t began;  /* the context's generation when the session began */
    uint64_t judged; /* the context's generation when the peer was last verified */
    bool ready, closed, failed;
    bool rejected;         /* the peer's certificate is not accepted as a node's */
    char key[TLS_KEY_CAP]; /* client: "name:port", the key of its session ticket */
    char peer[TLS_NAME_CAP];
};

/* -- uv_tls_session.c -- */
BIO_METHOD *tls_bio_method(void);

/* -- uv_tls_context.c -- */
/* Lets the session resume with a ticket from an earlier connection, if there is one. */
void tls_context_resume(struct tls_context *c, struct tls_session *s);
/* Does the certificate chain to a trusted authority, and is it unrevoked and within its validity
 * period? */
bool tls_context_trusts(struct tls_context *c, X509 *cert, STACK_OF(X509) * chain);

#endif
