/* Produces the tar file for one image layer of a local folder, and caches the digests of such tar
 * files. */
#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

#include "agent/cli/push/sys_folder.h"
#include "agent/cli/push/sys_upload.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    CHUNK = 256 * 1024,
    /* the files' time in the tar file: 2 January 1980, which a zip file can hold in any time zone
     */
    MTIME_S = 315619200,
    /* python_mtime() adds a hash of this many bits to MTIME_S; the sum stays before 2015 */
    MTIME_BITS = 30,
    CACHED_BYTES_MIN = 256 * 1024,
    CACHE_SLOTS = 16384,
};

/* Part of the cache key. Change it whenever the same files would give a different tar file. */
#define FORMAT "agent layer 1"

/* ---- the tar file ---- */

struct reader {
    struct cli_layer layer;
    size_t next;    /* the index of the next entry */
    struct buf due; /* headers and padding to emit before more content */
    int fd;         /* the open file of entry next - 1; -1: none */
    uint64_t left;  /* bytes of that file that are not read yet */
    bool ended;
};

static struct reader reader_of(const struct cli_layer *layer)
{
    return (struct reader){ .layer = *layer, .due = BUF_INIT((size_t)8 * PATH_MAX), .fd = -1 };
}

static void reader_release(struct reader *r)
{
    buf_release(&r->due);
    r->fd = fd_close(r->fd);
}

static int changed(struct str path, struct err *e)
{
    return err_say(
        e, -EAGAIN,
        "'%s' changed while it was being pushed; try again, or list it in the ignore file", path.p);
}

static bool is_unchanged(int fd, const struct cli_entry *x)
{
    struct stat st;

    if (fstat(fd, &st) != 0) {
        return false;
    }
    const struct cli_file_stamp now = cli_file_stamp_of(&st);
    return memcmp(&now, &x->stamp, sizeof now) == 0;
}

/* Derives a Python file's modification time in the image from a hash of its content. Python treats
 * a compiled file as valid while its source has the same time and size. With one fixed time for all
 * files, a change that keeps the size would run old code wherever compiled files outlive a run. */
static int python_mtime(int fd, uint64_t *ret_s)
{
    AUTO_DIGEST_CTX struct digest_ctx *hash = digest_ctx_new(DIGEST_SHA256);
    char piece[16 * 1024];
    struct digest d;
    ssize_t n;

    for (uint64_t at = 0; (n = sys_pread_full(fd, piece, sizeof piece, at)) > 0;
         at += (uint64_t)n) {
        digest_ctx_update(hash, piece, (size_t)n);
    }
    if (n < 0) {
        return (int)n;
    }
    digest_ctx_final(hash, &d);
    const uint32_t bits =
        (uint32_t)d.b[0] << 24 | (uint32_t)d.b[1] << 16 | (uint32_t)d.b[2] << 8 | d.b[3];
    *ret_s = MTIME_S + (uint64_t)(bits >> (32 - MTIME_BITS));
    return 0;
}

static int entry_begin(struct reader *r, const struct cli_entry *x, struct err *e)
{
    AUTO_BUF struct buf name = BUF_INIT((size_t)2 * PATH_MAX);
    const struct str path = cli_folder_path(r->layer.folder, x);
    struct ustar_entry head = { .type = x->type,
                                .link = cli_folder_link(r->layer.folder, x),
                                .mode = x->mode,
                                .size = x->stamp.size,
                                .mtime_s = MTIME_S };

    if (x->type == USTAR_FILE) {
        r->fd = openat(r->layer.fd, path.p, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
        r->left = x->stamp.size;
        const int rc = r->fd < 0               ? -errno
                       : str_ends(path, ".py") ? python_mtime(r->fd, &head.mtime_s)
                                               : 0;
        if (rc != 0) {
            return err_set(e, rc, "cannot read '%s'", path.p);
        }
    }
    (void)buf_addstr(&name, r->layer.at);
    (void)buf_adds(&name, r->layer.at.n != 0 && path.n != 0 ? "/" : "");
    (void)buf_addstr(&name, path);
    head.name = buf_str(&name);
    if (name.len != 0) { /* no header for the image's root: it keeps the base's mode */
        ustar_head(&head, &r->due);
    }
    return buf_error(&name) == 0
               ? 0
               : err_set(e, buf_error(&name), "cannot pack '%s' for the push", path.p);
}

/* Finishes the current entry, and queues the next entry's header or the end of the tar file. */
static int advance(struct reader *r, struct err *e)
{
    static const char zeroes[USTAR_END];
    const struct cli_folder *f = r->layer.folder;

    if (r->fd >= 0) {
        const struct cli_entry *x = cli_folder_at(f, r->next - 1);
        if (!is_unchanged(r->fd, x)) {
            return changed(cli_folder_path(f, x), e);
        }
        r->fd = fd_close(r->fd);
        (void)buf_add(&r->due, zeroes, ustar_padding(x->stamp.size));
    }
    while (r->next < cli_folder_len(f) &&
           (cli_folder_at(f, r->next)->layers & r->layer.layer) == 0) {
        r->next = cli_folder_at(f, r->next)->end;
    }
    if (r->next == cli_folder_len(f)) {
        r->ended = true;
        (void)buf_add(&r->due, zeroes, sizeof zeroes);
        return 0;
    }
    return entry_begin(r, cli_folder_at(f, r->next++), e);
}

static ssize_t content_read(struct reader *r, void *p, size_t n, struct err *e)
{
    const struct cli_folder *f = r->layer.folder;
    const struct str path = cli_folder_path(f, cli_folder_at(f, r->next - 1));
    const ssize_t got = sys_read(r->fd, p, r->left < n ? (size_t)r->left : n);

    if (got <= 0) {
        return got == 0 ? changed(path, e) : err_set(e, (int)got, "cannot read '%s'", path.p);
    }
    r->left -= (uint64_t)got;
    return got;
}

/* The cli_source_fn that produces the layer's tar file. */
static ssize_t reader_read(void *arg, void *p, size_t n, struct err *e)
{
    struct reader *r = arg;
    size_t done = 0;

    while (done < n && (r->due.len != 0 || !r->ended)) {
        ssize_t got;
        if (r->due.len != 0) {
            got = (ssize_t)(r->due.len < n - done ? r->due.len : n - done);
            memcpy((char *)p + done, r->due.data, (size_t)got);
            buf_consume(&r->due, (size_t)got);
        } else {
            got = r->left != 0 ? content_read(r, (char *)p + done, n - done, e) : advance(r, e);
        }
        if (got < 0 || buf_error(&r->due) != 0) {
            return got < 0 ? got : err_set(e, buf_error(&r->due), "cannot pack the files");
        }
        done += (size_t)got;
    }
    return (ssize_t)done;
}

int cli_layer_upload(const struct cli_layer *layer, const struct image_blob *blob,
                     struct cli_upload *to, struct err *e)
{
    struct reader r = reader_of(layer);
    const int rc = cli_upload_blob(to, &blob->digest, blob->size, reader_read, &r, e);

    reader_release(&r);
    return rc;
}

static int hash_layer(const struct cli_layer *layer, struct digest_ctx *hash,
                      struct image_blob *ret, struct err *e)
{
    AUTO_MEM char *piece = mem_alloc(CHUNK);
    struct reader r = reader_of(layer);
    ssize_t n;

    for (ret->size = 0; (n = reader_read(&r, piece, CHUNK, e)) > 0; ret->size += (uint64_t)n) {
        digest_ctx_update(hash, piece, (size_t)n);
    }
    digest_ctx_final(hash, &ret->digest);
    reader_release(&r);
    return (int)n;
}

/* ---- the digest cache: a file of CACHE_SLOTS hash slots; a collision overwrites ---- */

struct slot {
    uint8_t key[32], digest[32];
    uint64_t size;
    uint8_t check[8]; /* checksum of the other members, to detect a torn write */
};

/* Was the file last changed long enough ago that its metadata (the stamp) will show any further
 * change? A file that was written a moment ago could be written again within the same timestamp
 * tick. */
static bool has_settled(const struct cli_file_stamp *stamp, int64_t now_us)
{
    const int64_t tick_us = stamp->ctime_ns % 1000000000 != 0 ? 50000 : 2000000;
    return stamp->ctime_ns / 1000 < now_us - tick_us;
}

/* Computes the layer's key in the digest cache: a hash of everything that its tar file depends on,
 * with the files' metadata in place of their contents. Returns false if the layer is too small to
 * cache, or a file has changed too recently. */
static bool key_make(const struct cli_layer *layer, struct digest_ctx *hash, struct digest *ret)
{
    const struct cli_folder *f = layer->folder;
    const int64_t now_us = sys_wall_us();
    uint64_t bytes = 0;
    bool settled = true;

    digest_ctx_update(hash, FORMAT, sizeof FORMAT);
    digest_ctx_update(hash, layer->at.p, layer->at.n);
    for (size_t i = 0; i < cli_folder_len(f); i++) {
        const struct cli_entry *x = cli_folder_at(f, i);
        const uint64_t numbers[] = { 0, x->type, x->mode, x->path_len, x->link_len };
        if ((x->layers & layer->layer) != 0) {
            digest_ctx_update(hash, numbers, sizeof numbers);
            digest_ctx_update(hash, &x->stamp, sizeof x->stamp);
            digest_ctx_update(hash, cli_folder_path(f, x).p, x->path_len + 1 + x->link_len);
            bytes += USTAR_BLOCK + x->stamp.size;
            settled = settled && has_settled(&x->stamp, now_us);
        }
    }
    digest_ctx_final(hash, ret);
    return settled && bytes >= CACHED_BYTES_MIN;
}

/* Opens the cache file. Returns -1 if that fails, in which case layers are just hashed again. */
static int cache_open(void)
{
    AUTO_BUF struct buf path = BUF_INIT(PATH_MAX);
    const char *base = cli_variable("XDG_CACHE_HOME");
    const char *home = cli_variable("HOME");
    struct stat st;

    if (base == NULL && home == NULL) {
        return -1;
    }
    (void)buf_addf(&path, base != NULL ? "%s/agent" : "%s/.cache/agent",
                   base != NULL ? base : home);
    if (buf_error(&path) != 0 || sys_mkdirs(AT_FDCWD, buf_cstr(&path), 0700, NULL) != 0 ||
        buf_adds(&path, "/layers") != 0) {
        return -1;
    }
    AUTO_FD int fd = open(buf_cstr(&path), O_RDWR | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600);
    /* Do not trust a cache that another user owns: it could name any blob as the layer. */
    return fd >= 0 && fstat(fd, &st) == 0 && st.st_uid == geteuid() ? fd_take(&fd) : -1;
}

static struct slot slot_of(const struct digest *key, const struct image_blob *blob,
                           struct digest_ctx *hash)
{
    struct slot s = { .size = blob->size };
    struct digest check;

    memcpy(s.key, key->b, sizeof s.key);
    memcpy(s.digest, blob->digest.b, sizeof s.digest);
    digest_ctx_update(hash, &s, sizeof s);
    digest_ctx_final(hash, &check);
    memcpy(s.check, check.b, sizeof s.check);
    return s;
}

int cli_layer_measure(const struct cli_layer *layer, struct image_blob *ret, struct err *e)
{
    AUTO_DIGEST_CTX struct digest_ctx *hash = digest_ctx_new(DIGEST_SHA256);
    struct digest key;
    struct slot found;

    AUTO_FD int cache = key_make(layer, hash, &key) ? cache_open() : -1;
    const uint64_t at = ((uint64_t)key.b[0] << 8 | key.b[1]) % CACHE_SLOTS * sizeof found;
    if (cache >= 0 && sys_pread_full(cache, &found, sizeof found, at) == sizeof found) {
        *ret = (struct image_blob){ .digest = { .algo = DIGEST_SHA256 }, .size = found.size };
        memcpy(ret->digest.b, found.digest, sizeof found.digest);
        const struct slot valid = slot_of(&key, ret, hash);
        if (memcmp(&found, &valid, sizeof found) == 0) {
            return 0;
        }
    }
    const int rc = hash_layer(layer, hash, ret, e);
    if (rc == 0 && cache >= 0) {
        found = slot_of(&key, ret, hash);
        (void)sys_pwrite_full(cache, &found, sizeof found, at);
    }
    return rc;
}
