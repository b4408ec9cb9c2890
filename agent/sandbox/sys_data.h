/*
 * sys_data - what the files share that give a run its disk, volumes, caches and devices. DATA.md
 * draws the way; none of this runs in the launcher's own process, since all of it may wait.
 */
#ifndef AGENT_SANDBOX_SYS_DATA_H
#define AGENT_SANDBOX_SYS_DATA_H

#include "agent/sandbox/data/sandbox_ext4.h"
#include "agent/sandbox/sys_sandbox.h"
#include "common/json.h"

/* ---- file systems in files (sys_disk.c) ---- */

/* Allocates the whole of an empty file and writes an empty ext4 into it. -ENOSPC, -Exxx. */
int sandbox_disk_format(int file, const struct ext4_shape *shape, uint32_t owner, struct err *e);
/* A detached mount of the ext4 in that file, or -Exxx. The mount holds a loop device, and that
 * holds the file's open description; both go with the last mount. `durable`: what is written to it
 * shall outlive a clean end. */
int sandbox_disk_mount(int file, bool durable, struct err *e);
/* One more mount of a file that a loop device holds already; -ENXIO: none does (any more). The
 * caller's working directory has sysfs at "sys". */
int sandbox_disk_mount_again(int file, const char *name, struct err *e);
/* A run's own disk, in a file without a name in `dir`: its detached mount, or -Exxx (-ENOSPC). */
int sandbox_disk_make(int dir, const struct ext4_shape *shape, uint32_t owner, struct err *e);
/* Closes a run's disk without writing what is dirty, and waits until its file is freed. Returns -1;
 * -1 is fine. */
int sandbox_disk_end(int mount);
/* Can runs have disks in `dir`? -Exxx with the reason. */
int sandbox_disk_try(int dir, struct err *e);
/* Bytes of the files without a name that loop devices hold below this path. The caller's working
 * directory has sysfs at "sys". */
uint64_t sandbox_disk_live_bytes(const char *path);

/* ---- caches (sys_caches.c): files "JOB+NAME" in the directory of disks ---- */

enum { CACHE_NAME_CAP = 2 * NEEDS_NAME_CAP, CACHES_HELD_MAX = 2 * NEEDS_MOUNTS_MAX };

/* The caches that a spawner has mounted: those of its run, and for a minute those of earlier ones,
 * so that the next run finds their pages in memory. Zero it to begin. */
struct cache_holds {
    struct cache_hold {
        int file; /* locked while the run lives */
        int mount;
        uint64_t until_ms; /* the monotonic clock; 0: the run uses it */
    } v[CACHES_HELD_MAX];
    size_t len;
};

struct cache_order {
    const char *job, *name;
    uint64_t bytes;
    uint32_t owner;      /* of a new one's root directory */
    uint64_t room_bytes; /* what all caches may take, this one included */
};
/* Mounts the cache, which is made when there is none or none that can be trusted. Returns a
 * detached mount that stays h's, or -Exxx (-ENOSPC: there is no room for it). */
int sandbox_cache_open(int dir, const struct cache_order *o, struct cache_holds *h, bool *ret_made,
                       struct err *e);
/* The run is over: its caches are held for a minute more. */
void sandbox_cache_rest(struct cache_holds *h);
/* Lets go of caches whose minute is over or that were dropped. Returns the milliseconds until the
 * next look, or -1. */
int sandbox_cache_check(struct cache_holds *h);
/* Drops caches that no run uses, the longest unused first, until all take at most room_bytes.
 * Returns how many went. */
unsigned sandbox_cache_trim(int dir, uint64_t room_bytes);
/* Drops the longest unused one; false: runs use all that there are. */
bool sandbox_cache_drop_one(int dir);
/* Bytes of all caches. */
uint64_t sandbox_cache_bytes(int dir);
/* Drops what is too old, too much or forgotten; then writes the inventory's member "caches". */
void sandbox_cache_scan(int dir, uint64_t room_bytes, uint64_t age_ms, struct json_w *w);
/* For the launcher: from here on no run finds "JOB/NAME", or any cache of "JOB". It only renames;
 * the next survey removes the files. */
void sandbox_cache_forget(int dir, const char *which);

/* ---- volumes (sys_volumes.c), seen as the host sees them ---- */

/* How the owners of a mount's files appear inside. */
enum mount_ids {
    MOUNT_IDS_PLAIN, /* as they are on disk */
    MOUNT_IDS_ALL,   /* the storage range is the slot's */
    MOUNT_IDS_ONE,   /* one user and one group on disk are the job's */
    MOUNT_IDS_HOST,  /* 0 to 65535 on disk are the same numbers inside */
};
extern const char *const sandbox_mount_ids_names[MOUNT_IDS_HOST + 1];

struct volume_host {
    const char *data_dir;
    uint32_t storage_id;
    int userns;      /* any map, to try whether a file system takes one */
    bool shared_ids; /* all jobs have the storage ids themselves */
};
/* Writes the inventory's member "volumes". */
void sandbox_volume_scan(const char *lines, const struct volume_host *host, struct json_w *w);

/* ---- paths that a job or an image has made (sys_walk.c) ---- */

/* Opens `path` below `root` as O_PATH. Links are followed as if root were "/", and no other mount
 * is entered. Directories that are missing are made, with the owner of the one that they are in.
 * The descriptor or -Exxx. */
int sandbox_walk_dir(int root, const char *path, bool make);
/* A job's rights in a volume: those of root in this user namespace, which count only for the files
 * that it maps; or, with userns -1, those of uid and gid without any capability. */
struct walk_rights {
    int userns;
    uint32_t uid, gid;
};
/* The same with these rights in place of the caller's, which are root's. -EACCES: they do not
 * suffice. */
int sandbox_walk_dir_as(const struct walk_rights *rights, int root, const char *path, bool make);
/* The same for a volume with ids=host, where a job can be any user up to 65535. Makes nothing. */
int sandbox_walk_dir_of_host(int root, const char *path);
/* sandbox_walk_dir() for the directory above the last part, which *ret_name points to. */
int sandbox_walk_above(int root, const char *path, const char **ret_name);
/* Does the directory hold another whose name begins with a dot? */
bool sandbox_walk_has_dot_dir(const char *path);
/* Gives the directory to this owner when nothing is in it. True: it did. */
bool sandbox_walk_give_empty(int dir, uint32_t uid, uint32_t gid);

/* ---- a run's outfit: gathered by the spawner (sys_attachments.c), attached by the set-up process
 * (sys_attach.c) ---- */

enum { ATTACHMENTS_PARTS_MAX = 2048 };

enum part_kind {
    PART_DATA,      /* a volume or a cache: fd */
    PART_DIRECTORY, /* stands for one that is not there */
    PART_MOUNT,     /* a file or directory of a device's: fd */
    PART_NODE,
    PART_LINK, /* to `source` */
};

struct attachments_part {
    enum part_kind kind;
    const char *at;
    const char *source; /* on the host; NULL: of a cache */
    const char *below;  /* PART_DATA: the directory in the source; "": the source itself */
    const char *name;   /* for messages */
    int fd;             /* a detached mount; -1 */
    enum mount_ids ids;
    uint32_t uid, gid; /* MOUNT_IDS_ONE: on disk */
    dev_t device;
    bool read_only;
    bool no_read;   /* PART_NODE */
    bool no_exec;   /* PART_MOUNT */
    bool recursive; /* PART_MOUNT: with the mounts below its source */
    bool gives_top; /* the job's user gets it while it is empty */
};

/* Its texts point into the spec and into the inventory, which it owns. */
struct attachments {
    struct json_doc *inventory;
    int disk; /* a detached mount; -1: the writable layer is memory */
    enum sandbox_caches caches;
    bool has_dev; /* it needs a /dev of its own */
    size_t len;
    struct attachments_part parts[ATTACHMENTS_PARTS_MAX];
};

/* Gathers what job->spec needs into a new job->outfit. -ENOSPC: there is no room for its disk;
 * -ENODEV: a volume or device is not here (any more). */
int sandbox_attachments_gather(struct sandbox_job *job, struct cache_holds *caches, struct err *e);
/* Closes all that it holds, a disk too unless that was taken out. NULL is fine; returns NULL. */
struct attachments *sandbox_attachments_free(struct attachments *o);
/* In the set-up process, as root in the sandbox's root: puts each part at its place. */
int sandbox_attachments_attach(const struct sandbox_job *job, struct err *e);
/* After that, as root of the job's user namespace: does what the devices' hooks would do
 * (sys_driver.c). */
int sandbox_driver_install(const struct sandbox_job *job, struct err *e);
/* The MOUNT_ATTR_… flags of a part's mount. */
uint64_t sandbox_attachments_flags(const struct attachments_part *p);

/* Could the host's users run a set-uid file that a job has left in one of these volumes (the lines
 * of [volumes])? -EPERM: e names the first such volume. */
int sandbox_volume_check_exposed(const char *lines, struct err *e);

#endif
