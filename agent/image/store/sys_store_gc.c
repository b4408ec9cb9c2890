/*
 * Garbage collection of the store. There are three rules:
 *
 *   - A manifest's rows are removed when no repository holds it, no index lists it, and it is not
 *     pinned.
 *   - A blob is removed when no manifest refers to it, no fetch has pinned it, and no client has
 *     pushed, mounted or requested it within the grace time (that client may be about to push a
 *     manifest for it).
 *   - The blobs of a removed manifest get no further grace time: storing the manifest has zeroed
 *     the timestamps of their links, and removing it zeroes those of the blobs.
 *
 * Rows are removed first, then files, under one lock. A crash in between leaves files without rows,
 * which image_store_sweep() removes at the next start.
 */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/image/store/store_internal.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { BATCH = 256 };

struct digest_list {
    char v[BATCH][DIGEST_TEXT_CAP];
    uint64_t size[BATCH];
    size_t n;
};

static int run_text(struct image_store *s, const char *sql, const char *text, struct err *e)
{
    sqlite3_stmt *q = image_db_query(&s->db, sql);
    image_db_text(q, 1, text);
    return image_db_run(&s->db, q, e);
}

/* Returns 1 if the query finds a row, 0 if not, or -Exxx. */
static int exists(struct image_store *s, const char *sql, int64_t repo, const char *text,
                  struct err *e)
{
    sqlite3_stmt AUTO_QUERY *q = image_db_query(&s->db, sql);
    image_db_text(q, 1, text);
    if (repo > 0) {
        image_db_int(q, 2, repo);
    }
    return image_db_step(&s->db, q, e);
}

int image_manifest_drop(struct image_store *s, const char *digest, struct err *e)
{
    int r = exists(s, "SELECT 1 FROM holds WHERE digest = ?1", 0, digest, e);
    if (r == 0) {
        r = exists(s, "SELECT 1 FROM refs WHERE digest = ?1 AND kind = 3", 0, digest, e);
    }
    if (r != 0 || image_store_is_pinned(s, digest)) {
        return r < 0 ? r : 0;
    }
    static const char *const steps[] = {
        ("UPDATE blobs SET added = 0 WHERE digest = ?1 OR digest IN"
         " (SELECT digest FROM refs WHERE manifest = ?1)"),
        "DELETE FROM refs WHERE manifest = ?1",
        "DELETE FROM manifests WHERE digest = ?1",
    };
    for (size_t i = 0; r == 0 && i < ARRAY_LEN(steps); i++) {
        r = run_text(s, steps[i], digest, e);
    }
    return r;
}

static int list_texts(struct image_store *s, sqlite3_stmt *q, struct digest_list *list,
                      struct err *e)
{
    list->n = 0;
    while (list->n < BATCH) {
        int r = image_db_step(&s->db, q, e);
        if (r <= 0) {
            return r;
        }
        if (str_copy(list->v[list->n], DIGEST_TEXT_CAP, str_of(image_db_column_text(q, 0))) < 0) {
            return -EIO;
        }
        list->size[list->n] = (uint64_t)sqlite3_column_int64(q, 1);
        list->n++;
    }
    return 0;
}

/* Lists the manifests of an index, except those that a client has pushed after the index and within
 * the grace time: that client may be about to push another index for them. */
static int list_children(struct image_store *s, int64_t repo, const char *digest,
                         struct digest_list *list, struct err *e)
{
    sqlite3_stmt AUTO_QUERY *q = image_db_query(
        &s->db, "SELECT digest, 0 FROM refs r WHERE manifest = ?1 AND kind = 3"
                " AND NOT EXISTS(SELECT 1 FROM holds child JOIN holds parent USING(repo)"
                "  WHERE repo = ?2 AND child.digest = r.digest AND parent.digest = ?1"
                "  AND child.pushed > max(parent.pushed, ?3)) LIMIT 256");
    image_db_text(q, 1, digest);
    image_db_int(q, 2, repo);
    image_db_int(q, 3, image_store_get_grace_start_us(s));
    return list_texts(s, q, list, e);
}

/* Removes a manifest from the repository unless it has a tag there or is pinned. For an index, does
 * the same for the manifests that no other index lists. The caller holds the lock. */
static int let_go(struct image_store *s, int64_t repo, const char *digest, unsigned depth,
                  struct err *e)
{
    int r = exists(s, "SELECT 1 FROM tags WHERE digest = ?1 AND repo = ?2", repo, digest, e);
    if (r == 0 && depth > 0) {
        r = exists(s, "SELECT 1 FROM refs WHERE digest = ?1 AND kind = 3", 0, digest, e);
    }
    if (r != 0 || image_store_is_pinned(s, digest)) {
        return r < 0 ? r : 0;
    }
    struct digest_list AUTO_MEM *children = mem_alloc(sizeof(*children));
    r = list_children(s, repo, digest, children, e);
    if (r == 0) {
        sqlite3_stmt *q =
            image_db_query(&s->db, "DELETE FROM holds WHERE repo = ?1 AND digest = ?2");
        image_db_int(q, 1, repo);
        image_db_text(q, 2, digest);
        r = image_db_run(&s->db, q, e);
    }
    if (r == 0) {
        r = image_manifest_drop(s, digest, e);
    }
    for (size_t i = 0; r == 0 && depth < IMAGE_INDEX_DEPTH_MAX && i < children->n; i++) {
        r = let_go(s, repo, children->v[i], depth + 1, e);
    }
    return r;
}

/* ---- blobs ---- */

static int list_dead(struct image_store *s, const char *after, struct digest_list *list,
                     struct err *e)
{
    sqlite3_stmt AUTO_QUERY *q = image_db_query(
        &s->db, "SELECT digest, size FROM blobs b WHERE added < ?1"
                " AND NOT EXISTS(SELECT 1 FROM manifests m WHERE m.digest = b.digest)"
                " AND NOT EXISTS(SELECT 1 FROM refs r WHERE r.digest = b.digest AND r.kind <> 4)"
                " AND NOT EXISTS(SELECT 1 FROM links l WHERE l.digest = b.digest"
                "  AND l.added >= ?1) AND digest > ?2 ORDER BY digest LIMIT 256");
    image_db_int(q, 1, image_store_get_grace_start_us(s));
    image_db_text(q, 2, after);
    return list_texts(s, q, list, e);
}

/* Takes the blobs that a fetch has pinned out of the list. */
static void skip_pinned(struct image_store *s, struct digest_list *list)
{
    size_t kept = 0;
    for (size_t i = 0; i < list->n; i++) {
        if (!image_store_is_pinned(s, list->v[i])) {
            memmove(list->v[kept], list->v[i], sizeof(list->v[i]));
            list->size[kept++] = list->size[i];
        }
    }
    list->n = kept;
}

static int delete_rows(struct image_store *s, const struct digest_list *list, struct err *e)
{
    int r = image_db_begin(&s->db, e);
    if (r < 0) {
        return r;
    }
    for (size_t i = 0; r == 0 && i < list->n; i++) {
        r = run_text(s, "DELETE FROM blobs WHERE digest = ?1", list->v[i], e);
        if (r == 0) {
            r = run_text(s, "DELETE FROM links WHERE digest = ?1", list->v[i], e);
        }
    }
    return image_db_end(&s->db, r, e);
}

/* Removes unreferenced blobs past their grace time. The caller holds the lock, and has no open
 * transaction. */
static int remove_dead(struct image_store *s, struct image_pruned *ret, struct err *e)
{
    struct digest_list AUTO_MEM *list = mem_alloc(sizeof(*list));
    char after[DIGEST_TEXT_CAP] = "";
    for (bool has_more = true; has_more;) {
        int r = list_dead(s, after, list, e);
        if (r == 0) {
            has_more = list->n == BATCH;
            if (has_more) {
                memcpy(after, list->v[BATCH - 1], sizeof(after));
            }
            skip_pinned(s, list);
            r = delete_rows(s, list, e);
        }
        if (r < 0) {
            return r;
        }
        for (size_t i = 0; i < list->n; i++) {
            struct digest d;
            if (digest_parse(str_of(list->v[i]), &d, NULL) == 0) {
                image_blob_unlink(s, &d);
            }
            image_store_add_stats(s, -1, -(int64_t)list->size[i]);
            ret->blobs++;
            ret->bytes += list->size[i];
        }
    }
    return 0;
}

/* ---- images ---- */

struct candidate {
    int64_t repo;
    char digest[DIGEST_TEXT_CAP];
};

/* Picks the query's first manifest that is not pinned. Those given to image_store_protect() are
 * skipped too, unless a user asked for the deletion (by_user). Returns 1 if one was found, 0 if
 * not, or -Exxx. */
static int pick(struct image_store *s, sqlite3_stmt *q, bool by_user, struct candidate *ret,
                struct err *e)
{
    int r;
    while ((r = image_db_step(&s->db, q, e)) == 1) {
        ret->repo = sqlite3_column_int64(q, 0);
        if (str_copy(ret->digest, sizeof(ret->digest), str_of(image_db_column_text(q, 1))) < 0) {
            return -EIO;
        }
        if (!image_store_is_pinned(s, ret->digest) &&
            (by_user || !image_store_is_protected(s, ret->digest))) {
            return 1;
        }
    }
    return r;
}

static int pick_untagged(struct image_store *s, struct candidate *ret, struct err *e)
{
    /* Select old manifests that have no tag and that no index lists. One that is attached to
     * another manifest, its "subject" (as a signature is), stays as long as that one does. A
     * recently used manifest stays too: a run that was queued before the tag moved still needs it.
     */
    sqlite3_stmt AUTO_QUERY *q = image_db_query(
        &s->db, "SELECT h.repo, h.digest FROM holds h WHERE h.pushed < ?1 AND h.used < ?1"
                " AND NOT EXISTS(SELECT 1 FROM tags t WHERE t.repo = h.repo"
                "  AND t.digest = h.digest)"
                " AND NOT EXISTS(SELECT 1 FROM refs r WHERE r.digest = h.digest AND r.kind = 3)"
                " AND NOT EXISTS(SELECT 1 FROM manifests m JOIN manifests o"
                "  ON o.digest = m.subject WHERE m.digest = h.digest)");
    image_db_int(q, 1, image_store_get_grace_start_us(s));
    return pick(s, q, false, ret, e);
}

static int pick_least_used(struct image_store *s, struct candidate *ret, struct err *e)
{
    sqlite3_stmt AUTO_QUERY *q = image_db_query(
        &s->db, "SELECT h.repo, h.digest FROM holds h WHERE h.pushed < ?1 AND h.used < ?1"
                " AND NOT EXISTS(SELECT 1 FROM refs r WHERE r.digest = h.digest AND r.kind = 3)"
                " ORDER BY h.used, h.digest");
    image_db_int(q, 1, image_store_get_grace_start_us(s));
    return pick(s, q, false, ret, e);
}

/* Removes the manifest c and its tags from its repository. The caller holds the lock. */
static int evict(struct image_store *s, const struct candidate *c, struct err *e)
{
    int r = image_db_begin(&s->db, e);
    if (r < 0) {
        return r;
    }
    sqlite3_stmt *q = image_db_query(&s->db, "DELETE FROM tags WHERE repo = ?1 AND digest = ?2");
    image_db_int(q, 1, c->repo);
    image_db_text(q, 2, c->digest);
    r = image_db_run(&s->db, q, e);
    if (r == 0) {
        r = let_go(s, c->repo, c->digest, 0, e);
    }
    return image_db_end(&s->db, r, e);
}

bool image_store_is_over(struct image_store *s, uint64_t room)
{
    struct image_store_stats stats;
    image_store_stats(s, &stats);
    return stats.limit_bytes > 0 &&
           (stats.bytes > stats.limit_bytes || room > stats.limit_bytes - stats.bytes);
}

/* Removes the manifests that no repository or index has any more, which had stayed only because
 * they were pinned. Also removes empty repositories. The caller holds the lock. */
static int tidy(struct image_store *s, struct err *e)
{
    struct digest_list AUTO_MEM *list = mem_alloc(sizeof(*list));
    int r = image_db_begin(&s->db, e);
    if (r < 0) {
        return r;
    }
    {
        sqlite3_stmt AUTO_QUERY *q = image_db_query(
            &s->db, "SELECT digest, 0 FROM manifests m"
                    " WHERE NOT EXISTS(SELECT 1 FROM holds h WHERE h.digest = m.digest)"
                    " AND NOT EXISTS(SELECT 1 FROM refs r WHERE r.digest = m.digest"
                    "  AND r.kind = 3)");
        r = list_texts(s, q, list, e);
    }
    for (size_t i = 0; r == 0 && i < list->n; i++) {
        r = image_manifest_drop(s, list->v[i], e);
    }
    if (r == 0) {
        sqlite3_stmt *q = image_db_query(
            &s->db, "DELETE FROM repos WHERE"
                    " NOT EXISTS(SELECT 1 FROM holds h WHERE h.repo = repos.id)"
                    " AND NOT EXISTS(SELECT 1 FROM links l WHERE l.repo = repos.id)");
        r = image_db_run(&s->db, q, e);
    }
    return image_db_end(&s->db, r, e);
}

/* Returns true once grace_ms has passed since the store was opened; only then may images be
 * evicted. Pins (image_store_pin()) are kept in memory only, so after a restart their users need
 * this time to set them again. */
static bool settled(const struct image_store *s)
{
    return sys_mono_ms() - s->started_ms >= s->opt.grace_ms;
}

static int collect_images(struct image_store *s, bool untagged, uint64_t room,
                          struct image_pruned *ret, struct err *e)
{
    struct candidate c;
    int r = tidy(s, e);
    while (r == 0 && untagged && (r = pick_untagged(s, &c, e)) == 1) {
        r = evict(s, &c, e);
        ret->images++;
    }
    if (r == 0) {
        r = remove_dead(s, ret, e);
    }
    while (r == 0 && image_store_is_over(s, room) && (r = pick_least_used(s, &c, e)) == 1) {
        r = evict(s, &c, e);
        ret->images++;
        if (r == 0) {
            r = remove_dead(s, ret, e);
        }
    }
    return r;
}

static int collect_locked(struct image_store *s, bool untagged, uint64_t room,
                          struct image_pruned *ret, struct err *e)
{
    int r = settled(s) ? collect_images(s, untagged, room, ret, e) : remove_dead(s, ret, e);
    return r < 0 ? r : image_store_count(s, e);
}

int image_store_collect(struct image_store *s, bool untagged, uint64_t room,
                        struct image_pruned *ret, struct err *e)
{
    struct image_pruned pruned = { 0 };
    pthread_mutex_lock(&s->lock);
    int r = collect_locked(s, untagged, room, &pruned, e);
    pthread_mutex_unlock(&s->lock);
    if (r == 0) {
        *ret = pruned;
    }
    return r;
}

/* ---- deleting one image ---- */

/* Finds the next manifest of the repository that matches ref. Returns 1 if found, 0 if not, or
 * -Exxx. */
static int next_of_ref(struct image_store *s, int64_t repo, const struct image_ref *ref,
                       struct candidate *ret, struct err *e)
{
    static const char by_tag[] = "SELECT repo, digest FROM tags WHERE repo = ?1 AND tag = ?2";
    static const char by_digest[] =
        "SELECT repo, digest FROM holds WHERE repo = ?1 AND digest = ?2";
    /* Skip manifests that an index of this repository lists: they are removed with that index.
     * Indexes of other repositories do not count. */
    static const char any[] = "SELECT repo, digest FROM holds h WHERE repo = ?1 AND NOT EXISTS"
                              "(SELECT 1 FROM refs r JOIN holds o ON o.digest = r.manifest"
                              "  WHERE r.digest = h.digest AND r.kind = 3 AND o.repo = ?1)";
    char text[DIGEST_TEXT_CAP];
    bool has_digest = ref->digest.algo != DIGEST_NONE;
    bool has_tag = ref->tag[0] != '\0';
    sqlite3_stmt AUTO_QUERY *q = image_db_query(&s->db, has_digest ? by_digest
                                                        : has_tag  ? by_tag
                                                                   : any);
    image_db_int(q, 1, repo);
    if (has_digest || has_tag) {
        image_db_text(q, 2, has_digest ? digest_format(&ref->digest, text) : ref->tag);
    }
    if (!has_digest && !has_tag) {
        return pick(s, q, true, ret, e);
    }
    int r = image_db_step(&s->db, q, e);
    if (r == 1) {
        ret->repo = repo;
        r = str_copy(ret->digest, sizeof(ret->digest), str_of(image_db_column_text(q, 1))) < 0
                ? -EIO
                : 1;
    }
    return r;
}

static int delete_tag(struct image_store *s, const struct candidate *c, const char *tag,
                      struct err *e)
{
    int r = image_db_begin(&s->db, e);
    if (r < 0) {
        return r;
    }
    sqlite3_stmt *q = image_db_query(&s->db, "DELETE FROM tags WHERE repo = ?1 AND tag = ?2");
    image_db_int(q, 1, c->repo);
    image_db_text(q, 2, tag);
    r = image_db_run(&s->db, q, e);
    if (r == 0) {
        image_store_note_untagged(s, c->repo, tag);
        r = let_go(s, c->repo, c->digest, 0, e);
    }
    return image_db_end(&s->db, r, e);
}

static int delete_locked(struct image_store *s, const struct image_ref *ref,
                         struct image_pruned *ret, struct err *e)
{
    struct candidate c;
    bool whole = ref->digest.algo == DIGEST_NONE && ref->tag[0] == '\0';
    bool by_tag = ref->digest.algo == DIGEST_NONE && !whole;
    int64_t repo = image_db_repo(&s->db, ref->repository, false, e);
    int r = repo < 0 ? (int)repo : next_of_ref(s, repo, ref, &c, e);
    if (r == 0) {
        return err_say(e, -ENOENT, "no image '%s' on this node", IMAGE_REF_TEXT(ref));
    }
    while (r == 1) {
        ret->images++;
        r = by_tag ? delete_tag(s, &c, ref->tag, e) : evict(s, &c, e);
        if (r == 0 && whole) {
            r = next_of_ref(s, repo, ref, &c, e);
        }
    }
    if (r == 0) {
        r = tidy(s, e);
    }
    if (r == 0) {
        r = remove_dead(s, ret, e);
    }
    return r < 0 ? r : image_store_count(s, e);
}

int image_store_delete_now(struct image_store *s, const struct image_ref *ref,
                           struct image_pruned *ret, struct err *e)
{
    struct image_pruned pruned = { 0 };
    pthread_mutex_lock(&s->lock);
    int r = delete_locked(s, ref, &pruned, e);
    pthread_mutex_unlock(&s->lock);
    if (r == 0) {
        *ret = pruned;
    }
    return r;
}

/* ---- database rows without a file ---- */

/* The manifest ?1, and the manifests that have ?1 as their config or as a layer. An index stays
 * when one of its platforms is lost, because a store may hold any subset of those. */
#define NEEDS_BLOB " IN (SELECT ?1 UNION SELECT manifest FROM refs WHERE digest = ?1 AND kind < 3)"

static int forget_blob(struct image_store *s, const char *digest, struct err *e)
{
    static const char *const steps[] = {
        ("DELETE FROM tags WHERE digest" NEEDS_BLOB),
        ("DELETE FROM holds WHERE digest" NEEDS_BLOB),
        ("DELETE FROM manifests WHERE digest" NEEDS_BLOB),
        ("DELETE FROM refs WHERE manifest" NEEDS_BLOB),
        "DELETE FROM links WHERE digest = ?1",
        "DELETE FROM blobs WHERE digest = ?1",
    };
    int r = 0;
    for (size_t i = 0; r == 0 && i < ARRAY_LEN(steps); i++) {
        r = run_text(s, steps[i], digest, e);
    }
    return r;
}

static int list_blobs_after(struct image_store *s, const char *after, struct digest_list *list,
                            struct err *e)
{
    sqlite3_stmt AUTO_QUERY *q =
        image_db_query(&s->db, "SELECT digest, size FROM blobs WHERE digest > ?1 ORDER BY digest");
    image_db_text(q, 1, after);
    return list_texts(s, q, list, e);
}

int image_store_forget_lost_blobs(struct image_store *s, struct err *e)
{
    char last[DIGEST_TEXT_CAP] = "";
    int lost = 0;
    struct digest_list AUTO_MEM *list = mem_alloc(sizeof(*list));
    int r = image_db_begin(&s->db, e);
    if (r < 0) {
        return r;
    }
    do {
        r = list_blobs_after(s, last, list, e);
        for (size_t i = 0; r == 0 && i < list->n; i++) {
            memcpy(last, list->v[i], sizeof(last));
            if (image_blob_is_lost(s, last, list->size[i])) {
                r = forget_blob(s, last, e);
                lost++;
            }
        }
    } while (r == 0 && list->n == BATCH);
    r = image_db_end(&s->db, r, e);
    return r < 0 ? r : lost;
}

/* ---- files without a database row ---- */

static void sweep_file(struct image_store *s, int dir, enum digest_algo algo, const char *name)
{
    char text[DIGEST_TEXT_CAP];
    struct stat st;
    int n = snprintf(text, sizeof(text), "%s:%s", digest_algo_name(algo), name);
    if (n < 0 || n >= (int)sizeof(text) || fstatat(dir, name, &st, AT_SYMLINK_NOFOLLOW) < 0 ||
        (int64_t)st.st_mtim.tv_sec * 1000000 > image_store_get_grace_start_us(s)) {
        return;
    }
    pthread_mutex_lock(&s->lock);
    if (exists(s, "SELECT 1 FROM blobs WHERE digest = ?1", 0, text, NULL) == 0) {
        (void)unlinkat(dir, name, 0);
    }
    pthread_mutex_unlock(&s->lock);
}

static void sweep_dir(struct image_store *s, enum digest_algo algo, unsigned i)
{
    char path[32];
    snprintf(path, sizeof(path), "%s/%02x", digest_algo_name(algo), i);
    int fd = sys_open_dir(s->blobs, path, false);
    DIR *d = fd >= 0 ? fdopendir(fd) : NULL;
    if (d == NULL) {
        fd_close(fd);
        return;
    }
    struct dirent *entry;
    while ((entry = readdir(d)) != NULL) {
        if (entry->d_name[0] != '.') {
            sweep_file(s, dirfd(d), algo, entry->d_name);
        }
    }
    closedir(d);
}

void image_store_sweep(struct image_store *s)
{
    for (unsigned i = 0; i < 256; i++) {
        sweep_dir(s, DIGEST_SHA256, i);
        sweep_dir(s, DIGEST_SHA512, i);
    }
}
