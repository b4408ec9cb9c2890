/* `agent restore`: first reads the whole archive and verifies its checksum. Then it unpacks the
 * archive beside the data directory and renames the result into place. If the data directory is a
 * mount point, it unpacks inside it instead. A backup of the cluster is passed on to
 * sys_restore_cluster.c. */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/cli/admin/sys_backup.h"
#include "agent/cli/admin/sys_enrol.h"
#include "agent/cli/admin/sys_stored.h"
#include "agent/cli/sys_cli.h"
#include "common/mem.h"
#include "common/sys/sys.h"
#include "common/sys/sys_settings.h"
#include "common/sys/sys_user.h"

struct restore {
    struct settings settings;
    struct digest_ctx *hash;
    const char *file;
    int in;
    int dir;  /* the directory to unpack into; -1: only verify */
    int keys; /* the directory for key files; -1: they are not unpacked */
    uid_t uid;
    gid_t gid;
    unsigned entries, keys_seen;
    bool of_cluster;
    bool has_keyring; /* the backup is of a member of a managed cluster */
    char buf[BACKUP_BUF];
};

static int get(struct restore *r, void *p, size_t n, struct err *e)
{
    ssize_t got = sys_read_full(r->in, p, n);
    if (got != (ssize_t)n) {
        return got < 0 ? err_set(e, (int)got, "cannot read '%s'", r->file)
                       : err_say(e, -EBADMSG, "'%s' is cut short", r->file);
    }
    return 0;
}

/* Creates the file for an entry, in a directory that only this user can reach. *ret_fd is -1 if the
 * entry is to be skipped. */
static int make_file(struct restore *r, const char *name, int *ret_fd, struct err *e)
{
    bool key = strncmp(name, "keys/", 5) == 0;
    int dir = key ? r->keys : r->dir;
    const char *base = key ? name + 5 : name;
    char path[BACKUP_NAME_CAP];
    *ret_fd = -1;
    if (dir < 0) {
        return 0;
    }
    /* The restored data lacks everything written after the backup, so the cluster must see it as a
     * new disk. Of the old identity the node takes only the name that it had. */
    const bool is_identity = str_among(str_of(name), STORED_IDENTITY " " STORED_RESTORED_IDENTITY);
    base = is_identity ? STORED_RESTORED_IDENTITY : base;
    /* The launcher reads and writes volumes/ as root, so node.user must not own it. */
    const bool is_nodes = !key && strncmp(name, "volumes/", 8) != 0;
    (void)snprintf(path, sizeof(path), "%s", base);
    for (char *p = strchr(path, '/'); p != NULL; p = strchr(p + 1, '/')) {
        *p = '\0';
        bool made = mkdirat(dir, path, 0700) == 0;
        if ((!made && errno != EEXIST) ||
            (made && is_nodes && fchownat(dir, path, r->uid, r->gid, AT_SYMLINK_NOFOLLOW) != 0)) {
            return err_set(e, -errno, "cannot make '%s'", path);
        }
        *p = '/';
    }
    int fd = openat(dir, base, O_WRONLY | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC, 0600);
    if (fd < 0 && errno == EEXIST && (is_identity || strncmp(name, "db/outputs/", 11) == 0)) {
        /* Skip the second copy. The archive has an output twice if the attempt ran on this node for
         * another node, and that one also sent the output here. */
        return 0;
    }
    if (fd < 0 || (is_nodes && fchown(fd, r->uid, r->gid) != 0)) {
        int rc = err_set(e, -errno, "cannot make '%s'", base);
        (void)fd_close(fd);
        return rc;
    }
    *ret_fd = fd;
    return 0;
}

/* Reads an entry's content and padding, hashes them, and writes the content to its file. */
static int take(struct restore *r, const struct backup_entry *entry, struct err *e)
{
    AUTO_FD int fd = -1;
    uint64_t left = entry->size;
    int rc = make_file(r, entry->name, &fd, e);
    while (rc == 0 && left > 0) {
        size_t n = left < sizeof(r->buf) ? (size_t)left : sizeof(r->buf);
        size_t whole = (n + BACKUP_BLOCK - 1) / BACKUP_BLOCK * BACKUP_BLOCK;
        rc = get(r, r->buf, whole, e);
        if (rc == 0) {
            digest_ctx_update(r->hash, r->buf, whole);
            int w = fd >= 0 ? sys_write_full(fd, r->buf, n) : 0;
            rc = w == 0 ? 0 : err_set(e, w, "cannot write '%s'", entry->name);
        }
        left -= n;
    }
    /* Sync a key file now, because its directory may be on another disk. All other files are synced
     * together, in unpack(). */
    bool key = strncmp(entry->name, "keys/", 5) == 0;
    if (rc == 0 && key && fd >= 0 && fsync(fd) != 0) {
        rc = err_set(e, -errno, "cannot write '%s'", entry->name);
    }
    r->entries++;
    r->keys_seen += key ? 1 : 0;
    r->has_keyring |= strcmp(entry->name, "db/keyring") == 0;
    return rc;
}

static int checked(struct restore *r, const struct backup_entry *entry, struct err *e)
{
    struct digest d;
    char c;
    digest_ctx_final(r->hash, &d);
    const char *want = DIGEST_HEX_TEXT(&d);
    size_t n = strlen(want);
    int rc = entry->size == n ? get(r, r->buf, (size_t)3 * BACKUP_BLOCK, e) : -EBADMSG;
    if (rc == 0 && (memcmp(r->buf, want, n) != 0 || sys_read(r->in, &c, 1) != 0)) {
        rc = -EBADMSG;
    }
    for (size_t i = n; i < (size_t)3 * BACKUP_BLOCK && rc == 0; i++) {
        rc = r->buf[i] == 0 ? 0 : -EBADMSG;
    }
    return rc == 0
               ? 0
               : err_say(e, rc,
                         "'%s': the checksum does not match: the file is damaged or was changed",
                         r->file);
}

/* Makes one pass over the archive: verifies it, and unpacks it if r->dir is open. */
static int pass(struct restore *r, struct err *e)
{
    char block[BACKUP_BLOCK];
    struct backup_entry entry = { .size = 0 };
    if (lseek(r->in, 0, SEEK_SET) < 0) {
        return err_set(e, -errno, "cannot read '%s'", r->file);
    }
    digest_ctx_reset(r->hash);
    r->entries = r->keys_seen = 0;
    for (bool first = true;; first = false) {
        int rc = get(r, block, sizeof(block), e);
        rc = rc == 0 ? cli_backup_head_read(block, &entry, e) : rc;
        if (rc != 0) {
            return err_prefix(e, "%s", r->file);
        }
        const bool of_cluster = strcmp(entry.name, BACKUP_CLUSTER_FIRST) == 0;
        r->of_cluster = first ? of_cluster : r->of_cluster;
        if (first != (of_cluster || strcmp(entry.name, BACKUP_FIRST) == 0) ||
            (!r->of_cluster && strncmp(entry.name, "records/", 8) == 0)) {
            return err_say(e, -EBADMSG, "'%s' is not in a backup format that this agent can read",
                           r->file);
        }
        if (strcmp(entry.name, BACKUP_LAST) == 0) {
            return checked(r, &entry, e);
        }
        digest_ctx_update(r->hash, block, sizeof(block));
        if (first) {
            int keys = r->keys;
            int dir = r->dir;
            r->keys = r->dir = -1; /* the first entry is informational: do not unpack it */
            rc = take(r, &entry, e);
            r->keys = keys;
            r->dir = dir;
        } else {
            rc = take(r, &entry, e);
        }
        if (rc != 0) {
            return rc;
        }
    }
}

/* Is the mount point empty? A new file system may have a lost+found, which does not count. */
static bool empty_disk(const char *data)
{
    int fd = sys_open_dir(AT_FDCWD, data, false);
    DIR *dir = fd >= 0 ? fdopendir(fd) : NULL;
    bool empty = dir != NULL;
    const struct dirent *x;
    while (empty && (x = readdir(dir)) != NULL) {
        empty = strcmp(x->d_name, ".") == 0 || strcmp(x->d_name, "..") == 0 ||
                strcmp(x->d_name, "lost+found") == 0;
    }
    if (dir != NULL) {
        (void)closedir(dir);
    } else {
        (void)fd_close(fd);
    }
    return empty;
}

/* Checks that the data directory is missing or empty, so that no node's data is overwritten. An
 * empty one is removed, unless it is a mount point: *ret_disk says so. */
static int place_free(const char *data, bool *ret_disk, struct err *e)
{
    if (rmdir(data) == 0 || errno == ENOENT) {
        return 0;
    }
    *ret_disk = errno == EBUSY;
    if (*ret_disk && empty_disk(data)) {
        return 0;
    }
    if (!*ret_disk && errno != ENOTEMPTY && errno != EEXIST) {
        return err_set(e, -errno, "cannot use '%s' as the directory to restore into", data);
    }
    AUTO_FD int dir = sys_open_dir(AT_FDCWD, data, false);
    pid_t holder = dir >= 0 ? sys_lock_holder(dir, "lock") : 0;
    return holder != 0
               ? err_say(e, -EBUSY,
                         "a node runs on '%s' (node.data_dir), process %d: stop it, then move the "
                         "directory away",
                         data, (int)holder)
               : err_say(e, -ENOTEMPTY, "'%s' (node.data_dir) is not empty: move %s away", data,
                         *ret_disk ? "what it has" : "it");
}

/* Moves the unpacked folders from the directory `from` into the data directory. The folder db is
 * moved last: a node that finds it takes its data for complete. */
static int move_up(int from, const char *data)
{
    AUTO_FD int to = sys_open_dir(AT_FDCWD, data, false);
    if (to < 0 || (renameat(from, "blobs", to, "blobs") != 0 && errno != ENOENT) ||
        (renameat(from, "spool", to, "spool") != 0 && errno != ENOENT) ||
        (renameat(from, "volumes", to, "volumes") != 0 && errno != ENOENT) ||
        renameat(from, "db", to, "db") != 0) {
        return -1;
    }
    return sys_fsync_dir(to);
}

static int unpack(struct restore *r, struct err *e)
{
    char part[SETTINGS_PATH_MAX + 16];
    const char *data = r->settings.node.data_dir;
    bool disk = false;
    int rc = place_free(data, &disk, e);
    (void)snprintf(part, sizeof(part), "%s%s", data, disk ? "/restore" : ".restore");
    if (rc == 0 && mkdir(part, 0711) != 0) {
        return err_set(e, -errno, "cannot make '%s'", part);
    }
    r->dir = rc == 0 ? sys_open_dir(AT_FDCWD, part, false) : -1;
    rc = rc == 0 ? pass(r, e) : rc;
    if (rc == 0 && syncfs(r->dir) != 0) {
        rc = err_set(e, -errno, "cannot write '%s'", part);
    }
    if (rc == 0 && (disk ? move_up(r->dir, data) : rename(part, data)) != 0) {
        rc = err_set(e, -errno, "cannot move the restored data to '%s'", data);
    }
    if ((rc != 0 || disk) && r->dir >= 0) {
        (void)sys_remove_tree(AT_FDCWD, part, NULL);
    }
    r->dir = fd_close(r->dir);
    return rc;
}

static int verify(struct restore *r, struct err *e)
{
    r->hash = digest_ctx_new(DIGEST_SHA256);
    r->in = open(r->file, O_RDONLY | O_CLOEXEC);
    return r->in >= 0 ? pass(r, e) : err_set(e, -errno, "cannot open '%s'", r->file);
}

static int load_settings(struct restore *r, const struct cli_args *a, struct err *e)
{
    char found[PATH_MAX];
    const char *config = cli_settings_find(cli_args_value(a, "config"), found);

    return cli_settings_load(config, a->pos + 1, a->pos_len - 1, &r->settings, e);
}

/* With the settings of `agent init`, a node starts only if it has a keyring. */
static int check_cluster_settings(const struct restore *r, struct err *e)
{
    const struct settings_cluster *cluster = &r->settings.cluster;

    return r->has_keyring || !cluster->managed || cluster->join[0] != '\0'
               ? 0
               : err_say(
                     e, -EINVAL,
                     "'agent init' has run here, but not on the node of this backup: delete " SYS_SETTINGS_OWN_FILE
                     ", restore again, and then run "
                     "'agent init'");
}

/* False for a restore into another directory, as in a drill. */
static bool is_data_of_this_machine(const char *data_dir)
{
    char found[PATH_MAX];
    struct settings own;

    return sys_settings_read(AT_FDCWD, cli_settings_find(NULL, found), NULL, 0, &own, NULL) == 0 &&
           strcmp(own.node.data_dir, data_dir) == 0;
}

static int restore_node(struct restore *r, const struct cli_args *a, struct err *e)
{
    const char *keys = cli_args_value(a, "keys");
    int rc = load_settings(r, a, e);
    rc = rc == 0 ? check_cluster_settings(r, e) : rc;
    rc = rc == 0 ? sys_user_find(r->settings.node.user, &r->uid, &r->gid, e) : rc;
    if (rc == 0 && keys != NULL) {
        r->keys = mkdir(keys, 0700) == 0 ? sys_open_dir(AT_FDCWD, keys, false) : -errno;
        rc = r->keys >= 0 ? 0 : err_set(e, r->keys, "cannot create '%s' for the keys", keys);
    }
    rc = rc == 0 ? unpack(r, e) : rc;
    if (rc != 0 && r->keys >= 0) {
        /* Remove the directory that we created for the keys, or mkdir() fails at the next try. */
        (void)sys_remove_tree(AT_FDCWD, keys, NULL);
    }
    if (rc == 0 && is_data_of_this_machine(r->settings.node.data_dir)) {
        cli_unset_former_login(&r->settings);
    }
    return rc == 0 ? cli_restore_warn_of_node_credentials(r->settings.node.data_dir, keys, e) : rc;
}

int cli_cmd_restore(struct cli_ctx *ctx)
{
    struct err e = { .code = 0 };
    struct restore *r = mem_zalloc(sizeof(*r));
    r->file = ctx->args.pos[0];
    r->in = r->dir = r->keys = -1;
    /* Load a given --config first, so that a mistake in it is reported before a large file is read.
     */
    int rc = cli_args_has(&ctx->args, "config") ? load_settings(r, &ctx->args, &e) : 0;
    rc = rc == 0 ? verify(r, &e) : rc;
    const bool misused =
        rc == 0 && (rc = cli_backup_check_options(&ctx->args, r->of_cluster, &e)) != 0;
    if (rc == 0) {
        rc =
            r->of_cluster ? cli_restore_cluster(ctx, r->file, &e) : restore_node(r, &ctx->args, &e);
    }
    if (rc == 0 && !r->of_cluster && ctx->view.format != CLI_FORMAT_QUIET) {
        (void)buf_addf(&ctx->out, "%s: %u files%s\n", r->settings.node.data_dir, r->entries - 1,
                       r->keys_seen != 0 && r->keys < 0 ? "; its keys were left in the backup"
                                                        : "");
        cli_restore_describe_work(r->settings.node.data_dir, &ctx->out);
        cli_restore_describe_members(r->settings.node.data_dir, &ctx->out);
    }
    (void)fd_close(r->in);
    (void)fd_close(r->keys);
    (void)digest_ctx_free(r->hash);
    mem_wipe(r->buf, sizeof(r->buf));
    mem_free(r);
    return rc == 0
               ? cli_print(ctx, CLI_EXIT_OK)
               : cli_fail(cli_print(ctx, misused ? CLI_EXIT_USAGE : CLI_EXIT_FAILED), "%s", e.text);
}
