/*
 * http_server - an HTTP/1.1 server on a libuv loop: connections, parsing, limits, back-pressure.
 *
 * It knows no routes: each complete request head goes to one handler. api/ serves /v1 with it,
 * image/ serves /v2. One request at a time per connection (pipelined ones wait unread); keep-alive;
 * Expect: 100-continue is answered when the handler asks for the body. Nothing is called back from
 * inside the call that registers it. All calls are for the loop's thread.
 *
 * A struct http_req lives from on_request until its response has been sent and its body consumed,
 * or the connection broke; then on_done fires once, after which the pointer is gone. A handler that
 * has to wait keeps the req and answers later; when the client goes away meanwhile, on_done comes
 * with aborted = true and no further call on the req is allowed.
 *
 * No time limit applies to a request that its handler holds without answering. When its client
 * resets the connection, on_done(aborted) comes at once. A plain close looks like that of a client
 * that still reads, so on_done(aborted) comes 5 s later, or at once with eof_aborts. The server
 * reads nothing while bytes wait that nobody has asked for (a body, a pipelined request): it sees a
 * close behind those only when the handler goes on.
 *
 * When another process shuts a listening TCP socket down, the server closes its own descriptor
 * without a word and sets stats.listener_lost. Open connections go on, and the owner calls
 * http_server_close() as always.
 *
 * A server with connections_max <= HTTP_SERVER_SMALL allocates its read buffer for each read, so
 * that a process can have many of them: with one held request it takes less than 8 KiB of heap.
 * Other servers keep a buffer of 64 KiB.
 */
#ifndef COMMON_LOOP_HTTP_SERVER_H
#define COMMON_LOOP_HTTP_SERVER_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <uv.h>

#include "common/buf.h"
#include "common/err.h"
#include "common/http1.h"

struct http_server;
struct http_req;
struct tls_context; /* common/loop/tls.h */

enum { HTTP_SERVER_SMALL = 16 };

/* A timeout of UINT_MAX means no limit. */
struct http_server_options {
    unsigned connections_max;   /* default 12,000; over it: 503 and close */
    unsigned header_timeout_ms; /* first byte to complete head, default 10,000 */
    unsigned idle_timeout_ms;   /* between requests, default 75,000 */
    unsigned body_timeout_ms;   /* without a byte while the handler wants some, default 30,000 */
    unsigned body_rate; /* bytes per second that a body keeps up, over each such time; 0: any */
    unsigned write_timeout_ms; /* without progress of a response, default 30,000 */
    /* Unread bytes of a body of known length, drained for keep-alive; default 256 KiB. */
    uint64_t discard_max;
    /* Bytes that http_req_read_all() holds of bodies that are not over yet; default 256 MiB. When
     * more come, the one that has been silent for longest ends with 408. */
    uint64_t partial_max;
    /* Bytes of answers that wait for their clients, in all; default 256 MiB. From half of it on
     * each new answer holds a sixteenth as much; over it the client that reads slowest is let go.
     */
    uint64_t answers_max;
    /* The server reads request headers of this name (any case) and drops them as they arrive: up to
     * 1 MiB of such lines (then 431), which do not count against the 32 KiB of a head and take no
     * memory. A value may hold any byte but CR and LF. Referenced; may be NULL. */
    const char *drop_header;
    /* The server keeps the first 64 KiB of a chunked request's trailers for http_req_trailer(),
     * drops the rest, and answers 431 beyond 1 MiB. Otherwise it drops them all and allows 4 KiB.
     */
    bool keep_trailers;
    /* A client that closes its side before the answer has begun counts as gone. */
    bool eof_aborts;
    const char *server_name; /* Server: header, may be NULL */
    /* NULL: plain HTTP, and a TLS hello is closed without a word. Else TLS, and plain HTTP is
     * answered with a 400 that says so. Referenced; may be reloaded at any time. */
    struct tls_context *tls;
};

struct http_server_handler {
    /* A request head is complete. */
    void (*on_request)(void *arg, struct http_req *req);
    void *arg;
    /* A response to it begins: for accounting; the req is only to be looked at. May be NULL. */
    void (*on_answer)(void *arg, const struct http_req *req, int status);
    /* A TLS handshake failed: -EACCES, a certificate was refused, by either side; else it was no
     * TLS 1.3. peer as http_req_peer(). For logs; may be NULL. */
    void (*on_tls_failed)(void *arg, const char *peer, int rc, const char *why);
};

struct http_server_stats {
    uint64_t connections_total, connections_refused, bad_requests_total;
    uint64_t bytes_in, bytes_out;
    unsigned connections;
    bool listener_lost;             /* somebody shut the listening socket down */
    uint64_t responses_by_class[6]; /* [2] = 2xx … */
};

/* Takes over the listening socket `fd` (non-blocking TCP or unix), in case of failure too. 0, or
 * libuv's error. The first byte of a connection tells TLS from plain HTTP. */
int http_server_start(uv_loop_t *loop, int fd, const struct http_server_options *opt,
                      const struct http_server_handler *handler, struct http_server **ret,
                      struct err *e);
/* Takes the timeouts and the rate of *opt, with their defaults, and nothing else of it. They hold
 * for waits that begin from now on; one that is under way ends no later than those. */
void http_server_set_times(struct http_server *s, const struct http_server_options *opt);
/* Stops accepting; open connections finish their request (Connection: close) for at most grace_ms,
 * then are closed; on_closed fires last and the server is gone. */
void http_server_close(struct http_server *s, unsigned grace_ms, void (*on_closed)(void *arg),
                       void *arg);
/* Opens a connection from this process to the server: a socket that is the caller's, or -Exxx. It
 * speaks plain HTTP also where the server speaks TLS, and connections_max does not refuse it. */
int http_server_connect(struct http_server *s);
const struct http_server_stats *http_server_stats(const struct http_server *s);
/* Calls fn for each request that has a credential and whose answer is not complete. fn may call
 * http_req_revoke(), and nothing else that changes a request. */
void http_server_each_credential(struct http_server *s, void (*fn)(void *arg, struct http_req *req),
                                 void *arg);

/* -- the request -- */
const struct http1_head *http_req_head(const struct http_req *req);
/* With keep_trailers: the first trailer of that name (any case), trimmed; p == NULL: there is none.
 * The value that crosses the 64 KiB is cut there. Valid in the body sink's on_end. */
struct str http_req_trailer(const struct http_req *req, const char *name);
/* "127.0.0.1:40312". */
const char *http_req_peer(const struct http_req *req);
/* Replaces that address with the one that a trusted proxy names, unless that is too long. */
void http_req_set_peer(struct http_req *req, struct str address);
/* Finds the user of this machine who holds the client's socket; false if there is none. The answer
 * is kept for the connection. diag: see common/sys/sys_socket_owner.h. */
bool http_req_find_owner(struct http_req *req, int diag, uint32_t *ret_uid);
bool http_req_is_inner(const struct http_req *req); /* it came by http_server_connect() */
bool http_req_is_tls(const struct http_req *req);
/* The first DNS name in the peer's certificate, verified against the context's authorities, still
 * good by its present revocation lists and the clock, and a node's (tls_session_node()); "" when
 * there is none. Valid until the
 * next call for the same connection. */
const char *http_req_tls_name(const struct http_req *req);
/* A short id for logs and problem documents, unique in the process's life (hex). */
const char *http_req_id(const struct http_req *req);
/* Who asks, once that is known: kept with the request, cut at HTTP_USER_CAP - 1 bytes. "" before.
 */
enum { HTTP_USER_CAP = 65 };
void http_req_set_user(struct http_req *req, const char *user);
const char *http_req_user(const struct http_req *req);
/* The same for the group that the user belongs to. */
enum { HTTP_GROUP_CAP = 129 };
void http_req_set_group(struct http_req *req, const char *group);
const char *http_req_group(const struct http_req *req);
/* A number that the handler leaves for on_answer; 0 at first. */
void http_req_set_mark(struct http_req *req, unsigned mark);
unsigned http_req_mark(const struct http_req *req);
/* For a handler that has to learn how its act ends. Until the answer begins, the request outlives
 * its client and its credential, except while the handler waits for the body or the server closes.
 */
void http_req_keep(struct http_req *req, bool keep);
/* Identifies what the client was admitted with, such as the hash of a token. It stays with the
 * request when another handler takes over. NULL: there is none (any more). */
enum { HTTP_CREDENTIAL_BYTES = 32 };
void http_req_set_credential(struct http_req *req, const uint8_t *credential);
const uint8_t *http_req_credential(const struct http_req *req);
/* The request's credential no longer counts. Its handler gets no more of the body, and
 * on_done(aborted) comes soon. The client gets a 401 with `detail`, which must be static text; an
 * answer that has begun is broken off instead. */
void http_req_revoke(struct http_req *req, const char *detail);
void http_req_set_arg(struct http_req *req, void *arg, void (*on_done)(void *arg, bool aborted));

/* Reads the body piece by piece. `max` bytes: a longer body (declared or not) ends with -EFBIG (413
 * is the handler's to answer). on_data gets slices valid during the call; it may http_req_pause()
 * and later http_req_resume(). on_end: 0, -EFBIG, -ECANCELED never (see on_done). Call once. */
struct http_body_sink {
    void (*on_data)(void *arg, struct http_req *req, struct str data);
    void (*on_end)(void *arg, struct http_req *req, int status);
    void *arg;
    /* May be NULL. Offers at least `least` bytes of memory for the next read, and returns their
     * number, or 0. If the server uses the memory, the slice of the next on_data begins there. */
    size_t (*get_room)(void *arg, size_t least, char **ret);
};
void http_req_read(struct http_req *req, uint64_t max, const struct http_body_sink *sink);
void http_req_pause(struct http_req *req);
void http_req_resume(struct http_req *req);
/* The whole body in memory, up to max bytes (small documents). on_body: status as on_end; the slice
 * is valid during the call. */
void http_req_read_all(struct http_req *req, size_t max,
                       void (*on_body)(void *arg, struct http_req *req, int status,
                                       struct str body),
                       void *arg);

/* The response: headers first, then exactly one of the senders. HEAD requests send no body. */
/* Adds a header; name and value are copied. CR, LF or NUL in a value is a REQUIRE. */
void http_res_header(struct http_req *req, const char *name, const char *value);
void http_res_headerf(struct http_req *req, const char *name, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));
/* The first one of that name that was added; empty: none. Valid until the next one is added. */
struct str http_res_header_value(const struct http_req *req, const char *name);
/* Whole body; copied. type may be NULL (no Content-Type). n == 0 is fine. */
void http_res_send(struct http_req *req, int status, const char *type, const void *body, size_t n);
/* HEAD-like answer that declares `length` without sending it. */
void http_res_send_length(struct http_req *req, int status, const char *type, uint64_t length);
/* `length` bytes of fd from offset, with Content-Length; reads in the thread pool, bounded memory.
 * The fd is taken over in every case. A file that turns out shorter breaks the connection. */
void http_res_send_file(struct http_req *req, int status, const char *type, int fd, uint64_t offset,
                        uint64_t length);
/* Returns how many bytes of that file the connection has not taken yet. */
uint64_t http_res_count_unsent_file_bytes(const struct http_req *req);
/* A stream of unknown length (chunked; close-delimited for HTTP/1.0). on_drain (may be NULL) fires
 * once after each write that answered false, when everything written so far has left. */
void http_res_begin(struct http_req *req, int status, const char *type,
                    void (*on_drain)(void *arg, struct http_req *req), void *arg);
/* The same with Content-Length, unless length is UINT64_MAX; the caller writes exactly that many
 * bytes. Content-Type is among the headers that the caller has added. */
void http_res_begin_length(struct http_req *req, int status, uint64_t length,
                           void (*on_drain)(void *arg, struct http_req *req), void *arg);
/* Copies. False: more than 256 KiB wait in the queue; write no more until on_drain. */
bool http_res_write(struct http_req *req, const void *p, size_t n);
void http_res_end(struct http_req *req);
/* Breaks the connection in the middle of a stream: the client sees that it is not whole. */
void http_res_abort(struct http_req *req);
bool http_res_started(const struct http_req *req);

#endif
