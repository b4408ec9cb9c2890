/*
 * Removes the old tags that `agent apply` makes for a job's `code` (image_code_tag_prefix()), when
 * the job is applied at this node. A tag stays while a stored revision of any job names it.
 *
 * The newest JOB_STORE_REVISIONS tags always stay: the document of a tag that was just pushed may
 * still come, and a node that has joined lately lacks the earlier revisions.
 *
 * The tags of `code.install` are only a cache, because a revision's own tag holds its layers.
 *
 * The tags of a deleted job go with its last revision, which stays while any node has a run of it.
 * Only the store's record of the deletion proves that a tag was a job's: a user may push any name.
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "agent/cluster/uv_roster.h"
#include "agent/jobs/uv_store.h"
#include "agent/supply/uv_supply_internal.h"
#include "common/log.h"

enum { INSTALLS_KEPT = 3, SWEEP_FIRST_MS = 500, SWEEP_MAX_MS = 20000 };

struct pruning {
    struct node *node;
    char stem[IMAGE_REF_CAP]; /* the repository, a colon and the prefix of the job's tags */
};

struct code_tag {
    int64_t pushed_us;
    char key[TABLE_KEY_MAX + 1];
};

static int compare_newest_first(const void *a, const void *b)
{
    const struct code_tag *x = a;
    const struct code_tag *y = b;

    if (x->pushed_us != y->pushed_us) {
        return x->pushed_us > y->pushed_us ? -1 : 1;
    }
    return strcmp(x->key, y->key);
}

/* Is `rest`, the part of a tag after the stem, of this kind? The kind "" is the first digits of the
 * tag's digest. */
static bool is_of_kind(struct str rest, const char *kind, const struct digest *digest)
{
    return kind[0] == '\0'
               ? str_eq(rest, (struct str){ DIGEST_HEX_TEXT(digest), IMAGE_CODE_TAG_DIGITS })
               : str_starts(rest, kind) && rest.n == strlen(kind) + IMAGE_INSTALL_TAG_DIGITS;
}

/* Appends a struct code_tag for each of the job's tags of this kind. */
static void collect_tags(const struct pruning *p, const char *kind, struct buf *out)
{
    struct table_walk walk = { .type = TABLE_TAG };
    struct table_row_view row;
    struct tag_state state;

    while (table_next(table_core(p->node->table), &walk, &row)) {
        if (str_starts(row.key, p->stem) && supply_tag_state_parse(row.value, &state) &&
            state.digest.algo != DIGEST_NONE &&
            is_of_kind(str_slice(row.key, strlen(p->stem), SIZE_MAX), kind, &state.digest)) {
            struct code_tag tag = { .pushed_us = state.since_us };
            (void)str_copy(tag.key, sizeof tag.key, row.key);
            (void)buf_add(out, &tag, sizeof tag);
        }
    }
}

/* Removes the tags of this kind, except the `kept` newest and those that occur in `images`. */
static void remove_old_tags(const struct pruning *p, const char *kind, size_t kept,
                            struct str images)
{
    AUTO_BUF struct buf found = BUF_INIT(SIZE_MAX / 2); /* the table's size limits it */
    struct image_ref ref;

    collect_tags(p, kind, &found);
    struct code_tag *tags = (void *)found.data;
    const size_t len = found.len / sizeof *tags;
    if (len <= kept) {
        return;
    }
    qsort(tags, len, sizeof *tags, compare_newest_first);
    for (size_t i = kept; i < len; i++) {
        const struct str key = str_of(tags[i].key);
        if (memmem(images.p, images.n, key.p, key.n) == NULL && supply_tag_ref(key, &ref)) {
            (void)supply_tags_delete(p->node, &ref, NULL, NULL, NULL);
        }
    }
    supply_retags_tick(p->node);
}

static void remove_unnamed(void *arg, int status, struct str images)
{
    struct pruning *p = arg;

    if (status != 0) {
        log_warn("cannot remove the old image tags %s*; they stay until the job is "
                 "applied again: %s",
                 p->stem, err_name(status));
    } else {
        remove_old_tags(p, "", JOB_STORE_REVISIONS, images);
        remove_old_tags(p, IMAGE_INSTALL_TAG, INSTALLS_KEPT, images);
        remove_old_tags(p, IMAGE_INPUTS_TAG, JOB_STORE_REVISIONS, images); /* of killed clients */
    }
    (void)scope_end(scope_of(p));
}

void supply_code_tags_prune(struct node *n, const char *job, const struct image_ref *image)
{
    struct image_ref stem = *image;

    image_code_tag_prefix(job, image->repository, stem.tag);
    if (image->digest.algo == DIGEST_NONE && str_starts(str_of(image->tag), stem.tag)) {
        struct pruning *p = scope_open(&n->scope, sizeof *p, NULL);
        p->node = n;
        (void)image_ref_format(&stem, p->stem);
        job_store_list_images(n->store, scope_of(p), str_of(stem.tag), remove_unnamed, p);
    }
}

/* ---- the tags of deleted jobs ---- */

/* The reverse of image_code_tag_prefix(). Returns "" if `code` makes no such tag. */
static struct str find_job_of_tag(struct str key, const struct digest *digest)
{
    const size_t colon = (size_t)str_rfind(key, ':');
    const struct str tag = str_slice(key, colon + 1, SIZE_MAX);
    const ptrdiff_t dot = str_rfind(tag, '.');

    if (dot < 0 && !str_starts(tag, "code-")) {
        return STR("");
    }
    const struct str rest = str_slice(tag, dot < 0 ? strlen("code-") : (size_t)dot + 1, SIZE_MAX);
    if (!is_of_kind(rest, "", digest) && !is_of_kind(rest, IMAGE_INSTALL_TAG, digest) &&
        !is_of_kind(rest, IMAGE_INPUTS_TAG, digest)) {
        return STR("");
    }
    return dot < 0 ? str_slice(key, 0, colon) : str_slice(tag, 0, (size_t)dot);
}

static bool has_runs_elsewhere(const struct node *n, struct str job)
{
    char key[sizeof ROW_JOB + TABLE_KEY_MAX];

    (void)snprintf(key, sizeof key, ROW_JOB "%.*s", STR_ARG(job));
    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (table_get(table_core(n->table), TABLE_RUNS, str_of(m->name), str_of(key), NULL)) {
            return true;
        }
    }
    return false;
}

struct orphan {
    struct code_tag tag;
    char job[RUN_JOB_CAP];
};

/* Appends a struct orphan for each tag that looks like the code of a job that is not registered. */
static void collect_orphans(const struct node *n, struct buf *out)
{
    struct table_walk walk = { .type = TABLE_TAG };
    struct table_row_view row;
    struct tag_state state;

    while (table_next(table_core(n->table), &walk, &row)) {
        const bool may_be_code =
            str_contains(row.key, ":code-") || str_rfind(row.key, '.') > str_rfind(row.key, ':');
        if (!may_be_code || !supply_tag_state_parse(row.value, &state) ||
            state.digest.algo == DIGEST_NONE || state.pulled) {
            continue;
        }
        const struct str job = find_job_of_tag(row.key, &state.digest);
        struct orphan orphan = { .tag.pushed_us = state.since_us };
        if (job.n != 0 && !table_get(table_core(n->table), TABLE_JOB, STR(""), job, NULL) &&
            !has_runs_elsewhere(n, job) && str_copy(orphan.job, sizeof orphan.job, job) == 0) {
            (void)str_copy(orphan.tag.key, sizeof orphan.tag.key, row.key);
            (void)buf_add(out, &orphan, sizeof orphan);
        }
    }
}

struct sweep {
    struct node *node;
    struct buf gone; /* a newline, and the lines of job_store_list_gone_jobs() */
};

static void release_sweep(void *p)
{
    buf_release(&((struct sweep *)p)->gone);
}

/* A tag that was pushed after the deletion may belong to an apply that is under way. */
static bool is_job_gone(const struct sweep *x, const struct orphan *orphan)
{
    char start[RUN_JOB_CAP + 2];
    uint64_t deleted_us = 0;

    const size_t len = (size_t)snprintf(start, sizeof start, "\n%s ", orphan->job);
    const char *line = memmem(x->gone.data, x->gone.len, start, len);
    return line != NULL &&
           str_u64((struct str){ line + len, strcspn(line + len, "\n") }, &deleted_us) == 0 &&
           orphan->tag.pushed_us < (int64_t)deleted_us;
}

/* Removes the orphans of gone jobs that do not occur in *images. With NULL it only counts them. */
static size_t remove_orphans(const struct sweep *x, const struct str *images)
{
    AUTO_BUF struct buf found = BUF_INIT(SIZE_MAX / 2); /* the table's size limits it */
    struct image_ref ref;
    size_t count = 0;

    collect_orphans(x->node, &found);
    const struct orphan *orphans = (void *)found.data;
    for (size_t i = 0; i < found.len / sizeof *orphans; i++) {
        const struct str key = str_of(orphans[i].tag.key);
        if (!is_job_gone(x, &orphans[i]) || !supply_tag_ref(key, &ref)) {
            continue;
        }
        count++;
        if (images != NULL && memmem(images->p, images->n, key.p, key.n) == NULL) {
            (void)supply_tags_delete(x->node, &ref, NULL, NULL, NULL);
        }
    }
    return count;
}

static void on_named_images(void *arg, int status, struct str images)
{
    struct sweep *x = arg;

    if (status == 0) {
        (void)remove_orphans(x, &images);
        supply_retags_tick(x->node);
    }
    (void)scope_end(scope_of(x));
}

static void on_gone_jobs(void *arg, int status, struct str lines)
{
    struct sweep *x = arg;

    if (status != 0 || buf_addc(&x->gone, '\n') != 0 || buf_addstr(&x->gone, lines) != 0 ||
        remove_orphans(x, NULL) == 0) {
        (void)scope_end(scope_of(x)); /* after an error, the next sweep tries again */
        return;
    }
    job_store_list_images(x->node->store, scope_of(x), STR("\"image\""), on_named_images, x);
}

/* Does this node know the cluster's jobs, and which of them have runs? */
static bool knows_cluster(const struct node *n)
{
    return fitness_is_active(n) && !supply_is_any_node_missing(n);
}

void supply_code_tags_tick(struct node *n)
{
    AUTO_BUF struct buf found = BUF_INIT(SIZE_MAX / 2);
    const uint64_t now_ms = loop_now_ms(n->loop);
    const uint64_t up_ms = now_ms - n->started_ms;

    if (now_ms < n->supply->code_sweep_ms || up_ms < SWEEP_FIRST_MS || !knows_cluster(n)) {
        return;
    }
    n->supply->code_sweep_ms = now_ms + (up_ms < SWEEP_MAX_MS ? up_ms : SWEEP_MAX_MS);
    collect_orphans(n, &found);
    if (found.len != 0) {
        struct sweep *x = scope_open(&n->scope, sizeof *x, release_sweep);
        x->node = n;
        buf_init(&x->gone, SIZE_MAX / 2);
        job_store_list_gone_jobs(n->store, scope_of(x), on_gone_jobs, x);
    }
}
