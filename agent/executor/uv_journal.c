#include "agent/executor/uv_journal.h"

#include <errno.h>

#include "common/cur.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { EAGER_BYTES = 64 * 1024, FULL_BYTES = 1024 * 1024 };

struct journal {
    struct node *node;
    struct ulid id;
    uint32_t attempt;
    void (*on_room)(void *arg);
    journal_end_fn *on_end;
    void *arg;
    bool closed;         /* nothing is added any more */
    struct buf gathered; /* pieces: stream, time, length, bytes */
    struct loop_work work;
    bool pulls;      /* the present work is a pull */
    uv_mutex_t lock; /* for the next two */
    int pipe;        /* -1: nothing is to be read */
    size_t pulled;
    /* The pool thread's while the work is busy. */
    struct buf writing;
    bool last; /* the exit record follows these pieces */
    uint64_t log_bytes;
    struct sandbox_scribe *scribe;
    int rc; /* the first failure to keep the output */
    struct sandbox_result result;
    struct run_worker worker;
};

struct journal *journal_new(struct node *n, struct ulid id, uint32_t attempt,
                            void (*on_room)(void *arg), void *arg)
{
    struct journal *j = base_new(sizeof *j, "a worker's output");

    j->node = n;
    j->id = id;
    j->attempt = attempt;
    j->on_room = on_room;
    j->arg = arg;
    j->log_bytes = n->settings.sandbox.log_bytes;
    buf_init(&j->gathered, SIZE_MAX / 2);
    buf_init(&j->writing, SIZE_MAX / 2);
    j->pipe = -1;
    INSIST(uv_mutex_init(&j->lock) == 0);
    return j;
}

static void journal_free(struct journal *j)
{
    sandbox_scribe_free(j->scribe);
    uv_mutex_destroy(&j->lock);
    buf_release(&j->gathered);
    buf_release(&j->writing);
    mem_free(j);
}

/* ---- on a pool thread ---- */

/* Success is said of a whole output only, as init does. */
static void write_end(struct journal *j)
{
    struct sandbox_result *r = &j->result;
    struct err e = { .code = 0 };

    if (j->rc != 0 && r->reason == SANDBOX_EXIT && r->exit_code == 0) {
        r->reason = SANDBOX_LOST;
        (void)err_set(&e, j->rc, "its output could not be kept");
        (void)str_copy(r->text, sizeof r->text, str_slice(str_of(e.text), 0, sizeof r->text - 1));
    }
    if (j->scribe != NULL) {
        (void)sandbox_scribe_end(j->scribe, r, j->worker.id, j->worker.number);
    }
    j->scribe = sandbox_scribe_free(j->scribe);
}

static void pull(struct journal *j)
{
    char piece[EAGER_BYTES];

    uv_mutex_lock(&j->lock);
    const ssize_t n = j->pipe >= 0 ? sys_read(j->pipe, piece, sizeof piece) : 0;
    j->pulled += n > 0 ? (size_t)n : 0;
    j->pipe = -1;
    uv_mutex_unlock(&j->lock);
    if (n > 0 && j->scribe != NULL) {
        (void)sandbox_scribe_add(j->scribe, SANDBOX_STDERR, (struct str){ piece, (size_t)n },
                                 sys_wall_us());
    }
}

static void write_work(struct loop_work *w)
{
    struct journal *j = CONTAINER_OF(w, struct journal, work);
    struct cur c;

    if (j->scribe == NULL && j->rc == 0) {
        j->rc =
            sandbox_scribe_new(j->node->dirs.answers, j->id, j->attempt, j->log_bytes, &j->scribe);
    }
    cur_init(&c, j->writing.data, j->writing.len);
    while (j->scribe != NULL && cur_left(&c) != 0) {
        const enum sandbox_stream stream = (enum sandbox_stream)cur_u8(&c);
        const int64_t wall_us = (int64_t)cur_le64(&c);
        const int rc = sandbox_scribe_add(j->scribe, stream, cur_bytes(&c, cur_le32(&c)), wall_us);
        j->rc = j->rc == 0 && stream == SANDBOX_STDOUT ? rc : j->rc;
    }
    if (j->pulls) {
        pull(j);
    } else if (j->last) {
        write_end(j);
    }
}

/* ---- on the loop ---- */

static void write_done(struct loop_work *w, int status)
{
    struct journal *j = CONTAINER_OF(w, struct journal, work);
    const bool has_news = journal_is_full(j) || j->pulls;

    j->pulls = false;
    buf_release(&j->writing);
    const bool all_written = j->on_end != NULL ? j->last : j->gathered.len == 0;
    if (j->closed && (all_written || j->node->closing)) {
        if (j->on_end != NULL) {
            j->on_end(j->arg, &j->result);
        }
        journal_free(j);
    } else if (!j->node->closing) {
        journal_flush(j);
        if (has_news && !j->closed) {
            j->on_room(j->arg);
        }
    }
}

void journal_flush(struct journal *j)
{
    if (j->work.busy || (j->gathered.len == 0 && j->on_end == NULL && !j->pulls)) {
        return;
    }
    j->writing = j->gathered;
    buf_init(&j->gathered, SIZE_MAX / 2);
    j->last = j->on_end != NULL;
    INSIST(loop_work_start(&j->work, &j->node->owner, write_work, write_done) == 0);
}

void journal_pull(struct journal *j, int pipe)
{
    REQUIRE(!j->work.busy && !j->closed);
    j->pipe = pipe;
    j->pulls = true;
    journal_flush(j);
}

size_t journal_stop_pulling(struct journal *j)
{
    uv_mutex_lock(&j->lock); /* the thread holds it for one read that does not block */
    const size_t pulled = j->pulled;
    j->pulled = 0;
    j->pipe = -1;
    uv_mutex_unlock(&j->lock);
    return pulled;
}

bool journal_is_writing(const struct journal *j)
{
    return j->work.busy;
}

void journal_add(struct journal *j, enum sandbox_stream stream, struct str bytes)
{
    REQUIRE(!j->closed && bytes.n <= UINT32_MAX);
    if (bytes.n == 0) {
        return;
    }
    (void)buf_add_u8(&j->gathered, (uint8_t)stream);
    (void)buf_add_le64(&j->gathered, (uint64_t)sys_wall_us());
    (void)buf_add_le32(&j->gathered, (uint32_t)bytes.n);
    if (buf_addstr(&j->gathered, bytes) != 0) {
        base_out_of_memory("a worker's output");
    }
    if (j->gathered.len >= EAGER_BYTES) {
        journal_flush(j);
    }
}

bool journal_is_full(const struct journal *j)
{
    return j->gathered.len >= FULL_BYTES;
}

void journal_end(struct journal *j, const struct sandbox_result *result, struct run_worker worker,
                 journal_end_fn *fn)
{
    REQUIRE(!j->closed);
    (void)journal_stop_pulling(j);
    j->closed = true;
    j->on_end = fn;
    j->worker = worker;
    j->result =
        *result; /* a thread that is at work does not look at it: its pieces are not the last */
    journal_flush(j);
}

struct journal *journal_close(struct journal *j)
{
    if (j == NULL) {
        return NULL;
    }
    REQUIRE(!j->closed);
    (void)journal_stop_pulling(j);
    j->closed = true;
    if (!j->node->closing) {
        journal_flush(j);
    }
    if (!j->work.busy) {
        journal_free(j);
    }
    return NULL;
}
