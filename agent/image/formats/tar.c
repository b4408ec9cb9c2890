/*
 * The state machine of the tar reader. x, g, L and K are the types of extended headers.
 *
 *            512 bytes            its content             its padding
 *   HEADER ──────────► (x g L K) ─────────► META ───────────────────► HEADER
 *     │ └────────────► an entry ──────────► DATA ──► PAD ───────────► HEADER
 *     │                 └ (sparse) ► MAP ──►┘
 *     └─ two blocks of zeroes ► ENDED
 *
 * The reader waits for bytes in every state but ENDED and FAILED.
 */
#include "agent/image/tar.h"

#include <errno.h>
#include <string.h>

#include "agent/image/formats/tar_pax.h"
#include "common/buf.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/num.h"

enum { BLOCK = 512 };

enum tar_state { TAR_HEADER, TAR_META, TAR_MAP, TAR_DATA, TAR_PAD, TAR_ENDED, TAR_FAILED };

struct image_tar {
    enum tar_state state;
    uint8_t block[BLOCK];
    size_t have;
    bool zero_seen; /* the last block was all zeroes */

    char meta_type; /* the type of the extended header in TAR_META: 'x', 'g', 'L' or 'K' */
    uint64_t left;  /* content bytes that remain in TAR_META or TAR_DATA */
    size_t pad;     /* padding bytes after that content */
    struct buf meta;

    /* The extended headers that preceded the entry's own header. */
    bool has_pax, has_gnu_path, has_gnu_link;
    struct buf pax_bytes; /* the pax header's bytes, which `pax` points into */
    struct image_pax pax;
    struct image_sparse sparse;
    struct buf path, link; /* entry.path and entry.link point into these */
    struct image_tar_entry entry;
    size_t extent;     /* the index of the sparse file's next run of data in sparse.extents */
    uint64_t at, part; /* the file offset of the next data, and the bytes up to the next hole */
};

struct image_tar *image_tar_new(void)
{
    struct image_tar *t = mem_zalloc(sizeof(*t));
    buf_init(&t->meta, IMAGE_TAR_HEADERS_MAX);
    buf_init(&t->pax_bytes, IMAGE_TAR_HEADERS_MAX);
    buf_init(&t->sparse.extents, IMAGE_TAR_EXTENTS_MAX * sizeof(struct image_extent));
    buf_init(&t->path, IMAGE_TAR_PATH_MAX);
    buf_init(&t->link, IMAGE_TAR_PATH_MAX);
    return t;
}

struct image_tar *image_tar_free(struct image_tar *t)
{
    if (t != NULL) {
        buf_release(&t->meta);
        buf_release(&t->pax_bytes);
        buf_release(&t->sparse.extents);
        buf_release(&t->path);
        buf_release(&t->link);
        mem_free(t);
    }
    return NULL;
}

const struct image_tar_entry *image_tar_entry(const struct image_tar *t)
{
    return &t->entry;
}

static int bad(struct err *e, const char *what)
{
    return err_say(e, -EBADMSG, "tar: %s", what);
}

static void forget_overlay(struct image_tar *t)
{
    t->has_pax = t->has_gnu_path = t->has_gnu_link = false;
    memset(&t->pax, 0, sizeof(t->pax));
    image_sparse_reset(&t->sparse);
    buf_reset(&t->pax_bytes);
    buf_reset(&t->path);
    buf_reset(&t->link);
}

static bool all_zero(const uint8_t *p, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        if (p[i] != 0) {
            return false;
        }
    }
    return true;
}

/* Returns true if the header's checksum is right. Old tar programs summed the bytes as signed, so
 * both sums are accepted. */
static bool checksum_ok(const uint8_t b[BLOCK])
{
    int64_t want = 0;
    if (image_tar_number(b + 148, 8, &want) < 0) {
        return false;
    }
    int64_t plain = 0;
    int64_t with_sign = 0;
    for (size_t i = 0; i < BLOCK; i++) {
        uint8_t c = i >= 148 && i < 156 ? ' ' : b[i];
        plain += c;
        with_sign += c >= 128 ? (int)c - 256 : (int)c;
    }
    return want == plain || want == with_sign;
}

/* Returns the text in a header field of n bytes. It ends at a NUL, or fills the field. */
static struct str text_field(const uint8_t *p, size_t n)
{
    const uint8_t *nul = memchr(p, 0, n);
    return (struct str){ (const char *)p, nul == NULL ? n : (size_t)(nul - p) };
}

static int take_names(struct image_tar *t, bool ustar, struct err *e)
{
    struct image_pax *pax = &t->pax;
    if ((t->has_gnu_path && (pax->has_path || t->sparse.name.n > 0)) ||
        (t->has_gnu_link && pax->has_link)) {
        return bad(e, "an entry has its name from a pax and from a GNU header");
    }
    if (t->sparse.name.n > 0 || pax->has_path) {
        buf_reset(&t->path);
        buf_addstr(&t->path, t->sparse.name.n > 0 ? t->sparse.name : pax->path);
    } else if (!t->has_gnu_path) {
        buf_reset(&t->path);
        struct str prefix = text_field(t->block + 345, 155);
        if (ustar && prefix.n > 0) {
            buf_addstr(&t->path, prefix);
            if (prefix.p[prefix.n - 1] != '/') {
                buf_addc(&t->path, '/');
            }
        }
        buf_addstr(&t->path, text_field(t->block, 100));
    }
    if (pax->has_link) {
        buf_reset(&t->link);
        buf_addstr(&t->link, pax->link);
    } else if (!t->has_gnu_link) {
        buf_reset(&t->link);
        buf_addstr(&t->link, text_field(t->block + 157, 100));
    }
    if (buf_error(&t->path) != 0 || buf_error(&t->link) != 0) {
        return err_say(e, -E2BIG, "tar: a name is too long");
    }
    return t->path.len > 0 ? 0 : bad(e, "an entry without a name");
}

static int take_numbers(struct image_tar *t, struct err *e)
{
    const struct image_pax *pax = &t->pax;
    int64_t mode = 0;
    int64_t uid = 0;
    int64_t gid = 0;
    int64_t size = 0;
    int64_t mtime = 0;
    if (image_tar_number(t->block + 100, 8, &mode) < 0 || mode < 0 ||
        image_tar_number(t->block + 108, 8, &uid) < 0 ||
        image_tar_number(t->block + 116, 8, &gid) < 0 ||
        image_tar_number(t->block + 124, 12, &size) < 0 || size < 0 ||
        image_tar_number(t->block + 136, 12, &mtime) < 0) {
        return bad(e, "a number in a header is malformed");
    }
    if ((uid < 0 && !pax->has_uid) || (gid < 0 && !pax->has_gid)) {
        return bad(e, "an entry has a negative user or group id");
    }
    t->entry.mode = (uint32_t)mode & 07777;
    t->entry.uid = pax->has_uid ? pax->uid : (uint64_t)uid;
    t->entry.gid = pax->has_gid ? pax->gid : (uint64_t)gid;
    t->entry.size = pax->has_size ? pax->size : (uint64_t)size;
    t->entry.mtime_s = pax->has_mtime ? pax->mtime_s : mtime;
    t->entry.mtime_ns = pax->has_mtime ? pax->mtime_ns : 0;
    return 0;
}

static int take_type(struct image_tar *t, struct err *e)
{
    static const enum image_tar_type types[] = {
        IMAGE_TAR_FILE,  IMAGE_TAR_HARDLINK, IMAGE_TAR_SYMLINK, IMAGE_TAR_CHAR,
        IMAGE_TAR_BLOCK, IMAGE_TAR_DIR,      IMAGE_TAR_FIFO,    IMAGE_TAR_FILE,
    };
    struct image_tar_entry *entry = &t->entry;
    char flag = (char)t->block[156];
    if (flag != '\0' && (flag < '0' || flag > '7') && flag != 'S') {
        return err_say(e, -ENOTSUP, "tar: entry type 0x%02x is not supported", t->block[156]);
    }
    entry->type = flag == '\0' || flag == 'S' ? IMAGE_TAR_FILE : types[flag - '0'];
    if (entry->type == IMAGE_TAR_FILE && t->path.data[t->path.len - 1] == '/') {
        entry->type = IMAGE_TAR_DIR; /* old tars mark a directory only by a trailing slash */
    }
    bool link = entry->type == IMAGE_TAR_HARDLINK || entry->type == IMAGE_TAR_SYMLINK;
    if (link && t->link.len == 0) {
        return bad(e, "a link without a target");
    }
    /* Reject a size on anything but a file: some tar readers skip that many bytes, others parse
     * them as the next header. */
    if (entry->type != IMAGE_TAR_FILE && entry->size != 0) {
        return bad(e, "an entry has a size, but is not a regular file");
    }
    if (entry->type != IMAGE_TAR_FILE && t->sparse.said) {
        return bad(e, "an entry is sparse, but is not a regular file");
    }
    return 0;
}

/* Completes the entry after its headers and any sparse map have been read. */
static int begin_content(struct image_tar *t, struct err *e)
{
    t->entry.stored = t->part = t->left;
    t->at = 0;
    if (t->sparse.said) {
        int r = image_sparse_check(&t->sparse, t->left, e);
        if (r < 0) {
            return r;
        }
        t->entry.size = t->sparse.size;
        t->extent = t->part = 0;
    }
    t->state = t->left > 0 ? TAR_DATA : TAR_HEADER;
    return IMAGE_TAR_ENTRY;
}

/* Parses t->block as the next block of a sparse file's map. */
static int take_map(struct image_tar *t, struct err *e)
{
    int r;
    if (t->sparse.version == 0) {
        r = image_sparse_gnu(&t->sparse, t->block, 21, e);
    } else if (t->left < BLOCK) {
        r = bad(e, "a sparse file's map is longer than the entry");
    } else {
        t->left -= BLOCK;
        r = image_sparse_text(&t->sparse, t->block, e);
    }
    return r == 0 ? begin_content(t, e) : r < 0 ? r : IMAGE_TAR_MORE;
}

/* Parses the start of a sparse file's map in a GNU header of type S. Returns 1 if more map blocks
 * follow, 0 if not, or -Exxx. */
static int begin_gnu_sparse(struct image_tar *t, struct err *e)
{
    int64_t size = 0;
    if (t->has_pax || t->entry.type != IMAGE_TAR_FILE ||
        image_tar_number(t->block + 483, 12, &size) < 0 || size < 0) {
        return bad(e, "a sparse file's header is malformed");
    }
    t->sparse.has_size = true;
    t->sparse.size = (uint64_t)size;
    return image_sparse_gnu(&t->sparse, t->block + 386, 4, e);
}

/* Parses t->block as the header of an ordinary entry, not an extended header. */
static int take_entry(struct image_tar *t, bool ustar, struct err *e)
{
    int r = take_names(t, ustar, e);
    if (r == 0) {
        r = take_numbers(t, e);
    }
    if (r == 0) {
        r = take_type(t, e);
    }
    if (r < 0) {
        return r;
    }
    t->entry.path = buf_str(&t->path);
    t->entry.link = t->entry.type == IMAGE_TAR_HARDLINK || t->entry.type == IMAGE_TAR_SYMLINK
                        ? buf_str(&t->link)
                        : STR("");
    t->entry.xattrs = t->pax.xattrs;
    t->entry.xattrs_len = t->pax.xattrs_len;
    t->left = t->entry.size;
    t->pad = (size_t)(-t->left & (BLOCK - 1));
    r = t->block[156] == 'S' ? begin_gnu_sparse(t, e) : image_sparse_begin(&t->sparse, e);
    t->state = TAR_MAP;
    return r == 0 ? begin_content(t, e) : r < 0 ? r : IMAGE_TAR_MORE;
}

static int begin_meta(struct image_tar *t, char type, struct err *e)
{
    bool again = (type == 'x' && t->has_pax) || (type == 'L' && t->has_gnu_path) ||
                 (type == 'K' && t->has_gnu_link);
    if (again) {
        return bad(e, "an entry has two headers of one kind");
    }
    int64_t size = 0;
    if (image_tar_number(t->block + 124, 12, &size) < 0 || size < 0) {
        return bad(e, "a number in a header is malformed");
    }
    int64_t max = type == 'L' || type == 'K' ? IMAGE_TAR_PATH_MAX + 1 : IMAGE_TAR_HEADERS_MAX;
    if (size > max) {
        return err_say(e, -E2BIG,
                       "tar: an extended header has %lld bytes; at most %lld are allowed",
                       (long long)size, (long long)max);
    }
    t->meta_type = type;
    t->left = (uint64_t)size;
    t->pad = (size_t)(-t->left & (BLOCK - 1));
    buf_reset(&t->meta);
    t->state = TAR_META;
    return IMAGE_TAR_MORE;
}

/* Handles the complete header block in t->block. */
static int take_block(struct image_tar *t, struct err *e)
{
    const uint8_t *b = t->block;
    if (all_zero(b, BLOCK)) {
        if (t->has_pax || t->has_gnu_path || t->has_gnu_link) {
            return bad(e, "it ends after an extended header");
        }
        if (t->zero_seen) {
            t->state = TAR_ENDED;
            return IMAGE_TAR_END;
        }
        t->zero_seen = true;
        return IMAGE_TAR_MORE;
    }
    if (t->zero_seen) {
        return bad(e, "a single block of zeroes between entries");
    }
    if (!checksum_ok(b)) {
        return bad(e, "a header's checksum is wrong (not a tar archive?)");
    }
    bool ustar = memcmp(b + 257, "ustar\0", 6) == 0;
    bool gnu = memcmp(b + 257, "ustar  \0", 8) == 0;
    if (!ustar && !gnu && memcmp(b + 257, "ustar", 5) == 0) {
        return bad(e, "a header of an unknown format");
    }
    if (ustar && memcmp(b + 508, "tar\0", 4) == 0) {
        return err_say(e, -ENOTSUP, "tar: the format of the program 'star' is not supported");
    }
    /* The end of a GNU header has a volume offset, a sparse map and a real size. Some readers use
     * these for any entry type, so they must be zero where they do not apply. */
    bool sparse = b[156] == 'S';
    if ((sparse && !gnu) || (gnu && !all_zero(b + 369, sparse ? 386 - 369 : BLOCK - 369))) {
        return err_say(
            e, -ENOTSUP,
            "tar: multi-volume archives and non-GNU sparse file headers are not supported");
    }
    switch (b[156]) {
    case 'x':
    case 'g':
    case 'L':
    case 'K':
        return begin_meta(t, (char)b[156], e);
    default:
        return take_entry(t, ustar, e);
    }
}

/* Reads a GNU long name. It ends with one NUL, but more are tolerated. */
static int take_gnu_name(struct image_tar *t, struct buf *name, bool *has, struct err *e)
{
    struct str s = buf_str(&t->meta);
    while (s.n > 0 && s.p[s.n - 1] == '\0') {
        s.n--;
    }
    if (s.n == 0 || str_find(s, '\0') >= 0) {
        return bad(e, "an empty name, or NUL inside one");
    }
    buf_reset(name);
    if (buf_addstr(name, s) != 0) {
        return err_say(e, -E2BIG, "tar: a name is too long");
    }
    *has = true;
    return 0;
}

static int take_meta(struct image_tar *t, struct err *e)
{
    int r = buf_error(&t->meta);
    if (r < 0) {
        return r;
    }
    switch (t->meta_type) {
    case 'L':
        return take_gnu_name(t, &t->path, &t->has_gnu_path, e);
    case 'K':
        return take_gnu_name(t, &t->link, &t->has_gnu_link, e);
    case 'g':
        return image_pax_check_global(t->meta.data, t->meta.len, e);
    default:
        INSIST(t->meta_type == 'x');
        /* Move the bytes out of t->meta, which a following long-name header would overwrite. */
        struct buf empty = t->pax_bytes;
        t->pax_bytes = t->meta;
        t->meta = empty;
        t->has_pax = true;
        return image_pax_parse(t->pax_bytes.data, t->pax_bytes.len, &t->pax, &t->sparse, e);
    }
}

/* Collects one block of a header or of a sparse file's map, and parses it when it is complete. */
static int feed_block(struct image_tar *t, const char *p, size_t n, size_t *used, struct err *e)
{
    if (t->state == TAR_HEADER && t->have == 0 && t->entry.path.p != NULL) {
        memset(&t->entry, 0, sizeof(t->entry)); /* forget the previous entry */
        forget_overlay(t);
    }
    size_t take = num_min(BLOCK - t->have, n);
    memcpy(t->block + t->have, p, take);
    t->have += take;
    *used += take;
    if (t->have < BLOCK) {
        return IMAGE_TAR_MORE;
    }
    t->have = 0;
    return t->state == TAR_MAP ? take_map(t, e) : take_block(t, e);
}

static int feed_meta(struct image_tar *t, const char *p, size_t n, size_t *used, struct err *e)
{
    size_t take = num_min(t->left, n);
    if (take > 0) {
        buf_add(&t->meta, p, take);
        t->left -= take;
    }
    size_t skip = t->left == 0 ? num_min(t->pad, n - take) : 0;
    t->pad -= skip;
    *used += take + skip;
    if (t->left > 0 || t->pad > 0) {
        return IMAGE_TAR_MORE;
    }
    t->state = TAR_HEADER;
    int r = take_meta(t, e);
    return r < 0 ? r : IMAGE_TAR_MORE;
}

static void feed_data(struct image_tar *t, const char *p, size_t n, size_t *used, struct str *data)
{
    if (t->part == 0) {
        const struct image_extent *next = (const void *)t->sparse.extents.data;
        t->at = next[t->extent].at;
        t->part = next[t->extent++].n;
    }
    size_t take = num_min(t->part, n);
    *data = (struct str){ p, take };
    *used += take;
    t->entry.at = t->at;
    t->at += take;
    t->part -= take;
    t->left -= take;
    if (t->left == 0) {
        t->state = t->pad > 0 ? TAR_PAD : TAR_HEADER;
    }
}

/* Consumes bytes according to the current state, and returns an event or an error. */
static int feed_step(struct image_tar *t, const char *p, size_t n, size_t *used, struct str *data,
                     struct err *e)
{
    size_t take;
    switch (t->state) {
    case TAR_HEADER:
    case TAR_MAP:
        return feed_block(t, p, n, used, e);
    case TAR_META:
        return feed_meta(t, p, n, used, e);
    case TAR_DATA:
        feed_data(t, p, n, used, data);
        return IMAGE_TAR_DATA;
    case TAR_PAD:
        take = num_min(t->pad, n);
        *used += take;
        t->pad -= take;
        if (t->pad == 0) {
            t->state = TAR_HEADER;
        }
        return IMAGE_TAR_MORE;
    case TAR_ENDED:
        *used += n;
        return IMAGE_TAR_END;
    case TAR_FAILED:
    default:
        return bad(e, "cannot continue after an earlier error");
    }
}

int image_tar_feed(struct image_tar *t, const char *p, size_t n, size_t *ret_used,
                   struct str *ret_data, struct err *e)
{
    size_t used = 0;
    int r = IMAGE_TAR_MORE;
    /* An empty extended header is complete without more input, so it is handled even if none is
     * left. */
    while (r == IMAGE_TAR_MORE &&
           (used < n || (t->state == TAR_META && t->left == 0 && t->pad == 0))) {
        r = feed_step(t, p + used, n - used, &used, ret_data, e);
    }
    *ret_used = used;
    if (r < 0) {
        t->state = TAR_FAILED;
    }
    return r;
}

int image_tar_finish(struct image_tar *t, struct err *e)
{
    switch (t->state) {
    case TAR_HEADER:
        if (!all_zero(t->block, t->have)) {
            return bad(e, "it is cut off in a header");
        }
        /* Fail if extended headers were read, but not the entry that they describe. If entry.path
         * is set, they belong to an entry that was already returned. */
        if (t->entry.path.p == NULL && (t->has_pax || t->has_gnu_path || t->has_gnu_link)) {
            return bad(e, "it ends after an extended header");
        }
        return 0;
    case TAR_PAD:
    case TAR_ENDED:
        return 0;
    case TAR_META:
    case TAR_MAP:
    case TAR_DATA:
        return bad(e, "it is cut off in an entry");
    case TAR_FAILED:
    default:
        return bad(e, "cannot continue after an earlier error");
    }
}
