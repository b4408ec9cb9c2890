/* programs_internal - the reader of a layer's index, and the entries that it returns. For
 * programs*.c. */
#ifndef AGENT_IMAGE_FORMATS_PROGRAMS_INTERNAL_H
#define AGENT_IMAGE_FORMATS_PROGRAMS_INTERNAL_H

#include "agent/image/programs.h"
#include "common/cur.h"

/* These values are stored in index files and must not change. */
enum image_index_kind {
    IMAGE_INDEX_ELF = 1,
    IMAGE_INDEX_SCRIPT = 2,
    IMAGE_INDEX_LINK = 3,
    IMAGE_INDEX_HARD_LINK = 4,
    IMAGE_INDEX_WHITEOUT = 5,
    IMAGE_INDEX_OPAQUE = 6,
    /* A count for the whole layer (see `owners`), so it has no path. Release 0.2.0 cannot read it.
     */
    IMAGE_INDEX_OWNERS = 7,
};

/* One entry of a layer's index, the list of its ELF files, scripts, links and deletions. The
 * strings point into the index's bytes. */
struct image_index_entry {
    enum image_index_kind kind;
    struct str path;
    struct str target; /* a link's target, or a script's interpreter */
    struct str needed; /* ELF: length-prefixed library names, for image_index_needed() */
    uint16_t machine;
    uint8_t level;
    bool program;
    struct str interpreter, runpath;
    struct image_elf_counts counts;
    uint64_t owners; /* IMAGE_INDEX_OWNERS: files whose too high uid or gid became nobody */
};

struct image_index_reader {
    struct cur c;
};
/* Starts to read a layer's index. Returns -EBADMSG if the bytes are not an index, or if the index
 * is marked as incomplete. */
int image_index_open(struct image_index_reader *r, struct str index);
/* Returns 1 with the next entry in *ret, 0 at the end, or -EBADMSG. */
int image_index_next(struct image_index_reader *r, struct image_index_entry *ret);
/* Takes the next library name off *rest, which starts as entry->needed. Returns false at the end.
 */
bool image_index_needed(struct str *rest, struct str *ret);

#endif
