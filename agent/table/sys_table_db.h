/*
 * sys_table_db - synchronous access to table.db, which stores the cluster-owned part of the shared
 * table. Only one thread may use it at a time.
 *
 * Functions return 0 or -Exxx: -ENOSPC, -ENOMEM, -EBADMSG (the file is damaged, or is not a
 * table.db), -EROFS, -EBUSY, -EIO. table_db_error() returns the message.
 */
#ifndef AGENT_TABLE_SYS_TABLE_DB_H
#define AGENT_TABLE_SYS_TABLE_DB_H

#include <stddef.h>
#include <stdint.h>

#include "agent/table/table.h"
#include "common/err.h"

enum { TABLE_DB_VERSION = 1 };

struct table_db;

/* What the database records about this node before its restart. */
struct table_db_incarnation {
    int64_t alive_ms; /* Unix time when the node was last in sync with the cluster; 0: never */
    /* Unix time when table.db was created; if alive_ms is set, when the cluster's table was. 0:
     * unknown, which counts as long ago. */
    int64_t created_ms;
    int64_t isolated_ms; /* see table_sizes */
    bool alone;          /* the node was the only member at alive_ms */
    bool has_documents;  /* see table_has_documents(); never cleared once written */
    bool is_empty;       /* output only: nothing was ever written to the file */
};

/* Opens dir/table.db, and creates it if it is missing. -EPROTONOSUPPORT: a newer version wrote
 * it. */
int table_db_open(const char *dir, struct table_db **ret, struct err *e);
struct table_db *table_db_close(struct table_db *db); /* NULL is fine; returns NULL */

/* table_db_load() calls each() for all streams, then for all rows in the order of their versions.
 * each() returns 0 to continue, or an error that stops the load. */
typedef int table_db_each_fn(void *arg, const struct table_record *record);
int table_db_load(struct table_db *db, table_db_each_fn *each, void *arg);
int table_db_incarnation(struct table_db *db, struct table_db_incarnation *ret);

/* Writes all records in one transaction: they are durable if this returns 0, and nothing is written
 * otherwise. `life` may be NULL; its times are not written if both are 0. */
int table_db_apply(struct table_db *db, const struct table_record *const *records, size_t n,
                   const struct table_db_incarnation *life);
const char *table_db_error(const struct table_db *db);

#endif
