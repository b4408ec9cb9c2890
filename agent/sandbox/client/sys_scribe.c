/* The output writer ("scribe"): the agent stores the response and the log of a run that a worker
 * executed, in the same files that init writes for other runs. */
#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/sandbox/sys_sandbox.h"
#include "common/mem.h"

struct sandbox_scribe {
    int dir;
    int exit_file;
    struct pump pump;
};

static int make_file(int dir, const char *name, int flags)
{
    const int fd = openat(dir, name, O_RDWR | O_CREAT | O_NOFOLLOW | O_CLOEXEC | flags, 0600);
    return fd < 0 ? -errno : fd;
}

static uint64_t size_of(int fd)
{
    struct stat st;
    return fstat(fd, &st) == 0 ? (uint64_t)st.st_size : 0;
}

/* Continues the log where an earlier agent process left off. */
static void scribe_resume(struct sandbox_scribe *s)
{
    struct pump_stream *log = &s->pump.err;
    uint8_t header[LOG_HEADER];
    s->pump.index_len = size_of(s->pump.index) / INDEX_ENTRY;
    log->total = size_of(log->file);
    if (log->tail < 0) {
        log->tail = openat(s->dir, "stderr.tail", O_RDWR | O_NOFOLLOW | O_CLOEXEC);
    }
    if (log->tail >= 0 && sys_pread_full(log->tail, header, sizeof(header), 0) == LOG_HEADER) {
        (void)sandbox_log_header_decode(header, &log->shape, &log->total);
    } else if (log->total > log->shape.head) { /* written with a higher sandbox.log_bytes */
        log->shape.head = log->total;
    }
    log->kept = log->total;
}

int sandbox_scribe_new(int dirfd, struct ulid run, uint32_t attempt, uint64_t log_bytes,
                       uint64_t min_free_bytes, struct sandbox_scribe **ret)
{
    char name[SANDBOX_DIR_CAP];
    sandbox_dir_name(run, attempt, name);
    const bool fresh = mkdirat(dirfd, name, 0700) == 0;
    if (!fresh && errno != EEXIST) {
        return -errno;
    }
    struct sandbox_scribe *s = mem_zalloc(sizeof(*s));
    s->dir = sys_open_dir(dirfd, name, true);
    const struct log_shape shape = sandbox_log_shape_of(log_bytes);
    /* The directory of a small output is removed when the run ends, so a reader must be able to
     * open all its files at once. A small output can need `stderr.tail` only if the file `stderr`
     * has little capacity (shape.head), so only then is `stderr.tail` created up front. */
    const int tail = s->dir >= 0 && shape.head < SANDBOX_ROW_PARTS_MAX
                         ? make_file(s->dir, "stderr.tail", 0)
                         : -1;
    s->exit_file = s->dir < 0 ? s->dir : make_file(s->dir, "exit", fresh ? 0 : O_TRUNC);
    const int index = s->exit_file < 0 ? s->exit_file : make_file(s->dir, "index", 0);
    const int err = index < 0 ? index : make_file(s->dir, "stderr", 0);
    /* stdout is created last, so a reader that finds it also finds the other files. */
    const int out = err < 0 ? err : make_file(s->dir, "stdout", fresh ? 0 : O_TRUNC);
    s->pump = (struct pump){
        .out = { .file = out, .tail = -1, .id = SANDBOX_STDOUT, .cap = UINT64_MAX },
        .err = { .file = err, .tail = tail, .id = SANDBOX_STDERR, .shape = shape },
        .index = index,
        .min_free_bytes = min_free_bytes,
    };
    if (out < 0) {
        sandbox_scribe_free(s);
        return out;
    }
    if (!fresh) {
        scribe_resume(s);
    }
    *ret = s;
    return 0;
}

struct sandbox_scribe *sandbox_scribe_free(struct sandbox_scribe *s)
{
    if (s != NULL) {
        fd_close(s->dir);
        fd_close(s->exit_file);
        fd_close(s->pump.out.file);
        fd_close(s->pump.err.file);
        fd_close(s->pump.err.tail);
        fd_close(s->pump.index);
    }
    return mem_free(s);
}

int sandbox_scribe_add(struct sandbox_scribe *s, enum sandbox_stream stream, struct str bytes,
                       int64_t wall_us)
{
    struct pump_stream *to = stream == SANDBOX_STDOUT ? &s->pump.out : &s->pump.err;
    /* Create `stderr.tail` on demand: few logs outgrow the file `stderr`, and creating a file takes
     * longer than a short run. */
    if (stream == SANDBOX_STDERR && to->tail < 0 && to->error == 0 &&
        to->total + bytes.n > to->shape.head) {
        to->tail = make_file(s->dir, "stderr.tail", 0);
        to->error = to->tail < 0 ? to->tail : 0;
    }
    return sandbox_pump_put(&s->pump, to, bytes, wall_us);
}

int sandbox_scribe_end(struct sandbox_scribe *s, struct sandbox_answer *a)
{
    struct sandbox_result *r = &a->result;
    uint8_t record[ANSWER_SIZE];

    r->stdout_bytes = r->stdout_kept = s->pump.out.kept;
    r->stderr_bytes = s->pump.err.total;
    r->stderr_kept = s->pump.err.kept;
    r->stderr_truncated = s->pump.err.truncated || s->pump.err.error != 0;
    sandbox_pump_give_up(&s->pump, r);
    sandbox_answer_encode(a, record);
    return sys_write_full(s->exit_file, record, sizeof(record));
}
