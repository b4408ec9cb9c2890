/* `agent backup`: copies the node's data while the node runs. SQLite's online backup gives a
 * consistent copy of each database. The other files are written once and then renamed, so each is
 * complete. */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <sqlite3.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/cli/admin/sys_backup.h"
#include "agent/cli/admin/sys_stored.h"
#include "agent/cli/sys_cli.h"
#include "common/ids.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/sys/sys.h"
#include "common/sys/sys_keyring.h"
#include "common/sys/sys_sqlite.h"
#include "common/version.h"

enum { PAGES_AT_ONCE = 256, TRIES = 2000, WAIT_MS = 10 };

struct backup {
    struct settings settings;
    struct digest_ctx *hash;
    int out;
    char file[SETTINGS_PATH_MAX + 8]; /* path of the unfinished archive */
    char copy[SETTINGS_PATH_MAX + 8]; /* path of a database's temporary copy */
    uint64_t bytes;
    unsigned entries;
    bool own_key; /* the archive has db/secrets.key, which decrypts the secrets */
    bool of_cluster;
    struct buf summary; /* the record counts of a cluster backup, as text */
    unsigned missing;   /* not 0: images or schedules were left out */
    struct backup_secrets secrets;
    char buf[BACKUP_BUF];
};

/* The temporary files that the signal handler removes, or NULL. If they stayed, the next backup
 * would fail. */
static const char *volatile made[2];

static void on_signal(int number)
{
    for (size_t i = 0; i < ARRAY_LEN(made); i++) {
        if (made[i] != NULL) {
            (void)unlink(made[i]);
        }
    }
    (void)raise(number); /* die of the signal: SA_RESETHAND has restored the default action */
}

static void clean_on_signals(void)
{
    static const int numbers[] = { SIGHUP, SIGINT, SIGTERM };
    struct sigaction now;
    const struct sigaction ours = { .sa_handler = on_signal, .sa_flags = (int)SA_RESETHAND };
    for (size_t i = 0; i < ARRAY_LEN(numbers); i++) {
        /* Leave an ignored signal ignored, so that nohup keeps working. */
        if (sigaction(numbers[i], NULL, &now) == 0 && now.sa_handler != SIG_IGN) {
            (void)sigaction(numbers[i], &ours, NULL);
        }
    }
}

/* Creates a file that on_signal() removes. Signals are blocked until the file is recorded in
 * made[]. */
static int make_file(size_t slot, const char *path, int access)
{
    sigset_t all;
    sigset_t before;

    (void)sigfillset(&all);
    (void)sigprocmask(SIG_BLOCK, &all, &before);
    const int fd = open(path, access | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC, 0600);
    const int rc = fd < 0 ? -errno : fd;
    made[slot] = fd < 0 ? NULL : path;
    (void)sigprocmask(SIG_SETMASK, &before, NULL);
    return rc;
}

int cli_backup_put(struct backup *b, const void *p, size_t n, struct err *e)
{
    digest_ctx_update(b->hash, p, n);
    b->bytes += n;
    int rc = sys_write_full(b->out, p, n);
    return rc == 0 ? 0 : err_set(e, rc, "cannot write '%s'", b->file);
}

int cli_backup_put_padding(struct backup *b, uint64_t size, struct err *e)
{
    static const char zero[BACKUP_BLOCK];
    return cli_backup_put(b, zero, (size_t)(-size & (BACKUP_BLOCK - 1)), e);
}

int cli_backup_put_entry(struct backup *b, const char *name, struct str content, struct err *e)
{
    char block[BACKUP_BLOCK];
    int rc = cli_backup_head(block, name, content.n, e);
    rc = rc == 0 ? cli_backup_put(b, block, sizeof(block), e) : rc;
    rc = rc == 0 ? cli_backup_put(b, content.p, content.n, e) : rc;
    return rc == 0 ? cli_backup_put_padding(b, content.n, e) : rc;
}

/* Archives the file at its current size. Fails if the file shrinks meanwhile. */
static int put_file(struct backup *b, const char *name, int fd, struct err *e)
{
    char block[BACKUP_BLOCK];
    struct stat st;
    int rc = fstat(fd, &st) == 0 && S_ISREG(st.st_mode)
                 ? cli_backup_head(block, name, (uint64_t)st.st_size, e)
                 : err_say(e, -EINVAL, "'%s' is not a regular file", name);
    rc = rc == 0 ? cli_backup_put(b, block, sizeof(block), e) : rc;
    for (uint64_t left = rc == 0 ? (uint64_t)st.st_size : 0; left > 0 && rc == 0;) {
        size_t want = left < sizeof(b->buf) ? (size_t)left : sizeof(b->buf);
        ssize_t n = sys_read_full(fd, b->buf, want);
        if (n != (ssize_t)want) {
            return err_say(e, -EIO, "'%s' changed while it was read", name);
        }
        rc = cli_backup_put(b, b->buf, want, e);
        left -= want;
    }
    b->entries++;
    return rc == 0 ? cli_backup_put_padding(b, (uint64_t)st.st_size, e) : rc;
}

/* Copies a database in steps. SQLite starts over when the agent writes meanwhile, so the result is
 * a consistent snapshot. */
static int copy_pages(sqlite3 *from, sqlite3 *to)
{
    sqlite3_backup *k = sqlite3_backup_init(to, "main", from, "main");
    int rc = k != NULL ? SQLITE_OK : sqlite3_errcode(to);
    for (int i = 0; rc == SQLITE_OK || rc == SQLITE_BUSY || rc == SQLITE_LOCKED; i++) {
        /* A busy writer can keep small steps from ever finishing: after TRIES steps, copy all at
         * once. */
        rc = sqlite3_backup_step(k, i < TRIES ? PAGES_AT_ONCE : -1);
        if ((rc == SQLITE_BUSY || rc == SQLITE_LOCKED) && i < 2 * TRIES) {
            (void)sqlite3_sleep(WAIT_MS);
        } else if (rc != SQLITE_OK) {
            break;
        }
    }
    int end = sqlite3_backup_finish(k);
    return rc == SQLITE_DONE ? end : rc;
}

/* Returns SQLITE_CORRUPT if the database is damaged. copy_pages() does not look into the pages. */
static int check_pages(sqlite3 *db)
{
    sqlite3_stmt *check = NULL;
    int rc = sqlite3_prepare_v2(db, "PRAGMA quick_check(1)", -1, &check, NULL);

    rc = rc == SQLITE_OK ? sqlite3_step(check) : rc;
    if (rc == SQLITE_ROW) {
        const char *verdict = (const char *)sqlite3_column_text(check, 0);
        rc = verdict != NULL && strcmp(verdict, "ok") == 0 ? SQLITE_OK : SQLITE_CORRUPT;
    }
    (void)sqlite3_finalize(check);
    return rc;
}

static int report_damage(const char *name, struct err *e)
{
    return err_say(e, -EBADMSG,
                   "%s is damaged, so no backup was written: keep this node's earlier backups, "
                   "and save jobs, images and secrets with 'agent backup --cluster FILE "
                   "--key-to KEY'",
                   name);
}

/* Reads the keys with which the node opens secrets; *ret stays empty if their file is missing.
 * Fails if db/keyring is damaged, or db/secrets.key on a node that starts from that file. */
static int read_node_keys(const struct settings *s, struct seal_keys *ret, struct err *e)
{
    char path[SETTINGS_PATH_MAX + 24];
    struct keyring_file file;
    int rc = sys_keyring_read(s->node.data_dir, &file, e);

    if (s->secrets.key_file[0] != '\0' && !s->cluster.managed) {
        struct err why = { .code = 0 };
        if (sys_keyring_read_seal_keys(s->secrets.key_file, ret, &why) != 0) {
            (void)cli_fail(0, "secrets.key_file: %s", why.text);
            ret->len = 0; /* the backup is written, and names all its secrets */
        }
    } else if (rc == 0) {
        *ret = file.ring.secrets;
    } else if (rc == -ENOENT) {
        (void)snprintf(path, sizeof path, "%s/db/secrets.key", s->node.data_dir);
        rc = sys_keyring_read_seal_keys(path, ret, e);
    }
    mem_wipe(&file, sizeof file);
    return rc == 0 || rc == -ENOENT ? 0 : err_prefix(e, "no backup was written");
}

static int put_database(struct backup *b, const char *path, const char *name, struct err *e)
{
    sqlite3 *from = NULL;
    sqlite3 *to = NULL;
    AUTO_FD int fd = make_file(1, b->copy, O_RDWR);
    if (fd < 0) {
        return err_set(e, fd, "cannot make '%s'", b->copy);
    }
    int rc = sqlite3_open_v2(path, &from, SQLITE_OPEN_READWRITE | SQLITE_OPEN_NOMUTEX, NULL);
    rc = rc == SQLITE_OK
             ? sqlite3_open_v2(b->copy, &to, SQLITE_OPEN_READWRITE | SQLITE_OPEN_NOMUTEX, NULL)
             : rc;
    rc = rc == SQLITE_OK ? sqlite3_busy_timeout(from, 5000) : rc;
    rc = rc == SQLITE_OK ? copy_pages(from, to) : rc;
    rc = rc == SQLITE_OK ? check_pages(to) : rc;
    if (rc == SQLITE_OK && strcmp(name, "db/table.db") == 0) {
        rc = cli_backup_name_lacking_images(to, b->settings.node.data_dir, &b->missing);
        rc = rc == SQLITE_OK
                 ? cli_stored_walk_rows(to, TABLE_SECRET, cli_backup_check_secret, &b->secrets)
                 : rc;
    }
    int r = rc == SQLITE_OK ? 0 : sys_sqlite_error(to != NULL ? to : from, name, rc, e);
    r = r == -EBADMSG ? report_damage(name, e) : r;
    (void)sqlite3_close(to);
    (void)sqlite3_close(from);
    r = r == 0 ? put_file(b, name, fd, e) : r;
    (void)unlink(b->copy);
    made[1] = NULL;
    return r;
}

static int put_tree(struct backup *b, int dirfd, const char *name, unsigned depth, struct err *e);

static int put_one(struct backup *b, int dirfd, const char *dir, const char *base, unsigned depth,
                   struct err *e)
{
    char name[BACKUP_NAME_CAP];
    char path[SETTINGS_PATH_MAX + BACKUP_NAME_CAP];
    struct str s = str_of(base);
    struct stat st;
    if (base[0] == '.' || str_ends(s, "-wal") || str_ends(s, "-shm") || str_ends(s, "-journal")) {
        /* skip a temporary file, or a journal or index that SQLite keeps beside a database */
        return 0;
    }
    if ((size_t)snprintf(name, sizeof(name), "%s/%s", dir, base) >= sizeof(name)) {
        return err_set(e, -ENAMETOOLONG, "cannot read '%s'", base);
    }
    if (fstatat(dirfd, base, &st, AT_SYMLINK_NOFOLLOW) != 0) {
        return errno == ENOENT ? 0 : err_set(e, -errno, "cannot read '%s'", name);
    }
    if (strcmp(name, "blobs/uploads") == 0) {
        /* Layers of images that clients are still uploading. A node deletes them at its start. */
        return 0;
    }
    if (S_ISDIR(st.st_mode)) {
        return put_tree(b, dirfd, name, depth, e);
    }
    if (str_ends(s, ".db")) {
        (void)snprintf(path, sizeof(path), "%s/%s", b->settings.node.data_dir, name);
        /* SQLite takes an emptied file for a new database. */
        return st.st_size != 0 ? put_database(b, path, name, e) : report_damage(name, e);
    }
    AUTO_FD int fd = openat(dirfd, base, O_RDONLY | O_NOFOLLOW | O_CLOEXEC);
    if (fd < 0) {
        return errno == ENOENT ? 0 : err_set(e, -errno, "cannot read '%s'", name);
    }
    char head[BACKUP_BLOCK];
    if (str_starts(str_of(name), "blobs/") &&
        cli_backup_head(head, name, (uint64_t)st.st_size, e) != 0) {
        (void)cli_fail(0, "an image is left out: %s", e->text);
        b->missing++;
        return 0;
    }
    b->own_key = b->own_key || strcmp(name, "db/secrets.key") == 0;
    return put_file(b, name, fd, e);
}

/* Archives a directory recursively. name is relative to the data directory; dirfd is its parent. */
static int put_tree(struct backup *b, int dirfd, const char *name, unsigned depth, struct err *e)
{
    const char *slash = strrchr(name, '/');
    /* Follow a symbolic link only at the top level, where root may have made one. */
    int fd = depth == 0 ? openat(dirfd, name, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
                        : sys_open_dir(dirfd, slash != NULL ? slash + 1 : name, false);
    fd = fd == -1 ? -errno : fd;
    DIR *dir = fd >= 0 && depth < BACKUP_DEPTH ? fdopendir(fd) : NULL;
    if (dir == NULL) {
        (void)fd_close(fd);
        return fd == -ENOENT ? 0 : err_set(e, fd < 0 ? fd : -ELOOP, "cannot read '%s'", name);
    }
    int rc = 0;
    for (struct dirent *d = NULL; rc == 0 && (d = readdir(dir)) != NULL;) {
        rc = put_one(b, fd, name, d->d_name, depth + 1, e);
    }
    (void)closedir(dir);
    return rc;
}

/* Archives the output of an attempt that ended on this node. In the archive it goes under
 * db/outputs, like output received from other nodes, because only the launcher process may create
 * the directories in runs/. */
static int put_output(struct backup *b, int dirfd, const char *run, struct err *e)
{
    static const char *const files[] = {
        "exit", "stdout", "stderr", "stderr.tail", "index", "files"
    };
    AUTO_FD int dir = sys_open_dir(dirfd, run, false);
    int fds[ARRAY_LEN(files)];
    struct stat st;
    int rc = 0;
    if (dir < 0 || fstatat(dir, "exit", &st, AT_SYMLINK_NOFOLLOW) != 0 || st.st_size == 0) {
        return 0; /* the attempt was removed, or is still running */
    }
    for (size_t i = 0; i < ARRAY_LEN(files); i++) {
        fds[i] = openat(dir, files[i], O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    }
    /* The launcher may rename a small run's directory and reuse it for the next run, but it never
     * reuses a file that is open. So the open files are this run's if the directory still has its
     * name. */
    const bool still_its = fstatat(dirfd, run, &st, AT_SYMLINK_NOFOLLOW) == 0;
    for (size_t i = 0; i < ARRAY_LEN(files); i++) {
        char name[BACKUP_NAME_CAP];
        AUTO_FD int fd = fds[i];
        if (rc == 0 && still_its && fd >= 0) {
            (void)snprintf(name, sizeof(name), "db/outputs/%.64s/%s", run, files[i]);
            rc = put_file(b, name, fd, e);
        }
    }
    return rc;
}

/* Archives a payload that was too large for the database. Uploads in progress are skipped: their
 * names are not run ids. */
static int put_payload(struct backup *b, int dirfd, const char *run, struct err *e)
{
    char name[BACKUP_NAME_CAP];
    struct ulid id;
    if (ulid_parse(str_of(run), &id) != 0) {
        return 0;
    }
    AUTO_FD int fd = openat(dirfd, run, O_RDONLY | O_NOFOLLOW | O_CLOEXEC);
    (void)snprintf(name, sizeof(name), "spool/%.64s", run);
    return fd < 0 ? 0 : put_file(b, name, fd, e);
}

/* Archives the mounts that the node has seen at a volume. */
static int put_volume(struct backup *b, int dirfd, const char *volume, struct err *e)
{
    char name[BACKUP_NAME_CAP];
    AUTO_FD int fd = openat(dirfd, volume, O_RDONLY | O_NOFOLLOW | O_CLOEXEC);
    (void)snprintf(name, sizeof(name), "volumes/%.200s", volume);
    return fd < 0 ? 0 : put_file(b, name, fd, e);
}

/* Calls put_run for each entry of the directory `name`. */
static int put_runs(struct backup *b, int data, const char *name,
                    int (*put_run)(struct backup *b, int dirfd, const char *run, struct err *e),
                    struct err *e)
{
    int fd = sys_open_dir(data, name, false);
    DIR *dir = fd >= 0 ? fdopendir(fd) : NULL;
    if (dir == NULL) {
        (void)fd_close(fd);
        return fd == -ENOENT ? 0 : err_set(e, fd < 0 ? fd : -ENOMEM, "cannot read '%s'", name);
    }
    int rc = 0;
    for (struct dirent *d = NULL; rc == 0 && (d = readdir(dir)) != NULL;) {
        rc = d->d_name[0] == '.' ? 0 : put_run(b, fd, d->d_name, e);
    }
    (void)closedir(dir);
    return rc;
}

static int put_keys(struct backup *b, struct err *e)
{
    const char *name = NULL;
    const char *path;
    int rc = 0;
    for (size_t i = 0; rc == 0 && (path = cli_backup_key(&b->settings, i, &name)) != NULL; i++) {
        if (path[0] == '\0') {
            continue;
        }
        AUTO_FD int fd = open(path, O_RDONLY | O_CLOEXEC);
        rc = fd < 0 ? err_set(e, -errno, "cannot open '%s'", path) : put_file(b, name, fd, e);
    }
    return rc;
}

static int put_node(struct backup *b, const struct cli_args *a, struct err *e)
{
    char text[SETTINGS_PATH_MAX];
    const char *data = b->settings.node.data_dir;
    AUTO_FD int dir = open(data, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (dir < 0) {
        return err_set(e, -errno, "cannot open '%s' (node.data_dir)", data);
    }
    (void)snprintf(text, sizeof(text), "node %s\nagent %s\n", b->settings.node.name,
                   version_number);
    int rc = cli_backup_put_entry(b, BACKUP_FIRST, str_of(text), e);
    rc = rc == 0 ? read_node_keys(&b->settings, &b->secrets.keys, e) : rc;
    rc = rc == 0 ? put_tree(b, dir, "db", 0, e) : rc;
    rc = rc == 0 ? put_runs(b, dir, "runs", put_output, e) : rc;
    rc = rc == 0 ? put_runs(b, dir, "db/answers", put_output, e) : rc;
    rc = rc == 0 ? put_runs(b, dir, "spool", put_payload, e) : rc;
    rc = rc == 0 ? put_runs(b, dir, "volumes", put_volume, e) : rc;
    rc = rc == 0 ? put_tree(b, dir, "blobs", 0, e) : rc;
    return rc == 0 && cli_args_has(a, "keys") ? put_keys(b, e) : rc;
}

static int put_cluster(struct backup *b, struct cli_ctx *ctx, struct err *e)
{
    char text[128];
    (void)snprintf(text, sizeof(text), "agent %s\n", version_number);
    int rc = cli_backup_put_entry(b, BACKUP_CLUSTER_FIRST, str_of(text), e);
    return rc == 0 ? cli_backup_cluster(ctx, b, &b->summary, &b->missing, e) : rc;
}

static int write_all(struct backup *b, struct cli_ctx *ctx, struct err *e)
{
    static const char end[2 * BACKUP_BLOCK];
    struct digest d;
    int rc = b->of_cluster ? put_cluster(b, ctx, e) : put_node(b, &ctx->args, e);
    if (rc != 0) {
        return rc;
    }
    digest_ctx_final(b->hash, &d);
    rc = cli_backup_put_entry(b, BACKUP_LAST, str_of(DIGEST_HEX_TEXT(&d)), e);
    rc = rc == 0 ? cli_backup_put(b, end, sizeof(end), e) : rc;
    return rc == 0 && fsync(b->out) != 0 ? err_set(e, -errno, "cannot write '%s'", b->file) : rc;
}

static int backup(struct backup *b, struct cli_ctx *ctx, struct err *e)
{
    const struct cli_args *a = &ctx->args;
    const char *to = a->pos[0];
    char found[PATH_MAX];
    const char *config = cli_settings_find(cli_args_value(a, "config"), found);
    if (strlen(to) >= SETTINGS_PATH_MAX) {
        return err_set(e, -ENAMETOOLONG, "'%.64s'", to);
    }
    (void)snprintf(b->file, sizeof(b->file), "%s.part", to);
    (void)snprintf(b->copy, sizeof(b->copy), "%s.copy", to);
    int rc = b->of_cluster ? cli_use_node(ctx, e)
                           : cli_settings_load(config, a->pos + 1, a->pos_len - 1, &b->settings, e);
    if (rc != 0) {
        return rc;
    }
    b->hash = digest_ctx_new(DIGEST_SHA256);
    if (!b->of_cluster) {
        cli_backup_fetch_images(ctx, &b->settings);
    }
    clean_on_signals();
    b->out = make_file(0, b->file, O_WRONLY);
    if (b->out < 0) {
        return err_set(e, b->out, "cannot make '%s'", b->file);
    }
    rc = write_all(b, ctx, e);
    /* Give the finished archive its name. link(), unlike rename(), never replaces an existing file.
     */
    if (rc == 0 && link(b->file, to) != 0) {
        rc = err_set(e, -errno, "cannot give the finished backup its name '%s'", to);
    }
    (void)unlink(b->file);
    made[0] = NULL;
    return rc;
}

int cli_backup_check_options(const struct cli_args *a, bool of_cluster, struct err *e)
{
    static const char *const of_node[] = { "config", "images", "keys", NULL };
    static const char *const of_api[] = { "node",        "tls-ca", "token-file", "context",
                                          "secrets-key", "key-to", "no-key",     "tokens",
                                          "replace",     NULL };
    const char *other = of_cluster ? "one node" : "the cluster (agent backup --cluster)";

    for (const char *const *name = of_cluster ? of_node : of_api; *name != NULL; name++) {
        if (cli_args_has(a, *name)) {
            return err_say(e, -EINVAL, "--%s applies only to a backup of %s", *name, other);
        }
    }
    if (cli_args_has(a, "key-to") && cli_args_has(a, "no-key")) {
        return err_say(e, -EINVAL, "--key-to and --no-key exclude each other");
    }
    return of_cluster && a->pos_len > 1
               ? err_say(e, -EINVAL, "'%s' applies only to a backup of one node", a->pos[1])
               : 0;
}

/* Saves the key of a finished backup of the cluster, and checks the secrets. Returns false, after a
 * message, if the key is not saved, unless --no-key has asked for that. A cluster without secrets
 * is no exception: its backup script would begin to fail on the day of the first secret. */
static bool save_key(struct cli_ctx *ctx, struct backup_secrets *secrets)
{
    const char *path = cli_args_value(&ctx->args, "key-to");
    struct err e = { .code = 0 };

    if (path != NULL && cli_backup_save_key(ctx, path, &secrets->keys, &e) != 0) {
        (void)cli_fail(0, "the backup is written, but the key of its secrets is not saved: %s",
                       e.text);
        return false;
    }
    if (path == NULL && !cli_args_has(&ctx->args, "no-key")) {
        (void)cli_fail(0, "the backup is written, but without the key of the cluster's secrets, "
                          "which is lost with the last node: add --key-to FILE, or --no-key if "
                          "you keep the key elsewhere");
        return false;
    }
    if (cli_backup_check_cluster_secrets(ctx->args.pos[0], secrets, &e) != 0) {
        (void)cli_fail(0, "the backup is written, but its secrets cannot be checked: %s", e.text);
        return false;
    }
    return true;
}

int cli_cmd_backup(struct cli_ctx *ctx)
{
    struct err e = { .code = 0 };
    if (strcmp(ctx->args.pos[0], "-") == 0) {
        return cli_fail(CLI_EXIT_USAGE, "a backup cannot be written to stdout: give a file name");
    }
    const bool of_cluster = cli_args_has(&ctx->args, "cluster");
    if (cli_backup_check_options(&ctx->args, of_cluster, &e) != 0) {
        return cli_fail(CLI_EXIT_USAGE, "%s", e.text);
    }
    struct backup *b = mem_zalloc(sizeof(*b));
    b->out = -1;
    b->of_cluster = of_cluster;
    buf_init(&b->summary, 1024);
    buf_init(&b->secrets.locked, CLI_ANSWER_MAX);
    int rc = backup(b, ctx, &e);
    bool lacks_key = rc == 0 && of_cluster && !save_key(ctx, &b->secrets);
    if (rc == 0 && b->secrets.locked.len != 0) {
        cli_restore_print_names("the backup is written, but its key does not open these secrets "
                                "(give every node the same secrets.key_file, set them again, and "
                                "make a new backup)",
                                &b->secrets.locked);
        lacks_key = true;
    }
    const int code = b->missing == 0 && !lacks_key ? CLI_EXIT_OK : CLI_EXIT_FAILED;
    if (rc == 0 && ctx->view.format == CLI_FORMAT_QUIET) {
        (void)buf_addf(&ctx->out, "%s\n", ctx->args.pos[0]);
    } else if (rc == 0 && of_cluster) {
        (void)buf_addf(&ctx->out, "%s: %s; %llu bytes\n", ctx->args.pos[0], buf_cstr(&b->summary),
                       (unsigned long long)b->bytes);
    } else if (rc == 0) {
        (void)buf_addf(&ctx->out, "%s: %u files, %llu bytes%s\n", ctx->args.pos[0], b->entries,
                       (unsigned long long)b->bytes,
                       b->settings.cluster.managed ? "; whoever has it has all keys of the cluster"
                       : b->own_key                ? "; whoever has it can open the node's secrets"
                                                   : "");
    }
    (void)fd_close(b->out);
    (void)digest_ctx_free(b->hash);
    mem_wipe(b->buf, sizeof(b->buf));
    mem_wipe(&b->secrets.keys, sizeof(b->secrets.keys));
    buf_release(&b->secrets.locked);
    buf_release(&b->summary);
    mem_free(b);
    return rc == 0 ? cli_print(ctx, code) : cli_fail(CLI_EXIT_FAILED, "%s", e.text);
}
