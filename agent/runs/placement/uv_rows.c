/* Feeds the peers' rows of the shared table to placement, and publishes this node's load row. */
#include "agent/cluster/rows.h"
#include "agent/runs/pools/uv_pools.h"
#include "agent/runs/uv_runs_internal.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { READY_MAX = 256, AGE_MAX_MS = 600 * 1000 };

static uint64_t get_row_age(const struct table_row_view *row)
{
    int64_t age = sys_wall_us() / 1000 - row->written_ms;

    return age < 0 ? 0 : age > AGE_MAX_MS ? AGE_MAX_MS : (uint64_t)age;
}

enum runs_peer_state runs_find_peer_state(const struct member *m)
{
    if (!m->alive || (m->hidden && !m->is_cut_off)) {
        return RUNS_PEER_GONE;
    }
    return m->draining || m->fitness != FITNESS_ACTIVE ? RUNS_PEER_DRAINING : RUNS_PEER_ALIVE;
}

/* Prepares a RUNS_EV_PEER event for a row's owner. Returns false if that is not a live, visible
 * member. */
static bool prepare_peer_event(const struct node *n, struct str owner, struct runs_event *ev)
{
    const struct member *p = member_find(n, owner);

    if (p == NULL || runs_find_peer_state(p) == RUNS_PEER_GONE) {
        return false;
    }
    *ev = (struct runs_event){
        .type = RUNS_EV_PEER,
        .peer = { .name = p->name, .id = p->id, .state = runs_find_peer_state(p) }
    };
    return true;
}

static void on_load_row_changed(struct node *n, const struct table_row_view *row)
{
    struct runs_event ev;
    struct row_load l;

    if (prepare_peer_event(n, row->owner, &ev) && row_parse_node_load(row->value, &l, NULL) == 0) {
        ev.peer.has = RUNS_PEER_HAS_LOAD;
        ev.peer.slots_free = l.slots_free;
        ev.peer.cpu = l.cpu;
        ev.peer.queued = l.queued;
        ev.peer.memory_free_bytes = l.memory_free_bytes;
        ev.peer.wait_us = l.wait_us;
        ev.peer.polluters = l.polluters;
        ev.peer.cold = l.cold;
        ev.peer.stock = l.stock;
        ev.peer.workers = &l.workers;
        ev.peer.age_ms = get_row_age(row);
        (void)runs_process_event(n, &ev);
    }
}

static void on_capability_row_changed(struct node *n, const struct table_row_view *row)
{
    struct row_capability *c = mem_zalloc(sizeof(*c));
    struct runs_event ev;

    if (prepare_peer_event(n, row->owner, &ev) && row_capability_parse(row->value, c, NULL) == 0) {
        ev.peer.has = RUNS_PEER_HAS_FACTS;
        ev.peer.size = c->size;
        ev.peer.price_milli = c->price_milli;
        ev.peer.facts = c->facts;
        ev.peer.facts_len = c->facts_len;
        (void)runs_process_event(n, &ev);
    }
    row_capability_release(c);
    mem_free(c);
}

static void on_images_row_changed(struct node *n, const struct table_row_view *row)
{
    uint64_t images[READY_MAX];
    struct runs_event ev;

    if (row->key.n == 0 && prepare_peer_event(n, row->owner, &ev)) {
        ev.peer.has = RUNS_PEER_HAS_IMAGES;
        ev.peer.images = images;
        ev.peer.images_len = row_parse_ready_images(row->value, images, ARRAY_LEN(images));
        (void)runs_process_event(n, &ev);
    }
}

static void on_member_row_changed(void *arg, const struct table_row_view *row,
                                  const struct table_row_view *old)
{
    struct node *n = arg;

    if (row == NULL || base_is_self(n, row->owner)) {
        return;
    }
    switch (row->type) {
    case TABLE_CAPABILITY:
        on_capability_row_changed(n, row);
        return;
    case TABLE_LOAD:
        on_load_row_changed(n, row);
        return;
    case TABLE_IMAGE:
        on_images_row_changed(n, row);
        return;
    default:
        return;
    }
}

/* The row types that placement reads. Only the row with the empty key is used; some types have
 * other rows too. */
static const unsigned reported[] = { TABLE_CAPABILITY, TABLE_LOAD, TABLE_IMAGE };

/* Feeds a member's existing rows to the core, when the member has joined or returned. */
void runs_replay_member_rows(struct node *n, struct str name)
{
    struct table_row_view row;

    for (size_t i = 0; i < ARRAY_LEN(reported); i++) {
        if (table_get(table_core(n->table), reported[i], name, STR(""), &row)) {
            on_member_row_changed(n, &row, NULL);
        }
    }
}

struct str runs_get_member_fact(const struct node *n, const char *member, const char *fact)
{
    struct runs_peer peer = { .facts_len = 0 };

    (void)runs_core_get_peer_state(n->runs->core, str_of(member), &peer);
    for (size_t i = 0; i < peer.facts_len; i++) {
        if (str_eqs(peer.facts[i].name, fact)) {
            return peer.facts[i].value;
        }
    }
    return STR("");
}

void runs_mark_surplus_runners(struct node *n)
{
    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (m->is_runner) {
            runs_core_set_surplus(n->runs->core, str_of(m->name),
                                  runs_is_surplus_runner(n, m->name));
            runs_core_set_excess(n->runs->core, str_of(m->name), runs_is_excess_runner(n, m->name));
        }
    }
}

/* ---- this node's load ---- */

void runs_publish_node_load(struct node *n)
{
    AUTO_BUF struct buf out = BUF_INIT(ROW_LOAD_BYTES);
    struct table_row_view before;
    struct capacity_load load;

    capacity_load_of(executor_capacity(n), loop_now_ms(n->loop), &load);
    struct row_load l = {
        .slots_free = load.slots_free,
        .cpu = load.cpu,
        .memory_free_bytes = load.memory_free_bytes,
        .memory_foreign_bytes = executor_memory_foreign(n),
        .wait_us = load.wait_us,
        .polluters = load.polluters,
        .cold = supply_cold(n, ROUTE_COLD_AWAY),
        .running = (unsigned)executor_running(n),
        .active = capacity_slots_used(executor_capacity(n)),
        .queued = load.queued,
        .stock = *inventory_free_now(capacity_inventory(executor_capacity(n))),
        .draining = load.draining,
    };
    learn_set_cluster(n, runs_core_count_peers(n->runs->core) + 1,
                      runs_core_get_largest_capacity(n->runs->core));
    executor_workers_publish(n, &l.workers);
    const bool has_row = table_get(table_core(n->table), TABLE_LOAD, str_of(n->settings.node.name),
                                   STR(""), &before);
    row_write_node_load_if_changed(&out, &l, has_row ? before.value : STR(""));
    cluster_publish_node_row(n, TABLE_LOAD, STR(""), buf_str(&out));
}

int runs_watch_peer_rows(struct node *n)
{
    int rc = 0;

    for (size_t i = 0; rc == 0 && i < ARRAY_LEN(reported); i++) {
        rc = table_watch(n->table, &n->scope, reported[i], on_member_row_changed, n);
    }
    return rc;
}
