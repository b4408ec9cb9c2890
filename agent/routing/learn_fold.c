/* Keeps folds among a learner's rows, and makes new folds from the rows of departed nodes. */
#include <stdlib.h>
#include <string.h>

#include "agent/routing/learn_internal.h"
#include "common/mem.h"

static struct str format_fold_key(const struct route_row *r, char key[ROUTE_KEY_MAX])
{
    struct route_row keyed = *r;

    (void)str_copy(keyed.origin, sizeof keyed.origin, STR(ROUTE_FOLD_ORIGIN));
    return (struct str){ key, route_row_key(&keyed, key) };
}

bool route_learn_load_fold(const struct route_learn *l, const struct route_row *r,
                           struct route_fold *ret)
{
    char text[ROUTE_KEY_MAX];
    const struct str key = format_fold_key(r, text);
    const struct route_entry *e = map_get(&l->rows, key);

    return e != NULL &&
           route_fold_decode(key, (struct str){ e->fold, e->fold_len }, ret, NULL) == 0;
}

int route_learn_put_fold(struct route_learn *l, struct str key, struct str value, struct err *e)
{
    struct route_entry *entry;
    struct route_fold f;

    int rc = route_fold_decode(key, value, &f, e);
    if (rc != 0) {
        return rc;
    }
    char *copy = mem_dup(value.p, value.n);
    if ((rc = route_learn_entry(l, &f.sum, &entry)) != 0) {
        mem_free(copy);
        return err_set(e, rc, "cannot store the measurements of departed nodes");
    }
    mem_free(entry->fold);
    entry->fold = copy;
    entry->fold_len = value.n;
    entry->row = f.sum;
    const struct route_profile *p = entry->profile;
    for (size_t i = p->len; i-- > 0;) { /* backwards, because a removal shifts the later rows */
        struct route_entry *other = p->rows[i];
        if (other != entry && strcmp(other->row.class_id, f.sum.class_id) == 0 &&
            !route_fold_trim_row(&f, &other->row)) {
            route_offsets_keep_departed(other);
            route_learn_remove(l, (struct str){ other->key, other->key_len });
        }
    }
    route_learn_changed(l, entry);
    return 0;
}

bool route_learn_is_row_folded(const struct route_learn *l, struct str key, struct str value)
{
    struct route_row row = { .variant = 0 };
    struct route_fold f;

    return route_row_key_parse(key, &row) == 0 && route_learn_load_fold(l, &row, &f) &&
           route_row_decode(value, &row, NULL) == 0 && !route_fold_trim_row(&f, &row);
}

/* ---- making folds ---- */

/* The rows of one variant on one class. */
struct class_rows {
    struct route_entry *const *v;
    size_t len;
    uint64_t tick;
};

static int compare_ids(const void *a, const void *b)
{
    const uint32_t x = *(const uint32_t *)a;
    const uint32_t y = *(const uint32_t *)b;

    return (x > y) - (x < y);
}

static bool has_departed(const struct route_fold_args *args, const struct route_entry *e)
{
    const uint32_t id = route_fold_hash_node(str_of(e->row.origin));

    return e->fold == NULL &&
           bsearch(&id, args->present, args->present_len, sizeof id, compare_ids) == NULL;
}

/* Adds what the fold lacks of a row. Returns false if that is nothing. */
static bool add_row(struct route_fold *f, const struct class_rows *rows, struct route_row row)
{
    if (!route_fold_trim_row(f, &row)) {
        return false;
    }
    route_pull_in_row(rows->v, rows->len, &row); /* the sum cannot be corrected later */
    route_fold_add_row(f, &row, rows->tick);
    return true;
}

/* Raises the floor of a full list, after adding all rows up to it. Returns false if the list has no
 * entries that are old enough. */
static bool shorten_list(struct route_fold *f, const struct class_rows *rows, int64_t complete_us)
{
    const int64_t middle_us = f->nodes[f->len / 2].ended_us + 1; /* a floor of 0 is none */
    const int64_t floor_us = middle_us < complete_us ? middle_us : complete_us;

    if (floor_us <= f->floor_us || floor_us < f->nodes[0].ended_us) {
        return false;
    }
    for (size_t i = 0; i < rows->len; i++) {
        const struct route_row *r = &rows->v[i]->row;
        const struct route_fold_node *listed = route_fold_find_node(f, r->origin);
        if (rows->v[i]->fold != NULL) {
            continue;
        }
        if (r->ended_us > floor_us && listed != NULL) {
            /* The node has come back. Its entry stays, because its row may still have the attempts
             * that were folded. */
            route_fold_list_node(f, (struct route_fold_node){ listed->id, 0, r->ended_us });
        } else if (r->ended_us <= floor_us) {
            const struct route_fold before = *f;
            (void)add_row(f, rows, *r);
            f->floor_us = before.floor_us; /* the row needs no entry */
            f->len = before.len;
            memcpy(f->nodes, before.nodes, sizeof f->nodes);
        }
    }
    route_fold_raise_floor(f, floor_us);
    return true;
}

/* Makes the next fold of a class. Returns false if no row can be added. */
static bool fold_class(const struct route_learn *l, const struct route_fold_args *args,
                       const struct class_rows *rows, struct route_fold *f)
{
    char key[ROUTE_KEY_MAX];
    bool has_changed = false;
    bool is_loaded = false;

    for (size_t i = 0; i < rows->len; i++) {
        const struct route_row *r = &rows->v[i]->row;
        if (!has_departed(args, rows->v[i])) {
            continue;
        }
        if (!is_loaded && !route_learn_load_fold(l, r, f)) {
            *f = (struct route_fold){ .len = 0 };
            (void)route_row_key_parse(format_fold_key(r, key), &f->sum);
        }
        is_loaded = true;
        if (f->len >= ROUTE_FOLD_NODES) {
            return shorten_list(f, rows, args->complete_us) || has_changed;
        }
        has_changed = add_row(f, rows, *r) || has_changed;
    }
    return has_changed;
}

static void write_fold(struct route_fold *f, struct buf *out)
{
    AUTO_BUF struct buf value = BUF_INIT(ROUTE_FOLD_VALUE_MAX);
    char text[ROUTE_KEY_MAX];
    const struct str key = format_fold_key(&f->sum, text);

    route_fold_encode(f, &value);
    /* A sum of absurd rows may be beyond what the decoder accepts. Such rows stay as they are. */
    if (buf_error(&value) == 0 && route_fold_decode(key, buf_str(&value), f, NULL) == 0) {
        (void)buf_add_u8(out, (uint8_t)key.n);
        (void)buf_addstr(out, key);
        (void)buf_add_le16(out, (uint16_t)value.len);
        (void)buf_addstr(out, buf_str(&value));
    }
}

static void fold_profile(const struct route_learn *l, const struct route_fold_args *args,
                         const struct route_profile *p, struct buf *out)
{
    enum { RECORD_MAX = 3 + ROUTE_KEY_MAX + ROUTE_FOLD_VALUE_MAX };
    struct route_fold f;

    for (size_t from = 0, to = 0; from < p->len && out->len + RECORD_MAX < out->max; from = to) {
        while (to < p->len && strcmp(p->rows[from]->row.class_id, p->rows[to]->row.class_id) == 0) {
            to++;
        }
        if (fold_class(l, args, &(struct class_rows){ &p->rows[from], to - from, p->tick }, &f)) {
            write_fold(&f, out);
        }
    }
}

void route_learn_make_folds(const struct route_learn *l, const struct route_fold_args *args,
                            struct buf *out)
{
    for (size_t i = 0; i < l->jobs_len; i++) {
        if (route_is_step(str_of(l->jobs[i]->name))) {
            continue; /* steps are not folded: the table's room for folds is kept for jobs */
        }
        for (size_t k = 0; k < l->jobs[i]->len; k++) {
            fold_profile(l, args, l->jobs[i]->profiles[k], out);
        }
    }
}
