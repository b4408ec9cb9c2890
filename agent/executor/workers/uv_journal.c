/* Buffers a worker's output and log, and writes them to the store or to files. */
#include "agent/executor/workers/uv_journal.h"

#include <errno.h>

#include "agent/base/uv_bodies.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { EAGER_BYTES = 64 * 1024, FULL_BYTES = 1024 * 1024 };

/* A request to the pool thread to read the worker's log pipe. This is the only state that the loop
 * and that thread share; the lock lets the loop withdraw the request. */
struct pull {
    uv_mutex_t lock;
    int pipe; /* -1: nothing is to be read */
    size_t pulled;
};

struct write_job {
    int dir;
    struct ulid id;
    uint32_t attempt;
    uint64_t log_bytes, min_free_bytes;
    struct buf pieces;
    struct pull *pull; /* NULL: this write does not read the pipe */
    bool last;         /* write the exit record after these chunks */
    struct sandbox_scribe *scribe;
    int rc; /* the first error in writing the output */
    struct sandbox_answer answer;
};

struct journal {
    struct job_store *store;
    uint64_t began_us;
    bool has_files;
    size_t bytes; /* of both streams */
    struct scope_defer staged;
    void (*on_room)(void *arg);
    journal_end_fn *on_end;
    void *arg;
    bool closed;         /* nothing is added any more */
    struct buf gathered; /* not written yet: a sequence of encoded struct sandbox_piece */
    struct pull pull;
    struct write_job *job;
    struct sandbox_answer answer;
};

static void journal_release(void *p)
{
    struct journal *j = p;

    uv_mutex_destroy(&j->pull.lock);
    buf_release(&j->gathered);
}

static void job_release(void *p)
{
    struct write_job *job = p;

    sandbox_scribe_free(job->scribe);
    buf_release(&job->pieces);
}

struct journal *journal_new(struct node *n, struct ulid id, uint32_t attempt,
                            void (*on_room)(void *arg), void *arg)
{
    struct journal *j = scope_open(&n->scope, sizeof *j, journal_release);

    j->store = n->store;
    j->began_us = sys_mono_us();
    j->on_room = on_room;
    j->arg = arg;
    buf_init(&j->gathered, SIZE_MAX / 2);
    j->pull.pipe = -1;
    INSIST(uv_mutex_init(&j->pull.lock) == 0);
    j->job = scope_alloc(scope_of(j), sizeof *j->job, job_release);
    *j->job = (struct write_job){ .dir = n->dirs.answers,
                                  .id = id,
                                  .attempt = attempt,
                                  .log_bytes = n->settings.sandbox.log_bytes,
                                  .min_free_bytes = n->settings.store.min_free_bytes };
    return j;
}

/* ---- on a pool thread ---- */

/* Writes the exit record. Like the sandbox's init, it reports success only if the whole output was
 * stored. */
static void write_end(struct write_job *j)
{
    struct sandbox_result *r = &j->answer.result;
    struct err e = { .code = 0 };

    if (j->rc != 0 && r->reason == SANDBOX_EXIT && r->exit_code == 0) {
        r->reason = SANDBOX_LOST;
        (void)err_set(&e, j->rc, "the run's output could not be stored");
        (void)str_copy(r->text, sizeof r->text, str_slice(str_of(e.text), 0, sizeof r->text - 1));
    }
    if (j->scribe != NULL) {
        (void)sandbox_scribe_end(j->scribe, &j->answer);
    }
    j->scribe = sandbox_scribe_free(j->scribe);
}

static void pull(struct pull *from, struct sandbox_scribe *scribe)
{
    char piece[EAGER_BYTES];

    uv_mutex_lock(&from->lock);
    const ssize_t n = from->pipe >= 0 ? sys_read(from->pipe, piece, sizeof piece) : 0;
    from->pulled += n > 0 ? (size_t)n : 0;
    from->pipe = -1;
    uv_mutex_unlock(&from->lock);
    if (n > 0 && scribe != NULL) {
        (void)sandbox_scribe_add(scribe, SANDBOX_STDERR, (struct str){ piece, (size_t)n },
                                 sys_wall_us());
    }
}

static void write_work(void *p)
{
    struct write_job *j = p;
    struct str pieces = buf_str(&j->pieces);
    struct sandbox_piece piece;

    if (j->scribe == NULL && j->rc == 0) {
        j->rc = sandbox_scribe_new(j->dir, j->id, j->attempt, j->log_bytes, j->min_free_bytes,
                                   &j->scribe);
    }
    while (j->scribe != NULL && sandbox_piece_next(&pieces, &piece)) {
        const int rc = sandbox_scribe_add(j->scribe, piece.stream, piece.bytes, piece.wall_us);
        j->rc = j->rc == 0 && piece.stream == SANDBOX_STDOUT ? rc : j->rc;
    }
    if (j->pull != NULL) {
        pull(j->pull, j->scribe);
    } else if (j->last) {
        write_end(j);
    }
}

/* ---- on the loop ---- */

static void write_done(void *arg)
{
    struct journal *j = arg;
    const bool has_news = journal_is_full(j) || j->job->pull != NULL;

    j->job->pull = NULL;
    buf_release(&j->job->pieces);
    if (j->closed && (j->on_end != NULL ? j->job->last : j->gathered.len == 0)) {
        (void)scope_end(scope_of(j));
        if (j->on_end != NULL) {
            j->on_end(j->arg, &j->job->answer.result, false);
        }
        return;
    }
    journal_flush(j);
    if (has_news && !j->closed) {
        j->on_room(j->arg);
    }
}

void journal_flush(struct journal *j)
{
    if (j->job == NULL || (j->gathered.len == 0 && j->on_end == NULL && j->job->pull == NULL)) {
        return;
    }
    j->job->pieces = j->gathered;
    buf_init(&j->gathered, SIZE_MAX / 2);
    j->job->last = j->on_end != NULL;
    j->job->answer = j->answer;
    j->has_files = true;
    SCOPE_WORK(&j->job, write_work, write_done, j);
}

void journal_pull(struct journal *j, int pipe)
{
    REQUIRE(j->job != NULL && !j->closed);
    j->pull.pipe = pipe;
    j->job->pull = &j->pull;
    journal_flush(j);
}

size_t journal_stop_pulling(struct journal *j)
{
    uv_mutex_lock(&j->pull.lock); /* the thread holds it for one read that does not block */
    const size_t pulled = j->pull.pulled;
    j->pull.pulled = 0;
    j->pull.pipe = -1;
    uv_mutex_unlock(&j->pull.lock);
    return pulled;
}

bool journal_is_writing(const struct journal *j)
{
    return j->job == NULL;
}

void journal_use_files(struct journal *j)
{
    j->has_files = true;
}

bool journal_is_young(const struct journal *j)
{
    return !j->has_files && sys_mono_us() - j->began_us < (uint64_t)JOURNAL_FLUSH_MS * 1000;
}

void journal_add(struct journal *j, enum sandbox_stream stream, struct str bytes)
{
    REQUIRE(!j->closed && bytes.n <= UINT32_MAX);
    if (bytes.n == 0) {
        return;
    }
    if (j->bytes == 0 && stream == SANDBOX_STDOUT) {
        j->began_us = sys_mono_us(); /* the run's end is about to follow its answer */
    }
    j->bytes += bytes.n;
    const struct sandbox_piece piece = { stream, sys_wall_us(), bytes };
    INSIST(sandbox_piece_add(&j->gathered, &piece) == 0);
    if (j->gathered.len >= EAGER_BYTES) {
        journal_flush(j);
    }
}

bool journal_is_full(const struct journal *j)
{
    return j->gathered.len >= FULL_BYTES;
}

static void report_staged(void *arg)
{
    struct journal *j = arg;

    (void)scope_end(scope_of(j));
    j->on_end(j->arg, &j->answer.result, true);
}

/* Stages a small output as a row of the store, synchronously: if the node closes before
 * report_staged(), the store still keeps the row for the next start. Returns false if files are
 * needed. */
static bool stage_row(struct journal *j)
{
    AUTO_BUF struct buf row = BUF_INIT(SANDBOX_ROW_MAX);
    const struct write_job *job = j->job;

    return !j->has_files && bodies_output_is_small(j->bytes, 0) &&
           sandbox_row_of_pieces(buf_str(&j->gathered), job->log_bytes, &j->answer, &row) == 0 &&
           job_store_stage_body(j->store,
                                (struct job_body_key){ job->id, JOB_BODY_OUTPUT, job->attempt },
                                buf_str(&row), false) == 0;
}

void journal_end(struct journal *j, const struct sandbox_result *result, struct run_worker worker,
                 journal_end_fn *fn)
{
    REQUIRE(!j->closed);
    (void)journal_stop_pulling(j);
    j->closed = true;
    j->on_end = fn;
    j->answer = (struct sandbox_answer){ *result, worker.id, worker.number };
    if (stage_row(j)) {
        scope_defer_post(scope_of(j), &j->staged, report_staged, j);
    } else {
        journal_flush(j);
    }
}

void journal_read_row(const struct journal *j, enum sandbox_stream stream, struct buf *out)
{
    struct sandbox_piece piece;

    for (struct str rest = buf_str(&j->gathered); sandbox_piece_next(&rest, &piece);) {
        if (piece.stream == stream) {
            (void)buf_addstr(out, piece.bytes);
        }
    }
}

struct journal *journal_close(struct journal *j)
{
    if (j == NULL) {
        return NULL;
    }
    REQUIRE(!j->closed);
    (void)journal_stop_pulling(j);
    j->closed = true;
    journal_flush(j);
    if (j->job != NULL) {
        (void)scope_end(scope_of(j));
    }
    return NULL;
}
