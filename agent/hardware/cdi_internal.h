/* Declarations shared by the files of the CDI reader and its tests. */
#ifndef AGENT_HARDWARE_CDI_INTERNAL_H
#define AGENT_HARDWARE_CDI_INTERNAL_H

#include <stdbool.h>

#include "agent/hardware/cdi.h"
#include "common/map.h"

enum {
    CDI_NAME_CAP = HARDWARE_CDI_NAME_MAX + 1,
    CDI_PATH_CAP = HARDWARE_CDI_PATH_MAX + 1,
    CDI_SONAME_CAP = 256,
    /* One entry per file, plus one per directory for a problem with the directory itself. */
    CDI_TEXTS_MAX = HARDWARE_CDI_FILES_MAX + HARDWARE_CDI_DIRS_MAX,
};

/* The arguments for "%.*s" that quote at most 120 bytes of a text from a file. */
#define CDI_SHOWN(s) STR_ARG(str_slice((s), 0, 120))

struct cdi_text {
    char *path;
    size_t dir;      /* the position of its directory in the list of directories */
    struct str text; /* the file's content, or the reason why it was refused */
    bool refused;
};

/* The texts are sorted by directory, then by name. */
struct hardware_cdi {
    size_t len;
    struct cdi_text texts[CDI_TEXTS_MAX];
};

/* ---- one file (cdi_file.c) ---- */

/* Parses a CDI file as JSON or YAML, and checks the names and types of all JSON members, so that
 * other code can rely on them. After any error other than e says what is wrong with the file. */
int hardware_cdi_parse(const struct cdi_text *t, struct json_doc **ret_doc, struct err *e);
/* Finds a member case-insensitively, as Go's JSON decoder does. Returns NULL if it is missing or
 * null. */
const struct json *hardware_cdi_get(const struct json *object, const char *key);
/* Returns the text of a member, or an empty one. */
struct str hardware_cdi_text(const struct json *object, const char *key);
/* Returns a member that is a list, or an empty list. */
const struct json *hardware_cdi_list(const struct json *object, const char *key);
/* Copies the name of a device. Returns 0 or -ENAMETOOLONG. */
int hardware_cdi_name(const struct json *device, char dst[CDI_NAME_CAP]);
/* Copies a path without its empty and "." components. Returns NULL on success, or else a phrase
 * such as "is not absolute". */
const char *hardware_cdi_path(struct str path, char dst[CDI_PATH_CAP]);
/* Returns the path that an element of deviceNodes has on the host. */
struct str hardware_cdi_node_host(const struct json *node);

/* ---- cached queries about the host's files (cdi_lookup.c) ---- */

struct cdi_lookup {
    char path[CDI_PATH_CAP];
    int error; /* the result of stat: 0 or -Exxx */
    uint32_t mode;
    uint64_t number;
    bool soname_asked;
    char soname[CDI_SONAME_CAP]; /* "": the file has no SONAME */
};

/* A cache of what the host says about paths. With it, all names of a device see the same state of
 * the host. */
struct cdi_lookups {
    const struct hardware_cdi_host *host;
    struct map seen;         /* from a path to its struct cdi_lookup */
    struct cdi_lookup spare; /* holds a result that could not be cached */
};

void hardware_cdi_lookups_init(struct cdi_lookups *l, const struct hardware_cdi_host *host);
void hardware_cdi_lookups_release(struct cdi_lookups *l);
/* Return the stat() result of a host path, and the SONAME of the library there. Both take a
 * normalized path and never return NULL. The result is valid until the next call. */
struct cdi_lookup *hardware_cdi_lookup(struct cdi_lookups *l, const char *path);
const char *hardware_cdi_lookup_soname(struct cdi_lookups *l, const char *path);

/* ---- ELF (cdi_soname.c) ---- */

struct cdi_bytes {
    /* Reads up to n bytes at an offset, and returns how many it got. */
    size_t (*read)(void *arg, uint64_t offset, void *dst, size_t n);
    void *arg;
};

/* Copies the SONAME of an ELF file into dst[cap]. Returns -ENOENT if there is none, if it is too
 * long, or if the file is a 32-bit library, which no job can load. */
int hardware_cdi_soname(const struct cdi_bytes *file, char *dst, size_t cap);

/* ---- which names in the CDI files stand for which devices (cdi_count.c) ---- */

/* One element of a CDI file's "devices": a name, and its containerEdits (the device nodes, mounts,
 * variables and hooks that a container gets with it). */
struct cdi_name {
    char name[CDI_NAME_CAP];
    const struct cdi_text *file;
    const struct cdi_text *rival; /* another file of the same directory that has this name */
    const struct json *common;    /* the file's containerEdits, or NULL */
    const struct json *own;       /* this name's own containerEdits, or NULL */
    /* hardware_cdi_count() fills in the rest. */
    uint64_t *nodes; /* sorted ids of its device nodes (/dev files); the caller frees them */
    size_t nodes_len;
    size_t first; /* the index of the first name that stands for the same device */
    bool sum;     /* the name stands for a group of devices, like "all" */
    bool divided; /* a GPU whose partitions (NVIDIA MIG "slices") are listed as devices too */
    /* The name is left out of the report: it is a group or an alias, and asks for a mount, variable
     * or other containerEdits entry that the devices it stands for lack. */
    bool dropped;
};

/* The id of a device node is its device number, or a hash of its path (CDI_NODE_BY_PATH) if it has
 * no number. CDI_NODE_OF_SLICE marks a node in /dev/nvidia-caps, which belongs to a partition of a
 * GPU. */
#define CDI_NODE_BY_PATH (UINT64_C(1) << 63)
#define CDI_NODE_OF_SLICE (UINT64_C(1) << 62)
uint64_t hardware_cdi_node_id(const struct json *node, struct cdi_lookups *looks);

/* Decides which names of one kind (such as "nvidia.com/gpu") are the same device, and which stand
 * for groups of devices. Sets `nodes`, `first`, `sum` and `divided` in each. */
void hardware_cdi_count(struct cdi_name *names, size_t len, struct cdi_lookups *looks);
bool hardware_cdi_sum_has(const struct cdi_name *sum, const struct cdi_name *device);

/* Checks whether the containerEdits of `name` have an entry (a device node, mount, variable, …)
 * that none of the `sources` has. Returns the name of the list with that entry (such as "env"), or
 * NULL. */
const char *hardware_cdi_lacking(const struct cdi_name *name, const struct cdi_name *const *sources,
                                 size_t len);

/* ---- devices that are the same physical card (cdi_cards.c) ---- */

struct cdi_card {
    struct str kind;
    char name[CDI_NAME_CAP];
    const char *listed_in; /* the setting that disables the device, or NULL */
    bool has_own;          /* it has device nodes besides those common to its whole CDI file */
    bool slice;
    size_t nodes_len;
    uint64_t nodes[HARDWARE_CDI_NODES_MAX];
};

struct cdi_cards {
    size_t len;
    struct cdi_card v[HARDWARE_CDI_DEVICES_MAX];
};

/* Appends a device with the device nodes that the name `source` lists, and returns it. The caller
 * fills in its `name`. */
struct cdi_card *hardware_cdi_cards_add(struct cdi_cards *c, struct str kind,
                                        const struct cdi_name *source, struct cdi_lookups *looks);
/* Removes the device nodes that belong to a driver, not to one card, from all devices. Call it
 * after the last device was added. */
void hardware_cdi_cards_settle(struct cdi_cards *c);
/* Returns true if the two devices share hardware, so that two runs must not hold one each. */
bool hardware_cdi_cards_overlap(const struct cdi_card *a, const struct cdi_card *b);

/* ---- what a device adds to a sandbox (cdi_edits.c, cdi_hooks.c) ---- */

struct cdi_pair {
    char from[CDI_PATH_CAP]; /* the host's path, or a link's target */
    char at[CDI_PATH_CAP];
    bool no_read, no_write;  /* for a device node; a mount uses only no_write */
    bool no_exec, recursive; /* for a mount */
};

struct cdi_edits {
    struct err out;  /* the first reason why the device cannot be used */
    struct err over; /* the first HARDWARE_CDI_*_MAX limit that the device exceeds */
    const char *warning;
    bool ldcache;     /* the device has the hook update-ldcache */
    bool egl_profile; /* the device has the hook update-application-profile */
    /* From the hook enable-cuda-compat: the major version of the host's driver (0: there is no such
     * hook), and the image's folder of compatibility libraries. */
    uint64_t driver_major;
    char compat[CDI_PATH_CAP];
    size_t nodes_len, mounts_len, links_len, env_len, folders_len, libraries_len;
    struct cdi_pair nodes[HARDWARE_CDI_NODES_MAX];
    struct cdi_pair mounts[HARDWARE_CDI_MOUNTS_MAX];
    struct cdi_pair links[HARDWARE_CDI_LINKS_MAX];
    struct str env[HARDWARE_CDI_ENV_MAX];
    char folders[HARDWARE_CDI_FOLDERS_MAX][CDI_PATH_CAP];
    /* `at` is a name that programs load, and `from` the library's path in the sandbox. */
    struct cdi_pair libraries[HARDWARE_CDI_LIBRARIES_MAX];
};

/* Fills *d with what the device adds to a sandbox: first from the containerEdits of the name's
 * whole file, then from the name's own. */
void hardware_cdi_edits(const struct cdi_name *name, struct cdi_lookups *looks,
                        struct cdi_edits *d);
/* Adds to *d the links, libraries and flags that the hooks stand for. edits[0] is the file's
 * containerEdits and edits[1] the device's. *d must already have the device nodes and mounts. */
void hardware_cdi_hooks(const struct json *const edits[2], struct cdi_lookups *looks,
                        struct cdi_edits *d);

/* Marks the device as unusable, with this reason. Only the first reason is kept. */
__attribute__((format(printf, 2, 3))) void hardware_cdi_out(struct cdi_edits *d, const char *fmt,
                                                            ...);
/* Returns true if index is below max. Otherwise marks the device as unusable, for having too many
 * of `what`. */
bool hardware_cdi_has_room(struct cdi_edits *d, size_t index, size_t max, const char *what);
/* Like hardware_cdi_path(), but an invalid path marks the device as unusable and returns false. */
bool hardware_cdi_clean(struct cdi_edits *d, const char *what, struct str path,
                        char dst[CDI_PATH_CAP]);
/* Returns the index of the pair with this `at` path, or len if there is none. */
size_t hardware_cdi_find(const struct cdi_pair *pairs, size_t len, const char *at);
/* Adds a pair, replacing an earlier pair with the same `at` path. */
void hardware_cdi_put(struct cdi_edits *d, struct cdi_pair *pairs, size_t *len, size_t max,
                      const char *what, const struct cdi_pair *p);

#endif
