/* The cluster's tokens. Each is a row of the shared table, in the line format of common/token.h. */
#include <string.h>

#include "agent/cluster/uv_cluster_internal.h"
#include "common/log.h"
#include "common/token.h"

static void on_token_row_changed(void *arg, const struct table_row_view *row,
                                 const struct table_row_view *old)
{
    struct node *n = arg;
    const char *what = row == NULL ? "is revoked" : old == NULL ? "is known here" : "has changed";
    struct str key = str_slice(row != NULL ? row->key : old->key, 0, 64);

    /* The node that received the API request logs which caller made the change. */
    log_info("audit: the token '%.*s' of the cluster %s", STR_ARG(key), what);
    if (n->cluster->on_tokens != NULL) {
        n->cluster->on_tokens(n->cluster->tokens_arg);
    }
}

void cluster_visit_tokens(const struct node *n, cluster_token_fn *fn, void *arg)
{
    struct table_walk walk = { .type = TABLE_TOKEN };
    struct table_row_view row;

    while (table_next(table_core(n->table), &walk, &row)) {
        fn(arg, row.key, row.value);
    }
}

bool cluster_is_token_revoked(const struct node *n, struct str name)
{
    int64_t when_ms;

    return table_deleted(table_core(n->table), TABLE_TOKEN, STR(""), name, &when_ms);
}

int cluster_token_put(struct node *n, struct str name, struct str line, cluster_written_fn *fn,
                      void *arg, struct err *e)
{
    return table_write(n->table, TABLE_TOKEN, name, line, fn, arg, e);
}

int cluster_token_delete(struct node *n, struct str name, cluster_written_fn *fn, void *arg,
                         struct err *e)
{
    return table_remove(n->table, TABLE_TOKEN, name, fn, arg, e);
}

/* Appends the struct token of a join token to the buffer `found`. */
static void collect_join_token(void *found, struct str name, struct str line)
{
    struct token t;

    if (token_line_parse(str_trim(line), &t, NULL) == 0 && str_eqs(name, t.name) &&
        (t.scopes & TOKEN_JOIN) != 0) {
        (void)buf_add(found, &t, sizeof t);
    }
}

static int remove_join_scope(struct node *n, struct token *t, struct err *e)
{
    AUTO_BUF struct buf line = BUF_INIT(2048);

    t->scopes &= ~(unsigned)TOKEN_JOIN;
    if (t->scopes == 0) {
        return cluster_token_delete(n, str_of(t->name), NULL, NULL, e);
    }
    token_line_write(&line, t);
    if (buf_error(&line) != 0) {
        return err_set(e, buf_error(&line), "cannot write the token '%s'", t->name);
    }
    return cluster_token_put(n, str_of(t->name), str_trim(buf_str(&line)), NULL, NULL, e);
}

int cluster_revoke_join_tokens(struct node *n, struct err *e)
{
    AUTO_BUF struct buf found = BUF_INIT(SIZE_MAX / 2);
    struct token t;

    /* Copy the join tokens first, because the table must not change during an iteration. The
     * table's budget for tokens bounds the size of the copy. */
    cluster_visit_tokens(n, collect_join_token, &found);
    int rc =
        buf_error(&found) == 0 ? 0 : err_set(e, buf_error(&found), "cannot list the join tokens");
    for (size_t at = 0; rc == 0 && at < found.len; at += sizeof t) {
        memcpy(&t, found.data + at, sizeof t);
        rc = remove_join_scope(n, &t, e);
    }
    return rc;
}

void cluster_token_watch(struct node *n, void (*changed)(void *arg), void *arg)
{
    n->cluster->on_tokens = changed;
    n->cluster->tokens_arg = arg;
}

int cluster_start_token_watch(struct node *n)
{
    return table_watch(n->table, &n->scope, TABLE_TOKEN, on_token_row_changed, n);
}
