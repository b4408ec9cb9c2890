/* Quotas, which are rows of the shared table: sets them, shows them, and checks new runs against
 * them. Each node publishes in a row of its own how much of a quota its runs use. Starts are
 * limited by permits (uv_lease.c). */
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "agent/runs/leases/uv_limits.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { QUOTAS_MAX = 1024, STALE_ROWS_MS = 3000 };

/* One quota, as this node knows it. */
struct runs_quota {
    struct list link; /* in runs_quotas.list, sorted by prefix */
    struct node *node;
    char prefix[RUN_JOB_CAP];
    struct quota most;
    struct quota here;      /* this node's usage, from gather_quota_usage() */
    struct quota elsewhere; /* the other members' usage, from their rows */
    struct quota row;       /* the usage that this node has last published */
    /* since when the runs use more memory than the quota allows; 0: they do not */
    uint64_t over_ms;
};

struct runs_quotas {
    struct list list;
    struct map by_prefix;
    void (*changed)(struct node *n, const char *prefix);
};

/* Returns the job's quota, or NULL. If two prefixes match, as when quotas were set on two nodes at
 * once, the shorter prefix wins. */
static struct runs_quota *find_job_quota(const struct node *n, const char *job)
{
    const struct map *all = &n->runs->quotas->by_prefix;
    struct runs_quota *x = NULL;

    for (size_t len = 1; all->len != 0 && x == NULL && job[len - 1] != '\0'; len++) {
        x = map_get(all, (struct str){ job, len });
    }
    return x;
}

const char *runs_find_quota(const struct node *n, const char *job, struct quota *ret_most)
{
    const struct runs_quota *x = find_job_quota(n, job);

    if (x != NULL) {
        *ret_most = x->most;
    }
    return x != NULL ? x->prefix : NULL;
}

struct job_amount runs_quota_get_limits(const struct node *n, const char *job)
{
    const struct runs_quota *x = find_job_quota(n, job);

    return x != NULL ? x->most.active : (struct job_amount){ QUOTA_NONE, QUOTA_NONE, QUOTA_NONE };
}

/* Adds to each quota's usage the memory that attempts on this node have got beyond their initial
 * limit. A run's owner counts only the limit that the run started with. */
static void add_memory_growth_to_usage(const struct node *n)
{
    struct executor_attempt here;
    const void *pos = NULL;

    while (!list_empty(&n->runs->quotas->list) && executor_each_attempt(n, &pos, &here)) {
        struct runs_quota *x = here.grown_bytes != 0 ? find_job_quota(n, here.run->job) : NULL;
        if (x != NULL) {
            x->here.active.memory_bytes += here.grown_bytes;
        }
    }
}

static void gather_quota_usage(const struct node *n)
{
    struct job_use job;
    const void *pos = NULL;

    LIST_EACH (l, &n->runs->quotas->list) {
        LIST_ITEM(l, struct runs_quota, link)->here = (struct quota){ .queued = 0 };
    }
    add_memory_growth_to_usage(n);
    while (job_core_each_in_quota(get_run_queue(n), &pos, &job)) {
        struct runs_quota *x = find_job_quota(n, job.job);
        if (x != NULL) {
            x->here.queued += job.queued;
            x->here.active = job_amount_plus(x->here.active, job.active);
        }
    }
}

static struct quota sum_quota_usage(const struct runs_quota *x)
{
    return (struct quota){ job_amount_plus(x->here.active, x->elsewhere.active),
                           x->here.queued + x->elsewhere.queued };
}

struct quota runs_get_quota_usage(const struct node *n, const char *job)
{
    const struct runs_quota *x = find_job_quota(n, job);

    return x != NULL ? sum_quota_usage(x) : (struct quota){ .queued = 0 };
}

/* ---- runs ---- */

bool runs_is_larger_than_quota(const struct node *n, const struct run *run,
                               char dst[RUN_DETAIL_CAP])
{
    const struct runs_quota *x = find_job_quota(n, run->job);
    const struct job_amount want = job_amount_of(run);
    char sizes[2][24];

    if (x == NULL || job_amount_fits(want, x->most.active)) {
        return false;
    }
    const bool memory = want.memory_bytes > x->most.active.memory_bytes;
    (void)snprintf(
        dst, RUN_DETAIL_CAP, "the run needs %s of %s, and the whole quota of '%s' has %s",
        str_fmt_size(sizes[0], sizeof sizes[0], memory ? want.memory_bytes : want.disk_bytes),
        memory ? "memory" : "disk", x->prefix,
        str_fmt_size(sizes[1], sizeof sizes[1],
                     memory ? x->most.active.memory_bytes : x->most.active.disk_bytes));
    return true;
}

void runs_quota_cap_learned_memory(const struct node *n, struct run *run)
{
    const uint64_t most = executor_memory_max(n, run->job);
    struct run_limits *l = &run->limits;

    if (l->memory_learned && l->memory_bytes > most) {
        l->memory_bytes = most;
        l->memory_reserve_bytes = l->memory_reserve_bytes < most ? l->memory_reserve_bytes : 0;
    }
}

bool runs_quota_is_full(const struct node *n, const char *job, char dst[RUN_DETAIL_CAP])
{
    const struct runs_quota *x = find_job_quota(n, job);

    if (x == NULL || x->most.queued == QUOTA_NONE) {
        return false;
    }
    gather_quota_usage(n);
    (void)snprintf(dst, RUN_DETAIL_CAP,
                   "the quota of '%s' lets %" PRIu64 " runs wait, and that limit is reached",
                   x->prefix, x->most.queued);
    return sum_quota_usage(x).queued >= x->most.queued;
}

/* ---- rows ---- */

static void quota_free(struct runs_quota *x)
{
    (void)map_remove(&x->node->runs->quotas->by_prefix, str_of(x->prefix));
    list_remove(&x->link);
    mem_free(x);
}

static void apply_quota_row(struct node *n, const struct table_row_view *row)
{
    struct runs_quotas *all = n->runs->quotas;
    struct runs_quota *x = map_get(&all->by_prefix, row->key);
    struct quota most;

    if (!str_is_name(row->key) || quota_row_parse(row->value, QUOTA_NONE, &most) != 0) {
        log_warn("a quota from node '%.*s' is invalid and is ignored", STR_ARG(row->writer));
        return;
    }
    if (x == NULL) {
        struct list *next = all->list.next;
        x = mem_zalloc(sizeof *x);
        x->node = n;
        (void)str_copy(x->prefix, sizeof x->prefix, row->key);
        INSIST(map_add(&all->by_prefix, str_of(x->prefix), x) == 0);
        while (next != &all->list &&
               strcmp(LIST_ITEM(next, struct runs_quota, link)->prefix, x->prefix) < 0) {
            next = next->next;
        }
        list_push_back(next, &x->link); /* inserts before `next` */
    }
    x->most = most;
}

static void on_quota_row_changed(void *arg, const struct table_row_view *row,
                                 const struct table_row_view *old)
{
    const struct str prefix = row != NULL ? row->key : old != NULL ? old->key : STR("");
    struct node *n = arg;
    struct runs_quota *x = map_get(&n->runs->quotas->by_prefix, prefix);
    char text[RUN_JOB_CAP];

    if (row != NULL) {
        apply_quota_row(n, row);
    } else if (x != NULL) {
        quota_free(x);
        (void)table_remove(n->table, TABLE_QUOTA_USE, prefix, NULL, NULL, NULL);
    }
    if (str_copy(text, sizeof text, prefix) == 0) {
        n->runs->quotas->changed(n, text);
    }
}

static void publish_usage(struct node *n, struct runs_quota *x)
{
    AUTO_BUF struct buf out = BUF_INIT(QUOTA_TEXT_MAX);
    const bool has_row = table_get(table_core(n->table), TABLE_QUOTA_USE,
                                   str_of(n->settings.node.name), str_of(x->prefix), NULL);

    if (job_amount_fits(x->here.active, (struct job_amount){ 0 }) && x->here.queued == 0) {
        if (has_row) {
            (void)table_remove(n->table, TABLE_QUOTA_USE, str_of(x->prefix), NULL, NULL, NULL);
        }
    } else if (!has_row || memcmp(&x->row, &x->here, sizeof x->row) != 0) {
        x->row = x->here;
        quota_row_write(&out, &x->row);
        cluster_publish_node_row(n, TABLE_QUOTA_USE, str_of(x->prefix), buf_str(&out));
    }
}

/* While the quota's memory is exceeded, kills attempts on this node that have grown beyond their
 * initial memory limit. The rows of other nodes may still count ended runs, so an excess that
 * depends on those rows has to last for STALE_ROWS_MS first. */
static void enforce_memory_quota(struct node *n, struct runs_quota *x)
{
    const uint64_t most = x->most.active.memory_bytes;
    const uint64_t now = loop_now_ms(n->loop);

    if (sum_quota_usage(x).active.memory_bytes <= most) {
        x->over_ms = 0;
        return;
    }
    x->over_ms = x->over_ms != 0 ? x->over_ms : now;
    if (x->here.active.memory_bytes > most || now - x->over_ms >= STALE_ROWS_MS) {
        executor_kill_grown(n, x->prefix);
    }
}

void runs_quota_tick(struct node *n)
{
    struct runs_quotas *all = n->runs->quotas;
    struct table_walk walk = { .type = TABLE_QUOTA_USE };
    struct table_row_view row;
    struct quota use;

    if (list_empty(&all->list)) {
        return;
    }
    gather_quota_usage(n);
    LIST_EACH (l, &all->list) {
        struct runs_quota *x = LIST_ITEM(l, struct runs_quota, link);
        publish_usage(n, x);
        x->elsewhere = (struct quota){ .queued = 0 };
    }
    while (table_next(table_core(n->table), &walk, &row)) {
        const struct member *m = member_find(n, row.owner);
        struct runs_quota *x = map_get(&all->by_prefix, row.key);
        if (m != NULL && m->alive && x != NULL && quota_row_parse(row.value, 0, &use) == 0) {
            x->elsewhere.active = job_amount_plus(x->elsewhere.active, use.active);
            x->elsewhere.queued += use.queued < RUNS_MAX ? use.queued : RUNS_MAX;
        }
    }
    LIST_EACH (l, &all->list) {
        enforce_memory_quota(n, LIST_ITEM(l, struct runs_quota, link));
    }
}

/* ---- for the API ---- */

static bool do_prefixes_overlap(const char *a, const char *b)
{
    return str_starts(str_of(a), b) || str_starts(str_of(b), a);
}

void runs_write_quotas_json(const struct node *n, const char *prefix, struct json_w *w)
{
    gather_quota_usage(n);
    json_w_arr(w);
    LIST_EACH (l, &n->runs->quotas->list) {
        const struct runs_quota *x = LIST_ITEM(l, struct runs_quota, link);
        const struct quota used = sum_quota_usage(x);
        if (do_prefixes_overlap(x->prefix, prefix)) {
            json_w_obj(w);
            json_kv_cstr(w, "prefix", x->prefix);
            quota_write_json_fields(w, &x->most);
            json_kv_obj(w, "used");
            quota_write_json_fields(w, &used);
            json_w_end(w);
            json_w_end(w);
        }
    }
    json_w_end(w);
}

/* Returns -EBUSY, with the reason in e, if no quota with this prefix can be added. */
static int check_quota_can_be_added(const struct node *n, const char *prefix, struct err *e)
{
    const struct runs_quotas *all = n->runs->quotas;

    LIST_EACH (l, &all->list) {
        const struct runs_quota *x = LIST_ITEM(l, struct runs_quota, link);
        if (do_prefixes_overlap(x->prefix, prefix) && strcmp(x->prefix, prefix) != 0) {
            return err_say(
                e, -EBUSY,
                "the overlapping prefix '%s' has a quota already, and a job can have only one",
                x->prefix);
        }
    }
    if (all->by_prefix.len >= QUOTAS_MAX && map_get(&all->by_prefix, str_of(prefix)) == NULL) {
        return err_say(e, -EBUSY, "the limit of %d quotas is reached: remove some first",
                       QUOTAS_MAX);
    }
    return 0;
}

void runs_quota_put(struct node *n, const char *prefix, struct str document, answer_text_fn *fn,
                    void *arg)
{
    AUTO_BUF struct buf row = BUF_INIT(QUOTA_TEXT_MAX);
    struct query *q = query_new(n, fn, arg);
    struct err e = { 0 };
    struct quota most;
    int rc = str_is_name(str_of(prefix)) && strlen(prefix) <= QUOTA_PREFIX_MAX
                 ? quota_parse(document, &most, &e)
                 : err_say(&e, -EINVAL,
                           "the quota's prefix is invalid: it must be the beginning of a job's "
                           "name, at most %d bytes",
                           QUOTA_PREFIX_MAX);

    rc = rc == 0 ? check_quota_can_be_added(n, prefix, &e) : rc;
    if (rc == 0) {
        quota_row_write(&row, &most);
        rc = buf_error(&row);
    }
    rc = rc == 0 ? table_write(n->table, TABLE_QUOTA, str_of(prefix), buf_str(&row), query_written,
                               q, &e)
                 : rc;
    if (rc != 0) {
        query_refuse(q,
                     rc == -EINVAL  ? ANSWER_INVALID_DOCUMENT
                     : rc == -EBUSY ? ANSWER_CONFLICT
                                    : ANSWER_INTERNAL,
                     "%s", e.code != 0 ? err_text(&e) : err_name(rc));
    }
}

void runs_quota_delete(struct node *n, const char *prefix, answer_text_fn *fn, void *arg)
{
    struct query *q = query_new(n, fn, arg);
    int rc = table_remove(n->table, TABLE_QUOTA, str_of(prefix), query_written, q, NULL);

    if (rc != 0) {
        query_refuse(q, rc == -ECANCELED ? ANSWER_DRAINING : ANSWER_UNKNOWN_QUOTA,
                     "there is no quota of '%.64s'", prefix);
    }
}

/* ---- start and end ---- */

int runs_quota_start(struct node *n, void (*changed)(struct node *n, const char *prefix))
{
    struct runs_quotas *all = mem_zalloc(sizeof *all);
    struct table_walk walk = { .type = TABLE_QUOTA };
    struct table_row_view row;

    n->runs->quotas = all;
    all->changed = changed;
    list_init(&all->list);
    /* The map is larger than QUOTAS_MAX, because nodes that set quotas at the same time may exceed
     * that limit. Only the shared table's size bounds the number of quotas. */
    map_init(&all->by_prefix, RUNS_MAX, sys_random_u64(), sys_random_u64());
    while (table_next(table_core(n->table), &walk, &row)) {
        apply_quota_row(n, &row);
    }
    return table_watch(n->table, &n->scope, TABLE_QUOTA, on_quota_row_changed, n);
}

void runs_quota_free(struct node *n)
{
    LIST_EACH_SAFE (l, &n->runs->quotas->list) {
        quota_free(LIST_ITEM(l, struct runs_quota, link));
    }
    map_release(&n->runs->quotas->by_prefix);
    n->runs->quotas = mem_free(n->runs->quotas);
}
