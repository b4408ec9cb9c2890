/*
 * programs - finds out which processor features the programs of an image need.
 *
 * Pure. While a layer is unpacked, its ELF files (see elf.h), scripts, links and deletions are
 * recorded in the layer's *index* (not to be confused with an OCI index, a list of manifests). The
 * indexes of all layers yield the facts of an image without reading its files again. The image's
 * start program and all its libraries are located as exec and the dynamic linker would locate them:
 * through links, PATH, DT_RUNPATH and the usual directories. glibc-hwcaps directories are never
 * searched, because their files are chosen to suit the processor.
 *
 *   isa        the highest x86-64 level that any of those files declares. A hard filter.
 *   features   the instruction sets that occur anywhere in the image. Weak evidence: many libraries
 *              have code paths that are never taken, so only absence says much. If the start
 *              program is a script, every feature counts as present.
 *
 * An index is written by a process that has read hostile bytes, so its reader trusts nothing.
 */
#ifndef AGENT_IMAGE_PROGRAMS_H
#define AGENT_IMAGE_PROGRAMS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/image/formats/elf.h"
#include "agent/image/image.h"
#include "common/buf.h"
#include "common/err.h"
#include "common/json.h"
#include "common/str.h"

enum {
    IMAGE_INDEX_MAX = 4 * 1024 * 1024, /* bytes of a layer's index */
    IMAGE_INDEX_ENTRIES_MAX = 262144,  /* entries in all layers of an image */
    IMAGE_PROGRAMS_MAX = 16,
    IMAGE_PROGRAM_PATH_CAP = 128,
};

/* ---- a layer's index ---- */

/* Begins a layer's index, the list of its ELF files, scripts, links and deletions. out must be
 * empty, with a max of IMAGE_INDEX_MAX. All paths must be normalized and relative. If an entry does
 * not fit, image_index_end() marks the whole index as incomplete. */
void image_index_begin(struct buf *out);
void image_index_elf(struct buf *out, struct str path, const struct image_elf *elf);
void image_index_script(struct buf *out, struct str path, struct str interpreter);
void image_index_link(struct buf *out, struct str path, struct str target);
/* Records a hard link to another file of the layer. target must be normalized too. */
void image_index_hard_link(struct buf *out, struct str path, struct str target);
/* Records that the layer hides `path` in lower layers, or, if opaque, everything below `path`. */
void image_index_whiteout(struct buf *out, struct str path, bool opaque);
/* Records how many of the layer's entries have a user or group id that sandboxes do not have. */
void image_index_owners(struct buf *out, uint64_t entries);
void image_index_end(struct buf *out);

/* Returns the interpreter from the "#!" line in a file's first bytes, or an empty string if the
 * file is not a script. */
struct str image_script_interpreter(struct str head);

/* ---- an image's "facts": what its programs need from the processor ---- */

struct image_program {
    char path[IMAGE_PROGRAM_PATH_CAP];
    uint8_t isa;
};

struct image_programs {
    bool known; /* false: the scan has no result, so draw no conclusions */
    /* The program that the image starts is its Entrypoint, not its Cmd, so a job's command does not
     * replace it. */
    bool entrypoint;
    bool script;      /* the start program is a script */
    uint8_t isa;      /* x86-64 level that the start program needs, 1 to 4; 0: not declared */
    uint8_t features; /* bits of enum image_feature */
    char arch[16];    /* of the start program, "amd64"; "": unknown, or the image is an OCI index */
    /* For a multi-platform image (an OCI index), or an image for another architecture: its
     * platforms, and the position in them of the platform that the other fields describe. platform
     * == platforms.n means that none was scanned. */
    struct image_platforms platforms;
    uint8_t platform;
    uint32_t files;           /* ELF files in the image */
    uint64_t owners_replaced; /* files whose too high uid or gid became nobody (unpack.h) */
    struct image_elf_counts counts;
    /* Programs other than the start program that need more than x86-64-v1, in the order of their
     * layers. */
    struct image_program programs[IMAGE_PROGRAMS_MAX];
    size_t programs_len;
};

/* Works out what an image's programs need from the processor. `indexes` has each layer's list of
 * files (see image_index_begin()), the lowest layer first; an empty element means that the layer
 * has none. k0 and k1 are a random seed for a hash table. An unreadable index leaves
 * ret->known false. */
void image_programs_find(const struct str *indexes, size_t n, const struct image_config *config,
                         uint64_t k0, uint64_t k1, struct image_programs *ret);

/* Returns the x86-64 level that a run needs. program is the job's replacement for the start program
 * (the job's entrypoint, or its command if the image has no entrypoint), or empty if there is none.
 */
uint8_t image_programs_isa(const struct image_programs *p, struct str program);

/* Like image_programs_isa(), for a machine that runs the platform at position i of the OCI index.
 * Returns 0 if that platform was not scanned. i is ignored if the image is not an index. */
uint8_t image_programs_isa_of(const struct image_programs *p, size_t i, struct str program);

/* Returns true if the start program is a 32-bit program, which sandboxes do not run. */
bool image_programs_32_bit(const struct image_programs *p);

/* Writes the facts as one JSON object. It has "scanned", and if that is true also "arch",
 * "x86_64_level", "features", "script", "entrypoint" and "programs"; with brief, the last three are
 * omitted when false or empty. An OCI index adds "platforms" ("amd64/v3") and the scanned
 * "platform". "owners_replaced" appears if it is not 0. Without brief, "files" and "hits"
 * (instruction pattern counts) are added. */
void image_programs_write(struct json_w *w, const struct image_programs *p, bool brief);
/* Parses what image_programs_write() wrote; ret->known comes from "scanned". Returns 0 or -EINVAL.
 */
int image_programs_parse(const struct json *v, struct image_programs *ret, struct err *e);

#endif
