#include "agent/triggers/after/uv_after_payload.h"

#include <errno.h>

#include "agent/base/files.h"
#include "agent/base/uv_bodies.h"
#include "agent/runs/uv_runs.h"
#include "common/mem.h"
#include "common/sys/sys.h"
#include "common/ustar.h"

enum {
    OUTPUT_MAX = 64 * 1024 * 1024, /* largest output that can become a payload */
    OUTPUT_CHUNK = 64 * 1024,
};

void triggers_payload_release(void *p)
{
    struct triggers_payload *job = p;

    if (job->spool[0] != '\0') {
        files_remove(job->dirs.spool, job->spool);
    }
    mem_free(job->attempts);
}

/* Appends the whole stdout of a run to fd. */
static int copy_output(struct triggers_payload *job, struct sandbox_output *o, int fd,
                       struct err *e)
{
    char *piece = mem_alloc(OUTPUT_CHUNK);
    int rc = piece == NULL ? err_set(e, -ENOMEM, "read its output") : 0;
    uint64_t pos = 0;
    size_t n = 1;

    while (rc == 0 && n != 0) {
        rc = sandbox_output_read(o, SANDBOX_STDOUT, &pos, piece, OUTPUT_CHUNK, &n, e);
        job->bytes += rc == 0 ? n : 0;
        if (job->bytes > OUTPUT_MAX) {
            rc = err_say(e, -EFBIG, "its output is over %d bytes", OUTPUT_MAX);
        } else if (rc == 0 && (rc = sys_write_full(fd, piece, n)) != 0) {
            (void)err_set(e, rc, "keep its output");
        }
    }
    mem_free(piece);
    return rc;
}

static int copy_run(struct triggers_payload *job, struct ulid run, uint32_t attempt, int fd,
                    struct err *e)
{
    struct sandbox_output *o = NULL;
    int rc = bodies_open_output(&job->dirs, run, attempt, &o, e);

    rc = rc == 0 ? copy_output(job, o, fd, e) : rc;
    sandbox_output_free(o);
    return rc;
}

/* Concatenates the outputs of a batch's runs, in the order of the batch's lines. */
static int copy_batch(struct triggers_payload *job, int fd, struct err *e)
{
    int rc = 0;

    for (uint32_t i = 0; rc == 0 && i < job->attempts_len; i++) {
        rc = job->attempts[i] != 0
                 ? copy_run(job, ulid_plus(job->run, (int64_t)i + 1), job->attempts[i], fd, e)
                 : 0;
        rc = rc == -ENOENT ? 0 : rc; /* this run never got far enough to write output */
    }
    return rc;
}

/* Copies the tar file of the run's results. A run without result files gives an empty tar archive,
 * which every tar can read. */
static int copy_results(struct triggers_payload *job, int fd, struct err *e)
{
    AUTO_FD int tar = -1;

    if (job->files_bytes != 0 &&
        (tar = runs_results_open(&job->dirs, job->run, job->attempt, job->files_bytes)) < 0) {
        return err_set(e, tar, "open its files");
    }
    char *piece = mem_zalloc(OUTPUT_CHUNK);
    int rc = piece == NULL ? -ENOMEM : 0;
    while (rc == 0 && job->bytes < (tar >= 0 ? job->files_bytes : USTAR_END)) {
        ssize_t n = tar >= 0 ? sys_pread_full(tar, piece, OUTPUT_CHUNK, job->bytes) : USTAR_END;
        rc = n < 0 ? (int)n : n == 0 ? -EIO : sys_write_full(fd, piece, (size_t)n);
        job->bytes += rc == 0 ? (uint64_t)n : 0;
    }
    mem_free(piece);
    return rc == 0 ? 0 : err_set(e, rc, "copy its files");
}

void triggers_payload_work(void *p)
{
    struct triggers_payload *job = p;
    AUTO_FD int fd = files_new(job->dirs.spool, job->spool);

    if (fd < 0) {
        job->rc = err_set(&job->error, fd, "keep its output");
    } else if (job->files) {
        job->rc = copy_results(job, fd, &job->error);
    } else {
        job->rc = job->attempts != NULL ? copy_batch(job, fd, &job->error)
                                        : copy_run(job, job->run, job->attempt, fd, &job->error);
    }
    if (job->rc != 0 || job->bytes == 0) {
        files_remove(job->dirs.spool, job->spool);
        job->spool[0] = '\0';
    }
}
