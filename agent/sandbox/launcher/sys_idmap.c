/* Tests whether layers can be id-mapped, by mounting an overlay in the way that a run does. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/sandbox/init/sys_mount_attr.h"
#include "agent/sandbox/launcher/sys_idmap.h"
#include "common/log.h"

/* Tries to mount an overlay over layers/, with owners mapped through userns (-1: unmapped). */
static int try_overlay(const struct launcher *l, int userns, struct err *e)
{
    static const char *const dirs[] = { "slot/l", "slot/u", "slot/w", "slot/m" };
    char options[128];
    snprintf(options, sizeof(options),
             "lowerdir=slot/l,upperdir=slot/u,workdir=slot/w,volatile,index=off,xino=off,"
             "metacopy=off%s",
             l->settings->is_rootless ? ",userxattr" : "");
    if (mount("tmpfs", "slot", "tmpfs", MS_NOSUID | MS_NODEV, "size=64k,nr_inodes=32") < 0) {
        return err_set(e, -errno, "cannot mount a tmpfs to test the sandbox's file systems");
    }
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < ARRAY_LEN(dirs); i++) {
        rc =
            mkdir(dirs[i], 0755) < 0
                ? err_set(e, -errno, "cannot make '%s' to test the sandbox's file systems", dirs[i])
                : 0;
    }
    rc = rc == 0 ? sandbox_mount_attach("layers", userns, "slot/l", e) : rc;
    if (rc == 0 && mount("overlay", "slot/m", "overlay", MS_NOSUID | MS_NODEV, options) < 0) {
        rc = err_set(e, -errno,
                     "cannot mount an overlay over the file system of node.data_dir (ext4, xfs "
                     "and btrfs can be used)");
    }
    (void)umount2("slot", MNT_DETACH | UMOUNT_NOFOLLOW);
    return rc;
}

/* Tests that files in layers/ can be given to other users, as images need. A network file system
 * may refuse that. */
static int try_owner(const struct launcher *l, uint32_t id, struct err *e)
{
    static const char name[] = SANDBOX_UNPACKING "owner";
    int rc = 0;
    (void)unlinkat(l->layers, name, AT_REMOVEDIR);
    if (mkdirat(l->layers, name, 0700) < 0 ||
        fchownat(l->layers, name, id, id, AT_SYMLINK_NOFOLLOW) < 0) {
        rc = err_set(e, -errno, "cannot change the owner of a file in node.data_dir");
    }
    (void)unlinkat(l->layers, name, AT_REMOVEDIR);
    return rc;
}

/* Makes a slot's jobs run with the storage ids, which own the layers' files on disk. The slot's
 * init, whose id also creates the namespaces, must be out of the job's reach. So it gets an id from
 * the slot's own range, which is otherwise unused. */
void sandbox_idmap_share(struct slot_box *b)
{
    b->init_id = b->root_id + IDS_PER_SLOT - 1;
    b->root_id = b->storage_id;
}

bool sandbox_idmap_shared(const struct launcher *l)
{
    return !l->settings->is_rootless && l->slots[0].box.root_id == l->slots[0].box.storage_id;
}

int sandbox_idmap_find(struct launcher *l, struct err *e)
{
    struct err why = { 0 };
    if (l->settings->is_rootless) {
        return try_overlay(l, -1, e) == 0
                   ? 0
                   : err_prefix(e, "no run can start (without root, Linux 5.11 is needed)");
    }
    int rc = try_overlay(l, l->storage_userns, &why);
    if (rc == 0) {
        return 0;
    }
    rc = try_overlay(l, -1, e);
    rc = rc == 0 ? try_owner(l, (uint32_t)l->settings->sandbox.uid_base, e) : rc;
    if (rc < 0) {
        return err_prefix(e, "no run can start");
    }
    for (uint32_t i = 0; i < l->slots_len; i++) {
        sandbox_idmap_share(&l->slots[i].box);
    }
    log_warn("all jobs run under the same user ids, isolated only by their namespaces: "
             "layers cannot be mapped to separate ids for each job (%s; Linux 5.19 can, "
             "on ext4, xfs and btrfs)",
             why.text);
    return 0;
}
