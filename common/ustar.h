/*
 * ustar - the headers of a tar archive that we write. Pure. agent/image/tar.h reads archives.
 */
#ifndef COMMON_USTAR_H
#define COMMON_USTAR_H

#include <stdint.h>

#include "common/buf.h"
#include "common/str.h"

enum { USTAR_BLOCK = 512, USTAR_END = 2 * USTAR_BLOCK /* zeroes, behind the last entry */ };
enum ustar_type { USTAR_FILE = '0', USTAR_LINK = '2', USTAR_DIR = '5' };

/* Its owner is always 0:0. */
struct ustar_entry {
    enum ustar_type type;
    struct str name;
    struct str link; /* of USTAR_LINK */
    uint32_t mode;
    uint64_t size;
    uint64_t mtime_s;
};

/* One block. Names are cut at 99 bytes; a size of 8 GiB or more becomes 0. */
void ustar_block(const struct ustar_entry *entry, char dst[USTAR_BLOCK]);
/* Appends the block, behind a pax header with what it has no room for. */
void ustar_head(const struct ustar_entry *entry, struct buf *out);
/* How many zeroes follow content of this size. */
size_t ustar_padding(uint64_t size);

#endif
