/*
 * sys_body - a sequence of bytes that is either in memory or in a file; only this module cares
 * which. A body owns its memory or its descriptor. Any thread may use it, but only one at a time.
 */
#ifndef COMMON_SYS_BODY_H
#define COMMON_SYS_BODY_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

#include "common/buf.h"
#include "common/str.h"

enum body_form { BODY_NONE, BODY_MEMORY, BODY_FILE };

/* A zeroed body is absent: it has no bytes, and reading it returns -ENOENT. The members are
 * private. */
struct body {
    enum body_form form;
    int fd;
    char *p;
    size_t n;
};

/* Makes a body from a copy of the bytes. */
void body_of_bytes(struct str bytes, struct body *ret);
/* Opens a regular file as a body, without following a symbolic link. The file may still grow.
 * Returns 0 or -Exxx. */
int body_of_file(int dirfd, const char *path, struct body *ret);
/* Wraps a descriptor that the caller still owns. Do not release such a body. */
static inline struct body body_borrow(int fd)
{
    return (struct body){ .form = BODY_FILE, .fd = fd };
}
void body_release(struct body *b); /* the body is absent afterwards */
#define AUTO_BODY __attribute__((cleanup(body_release)))

bool body_exists(const struct body *b);
/* Returns true if the bytes are in memory. *ret (ret may be NULL) is then valid as long as the
 * body. */
bool body_bytes(const struct body *b, struct str *ret);
uint64_t body_size(const struct body *b);
/* Reads like sys_pread_full(). */
ssize_t body_pread(const struct body *b, void *dst, size_t n, uint64_t at);
/* Appends the whole body. Returns 0, -EFBIG if it has more than max bytes, or another -Exxx. */
int body_read(const struct body *b, size_t max, struct buf *out);
/* Like body_read(), but does not wait for the disk: returns -EAGAIN if a part is not in the page
 * cache. */
int body_read_cached(const struct body *b, size_t max, struct buf *out);
/* Returns a new descriptor for code that can read only from one: the file's, or a sealed memfd with
 * the bytes. Returns -Exxx on failure. */
int body_open(const struct body *b);

#endif
