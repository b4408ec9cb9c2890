/* Blobs are files named by their digest. A file gets that name only after its bytes were hashed and
 * synced, and the database row is written after that. So a crash can leave a file without a row,
 * which is swept later, but never a partial blob. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/image/store/store_internal.h"
#include "common/insist.h"
#include "common/share.h"
#include "common/sys/sys.h"

enum {
    BLOB_NAME_CAP = 16 + DIGEST_TEXT_CAP,
};

/* Writes the blob's directory, "sha256/ab", and its path, "sha256/ab/<hex>". */
static void blob_name(const struct digest *d, char dir[16], char name[BLOB_NAME_CAP])
{
    const char *hex = DIGEST_HEX_TEXT(d);
    snprintf(dir, 16, "%s/%.2s", digest_algo_name(d->algo), hex);
    snprintf(name, BLOB_NAME_CAP, "%s/%s", dir, hex);
}

int image_blobs_init(struct image_store *s, struct err *e)
{
    char path[4096];
    snprintf(path, sizeof(path), "%s/blobs", s->opt.data_dir);
    int r = sys_mkdirs(AT_FDCWD, path, 0700, e);
    if (r < 0) {
        return r;
    }
    /* Without O_NOFOLLOW, because root may have made the directory a symbolic link. */
    s->blobs = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (s->blobs < 0) {
        return err_set(e, -errno, "cannot open '%s'", path);
    }
    /* Discard the uploads that an earlier agent process left unfinished. */
    r = sys_remove_tree(s->blobs, "uploads", e);
    static const char *const dirs[] = { "uploads", "sha256", "sha512" };
    for (size_t i = 0; r == 0 && i < ARRAY_LEN(dirs); i++) {
        r = sys_mkdirs(s->blobs, dirs[i], 0700, e);
    }
    if (r < 0) {
        return r;
    }
    s->uploads = sys_open_dir(s->blobs, "uploads", false);
    return s->uploads < 0 ? err_set(e, s->uploads, "cannot open '%s/uploads'", path) : 0;
}

int image_upload_create(struct image_store *s, char ret_name[IMAGE_UPLOAD_NAME_CAP], int *ret_fd,
                        struct err *e)
{
    uint8_t id[IMAGE_SESSION_LEN / 2];
    sys_random(id, sizeof(id));
    str_hex(ret_name, id, sizeof(id));
    int fd = openat(s->uploads, ret_name, O_RDWR | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC, 0600);
    if (fd < 0) {
        return err_set(e, -errno, "cannot create an upload's file");
    }
    *ret_fd = fd;
    return 0;
}

void image_upload_remove(struct image_store *s, const char *name)
{
    (void)unlinkat(s->uploads, name, 0);
}

/* Opens the blob's directory. A missing directory is created, and its parent is synced. */
static int blob_dir(struct image_store *s, const char *name, int *ret_fd, struct err *e)
{
    int fd = sys_open_dir(s->blobs, name, false);
    if (fd == -ENOENT) {
        char algo[16];
        snprintf(algo, sizeof(algo), "%.6s", name);
        int r = sys_mkdirs(s->blobs, name, 0700, e);
        if (r < 0) {
            return r;
        }
        int AUTO_FD parent = sys_open_dir(s->blobs, algo, false);
        r = parent < 0 ? parent : sys_fsync_dir(parent);
        if (r < 0) {
            return err_set(e, r, "cannot sync the blob directory '%s'", algo);
        }
        fd = sys_open_dir(s->blobs, name, false);
    }
    if (fd < 0) {
        return err_set(e, fd, "cannot open the blob directory '%s'", name);
    }
    *ret_fd = fd;
    return 0;
}

/* Records the blob in the database, and adds it to the repository `repo` unless that is NULL. The
 * caller holds the lock. */
static int record(struct image_store *s, const char *digest, uint64_t size, const char *repo,
                  struct err *e)
{
    int64_t now = sys_wall_us();
    struct image_db *db = &s->db;
    sqlite3_stmt *q = image_db_query(db, "INSERT INTO blobs(digest, size, added) VALUES(?1, ?2, ?3)"
                                         " ON CONFLICT(digest) DO NOTHING");
    image_db_text(q, 1, digest);
    image_db_int(q, 2, (int64_t)size);
    image_db_int(q, 3, now);
    int r = image_db_run(db, q, e);
    bool added = r == 0 && sqlite3_changes(db->handle) > 0;
    if (r == 0 && !added) {
        /* The blob was already stored. Restart the time for which an unreferenced blob is kept, so
         * that it survives until its new manifest is stored. */
        q = image_db_query(db, "UPDATE blobs SET added = ?2 WHERE digest = ?1");
        image_db_text(q, 1, digest);
        image_db_int(q, 2, now);
        r = image_db_run(db, q, e);
    }
    if (r == 0 && repo != NULL) {
        int64_t id = image_db_repo(db, repo, true, e);
        q = image_db_query(db, "INSERT INTO links(repo, digest, added) VALUES(?1, ?2, ?3)"
                               " ON CONFLICT(repo, digest) DO UPDATE SET added = ?3");
        image_db_int(q, 1, id);
        image_db_text(q, 2, digest);
        image_db_int(q, 3, now);
        r = id < 0 ? (int)id : image_db_run(db, q, e);
    }
    if (added && r == 0) {
        image_store_add_stats(s, 1, (int64_t)size);
    }
    return r;
}

/* Removes a blob's file after a failed commit, unless the database already lists the blob. The file
 * would otherwise waste space until the next start, probably on a full disk. The caller holds the
 * lock. */
static void unname(struct image_store *s, const struct digest *d, const char *text)
{
    sqlite3_stmt AUTO_QUERY *q = image_db_query(&s->db, "SELECT 1 FROM blobs WHERE digest = ?1");
    image_db_text(q, 1, text);
    if (image_db_step(&s->db, q, NULL) == 0) {
        image_blob_unlink(s, d);
    }
}

/* Renames a synced upload to the blob d, and records it. The caller holds the lock, so that garbage
 * collection never sees the file without its row. */
static int publish_upload(struct image_store *s, const char *name, const struct digest *d,
                          uint64_t size, const char *repo, struct err *e)
{
    char dir[16];
    char path[BLOB_NAME_CAP];
    int AUTO_FD dirfd = -1;
    blob_name(d, dir, path);
    const char *text = DIGEST_TEXT(d);
    int r = blob_dir(s, dir, &dirfd, e);
    if (r < 0) {
        return r;
    }
    if (renameat(s->uploads, name, s->blobs, path) < 0) {
        return err_set(e, -errno, "cannot rename a blob into place in the image store");
    }
    r = sys_fsync_dir(dirfd);
    r = r < 0 ? err_set(e, r, "cannot sync the blob directory '%s'", dir)
              : image_db_begin(&s->db, e);
    if (r == 0) {
        r = image_db_end(&s->db, record(s, text, size, repo, e), e);
    }
    if (r < 0) {
        unname(s, d, text);
    }
    return r;
}

static int sync_upload(int fd, struct err *e)
{
    return fsync(fd) == 0 ? 0 : err_set(e, -errno, "cannot sync a blob of an image to disk");
}

int image_upload_commit(struct image_store *s, const char *name, int fd, const struct digest *d,
                        uint64_t size, const char *repo, struct err *e)
{
    int r = sync_upload(fd, e);
    if (r == 0) {
        pthread_mutex_lock(&s->lock);
        r = publish_upload(s, name, d, size, repo, e);
        pthread_mutex_unlock(&s->lock);
    }
    return r;
}

int image_blob_write(struct image_store *s, const struct digest *d, const void *p, size_t n,
                     struct err *e)
{
    char name[IMAGE_UPLOAD_NAME_CAP];
    int AUTO_FD fd = -1;
    int r = image_upload_create(s, name, &fd, e);
    if (r < 0) {
        return r;
    }
    r = sys_write_full(fd, p, n);
    r = r < 0 ? err_set(e, r, "cannot write a blob of an image to disk") : sync_upload(fd, e);
    r = r < 0 ? r : publish_upload(s, name, d, n, NULL, e);
    if (r < 0) {
        image_upload_remove(s, name);
    }
    return r;
}

void image_blob_unlink(struct image_store *s, const struct digest *d)
{
    char dir[16];
    char path[BLOB_NAME_CAP];
    blob_name(d, dir, path);
    (void)unlinkat(s->blobs, path, 0);
}

bool image_blob_is_lost(const struct image_store *s, const char *digest, uint64_t size)
{
    char dir[16];
    char path[BLOB_NAME_CAP];
    struct digest d;
    struct stat st;
    if (digest_parse(str_of(digest), &d, NULL) != 0) {
        return false;
    }
    blob_name(&d, dir, path);
    return fstatat(s->blobs, path, &st, AT_SYMLINK_NOFOLLOW) == 0 ? (uint64_t)st.st_size != size
                                                                  : errno == ENOENT;
}

int image_store_blob_open(struct image_store *s, const struct digest *d, uint64_t *ret_size)
{
    char dir[16];
    char path[BLOB_NAME_CAP];
    struct stat st;
    if (d->algo == DIGEST_NONE) {
        return -ENOENT;
    }
    blob_name(d, dir, path);
    int fd = openat(s->blobs, path, O_RDONLY | O_NOFOLLOW | O_CLOEXEC);
    if (fd < 0) {
        return -errno;
    }
    if (fstat(fd, &st) < 0 || !S_ISREG(st.st_mode)) {
        fd_close(fd);
        return -ENOENT;
    }
    if (ret_size != NULL) {
        *ret_size = (uint64_t)st.st_size;
    }
    return fd;
}

int image_blob_load(struct image_store *s, const struct digest *d, size_t max, struct buf *out,
                    struct err *e)
{
    uint64_t size = 0;
    struct digest got;
    const char *text = DIGEST_TEXT(d);
    int AUTO_FD fd = image_store_blob_open(s, d, &size);
    if (fd < 0) {
        return err_say(e, fd, "blob %s is not on this node", text);
    }
    if (size > max) {
        return err_say(e, -E2BIG, "blob %s has %llu bytes; at most %zu are allowed", text,
                       (unsigned long long)size, max);
    }
    char *p = buf_reserve(out, (size_t)size);
    if (p == NULL) {
        return err_set(e, -ENOBUFS, "cannot read blob %s", text);
    }
    ssize_t n = sys_read_full(fd, p, (size_t)size);
    if (n < 0) {
        return err_set(e, (int)n, "cannot read blob %s", text);
    }
    buf_grow(out, (size_t)n);
    digest_of(d->algo, p, (size_t)n, &got);
    return digest_eq(&got, d) ? 0 : err_say(e, -EBADMSG, "blob %s is damaged on disk", text);
}

/* ---- blobs in repositories ---- */

/* Looks up a blob in a repository. The caller holds the lock. */
static int find_link(struct image_store *s, const char *repo, const char *digest,
                     uint64_t *ret_size, struct err *e)
{
    struct image_db *db = &s->db;
    int64_t now = sys_wall_us();
    int64_t id = image_db_repo(db, repo, false, e);
    if (id < 0) {
        return (int)id;
    }
    sqlite3_stmt AUTO_QUERY *q =
        image_db_query(db, "SELECT b.size, l.added FROM links l JOIN blobs b USING(digest)"
                           " WHERE l.repo = ?1 AND l.digest = ?2");
    image_db_int(q, 1, id);
    image_db_text(q, 2, digest);
    int r = image_db_step(db, q, e);
    if (r <= 0 || image_blob_is_lost(s, digest, (uint64_t)sqlite3_column_int64(q, 0))) {
        return r < 0 ? r : err_say(e, -ENOENT, "no blob %s in '%s'", digest, repo);
    }
    *ret_size = (uint64_t)sqlite3_column_int64(q, 0);
    if (now - sqlite3_column_int64(q, 1) < (int64_t)s->opt.grace_ms * 1000 / 2) {
        return 0;
    }
    /* A client that learns that the blob exists will not upload it. So restart the time for which
     * an unreferenced blob is kept, to keep it until the client's manifest arrives. A failure (a
     * full disk) is ignored, so that downloads still work. */
    sqlite3_stmt *touch =
        image_db_query(db, "UPDATE links SET added = ?3 WHERE repo = ?1 AND digest = ?2");
    image_db_int(touch, 1, id);
    image_db_text(touch, 2, digest);
    image_db_int(touch, 3, now);
    (void)image_db_run(db, touch, NULL);
    return 0;
}

int image_blob_stat(struct image_store *s, const char *repo, const struct digest *d,
                    uint64_t *ret_size, struct err *e)
{
    pthread_mutex_lock(&s->lock);
    int r = find_link(s, repo, DIGEST_TEXT(d), ret_size, e);
    pthread_mutex_unlock(&s->lock);
    return r;
}

static int mount_locked(struct image_store *s, const char *from, const char *repo,
                        const char *digest, struct err *e)
{
    uint64_t size = 0;
    if (from[0] != '\0') {
        int r = find_link(s, from, digest, &size, e);
        return r < 0 ? r : record(s, digest, size, repo, e);
    }
    sqlite3_stmt AUTO_QUERY *q =
        image_db_query(&s->db, "SELECT size FROM blobs WHERE digest = ?1"
                               " AND EXISTS(SELECT 1 FROM links l WHERE l.digest = ?1)");
    image_db_text(q, 1, digest);
    int r = image_db_step(&s->db, q, e);
    if (r <= 0 || image_blob_is_lost(s, digest, (uint64_t)sqlite3_column_int64(q, 0))) {
        return r < 0 ? r : err_say(e, -ENOENT, "no blob %s on this node", digest);
    }
    return record(s, digest, (uint64_t)sqlite3_column_int64(q, 0), repo, e);
}

int image_blob_mount(struct image_store *s, const char *from, const char *repo,
                     const struct digest *d, struct err *e)
{
    char text[DIGEST_TEXT_CAP];
    pthread_mutex_lock(&s->lock);
    int r = image_db_begin(&s->db, e);
    if (r == 0) {
        r = image_db_end(&s->db, mount_locked(s, from, repo, digest_format(d, text), e), e);
    }
    pthread_mutex_unlock(&s->lock);
    return r;
}

static int delete_link(struct image_store *s, const char *repo, const char *digest, struct err *e)
{
    int64_t id = image_db_repo(&s->db, repo, false, e);
    if (id < 0) {
        return (int)id;
    }
    sqlite3_stmt *q = image_db_query(&s->db, "DELETE FROM links WHERE repo = ?1 AND digest = ?2");
    image_db_int(q, 1, id);
    image_db_text(q, 2, digest);
    int r = image_db_run(&s->db, q, e);
    if (r == 0 && sqlite3_changes(s->db.handle) == 0) {
        r = err_say(e, -ENOENT, "no blob %s in '%s'", digest, repo);
    }
    return r;
}

int image_blob_delete(struct image_store *s, const char *repo, const struct digest *d,
                      struct err *e)
{
    pthread_mutex_lock(&s->lock);
    int r = delete_link(s, repo, DIGEST_TEXT(d), e);
    pthread_mutex_unlock(&s->lock);
    return r;
}

static int prefix_bytes(struct image_store *s, const char *prefix, uint64_t *ret, struct err *e)
{
    sqlite3_stmt AUTO_QUERY *q = image_db_query(
        &s->db, "SELECT coalesce(sum(size), 0) FROM blobs WHERE digest IN (SELECT l.digest FROM"
                " repos r JOIN links l ON l.repo = r.id WHERE r.name GLOB ?1 || '*')");
    image_db_text(q, 1, prefix);
    const int r = image_db_step(&s->db, q, e);
    *ret = r == 1 ? (uint64_t)sqlite3_column_int64(q, 0) : 0;
    return r < 0 ? r : 0;
}

/* The SQL function is_kept(digest): is the manifest exempt from eviction? */
static void answer_is_kept(sqlite3_context *ctx, int argc, sqlite3_value **argv)
{
    struct image_store *s = sqlite3_user_data(ctx);
    const char *digest = (const char *)sqlite3_value_text(argv[0]);

    sqlite3_result_int(ctx, digest != NULL && (image_store_is_pinned(s, digest) ||
                                               image_store_is_protected(s, digest)));
}

/* Sums the blobs outside the prefix that no eviction would remove now (image_store_collect()). */
static int count_kept_bytes(struct image_store *s, const char *prefix, uint64_t *ret, struct err *e)
{
    if (!s->has_is_kept && sqlite3_create_function(s->db.handle, "is_kept", 1, SQLITE_UTF8, s,
                                                   answer_is_kept, NULL, NULL) != SQLITE_OK) {
        return err_set(e, -ENOMEM, "cannot measure the image store");
    }
    s->has_is_kept = true;
    sqlite3_stmt AUTO_QUERY *q = image_db_query(
        &s->db, "WITH RECURSIVE kept(digest) AS ("
                " SELECT digest FROM holds WHERE pushed >= ?2 OR used >= ?2 OR is_kept(digest)"
                " UNION SELECT r.digest FROM kept k JOIN refs r ON r.manifest = k.digest"
                "  WHERE r.kind <> 4)"
                " SELECT coalesce(sum(size), 0) FROM blobs WHERE digest IN ("
                " SELECT digest FROM kept UNION SELECT digest FROM links WHERE added >= ?2"
                " EXCEPT SELECT l.digest FROM repos r JOIN links l ON l.repo = r.id"
                "  WHERE r.name GLOB ?1 || '*')");
    image_db_text(q, 1, prefix);
    image_db_int(q, 2, image_store_get_grace_start_us(s));
    const int r = image_db_step(&s->db, q, e);
    *ret = r == 1 ? (uint64_t)sqlite3_column_int64(q, 0) : 0;
    return r < 0 ? r : 0;
}

int image_store_share(struct image_store *s, const char *prefix, uint64_t n, struct err *e)
{
    struct image_store_stats stats;
    uint64_t held = 0;
    uint64_t others = 0;

    image_store_stats(s, &stats);
    uint64_t most = share_left(stats.limit_bytes, 0, 0);
    if (prefix[0] == '\0' || stats.limit_bytes == 0 || (n <= most && stats.bytes <= most - n)) {
        return 0;
    }
    pthread_mutex_lock(&s->lock);
    int r = prefix_bytes(s, prefix, &held, e);
    r = r == 0 ? count_kept_bytes(s, prefix, &others, e) : r;
    pthread_mutex_unlock(&s->lock);
    most = share_left(stats.limit_bytes, others, 0);
    return r != 0 || (n <= most && held <= most - n)
               ? r
               : err_say(e, -ENOSPC,
                         "'%s' has used up its share of the image store (%llu of %llu bytes)",
                         prefix, (unsigned long long)held, (unsigned long long)most);
}

int image_store_room(struct image_store *s, uint64_t there, uint64_t n, struct err *e)
{
    pthread_mutex_lock(&s->brief);
    const uint64_t min_free_bytes = s->min_free_bytes;
    pthread_mutex_unlock(&s->brief);
    const struct disk_budget disk = sys_read_disk_budget(s->blobs, min_free_bytes);
    const uint64_t room = disk_budget_compute_room(disk);
    /* Nothing is evicted for a blob that could never fit beside its unpacked files. */
    if (n > room / IMAGE_UNPACKED_FACTOR && n <= disk_budget_compute_largest_room(disk) / 2) {
        pthread_mutex_lock(&s->brief);
        s->stats.shortages_total++;
        s->stats.shortage_bytes = n * IMAGE_UNPACKED_FACTOR;
        pthread_mutex_unlock(&s->brief);
    }
    if (n > room) {
        return err_say(e, -ENOSPC, "the disk of the image store is full");
    }
    n += there;
    if (!image_store_is_over(s, n)) {
        return 0;
    }
    struct image_store_stats stats;
    image_store_stats(s, &stats);
    if (n <= stats.limit_bytes) { /* evict nothing for a blob that could never fit */
        struct image_pruned pruned;
        int r = image_store_collect(s, false, n, &pruned, e);
        if (r < 0 || !image_store_is_over(s, n)) {
            return r;
        }
        image_store_stats(s, &stats);
    }
    return err_say(e, -ENOSPC, "the image store is full (%llu of %llu bytes)",
                   (unsigned long long)stats.bytes, (unsigned long long)stats.limit_bytes);
}
