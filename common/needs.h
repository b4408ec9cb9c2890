/*
 * needs - what a job needs of a node beside processors and memory: volumes, caches, devices.
 *
 * Plain values without pointers. A job's document has them, placement judges nodes by them, and a
 * sandbox's spec carries the mounts. Pure.
 */
#ifndef COMMON_NEEDS_H
#define COMMON_NEEDS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/str.h"

enum {
    NEEDS_MOUNTS_MAX = 16,
    NEEDS_KINDS_MAX = 8,    /* kinds of devices: of one job, and of one node */
    NEEDS_DEVICES_MAX = 64, /* of one kind that a job may ask for */
    NEEDS_SERVICES_MAX = 8, /* of one job */
    NEEDS_API_PORT = 61002, /* of a run's own loopback; above the ports that clients get */
    NEEDS_NAME_CAP = STR_NAME_MAX + 1,
    NEEDS_PATH_CAP = 256,
    NEEDS_NAMES_CAP = 512,
};

/* A node that offers the service NAME has the capability "service.NAME". */
#define NEEDS_SERVICE "service."

/* The largest disk or cache: what an ext4 with 32-bit block numbers holds beside its tables. */
#define NEEDS_DISK_MAX (UINT64_C(15) << 40)
#define NEEDS_DISK_MIN (UINT64_C(1) << 20)

struct needs_mount {
    char name[NEEDS_NAME_CAP];
    char at[NEEDS_PATH_CAP];   /* in the sandbox: needs_place_problem() has nothing against it */
    char path[NEEDS_PATH_CAP]; /* below the volume, as needs_is_below() wants it; "": all of it */
    uint64_t cache_bytes;      /* 0: it is a volume */
    bool read_only;
    bool optional; /* where the volume is missing the job finds an empty directory */
};

/* A number of devices of a kind, or those of some names. */
struct needs_device {
    char kind[NEEDS_NAME_CAP];   /* "nvidia.com/gpu" */
    uint32_t count;              /* 0: by names */
    char names[NEEDS_NAMES_CAP]; /* with commas between; "all" is every device of the kind */
};

struct needs {
    size_t mounts_len;
    struct needs_mount mounts[NEEDS_MOUNTS_MAX];
    size_t devices_len;
    struct needs_device devices[NEEDS_KINDS_MAX];
};

/* n may be NULL. */
bool needs_has_cache(const struct needs *n);
/* Is it a relative path of plain parts: none empty, ".", ".." or with a control character? */
bool needs_is_below(struct str path);
/* Is the absolute path that directory, or below it? */
bool needs_path_within(struct str path, struct str dir);
/* Why no mount, and no folder of results, can be at this place of a sandbox; NULL: it can. */
const char *needs_place_problem(struct str at);
/* The same for the link to a secret, whose place may also begin with "~/". */
const char *needs_secret_place_problem(struct str at);
/* "vendor.example/class", and a device's name, as CDI spells them. */
bool needs_is_kind(struct str s);
bool needs_is_device(struct str s);

#endif
