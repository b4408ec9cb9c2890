/*
 * Writes the roster's rows. Each node writes its own row, and writes it again whenever the table
 * has a different one. The full member with the lowest id also writes for the nodes that cannot:
 *
 *   missing for cluster.repair_after ─> dropped ─┬─ no item lacks a replica ─> repaired
 *   leaving, and has stopped ─> removed ─────────┘                 a day later the row is deleted
 *   a runner that has stopped, or is silent for cluster.lease ─> the row is deleted
 */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/cluster/uv_roster_internal.h"
#include "common/code_probe.h"
#include "common/sys/sys.h"

enum {
    WRITE_MS = 1000,
    GOODBYE_MS = 2000,       /* then every node that has seen a goodbye records it */
    STAMP_PER_NODE_MS = 500, /* so a large cluster changes two stamps a second at most */
    /* time for all nodes to count their missing replicas after a node was dropped */
    COUNT_MS = 60 * 1000,
    KEEP_MS = 24 * 3600 * 1000,
    KEY_CAP = sizeof ROSTER_KEY_OFFER + RUN_NODE_CAP,
};

static struct str format_row_key(const char *prefix, const char *name, char dst[KEY_CAP])
{
    (void)snprintf(dst, KEY_CAP, "%s%s", prefix, name);
    return str_of(dst);
}

static void write_row_if_changed(struct node *n, struct str key, struct str value,
                                 table_done_fn *done)
{
    struct table_row_view row;
    struct err e = { .code = 0 };

    if (table_get(table_core(n->table), TABLE_ROSTER, STR(""), key, &row) &&
        str_eq(row.value, value)) {
        return;
    }
    if (table_write(n->table, TABLE_ROSTER, key, value, done, n, &e) != 0 && base_may_warn(n)) {
        log_warn("cannot write '%.*s' to the cluster's roster: %s", STR_ARG(key), err_text(&e));
    }
}

static void write_node_row(struct node *n, const char *name, const struct roster_row *row,
                           table_done_fn *done)
{
    AUTO_BUF struct buf out = BUF_INIT(ROSTER_ROW_BYTES);
    char key[KEY_CAP];

    roster_row_write(&out, row);
    if (buf_error(&out) == 0) {
        write_row_if_changed(n, format_row_key(ROSTER_KEY_NODE, name, key), buf_str(&out), done);
    }
}

/* Copies the capability row of the node `name` into the roster's "offer:" row, because the
 * capability row itself disappears together with its node. */
static void write_capabilities(struct node *n, const char *name)
{
    AUTO_BUF struct buf copy = BUF_INIT(table_type_info(TABLE_CAPABILITY)->value_max + 1);
    struct table_row_view row;
    char key[KEY_CAP];

    if (table_get(table_core(n->table), TABLE_CAPABILITY, str_of(name), STR(""), &row) &&
        buf_add(&copy, row.value.p, row.value.n) == 0) {
        write_row_if_changed(n, format_row_key(ROSTER_KEY_OFFER, name, key), buf_str(&copy), NULL);
    }
}

struct str roster_get_capabilities(const struct node *n, const char *name)
{
    struct table_row_view row = { .value = STR("") };
    char key[KEY_CAP];

    (void)table_get(table_core(n->table), TABLE_ROSTER, STR(""),
                    format_row_key(ROSTER_KEY_OFFER, name, key), &row);
    return row.value;
}

/* ---- this node's row ---- */

void roster_copy_zone_label(const char *labels, char ret[ROSTER_TEXT_CAP])
{
    struct str rest = str_of(labels);
    struct str label;

    ret[0] = '\0';
    while (str_split(&rest, ',', &label)) {
        if (str_starts(label, "zone=")) {
            const size_t from = strlen("zone=");
            (void)str_copy(ret, ROSTER_TEXT_CAP, str_slice(label, from, ROSTER_TEXT_CAP - 1));
        }
    }
}

/* Does nothing. It exists because the table sends a write straight to the members only when a
 * callback waits for it. */
static void on_state_written(void *arg, int status)
{
}

void roster_set_own_state(struct node *n, enum roster_state s)
{
    struct roster_node *self = n->cluster->roster->self;

    self->row.state = s;
    roster_update_node_state(n, self);
    write_node_row(n, self->name, &self->row, on_state_written);
}

void roster_note_store_change(struct node *n)
{
    n->cluster->roster->has_stored = true;
}

static void update_stamp(struct node *n)
{
    struct roster *r = n->cluster->roster;
    const uint64_t passed_ms = loop_now_ms(n->loop) - r->stamped_ms;

    if (r->has_stored && r->len > 1 &&
        (r->stamped_ms == 0 ||
         (passed_ms >= ROSTER_STAMP_MS && passed_ms >= r->len * STAMP_PER_NODE_MS))) {
        r->has_stored = false;
        r->stamped_ms = loop_now_ms(n->loop);
        r->self->row.stored_us = sys_wall_us();
    }
}

/* ---- the rows of other nodes ---- */

/* The node with the duty may have joined or restarted after a leaving node's goodbye. */
static bool is_goodbye_unrecorded(const struct roster_node *node)
{
    return node->state == ROSTER_REMOVED && node->row.state == ROSTER_LEAVING &&
           node->missing_ms > GOODBYE_MS;
}

int roster_remove_rows(struct node *n, const char *name, table_done_fn *done, void *arg,
                       struct err *e)
{
    char offer[KEY_CAP];
    char node[KEY_CAP];

    /* build this key first: removing the node's row frees `name` */
    (void)format_row_key(ROSTER_KEY_NODE, name, node);
    (void)table_remove(n->table, TABLE_ROSTER, format_row_key(ROSTER_KEY_OFFER, name, offer), NULL,
                       NULL, NULL);
    return table_remove(n->table, TABLE_ROSTER, str_of(node), done, arg, e);
}

void roster_remove_node(struct node *n, struct str name, answer_text_fn *fn, void *arg)
{
    const struct roster_node *node = roster_find_node(n, cluster_hash_node_name(name));
    struct query *q = query_new(n, fn, arg);
    struct err e = { .code = 0 };

    if (node == NULL || !str_eqs(name, node->name) || (!node->alive && !node->has_row)) {
        query_refuse(q, ANSWER_UNKNOWN_NODE, "no node '%.*s'", STR_ARG(name));
    } else if (node->is_cut_off) {
        query_refuse(q, ANSWER_CONFLICT,
                     "node '%s' cannot be removed: it is unfit, but still running; stop its "
                     "agent first",
                     node->name);
    } else if (node->alive) {
        query_refuse(q, ANSWER_CONFLICT,
                     "node '%s' cannot be removed while it is running: use 'agent leave %s'",
                     node->name, node->name);
    } else if (roster_remove_rows(n, node->name, query_written, q, &e) != 0) {
        query_refuse(q, ANSWER_INTERNAL, "%s", err_text(&e));
    } else {
        log_info("node '%.*s' is removed from the roster", STR_ARG(name));
    }
}

static bool are_replicas_complete(const struct node *n)
{
    uint64_t lacking[ROSTER_ITEMS];

    roster_count_all_missing_replicas(n, lacking);
    return lacking[ROSTER_RUNS] == 0 && lacking[ROSTER_IMAGES] == 0;
}

static void write_absent_node_row(struct node *n, const struct roster_node *node)
{
    const int64_t now_us = sys_wall_us();
    struct roster_row row = node->row;

    /* Leave the row alone while the node's replicas still count. If the row already says that the
     * node was dropped, also wait until we have seen it missing for COUNT_MS: just after its own
     * start, this node has not heard yet which members are alive. */
    if (node->counts || !node->has_row || (node->missing_ms < COUNT_MS && row.dropped_us != 0)) {
        return;
    }
    if (row.dropped_us == 0 && node->state == ROSTER_LEAVING &&
        node->missing_ms <= n->settings.cluster.repair_after_ms) {
        return; /* the node may still announce that it has stopped */
    }
    if (row.dropped_us == 0 && node->state < ROSTER_LEAVING && !fitness_may_drop_voters(n)) {
        return; /* a dropped node has no vote, even after a restart of this node */
    }
    if (row.repaired_us != 0 && (now_us - row.repaired_us) / 1000 > KEEP_MS) {
        log_info("node '%s' is removed from the roster: it has been away for a day", node->name);
        (void)roster_remove_rows(n, node->name, NULL, NULL, NULL);
        return;
    }
    row.state = node->state;
    if (row.dropped_us == 0) {
        row.dropped_us = now_us;
    } else if (row.repaired_us == 0 && (now_us - row.dropped_us) / 1000 > COUNT_MS &&
               are_replicas_complete(n)) {
        row.repaired_us = now_us;
    }
    write_node_row(n, node->name, &row, NULL);
}

/* A runner's row outlives its attempts' leases, so that a coordinator which starts meanwhile still
 * waits for their end. */
static void remove_absent_runner_row(struct node *n, const struct roster_node *node)
{
    if (node->has_row && (node->said_goodbye || node->missing_ms > n->settings.cluster.lease_ms)) {
        CODE_PROBE_IF(roster_silent_runner_removed, !node->said_goodbye);
        (void)roster_remove_rows(n, node->name, NULL, NULL, NULL);
    }
}

void roster_refresh_rows(struct node *n)
{
    struct roster *r = n->cluster->roster;
    const uint64_t now = loop_now_ms(n->loop);

    if (r->written_ms != 0 && now - r->written_ms < WRITE_MS) {
        return;
    }
    /* After a return to a snapshot, a write before the members have answered could take the number
     * and the key of the only lost write, and the table would miss nothing. */
    if (n->cluster->announced.state == FITNESS_CATCHING_UP && !r->has_new_disk_id) {
        return;
    }
    r->written_ms = now;
    update_stamp(n);
    write_node_row(n, r->self->name, &r->self->row, NULL);
    if (base_is_runner(n)) {
        return;
    }
    write_capabilities(n, r->self->name);
    const bool has_duty = cluster_is_first_active_member(n);
    for (size_t i = r->len; i-- > 0;) { /* backwards, because a removal shifts the later nodes */
        const struct roster_node *node = r->nodes[i];
        if (node->alive || !(has_duty || is_goodbye_unrecorded(node))) {
            continue;
        }
        if (node->is_runner) {
            remove_absent_runner_row(n, node);
        } else {
            write_absent_node_row(n, node);
        }
    }
}

void roster_save_capabilities(struct node *n)
{
    n->cluster->roster->written_ms = 0;
    roster_refresh_rows(n);
}
