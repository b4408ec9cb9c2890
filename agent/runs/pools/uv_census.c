/* The coordinator's list of the live machines. A machine of a pool is remembered, and settles an
 * order when it is new. */
#include <stdlib.h>
#include <string.h>

#include "agent/cluster/uv_roster.h"
#include "agent/routing/data.h"
#include "agent/runs/pools/uv_pools_internal.h"
#include "common/mem.h"

static struct str find_pool_label(const struct route_fact *facts, size_t len)
{
    for (size_t i = 0; i < len; i++) {
        if (str_eqs(facts[i].name, RUNS_POOL_LABEL)) {
            return facts[i].value;
        }
    }
    return STR("");
}

/* A machine is known by its name and its data directory, because clouds reuse names. */
static uint32_t hash_machine(const struct node *n, uint32_t node)
{
    const uint64_t disk = roster_get_disk_id(n, node);

    return disk != 0 ? (uint32_t)rendezvous_weight(disk, node) | 1 : 0;
}

static void add_machine(struct node *n, struct runs_census *census, struct runs_machine machine,
                        const char *name, struct str pool)
{
    (void)str_copy(machine.name, sizeof machine.name, str_of(name));
    if (str_is_name(pool)) {
        (void)str_copy(machine.pool, sizeof machine.pool, pool);
    } else if (pool.n != 0) {
        memcpy(n->pools->ignored_node, machine.name, sizeof machine.name);
    }
    /* A runner is left out until it can settle its order, or it would count twice. */
    if (machine.id != 0 || machine.pool[0] == '\0') {
        census->v[census->len++] = machine;
    }
}

static int compare_machines(const void *a, const void *b)
{
    const struct runs_machine *x = a;
    const struct runs_machine *y = b;
    const int order = strcmp(x->pool, y->pool);

    return order != 0 ? order : strcmp(x->name, y->name);
}

static struct runs_census *list_machines(struct node *n)
{
    const size_t most = runs_core_count_peers(n->runs->core) + 1;
    struct runs_census *census = mem_zalloc(sizeof *census + most * sizeof census->v[0]);
    const struct route_candidate self = capacity_candidate(executor_capacity(n));
    struct runs_peer peer;

    add_machine(n, census,
                (struct runs_machine){ .id = hash_machine(n, n->id32),
                                       .fitness = fitness_get_own_state(n),
                                       .takes_runs = !n->draining },
                n->settings.node.name, find_pool_label(self.facts, self.facts_len));
    for (size_t pos = 0; runs_core_get_next_peer(n->runs->core, &pos, &peer);) {
        const struct member *m = member_find(n, str_of(peer.name));
        if (m != NULL && peer.facts_len != 0) {
            add_machine(n, census,
                        (struct runs_machine){ .id = hash_machine(n, m->id),
                                               .is_runner = m->is_runner,
                                               .fitness = m->fitness,
                                               .takes_runs =
                                                   !m->draining && !fitness_is_unfit(m->fitness) },
                        m->name, find_pool_label(peer.facts, peer.facts_len));
        }
    }
    qsort(census->v, census->len, sizeof census->v[0], compare_machines);
    return census;
}

/* ---- the remembered machine ---- */

/* Does the fact differ among machines of one kind? Only 0.6.0 publishes the disk's speed. */
static bool is_incidental(struct str fact)
{
    return str_among(fact, "zone " ROUTE_FACT_DISK " node.disk-mib-per-second " FACT_MHZ);
}

static uint64_t hash_facts(const struct row_capability *c)
{
    uint64_t hash = 0;

    for (size_t i = 0; i < c->facts_len; i++) {
        if (!is_incidental(c->facts[i].name)) {
            hash += rendezvous_weight(rendezvous_key(c->facts[i].name),
                                      (uint32_t)rendezvous_key(c->facts[i].value));
        }
    }
    return hash;
}

static bool are_machines_alike(const struct row_capability *a, const struct row_capability *b)
{
    const uint64_t slack = a->size.memory_bytes / 32;

    return a->size.cpu_milli == b->size.cpu_milli && a->price_milli == b->price_milli &&
           a->size.memory_bytes <= b->size.memory_bytes + slack &&
           b->size.memory_bytes <= a->size.memory_bytes + slack && hash_facts(a) == hash_facts(b);
}

/* Reads a node's capabilities without the facts that a further machine will not have. */
static bool read_machine(const struct node *n, const char *name, struct row_capability *ret)
{
    struct table_row_view row;
    size_t len = 0;

    if (!table_get(table_core(n->table), TABLE_CAPABILITY, str_of(name), STR(""), &row) ||
        row_capability_parse(row.value, ret, NULL) != 0) {
        return false;
    }
    for (size_t i = 0; i < ret->facts_len; i++) {
        const struct str fact = ret->facts[i].name;
        if (!str_eqs(fact, "node.name") && !str_starts(fact, ROUTE_FACT_CACHE)) {
            ret->facts[len++] = ret->facts[i];
        }
    }
    ret->facts_len = len;
    return true;
}

/* The remembered machine is replaced only when no live machine of the pool is like it. */
static void remember_machine(struct node *n, const struct runs_machine *machines, size_t len)
{
    const struct runs_pool *pool = runs_pools_find(n, str_of(machines->pool));
    AUTO_MEM struct row_capability *live = mem_zalloc(sizeof *live);
    AUTO_BUF struct buf value = BUF_INIT(RUNS_POOL_ROW_BYTES);
    bool is_alike = false;

    if (pool == NULL && n->pools->len == ROUTE_SCALE_POOLS_MAX) {
        memcpy(n->pools->ignored_node, machines->name, sizeof machines->name);
        return;
    }
    for (size_t i = 0; i < len && !is_alike; i++) {
        if (read_machine(n, machines[i].name, live)) {
            is_alike =
                pool != NULL && pool->machine != NULL && are_machines_alike(pool->machine, live);
            if (value.len == 0) {
                row_capability_write(&value, live);
            }
        }
        row_capability_release(live);
    }
    if (!is_alike && value.len != 0) {
        runs_pools_write_row(n, RUNS_POOL_MACHINE, machines->pool, &value, NULL);
    }
}

/* ---- orders ---- */

static bool is_machine_present(const struct runs_census *census, const char *pool, uint32_t id)
{
    for (size_t i = 0; i < census->len; i++) {
        if (census->v[i].id == id && strcmp(census->v[i].pool, pool) == 0) {
            return true;
        }
    }
    return false;
}

/* Only a machine that gossip has found dead may still be running. The roster may have forgotten a
 * machine that has announced its stop. */
static bool has_machine_stopped(const struct node *n, uint32_t id)
{
    LIST_EACH (l, member_list(n)) {
        const struct member *m = LIST_ITEM(l, struct member, link);
        if (hash_machine(n, m->id) == id) {
            return m->state == GOSSIP_LEFT;
        }
    }
    return true;
}

static void settle_orders(struct node *n, const struct runs_pool *pool,
                          const struct runs_census *census)
{
    AUTO_MEM struct runs_orders *orders = mem_zalloc(sizeof *orders);
    const uint64_t now_ms = runs_pools_get_wall_ms();
    const uint64_t timeout_ms = n->settings.cluster.order_timeout_ms;

    *orders = pool->orders;
    runs_orders_forget_machines(orders,
                                now_ms - timeout_ms - RUNS_ORDERS_RESTART_S * UINT64_C(1000));
    for (size_t i = orders->present_len; i-- > 0;) {
        if (!is_machine_present(census, pool->name, orders->present[i])) {
            if (pool->decision.wanted >= pool->decision.machines) {
                runs_orders_note_loss(orders, orders->present[i], now_ms, timeout_ms);
            }
            runs_orders_remove_machine(orders, i, has_machine_stopped(n, orders->present[i]),
                                       now_ms);
        }
    }
    for (size_t i = 0; i < census->len; i++) {
        if (strcmp(census->v[i].pool, pool->name) == 0) {
            runs_orders_add_machine(orders, census->v[i].id, now_ms);
            runs_orders_note_fitness(orders, census->v[i].id, census->v[i].fitness, now_ms,
                                     timeout_ms);
        }
    }
    runs_orders_expire(orders, now_ms, timeout_ms);
    runs_pools_write_orders(n, pool->name, orders, NULL);
}

void runs_note_working_machine(struct node *n, const struct runs_census *census, struct str name)
{
    for (size_t i = 0; i < census->len; i++) {
        const struct runs_machine *m = &census->v[i];
        const struct runs_pool *pool =
            str_eqs(name, m->name) ? runs_pools_find(n, str_of(m->pool)) : NULL;
        if (pool != NULL && pool->orders.trials_len != 0) {
            AUTO_MEM struct runs_orders *orders = mem_zalloc(sizeof *orders);
            *orders = pool->orders;
            if (runs_orders_pass_trial(orders, m->id)) {
                runs_pools_write_orders(n, pool->name, orders, NULL);
            }
        }
    }
}

struct runs_census *runs_take_census(struct node *n)
{
    n->pools->ignored_node[0] = '\0';
    n->pools->has_news = false;
    struct runs_census *census = list_machines(n);

    for (size_t from = 0, to = 0; from < census->len; from = to) {
        while (to < census->len && strcmp(census->v[to].pool, census->v[from].pool) == 0) {
            to++;
        }
        if (census->v[from].pool[0] != '\0') {
            remember_machine(n, &census->v[from], to - from);
        }
    }
    for (size_t i = 0; i < n->pools->len; i++) {
        const struct runs_pool *pool = n->pools->v[i];
        if (pool->maximum != 0 || pool->orders.len != 0 || pool->orders.trials_len != 0) {
            settle_orders(n, pool, census);
        }
    }
    return census;
}
