/*
 * ustar - writes the headers of tar archives. Pure. agent/image/tar.h reads archives.
 */
#ifndef COMMON_USTAR_H
#define COMMON_USTAR_H

#include <stdint.h>

#include "common/buf.h"
#include "common/str.h"

enum { USTAR_BLOCK = 512, USTAR_END = 2 * USTAR_BLOCK /* zero bytes at the end */ };
enum ustar_type { USTAR_FILE = '0', USTAR_HARD_LINK = '1', USTAR_LINK = '2', USTAR_DIR = '5' };

/* An extended attribute of a file that is a hard link, but has its content in the archive too, so
 * that any entry can be read alone. The value is the name of the file's first entry. */
#define USTAR_SAME_AS "user.agent.same_as"

/* One entry of an archive. */
struct ustar_entry {
    enum ustar_type type;
    struct str name;
    struct str link;    /* a link's target */
    struct str same_as; /* the value of USTAR_SAME_AS, or empty */
    uint32_t mode;
    uint16_t uid, gid;
    uint64_t size;
    uint64_t mtime_s;
};

/* Formats one header block. Names are truncated to 99 bytes; a size of 8 GiB or more is written
 * in base 256, an extension of GNU tar. */
void ustar_block(const struct ustar_entry *entry, char dst[USTAR_BLOCK]);
/* Appends the header block, preceded by a pax header if a name or the size does not fit in the
 * block. */
void ustar_head(const struct ustar_entry *entry, struct buf *out);
/* Returns the number of zero bytes that must follow content of this size. */
size_t ustar_padding(uint64_t size);
/* Does the symbolic link `name` lead to a place inside the archive, whatever its other links are
 * that pass this test? That needs a relative target in which no ".." follows a name. */
bool ustar_link_stays_inside(struct str name, struct str target);

#endif
