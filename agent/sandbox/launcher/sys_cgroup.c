/*
 * Control groups, both v1 (one hierarchy per controller) and v2 (one hierarchy for all).
 *
 * The slots' cgroups are in "agent-<tag>" below our own cgroup, so that the limits of a unit, slice
 * or pod apply to them. The tag identifies the data directory and keeps several agents apart.
 *
 * v1: a slot's cgroups are created once and its spawner lives in them, so starting a run never
 * writes cgroup.procs.
 *
 * v2: each run gets a new leaf, entered with CLONE_INTO_CGROUP, so that memory.peak is the run's
 * own. A cgroup whose children have controllers cannot hold processes, and sandboxes outlive the
 * launcher. So the launcher lives in the leaf LEAF, where systemd 254 or later can restart it. An
 * older systemd cannot, so there "agent-<tag>" is at the top level, with a copy of our limits.
 */
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <time.h>
#include <unistd.h>

#include "agent/sandbox/launcher/sys_launcher.h"
#include "common/insist.h"

static const char *const names[CG_COUNT] = {
    [CG_MEMORY] = "memory", [CG_CPU] = "cpu",         [CG_CPUACCT] = "cpuacct", [CG_PIDS] = "pids",
    [CG_BLKIO] = "blkio",   [CG_FREEZER] = "freezer", [CG_CPUSET] = "cpuset",   [CG_V2] = "",
};

#define LEAF "agent-launcher" /* must match DelegateSubgroup= in our systemd unit */

static bool has_word(struct str list, char sep, const char *word)
{
    struct str piece;
    while (str_split(&list, sep, &piece)) {
        if (str_eqs(str_trim(piece), word)) {
            return true;
        }
    }
    return false;
}

/* Is the cgroup `own` at or below `root`? If so, *own becomes its path relative to root. */
static bool is_below(struct str root, struct str *own)
{
    root.n -= str_ends(root, "/") ? 1 : 0;
    if (own->n < root.n || memcmp(own->p, root.p, root.n) != 0 ||
        (own->n > root.n && own->p[root.n] != '/')) {
        return false;
    }
    *own = str_slice(*own, root.n, SIZE_MAX);
    return true;
}

/* Finds a mount of the hierarchy that contains the cgroup `own`. Writes the mount point to dst, and
 * makes *own relative to it: under cgroup v1, a container has only its own cgroup mounted. Returns
 * false if there is no such mount. */
static bool find_mount(struct str mountinfo, enum cgroup_kind kind, struct str *own, char *dst,
                       size_t cap)
{
    struct str line;
    while (str_split(&mountinfo, '\n', &line)) {
        struct str rest = line;
        struct str f[5];
        struct str type = STR("");
        struct str options = STR("");
        struct str piece;
        size_t n = 0;
        while (n < 5 && str_split(&rest, ' ', &f[n])) {
            n++;
        }
        while (str_split(&rest, ' ', &piece) && !str_eqs(piece, "-")) {
        }
        if (n < 5 || !str_split(&rest, ' ', &type) || !str_split(&rest, ' ', &piece)) {
            continue;
        }
        (void)str_split(&rest, ' ', &options);
        bool match = kind == CG_V2 ? str_eqs(type, "cgroup2")
                                   : str_eqs(type, "cgroup") && has_word(options, ',', names[kind]);
        if (match && str_copy(dst, cap, f[4]) == 0 && is_below(f[3], own)) {
            return true;
        }
    }
    return false;
}

/* Finds our own cgroup's path in a hierarchy, given `self`, the text of /proc/self/cgroup. Returns
 * false if that hierarchy is not listed. */
static bool find_own(struct str self, enum cgroup_kind kind, struct str *ret)
{
    struct str line;
    while (str_split(&self, '\n', &line)) {
        ptrdiff_t a = str_find(line, ':');
        if (a < 0) {
            continue;
        }
        struct str rest = str_slice(line, (size_t)a + 1, line.n);
        ptrdiff_t b = str_find(rest, ':');
        if (b < 0) {
            continue;
        }
        struct str controllers = str_slice(rest, 0, (size_t)b);
        if (kind == CG_V2 ? controllers.n == 0 : has_word(controllers, ',', names[kind])) {
            *ret = str_slice(rest, (size_t)b + 1, rest.n);
            return true;
        }
    }
    return false;
}

static bool find_group(struct str mountinfo, struct str self, enum cgroup_kind kind,
                       char mount[512], struct str *ret_own)
{
    return find_own(self, kind, ret_own) && find_mount(mountinfo, kind, ret_own, mount, 512);
}

/* The value for pids.max: the job's limit plus our own processes. The kernel refuses a value above
 * the highest process id. */
static uint64_t pids_with(const struct sandbox_limits *l, uint64_t ours)
{
    enum { PIDS_MOST = 4194304 };
    return l->pids + ours < PIDS_MOST ? l->pids + ours : PIDS_MOST;
}

static int make_and_open(int at, const char *name, int *ret)
{
    if (mkdirat(at, name, 0755) < 0 && errno != EEXIST) {
        return -errno;
    }
    int fd = openat(at, name, O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOFOLLOW);
    if (fd < 0) {
        return -errno;
    }
    *ret = fd;
    return 0;
}

static uint64_t read_number(int dir, const char *name, uint64_t otherwise)
{
    char text[64];
    uint64_t v;
    if (sys_read_text(dir, name, text, sizeof(text)) < 0 || str_u64(str_of(text), &v) < 0) {
        return otherwise;
    }
    return v;
}

/* Reads a cgroup's CPU limit in thousandths of a CPU; UINT64_MAX: no limit. cgroup v2 has the quota
 * and the period in one file, cgroup v1 in two. */
static uint64_t cpu_limit(int dir)
{
    char text[64];
    uint64_t quota = UINT64_MAX;
    uint64_t period = 0;
    if (sys_read_text(dir, "cpu.max", text, sizeof(text)) >= 0) {
        struct str rest = str_of(text);
        struct str first = STR("");
        (void)str_split(&rest, ' ', &first);
        if (str_u64(first, &quota) < 0 || str_u64(str_trim(rest), &period) < 0) {
            return UINT64_MAX;
        }
    } else {
        quota = read_number(dir, "cpu.cfs_quota_us", UINT64_MAX); /* "-1" means no limit */
        period = read_number(dir, "cpu.cfs_period_us", 0);
    }
    return period == 0 || quota > UINT64_MAX / 1000 ? UINT64_MAX : quota * 1000 / period;
}

static uint64_t lesser(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

uint64_t sandbox_cgroup_read_memory_limit(int dir)
{
    static const char *const files[] = { "memory.max", "memory.high", "memory.limit_in_bytes" };
    uint64_t limit = UINT64_MAX;

    for (size_t i = 0; i < ARRAY_LEN(files); i++) {
        limit = lesser(limit, read_number(dir, files[i], UINT64_MAX));
    }
    return limit;
}

/* Lowers c's limits to the tightest ones of this cgroup and its visible ancestors. A cgroup without
 * a controller may still be limited by an ancestor that has it. */
static void take_limits(struct cgroups *c, int group)
{
    AUTO_FD int dir = fd_dup(group, 3);
    while (faccessat(dir, "cgroup.procs", F_OK, 0) == 0) {
        c->memory_limit = lesser(c->memory_limit, sandbox_cgroup_read_memory_limit(dir));
        c->cpus_milli = lesser(c->cpus_milli, cpu_limit(dir));
        int above = openat(dir, "..", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
        fd_close(dir);
        dir = above;
    }
}

/* Copies the CPUs and memory nodes of the cpuset `above` to its child `group`, because under cgroup
 * v1 a new cpuset has none and cannot be joined. Also sets clone_children, so that the slots'
 * cgroups inherit them. */
static int fill_cpuset(int above, int group)
{
    static const char *const files[] = { "cpuset.cpus", "cpuset.mems" };
    char text[4096];
    for (size_t i = 0; i < ARRAY_LEN(files); i++) {
        ssize_t n = sys_read_text(above, files[i], text, sizeof(text));
        int rc = n < 0 ? (int)n : sys_write_text(group, files[i], text);
        /* Shrinking the set can fail because of live runs' cgroups. Then the old value stays. */
        if (rc < 0 && (sys_read_text(group, files[i], text, sizeof(text)) < 0 || text[0] == '\0')) {
            return rc;
        }
    }
    return sys_write_text(group, "cgroup.clone_children", "1");
}

enum { CPU_PERIOD_US = 100000, CPU_QUOTA_MIN_US = 1000 };

static uint64_t cpu_quota(uint64_t milli)
{
    uint64_t us = milli * CPU_PERIOD_US / 1000;
    return us < CPU_QUOTA_MIN_US ? CPU_QUOTA_MIN_US : us;
}

static int open_v1(struct cgroups *c, enum cgroup_kind kind, struct str mountinfo, struct str self,
                   const char *group)
{
    char mount[512];
    char path[1024];
    struct str own;
    if (!find_group(mountinfo, self, kind, mount, &own)) {
        return -ENOENT;
    }
    snprintf(path, sizeof(path), "%s%.*s", mount, STR_ARG(own));
    AUTO_FD int dir = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (dir < 0) {
        return -errno;
    }
    if (kind == CG_MEMORY) {
        (void)sys_write_text(dir, "memory.use_hierarchy", "1");
    }
    take_limits(c, dir);
    int rc = make_and_open(dir, group, &c->parent[kind]);
    if (rc == 0 && kind == CG_CPUSET && (rc = fill_cpuset(dir, c->parent[kind])) < 0) {
        c->parent[kind] = fd_close(c->parent[kind]);
        (void)unlinkat(dir, group, AT_REMOVEDIR);
    }
    if (rc == 0) {
        c->can[kind] = true;
        if (kind == CG_MEMORY) {
            (void)sys_write_text(c->parent[kind], "memory.use_hierarchy", "1");
        }
    }
    return rc;
}

/* If cgroup v2 is mounted beside v1, creates a parent for the slots there too. It serves only to
 * measure pressure, since v1 has no cpu.pressure. */
static void open_unified(struct cgroups *c, struct str mountinfo, struct str self,
                         const char *group)
{
    char mount[512];
    char path[1024];
    struct str own;
    if (!find_group(mountinfo, self, CG_V2, mount, &own)) {
        return;
    }
    snprintf(path, sizeof(path), "%s%.*s", mount, STR_ARG(own));
    AUTO_FD int dir = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (dir >= 0 && faccessat(dir, "cpu.pressure", R_OK, 0) == 0) {
        (void)make_and_open(dir, group, &c->parent[CG_V2]);
    }
}

static void move_processes(int from, int to)
{
    struct buf AUTO_BUF text = BUF_INIT(1 << 16);
    (void)sys_read_file(from, "cgroup.procs", 1 << 16, &text, NULL);
    struct str rest = buf_str(&text);
    struct str line;
    while (str_split(&rest, '\n', &line)) {
        char pid[16];
        if (str_copy(pid, sizeof(pid), line) == 0) {
            (void)sys_write_text(to, "cgroup.procs", pid);
        }
    }
}

/* Enables the controllers for dir's children. Except in the real root, that fails while dir has
 * processes: ourselves and, in a container, the shell or init that started us. Then they are moved
 * into a leaf, and we try again. */
static int enable_controllers(int dir)
{
    static const char *const wanted[] = { "+memory", "+cpu", "+pids", "+io" };
    int rc = 0;
    for (size_t i = 0; i < ARRAY_LEN(wanted); i++) {
        int one = sys_write_text(dir, "cgroup.subtree_control", wanted[i]);
        if (one == -EBUSY) {
            AUTO_FD int leaf = -1;
            if (make_and_open(dir, LEAF, &leaf) == 0) {
                move_processes(dir, leaf);
                one = sys_write_text(dir, "cgroup.subtree_control", wanted[i]);
            }
        }
        rc = one < 0 && i < 3 ? one : rc;
    }
    return rc;
}

static int open_v2_at(struct cgroups *c, const char *path, const char *group)
{
    char text[256];
    AUTO_FD int dir = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (dir < 0) {
        return -errno;
    }
    AUTO_FD int parent = -1;
    (void)enable_controllers(dir);
    int rc = make_and_open(dir, group, &parent);
    if (rc == 0) {
        rc = enable_controllers(parent);
    }
    if (sys_read_text(parent, "cgroup.subtree_control", text, sizeof(text)) < 0) {
        return rc < 0 ? rc : -EIO;
    }
    struct str on = str_of(text);
    c->can[CG_MEMORY] = has_word(on, ' ', "memory");
    c->can[CG_CPU] = c->can[CG_CPUACCT] = has_word(on, ' ', "cpu");
    c->can[CG_PIDS] = has_word(on, ' ', "pids");
    c->can[CG_BLKIO] = has_word(on, ' ', "io");
    c->can[CG_FREEZER] = true;
    if (!c->can[CG_MEMORY] && !c->can[CG_PIDS]) {
        (void)unlinkat(dir, group, AT_REMOVEDIR);
        return -ENOENT;
    }
    take_limits(c, dir);
    c->can[CG_V2] = true;
    c->parent[CG_V2] = fd_take(&parent);
    return 0;
}

/* May we create cgroups below this one and move its processes out? Not if systemd must restart a
 * service in it, and not if systemd has not delegated it (as for a login session). */
static bool is_ours(const char *path)
{
    char text[4];
    return !str_ends(str_of(path), ".service") &&
           (access("/run/systemd/system", F_OK) < 0 ||
            getxattr(path, "trusted.delegate", text, sizeof(text)) == 1 ||
            getxattr(path, "user.delegate", text, sizeof(text)) == 1);
}

static bool has_all_controllers(const char *path)
{
    char text[256];
    AUTO_FD int dir = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (dir < 0 || sys_read_text(dir, "cgroup.controllers", text, sizeof(text)) < 0) {
        return false;
    }
    struct str on = str_of(text);
    return has_word(on, ' ', "memory") && has_word(on, ' ', "cpu") && has_word(on, ' ', "pids");
}

/* Copies the memory and CPU limits of our own cgroup (at the path `own`) and its ancestors to the
 * slots' parent cgroup, for when that is not below our own. */
static int hold_limits(struct cgroups *c, const char *own)
{
    char memory[32] = "max";
    char cpu[48] = "max";
    AUTO_FD int dir = open(own, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (dir >= 0) {
        take_limits(c, dir);
    }
    if (c->memory_limit != UINT64_MAX) {
        snprintf(memory, sizeof(memory), "%" PRIu64, c->memory_limit);
    }
    if (c->cpus_milli != UINT64_MAX) {
        snprintf(cpu, sizeof(cpu), "%" PRIu64 " %d", cpu_quota(c->cpus_milli), CPU_PERIOD_US);
    }
    (void)sys_write_text(c->parent[CG_V2], "memory.max", memory);
    (void)sys_write_text(c->parent[CG_V2], "cpu.max", cpu);
    return 0;
}

static int open_v2(struct cgroups *c, const struct settings *s, struct str mountinfo,
                   struct str self, const char *group)
{
    char mount[512];
    char path[1024];
    struct str own;
    if (s->telemetry.cgroup_path[0] != '\0') {
        return open_v2_at(c, s->telemetry.cgroup_path, group);
    }
    if (!find_group(mountinfo, self, CG_V2, mount, &own)) {
        return -ENOENT;
    }
    const bool in_leaf = str_ends(own, "/" LEAF);
    own.n -= in_leaf ? strlen("/" LEAF) : 0;
    snprintf(path, sizeof(path), "%s%.*s", mount, STR_ARG(own));
    const bool top = own.n <= 1;
    if (!top && (in_leaf || is_ours(path)) && has_all_controllers(path) &&
        open_v2_at(c, path, group) == 0) {
        return 0;
    }
    int rc = open_v2_at(c, mount, group);
    return rc < 0 ? open_v2_at(c, path, group) : hold_limits(c, path);
}

int sandbox_cgroup_find(struct cgroups *c, const struct settings *s, uint32_t tag, struct err *e)
{
    struct buf AUTO_BUF mountinfo = BUF_INIT(1 << 20);
    struct buf AUTO_BUF self = BUF_INIT(1 << 16);
    char group[32];
    char mount[512];
    struct str own;
    *c = (struct cgroups){ .memory_limit = UINT64_MAX, .cpus_milli = UINT64_MAX };
    for (size_t i = 0; i < CG_COUNT; i++) {
        c->parent[i] = -1;
    }
    if (s->is_rootless) {
        return 0; /* the cgroups that a user may change are those of that user's other programs */
    }
    snprintf(group, sizeof(group), "agent-%08" PRIx32, tag);
    (void)str_copy(c->group, sizeof(c->group), str_of(group));
    int rc = sys_read_file(AT_FDCWD, "/proc/self/mountinfo", 1 << 20, &mountinfo, e);
    if (rc == 0) {
        rc = sys_read_file(AT_FDCWD, "/proc/self/cgroup", 1 << 16, &self, e);
    }
    if (rc < 0) {
        return rc;
    }
    /* Prefer cgroup v2 unless cgroup v1 has the memory or pids controller. Other v1 hierarchies,
     * such as a freezer, limit nothing. */
    if (!find_group(buf_str(&mountinfo), buf_str(&self), CG_MEMORY, mount, &own) &&
        !find_group(buf_str(&mountinfo), buf_str(&self), CG_PIDS, mount, &own) &&
        open_v2(c, s, buf_str(&mountinfo), buf_str(&self), group) == 0) {
        c->version = 2;
        return 0;
    }
    for (enum cgroup_kind k = CG_MEMORY; k < CG_V2; k++) {
        if (open_v1(c, k, buf_str(&mountinfo), buf_str(&self), group) == 0) {
            c->version = 1;
        }
    }
    if (c->version == 1) {
        open_unified(c, buf_str(&mountinfo), buf_str(&self), group);
    }
    if (c->version == 0 && open_v2(c, s, buf_str(&mountinfo), buf_str(&self), group) == 0) {
        c->version = 2;
    }
    return 0;
}

uint64_t sandbox_cgroup_cpus(const struct cgroups *c)
{
    cpu_set_t set;
    long online = sysconf(_SC_NPROCESSORS_ONLN);
    uint64_t n = online > 0 ? (uint64_t)online : 1;
    if (sched_getaffinity(0, sizeof(set), &set) == 0) { /* fails with more than 1,024 CPUs */
        n = (uint64_t)CPU_COUNT(&set);
    }
    return lesser(n * 1000, c->cpus_milli);
}

static void slot_name(uint32_t slot, char dst[24])
{
    snprintf(dst, 24, "slot-%" PRIu32, slot);
}

/* cgroup v1: writes the temporary name of the memory cgroup that is about to replace the slot's. */
static void next_name(uint32_t slot, char dst[24])
{
    snprintf(dst, 24, "next-%" PRIu32, slot);
}

void sandbox_cgroup_close(struct cgroup_dirs *d)
{
    for (size_t i = 0; i < CG_COUNT; i++) {
        d->fd[i] = fd_close(d->fd[i]);
    }
}

void sandbox_cgroup_open_existing(const struct cgroups *c, uint32_t slot, struct cgroup_dirs *ret)
{
    char name[24];
    slot_name(slot, name);
    for (size_t i = 0; i < CG_COUNT; i++) {
        ret->fd[i] = c->parent[i] < 0 ? -1
                                      : openat(c->parent[i], name,
                                               O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOFOLLOW);
    }
}

int sandbox_cgroup_open(const struct cgroups *c, uint32_t slot, struct cgroup_dirs *ret,
                        struct err *e)
{
    char name[24];
    slot_name(slot, name);
    for (size_t i = 0; i < CG_COUNT; i++) {
        ret->fd[i] = -1;
    }
    if (c->version == 2) {
        (void)sandbox_cgroup_remove(c, slot);
    }
    for (size_t i = 0; i < CG_COUNT; i++) {
        int rc = c->parent[i] < 0 ? 0 : make_and_open(c->parent[i], name, &ret->fd[i]);
        /* Beside cgroup v1, the cgroup in v2 only measures pressure and is optional. */
        if (rc < 0 && (i != CG_V2 || c->version == 2)) {
            sandbox_cgroup_close(ret);
            return err_set(e, rc, "cannot create cgroup '%s' (%s)", name,
                           i == CG_V2 ? "v2" : names[i]);
        }
    }
    return 0;
}

int sandbox_cgroup_join(const struct cgroup_dirs *d, struct err *e)
{
    cpu_set_t cpus;
    bool known = sched_getaffinity(0, sizeof(cpus), &cpus) == 0;
    for (size_t i = 0; i < CG_V2; i++) {
        int rc = d->fd[i] < 0 ? 0 : sys_write_text(d->fd[i], "cgroup.procs", "0");
        if (rc < 0) {
            return err_set(e, rc, "cannot enter the %s cgroup", names[i]);
        }
    }
    if (d->fd[CG_V2] >= 0 && d->fd[CG_CPUACCT] >= 0) {
        (void)sys_write_text(d->fd[CG_V2], "cgroup.procs", "0"); /* only to measure pressure */
    }
    /* Joining a cpuset resets the CPU affinity to all its CPUs, but the agent may have been given
     * fewer. */
    if (known && d->fd[CG_CPUSET] >= 0) {
        (void)sched_setaffinity(0, sizeof(cpus), &cpus);
    }
    return 0;
}

static bool has_living(int at, const char *name)
{
    char first;
    AUTO_FD int dir = sys_open_dir(at, name, false);
    AUTO_FD int procs = dir < 0 ? -1 : openat(dir, "cgroup.procs", O_RDONLY | O_CLOEXEC);
    return procs < 0 || read(procs, &first, 1) != 0;
}

/* Removes a cgroup, retrying for up to a second. A dead process keeps its cgroup busy until it has
 * been scheduled a last time, which is slow on a loaded machine. So give up early only if the
 * cgroup has a live process. */
static int remove_soon(int at, const char *name)
{
    enum { TRIES_LIVING = 50, TRIES = 1000 };
    const struct timespec pause = { .tv_nsec = 1000000 };
    int rc = 0;
    for (int i = 0; i < TRIES; i++) {
        rc = unlinkat(at, name, AT_REMOVEDIR) < 0 ? -errno : 0;
        if (rc != -EBUSY || (i >= TRIES_LIVING && has_living(at, name))) {
            break;
        }
        (void)nanosleep(&pause, NULL);
    }
    return rc;
}

int sandbox_cgroup_renew(int dir, uint32_t slot)
{
    char name[24];
    char next[24];
    AUTO_FD int above = openat(dir, "..", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    AUTO_FD int fresh = -1;
    slot_name(slot, name);
    next_name(slot, next);
    int rc = above < 0 ? -errno : make_and_open(above, next, &fresh);
    if (rc == 0) {
        rc = sys_write_text(fresh, "cgroup.procs", "0");
    }
    if (rc == 0 && (rc = remove_soon(above, name)) < 0) {
        (void)sys_write_text(dir, "cgroup.procs", "0");
    }
    if (rc == 0) {
        rc = renameat(above, next, above, name) < 0 || dup3(fresh, dir, O_CLOEXEC) < 0 ? -errno : 0;
    } else if (above >= 0) {
        (void)unlinkat(above, next, AT_REMOVEDIR);
    }
    return rc;
}

bool sandbox_cgroup_renewed(const struct cgroups *c, uint32_t slot, const struct cgroup_dirs *d)
{
    char name[24];
    struct stat was;
    struct stat is;
    slot_name(slot, name);
    return c->version == 1 && d->fd[CG_MEMORY] >= 0 && fstat(d->fd[CG_MEMORY], &was) == 0 &&
           fstatat(c->parent[CG_MEMORY], name, &is, AT_SYMLINK_NOFOLLOW) == 0 &&
           was.st_ino != is.st_ino;
}

static int write_u64(int dir, const char *name, uint64_t v)
{
    char text[32];
    snprintf(text, sizeof(text), "%" PRIu64, v);
    return sys_write_text(dir, name, text);
}

static int limit_v1(const struct cgroup_dirs *d, const struct sandbox_limits *l, struct err *e)
{
    /* The most bytes of socket buffers for a run whose memory may grow (memory_learned). It needs
     * this separate cap, because its memory limit is the node's whole memory. */
    enum { GROWN_SOCKETS_MAX = 128 << 20 };
    int rc = 0;
    if (d->fd[CG_MEMORY] >= 0) {
        /* Lift memory.memsw (if it exists) first, because it may never be below memory.limit. */
        (void)sys_write_text(d->fd[CG_MEMORY], "memory.memsw.limit_in_bytes", "-1");
        rc = write_u64(d->fd[CG_MEMORY], "memory.limit_in_bytes", l->memory_bytes);
        (void)write_u64(d->fd[CG_MEMORY], "memory.memsw.limit_in_bytes", l->memory_bytes);
        /* The memory limit does not cover TCP and UDP buffers, which could otherwise take all the
         * machine's socket memory. Theirs is a soft limit: each socket may exceed it by one
         * segment. */
        (void)write_u64(
            d->fd[CG_MEMORY], "memory.kmem.tcp.limit_in_bytes",
            lesser(l->memory_bytes / 4, l->memory_learned ? GROWN_SOCKETS_MAX : UINT64_MAX));
    }
    if (rc < 0) {
        return err_set(e, rc, "cannot limit memory to %" PRIu64 " bytes", l->memory_bytes);
    }
    if (d->fd[CG_CPU] >= 0) {
        rc = l->cpus_milli == 0
                 ? sys_write_text(d->fd[CG_CPU], "cpu.cfs_quota_us", "-1")
                 : write_u64(d->fd[CG_CPU], "cpu.cfs_quota_us", cpu_quota(l->cpus_milli));
    }
    if (rc < 0) {
        return err_set(e, rc, "cannot limit CPU to %" PRIu64 " thousandths of a processor",
                       l->cpus_milli);
    }
    if (d->fd[CG_PIDS] >= 0) {
        rc = write_u64(d->fd[CG_PIDS], "pids.max", pids_with(l, 2)); /* plus init and the spawner */
    }
    return rc < 0 ? err_set(e, rc, "cannot limit processes to %" PRIu64, l->pids) : 0;
}

static int limit_v2(const struct cgroups *c, int dir, const struct sandbox_limits *l, struct err *e)
{
    char text[64];
    int rc = 0;
    if (c->can[CG_MEMORY]) {
        rc = write_u64(dir, "memory.max", l->memory_bytes);
        (void)sys_write_text(dir, "memory.swap.max", "0");
        (void)sys_write_text(dir, "memory.oom.group", "1");
    }
    if (rc < 0) {
        return err_set(e, rc, "cannot limit memory to %" PRIu64 " bytes", l->memory_bytes);
    }
    if (c->can[CG_CPU] && l->cpus_milli != 0) {
        snprintf(text, sizeof(text), "%" PRIu64 " %d", cpu_quota(l->cpus_milli), CPU_PERIOD_US);
        rc = sys_write_text(dir, "cpu.max", text);
    } else if (c->can[CG_CPU]) {
        (void)sys_write_text(dir, "cpu.max", "max"); /* a prepared sandbox may have had a limit */
    }
    if (rc < 0) {
        return err_set(e, rc, "cannot limit CPU to %" PRIu64 " thousandths of a processor",
                       l->cpus_milli);
    }
    if (c->can[CG_PIDS]) {
        rc = write_u64(dir, "pids.max", pids_with(l, 1)); /* plus init */
    }
    return rc < 0 ? err_set(e, rc, "cannot limit processes to %" PRIu64, l->pids) : 0;
}

void sandbox_cgroup_weight(const struct cgroups *c, const struct cgroup_dirs *d, uint64_t weight)
{
    enum { SHARES = 1024 }; /* cgroup v1's cpu.shares for a weight of 100 */

    if (c->version == 2 && c->can[CG_CPU]) {
        (void)write_u64(d->fd[CG_V2], "cpu.weight", weight);
    } else if (c->version == 1 && d->fd[CG_CPU] >= 0) {
        (void)write_u64(d->fd[CG_CPU], "cpu.shares", weight * SHARES / CGROUP_WEIGHT);
    }
}

int sandbox_cgroup_limit(const struct cgroups *c, const struct cgroup_dirs *d,
                         const struct sandbox_limits *l, struct err *e)
{
    return c->version == 2 ? limit_v2(c, d->fd[CG_V2], l, e) : limit_v1(d, l, e);
}

void sandbox_cgroup_limit_all(const struct cgroups *c, uint64_t memory_bytes)
{
    if (c->version == 2 && c->can[CG_MEMORY]) {
        (void)write_u64(c->parent[CG_V2], "memory.max", memory_bytes);
    } else if (c->parent[CG_MEMORY] >= 0) {
        (void)write_u64(c->parent[CG_MEMORY], "memory.limit_in_bytes", memory_bytes);
    }
}

int sandbox_cgroup_remove(const struct cgroups *c, uint32_t slot)
{
    char name[24];
    int rc = 0;
    slot_name(slot, name);
    for (size_t i = 0; i < CG_COUNT; i++) {
        if (c->parent[i] >= 0 && unlinkat(c->parent[i], name, AT_REMOVEDIR) < 0 &&
            errno != ENOENT) {
            rc = -errno;
        }
    }
    /* Remove the temporary cgroup that is left if a spawner died in sandbox_cgroup_renew(). */
    if (c->parent[CG_MEMORY] >= 0) {
        next_name(slot, name);
        (void)unlinkat(c->parent[CG_MEMORY], name, AT_REMOVEDIR);
    }
    return rc;
}

size_t sandbox_cgroup_list(const struct cgroups *c, const struct cgroup_dirs *d, pid_t spare,
                           pid_t *ret, size_t max)
{
    struct buf AUTO_BUF text = BUF_INIT(1 << 16);
    int dir = c->version == 2 ? d->fd[CG_V2] : -1;
    size_t n = 0;
    for (size_t i = 0; i < CG_V2 && dir < 0; i++) {
        dir = d->fd[i];
    }
    if (dir < 0 || sys_read_file(dir, "cgroup.procs", 1 << 16, &text, NULL) < 0) {
        return 0;
    }
    struct str rest = buf_str(&text);
    struct str line;
    while (n < max && str_split(&rest, '\n', &line)) {
        uint64_t pid;
        if (str_u64_in(line, 1, INT32_MAX, &pid) == 0 && (pid_t)pid != spare) {
            ret[n++] = (pid_t)pid;
        }
    }
    return n;
}

/* Kills every process in cgroup.procs except `spare` and ourselves. Skips 0, which stands for a
 * process in another pid namespace. */
static unsigned kill_listed(int dir, pid_t spare)
{
    struct buf AUTO_BUF text = BUF_INIT(1 << 20);
    unsigned seen = 0;
    if (sys_read_file(dir, "cgroup.procs", 1 << 20, &text, NULL) < 0) {
        return 0;
    }
    struct str rest = buf_str(&text);
    struct str line;
    while (str_split(&rest, '\n', &line)) {
        uint64_t pid;
        if (str_u64_in(line, 1, INT32_MAX, &pid) == 0 && (pid_t)pid != spare &&
            (pid_t)pid != getpid()) {
            (void)kill((pid_t)pid, SIGKILL);
            seen++;
        }
    }
    return seen;
}

unsigned sandbox_cgroup_kill(const struct cgroups *c, const struct cgroup_dirs *d, pid_t spare)
{
    unsigned seen = 0;
    if (c->version == 2 && d->fd[CG_V2] >= 0) {
        seen = kill_listed(d->fd[CG_V2], spare);
        (void)sys_write_text(d->fd[CG_V2], "cgroup.kill", "1");
        return seen;
    }
    for (size_t i = 0; i < CG_V2 && seen == 0; i++) {
        seen = d->fd[i] >= 0 ? kill_listed(d->fd[i], spare) : 0;
    }
    return seen;
}

void sandbox_cgroup_sweep(const struct cgroups *c, uint32_t slots)
{
    for (uint32_t i = 0; i < slots; i++) {
        (void)sandbox_cgroup_remove(c, i);
    }
}

static void end_parent(const struct cgroups *c, int parent)
{
    AUTO_FD int above = parent < 0 ? -1 : openat(parent, "..", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (above >= 0) {
        (void)unlinkat(above, c->group, AT_REMOVEDIR);
    }
}

void sandbox_cgroup_end(const struct cgroups *c)
{
    for (size_t i = 0; i < CG_COUNT; i++) {
        end_parent(c, c->parent[i]);
    }
}

static bool is_in_container(void)
{
    return access("/run/.containerenv", F_OK) == 0 || access("/.dockerenv", F_OK) == 0 ||
           getenv("KUBERNETES_SERVICE_HOST") != NULL;
}

int sandbox_cgroup_require(const struct cgroups *c, const struct settings *s, struct err *e)
{
    if ((c->can[CG_MEMORY] && c->can[CG_CPU]) || s->sandbox.allow_no_limits || !is_in_container()) {
        return 0;
    }
    sandbox_cgroup_end(c);
    return err_say(
        e, -EPERM,
        "this container may not make cgroups for memory and CPU, so no limit of a job could be enforced: make it privileged, or set sandbox.allow_no_limits = yes");
}

int sandbox_cgroup_try(const struct settings *s, struct err *e)
{
    struct cgroups c;
    if (!is_in_container() || geteuid() != 0) {
        return 0;
    }
    int rc = sandbox_cgroup_find(&c, s, (uint32_t)sys_random_u64(), e);
    rc = rc == 0 ? sandbox_cgroup_require(&c, s, e) : rc;
    sandbox_cgroup_end(&c);
    for (size_t i = 0; i < CG_COUNT; i++) {
        fd_close(c.parent[i]);
    }
    return rc;
}

void sandbox_cgroup_telemetry(const struct cgroup_dirs *d, struct telemetry_dirs *ret)
{
    *ret = (struct telemetry_dirs){
        .v2 = d->fd[CG_V2],
        .cpu = d->fd[CG_CPU],
        .cpuacct = d->fd[CG_CPUACCT],
        .memory = d->fd[CG_MEMORY],
        .blkio = d->fd[CG_BLKIO],
        .pids = d->fd[CG_PIDS],
    };
}

int sandbox_cgroup_oom_event(const struct cgroup_dirs *d)
{
    char text[64];
    if (d->fd[CG_MEMORY] < 0) {
        return -1;
    }
    AUTO_FD int control = openat(d->fd[CG_MEMORY], "memory.oom_control", O_RDONLY | O_CLOEXEC);
    AUTO_FD int event = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    snprintf(text, sizeof(text), "%d %d", event, control);
    if (control < 0 || event < 0 ||
        sys_write_text(d->fd[CG_MEMORY], "cgroup.event_control", text) < 0) {
        return -1;
    }
    return fd_take(&event);
}
