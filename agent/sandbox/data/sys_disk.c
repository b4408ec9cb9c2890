/*
 * File systems in files: an ext4 that we formatted, on an auto-clearing loop device. Only the mount
 * holds the device and the file, so no crash can leave anything behind to clean up.
 */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/loop.h>
#include <linux/major.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/sysmacros.h>
#include <unistd.h>

#include "agent/sandbox/init/sys_keyed.h"
#include "agent/sandbox/init/sys_mount_attr.h"
#include "agent/sandbox/sys_data.h"

/* Copied from <linux/fs.h> and ext4's own header, which conflict with <sys/mount.h>. */
#define IOCTL_GET_FLAGS _IOR('f', 1, long)
#define IOCTL_SET_FLAGS _IOW('f', 2, long)
#define IOCTL_SHUTDOWN _IOR('X', 125, uint32_t)
enum { FLAG_NO_COPY_ON_WRITE = 0x00800000, SHUTDOWN_NO_FLUSH = 2 };

enum { LOOP_CONTROL_MINOR = 237, LOOP_TRIES = 64 };

static const char device_name[] = "disk"; /* what `df` in a sandbox shows */

/* ---- the file ---- */

/* Turns copy-on-write off. Otherwise btrfs would write each block to a new place, and need more
 * space than was allocated. */
static void write_in_place(int file)
{
    int flags = 0;
    if (ioctl(file, IOCTL_GET_FLAGS, &flags) == 0) {
        flags |= FLAG_NO_COPY_ON_WRITE;
        (void)ioctl(file, IOCTL_SET_FLAGS, &flags);
    }
}

/* Allocates the whole file up front. With a sparse file on a full disk, writes would seem to
 * succeed but the data would be lost. */
static int allocate(int file, uint64_t size, uint64_t min_free_bytes, struct err *e)
{
    write_in_place(file);
    const bool fits = size <= disk_budget_compute_room(sys_read_disk_budget(file, min_free_bytes));
    int rc = fits ? 0 : -ENOSPC;
    if (fits && syscall(SYS_fallocate, file, 0, (off_t)0, size, SANDBOX_OWN_FALLOCATE) < 0) {
        rc = -errno;
    }
    return rc == 0 ? 0
                   : err_set(e, rc == -EDQUOT || rc == -EFBIG ? -ENOSPC : rc,
                             "cannot allocate %s on the node's disk", STR_SIZE_TEXT(size));
}

int sandbox_disk_format(int file, const struct ext4_shape *shape, uint32_t owner,
                        uint64_t min_free_bytes, struct err *e)
{
    struct ext4_volume v = { .shape = *shape,
                             .owner = owner,
                             .now_s = (uint32_t)(sys_wall_us() / 1000000) };
    uint8_t block[EXT4_BLOCK];
    uint64_t at;
    int rc = allocate(file, sandbox_ext4_size(shape), min_free_bytes, e);
    if (rc < 0) {
        return rc;
    }
    sys_random(v.uuid, sizeof(v.uuid)); /* must be unique: udev makes a link named after it */
    for (uint32_t i = 0; rc == 0 && sandbox_ext4_block(&v, i, block, &at); i++) {
        rc = sys_pwrite_full(file, block, sizeof(block), at);
    }
    return rc < 0 ? err_set(e, rc, "cannot write an empty file system for a run's disk or cache")
                  : 0;
}

static int unnamed_file(int dir, struct err *e)
{
    char name[32];
    int fd = openat(dir, ".", O_TMPFILE | O_RDWR | O_CLOEXEC, 0600);
    if (fd < 0 && errno == EOPNOTSUPP) {
        snprintf(name, sizeof(name), ".gone-%016llx", (unsigned long long)sys_random_u64());
        fd = openat(dir, name, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
        if (fd >= 0) {
            (void)unlinkat(dir, name, 0);
        }
    }
    return fd < 0 ? err_set(e, -errno, "cannot create a file in node.data_dir") : fd;
}

/* ---- loop devices ---- */

/* Mounts a private tmpfs for device nodes, because new loop devices do not appear in a container's
 * /dev. */
static int nodes_open(struct err *e)
{
    int fd = sandbox_mount_detached("tmpfs", MOUNT_ATTR_NOSUID | MOUNT_ATTR_NOEXEC);
    return fd < 0
               ? err_set(e, fd, "cannot mount a tmpfs for loop devices for a run's disk or cache")
               : fd;
}

static int node_open(int nodes, mode_t type, dev_t device, int access)
{
    (void)unlinkat(nodes, device_name, 0);
    int fd = mknodat(nodes, device_name, type | 0600, device) < 0
                 ? -1
                 : openat(nodes, device_name, access | O_CLOEXEC);
    return fd < 0 ? -errno : fd;
}

static int control_open(int nodes, struct err *e)
{
    int fd = node_open(nodes, S_IFCHR, makedev(MISC_MAJOR, LOOP_CONTROL_MINOR), O_RDWR);
    return fd < 0 ? err_set(e, fd, "cannot open /dev/loop-control for a run's disk or cache") : fd;
}

/* Opens a loop device by name. Its minor number comes from sysfs, because with the module's
 * max_part option it differs from the device's number. */
static int loop_open(int nodes, int sys_dir, const char *name, int access)
{
    char path[NAME_MAX + 16];
    char text[32];
    struct str major_text;
    uint64_t minor_number = 0;
    snprintf(path, sizeof(path), "%s/dev", name);
    ssize_t n = sys_read_text(sys_dir, path, text, sizeof(text));
    struct str rest = { text, n > 0 ? (size_t)n : 0 };
    if (!str_split(&rest, ':', &major_text) || str_u64(rest, &minor_number) < 0) {
        return -ENXIO;
    }
    return node_open(nodes, S_IFBLK, makedev(LOOP_MAJOR, (unsigned)minor_number), access);
}

/* Attaches the file to a free loop device, and retries if another process takes that device first.
 *
 * Configuring a device needs it open for writing, but kernels without CONFIG_BLK_DEV_WRITE_MOUNTED
 * refuse to mount such a device. So a second, read-only descriptor is returned to keep it alive. */
static int loop_take(int nodes, int file, struct err *e)
{
    const struct loop_config config = {
        .fd = (uint32_t)file,
        .block_size = EXT4_BLOCK,
        .info = { .lo_flags = LO_FLAGS_DIRECT_IO | LO_FLAGS_AUTOCLEAR },
    };
    AUTO_FD int sys_dir = sys_open_dir(AT_FDCWD, "sys/block", true);
    AUTO_FD int control = control_open(nodes, e);
    int rc = -EBUSY;
    if (control < 0) {
        return control;
    }
    for (int i = 0; i < LOOP_TRIES && (rc == -EBUSY || rc == -ENXIO); i++) {
        char name[24];
        const int number = ioctl(control, LOOP_CTL_GET_FREE);
        if (number < 0) {
            return err_set(e, -errno, "cannot find a free loop device for a run's disk or cache");
        }
        snprintf(name, sizeof(name), "loop%d", number);
        AUTO_FD int loop = loop_open(nodes, sys_dir, name, O_RDWR);
        rc = loop < 0 ? loop : ioctl(loop, LOOP_CONFIGURE, &config) < 0 ? -errno : 0;
        if (rc == 0) {
            const int held = openat(nodes, device_name, O_RDONLY | O_CLOEXEC);
            return held < 0
                       ? err_set(e, -errno, "cannot open the loop device for a run's disk or cache")
                       : held;
        }
    }
    return err_set(e, rc, "cannot set up a loop device for a run's disk or cache");
}

/* Returns the name of the next loop device that has a backing file, and puts that file's path in
 * `path`. Returns NULL at the end. */
static const char *loop_next(DIR *d, char path[PATH_MAX])
{
    const struct dirent *entry;
    while (d != NULL && (entry = readdir(d)) != NULL) {
        char file[NAME_MAX + 32];
        snprintf(file, sizeof(file), "%s/loop/backing_file", entry->d_name);
        if (str_starts(str_of(entry->d_name), "loop") &&
            sys_read_text(dirfd(d), file, path, PATH_MAX) > 0) {
            return entry->d_name;
        }
    }
    return NULL;
}

/* ---- mounts ---- */

/* Mounts the ext4 on the loop device whose node is in the directory `nodes`. Returns the detached
 * mount or -Exxx. The kernel resolves the node's name from the working directory, so this changes
 * that briefly. */
static int ext4_mount(int nodes, bool durable, struct err *e)
{
    AUTO_FD int here = sys_open_dir(AT_FDCWD, ".", true);
    AUTO_FD int fs = sandbox_keyed_fsopen("ext4", FSOPEN_CLOEXEC);
    const bool made =
        fs >= 0 && here >= 0 && fchdir(nodes) == 0 &&
        sandbox_keyed_fsconfig(fs, FSCONFIG_SET_STRING, "source", device_name, 0) == 0 &&
        sandbox_keyed_fsconfig(fs, FSCONFIG_SET_FLAG, "noinit_itable", NULL, 0) == 0 &&
        (durable || sandbox_keyed_fsconfig(fs, FSCONFIG_SET_FLAG, "nobarrier", NULL, 0) == 0) &&
        sandbox_keyed_fsconfig(fs, FSCONFIG_CMD_CREATE, NULL, NULL, 0) == 0;
    const unsigned flags = MOUNT_ATTR_NOSUID | MOUNT_ATTR_NODEV | MOUNT_ATTR_NOATIME;
    int fd = made ? sandbox_keyed_fsmount(fs, FSMOUNT_CLOEXEC, flags) : -1;
    fd = fd < 0 ? err_set(e, -errno, "cannot mount an ext4 file system for a run's disk or cache")
                : fd;
    (void)!fchdir(here);
    return fd;
}

int sandbox_disk_mount(int file, bool durable, struct err *e)
{
    AUTO_FD int nodes = nodes_open(e);
    AUTO_FD int loop = nodes < 0 ? nodes : loop_take(nodes, file, e);
    return loop < 0 ? loop : ext4_mount(nodes, durable, e);
}

/* Finds the loop device that already has `file` as its backing file, and mounts that device again.
 * A second loop device on the file would corrupt it, whereas two mounts of one device share the
 * file system. The device is held open from the comparison of inodes until the mount, so its
 * backing file cannot change in between. */
int sandbox_disk_mount_again(int file, const char *name, struct err *e)
{
    char path[PATH_MAX];
    struct stat st;
    AUTO_FD int nodes = nodes_open(e);
    if (nodes < 0 || fstat(file, &st) < 0) {
        return nodes < 0 ? nodes : err_set(e, -errno, "cannot inspect '%s'", name);
    }
    DIR *d = opendir("sys/block");
    int rc = -ENXIO;
    for (const char *device; rc == -ENXIO && d != NULL && (device = loop_next(d, path)) != NULL;) {
        struct loop_info64 info;
        AUTO_FD int loop =
            str_ends(str_of(path), name) ? loop_open(nodes, dirfd(d), device, O_RDONLY) : -1;
        if (loop >= 0 && ioctl(loop, LOOP_GET_STATUS64, &info) == 0 && info.lo_inode == st.st_ino &&
            info.lo_device == st.st_dev) {
            rc = ext4_mount(nodes, true, e);
        }
    }
    if (d != NULL) {
        (void)closedir(d);
    }
    return rc;
}

int sandbox_disk_make(int dir, const struct ext4_shape *shape, uint32_t owner,
                      uint64_t min_free_bytes, struct err *e)
{
    AUTO_FD int file = unnamed_file(dir, e);
    int rc = file < 0 ? file : sandbox_disk_format(file, shape, owner, min_free_bytes, e);
    return rc < 0 ? rc : sandbox_disk_mount(file, false, e);
}

int sandbox_disk_end(int mount)
{
    const uint32_t how = SHUTDOWN_NO_FLUSH;
    int dir = mount < 0 ? -1 : openat(mount, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (dir >= 0) {
        (void)ioctl(dir, IOCTL_SHUTDOWN, &how);
    }
    fd_close(dir);
    return fd_close(mount);
}

/* ---- for the inventory ---- */

/* Tests whether runs can have disks in `dir`: that needs loop devices, ext4 and fallocate(). It
 * mounts no disk, because the kernel logs every ext4 mount and unmount. */
int sandbox_disk_try(int dir, struct err *e)
{
    AUTO_FD int nodes = nodes_open(e);
    AUTO_FD int control = nodes < 0 ? nodes : control_open(nodes, e);
    if (control < 0) {
        return control;
    }
    AUTO_FD int fs = sandbox_keyed_fsopen("ext4", FSOPEN_CLOEXEC);
    if (fs < 0) {
        return err_set(e, -errno, "cannot find ext4 in the kernel");
    }
    AUTO_FD int file = unnamed_file(dir, e);
    int rc = file < 0 ? file : allocate(file, EXT4_BLOCK, 0, e);
    return rc == -ENOSPC ? 0 : rc; /* a full disk is only a temporary problem */
}

uint64_t sandbox_disk_live_bytes(const char *path)
{
    char held[PATH_MAX];
    uint64_t sum = 0;
    DIR *d = opendir("sys/block");
    for (const char *device; (device = loop_next(d, held)) != NULL;) {
        char file[NAME_MAX + 16];
        char text[32];
        uint64_t sectors = 0;
        snprintf(file, sizeof(file), "%s/size", device);
        if (needs_path_within(str_of(held), str_of(path)) && str_ends(str_of(held), " (deleted)") &&
            sys_read_text(dirfd(d), file, text, sizeof(text)) > 0 &&
            str_u64(str_of(text), &sectors) == 0) {
            sum += sectors * 512;
        }
    }
    if (d != NULL) {
        (void)closedir(d);
    }
    return sum;
}
