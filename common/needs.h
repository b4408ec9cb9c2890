/*
 * needs - what a job needs of a node besides processors and memory: volumes, caches, devices.
 *
 * These are plain values without pointers. They come from the job's document, placement filters
 * nodes by them, and a sandbox's spec carries the mounts. Pure.
 */
#ifndef COMMON_NEEDS_H
#define COMMON_NEEDS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/str.h"

enum {
    NEEDS_MOUNTS_MAX = 16,
    NEEDS_KINDS_MAX = 8,    /* most kinds of devices per job, and per node */
    NEEDS_DEVICES_MAX = 64, /* most devices of one kind that a job may request */
    NEEDS_SERVICES_MAX = 8, /* most services per job */
    /* The TCP port at which a run reaches the agent's API on its own loopback interface. It lies
     * above the ephemeral ports. */
    NEEDS_API_PORT = 61002,
    NEEDS_NAME_CAP = STR_NAME_MAX + 1,
    NEEDS_PATH_CAP = 256,
    NEEDS_NAMES_CAP = 512,
};

/* A node that offers the service NAME has the capability "service.NAME". */
#define NEEDS_SERVICE "service."

/* In place of a folder of results: the result is an image layer with all that the run has changed.
 * Only an install (`code.install`) has it. */
#define NEEDS_FILES_LAYER "/"

/* The largest disk or cache: what ext4 with 32-bit block numbers can hold besides its metadata. */
#define NEEDS_DISK_MAX (UINT64_C(15) << 40)
#define NEEDS_DISK_MIN (UINT64_C(1) << 20)
#define NEEDS_CACHE_DEFAULT (UINT64_C(1) << 30)
#define NEEDS_DISK_BYTES_A_FILE 16384 /* a disk has an inode for so many bytes */

struct needs_mount {
    char name[NEEDS_NAME_CAP];
    char at[NEEDS_PATH_CAP];   /* mount point in the sandbox; passes needs_place_problem() */
    char path[NEEDS_PATH_CAP]; /* subdirectory of the volume, passing needs_is_below(); "": all */
    uint64_t cache_bytes;      /* size of a cache; 0: the mount is a volume */
    bool read_only;
    bool optional; /* if the volume is missing, the job gets an empty directory */
};

/* A request for devices of one kind, by count or by name. */
struct needs_device {
    char kind[NEEDS_NAME_CAP];   /* "nvidia.com/gpu" */
    uint32_t count;              /* 0: `names` selects the devices */
    char names[NEEDS_NAMES_CAP]; /* comma-separated; "all" is every device of the kind */
};

struct needs {
    size_t mounts_len;
    struct needs_mount mounts[NEEDS_MOUNTS_MAX];
    size_t devices_len;
    struct needs_device devices[NEEDS_KINDS_MAX];
};

/* Is any of the mounts a cache? n may be NULL. */
bool needs_has_cache(const struct needs *n);
/* Is this a relative path in which no component is empty, ".", ".." or has a control character? */
bool needs_is_below(struct str path);
/* Is the absolute path equal to dir, or below it? */
bool needs_path_within(struct str path, struct str dir);
/* Checks a path in a sandbox as a mount point or a folder of results. Returns the reason why it is
 * not allowed, or NULL. */
const char *needs_place_problem(struct str at);
/* Like needs_place_problem(), for the path in a sandbox at which a link to a secret is placed. That
 * path may also begin with "~/". */
const char *needs_secret_place_problem(struct str at);
/* Is s valid in the Container Device Interface (CDI) as a device kind ("vendor.example/class"), or
 * as a device name? */
bool needs_is_kind(struct str s);
bool needs_is_device(struct str s);

#endif
