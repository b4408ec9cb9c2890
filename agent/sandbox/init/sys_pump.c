/*
 * Copies stdout and stderr from their pipes to files with splice(), so that large outputs cost init
 * no memory. stdout is stored up to its limit; stderr is stored as a head and then a ring buffer.
 * Bytes that are not kept go to /dev/null, so that a job never blocks on its own output.
 * Both also end where the disk's budget does (common/disk_budget.h).
 * The stderr of a run with secrets is not spliced: it passes through their mask.
 */
#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

#include "agent/sandbox/sys_sandbox.h"

enum {
    STEP_MAX = 1 << 20,
    STEPS_PER_CALL = 8,
    UNCHECKED_BYTES = 64 * 1024, /* an output of this size needs no look at the disk's budget */
    BLAMED_PART = 8, /* an output beyond this part of the disk is the job's fault, not the node's */
};

void sandbox_pump_init(struct pump *p, const struct sandbox_job *job)
{
    *p = (struct pump){
        .out = { .pipe = job->out_pipe[0],
                 .file = job->fd[SPAWN_FD_STDOUT],
                 .tail = -1,
                 .id = SANDBOX_STDOUT,
                 .cap = job->spec.limits.output_bytes },
        .err = { .pipe = job->err_pipe[0],
                 .file = job->fd[SPAWN_FD_STDERR],
                 .tail = job->fd[SPAWN_FD_TAIL],
                 .id = SANDBOX_STDERR,
                 .mask = job->mask,
                 .shape = sandbox_log_shape_of(job->spec.limits.log_bytes) },
        .index = job->fd[SPAWN_FD_INDEX],
        .null_fd = job->null_fd,
        .min_free_bytes = job->request.min_free_bytes,
    };
}

/* Sets s->error if the stream has outgrown the disk's budget. The budget is read at each doubling
 * of the stream, and at least for each STEP_MAX. */
static void check_budget(const struct pump *p, struct pump_stream *s)
{
    if (s->error != 0 || s->kept <= UNCHECKED_BYTES || s->kept <= s->admitted) {
        return;
    }
    const uint64_t step = s->kept < STEP_MAX ? s->kept : STEP_MAX;
    if (disk_budget_compute_growth(sys_read_disk_budget(s->file, p->min_free_bytes), s->kept) !=
        0) {
        s->admitted = s->kept + step;
    } else {
        s->error = -ENOSPC;
    }
}

void sandbox_pump_give_up(struct pump *p, struct sandbox_result *r)
{
    struct pump_stream *s = &p->out;
    struct err e = { 0 };

    if (s->error == 0) {
        return;
    }
    const bool is_full = s->error == -ENOSPC || s->error == -EDQUOT;
    const uint64_t disk_bytes = sys_read_disk_budget(s->file, 0).total_bytes;
    if (is_full) {
        (void)err_say(&e, s->error, "the node's disk has no room for the run's output, after %s",
                      STR_SIZE_TEXT(s->kept));
    } else {
        (void)err_set(&e, s->error, "the run's output could not be stored");
    }
    if (r->reason == SANDBOX_OUTPUT || (r->reason == SANDBOX_LOST && r->signal == 0)) {
        sandbox_text(r->text, e.text);
        r->reason = is_full && s->kept > disk_bytes / BLAMED_PART ? SANDBOX_OUTPUT : SANDBOX_LOST;
    }
    if (s->kept > UNCHECKED_BYTES && ftruncate(s->file, UNCHECKED_BYTES) == 0) {
        s->kept = UNCHECKED_BYTES;
    }
    r->stdout_kept = s->kept;
    r->stdout_truncated = true;
}

/* Returns the file for the stream's next bytes, with the offset and the most bytes to write there.
 * Returns -1 if the bytes are to be discarded. */
static int pump_target(const struct pump_stream *s, uint64_t *ret_offset, uint64_t *ret_max)
{
    *ret_max = STEP_MAX;
    if (s->error != 0) {
        return -1;
    }
    if (s->id == SANDBOX_STDOUT) {
        *ret_offset = s->total;
        *ret_max = s->cap > s->total ? s->cap - s->total : 0;
        return *ret_max > 0 ? s->file : -1;
    }
    if (s->total < s->shape.head) {
        *ret_offset = s->total;
        *ret_max = s->shape.head - s->total;
        return s->file;
    }
    uint64_t at = (s->total - s->shape.head) % s->shape.ring;
    *ret_offset = LOG_HEADER + at;
    uint64_t step = sandbox_log_margin(&s->shape) / 2;
    step = step > 0 ? step : 1;
    *ret_max = s->shape.ring - at < step ? s->shape.ring - at : step;
    return s->tail;
}

static void pump_mark(struct pump *p, struct pump_stream *s, uint64_t now, int64_t wall_us)
{
    if ((s->marked_us != 0 && now - s->marked_us < INDEX_STEP_US) ||
        p->index_len >= INDEX_ENTRIES_MAX) {
        return;
    }
    uint8_t entry[INDEX_ENTRY];
    sandbox_index_entry_encode(s->id, wall_us, s->total, entry);
    if (sys_pwrite_full(p->index, entry, sizeof(entry), p->index_len * INDEX_ENTRY) == 0) {
        p->index_len++;
    }
    s->marked_us = now;
}

static void pump_count(struct pump_stream *s, uint64_t n, bool stored)
{
    bool in_tail = s->id == SANDBOX_STDERR && s->total >= s->shape.head;
    s->total += n;
    if (!stored) {
        s->truncated = true;
        return;
    }
    if (s->id == SANDBOX_STDOUT) {
        s->kept += n;
        return;
    }
    s->kept = s->total;
    if (s->total - (s->total < s->shape.head ? s->total : s->shape.head) > s->shape.ring) {
        s->kept = s->shape.head + s->shape.ring;
        s->truncated = true;
    }
    if (in_tail) {
        uint8_t header[LOG_HEADER];
        sandbox_log_header_encode(&s->shape, s->total, header);
        (void)sys_pwrite_full(s->tail, header, sizeof(header), 0);
    }
}

/* Copies through a small buffer, for file systems that do not support splice(). */
static ssize_t pump_copy(const struct pump_stream *s, int to, uint64_t offset, uint64_t max)
{
    char piece[65536];
    ssize_t n = sys_read(s->pipe, piece, max < sizeof(piece) ? (size_t)max : sizeof(piece));
    if (n > 0 && to >= 0) {
        int rc = sys_pwrite_full(to, piece, (size_t)n, offset);
        if (rc < 0) {
            return rc == -EAGAIN ? -EIO : rc;
        }
    }
    return n;
}

static ssize_t pump_move(struct pump *p, struct pump_stream *s, int to, uint64_t offset,
                         uint64_t max)
{
    loff_t at = (loff_t)offset;
    size_t want = max < STEP_MAX ? (size_t)max : STEP_MAX;
    ssize_t n = splice(s->pipe, NULL, to >= 0 ? to : p->null_fd, to >= 0 ? &at : NULL, want,
                       SPLICE_F_MOVE | SPLICE_F_NONBLOCK);
    if (n < 0 && errno == EINVAL) {
        return pump_copy(s, to, offset, want);
    }
    return n < 0 ? -errno : n;
}

static int pump_through_mask(struct pump *p, struct pump_stream *s)
{
    char piece[65536];
    const ssize_t n = s->pipe >= 0 ? sys_read(s->pipe, piece, sizeof piece) : 0;

    if (n > 0) {
        const struct str bytes = { piece, (size_t)n };
        (void)sandbox_pump_put(p, s, sandbox_mask_feed(s->mask, bytes, false), sys_wall_us());
    } else if (n != -EAGAIN) {
        s->pipe = fd_close(s->pipe);
    }
    return n > 0;
}

int sandbox_pump_step(struct pump *p, struct pump_stream *s)
{
    int moved = 0;
    if (s->mask != NULL) {
        return pump_through_mask(p, s);
    }
    for (int i = 0; i < STEPS_PER_CALL && s->pipe >= 0; i++) {
        uint64_t offset = 0;
        uint64_t max;
        int to = pump_target(s, &offset, &max);
        ssize_t n = pump_move(p, s, to, offset, to >= 0 ? max : STEP_MAX);
        if (n == -EAGAIN || n == -EINTR) {
            break;
        }
        if (n < 0 && to >= 0) {
            s->error = (int)n; /* usually a full disk */
            s->truncated = true;
            continue;
        }
        if (n <= 0) {
            s->pipe = fd_close(s->pipe);
            break;
        }
        if (to >= 0) {
            pump_mark(p, s, sys_mono_us(), sys_wall_us());
        }
        pump_count(s, (uint64_t)n, to >= 0);
        check_budget(p, s);
        moved = 1;
    }
    return moved;
}

void sandbox_pump_drain_log(struct pump *p)
{
    struct pump_stream *s = &p->err;

    while (sandbox_pump_step(p, s) > 0) {
    }
    if (s->mask != NULL) {
        (void)sandbox_pump_put(p, s, sandbox_mask_feed(s->mask, STR(""), true), sys_wall_us());
    }
}

int sandbox_pump_put(struct pump *p, struct pump_stream *s, struct str bytes, int64_t wall_us)
{
    while (bytes.n != 0 && s->error == 0) {
        uint64_t offset = 0;
        uint64_t max = 0;
        const int to = pump_target(s, &offset, &max);
        const size_t n = bytes.n < max ? bytes.n : (size_t)max;
        s->error = sys_pwrite_full(to, bytes.p, n, offset);
        if (s->error == 0) {
            pump_mark(p, s, (uint64_t)wall_us, wall_us);
        }
        pump_count(s, n, s->error == 0);
        check_budget(p, s);
        bytes = str_slice(bytes, n, SIZE_MAX);
    }
    return s->error;
}
