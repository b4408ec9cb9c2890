/*
 * Streams a request body into spool/ with two buffers: the loop fills one while a pool thread
 * writes and hashes the other. At most 2 * 512 KiB per upload are in memory.
 *
 *   a full buffer ─> (pool: open if needed, write, hash) ─> reading continues
 *   the body's end ─> (pool: write the rest) ─> fn, which then owns the file
 *   the end of a small payload ─> fn, without a file or a thread
 *   the scope ends before that ─> (pool: unlink)
 */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/api/api_internal.h"
#include "agent/base/uv_bodies.h"
#include "common/digest.h"
#include "common/mem.h"
#include "common/sys/sys.h"

/* A buffer is written when it exceeds SPOOL_CHUNK, by one socket read at most. With more than
 * SPOOL_MANY uploads the threshold is SPOOL_SMALL, so that stalled clients cannot fill the
 * memory. */
enum { SPOOL_CHUNK = 256 * 1024, SPOOL_MANY = 64, SPOOL_SMALL = JOB_BODY_MAX, SPOOL_FIRST = 4096 };

struct piece {
    char *data;
    size_t len;
    size_t cap;
};

/* The file that receives the body. A pool thread uses this while it writes a chunk. */
struct file {
    int dirfd;
    uint64_t min_free; /* bytes that must stay free on the disk */
    char name[64];
    struct piece flush;
    struct digest_ctx *hash;
    struct digest digest;
    bool syncs;
    bool last;  /* `flush` is the last chunk */
    bool taken; /* ownership of the file has passed to the callback */
    int fd;
    int rc;
};

struct spool {
    struct api_call *call;
    api_spooled_fn *fn;
    struct file *file;
    struct piece fill;
    uint64_t bytes, max;
    bool in_memory; /* the body may stay in memory, and all of it so far is in `fill` */
    bool ended;     /* no more bytes come */
    bool failed;    /* fn was called with an error; the rest of the body is dropped */
    bool paused;    /* the body is not read until the pool job returns */
    bool starved;   /* no memory for a buffer */
};

/* -- on a pool thread -- */

static int spool_open(struct file *s)
{
    int fd =
        sys_open_beneath(s->dirfd, s->name, O_WRONLY | O_CREAT | O_EXCL, 0400, SYS_NO_SYMLINKS);
    if (fd < 0) {
        return fd;
    }
    s->fd = fd;
    /* The job reads it as another user; the directory lets only the agent in. */
    return fchmod(fd, 0444) == 0 ? 0 : -errno;
}

/* Returns -ENOSPC if the disk has less than min_free bytes left. Called before each chunk but the
 * first: the payload's length may be unknown, and others write to the disk too. */
static int spool_room(const struct file *s)
{
    struct sys_space space;
    return sys_space(s->dirfd, &space) == 0 && space.free_bytes < s->min_free ? -ENOSPC : 0;
}

static int spool_flush(struct file *s)
{
    int rc = 0;
    if (s->flush.len > 0) {
        digest_ctx_update(s->hash, s->flush.data, s->flush.len);
        rc = s->fd < 0 ? spool_open(s) : spool_room(s);
        rc = rc == 0 ? sys_write_full(s->fd, s->flush.data, s->flush.len) : rc;
    }
    if (rc == 0 && s->last) {
        digest_ctx_final(s->hash, &s->digest);
        if (s->fd >= 0 && s->syncs) {
            rc = fdatasync(s->fd) == 0 ? 0 : -errno;
        }
    }
    return rc;
}

static void work_flush(void *job)
{
    struct file *s = job;
    s->rc = spool_flush(s);
}

static void work_remove(void *job)
{
    const struct file *s = job;
    (void)unlinkat(s->dirfd, s->name, 0);
    /* close it here on the pool thread too: closing the unlinked file is the slow step */
    (void)fd_close(s->fd);
}

/* -- on the loop -- */

static void file_release(void *job)
{
    struct file *f = job;
    f->flush.data = mem_free(f->flush.data);
    f->hash = digest_ctx_free(f->hash);
    if (f->fd < 0 || f->taken) {
        (void)fd_close(f->fd);
        return;
    }
    struct file *removal = scope_alloc(scope_of(f), sizeof(*f), NULL);
    if (removal == NULL) {
        work_remove(f);
        return;
    }
    *removal = *f;
    scope_work_last(removal, work_remove);
}

static void spool_release(void *arg)
{
    struct spool *s = arg;
    s->call->api->spools--;
    mem_free(s->fill.data);
}

static bool spool_full(const struct spool *s)
{
    return s->fill.len > (s->call->api->spools > SPOOL_MANY ? SPOOL_SMALL : SPOOL_CHUNK);
}

static void flushed(void *arg);

static void spool_start(struct spool *s)
{
    struct piece p = s->file->flush;
    s->in_memory = false;
    s->file->flush = s->fill;
    s->fill = p;
    s->fill.len = 0;
    s->file->last = s->ended;
    SCOPE_WORK(&s->file, work_flush, flushed, s);
}

static void flushed(void *arg)
{
    struct spool *s = arg;
    struct file *f = s->file;
    if (f->rc != 0 || s->starved) {
        s->failed = true;
        s->fn(s->call, f->rc != 0 ? f->rc : -ENOMEM, NULL);
    } else if (f->last) {
        struct api_payload p = { .name = f->fd >= 0 ? f->name : "", .bytes = s->bytes };
        memcpy(p.hash, f->digest.b, sizeof(p.hash));
        f->taken = true;
        /* free the buffers now: the request may go on to wait for long */
        (void)scope_end(scope_of(s));
        s->fn(s->call, 0, &p);
    } else {
        if (s->call->api->spools > SPOOL_MANY) {
            f->flush = (struct piece){ mem_free(f->flush.data), 0, 0 };
        }
        if (s->ended || spool_full(s)) {
            spool_start(s);
        }
        if (s->paused && !s->ended) {
            s->paused = false;
            http_req_resume(s->call->req);
        }
    }
}

void api_request_hash(struct digest_ctx *hash, const struct http1_head *head)
{
    digest_ctx_update(hash, head->method.p, head->method.n);
    digest_ctx_update(hash, "\n", 1);
    digest_ctx_update(hash, head->target.p, head->target.n);
    digest_ctx_update(hash, "\n", 1);
}

static bool chunk_add(struct piece *p, struct str data)
{
    size_t need = p->len + data.n;
    size_t cap = p->cap > 0 ? p->cap : SPOOL_FIRST;
    while (cap < need) {
        cap *= 2;
    }
    if (cap != p->cap) {
        char *grown = mem_realloc(p->data, cap);
        if (grown == NULL) {
            return false;
        }
        p->data = grown;
        p->cap = cap;
    }
    memcpy(p->data + p->len, data.p, data.n);
    p->len = need;
    return true;
}

static void body_data(void *arg, struct http_req *req, struct str data)
{
    struct spool *s = arg;
    if (s->failed || s->starved) {
        http_req_pause(req);
        return;
    }
    s->bytes += data.n;
    s->starved = !chunk_add(&s->fill, data);
    if (!s->starved && !spool_full(s)) {
        return;
    }
    if (s->file != NULL) {
        spool_start(s);
    } else {
        s->paused = true;
        http_req_pause(req);
    }
}

static void end_in_memory(struct spool *s)
{
    struct api_payload p = { .name = "",
                             .memory = { s->fill.data, s->fill.len },
                             .bytes = s->bytes };

    digest_ctx_update(s->file->hash, s->fill.data, s->fill.len);
    digest_ctx_final(s->file->hash, &s->file->digest);
    memcpy(p.hash, s->file->digest.b, sizeof(p.hash));
    (void)scope_end(scope_of(s));
    s->fn(s->call, 0, &p);
}

static void body_end(void *arg, struct http_req *req, int status)
{
    struct spool *s = arg;
    s->ended = true;
    if (s->failed || !api_body_ok(s->call, status, s->max)) {
        (void)scope_end(scope_of(s));
    } else if (s->in_memory && s->bytes <= JOB_BODY_MAX) {
        end_in_memory(s);
    } else if (s->file != NULL) {
        spool_start(s);
    }
}

void api_spool(struct api_call *c, uint64_t max, enum api_spool_as as, api_spooled_fn *fn)
{
    struct api *a = c->api;
    struct spool *s = scope_open(c->scope, sizeof(*s), spool_release);
    struct file *f = NULL;
    if (s != NULL) {
        a->spools++;
        f = scope_alloc(scope_of(s), sizeof(*f), file_release);
        *s = (struct spool){
            .call = c, .fn = fn, .file = f, .max = max, .in_memory = as == API_SPOOL_PAYLOAD
        };
    }
    if (f != NULL) {
        *f = (struct file){ .dirfd = a->node->dirs.spool,
                            .min_free = a->node->settings.store.min_free_bytes,
                            .syncs = as == API_SPOOL_DURABLE,
                            .fd = -1 };
    }
    if (f == NULL || digest_ctx_new(DIGEST_SHA256, &f->hash) != 0) {
        api_fail(c, 503, "queue_full", "out of memory");
        return;
    }
    (void)snprintf(f->name, sizeof(f->name), "upload-%s-%llu", a->spool_salt,
                   (unsigned long long)a->spool_next++);
    api_request_hash(f->hash, c->head);
    http_req_read(c->req, max, &(struct http_body_sink){ body_data, body_end, s });
}
