/*
 * http_server_internal - shared by the files of the HTTP server: uv_http_server.c (listening,
 * deadlines, shutdown), uv_http_conn.c (the pump, which parses a connection's input and fires
 * callbacks), uv_http_req.c (requests and bodies) and uv_http_res.c (responses).
 *
 * No callback fires from inside a public function: handlers are called only in http_conn_pump(),
 * and the pump runs only from libuv callbacks. A public function sets flags and, unless the pump is
 * running already, "kicks" the connection: http_conn_kick() schedules the pump through the server's
 * idle handle.
 */
#ifndef COMMON_LOOP_HTTP_SERVER_INTERNAL_H
#define COMMON_LOOP_HTTP_SERVER_INTERNAL_H

#include "common/list.h"
#include "common/loop/file_sender.h"
#include "common/loop/http_server.h"
#include "common/loop/loop.h"
#include "common/loop/tls.h"

enum {
    HTTP_READ_BUF = 64 * 1024,
    HTTP_READ_AHEAD = 16 * 1024,      /* read size while no body is wanted; unused bytes are kept */
    HTTP_QUEUE_MAX = 256 * 1024,      /* above this, http_res_write() returns false */
    HTTP_RES_HEADERS_MAX = 16 * 1024, /* bytes of headers that a handler may add */
    HTTP_POOL_MAX = 64,               /* most parsers, and requests, cached for reuse */
    HTTP_POOL_KEEP = 4096,            /* a request with a larger header buffer is not cached */
    HTTP_LINGER_MS = 2000,
    HTTP_LINGER_BYTES = 8 * 1024 * 1024,
    HTTP_HALF_CLOSED_MS = 5000,
    HTTP_SLOWEST_OF = 64,        /* clients compared to find the slowest reader */
    HTTP_REFUSED_MAX = 64,       /* most connections over the limit that are sent a 503 at a time */
    HTTP_TLS_SLICE = 128 * 1024, /* plaintext bytes encrypted at a time */
    HTTP_TLS_STAGE = 16 * 1024,  /* writes up to this size are combined into one TLS record */
};

/* What a connection is waiting for. Each connection is in the queue of exactly one kind. All waits
 * of one kind have the same timeout, so each queue is sorted by deadline and one timer serves them
 * all. */
enum http_wait {
    HTTP_WAIT_NONE, /* no timeout: the handler is working, or data is flowing */
    HTTP_WAIT_HEAD,
    HTTP_WAIT_IDLE,
    HTTP_WAIT_BODY,
    HTTP_WAIT_WRITE,
    HTTP_WAIT_HALF,   /* the peer closed its side; the response is still pending */
    HTTP_WAIT_LINGER, /* the response is sent; further input is discarded */
    HTTP_WAITS
};

enum http_body_mode {
    HTTP_BODY_UNASKED, /* the handler has not requested the body yet */
    HTTP_BODY_WANTED,
    HTTP_BODY_REFUSED, /* the body was refused: on_end has reported an error */
    HTTP_BODY_DONE,
};

struct http_conn {
    union {
        uv_handle_t handle;
        uv_stream_t stream;
        uv_tcp_t tcp;
        uv_pipe_t pipe;
    } uv;
    struct http_server *server;
    struct list wait_link;
    struct list kick_link; /* in server->kicked */
    uint64_t deadline_ms;
    struct http_req *req;    /* NULL between requests */
    struct http1 *parser;    /* NULL while idle */
    struct tls_session *tls; /* NULL: plain */
    char *pending;           /* bytes read but not yet parsed; NULL when none */
    uint32_t pending_at;     /* offset of the first unparsed byte in pending */
    uint32_t pending_len;
    uint32_t linger_bytes; /* bytes discarded while lingering */
    uint64_t out_total;    /* bytes given to libuv */
    uint64_t out_seen;     /* bytes that the client had received when the wait began */
    size_t held;           /* queued response bytes: this connection's part of server->held */
    uint64_t body_at_ms;   /* start of the interval in which body_bytes are counted */
    uint64_t body_bytes;   /* body bytes read in that interval, for the rate check */
    uint32_t owner;        /* the client's user, if has_owner: see http_req_find_owner() */
    uint8_t wait;          /* enum http_wait */
    bool has_owner;
    bool in_pump;
    bool closing;  /* uv_close() was called */
    bool reading;  /* uv_read_start() is active */
    bool peer_eof; /* the peer closed its side */
    bool greeted;  /* the first byte, which selects TLS or plain, has been seen */
    bool linger;   /* the last response is sent; further input is discarded */
    bool refused;  /* refused with 503 for exceeding connections_max */
    bool inner;    /* an in-process connection, from http_server_connect() */
};

struct http_req {
    struct http_conn *conn;
    const struct http1_head *head;
    struct list pool_link;
    void *arg;
    void (*on_done)(void *arg, bool aborted);
    char id[17];
    char peer[64];
    char user[HTTP_USER_CAP];
    char group[HTTP_GROUP_CAP];
    unsigned mark;
    bool is_kept; /* outlives a lost connection until it responds: see http_req_keep() */
    bool has_credential;
    uint8_t credential[HTTP_CREDENTIAL_BYTES];
    const char *revoked; /* the message given to http_req_revoke(); NULL: not revoked */
    /* body */
    enum http_body_mode body;
    struct http_body_sink sink;
    uint64_t body_max;
    uint64_t body_seen; /* body bytes so far, including discarded bytes */
    bool asked;         /* http_req_read() was called */
    bool paused;
    bool refusal_due; /* the body is too long, and on_end(-EFBIG) has yet to be called */
    bool end_due;     /* the body is complete, and on_end has yet to be called */
    struct buf whole; /* the body collected by http_req_read_all() */
    size_t partial;   /* bytes in `whole` while the body is incomplete */
    void (*on_whole)(void *arg, struct http_req *req, int status, struct str body);
    void *whole_arg;
    /* response */
    struct buf headers;
    void (*on_drain)(void *arg, struct http_req *req);
    void *drain_arg;
    struct file_sender *file; /* the file being sent as the body */
    int status;
    bool started;
    bool ended;     /* the handler has supplied the whole response */
    bool streaming; /* between http_res_begin() and http_res_end() */
    bool chunked;
    bool bodyless;   /* HEAD, 204, 304: nothing after the head */
    bool want_drain; /* http_res_write() has returned false */
    bool drain_due;
    bool keep;     /* the connection may serve another request */
    bool lead_out; /* 100 Continue was sent */
};

struct http_server {
    uv_loop_t *loop;
    uv_poll_t listener;
    int listen_fd;    /* -1: the listener is closed */
    uv_timer_t timer; /* fires at the earliest deadline */
    uv_timer_t grace; /* ends a pause in accepting, or the grace of a closing server */
    uv_idle_t idle;   /* active while connections in `kicked` wait for http_conn_pump() */
    bool is_pipe;
    bool closing;
    unsigned handles; /* number of open handles: listener, timers, idle */
    uint64_t partial; /* bytes buffered for incomplete request bodies, over all requests */
    /* bytes of responses queued for sending, over all connections, as of each one's last
     * http_conn_pump() */
    uint64_t held;
    unsigned refused; /* connections over the limit that got a 503 and are not closed yet */
    struct http_server_options opt;
    char name[64];
    struct http_server_handler handler;
    struct http_server_stats stats;
    struct list waits[HTTP_WAITS];
    struct list kicked;
    struct list req_pool;
    unsigned req_pool_len;
    unsigned parser_pool_len;
    struct http1 *parser_pool[HTTP_POOL_MAX];
    uint64_t id_seed;
    uint64_t id_next;
    uint64_t date_at_ms;
    char date[32];  /* "Sun, 06 Nov 1994 08:49:37 GMT" */
    struct buf out; /* scratch buffer for a response's head */
    void (*on_closed)(void *arg);
    void *closed_arg;
    char *plain;       /* with TLS: the decrypted bytes of one read */
    struct buf cipher; /* with TLS: scratch buffer for encrypted output */
    /* A read buffer of HTTP_READ_BUF bytes shared by all connections; the read callback parses or
     * copies its content. NULL if connections_max is at most HTTP_SERVER_SMALL: such a server
     * allocates a buffer for each read. */
    char *rbuf;
};

/* -- uv_http_server.c -- */
void http_conn_wait(struct http_conn *c, enum http_wait w);
void http_server_conn_closed(struct http_conn *c);
void http_server_maybe_gone(struct http_server *s);
const char *http_server_date(struct http_server *s);
/* Records that the connection has n response bytes queued. While the total of all connections
 * exceeds opt.answers_max, the slowest client is disconnected. */
void http_conn_hold(struct http_conn *c, size_t n);
/* Returns how many bytes of one response may be buffered: `most`, or a sixteenth of it while all
 * queued responses together exceed half of opt.answers_max. */
size_t http_server_share(const struct http_server *s, size_t most);

/* -- uv_http_conn.c -- */
void http_conn_start(struct http_conn *c);
void http_conn_pump(struct http_conn *c);
/* Schedules http_conn_pump(), which parses input and fires callbacks, unless it is running for this
 * connection now. */
void http_conn_kick(struct http_conn *c);
/* Closes the connection at once. An open request ends with on_done(aborted). */
void http_conn_break(struct http_conn *c);
/* Ends the connection gracefully: sends what is queued, then FIN, and discards input for a while.
 */
void http_conn_linger(struct http_conn *c);
void http_conn_timeout(struct http_conn *c);
/* Writes as much as the socket accepts at once, and queues a copy of the rest. */
void http_conn_write(struct http_conn *c, const uv_buf_t *iov, unsigned n);
size_t http_conn_queued(const struct http_conn *c);
/* Returns the number of bytes that the client has received. */
uint64_t http_conn_taken(const struct http_conn *c);

/* -- uv_http_req.c -- */
/* Creates the request whose head the connection has just parsed. */
struct http_req *http_req_new(struct http_conn *c);
/* Calls on_done, then frees the request or caches it for reuse. */
void http_req_finish(struct http_req *req, bool aborted);
struct http_req *http_req_discard(struct http_req *req); /* frees req's memory; returns NULL */
/* Can the rest of the body be discarded so that the connection serves another request? False if the
 * rest is too long or of unknown length. */
bool http_req_rest_fits(const struct http_req *req);
/* Writes the client's address, such as "127.0.0.1:40312" (or "unix"), into dst. */
void http_conn_peer(struct http_conn *c, char dst[64]);
/* Parses one step of the body from p[0, n) and returns the bytes consumed. Sets *ret_stop if it
 * cannot continue. */
size_t http_req_feed(struct http_req *req, const char *p, size_t n, bool *ret_stop);

/* -- uv_http_res.c -- */
/* Has the whole response been sent? */
bool http_res_done(const struct http_req *req);
/* Called when the connection's write queue has become empty. Marks on_drain as due if the handler
 * is waiting for it. */
void http_res_drained(struct http_req *req);
/* Sends more of req->file, and frees it after its last byte. */
void http_res_flow_file(struct http_req *req);
/* Sends an application/problem+json response and ends the connection, for errors that no handler
 * sees. */
void http_res_problem(struct http_conn *c, int status, const char *detail);

#endif
