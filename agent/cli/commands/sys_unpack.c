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
#include "common/needs.h"
#include "common/sys/sys.h"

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

static int make(struct unpacking *u, const struct image_tar_entry *x, int dir, const char *name)
{
    const struct str link = str_starts(x->link, "./") ? str_slice(x->link, 2, x->link.n) : x->link;

    if (x->type == IMAGE_TAR_DIR) {
        return mkdirat(dir, name, (x->mode & 0777) | 0700) == 0 || errno == EEXIST ? 0 : -errno;
    }
    if (x->type == IMAGE_TAR_SYMLINK && needs_is_below(link)) {
        return symlinkat(x->link.p, dir, name) == 0 ? 0 : -errno;
    }
    if (x->type != IMAGE_TAR_FILE || x->stored != x->size) {
        return -EPERM;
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
    const ptrdiff_t slash = str_rfind(whole, '/');
    int rc = file_end(u, e);

    rc = rc == 0 && u->root < 0 ? root_open(u, e) : rc;
    if (rc != 0) {
        return rc;
    }
    rc = str_copy(path, sizeof(path), whole);
    if (rc == 0) {
        if (slash >= 0) {
            path[slash] = '\0';
        }
        AUTO_FD int dir = sys_open_beneath(u->root, slash >= 0 ? path : ".", O_PATH | O_DIRECTORY,
                                           0, SYS_NO_SYMLINKS);
        rc = dir < 0 ? dir : make(u, x, dir, path + slash + 1);
    }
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
        } else if (event == IMAGE_TAR_DATA && (rc = sys_write_full(u->file, data.p, data.n)) != 0) {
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

    if (image_tar_new(&u.tar) != 0) {
        return cli_fail(CLI_EXIT_FAILED, "out of memory");
    }
    int rc = cli_stream(ctx, &req, on_data, &u, &status, &e);
    rc = rc == 0 && !u.whole ? err_say(&e, -EBADMSG, "the node's tar file is cut short") : rc;
    rc = rc == 0 ? file_end(&u, &e) : rc;
    fd_close(u.file);
    fd_close(u.root);
    image_tar_free(u.tar);
    return rc == 0 ? CLI_EXIT_OK : cli_fail(CLI_EXIT_FAILED, "%s", e.text);
}
