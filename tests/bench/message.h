/*
 * message - as little of HTTP/1.1 as floor.c and echo.c need. Both know whom they talk to: every
 * body has a Content-Length, and a connection carries one message at a time.
 */
#ifndef TESTS_BENCH_MESSAGE_H
#define TESTS_BENCH_MESSAGE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { MESSAGE_MAX = 128 * 1024, MESSAGE_HEAD_MAX = 512 };

struct message {
    size_t len;       /* of an incomplete message in text */
    const char *body; /* in text; NULL until the message is complete */
    size_t body_len;
    char text[MESSAGE_MAX];
};

/* Ends the program with errno's sentence unless the condition holds. */
static inline void message_need(bool holds, const char *what)
{
    if (!holds) {
        perror(what);
        _exit(1);
    }
}

/* Reads once. false: the connection has ended, or the message is too long. */
static inline bool message_read(int fd, struct message *m)
{
    static const char name[] = "\r\ncontent-length:";
    ssize_t n = read(fd, m->text + m->len, sizeof m->text - 1 - m->len);

    m->body = NULL;
    if (n <= 0) {
        return false;
    }
    m->len += (size_t)n;
    m->text[m->len] = '\0';
    const char *end = strstr(m->text, "\r\n\r\n");
    if (end == NULL) {
        return true;
    }
    const char *length = strcasestr(m->text, name);
    m->body_len = length != NULL && length < end ? strtoul(length + sizeof name - 1, NULL, 10) : 0;
    if (m->len - (size_t)(end + 4 - m->text) >= m->body_len) {
        m->body = end + 4;
        m->len = 0;
    }
    return true;
}

/* Sends the head, whose last line has no line end, with the body in one write. Not for threads. */
static inline void message_send(int fd, const char *head, const char *body, size_t body_len)
{
    static char out[MESSAGE_HEAD_MAX + MESSAGE_MAX];
    int n = snprintf(out, MESSAGE_HEAD_MAX, "%s\r\nContent-Length: %zu\r\n\r\n", head, body_len);

    message_need(n > 0 && n < MESSAGE_HEAD_MAX && body_len <= MESSAGE_MAX, "a message is too long");
    memcpy(out + n, body, body_len);
    message_need(write(fd, out, (size_t)n + body_len) == n + (ssize_t)body_len, "write");
}

#endif
