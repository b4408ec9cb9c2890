/* The roster as this node sees it: the rows of the shared table, joined with what gossip says. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "agent/cluster/rows.h"
#include "agent/cluster/uv_roster_internal.h"
#include "common/code_probe.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/rendezvous.h"
#include "common/sys/sys.h"

enum {
    NEW_NODE_MS = 30 * 60 * 1000, /* for this long after its join, a node may replace another */
    SAME_AGE_MS = 60 * 1000,      /* see has_joined_after_setup() */
    RESTART_MS = 10 * 1000,       /* a node that is missing for less may only restart its process */
    ROW_WAIT_MS = 5000,           /* longest wait for the row with a new member's zone */
    REPLACED_DIVISOR = 30, /* a replaced node is awaited for this part of cluster.repair_after */
};

static struct roster *get_roster(const struct node *n)
{
    return n->cluster->roster;
}

/* Returns the index of the node with this id, or the index at which to insert it. */
static size_t find_node_index(const struct roster *r, uint32_t id)
{
    size_t low = 0;

    for (size_t high = r->len; low < high;) {
        const size_t middle = (low + high) / 2;
        if (r->nodes[middle]->id < id) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

struct roster_node *roster_find_node(const struct node *n, uint32_t id)
{
    const struct roster *r = get_roster(n);
    const size_t at = find_node_index(r, id);

    return at < r->len && r->nodes[at]->id == id ? r->nodes[at] : NULL;
}

/* ---- queries ---- */

enum roster_state roster_get_node_state(const struct node *n, uint32_t id)
{
    const struct roster_node *node = roster_find_node(n, id);

    if (node == NULL || node->state != ROSTER_SERVING) {
        return node != NULL ? node->state : ROSTER_REMOVED;
    }
    const struct member *m = member_find(n, str_of(node->name));
    const bool draining = id == n->id32 ? n->draining : m != NULL && m->alive && m->draining;
    return draining ? ROSTER_DRAINING : ROSTER_SERVING;
}

bool roster_is_valid_replica_node(const struct node *n, uint32_t id)
{
    const struct roster_node *node = roster_find_node(n, id);

    return node != NULL && node->counts;
}

const char *roster_get_zone(const struct node *n, uint32_t id)
{
    const struct roster_node *node = roster_find_node(n, id);

    return node != NULL ? node->row.zone : "";
}

uint64_t roster_get_disk_id(const struct node *n, uint32_t id)
{
    const struct roster_node *node = roster_find_node(n, id);

    return node != NULL ? node->row.disk : 0;
}

/* Returns how far the node's clock is ahead. The table forgets that when gossip reaps a dead node.
 */
static int64_t get_clock_ahead_ms(const struct node *n, const struct roster_node *node)
{
    if (!node->alive) {
        return node->ahead_ms;
    }
    return table_read_comparison(table_core(n->table), str_of(node->name)).heard_ahead_ms;
}

int64_t roster_get_clock_ahead_ms(const struct node *n, uint32_t id)
{
    const struct roster_node *node = roster_find_node(n, id);

    return node != NULL ? get_clock_ahead_ms(n, node) : 0;
}

/* Returns the time of the node's join by this machine's clock. */
static int64_t get_join_time_ms(const struct node *n, const struct roster_node *node)
{
    return node->row.joined_us / 1000 - get_clock_ahead_ms(n, node);
}

bool roster_has_newer_disk(const struct node *n, uint32_t id, struct ulid run)
{
    const struct roster_node *node = roster_find_node(n, id);
    const int64_t created_ms = (int64_t)ulid_ms(run) - roster_get_clock_ahead_ms(n, ulid_node(run));

    return node == NULL || get_join_time_ms(n, node) > created_ms ||
           (node->first_disk != 0 && node->row.disk != node->first_disk);
}

const char *roster_get_node_name(const struct node *n, uint32_t id)
{
    const struct roster_node *node = roster_find_node(n, id);

    return node != NULL ? node->name : NULL;
}

uint64_t roster_get_version(const struct node *n)
{
    return get_roster(n)->version;
}

uint64_t roster_get_fingerprint(const struct node *n)
{
    const struct roster *r = get_roster(n);
    uint64_t sum = 0;

    for (size_t i = 0; i < r->len; i++) {
        const struct roster_node *node = r->nodes[i];
        if (node->counts) {
            sum += rendezvous_weight(rendezvous_key(str_of(node->row.zone)) ^ node->row.disk,
                                     node->id);
        }
    }
    return sum;
}

size_t roster_count_replica_nodes(const struct node *n)
{
    return get_roster(n)->counted.len;
}

/* Returns a zone's number: the position of the zone's first node among the nodes whose replicas
 * count (roster_is_valid_replica_node()). Returns SIZE_MAX for "" and for a zone without such a
 * node.
 */
static size_t get_zone_number(const struct roster *r, const char *zone)
{
    size_t at = 0;

    for (size_t i = 0; zone[0] != '\0' && i < r->len; i++) {
        if (r->nodes[i]->counts && strcmp(r->nodes[i]->row.zone, zone) == 0) {
            return at;
        }
        at += r->nodes[i]->counts;
    }
    return SIZE_MAX;
}

size_t roster_choose_replica_nodes(const struct node *n, uint64_t key, uint32_t owner,
                                   uint32_t *ret, size_t want)
{
    const struct roster *r = get_roster(n);

    return roster_rank_nodes(&r->counted, key, owner, get_zone_number(r, roster_get_zone(n, owner)),
                             ret, want);
}

bool roster_next_absent_node(const struct node *n, size_t *pos, struct roster_absent *ret)
{
    const struct roster *r = get_roster(n);

    while (*pos < r->len) {
        const struct roster_node *node = r->nodes[(*pos)++];
        if (!node->alive && node->has_row && !node->is_runner) {
            *ret = (struct roster_absent){ .name = node->name,
                                           .is_missing = node->state != ROSTER_REMOVED,
                                           .counts = node->counts,
                                           .away_ms = node->missing_ms,
                                           .ahead_ms = node->ahead_ms };
            return true;
        }
    }
    return false;
}

uint32_t roster_get_next_silent_runner(const struct node *n, size_t *pos)
{
    const struct roster *r = get_roster(n);

    while (*pos < r->len) {
        const struct roster_node *node = r->nodes[(*pos)++];
        if (node->is_runner && !node->alive && node->has_row && !node->said_goodbye) {
            return node->id;
        }
    }
    return 0;
}

const char *roster_list_unconfirmed_nodes(const struct node *n, char dst[ROSTER_UNCONFIRMED_CAP])
{
    const struct roster *r = get_roster(n);
    size_t len = 0;

    dst[0] = '\0';
    for (size_t i = 0; i < r->len; i++) {
        const struct roster_node *node = r->nodes[i];
        if (node->is_runner ||
            (node->alive ? !table_is_late(table_core(n->table), str_of(node->name))
                         : !node->counts)) {
            continue;
        }
        const bool fits = len + strlen(node->name) + sizeof ", , ..." <= ROSTER_UNCONFIRMED_CAP;
        len += (size_t)snprintf(dst + len, ROSTER_UNCONFIRMED_CAP - len, "%s%s",
                                len != 0 ? ", " : "", fits ? node->name : "...");
        if (!fits) {
            break;
        }
    }
    return dst;
}

bool roster_has_new_disk_id(const struct node *n)
{
    return get_roster(n)->has_new_disk_id;
}

bool roster_is_drain_persistent(const struct node *n)
{
    return get_roster(n)->self->state == ROSTER_DRAINING;
}

void roster_record_missing_replicas(struct node *n, enum roster_item kind, uint64_t version,
                                    uint64_t lacking)
{
    get_roster(n)->reports[kind].version = version;
    get_roster(n)->reports[kind].lacking = lacking;
}

uint64_t roster_get_missing_replicas(const struct node *n, enum roster_item kind)
{
    const struct roster *r = get_roster(n);

    return r->reports[kind].version == r->version ? r->reports[kind].lacking : UINT64_MAX;
}

void roster_count_local_missing_replicas(const struct node *n, uint64_t ret[ROSTER_ITEMS])
{
    for (size_t kind = 0; kind < ROSTER_ITEMS; kind++) {
        const uint64_t lacking = get_roster(n)->reports[kind].lacking;
        ret[kind] = lacking != UINT64_MAX ? lacking : 0;
    }
}

void roster_count_all_missing_replicas(const struct node *n, uint64_t ret[ROSTER_ITEMS])
{
    struct table_row_view row;
    struct row_published reported;

    roster_count_local_missing_replicas(n, ret);
    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (m->alive &&
            table_get(table_core(n->table), TABLE_RUNS, str_of(m->name), STR(""), &row) &&
            row_parse_node_stats(row.value, &reported, NULL) == 0) {
            ret[ROSTER_RUNS] += reported.lacking[ROSTER_RUNS];
            ret[ROSTER_IMAGES] += reported.lacking[ROSTER_IMAGES];
        }
    }
}

/* ---- changes ---- */

static void increment_roster_version(struct roster *r)
{
    r->version++;
    r->counted = (struct roster_nodes){ .ids = r->ids };
    for (size_t i = 0; i < r->len; i++) {
        if (!r->nodes[i]->counts) {
            continue;
        }
        const size_t zone = get_zone_number(r, r->nodes[i]->row.zone);
        r->counted.zones = zone != SIZE_MAX ? r->zones : r->counted.zones;
        r->zones[r->counted.len] = (uint16_t)(zone != SIZE_MAX ? zone : r->counted.len);
        r->ids[r->counted.len++] = r->nodes[i]->id;
    }
}

void roster_update_node_state(struct node *n, struct roster_node *node)
{
    const bool has_left = node->row.state == ROSTER_LEAVING && node->said_goodbye;
    const enum roster_state state = has_left ? ROSTER_REMOVED : node->row.state;
    /* A node that is not active may itself be cut off, and gives up no other node. */
    const bool is_overdue = node->missing_ms > n->settings.cluster.repair_after_ms &&
                            (!node->counts || n->cluster->announced.state == FITNESS_ACTIVE);
    const bool dropped =
        is_overdue || node->is_replaced || (!node->alive && node->row.dropped_us != 0);
    /* A new member's zone is unknown until its row has come: among zones, data would move twice. */
    const bool awaits_row = !node->has_row && !node->counts &&
                            get_roster(n)->counted.zones != NULL &&
                            loop_now_ms(n->loop) - node->added_ms < ROW_WAIT_MS;
    const bool counts = !node->is_runner && state < ROSTER_LEAVING && !dropped && !awaits_row;
    const bool has_changed = counts != node->counts || (state != node->state && !node->is_runner);

    if (node->counts && dropped && node->missing_ms != 0) {
        log_warn("node '%s' is still missing: its runs and images get new replicas", node->name);
    }
    node->state = state;
    node->counts = counts;
    if (has_changed) {
        increment_roster_version(get_roster(n));
    }
}

/* Returns the roster's node with this name, adding it if necessary. Returns NULL if the roster is
 * full, or the name is empty or too long. */
static struct roster_node *find_or_add_node(struct node *n, struct str name)
{
    struct roster *r = get_roster(n);
    const uint32_t id = cluster_hash_node_name(name);
    struct roster_node *node = roster_find_node(n, id);

    if (node != NULL || name.n == 0 || name.n >= RUN_NODE_CAP) {
        return node;
    }
    if (r->len == ROSTER_NODES_MAX) {
        if (base_may_warn(n)) {
            log_warn("node '%.*s' is not added to the cluster's roster (its list of nodes), "
                     "which is full (%d nodes): remove former nodes with 'agent nodes rm'",
                     STR_ARG(name), ROSTER_NODES_MAX);
        }
        return NULL;
    }
    const size_t at = find_node_index(r, id);
    const struct member *m = member_find(n, name);
    node = mem_zalloc(sizeof *node);
    node->id = id;
    node->added_ms = loop_now_ms(n->loop);
    node->alive = m != NULL && m->alive && !m->foreign;
    node->is_runner = m != NULL && m->is_runner;
    (void)str_copy(node->name, sizeof node->name, name);
    for (size_t i = r->len++; i > at; i--) {
        r->nodes[i] = r->nodes[i - 1];
    }
    r->nodes[at] = node;
    return node;
}

static void remove_node(struct roster *r, struct roster_node *node)
{
    for (size_t i = find_node_index(r, node->id) + 1; i < r->len; i++) {
        r->nodes[i - 1] = r->nodes[i];
    }
    r->len--;
    if (!node->is_runner) {
        increment_roster_version(r);
    }
    mem_free(node);
}

static void on_roster_row_changed(void *arg, const struct table_row_view *row,
                                  const struct table_row_view *old)
{
    struct node *n = arg;
    const struct str key = row != NULL ? row->key : old->key;
    const struct str name = str_slice(key, strlen(ROSTER_KEY_NODE), key.n);
    struct roster_row said = { .state = ROSTER_SERVING };

    /* Ignore the table's version of this node's own row: roster_refresh_rows() overwrites it. */
    if (!str_starts(key, ROSTER_KEY_NODE) || str_eqs(name, get_roster(n)->self->name) ||
        (row != NULL && roster_row_parse(row->value, &said, NULL) != 0)) {
        return;
    }
    struct roster_node *node =
        row != NULL ? find_or_add_node(n, name) : roster_find_node(n, cluster_hash_node_name(name));
    if (node == NULL || node == get_roster(n)->self) {
        return;
    }
    if (row == NULL && !node->alive) {
        remove_node(get_roster(n), node);
        return;
    }
    const bool moved = said.disk != node->row.disk || strcmp(said.zone, node->row.zone) != 0;
    node->row = said;
    node->has_row = row != NULL;
    node->is_runner = node->alive ? node->is_runner : said.is_runner;
    roster_update_node_state(n, node);
    if (moved && !node->is_runner) {
        increment_roster_version(get_roster(n));
    }
}

static void on_member_changed(struct node *n, const struct member_news *news)
{
    const struct member *m = news->member;
    struct roster_node *node = m->alive && (!m->hidden || m->is_cut_off)
                                   ? find_or_add_node(n, str_of(m->name))
                                   : roster_find_node(n, m->id);

    if (node == NULL || node == get_roster(n)->self) {
        return;
    }
    node->ahead_ms = get_clock_ahead_ms(n, node);
    if (m->foreign && !node->has_row) {
        remove_node(get_roster(n), node); /* it had no data when it was first seen */
        return;
    }
    if (m->foreign) {
        node->alive = false; /* a stranger has the name of a missing node */
        roster_update_node_state(n, node);
        return;
    }
    node->alive = m->alive;
    node->is_runner = m->alive || !node->has_row ? m->is_runner : node->is_runner;
    node->is_replaced = node->is_replaced && !m->alive;
    node->said_goodbye = m->state == GOSSIP_LEFT;
    node->is_cut_off = m->is_cut_off;
    node->missing_ms = m->alive && !m->is_cut_off ? 0 : node->missing_ms;
    roster_update_node_state(n, node);
}

/* Nodes that were set up together do not replace each other. A node's setup ends SAME_AGE_MS after
 * its join, or earlier when a job is applied. */
static bool has_joined_after_setup(const struct node *n, const struct roster_node *newer,
                                   const struct roster_node *older)
{
    const int64_t later_ms = get_join_time_ms(n, newer) - get_join_time_ms(n, older);

    return later_ms > SAME_AGE_MS || (later_ms > 0 && newer->row.job_clock > older->row.job_clock);
}

/* Has a new machine taken this missing node's place? A cloud replaces a pool's machines faster than
 * cluster.repair_after, and a stopping machine cannot tell that from a reboot. The difference is
 * that a reboot brings no new node. More missing nodes than new ones are an outage or a split. */
static bool has_replacement(const struct node *n, const struct roster_node *node)
{
    const struct roster *r = get_roster(n);
    size_t missing = 0;
    size_t joined = 0;

    if (node->alive || !node->counts || n->cluster->announced.state != FITNESS_ACTIVE ||
        node->missing_ms < RESTART_MS ||
        node->missing_ms < n->settings.cluster.repair_after_ms / REPLACED_DIVISOR) {
        return false;
    }
    const int64_t now_ms = sys_wall_us() / 1000;
    for (size_t i = 0; i < r->len; i++) {
        const struct roster_node *other = r->nodes[i];
        const int64_t joined_ms = get_join_time_ms(n, other);
        missing += other->counts && !other->alive;
        joined += other->counts && other->alive && llabs(now_ms - joined_ms) < NEW_NODE_MS &&
                  has_joined_after_setup(n, other, node) && !other->row.is_restored;
    }
    return joined >= missing;
}

static uint64_t find_newest_job_clock(const struct node *n)
{
    struct table_walk walk = { .type = TABLE_JOB };
    uint64_t clock = 0;

    for (struct table_row_view job; table_next(table_core(n->table), &walk, &job);) {
        clock = job.clock > clock ? job.clock : clock;
    }
    return clock;
}

/* Also called when this node becomes active, so that members see no active node with an old id. */
static void publish_disk_id(struct node *n)
{
    struct roster *r = get_roster(n);

    if (roster_renew_reverted_identity(n)) {
        increment_roster_version(r);
        r->written_ms = 0;
    }
    if (r->has_new_disk_id && !r->has_job_clock && fitness_is_active(n)) {
        r->has_job_clock = true;
        r->self->row.job_clock = find_newest_job_clock(n);
    }
    roster_refresh_rows(n);
}

static void refresh_roster(struct node *n)
{
    struct roster *r = get_roster(n);
    const uint64_t now = loop_now_ms(n->loop);
    const uint64_t passed = now - r->looked_ms < FITNESS_STALL_MS ? now - r->looked_ms : 0;

    r->looked_ms = now;
    for (size_t i = r->len; i-- > 0;) {
        struct roster_node *node = r->nodes[i];
        if (node->alive && !node->is_cut_off) {
            roster_update_node_state(n, node);
            continue;
        }
        node->missing_ms += passed;
        if (has_replacement(n, node)) {
            CODE_PROBE(roster_node_replaced);
            log_info("node '%s' is missing, and a new node takes its place", node->name);
            node->is_replaced = true;
        }
        roster_update_node_state(n, node);
        if (!node->has_row && member_find(n, str_of(node->name)) == NULL) {
            remove_node(r, node);
        }
    }
    roster_verify_identity(n);
    publish_disk_id(n);
}

/* ---- start and end ---- */

/* Adds this node to the roster. If its stored row is for the same data directory, the address, the
 * time of the join and the state ROSTER_DRAINING are restored, but ROSTER_LEAVING is not. */
static void add_self_to_roster(struct node *n)
{
    struct roster *r = get_roster(n);
    AUTO_BUF struct buf key = BUF_INIT(TABLE_KEY_MAX + 1);
    struct table_row_view stored;
    struct roster_row row = { .disk = 0 };

    r->self = find_or_add_node(n, str_slice(str_of(n->settings.node.name), 0, RUN_NODE_CAP - 1));
    INSIST(r->self != NULL);
    r->self->id = n->id32;
    r->self->alive = r->self->has_row = true;
    r->self->is_runner = r->self->row.is_runner = base_is_runner(n);
    r->self->row.disk = r->identity.disk;
    r->self->row.joined_us = sys_wall_us();
    r->self->row.is_restored = r->identity.restored_us != 0;
    roster_copy_zone_label(n->settings.node.labels, r->self->row.zone);
    (void)buf_addf(&key, ROSTER_KEY_NODE "%s", r->self->name);
    if (table_get(table_core(n->table), TABLE_ROSTER, STR(""), buf_str(&key), &stored) &&
        roster_row_parse(stored.value, &row, NULL) == 0 && row.disk == r->identity.disk) {
        r->self->row.state = row.state == ROSTER_DRAINING ? ROSTER_DRAINING : ROSTER_SERVING;
        r->self->row.joined_us = row.joined_us;
        r->self->row.job_clock = row.job_clock;
        r->self->row.is_restored = row.is_restored;
        r->self->row.stored_us = row.stored_us;
        memcpy(r->self->row.address, row.address, sizeof row.address);
    }
    roster_update_node_state(n, r->self);
}

static int init_roster(struct node *n, struct err *e)
{
    struct roster *r = mem_zalloc(sizeof *r);
    struct table_walk walk = { .type = TABLE_ROSTER };
    struct table_row_view row;

    n->cluster->roster = r;
    int rc = roster_load_or_create_identity(n, e);
    if (rc != 0) {
        return rc;
    }
    add_self_to_roster(n);
    while (table_next(table_core(n->table), &walk, &row)) {
        on_roster_row_changed(n, &row, &row);
    }
    for (size_t i = 0; i < r->len; i++) {
        r->nodes[i]->first_disk = r->nodes[i]->row.disk;
    }
    rc = cluster_load_origin(n);
    return rc != 0 ? rc : table_watch(n->table, &n->scope, TABLE_ROSTER, on_roster_row_changed, n);
}

static void free_roster(struct node *n)
{
    struct roster *r = get_roster(n);

    for (size_t i = 0; i < r->len; i++) {
        mem_free(r->nodes[i]);
    }
    n->cluster->roster = mem_free(r);
}

const struct node_part roster_part = {
    .start = init_roster,
    .tick = refresh_roster,
    .fitness = publish_disk_id,
    .member = on_member_changed,
    .release = free_roster,
};
