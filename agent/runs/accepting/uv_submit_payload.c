/* The steps of a submit (uv_submit.c) that read or write the payload. A payload is in memory, in a
 * file in spool/, or within the payload of the run's batch. */
#include <errno.h>
#include <stdio.h>

#include "agent/base/files.h"
#include "agent/base/uv_bodies.h"
#include "agent/jobs/job_key.h"
#include "agent/runs/accepting/uv_request.h"
#include "common/mem.h"
#include "common/sys/sys.h"

/* ---- the value of the profile_key ---- */

struct key_job {
    request_payload_fn *next;
    struct doc *doc;
    struct body file;
    uint64_t offset; /* of the payload in `file` */
    uint64_t bytes;
    struct run_payload said;
    bool is_encoded;
    char value[RUN_PROFILE_CAP];
    struct err error;
    int rc;
};

static void release_key_job(void *p)
{
    struct key_job *job = p;

    doc_unref(job->doc);
    body_release(&job->file);
}

static int read_payload_piece(void *arg, char *dst, size_t n, uint64_t offset)
{
    const struct key_job *job = arg;
    const ssize_t got = body_pread(&job->file, dst, n, job->offset + offset);

    if (got < 0) {
        return (int)got;
    }
    return (size_t)got == n ? 0 : -EIO;
}

/* memory: the payload, or NULL if it is in job->file. */
static void read_key(struct key_job *job, const char *memory)
{
    const struct job_key_args payload = {
        str_of(job->said.content_type), job->bytes, memory, read_payload_piece, job, job->is_encoded
    };

    job->rc = job_key_read(job->doc->job, &payload, job->value, &job->error);
}

static void read_key_in_thread(void *job)
{
    read_key(job, NULL);
}

static void set_key_value(struct request *r, const char *value)
{
    const struct job *job = r->doc->job;
    const bool is_missing = value[0] == '\0' && job_key_is_enforced(job);

    (void)str_copy(r->run.profile, sizeof r->run.profile,
                   str_of(is_missing ? JOB_KEY_NONE : value));
    learn_limit_profiles(r->node, job, &r->run);
}

static void on_key_read(void *arg)
{
    struct request *r = arg;
    const struct key_job *job = r->key_reading;
    request_payload_fn *next = job->next;

    if (job->rc != 0 && (job->rc != -EBADMSG || !r->is_accepted_as_failed)) {
        next(r, job->rc, err_text(&job->error));
        return;
    }
    set_key_value(r, job->value);
    r->key_reading = scope_free(r->key_reading);
    next(r, 0, "");
}

void request_read_profile_key(struct request *r, request_payload_fn *next)
{
    const struct node_dirs *dirs = &r->node->dirs;
    struct str header;

    if (!job_key_needs_payload(r->doc->job, r->run.payload_bytes)) {
        set_key_value(r, job_profile_header(r->doc->job, &header) ? r->profile : "");
        next(r, 0, "");
        return;
    }
    struct key_job *job = r->key_reading = scope_alloc(scope_of(r), sizeof *job, release_key_job);
    job->next = next;
    job->doc = doc_ref(r->doc);
    job->bytes = r->run.payload_bytes;
    job->is_encoded = r->is_encoded;
    run_payload_of(&r->run, &job->said);
    if (r->inline_payload != NULL) {
        read_key(job, r->inline_payload);
        on_key_read(r);
        return;
    }
    job->offset = r->batch_offset;
    job->rc = r->batch_offset != 0 ? bodies_open_payload(dirs, run_batch(&r->run), &job->file)
                                   : body_of_file(dirs->spool, r->spool_name, &job->file);
    if (job->rc != 0) {
        on_key_read(r);
        return;
    }
    SCOPE_WORK(&r->key_reading, read_key_in_thread, on_key_read, r);
}

/* ---- storing ---- */

struct payload_job {
    request_payload_fn *next;
    uint32_t checksum; /* 0: it has yet to be computed */
    int spool;
    char from[64]; /* the file in spool/; "": the bytes below */
    char *bytes;
    size_t len;
    /* Unless `offset` is 0, `from` is first made of `len` bytes of this batch's payload. */
    struct node_dirs dirs;
    struct ulid batch;
    uint64_t offset;
    /* The file's permanent name. "" if the file is small and is read into `bytes`, or once the
     * request owns the file. */
    char id[ULID_TEXT_CAP];
    int rc;
};

static void payload_release(void *p)
{
    struct payload_job *job = p;

    if (job->rc == 0 && job->id[0] != '\0') {
        files_remove(job->spool, job->id);
    }
    mem_free(job->bytes);
}

static int copy_payload_from_batch(const struct payload_job *job)
{
    AUTO_BODY struct body lines = { .form = BODY_NONE };
    const int rc = bodies_open_payload(&job->dirs, job->batch, &lines);
    AUTO_FD int fd = rc == 0 ? body_open(&lines) : rc;

    return fd < 0 ? fd : files_copy_range(job->spool, fd, job->offset, job->len, job->from);
}

static int compute_checksum(struct payload_job *job)
{
    AUTO_BODY struct body file = { .form = BODY_NONE };

    if (job->bytes != NULL) {
        job->checksum = run_compute_checksum((struct str){ job->bytes, job->len });
        return 0;
    }
    const int rc = body_of_file(job->spool, job->from, &file);
    return rc != 0 ? rc : bodies_compute_checksum(&file, &job->checksum);
}

static void store_payload_in_thread(void *p)
{
    struct payload_job *job = p;
    AUTO_BUF struct buf bytes = BUF_INIT(JOB_BODY_MAX);

    if (job->offset != 0 && (job->rc = copy_payload_from_batch(job)) != 0) {
        return;
    }
    if (job->checksum == 0 && (job->rc = compute_checksum(job)) != 0) {
        files_remove(job->spool, job->from);
        return;
    }
    if (job->id[0] != '\0') {
        job->rc = files_keep(job->spool, job->from, job->bytes, job->len, job->id);
        return;
    }
    job->rc = sys_read_file(job->spool, job->from, JOB_BODY_MAX, &bytes, NULL);
    job->len = bytes.len;
    job->bytes = buf_take(&bytes);
    files_remove(job->spool, job->from);
}

static void on_payload_stored(void *arg)
{
    struct request *r = arg;

    if (r->keeping->rc != 0) {
        r->keeping->next(r, r->keeping->rc, "");
        return;
    }
    if (r->keeping->id[0] == '\0') {
        r->inline_payload = TAKE(r->keeping->bytes);
        r->inline_payload_len = r->keeping->len;
    } else {
        r->keeping->id[0] = '\0';
        ulid_format(r->id, r->spool_name);
    }
    r->run.payload_checksum = r->keeping->checksum;
    r->keeping->next(r, 0, "");
}

void request_store_payload(struct request *r, request_payload_fn *next)
{
    const bool is_small = r->run.payload_bytes <= JOB_BODY_MAX;

    if (r->run.payload_bytes == 0) {
        next(r, 0, "");
        return;
    }
    if (is_small && r->inline_payload != NULL) {
        if (r->run.payload_checksum == 0) {
            r->run.payload_checksum =
                run_compute_checksum((struct str){ r->inline_payload, r->inline_payload_len });
        }
        next(r, 0, "");
        return;
    }
    r->keeping = scope_alloc(scope_of(r), sizeof *r->keeping, payload_release);
    r->keeping->next = next;
    r->keeping->checksum = r->run.payload_checksum;
    r->keeping->spool = r->node->dirs.spool;
    r->keeping->bytes = TAKE(r->inline_payload);
    r->keeping->len = r->inline_payload_len;
    memcpy(r->keeping->from, r->spool_name, sizeof r->keeping->from);
    r->spool_name[0] = '\0';
    if (!is_small) {
        ulid_format(r->id, r->keeping->id);
    }
    if (r->batch_offset != 0) {
        r->keeping->dirs = r->node->dirs;
        r->keeping->batch = run_batch(&r->run);
        r->keeping->offset = r->batch_offset;
        r->keeping->len = r->run.payload_bytes;
        (void)snprintf(r->keeping->from, sizeof r->keeping->from, "item-%llu",
                       (unsigned long long)r->token);
    }
    SCOPE_WORK(&r->keeping, store_payload_in_thread, on_payload_stored, r);
}
