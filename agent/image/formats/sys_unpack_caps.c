/*
 * Adapts the file capabilities (security.capability) of a layer's files.
 *
 * The kernel refuses to execute a file with the effective flag ("=ep") unless it can grant all of
 * the file's capabilities. So if a file asks for more than root has in a job, the effective flag is
 * cleared. The program then starts, and is permitted the capabilities that are available.
 */
#include <errno.h>
#include <fts.h>
#include <string.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "agent/image/formats/unpack_internal.h"
#include "common/cur.h"

struct str image_capability(struct str value, char room[IMAGE_CAPABILITY_MAX])
{
    const uint32_t of_jobs = 0x800425fb; /* root's capabilities in a job: sandbox/init/sys_caps.c */
    if (value.n < 12 || value.n > IMAGE_CAPABILITY_MAX || (value.p[0] & 1) == 0) {
        return value;
    }
    struct cur c;
    cur_init(&c, value.p + 4, value.n - 4);
    uint32_t low = cur_le32(&c);
    (void)cur_le32(&c); /* skip the inheritable set */
    uint32_t high = value.n >= 16 ? cur_le32(&c) : 0;
    if ((low & ~of_jobs) == 0 && high == 0) {
        return value;
    }
    memcpy(room, value.p, value.n);
    room[0] = (char)(room[0] & ~1); /* VFS_CAP_FLAGS_EFFECTIVE */
    return (struct str){ room, value.n };
}

/* Applies image_capability() to the file `name` in the working directory. Returns 1 if its
 * attribute was changed, 0 if not, or -Exxx. */
static int mend_file(const char *name)
{
    char value[IMAGE_CAPABILITY_MAX];
    char room[IMAGE_CAPABILITY_MAX];
    ssize_t n = lgetxattr(name, IMAGE_CAPABILITY_NAME, value, sizeof(value));
    if (n <= 0) {
        return 0; /* the file has no usable capability attribute */
    }
    const struct str good = image_capability((struct str){ value, (size_t)n }, room);
    if (good.p == value) {
        return 0;
    }
    return lsetxattr(name, IMAGE_CAPABILITY_NAME, good.p, good.n, XATTR_REPLACE) < 0 ? -errno : 1;
}

int image_mend_layer(int root_dirfd, uint64_t *ret_mended, struct err *e)
{
    static char top[] = ".";
    char *const tops[] = { top, NULL };
    int rc = 0;
    *ret_mended = 0;
    FTS *tree = fchdir(root_dirfd) < 0 ? NULL : fts_open(tops, FTS_PHYSICAL, NULL);
    if (tree == NULL) {
        return err_set(e, -errno, "cannot enter the layer's directory");
    }
    errno = 0;
    for (const FTSENT *at; rc >= 0 && (at = fts_read(tree)) != NULL; errno = 0) {
        if (at->fts_info == FTS_F) {
            rc = mend_file(at->fts_accpath);
            *ret_mended += rc > 0 ? 1 : 0;
        } else if (at->fts_info == FTS_DNR || at->fts_info == FTS_ERR || at->fts_info == FTS_NS) {
            rc = -at->fts_errno;
        }
        if (rc < 0) {
            err_set(e, rc, "cannot inspect '%s'", at->fts_path);
        }
    }
    if (rc >= 0 && errno != 0) {
        rc = err_set(e, -errno, "cannot read the layer");
    }
    (void)fts_close(tree);
    return rc < 0 ? rc : 0;
}
