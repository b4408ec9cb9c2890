/*
 * Folds the profile rows of departed nodes (routing/fold.h), and removes them from the table.
 *
 * The active full member with the lowest id writes the folds. Two nodes may do so at once, and the
 * table then keeps the merge of both (table_keep_joined()). Each node drops the rows that its folds
 * contain.
 */
#include <errno.h>
#include <stdlib.h>

#include "agent/cluster/uv_roster.h"
#include "agent/executor/uv_executor_internal.h"
#include "agent/routing/fold.h"
#include "common/code_probe.h"
#include "common/cur.h"
#include "common/insist.h"
#include "common/log.h"
#include "common/sys/sys.h"

enum {
    FOLD_MS = 10 * 1000,
    RECHECK_MS = 600 * 1000, /* between passes while neither the roster nor the rows change */
    DROP_MS = 500,
    PASS_BYTES = 128 * 1024, /* of the folds or keys that one pass handles */
    /* A node that has been active for this long has fetched the members' profile rows. */
    FETCHED_MS = 300 * 1000,
    HOUR_MS = 3600 * 1000, /* a row is taken to reach all nodes within this time */
};
/* A fold that has gained nothing for this long is deleted, as its rows would have been. */
static const int64_t life_ms = INT64_C(56) * 24 * HOUR_MS;

struct folding {
    struct node *node;
    struct route_learn *model;
    struct scope_timer fold_timer, drop_timer;
    /* what the last pass that found nothing to do has seen, and when */
    uint64_t roster_version, passed_ms;
    size_t rows;
};

/* ---- dropping the rows that are folded ---- */

static void add_text(struct buf *out, struct str text)
{
    (void)buf_add_u8(out, (uint8_t)text.n);
    (void)buf_addstr(out, text);
}

static void drop_folded_rows(void *arg)
{
    struct folding *x = arg;
    struct node *n = x->node;
    AUTO_BUF struct buf names = BUF_INIT(PASS_BYTES + 1024);
    struct table_walk walk = { .type = TABLE_PROFILE };
    struct table_row_view row;
    struct cur c;

    if (n->closing) {
        return;
    }
    while (names.len < PASS_BYTES && table_next(table_core(n->table), &walk, &row)) {
        if (route_learn_is_row_folded(x->model, row.key, row.value)) {
            add_text(&names, row.owner);
            add_text(&names, row.key);
        }
    }
    bool is_done = names.len < PASS_BYTES && buf_error(&names) == 0;
    for (cur_init(&c, names.data, names.len); cur_ok(&c) && cur_left(&c) != 0;) {
        const struct str owner = cur_bytes(&c, cur_u8(&c));
        const struct str key = cur_bytes(&c, cur_u8(&c));
        is_done = table_drop(n->table, TABLE_PROFILE, owner, key) == 0 && is_done;
    }
    if (is_done) {
        scope_timer_stop(&x->drop_timer);
    }
}

static void schedule_drop(struct folding *x)
{
    if (!scope_timer_active(&x->drop_timer)) {
        scope_timer_start(&x->node->scope, &x->drop_timer, DROP_MS, DROP_MS, drop_folded_rows, x);
    }
}

static void on_profile_row(void *arg, const struct table_row_view *row,
                           const struct table_row_view *old)
{
    struct folding *x = arg;

    if (row != NULL && route_learn_is_row_folded(x->model, row->key, row->value)) {
        schedule_drop(x);
    }
}

/* ---- folds that arrive ---- */

static void write_fold(struct node *n, struct str key, struct str value)
{
    struct err e = { .code = 0 };

    if (table_write(n->table, TABLE_FOLD, key, value, NULL, NULL, &e) != 0 && base_may_warn(n)) {
        log_warn("cannot store the job measurements of departed nodes: %s", err_text(&e));
    }
}

static void take_fold(struct folding *x, struct str key, struct str value)
{
    struct err e = { .code = 0 };

    if (route_learn_put_fold(x->model, key, value, &e) == 0) {
        schedule_drop(x);
    } else if (base_may_warn(x->node)) {
        log_warn("job measurements of departed nodes are ignored: %s", err_text(&e));
    }
}

/* Appends the merge of two folds. Returns false if `row` lacks nothing of `old`. */
static bool merge_folds(const struct table_row_view *row, const struct table_row_view *old,
                        struct buf *out)
{
    struct route_fold merged;
    struct route_fold replaced;

    if (route_fold_decode(row->key, row->value, &merged, NULL) != 0 ||
        route_fold_decode(old->key, old->value, &replaced, NULL) != 0 ||
        !route_fold_merge(&merged, &replaced)) {
        return false;
    }
    CODE_PROBE(learn_folds_merged);
    route_fold_encode(&merged, out);
    return true;
}

static void on_fold_row(void *arg, const struct table_row_view *row,
                        const struct table_row_view *old)
{
    struct folding *x = arg;

    if (row != NULL) {
        take_fold(x, row->key, row->value);
    } else if (sys_wall_us() / 1000 - old->written_ms < life_ms / 2) {
        write_fold(x->node, old->key, old->value); /* the node that deleted it had an older fold */
    } else {
        route_learn_remove(x->model, old->key);
    }
}

/* ---- making folds ---- */

static bool should_fold(const struct node *n)
{
    return !n->closing && fitness_is_active(n) && cluster_is_first_active_member(n);
}

static void add_id(struct buf *ids, const char *name)
{
    const uint32_t id = route_fold_hash_node(str_of(name));

    (void)buf_add(ids, &id, sizeof id);
}

static int compare_ids(const void *a, const void *b)
{
    const uint32_t x = *(const uint32_t *)a;
    const uint32_t y = *(const uint32_t *)b;

    return (x > y) - (x < y);
}

/* Lists the nodes that are alive or missing. All others have left, or were forgotten. */
static void list_present_nodes(const struct node *n, struct buf *ids)
{
    struct roster_absent absent;

    add_id(ids, n->settings.node.name);
    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (m->alive) {
            add_id(ids, m->name);
        }
    }
    for (size_t pos = 0; roster_next_absent_node(n, &pos, &absent);) {
        if (absent.is_missing) {
            add_id(ids, absent.name);
        }
    }
    if (buf_error(ids) == 0) {
        qsort(ids->data, ids->len / sizeof(uint32_t), sizeof(uint32_t), compare_ids);
    }
}

static void delete_old_folds(struct node *n)
{
    AUTO_BUF struct buf keys = BUF_INIT(PASS_BYTES + 1024);
    struct table_walk walk = { .type = TABLE_FOLD };
    struct table_row_view row;
    struct cur c;

    while (keys.len < PASS_BYTES && table_next(table_core(n->table), &walk, &row)) {
        if (sys_wall_us() / 1000 - row.written_ms > life_ms) {
            add_text(&keys, row.key);
        }
    }
    for (cur_init(&c, keys.data, keys.len); cur_ok(&c) && cur_left(&c) != 0;) {
        (void)table_remove(n->table, TABLE_FOLD, cur_bytes(&c, cur_u8(&c)), NULL, NULL, NULL);
    }
}

/* Returns false if there was nothing to write, or no room. */
static bool write_new_folds(const struct folding *x)
{
    struct node *n = x->node;
    const bool has_fetched = loop_now_ms(n->loop) - fitness_get_state_start_ms(n) > FETCHED_MS;
    AUTO_BUF struct buf ids = BUF_INIT((MEMBER_IDS_MAX + ROSTER_NODES_MAX + 1) * sizeof(uint32_t));
    AUTO_BUF struct buf folds = BUF_INIT(PASS_BYTES);
    struct cur c;

    list_present_nodes(n, &ids);
    const struct route_fold_args args = {
        .present = (const uint32_t *)(void *)ids.data,
        .present_len = ids.len / sizeof(uint32_t),
        .complete_us = has_fetched ? sys_wall_us() - HOUR_MS * INT64_C(1000) : 0,
    };
    if (buf_error(&ids) == 0) {
        route_learn_make_folds(x->model, &args, &folds);
    }
    if (folds.len == 0 || buf_error(&folds) != 0) {
        return false;
    }
    /* The rest of the budget is for merges, which must not fail. */
    if (table_bytes(table_core(n->table), TABLE_FOLD) >
        table_type_info(TABLE_FOLD)->rows_bytes / 8 * 7) {
        if (base_may_warn(n)) {
            log_warn("the job measurements of departed nodes are not summed up any more, because "
                     "their part of the cluster's shared state is full; they are kept for 56 days");
        }
        return false;
    }
    for (cur_init(&c, folds.data, folds.len); cur_left(&c) != 0;) {
        const struct str key = cur_bytes(&c, cur_u8(&c));
        write_fold(n, key, cur_bytes(&c, cur_le16(&c)));
    }
    return true;
}

static void fold_departed_rows(void *arg)
{
    struct folding *x = arg;
    struct node *n = x->node;
    const uint64_t now_ms = loop_now_ms(n->loop);

    if (!should_fold(n) ||
        (x->roster_version == roster_get_version(n) && x->rows == route_learn_rows(x->model) &&
         now_ms - x->passed_ms < RECHECK_MS)) {
        return;
    }
    table_begin_group(n->table);
    delete_old_folds(n);
    x->roster_version = write_new_folds(x) ? 0 : roster_get_version(n);
    table_end_group(n->table);
    x->rows = route_learn_rows(x->model);
    x->passed_ms = now_ms;
}

int learn_start_folding(struct node *n, struct route_learn *model)
{
    struct folding *x = scope_alloc(&n->scope, sizeof *x, NULL);
    struct table_walk walk = { .type = TABLE_FOLD };
    struct table_row_view row;

    x->node = n;
    x->model = model;
    while (table_next(table_core(n->table), &walk, &row)) {
        take_fold(x, row.key, row.value);
    }
    scope_timer_start(&n->scope, &x->fold_timer, FOLD_MS, FOLD_MS, fold_departed_rows, x);
    table_keep_joined(n->table, TABLE_FOLD, merge_folds);
    const int rc = table_watch(n->table, &n->scope, TABLE_FOLD, on_fold_row, x);
    return rc != 0 ? rc : table_watch(n->table, &n->scope, TABLE_PROFILE, on_profile_row, x);
}
