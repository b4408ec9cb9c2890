/*
 *   records ─> list of parts ─> copy (pool) ─┬─ all are copied
 *                                 ^          └─ a part is not here ─┬─ no node has it, or its node
 *                                 └──────── fetch it from a peer <──┘  is missing
 *
 * A large payload of a single part is not copied, but linked.
 */
#include "agent/triggers/after/uv_after_payload.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>

#include "agent/base/files.h"
#include "agent/base/uv_bodies.h"
#include "agent/cluster/uv_cluster.h"
#include "agent/cluster/uv_roster.h"
#include "agent/runs/uv_runs.h"
#include "common/mem.h"
#include "common/sys/sys.h"
#include "common/ustar.h"

enum { CHUNK = 64 * 1024 };

/* The output or the result files of one attempt. */
struct part {
    struct ulid run;
    uint32_t attempt;
    uint32_t owner; /* as in the run's record; 0: this node or the entry node */
    uint64_t bytes;
};

/* The pool job that appends parts to the payload, until a part is not here. */
struct copying {
    struct node_dirs dirs;
    char spool[32];
    char fetched[40]; /* the file in spool/ that has parts[next]; "": none */
    bool files;
    int fd; /* of the payload; -1 before the first part */
    int rc;
    uint32_t next, len;
    struct part parts[];
};

struct making {
    struct triggers_payload result; /* first, so that scope_of() works for it */
    struct node *node;
    int spool_dir;
    struct ulid run;
    uint32_t attempt;
    bool only_succeeded; /* of a batch's runs */
    uint64_t expected;   /* the least number of a batch's runs that the payload consists of */
    unsigned asked;      /* nodes that were considered for the part that is not here */
    bool is_given;       /* a submit owns the file */
    struct copying *job;
    void (*fn)(void *arg);
    void *arg;
};

/* ---- on a pool thread ---- */

static int open_part(const struct copying *job, const struct part *part)
{
    if (job->fetched[0] != '\0') {
        const int fd = openat(job->dirs.spool, job->fetched, O_RDONLY | O_CLOEXEC);
        return fd < 0 ? -EIO : fd;
    }
    return (job->files ? runs_results_open : bodies_open_stdout)(&job->dirs, part->run,
                                                                 part->attempt, part->bytes);
}

static int copy_part(const struct copying *job, const struct part *part)
{
    static const char empty_tar[USTAR_END] = { 0 };

    if (part->bytes == 0) {
        return job->files ? sys_write_full(job->fd, empty_tar, sizeof empty_tar) : 0;
    }
    AUTO_FD int from = open_part(job, part);
    if (from < 0) {
        return from;
    }
    AUTO_MEM char *piece = mem_alloc(CHUNK);
    int rc = piece == NULL ? -ENOMEM : 0;
    for (uint64_t at = 0; rc == 0 && at < part->bytes; at += CHUNK) {
        const size_t n = part->bytes - at < CHUNK ? (size_t)(part->bytes - at) : CHUNK;
        rc = sys_pread_full(from, piece, n, at) == (ssize_t)n ? sys_write_full(job->fd, piece, n)
                                                              : -EIO;
    }
    return rc;
}

static void remove_fetched(struct copying *job)
{
    if (job->fetched[0] != '\0') {
        files_remove(job->dirs.spool, job->fetched);
        job->fetched[0] = '\0';
    }
}

static bool link_only_part(const struct copying *job)
{
    const int dirs[] = { job->dirs.runs, job->dirs.answers, job->dirs.outputs };
    const struct part *part = &job->parts[0];
    char dir[SANDBOX_DIR_CAP];
    int rc = -ENOENT;

    if (job->len != 1 || part->bytes <= JOB_BODY_MAX) {
        return false;
    }
    if (job->fetched[0] != '\0') {
        return renameat(job->dirs.spool, job->fetched, job->dirs.spool, job->spool) == 0;
    }
    sandbox_dir_name(part->run, part->attempt, dir);
    for (size_t i = 0; rc == -ENOENT && i < ARRAY_LEN(dirs); i++) {
        rc = files_output_link(dirs[i], dir, job->files, part->bytes, job->dirs.spool, job->spool);
    }
    return rc == 0;
}

static void copy_parts(void *p)
{
    struct copying *job = p;

    if (link_only_part(job)) {
        job->rc = 0;
        return;
    }
    job->fd = job->fd >= 0 ? job->fd : files_new(job->dirs.spool, job->spool);
    job->rc = job->fd < 0 ? job->fd : 0;
    while (job->rc == 0 && job->next < job->len) {
        job->rc = copy_part(job, &job->parts[job->next]);
        job->next += job->rc == 0 ? 1 : 0;
        remove_fetched(job);
    }
}

static void copying_release(void *p)
{
    struct copying *job = p;

    remove_fetched(job);
    fd_close(job->fd);
}

/* ---- copying and fetching ---- */

static void report_error(struct making *m, int rc, const char *action)
{
    (void)err_set(&m->result.error, rc, "%s", action);
    m->fn(m->arg);
}

static void report_lack(struct making *m, int rc, struct ulid run, const char *what)
{
    char id[ULID_TEXT_CAP];

    (void)err_say(&m->result.error, rc, "run %s: %s", base_id_text(run, id), what);
    m->fn(m->arg);
}

static void fetch_part(struct making *m);

static void on_copied(void *arg)
{
    struct making *m = arg;

    if (m->job->rc == -ENOENT) {
        m->asked = 0;
        fetch_part(m);
    } else if (m->job->rc != 0) {
        report_error(m, m->job->rc, "copy the payload");
    } else {
        m->fn(m->arg);
    }
}

static void on_fetched(void *arg, int rc, const char *why)
{
    struct making *m = arg;

    if (rc == 0) {
        m->result.awaited = 0;
        SCOPE_WORK(&m->job, copy_parts, on_copied, m);
    } else if (rc == -ENOENT) {
        fetch_part(m);
    } else {
        /* A node that does not respond is about to be missing, or to respond again. */
        report_lack(m, rc == -EPROTO ? rc : -EAGAIN, m->job->parts[m->job->next].run, why);
    }
}

/* Asks the next node that may have the part: the run's owner, then its first owner. */
static void fetch_part(struct making *m)
{
    struct copying *job = m->job;
    const struct part *part = &job->parts[job->next];
    const uint32_t nodes[] = { part->owner, ulid_node(part->run) };
    char id[ULID_TEXT_CAP];
    char target[128];

    while (m->asked < ARRAY_LEN(nodes)) {
        const uint32_t node = nodes[m->asked++];
        if (node == 0 || node == m->node->id32) {
            continue;
        }
        const struct member *peer = member_by_id(m->node, node);
        if (peer != NULL) {
            (void)snprintf(job->fetched, sizeof job->fetched, "%s-part", m->result.spool);
            (void)snprintf(target, sizeof target, "/v1/peer/%s/%s?attempt=%u&bytes=%" PRIu64,
                           m->result.is_files ? "files" : "stdout", base_id_text(part->run, id),
                           part->attempt, part->bytes);
            (void)peer_fetch_start(m->node, scope_of(m), peer->name, target, m->spool_dir,
                                   job->fetched, part->bytes, on_fetched, m);
            return;
        }
        if (roster_state_of(m->node, node) != ROSTER_REMOVED) {
            m->result.awaited = node;
        }
    }
    if (m->result.awaited != 0) {
        report_lack(m, -EAGAIN, part->run, "its result is on a node that is missing");
    } else {
        report_lack(m, -ENODATA, part->run,
                    m->result.is_files ? "its files are lost or incomplete"
                                       : "its output is lost or incomplete");
    }
}

static void begin_copying(struct making *m)
{
    uint64_t bytes = 0;

    for (uint32_t i = 0; i < m->job->len; i++) {
        bytes += m->job->parts[i].bytes;
    }
    m->result.bytes = m->result.is_files && bytes == 0 ? USTAR_END : bytes;
    if (bytes > m->node->settings.http.max_body_bytes) {
        report_lack(m, -ENODATA, m->run,
                    m->result.is_files
                        ? "its files are more than a payload may be (http.max_body_bytes)"
                        : "its output is more than a payload may be (http.max_body_bytes)");
    } else if (m->result.bytes == 0) {
        m->result.spool[0] = '\0';
        m->fn(m->arg);
    } else {
        SCOPE_WORK(&m->job, copy_parts, on_copied, m);
    }
}

/* ---- listing the parts ---- */

static void allocate_parts(struct making *m, uint32_t len)
{
    m->job = base_alloc(scope_of(m), sizeof *m->job + len * sizeof(struct part), copying_release);
    m->job->dirs = m->node->dirs;
    m->job->files = m->result.is_files;
    m->job->fd = -1;
    m->job->len = len;
    memcpy(m->job->spool, m->result.spool, sizeof m->job->spool);
}

static void on_batched(void *arg, int status, const struct job_store_batched *v, size_t len)
{
    struct making *m = arg;
    uint64_t found = 0;
    bool is_live = false;

    for (size_t i = 0; i < len; i++) {
        if ((BIT(v[i].state) & RUN_STATES_LIVE) != 0) {
            is_live = true;
        } else if (v[i].state == RUN_SUCCEEDED || !m->only_succeeded) {
            m->job->parts[v[i].index] =
                (struct part){ ulid_plus(m->run, (int64_t)v[i].index + 1), v[i].attempt, v[i].owner,
                               v[i].output_bytes };
            found += v[i].state != RUN_CANCELLED ? 1 : 0;
        }
    }
    if (status != 0) {
        report_error(m, status, "read the batch's runs");
    } else if (found >= m->expected) {
        begin_copying(m);
    } else if (is_live) {
        report_lack(m, -EAGAIN, m->run, "a run of this batch is being repeated");
    } else {
        report_lack(m, -ENODATA, m->run, "records of this batch's runs are gone");
    }
}

static void on_attempts(void *arg, int status, const struct run *runs, size_t len, bool more)
{
    struct making *m = arg;

    if (status != 0 && status != -ENOENT) {
        report_error(m, status, "read the preceding run");
        return;
    }
    for (size_t i = 0; i < len; i++) {
        if (runs[i].attempt == m->attempt) {
            allocate_parts(m, 1);
            m->job->parts[0] =
                (struct part){ m->run, m->attempt, runs[i].owner,
                               m->result.is_files ? runs[i].files_bytes : runs[i].output_bytes };
            begin_copying(m);
            return;
        }
    }
    report_lack(m, -ENODATA, m->run, "its record is gone");
}

static void list_batch(struct making *m, const struct run *batch)
{
    if (m->result.is_files) {
        report_lack(m, -ENODATA, m->run,
                    "a batch has no files to hand on; \"payload\": \"output\" works for one");
    } else if (batch->attempt != m->attempt) {
        report_lack(m, -ENODATA, m->run, "this batch was retried before its output was read");
    } else {
        m->only_succeeded = batch->state == RUN_SUCCEEDED;
        m->expected =
            run_batch_sum(batch, BIT(RUN_SUCCEEDED) | (m->only_succeeded ? 0 : RUN_STATES_FAILED));
        allocate_parts(m, batch->batch_len);
        base_asked(job_store_batched(m->node->store, scope_of(m), m->run, batch->batch_len,
                                     on_batched, m));
    }
}

static void on_source(void *arg, int status, const struct run *run, const struct job *spec)
{
    struct making *m = arg;

    if (status != 0) {
        on_attempts(m, status, NULL, 0, false);
        return;
    }
    if (run_is_batch(run)) {
        list_batch(m, run);
        return;
    }
    if (m->result.is_files) {
        m->result.said = (struct run_payload){ "application/x-tar", "files.tar" };
    } else if (spec != NULL) {
        run_payload_read(str_of(spec->output_type), STR(""), &m->result.said);
    }
    if (run->attempt == m->attempt) {
        on_attempts(m, 0, run, 1, false);
    } else { /* a user has retried the run since it ended */
        base_asked(job_store_attempts(m->node->store, scope_of(m), m->run, on_attempts, m));
    }
}

static void making_release(void *p)
{
    const struct making *m = p;

    if (m->result.spool[0] != '\0' && !m->is_given) {
        files_remove(m->spool_dir, m->result.spool);
    }
}

struct triggers_payload *triggers_payload_make(struct node *n, struct scope *scope,
                                               const struct triggers_payload_args *args,
                                               void (*fn)(void *arg), void *arg)
{
    struct making *m = base_open(scope, sizeof *m, making_release);

    *m = (struct making){ .node = n,
                          .spool_dir = n->dirs.spool,
                          .run = args->sources[0].run,
                          .attempt = args->sources[0].attempt,
                          .result.is_files = args->after->files,
                          .fn = fn,
                          .arg = arg };
    (void)snprintf(m->result.spool, sizeof m->result.spool, "after-%" PRIu64, args->number);
    base_asked(job_store_get_run(n->store, scope_of(m), m->run, on_source, m));
    return &m->result;
}

bool triggers_payload_is_needed(const struct trigger_after *after)
{
    return after->payload;
}

void triggers_payload_give(struct triggers_payload *payload, struct runs_submit_args *submit)
{
    if (payload->error.code != 0) {
        submit->cause.input_error = str_of(err_text(&payload->error));
        return;
    }
    ((struct making *)payload)->is_given = true;
    submit->spool_name = str_of(payload->spool);
    submit->payload_bytes = payload->bytes;
    submit->cause.payload = payload->said;
    submit->is_files = payload->is_files;
    submit->is_output = !payload->is_files;
}
