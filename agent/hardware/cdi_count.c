/*
 * Counts the devices behind the names of one kind. Each name has a set of nodes: equal sets are one
 * device, and a set that contains another one is a sum.
 */
#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>

#include "agent/hardware/cdi_internal.h"
#include "common/mem.h"

/* A node in a set is its device number, or a hash of its path when it has none, and these marks. */
#define NODE_BY_PATH (UINT64_C(1) << 63)
#define NODE_OF_SLICE (UINT64_C(1) << 62)
#define NODE_VALUE (NODE_OF_SLICE - 1)

static uint64_t node_id(const struct json *node, struct cdi_looks *looks)
{
    char clean[CDI_PATH_CAP];
    struct str path = hardware_cdi_node_host(node);
    uint64_t mark = 0;

    if (hardware_cdi_path(path, clean) == NULL) {
        const struct cdi_look *look = hardware_cdi_look(looks, clean);
        path = str_of(clean);
        mark = strstr(clean, "/nvidia-caps/") != NULL ? NODE_OF_SLICE : 0;
        if (look->error == 0 && S_ISCHR(look->mode)) {
            return mark | (look->number & NODE_VALUE);
        }
    }
    return mark | NODE_BY_PATH | (map_hash(0, 0, path.p, path.n) & NODE_VALUE);
}

static int id_order(const void *a, const void *b)
{
    uint64_t x = *(const uint64_t *)a;
    uint64_t y = *(const uint64_t *)b;
    return x < y ? -1 : x > y;
}

static bool has(const struct cdi_name *set, uint64_t id)
{
    return set->nodes_len != 0 &&
           bsearch(&id, set->nodes, set->nodes_len, sizeof id, id_order) != NULL;
}

/* Gives `set` the nodes of the edits that `without` does not have. */
static int collect(struct cdi_name *set, const struct json *edits, const struct cdi_name *without,
                   struct cdi_looks *looks)
{
    const struct json *list = hardware_cdi_list(edits, "deviceNodes");
    size_t len = 0;

    set->nodes_len = 0;
    if (list->count == 0) {
        return 0;
    }
    set->nodes = mem_calloc(list->count, sizeof *set->nodes);
    if (set->nodes == NULL) {
        return -ENOMEM;
    }
    JSON_EACH (node, list) {
        set->nodes[len++] = node_id(node, looks);
    }
    qsort(set->nodes, len, sizeof *set->nodes, id_order);
    for (size_t i = 0; i < len; i++) {
        uint64_t id = set->nodes[i];
        bool again = set->nodes_len != 0 && set->nodes[set->nodes_len - 1] == id;
        if (!again && (without == NULL || !has(without, id))) {
            set->nodes[set->nodes_len++] = id;
        }
    }
    return 0;
}

static int collect_all(struct cdi_name *names, size_t len, struct cdi_looks *looks)
{
    struct cdi_name common = { .nodes = NULL };
    int rc = 0;

    for (size_t i = 0; i < len && rc == 0; i++) {
        if (i == 0 || names[i].file != names[i - 1].file) {
            common.nodes = mem_free(common.nodes);
            rc = collect(&common, names[i].common, NULL, looks);
        }
        rc = rc != 0 ? rc : collect(&names[i], names[i].own, &common, looks);
    }
    mem_free(common.nodes);
    return rc;
}

/* Does `whole` have all nodes of `part`, which has some? Nodes with a mark of `but` do not count.
 */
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
        if ((n->nodes[i] & NODE_OF_SLICE) != 0) {
            return true;
        }
    }
    return false;
}

static bool is_all(const struct cdi_name *n)
{
    return strcmp(n->name, "all") == 0;
}

/* A MIG slice has its card's node and some of its own. If the card counted, the slice would look
 * like a sum of it, and two runs could hold the card and a slice of it. */
static void mark_divided(struct cdi_name *names, size_t len)
{
    for (size_t slice = 0; slice < len; slice++) {
        if (is_all(&names[slice]) || !has_slice_nodes(&names[slice])) {
            continue;
        }
        for (size_t i = 0; i < len; i++) {
            if (!names[i].divided && !is_all(&names[i]) &&
                contains(&names[i], &names[slice], NODE_OF_SLICE) && !has_slice_nodes(&names[i])) {
                names[i].divided = true;
            }
        }
    }
}

int hardware_cdi_count(struct cdi_name *names, size_t len, struct cdi_looks *looks)
{
    int rc = collect_all(names, len, looks);
    if (rc != 0) {
        return rc;
    }
    mark_divided(names, len);
    for (size_t i = 0; i < len; i++) {
        struct cdi_name *n = &names[i];
        n->first = i;
        /* "all" is never one more device beside others, even when it has no nodes. */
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
    return 0;
}

bool hardware_cdi_sum_has(const struct cdi_name *sum, const struct cdi_name *device)
{
    /* A divided card is always out, and must not make its sum look incomplete. */
    return !device->divided && (sum->nodes_len == 0 || contains(sum, device, 0));
}
