/*
 * Prepares a slot's reusable mounts, and carries out the steps of a plan. Paths are relative to the
 * root of the set-up namespace, a private tmpfs that holds nothing else.
 */
#include <errno.h>
#include <fcntl.h>
#include <sched.h>
#include <stdio.h>
#include <string.h>
#include <sys/fsuid.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <unistd.h>

#include "agent/sandbox/init/sys_keyed.h"
#include "agent/sandbox/init/sys_mount_attr.h"
#include "agent/sandbox/sys_sandbox.h"
#include "common/insist.h"

static int mount_at(const char *type, const char *path, unsigned long flags, const char *options,
                    struct err *e)
{
    if (sandbox_keyed_mount(type, path, type, flags, options) < 0) {
        return err_set(e, -errno, "cannot mount %s at '%s'", type, path);
    }
    return 0;
}

/* Bind-mounts `from` on `to`. The new mount keeps the flags of the source. */
static int mount_bind(const char *from, const char *to)
{
    return sandbox_keyed_mount(from, to, NULL, MS_BIND, NULL) < 0 ? -errno : 0;
}

/* Can this file be left unmasked? It can if only the host's root may open it. No sandbox id maps to
 * the host's root, and capabilities in the sandbox's user namespace do not apply to the host's
 * files. */
static bool mask_needless(const struct stat *st)
{
    return S_ISREG(st->st_mode) && st->st_uid == 0 && (st->st_mode & (S_IRWXG | S_IRWXO)) == 0;
}

/* Hides `path` by bind-mounting /dev/null over a file, or an empty directory over a directory. Both
 * sources are on read-only mounts, and the bind mount keeps that flag. */
static int mount_mask(const char *path, const char *null, const char *empty, struct err *e)
{
    struct stat st;
    if (lstat(path, &st) < 0) {
        return errno == ENOENT ? 0 : err_set(e, -errno, "cannot inspect '%s' in the sandbox", path);
    }
    if (S_ISLNK(st.st_mode) || mask_needless(&st)) {
        return 0; /* a link's target is masked under its own name */
    }
    int rc = mount_bind(S_ISDIR(st.st_mode) ? empty : null, path);
    return rc < 0 ? err_set(e, rc, "cannot hide '%s' in the sandbox", path) : 0;
}

static int mount_readonly(const char *path, struct err *e)
{
    if (access(path, F_OK) < 0) {
        return errno == ENOENT ? 0 : err_set(e, -errno, "cannot inspect '%s' in the sandbox", path);
    }
    int rc = mount_bind(path, path);
    if (rc == 0) {
        rc = sandbox_mount_add(path, MOUNT_ATTR_RDONLY | MOUNT_ATTR_NOSUID | MOUNT_ATTR_NODEV |
                                         MOUNT_ATTR_NOEXEC);
    }
    return rc < 0 ? err_set(e, rc, "cannot make '%s' read-only in the sandbox", path) : 0;
}

/* ---- a slot's prepared mounts ---- */

/* No device can be created in a user namespace, so a rootless node binds the host's. Returns false
 * with errno set. */
static bool create_device(const struct slot_box *box, const char *path, dev_t dev)
{
    char from[32];
    if (!box->is_rootless) {
        return mknod(path, S_IFCHR | 0666, dev) == 0 && chmod(path, 0666) == 0;
    }
    snprintf(from, sizeof(from), "host/%s", path);
    return mknod(path, S_IFREG, 0) == 0 && mount_bind(from, path) == 0;
}

static int make_device(const struct slot_box *box, const char *path, dev_t dev, struct err *e)
{
    struct stat st;
    if (!create_device(box, path, dev)) {
        return err_set(e, -errno, "cannot create device '%s' in the sandbox", path);
    }
    AUTO_FD int fd = open(path, O_RDWR | O_CLOEXEC | O_NOFOLLOW);
    if (fd < 0 || fstat(fd, &st) < 0) {
        return err_set(e, -errno, "cannot open device '%s' in the sandbox", path);
    }
    return S_ISCHR(st.st_mode) && st.st_rdev == dev
               ? 0
               : err_say(e, -EINVAL,
                         "'%s' is not the character device that the sandbox's /dev needs under "
                         "this name",
                         path);
}

/* Mounts a devpts instance for this slot alone. A terminal disappears with the processes that hold
 * it, so one run leaves nothing there for the next. */
static int prepare_terminals(const struct slot_box *box, struct err *e)
{
    enum { TERMINALS_MAX = 64 };
    char options[96];
    snprintf(options, sizeof(options), "newinstance,ptmxmode=0666,mode=0620,gid=%u,max=%d",
             box->is_rootless ? 0 : box->root_id + 5, TERMINALS_MAX);
    return mount_at("devpts", "dev/pts", MS_NOSUID | MS_NOEXEC, options, e);
}

/* Mounts a tmpfs at "dev" and fills it with the standard devices and links. We create /dev
 * ourselves, so that no image can decide what /dev/null is. */
int sandbox_mount_own_dev(const struct slot_box *box, struct err *e)
{
    static const struct {
        const char *path;
        unsigned minor_number;
    } devices[] = {
        { "dev/null", 3 },   { "dev/zero", 5 },    { "dev/full", 7 },
        { "dev/random", 8 }, { "dev/urandom", 9 },
    };
    static const char *const links[][2] = {
        { "/proc/self/fd", "dev/fd" },       { "/proc/self/fd/0", "dev/stdin" },
        { "/proc/self/fd/1", "dev/stdout" }, { "/proc/self/fd/2", "dev/stderr" },
        { "pts/ptmx", "dev/ptmx" },
    };
    int rc = mount_at("tmpfs", "dev", MS_NOSUID | MS_NOEXEC, "size=64k,nr_inodes=4096,mode=755", e);
    /* /dev/tty is created directly, not with make_device(), which opens a device to test it. It
     * stands for the opener's controlling terminal, and we have none. */
    if (rc == 0 && !create_device(box, "dev/tty", makedev(5, 0))) {
        rc = err_set(e, -errno, "cannot create device 'dev/tty'");
    }
    for (size_t i = 0; rc == 0 && i < ARRAY_LEN(devices); i++) {
        rc = make_device(box, devices[i].path, makedev(1, devices[i].minor_number), e);
    }
    for (size_t i = 0; rc == 0 && i < ARRAY_LEN(links); i++) {
        rc = symlink(links[i][0], links[i][1]) < 0
                 ? err_set(e, -errno, "cannot create the link '%s' in the sandbox", links[i][1])
                 : 0;
    }
    if (rc == 0 && (mkdir("dev/pts", 0755) < 0 || mkdir("dev/shm", 0755) < 0)) {
        rc = err_set(e, -errno, "cannot create directories of /dev in the sandbox");
    }
    return rc == 0 ? prepare_terminals(box, e) : rc;
}

/* Prepares the slot's /dev. It is read-only, so that the slot's runs can share it. */
static int prepare_dev(const struct slot_box *box, struct err *e)
{
    int rc = sandbox_mount_own_dev(box, e);
    if (rc == 0 && (rc = sandbox_mount_add("dev", MOUNT_ATTR_RDONLY)) < 0) {
        err_set(e, rc, "cannot make /dev read-only in the sandbox");
    }
    return rc;
}

/* Masks the CPUs' thermal throttle counters, which are a side channel between jobs. */
static int mask_thermal(struct err *e)
{
    int rc = 0;
    for (unsigned cpu = 0; rc == 0 && cpu < 4096; cpu++) {
        char path[96];
        snprintf(path, sizeof(path), "sys/devices/system/cpu/cpu%u", cpu);
        if (access(path, F_OK) < 0) {
            break;
        }
        snprintf(path, sizeof(path), "sys/devices/system/cpu/cpu%u/thermal_throttle", cpu);
        rc = mount_mask(path, "dev/null", "m", e);
    }
    return rc;
}

int sandbox_mount_prepare_network(const struct slot_box *box, struct err *e)
{
    const unsigned long flags = MS_NOSUID | MS_NODEV | MS_NOEXEC | MS_RDONLY;
    if (sandbox_keyed_setns(box->netns, CLONE_NEWNET) < 0) {
        return err_set(e, -errno, "cannot enter the sandbox's network namespace");
    }
    int rc = mount_at("tmpfs", "m", flags, "size=4k,nr_inodes=2,mode=755", e);
    if (rc == 0) {
        rc = mount_at("sysfs", "sys", flags, NULL, e);
    }
    for (size_t i = 0; rc == 0 && sandbox_masked_sys[i] != NULL; i++) {
        char path[96];
        snprintf(path, sizeof(path), "sys/%s", sandbox_masked_sys[i]);
        rc = mount_mask(path, "dev/null", "m", e);
    }
    return rc == 0 ? mask_thermal(e) : rc;
}

int sandbox_mount_prepare_slot(const struct slot_box *box, const struct sandbox_plan *base,
                               struct err *e)
{
    static const char *const dirs[] = { "l", "u", "r", "b", "dev", "sys", "m" };
    if (sandbox_keyed_unshare(CLONE_NEWNS | (sandbox_plan_has_groups(base) ? CLONE_NEWCGROUP : 0)) <
        0) {
        return err_set(e, -errno, "cannot create a mount namespace for a run's sandbox");
    }
    /* In a user namespace, a /proc can be mounted only while the mount namespace has one. */
    if (!box->is_rootless) {
        (void)sandbox_keyed_umount2("proc", MNT_DETACH | UMOUNT_NOFOLLOW);
    }
    (void)sandbox_keyed_umount2("exe", MNT_DETACH | UMOUNT_NOFOLLOW);
    /* The slot needs its own root file system, or it would share the launcher's. */
    int rc = mount_at("tmpfs", "slot", MS_NOSUID | MS_NODEV, "size=64k,nr_inodes=512,mode=755", e);
    if (rc < 0) {
        return rc;
    }
    static const char *const moved[] = { "layers", "runs", "host" }; /* host: only if rootless */
    for (size_t i = 0; i < ARRAY_LEN(moved) - (box->is_rootless ? 0 : 1); i++) {
        char to[32];
        snprintf(to, sizeof(to), "slot/%s", moved[i]);
        if (mkdir(to, 0755) < 0 || sandbox_keyed_mount(moved[i], to, NULL, MS_MOVE, NULL) < 0) {
            return err_set(e, -errno, "cannot move '%s' while building the sandbox", moved[i]);
        }
    }
    if (chdir("slot") < 0 || sandbox_keyed_mount(".", "/", NULL, MS_MOVE, NULL) < 0 ||
        sandbox_keyed_chroot(".") < 0 || chdir("/") < 0) {
        return err_set(e, -errno, "cannot enter the directory in which sandboxes are built");
    }
    for (size_t i = 0; i < ARRAY_LEN(dirs); i++) {
        if (mkdir(dirs[i], 0755) < 0) {
            return err_set(e, -errno, "cannot make '%s' while building the sandbox", dirs[i]);
        }
    }
    return prepare_dev(box, e);
}

int sandbox_mount_attach_layer(const struct slot_box *box, const char *hex, unsigned n,
                               struct err *e)
{
    char from[160];
    char to[32];
    snprintf(from, sizeof(from), "layers/%s", hex);
    snprintf(to, sizeof(to), "l/%u", n);
    if (mkdir(to, 0755) < 0 && errno != EEXIST) {
        return err_set(e, -errno, "cannot make '%s' while building the sandbox", to);
    }
    const int map = box->root_id != box->storage_id ? box->idmap : -1;
    return sandbox_mount_attach(from, map, to, e);
}

int sandbox_mount_detach_layer(unsigned n)
{
    char path[32];
    snprintf(path, sizeof(path), "l/%u", n);
    return sandbox_keyed_umount2(path, MNT_DETACH | UMOUNT_NOFOLLOW) < 0 ? -errno : 0;
}

/* ---- the plan's steps ---- */

static int step_tmpfs(const struct slot_box *box, const struct plan_step *s, struct err *e)
{
    char options[160];
    snprintf(options, sizeof(options), "size=%llu,nr_inodes=%llu,mode=%o,uid=%u,gid=%u",
             (unsigned long long)s->size, (unsigned long long)s->inodes, s->mode, box->root_id,
             box->root_id);
    return mount_at("tmpfs", s->path, MS_NOSUID | MS_NODEV, options, e);
}

/* Mounts the tmpfs for secrets. On Linux 6.4 and later, "noswap" keeps it out of swap. */
static int step_secrets(const struct slot_box *box, const struct plan_step *s, struct err *e)
{
    const unsigned long flags = MS_NOSUID | MS_NODEV | MS_NOEXEC;
    char options[160];
    int n = snprintf(options, sizeof(options), "size=%llu,nr_inodes=%llu,mode=%o,uid=%u,gid=%u",
                     (unsigned long long)s->size, (unsigned long long)s->inodes, s->mode,
                     box->root_id, box->root_id);
    snprintf(options + n, sizeof(options) - (size_t)n, ",noswap");
    if (sandbox_keyed_mount("tmpfs", s->path, "tmpfs", flags, options) == 0) {
        return 0;
    }
    options[n] = '\0';
    return mount_at("tmpfs", s->path, flags, options, e);
}

static int step_dir(const struct plan_step *s, struct err *e)
{
    if (mkdir(s->path, s->mode) < 0) {
        return err_set(e, -errno, "cannot create directory '%s' in the sandbox", s->path);
    }
    return 0;
}

static int step_file(const struct plan_step *s, struct err *e)
{
    AUTO_FD int fd = open(s->path, O_WRONLY | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC, s->mode);
    if (fd < 0) {
        return err_set(e, -errno, "cannot create file '%s' in the sandbox", s->path);
    }
    int rc = sys_write_full(fd, s->text, strlen(s->text));
    return rc < 0 ? err_set(e, rc, "cannot write '%s' while building the sandbox", s->path) : 0;
}

static int step_link(const struct plan_step *s, struct err *e)
{
    if (symlink(s->text, s->path) < 0) {
        return err_set(e, -errno, "cannot create the link '%s' in the sandbox", s->path);
    }
    return 0;
}

/* Carries out a PLAN_CGROUP step. It mounts the real cgroup file system rather than copies of its
 * files, because programs that look up their limits also check the file system type and mountinfo,
 * and a prepared sandbox must show the limits that it gets later. If the mount is refused, as in
 * some containers, the job still runs and sees the machine's totals. */
static void step_cgroup(const struct plan_step *s)
{
    const unsigned long flags = MS_NOSUID | MS_NODEV | MS_NOEXEC | MS_RDONLY;
    const bool v2 = s->text[0] == '\0';
    (void)sandbox_keyed_mount("cgroup", s->path, v2 ? "cgroup2" : "cgroup", flags,
                              v2 ? NULL : s->text);
}

void sandbox_mount_group_again(const char *controllers)
{
    char path[PLAN_GROUP_CAP + sizeof(PLAN_GROUPS)];
    snprintf(path, sizeof(path), PLAN_GROUPS "/%s", controllers);
    const struct plan_step step = { .op = PLAN_CGROUP, .path = path, .text = controllers };
    if (controllers[0] != '\0' && sandbox_keyed_unshare(CLONE_NEWCGROUP) == 0) {
        (void)sandbox_keyed_umount2(path, MNT_DETACH | UMOUNT_NOFOLLOW);
        step_cgroup(&step);
    }
}

int sandbox_mount_empty(void)
{
    int fd = open("m", O_PATH | O_DIRECTORY | O_CLOEXEC);
    return fd < 0 ? -errno : fd;
}

uint32_t sandbox_mount_proc_needless(void)
{
    uint32_t needless = 0;
    struct stat st;
    AUTO_FD int proc = open("/proc", O_PATH | O_DIRECTORY | O_CLOEXEC);
    /* A /proc mounted with subset=pid lacks meminfo, and does not show which files a sandbox's
     * /proc will have. Then all masks stay. */
    const bool whole = proc >= 0 && faccessat(proc, "meminfo", F_OK, 0) == 0;
    for (size_t i = 0; whole && sandbox_masked_proc[i] != NULL; i++) {
        if (fstatat(proc, sandbox_masked_proc[i], &st, AT_SYMLINK_NOFOLLOW) < 0
                ? errno == ENOENT
                : mask_needless(&st)) {
            needless |= BIT(i);
        }
    }
    return needless;
}

int sandbox_mount_proc(int empty, struct err *e)
{
    char path[64];
    char dir[32];
    snprintf(dir, sizeof(dir), "proc/self/fd/%d", empty);
    int rc = mount_at("proc", "proc", MS_NOSUID | MS_NODEV | MS_NOEXEC, NULL, e);
    for (size_t i = 0; rc == 0 && sandbox_masked_proc[i] != NULL; i++) {
        snprintf(path, sizeof(path), "proc/%s", sandbox_masked_proc[i]);
        rc = mount_mask(path, "dev/null", dir, e);
    }
    for (size_t i = 0; rc == 0 && sandbox_readonly_proc[i] != NULL; i++) {
        snprintf(path, sizeof(path), "proc/%s", sandbox_readonly_proc[i]);
        rc = mount_readonly(path, e);
    }
    return rc;
}

static int step_seal(const struct plan_step *s, struct err *e)
{
    int rc = sandbox_mount_add(s->path, MOUNT_ATTR_RDONLY);
    return rc < 0 ? err_set(e, rc, "cannot make '%s' read-only in the sandbox", s->path) : 0;
}

/* Moves the new root on top of the namespace's root, and so above all mounts. A job that may call
 * chroot could escape from a plain chroot and reach the slot's directories. */
static int step_root(const struct plan_step *s, struct err *e)
{
    if (chdir(s->path) < 0 || sandbox_keyed_mount(".", "/", NULL, MS_MOVE, NULL) < 0 ||
        sandbox_keyed_chroot(".") < 0) {
        return err_set(e, -errno, "cannot enter the sandbox's root");
    }
    return 0;
}

static int step_apply(const struct slot_box *box, const struct plan_step *s, struct err *e)
{
    switch (s->op) {
    case PLAN_TMPFS:
        return step_tmpfs(box, s, e);
    case PLAN_DISK:
        return sandbox_keyed_move_mount(s->fd, "", AT_FDCWD, s->path, MOVE_MOUNT_F_EMPTY_PATH) < 0
                   ? err_set(e, -errno, "cannot attach the run's disk")
                   : 0;
    case PLAN_SECRETS:
        return step_secrets(box, s, e);
    case PLAN_DIR:
        return step_dir(s, e);
    case PLAN_FILE:
        return step_file(s, e);
    case PLAN_LINK:
        return step_link(s, e);
    case PLAN_OVERLAY:
        return mount_at("overlay", s->path, MS_NODEV | (s->nosuid ? MS_NOSUID : 0), s->text, e);
    case PLAN_MOVE:
        return sandbox_keyed_mount(s->text, s->path, NULL, MS_MOVE, NULL) < 0
                   ? err_set(e, -errno, "cannot move '%s' to '%s' while building the sandbox",
                             s->text, s->path)
                   : 0;
    case PLAN_PROC:
        return mount_at("proc", s->path, MS_NOSUID | MS_NODEV | MS_NOEXEC, NULL, e);
    case PLAN_CGROUP:
        step_cgroup(s);
        return 0;
    case PLAN_SEAL:
        return step_seal(s, e);
    case PLAN_MASK:
        return mount_mask(s->path, "r/dev/null", "m", e);
    case PLAN_READONLY:
        return mount_readonly(s->path, e);
    case PLAN_HOSTNAME:
        return sandbox_keyed_sethostname(s->text, strlen(s->text)) < 0
                   ? err_set(e, -errno, "cannot set the host name in the sandbox")
                   : 0;
    case PLAN_ROOT:
        return step_root(s, e);
    default:
        return err_say(e, -EINVAL, "internal error: unknown step in the sandbox's set-up");
    }
}

/* Does this step create a file, directory or link? Such steps run with the file system ids of the
 * sandbox's root, in a tmpfs that it owns. That saves a chown and a chmod per file. All other steps
 * need the host's root. */
static bool step_makes_file(const struct plan_step *s)
{
    return s->op == PLAN_DIR || s->op == PLAN_FILE || s->op == PLAN_LINK;
}

static int become_maker(uint32_t id, struct err *e)
{
    (void)setfsgid(id);
    (void)setfsuid(id);
    if ((uint32_t)setfsuid((uid_t)-1) != id || (uint32_t)setfsgid((gid_t)-1) != id) {
        return err_say(e, -EPERM, "cannot switch to user id %u to create the sandbox's files", id);
    }
    return 0;
}

int sandbox_mount_apply(const struct slot_box *box, const struct sandbox_plan *plan, struct err *e)
{
    bool making = false;
    mode_t mask = umask(0);
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < plan->len; i++) {
        const struct plan_step *s = &plan->steps[i];
        if (step_makes_file(s) != making) {
            making = !making;
            rc = become_maker(making ? box->root_id : 0, e);
        }
        if (rc == 0) {
            rc = step_apply(box, s, e);
        }
    }
    (void)umask(mask);
    return rc == 0 && making ? become_maker(0, e) : rc;
}
