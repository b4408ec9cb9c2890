#include "agent/iron/uv_package.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/mman.h>
#include <unistd.h>

#include "agent/iron/iron_zip.h"
#include "common/ustar.h"

enum { CHUNK = 256 * 1024, CHUNK_MAX = 4 * CHUNK, FILES_LAYER = 0, ZIP_LAYER = 1 };
#define UNPACKED_MAX (UINT64_C(2) << 30)

/* ---- on a pool thread ---- */

static int open_layer(struct iron_package_job *p, size_t i)
{
    char name[48];

    (void)snprintf(name, sizeof name, "upload-zip-%016llx", (unsigned long long)sys_random_u64());
    p->fds[i] = sys_open_beneath(p->spool, name, O_RDWR | O_CREAT | O_EXCL, 0600, SYS_NO_SYMLINKS);
    (void)unlinkat(p->spool, name, 0);
    return p->fds[i] < 0 ? p->fds[i] : 0;
}

/* Writes to a layer's file. Checks the free space once per CHUNK, because others write to the disk
 * too. */
static int write_at(const struct iron_package_job *p, size_t i, struct str bytes, uint64_t at)
{
    struct sys_space space;

    if ((at + bytes.n) / CHUNK != at / CHUNK && sys_space(p->spool, &space) == 0 &&
        space.free_bytes < p->min_free + bytes.n) {
        return -ENOSPC;
    }
    return bytes.n != 0 ? sys_pwrite_full(p->fds[i], bytes.p, bytes.n, at) : 0;
}

/* Appends the buffered bytes of the zip to its temporary file. The zip starts at offset
 * USTAR_BLOCK, so that a tar header can later turn the file into a layer. */
static void write_chunk(void *job)
{
    struct iron_package_job *p = job;
    int rc = p->fds[ZIP_LAYER] < 0 ? open_layer(p, ZIP_LAYER) : 0;

    rc = rc != 0 ? rc : write_at(p, ZIP_LAYER, buf_str(&p->flush), USTAR_BLOCK + p->zip_bytes);
    p->zip_bytes += p->flush.len;
    if (rc != 0) {
        (void)err_set(&p->e, rc, "cannot store the zip");
    } else if (p->zip_bytes > IRON_PACKAGE_BYTES_MAX) {
        (void)err_say(&p->e, -EINVAL, "file: has more than %d bytes", IRON_PACKAGE_BYTES_MAX);
    }
}

struct writing {
    struct iron_package_job *package;
    struct digest_ctx *hash;
};

static int write_tar(void *arg, struct str bytes)
{
    const struct writing *x = arg;
    struct image_blob *layer = &x->package->layers[FILES_LAYER];

    digest_ctx_update(x->hash, bytes.p, bytes.n);
    layer->size += bytes.n;
    return write_at(x->package, FILES_LAYER, bytes, layer->size - bytes.n);
}

static int make_layers(struct iron_package_job *p, const char *zip_layer)
{
    AUTO_DIGEST_CTX struct digest_ctx *hash = digest_ctx_new(DIGEST_SHA256);
    struct writing writing = { p, hash };
    const struct iron_zip_options options = {
        .bytes_max = p->bytes_max,
        .for_all = p->for_all,
        .write = write_tar,
        .arg = &writing,
    };

    int rc = open_layer(p, FILES_LAYER);
    if (rc == 0) {
        rc =
            iron_zip_to_tar((struct str){ zip_layer + USTAR_BLOCK, p->zip_bytes }, &options, &p->e);
        digest_ctx_final(hash, &p->layers[FILES_LAYER].digest);
        digest_ctx_update(hash, zip_layer, p->layers[ZIP_LAYER].size);
        digest_ctx_final(hash, &p->layers[ZIP_LAYER].digest);
    }
    return rc;
}

static int unpack(struct iron_package_job *p)
{
    static const char zeroes[USTAR_BLOCK + USTAR_END];
    const struct ustar_entry entry = {
        .type = USTAR_FILE, .name = STR(IRON_PACKAGE_ZIP), .mode = 0444, .size = p->zip_bytes
    };
    const struct str end = { zeroes, ustar_padding(p->zip_bytes) + USTAR_END };
    const size_t size = USTAR_BLOCK + p->zip_bytes + end.n;
    char head[USTAR_BLOCK];

    ustar_block(&entry, head);
    p->layers[ZIP_LAYER].size = size;
    int rc = write_at(p, ZIP_LAYER, (struct str){ head, sizeof head }, 0);
    rc = rc != 0 ? rc : write_at(p, ZIP_LAYER, end, size - end.n);
    if (rc != 0) {
        return rc;
    }
    void *mapped = mmap(NULL, size, PROT_READ, MAP_PRIVATE, p->fds[ZIP_LAYER], 0);
    if (mapped == MAP_FAILED) {
        return -ENOMEM;
    }
    rc = make_layers(p, mapped);
    (void)munmap(mapped, size);
    return rc;
}

static int read_document(struct iron_package_job *p, struct json_doc **ret)
{
    const struct json_limits limits = { .big_numbers = true, .keep_numbers = true };
    AUTO_BUF struct buf text = BUF_INIT(IMAGE_CONFIG_MAX);
    AUTO_FD int fd = fd_take(&p->blob);
    char *to = fd >= 0 ? buf_reserve(&text, p->blob_bytes) : NULL;

    if (to == NULL || sys_pread_full(fd, to, p->blob_bytes, 0) != (ssize_t)p->blob_bytes) {
        return -EIO;
    }
    return json_parse(to, p->blob_bytes, &limits, ret, NULL);
}

static void note_error(struct iron_package_job *p, int rc)
{
    if (rc != 0 && p->e.code == 0) {
        (void)err_set(&p->e, rc, "cannot create an image of the zip");
    }
}

static void write_last_chunk(void *job)
{
    struct iron_package_job *p = job;

    write_chunk(p);
    note_error(p, read_document(p, &p->base_manifest));
}

static void build(void *job)
{
    struct iron_package_job *p = job;
    const int rc = unpack(p);

    note_error(p, rc != 0 ? rc : read_document(p, &p->base_config));
}

/* ---- on the loop ---- */

static void job_release(void *job)
{
    struct iron_package_job *p = job;

    for (size_t i = 0; i < IRON_LAYERS; i++) {
        fd_close(p->fds[i]);
    }
    fd_close(p->blob);
    buf_release(&p->flush);
    json_free(p->base_manifest);
    json_free(p->base_config);
}

static void package_release(void *arg)
{
    struct iron_package *p = arg;

    buf_release(&p->fill);
    share_give(&p->claim);
}

static void write_start(struct iron_package *p, scope_fn *work, scope_fn *done)
{
    const struct buf empty = p->job->flush;

    p->job->flush = p->fill;
    p->fill = empty;
    buf_reset(&p->fill);
    if (buf_error(&p->job->flush) != 0) {
        (void)err_set(&p->job->e, -ENOMEM, "cannot store the zip");
    }
    SCOPE_WORK(&p->job, work, done, p);
}

static void blob_open(struct iron_package *p, const struct digest *d)
{
    p->job->blob = image_store_blob_open(p->call->node->images, d, &p->job->blob_bytes);
}

static void built(void *arg)
{
    struct iron_package *p = arg;

    p->then(p->call);
}

static void last_written(void *arg)
{
    struct iron_package *p = arg;
    struct digest config = { 0 };

    if (p->job->e.code == 0) {
        const struct json *descriptor = json_get(json_root(p->job->base_manifest), "config");
        note_error(p->job, digest_parse(str_of(json_text(descriptor, "digest")), &config, NULL));
    }
    if (p->job->e.code != 0) {
        built(p);
        return;
    }
    blob_open(p, &config);
    SCOPE_WORK_IN(&p->call->iron->builds, &p->job, build, built, p);
}

static void written(void *arg)
{
    struct iron_package *p = arg;

    if (p->then == NULL) {
        http_req_resume(p->call->req);
        return;
    }
    const struct str user = str_of(p->call->image->config.user);
    p->job->for_all = user.n != 0 && !str_among(user, "0 0:0 root root:root");
    blob_open(p, &p->call->image->manifest_digest);
    write_start(p, write_last_chunk, last_written);
}

struct iron_package *iron_package_new(struct iron_call *c)
{
    const struct settings *s = &c->node->settings;
    struct share_claim claim = { .pool = NULL };

    if (!share_take(&c->iron->packages, IRON_PACKAGES_MAX, &claim, c->project.prefix, 1)) {
        return NULL;
    }
    struct iron_package *p = scope_alloc(scope_of(c), sizeof *p, package_release);
    *p = (struct iron_package){ .call = c, .fill = BUF_INIT(CHUNK_MAX) };
    p->job = scope_alloc(scope_of(c), sizeof *p->job, job_release);
    *p->job = (struct iron_package_job){
        .flush = BUF_INIT(CHUNK_MAX),
        .bytes_max = s->image.layer_bytes < UNPACKED_MAX ? s->image.layer_bytes : UNPACKED_MAX,
        .min_free = s->store.min_free_bytes,
        .spool = c->node->dirs.spool,
        .fds = { -1, -1 },
        .blob = -1,
    };
    share_move(&claim, &p->claim, c->project.prefix);
    return p;
}

void iron_package_add(struct iron_package *p, struct str bytes)
{
    if (p->job == NULL || p->job->e.code == 0) { /* after an error the rest is dropped */
        (void)buf_addstr(&p->fill, bytes);
    }
}

void iron_package_flush(struct iron_package *p)
{
    if (p->job != NULL && p->job->e.code == 0 && p->fill.len >= CHUNK) {
        http_req_pause(p->call->req);
        write_start(p, write_chunk, written);
    }
}

void iron_package_build(struct iron_package *p, iron_step_fn *then)
{
    p->then = then;
    if (p->job != NULL) {
        written(p);
    }
}
