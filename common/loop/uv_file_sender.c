/* Sends a part of a file to a stream; see file_sender.h. */
#include "common/loop/file_sender.h"

#include <errno.h>
#include <string.h>
#include <sys/sendfile.h>
#include <sys/uio.h>

#include "common/insist.h"
#include "common/loop/loop.h"
#include "common/mem.h"
#include "common/num.h"
#include "common/sys/sys_fd.h"

enum {
    CACHED_PIECE = 128 * 1024,
    CACHED_TURN = 1024 * 1024, /* after this much, a pool job gives other connections a turn */
    SMALL_PIECE = 16 * 1024,
    DISK_PIECE = 256 * 1024,
    SENDFILE_MIN = 256 * 1024,       /* copying less is cheaper than waking a thread */
    SENDFILE_TURN = 8 * 1024 * 1024, /* after this much, other pool jobs get a turn */
};

/* What a pool thread uses. */
struct job {
    int fd;
    int socket; /* a duplicate, because the connection may close meanwhile; -1: only read */
    uint64_t offset, left;
    char *piece;
    size_t piece_cap;
    uint64_t sent;     /* by sendfile() */
    ssize_t piece_len; /* of the piece that follows those bytes, or -Exxx */
    bool sendfile_failed;
};

struct file_sender {
    uv_work_t work;
    struct job job;
    enum { JOB_NONE, JOB_RUNNING, JOB_OBSOLETE, JOB_DONE } job_state;
    const struct file_sender_ops *ops; /* NULL: freed while the job runs */
    void *arg;
    uint64_t offset, length, sent;
    size_t head_len;
    char head[];
};

/* -- on a pool thread -- */

static void run_job(uv_work_t *work)
{
    struct job *job = work->data;

    job->sent = 0;
    if (job->socket >= 0) {
        off_t at = (off_t)job->offset;
        const ssize_t n =
            sendfile(job->socket, job->fd, &at, num_min(job->left - 1, SENDFILE_TURN));
        /* If the file or the socket is at fault, reading or writing the piece reports that. */
        job->sendfile_failed = n < 0 && errno != EAGAIN && errno != EINTR;
        job->sent = n > 0 ? (uint64_t)n : 0;
    }
    job->piece_len =
        sys_pread_full(job->fd, job->piece, num_min(job->left - job->sent, job->piece_cap),
                       job->offset + job->sent);
}

/* -- on the loop -- */

static void end_job(uv_work_t *work, int status)
{
    struct file_sender *s = CONTAINER_OF(work, struct file_sender, work);

    s->job.socket = fd_close(s->job.socket);
    s->job_state = s->job_state == JOB_RUNNING ? JOB_DONE : JOB_NONE;
    if (s->ops == NULL) {
        (void)file_sender_free(s);
    } else {
        s->ops->on_ready(s->arg);
    }
}

static bool has_running_job(const struct file_sender *s)
{
    return s->job_state == JOB_RUNNING || s->job_state == JOB_OBSOLETE;
}

/* Returns -EAGAIN. */
static int start_job(struct file_sender *s, uv_stream_t *stream, bool sends, size_t piece_cap)
{
    struct job *job = &s->job;
    uv_os_fd_t fd = -1;

    if (job->piece_cap != piece_cap) {
        mem_free(job->piece);
        job->piece = mem_alloc(piece_cap);
        job->piece_cap = piece_cap;
    }
    job->socket = sends && uv_fileno((uv_handle_t *)stream, &fd) == 0 ? fd_dup(fd, 3) : -1;
    job->offset = s->offset + s->sent;
    job->left = s->length - s->sent;
    s->work.data = job;
    s->job_state = JOB_RUNNING;
    INSIST(uv_queue_work(stream->loop, &s->work, run_job, end_job) == 0);
    return -EAGAIN;
}

static bool write_piece(struct file_sender *s, const char *p, size_t n)
{
    const uv_buf_t iov[] = { loop_buf(s->head, s->head_len), loop_buf(p, n) };
    const bool has_head = s->sent == 0 && s->head_len != 0;

    s->sent += n;
    return has_head ? s->ops->write(s->arg, iov, 2) : s->ops->write(s->arg, iov + 1, 1);
}

static int write_job_result(struct file_sender *s)
{
    const struct job *job = &s->job;

    s->job_state = JOB_NONE;
    s->sent += job->sent;
    s->ops->count(s->arg, job->sent);
    if (job->piece_len <= 0) {
        return job->piece_len < 0 ? (int)job->piece_len : -ENODATA;
    }
    return write_piece(s, job->piece, (size_t)job->piece_len) ? 0 : -EAGAIN;
}

/* Writes the next piece if the page cache has it, and otherwise starts a job that reads it. */
static int write_cached(struct file_sender *s, uv_stream_t *stream, bool is_small)
{
    _Alignas(64) char piece[CACHED_PIECE]; /* mem_alloc() says why */
    const size_t max = is_small ? SMALL_PIECE : CACHED_PIECE;
    const struct iovec to = { piece, num_min(s->length - s->sent, max) };
    const ssize_t n = preadv2(s->job.fd, &to, 1, (off_t)(s->offset + s->sent), RWF_NOWAIT);

    if (n <= 0) {
        return start_job(s, stream, false, is_small ? max : num_min(s->length, DISK_PIECE));
    }
    return write_piece(s, piece, (size_t)n) ? 0 : -EAGAIN;
}

int file_sender_flow(struct file_sender *s, uv_stream_t *stream, bool is_plain)
{
    int rc = s->job_state == JOB_DONE ? write_job_result(s) : 0;
    const uint64_t turn_end = s->sent + CACHED_TURN;

    while (rc == 0 && s->sent < s->length) {
        if (has_running_job(s) || uv_stream_get_write_queue_size(stream) != 0) {
            return -EAGAIN;
        }
        const bool sends =
            is_plain && !s->job.sendfile_failed && s->length - s->sent > SENDFILE_MIN;
        if ((sends && s->sent != 0) || s->sent >= turn_end) {
            return start_job(s, stream, sends, SMALL_PIECE);
        }
        rc = write_cached(s, stream, sends);
    }
    return rc;
}

void file_sender_rewind(struct file_sender *s)
{
    s->sent = 0;
    s->job_state = has_running_job(s) ? JOB_OBSOLETE : JOB_NONE;
}

struct file_sender *file_sender_new(const struct file_sender_args *args)
{
    struct file_sender *s = mem_zalloc(sizeof *s + args->head.n);

    s->job = (struct job){ .fd = args->fd, .socket = -1 };
    s->ops = args->ops;
    s->arg = args->arg;
    s->offset = args->offset;
    s->length = args->length;
    s->head_len = args->head.n;
    if (args->head.n != 0) {
        memcpy(s->head, args->head.p, args->head.n);
    }
    return s;
}

struct file_sender *file_sender_free(struct file_sender *s)
{
    if (s != NULL && has_running_job(s)) {
        s->ops = NULL;
    } else if (s != NULL) {
        (void)fd_close(s->job.fd);
        mem_free(s->job.piece);
        mem_free(s);
    }
    return NULL;
}

uint64_t file_sender_count_unsent(const struct file_sender *s)
{
    return s->length - s->sent;
}
