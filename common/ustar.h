/*
 * ustar - writes the headers of tar archives. Pure. agent/image/tar.h reads archives.
 */
#ifndef COMMON_USTAR_H
#define COMMON_USTAR_H

#include <stdint.h>

#include "common/buf.h"
#include "common/str.h"

enum { USTAR_BLOCK = 512, USTAR_END = 2 * USTAR_BLOCK /* zero bytes at the end */ };
enum ustar_type { USTAR_FILE = '0', USTAR_LINK = '2', USTAR_DIR = '5' };

/* One entry of an archive. */
struct ustar_entry {
    enum ustar_type type;
    struct str name;
    struct str link; /* the link's target, for USTAR_LINK */
    uint32_t mode;
    uint16_t uid, gid;
    uint64_t size;
    uint64_t mtime_s;
};

/* Formats one header block. Names are truncated to 99 bytes; a size of 8 GiB or more becomes 0. */
void ustar_block(const struct ustar_entry *entry, char dst[USTAR_BLOCK]);
/* Appends the header block, preceded by a pax header if a name or the size does not fit in the
 * block. */
void ustar_head(const struct ustar_entry *entry, struct buf *out);
/* Returns the number of zero bytes that must follow content of this size. */
size_t ustar_padding(uint64_t size);

#endif
