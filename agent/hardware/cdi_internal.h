/* What the files of the CDI reader and its tests share. */
#ifndef AGENT_HARDWARE_CDI_INTERNAL_H
#define AGENT_HARDWARE_CDI_INTERNAL_H

#include <stdbool.h>

#include "agent/hardware/cdi.h"
#include "common/map.h"

enum {
    CDI_NAME_CAP = HARDWARE_CDI_NAME_MAX + 1,
    CDI_PATH_CAP = HARDWARE_CDI_PATH_MAX + 1,
    CDI_SONAME_CAP = 256,
    /* Each directory may add one entry that only carries a problem. */
    CDI_TEXTS_MAX = HARDWARE_CDI_FILES_MAX + HARDWARE_CDI_DIRS_MAX,
};

/* Quotes a bounded part of a text from a file: for "%.*s". */
#define CDI_SHOWN(s) STR_ARG(str_slice((s), 0, 120))

struct cdi_text {
    char *path;
    size_t dir;      /* the place of its directory in the list */
    struct str text; /* the content; or, when it was refused, the reason */
    bool refused;
};

/* The texts are sorted by directory, then by name. */
struct hardware_cdi {
    size_t len;
    struct cdi_text texts[CDI_TEXTS_MAX];
};

/* ---- one file (cdi_file.c) ---- */

/* Parses a file and checks the names and types of all members, so that other code can rely on
 * them. -ENOMEM; after any other error e says what is wrong with the file. */
int hardware_cdi_parse(const struct cdi_text *t, struct json_doc **ret_doc, struct err *e);
/* Finds a member whatever the case of its letters, as Go does. A null counts as missing: NULL. */
const struct json *hardware_cdi_get(const struct json *object, const char *key);
/* Returns the text of a member, or an empty one. */
struct str hardware_cdi_text(const struct json *object, const char *key);
/* Returns a member that is a list, or an empty list. */
const struct json *hardware_cdi_list(const struct json *object, const char *key);
/* Copies the name of a device. -ENAMETOOLONG. */
int hardware_cdi_name(const struct json *device, char dst[CDI_NAME_CAP]);
/* Copies a path without empty parts and ".". Returns NULL, or what is wrong: "is not absolute". */
const char *hardware_cdi_path(struct str path, char dst[CDI_PATH_CAP]);
/* Returns the path that an element of deviceNodes has on the host. */
struct str hardware_cdi_node_host(const struct json *node);
bool hardware_cdi_has_control(struct str s);

/* ---- looks at the host (cdi_lookup.c) ---- */

struct cdi_lookup {
    char path[CDI_PATH_CAP];
    int error; /* of stat */
    uint32_t mode;
    uint64_t number;
    bool soname_asked;
    char soname[CDI_SONAME_CAP]; /* "": it has none */
};

/* Remembers each answer, so that all names of a device see the same host. */
struct cdi_lookups {
    const struct hardware_cdi_host *host;
    struct map seen;         /* from a path to its struct cdi_lookup */
    struct cdi_lookup spare; /* holds the answer that could not be remembered */
    int error;               /* -ENOMEM once an allocation has failed */
};

void hardware_cdi_lookups_init(struct cdi_lookups *l, const struct hardware_cdi_host *host);
void hardware_cdi_lookups_release(struct cdi_lookups *l);
/* Both take a clean path and never return NULL. The answer is valid until the next call. */
struct cdi_lookup *hardware_cdi_lookup(struct cdi_lookups *l, const char *path);
const char *hardware_cdi_lookup_soname(struct cdi_lookups *l, const char *path);

/* ---- ELF (cdi_soname.c) ---- */

struct cdi_bytes {
    /* Reads up to n bytes at an offset, and returns how many it got. */
    size_t (*read)(void *arg, uint64_t offset, void *dst, size_t n);
    void *arg;
};

/* Copies the SONAME of an ELF file into dst[cap]. -ENOENT: the bytes have none that fits, or are a
 * 32-bit library, which no job can load. */
int hardware_cdi_soname(const struct cdi_bytes *file, char *dst, size_t cap);

/* ---- counting (cdi_count.c) ---- */

/* One element of a file's "devices". */
struct cdi_name {
    char name[CDI_NAME_CAP];
    const struct cdi_text *file;
    const struct cdi_text *rival; /* another file of the same directory that has this name */
    const struct json *common;    /* the file's containerEdits, or NULL */
    const struct json *own;       /* its own containerEdits, or NULL */
    /* hardware_cdi_count() fills in the rest. */
    uint64_t *nodes; /* a sorted set; the caller frees it */
    size_t nodes_len;
    size_t first; /* the index of the first name of the same device */
    bool sum;     /* it stands for the devices that it contains */
    bool divided; /* it is a card whose slices have names too */
    bool dropped; /* a sum or a second name, with an edit that its devices lack */
};

/* A node in a set is its device number, or a hash of its path when it has none, and these marks. */
#define CDI_NODE_BY_PATH (UINT64_C(1) << 63)
#define CDI_NODE_OF_SLICE (UINT64_C(1) << 62)
uint64_t hardware_cdi_node_id(const struct json *node, struct cdi_lookups *looks);

/* Decides which names of one kind are the same device, and which are sums. -ENOMEM. */
int hardware_cdi_count(struct cdi_name *names, size_t len, struct cdi_lookups *looks);
bool hardware_cdi_sum_has(const struct cdi_name *sum, const struct cdi_name *device);

/* Returns the member of containerEdits ("env") in which the name has an element that none of the
 * sources has, or NULL. */
const char *hardware_cdi_lacking(const struct cdi_name *name, const struct cdi_name *const *sources,
                                 size_t len);

/* ---- devices that are the same card (cdi_cards.c) ---- */

struct cdi_card {
    struct str kind;
    char name[CDI_NAME_CAP];
    const char *listed_in; /* the setting that takes it out, or NULL */
    bool has_own;          /* its name has nodes beside the common ones of its file */
    bool slice;
    size_t nodes_len;
    uint64_t nodes[HARDWARE_CDI_NODES_MAX];
};

struct cdi_cards {
    size_t len;
    struct cdi_card v[HARDWARE_CDI_DEVICES_MAX];
};

/* Appends the device whose edits are those of `source`. The caller fills in `name`. */
struct cdi_card *hardware_cdi_cards_add(struct cdi_cards *c, struct str kind,
                                        const struct cdi_name *source, struct cdi_lookups *looks);
/* After the last device: removes the nodes that belong to a driver and not to a card. */
void hardware_cdi_cards_settle(struct cdi_cards *c);
/* Would two runs use the same hardware if one had each of the two devices? */
bool hardware_cdi_cards_overlap(const struct cdi_card *a, const struct cdi_card *b);

/* ---- what a device brings into a sandbox (cdi_edits.c, cdi_hooks.c) ---- */

struct cdi_pair {
    char from[CDI_PATH_CAP]; /* the host's path, or a link's target */
    char at[CDI_PATH_CAP];
    bool no_read, no_write;  /* of a node; a mount has only the second */
    bool no_exec, recursive; /* of a mount */
};

struct cdi_edits {
    struct err out;  /* the first reason why the device cannot be used */
    struct err over; /* the first limit that it is beyond */
    const char *warning;
    bool ldcache;     /* it has the hook update-ldcache */
    bool egl_profile; /* it has the hook update-application-profile */
    /* Of the hook enable-cuda-compat: the major version of the host's driver (0: there is no such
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

/* Fills *d with the common edits of the name's file, and then with its own. */
void hardware_cdi_edits(const struct cdi_name *name, struct cdi_lookups *looks,
                        struct cdi_edits *d);
/* Adds what the hooks of both lists of edits would do. Nodes and mounts are there already. */
void hardware_cdi_hooks(const struct json *const edits[2], struct cdi_lookups *looks,
                        struct cdi_edits *d);

/* Takes the device out. The first reason stays. */
__attribute__((format(printf, 2, 3))) void hardware_cdi_out(struct cdi_edits *d, const char *fmt,
                                                            ...);
/* Is there room for an element at this index? If not, the device is out. */
bool hardware_cdi_has_room(struct cdi_edits *d, size_t index, size_t max, const char *what);
/* hardware_cdi_path(); a wrong path takes the device out. */
bool hardware_cdi_clean(struct cdi_edits *d, const char *what, struct str path,
                        char dst[CDI_PATH_CAP]);
/* Returns the index of the pair at that place, or len. */
size_t hardware_cdi_find(const struct cdi_pair *pairs, size_t len, const char *at);
/* Adds a pair; it replaces an earlier one at the same place. */
void hardware_cdi_put(struct cdi_edits *d, struct cdi_pair *pairs, size_t *len, size_t max,
                      const char *what, const struct cdi_pair *p);
struct str hardware_cdi_base_name(struct str path);

#endif
