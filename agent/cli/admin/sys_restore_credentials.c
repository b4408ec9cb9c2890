/* `agent restore` warns of the tokens and secrets that it brings back: a backup cannot know which
 * of them were revoked or changed after it was made. */
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <unistd.h>

#include "agent/cli/admin/sys_backup.h"
#include "agent/cli/admin/sys_stored.h"
#include "agent/cli/sys_cli.h"
#include "common/sys/sys.h"
#include "common/token.h"

#define TOKENS_FILE "auth.tokens_file"

void cli_restore_add_name(struct buf *names, struct str name)
{
    cli_text_safef(names, "%s%.*s", names->len != 0 ? ", " : "", STR_ARG(name));
}

void cli_restore_note_token(struct buf *names, struct str line)
{
    struct token t;

    if (token_line_parse(str_trim(line), &t, NULL) == 0 && !token_expired(&t, sys_wall_us())) {
        cli_restore_add_name(names, str_of(t.name));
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

static void add_token(void *names, struct str key, struct str value)
{
    cli_restore_note_token(names, value);
}

static void add_secret(void *names, struct str key, struct str value)
{
    cli_restore_add_name(names, key);
}

static int warn_of_table_credentials(const char *data_dir, struct err *e)
{
    AUTO_BUF struct buf tokens = BUF_INIT(TOKEN_FILE_MAX);
    AUTO_BUF struct buf secrets = BUF_INIT(CLI_ANSWER_MAX);
    sqlite3 *table = NULL;
    int rc = cli_stored_open_restored(data_dir, "table.db", &table);

    rc = rc == SQLITE_OK ? cli_stored_walk_rows(table, TABLE_SECRET, add_secret, &secrets) : rc;
    rc = rc == SQLITE_OK ? cli_stored_walk_rows(table, TABLE_TOKEN, add_token, &tokens) : rc;
    (void)sqlite3_close(table);
    cli_restore_warn_of_secrets(&secrets);
    print_warning(
        &tokens, "",
        "when the node runs, check 'agent token ls', and run 'agent token revoke NAME' "
        "for each such token. A node that rejoins its cluster learns of revocations by itself");
    /* A node that has never started has no table.db. */
    return rc == SQLITE_OK || rc == SQLITE_CANTOPEN
               ? 0
               : err_say(e, -EBADMSG, "db/table.db: %s", sqlite3_errstr(rc));
}

static int warn_of_file_tokens(const char *keys_dir, struct err *e)
{
    AUTO_BUF struct buf names = BUF_INIT(TOKEN_FILE_MAX);
    AUTO_BUF struct buf text = BUF_INIT(TOKEN_FILE_MAX);
    char path[PATH_MAX];
    struct str line;

    (void)snprintf(path, sizeof path, "%s/" TOKENS_FILE, keys_dir);
    const int rc = cli_read_input(path, &text, e);
    for (struct str rest = buf_str(&text); str_split(&rest, '\n', &line);) {
        cli_restore_note_token(&names, line);
    }
    print_warning(&names, " in the key file " TOKENS_FILE,
                  "remove its line before a node uses the file");
    return rc == -ENOENT ? 0 : rc; /* the backup need not have such a file */
}

int cli_restore_warn_of_node_credentials(const char *data_dir, const char *keys_dir, struct err *e)
{
    int rc = warn_of_table_credentials(data_dir, e);

    rc = rc == 0 && keys_dir != NULL ? warn_of_file_tokens(keys_dir, e) : rc;
    return rc == 0 ? 0
                   : err_prefix(e, "the backup is unpacked, but its tokens and secrets cannot be "
                                   "listed, so restore another one");
}
