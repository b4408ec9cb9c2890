/*
 * Checks the mounts above, at and below a volume's directory. The node remembers them, and the
 * directory's id, in the JSON file DATA_DIR/volumes/NAME, so that it notices a missing mount also
 * after a reboot.
 */
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <mntent.h>
#include <stdio.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/stat.h>

#include "agent/sandbox/init/sys_keyed.h"
#include "agent/sandbox/sys_data.h"
#include "common/sys/sys_mounts.h"

enum { RECORD_MAX = 2 * VOLUME_MOUNTS_BYTES };

/* Types of file systems that show the host's kernel or devices, or that mount others on demand. */
#define CLOSED_TYPES \
    "proc sysfs devtmpfs devpts cgroup cgroup2 debugfs tracefs securityfs configfs bpf efivarfs " \
    "pstore mqueue binfmt_misc fusectl selinuxfs nsfs resctrl rpc_pipefs nfsd autofs"

static int open_records(const char *data_dir, bool make)
{
    char path[PATH_MAX];

    (void)snprintf(path, sizeof path, "%s/volumes", data_dir);
    if (make) {
        (void)mkdir(path, 0700);
    }
    return sys_open_dir(AT_FDCWD, path, false);
}

static void read_record(const struct volume *v, const char *data_dir, struct buf *out)
{
    AUTO_FD int dir = open_records(data_dir, false);
    char name[NAME_MAX + 1];

    if (dir >= 0 && str_copy(name, sizeof name, v->name) == 0) {
        (void)sys_read_file(dir, name, RECORD_MAX, out, NULL);
    }
}

void sandbox_volume_recall(const struct volume *v, const char *data_dir, struct volume_state *ret)
{
    AUTO_BUF struct buf text = BUF_INIT(RECORD_MAX);

    *ret = (struct volume_state){ .mounts = BUF_INIT(VOLUME_MOUNTS_BYTES),
                                  .submounts = BUF_INIT(RECORD_MAX) };
    read_record(v, data_dir, &text);
    if (text.len == 0 || json_parse(text.data, text.len, NULL, &ret->record, NULL) != 0) {
        return;
    }
    if (str_eq(json_slice(json_root(ret->record), "path"), v->path)) {
        (void)str_copy(ret->id, sizeof ret->id, json_slice(json_root(ret->record), "id"));
    } else {
        /* The operator has given the name to another directory. */
        ret->record = json_free(ret->record);
    }
}

void sandbox_volume_release(struct volume_state *state)
{
    json_free(state->record);
    buf_release(&state->mounts);
    buf_release(&state->submounts);
}

int sandbox_volume_remember(const struct volume *v, const char *data_dir,
                            const struct volume_state *state, struct err *e)
{
    AUTO_BUF struct buf before = BUF_INIT(RECORD_MAX);
    AUTO_BUF struct buf text = BUF_INIT(RECORD_MAX);
    char name[NAME_MAX + 1];
    struct json_w w;

    json_w_begin(&w, &text);
    json_kv_str(&w, "path", v->path);
    json_kv_cstr(&w, "id", state->id);
    json_kv_cstr(&w, "inode_with_data", state->is_empty ? "" : state->inode);
    json_kv_cstr(&w, "tmpfs", state->tmpfs);
    json_w_key(&w, "mounts");
    json_w_raw(&w, buf_str(&state->mounts));
    json_w_end(&w);
    read_record(v, data_dir, &before);
    if (str_eq(buf_str(&before), buf_str(&text))) {
        return 0;
    }
    AUTO_FD int dir = open_records(data_dir, true);
    if (dir < 0 || str_copy(name, sizeof name, v->name) != 0) {
        return err_set(e, dir < 0 ? dir : -ENAMETOOLONG, "cannot open '%s/volumes'", data_dir);
    }
    return sys_write_file_atomic(dir, name, text.data, text.len, 0600, e);
}

const char *sandbox_volume_find_unmounted(const struct json *volume, const char *path)
{
    struct str point;

    for (const struct json *m = json_first(volume, "mounts"); json_str(m, &point); m = m->next) {
        if ((needs_path_within(str_of(path), point) || needs_path_within(point, str_of(path))) &&
            sys_mounts_inspect(point.p) == SYS_MOUNTS_UNMOUNTED) {
            return point.p;
        }
    }
    return NULL;
}

/* Fills in `mounts`, `submounts`, `source` and `has_submounts`. */
static int list_mounts(const char *path, struct volume_state *state, struct err *e)
{
    FILE *table = setmntent("/proc/self/mounts", "re");
    char line[SYS_MOUNTS_LINE_MAX];
    size_t nearest_len = 0;
    struct json_w w;
    struct mntent m;
    int rc = 0;

    if (table == NULL) {
        return err_set(e, -errno, "cannot list the host's mounts");
    }
    json_w_init(&w, &state->mounts, false);
    json_w_arr(&w);
    while (rc == 0 && getmntent_r(table, &m, line, sizeof line) != NULL) {
        const struct str point = str_of(m.mnt_dir);
        const bool is_above = needs_path_within(str_of(path), point);
        if (!is_above && !needs_path_within(point, str_of(path))) {
            continue;
        }
        if (is_above && point.n >= nearest_len) {
            nearest_len = point.n;
            (void)snprintf(state->source, sizeof state->source, "%s", m.mnt_fsname);
        }
        state->has_submounts = state->has_submounts || !is_above;
        if (!is_above && str_among(str_of(m.mnt_type), CLOSED_TYPES)) {
            rc = err_say(e, -EPERM, "jobs cannot be given the %s that is mounted at '%.150s'",
                         m.mnt_type, m.mnt_dir);
        } else if (point.n > 1 && sys_mounts_inspect(m.mnt_dir) == SYS_MOUNTS_MOUNTED) {
            json_w_str(&w, point);
            if (!is_above) {
                (void)buf_add(&state->submounts, m.mnt_dir, point.n + 1);
                (void)buf_add(&state->submounts, m.mnt_fsname, strlen(m.mnt_fsname) + 1);
            }
        }
    }
    json_w_end(&w);
    (void)endmntent(table);
    if (rc == 0 && (buf_error(&state->mounts) != 0 || buf_error(&state->submounts) != 0)) {
        rc = err_say(e, -E2BIG, "there are too many mounts below it");
    }
    return rc;
}

static bool can_clone_submounts(const char *path)
{
    const struct mount_attr a = { .attr_set = MOUNT_ATTR_NOSUID };
    AUTO_FD int tree =
        sandbox_keyed_open_tree(AT_FDCWD, path, OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC | AT_RECURSIVE);

    return tree >= 0 &&
           sandbox_keyed_mount_setattr(tree, "", AT_EMPTY_PATH | AT_RECURSIVE, &a, sizeof a) == 0;
}

int sandbox_volume_check_mounts(const struct volume *v, const char *path, const char *data_dir,
                                struct volume_state *state, struct err *e)
{
    const char *missing = state->record != NULL
                              ? sandbox_volume_find_unmounted(json_root(state->record), path)
                              : NULL;
    if (missing != NULL) {
        return err_say(e, -ENODEV,
                       "'%.100s' is not mounted: mount it or, if it is gone for good, delete "
                       "%s/volumes/%.*s",
                       missing, data_dir, STR_ARG(v->name));
    }
    int rc = sys_mounts_check_fstab(path, true, e);
    rc = rc == 0 ? list_mounts(path, state, e) : rc;
    if (rc == 0 && state->has_submounts && !can_clone_submounts(path)) {
        rc = err_say(e, -ENOTSUP, "it has mounts below it, which jobs get only from Linux 5.12 on");
    }
    return rc;
}
