/* Works out which devices the names of one kind stand for. Each name has a set of device nodes.
 * Names with equal sets are one device, and a name whose set contains another set is a "sum", a
 * group of devices. */
#include <stdlib.h>
#include <sys/stat.h>

#include "agent/hardware/cdi_internal.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/num.h"

#define NODE_VALUE (CDI_NODE_OF_SLICE - 1)

uint64_t hardware_cdi_node_id(const struct json *node, struct cdi_lookups *looks)
{
    char clean[CDI_PATH_CAP];
    struct str path = hardware_cdi_node_host(node);
    uint64_t mark = 0;

    if (hardware_cdi_path(path, clean) == NULL) {
        const struct cdi_lookup *look = hardware_cdi_lookup(looks, clean);
        path = str_of(clean);
        mark = strstr(clean, "/nvidia-caps/") != NULL ? CDI_NODE_OF_SLICE : 0;
        if (look->error == 0 && S_ISCHR(look->mode)) {
            return mark | (look->number & NODE_VALUE);
        }
    }
    return mark | CDI_NODE_BY_PATH | (map_hash(0, 0, path.p, path.n) & NODE_VALUE);
}

static bool has(const struct cdi_name *set, uint64_t id)
{
    return set->nodes_len != 0 &&
           bsearch(&id, set->nodes, set->nodes_len, sizeof id, num_order) != NULL;
}

/* Fills set->nodes with the sorted ids of the deviceNodes in `edits`, a containerEdits object,
 * except for those that `without` has. */
static void collect(struct cdi_name *set, const struct json *edits, const struct cdi_name *without,
                    struct cdi_lookups *looks)
{
    const struct json *list = hardware_cdi_list(edits, "deviceNodes");
    size_t len = 0;

    set->nodes_len = 0;
    if (list->count == 0) {
        return;
    }
    set->nodes = mem_calloc(list->count, sizeof *set->nodes);
    JSON_EACH (node, list) {
        set->nodes[len++] = hardware_cdi_node_id(node, looks);
    }
    qsort(set->nodes, len, sizeof *set->nodes, num_order);
    for (size_t i = 0; i < len; i++) {
        uint64_t id = set->nodes[i];
        bool again = set->nodes_len != 0 && set->nodes[set->nodes_len - 1] == id;
        if (!again && (without == NULL || !has(without, id))) {
            set->nodes[set->nodes_len++] = id;
        }
    }
}

static void collect_all(struct cdi_name *names, size_t len, struct cdi_lookups *looks)
{
    struct cdi_name common = { .nodes = NULL };

    for (size_t i = 0; i < len; i++) {
        if (i == 0 || names[i].file != names[i - 1].file) {
            common.nodes = mem_free(common.nodes);
            collect(&common, names[i].common, NULL, looks);
        }
        collect(&names[i], names[i].own, &common, looks);
    }
    mem_free(common.nodes);
}

/* Returns true if `part` has device nodes and `whole` has all of them. Nodes whose id has a flag in
 * `but` are ignored. */
static bool contains(const struct cdi_name *whole, const struct cdi_name *part, uint64_t but)
{
    bool some = false;
    for (size_t i = 0; i < part->nodes_len; i++) {
        if ((part->nodes[i] & but) == 0) {
            if (!has(whole, part->nodes[i])) {
                return false;
            }
            some = true;
        }
    }
    return some;
}

static bool has_slice_nodes(const struct cdi_name *n)
{
    for (size_t i = 0; i < n->nodes_len; i++) {
        if ((n->nodes[i] & CDI_NODE_OF_SLICE) != 0) {
            return true;
        }
    }
    return false;
}

static bool is_all(const struct cdi_name *n)
{
    return strcmp(n->name, "all") == 0;
}

/* Marks the GPUs that are partitioned into "slices" (NVIDIA MIG). A slice lists its card's device
 * node plus its own. If the card counted as a device, the slice would look like a group that
 * contains it, and one run could hold the card while another holds a slice. */
static void mark_divided(struct cdi_name *names, size_t len)
{
    for (size_t slice = 0; slice < len; slice++) {
        if (is_all(&names[slice]) || !has_slice_nodes(&names[slice])) {
            continue;
        }
        for (size_t i = 0; i < len; i++) {
            if (!names[i].divided && !is_all(&names[i]) &&
                contains(&names[i], &names[slice], CDI_NODE_OF_SLICE) &&
                !has_slice_nodes(&names[i])) {
                names[i].divided = true;
            }
        }
    }
}

void hardware_cdi_count(struct cdi_name *names, size_t len, struct cdi_lookups *looks)
{
    collect_all(names, len, looks);
    mark_divided(names, len);
    for (size_t i = 0; i < len; i++) {
        struct cdi_name *n = &names[i];
        n->first = i;
        /* If there are other names, "all" always stands for a group of devices, even if it lists no
         * device nodes. */
        n->sum = is_all(n) && n->nodes_len == 0 && len > 1;
        for (size_t k = 0; k < len && !n->sum; k++) {
            const struct cdi_name *other = &names[k];
            if (k == i || other->nodes_len > n->nodes_len || !contains(n, other, 0)) {
                continue;
            }
            if (is_all(n) || (other->nodes_len < n->nodes_len && !other->divided)) {
                n->sum = true;
            } else if (other->nodes_len == n->nodes_len && k < n->first && !is_all(other)) {
                n->first = k;
            }
        }
    }
}

bool hardware_cdi_sum_has(const struct cdi_name *sum, const struct cdi_name *device)
{
    /* A partitioned GPU is never usable, so it belongs to no group. Otherwise the group would seem
     * to lack one of its devices. */
    return !device->divided && (sum->nodes_len == 0 || contains(sum, device, 0));
}

/* ---- comparing the containerEdits of groups and aliases with those of their devices ---- */

/* Returns true if two JSON values are equal, comparing objects by member name and arrays by
 * position. The JSON parser bounds the recursion. */
static bool same_value(const struct json *a, const struct json *b)
{
    if (b == NULL || a->type != b->type) {
        return a->type == JSON_NULL && b == NULL;
    }
    if (a->type == JSON_STRING) {
        return str_eq(a->u.s, b->u.s);
    }
    if (a->type != JSON_ARRAY && a->type != JSON_OBJECT) {
        return true; /* We never use the numbers in containerEdits, so they may differ. */
    }
    const struct json *item = b->child;
    JSON_EACH (v, a) {
        if (!same_value(v, a->type == JSON_ARRAY ? item : hardware_cdi_get(b, v->key.p))) {
            return false;
        }
        item = item != NULL ? item->next : NULL;
    }
    return a->count == b->count;
}

/* Returns true if two entries of the containerEdits list `member` are equal. A device node's
 * numbers, mode and owner are not compared, because the tools that generate CDI files write them
 * for only some of a device's names. */
static bool same_edit(const char *member, const struct json *a, const struct json *b)
{
    if (strcmp(member, "deviceNodes") != 0) {
        return same_value(a, b);
    }
    return str_eq(hardware_cdi_text(a, "path"), hardware_cdi_text(b, "path")) &&
           str_eq(hardware_cdi_node_host(a), hardware_cdi_node_host(b)) &&
           str_eq(hardware_cdi_text(a, "permissions"), hardware_cdi_text(b, "permissions"));
}

static bool any_has(const struct cdi_name *const *sources, size_t len, const char *member,
                    const struct json *edit)
{
    for (size_t i = 0; i < 2 * len; i++) {
        const struct cdi_name *n = sources[i / 2];
        JSON_EACH (other, hardware_cdi_list(i % 2 == 0 ? n->own : n->common, member)) {
            if (same_edit(member, edit, other)) {
                return true;
            }
        }
    }
    return false;
}

const char *hardware_cdi_lacking(const struct cdi_name *name, const struct cdi_name *const *sources,
                                 size_t len)
{
    static const char *const members[] = { "deviceNodes", "mounts", "env", "hooks", "netDevices" };
    const struct json *const both[] = { name->own,
                                        name->file != sources[0]->file ? name->common : NULL };

    for (size_t i = 0; i < 2 * ARRAY_LEN(members); i++) {
        JSON_EACH (edit, hardware_cdi_list(both[i % 2], members[i / 2])) {
            if (!any_has(sources, len, members[i / 2], edit)) {
                return members[i / 2];
            }
        }
    }
    return NULL;
}
