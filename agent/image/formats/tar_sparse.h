/*
 * tar_sparse - where the content of a sparse file belongs: GNU's own entries (type S) and its three
 * ways to say it in pax headers. Internal to image/.
 */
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

/* What was said so far. Zeroes, with a max for `extents`, are the beginning. */
struct image_sparse {
    struct buf extents; /* struct image_extent: in order, apart, none empty */
    struct str name;    /* GNU.sparse.name: a slice of the pax header */
    uint64_t size;      /* the file's, with its holes */
    uint64_t blocks;    /* pairs that were announced */
    uint64_t numbers;   /* of pairs, seen */
    uint64_t at;        /* the first of a pair */
    uint64_t stored;    /* the sum of the extents */
    uint64_t number;    /* being read */
    unsigned digits;    /* of it */
    bool said;          /* there was anything */
    bool has_size, has_blocks;
    uint8_t version; /* of the pax records: major * 2 + minor */
};

void image_sparse_reset(struct image_sparse *s);
/* A pax record whose key is GNU.sparse.`what`. */
int image_sparse_pax(struct image_sparse *s, struct str what, struct str value, struct err *e);
/* The entry's header was read. 1: it is version 1.0, whose map stands before the content. */
int image_sparse_begin(const struct image_sparse *s, struct err *e);
/* A block of that map: 1 when another one follows. */
int image_sparse_text(struct image_sparse *s, const uint8_t block[512], struct err *e);
/* The n places for extents at p, in a header of type S (4) or in a block behind it (21), and the
 * mark after them that another such block follows: 1. */
int image_sparse_gnu(struct image_sparse *s, const uint8_t *p, size_t n, struct err *e);
/* All was said: does it fit `stored` bytes of content? */
int image_sparse_check(const struct image_sparse *s, uint64_t stored, struct err *e);

#endif
