/*
 * Keeps the revision of a job that loses a merge, as after applies on both sides of a split.
 *
 *   a row replaces one with the same revision or a higher one, R
 *   -> the row is written again as revision R + 2, and carries the loser as revision R + 1
 *   -> every node stores both (uv_node_follow.c)
 */
#include "agent/node/uv_node_internal.h"
#include "common/code_probe.h"

enum { ROW_MAX = 1024 * 1024 };

struct conflict {
    struct node *node;
    struct job *loser;
    struct scope_defer later;
};

static void release_conflict(void *p)
{
    job_free(((struct conflict *)p)->loser);
}

/* A revision that is written again keeps its time, so another time means another change. */
static bool is_conflict(const struct job *winner, const struct job *loser)
{
    return winner->revision < loser->revision ||
           (winner->revision == loser->revision && winner->updated_us != loser->updated_us);
}

static int rewrite_row(struct node *n, const struct job *winner, const struct job *loser)
{
    AUTO_BUF struct buf row = BUF_INIT(ROW_MAX);

    row_job_write_with_loser(&row, winner, loser);
    return buf_error(&row) != 0
               ? buf_error(&row)
               : table_rewrite(n->table, TABLE_JOB, str_of(winner->name), buf_str(&row), NULL);
}

static void renumber_revisions(void *arg)
{
    struct conflict *x = arg;
    struct node *n = x->node;
    struct table_row_view row;
    struct job *winner = NULL;

    n->jobs->conflicts--;
    if (!n->closing &&
        table_get(table_core(n->table), TABLE_JOB, STR(""), str_of(x->loser->name), &row) &&
        row_job_parse(row.key, row.value, &winner, NULL) == 0 && is_conflict(winner, x->loser)) {
        CODE_PROBE(job_revision_lost_merge);
        winner->revision = ++x->loser->revision + 1;
        log_warn("job '%s' was changed at two nodes at once: the earlier change is kept as "
                 "revision %u, and the later one is revision %u",
                 winner->name, x->loser->revision, winner->revision);
        /* If the row has no room for the loser, only the stores that had it keep it. */
        const int rc = rewrite_row(n, winner, x->loser) == 0 ? 0 : rewrite_row(n, winner, NULL);
        if (rc != 0) {
            node_follow_again(n, rc);
        }
    }
    job_free(winner);
    (void)scope_end(scope_of(x));
}

bool node_job_resolve_conflict(struct node *n, const struct job *winner,
                               const struct table_row_view *old)
{
    struct job *loser = NULL;

    if (old == NULL || row_job_parse(old->key, old->value, &loser, NULL) != 0) {
        return false;
    }
    if (!is_conflict(winner, loser) || loser->revision > INT32_MAX - 2) {
        job_free(loser);
        return false;
    }
    struct conflict *x = scope_open(&n->scope, sizeof *x, release_conflict);
    x->node = n;
    x->loser = loser;
    n->jobs->conflicts++;
    scope_defer_post(scope_of(x), &x->later, renumber_revisions, x); /* the table is in a step */
    return true;
}
