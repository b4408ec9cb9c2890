#include "common/sys/sys_sqlite.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/insist.h"
#include "common/sys/sys_file.h"
#include "common/sys/sys_sqlite_wal.h"

enum {
    WAIT_MS = 5000,                /* how long to wait for another connection's lock */
    CHECKPOINT_BYTES = 4096 * 1000 /* a write-ahead log of this size is checkpointed */
};

/* SQLite calls these for each file that it opens, to add full-text search and R-trees. We use
 * neither, and an untrusted file must not reach them. With these stubs the linker leaves out the
 * library's own versions, a third of a megabyte. */
int sqlite3Fts3Init(sqlite3 *c);
int sqlite3Fts5Init(sqlite3 *c);
int sqlite3RtreeInit(sqlite3 *c);

int sqlite3Fts3Init(sqlite3 *c)
{
    return SQLITE_OK;
}

int sqlite3Fts5Init(sqlite3 *c)
{
    return sqlite3Fts3Init(c);
}

int sqlite3RtreeInit(sqlite3 *c)
{
    return sqlite3Fts3Init(c);
}

void sys_sqlite_init(void)
{
    INSIST(sqlite3_config(SQLITE_CONFIG_PAGECACHE, NULL, 0, 0) == SQLITE_OK);
    /* Statistics would take a global mutex for each allocation. */
    INSIST(sqlite3_config(SQLITE_CONFIG_MEMSTATUS, 0) == SQLITE_OK);
}

/* ---- errors ---- */

static pthread_mutex_t watches_lock = PTHREAD_MUTEX_INITIALIZER;
static struct list watches = { &watches, &watches };

static struct str get_dir(const char *path)
{
    const char *slash = strrchr(path, '/');

    return (struct str){ path, slash != NULL ? (size_t)(slash - path) : 0 };
}

void sys_sqlite_watch_init(struct sys_sqlite_watch *w, const char *path)
{
    *w = (struct sys_sqlite_watch){ .dir = get_dir(path) };
    list_init(&w->link);
    pthread_mutex_lock(&watches_lock);
    list_push_back(&watches, &w->link);
    pthread_mutex_unlock(&watches_lock);
}

void sys_sqlite_watch_release(struct sys_sqlite_watch *w)
{
    pthread_mutex_lock(&watches_lock);
    list_remove(&w->link);
    pthread_mutex_unlock(&watches_lock);
}

int sys_sqlite_watch_take_error(struct sys_sqlite_watch *w, struct err *e)
{
    pthread_mutex_lock(&watches_lock);
    const int rc = w->error.code != 0 ? err_say(e, w->error.code, "%s", w->error.text) : 0;
    w->error.code = rc == -EBADMSG ? rc : 0;
    pthread_mutex_unlock(&watches_lock);
    return rc;
}

static void notify_watches(const char *path, const struct err *error)
{
    pthread_mutex_lock(&watches_lock);
    LIST_EACH (i, &watches) {
        struct sys_sqlite_watch *w = LIST_ITEM(i, struct sys_sqlite_watch, link);
        if (w->error.code != -EBADMSG && str_eq(w->dir, get_dir(path))) {
            w->error = *error;
        }
    }
    pthread_mutex_unlock(&watches_lock);
}

static int report_damage(const char *path, const char *how, struct err *e)
{
    struct err error;

    (void)err_say(&error, -EBADMSG,
                  "%s is damaged (%s): stop the agent, move the file away and start again. A "
                  "cluster has replicas; a single node needs 'agent restore'",
                  path, how);
    notify_watches(path, &error);
    return err_say(e, error.code, "%s", error.text);
}

static int translate_error(sqlite3 *c, const char *name, int rc, struct err *e)
{
    int sys = c != NULL ? sqlite3_system_errno(c) : 0;
    const char *text = c != NULL ? sqlite3_errmsg(c) : sqlite3_errstr(rc);

    switch (rc & 0xff) {
    case SQLITE_FULL:
        return err_say(e, -ENOSPC, "%s: %s", name, text);
    case SQLITE_NOMEM:
        return err_say(e, -ENOMEM, "%s: %s", name, text);
    case SQLITE_READONLY:
        return err_say(e, -EROFS, "%s: %s", name, text);
    case SQLITE_BUSY:
    case SQLITE_LOCKED:
        return err_say(e, -EBUSY, "%s: %s", name, text);
    case SQLITE_CANTOPEN:
    case SQLITE_IOERR:
        if (sys != 0) {
            bool full = sys == ENOSPC || sys == EDQUOT || sys == EFBIG;
            return err_say(e, full ? -ENOSPC : -EIO, "%s: %s: %s", name, text, err_name(-sys));
        }
        break;
    default:
        break;
    }
    return err_say(e, -EIO, "%s: %s", name, text);
}

int sys_sqlite_error(sqlite3 *c, const char *name, int rc, struct err *e)
{
    const int kind = rc & 0xff;

    if (kind == SQLITE_OK || kind == SQLITE_ROW || kind == SQLITE_DONE) {
        return 0;
    }
    const char *path = c != NULL ? sqlite3_db_filename(c, "main") : NULL;
    path = path != NULL && path[0] != '\0' ? path : name;
    if (kind == SQLITE_CORRUPT || kind == SQLITE_NOTADB) {
        return report_damage(path, sqlite3_errstr(rc), e);
    }
    if (kind == SQLITE_FULL || kind == SQLITE_IOERR || kind == SQLITE_READONLY) {
        struct err error;
        (void)translate_error(c, path, rc, &error);
        notify_watches(path, &error);
    }
    return translate_error(c, name, rc, e);
}

/* ---- opening ---- */

int sys_sqlite_i64(sqlite3 *c, const char *sql, int64_t *ret)
{
    sqlite3_stmt *st = NULL;
    int rc = sqlite3_prepare_v2(c, sql, -1, &st, NULL);

    if (rc == SQLITE_OK) {
        rc = sqlite3_step(st);
    }
    if (rc == SQLITE_ROW) {
        *ret = sqlite3_column_int64(st, 0);
    }
    (void)sqlite3_finalize(st);
    return rc == SQLITE_ROW || rc == SQLITE_DONE ? SQLITE_OK : rc;
}

static int exec(sqlite3 *c, const char *sql)
{
    return sql != NULL ? sqlite3_exec(c, sql, NULL, NULL, NULL) : SQLITE_OK;
}

/* Disables the features that we never need and that a hostile or damaged file could abuse. */
static int harden(sqlite3 *c, const struct sys_sqlite_file *f)
{
    static const struct {
        int option;
        int on;
    } options[] = {
        { SQLITE_DBCONFIG_ENABLE_LOAD_EXTENSION, 0 },
        { SQLITE_DBCONFIG_TRUSTED_SCHEMA, 0 },
        { SQLITE_DBCONFIG_DEFENSIVE, 1 },
        { SQLITE_DBCONFIG_ENABLE_TRIGGER, 0 },
        { SQLITE_DBCONFIG_ENABLE_VIEW, 0 },
        { SQLITE_DBCONFIG_DQS_DML, 0 },
        { SQLITE_DBCONFIG_DQS_DDL, 0 },
        /* Query plans do not depend on parameters. Otherwise SQLite compiles a statement again at
         * each use if a parameter meets GLOB or the condition of a partial index. */
        { SQLITE_DBCONFIG_ENABLE_QPSG, 1 },
    };
    int rc = SQLITE_OK;

    for (size_t i = 0; rc == SQLITE_OK && i < ARRAY_LEN(options); i++) {
        rc = sqlite3_db_config(c, options[i].option, options[i].on, NULL);
    }
    (void)sqlite3_limit(c, SQLITE_LIMIT_LENGTH, f->value_max);
    (void)sqlite3_limit(c, SQLITE_LIMIT_ATTACHED, 0);
    (void)sqlite3_busy_timeout(c, WAIT_MS);
    return rc != SQLITE_OK
               ? rc
               : exec(c,
                      "PRAGMA cell_size_check=ON; PRAGMA mmap_size=0; PRAGMA temp_store=MEMORY;");
}

/* Checks that the file belongs to this program and is not of a newer version. Stores its version in
 * *ret_version. */
static int recognize(sqlite3 *c, const struct sys_sqlite_file *f, int64_t *ret_version,
                     struct err *e)
{
    int64_t application = 0;
    int64_t tables = 0;
    int rc = sys_sqlite_i64(c, "PRAGMA user_version", ret_version);

    rc = rc != SQLITE_OK ? rc : sys_sqlite_i64(c, "PRAGMA application_id", &application);
    rc = rc != SQLITE_OK ? rc : sys_sqlite_i64(c, "SELECT count(*) FROM sqlite_schema", &tables);
    if (rc != SQLITE_OK) {
        return sys_sqlite_error(c, f->name, rc, e);
    }
    if (application != f->application_id && (application != 0 || tables != 0)) {
        return err_say(e, -EBADMSG, "%s is a database of another program", f->name);
    }
    if (*ret_version > f->version) {
        return err_say(e, -EPROTONOSUPPORT,
                       "%s has version %lld and this agent knows up to %d: it was written by a "
                       "newer agent; run that one, or %s",
                       f->name, (long long)*ret_version, f->version, f->remedy);
    }
    return 0;
}

static int migrate(sqlite3 *c, const struct sys_sqlite_file *f, struct err *e)
{
    int64_t version = 0;
    int r = recognize(c, f, &version, e);

    for (; r == 0 && version < f->version; version++) {
        char sql[96];
        (void)snprintf(sql, sizeof sql,
                       "PRAGMA user_version=%lld; PRAGMA application_id=%d; COMMIT",
                       (long long)version + 1, f->application_id);
        int rc = exec(c, "BEGIN IMMEDIATE");
        rc = rc != SQLITE_OK ? rc : exec(c, f->migrations[version]);
        rc = rc != SQLITE_OK ? rc : exec(c, sql);
        r = sys_sqlite_error(c, f->name, rc, e);
        if (r != 0 && sqlite3_get_autocommit(c) == 0) {
            (void)exec(c, "ROLLBACK");
        }
    }
    return r != 0 ? r : sys_sqlite_error(c, f->name, exec(c, f->beside), e);
}

/* Builds a new database in memory and writes it in one go. That takes two syncs instead of at least
 * one per migration, and a power cut leaves a complete file or none. Here f->name is the full path.
 */
static int make(const struct sys_sqlite_file *f, struct err *e)
{
    /* the offsets of two bytes in SQLite's file header, and their value for write-ahead logging */
    enum { WRITE_VERSION = 18, READ_VERSION = 19, WAL = 2 };
    char log[4096 + 8];
    sqlite3 *c = NULL;
    sqlite3_int64 n = 0;
    int rc = sqlite3_open_v2(":memory:", &c, SQLITE_OPEN_READWRITE | SQLITE_OPEN_NOMUTEX, NULL);

    rc = rc != SQLITE_OK ? rc : exec(c, f->first);
    int r = sys_sqlite_error(c, f->name, rc, e);
    r = r != 0 ? r : migrate(c, f, e);
    unsigned char *bytes = r == 0 ? sqlite3_serialize(c, "main", &n, 0) : NULL;
    if (bytes != NULL) {
        bytes[WRITE_VERSION] = bytes[READ_VERSION] = WAL;
        /* Remove a stale write-ahead log left by a deleted database. */
        (void)snprintf(log, sizeof log, "%s-wal", f->name);
        (void)unlink(log);
        r = sys_write_file_atomic(AT_FDCWD, f->name, bytes, (size_t)n, 0644, e);
    } else if (r == 0) {
        r = err_set(e, -ENOMEM, "cannot make %s", f->name);
    }
    sqlite3_free(bytes);
    (void)sqlite3_close(c);
    return r;
}

static int set_up_writer(sqlite3 *c)
{
    int64_t page_bytes = 1;
    int rc = exec(c, "PRAGMA journal_mode=WAL; PRAGMA synchronous=FULL;");

    rc = rc != SQLITE_OK ? rc : sys_sqlite_i64(c, "PRAGMA page_size", &page_bytes);
    return rc != SQLITE_OK ? rc
                           : sqlite3_wal_autocheckpoint(c, (int)(CHECKPOINT_BYTES / page_bytes));
}

static int set_up(sqlite3 *c, const struct sys_sqlite_file *f, bool writer, struct err *e)
{
    int rc = harden(c, f);

    if (rc == SQLITE_OK) {
        rc = exec(c, f->pragmas);
    }
    if (rc == SQLITE_OK) {
        rc = writer ? set_up_writer(c) : exec(c, "PRAGMA query_only=ON;");
    }
    int r = sys_sqlite_error(c, f->name, rc, e);
    return r == 0 && writer ? migrate(c, f, e) : r;
}

int sys_sqlite_open(const char *dir, const struct sys_sqlite_file *f, bool writer, sqlite3 **ret,
                    struct err *e)
{
    char path[4096];
    struct sys_sqlite_file named = *f; /* a copy named by its full path, for messages */
    struct stat st;
    sqlite3 *c = NULL;
    int n = snprintf(path, sizeof path, "%s/%s", dir, f->name);

    if (n < 0 || (size_t)n >= sizeof path) {
        return err_set(e, -ENAMETOOLONG, "cannot open %s in '%.80s…'", f->name, dir);
    }
    int flags = SQLITE_OPEN_READWRITE | SQLITE_OPEN_NOMUTEX | SQLITE_OPEN_EXRESCODE |
                SQLITE_OPEN_NOFOLLOW | SQLITE_OPEN_PRIVATECACHE;
    named.name = path;
    int r = 0;
    if (writer && stat(path, &st) != 0) {
        r = errno == ENOENT ? make(&named, e) : 0;
    } else if (writer && st.st_size == 0) { /* make() never leaves an empty file */
        r = report_damage(path, "it is empty", e);
    }
    if (r == 0) {
        int rc = sqlite3_open_v2(path, &c, flags, sys_sqlite_wal_get_vfs());
        r = sys_sqlite_error(c, path, rc, e);
    }
    r = r != 0 ? r : set_up(c, &named, writer, e);
    if (r != 0) {
        (void)sqlite3_close(c);
        return r;
    }
    *ret = c;
    return 0;
}

/* ---- statements ---- */

void sys_sqlite_close(struct sys_sqlite *db)
{
    for (size_t i = 0; i < db->len; i++) {
        (void)sqlite3_finalize(db->st[i]);
        db->st[i] = NULL;
    }
    (void)sqlite3_close(db->c);
    db->c = NULL;
}

static int failed(struct sys_sqlite *db, int rc)
{
    return sys_sqlite_error(db->c, db->name, rc, &db->error);
}

bool sys_sqlite_empty_log(struct sys_sqlite *db)
{
    (void)sqlite3_busy_timeout(db->c, 0);
    const int rc = sqlite3_wal_checkpoint_v2(db->c, NULL, SQLITE_CHECKPOINT_TRUNCATE, NULL, NULL);
    (void)sqlite3_busy_timeout(db->c, WAIT_MS);
    return rc == SQLITE_OK;
}

int sys_sqlite_exec(struct sys_sqlite *db, const char *sql)
{
    return failed(db, exec(db->c, sql));
}

struct sys_sqlite_use sys_sqlite_use(struct sys_sqlite *db, size_t which)
{
    struct sys_sqlite_use u = { .db = db, .rc = SQLITE_OK };

    INSIST(which < db->len);
    if (db->st[which] == NULL) {
        u.rc = sqlite3_prepare_v3(db->c, db->sql[which], -1, SQLITE_PREPARE_PERSISTENT,
                                  &db->st[which], NULL);
    }
    u.st = db->st[which];
    return u;
}

static void bound(struct sys_sqlite_use *u, int rc)
{
    u->rc = u->rc == SQLITE_OK ? rc : u->rc;
}

void sys_sqlite_bind_i64(struct sys_sqlite_use *u, int64_t v)
{
    bound(u, sqlite3_bind_int64(u->st, ++u->bound, v));
}

void sys_sqlite_bind_text(struct sys_sqlite_use *u, struct str s)
{
    bound(u, sqlite3_bind_text64(u->st, ++u->bound, s.n != 0 ? s.p : "", s.n, SQLITE_STATIC,
                                 SQLITE_UTF8));
}

void sys_sqlite_bind_blob(struct sys_sqlite_use *u, struct str s)
{
    bound(u, sqlite3_bind_blob64(u->st, ++u->bound, s.n != 0 ? s.p : "", s.n, SQLITE_STATIC));
}

bool sys_sqlite_row(struct sys_sqlite_use *u)
{
    if (u->rc == SQLITE_OK || u->rc == SQLITE_ROW) {
        u->rc = sqlite3_step(u->st);
    }
    return u->rc == SQLITE_ROW;
}

int sys_sqlite_end(struct sys_sqlite_use *u)
{
    int rc = failed(u->db, u->rc);

    if (u->st != NULL) {
        (void)sqlite3_reset(u->st);
        (void)sqlite3_clear_bindings(u->st);
    }
    return rc;
}

int sys_sqlite_run(struct sys_sqlite_use *u)
{
    (void)sys_sqlite_row(u);
    return sys_sqlite_end(u);
}

struct str sys_sqlite_column(const struct sys_sqlite_use *u, int i)
{
    const void *p = sqlite3_column_blob(u->st, i);
    int n = sqlite3_column_bytes(u->st, i);

    return (struct str){ p, p != NULL && n > 0 ? (size_t)n : 0 };
}
