/* The identity of the data directory: its id, and the node and the cluster that it belongs to. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>

#include "agent/cluster/uv_roster_internal.h"
#include "common/sys/sys.h"

static bool table_is_empty(const struct node *n)
{
    struct table_sizes sizes;

    table_sizes(table_core(n->table), &sizes);
    return sizes.rows == 0 && sizes.tombstones == 0;
}

int roster_identity_start(struct node *n, struct roster_identity *ret, struct err *e)
{
    AUTO_BUF struct buf before = BUF_INIT(ROSTER_ROW_BYTES);
    AUTO_BUF struct buf after = BUF_INIT(ROSTER_ROW_BYTES);
    const struct str name = str_slice(str_of(n->settings.node.name), 0, RUN_NODE_CAP - 1);
    struct roster_identity id = { .began_empty = table_is_empty(n) };
    char path[SETTINGS_PATH_MAX + 16];
    struct err why = { .code = 0 };

    (void)snprintf(path, sizeof path, "%s/db/identity", n->settings.node.data_dir);
    int rc = sys_read_file(AT_FDCWD, path, ROSTER_ROW_BYTES - 1, &before, &why);
    rc = rc == 0 ? roster_identity_parse(buf_str(&before), &id, &why) : rc;
    if (rc != 0 && rc != -ENOENT) {
        return err_say(e, rc, "'%s' cannot be read (%s): delete it, and the node makes a new one",
                       path, err_text(&why));
    }
    if (!str_eqs(name, id.name)) {
        memcpy(id.former_name, id.name, sizeof id.name);
        (void)str_copy(id.name, sizeof id.name, name);
        id.disk = sys_random_u64() >> 12 | 1; /* exact as a number in JSON */
    }
    if (id.cluster[0] == '\0') {
        (void)str_copy(id.cluster, sizeof id.cluster, str_of(n->settings.cluster.id));
    }
    roster_identity_write(&after, &id);
    if (buf_error(&after) != 0) {
        return err_set(e, -ENOMEM, "make '%s'", path);
    }
    /* A node has to start on a full disk, too. Its next start then looks like a new disk. */
    if (!str_eq(buf_str(&before), buf_str(&after)) &&
        sys_write_file_atomic(AT_FDCWD, path, after.data, after.len, 0600, &why) != 0) {
        log_warn("the data directory's identity is not stored: %s", err_text(&why));
    }
    *ret = id;
    return 0;
}
