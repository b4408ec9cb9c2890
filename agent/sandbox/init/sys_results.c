/*
 * init packs the files that the job left in its results folder into one tar file in the run's
 * directory. By then all job processes are dead and init is root of the job's user namespace. So it
 * can read exactly what the job could read, and nothing changes meanwhile.
 *
 * It keeps regular files, directories, and links that stay in the folder, so that unpacking the
 * archive cannot reach outside the target directory. An absolute link into the folder is made
 * relative, and any other link fails the run. The run's detail text counts the sockets and FIFOs
 * that were left out. A hard link has its content again, and the mark USTAR_SAME_AS.
 *
 * The result of an install is an OCI layer instead, made of the overlay's upper directory. A layer
 * also has owners, set-id bits, all links, hard links without content, and whiteouts for what was
 * deleted.
 */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/magic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <unistd.h>

#include "agent/sandbox/sys_sandbox.h"
#include "common/map.h"
#include "common/mem.h"
#include "common/ustar.h"

enum { DEPTH_MAX = 64, NAME_BYTES_MAX = 2048, CHUNK = 8 << 20 };

/* Temporary files, and those that every sandbox makes for itself. */
#define NOT_IN_LAYER "tmp run/agent etc/hostname etc/hosts etc/resolv.conf"

static const char zeroes[USTAR_END];

struct level {
    int dir;
    struct dirent **names; /* sorted */
    int len, next;
    bool is_opaque;  /* in a layer: the directory hides what the image has at its path */
    size_t path_len; /* length of the directory's path in the archive, with its slash */
};

/* A file that has several names. */
struct inode {
    uint64_t key[2]; /* device and number */
    char first_path[];
};

struct pack {
    int out;
    uint64_t bytes, bytes_max;
    uint64_t min_free_bytes; /* store.min_free_bytes */
    uint64_t count;
    const char *folder;
    bool is_layer;
    const struct sandbox_secret_parts *secrets; /* what a layer must not contain */
    uint64_t left_out;
    char first_left_out[100];
    char lost_link[100]; /* the first link that cannot be kept, or "" */
    struct map inodes;   /* of struct inode */
    char path[NAME_BYTES_MAX + NAME_MAX + sizeof(".wh./")];
    struct level levels[DEPTH_MAX];
    size_t depth;
    struct err *e;
};

static int put(struct pack *p, const void *data, size_t n)
{
    int rc = sys_write_full(p->out, data, n);
    p->bytes += n;
    return rc < 0 ? err_set(p->e, rc, "its files could not be stored") : 0;
}

/* For a file, `link` is the path of an earlier entry of that file, or empty. */
static int put_head(struct pack *p, enum ustar_type type, const struct stat *st, struct str link)
{
    const struct ustar_entry entry = { .type = type,
                                       .name = str_of(p->path),
                                       .link = type != USTAR_FILE ? link : STR(""),
                                       .same_as = type == USTAR_FILE ? link : STR(""),
                                       .mode = st->st_mode & (p->is_layer ? 07777 : 0777),
                                       .uid = p->is_layer ? (uint16_t)st->st_uid : 0,
                                       .gid = p->is_layer ? (uint16_t)st->st_gid : 0,
                                       .size = type == USTAR_FILE ? (uint64_t)st->st_size : 0,
                                       .mtime_s = st->st_mtime > 0 ? (uint64_t)st->st_mtime : 0 };
    struct buf AUTO_BUF head = BUF_INIT(4 * PATH_MAX);

    ustar_head(&entry, &head);
    if (buf_error(&head) < 0) {
        return err_set(p->e, buf_error(&head), "its files could not be stored");
    }
    if (++p->count > SANDBOX_FILES_MAX) {
        return err_say(p->e, -E2BIG, "left more than %d files as results", SANDBOX_FILES_MAX);
    }
    if (p->bytes + head.len + entry.size > p->bytes_max) {
        return err_say(p->e, -E2BIG, "left more than %s of files as results%s",
                       STR_SIZE_TEXT(p->bytes_max), p->is_layer ? " (image.layer_bytes)" : "");
    }
    if (head.len + entry.size >
        disk_budget_compute_growth(sys_read_disk_budget(p->out, p->min_free_bytes), p->bytes)) {
        return err_say(p->e, -ENOSPC, "the node's disk has no room for the run's result files");
    }
    return put(p, head.data, head.len);
}

/* Sets *ret to the path under which the archive has this file already. Otherwise remembers the
 * current path for the file's other names. */
static int find_first_path(struct pack *p, const struct stat *st, struct str *ret)
{
    const uint64_t key[2] = { st->st_dev, st->st_ino };
    struct inode *inode = map_get(&p->inodes, (struct str){ (const char *)key, sizeof key });

    if (inode != NULL) {
        *ret = str_of(inode->first_path);
        return 0;
    }
    inode = mem_alloc(sizeof *inode + strlen(p->path) + 1);
    memcpy(inode->key, key, sizeof key);
    memcpy(inode->first_path, p->path, strlen(p->path) + 1);
    if (map_add(&p->inodes, (struct str){ (const char *)inode->key, sizeof key }, inode) != 0) {
        mem_free(inode);
        return err_set(p->e, -ENOBUFS, "its files could not be stored");
    }
    return 0;
}

/* Adds a regular file. The archive's dirty pages count as the job's memory, so they are flushed
 * after every chunk. */
static int put_file(struct pack *p, int dir, const char *name, const struct stat *st)
{
    struct str first = STR("");
    int rc = st->st_nlink > 1 ? find_first_path(p, st, &first) : 0;

    if (rc != 0 || (p->is_layer && first.n != 0)) {
        return rc != 0 ? rc : put_head(p, USTAR_HARD_LINK, st, first);
    }
    AUTO_FD int fd = openat(dir, name, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_NOCTTY | O_CLOEXEC);
    uint64_t left = (uint64_t)st->st_size;
    rc = fd < 0 ? err_set(p->e, -errno, "cannot read its result '%.150s'", p->path)
                : put_head(p, USTAR_FILE, st, first);
    if (rc == 0 && p->is_layer) {
        rc = sandbox_secrets_search(p->secrets, fd, left, p->path, p->e);
    }
    while (rc == 0 && left > 0) {
        const ssize_t n = sendfile(p->out, fd, NULL, left < CHUNK ? (size_t)left : CHUNK);
        if (n <= 0) {
            return err_set(p->e, n < 0 ? -errno : -EIO, "its result '%.150s' could not be stored",
                           p->path);
        }
        left -= (uint64_t)n;
        if ((p->bytes + (uint64_t)n) / CHUNK != p->bytes / CHUNK) {
            (void)sync_file_range(p->out, 0, 0,
                                  SYNC_FILE_RANGE_WAIT_BEFORE | SYNC_FILE_RANGE_WRITE);
        }
        p->bytes += (uint64_t)n;
    }
    return rc < 0 ? rc : put(p, zeroes, ustar_padding((uint64_t)st->st_size));
}

/* Copies the start of the current path to dst, for a message, unless dst has one. */
static void note_first_path(const struct pack *p, char *dst, size_t cap)
{
    const struct str path = str_slice(str_of(p->path), 0, cap - 1);

    if (dst[0] == '\0') {
        (void)str_copy(dst, cap,
                       str_utf8_span(path) != 0 ? str_slice(path, 0, str_utf8_span(path))
                                                : STR("?"));
    }
}

static int leave_out(struct pack *p)
{
    p->left_out++;
    note_first_path(p, p->first_left_out, sizeof p->first_left_out);
    return 0;
}

/* Appends a link's target. An absolute one that lies in the folder is made relative. */
static void write_target(const struct pack *p, struct str target, struct buf *out)
{
    const size_t n = strlen(p->folder);
    size_t depth = p->depth - 1;

    if (!str_starts(target, p->folder) || (target.n > n && target.p[n] != '/')) {
        (void)buf_addstr(out, target);
        return;
    }
    target = str_slice(target, n + 1, SIZE_MAX);
    while (!str_eq(str_slice(target, 0, p->levels[depth].path_len),
                   (struct str){ p->path, p->levels[depth].path_len })) {
        (void)buf_adds(out, "../");
        depth--;
    }
    target = str_slice(target, p->levels[depth].path_len, SIZE_MAX);
    (void)buf_adds(out, target.n == 0 || str_starts(target, "/") ? "." : "");
    (void)buf_addstr(out, target);
}

static int put_link(struct pack *p, int dir, const char *name, const struct stat *st)
{
    AUTO_BUF struct buf link = BUF_INIT(PATH_MAX - 1);
    char target[PATH_MAX];
    const ssize_t n = readlinkat(dir, name, target, sizeof(target));

    if (n < 0) {
        return err_set(p->e, -errno, "cannot read its result '%.150s'", p->path);
    }
    const struct str whole = { target, (size_t)n };
    if (p->is_layer) {
        return str_starts(whole, "/run/agent/secrets/") ? 0 : put_head(p, USTAR_LINK, st, whole);
    }
    write_target(p, whole, &link);
    if (buf_error(&link) != 0 || !ustar_link_stays_inside(str_of(p->path), buf_str(&link))) {
        note_first_path(p, p->lost_link, sizeof p->lost_link);
        return leave_out(p);
    }
    return put_head(p, USTAR_LINK, st, buf_str(&link));
}

static int by_name(const struct dirent **a, const struct dirent **b)
{
    return strcmp((*a)->d_name, (*b)->d_name);
}

/* Descends into a directory and lists it. Takes ownership of dir. */
static int level_enter(struct pack *p, int dir)
{
    struct level *l = &p->levels[p->depth++];
    *l = (struct level){ .dir = dir, .path_len = strlen(p->path) };
    l->len = dir < 0 ? -1 : scandirat(dir, ".", &l->names, NULL, by_name);
    return l->len < 0 ? err_set(p->e, dir < 0 ? dir : -errno, "cannot read its results in '%.150s'",
                                p->path)
                      : 0;
}

static void level_leave(struct pack *p)
{
    struct level *l = &p->levels[--p->depth];
    for (int i = 0; i < l->len; i++) {
        free(l->names[i]);
    }
    free((void *)l->names);
    fd_close(l->dir);
}

/* Adds the empty file by which a layer deletes `name` in the current directory. */
static int put_whiteout(struct pack *p, const char *name)
{
    const struct stat empty = { .st_mode = 0644 };
    const size_t at = p->levels[p->depth - 1].path_len;

    (void)snprintf(p->path + at, sizeof(p->path) - at, ".wh.%s", name);
    return put_head(p, USTAR_FILE, &empty, STR(""));
}

/* Marks the directory that was just entered as opaque, if the run made it anew. Only the host's
 * root can read the overlay's own mark. But the overlay reports one link for a directory that is
 * merged with the image's, and at least two for any other. */
static int put_opaque_mark(struct pack *p)
{
    struct level *l = &p->levels[p->depth - 1];
    char path[sizeof(p->path) + 1];
    struct stat st;

    if (l[-1].is_opaque) {
        l->is_opaque = true;
        return 0;
    }
    (void)snprintf(path, sizeof(path), "/%s", p->path);
    if (stat(path, &st) < 0) {
        return err_set(p->e, -errno, "cannot inspect '%.150s'", path);
    }
    l->is_opaque = st.st_nlink != 1;
    return l->is_opaque ? put_whiteout(p, ".wh..opq") : 0;
}

/* Adds a directory and descends into it. A volume or cache mounted below the folder is skipped. */
static int put_directory(struct pack *p, int dir, const char *name, const struct stat *st)
{
    const size_t n = strlen(p->path);
    AUTO_FD int fd =
        sys_open_beneath(dir, name, O_RDONLY | O_DIRECTORY, 0, SYS_NO_SYMLINKS | SYS_NO_XDEV);

    if (fd == -EXDEV) {
        return 0;
    }
    if (p->depth == DEPTH_MAX || n >= NAME_BYTES_MAX) {
        return err_say(
            p->e, -E2BIG,
            "left results more than %d directories deep, or with a path of over %d bytes",
            DEPTH_MAX, NAME_BYTES_MAX);
    }
    memcpy(p->path + n, "/", 2);
    int rc = put_head(p, USTAR_DIR, st, STR(""));
    rc = rc < 0 ? rc : level_enter(p, fd_take(&fd));
    return rc == 0 && p->is_layer ? put_opaque_mark(p) : rc;
}

static int put_next(struct pack *p)
{
    struct level *l = &p->levels[p->depth - 1];
    struct stat st;

    if (l->next == l->len) {
        level_leave(p);
        return 0;
    }
    const char *name = l->names[l->next++]->d_name;
    if (str_among(str_of(name), ". ..") || fstatat(l->dir, name, &st, AT_SYMLINK_NOFOLLOW) < 0) {
        return 0;
    }
    (void)str_copy(p->path + l->path_len, sizeof(p->path) - l->path_len, str_of(name));
    if (p->is_layer && str_among(str_of(p->path), NOT_IN_LAYER)) {
        return 0;
    }
    if (p->is_layer && str_starts(str_of(name), ".wh.")) {
        return err_say(p->e, -EINVAL,
                       "left '/%.150s', which an image cannot hold: a name that begins with "
                       "'.wh.' marks a deleted file",
                       p->path);
    }
    if (p->is_layer && S_ISCHR(st.st_mode) && st.st_rdev == 0) {
        return put_whiteout(p, name);
    }
    return S_ISREG(st.st_mode)   ? put_file(p, l->dir, name, &st)
           : S_ISLNK(st.st_mode) ? put_link(p, l->dir, name, &st)
           : S_ISDIR(st.st_mode) ? put_directory(p, l->dir, name, &st)
                                 : leave_out(p);
}

/* Mentions in r->text the entries that were left out of the archive, unless a signal or a limit
 * better explains why the run ended. */
static void say_left_out(const struct pack *p, struct sandbox_result *r)
{
    if (p->left_out != 0 && r->text[0] == '\0' && r->reason == SANDBOX_EXIT &&
        (r->exit_code == 0 || (r->hits == 0 && r->exit_code < 128))) {
        (void)snprintf(r->text, sizeof(r->text),
                       "left out %llu of its results, beginning with '%s': only files, directories "
                       "and links that stay inside are kept",
                       (unsigned long long)p->left_out, p->first_left_out);
    }
}

/* Takes ownership of dir. */
static int pack_tree(struct pack *p, int dir, struct sandbox_result *r)
{
    int rc = level_enter(p, dir);
    void *inode;

    map_init(&p->inodes, SANDBOX_FILES_MAX + 1, 0, 0);
    while (rc == 0 && p->depth > 0) {
        rc = put_next(p);
    }
    while (p->depth > 0) {
        level_leave(p);
    }
    for (size_t i = 0; (inode = map_next(&p->inodes, &i)) != NULL;) {
        mem_free(inode);
    }
    map_release(&p->inodes);
    rc = rc == 0 && p->count != 0 ? put(p, zeroes, USTAR_END) : rc;
    if (rc < 0) {
        (void)!ftruncate(p->out, 0);
        return rc;
    }
    r->files_bytes = p->bytes;
    r->files_count = p->count;
    if (p->lost_link[0] != '\0' && r->reason == SANDBOX_EXIT && r->exit_code == 0) {
        return err_say(p->e, -EXDEV,
                       "left the link '%s', which may lead out of its results: copy the file, or "
                       "remove the link",
                       p->lost_link);
    }
    say_left_out(p, r);
    return 0;
}

static void begin_pack(struct pack *p, const struct sandbox_job *job, const char *folder,
                       struct err *e)
{
    *p = (struct pack){ .out = job->fd[SPAWN_FD_FILES],
                        .bytes_max = job->spec.limits.output_bytes,
                        .min_free_bytes = job->request.min_free_bytes,
                        .folder = folder,
                        .e = e };
}

int sandbox_results_pack(const struct sandbox_job *job, struct sandbox_result *r, struct err *e)
{
    static struct pack p;
    const char *folder = job->spec.files;
    struct statfs fs;
    AUTO_FD int root = sys_open_dir(AT_FDCWD, "/", true);
    const int dir = sys_open_beneath(root, folder, O_RDONLY | O_DIRECTORY, 0, SYS_IN_ROOT);

    if (dir < 0) {
        return 0; /* the job has removed the folder */
    }
    if (fstatfs(dir, &fs) < 0 || fs.f_type == PROC_SUPER_MAGIC || fs.f_type == SYSFS_MAGIC ||
        fs.f_type == CGROUP_SUPER_MAGIC || fs.f_type == CGROUP2_SUPER_MAGIC) {
        fd_close(dir);
        return err_say(e, -EPERM, "made its folder of results a link into /proc or /sys");
    }
    begin_pack(&p, job, folder, e);
    return pack_tree(&p, dir, r);
}

int sandbox_results_pack_layer(const struct sandbox_job *job, int upper, struct sandbox_result *r,
                               struct err *e)
{
    static struct pack p;
    AUTO_FD int dir = upper;

    begin_pack(&p, job, "", e);
    p.is_layer = true;
    const int rc = sandbox_secrets_load_parts(&p.secrets, e);
    return rc < 0 ? rc : pack_tree(&p, fd_take(&dir), r);
}
