/* The identity of the data directory: its id, and the node and the cluster that it belongs to. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "agent/cluster/uv_roster_internal.h"
#include "common/code_probe.h"
#include "common/sys/sys.h"

enum { PATH_CAP = SETTINGS_PATH_MAX + 32 };

static bool table_is_empty(const struct node *n)
{
    struct table_sizes sizes;

    table_sizes(table_core(n->table), &sizes);
    return sizes.rows == 0 && sizes.tombstones == 0;
}

static void format_identity_path(const struct node *n, char dst[PATH_CAP])
{
    (void)snprintf(dst, PATH_CAP, "%s/db/identity", n->settings.node.data_dir);
}

/* `agent restore` puts the backup's identity there, until the node has stored its own. */
static void format_restored_path(const struct node *n, char dst[PATH_CAP])
{
    (void)snprintf(dst, PATH_CAP, "%s/db/identity.restored", n->settings.node.data_dir);
}

/* A node that is restored under another name counts as renamed. */
static void read_name_of_backup(const struct node *n, struct roster_identity *id)
{
    AUTO_BUF struct buf text = BUF_INIT(ROSTER_ROW_BYTES);
    struct roster_identity saved;
    char path[PATH_CAP];

    format_restored_path(n, path);
    if (sys_read_file(AT_FDCWD, path, ROSTER_ROW_BYTES - 1, &text, NULL) == 0 &&
        roster_identity_parse(buf_str(&text), &saved, NULL) == 0 &&
        strcmp(saved.name, id->name) != 0) {
        memcpy(id->former_name, saved.name, sizeof saved.name);
    }
}

/* A failed write is only a warning, because a node has to start even on a full disk. At its next
 * start the node then seems to have a new disk. */
static void store_identity(const struct node *n, const struct roster_identity *id)
{
    AUTO_BUF struct buf before = BUF_INIT(ROSTER_ROW_BYTES);
    AUTO_BUF struct buf after = BUF_INIT(ROSTER_ROW_BYTES);
    char path[PATH_CAP];
    struct err why = { .code = 0 };

    format_identity_path(n, path);
    (void)sys_read_file(AT_FDCWD, path, ROSTER_ROW_BYTES - 1, &before, NULL);
    roster_identity_write(&after, id);
    if (buf_error(&after) != 0) {
        (void)err_set(&why, buf_error(&after), "cannot make '%s'", path);
    } else if (!str_eq(buf_str(&before), buf_str(&after))) {
        (void)sys_write_file_atomic(AT_FDCWD, path, after.data, after.len, 0600, &why);
    }
    if (why.code != 0) {
        log_warn("cannot store the node's identity in its data directory: %s", err_text(&why));
        return;
    }
    format_restored_path(n, path);
    (void)unlink(path);
}

static uint64_t draw_disk_id(struct roster *r)
{
    r->has_new_disk_id = true;
    return sys_random_u64() >> 12 | 1; /* 52 bits, so that a JSON number holds it exactly */
}

int roster_load_or_create_identity(struct node *n, struct err *e)
{
    AUTO_BUF struct buf text = BUF_INIT(ROSTER_ROW_BYTES);
    const struct str name = str_slice(str_of(n->settings.node.name), 0, RUN_NODE_CAP - 1);
    struct roster_identity id = { .began_empty = table_is_empty(n) };
    char path[PATH_CAP];
    struct err why = { .code = 0 };

    format_identity_path(n, path);
    int rc = sys_read_file(AT_FDCWD, path, ROSTER_ROW_BYTES - 1, &text, &why);
    rc = rc == 0 ? roster_identity_parse(buf_str(&text), &id, &why) : rc;
    if (rc != 0 && rc != -ENOENT) {
        return err_say(e, rc, "'%s' cannot be read (%s): delete it, and the node makes a new one",
                       path, err_text(&why));
    }
    if (rc == -ENOENT && !id.began_empty) {
        id.restored_us = sys_wall_us(); /* `agent restore` leaves the file out */
    }
    const bool has_new_name = !str_eqs(name, id.name);
    if (has_new_name) {
        memcpy(id.former_name, id.name, sizeof id.name);
        (void)str_copy(id.name, sizeof id.name, name);
        id.disk = draw_disk_id(n->cluster->roster);
    }
    if (rc == -ENOENT) {
        read_name_of_backup(n, &id);
    }
    if (id.cluster[0] == '\0') {
        (void)str_copy(id.cluster, sizeof id.cluster, str_of(n->settings.cluster.id));
    }
    /* roster_verify_identity() stores a changed name, once no other node turns out to have it. So
     * a start under a wrong name leaves the identity as it was. */
    if (!has_new_name || id.former_name[0] == '\0') {
        store_identity(n, &id);
    }
    n->cluster->roster->identity = id;
    return 0;
}

/* ---- data from a backup or a snapshot ---- */

bool roster_has_identity_file(const struct node *n)
{
    char path[PATH_CAP];

    format_identity_path(n, path);
    return faccessat(AT_FDCWD, path, F_OK, 0) == 0 || errno != ENOENT;
}

bool roster_renew_reverted_identity(struct node *n)
{
    struct roster *r = n->cluster->roster;
    struct table_sizes sizes;

    table_sizes(table_core(n->table), &sizes);
    if (!sizes.was_reverted || r->has_new_disk_id) {
        return false;
    }
    CODE_PROBE(roster_disk_was_reverted);
    log_warn("the data directory is older than what this node has written before, as after a "
             "return to a snapshot: it counts as a new disk, and gets its replicas again");
    r->self->row.disk = r->identity.disk = draw_disk_id(r);
    r->self->row.joined_us = r->identity.restored_us = sys_wall_us();
    r->self->row.is_restored = true;
    store_identity(n, &r->identity);
    return true;
}

int64_t roster_get_restore_time_us(const struct node *n)
{
    return n->cluster->roster->identity.restored_us;
}

void roster_clear_restore_time(struct node *n)
{
    n->cluster->roster->identity.restored_us = 0;
    store_identity(n, &n->cluster->roster->identity);
}

/* ---- finding the cluster ---- */

void roster_record_origin(struct node *n, uint64_t origin)
{
    struct roster *r = n->cluster->roster;

    if (r->found && r->identity.origin != origin) {
        r->identity.origin = origin;
        store_identity(n, &r->identity);
    }
}

uint32_t roster_hash_cluster_id(const struct node *n)
{
    const char *id = n->cluster->roster->identity.cluster;

    return id[0] != '\0' ? cluster_hash_node_name(str_of(id)) | 1 : 0;
}

static bool is_data_of_other_cluster(const struct node *n)
{
    const char *wanted = n->settings.cluster.id;

    return wanted[0] != '\0' && strcmp(wanted, n->cluster->roster->identity.cluster) != 0;
}

bool roster_joins_only_others(const struct node *n)
{
    return n->cluster->gossip != NULL && n->settings.gossip.join[0] != '\0' &&
           !gossip_joins_self(n->cluster->gossip);
}

static bool are_all_members_of_other_cluster(const struct node *n)
{
    bool foreign = false;

    LIST_EACH (pos, member_list(n)) {
        const struct member *m = LIST_ITEM(pos, struct member, link);
        if (m->alive && !m->hidden) {
            return false;
        }
        /* A former member that has come back with other data is the one that is new. */
        const bool was_member = m->has_other_origin && roster_get_disk_id(n, m->id) != 0;
        foreign = foreign || (m->alive && m->foreign && !was_member);
    }
    return foreign;
}

/* Was the data directory last used under another name? This stops mattering once the node's own row
 * has an address. */
static bool is_node_renamed(const struct roster *r)
{
    return r->identity.former_name[0] != '\0' && r->self->row.address[0] == '\0';
}

static bool has_duplicate_node(const struct node *n)
{
    const struct roster *r = n->cluster->roster;
    const struct member *former = member_find(n, str_of(r->identity.former_name));

    return cluster_has_duplicate_name(n) || (is_node_renamed(r) && former != NULL && former->alive);
}

/* Equal tables may take long: the members keep the rows of a node that has just left, which a new
 * node does not take. So after the search for members, having a member's writes is enough. */
static bool has_caught_up_with_member(const struct node *n)
{
    LIST_EACH (pos, member_list(n)) {
        const char *name = LIST_ITEM(pos, struct member, link)->name;
        if (table_read_comparison(table_core(n->table), str_of(name)).was_current) {
            return fitness_is_member_search_over(n);
        }
    }
    return false;
}

/* A node with a new address or name may be a clone: it may run on a copy of another node's data
 * directory. So it first looks for the original node. */
static bool is_cluster_found(const struct node *n, const char *address)
{
    const struct roster *r = n->cluster->roster;
    const bool is_first_start = r->self->row.address[0] == '\0' && !is_node_renamed(r);
    struct table_sizes sizes;

    table_sizes(table_core(n->table), &sizes);
    if (n->cluster->gossip == NULL || strcmp(r->self->row.address, address) == 0) {
        return true;
    }
    if (is_first_start) {
        return sizes.has_matched || !r->identity.began_empty || !roster_joins_only_others(n) ||
               has_caught_up_with_member(n);
    }
    /* Members compare their shared tables only with the node that they know under this name, so a
     * node whose table has matched a member's is not a clone. */
    if (sizes.has_matched && !is_node_renamed(r)) {
        return true;
    }
    const bool is_alone =
        r->len <= (is_node_renamed(r) ? 2U : 1U) && n->settings.gossip.join[0] == '\0';
    return !has_duplicate_node(n) &&
           (is_alone || sizes.has_matched || fitness_is_member_search_over(n));
}

void roster_verify_identity(struct node *n)
{
    struct roster *r = n->cluster->roster;
    char address[GOSSIP_ADDR_TEXT_CAP];
    struct gossip_view self = { .self = true };

    if (r->found || cluster_is_gossip_closed(n) || is_data_of_other_cluster(n)) {
        return;
    }
    if (n->cluster->gossip != NULL) {
        (void)gossip_find(n->cluster->gossip, str_of(n->settings.node.name), &self);
    }
    r->found = is_cluster_found(n, gossip_addr_format(&self.addr, address));
    if (r->found && is_node_renamed(r)) {
        store_identity(n, &r->identity);
        (void)roster_remove_rows(n, r->identity.former_name, NULL, NULL, NULL);
    }
    if (r->found) {
        (void)str_copy(r->self->row.address, sizeof r->self->row.address, str_of(address));
    }
}

enum roster_doubt roster_find_identity_problem(const struct node *n)
{
    if (is_data_of_other_cluster(n)) {
        return ROSTER_DISK_OF_OTHER_CLUSTER;
    }
    if (roster_joins_only_others(n) && are_all_members_of_other_cluster(n)) {
        return ROSTER_JOINS_OTHER_CLUSTER;
    }
    if (n->cluster->roster->found) {
        return ROSTER_NO_DOUBT;
    }
    return has_duplicate_node(n) ? ROSTER_TWIN : ROSTER_NOT_JOINED;
}

const char *roster_describe_identity_problem(enum roster_doubt doubt)
{
    static const char *const texts[] = {
        [ROSTER_NO_DOUBT] = "",
        [ROSTER_NOT_JOINED] =
            "this node has not synchronized with its cluster yet: check gossip.join, "
            "gossip.key_file and gossip.label",
        [ROSTER_TWIN] =
            "another node has this node's name or a copy of its data directory: correct node.name, and if this node is a copy, empty its node.data_dir",
        [ROSTER_JOINS_OTHER_CLUSTER] =
            "the nodes that it joins have another cluster.id, or it has data from outside their "
            "cluster: then use 'agent join --fresh', or stop it and move node.data_dir aside",
        [ROSTER_DISK_OF_OTHER_CLUSTER] =
            "the data directory belongs to another cluster than cluster.id names: empty it, or "
            "delete its file db/identity if only the cluster.id has changed",
    };

    return texts[doubt];
}

bool roster_may_resume_stored_runs(struct node *n)
{
    const struct roster *r = n->cluster->roster;

    roster_verify_identity(n);
    return !is_data_of_other_cluster(n) &&
           (r->found || (r->self->row.address[0] == '\0' && !is_node_renamed(r)));
}
