/* `agent restore` warns of the tokens that it brings back: a backup cannot know which of them were
 * revoked after it was made. */
#include <limits.h>
#include <sqlite3.h>
#include <stdio.h>
#include <unistd.h>

#include "agent/cli/admin/sys_backup.h"
#include "agent/cli/sys_cli.h"
#include "common/sys/sys.h"
#include "common/token.h"

#define TOKENS_FILE "auth.tokens_file"

enum { TOKEN_ROWS = 9 }; /* TABLE_TOKEN of agent/table/table.h, whose numbers never change */

void cli_restore_note_token(struct buf *names, struct str line)
{
    struct token t;

    if (token_line_parse(str_trim(line), &t, NULL) == 0 && !token_expired(&t, sys_wall_us())) {
        (void)buf_addf(names, "%s%s", names->len != 0 ? ", " : "", t.name);
    }
}

static void print_warning(const struct buf *names, const char *where, const char *advice)
{
    AUTO_BUF struct buf text = BUF_INIT(TOKEN_FILE_MAX); /* cli_fail() would cut a long list */

    if (names->len != 0) {
        (void)buf_addf(&text,
                       "agent: warning: the restore has brought back these tokens%s: %.*s\n"
                       "agent: a token that was revoked after the backup is valid again: %s\n",
                       where, STR_ARG(buf_str(names)), advice);
        (void)cli_write(STDERR_FILENO, buf_cstr(&text), text.len);
    }
}

void cli_restore_warn_of_tokens(const struct buf *names)
{
    print_warning(names, "", "run 'agent token revoke NAME' for each such token");
}

/* Returns false if table.db cannot be read. */
static bool list_table_tokens(const char *data_dir, struct buf *names)
{
    static const char query[] = "SELECT value FROM row WHERE type = ? AND NOT deleted ORDER BY key";
    sqlite3_stmt *rows = NULL;
    sqlite3 *db = NULL;

    int rc = cli_restore_open_database(data_dir, "table.db", &db);
    rc = rc == SQLITE_OK ? sqlite3_prepare_v2(db, query, -1, &rows, NULL) : rc;
    rc = rc == SQLITE_OK ? sqlite3_bind_int(rows, 1, TOKEN_ROWS) : rc;
    rc = rc == SQLITE_OK ? sqlite3_step(rows) : rc;
    for (; rc == SQLITE_ROW; rc = sqlite3_step(rows)) {
        const char *line = (const char *)sqlite3_column_text(rows, 0);
        cli_restore_note_token(names, str_of(line != NULL ? line : ""));
    }
    (void)sqlite3_finalize(rows);
    (void)sqlite3_close(db);
    return rc == SQLITE_DONE;
}

static void warn_of_file_tokens(const char *keys_dir)
{
    AUTO_BUF struct buf names = BUF_INIT(TOKEN_FILE_MAX);
    AUTO_BUF struct buf text = BUF_INIT(TOKEN_FILE_MAX);
    struct err e = { .code = 0 };
    char path[PATH_MAX];
    struct str line;

    (void)snprintf(path, sizeof path, "%s/" TOKENS_FILE, keys_dir);
    if (cli_read_input(path, &text, &e) != 0) {
        return; /* the backup has no such file */
    }
    for (struct str rest = buf_str(&text); str_split(&rest, '\n', &line);) {
        cli_restore_note_token(&names, line);
    }
    print_warning(&names, " in the key file " TOKENS_FILE,
                  "remove its line before a node uses the file");
}

void cli_restore_warn_of_node_tokens(const char *data_dir, const char *keys_dir)
{
    AUTO_BUF struct buf names = BUF_INIT(TOKEN_FILE_MAX);

    if (!list_table_tokens(data_dir, &names)) {
        (void)cli_fail(0, "warning: the restored tokens cannot be listed, and revoked ones may be "
                          "valid again: check 'agent token ls' when the node runs");
    }
    print_warning(
        &names, "",
        "when the node runs, check 'agent token ls', and run 'agent token revoke NAME' "
        "for each such token. A node that rejoins its cluster learns of revocations by itself");
    if (keys_dir != NULL) {
        warn_of_file_tokens(keys_dir);
    }
}
