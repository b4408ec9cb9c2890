/*
 * http_client - an HTTP/1.1 client on a libuv loop, plain or TLS: keep-alive connections with one
 * call (a request and its response) at a time, streamed bodies in both directions, back-pressure
 * and deadlines.
 *
 * A struct http_client is a connection pool: it keeps idle connections by (host, port, TLS) and
 * opens at most per_host_max to one destination; further calls wait in order. A call lives from
 * http_call_new() until on_done, which fires exactly once, from the loop and never from inside a
 * function of this header. After on_done the call's pointer is invalid. http_call_cancel() instead
 * ends the call at once, without further callbacks. Use all functions on the loop's thread only.
 *
 * If the server closes a reused connection before any byte of the response has arrived, the call is
 * retried once on a new connection. That needs a repeatable body (none, bytes, or a file) and an
 * idempotent request: GET, HEAD, OPTIONS, TRACE, PUT, DELETE, or any with an Idempotency-Key. Any
 * other request may have been processed already, so its caller gets -ECONNRESET and decides.
 *
 * Redirects are not followed, and bodies are not decompressed. A response's head is limited by
 * HTTP1_HEAD_MAX and its body by `body_max`. Bytes from the server are parsed as strictly as those
 * from clients (common/http1.h).
 */
#ifndef COMMON_LOOP_HTTP_CLIENT_H
#define COMMON_LOOP_HTTP_CLIENT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/err.h"
#include "common/http1.h"
#include "common/loop/scope.h"
#include "common/outbound.h"

struct http_client;
struct http_call;
struct tls_context; /* common/loop/tls.h: the client's certificate and trusted CAs */

/* A timeout of UINT_MAX means no timeout. */
struct http_client_options {
    unsigned per_host_max; /* connections to one destination, default 16 */
    unsigned idle_max;     /* idle connections kept in total, default 256 */
    unsigned waiting_max;  /* calls that wait for a connection, default 4,096; more: -EAGAIN */
    unsigned connect_timeout_ms; /* name lookup, connect and TLS handshake, default 5,000 */
    unsigned idle_timeout_ms;    /* an idle connection is closed after this, default 30,000 */
    /* from the last byte sent to the response's head; default 30,000 */
    unsigned response_timeout_ms;
    unsigned body_timeout_ms; /* longest time without progress in a body, default 30,000 */
    const char *user_agent;   /* copied; may be NULL */
    /* proxy settings, which must outlive the client; NULL: no proxy */
    const struct outbound *outbound;
    /* Called with the address before each connection; returning false skips that address, and the
     * call fails with -EPERM if no other is left. With a proxy, it is called only if the host is a
     * literal address. NULL allows every address. */
    bool (*may_connect)(void *arg, const struct sockaddr *to);
    /* If not NULL, replaces every name lookup and connect: returns a connected socket or -Exxx. The
     * socket's keep-alive settings are left unchanged. */
    int (*open)(void *arg);
    void *arg; /* passed to may_connect and open */
};

/* Creates a client. opt may be NULL; members that are zero get their defaults. */
struct http_client *http_client_start(struct loop *loop, const struct http_client_options *opt);
/* Ends the remaining calls with -ECANCELED, then frees the client and calls on_closed. */
void http_client_close(struct http_client *c, void (*on_closed)(void *arg), void *arg);

struct http_target {
    const char *host; /* a literal address or a name; copied */
    uint16_t port;
    struct tls_context *tls; /* NULL: plain. Referenced until the call's connection is closed */
    /* the name that the server's certificate must carry; NULL: host. Copied */
    const char *tls_name;
};

struct http_call_events {
    /* Gets the final head of the response (1xx heads are skipped), valid only during the callback.
     * May be NULL. */
    void (*on_head)(void *arg, struct http_call *call, const struct http1_head *head);
    /* Gets a chunk of the response's body, valid only during the callback, and may call
     * http_call_pause(). If NULL, the body is read and discarded. */
    void (*on_data)(void *arg, struct http_call *call, struct str data);
    /* With http_call_body_stream(): called when everything written so far has been sent. May be
     * NULL. */
    void (*on_drain)(void *arg, struct http_call *call);
    /* Called once, when the call has ended. rc is 0 if the response is complete. Otherwise it is
     * -Exxx (-ECONNREFUSED, -ETIMEDOUT, -EPROTO: not HTTP or truncated, -EFBIG: over body_max,
     * -EACCES: TLS refused, …) and `why` is a message that names the host and the stage. status is
     * the HTTP status, or 0 if none arrived. */
    void (*on_done)(void *arg, struct http_call *call, int rc, int status, const char *why);
    void *arg;
    struct scope *scope; /* the call is cancelled when this scope ends; may be NULL */
};

/* Creates a call: add headers and a body, then use http_call_send(). method and target ("/v2/") are
 * copied. The client sets Host, User-Agent, and Content-Length or Transfer-Encoding. body_max
 * limits the response's body, in bytes. */
struct http_call *http_call_new(struct http_client *c, const struct http_target *to,
                                const char *method, const char *target, uint64_t body_max,
                                const struct http_call_events *ev);
/* Add a header; the text is copied. CR, LF or NUL in a value fails a REQUIRE. */
void http_call_header(struct http_call *call, const char *name, const char *value);
void http_call_headerf(struct http_call *call, const char *name, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));
/* Adds complete header lines, each with its CRLF, which the caller has checked. The text is copied.
 */
void http_call_header_lines(struct http_call *call, struct str lines);
/* Use at most one of the next three functions. Without any, the request has no body. */
void http_call_body(struct http_call *call, const void *p, size_t n); /* copies the bytes */
/* Sends n bytes of fd from offset, read in the thread pool. Ownership of fd always passes to the
 * call. */
void http_call_body_file(struct http_call *call, int fd, uint64_t offset, uint64_t n);
/* The caller writes the body after http_call_send(). length is the Content-Length, or UINT64_MAX
 * for a chunked body. */
void http_call_body_stream(struct http_call *call, uint64_t length);
/* Deadline for the whole call from now on, in ms; 0: none (the default). */
void http_call_deadline(struct http_call *call, uint64_t ms);
/* Makes the call wait `times` * response_timeout_ms for the response's head, for requests that the
 * server needs long to answer. */
void http_call_wait_limit(struct http_call *call, unsigned times);
/* Sends the request, or queues it for a connection. Failures are reported through on_done. */
void http_call_send(struct http_call *call);

/* Copies and sends body bytes. Returns false if more than 256 KiB are queued: then wait for
 * on_drain before writing more. */
bool http_call_write(struct http_call *call, const void *p, size_t n);
void http_call_write_end(struct http_call *call);
/* http_call_started() says whether the request's head has been written to a connection.
 * http_call_flushed() says whether everything written so far has also left libuv's queue. */
bool http_call_started(const struct http_call *call);
bool http_call_flushed(const struct http_call *call);
void http_call_pause(struct http_call *call);
void http_call_resume(struct http_call *call);
/* Ends and frees the call, without further callbacks. Accepts NULL; returns NULL. */
struct http_call *http_call_cancel(struct http_call *call);

struct http_client_stats {
    uint64_t calls_total, failed_total, connections_total, reused_total, bytes_in, bytes_out;
    unsigned connections, idle, waiting;
};
const struct http_client_stats *http_client_stats(const struct http_client *c);

#endif
