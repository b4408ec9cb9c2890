/*
 * Notes are texts that a job writes to /run/agent/progress and /run/agent/response. init copies
 * them into the file `exit`, after the space for the exit record. So they need no file of their
 * own, and readers of the record do not see them. A stored note has a timestamp, a length and the
 * text.
 */
#include <fcntl.h>
#include <sys/stat.h>

#include "agent/sandbox/sys_sandbox.h"
#include "common/cur.h"
#include "common/sys/sys_body.h"

enum { NOTE_HEAD = 10 };

static const struct {
    const char *path;
    size_t max;
    bool tail; /* if the file is longer than max, keep its end */
    uint64_t at;
} kinds[] = {
    [SANDBOX_NOTE_PROGRESS] = { "/run/agent/progress", 256, true, SANDBOX_RECORD_SIZE },
    [SANDBOX_NOTE_RESPONSE] = { "/run/agent/response", SANDBOX_NOTE_MAX, false,
                                SANDBOX_RESPONSE_AT },
};

bool sandbox_note_read(const struct body *exit_file, enum sandbox_note_kind kind,
                       struct sandbox_note *ret)
{
    uint8_t bytes[NOTE_HEAD + SANDBOX_NOTE_MAX];
    ssize_t n = body_pread(exit_file, bytes, NOTE_HEAD + kinds[kind].max, kinds[kind].at);
    struct cur c;

    cur_init(&c, bytes, n > 0 ? (size_t)n : 0);
    ret->wall_us = (int64_t)cur_le64(&c);
    const struct str text = cur_bytes(&c, cur_le16(&c));
    ret->len = text.n;
    if (text.n != 0) {
        memcpy(ret->text, text.p, text.n);
    }
    return text.n != 0;
}

/* Reads the job's progress or response file into dst, and returns the length. The job may have
 * replaced it with anything, so only a regular file is read. init's working directory is the
 * sandbox's root. */
static size_t job_file_read(enum sandbox_note_kind kind, uint8_t *dst)
{
    const size_t max = kinds[kind].max;
    struct stat st;
    AUTO_FD int fd = sys_open_beneath(AT_FDCWD, kinds[kind].path, O_RDONLY | O_NONBLOCK | O_NOCTTY,
                                      0, SYS_IN_ROOT | SYS_NO_SYMLINKS | SYS_NO_XDEV);

    if (fd < 0 || fstat(fd, &st) < 0 || !S_ISREG(st.st_mode) || st.st_size == 0) {
        return 0;
    }
    const uint64_t size = (uint64_t)st.st_size;
    ssize_t n = sys_pread_full(fd, dst, max, kinds[kind].tail && size > max ? size - max : 0);
    return n > 0 ? (size_t)n : 0;
}

void sandbox_note_take(int exit_fd, enum sandbox_note_kind kind)
{
    uint8_t bytes[NOTE_HEAD + SANDBOX_NOTE_MAX];
    const size_t n = job_file_read(kind, bytes + NOTE_HEAD);
    const struct body exit_file = body_borrow(exit_fd);
    struct sandbox_note old;

    if (n == 0 || (sandbox_note_read(&exit_file, kind, &old) && old.len == n &&
                   memcmp(old.text, bytes + NOTE_HEAD, n) == 0)) {
        return;
    }
    const uint64_t now = (uint64_t)sys_wall_us();
    for (size_t i = 0; i < NOTE_HEAD; i++) {
        bytes[i] = (uint8_t)(i < 8 ? now >> (8 * i) : n >> (8 * (i - 8)));
    }
    (void)sys_pwrite_full(exit_fd, bytes, NOTE_HEAD + n, kinds[kind].at);
}
