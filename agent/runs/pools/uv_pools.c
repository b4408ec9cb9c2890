/* The pools as a part of a node: which node is their coordinator, when it decides, and the requests
 * of the API. */
#include <errno.h>
#include <string.h>

#include "agent/runs/pools/uv_pools_internal.h"
#include "common/mem.h"

enum { ROUND_MS = 2000, SLOW_ROUND_MS = 30 * 1000, WATCH_MS = 30 * 1000, POLL_MS = 20 };

/* Chooses among the active full members by rendezvous hashing. Members that drain count, since the
 * only full member may be drained so that runners do all the work. NULL: this node, or nobody. */
static const struct member *choose_coordinator(const struct node *n)
{
    const uint64_t key = rendezvous_key(STR("pools"));
    const struct member *chosen = NULL;
    uint64_t most =
        !base_is_runner(n) && fitness_is_active(n) ? rendezvous_weight(key, n->id32) : 0;

    LIST_EACH (l, member_list(n)) {
        const struct member *m = LIST_ITEM(l, struct member, link);
        if (member_takes_requests(m) && !m->is_runner && m->fitness == FITNESS_ACTIVE &&
            rendezvous_weight(key, m->id) > most) {
            most = rendezvous_weight(key, m->id);
            chosen = m;
        }
    }
    return chosen;
}

const char *runs_find_pool_coordinator(const struct node *n)
{
    const struct member *m = choose_coordinator(n);

    return m != NULL ? m->name : NULL;
}

bool runs_is_pool_coordinator(const struct node *n)
{
    return !n->closing && !base_is_runner(n) && fitness_is_active(n) &&
           !fitness_may_be_cut_off(n) && choose_coordinator(n) == NULL;
}

/* ---- requests ---- */

/* A member catches up for a moment after a stall and when it meets its first peer, and asks the
 * voters when it doubts one of them. */
static bool may_become_coordinator(const struct node *n)
{
    return !n->closing && !base_is_runner(n) && !fitness_is_in_minority(n) &&
           !fitness_is_unfit(fitness_get_own_state(n));
}

void runs_serve_pool_request(void *request)
{
    struct runs_pool_request *r = request;
    struct node *n = r->query->node;
    const bool has_duty = n->ready && runs_is_pool_coordinator(n);

    if (has_duty && r->respond != NULL) {
        list_push_back(&n->pools->requests, &r->link);
        runs_start_round(n);
    } else if (has_duty) {
        r->change(r);
    } else if (may_become_coordinator(n) && loop_now_ms(n->loop) < r->until_ms) {
        scope_timer_start(scope_of(r), &r->timer, POLL_MS, 0, runs_serve_pool_request, r);
    } else {
        query_refuse(r->query, ANSWER_STARTING, "no member coordinates the pools at the moment");
    }
}

static void unlink_request(void *arg)
{
    list_remove(&((struct runs_pool_request *)arg)->link);
}

/* The caller sets `respond` or `change`, and then calls runs_serve_pool_request(). */
static struct runs_pool_request *open_request(struct node *n, const char *pool, answer_text_fn *fn,
                                              void *arg)
{
    struct query *q = query_new(n, fn, arg);
    struct runs_pool_request *r = scope_alloc(scope_of(q), sizeof *r, NULL);

    r->query = q;
    r->until_ms = loop_now_ms(n->loop) + FITNESS_CATCH_UP_MS;
    (void)str_copy(r->pool, sizeof r->pool, str_of(pool));
    list_init(&r->link);
    scope_hook_add(scope_of(q), &r->unlink, unlink_request, r);
    return r;
}

static void respond_with_pools(struct runs_pool_request *r, struct runs_scaling *scaling)
{
    runs_write_pools_json(r->query->node, scaling, &r->query->text);
    query_text(r->query);
}

void runs_list_pools(struct node *n, answer_text_fn *fn, void *arg)
{
    if (!runs_has_any_pool(n) && fitness_is_active(n)) {
        struct query *q = query_new(n, fn, arg);
        (void)buf_adds(&q->text, "{\"pools\":[],\"unfit\":[],\"uncounted_runs\":0}");
        query_text(q);
        return;
    }
    struct runs_pool_request *r = open_request(n, "", fn, arg);
    r->respond = respond_with_pools;
    runs_serve_pool_request(r);
}

static struct runs_orders *copy_orders(struct query *q, const char *name)
{
    const struct runs_pool *pool = runs_pools_find(q->node, str_of(name));
    struct runs_orders *orders = scope_alloc(scope_of(q), sizeof *orders, NULL);

    if (pool != NULL) {
        *orders = pool->orders;
    }
    return orders;
}

static void respond_with_order(struct runs_pool_request *r, struct runs_scaling *scaling)
{
    struct query *q = r->query;
    const struct runs_pool *pool = runs_pools_find(q->node, str_of(r->pool));
    struct runs_pool_outcome *outcome = NULL;

    for (size_t i = 0; i < scaling->pools_len; i++) {
        outcome = strcmp(scaling->pools[i].name, r->pool) == 0 ? &scaling->pools[i] : outcome;
    }
    /* If the client has gone, nobody would run the program. */
    const unsigned machines = pool != NULL && outcome != NULL && q->fn.text != NULL
                                  ? runs_count_machines_to_order(q->node, pool, outcome)
                                  : 0;
    if (machines == 0) {
        (void)buf_adds(&q->text, "{\"machines\":0}");
        query_text(q);
        return;
    }
    struct runs_orders *orders = copy_orders(q, r->pool);
    json_w_begin(&q->json, &q->text);
    json_kv_u64(&q->json, "machines", machines);
    json_kv_u64(&q->json, "order", runs_orders_add(orders, machines, runs_pools_get_wall_ms()));
    runs_write_pool_reason(q->node, scaling, outcome, &q->json);
    json_w_end(&q->json);
    outcome->verdict.to_order -= machines; /* for the round's further requests */
    log_info("%u more machines are ordered for pool '%s'", machines, r->pool);
    runs_pools_write_orders(q->node, r->pool, orders, q);
}

void runs_order_machines(struct node *n, const char *pool, answer_text_fn *fn, void *arg)
{
    struct runs_pool_request *r = open_request(n, pool, fn, arg);

    r->respond = respond_with_order;
    runs_serve_pool_request(r);
}

static void fail_order(struct runs_pool_request *r)
{
    struct query *q = r->query;
    struct runs_orders *orders = copy_orders(q, r->pool);

    (void)buf_adds(&q->text, "{}");
    if (runs_orders_fail(orders, r->order)) {
        runs_pools_write_orders(q->node, r->pool, orders, q);
    } else {
        query_text(q); /* its machines have joined all the same */
    }
}

void runs_fail_order(struct node *n, const char *pool, uint64_t order, answer_text_fn *fn,
                     void *arg)
{
    struct runs_pool_request *r = open_request(n, pool, fn, arg);

    r->order = order;
    r->change = fail_order;
    runs_serve_pool_request(r);
}

static void clear_orders(struct runs_pool_request *r)
{
    struct query *q = r->query;
    struct runs_orders *orders = copy_orders(q, r->pool);

    (void)buf_addf(&q->text, "{\"cleared\":%u}", runs_orders_count_machines(orders));
    runs_orders_clear(orders);
    runs_pools_write_orders(q->node, r->pool, orders, q);
}

void runs_clear_orders(struct node *n, const char *pool, answer_text_fn *fn, void *arg)
{
    struct runs_pool_request *r = open_request(n, pool, fn, arg);

    r->change = clear_orders;
    runs_serve_pool_request(r);
}

static void remove_pool(struct runs_pool_request *r)
{
    struct node *n = r->query->node;

    (void)buf_adds(&r->query->text, "{}");
    runs_pools_remove_rows(n, r->pool, r->query);
    n->pools->has_news = true; /* a live machine of the pool is remembered again */
}

void runs_remove_pool(struct node *n, const char *pool, answer_text_fn *fn, void *arg)
{
    struct runs_pool_request *r = open_request(n, pool, fn, arg);

    r->change = remove_pool;
    runs_serve_pool_request(r);
}

void runs_set_pool_maximum(struct node *n, const char *pool, struct str document,
                           answer_text_fn *fn, void *arg)
{
    struct query *q = query_new(n, fn, arg);
    struct err e = { .code = 0 };
    unsigned maximum;

    if (!str_is_name(str_of(pool))) {
        query_refuse(q, ANSWER_INVALID_DOCUMENT, "a pool's name has %s", STR_NAME_RULE);
    } else if (runs_parse_pool_maximum(document, &maximum, &e) != 0) {
        query_refuse(q, ANSWER_INVALID_DOCUMENT, "%s", err_text(&e));
    } else if (!runs_has_pool(n, pool) && n->pools->len == ROUTE_SCALE_POOLS_MAX) {
        query_refuse(q, ANSWER_CONFLICT,
                     "the limit of %d pools is reached: use 'agent scale POOL --remove'",
                     ROUTE_SCALE_POOLS_MAX);
    } else {
        (void)buf_addf(&q->text, "{\"maximum\":%u}", maximum);
        runs_pools_write_row(n, RUNS_POOL_MAXIMUM, pool, &q->text, q);
    }
}

/* ---- the part ---- */

/* Pools that can grow or shrink need a round every ROUND_MS. An empty pool without a maximum needs
 * only slow rounds, which notice runs that wait for the pool. A pool of full members without a
 * maximum needs no periodic round: it changes only when a member comes or goes. */
static bool is_round_due(const struct node *n)
{
    const uint64_t now_ms = loop_now_ms(n->loop);
    uint64_t period_ms = now_ms < n->pools->watch_until_ms ? ROUND_MS : UINT64_MAX;

    for (size_t i = 0; i < n->pools->len && period_ms != ROUND_MS; i++) {
        const struct runs_pool *pool = n->pools->v[i];
        if (pool->maximum != 0 || pool->orders.len != 0 || pool->decision.has_runners ||
            pool->decision.wanted > pool->decision.machines) {
            period_ms = ROUND_MS;
        } else if (pool->decision.machines == 0 || pool->decision.unserved_ms != 0) {
            period_ms = SLOW_ROUND_MS;
        }
    }
    return now_ms - n->pools->decided_ms >= period_ms;
}

static void tick_pools(struct node *n)
{
    struct runs_pools *all = n->pools;

    if (all->is_largest_outdated) {
        runs_pools_update_largest_machine(n);
    }
    if (all->round != NULL || (!is_round_due(n) && !all->has_news)) {
        return;
    }
    if (runs_is_pool_coordinator(n)) {
        runs_start_round(n);
    } else {
        all->ignored_node[0] = '\0';
        route_replacer_release(&all->replacer);
        all->decided_ms = loop_now_ms(n->loop);
    }
}

/* A node's membership, its capabilities and its row in the roster arrive in any order. */
static void note_news(struct node *n)
{
    n->pools->has_news = true;
    n->pools->watch_until_ms = loop_now_ms(n->loop) + WATCH_MS;
}

static void on_capabilities_changed(void *arg, const struct table_row_view *row,
                                    const struct table_row_view *old)
{
    static const char label[] = "\"" RUNS_POOL_LABEL "\"";
    const struct str text = row != NULL ? row->value : old->value;
    struct node *n = arg;

    if (text.n != 0 && memmem(text.p, text.n, label, strlen(label)) != NULL) {
        note_news(n);
    }
}

static void on_member_changed(struct node *n, const struct member_news *news)
{
    if (n->pools != NULL && n->pools->len != 0 && (news->came || news->went)) {
        note_news(n);
    }
}

static int start_pools(struct node *n, struct err *e)
{
    n->pools = mem_zalloc(sizeof *n->pools);
    list_init(&n->pools->requests);
    const int rc = runs_pools_load_rows(n);
    return rc != 0 ? rc
                   : table_watch(n->table, &n->scope, TABLE_CAPABILITY, on_capabilities_changed, n);
}

static void release_pools(struct node *n)
{
    if (n->pools != NULL) {
        runs_pools_free_rows(n);
        route_replacer_release(&n->pools->replacer);
        n->pools = mem_free(n->pools);
    }
}

bool runs_has_any_pool(const struct node *n)
{
    return n->pools->len != 0 || n->pools->has_news;
}

const struct node_part runs_pools_part = {
    .start = start_pools, .tick = tick_pools, .member = on_member_changed, .release = release_pools
};
