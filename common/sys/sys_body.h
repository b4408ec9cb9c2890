/*
 * sys_body - bytes that are in memory or in a file. Only this module looks at which of the two.
 * A body owns its memory or its descriptor, and any one thread may use it.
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

/* A zeroed body is absent: it has no bytes, and reading it is -ENOENT. The members are private. */
struct body {
    enum body_form form;
    int fd;
    char *p;
    size_t n;
};

/* A copy of the bytes. -ENOMEM. */
int body_of_bytes(struct str bytes, struct body *ret);
/* A regular file, not through a link. The file may still grow. 0 or -Exxx. */
int body_of_file(int dirfd, const char *path, struct body *ret);
/* For reading a descriptor that stays the caller's: such a body is not released. */
static inline struct body body_borrow(int fd)
{
    return (struct body){ .form = BODY_FILE, .fd = fd };
}
void body_release(struct body *b); /* the body is absent afterwards */
#define AUTO_BODY __attribute__((cleanup(body_release)))

bool body_exists(const struct body *b);
/* True: the bytes are in memory, and *ret (may be NULL) is valid as long as the body. */
bool body_bytes(const struct body *b, struct str *ret);
uint64_t body_size(const struct body *b);
/* As sys_pread_full(). */
ssize_t body_pread(const struct body *b, void *dst, size_t n, uint64_t at);
/* Appends all of it. -EFBIG: it has more than max bytes. -Exxx. */
int body_read(const struct body *b, size_t max, struct buf *out);
/* The same without waiting for a disk: -EAGAIN when the page cache lacks a part. */
int body_read_cached(const struct body *b, size_t max, struct buf *out);
/* A new descriptor, for a reader that takes nothing else: of the file, or of a sealed memory file
 * with the bytes. -Exxx. */
int body_open(const struct body *b);

#endif
