/* Collects the frames of a transaction; see sys_sqlite_wal.h. */
#include "common/sys/sys_sqlite_wal.h"

#include <pthread.h>
#include <stdbool.h>
#include <string.h>

#include <sqlite3.h>

#include "common/insist.h"

enum {
    /* SQLite writes a header of 24 bytes before each page in its write-ahead log. No other write to
     * the log has that size, so the size identifies a header. */
    FRAME_HEADER = 24,
    /* The buffer for collected frames stays below 64 KiB. That is the largest write that SQLite
     * makes, and the size from which malloc() calls mmap() (sys_proc.c). */
    PENDING_MAX = 62 * 1024,
    WRITE_LOCK = 0,
};

/* Follows the default VFS's struct of a database or a log. */
struct extension {
    const sqlite3_io_methods *inner;
    sqlite3_io_methods methods;
    struct extension *database; /* the rest is used only there */
    char *pending;              /* of PENDING_MAX bytes; NULL: nothing is pending */
    int pending_len;
    sqlite3_int64 pending_at;
};

static sqlite3_vfs *inner_vfs;
static sqlite3_vfs vfs;

static struct extension *get_extension(sqlite3_file *file)
{
    return (void *)((char *)file + inner_vfs->szOsFile);
}

static void drop_pending(struct extension *db)
{
    sqlite3_free(db->pending);
    db->pending = NULL;
    db->pending_len = 0;
}

/* After an error the frames stay pending, so the transaction cannot commit without them. */
static int write_pending(sqlite3_file *log)
{
    const struct extension *x = get_extension(log);
    struct extension *db = x->database;
    const int rc = db->pending_len != 0
                       ? x->inner->xWrite(log, db->pending, db->pending_len, db->pending_at)
                       : SQLITE_OK;

    if (rc == SQLITE_OK) {
        drop_pending(db);
    }
    return rc;
}

static int write_log(sqlite3_file *log, const void *p, int n, sqlite3_int64 at)
{
    const struct extension *x = get_extension(log);
    struct extension *db = x->database;
    const bool is_header = n == FRAME_HEADER;
    const bool continues = db->pending_len != 0 && at == db->pending_at + db->pending_len &&
                           db->pending_len + n <= PENDING_MAX;

    if (!continues) {
        const int rc = write_pending(log);
        if (rc != SQLITE_OK) {
            return rc;
        }
        db->pending = is_header ? sqlite3_malloc(PENDING_MAX) : NULL;
        db->pending_at = at;
    }
    if (db->pending == NULL) {
        return x->inner->xWrite(log, p, n, at);
    }
    memcpy(db->pending + db->pending_len, p, (size_t)n);
    db->pending_len += n;
    /* Only a commit frame has the database's size in its header. */
    const bool commits = is_header && memcmp((const char *)p + 4, "\0\0\0\0", 4) != 0;
    return commits ? write_pending(log) : SQLITE_OK;
}

static int read_log(sqlite3_file *log, void *p, int n, sqlite3_int64 at)
{
    const int rc = write_pending(log);

    return rc != SQLITE_OK ? rc : get_extension(log)->inner->xRead(log, p, n, at);
}

static int sync_log(sqlite3_file *log, int flags)
{
    const int rc = write_pending(log);

    return rc != SQLITE_OK ? rc : get_extension(log)->inner->xSync(log, flags);
}

/* Frames that are pending when the write lock is released were rolled back. Written later, they
 * could overwrite another connection's frames. */
static int lock_database(sqlite3_file *file, int first, int count, int flags)
{
    struct extension *db = get_extension(file);

    if (first == WRITE_LOCK && (flags & SQLITE_SHM_UNLOCK) != 0) {
        drop_pending(db);
    }
    return db->inner->xShmLock(file, first, count, flags);
}

static int open_file(sqlite3_vfs *self, const char *name, sqlite3_file *file, int flags,
                     int *ret_flags)
{
    const int rc = inner_vfs->xOpen(inner_vfs, name, file, flags, ret_flags);
    struct extension *x = get_extension(file);

    if (rc != SQLITE_OK || (flags & (SQLITE_OPEN_MAIN_DB | SQLITE_OPEN_WAL)) == 0) {
        return rc;
    }
    *x = (struct extension){ .inner = file->pMethods, .methods = *file->pMethods };
    file->pMethods = &x->methods;
    if ((flags & SQLITE_OPEN_WAL) != 0) {
        x->database = get_extension(sqlite3_database_file_object(name));
        x->methods.xWrite = write_log;
        x->methods.xRead = read_log;
        x->methods.xSync = sync_log;
    } else {
        x->methods.xShmLock = lock_database;
    }
    return SQLITE_OK;
}

static void register_vfs(void)
{
    inner_vfs = sqlite3_vfs_find(NULL);
    INSIST(inner_vfs != NULL && (size_t)inner_vfs->szOsFile % _Alignof(struct extension) == 0);
    vfs = *inner_vfs;
    vfs.zName = "whole-transactions";
    vfs.szOsFile += (int)sizeof(struct extension);
    vfs.xOpen = open_file;
    INSIST(sqlite3_vfs_register(&vfs, 0) == SQLITE_OK);
}

const char *sys_sqlite_wal_get_vfs(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;

    INSIST(pthread_once(&once, register_vfs) == 0);
    return vfs.zName;
}
