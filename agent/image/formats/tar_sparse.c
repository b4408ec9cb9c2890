/* Parses the map of a sparse file in a tar archive. Every format of it reduces to the same sequence
 * of numbers: the offset and length of each extent, a run of data between holes. */
#include "agent/image/formats/tar_sparse.h"

#include <errno.h>
#include <string.h>

#include "agent/image/formats/tar_pax.h"

void image_sparse_reset(struct image_sparse *s)
{
    struct buf extents = s->extents;
    buf_reset(&extents);
    memset(s, 0, sizeof(*s));
    s->extents = extents;
}

static int bad(struct err *e)
{
    return err_say(e, -EBADMSG, "tar: a sparse file's map is malformed");
}

static int unknown(struct err *e)
{
    return err_say(e, -ENOTSUP, "tar: a sparse file has an unknown format");
}

/* Adds the next number of the map: alternately an offset and a length. */
static int take(struct image_sparse *s, uint64_t v, struct err *e)
{
    const struct image_extent *all = (const void *)s->extents.data;
    size_t n = s->extents.len / sizeof(*all);
    if (s->numbers++ % 2 == 0) {
        s->at = v;
        return s->at < (n > 0 ? all[n - 1].at + all[n - 1].n : 0) ? bad(e) : 0;
    }
    if (v > INT64_MAX - s->at) {
        return bad(e);
    }
    if (v == 0) {
        return 0; /* an empty extent marks the end of a file that ends with a hole */
    }
    const struct image_extent extent = { s->at, v };
    s->stored += v;
    if (buf_add(&s->extents, &extent, sizeof(extent)) != 0) {
        return err_say(e, -E2BIG, "tar: a sparse file has more than %d pieces",
                       IMAGE_TAR_EXTENTS_MAX);
    }
    return 0;
}

static int take_digit(struct image_sparse *s, uint8_t c, struct err *e)
{
    if (c < '0' || c > '9' || ++s->digits > 18) {
        return bad(e);
    }
    s->number = s->number * 10 + (c - '0');
    return 0;
}

static uint64_t end_number(struct image_sparse *s)
{
    uint64_t v = s->number;
    s->number = 0;
    s->digits = 0;
    return v;
}

static int once(struct str value, bool *has, uint64_t *ret, struct err *e)
{
    if (*has || str_u64_in(value, 0, INT64_MAX, ret) < 0) {
        return bad(e);
    }
    *has = true;
    return 0;
}

int image_sparse_pax(struct image_sparse *s, struct str what, struct str value, struct err *e)
{
    uint64_t v = 0;
    s->said = true;
    if (str_eqs(what, "name")) {
        bool again = s->name.n > 0;
        s->name = value;
        return again || value.n == 0 ? bad(e) : 0;
    }
    if (str_eqs(what, "map")) {
        struct str piece;
        int r = s->numbers > 0 ? bad(e) : 0;
        while (r == 0 && str_split(&value, ',', &piece)) {
            r = str_u64_in(piece, 0, INT64_MAX, &v) < 0 ? bad(e) : take(s, v, e);
        }
        return r;
    }
    if (str_eqs(what, "size") || str_eqs(what, "realsize")) {
        return once(value, &s->has_size, &s->size, e);
    }
    if (str_eqs(what, "numblocks")) {
        return once(value, &s->has_blocks, &s->blocks, e);
    }
    if (str_u64_in(value, 0, INT64_MAX, &v) < 0) {
        return bad(e);
    }
    if (str_eqs(what, "offset") || str_eqs(what, "numbytes")) {
        /* GNU tar refuses a map whose length does not come first, and libarchive misreads it. */
        const bool is_due = s->has_blocks && (s->numbers % 2 == 0) == str_eqs(what, "offset");
        return is_due ? take(s, v, e) : bad(e);
    }
    if (v <= 1 && (str_eqs(what, "major") || str_eqs(what, "minor"))) {
        s->version |= (uint8_t)(v << str_eqs(what, "major"));
        return 0;
    }
    return unknown(e);
}

int image_sparse_begin(const struct image_sparse *s, struct err *e)
{
    if (s->version < 2) {
        return 0;
    }
    return s->version > 2 ? unknown(e) : s->has_blocks || s->numbers > 0 ? bad(e) : 1;
}

int image_sparse_text(struct image_sparse *s, const uint8_t block[512], struct err *e)
{
    int r = 0;
    for (size_t i = 0; i < 512 && r == 0; i++) {
        if (s->has_blocks && s->numbers == 2 * s->blocks) {
            return 0; /* the rest of the block is padding */
        }
        if (block[i] != '\n') {
            r = take_digit(s, block[i], e);
        } else if (s->digits == 0) {
            r = bad(e);
        } else if (s->has_blocks) {
            r = take(s, end_number(s), e);
        } else {
            s->blocks = end_number(s);
            s->has_blocks = true;
            r = s->blocks > IMAGE_TAR_EXTENTS_MAX ? bad(e) : 0;
        }
    }
    return r < 0 ? r : !s->has_blocks || s->numbers < 2 * s->blocks;
}

int image_sparse_gnu(struct image_sparse *s, const uint8_t *p, size_t n, struct err *e)
{
    const uint8_t *end = p + 24 * n;
    bool more = *end != 0;
    s->said = true;
    /* The first empty field ends the map, and no continuation block may follow it. */
    for (; p < end && (p[0] != 0 || p[12] != 0); p += 24) {
        int64_t at = 0;
        int64_t len = 0;
        if (image_tar_number(p, 12, &at) < 0 || image_tar_number(p + 12, 12, &len) < 0 || at < 0 ||
            len < 0) {
            return bad(e);
        }
        int r = take(s, (uint64_t)at, e);
        r = r == 0 ? take(s, (uint64_t)len, e) : r;
        if (r < 0) {
            return r;
        }
    }
    return more && p < end ? bad(e) : more;
}

int image_sparse_check(const struct image_sparse *s, uint64_t stored, struct err *e)
{
    const struct image_extent *all = (const void *)s->extents.data;
    size_t n = s->extents.len / sizeof(*all);
    bool fits = s->has_size && s->stored == stored && s->numbers % 2 == 0 &&
                (n == 0 || all[n - 1].at + all[n - 1].n <= s->size) &&
                (!s->has_blocks || s->numbers == 2 * s->blocks);
    return fits ? 0 : bad(e);
}
