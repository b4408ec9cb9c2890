/* Checks which configured volumes can be given to jobs now, and how their file owners are
 * mapped. */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/magic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <sys/statvfs.h>
#include <sys/sysmacros.h>

#include "agent/sandbox/init/sys_keyed.h"
#include "agent/sandbox/sys_data.h"
#include "common/log.h"
#include "common/mem.h"
#include "common/volume.h"

enum { LOOK_ENTRIES_MAX = 20000 }; /* most directory entries searched for sockets */

const char *const sandbox_mount_ids_names[] = { "plain", "all", "one", "host" };

struct found {
    struct volume v;
    char path[PATH_MAX]; /* the resolved path; "": it does not exist */
    enum mount_ids ids;
    struct volume_state state;
    struct err out;    /* why jobs cannot have the volume; code 0: they can */
    bool is_held_back; /* `out` is set because a runner offers no writable local volume */
    dev_t device;
    bool is_exposed; /* the host's users could run a set-uid file that a job has left */
};

static bool is_storage(const struct volume_host *host, uint32_t id)
{
    return id - host->storage_id < IDS_PER_SLOT;
}

static bool maps_ids(int dir, const struct volume_host *host)
{
    struct mount_attr a = { .attr_set = MOUNT_ATTR_IDMAP, .userns_fd = (unsigned)host->userns };
    const unsigned how = AT_EMPTY_PATH | AT_RECURSIVE;
    AUTO_FD int tree = sandbox_keyed_open_tree(dir, "", OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC | how);
    return tree >= 0 && sandbox_keyed_mount_setattr(tree, "", how, &a, sizeof(a)) == 0;
}

/* Opens a directory stream. Takes ownership of fd. */
static DIR *list_of(int fd)
{
    DIR *d = fd >= 0 ? fdopendir(fd) : NULL;
    if (d == NULL) {
        fd_close(fd);
    }
    return d;
}

/* Fails if the volume's top two levels hold a socket that no job created. A read-only mount does
 * not prevent connecting to a socket, and Docker's socket would give root on the host. */
static int find_socket(int dir, const struct volume_host *host, struct err *e)
{
    const int flags = O_RDONLY | O_DIRECTORY;
    DIR *level[2] = { list_of(sys_open_beneath(dir, ".", flags, 0, 0)), NULL };
    int rc = 0;

    for (unsigned seen = 0; level[0] != NULL && rc == 0 && seen < LOOK_ENTRIES_MAX; seen++) {
        const size_t at = level[1] != NULL ? 1 : 0;
        const struct dirent *entry = readdir(level[at]);
        struct stat st;
        if (entry == NULL) {
            (void)closedir(TAKE(level[at]));
        } else if (str_among(str_of(entry->d_name), ". ..") || entry->d_type == DT_REG ||
                   fstatat(dirfd(level[at]), entry->d_name, &st, AT_SYMLINK_NOFOLLOW) < 0) {
            continue;
        } else if (S_ISSOCK(st.st_mode) && !is_storage(host, st.st_uid)) {
            rc = err_say(e, -EPERM, "it holds the socket '%.60s', which jobs could connect to",
                         entry->d_name);
        } else if (S_ISDIR(st.st_mode) && at == 0) {
            level[1] = list_of(
                sys_open_beneath(dirfd(level[0]), entry->d_name, flags, 0, SYS_NO_SYMLINKS));
        }
    }
    for (size_t i = 0; i < 2; i++) {
        if (level[i] != NULL) {
            (void)closedir(level[i]);
        }
    }
    return rc;
}

/* Returns the words that follow "its file system" in a message. */
static const char *mention_submounts(const struct found *f)
{
    return f->state.has_submounts ? ", or one that is mounted below it," : "";
}

/* Falls back to unmapped host ids, for a file system without id mapping. Fails if jobs could not
 * write to a writable volume that way. */
static int choose_plain(struct found *f, const struct volume_host *host, bool all_ids)
{
    f->ids = MOUNT_IDS_PLAIN;
    if (f->v.read_only || f->v.server_ids || (all_ids && host->shared_ids)) {
        return 0;
    }
    return err_say(&f->out, -ENOTSUP,
                   "its file system%s has no id-mapped mounts: add read-only, or ids=server for "
                   "an NFS export that gives all writers one id",
                   mention_submounts(f));
}

static int choose_ids(struct found *f, int dir, const struct volume_host *host)
{
    struct stat st;
    if (fstat(dir, &st) < 0) {
        return err_set(&f->out, -errno, "cannot inspect '%s'", f->path);
    }
    if (f->v.host_ids) {
        f->ids = MOUNT_IDS_HOST;
        return maps_ids(dir, host)
                   ? 0
                   : err_say(&f->out, -ENOTSUP,
                             "its file system%s has no id-mapped mounts, which ids=host needs",
                             mention_submounts(f));
    }
    const bool all_ids = !f->v.has_owner && (!f->v.read_only || is_storage(host, st.st_uid));
    f->ids = all_ids ? MOUNT_IDS_ALL : MOUNT_IDS_ONE;
    if (!f->v.has_owner) {
        f->v.uid = st.st_uid;
        f->v.gid = st.st_gid;
    }
    if ((f->v.server_ids || !maps_ids(dir, host)) && choose_plain(f, host, all_ids) < 0) {
        return f->out.code;
    }
    if (all_ids && !f->v.server_ids && !is_storage(host, st.st_uid) &&
        (st.st_uid != 0 || !sandbox_walk_give_empty(dir, host->storage_id, host->storage_id))) {
        return err_say(&f->out, -EPERM,
                       "it holds files of user %u, which jobs could not change: add owner=UID:GID "
                       "(not root) to share them, or read-only",
                       st.st_uid);
    }
    return 0;
}

static bool is_exposed(const char *path)
{
    char above[PATH_MAX];
    struct statvfs fs;
    struct stat st;

    if (statvfs(path, &fs) == 0 && (fs.f_flag & (ST_NOSUID | ST_NOEXEC)) != 0) {
        return false;
    }
    /* Check only the parent folders, because a job may change the mode of the volume's own
     * folder. */
    (void)str_copy(above, sizeof(above), str_of(path));
    for (char *slash; (slash = strrchr(above, '/')) != NULL && slash != above;) {
        *slash = '\0';
        if (stat(above, &st) == 0 && (st.st_mode & S_IXOTH) == 0) {
            return false;
        }
    }
    return true;
}

/* Sets s->tmpfs. Returns true if the directory is on a tmpfs that was mounted since the last scan,
 * or on one to which an old kernel gives no id. */
static bool identify_tmpfs(int dir, struct volume_state *s)
{
    struct statfs fs;

    if (fstatfs(dir, &fs) != 0 || fs.f_type != TMPFS_MAGIC) {
        return false;
    }
    str_hex(s->tmpfs, &fs.f_fsid, sizeof s->tmpfs / 2);
    return strcmp(s->tmpfs, "0000000000000000") == 0 || s->record == NULL ||
           strcmp(s->tmpfs, json_text(json_root(s->record), "tmpfs")) != 0;
}

/* Fails if the directory is empty, and is not the one that had data at the last scan. A tmpfs is
 * new at each boot, and so may a node's own scratch space be. */
static int check_not_replaced(struct found *f, int dir, const struct volume_host *host)
{
    struct volume_state *s = &f->state;
    const char *before =
        s->record != NULL ? json_text(json_root(s->record), "inode_with_data") : "";
    const bool is_new_tmpfs = identify_tmpfs(dir, s);

    sandbox_volume_format_inode(dir, s->inode);
    if (!sandbox_walk_is_empty(dir)) {
        return 0;
    }
    if (!is_new_tmpfs && !f->v.is_per_node && before[0] != '\0' && strcmp(before, s->inode) != 0) {
        return err_say(&f->out, -ENODEV,
                       "an empty directory has replaced the one with its data: restore the data "
                       "or, to begin anew, delete %s/volumes/%.*s",
                       host->data_dir, STR_ARG(f->v.name));
    }
    s->is_empty = true;
    return 0;
}

static void examine(struct found *all, size_t n, struct found *f, const struct volume_host *host)
{
    const struct str path = str_of(f->path);
    const char *closed = volume_forbidden_by(path, host->data_dir);
    if (closed != NULL) {
        err_say(&f->out, -EPERM,
                "'%.100s' would expose the protected path '%.100s', or a part of it, to jobs",
                f->path, closed);
        return;
    }
    if (host->is_runner && !f->v.read_only && !f->v.is_shared) {
        f->is_held_back = true;
        err_say(&f->out, -EPERM,
                "a runner's disk goes with its machine: add 'shared' if the directory outlives "
                "it, or 'read-only'");
        return;
    }
    for (size_t i = 0; i < n; i++) {
        const struct str other = str_of(all[i].path);
        if (other.n != 0 && other.n < path.n && needs_path_within(path, other)) {
            err_say(&f->out, -EPERM,
                    "its directory is inside the volume '%.*s'; volumes cannot be nested",
                    STR_ARG(all[i].v.name));
            return;
        }
    }
    if (sandbox_volume_check_mounts(&f->v, f->path, host->data_dir, &f->state, &f->out) != 0) {
        return;
    }
    AUTO_FD int dir = sys_open_dir(AT_FDCWD, f->path, true);
    if (dir < 0) {
        err_set(&f->out, dir, "cannot open '%.200s'", f->path);
    } else if (choose_ids(f, dir, host) == 0 && (f->ids == MOUNT_IDS_PLAIN || f->v.read_only)) {
        (void)find_socket(dir, host, &f->out);
    }
    if (f->out.code != 0 || check_not_replaced(f, dir, host) != 0) {
        return;
    }
    struct err why = { 0 };
    struct stat st;
    f->device = fstat(dir, &st) == 0 ? st.st_dev : 0;
    f->is_exposed = !f->v.read_only && is_exposed(f->path);
    sandbox_volume_identify(&f->v, f->path, &f->state);
    if (sandbox_volume_remember(&f->v, host->data_dir, &f->state, &why) != 0) {
        log_warn("cannot remember the mounts of the volume '%.*s': %s", STR_ARG(f->v.name),
                 why.text);
    }
}

static void resolve(struct found *f)
{
    char said[PATH_MAX];
    (void)str_copy(said, sizeof(said), f->v.path);
    if (realpath(said, f->path) == NULL) {
        err_set(&f->out, -errno, "cannot find '%.200s'", said);
        f->path[0] = '\0';
    }
}

static void write_volume(struct json_w *w, const struct found *f)
{
    json_w_obj(w);
    json_kv_str(w, "name", f->v.name);
    json_kv_str(w, "path", f->path[0] != '\0' ? str_of(f->path) : f->v.path);
    json_kv_bool(w, "read_only", f->v.read_only);
    if (f->v.jobs.n != 0) {
        json_kv_str(w, "jobs", f->v.jobs);
    }
    if (f->out.code != 0) {
        json_kv_cstr(w, "out", f->out.text);
        json_kv_bool(w, "held_back", f->is_held_back);
    } else {
        json_kv_cstr(w, "ids", sandbox_mount_ids_names[f->ids]);
        json_kv_cstr(w, "inode", f->state.inode);
        json_kv_u64(w, "major", major(f->device));
        json_kv_u64(w, "minor", minor(f->device));
        json_w_key(w, "mounts");
        json_w_raw(w, buf_str(&f->state.mounts));
    }
    /* An unavailable volume keeps its id too. Otherwise its runs would go to another node that has
     * a different directory under the same name. */
    if (f->state.id[0] != '\0' && !f->is_held_back) {
        json_kv_cstr(w, "id", f->v.is_per_node ? VOLUME_PER_NODE : f->state.id);
        json_kv_bool(w, "empty", f->state.is_empty && !f->v.is_per_node);
    }
    if (f->is_exposed) {
        json_kv_cstr(
            w, "warning",
            "local users can run set-uid files that jobs leave in it: mount it nosuid, or close a folder above it to others");
    }
    if (f->out.code == 0 && f->ids == MOUNT_IDS_ONE) {
        json_kv_u64(w, "uid", f->v.uid);
        json_kv_u64(w, "gid", f->v.gid);
    }
    json_w_end(w);
}

void sandbox_volume_scan(const char *lines, const struct volume_host *host, struct json_w *w)
{
    AUTO_MEM struct found *all = mem_calloc(VOLUME_COUNT_MAX, sizeof(*all));
    struct str rest = str_of(lines);
    struct str line;
    size_t n = 0;

    while (n < VOLUME_COUNT_MAX && str_split(&rest, '\n', &line)) {
        if (volume_parse(line, &all[n].v, NULL) == 0) {
            resolve(&all[n++]);
        }
    }
    json_kv_arr(w, "volumes");
    for (size_t i = 0; i < n; i++) {
        sandbox_volume_recall(&all[i].v, host->data_dir, &all[i].state);
        if (all[i].out.code == 0) {
            examine(all, n, &all[i], host);
        }
        write_volume(w, &all[i]);
        sandbox_volume_release(&all[i].state);
    }
    json_w_end(w);
}

int sandbox_volume_check_exposed(const char *lines, struct err *e)
{
    for (struct str rest = str_of(lines), line; str_split(&rest, '\n', &line);) {
        struct found f = { .ids = MOUNT_IDS_PLAIN };
        if (volume_parse(line, &f.v, NULL) == 0 && !f.v.read_only) {
            resolve(&f);
            if (f.out.code == 0 && is_exposed(f.path)) {
                return err_say(
                    e, -EPERM,
                    "local users can access the volume '%.*s', which is not mounted nosuid: "
                    "they could run set-uid programs that a job leaves there",
                    STR_ARG(f.v.name));
            }
        }
    }
    return 0;
}
