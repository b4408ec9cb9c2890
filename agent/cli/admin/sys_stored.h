/* sys_stored - reads the databases and the identity file in a node's data directory, for the
 * commands that work without the node: join, backup and restore. */
#ifndef AGENT_CLI_ADMIN_SYS_STORED_H
#define AGENT_CLI_ADMIN_SYS_STORED_H

#include <sqlite3.h>

#include "agent/table/table.h"
#include "common/json.h"

#define STORED_IDENTITY "db/identity"
#define STORED_RESTORED_IDENTITY "db/identity.restored" /* what a restore makes of that file */

/* These open db/NAME, and return SQLite's result code. The caller closes *ret, also after a
 * failure. The first is for a database that a node may be writing. The second opens a restored one
 * as immutable, so that SQLite leaves no files of root's beside it. */
int cli_stored_open_live(const char *data_dir, const char *name, sqlite3 **ret);
int cli_stored_open_restored(const char *data_dir, const char *name, sqlite3 **ret);

/* Calls fn for each row of this type in table.db, in the order of the keys, and not for tombstones.
 * Returns SQLite's result code. */
typedef void cli_stored_row_fn(void *arg, struct str key, struct str value);
int cli_stored_walk_rows(sqlite3 *table, enum table_type type, cli_stored_row_fn *fn, void *arg);
/* Has table.db a row or a tombstone of this type? False if it cannot be read. */
bool cli_stored_has_rows(sqlite3 *table, enum table_type type);
/* Returns when table.db began, or 0. */
uint64_t cli_stored_read_creation_ms(sqlite3 *table);

/* These return a document that the caller frees, or NULL if the row's value or the file cannot be
 * read. `file` is one of the two names above. */
struct json_doc *cli_stored_parse_value(struct str value);
struct json_doc *cli_stored_read_identity(const char *data_dir, const char *file);

#endif
