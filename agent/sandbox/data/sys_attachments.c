/*
 * Gathers a run's "attachments" (its disk, volumes, caches and devices) in the spawner, before the
 * clone. Each of them becomes a detached mount or a step for sys_attach.c. The spec has only names;
 * the paths come from the node's inventory, which only root writes.
 */
#include <errno.h>
#include <fcntl.h>
#include <sched.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "agent/sandbox/init/sys_keyed.h"
#include "agent/sandbox/sys_data.h"
#include "common/insist.h"
#include "common/log.h"
#include "common/mem.h"

enum {
    /* How long creating a disk waits for free space. The short wait is for a deleted cache that is
     * still mounted, or a file system that frees space lazily. The long wait applies while an ended
     * run's disk is being freed. */
    ROOM_WAIT_MS = 2000,
    FREEING_WAIT_MS = 30000,
    HOST_STACK = 64 * 1024,
};

static uint64_t less(uint64_t a, uint64_t b)
{
    return a > b ? a - b : 0;
}

/* Adds a part (a mount, device node or link) at the path `at`, unless that path is already taken,
 * as devices of one kind share most of their parts. Returns NULL for a duplicate, or if the list is
 * full (check o->len). */
static struct attachments_part *part_add(struct attachments *o, enum part_kind kind, const char *at,
                                         const char *name)
{
    for (size_t i = 0; i < o->len; i++) {
        if (strcmp(o->parts[i].at, at) == 0) {
            return NULL;
        }
    }
    if (o->len == ATTACHMENTS_PARTS_MAX) {
        return NULL;
    }
    o->has_dev = o->has_dev || needs_path_within(str_of(at), STR("/dev"));
    o->parts[o->len] =
        (struct attachments_part){ .kind = kind, .at = at, .name = name, .below = "", .fd = -1 };
    return &o->parts[o->len++];
}

/* ---- the disk, and caches ---- */

/* The space for caches: what node.disk leaves after the disks of all live runs, including this one,
 * up to the caches' own limit. */
static uint64_t room_for_caches(const struct sandbox_job *job)
{
    const struct json *root = json_root(job->attachments->inventory);
    const uint64_t left =
        less(json_count(json_get(root, "disk"), "bytes"), job->request.disks_bytes);
    const uint64_t most = json_count(json_get(root, "caches"), "limit_bytes");
    return left < most ? left : most;
}

static int gather_disk(struct sandbox_job *job, struct cache_holds *caches, struct err *e)
{
    const struct timespec pause = { .tv_nsec = 50 * 1000 * 1000 };
    const struct sandbox_limits *l = &job->spec.limits;
    const int dir = job->fd[SPAWN_FD_DISKS];
    const uint64_t min_free_bytes = job->request.min_free_bytes;
    const uint64_t until = sys_mono_ms() + (job->request.freeing ? FREEING_WAIT_MS : ROOM_WAIT_MS);
    struct ext4_shape shape;

    if (!sandbox_ext4_shape(l->disk_bytes, l->disk_inodes, &shape)) {
        return err_say(e, -EFBIG,
                       "the disk's size or number of files is too large for a file system");
    }
    (void)sandbox_cache_trim(dir, room_for_caches(job));
    int disk = sandbox_disk_make(dir, &shape, job->box->root_id, min_free_bytes, e);
    while (disk == -ENOSPC && sys_mono_ms() < until) {
        (void)sandbox_cache_drop_one(dir);
        (void)sandbox_cache_check(caches);
        (void)nanosleep(&pause, NULL);
        disk = sandbox_disk_make(dir, &shape, job->box->root_id, min_free_bytes, e);
    }
    job->attachments->disk = disk < 0 ? -1 : disk;
    return disk < 0 ? disk : 0;
}

/* Mounts the cache that m names, creating it if necessary, and stores the mount in p. A missing
 * cache never fails the run: the job then gets an ordinary directory. */
static void gather_cache(struct sandbox_job *job, const struct needs_mount *m,
                         struct attachments_part *p, struct cache_holds *caches)
{
    const struct cache_order order = { .job = job->spec.job,
                                       .name = m->name,
                                       .tenant_len = job->spec.tenant_len,
                                       .bytes = m->cache_bytes,
                                       .owner = job->box->storage_id,
                                       .room_bytes = room_for_caches(job),
                                       .min_free_bytes = job->request.min_free_bytes };
    struct err e = { 0 };
    bool made = false;
    const int mount = sandbox_cache_open(job->fd[SPAWN_FD_DISKS], &order, caches, &made, &e);

    p->fd = mount < 0 ? -1 : fd_dup(mount, 3);
    p->kind = p->fd < 0 ? PART_DIRECTORY : PART_DATA;
    p->ids = MOUNT_IDS_ALL;
    p->gives_top = true;
    const enum sandbox_caches how = p->fd < 0 ? SANDBOX_CACHES_MISSING
                                    : made    ? SANDBOX_CACHES_MADE
                                              : SANDBOX_CACHES_FOUND;
    job->attachments->caches = how > job->attachments->caches ? how : job->attachments->caches;
    if (mount < 0) {
        log_warn("a run of '%s' starts without its cache '%s': %s", order.job, m->name, e.text);
    }
}

/* ---- volumes ---- */

static int gather_volume(struct sandbox_job *job, const struct needs_mount *m,
                         struct attachments_part *p, struct err *e)
{
    const struct json *v = json_first(json_root(job->attachments->inventory), "volumes");
    bool read_only = false;

    while (v != NULL && strcmp(json_text(v, "name"), m->name) != 0) {
        v = v->next;
    }
    const struct str jobs = str_of(json_text(v, "jobs"));
    const struct str name = str_of(job->spec.job);
    if (v == NULL || json_get(v, "out") != NULL ||
        (jobs.n != 0 && (name.n == 0 || !str_matches(name, jobs)))) {
        p->kind = PART_DIRECTORY;
        return m->optional
                   ? 0
                   : err_say(e, -ENODEV, "this node has no volume '%s' for this job", m->name);
    }
    for (size_t i = 0; i < ARRAY_LEN(sandbox_mount_ids_names); i++) {
        if (strcmp(json_text(v, "ids"), sandbox_mount_ids_names[i]) == 0) {
            p->ids = (enum mount_ids)i;
        }
    }
    (void)json_bool(json_get(v, "read_only"), &read_only);
    p->source = json_text(v, "path");
    p->volume = v;
    p->recursive = true;
    p->below = m->path;
    p->uid = (uint32_t)json_count(v, "uid");
    p->gid = (uint32_t)json_count(v, "gid");
    p->read_only = read_only || m->read_only;
    p->gives_top = !p->read_only && p->ids != MOUNT_IDS_ONE;
    return 0;
}

static int gather_mounts(struct sandbox_job *job, struct cache_holds *caches, struct err *e)
{
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < job->spec.mounts_len; i++) {
        const struct needs_mount *m = &job->spec.mounts[i];
        struct attachments_part *p = part_add(job->attachments, PART_DATA, m->at, m->name);
        if (p == NULL) {
            rc = err_say(e, -EINVAL, "two mounts are at '%s'", m->at);
        } else if (m->cache_bytes != 0) {
            gather_cache(job, m, p, caches);
        } else {
            rc = gather_volume(job, m, p, e);
        }
    }
    return rc;
}

/* ---- devices ---- */

static void gather_device(struct attachments *o, const struct json *device)
{
    static const struct {
        const char *member, *source;
        enum part_kind kind;
    } lists[] = { { "nodes", "host", PART_NODE },
                  { "mounts", "host", PART_MOUNT },
                  { "links", "target", PART_LINK } };

    for (size_t i = 0; i < ARRAY_LEN(lists); i++) {
        for (const struct json *v = json_first(device, lists[i].member); v != NULL; v = v->next) {
            struct attachments_part *p =
                part_add(o, lists[i].kind, json_text(v, "at"), json_text(device, "kind"));
            if (p != NULL) {
                p->source = json_text(v, lists[i].source);
                p->read_only = json_flag(v, "no_write");
                p->no_read = json_flag(v, "no_read");
                p->no_exec = json_flag(v, "no_exec");
                p->recursive = json_flag(v, "recursive");
            }
        }
    }
}

static int gather_devices(struct sandbox_job *job, struct err *e)
{
    struct attachments *o = job->attachments;
    struct str rest = str_of(job->spec.devices);
    struct str id;

    while (str_split(&rest, ',', &id)) {
        const struct json *device = sandbox_inventory_device(o->inventory, id);
        if (device == NULL || json_get(device, "out") != NULL) {
            return err_say(e, -ENODEV, "this node has no device '%.*s' for this job", STR_ARG(id));
        }
        gather_device(o, device);
    }
    return o->len < ATTACHMENTS_PARTS_MAX
               ? 0
               : err_say(
                     e, -E2BIG,
                     "the run's devices need too many device nodes, files and links: %d or more",
                     ATTACHMENTS_PARTS_MAX);
}

/* ---- opening paths in the host's mount namespace ---- */

/* Is the directory or its parent owned by an id of the job's range, which starts at first_id? */
static bool is_of_jobs(int dir, uint32_t first_id)
{
    struct stat st;
    return (fstat(dir, &st) == 0 && st.st_uid - first_id < IDS_PER_SLOT) ||
           (fstatat(dir, "..", &st, 0) == 0 && st.st_uid - first_id < IDS_PER_SLOT);
}

/* Opens a mount's `path` inside the volume. The job's author chose that path, so it is walked with
 * only the job's permissions: those of the volume's owner or, without an owner, those of the job's
 * root, since a job may run as any user. */
static int open_below(const struct sandbox_job *job, struct attachments_part *p, int top)
{
    if (p->ids == MOUNT_IDS_HOST) {
        return sandbox_walk_dir_of_host(top, p->below);
    }
    const bool all = p->ids == MOUNT_IDS_ALL;
    const struct walk_rights rights = { .userns = p->ids == MOUNT_IDS_ONE ? -1
                                                  : all ? job->fd[SPAWN_FD_STORAGE_USERNS]
                                                        : job->box->userns,
                                        .uid = p->uid,
                                        .gid = p->gid };
    const int below = sandbox_walk_dir_as(&rights, top, p->below, !p->read_only);

    p->gives_top = p->gives_top && below >= 0 &&
                   is_of_jobs(below, all ? job->box->storage_id : job->box->root_id);
    return below;
}

uint64_t sandbox_attachments_flags(const struct attachments_part *p)
{
    return MOUNT_ATTR_NOSUID | MOUNT_ATTR_NODEV | (p->read_only ? MOUNT_ATTR_RDONLY : 0) |
           (p->no_exec ? MOUNT_ATTR_NOEXEC : 0);
}

/* Clones a directory with its submounts. Returns the descriptor or -Exxx; -ENOSYS before Linux
 * 5.12, which cannot set flags on submounts. */
static int clone_recursive(const struct attachments_part *p, int dir)
{
    const unsigned how = AT_EMPTY_PATH | AT_RECURSIVE;
    const struct mount_attr a = { .attr_set = sandbox_attachments_flags(p),
                                  .propagation = MS_PRIVATE };
    AUTO_FD int tree = sandbox_keyed_open_tree(dir, "", OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC | how);

    return tree >= 0 && sandbox_keyed_mount_setattr(tree, "", how, &a, sizeof(a)) == 0
               ? fd_take(&tree)
               : -errno;
}

/* Is the open directory the one that the last scan found for this entry of the inventory? */
static bool is_scanned_directory(const struct json *volume, int dir)
{
    char inode[VOLUME_INODE_CAP];

    sandbox_volume_format_inode(dir, inode);
    return strcmp(inode, json_text(volume, "inode")) == 0;
}

/* Opens p->source on the host, and clones its mount into p->fd; for a device node it only reads the
 * device number. The inventory has a volume's resolved path, so a symbolic link in that path is
 * new, and is refused. */
static int host_open(const struct sandbox_job *job, struct attachments_part *p, struct err *e)
{
    const bool data = p->kind == PART_DATA;
    struct stat st;
    AUTO_FD int root = sys_open_dir(AT_FDCWD, "/", true);
    AUTO_FD int top = sys_open_beneath(root, p->source, O_PATH | (data ? O_DIRECTORY : 0), 0,
                                       SYS_IN_ROOT | (data ? SYS_NO_SYMLINKS : 0));
    if (top < 0 || fstat(top, &st) < 0 || (p->kind == PART_NODE && !S_ISCHR(st.st_mode))) {
        return err_say(e, -ENODEV, "'%.60s' needs '%.150s', which is missing on this node", p->name,
                       p->source);
    }
    p->device = st.st_rdev; /* the device number may have changed if the driver was reloaded */
    if (p->kind == PART_NODE) {
        return 0;
    }
    const char *missing = sandbox_volume_find_unmounted(p->volume, p->source);
    if (missing != NULL) {
        return err_say(e, -ENODEV, "'%.60s' needs '%.150s', which is not mounted", p->name,
                       missing);
    }
    if (p->volume != NULL && !is_scanned_directory(p->volume, top)) {
        return err_say(e, -ENODEV, "'%.60s' needs '%.150s', which has just been replaced", p->name,
                       p->source);
    }
    AUTO_FD int below = p->below[0] != '\0' ? open_below(job, p, top) : fd_take(&top);
    if (below < 0) {
        return err_set(e, below, "cannot open '%.120s' in the volume '%s'", p->below, p->name);
    }
    if (p->recursive && (p->fd = clone_recursive(p, below)) >= 0) {
        return 0;
    }
    /* Before Linux 5.12 the inventory has no volume with submounts. */
    if (p->volume != NULL && p->fd != -ENOSYS) {
        return err_set(e, p->fd, "cannot clone the mounts of '%s'", p->name);
    }
    p->fd = sandbox_keyed_open_tree(below, "", OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC | AT_EMPTY_PATH);
    return p->fd < 0 ? err_set(e, -errno, "cannot clone the mount of '%s'", p->name) : 0;
}

struct host_visit {
    struct sandbox_job *job;
    struct err *e;
    int rc;
};

static int host_main(void *arg)
{
    struct host_visit *v = arg;
    struct attachments *o = v->job->attachments;
    int rc = 0;

    if (sandbox_keyed_setns(v->job->fd[SPAWN_FD_HOST_MOUNTS], CLONE_NEWNS) < 0 ||
        fchdir(v->job->fd[SPAWN_FD_HOST_ROOT]) < 0 || sandbox_keyed_chroot(".") < 0) {
        rc = err_set(v->e, -errno,
                     "cannot enter the host's mount namespace to open the run's volumes and "
                     "devices");
    }
    for (size_t i = 0; rc == 0 && i < o->len; i++) {
        if (o->parts[i].source != NULL && o->parts[i].kind != PART_LINK) {
            rc = host_open(v->job, &o->parts[i], v->e);
        }
    }
    v->rc = rc;
    return 0;
}

/* Opens the host's files and clones its mounts for job->attachments. A mount can be cloned only
 * from inside its namespace. So a child that shares our memory and descriptors enters the host's
 * namespace while we wait, and the spawner itself never does. */
static int host_visit(struct sandbox_job *job, struct err *e)
{
    static char stack[HOST_STACK] __attribute__((aligned(64)));
    struct host_visit v = { .job = job, .e = e };

    v.rc = err_say(e, -EIO, "the process that opens the run's mounts was killed");
    const pid_t pid =
        clone(host_main, stack + sizeof(stack), CLONE_VM | CLONE_VFORK | CLONE_FILES | SIGCHLD, &v);
    if (pid < 0) {
        return err_set(e, -errno, "cannot start the process that opens the run's mounts");
    }
    (void)waitpid(pid, NULL, 0);
    return v.rc;
}

/* ---- gathering and freeing ---- */

int sandbox_attachments_gather(struct sandbox_job *job, struct cache_holds *caches, struct err *e)
{
    struct attachments *o = job->attachments = mem_zalloc(sizeof(*o));
    bool of_host = false;

    o->disk = -1;
    if (job->fd[SPAWN_FD_INVENTORY] < 0) {
        return err_say(e, -ENODEV, "this node has not yet detected its volumes and devices");
    }
    int rc = sandbox_inventory_read(job->fd[SPAWN_FD_INVENTORY], &o->inventory, e);
    rc = rc == 0 ? gather_mounts(job, caches, e) : rc;
    rc = rc == 0 ? gather_devices(job, e) : rc;
    for (size_t i = 0; i < o->len; i++) {
        of_host = of_host || o->parts[i].source != NULL;
    }
    rc = rc == 0 && of_host ? host_visit(job, e) : rc;
    return rc == 0 && job->spec.limits.on_disk ? gather_disk(job, caches, e) : rc;
}

struct attachments *sandbox_attachments_free(struct attachments *o)
{
    if (o != NULL) {
        for (size_t i = 0; i < o->len; i++) {
            fd_close(o->parts[i].fd);
        }
        fd_close(o->disk);
        json_free(o->inventory);
    }
    return mem_free(o);
}
