/*
 * sys_data - declarations for the files that give a run its disk, volumes, caches and devices.
 * data/README.md shows the flow. These functions may block, so they run outside the launcher's
 * process.
 */
#ifndef AGENT_SANDBOX_SYS_DATA_H
#define AGENT_SANDBOX_SYS_DATA_H

#include "agent/sandbox/data/sandbox_ext4.h"
#include "agent/sandbox/sys_sandbox.h"
#include "common/json.h"
#include "common/volume.h"

/* ---- file systems in files (sys_disk.c) ---- */

/* Allocates the whole of an empty file and writes an empty ext4 into it. -ENOSPC: it exceeds
 * the disk's budget (common/disk_budget.h). -Exxx. */
int sandbox_disk_format(int file, const struct ext4_shape *shape, uint32_t owner,
                        uint64_t min_free_bytes, struct err *e);
/* Mounts the ext4 in `file` and returns the detached mount, or -Exxx. The mount holds a loop
 * device, which holds the file open; both are released with the last mount. `durable`: written data
 * must survive a clean unmount. */
int sandbox_disk_mount(int file, bool durable, struct err *e);
/* Makes another mount of a file that is already attached to a loop device. -ENXIO: no loop device
 * holds the file. The caller's working directory must have sysfs at "sys". */
int sandbox_disk_mount_again(int file, const char *name, struct err *e);
/* Creates a run's own disk in an unnamed file in `dir`. Returns its detached mount, or -Exxx such
 * as -ENOSPC. */
int sandbox_disk_make(int dir, const struct ext4_shape *shape, uint32_t owner,
                      uint64_t min_free_bytes, struct err *e);
/* Closes a run's disk without writing dirty pages, and waits until its file is freed. Accepts -1,
 * and always returns -1. */
int sandbox_disk_end(int mount);
/* Tests whether runs can have disks in `dir`. Returns 0, or -Exxx with the reason in e. */
int sandbox_disk_try(int dir, struct err *e);
/* The total size of the unnamed files below `path` that loop devices hold. The caller's working
 * directory must have sysfs at "sys". */
uint64_t sandbox_disk_live_bytes(const char *path);

/* ---- caches (sys_caches.c): files "JOB+NAME" in the directory of disks ---- */

enum { CACHE_NAME_CAP = 2 * NEEDS_NAME_CAP, CACHES_HELD_MAX = 2 * NEEDS_MOUNTS_MAX };

/* The caches that a spawner has mounted: those of its current run and, for one minute, those of
 * earlier runs, so that the next run finds their pages in memory. Initialize it with zeroes. */
struct cache_holds {
    struct cache_hold {
        int file; /* the cache's file; it has a lock while a run uses the cache */
        int mount;
        uint64_t until_ms; /* when to release the cache (monotonic clock); 0: a run is using it */
    } v[CACHES_HELD_MAX];
    size_t len;
};

struct cache_order {
    const char *job, *name;
    uint8_t tenant_len; /* as in struct sandbox_spec */
    uint64_t bytes;
    uint32_t owner;          /* owner of a new cache's root directory */
    uint64_t room_bytes;     /* size limit of all caches together, including this one */
    uint64_t min_free_bytes; /* store.min_free_bytes */
};
/* Mounts a cache, first creating it if it is missing or cannot be trusted. Returns a detached mount
 * that `h` keeps owning, or -Exxx (-ENOSPC: no space for the cache). */
int sandbox_cache_open(int dir, const struct cache_order *o, struct cache_holds *h, bool *ret_made,
                       struct err *e);
/* Marks the caches in `h` as no longer in use, when their run has ended. They stay mounted for one
 * more minute. */
void sandbox_cache_rest(struct cache_holds *h);
/* Releases the caches in `h` that have been unused for a minute or were deleted. Returns the
 * milliseconds until the next check is due, or -1 if none is needed. */
int sandbox_cache_check(struct cache_holds *h);
/* Deletes caches that no run uses, the largest tenant's least recently used first, until the total
 * is at most room_bytes. Returns how many were deleted. */
unsigned sandbox_cache_trim(int dir, uint64_t room_bytes);
/* Deletes the first cache in that order. Returns false if there is no idle cache to delete. */
bool sandbox_cache_drop_one(int dir);
/* The total size of all caches. */
uint64_t sandbox_cache_bytes(int dir);
/* Deletes caches that are older than age_ms, over the size limit or hidden by
 * sandbox_cache_forget(). Then describes the rest in w, as the member "caches" of the node's
 * inventory. */
void sandbox_cache_scan(int dir, uint64_t room_bytes, uint64_t age_ms, struct json_w *w);
/* Hides the cache "JOB/NAME", or all caches of "JOB", from later runs. This only renames files, so
 * the launcher may call it; the next inventory scan deletes them. */
void sandbox_cache_forget(int dir, const char *which);

/* ---- volumes (sys_volumes.c), seen as the host sees them ---- */

/* How the owners of a mount's files appear inside the sandbox. */
enum mount_ids {
    MOUNT_IDS_PLAIN, /* unmapped, as they are on disk */
    /* the ids that own layers on disk (from sandbox.uid_base on) are mapped to the slot's ids */
    MOUNT_IDS_ALL,
    MOUNT_IDS_ONE,  /* one user and one group on disk are mapped to the job's */
    MOUNT_IDS_HOST, /* 0 to 65535 on disk are the same numbers inside */
};
extern const char *const sandbox_mount_ids_names[MOUNT_IDS_HOST + 1];

struct volume_host {
    const char *data_dir;
    uint32_t storage_id;
    int userns;      /* any user namespace, to test whether a file system supports id mapping */
    bool shared_ids; /* no id mapping: all jobs run with the ids from storage_id on */
    bool is_runner;
};
/* Checks the volumes that `lines`, the configuration's section [volumes], defines. Describes each
 * in w, as the member "volumes" of the node's inventory. */
void sandbox_volume_scan(const char *lines, const struct volume_host *host, struct json_w *w);

/* ---- a volume's mounts (sys_volume_mounts.c) and its id (sys_volume_id.c) ---- */

enum { VOLUME_MOUNTS_BYTES = 192 * 1024, VOLUME_INODE_CAP = 48 };

struct volume_state {
    struct json_doc *record; /* what the node remembers of the volume; NULL: nothing */
    char id[17];             /* the same on the nodes that see the same directory; "": unknown */
    struct buf mounts;       /* a JSON array of the mount points above, at and below it */
    struct buf submounts;    /* of each mount below it: its point and its source, each with a NUL */
    char source[256];        /* the device or export that the directory is on */
    char inode[VOLUME_INODE_CAP]; /* see sandbox_volume_format_inode() */
    char tmpfs[17];               /* the id of the tmpfs that the directory is on, or "" */
    bool has_submounts;
    bool is_empty;
};
/* Initializes *ret with what the node remembers of the volume, including its last id. */
void sandbox_volume_recall(const struct volume *v, const char *data_dir, struct volume_state *ret);
void sandbox_volume_release(struct volume_state *state);
/* Lists the mounts of the volume, whose resolved path is `path`, in *state. Fails if one is missing
 * that the node remembers or that /etc/fstab has, or if jobs cannot be given one. */
int sandbox_volume_check_mounts(const struct volume *v, const char *path, const char *data_dir,
                                struct volume_state *state, struct err *e);
/* Sets state->id, after sandbox_volume_check_mounts(). */
void sandbox_volume_identify(const struct volume *v, const char *path, struct volume_state *state);
/* Writes the inode's number and time of birth, which tell an open directory from another one that
 * takes its path. */
void sandbox_volume_format_inode(int dir, char dst[VOLUME_INODE_CAP]);
/* Stores the id, the mounts and the inode that has data, if they have changed. */
int sandbox_volume_remember(const struct volume *v, const char *data_dir,
                            const struct volume_state *state, struct err *e);
/* Returns one of the "mounts" of a record or an entry of the inventory that lies above, at or below
 * `path`, and is now a plain directory; or NULL. */
const char *sandbox_volume_find_unmounted(const struct json *volume, const char *path);

/* ---- walking paths that a job or an image controls (sys_walk.c) ---- */

/* Opens `path` below `root` as O_PATH. Links are followed as if root were "/", and no other mount
 * is entered. With `make`, a missing directory is created with its parent's owner. Returns the
 * descriptor or -Exxx. */
int sandbox_walk_dir(int root, const char *path, bool make);
/* A job's permissions in a volume: those of root in `userns`, which apply only to files whose
 * owners it maps. If userns is -1, those of uid and gid without any capability. */
struct walk_rights {
    int userns;
    uint32_t uid, gid;
};
/* Like sandbox_walk_dir(), but enters the mounts below a volume, and has the permissions in
 * `rights` in place of the caller's (root's). -EACCES: they do not suffice. */
int sandbox_walk_dir_as(const struct walk_rights *rights, int root, const char *path, bool make);
/* Like sandbox_walk_dir(), for a volume with ids=host, where a job can be any user up to 65535.
 * Enters the mounts below it, and creates no directories. */
int sandbox_walk_dir_of_host(int root, const char *path);
/* Opens the parent directory of `path` with sandbox_walk_dir(). *ret_name is the last component. */
int sandbox_walk_above(int root, const char *path, const char **ret_name);
/* Does the directory have a subdirectory whose name begins with a dot? */
bool sandbox_walk_has_dot_dir(const char *path);
bool sandbox_walk_is_empty(int dir);
/* Changes the directory's owner if the directory is empty. Returns true if it did. */
bool sandbox_walk_give_empty(int dir, uint32_t uid, uint32_t gid);

/* ---- a run's attachments (disk, mounts and devices): gathered by the spawner (sys_attachments.c),
 * attached by the set-up process (sys_attach.c) ---- */

enum { ATTACHMENTS_PARTS_MAX = 2048 };

enum part_kind {
    PART_DATA,      /* a volume or a cache; uses fd */
    PART_DIRECTORY, /* a plain directory in place of a missing volume or cache */
    PART_MOUNT,     /* a host file or directory that a device needs; uses fd */
    PART_NODE,
    PART_LINK, /* a symbolic link to `source` */
};

struct attachments_part {
    enum part_kind kind;
    const char *at;
    const char *source;        /* path on the host; NULL for a cache */
    const char *below;         /* PART_DATA: subdirectory of the source; "": the source itself */
    const char *name;          /* for messages */
    const struct json *volume; /* a volume's entry in the inventory, or NULL */
    int fd;                    /* a detached mount, or -1 */
    enum mount_ids ids;
    uint32_t uid, gid; /* MOUNT_IDS_ONE: the owner on disk */
    dev_t device;
    bool read_only;
    bool no_read;   /* for PART_NODE only */
    bool no_exec;   /* for PART_MOUNT only */
    bool recursive; /* include the source's submounts */
    bool gives_top; /* if the mount's top directory is empty, the job's user becomes its owner */
};

/* The disk, mounts and devices of one run. The strings point into the spec and into `inventory`,
 * which this struct owns. */
struct attachments {
    struct json_doc *inventory;
    int disk; /* a detached mount; -1: the writable layer is a tmpfs */
    enum sandbox_caches caches;
    bool has_dev; /* the sandbox needs a /dev of its own */
    size_t len;
    struct attachments_part parts[ATTACHMENTS_PARTS_MAX];
};

/* Collects the disk, mounts and devices that job->spec asks for in a new job->attachments. -ENOSPC:
 * no space for the run's disk. -ENODEV: a volume or device is missing on this node. */
int sandbox_attachments_gather(struct sandbox_job *job, struct cache_holds *caches, struct err *e);
/* Closes all descriptors, including the disk unless the caller has taken it, and frees `o`. Accepts
 * NULL; returns NULL. */
struct attachments *sandbox_attachments_free(struct attachments *o);
/* Puts each mount, device node and link of job->attachments at its path. Runs in the set-up
 * process, as root, inside the sandbox's root. */
int sandbox_attachments_attach(const struct sandbox_job *job, struct err *e);
/* Makes the driver libraries of the run's devices usable in the image, in place of the hook
 * programs that the devices' CDI (Container Device Interface) files name. Runs after
 * sandbox_attachments_attach() has mounted the files, as root of the job's user namespace. */
int sandbox_driver_install(const struct sandbox_job *job, struct err *e);
/* The MOUNT_ATTR_… flags of a part's mount. */
uint64_t sandbox_attachments_flags(const struct attachments_part *p);

/* Checks whether the host's users could run a set-uid file that a job left in a volume. `lines` is
 * the section [volumes]. Returns -EPERM if so, and e names the first such volume. */
int sandbox_volume_check_exposed(const char *lines, struct err *e);

#endif
