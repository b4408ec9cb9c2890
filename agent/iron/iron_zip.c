/* Converts a zip to a tar stream. The zip format is in PKWARE's APPNOTE.TXT, section 4.3. */
#include "agent/iron/iron_zip.h"

#define ZLIB_CONST
#include <errno.h>
#include <sys/stat.h>
#include <zlib.h>

#include "common/buf.h"
#include "common/cur.h"
#include "common/ustar.h"

enum {
    SIGN_LOCAL = 0x04034b50,
    SIGN_CENTRAL = 0x02014b50,
    END_BYTES = 22,
    COMMENT_MAX = 65535,
    STORED = 0,
    DEFLATED = 8,
    FLAG_ENCRYPTED = 1,
    MADE_ON_UNIX = 3,
    EXTRA_ZIP64 = 1,
    NAME_BYTES_MAX = 1024,
    CHUNK = 32 * 1024,
    MTIME_S = 315532800, /* 1980, the zip epoch. A fixed time makes equal zips give equal layers */
};

struct entry {
    struct str name;
    uint16_t flags, method;
    uint32_t crc, mode; /* mode is 0 if the zip has no Unix mode */
    uint64_t packed, size, at;
};

static const char zeroes[USTAR_END];

static int refuse(const struct entry *x, const char *why, struct err *e)
{
    return err_say(e, -EINVAL, "file: the entry '%.*s' %s", STR_ARG(str_slice(x->name, 0, 200)),
                   why);
}

/* Finds the central directory and its number of entries. */
static int find_directory(struct str zip, struct cur *ret, size_t *ret_len, struct err *e)
{
    for (size_t back = END_BYTES; back <= zip.n && back <= END_BYTES + COMMENT_MAX; back++) {
        struct cur end;
        if (memcmp(zip.p + zip.n - back, "PK\5\6", 4) != 0) {
            continue;
        }
        cur_init(&end, zip.p + zip.n - back, back);
        cur_skip(&end, 10);
        *ret_len = cur_le16(&end);
        const uint32_t bytes = cur_le32(&end);
        const uint32_t at = cur_le32(&end);
        if (*ret_len == UINT16_MAX || at == UINT32_MAX) {
            return err_say(e, -EINVAL,
                           "file: a zip with %d entries or more, or with a Zip64 directory, is not "
                           "supported",
                           UINT16_MAX);
        }
        const struct str directory = str_slice(zip, at, bytes);
        cur_init(ret, directory.p, directory.n);
        return 0;
    }
    return err_say(
        e, -EINVAL, "file is not a zip archive%s",
        str_starts(zip, "b'PK") || str_starts(zip, "b\"PK")
            ? ": it is a Python string representation of one; upload with the iron command line"
            : "");
}

/* Reads the Zip64 extra field, which has the sizes and offset that did not fit in 32 bits or were
 * not known in advance. */
static void read_extra(struct str extra, struct entry *x)
{
    struct cur c;

    for (cur_init(&c, extra.p, extra.n); cur_left(&c) >= 4 && cur_ok(&c);) {
        const uint16_t id = cur_le16(&c);
        const struct str data = cur_bytes(&c, cur_le16(&c));
        struct cur wide;
        if (id == EXTRA_ZIP64) {
            cur_init(&wide, data.p, data.n);
            x->size = x->size == UINT32_MAX ? cur_le64(&wide) : x->size;
            x->packed = x->packed == UINT32_MAX ? cur_le64(&wide) : x->packed;
            x->at = x->at == UINT32_MAX ? cur_le64(&wide) : x->at;
        }
    }
}

static bool read_entry(struct cur *c, struct entry *x)
{
    const uint32_t sign = cur_le32(c);
    const uint16_t made_by = cur_le16(c);

    cur_skip(c, 2);
    x->flags = cur_le16(c);
    x->method = cur_le16(c);
    cur_skip(c, 4);
    x->crc = cur_le32(c);
    x->packed = cur_le32(c);
    x->size = cur_le32(c);
    const uint16_t name_len = cur_le16(c);
    const uint16_t extra_len = cur_le16(c);
    const uint16_t comment_len = cur_le16(c);
    cur_skip(c, 4);
    const uint32_t attributes = cur_le32(c);
    x->mode = made_by >> 8 == MADE_ON_UNIX ? attributes >> 16 : 0;
    x->at = cur_le32(c);
    x->name = cur_bytes(c, name_len);
    read_extra(cur_bytes(c, extra_len), x);
    cur_skip(c, comment_len);
    return sign == SIGN_CENTRAL && cur_ok(c);
}

/* Finds the entry's data in the zip, still compressed. */
static bool find_data(struct str zip, const struct entry *x, struct str *ret)
{
    struct cur c;

    cur_init(&c, zip.p, zip.n);
    cur_skip(&c, x->at);
    const uint32_t sign = cur_le32(&c);
    cur_skip(&c, 22);
    const size_t name_len = cur_le16(&c);
    cur_skip(&c, name_len + cur_le16(&c));
    *ret = cur_bytes(&c, x->packed);
    return sign == SIGN_LOCAL && cur_ok(&c);
}

/* Appends the entry's path in the layer, without "." and empty components. */
static int make_path(const struct entry *x, struct buf *out, struct err *e)
{
    struct str part;

    if (x->name.n == 0 || x->name.n > NAME_BYTES_MAX || str_find(x->name, '\0') >= 0) {
        return refuse(x, "has a name that is empty, too long, or holds a zero byte", e);
    }
    (void)buf_add(out, IRON_ZIP_DIR, strlen(IRON_ZIP_DIR) - 1);
    for (struct str rest = x->name; str_split(&rest, '/', &part);) {
        if (x->name.p[0] == '/' || str_eqs(part, "..")) {
            return refuse(x, "leads out of the task's directory", e);
        }
        if (part.n != 0 && !str_eqs(part, ".")) {
            (void)buf_addf(out, "/%.*s", STR_ARG(part));
        }
    }
    return 0;
}

static int write_head(const struct iron_zip_options *opt, struct ustar_entry entry)
{
    AUTO_BUF struct buf head = BUF_INIT(8 * NAME_BYTES_MAX);
    const uint32_t own = (entry.mode & 0777) != 0 ? entry.mode & 0777 : 0755;
    const bool runs = entry.type == USTAR_DIR || (own & 0111) != 0;

    entry.mode = own | ((runs ? 0777U : 0666U) & (opt->for_all ? 0777U : 0700U));
    entry.mtime_s = MTIME_S;
    ustar_head(&entry, &head);
    return buf_error(&head) != 0 ? -ENOBUFS : opt->write(opt->arg, buf_str(&head));
}

/* Inflates an entry, and never writes more than its declared size. Returns -EBADMSG if the data is
 * corrupt. */
static int write_inflated(const struct entry *x, struct str data,
                          const struct iron_zip_options *opt)
{
    unsigned char out[CHUNK];
    z_stream z = { .next_in = (const unsigned char *)data.p, .avail_in = (uInt)data.n };
    uLong crc = 0;
    int said = Z_OK;
    int rc = 0;

    if (inflateInit2(&z, -MAX_WBITS) != Z_OK) {
        return -ENOMEM;
    }
    while (rc == 0 && said == Z_OK) {
        z.next_out = out;
        z.avail_out = sizeof out;
        said = inflate(&z, Z_NO_FLUSH);
        const struct str piece = { (const char *)out, sizeof out - z.avail_out };
        crc = crc32_z(crc, out, piece.n);
        rc = z.total_out > x->size ? -EBADMSG : opt->write(opt->arg, piece);
    }
    const bool whole = said == Z_STREAM_END && z.total_out == x->size && crc == x->crc;
    (void)inflateEnd(&z);
    return rc == 0 && !whole ? -EBADMSG : rc;
}

static int write_content(struct str zip, const struct entry *x, const struct iron_zip_options *opt)
{
    struct str data;
    int rc = -EBADMSG;

    if (!find_data(zip, x, &data)) {
        return rc;
    }
    if (x->method == DEFLATED) {
        rc = write_inflated(x, data, opt);
    } else if (data.n == x->size && crc32_z(0, (const unsigned char *)data.p, data.n) == x->crc) {
        rc = opt->write(opt->arg, data);
    }
    return rc != 0 ? rc : opt->write(opt->arg, (struct str){ zeroes, ustar_padding(x->size) });
}

static int write_entry(struct str zip, const struct entry *x, const struct iron_zip_options *opt,
                       struct err *e)
{
    AUTO_BUF struct buf path = BUF_INIT(2 * NAME_BYTES_MAX);
    const uint32_t kind = x->mode & S_IFMT;
    const bool is_dir = kind == S_IFDIR || str_ends(x->name, "/");
    int rc = make_path(x, &path, e);

    if (rc != 0 || buf_error(&path) != 0) {
        return rc != 0 ? rc : -ENOBUFS;
    }
    if (kind != 0 && kind != S_IFREG && kind != S_IFDIR) {
        return refuse(x, "is a link or a special file; only files and directories are taken", e);
    }
    if ((x->flags & FLAG_ENCRYPTED) != 0 || (x->method != STORED && x->method != DEFLATED)) {
        return refuse(x, "is encrypted, or packed by another method than deflate", e);
    }
    if (path.len < strlen(IRON_ZIP_DIR)) {
        return is_dir ? 0 : refuse(x, "has no name", e);
    }
    rc = write_head(opt, (struct ustar_entry){ .type = is_dir ? USTAR_DIR : USTAR_FILE,
                                               .name = buf_str(&path),
                                               .mode = x->mode,
                                               .size = is_dir ? 0 : x->size });
    rc = rc != 0 || is_dir ? rc : write_content(zip, x, opt);
    return rc == -EBADMSG ? refuse(x, "is damaged", e) : rc;
}

/* Checks the total sizes before anything is unpacked. The compressed sizes are added up too,
 * because entries of a zip bomb can share their data. */
static int check_sizes(struct str zip, struct cur directory, size_t len, uint64_t bytes_max,
                       struct err *e)
{
    uint64_t bytes_left = bytes_max;
    uint64_t packed_left = zip.n;
    struct entry x;

    for (size_t i = 0; i < len; i++) {
        if (!read_entry(&directory, &x) || x.packed > packed_left) {
            return err_say(e, -EINVAL, "file: the zip's directory is damaged");
        }
        if (x.size > bytes_left) {
            return err_say(e, -EINVAL, "file: the zip holds more than %llu bytes when unpacked",
                           (unsigned long long)bytes_max);
        }
        bytes_left -= x.size;
        packed_left -= x.packed;
    }
    return 0;
}

int iron_zip_to_tar(struct str zip, const struct iron_zip_options *opt, struct err *e)
{
    const struct ustar_entry top = { .type = USTAR_DIR, .name = STR(IRON_ZIP_DIR) };
    struct cur directory = { 0 };
    struct entry x;
    size_t len = 0;
    int rc = find_directory(zip, &directory, &len, e);

    rc = rc != 0 ? rc : check_sizes(zip, directory, len, opt->bytes_max, e);
    rc = rc != 0 ? rc : write_head(opt, top);
    for (size_t i = 0; rc == 0 && i < len && read_entry(&directory, &x); i++) {
        rc = write_entry(zip, &x, opt, e);
    }
    return rc != 0 ? rc : opt->write(opt->arg, (struct str){ zeroes, sizeof zeroes });
}
