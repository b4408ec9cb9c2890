/* tar_sparse - parses the map of a sparse file, which says where its stored content belongs.
 * Handles GNU's entries of type S, and GNU's three pax formats. Internal to image/. */
#ifndef AGENT_IMAGE_FORMATS_TAR_SPARSE_H
#define AGENT_IMAGE_FORMATS_TAR_SPARSE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/buf.h"
#include "common/err.h"
#include "common/str.h"

struct image_extent {
    uint64_t at, n;
};

enum { IMAGE_TAR_EXTENTS_MAX = 1 << 16 };

/* A sparse file's map (where its data lies between the holes), as parsed so far. Initialize it with
 * zeroes, and set a max for `extents`. */
struct image_sparse {
    struct buf extents; /* struct image_extent: ascending, not overlapping, none empty */
    struct str name;    /* GNU.sparse.name: a slice of the pax header */
    uint64_t size;      /* the file's size, including holes */
    uint64_t blocks;    /* the declared number of (offset, length) pairs */
    uint64_t numbers;   /* offsets and lengths read so far */
    uint64_t at;        /* the offset of the current pair */
    uint64_t stored;    /* the sum of the extents' lengths */
    uint64_t number;    /* the decimal number being read */
    unsigned digits;    /* digits of `number` read so far */
    bool said;          /* the entry has sparse records, so it is a sparse file */
    bool has_size, has_blocks;
    uint8_t version; /* of GNU's sparse format in pax records: major * 2 + minor */
};

void image_sparse_reset(struct image_sparse *s);
/* Handles the pax record with the key GNU.sparse.`what`. */
int image_sparse_pax(struct image_sparse *s, struct str what, struct str value, struct err *e);
/* Says whether a sparse map must still be read after the entry's header. Returns 1 for GNU's sparse
 * format 1.0, whose map precedes the content; otherwise 0 or -Exxx. */
int image_sparse_begin(const struct image_sparse *s, struct err *e);
/* Parses one block of a format 1.0 map. Returns 1 if another block follows, 0 if not, or -Exxx. */
int image_sparse_text(struct image_sparse *s, const uint8_t block[512], struct err *e);
/* Parses the n (offset, length) fields at p: 4 in a GNU tar header of type S (sparse), 21 in a
 * continuation block. Returns 1 if the flag after them announces another block, 0 if not, or -Exxx.
 */
int image_sparse_gnu(struct image_sparse *s, const uint8_t *p, size_t n, struct err *e);
/* Checks that the complete map is consistent and matches `stored` bytes of content. */
int image_sparse_check(const struct image_sparse *s, uint64_t stored, struct err *e);

#endif
