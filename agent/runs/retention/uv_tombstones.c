/*
 * Applies the tombstones of deleted runs to this node (uv_delete.h).
 *
 *   a new row, or any row at the start ─> waiting ─> the store deletes a chunk ─> files, memory
 *                                            ^────── failed ──┘    ^─── more of a batch ───┘
 */
#include "agent/jobs/uv_store_tombstones.h"
#include "agent/runs/replicas/uv_ownership.h"
#include "agent/runs/retention/uv_delete.h"
#include "common/code_probe.h"
#include "common/sys/sys.h"

enum {
    ACTIVE_MAX = 32,
    EXPIRE_MAX = 256, /* rows in one tick */
    EXPIRE_EVERY_MS = 3600 * 1000,
    KEEP_MIN_MS = 7 * 24 * 3600 * 1000,
};

struct runs_tombstones {
    struct list waiting; /* struct purge; the table's budget for the rows limits their number */
    size_t active;
    uint64_t expire_ms;
};

/* The work for one tombstone. */
struct purge {
    struct list link;
    struct node *node;
    struct query *query;   /* NULL: no client waits */
    struct run *tombstone; /* NULL until the work begins */
    int64_t deleted_us;
    char key[RUNS_TOMBSTONE_KEY_CAP];
};

static void begin_waiting_purges(struct node *n);
static void delete_next_runs(struct purge *p);

static void end_purge(struct purge *p)
{
    if (p->query != NULL) {
        query_written(p->query, 0);
    }
    (void)scope_end(scope_of(p));
}

/* Drops the run from this node's memory, as if another owner's ended record had won. The queue has
 * the run if this node missed its end, or if a retry has crossed the deletion. */
static void drop_run_from_memory(struct node *n, const struct run *tombstone, struct ulid id)
{
    struct job_replica v = { .run = *tombstone, .said = JOB_REPLICA_DEMOTED };

    v.run.id = id;
    v.run.batch_index += (uint32_t)ulid_behind(tombstone->id, id);
    if (job_core_run(get_run_queue(n), id, &v.stands)) {
        CODE_PROBE(deleted_run_in_queue);
        v.stands.replica_nodes_len = 0; /* they have the tombstone from the table */
    } else {
        v.stands = v.run;
    }
    runs_give_up_ownership(n, &v);
    docs_drop(&n->runs->docs, str_of(ULID_TEXT(id)));
}

static void retry_purge(struct purge *p, int status)
{
    if (base_may_warn(p->node)) {
        log_warn("cannot remove the deleted run %s from this node's database: %s", p->key,
                 err_name(status));
    }
    if (p->query != NULL) {
        query_not_durable(p->query, status);
        p->query = NULL;
    }
    p->tombstone = scope_free(p->tombstone);
    list_push_back(&p->node->runs->tombstones->waiting, &p->link);
}

static void on_runs_deleted(void *arg, int status, const struct job_store_gone *gone, size_t len,
                            bool more)
{
    struct purge *p = arg;
    struct node *n = p->node;

    n->runs->tombstones->active--;
    runs_retention_remove_files(n, gone, len);
    if (n->closing) {
        return; /* the table may be closed; the next start does the rest */
    }
    for (size_t i = 0; i < len; i++) {
        drop_run_from_memory(n, p->tombstone, gone[i].id);
    }
    table_apply_end(n->table);
    if (status != 0) {
        retry_purge(p, status);
    } else if (more) {
        delete_next_runs(p);
    } else {
        end_purge(p);
        begin_waiting_purges(n);
    }
}

static void delete_next_runs(struct purge *p)
{
    struct node *n = p->node;

    n->runs->tombstones->active++;
    table_apply_begin(n->table);
    job_store_delete_runs(n->store, scope_of(p), p->tombstone, p->deleted_us, on_runs_deleted, p);
}

static void begin_purge(struct purge *p)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct node *n = p->node;
    struct table_row_view row;
    struct err e;

    if (!table_get(table_core(n->table), TABLE_DELETED, STR(""), str_of(p->key), &row)) {
        end_purge(p);
        return;
    }
    p->tombstone = scope_alloc(scope_of(p), sizeof *p->tombstone, NULL);
    if (json_parse(row.value.p, row.value.n, NULL, &doc, &e) != 0 ||
        run_from_json(json_root(doc), p->tombstone, &e) != 0) {
        log_error("the record that run %s was deleted cannot be read: %s", p->key, err_text(&e));
        end_purge(p);
        return;
    }
    p->tombstone->is_deleted = true;
    p->deleted_us = row.written_ms * 1000;
    BASE_NOTIFY(n, run_deleted, n, p->tombstone);
    delete_next_runs(p);
}

static void begin_waiting_purges(struct node *n)
{
    struct runs_tombstones *all = n->runs->tombstones;

    while (n->ready && !n->closing && all->active < ACTIVE_MAX && !list_empty(&all->waiting)) {
        struct purge *p = LIST_ITEM(all->waiting.next, struct purge, link);
        list_remove(&p->link);
        begin_purge(p);
    }
}

void runs_tombstones_apply(struct node *n, struct str key, struct query *q)
{
    struct purge *p = scope_open(&n->scope, sizeof *p, NULL);

    p->node = n;
    p->query = q;
    (void)str_copy(p->key, sizeof p->key, key);
    list_push_back(&n->runs->tombstones->waiting, &p->link);
    begin_waiting_purges(n);
}

bool runs_tombstones_are_applied(const struct node *n)
{
    return n->runs->tombstones->active == 0 && list_empty(&n->runs->tombstones->waiting);
}

static void on_tombstone_row_changed(void *arg, const struct table_row_view *row,
                                     const struct table_row_view *old)
{
    if (row != NULL) {
        runs_tombstones_apply(arg, row->key, NULL);
    }
}

/* Removes tombstones whose runs retention would have deleted by now, as it will on a node that
 * returns later. Returns true if there may be more. */
static bool expire_tombstones(struct node *n)
{
    const struct settings_store *store = &n->settings.store;
    char keys[EXPIRE_MAX][RUNS_TOMBSTONE_KEY_CAP];
    struct table_walk walk = { .type = TABLE_DELETED };
    struct table_row_view row;
    uint64_t keep_ms = store->retention_ms > KEEP_MIN_MS ? store->retention_ms : KEEP_MIN_MS;
    size_t len = 0;

    keep_ms = store->retention_failed_ms > keep_ms ? store->retention_failed_ms : keep_ms;
    const int64_t before_ms = sys_wall_us() / 1000 - (int64_t)keep_ms;
    while (len < EXPIRE_MAX && table_next(table_core(n->table), &walk, &row)) {
        len += row.written_ms < before_ms && str_copy(keys[len], sizeof keys[0], row.key) == 0;
    }
    for (size_t i = 0; i < len; i++) {
        (void)table_remove(n->table, TABLE_DELETED, str_of(keys[i]), NULL, NULL, NULL);
    }
    job_store_expire_tombstones(n->store, before_ms > 0 ? before_ms * 1000 : 0);
    return len == EXPIRE_MAX;
}

void runs_tombstones_tick(struct node *n)
{
    struct runs_tombstones *all = n->runs->tombstones;

    begin_waiting_purges(n);
    if (loop_now_ms(n->loop) >= all->expire_ms && fitness_is_active(n) && !expire_tombstones(n)) {
        all->expire_ms = loop_now_ms(n->loop) + EXPIRE_EVERY_MS;
    }
}

int runs_tombstones_start(struct node *n)
{
    struct runs_tombstones *all = scope_alloc(&n->scope, sizeof *all, NULL);
    struct table_walk walk = { .type = TABLE_DELETED };
    struct table_row_view row;

    n->runs->tombstones = all;
    list_init(&all->waiting);
    /* The last process may have ended between storing a row and applying it. */
    while (table_next(table_core(n->table), &walk, &row)) {
        runs_tombstones_apply(n, row.key, NULL);
    }
    all->expire_ms = list_empty(&all->waiting) ? loop_now_ms(n->loop) + EXPIRE_EVERY_MS : 0;
    return table_watch(n->table, &n->scope, TABLE_DELETED, on_tombstone_row_changed, n);
}
