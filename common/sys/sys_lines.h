/*
 * sys_lines - reads a file line by line. The calls block, so use them in pool threads.
 */
#ifndef COMMON_SYS_SYS_LINES_H
#define COMMON_SYS_SYS_LINES_H

#include "common/buf.h"

struct sys_lines {
    int fd; /* -1: none */
    struct buf text;
    size_t at;   /* offset of the next line in text */
    size_t line; /* number of lines read so far */
    bool ended;
};

/* Prepares to read lines from fd, and takes ownership of it. `longest` is the longest line allowed,
 * in bytes. */
void sys_lines_open(struct sys_lines *l, int fd, size_t longest);
/* Closes the file and frees the buffer. Harmless if l is already closed, or zeroed with fd set to
 * -1. */
void sys_lines_close(struct sys_lines *l);
/* Gets the next line without its newline, valid until the next call. Returns 1, 0 at the end of the
 * file, or an error such as -E2BIG or -EIO. */
int sys_lines_next(struct sys_lines *l, struct str *ret);
/* Passes over the next bytes, whose offset in the file goes to *ret_offset. Returns 0 or -Exxx. */
int sys_lines_skip(struct sys_lines *l, uint64_t bytes, uint64_t *ret_offset);

#endif
