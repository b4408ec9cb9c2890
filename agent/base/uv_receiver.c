/*
 *   a full buffer ─> (pool: open if needed, hash, write) ─> on_drain
 *   the body's end ─> (pool: write the rest, sync) ─> on_done
 *   the end of a small body ─> on_done, without a file or a thread
 *   an error, or the scope ends before that ─> (pool: unlink)
 */
#include "agent/base/uv_receiver.h"

#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <unistd.h>

#include "agent/base/files.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    /* Writes end at multiples of this size, so that the page cache can use large folios. */
    CHUNK = 512 * 1024,
    LARGE_CAP = CHUNK + 128 * 1024, /* a chunk, and the socket read that completes it */
    /* More than MANY receivers write small chunks, so stalled clients cannot fill the memory. */
    MANY = 32,
    SMALL_CHUNK = 32 * 1024,
    FIRST_CAP = 4096,
    ALLOCATE_STEP = 8 * CHUNK, /* the most disk space that a body holds before its bytes arrive */
    /* The page faults of a new large buffer cost as much as receiving a chunk into it. */
    SPARES_MAX = 4,
    SPARES_MS = 2000,
};

struct receiver_pool {
    unsigned receivers;
    unsigned spares_len;
    char *spares[SPARES_MAX]; /* of LARGE_CAP bytes */
    struct scope_timer unused;
};

struct piece {
    char *data;
    size_t len, cap;
};

/* The pool job that writes a chunk. */
struct file {
    int dirfd;
    char name[64];
    uint64_t min_free_bytes;
    uint64_t length, written, allocated;
    struct piece chunk;
    struct digest_ctx *hash;
    bool syncs;
    bool is_last;  /* `chunk` ends the body */
    bool is_taken; /* the file has passed to on_done */
    int fd;
    int rc;
};

struct receiver {
    struct receiver_pool *pool;
    struct file *file;
    struct piece fill;
    uint64_t bytes, length;
    size_t memory_max;
    bool has_ended, is_paused;
    void (*on_drain)(void *arg);
    void (*on_done)(void *arg, const struct receiver_result *result);
    void *arg;
};

/* ---- buffers ---- */

static void free_spares(void *p)
{
    struct receiver_pool *pool = p;

    while (pool->spares_len != 0) {
        mem_free(pool->spares[--pool->spares_len]);
    }
}

struct receiver_pool *receiver_pool_new(struct scope *scope)
{
    return scope_alloc(scope, sizeof(struct receiver_pool), free_spares);
}

static void recycle_piece(struct receiver_pool *pool, struct piece *p)
{
    if (p->cap == LARGE_CAP && pool->spares_len < SPARES_MAX) {
        pool->spares[pool->spares_len++] = TAKE(p->data);
        scope_timer_start(scope_of(pool), &pool->unused, SPARES_MS, 0, free_spares, pool);
    }
    *p = (struct piece){ mem_free(p->data), 0, 0 };
}

static void grow_piece(struct receiver_pool *pool, struct piece *p, size_t need)
{
    size_t cap = need > SMALL_CHUNK && pool->receivers <= MANY ? LARGE_CAP : FIRST_CAP;

    while (cap < need) {
        cap *= 2;
    }
    char *grown = cap == LARGE_CAP && pool->spares_len != 0 ? pool->spares[--pool->spares_len]
                                                            : mem_alloc(cap);
    if (p->len != 0) {
        memcpy(grown, p->data, p->len);
    }
    mem_free(p->data);
    *p = (struct piece){ grown, p->len, cap };
}

static void buffer_bytes(struct receiver *r, struct str data)
{
    struct piece *p = &r->fill;

    if (p->len + data.n > p->cap) {
        grow_piece(r->pool, p, p->len + data.n);
    }
    if (data.n != 0 && data.p != p->data + p->len) {
        memcpy(p->data + p->len, data.p, data.n);
    }
    p->len += data.n;
}

/* ---- on a pool thread ---- */

/* Creates the file if needed. A body of several chunks has the disk's room checked for each: its
 * length may be unknown, and others write to the disk too. */
static int prepare_file(struct file *f)
{
    if ((f->fd >= 0 || !f->is_last) &&
        disk_budget_compute_room(sys_read_disk_budget(f->dirfd, f->min_free_bytes)) == 0 &&
        f->written >= f->allocated) {
        return -ENOSPC;
    }
    f->fd = f->fd >= 0 ? f->fd : files_new(f->dirfd, f->name);
    return f->fd < 0 ? f->fd : 0;
}

/* Allocates the next blocks in one call, which is cheaper than a write's reservation of each block.
 * Where that fails, the write allocates them or reports the error. */
static void allocate_ahead(struct file *f)
{
    if (f->chunk.len < CHUNK || f->written < f->allocated || f->written >= f->length) {
        return;
    }
    f->allocated = f->length - f->written > ALLOCATE_STEP ? f->written + ALLOCATE_STEP : f->length;
    (void)fallocate(f->fd, FALLOC_FL_KEEP_SIZE, (off_t)f->written,
                    (off_t)(f->allocated - f->written));
}

static void write_chunk(void *job)
{
    struct file *f = job;

    if (f->hash != NULL) {
        digest_ctx_update(f->hash, f->chunk.data, f->chunk.len);
    }
    f->rc = prepare_file(f);
    if (f->rc != 0) {
        return;
    }
    allocate_ahead(f);
    f->rc = sys_write_full(f->fd, f->chunk.data, f->chunk.len);
    f->written += f->chunk.len;
    if (f->rc == 0 && f->is_last && f->syncs && fdatasync(f->fd) != 0) {
        f->rc = -errno;
    }
}

static void remove_file(void *job)
{
    const struct file *f = job;

    files_remove(f->dirfd, f->name);
    (void)fd_close(f->fd); /* closing the unlinked file is the slow step */
}

/* ---- on the loop ---- */

static void release_file(void *job)
{
    struct file *f = job;

    f->chunk.data = mem_free(f->chunk.data);
    f->hash = digest_ctx_free(f->hash);
    if (f->fd < 0 || f->is_taken) {
        (void)fd_close(f->fd);
        return;
    }
    struct file *removal = scope_alloc(scope_of(f), sizeof *f, NULL);
    *removal = *f;
    scope_work_last(removal, remove_file);
}

static void release_receiver(void *p)
{
    struct receiver *r = p;

    r->pool->receivers--;
    mem_free(r->fill.data);
}

static void report_result(struct receiver *r, int rc)
{
    struct file *f = r->file;
    struct receiver_result result = { .rc = rc,
                                      .bytes = r->bytes,
                                      .name = f->fd >= 0 ? f->name : "",
                                      .memory = { r->fill.data, r->fill.len } };

    if (f->hash != NULL) {
        digest_ctx_update(f->hash, r->fill.data, r->fill.len);
        digest_ctx_final(f->hash, &result.digest);
    }
    f->is_taken = rc == 0;
    (void)scope_end(scope_of(r));
    r->on_done(r->arg, &result);
}

static size_t get_chunk_size(const struct receiver *r)
{
    return r->pool->receivers > MANY ? SMALL_CHUNK : CHUNK;
}

static bool is_write_due(const struct receiver *r)
{
    return r->has_ended || (r->fill.len >= get_chunk_size(r) && r->bytes > r->memory_max);
}

static void on_written(void *arg);

static void start_write(struct receiver *r)
{
    struct file *f = r->file;
    const struct piece full = r->fill;
    const size_t rest = r->has_ended ? 0 : r->bytes % get_chunk_size(r);

    r->fill = (struct piece){ f->chunk.data, 0, f->chunk.cap };
    f->chunk = (struct piece){ full.data, full.len - rest, full.cap };
    f->is_last = r->has_ended;
    if (rest != 0) {
        buffer_bytes(r, (struct str){ full.data + f->chunk.len, rest });
    }
    SCOPE_WORK(&r->file, write_chunk, on_written, r);
}

static void on_written(void *arg)
{
    struct receiver *r = arg;
    struct file *f = r->file;

    if (f->rc != 0 || f->is_last) {
        recycle_piece(r->pool, &f->chunk);
        recycle_piece(r->pool, &r->fill);
        report_result(r, f->rc);
        return;
    }
    if (r->pool->receivers > MANY) {
        recycle_piece(r->pool, &f->chunk);
    }
    if (is_write_due(r)) {
        start_write(r);
    }
    if (r->is_paused && !r->has_ended) {
        r->is_paused = false;
        r->on_drain(r->arg);
    }
}

bool receiver_add(struct receiver *r, struct str data)
{
    r->bytes += data.n;
    buffer_bytes(r, data);
    if (r->length != 0 && r->bytes == r->length) {
        return true; /* receiver_finish() follows, and writes and syncs the rest in one job */
    }
    if (is_write_due(r) && r->file != NULL) {
        start_write(r);
    }
    r->is_paused = is_write_due(r);
    return !r->is_paused;
}

size_t receiver_get_room(struct receiver *r, size_t least, char **ret)
{
    const struct piece *p = &r->fill;

    if (p->cap != LARGE_CAP || p->len >= CHUNK || least > p->cap - p->len) {
        return 0;
    }
    *ret = p->data + p->len;
    return least > CHUNK - p->len ? least : CHUNK - p->len;
}

void receiver_finish(struct receiver *r)
{
    r->has_ended = true;
    if (r->file != NULL && r->bytes <= r->memory_max) {
        report_result(r, 0);
    } else if (r->file != NULL) {
        start_write(r);
    }
}

struct receiver *receiver_start(struct receiver_pool *pool, struct scope *scope,
                                const struct receiver_args *args)
{
    AUTO_DIGEST_CTX struct digest_ctx *hash = args->hash;
    struct receiver *r = scope_open(scope, sizeof *r, release_receiver);

    REQUIRE(args->memory_max <= SMALL_CHUNK);
    pool->receivers++;
    *r = (struct receiver){ .pool = pool,
                            .file = scope_alloc(scope_of(r), sizeof *r->file, release_file),
                            .length = args->length,
                            .memory_max = args->memory_max,
                            .on_drain = args->on_drain,
                            .on_done = args->on_done,
                            .arg = args->arg };
    *r->file = (struct file){ .dirfd = args->dirfd,
                              .min_free_bytes = args->min_free_bytes,
                              .length = args->length,
                              .hash = TAKE(hash),
                              .syncs = args->syncs,
                              .fd = -1 };
    REQUIRE(str_copy(r->file->name, sizeof r->file->name, str_of(args->name)) == 0);
    return r;
}
