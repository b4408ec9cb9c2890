/* The cluster's tokens. Each is a row of the shared table, in the line format of common/token.h. */
#include "agent/cluster/uv_cluster_internal.h"
#include "common/log.h"

static void row_came(void *arg, const struct table_row_view *row, const struct table_row_view *old)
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

void cluster_token_each(const struct node *n, cluster_token_fn *fn, void *arg)
{
    struct table_walk walk = { .type = TABLE_TOKEN };
    struct table_row_view row;

    while (table_next(table_core(n->table), &walk, &row)) {
        fn(arg, row.key, row.value);
    }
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

void cluster_token_watch(struct node *n, void (*changed)(void *arg), void *arg)
{
    n->cluster->on_tokens = changed;
    n->cluster->tokens_arg = arg;
}

int cluster_tokens_start(struct node *n)
{
    return table_watch(n->table, &n->scope, TABLE_TOKEN, row_came, n);
}
