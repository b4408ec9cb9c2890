/* The images that the cluster has to keep: those that a tag names, and those that a job's document
 * names by digest. */
#include <string.h>

#include "agent/supply/uv_supply_internal.h"

static void each_tag(struct node *n, supply_named_fn *fn, void *arg)
{
    struct table_walk walk = { .type = TABLE_TAG };
    struct table_row_view row;
    struct tag_state latest;
    struct image_ref ref;

    while (table_next(table_core(n->table), &walk, &row)) {
        if (supply_tag_latest(n, row.key, &latest) && latest.digest.algo != DIGEST_NONE &&
            supply_tag_ref(row.key, &ref)) {
            ref.digest = latest.digest;
            fn(n, &ref, arg);
        }
    }
}

/* Does the job's document name its image by repository and digest? If so, *ret gets that reference,
 * without a tag. */
static bool names_digest(const struct table_row_view *row, struct image_ref *ret)
{
    struct job *job = NULL;

    /* Most documents name a tag, and need not be parsed. */
    if (memmem(row->value.p, row->value.n, "@sha", 4) == NULL ||
        row_job_parse(row->key, row->value, &job, NULL) != 0) {
        return false;
    }
    const bool names = image_ref_parse(str_of(job->image), ret, NULL) == 0 &&
                       ret->digest.algo != DIGEST_NONE && ret->repository[0] != '\0';
    ret->tag[0] = '\0';
    job_free(job);
    return names;
}

void supply_each_named(struct node *n, supply_named_fn *fn, void *arg)
{
    struct table_walk walk = { .type = TABLE_JOB };
    struct table_row_view row;
    struct image_ref ref;

    each_tag(n, fn, arg);
    while (table_next(table_core(n->table), &walk, &row)) {
        if (names_digest(&row, &ref)) {
            fn(n, &ref, arg);
        }
    }
}

static void job_came(void *arg, const struct table_row_view *row, const struct table_row_view *old)
{
    struct node *n = arg;
    struct image_ref ref;

    if ((row != NULL && names_digest(row, &ref)) || (old != NULL && names_digest(old, &ref))) {
        n->supply->replicas_due = true;
    }
}

int supply_named_start(struct node *n)
{
    return table_watch(n->table, &n->scope, TABLE_JOB, job_came, n);
}
