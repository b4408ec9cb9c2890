/*
 * A layer gets its final name, and runs use it, before its files are synced to disk. Until the
 * sync, its directory has a mark, which is made durable before the rename. So an unmarked layer is
 * intact. A marked layer is intact only if its file system has stayed mounted, which a live sandbox
 * that uses the layer proves. sandbox_helpers_sweep() removes all other marked layers.
 */
#include <errno.h>
#include <stdio.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "agent/sandbox/launcher/sys_launcher.h"

enum { SYNC_LAYERS_MAX = 256 }; /* layers per syncfs(); each needs a descriptor */

static const char mark_name[] = "trusted.agent.unsynced";
static const char mark_waits = 'w';
static const char mark_failed = 'f';

int sandbox_layer_mark_unsynced(int root)
{
    return fsetxattr(root, mark_name, &mark_waits, 1, 0) < 0 || fsync(root) < 0 ? -errno : 0;
}

static enum layer_sync mark_of(int root)
{
    char mark = 0;
    if (fgetxattr(root, mark_name, &mark, 1) < 0 && (errno == ENODATA || errno == ENOTSUP)) {
        return LAYER_SYNCED;
    }
    return mark == mark_waits ? LAYER_UNSYNCED : LAYER_SYNC_FAILED;
}

/* Parses a layer's directory name, which is its digest in hex; the length identifies the algorithm.
 * Returns false if the name is not a layer's. */
bool sandbox_layer_of_name(struct str name, struct digest *ret)
{
    char text[DIGEST_TEXT_CAP];
    if (name.n != 64 && name.n != 128) {
        return false;
    }
    snprintf(text, sizeof(text), "%s:%.*s", name.n == 64 ? "sha256" : "sha512", STR_ARG(name));
    return digest_parse(str_of(text), ret, NULL) == 0;
}

/* Opens the next layer of the listing. Returns -1 at the end. */
static int next_layer(DIR *layers, struct digest *ret)
{
    const struct dirent *entry;
    while ((entry = readdir(layers)) != NULL) {
        int root = sandbox_layer_of_name(str_of(entry->d_name), ret)
                       ? sys_open_dir(dirfd(layers), entry->d_name, false)
                       : -1;
        if (root >= 0) {
            return root;
        }
    }
    return -1;
}

enum layer_sync sandbox_layer_next_marked(DIR *layers, struct digest *ret)
{
    enum layer_sync mark = LAYER_SYNCED;
    int root;
    while (mark == LAYER_SYNCED && (root = next_layer(layers, ret)) >= 0) {
        mark = mark_of(root);
        fd_close(root);
    }
    return mark;
}

/* Syncs a batch of the layers that are marked as unsynced, and clears their marks. Returns how
 * many, or -Exxx. They are opened before the sync, because afterwards a name may refer to a layer
 * that was removed and unpacked again. */
static int sync_some(DIR *layers)
{
    int roots[SYNC_LAYERS_MAX];
    int len = 0;
    int root;
    struct digest layer;
    rewinddir(layers);
    while (len < SYNC_LAYERS_MAX && (root = next_layer(layers, &layer)) >= 0) {
        if (mark_of(root) == LAYER_UNSYNCED) {
            roots[len++] = root;
        } else {
            fd_close(root);
        }
    }
    const int synced = len > 0 && syncfs(roots[0]) < 0 ? -errno : 0;
    int rc = synced;
    for (int i = 0; i < len; i++) {
        /* Record a failed sync in the layer's mark. The kernel reports a write error only once, so
         * a later sync would wrongly succeed. */
        if (synced < 0) {
            (void)fsetxattr(roots[i], mark_name, &mark_failed, 1, 0);
        } else if (fremovexattr(roots[i], mark_name) < 0 && errno != ENODATA) {
            rc = -errno;
        }
    }
    for (int i = 0; i < len; i++) {
        (void)fsync(roots[i]); /* if this fails, the worst case is another unpack */
        fd_close(roots[i]);
    }
    return rc < 0 ? rc : len;
}

int sandbox_layers_sync(int layers, struct err *e)
{
    int fd = sys_open_dir(layers, ".", false);
    DIR *d = fd >= 0 ? fdopendir(fd) : NULL;
    int rc = 1;
    if (d == NULL) {
        rc = err_set(e, fd < 0 ? fd : -errno, "cannot list the image layers to write to disk");
        fd_close(fd);
        return rc;
    }
    while (rc > 0) {
        rc = sync_some(d);
    }
    (void)closedir(d);
    return rc < 0 ? err_set(e, rc, "cannot sync unpacked layers") : 0;
}
