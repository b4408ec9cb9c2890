/*
 * The nodes that may have newer data than this node, and that it therefore awaits after a start.
 * The file db/awaited has their names, one on each line. Without that file, as after a restore,
 * they are all full members of the roster.
 */
#include <fcntl.h>
#include <stdio.h>
#include <string.h>

#include "agent/cluster/uv_fitness_internal.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    FILE_MAX = ROSTER_NODES_MAX * RUN_NODE_CAP,
    PATH_CAP = SETTINGS_PATH_MAX + 16,
    WRITE_AGAIN_MS = 5000,
};

struct file_write {
    char path[PATH_CAP];
    struct buf text;
    int rc;
};

struct fitness_awaited {
    struct map nodes; /* struct awaited_node by id */
    bool is_stored;
    uint64_t write_ms;        /* no write before this time */
    struct file_write *write; /* NULL while a pool thread has it */
};

static struct fitness_awaited *get_awaited_set(const struct node *n)
{
    return n->cluster->fitness->awaited;
}

static struct str make_node_id_key(const uint32_t *id)
{
    return (struct str){ (const char *)id, sizeof *id };
}

static void add_awaited_node(struct fitness_awaited *a, uint32_t id, struct str name)
{
    struct awaited_node *node = map_get(&a->nodes, make_node_id_key(&id));

    if (node != NULL) {
        node->is_excused = false;
        return;
    }
    node = mem_zalloc(sizeof *node);
    node->id = id;
    node->gossip_state = GOSSIP_ALIVE;
    (void)str_copy(node->name, sizeof node->name, name);
    INSIST(map_add(&a->nodes, make_node_id_key(&node->id), node) == 0);
    a->is_stored = false;
}

/* ---- the file ---- */

static void write_awaited_nodes_file(void *arg)
{
    struct file_write *w = arg;

    w->rc = sys_write_file_atomic(AT_FDCWD, w->path, buf_cstr(&w->text), w->text.len, 0600, NULL);
}

static void on_awaited_nodes_written(void *arg)
{
    const struct node *n = arg;
    struct fitness_awaited *a = get_awaited_set(n);

    if (a->write->rc != 0) {
        a->is_stored = false;
        a->write_ms = loop_now_ms(n->loop) + WRITE_AGAIN_MS;
    }
}

static void store_awaited_nodes(struct node *n)
{
    struct fitness_awaited *a = get_awaited_set(n);
    const struct awaited_node *node;

    if (a->is_stored || a->write == NULL || loop_now_ms(n->loop) < a->write_ms) {
        return;
    }
    buf_reset(&a->write->text);
    for (size_t pos = 0; (node = map_next(&a->nodes, &pos)) != NULL;) {
        (void)buf_addf(&a->write->text, "%s\n", node->name);
    }
    if (buf_error(&a->write->text) == 0) {
        a->is_stored = true;
        SCOPE_WORK(&a->write, write_awaited_nodes_file, on_awaited_nodes_written, n);
    }
}

static void free_write_buffer(void *p)
{
    buf_release(&((struct file_write *)p)->text);
}

static void release_awaited_nodes(void *p)
{
    struct fitness_awaited *a = p;
    struct awaited_node *node;

    for (size_t pos = 0; (node = map_next(&a->nodes, &pos)) != NULL;) {
        mem_free(node);
    }
    map_release(&a->nodes);
}

void fitness_load_awaited_nodes(struct node *n)
{
    struct fitness_awaited *a = scope_alloc(&n->scope, sizeof *a, release_awaited_nodes);
    struct file_write *w = scope_alloc(&n->scope, sizeof *w, free_write_buffer);
    struct roster_absent absent;

    n->cluster->fitness->awaited = a;
    a->write = w;
    /* The file's size and the roster bound the set. A roll call asks in the map's order, which this
     * key makes different on each node, and the same in each replay of a simulation. */
    map_init(&a->nodes, SIZE_MAX, n->id32, 0);
    buf_init(&w->text, FILE_MAX + 1);
    (void)snprintf(w->path, sizeof w->path, "%s/db/awaited", n->settings.node.data_dir);
    if (sys_read_file(AT_FDCWD, w->path, FILE_MAX, &w->text, NULL) != 0) {
        buf_reset(&w->text);
        for (size_t pos = 0; roster_next_absent_node(n, &pos, &absent);) {
            (void)buf_addf(&w->text, "%s\n", absent.name);
        }
    }
    for (struct str rest = buf_str(&w->text), name; str_split(&rest, '\n', &name);) {
        if (name.n != 0 && name.n < RUN_NODE_CAP && !base_is_self(n, name)) {
            add_awaited_node(a, cluster_hash_node_name(name), name);
        }
    }
    a->is_stored = a->nodes.len == 0;
}

/* ---- the set ---- */

/* After a long absence the table hides its rows, those of the roster too, until it is compared. And
 * a node that stopped while this node was not active has not passed its data on. */
static bool node_has_no_new_data(const struct node *n, struct awaited_node *node)
{
    const struct roster_node *listed = roster_find_node(n, node->id);
    const bool is_active = fitness_is_active(n);

    if (listed == NULL) {
        const struct member *m = member_find(n, str_of(node->name));
        return node->was_in_roster || is_active || (m != NULL && m->foreign);
    }
    node->was_in_roster = listed->has_row;
    const bool is_dropped =
        !listed->counts && (listed->row.dropped_us != 0 || listed->state >= ROSTER_LEAVING ||
                            fitness_may_drop_voters(n));
    return listed->is_runner ||
           (!listed->alive && (is_dropped || (listed->said_goodbye && is_active)));
}

void fitness_update_awaited_nodes(struct node *n)
{
    struct fitness_awaited *a = get_awaited_set(n);
    const struct roster *r = n->cluster->roster;
    struct awaited_node *node;

    for (size_t i = 0; i < r->len; i++) {
        if (r->nodes[i] != r->self && r->nodes[i]->alive && !r->nodes[i]->is_runner &&
            !fitness_refuses_voter(n, str_of(r->nodes[i]->name))) {
            add_awaited_node(a, r->nodes[i]->id, str_of(r->nodes[i]->name));
        }
    }
    for (size_t pos = 0; (node = map_next(&a->nodes, &pos)) != NULL;) {
        if (node_has_no_new_data(n, node)) {
            mem_free(map_remove(&a->nodes, make_node_id_key(&node->id)));
            a->is_stored = false;
            pos = 0;
        }
    }
    store_awaited_nodes(n);
}

void fitness_await_only_live_nodes(struct node *n)
{
    struct awaited_node *node;

    for (size_t pos = 0; (node = map_next(&get_awaited_set(n)->nodes, &pos)) != NULL;) {
        const struct member *m = member_find(n, str_of(node->name));
        node->is_excused = m == NULL || !m->alive;
    }
}

struct awaited_node *fitness_get_next_known_node(const struct node *n, size_t *pos)
{
    return map_next(&get_awaited_set(n)->nodes, pos);
}

bool fitness_is_known_node(const struct node *n, uint32_t id)
{
    return map_get(&get_awaited_set(n)->nodes, make_node_id_key(&id)) != NULL;
}

void fitness_note_awaited_node_heard(struct node *n, uint32_t id)
{
    struct awaited_node *node = map_get(&get_awaited_set(n)->nodes, make_node_id_key(&id));

    if (node != NULL) {
        node->is_given_up = false;
    }
}

const char *fitness_get_next_awaited_node(const struct node *n, size_t *pos)
{
    const struct awaited_node *node;

    do {
        node = map_next(&get_awaited_set(n)->nodes, pos);
    } while (node != NULL && node->is_excused);
    return node != NULL ? node->name : NULL;
}

bool fitness_is_in_awaited_set(const struct node *n, uint32_t id)
{
    const struct awaited_node *node = map_get(&get_awaited_set(n)->nodes, make_node_id_key(&id));

    return node != NULL && !node->is_excused;
}
