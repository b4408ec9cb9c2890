/*
 * files --to: unpacks a run's results while they are downloaded. The node is not trusted: each name
 * is opened below the directory without following links, and nothing that exists is replaced.
 */
#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/cli/sys_cli.h"
#include "agent/image/tar.h"
#include "common/sys/sys.h"
#include "common/ustar.h"

struct unpacking {
    const char *dir;
    /* descriptor of dir; -1 until the first entry, so that an error response creates no directory
     */
    int root;
    struct image_tar *tar;
    int file; /* the file that is being written, or -1 */
    struct timespec modified;
    bool whole; /* the tar file's end marker has arrived */
};

static int file_end(struct unpacking *u, struct err *e)
{
    if (u->file < 0) {
        return 0;
    }
    const struct timespec times[] = { { .tv_nsec = UTIME_OMIT }, u->modified };
    (void)futimens(u->file, times);
    return close(fd_take(&u->file)) == 0 ? 0 : err_set(e, -errno, "cannot write into '%s'", u->dir);
}

/* Opens the directory of `whole` below the root. *ret_name, in `path`, is the last part. */
static int open_parent(const struct unpacking *u, struct str whole,
                       char path[IMAGE_TAR_PATH_MAX + 1], const char **ret_name)
{
    const ptrdiff_t slash = str_rfind(whole, '/');
    const int rc = str_copy(path, IMAGE_TAR_PATH_MAX + 1, whole);

    if (rc != 0) {
        return rc;
    }
    if (slash >= 0) {
        path[slash] = '\0';
    }
    *ret_name = path + (slash + 1);
    return sys_open_beneath(u->root, slash >= 0 ? path : ".", O_PATH | O_DIRECTORY, 0,
                            SYS_NO_SYMLINKS);
}

/* Makes a further name of a file that was unpacked before. */
static int make_hard_link(const struct unpacking *u, struct str first, int dir, const char *name)
{
    char path[IMAGE_TAR_PATH_MAX + 1];
    const char *first_name = "";
    struct stat st;
    AUTO_FD int first_dir = open_parent(u, first, path, &first_name);

    if (first_dir < 0) {
        return first_dir;
    }
    /* A symbolic link would lead elsewhere from another directory. */
    if (fstatat(first_dir, first_name, &st, AT_SYMLINK_NOFOLLOW) != 0 || !S_ISREG(st.st_mode)) {
        return -EPERM;
    }
    return linkat(first_dir, first_name, dir, name, 0) == 0 ? 0 : -errno;
}

static int make(struct unpacking *u, const struct image_tar_entry *x, int dir, const char *name)
{
    if (x->type == IMAGE_TAR_DIR) {
        return mkdirat(dir, name, (x->mode & 0777) | 0700) == 0 || errno == EEXIST ? 0 : -errno;
    }
    if (x->type == IMAGE_TAR_SYMLINK && ustar_link_stays_inside(x->path, x->link)) {
        return symlinkat(x->link.p, dir, name) == 0 ? 0 : -errno;
    }
    if (x->type != IMAGE_TAR_FILE || x->stored != x->size) {
        return -EPERM;
    }
    for (size_t i = 0; i < x->xattrs_len; i++) {
        if (str_eqs(x->xattrs[i].name, USTAR_SAME_AS)) {
            return make_hard_link(u, x->xattrs[i].value, dir, name);
        }
    }
    u->file = openat(dir, name, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, x->mode & 0777);
    u->modified = (struct timespec){ .tv_sec = x->mtime_s };
    return u->file >= 0 ? 0 : -errno;
}

static int root_open(struct unpacking *u, struct err *e)
{
    u->root = open(u->dir, O_PATH | O_DIRECTORY | O_CLOEXEC);
    if (u->root < 0 && errno == ENOENT) {
        int rc = sys_mkdirs(AT_FDCWD, u->dir, 0777, e);
        if (rc != 0) {
            return rc;
        }
        u->root = open(u->dir, O_PATH | O_DIRECTORY | O_CLOEXEC);
    }
    return u->root >= 0 ? 0 : err_set(e, -errno, "cannot open '%s'", u->dir);
}

static int entry_begin(struct unpacking *u, const struct image_tar_entry *x, struct err *e)
{
    char path[IMAGE_TAR_PATH_MAX + 1];
    const struct str whole = str_slice(x->path, 0, x->path.n - (str_ends(x->path, "/") ? 1 : 0));
    const char *name = "";
    int rc = file_end(u, e);

    rc = rc == 0 && u->root < 0 ? root_open(u, e) : rc;
    if (rc != 0) {
        return rc;
    }
    AUTO_FD int dir = open_parent(u, whole, path, &name);
    rc = dir < 0 ? dir : make(u, x, dir, name);
    return rc == 0 ? 0 : err_set(e, rc, "cannot create '%.150s' in '%s'", x->path.p, u->dir);
}

static int on_data(void *arg, struct str rest, struct err *e)
{
    struct unpacking *u = arg;
    int rc = 0;

    while (rc == 0 && rest.n != 0 && !u->whole) {
        struct str data = { NULL, 0 };
        size_t used = 0;
        const int event = image_tar_feed(u->tar, rest.p, rest.n, &used, &data, e);
        rest = str_slice(rest, used, rest.n);
        u->whole = event == IMAGE_TAR_END;
        if (event == IMAGE_TAR_ENTRY) {
            rc = entry_begin(u, image_tar_entry(u->tar), e);
        } else if (event == IMAGE_TAR_DATA && u->file >= 0 &&
                   (rc = sys_write_full(u->file, data.p, data.n)) != 0) {
            (void)err_set(e, rc, "cannot write into '%s'", u->dir);
        } else if (event < 0) {
            rc = event;
        }
    }
    return rc;
}

int cli_unpack(struct cli_ctx *ctx, const char *target, const char *dir)
{
    const struct cli_request req = { .method = "GET", .target = target };
    struct unpacking u = { .dir = dir, .root = -1, .file = -1 };
    struct err e;
    int status = 0;

    u.tar = image_tar_new();
    int rc = cli_stream(ctx, &req, on_data, &u, &status, &e);
    rc = rc == 0 && !u.whole ? err_say(&e, -EBADMSG, "the node's tar file is cut short") : rc;
    rc = rc == 0 ? file_end(&u, &e) : rc;
    fd_close(u.file);
    fd_close(u.root);
    image_tar_free(u.tar);
    return rc == 0 ? CLI_EXIT_OK : cli_fail(CLI_EXIT_FAILED, "%s", e.text);
}
