/* Keeps apart two sides that both have data and were never one cluster (origin.h). Each node
 * announces its origin in gossip, and exchanges no rows with a member of another origin. */
#include <stdio.h>
#include <string.h>

#include "agent/cluster/uv_roster_internal.h"
#include "common/origin.h"

_Static_assert((int)ORIGIN_ROW_TYPE == (int)TABLE_DECISION, "disk");

enum { KEY_CAP = sizeof ORIGIN_KEY + 20 };

static struct str format_origin_key(uint64_t origin, char dst[KEY_CAP])
{
    (void)snprintf(dst, KEY_CAP, ORIGIN_KEY "%llu", (unsigned long long)origin);
    return str_of(dst);
}

/* The tokens that `agent init` makes are nobody's data. */
static bool has_users_rows(const struct node *n)
{
    struct table_row_view row;

    for (size_t i = 0; i < ARRAY_LEN(origin_row_types); i++) {
        struct table_walk walk = { .type = origin_row_types[i], .with_deleted = true };
        if ((walk.type != TABLE_TOKEN || !n->settings.cluster.managed) &&
            table_next(table_core(n->table), &walk, &row)) {
            return true;
        }
    }
    return false;
}

/* Returns the lowest origin that has a row, or 0. */
static uint64_t read_stored_origin(const struct node *n)
{
    struct table_walk walk = { .type = TABLE_DECISION };
    uint64_t lowest = 0;
    uint64_t origin = 0;

    for (struct table_row_view row; table_next(table_core(n->table), &walk, &row);) {
        if (str_starts(row.key, ORIGIN_KEY) &&
            str_u64(str_slice(row.key, strlen(ORIGIN_KEY), row.key.n), &origin) == 0 &&
            (lowest == 0 || origin < lowest)) {
            lowest = origin;
        }
    }
    return lowest;
}

static uint64_t derive_origin(const struct node *n)
{
    struct table_sizes sizes;

    table_sizes(table_core(n->table), &sizes);
    return origin_from_creation(sizes.created_ms);
}

uint64_t cluster_get_origin(const struct node *n)
{
    if (n->cluster->origin != 0 || !has_users_rows(n)) {
        return n->cluster->origin;
    }
    return derive_origin(n);
}

bool cluster_is_other_origin(const struct node *n, struct str name, uint64_t origin, uint64_t disk)
{
    const uint64_t own = cluster_get_origin(n);
    char key[KEY_CAP];

    if (own == 0 || origin == 0 || origin == own || origin == derive_origin(n) ||
        table_get(table_core(n->table), TABLE_DECISION, STR(""), format_origin_key(origin, key),
                  NULL)) {
        return false;
    }
    /* A member may have got its first data, or its upgrade, while it was cut off. */
    return disk == 0 || disk != roster_get_disk_id(n, cluster_hash_node_name(name));
}

/* Release 0.6.0 announces no origin, so it passes for a node with data: for a used node that dials
 * it, and for a cluster in which it is new and no member runs that release. A runner is admitted:
 * it boots empty from its pool's image. */
static bool may_hide_data(const struct node *n, const struct member *m)
{
    if (n->cluster->began_alone_with_data && roster_joins_only_others(n)) {
        return true;
    }
    return n->cluster->is_origin_stored && !m->is_runner && !m->outdated &&
           roster_get_disk_id(n, cluster_hash_node_name(str_of(m->name))) == 0 &&
           cluster_supports_protocol(n, PROTOCOL_0_7);
}

bool cluster_refuses_origin(const struct node *n, const struct member *m)
{
    if (m->level < PROTOCOL_0_7) {
        return may_hide_data(n, m);
    }
    return !m->shares_table &&
           cluster_is_other_origin(n, str_of(m->name), m->announced.origin, m->announced.disk);
}

void cluster_adopt_origin(struct node *n, const struct member *m)
{
    if (cluster_get_origin(n) == 0) {
        n->cluster->origin = m->announced.origin;
        n->cluster->is_origin_adopted = true;
    }
}

bool cluster_lacks_data(const struct node *n)
{
    const struct cluster *c = n->cluster;

    return c->is_origin_adopted && c->origin != 0 && !c->is_origin_stored && !has_users_rows(n);
}

void cluster_store_origin(struct node *n)
{
    char key[KEY_CAP];

    if (n->cluster->is_origin_stored) {
        roster_record_origin(n, n->cluster->origin);
    } else if (fitness_is_active(n) && has_users_rows(n)) {
        (void)table_write(n->table, TABLE_DECISION, format_origin_key(cluster_get_origin(n), key),
                          STR("{}"), NULL, NULL, NULL);
    }
}

static void on_decision_changed(void *arg, const struct table_row_view *row,
                                const struct table_row_view *old)
{
    struct node *n = arg;
    const uint64_t stored = read_stored_origin(n);

    n->cluster->is_origin_stored = stored != 0;
    if (stored != 0) {
        n->cluster->origin = stored;
    }
}

/* The origin follows the first data at once, because a backup without it would be a stranger's. */
static void on_row_changed(void *arg, const struct table_row_view *row,
                           const struct table_row_view *old)
{
    struct node *n = arg;

    if (n->ready && !n->cluster->is_origin_stored && row != NULL && base_is_self(n, row->writer) &&
        memchr(origin_row_types, (int)row->type, sizeof origin_row_types) != NULL) {
        cluster_store_origin(n);
    }
}

int cluster_load_origin(struct node *n)
{
    n->cluster->origin = n->cluster->roster->identity.origin;
    on_decision_changed(n, NULL, NULL);
    n->cluster->began_alone_with_data = has_users_rows(n) && n->cluster->roster->len == 1;
    const int rc = table_watch(n->table, &n->scope, TABLE_DECISION, on_decision_changed, n);
    return rc != 0 ? rc : table_watch(n->table, &n->scope, 0, on_row_changed, n);
}
