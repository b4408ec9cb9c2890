/* common/sys/sys_sqlite: whose file it is, which version it has, migrations as a whole or not. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/sys/sys.h"
#include "common/sys/sys_sqlite.h"
#include "tests/lib/cases.h"

static char dir[] = "/tmp/test_sqlite.XXXXXX";

static const char *const steps[] = {
    "CREATE TABLE a(x INTEGER);",
    "CREATE TABLE b(y INTEGER); INSERT INTO b VALUES(7);",
};
static const char *const broken[] = {
    "CREATE TABLE a(x INTEGER);",
    "CREATE TABLE c(z INTEGER); INSERT INTO missing VALUES(1);",
};

static struct sys_sqlite_file file_of(const char *const *migrations, int version)
{
    return (struct sys_sqlite_file){ .name = "t.db",
                                     .application_id = 0x74657374,
                                     .migrations = migrations,
                                     .version = version,
                                     .remedy = "do without",
                                     .value_max = 4096 };
}

static int64_t value(sqlite3 *c, const char *sql)
{
    int64_t v = -1;
    assert_int_equal(sys_sqlite_i64(c, sql, &v), SQLITE_OK);
    return v;
}

static int setup(void **state)
{
    memcpy(dir + sizeof(dir) - 7, "XXXXXX", 6);
    return mkdtemp(dir) != NULL ? 0 : -1;
}

static int teardown(void **state)
{
    return sys_remove_tree(AT_FDCWD, dir, NULL);
}

#define TEST_IN_DIR(name) TEST_BETWEEN(name, setup, teardown)

TEST_IN_DIR(steps_are_taken_once)
{
    struct err e = { 0 };
    sqlite3 *c = NULL;
    struct sys_sqlite_file f = file_of(steps, 1);
    assert_int_equal(sys_sqlite_open(dir, &f, true, &c, &e), 0);
    assert_int_equal(value(c, "PRAGMA user_version"), 1);
    (void)sqlite3_close(c);
    f.version = 2;
    for (int i = 0; i < 2; i++) {
        assert_int_equal(sys_sqlite_open(dir, &f, true, &c, &e), 0);
        assert_int_equal(value(c, "PRAGMA user_version"), 2);
        assert_int_equal(value(c, "PRAGMA synchronous"), 2);
        assert_int_equal(value(c, "SELECT count(*) FROM b"), 1);
        (void)sqlite3_close(c);
    }
}

TEST_IN_DIR(a_statement_is_compiled_once_whatever_its_parameters)
{
    static const char *const indexed[] = {
        "CREATE TABLE a(x INTEGER); CREATE INDEX positive ON a(x) WHERE x > 0;"
        "INSERT INTO a VALUES(1), (2), (3);"
    };
    const struct sys_sqlite_file f = file_of(indexed, 1);
    sqlite3 *c = NULL;
    sqlite3_stmt *st = NULL;
    assert_int_equal(sys_sqlite_open(dir, &f, true, &c, NULL), 0);
    assert_int_equal(
        sqlite3_prepare_v2(c, "SELECT x FROM a WHERE x > ? AND x > 0 ORDER BY x", -1, &st, NULL),
        SQLITE_OK);
    int first_steps = 0;
    for (int x = 0; x < 3; x++) {
        (void)sqlite3_bind_int(st, 1, x);
        assert_int_equal(sqlite3_step(st), SQLITE_ROW);
        const int taken = sqlite3_stmt_status(st, SQLITE_STMTSTATUS_VM_STEP, 1);
        first_steps = x == 0 ? taken : first_steps;
        assert_true(taken <= first_steps); /* the search begins at the parameter */
        (void)sqlite3_reset(st);
    }
    assert_int_equal(sqlite3_stmt_status(st, SQLITE_STMTSTATUS_REPREPARE, 0), 0);
    (void)sqlite3_finalize(st);
    (void)sqlite3_close(c);
}

/* A file that was removed may have left its log: that is no part of the new one. */
TEST_IN_DIR(a_new_file_is_whole_and_its_own)
{
    struct err e = { 0 };
    sqlite3 *c = NULL;
    struct stat log;
    struct sys_sqlite_file f = file_of(steps, 2);
    int fd = open(dir, O_RDONLY | O_DIRECTORY);
    f.first = "PRAGMA auto_vacuum=INCREMENTAL;";
    f.beside = "CREATE TABLE IF NOT EXISTS d(z INTEGER);";
    assert_int_equal(sys_sqlite_open(dir, &f, true, &c, &e), 0);
    assert_int_equal(sqlite3_exec(c, "INSERT INTO d VALUES(1)", NULL, NULL, NULL), SQLITE_OK);
    assert_int_equal(linkat(fd, "t.db-wal", fd, "kept", 0), 0);
    (void)sqlite3_close(c);
    assert_int_equal(unlinkat(fd, "t.db", 0), 0);
    assert_int_equal(renameat(fd, "kept", fd, "t.db-wal"), 0);
    for (int i = 0; i < 2; i++) {
        assert_int_equal(sys_sqlite_open(dir, &f, true, &c, &e), 0);
        assert_int_equal(value(c, "SELECT count(*) FROM d"), 0);
        assert_int_equal(value(c, "SELECT y FROM b"), 7);
        assert_int_equal(value(c, "PRAGMA auto_vacuum"), 2);
        /* To open it is to write nothing. */
        assert_int_equal(fstatat(fd, "t.db-wal", &log, 0), 0);
        assert_int_equal(log.st_size, 0);
        (void)sqlite3_close(c);
    }
    (void)close(fd);
}

TEST_IN_DIR(a_failed_step_leaves_the_file)
{
    struct err e = { 0 };
    sqlite3 *c = NULL;
    struct sys_sqlite_file f = file_of(broken, 2);
    assert_int_equal(sys_sqlite_open(dir, &f, true, &c, &e), -EIO);
    assert_non_null(strstr(err_text(&e), "t.db: no such table: missing"));
    f = file_of(steps, 2);
    assert_int_equal(sys_sqlite_open(dir, &f, true, &c, &e), 0);
    assert_int_equal(value(c, "SELECT count(*) FROM sqlite_schema WHERE name = 'c'"), 0);
    assert_int_equal(value(c, "SELECT y FROM b"), 7);
    (void)sqlite3_close(c);
}

TEST_IN_DIR(others_and_newer_files_are_refused)
{
    struct err e = { 0 };
    sqlite3 *c = NULL;
    struct sys_sqlite_file f = file_of(steps, 2);
    assert_int_equal(sys_sqlite_open(dir, &f, true, &c, &e), 0);
    (void)sqlite3_close(c);
    f.version = 1;
    assert_int_equal(sys_sqlite_open(dir, &f, true, &c, &e), -EPROTONOSUPPORT);
    assert_non_null(strstr(err_text(&e), "has version 2 and this agent knows up to 1"));
    assert_non_null(strstr(err_text(&e), "do without"));
    f = file_of(steps, 2);
    f.application_id = 1;
    assert_int_equal(sys_sqlite_open(dir, &f, true, &c, &e), -EBADMSG);
    assert_non_null(strstr(err_text(&e), "of another program"));
    int fd = open(dir, O_RDONLY | O_DIRECTORY);
    assert_int_equal(sys_write_file_atomic(fd, "t.db", "this is text, no database", 25, 0600, &e),
                     0);
    (void)close(fd);
    f = file_of(steps, 2);
    assert_int_equal(sys_sqlite_open(dir, &f, true, &c, &e), -EBADMSG);
}

TEST_IN_DIR(readers_do_not_write)
{
    struct err e = { 0 };
    sqlite3 *c = NULL;
    const struct sys_sqlite_file f = file_of(steps, 2);
    assert_true(sys_sqlite_open(dir, &f, false, &c, &e) < 0); /* there is none */
    assert_int_equal(sys_sqlite_open(dir, &f, true, &c, &e), 0);
    (void)sqlite3_close(c);
    assert_int_equal(sys_sqlite_open(dir, &f, false, &c, &e), 0);
    int rc = sqlite3_exec(c, "INSERT INTO a VALUES(1)", NULL, NULL, NULL);
    assert_int_equal(sys_sqlite_error(c, "t", rc, &e), -EROFS);
    rc = sqlite3_exec(c, "ATTACH '/tmp/other.db' AS o", NULL, NULL, NULL);
    assert_true(sys_sqlite_error(c, "t", rc, &e) < 0);
    (void)sqlite3_close(c);
}

/* A damaged file's schema could name them: there is nothing behind the names. */
TEST_IN_DIR(extensions_are_left_out)
{
    static const char *const modules[] = { "fts3", "fts4", "fts5", "rtree" };
    const struct sys_sqlite_file f = file_of(steps, 2);
    struct err e = { 0 };
    sqlite3 *c = NULL;
    assert_int_equal(sys_sqlite_open(dir, &f, true, &c, &e), 0);
    for (size_t i = 0; i < sizeof modules / sizeof modules[0]; i++) {
        char sql[64];
        (void)snprintf(sql, sizeof sql, "CREATE VIRTUAL TABLE v USING %s(x, y, z)", modules[i]);
        assert_int_equal(sqlite3_exec(c, sql, NULL, NULL, NULL), SQLITE_ERROR);
        assert_non_null(strstr(sqlite3_errmsg(c), "no such module"));
    }
    (void)sqlite3_close(c);
}

/* ---- sys_sqlite_wal ---- */

#define ADD_PAGES(n) \
    "WITH RECURSIVE i(k) AS (SELECT 1 UNION ALL SELECT k + 1 FROM i WHERE k < " #n ")" \
    " INSERT INTO a SELECT randomblob(3000) FROM i;"

static unsigned writes, failing_write;

static ssize_t count_pwrite(int fd, const void *p, size_t n, off_t at)
{
    errno = ENOSPC;
    return ++writes == failing_write ? -1 : pwrite(fd, p, n, at);
}

static sqlite3 *open_counted(void)
{
    const struct sys_sqlite_file f = file_of(steps, 1);
    sqlite3_vfs *vfs = sqlite3_vfs_find(NULL);
    sqlite3 *c = NULL;
    assert_int_equal(vfs->xSetSystemCall(vfs, "pwrite64", (sqlite3_syscall_ptr)count_pwrite), 0);
    assert_int_equal(sys_sqlite_open(dir, &f, true, &c, NULL), 0);
    return c;
}

static void run_sql(sqlite3 *c, const char *sql)
{
    assert_int_equal(sqlite3_exec(c, sql, NULL, NULL, NULL), SQLITE_OK);
}

static void assert_rows(int64_t rows)
{
    sqlite3 *c = open_counted();
    assert_int_equal(value(c, "SELECT count(*) FROM a"), rows);
    assert_int_equal(value(c, "SELECT integrity_check = 'ok' FROM pragma_integrity_check"), 1);
    (void)sqlite3_close(c);
}

TEST_IN_DIR(a_commit_takes_two_writes_and_needs_no_sync)
{
    sqlite3 *c = open_counted();
    run_sql(c, "PRAGMA synchronous=NORMAL;" ADD_PAGES(1));
    writes = 0;
    run_sql(c, ADD_PAGES(10));
    assert_int_equal(writes, 2);
    assert_rows(11);
    (void)sqlite3_close(c);
}

/* With a small cache, pages go to the log before the commit. */
TEST_IN_DIR(frames_that_were_rolled_back_are_never_written)
{
    static const char sum_sql[] = "SELECT sum(instr(x, x'00')) FROM a WHERE rowid <= 60";
    sqlite3 *c = open_counted();
    sqlite3 *other = open_counted();
    run_sql(c, "PRAGMA cache_size=5; BEGIN;" ADD_PAGES(40) "ROLLBACK");
    run_sql(other, ADD_PAGES(60));
    const int64_t sum = value(other, sum_sql);
    run_sql(c, "BEGIN;" ADD_PAGES(30) "SAVEPOINT s;" ADD_PAGES(30) "ROLLBACK TO s; COMMIT");
    assert_int_equal(value(c, sum_sql), sum);
    assert_rows(90);
    (void)sqlite3_close(other);
    (void)sqlite3_close(c);
    assert_rows(90);
}

TEST_IN_DIR(a_failed_write_fails_its_transaction)
{
    sqlite3 *c = open_counted();
    int rc = SQLITE_FULL;
    run_sql(c, "PRAGMA cache_size=5;" ADD_PAGES(1));
    for (unsigned n = 1; rc != SQLITE_OK; n++) {
        failing_write = writes + n;
        rc = sqlite3_exec(c, "BEGIN;" ADD_PAGES(20) "UPDATE a SET x = zeroblob(3000); COMMIT", NULL,
                          NULL, NULL);
        assert_int_equal(rc, writes < failing_write ? SQLITE_OK : SQLITE_FULL);
        failing_write = 0;
        (void)sqlite3_exec(c, "ROLLBACK", NULL, NULL, NULL);
        assert_rows(rc == SQLITE_OK ? 21 : 1);
    }
    (void)sqlite3_close(c);
}
