/* What a worker answers and logs, written by the agent in the form that init gives a run's. */
#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/sandbox/sys_sandbox.h"
#include "common/mem.h"

struct sandbox_scribe {
    int dir;
    struct pump pump;
};

static int make_file(int dir, const char *name)
{
    const int fd = openat(dir, name, O_WRONLY | O_CREAT | O_TRUNC | O_NOFOLLOW | O_CLOEXEC, 0600);
    return fd < 0 ? -errno : fd;
}

/* An attempt that a restart has cut off may have left one of this name. */
static int make_directory(int dirfd, const char *name)
{
    if (mkdirat(dirfd, name, 0700) < 0 &&
        (errno != EEXIST || sys_remove_tree(dirfd, name, NULL) < 0 ||
         mkdirat(dirfd, name, 0700) < 0)) {
        return -errno;
    }
    const int fd = openat(dirfd, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    return fd < 0 ? -errno : fd;
}

int sandbox_scribe_new(int dirfd, struct ulid run, uint32_t attempt, uint64_t log_bytes,
                       struct sandbox_scribe **ret)
{
    char name[SANDBOX_DIR_CAP];
    struct sandbox_scribe *s = mem_zalloc(sizeof(*s));
    if (s == NULL) {
        return -ENOMEM;
    }
    sandbox_dir_name(run, attempt, name);
    s->dir = make_directory(dirfd, name);
    const int out = s->dir < 0 ? s->dir : make_file(s->dir, "stdout");
    const int err = out < 0 ? out : make_file(s->dir, "stderr");
    const int index = err < 0 ? err : make_file(s->dir, "index");
    s->pump = (struct pump){
        .out = { .file = out, .tail = -1, .id = SANDBOX_STDOUT, .cap = UINT64_MAX },
        .err = { .file = err,
                 .tail = -1,
                 .id = SANDBOX_STDERR,
                 .shape = sandbox_log_shape_of(log_bytes) },
        .index = index,
    };
    if (index < 0) {
        sandbox_scribe_free(s);
        return index;
    }
    *ret = s;
    return 0;
}

struct sandbox_scribe *sandbox_scribe_free(struct sandbox_scribe *s)
{
    if (s != NULL) {
        fd_close(s->dir);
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
    /* Few logs outgrow their head, and a file costs more than a short run. */
    if (stream == SANDBOX_STDERR && to->tail < 0 && to->error == 0 &&
        to->total + bytes.n > to->shape.head) {
        to->tail = make_file(s->dir, "stderr.tail");
        to->error = to->tail < 0 ? to->tail : 0;
    }
    return sandbox_pump_put(&s->pump, to, bytes, wall_us);
}

int sandbox_scribe_end(struct sandbox_scribe *s, struct sandbox_result *r)
{
    uint8_t record[SANDBOX_RECORD_SIZE];
    r->stdout_bytes = r->stdout_kept = s->pump.out.kept;
    r->stderr_bytes = s->pump.err.total;
    r->stderr_kept = s->pump.err.kept;
    r->stderr_truncated = s->pump.err.truncated || s->pump.err.error != 0;
    sandbox_record_encode(r, record);
    AUTO_FD int fd = make_file(s->dir, "exit");
    return fd < 0 ? fd : sys_write_full(fd, record, sizeof(record));
}
