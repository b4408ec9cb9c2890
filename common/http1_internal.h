/*
 * Private to http1: the parser's state, shared by http1.c (framing) and http1_head.c (the head).
 */
#ifndef COMMON_HTTP1_INTERNAL_H
#define COMMON_HTTP1_INTERNAL_H

#include "common/http1.h"

enum http1_state {
    HTTP1_S_HEAD,
    HTTP1_S_BODY_LENGTH,
    HTTP1_S_BODY_CLOSE,
    HTTP1_S_CHUNK_SIZE,
    HTTP1_S_CHUNK_DATA,
    HTTP1_S_CHUNK_END,
    HTTP1_S_TRAILER,
    HTTP1_S_DONE,
    HTTP1_S_FAILED,
};

struct http1 {
    enum http1_side side;
    struct http1_options opt;
    enum http1_state state;
    bool no_body;
    int status;  /* after a failure: the HTTP status to respond with */
    int failure; /* after a failure: the negative errno */

    /* The head: all of its bytes are in buf, which the slices of `head` point into. */
    char *buf;
    size_t len;
    size_t buf_cap;
    size_t scan;       /* buf has been searched for LF up to this offset */
    size_t line_start; /* offset of the line that is not complete yet */
    size_t lines;      /* header lines so far */
    bool blank_line;   /* the CR of an empty line before the request was consumed */
    bool blank_done;   /* the LF of that empty line was consumed too */
    bool complete;     /* http-parser saw the end of the head */
    bool dropping;     /* a line of the header opt.drop_header is being discarded */
    size_t dropped;    /* bytes of opt.drop_header lines discarded so far */
    struct http1_header *headers;
    size_t headers_cap;
    struct http1_head head;

    /* The body. */
    uint64_t left;   /* bytes left in the body or chunk; in a size line, the size parsed so far */
    uint64_t waste;  /* accumulated excess of chunk size lines over the data; see chunk_waste() */
    size_t overhead; /* bytes of this size line, or of all trailers */
    unsigned digits;
    bool in_extension;
    bool saw_cr;
    bool in_line;        /* the current trailer line is not empty */
    struct buf trailers; /* with opt.keep_trailers: the first bytes of the trailers, verbatim */
};

/* Marks the connection as failed. Returns code. */
int http1_fail(struct http1 *h, int code, int status, struct err *e, const char *fmt, ...)
    __attribute__((format(printf, 5, 6)));

/* Lexical checks of one line (without CR LF), before anything parses it. */
int http1_check_first_line(struct http1 *h, struct str line, struct err *e);
int http1_check_header_line(struct http1 *h, struct str line, struct err *e);

/* Parses buf[0, len), a complete head of checked lines. Fills h->head and chooses the next state.
 */
int http1_parse_head(struct http1 *h, struct err *e);

#endif
