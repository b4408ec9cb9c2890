/*
 * Compares the directories that the nodes have under a volume's name, by their published ids
 * (agent/routing/data.h). Absent nodes count with what they published last: a copy does not become
 * the right one when the other is switched off.
 *
 * The TABLE_DECISION row "volume:NAME" says where a writable volume has data: "DIRECTORY DISK
 * NODE", with the ids of that directory and of the node's data directory. The row outlasts that
 * node, so that an empty directory on another machine does not become the volume.
 */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "agent/cluster/rows.h"
#include "agent/cluster/uv_fitness.h"
#include "agent/cluster/uv_roster.h"
#include "agent/routing/data.h"
#include "agent/runs/pools/uv_pools_internal.h"
#include "common/mem.h"
#include "common/volume.h"

enum { COPIES_BYTES_MAX = 64 * 1024 * 1024, KEY_CAP = NEEDS_NAME_CAP + 8 };

struct copy {
    char volume[NEEDS_NAME_CAP];
    char id[24];
    char node[RUN_NODE_CAP];
    bool is_writable, is_empty;
    bool is_allowed; /* by the request's requirements about node.name */
};

struct search {
    const struct route_request *request; /* only its volumes; NULL: all */
    struct buf copies;                   /* an array of struct copy */
};

/* Returns 1 + the index of the run's mount of this volume, or 0. */
static size_t find_mount(const struct needs *needs, struct str volume)
{
    for (size_t i = 0; needs != NULL && i < needs->mounts_len; i++) {
        if (needs->mounts[i].cache_bytes == 0 && str_eqs(volume, needs->mounts[i].name)) {
            return i + 1;
        }
    }
    return 0;
}

static bool is_name_allowed(const struct route_request *request, const char *node)
{
    const struct route_fact name = { STR("node.name"), str_of(node) };

    for (size_t i = 0; i < request->require_len; i++) {
        if (runs_is_requirement_about(request->require[i], "node.name") &&
            !route_require_holds(request->require[i], &name, 1)) {
            return false;
        }
    }
    return true;
}

static void add_copies(struct search *s, const char *node, const struct route_fact *facts,
                       size_t len)
{
    const bool is_allowed = s->request == NULL || is_name_allowed(s->request, node);

    for (const struct route_fact *f = facts; f < facts + len; f++) {
        if (!str_starts(f->name, ROUTE_FACT_VOLUME_ID)) {
            continue;
        }
        const struct str volume = str_slice(f->name, strlen(ROUTE_FACT_VOLUME_ID), SIZE_MAX);
        struct copy copy = { .is_writable = str_starts(f->value, "rw:"),
                             .is_empty = str_ends(f->value, ROUTE_VOLUME_EMPTY),
                             .is_allowed = is_allowed };
        struct str rest = str_slice(f->value, strlen("rw:"), SIZE_MAX);
        struct str id = STR("");
        (void)str_split(&rest, ':', &id);
        if ((s->request == NULL || find_mount(s->request->needs, volume) != 0) &&
            str_copy(copy.volume, sizeof copy.volume, volume) == 0 &&
            str_copy(copy.id, sizeof copy.id, id) == 0 &&
            str_copy(copy.node, sizeof copy.node, str_of(node)) == 0) {
            INSIST(buf_add(&s->copies, &copy, sizeof copy) == 0);
        }
    }
}

static void add_saved_copies(const struct node *n, struct search *s, const char *node)
{
    AUTO_MEM struct row_capability *saved = mem_zalloc(sizeof *saved);

    if (row_capability_parse(roster_get_capabilities(n, node), saved, NULL) == 0) {
        add_copies(s, node, saved->facts, saved->facts_len);
        row_capability_release(saved);
    }
}

static int compare_copies(const void *first, const void *second)
{
    const struct copy *a = first;
    const struct copy *b = second;
    int order = strcmp(a->volume, b->volume);

    order = order != 0 ? order : strcmp(a->id, b->id);
    return order != 0 ? order : strcmp(a->node, b->node);
}

/* Finds the copies, sorted by volume, id and node. Returns their number. */
static size_t find_copies(const struct node *n, struct search *s, const struct copy **ret)
{
    const struct route_candidate self = capacity_candidate(executor_capacity(n));
    struct roster_absent absent;

    add_copies(s, n->settings.node.name, self.facts, self.facts_len);
    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        struct runs_peer peer = { .facts_len = 0 };
        (void)runs_core_get_peer_state(n->runs->core, str_of(m->name), &peer);
        if (m->alive && peer.facts_len != 0) {
            add_copies(s, m->name, peer.facts, peer.facts_len);
        } else if (m->alive) {
            add_saved_copies(n, s, m->name); /* it has just returned */
        }
    }
    for (size_t pos = 0; roster_next_absent_node(n, &pos, &absent);) {
        add_saved_copies(n, s, absent.name);
    }
    const size_t len = s->copies.len / sizeof(struct copy);
    if (len != 0) {
        qsort(s->copies.data, len, sizeof(struct copy), compare_copies);
    }
    *ret = (const void *)s->copies.data;
    return len;
}

/* ---- where a volume has data ---- */

struct home {
    struct str directory, disk, node;
};

static struct str format_home_key(const char *volume, char dst[KEY_CAP])
{
    (void)snprintf(dst, KEY_CAP, "volume:%s", volume);
    return str_of(dst);
}

static struct home read_home(const struct node *n, const char *volume)
{
    struct table_row_view row = { .value = STR("") };
    struct home h = { STR(""), STR(""), STR("") };
    char key[KEY_CAP];

    (void)table_get(table_core(n->table), TABLE_DECISION, STR(""), format_home_key(volume, key),
                    &row);
    (void)(str_split(&row.value, ' ', &h.directory) && str_split(&row.value, ' ', &h.disk) &&
           str_split(&row.value, ' ', &h.node));
    return h;
}

static bool has_directory(const struct copy *v, size_t len, struct str id)
{
    for (size_t i = 0; i < len; i++) {
        if (str_eqs(id, v[i].id)) {
            return true;
        }
    }
    return false;
}

/* A node that has kept its data directory may replace the volume's, as a tmpfs does at each boot.
 */
static bool is_on_home_disk(const struct node *n, const struct copy *c, const struct home *h)
{
    uint64_t disk = 0;

    return str_u64(h->disk, &disk) == 0 &&
           disk == roster_get_disk_id(n, cluster_hash_node_name(str_of(c->node)));
}

/* ---- verdicts ---- */

struct verdict {
    size_t count; /* of the sorted copies that are of the first one's volume */
    /* The allowed copies are not one directory, and one of them is writable, or only some are
     * empty.
     */
    bool differs;
    const struct copy *impostor; /* is empty, while the directory with the data is gone; or NULL */
};

static struct verdict judge_volume(const struct node *n, const struct copy *v, size_t len)
{
    const struct home home = read_home(n, v[0].volume);
    struct verdict r = { .count = 0 };
    const struct copy *first = NULL;
    bool are_several = false;
    bool matters = false;

    while (r.count < len && strcmp(v[r.count].volume, v[0].volume) == 0) {
        r.count++;
    }
    const bool is_home_gone = home.node.n != 0 && !has_directory(v, r.count, home.directory);
    for (const struct copy *c = v; c < v + r.count; c++) {
        if (!c->is_allowed) {
            continue;
        }
        first = first != NULL ? first : c;
        are_several |= strcmp(c->id, first->id) != 0;
        matters |= c->is_writable || c->is_empty != first->is_empty;
        if (is_home_gone && c->is_empty && !is_on_home_disk(n, c, &home)) {
            r.impostor = c;
        }
    }
    r.differs = are_several && matters;
    return r;
}

static bool has_volume_mount(const struct needs *needs)
{
    for (size_t i = 0; needs != NULL && i < needs->mounts_len; i++) {
        if (needs->mounts[i].cache_bytes == 0) {
            return true;
        }
    }
    return false;
}

void runs_mark_differing_volume(const struct node *n, struct route_request *request)
{
    if (!has_volume_mount(request->needs)) {
        return;
    }
    struct search s = { .request = request, .copies = BUF_INIT(COPIES_BYTES_MAX) };
    const struct copy *v = NULL;
    const size_t len = find_copies(n, &s, &v);
    bool differs = false;

    for (size_t at = 0; at < len && !differs;) {
        const char *volume = v[at].volume;
        const struct verdict r = judge_volume(n, &v[at], len - at);
        differs = r.differs || r.impostor != NULL;
        at += r.count;
        request->differing_mount = differs ? find_mount(request->needs, str_of(volume)) : 0;
    }
    buf_release(&s.copies);
}

static void report_copies(const struct copy *v, size_t len, const struct problem_sink *sink)
{
    AUTO_BUF struct buf nodes = BUF_INIT(COPIES_BYTES_MAX);
    const struct problem p = { PROBLEM_VOLUME_DIFFERS, .part = str_of(v[0].volume) };

    for (size_t i = 0; i < len; i++) {
        if (i != 0) {
            (void)buf_adds(&nodes, strcmp(v[i].id, v[i - 1].id) == 0 ? ", " : "; another on ");
        }
        (void)buf_addf(&nodes, "%s%s", v[i].node,
                       v[i].is_empty && !v[i].is_writable ? " (empty)" : "");
    }
    problem_report(sink, p,
                   "the volume '%s' is not one directory, so runs that name no node wait: one copy "
                   "is on %s",
                   v[0].volume, buf_cstr(&nodes));
}

static void report_empty_copy(const struct node *n, const struct copy *c,
                              const struct problem_sink *sink)
{
    const struct problem p = { PROBLEM_VOLUME_DIFFERS, .part = str_of(c->volume) };

    problem_report(
        sink, p,
        "the volume '%s' is empty on %s, but had data on %.*s, so its runs wait: restore "
        "the data, or create any file in the directory to begin anew",
        c->volume, c->node, STR_ARG(read_home(n, c->volume).node));
}

void runs_report_differing_volumes(struct node *n, const struct problem_sink *sink)
{
    struct search s = { .copies = BUF_INIT(COPIES_BYTES_MAX) };
    const struct copy *v = NULL;
    const size_t len = find_copies(n, &s, &v);

    for (size_t at = 0; at < len;) {
        const struct verdict r = judge_volume(n, &v[at], len - at);
        if (r.differs) {
            report_copies(&v[at], r.count, sink);
        } else if (r.impostor != NULL) {
            report_empty_copy(n, r.impostor, sink);
        }
        at += r.count;
    }
    buf_release(&s.copies);
}

/* ---- this node's copies ---- */

static bool is_own_data(const struct node *n, const struct copy *c)
{
    return c->is_writable && !c->is_empty && strcmp(c->id, VOLUME_PER_NODE) != 0 &&
           base_is_self(n, str_of(c->node));
}

/* Has another node the directory with that id under own's name? */
static bool is_on_other_node(const struct copy *v, size_t len, const struct copy *own,
                             struct str id)
{
    for (const struct copy *c = v; c < v + len; c++) {
        if (strcmp(c->node, own->node) != 0 && strcmp(c->volume, own->volume) == 0 &&
            str_eqs(id, c->id)) {
            return true;
        }
    }
    return false;
}

static void record_home(struct node *n, const struct copy *own, struct str former)
{
    struct search all = { .copies = BUF_INIT(COPIES_BYTES_MAX) };
    const struct copy *v = NULL;
    const size_t len = find_copies(n, &all, &v);
    char value[sizeof own->id + 24 + RUN_NODE_CAP];
    char key[KEY_CAP];

    if (!is_on_other_node(v, len, own, former)) {
        (void)snprintf(value, sizeof value, "%s %" PRIu64 " %s", own->id,
                       roster_get_disk_id(n, n->id32), own->node);
        (void)table_write(n->table, TABLE_DECISION, format_home_key(own->volume, key),
                          str_of(value), NULL, NULL, NULL);
    }
    buf_release(&all.copies);
}

void runs_record_volume_homes(struct node *n)
{
    const struct route_candidate self = capacity_candidate(executor_capacity(n));
    struct search s = { .copies = BUF_INIT(COPIES_BYTES_MAX) };
    char key[KEY_CAP];

    if (fitness_is_active(n)) {
        add_copies(&s, n->settings.node.name, self.facts, self.facts_len);
    }
    const struct copy *v = (const void *)s.copies.data;
    for (size_t i = 0; i < s.copies.len / sizeof *v; i++) {
        const struct home home = read_home(n, v[i].volume);
        const bool is_home = str_eqs(home.directory, v[i].id);
        if (is_home && v[i].is_empty) {
            (void)table_remove(n->table, TABLE_DECISION, format_home_key(v[i].volume, key), NULL,
                               NULL, NULL);
        } else if (!is_home && is_own_data(n, &v[i])) {
            record_home(n, &v[i], home.directory);
        }
    }
    buf_release(&s.copies);
}

void runs_find_sole_volume(const struct node *n, char dst[NEEDS_NAME_CAP])
{
    struct search s = { .copies = BUF_INIT(COPIES_BYTES_MAX) };
    const struct copy *v = NULL;
    const size_t len = base_is_runner(n) ? 0 : find_copies(n, &s, &v);

    dst[0] = '\0';
    for (size_t i = 0; i < len; i++) {
        if (is_own_data(n, &v[i]) && !is_on_other_node(v, len, &v[i], str_of(v[i].id))) {
            memcpy(dst, v[i].volume, NEEDS_NAME_CAP);
        }
    }
    buf_release(&s.copies);
}
