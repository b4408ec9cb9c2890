/*
 * store_internal - the blocking half of the store, which runs on pool threads under one lock. The
 * calls of image_store.h (uv_store.c) and the registry (../registry/) are built from these
 * functions.
 *
 * Every function here may block on disk and takes the lock itself, unless its comment says
 * otherwise. They return 0 or -Exxx: -ENOENT (not found), -ENOSPC, -EIO (database error), -ENOMEM.
 */
#ifndef AGENT_IMAGE_STORE_STORE_INTERNAL_H
#define AGENT_IMAGE_STORE_STORE_INTERNAL_H

#include <pthread.h>
#include <sqlite3.h>
#include <stdbool.h>
#include <stdint.h>

#include "agent/image/image_store.h"
#include "common/json.h"
#include "common/loop/scope.h"
#include "common/map.h"

enum {
    IMAGE_DB_STATEMENTS_MAX = 96,
    IMAGE_PINS_MAX = 1 << 20,
    IMAGE_UPLOAD_NAME_CAP = IMAGE_SESSION_LEN + 1,
};

/* The kinds of references from a manifest. The values are stored in the database (refs.kind). */
enum image_ref_kind {
    IMAGE_REFERS_CONFIG = 1,
    IMAGE_REFERS_LAYER = 2,
    IMAGE_REFERS_MANIFEST = 3,
    IMAGE_REFERS_DIFF_ID = 4, /* names an unpacked layer, not a blob */
};

struct image_pin {
    char digest[DIGEST_TEXT_CAP];
    unsigned count;
};

struct image_db {
    sqlite3 *handle;
    struct {
        const char *sql; /* the cache key is the address of this string literal */
        sqlite3_stmt *statement;
    } cached[IMAGE_DB_STATEMENTS_MAX];
    size_t cached_len;
};

/* A cache entry: the digest that a reference resolved to (sys_store_memo.c). */
struct image_memo {
    char ref[IMAGE_REF_CAP];
    struct digest digest;
    int changes;    /* the database's change count when the entry was made */
    uint64_t at_ms; /* when the entry was made; 0: unused */
};
enum { IMAGE_MEMO_MAX = 64, IMAGE_PUSHED_MAX = 512, IMAGE_UNTAGGED_MAX = 64 };

/* Tags that were pushed since image_store_tags_json() listed them. */
struct image_pushed {
    bool incomplete; /* v misses changes, so the next listing must have all tags */
    size_t len;
    struct {
        int64_t repo;
        char tag[IMAGE_TAG_MAX + 1];
    } v[IMAGE_PUSHED_MAX];
};

/* A ring of the tags that users last deleted on this node. It keeps an older push on another node,
 * which reaches image_store_retag() only later, from restoring such a tag. */
struct image_untagged {
    size_t count;
    struct {
        int64_t repo, at_us;
        char tag[IMAGE_TAG_MAX + 1];
    } v[IMAGE_UNTAGGED_MAX];
};

/* The image store. It is allocated in a scope of its own. Jobs on pool threads get a pointer to it,
 * and use only members that are constant or guarded by one of the locks. */
struct image_store {
    struct scope_timer prune_timer;
    struct image_store_options opt;
    bool pruning; /* an automatic cleanup is running */
    uint64_t started_ms;

    char *data_dir; /* the copy that opt.data_dir points to */
    int blobs;      /* descriptor of data_dir/blobs */
    int uploads;    /* descriptor of data_dir/blobs/uploads */

    pthread_mutex_t lock; /* guards db, and adding and removing files under blobs/ */
    struct image_db db;
    bool has_is_kept;                       /* db has the SQL function is_kept() */
    struct image_memo memo[IMAGE_MEMO_MAX]; /* guarded by lock */
    struct image_pushed pushed;             /* guarded by lock */
    struct image_untagged untagged;         /* guarded by lock */

    /* Guards the members below. Hold it only briefly, because the loop thread takes it too. */
    pthread_mutex_t brief;
    struct map pins;          /* digest text → struct image_pin */
    struct digest *protected; /* sorted */
    size_t protected_len;
    struct image_store_stats stats;
    uint64_t min_free_bytes; /* store.min_free_bytes */
};

/* ---- sys_store_memo.c; all with the lock held ---- */

int image_memo_changes(const struct image_store *s);
void image_memo_keep(struct image_store *s, const struct image_ref *ref, const struct digest *d,
                     int changes);

/* ---- sys_store_db.c: the database; all with the lock held ---- */

int image_db_open(struct image_db *db, const char *dir, struct err *e);
void image_db_close(struct image_db *db);
/* Returns the cached prepared statement for a string literal, reset and without bindings. Returns
 * NULL on failure, which the functions below accept. */
sqlite3_stmt *image_db_query(struct image_db *db, const char *sql);
void image_db_text(sqlite3_stmt *q, int i, const char *text);
void image_db_int(sqlite3_stmt *q, int i, int64_t v);
/* Returns 1 for a row, 0 when there are no more rows, or -Exxx. */
int image_db_step(struct image_db *db, sqlite3_stmt *q, struct err *e);
/* Runs a statement that returns no rows, and resets it. */
int image_db_run(struct image_db *db, sqlite3_stmt *q, struct err *e);
const char *image_db_column_text(sqlite3_stmt *q, int i); /* never NULL */
int image_db_begin(struct image_db *db, struct err *e);
/* Commits when r is 0, otherwise rolls back. Returns r, or the error of the commit. */
int image_db_end(struct image_db *db, int r, struct err *e);

void image_db_reset(sqlite3_stmt **q);
#define AUTO_QUERY __attribute__((cleanup(image_db_reset)))

/* Returns the repository's id (1 or more). A missing repository is added if `create` is set, and
 * gives -ENOENT otherwise. The caller holds the lock. */
int64_t image_db_repo(struct image_db *db, const char *name, bool create, struct err *e);

/* ---- sys_store.c ---------------------------------------------------------- */

/* Sets up everything that does not need the loop: directories, database and statistics. */
int image_store_init(struct image_store *s, const struct image_store_options *opt, struct err *e);
void image_store_release(struct image_store *s);
/* Updates the statistics after blobs were added (positive values) or removed (negative values). */
void image_store_add_stats(struct image_store *s, int64_t blobs, int64_t bytes);
/* Sets the number of open upload sessions, and adds `bytes` to the total of uploaded bytes. */
void image_store_note_uploads(struct image_store *s, unsigned sessions, uint64_t bytes);
void image_store_note_download(struct image_store *s, uint64_t bytes);
/* Returns the wall time from which on a request for a blob or manifest still protects it. */
int64_t image_store_get_grace_start_us(const struct image_store *s);
bool image_store_is_pinned(struct image_store *s, const char *digest);
bool image_store_is_protected(struct image_store *s, const char *digest);

/* ---- sys_store_blobs.c ---- */

int image_blobs_init(struct image_store *s, struct err *e);
/* Creates and opens the file for a new upload, with a random name. */
int image_upload_create(struct image_store *s, char ret_name[IMAGE_UPLOAD_NAME_CAP], int *ret_fd,
                        struct err *e);
void image_upload_remove(struct image_store *s, const char *name);
/* Turns a complete, verified upload into the blob d of the repository: syncs the file, renames it,
 * and records it in the database. */
int image_upload_commit(struct image_store *s, const char *name, int fd, const struct digest *d,
                        uint64_t size, const char *repo, struct err *e);
/* Stores a small blob from memory, without linking it to a repository. The caller holds the
 * lock. */
int image_blob_write(struct image_store *s, const struct digest *d, const void *p, size_t n,
                     struct err *e);
/* Removes the blob's file. The caller holds the lock. */
void image_blob_unlink(struct image_store *s, const struct digest *d);
/* Is the file of a recorded blob missing, or of another size? An I/O error is no loss. */
bool image_blob_is_lost(const struct image_store *s, const char *digest, uint64_t size);
/* Gets the blob's size if the blob is in the repository. The lookup also renews the time for which
 * an unreferenced blob is kept (grace_ms). */
int image_blob_stat(struct image_store *s, const char *repo, const struct digest *d,
                    uint64_t *ret_size, struct err *e);
/* Links a blob of the repository `from` ("": any repository) into repo. Returns -ENOENT if `from`
 * does not have the blob. */
int image_blob_mount(struct image_store *s, const char *from, const char *repo,
                     const struct digest *d, struct err *e);
int image_blob_delete(struct image_store *s, const char *repo, const struct digest *d,
                      struct err *e);
/* Checks that n more bytes fit into the store, for an upload that has already written `there`
 * bytes, which the store's totals do not include yet. Evicts unused images if necessary. Returns
 * -ENOSPC if the disk is full or the store is at its limit. */
int image_store_room(struct image_store *s, uint64_t there, uint64_t n, struct err *e);
/* Checks that the repositories with this name prefix ("": no check) may grow by n bytes. Their
 * quota is a part of limit_bytes: what share_left() of common/share.h allows beside the images of
 * others. Images that can be evicted count as free space, because a store is usually full of them.
 * Returns 0 or -ENOSPC. */
int image_store_share(struct image_store *s, const char *prefix, uint64_t n, struct err *e);

/* ---- sys_store_manifests.c ---- */

struct image_manifest_info {
    int64_t tagged_us; /* when its tag was pushed; 0: found by digest */
    struct digest digest;
    uint64_t size;
    char media_type[IMAGE_MEDIA_TYPE_MAX + 1];
};

/* Looks up a manifest by digest or tag. With -ENOENT, *ret_no_repo is true if the repository itself
 * is unknown. */
int image_manifest_find(struct image_store *s, const struct image_ref *ref,
                        struct image_manifest_info *ret, bool *ret_no_repo, struct err *e);
/* Stores a manifest, records it in the repository, and points each of the tags to it. Returns
 * -ENXIO if a blob that the manifest needs is not in the repository. */
int image_manifest_put(struct image_store *s, const char *repo, const struct digest *d,
                       struct str text, const struct image_manifest *m, const char *const *tags,
                       size_t tags_len, struct err *e);
/* Returns -ENOTSUP if no node can run the image (see image_config_runs()). Returns 0 if it can run,
 * or if its config is not stored or not readable. */
int image_manifest_runs(struct image_store *s, const struct image_manifest *m, struct err *e);
/* Deletes only the tag ref->tag, or, if ref has a digest, that manifest and all its tags. */
int image_manifest_delete(struct image_store *s, const struct image_ref *ref, bool *ret_no_repo,
                          struct err *e);
/* Appends up to n of the repository's tags that sort after `after` to the open JSON array in w.
 * With repo NULL it lists repository names instead. If more follow, ret_last is the last name
 * written. */
int image_store_names(struct image_store *s, const char *repo, const char *after, uint64_t n,
                      struct json_w *w, char ret_last[IMAGE_NAME_MAX + 1], struct err *e);
/* Appends descriptors of up to n manifests that are attached to d by their "subject" member, such
 * as signatures. Paging works as in image_store_names(). */
int image_store_referrers(struct image_store *s, const char *repo, const struct digest *d,
                          const char *artifact_type, const char *after, uint64_t n,
                          struct json_w *w, char ret_last[DIGEST_TEXT_CAP], struct err *e);
/* Reads a whole blob (a manifest or config) into memory and verifies its digest. Errors: -ENOENT,
 * -E2BIG, -EBADMSG. */
int image_blob_load(struct image_store *s, const struct digest *d, size_t max, struct buf *out,
                    struct err *e);

/* ---- sys_store_gc.c -------------------------------------------------------- */

/* Removes unreferenced blobs, and then the least recently used images until `room` more bytes fit
 * below the limit. With `untagged` it also removes manifests that have no tag and are older than
 * the grace time. No image is removed within the grace time after the start. */
int image_store_collect(struct image_store *s, bool untagged, uint64_t room,
                        struct image_pruned *ret, struct err *e);
/* Returns true if `room` more bytes would exceed the limit. Takes only the `brief` lock. */
bool image_store_is_over(struct image_store *s, uint64_t room);
/* Removes the manifest's database rows unless a repository, an index or a pin still needs it. The
 * caller holds the lock and has opened a transaction. */
int image_manifest_drop(struct image_store *s, const char *digest, struct err *e);
/* The blocking part of image_store_delete(). Also removes the blobs that only this image needed. */
int image_store_delete_now(struct image_store *s, const struct image_ref *ref,
                           struct image_pruned *ret, struct err *e);
/* Removes blob files that have no database row and are older than the grace time. */
void image_store_sweep(struct image_store *s);
/* Removes the rows of lost blobs and of the images that need them, so that the node fetches those
 * images again. Returns the number of such blobs, or -Exxx. Call it before the store is in use. */
int image_store_forget_lost_blobs(struct image_store *s, struct err *e);

/* ---- sys_store_retag.c ----------------------------------------------------- */

void image_store_note_untagged(struct image_store *s, int64_t repo,
                               const char *tag); /* needs the lock */
int image_store_retag_now(struct image_store *s, const struct image_tag_change *changes, size_t len,
                          struct err *e);

/* ---- sys_store_list.c ------------------------------------------------------ */

int image_store_list_json(struct image_store *s, struct buf *out, struct err *e);
int image_store_list_diff_ids(struct image_store *s, struct digest **ret, size_t *ret_n,
                              struct err *e);
int image_store_tags_json(struct image_store *s, bool all, struct buf *out, struct err *e);
int image_store_holds_text(struct image_store *s, struct buf *out, struct err *e);
/* Records that these tags were pushed; `added` of them are new. The caller holds the lock. */
void image_store_note_tags(struct image_store *s, int64_t repo, const char *const *tags, size_t len,
                           size_t added);
/* Recomputes the statistics from the database. The caller holds the lock. */
int image_store_count(struct image_store *s, struct err *e);

/* ---- sys_store_resolve.c --------------------------------------------------- */

/* Reads the config of m, and checks that the image can run here. The caller releases *ret, also
 * after a failure. */
int image_config_load(struct image_store *s, const struct image_manifest *m,
                      struct image_config *ret, struct err *e);
int image_store_resolve_now(struct image_store *s, const struct image_ref *ref,
                            struct image_resolved **ret, struct err *e);

/* -- sys_store_base.c -- */

int image_store_base_now(struct image_store *s, const struct image_base_request *request,
                         struct buf *out, struct digest *ret_missing, struct err *e);

#endif
