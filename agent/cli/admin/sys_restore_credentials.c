/* `agent restore` warns of the tokens and secrets that it brings back: a backup cannot know which
 * of them were revoked or changed after it was made. */
#include <limits.h>
#include <sqlite3.h>
#include <stdio.h>
#include <unistd.h>

#include "agent/cli/admin/sys_backup.h"
#include "agent/cli/sys_cli.h"
#include "common/sys/sys.h"
#include "common/token.h"

#define TOKENS_FILE "auth.tokens_file"

/* TABLE_TOKEN and TABLE_SECRET of agent/table/table.h, whose numbers never change */
enum { TOKEN_ROWS = 9, SECRET_ROWS = 10 };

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

void cli_restore_print_names(const char *text, const struct buf *names)
{
    AUTO_BUF struct buf line = BUF_INIT(CLI_ANSWER_MAX); /* cli_fail() would cut a long list */

    if (names->len != 0) {
        (void)buf_addf(&line, "agent: %s: %.*s\n", text, STR_ARG(buf_str(names)));
        (void)cli_write(STDERR_FILENO, buf_cstr(&line), line.len);
    }
}

void cli_restore_warn_of_secrets(const struct buf *names)
{
    cli_restore_print_names("warning: these secrets have their values from the backup, so set or "
                            "remove again those that have changed since",
                            names);
}

/* Returns false if table.db cannot be read. */
static bool list_table_credentials(const char *data_dir, struct buf *tokens, struct buf *secrets)
{
    static const char query[] =
        "SELECT type, key, value FROM row WHERE type IN (?, ?) AND NOT deleted ORDER BY key";
    sqlite3_stmt *rows = NULL;
    sqlite3 *db = NULL;

    int rc = cli_restore_open_database(data_dir, "table.db", &db);
    rc = rc == SQLITE_OK ? sqlite3_prepare_v2(db, query, -1, &rows, NULL) : rc;
    rc = rc == SQLITE_OK ? sqlite3_bind_int(rows, 1, TOKEN_ROWS) : rc;
    rc = rc == SQLITE_OK ? sqlite3_bind_int(rows, 2, SECRET_ROWS) : rc;
    rc = rc == SQLITE_OK ? sqlite3_step(rows) : rc;
    for (; rc == SQLITE_ROW; rc = sqlite3_step(rows)) {
        const bool is_token = sqlite3_column_int(rows, 0) == TOKEN_ROWS;
        const char *column = (const char *)sqlite3_column_text(rows, is_token ? 2 : 1);
        const struct str text = str_of(column != NULL ? column : "");
        if (is_token) {
            cli_restore_note_token(tokens, text);
        } else {
            (void)buf_adds(secrets, secrets->len != 0 ? ", " : "");
            cli_text_safe(secrets, text);
        }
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

void cli_restore_warn_of_node_credentials(const char *data_dir, const char *keys_dir)
{
    AUTO_BUF struct buf names = BUF_INIT(TOKEN_FILE_MAX);
    AUTO_BUF struct buf secrets = BUF_INIT(CLI_ANSWER_MAX);

    if (!list_table_credentials(data_dir, &names, &secrets)) {
        (void)cli_fail(0, "warning: the restored tokens and secrets cannot be listed, and old ones "
                          "may be back: check 'agent token ls' and 'agent secret ls' when the "
                          "node runs");
    }
    cli_restore_warn_of_secrets(&secrets);
    print_warning(
        &names, "",
        "when the node runs, check 'agent token ls', and run 'agent token revoke NAME' "
        "for each such token. A node that rejoins its cluster learns of revocations by itself");
    if (keys_dir != NULL) {
        warn_of_file_tokens(keys_dir);
    }
}
