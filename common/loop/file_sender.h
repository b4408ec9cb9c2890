/*
 * file_sender - sends a part of a file to a stream, for the HTTP server and client.
 *
 * The loop never waits for the disk, and a pool thread never waits for the other side:
 *
 *   without TLS      a pool thread calls sendfile() until the socket is full, then reads one piece
 *   TLS, small files the loop reads pieces from the page cache; a pool thread reads the others
 *
 * Pieces go through the connection's own write function. So a piece in libuv's queue is what waits
 * for a full socket, under the connection's timeouts. The first and the last byte are always in a
 * piece: the other side cannot react to the whole file before the loop knows that it is sent.
 */
#ifndef COMMON_LOOP_FILE_SENDER_H
#define COMMON_LOOP_FILE_SENDER_H

#include <stdbool.h>
#include <stdint.h>

#include <uv.h>

#include "common/str.h"

struct file_sender;

struct file_sender_ops {
    /* Writes to the stream, and queues a copy of the rest. Returns false if the stream is broken.
     */
    bool (*write)(void *arg, const uv_buf_t *iov, unsigned n);
    /* Accounts for bytes that went to the socket without write(). */
    void (*count)(void *arg, uint64_t bytes);
    /* Called from the loop when file_sender_flow() can go on. May free the sender. */
    void (*on_ready)(void *arg);
};

struct file_sender_args {
    struct str head; /* written together with the first piece; may be empty */
    int fd;          /* passes to the sender, also on failure */
    uint64_t offset, length;
    const struct file_sender_ops *ops; /* must outlive the sender */
    void *arg;
};

struct file_sender *file_sender_new(const struct file_sender_args *args);
/* Accepts NULL; returns NULL. A pool job that is still running keeps the loop alive. */
struct file_sender *file_sender_free(struct file_sender *s);
/* Sends what can be sent now. Call it again on on_ready and when the stream's queue has become
 * empty, and write nothing else to the stream meanwhile. `is_plain`: write() does not encrypt.
 * Returns 0 when all is written, -EAGAIN, -ENODATA if the file is too short, or another -Exxx. */
int file_sender_flow(struct file_sender *s, uv_stream_t *stream, bool is_plain);
/* Returns how many bytes of the file are not yet written. */
uint64_t file_sender_count_unsent(const struct file_sender *s);
/* Starts again at the first byte, for another stream. */
void file_sender_rewind(struct file_sender *s);

#endif
