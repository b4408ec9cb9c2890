/*
 * The nodes that may have newer data than this node, and that it therefore awaits after a start.
 * The file db/awaited has their names, one on each line. Without that file, as after a restore,
 * they are all full members of the roster.
 *
 * A voter that stops in order leaves that set. If half of the remaining voters are silent, they
 * have not heard the good-bye and wait, so that *former voter* may vote again when it returns. It
 * may not if it has been active meanwhile, perhaps with the silent nodes, or has another disk.
 * So each node announces a stamp of its last process that was active. The file db/last-active has
 * this node's stamp in its first line, and then a line "NAME STAMP" for each former voter.
 */
#include <fcntl.h>
#include <stdio.h>
#include <string.h>

#include "agent/cluster/uv_fitness_internal.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    LINE_CAP = RUN_NODE_CAP + 24,
    FILE_MAX = ROSTER_NODES_MAX * LINE_CAP,
    PATH_CAP = SETTINGS_PATH_MAX + 16,
    WRITE_AGAIN_MS = 5000,
};

struct file {
    char path[PATH_CAP];
    struct buf text;
};

struct file_write {
    struct file last_active, awaited;
    int rc;
};

struct fitness_awaited {
    struct map nodes;         /* struct awaited_node by id */
    struct buf former_voters; /* their lines, as in the file */
    uint64_t last_active;     /* this node's stamp */
    bool is_stamp_own;        /* the stamp is that of this process */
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

/* ---- the files ---- */

static int write_file(const struct file *f)
{
    return sys_write_file_atomic(AT_FDCWD, f->path, buf_cstr(&f->text), f->text.len, 0600, NULL);
}

/* In this order, a crash leaves a former voter in at least one of the files. */
static void write_both_files(void *arg)
{
    struct file_write *w = arg;

    w->rc = write_file(&w->last_active);
    if (w->rc == 0) {
        w->rc = write_file(&w->awaited);
    }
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

void fitness_store_awaited_nodes(struct node *n)
{
    struct fitness_awaited *a = get_awaited_set(n);
    struct file_write *w = a->write;
    const struct awaited_node *node;

    if (!a->is_stamp_own && a->nodes.len != 0 && fitness_is_active(n) && !base_is_runner(n)) {
        a->last_active = (uint64_t)sys_wall_us() / 1000;
        a->is_stamp_own = true;
        a->is_stored = false;
    }
    if (a->is_stored || w == NULL || loop_now_ms(n->loop) < a->write_ms) {
        return;
    }
    buf_reset(&w->last_active.text);
    (void)buf_addf(&w->last_active.text, "%llu\n%s", (unsigned long long)a->last_active,
                   buf_cstr(&a->former_voters));
    buf_reset(&w->awaited.text);
    for (size_t pos = 0; (node = map_next(&a->nodes, &pos)) != NULL;) {
        (void)buf_addf(&w->awaited.text, "%s\n", node->name);
    }
    if (buf_error(&w->awaited.text) == 0) {
        a->is_stored = true;
        SCOPE_WORK(&a->write, write_both_files, on_awaited_nodes_written, n);
    }
}

static void free_write_buffers(void *p)
{
    struct file_write *w = p;

    buf_release(&w->last_active.text);
    buf_release(&w->awaited.text);
}

/* Returns false, and leaves the text empty, if the file cannot be read. */
static bool read_file(const struct node *n, const char *name, struct file *f)
{
    buf_init(&f->text, FILE_MAX + LINE_CAP + 1);
    (void)snprintf(f->path, sizeof f->path, "%s/db/%s", n->settings.node.data_dir, name);
    if (sys_read_file(AT_FDCWD, f->path, FILE_MAX + LINE_CAP, &f->text, NULL) != 0) {
        buf_reset(&f->text);
        return false;
    }
    return true;
}

static void load_stamps(const struct node *n, struct fitness_awaited *a)
{
    struct str line;

    buf_init(&a->former_voters, FILE_MAX);
    (void)read_file(n, "last-active", &a->write->last_active);
    struct str rest = buf_str(&a->write->last_active.text);
    if (str_split(&rest, '\n', &line) && str_u64(line, &a->last_active) == 0) {
        (void)buf_addstr(&a->former_voters, rest);
    }
}

static void release_awaited_nodes(void *p)
{
    struct fitness_awaited *a = p;
    struct awaited_node *node;

    for (size_t pos = 0; (node = map_next(&a->nodes, &pos)) != NULL;) {
        mem_free(node);
    }
    map_release(&a->nodes);
    buf_release(&a->former_voters);
}

void fitness_load_awaited_nodes(struct node *n)
{
    struct fitness_awaited *a = scope_alloc(&n->scope, sizeof *a, release_awaited_nodes);
    struct file_write *w = scope_alloc(&n->scope, sizeof *w, free_write_buffers);
    struct roster_absent absent;

    n->cluster->fitness->awaited = a;
    a->write = w;
    /* The file's size and the roster bound the set. A roll call asks in the map's order, which this
     * key makes different on each node, and the same in each replay of a simulation. */
    map_init(&a->nodes, SIZE_MAX, n->id32, 0);
    load_stamps(n, a);
    if (!read_file(n, "awaited", &w->awaited)) {
        for (size_t pos = 0; roster_next_absent_node(n, &pos, &absent);) {
            (void)buf_addf(&w->awaited.text, "%s\n", absent.name);
        }
    }
    for (struct str rest = buf_str(&w->awaited.text), name; str_split(&rest, '\n', &name);) {
        if (name.n != 0 && name.n < RUN_NODE_CAP && !base_is_self(n, name)) {
            add_awaited_node(a, cluster_hash_node_name(name), name);
        }
    }
    a->is_stored = a->nodes.len == 0;
}

/* ---- former voters ---- */

static const char *format_former_voter(const struct member *m, char dst[LINE_CAP])
{
    (void)snprintf(dst, LINE_CAP, "%s %llu", m->name, (unsigned long long)m->announced.last_active);
    return dst;
}

/* The roll call's next step forgets the node again, unless half of the voters are silent. */
static void note_former_voter(struct node *n, const char *name)
{
    const struct member *m = member_find(n, str_of(name));
    char line[LINE_CAP];

    if (m != NULL && m->state == GOSSIP_LEFT && m->announced.last_active != 0 &&
        n->cluster->fitness->roll_call.core.state == ROLL_CALL_IDLE) {
        (void)buf_addf(&get_awaited_set(n)->former_voters, "%s\n", format_former_voter(m, line));
    }
}

bool fitness_is_former_voter(const struct node *n, const struct member *m)
{
    char wanted[LINE_CAP];

    (void)format_former_voter(m, wanted);
    for (struct str rest = buf_str(&get_awaited_set(n)->former_voters), line;
         str_split(&rest, '\n', &line);) {
        if (str_eqs(line, wanted)) {
            return true;
        }
    }
    return false;
}

void fitness_forget_former_voters(struct node *n)
{
    struct fitness_awaited *a = get_awaited_set(n);

    if (a->former_voters.len != 0) {
        buf_reset(&a->former_voters);
        a->is_stored = false;
    }
}

uint64_t fitness_get_own_stamp(const struct node *n)
{
    return get_awaited_set(n)->last_active;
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

    if (cluster_is_gossip_closed(n)) {
        return; /* no roll call would follow */
    }
    for (size_t i = 0; i < r->len; i++) {
        if (r->nodes[i] != r->self && r->nodes[i]->alive && !r->nodes[i]->is_runner &&
            !fitness_refuses_voter(n, str_of(r->nodes[i]->name))) {
            add_awaited_node(a, r->nodes[i]->id, str_of(r->nodes[i]->name));
        }
    }
    for (size_t pos = 0; (node = map_next(&a->nodes, &pos)) != NULL;) {
        if (node_has_no_new_data(n, node)) {
            note_former_voter(n, node->name);
            mem_free(map_remove(&a->nodes, make_node_id_key(&node->id)));
            a->is_stored = false;
            pos = 0;
        }
    }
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
