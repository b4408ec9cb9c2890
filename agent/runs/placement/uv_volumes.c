/*
 * Compares the directories that the nodes have under a volume's name, by their published ids
 * (agent/routing/data.h). Absent nodes count with what they published last: a copy does not become
 * the right one when the other is switched off.
 */
#include <stdlib.h>
#include <string.h>

#include "agent/cluster/rows.h"
#include "agent/cluster/uv_roster.h"
#include "agent/routing/data.h"
#include "agent/runs/pools/uv_pools_internal.h"
#include "common/mem.h"

enum { COPIES_BYTES_MAX = 64 * 1024 * 1024 };

struct copy {
    char volume[NEEDS_NAME_CAP];
    char id[24];
    char node[RUN_NODE_CAP];
    bool is_writable;
};

struct search {
    const struct route_request *request; /* only its volumes and nodes; NULL: all */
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
    if (s->request != NULL && !is_name_allowed(s->request, node)) {
        return;
    }
    for (const struct route_fact *f = facts; f < facts + len; f++) {
        if (!str_starts(f->name, ROUTE_FACT_VOLUME_ID)) {
            continue;
        }
        const struct str volume = str_slice(f->name, strlen(ROUTE_FACT_VOLUME_ID), SIZE_MAX);
        struct copy copy = { .is_writable = str_starts(f->value, "rw:") };
        if ((s->request == NULL || find_mount(s->request->needs, volume) != 0) &&
            str_copy(copy.volume, sizeof copy.volume, volume) == 0 &&
            str_copy(copy.id, sizeof copy.id, str_slice(f->value, strlen("rw:"), SIZE_MAX)) == 0 &&
            str_copy(copy.node, sizeof copy.node, str_of(node)) == 0 &&
            buf_add(&s->copies, &copy, sizeof copy) != 0) {
            base_out_of_memory("the nodes' volumes");
        }
    }
}

static void add_saved_copies(const struct node *n, struct search *s, const char *node)
{
    AUTO_MEM struct row_capability *saved = base_new(sizeof *saved, "a node's capabilities");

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

/* Returns how many of the sorted copies are of the first one's volume. *ret_differs: they are not
 * all one directory, and jobs can write to one of them. */
static size_t judge_volume(const struct copy *v, size_t len, bool *ret_differs)
{
    bool is_writable = false;
    size_t count = 0;

    for (; count < len && strcmp(v[count].volume, v[0].volume) == 0; count++) {
        is_writable = is_writable || v[count].is_writable;
    }
    *ret_differs = is_writable && strcmp(v[0].id, v[count - 1].id) != 0;
    return count;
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
        at += judge_volume(&v[at], len - at, &differs);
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
        (void)buf_adds(&nodes, v[i].node);
    }
    problem_report(sink, p,
                   "the volume '%s' is not one directory, so runs that name no node wait: one copy "
                   "is on %s",
                   v[0].volume, buf_cstr(&nodes));
}

void runs_report_differing_volumes(struct node *n, const struct problem_sink *sink)
{
    struct search s = { .copies = BUF_INIT(COPIES_BYTES_MAX) };
    const struct copy *v = NULL;
    const size_t len = find_copies(n, &s, &v);

    for (size_t at = 0; at < len;) {
        bool differs = false;
        const size_t count = judge_volume(&v[at], len - at, &differs);
        if (differs) {
            report_copies(&v[at], count, sink);
        }
        at += count;
    }
    buf_release(&s.copies);
}
