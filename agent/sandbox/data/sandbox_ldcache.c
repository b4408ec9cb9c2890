/*
 * Adds entries to glibc's /etc/ld.so.cache, so that the image's ldconfig never has to run.
 *
 * The file has a header, entries sorted by name, and then strings and an extension, both located by
 * offsets. The new entries are merged in, all offsets are shifted by their size, and the new
 * strings are appended. Both supported architectures are little-endian.
 */
#include <errno.h>

#include "agent/sandbox/sandbox_internal.h"
#include "agent/sandbox/sandbox_libraries.h"

#define MAGIC "glibc-ld.so.cache1.1"
#define OLD_MAGIC "ld.so-1.7.0"

enum {
    COUNT_AT = 20,
    STRINGS_BYTES_AT = 24,
    EXTENSION_AT = 32,
    HEADER_BYTES = 48,
    ENTRY_BYTES = 24, /* flags, name, path, a version (4 bytes each), hardware capabilities (8) */
    OLD_COUNT_AT = 12,
    OLD_HEADER_BYTES = 16,
    OLD_ENTRY_BYTES = 12,
    SECTION_BYTES = 16, /* an entry of the extension: tag, flags, offset, size */
    SECTIONS_MAX = 16,
    TAG_HWCAPS = 1, /* the tag of a section that lists string offsets */
#if defined(__aarch64__)
    OUR_FLAGS = 0x0a03,
#else
    OUR_FLAGS = 0x0303, /* libc6, x86-64 */
#endif
};

/* Reads the 32-bit word at offset `at`. Returns 0 beyond the end. */
static uint32_t word_at(struct str bytes, uint64_t at)
{
    const struct str word = str_slice(bytes, (size_t)at, 4);
    struct cur c;

    cur_init(&c, word.p, word.n);
    return cur_le32(&c);
}

static bool is_digit(char c)
{
    return c >= '0' && c <= '9';
}

static uint64_t take_number(const char **s)
{
    uint64_t n = 0;
    for (; is_digit(**s); (*s)++) {
        n = n * 10 + (uint64_t)(**s - '0');
    }
    return n;
}

/* Compares names as the dynamic linker does: runs of digits compare by value, and sort after other
 * characters. */
static int name_order(const char *a, const char *b)
{
    while (*a != '\0') {
        if (is_digit(*a) && is_digit(*b)) {
            const uint64_t x = take_number(&a);
            const uint64_t y = take_number(&b);
            if (x != y) {
                return x < y ? -1 : 1;
            }
        } else if (is_digit(*a) || is_digit(*b)) {
            return is_digit(*a) ? 1 : -1;
        } else if (*a != *b) {
            break;
        } else {
            a++;
            b++;
        }
    }
    return *a - *b;
}

struct added {
    size_t len;
    struct library {
        const char *path, *name;
    } v[SANDBOX_LDCACHE_ADDED_MAX]; /* the greatest name first, as in the file */
};

static int sort_paths(struct str paths, struct added *ret)
{
    ret->len = 0;
    for (size_t at = 0; at < paths.n; at += strlen(paths.p + at) + 1) {
        const char *path = paths.p + at;
        const struct library l = { path, path + str_rfind(str_of(path), '/') + 1 };
        if (ret->len == SANDBOX_LDCACHE_ADDED_MAX) {
            return -E2BIG;
        }
        size_t i = ret->len++;
        for (; i > 0 && name_order(ret->v[i - 1].name, l.name) < 0; i--) {
            ret->v[i] = ret->v[i - 1];
        }
        ret->v[i] = l;
    }
    return 0;
}

/* Finds the current-format table in the file. Before version 2.32, glibc wrote an obsolete table in
 * front of it, which is skipped. Returns an empty slice for an unknown format. */
static struct str find_table(struct str file)
{
    const bool old = str_starts(file, OLD_MAGIC);
    const uint64_t old_bytes =
        OLD_HEADER_BYTES + (uint64_t)word_at(file, OLD_COUNT_AT) * OLD_ENTRY_BYTES;
    const struct str t = old ? str_slice(file, (size_t)(old_bytes + 7) / 8 * 8, SIZE_MAX) : file;
    const bool known = str_starts(t, MAGIC) && t.n <= SANDBOX_LDCACHE_BYTES_MAX &&
                       t.n >= HEADER_BYTES + (uint64_t)word_at(t, COUNT_AT) * ENTRY_BYTES &&
                       (!old || word_at(t, EXTENSION_AT) == 0);

    return known ? t : STR("");
}

static void put_entry(struct buf *out, uint32_t flags, uint64_t name, uint64_t path,
                      struct str rest)
{
    (void)buf_add_le32(out, flags);
    (void)buf_add_le32(out, (uint32_t)name);
    (void)buf_add_le32(out, (uint32_t)path);
    (void)buf_addstr(out, rest);
}

static int merge_entries(struct str table, const struct added *a, struct str paths, struct buf *out)
{
    static const char zeroes[ENTRY_BYTES - 12];
    const uint32_t count = word_at(table, COUNT_AT);
    const uint64_t shift = a->len * ENTRY_BYTES;
    const uint64_t paths_at = table.n + shift;
    const struct library *next = a->v;

    for (size_t i = 0; i <= count; i++) {
        const size_t at = HEADER_BYTES + i * ENTRY_BYTES;
        const struct str name = str_slice(table, word_at(table, at + 4), 256);
        if (i < count && str_find(name, '\0') < 0) {
            return -EBADMSG;
        }
        for (; next < a->v + a->len && (i == count || name_order(next->name, name.p) >= 0);
             next++) {
            put_entry(out, OUR_FLAGS, paths_at + (uint64_t)(next->name - paths.p),
                      paths_at + (uint64_t)(next->path - paths.p),
                      (struct str){ zeroes, sizeof zeroes });
        }
        if (i < count) {
            put_entry(out, word_at(table, at), word_at(table, at + 4) + shift,
                      word_at(table, at + 8) + shift, str_slice(table, at + 12, sizeof zeroes));
        }
    }
    return 0;
}

/* Adds n to the 32-bit word at offset `at` of the new file. Returns false if that is out of
 * range. */
static bool raise_word(struct buf *out, uint64_t at, uint64_t n)
{
    if (at + 4 > out->len) {
        return false;
    }
    sandbox_put_le((uint8_t *)out->data + at, word_at(buf_str(out), at) + n, 4);
    return true;
}

static bool move_extension(struct str table, uint64_t shift, struct buf *out)
{
    const uint64_t extension = word_at(table, EXTENSION_AT);
    const uint32_t sections = word_at(table, extension + 4);
    bool ok = sections <= SECTIONS_MAX && raise_word(out, EXTENSION_AT, shift);

    for (uint64_t i = 0; ok && i < sections; i++) {
        const uint64_t section = extension + 8 + i * SECTION_BYTES;
        const uint64_t start = word_at(table, section + 8);
        const uint64_t bytes =
            word_at(table, section) == TAG_HWCAPS ? word_at(table, section + 12) : 0;
        ok = raise_word(out, shift + section + 8, shift);
        for (uint64_t at = start; ok && at < start + bytes; at += 4) {
            ok = raise_word(out, shift + at, shift);
        }
    }
    return ok;
}

int sandbox_ldcache_add(struct str cache, struct str paths, struct buf *out)
{
    const struct str table = find_table(cache);
    struct added a;
    int rc = table.n != 0 ? sort_paths(paths, &a) : -EBADMSG;

    if (rc < 0) {
        return rc;
    }
    const size_t entries_end = HEADER_BYTES + (size_t)word_at(table, COUNT_AT) * ENTRY_BYTES;
    (void)buf_addstr(out, str_slice(table, 0, HEADER_BYTES));
    rc = merge_entries(table, &a, paths, out);
    (void)buf_addstr(out, str_slice(table, entries_end, SIZE_MAX));
    (void)buf_addstr(out, paths);
    if (rc < 0 || buf_error(out) < 0) {
        return rc < 0 ? rc : buf_error(out);
    }
    (void)raise_word(out, COUNT_AT, a.len);
    (void)raise_word(out, STRINGS_BYTES_AT, paths.n);
    return word_at(table, EXTENSION_AT) == 0 || move_extension(table, a.len * ENTRY_BYTES, out)
               ? 0
               : -EBADMSG;
}
