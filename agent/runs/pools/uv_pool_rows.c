/* Keeps every node's copy of the pools in step with their rows of the shared table, and writes
 * those rows. They have the type of the roster, which ignores keys that it does not know. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "agent/cluster/uv_roster.h"
#include "agent/runs/pools/uv_pools_internal.h"
#include "common/mem.h"

enum { KEY_CAP = 32 + RUNS_POOL_NAME_CAP };

static const char *const prefixes[RUNS_POOL_ROWS] = {
    [RUNS_POOL_MAXIMUM] = RUNS_POOL_KEY_MAXIMUM,
    [RUNS_POOL_MACHINE] = "pool-machine:",
    [RUNS_POOL_ORDERS] = "pool-orders:",
    [RUNS_POOL_DECISION] = "pool-decision:",
};

static const struct fields_row decision_fields[] = {
    FIELD(runs_pool_decision, machines, "machines", UINT),
    FIELD(runs_pool_decision, wanted, "wanted", UINT),
    FIELD(runs_pool_decision, has_runners, "runners", BOOL),
    FIELD(runs_pool_decision, unserved_ms, "unserved_ms", UINT),
    FIELD(runs_pool_decision, surplus, "surplus", LIST,
          FIELDS_LEN(runs_pool_decision, surplus, surplus_len)),
    FIELD(runs_pool_decision, excess, "excess", LIST,
          FIELDS_LEN(runs_pool_decision, excess, excess_len)),
    FIELD(runs_pool_decision, replaced, "replaced", LIST,
          FIELDS_LEN(runs_pool_decision, replaced, replaced_len)),
    FIELDS_END,
};

static struct str format_key(enum runs_pool_row row, const char *pool, char dst[KEY_CAP])
{
    (void)snprintf(dst, KEY_CAP, "%s%s", prefixes[row], pool);
    return str_of(dst);
}

/* Returns an empty text if there is no such row. */
static struct str get_row(const struct node *n, enum runs_pool_row row, const char *pool)
{
    struct table_row_view view = { .value = STR("") };
    char key[KEY_CAP];

    (void)table_get(table_core(n->table), TABLE_ROSTER, STR(""), format_key(row, pool, key), &view);
    return view.value;
}

int runs_parse_pool_maximum(struct str document, unsigned *ret, struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;
    uint64_t maximum;
    const int rc = json_parse(document.p, document.n, NULL, &doc, e);

    if (rc != 0) {
        return -EINVAL;
    }
    if (!json_uint(json_get(json_root(doc), "maximum"), RUNS_POOL_MACHINES_MAX, &maximum)) {
        return err_say(e, -EINVAL, "maximum: must be a whole number from 0 to %d",
                       RUNS_POOL_MACHINES_MAX);
    }
    *ret = (unsigned)maximum;
    return 0;
}

/* ---- reading ---- */

/* Returns the pool's index, or the index at which to insert it. */
static size_t find_index(const struct runs_pools *all, struct str name)
{
    size_t i = 0;

    while (i < all->len && str_cmp(str_of(all->v[i]->name), name) < 0) {
        i++;
    }
    return i;
}

const struct runs_pool *runs_pools_find(const struct node *n, struct str name)
{
    const struct runs_pools *all = n->pools;
    const size_t i = find_index(all, name);

    return i < all->len && str_eqs(name, all->v[i]->name) ? all->v[i] : NULL;
}

static void forget_machine(struct runs_pool *pool)
{
    if (pool->machine != NULL) {
        row_capability_release(pool->machine);
        pool->machine = mem_free(pool->machine);
    }
}

static void read_row(const struct node *n, struct runs_pool *pool, enum runs_pool_row row)
{
    const struct str text = get_row(n, row, pool->name);

    if (row == RUNS_POOL_MAXIMUM) {
        pool->maximum = 0;
        (void)runs_parse_pool_maximum(text, &pool->maximum, NULL);
    } else if (row == RUNS_POOL_MACHINE) {
        forget_machine(pool);
        pool->machine = mem_zalloc(sizeof *pool->machine);
        if (row_capability_parse(text, pool->machine, NULL) != 0) {
            forget_machine(pool);
        }
    } else if (row == RUNS_POOL_ORDERS) {
        (void)runs_orders_parse(text, &pool->orders, NULL);
    } else {
        memset(&pool->decision, 0, sizeof pool->decision);
        (void)fields_parse(text, decision_fields, &pool->decision, NULL, "a decision", NULL);
    }
}

static void add_pool(struct node *n, const char *name)
{
    struct runs_pools *all = n->pools;
    const size_t i = find_index(all, str_of(name));

    if (all->len == ROUTE_SCALE_POOLS_MAX) {
        all->has_left_out = true;
        return;
    }
    memmove(&all->v[i + 1], &all->v[i], (all->len++ - i) * sizeof(struct runs_pool *));
    all->v[i] = mem_zalloc(sizeof *all->v[i]);
    (void)str_copy(all->v[i]->name, sizeof all->v[i]->name, str_of(name));
    for (enum runs_pool_row row = 0; row < RUNS_POOL_ROWS; row++) {
        read_row(n, all->v[i], row);
    }
}

static void drop_pool(struct runs_pools *all, size_t i)
{
    forget_machine(all->v[i]);
    mem_free(all->v[i]);
    memmove(&all->v[i], &all->v[i + 1], (--all->len - i) * sizeof(struct runs_pool *));
}

static void apply_pool_row(struct node *n, enum runs_pool_row row, const char *name)
{
    struct runs_pools *all = n->pools;
    const size_t i = find_index(all, str_of(name));
    const bool is_known = runs_pools_find(n, str_of(name)) != NULL;
    const bool exists =
        get_row(n, RUNS_POOL_MAXIMUM, name).n != 0 || get_row(n, RUNS_POOL_MACHINE, name).n != 0;

    if (is_known && exists) {
        read_row(n, all->v[i], row);
    } else if (is_known) {
        drop_pool(all, i);
    } else if (exists) {
        add_pool(n, name);
    }
}

static void apply_row(struct node *n, struct str key)
{
    char name[RUNS_POOL_NAME_CAP];

    for (enum runs_pool_row row = 0; row < RUNS_POOL_ROWS; row++) {
        const struct str rest = str_slice(key, strlen(prefixes[row]), key.n);
        if (str_starts(key, prefixes[row]) && str_is_name(rest) &&
            str_copy(name, sizeof name, rest) == 0) {
            apply_pool_row(n, row, name);
        }
    }
}

static void apply_all_rows(struct node *n)
{
    struct table_walk walk = { .type = TABLE_ROSTER };
    struct table_row_view row;

    n->pools->has_left_out = false;
    while (table_next(table_core(n->table), &walk, &row)) {
        apply_row(n, row.key);
    }
}

/* ---- the largest machine that a run may wait for ---- */

static bool is_saved_machine(struct str key)
{
    return str_starts(key, ROSTER_KEY_OFFER) || str_starts(key, prefixes[RUNS_POOL_MACHINE]);
}

static void count_saved_machine(struct node *n, struct str text)
{
    AUTO_MEM struct row_capability *saved = mem_zalloc(sizeof *saved);

    if (row_capability_parse(text, saved, NULL) == 0 &&
        saved->size.memory_bytes > n->pools->largest_bytes) {
        n->pools->largest_bytes = saved->size.memory_bytes;
    }
    row_capability_release(saved);
    runs_core_set_absent_capacity(n->runs->core, n->pools->largest_bytes);
}

void runs_pools_update_largest_machine(struct node *n)
{
    struct table_walk walk = { .type = TABLE_ROSTER };
    struct table_row_view row;

    n->pools->is_largest_outdated = false;
    n->pools->largest_bytes = 0;
    runs_core_set_absent_capacity(n->runs->core, 0);
    while (table_next(table_core(n->table), &walk, &row)) {
        if (is_saved_machine(row.key)) {
            count_saved_machine(n, row.value);
        }
    }
}

static void on_row_changed(void *arg, const struct table_row_view *row,
                           const struct table_row_view *old)
{
    struct node *n = arg;
    const bool is_new = old == NULL;
    const struct str key = is_new ? row->key : old->key;

    apply_row(n, key);
    if (n->pools->has_left_out && n->pools->len < ROUTE_SCALE_POOLS_MAX) {
        apply_all_rows(n);
    }
    if (is_saved_machine(key) && is_new) {
        count_saved_machine(n, row->value);
    } else if (is_saved_machine(key)) {
        n->pools->is_largest_outdated = true;
    }
}

int runs_pools_load_rows(struct node *n)
{
    apply_all_rows(n);
    runs_pools_update_largest_machine(n);
    return table_watch(n->table, &n->scope, TABLE_ROSTER, on_row_changed, n);
}

void runs_pools_free_rows(struct node *n)
{
    while (n->pools->len != 0) {
        drop_pool(n->pools, n->pools->len - 1);
    }
}

/* ---- questions ---- */

bool runs_has_pool(const struct node *n, const char *name)
{
    return runs_pools_find(n, str_of(name)) != NULL;
}

static int compare_ids(const void *a, const void *b)
{
    const uint32_t x = *(const uint32_t *)a;
    const uint32_t y = *(const uint32_t *)b;

    return x < y ? -1 : x > y;
}

bool runs_is_surplus_runner(const struct node *n, const char *name)
{
    for (size_t i = 0; n->pools != NULL && i < n->pools->len; i++) {
        const struct runs_pool_decision *d = &n->pools->v[i]->decision;
        if (d->surplus_len == 0) {
            continue;
        }
        const uint32_t id = runs_pools_hash_name(name);
        if (bsearch(&id, d->surplus, d->surplus_len, sizeof id, compare_ids) != NULL) {
            return true;
        }
    }
    return false;
}

bool runs_is_excess_runner(const struct node *n, const char *name)
{
    for (size_t i = 0; n->pools != NULL && i < n->pools->len; i++) {
        const struct runs_pool_decision *d = &n->pools->v[i]->decision;
        for (size_t k = 0; k < d->excess_len; k++) {
            if (d->excess[k] == runs_pools_hash_name(name)) {
                return true;
            }
        }
    }
    return false;
}

bool runs_is_replaced_runner(const struct node *n, const char *name)
{
    for (size_t i = 0; n->pools != NULL && i < n->pools->len; i++) {
        const struct runs_pool_decision *d = &n->pools->v[i]->decision;
        for (size_t k = 0; k < d->replaced_len; k++) {
            if (d->replaced[k] == runs_pools_hash_name(name)) {
                return true;
            }
        }
    }
    return false;
}

bool runs_pools_is_late(const struct node *n, const struct runs_pool *pool)
{
    const uint64_t now_ms = runs_pools_get_wall_ms();
    const uint64_t timeout_ms = n->settings.cluster.order_timeout_ms;

    return now_ms < runs_orders_get_pause_end_ms(&pool->orders, timeout_ms) ||
           runs_orders_find_late(&pool->orders, now_ms, timeout_ms) != NULL;
}

struct route_candidate runs_describe_saved_machine(const char *name,
                                                   const struct row_capability *saved)
{
    struct route_candidate candidate = { .node = str_of(name),
                                         .memory_bytes = saved->size.memory_bytes,
                                         .cpu_milli = saved->size.cpu_milli,
                                         .slots = saved->size.slots,
                                         .facts = saved->facts,
                                         .facts_len = saved->facts_len };
    struct facts_class class_of;

    facts_read_machine_class(saved->facts, saved->facts_len, &class_of);
    facts_copy_class_to_candidate(&class_of, &candidate);
    return candidate;
}

bool runs_is_requirement_about(struct str require, const char *fact)
{
    const struct str text = str_trim(require);
    const size_t len = strlen(fact);

    return str_starts(text, fact) && (text.n == len || strchr("=!> \t", text.p[len]) != NULL);
}

bool runs_pools_could_take(const struct runs_pool *pool, const struct route_request *request)
{
    if (pool->machine == NULL) {
        return runs_pools_is_allowed(pool, request);
    }
    const struct route_candidate machine = runs_describe_saved_machine("", pool->machine);
    return route_could_take(request, &machine);
}

bool runs_pools_is_allowed(const struct runs_pool *pool, const struct route_request *request)
{
    const struct route_fact label = { STR(RUNS_POOL_LABEL), str_of(pool->name) };

    for (size_t i = 0; i < request->require_len; i++) {
        const struct str require = request->require[i];
        if (runs_is_requirement_about(require, "node.name") &&
            !route_require_holds(require, NULL, 0)) {
            return false;
        }
        if (runs_is_requirement_about(require, RUNS_POOL_LABEL) &&
            !route_require_holds(require, &label, 1)) {
            return false;
        }
    }
    return true;
}

/* ---- writing ---- */

/* With a callback, the table sends a row straight to the members. */
static void on_row_written(void *arg, int status)
{
    struct query *q = arg;

    if (q != NULL && status != 0) {
        query_not_durable(q, status);
    } else if (q != NULL) {
        query_answer(q);
    }
}

static void report_write_error(struct node *n, const char *pool, int rc, struct query *q)
{
    if (q != NULL) {
        query_refuse(q, rc == -ECANCELED ? ANSWER_DRAINING : ANSWER_INTERNAL,
                     "pool '%s' cannot be stored: %s", pool, err_name(rc));
    } else if (base_may_warn(n)) {
        log_warn("pool '%s' cannot be stored: %s", pool, err_name(rc));
    }
}

void runs_pools_write_row(struct node *n, enum runs_pool_row row, const char *pool,
                          const struct buf *value, struct query *q)
{
    char key[KEY_CAP];
    int rc = buf_error(value);

    if (rc == 0 && (q != NULL || !str_eq(get_row(n, row, pool), buf_str(value)))) {
        rc = table_write(n->table, TABLE_ROSTER, format_key(row, pool, key), buf_str(value),
                         on_row_written, q, NULL);
    }
    if (rc != 0) {
        report_write_error(n, pool, rc, q);
    }
}

void runs_pools_write_orders(struct node *n, const char *pool, const struct runs_orders *orders,
                             struct query *q)
{
    AUTO_BUF struct buf value = BUF_INIT(RUNS_POOL_ROW_BYTES);

    runs_orders_write(&value, orders);
    runs_pools_write_row(n, RUNS_POOL_ORDERS, pool, &value, q);
}

void runs_pools_write_decision(struct node *n, const char *pool, struct runs_pool_decision *d)
{
    AUTO_BUF struct buf value = BUF_INIT(RUNS_POOL_ROW_BYTES);

    qsort(d->surplus, d->surplus_len, sizeof d->surplus[0], compare_ids);
    fields_format(&value, decision_fields, d);
    runs_pools_write_row(n, RUNS_POOL_DECISION, pool, &value, NULL);
}

void runs_pools_remove_rows(struct node *n, const char *pool, struct query *q)
{
    char key[KEY_CAP];

    table_begin_group(n->table);
    for (enum runs_pool_row row = 0; row < RUNS_POOL_ROWS; row++) {
        (void)table_remove(n->table, TABLE_ROSTER, format_key(row, pool, key), NULL, NULL, NULL);
    }
    table_end_group(n->table);
    const int rc = table_confirm(n->table, on_row_written, q);
    if (rc != 0) {
        report_write_error(n, pool, rc, q);
    }
}
