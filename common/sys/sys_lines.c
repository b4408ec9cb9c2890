#include "common/sys/sys_lines.h"

#include <errno.h>
#include <string.h>
#include <unistd.h>

#include "common/sys/sys.h"

enum { CHUNK = 64 * 1024 };

void sys_lines_open(struct sys_lines *l, int fd, size_t longest)
{
    *l = (struct sys_lines){ .fd = fd };
    buf_init(&l->text, longest + 2 * CHUNK);
}

void sys_lines_close(struct sys_lines *l)
{
    l->fd = fd_close(l->fd);
    buf_release(&l->text);
}

int sys_lines_next(struct sys_lines *l, struct str *ret)
{
    for (size_t seen = l->at;;) {
        const char *end =
            seen < l->text.len ? memchr(l->text.data + seen, '\n', l->text.len - seen) : NULL;
        size_t stop = end != NULL ? (size_t)(end - l->text.data) : l->text.len;
        if (end != NULL || (l->ended && stop > l->at)) {
            *ret = (struct str){ l->text.data + l->at, stop - l->at };
            l->at = stop + (end != NULL ? 1 : 0);
            l->line++;
            return 1;
        }
        if (l->ended) {
            return 0;
        }
        buf_consume(&l->text, l->at);
        l->at = 0;
        seen = l->text.len;
        void *room = buf_reserve(&l->text, CHUNK);
        if (room == NULL) {
            return buf_error(&l->text) == -ENOBUFS ? -E2BIG : buf_error(&l->text);
        }
        ssize_t n = sys_read_full(l->fd, room, CHUNK);
        if (n < 0) {
            return (int)n;
        }
        buf_grow(&l->text, (size_t)n);
        l->ended = n < CHUNK;
    }
}

int sys_lines_skip(struct sys_lines *l, uint64_t bytes, uint64_t *ret_offset)
{
    const size_t buffered = l->text.len - l->at;
    const size_t taken = bytes < buffered ? (size_t)bytes : buffered;
    const off_t end = lseek(l->fd, (off_t)(bytes - taken), SEEK_CUR);

    if (end < 0) {
        return -errno;
    }
    l->at += taken;
    *ret_offset = (uint64_t)end - (buffered - taken) - bytes;
    return 0;
}
