/* Opens a run's payload or output from the store or from files; see uv_bodies.h. */
#include "agent/base/uv_bodies.h"

#include <errno.h>

#include "common/mem.h"

int bodies_open_payload(const struct node_dirs *from, struct ulid id, struct body *ret)
{
    const int dirs[] = { from->spool, from->copies };
    char name[ULID_TEXT_CAP];
    int rc = job_bodies_read(from->rows, (struct job_body_key){ id, JOB_BODY_PAYLOAD, 0 }, ret);

    for (size_t i = 0; rc == -ENOENT && i < ARRAY_LEN(dirs); i++) {
        rc = body_of_file(dirs[i], ulid_format(id, name), ret);
    }
    return rc;
}

int bodies_compute_checksum(const struct body *payload, uint32_t *ret)
{
    enum { PIECE = 64 * 1024 };
    struct str bytes;
    uint32_t crc = 0;

    if (body_bytes(payload, &bytes)) {
        *ret = run_compute_checksum(bytes);
        return 0;
    }
    AUTO_MEM char *piece = mem_alloc(PIECE);
    ssize_t n = PIECE;
    for (uint64_t at = 0; n == PIECE; at += PIECE) {
        n = body_pread(payload, piece, PIECE, at);
        crc = run_add_to_checksum(crc, (struct str){ piece, n > 0 ? (size_t)n : 0 });
    }
    if (n < 0) {
        return (int)n;
    }
    *ret = run_finish_checksum(crc);
    return 0;
}

int bodies_verify_payload(const struct body *payload, uint64_t bytes, uint32_t checksum,
                          struct err *e)
{
    uint32_t found = 0;

    if (body_size(payload) != bytes) {
        return err_say(e, -EBADMSG, "it has %llu bytes instead of %llu",
                       (unsigned long long)body_size(payload), (unsigned long long)bytes);
    }
    const int rc = checksum != 0 ? bodies_compute_checksum(payload, &found) : 0;
    if (rc != 0) {
        return err_set(e, rc, "it cannot be read");
    }
    return found == checksum ? 0 : err_say(e, -EBADMSG, "its checksum is wrong");
}

struct verifying_job {
    struct body payload;
    uint64_t bytes;
    uint32_t checksum;
    struct err error;
};

struct verifying {
    struct verifying_job *job;
    bodies_verified_fn *fn;
    void *arg;
};

static void release_verifying_job(void *p)
{
    body_release(&((struct verifying_job *)p)->payload);
}

static void verify_payload(void *p)
{
    struct verifying_job *job = p;

    (void)bodies_verify_payload(&job->payload, job->bytes, job->checksum, &job->error);
}

static void on_payload_verified(void *arg)
{
    const struct verifying v = *(struct verifying *)arg;
    struct verifying_job job = *v.job;

    v.job->payload = (struct body){ .form = BODY_NONE };
    (void)scope_end(scope_of(arg));
    v.fn(v.arg, &job.payload, &job.error);
    body_release(&job.payload);
}

void bodies_begin_verifying_payload(struct scope *scope, const struct run *run,
                                    struct body *payload, bodies_verified_fn *fn, void *arg)
{
    struct verifying_job job = { *payload, run->payload_bytes, run->payload_checksum, { 0 } };

    *payload = (struct body){ .form = BODY_NONE };
    if (body_bytes(&job.payload, NULL) || job.checksum == 0) {
        verify_payload(&job);
        fn(arg, &job.payload, &job.error);
        body_release(&job.payload);
        return;
    }
    struct verifying *v = scope_open(scope, sizeof *v, NULL);
    *v = (struct verifying){ scope_alloc(scope_of(v), sizeof job, release_verifying_job), fn, arg };
    *v->job = job;
    SCOPE_WORK(&v->job, verify_payload, on_payload_verified, v);
}

static int open_row(const struct node_dirs *from, struct job_body_key key, bool may_block,
                    struct sandbox_output **ret, struct err *e)
{
    AUTO_BODY struct body row = { .form = BODY_NONE };
    struct str bytes = { NULL, 0 };
    int rc =
        may_block ? job_bodies_read(from->rows, key, &row) : job_bodies_peek(from->rows, key, &row);

    if (rc == 0) {
        (void)body_bytes(&row, &bytes);
        rc = sandbox_output_of_row(bytes, ret);
    }
    return rc != 0 ? err_set(e, rc, "cannot read the run's output from the store") : 0;
}

/* Looks in the database first, because a power cut may leave an unsynced directory of the same
 * output beside the database row. Looks there again after the directories, because the row may have
 * been committed and the directory removed in between. */
int bodies_open_output(const struct node_dirs *from, struct ulid id, uint32_t attempt,
                       struct sandbox_output **ret, struct err *e)
{
    const struct job_body_key key = { id, JOB_BODY_OUTPUT, attempt };
    const int dirs[] = { from->runs, from->answers, from->outputs };
    int rc = open_row(from, key, true, ret, e);

    for (size_t i = 0; rc == -ENOENT && i < ARRAY_LEN(dirs); i++) {
        rc = sandbox_output_open(dirs[i], id, attempt, ret, e);
    }
    return rc == -ENOENT ? open_row(from, key, true, ret, e) : rc;
}

int bodies_open_stdout(const struct node_dirs *from, struct ulid id, uint32_t attempt,
                       uint64_t bytes)
{
    struct sandbox_output *o = NULL;
    int rc = bodies_open_output(from, id, attempt, &o, NULL);

    if (rc == 0) {
        const struct body *out = sandbox_output_part(o, SANDBOX_PART_STDOUT);
        rc = body_size(out) < bytes ? -ENOENT : body_open(out);
    }
    sandbox_output_free(o);
    return rc;
}

int bodies_peek_output(const struct node_dirs *from, struct ulid id, uint32_t attempt,
                       struct sandbox_output **ret)
{
    return open_row(from, (struct job_body_key){ id, JOB_BODY_OUTPUT, attempt }, false, ret, NULL);
}
