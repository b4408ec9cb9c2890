/*
 * http_client_internal - shared by the files of the HTTP client: uv_http_client.c (the pool,
 * deadlines, start and shutdown), uv_http_dial.c (name lookup and connect), uv_http_tunnel.c
 * (CONNECT), uv_http_link.c (writing to and closing a connection), uv_http_answer.c (the pump,
 * which parses responses and fires callbacks) and uv_http_call.c (the public functions of a call).
 *
 * A "link" is a connection, a "place" is a destination, and a call's "owner" is the code that made
 * the call. As in the server, no callback fires from inside a public function: callbacks fire only
 * in http_link_pump() or in the call's deferred end, and both run only from libuv callbacks. The
 * public functions just set flags and schedule the pump.
 */
#ifndef COMMON_LOOP_HTTP_CLIENT_INTERNAL_H
#define COMMON_LOOP_HTTP_CLIENT_INTERNAL_H

#include <uv.h>

#include "common/buf.h"
#include "common/heap.h"
#include "common/list.h"
#include "common/loop/http_client.h"
#include "common/map.h"

enum {
    HTTP_LINK_READ_BUF = 64 * 1024,
    HTTP_LINK_TLS_SLICE = 128 * 1024,        /* plaintext bytes encrypted at a time */
    HTTP_LINK_ADDRS_MAX = 8,                 /* most addresses tried for one name */
    HTTP_LINK_INTERIM_MAX = 16,              /* most 1xx heads before the final response */
    HTTP_CALL_QUEUE_MAX = 256 * 1024,        /* above this, http_call_write() returns false */
    HTTP_CALL_UNSENT_MAX = 64 * 1024 * 1024, /* above this, the call fails */
    HTTP_CALL_HEAD_MAX = 64 * 1024,
    HTTP_CALL_WHY_CAP = 320,
    HTTP_LINK_NAME_CAP = 300,
    HTTP_PLACE_KEY_CAP = 640,
};

/* A deadline with its callback. All active deadlines are in the heap client->due. */
struct http_due {
    struct heap_node node;
    void (*fn)(struct http_due *due);
};

/* One destination (host, port, TLS), with its connections and the calls that wait for a connection.
 */
struct http_place {
    struct http_client *client;
    struct list idle;    /* idle connections, most recently used first */
    struct list waiting; /* calls that wait for a connection, in order */
    unsigned links;      /* number of connections that are not closing */
    unsigned refs;       /* one for each connection and each sent call, until it is freed */
    uint16_t port;
    struct tls_context *tls;
    const char *host;
    const char *tls_name;
    const struct outbound_proxy *proxy; /* NULL: none */
    size_t key_len;
    char key[]; /* "host NUL tls_name NUL port tls" */
};

enum http_link_state {
    HTTP_LINK_RESOLVE,
    HTTP_LINK_CONNECT,
    HTTP_LINK_TUNNEL, /* waiting for the proxy's response to CONNECT */
    HTTP_LINK_HANDSHAKE,
    HTTP_LINK_OPEN, /* a call uses it, or it is idle */
};

/* What an open connection is waiting for, which selects its timeout. */
enum http_link_wait {
    HTTP_LINK_WAIT_NONE, /* no timeout: the caller must resume the call or write its body */
    HTTP_LINK_WAIT_IDLE,
    HTTP_LINK_WAIT_OUT,    /* request bytes are still queued */
    HTTP_LINK_WAIT_ANSWER, /* the request is sent; waiting for the response's head */
    HTTP_LINK_WAIT_IN,     /* waiting for more of the response's body */
};

union http_addr {
    struct sockaddr any;
    struct sockaddr_in four;
    struct sockaddr_in6 six;
};

/* A connection. */
struct http_link {
    struct http_client *client;
    struct http_place *place;
    struct http_call *call;
    struct list all_link;  /* in client->links */
    struct list idle_link; /* in place->idle */
    struct list old_link;  /* in client->old: all idle connections, oldest first */
    struct loop_defer kick;
    struct http_due due;
    uv_tcp_t *tcp;         /* the socket that connected; NULL until one has */
    struct list dials;     /* struct http_dial: a socket for each address being tried */
    unsigned sockets;      /* number of sockets that are open or being closed */
    struct http_due later; /* when to try the next address in parallel */
    uv_getaddrinfo_t resolve;
    union http_addr addrs[HTTP_LINK_ADDRS_MAX];
    size_t addrs_len, addrs_tried;
    int dial_rc; /* error of the last address that failed */
    struct http1 *parser;
    struct tls_session *tls;
    char *pending; /* bytes read but not yet parsed; NULL when none */
    size_t pending_at, pending_len;
    uint64_t out_total; /* bytes given to libuv */
    uint64_t out_seen;  /* bytes that had been sent when HTTP_LINK_WAIT_OUT began */
    unsigned interims;
    int broken_rc; /* the connection's error or UV_EOF; acted on once `pending` is parsed */
    int write_rc;  /* error of a failed write; a response may still be readable */
    enum http_link_state state;
    enum http_link_wait wait;
    bool resolving; /* the lookup in `resolve` is running in the thread pool */
    bool reading;
    bool in_pump;
    bool closing;
    bool used;    /* an earlier call has used this connection */
    bool interim; /* the head that is being read is a 1xx one */
};

enum http_call_body { HTTP_CALL_NONE, HTTP_CALL_BYTES, HTTP_CALL_FILE, HTTP_CALL_STREAM };

struct http_call {
    struct http_client *client;
    struct http_place *place; /* set by http_call_send() */
    struct http_link *link;   /* the call's connection; NULL while it has none */
    struct list all_link;     /* in client->calls */
    struct list wait_link;    /* in place->waiting */
    struct loop_defer end;    /* posted to call on_done from the loop */
    struct http_due due;      /* http_call_deadline() */
    struct http_call_events ev;
    struct scope_hook hook; /* cancels the call when ev.scope ends */
    char *host;
    char *tls_name;
    uint16_t port;
    struct tls_context *tls;
    struct buf head; /* request line and headers, without the body's framing header */
    struct buf out; /* HTTP_CALL_BYTES: the body. HTTP_CALL_STREAM: data that awaits a connection */
    uint64_t body_max;
    uint64_t body_seen;
    /* bytes of a streamed body that the caller has yet to write; UINT64_MAX: chunked */
    uint64_t stream_left;
    struct file_sender *file; /* HTTP_CALL_FILE: the body */
    uint64_t file_len;
    enum http_call_body body;
    unsigned wait_limit; /* multiplier for the response timeout; 0 means 1 */
    int rc;
    int status;
    bool is_head;    /* a HEAD request: the response has no body */
    bool repeatable; /* idempotent by its method or an Idempotency-Key header */
    bool sent;       /* http_call_send() was called */
    bool started;    /* the request's head was written to `link` */
    bool body_ended; /* the whole body has been passed to libuv */
    bool answered;   /* at least one byte of the response has arrived */
    bool fresh;      /* being retried: needs a new connection, as a reused one was closed */
    bool paused;
    bool keep; /* the response allows the connection to be reused */
    bool want_drain;
    bool drain_due;
    bool ending; /* on_done is being called */
    char why[HTTP_CALL_WHY_CAP];
};

struct http_client {
    struct loop *loop;
    struct loop_owner owner;
    struct loop_timer timer; /* fires at the earliest deadline in `due` */
    struct heap due;
    struct http_client_options opt;
    struct http_client_stats stats;
    struct map places;
    struct list calls;
    struct list links;
    struct list old;
    bool closing;
    void (*on_closed)(void *arg);
    void *closed_arg;
    char *user_agent;
    struct buf cipher; /* scratch buffer for encrypted output */
    char rbuf[HTTP_LINK_READ_BUF];
    char plain[HTTP_LINK_READ_BUF + 20 * 1024]; /* the decrypted bytes of one read */
};

/* -- uv_http_client.c -- */
/* Sets a deadline ms from now. */
void http_client_due(struct http_client *c, struct http_due *due, uint64_t ms);
void http_client_due_clear(struct http_client *c, struct http_due *due);
/* Returns a new reference to the call's destination, creating it if needed. */
struct http_place *http_client_place(struct http_client *c, const struct http_call *call);
/* Assigns waiting calls to idle or new connections, as far as the limit allows. */
void http_place_dispatch(struct http_place *p);
/* Drops a reference, and frees the destination with the last. */
void http_place_drop(struct http_place *p);

/* -- uv_http_dial.c -- */
/* Resolves the name and connects. Calls http_link_dialed() on success, and sets broken_rc on
 * failure. */
void http_dial_start(struct http_link *l);
/* Closes all sockets of the connection. Each close callback calls http_link_maybe_gone(). */
void http_dial_end(struct http_link *l);

/* -- uv_http_tunnel.c -- */
/* Requests a tunnel from the proxy. Continues with http_link_handshake() on success, else with
 * http_link_lost(). */
void http_tunnel_begin(struct http_link *l);
void http_tunnel_read(struct http_link *l, const char *p, size_t n);

/* -- uv_http_link.c -- */
void http_link_dialed(struct http_link *l);
void http_link_handshake(struct http_link *l);
/* Frees the connection if it is closing and has no socket or lookup left. */
void http_link_maybe_gone(struct http_link *l);
/* Opens a new connection for the call. */
void http_link_new(struct http_place *p, struct http_call *call);
/* Starts the call on an idle connection. */
void http_link_take(struct http_link *l, struct http_call *call);
void http_link_write(struct http_link *l, const uv_buf_t *iov, unsigned n);
size_t http_link_queued(const struct http_link *l);
/* Closes the connection. Its call, if any, must have been detached first. */
void http_link_break(struct http_link *l);
/* Was the connection made with a certificate that has since been replaced? */
bool http_link_is_outdated(const struct http_link *l);
/* Releases a connection whose call has been detached. If `keep` is set and the connection is still
 * usable, it goes to the next waiting call or becomes idle; otherwise it is closed. */
void http_link_free_for_next(struct http_link *l, bool keep);
void http_link_kick(struct http_link *l);
/* Closes a failed connection, and retries its call or fails it with rc and the formatted message.
 * Called only inside libuv callbacks, such as http_link_pump(). */
void http_link_lost(struct http_link *l, int rc, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));
void http_link_reading(struct http_link *l);
/* Formats "host:port" and the proxy, if any, for messages. Returns dst. */
char *http_link_name(const struct http_place *p, char *dst, size_t cap);
#define HTTP_LINK_TEXT(p) http_link_name(p, (char[HTTP_LINK_NAME_CAP]){}, HTTP_LINK_NAME_CAP)

/* -- uv_http_answer.c -- */
void http_link_pump(struct http_link *l);
void http_link_run(struct http_link *l, const char *p, size_t n);
void http_link_timeout(struct http_due *due);

/* -- uv_http_call.c -- */
/* Writes the request's head and body, once the connection is ready. */
void http_call_begin(struct http_call *call);
/* If the write queue is empty, sends more of a file body or schedules on_drain. */
void http_call_flow(struct http_call *call);
/* Detaches the call from its connection or queue, and schedules on_done. Only the first failure is
 * reported. */
void http_call_fail(struct http_call *call, int rc, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));
/* Calls on_done at once and frees the call. Use it only inside a libuv callback, such as
 * http_link_pump(), never inside a public function. */
void http_call_done(struct http_call *call);
/* If the call may be retried on another connection, resets it for that and returns true. */
bool http_call_rewind(struct http_call *call);

#endif
