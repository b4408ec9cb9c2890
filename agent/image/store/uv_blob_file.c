#include "agent/image/store/uv_blob_file.h"

#include <errno.h>

#include "common/mem.h"
#include "common/sys/sys.h"

enum { REHASH_BYTES = 256 * 1024 };

struct discard {
    struct image_store *store;
    char name[IMAGE_UPLOAD_NAME_CAP];
    int fd;
};

static void discard_work(void *job)
{
    const struct discard *d = job;
    image_upload_remove(d->store, d->name);
    fd_close(d->fd);
}

void image_blob_file_discard(struct image_store *store, const char *name, int fd)
{
    struct discard *job = scope_open(scope_of(store), sizeof(*job), NULL);
    *job = (struct discard){ .store = store, .fd = fd };
    str_copy(job->name, sizeof(job->name), str_of(name));
    scope_end(scope_of(job)); /* nothing waits for the job below; it still runs */
    SCOPE_WORK(&job, discard_work, NULL, NULL);
}

static void file_release(void *file)
{
    struct image_blob_file *f = file;
    if (f->fd >= 0 && !f->committed) {
        image_blob_file_discard(f->store, f->name, fd_take(&f->fd));
    }
    fd_close(f->fd);
    digest_ctx_free(f->hash);
    buf_release(&f->chunk);
}

struct image_blob_file *image_blob_file_new(struct scope *scope, struct image_store *store,
                                            const char *repository, enum digest_algo algo)
{
    struct image_blob_file *f = scope_alloc(scope, sizeof(*f), file_release);
    f->store = store;
    f->fd = -1;
    f->algo = algo;
    str_copy(f->repository, sizeof(f->repository), str_of(repository));
    buf_init(&f->chunk, IMAGE_FILL_CAP);
    f->hash = digest_ctx_new(algo);
    return f;
}

static int find_room(struct image_blob_file *f)
{
    /* The store's free space is checked before every write, because other transfers use space too,
     * and the body's length may be unknown. */
    const uint64_t more = f->need > f->chunk.len ? f->need : f->chunk.len;
    f->need = 0;
    /* The quota of f->prefix is checked only when the file grows past a multiple of 16 MiB. */
    const bool is_checked = f->size >> 24 == (f->size + more) >> 24;
    const int r =
        is_checked ? 0 : image_store_share(f->store, f->prefix, f->size + more, &f->error);
    return r < 0 ? r : image_store_room(f->store, f->size, more, &f->error);
}

void image_blob_file_open(void *file)
{
    struct image_blob_file *f = file;
    f->rc = find_room(f);
    if (f->rc == 0) {
        f->rc = image_upload_create(f->store, f->name, &f->fd, &f->error);
    }
}

void image_blob_file_write(void *file)
{
    struct image_blob_file *f = file;
    f->rc = find_room(f);
    if (f->rc < 0) {
        return; /* the chunk stays, so that the job can be repeated */
    }
    if (f->chunk.len > 0) {
        f->rc = sys_pwrite_full(f->fd, f->chunk.data, f->chunk.len, f->size);
        if (f->rc < 0) {
            err_set(&f->error, f->rc, "cannot write a blob of an image to disk");
            return;
        }
        digest_ctx_update(f->hash, f->chunk.data, f->chunk.len);
        f->size += f->chunk.len;
    }
    buf_reset(&f->chunk);
}

/* Reads the file back and hashes it into f->got. This is needed when f->want uses another algorithm
 * than the hash computed while writing. */
static int rehash(struct image_blob_file *f)
{
    struct digest_ctx AUTO_DIGEST_CTX *ctx = digest_ctx_new(f->want.algo);
    char AUTO_MEM *bytes = mem_alloc(REHASH_BYTES);
    for (uint64_t at = 0; at < f->size;) {
        ssize_t n = sys_pread_full(f->fd, bytes, REHASH_BYTES, at);
        if (n <= 0) {
            return err_set(&f->error, n < 0 ? (int)n : -EIO, "cannot read an upload back");
        }
        digest_ctx_update(ctx, bytes, (size_t)n);
        at += (uint64_t)n;
    }
    digest_ctx_final(ctx, &f->got);
    return 0;
}

void image_blob_file_commit(void *file)
{
    struct image_blob_file *f = file;
    f->rc = image_store_share(f->store, f->prefix, f->size, &f->error);
    if (f->rc < 0) {
        return;
    }
    if (f->want.algo == f->algo) {
        digest_ctx_final(f->hash, &f->got);
    } else if ((f->rc = rehash(f)) < 0) {
        return;
    }
    f->rc = digest_eq(&f->got, &f->want)
                ? image_upload_commit(f->store, f->name, f->fd, &f->want, f->size, f->repository,
                                      &f->error)
                : err_say(&f->error, -EBADMSG,
                          "digest mismatch: the received content has the digest %s",
                          DIGEST_TEXT(&f->got));
    f->committed = f->rc == 0;
}
