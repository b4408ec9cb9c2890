/*
 * tar - a strict reader of tar streams: ustar, pax and GNU's long names. Pure: the caller feeds
 * bytes and takes one event at a time, as with http1.h.
 *
 * Hostile layers exploit differences between tar readers, so anything that two readers could
 * interpret differently is rejected: a size on an entry without content, NUL inside names, names
 * from both pax and GNU headers, global headers that change entries, unknown types, sparse files
 * whose map does not match their content, headers of the star program, and bad numbers. These are
 * accepted because real tools write them: an archive without its end marker, a last file without
 * its padding, and data after the end marker.
 */
#ifndef AGENT_IMAGE_TAR_H
#define AGENT_IMAGE_TAR_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/err.h"
#include "common/str.h"

enum {
    IMAGE_TAR_PATH_MAX = 4096,        /* bytes of a name or link target */
    IMAGE_TAR_HEADERS_MAX = 1 << 20,  /* bytes of one entry's pax header */
    IMAGE_TAR_XATTRS_MAX = 128,       /* extended attributes of one entry */
    IMAGE_TAR_XATTR_SIZE_MAX = 65536, /* the kernel's XATTR_SIZE_MAX */
    IMAGE_TAR_XATTR_NAME_MAX = 255,
};

enum image_tar_type {
    IMAGE_TAR_FILE,
    IMAGE_TAR_HARDLINK,
    IMAGE_TAR_SYMLINK,
    IMAGE_TAR_CHAR,
    IMAGE_TAR_BLOCK,
    IMAGE_TAR_DIR,
    IMAGE_TAR_FIFO,
};

struct image_tar_xattr {
    struct str name;
    struct str value;
};

struct image_tar_entry {
    enum image_tar_type type;
    struct str path; /* as in the archive; NUL-terminated, not empty, with no NUL inside */
    struct str link; /* a link's target, in the same form; empty for other types */
    uint32_t mode;   /* permission bits, at most 07777 */
    uint64_t uid, gid;
    uint64_t size;   /* the file's size including holes; 0 for other types */
    uint64_t stored; /* bytes of content that follow: less than `size` for a sparse file */
    uint64_t at;     /* file offset of the latest IMAGE_TAR_DATA */
    int64_t mtime_s;
    uint32_t mtime_ns;
    const struct image_tar_xattr *xattrs;
    size_t xattrs_len;
};

enum image_tar_event { IMAGE_TAR_MORE, IMAGE_TAR_ENTRY, IMAGE_TAR_DATA, IMAGE_TAR_END };

struct image_tar;

struct image_tar *image_tar_new(void);
struct image_tar *image_tar_free(struct image_tar *t);

/* Consumes up to n bytes at p. Sets *ret_used and returns an enum image_tar_event: IMAGE_TAR_MORE
 * all bytes were consumed without an event; IMAGE_TAR_ENTRY image_tar_entry() is complete; its
 * content follows as DATA; IMAGE_TAR_DATA *ret_data is a slice of the caller's bytes; IMAGE_TAR_END
 * the end marker; everything after it is to be ignored. Errors are -EBADMSG (malformed), -ENOTSUP,
 * -E2BIG; later calls then fail too. */
int image_tar_feed(struct image_tar *t, const char *p, size_t n, size_t *ret_used,
                   struct str *ret_data, struct err *e);
/* Call at the end of the stream. Returns 0, or -EBADMSG if it ended in the middle of an entry. */
int image_tar_finish(struct image_tar *t, struct err *e);
/* Returns the current entry. It is valid from IMAGE_TAR_ENTRY until the first image_tar_feed()
 * after the entry's content. */
const struct image_tar_entry *image_tar_entry(const struct image_tar *t);

static inline void image_tar_cleanup(struct image_tar **t)
{
    *t = image_tar_free(*t);
}
#define AUTO_IMAGE_TAR __attribute__((cleanup(image_tar_cleanup)))

#endif
