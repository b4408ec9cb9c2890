/*
 * sys_sqlite - opens one of our SQLite databases, hardens it and migrates it to the current schema.
 *
 * A file may be damaged or come from an attacker, so its schema is not trusted, and extensions,
 * triggers, views and ATTACH are disabled. With WAL and synchronous = FULL, a commit survives a
 * power cut. All calls block, so use them only in threads that may wait.
 */
#ifndef COMMON_SYS_SYS_SQLITE_H
#define COMMON_SYS_SYS_SQLITE_H

#include <sqlite3.h>
#include <stdbool.h>
#include <stdint.h>

#include "common/err.h"
#include "common/list.h"
#include "common/str.h"

struct sys_sqlite_file {
    const char *name;   /* file name within its directory; prefixes error messages */
    int application_id; /* "PRAGMA application_id"; 0: the file has none */
    /* SQL scripts, each run in its own transaction. Schema version n is the result of the first n
     * scripts. */
    const char *const *migrations;
    int version;
    const char *remedy;  /* advice if a newer program wrote the file: "restore a backup" */
    const char *first;   /* pragmas that must run before the first table is created; or NULL */
    const char *pragmas; /* extra pragmas for each connection; or NULL */
    /* "CREATE … IF NOT EXISTS" statements outside the versioned schema, which a writer runs after
     * the migrations; or NULL */
    const char *beside;
    int value_max; /* largest value or row, in bytes */
};

/* Configures SQLite so that page caches allocate pages as needed instead of 20 at once. Call it
 * before opening any database, while the process has one thread. */
void sys_sqlite_init(void);

/* Maps the SQLite result code rc to an errno: 0 for OK, ROW and DONE; -ENOSPC (also over quota),
 * -ENOMEM, -EBADMSG (damaged, or not a database), -EROFS, -EBUSY or -EIO. Sets e to a message that
 * begins with name; for a damaged file, the message has its path and the remedy. c may be NULL. */
int sys_sqlite_error(sqlite3 *c, const char *name, int rc, struct err *e);

/* Collects the storage errors that sys_sqlite_error() sees, on any thread, for the databases of one
 * directory. It is embedded in its owner, and its members are private. */
struct sys_sqlite_watch {
    struct list link;
    struct str dir;
    struct err error;
};
/* Watches the directory of the file `path`, a real path that must stay valid until
 * sys_sqlite_watch_release(). */
void sys_sqlite_watch_init(struct sys_sqlite_watch *w, const char *path);
void sys_sqlite_watch_release(struct sys_sqlite_watch *w);
/* Returns 0, or the latest error since the last call: -ENOSPC, -EROFS or -EIO. Once a file was
 * found damaged, every call returns -EBADMSG. The message names the file. */
int sys_sqlite_watch_take_error(struct sys_sqlite_watch *w, struct err *e);

/* Opens dir/name. A writer creates the file atomically and durably if it is missing, and
 * runs the missing migrations; a failed migration is rolled back. Other connections are query-only.
 * Use *ret from one thread at a time and close it with sqlite3_close(). Returns the errors of
 * sys_sqlite_error(), -ENAMETOOLONG, -EBADMSG (an empty file, or another program's) or
 * -EPROTONOSUPPORT (a newer version; the file is not touched). */
int sys_sqlite_open(const char *dir, const struct sys_sqlite_file *f, bool writer, sqlite3 **ret,
                    struct err *e);

/* ---- statements, each prepared when it is first used; one thread at a time ---- */

struct sys_sqlite {
    sqlite3 *c;
    const char *name;       /* prefixes error messages */
    const char *const *sql; /* the SQL of each statement; len entries */
    sqlite3_stmt **st;      /* the prepared statements; len entries, initially NULL */
    size_t len;
    struct err error; /* the message of the last failure */
};
/* Finalizes the statements and closes the connection. */
void sys_sqlite_close(struct sys_sqlite *db);
int sys_sqlite_exec(struct sys_sqlite *db, const char *sql);
/* Checkpoints and truncates the write-ahead log, which has old versions of pages. Returns false if
 * that fails, or a reader still uses the log. */
bool sys_sqlite_empty_log(struct sys_sqlite *db);

/* One execution of a statement: bind the parameters in order, then either run it, or read its rows
 * and end it. The first failure is kept, and sys_sqlite_end() returns it. Bound data must stay
 * valid until then. */
struct sys_sqlite_use {
    struct sys_sqlite *db;
    sqlite3_stmt *st;
    int bound;
    int rc;
};
struct sys_sqlite_use sys_sqlite_use(struct sys_sqlite *db, size_t which);
void sys_sqlite_bind_i64(struct sys_sqlite_use *u, int64_t v);
void sys_sqlite_bind_text(struct sys_sqlite_use *u, struct str s);
void sys_sqlite_bind_blob(struct sys_sqlite_use *u, struct str s);
bool sys_sqlite_row(struct sys_sqlite_use *u); /* steps; returns true if there is a row */
int sys_sqlite_end(struct sys_sqlite_use *u);
int sys_sqlite_run(struct sys_sqlite_use *u); /* steps once and ends the statement */
/* Returns column i of the current row, valid until the next row or sys_sqlite_end(). */
struct str sys_sqlite_column(const struct sys_sqlite_use *u, int i);

/* Runs sql and stores the first column of the first row in *ret, which is unchanged if there is no
 * row. Returns SQLite's result code. */
int sys_sqlite_i64(sqlite3 *c, const char *sql, int64_t *ret);

#endif
