#include "common/text.h"

#include <errno.h>

struct str text_unmarked(struct str s)
{
    return str_starts(s, "\xef\xbb\xbf") ? str_slice(s, 3, SIZE_MAX) : s;
}

bool text_is_utf16(struct str s)
{
    return str_starts(s, "\xff\xfe") || str_starts(s, "\xfe\xff");
}

/* Appends the code point c as UTF-8. */
static void put(struct buf *out, uint32_t c)
{
    if (c < 0x80) {
        (void)buf_addc(out, (char)c);
    } else if (c < 0x800) {
        (void)buf_addc(out, (char)(0xc0 | c >> 6));
    } else if (c < 0x10000) {
        (void)buf_addc(out, (char)(0xe0 | c >> 12));
        (void)buf_addc(out, (char)(0x80 | (c >> 6 & 0x3f)));
    } else {
        (void)buf_addc(out, (char)(0xf0 | c >> 18));
        (void)buf_addc(out, (char)(0x80 | (c >> 12 & 0x3f)));
        (void)buf_addc(out, (char)(0x80 | (c >> 6 & 0x3f)));
    }
    if (c >= 0x80) {
        (void)buf_addc(out, (char)(0x80 | (c & 0x3f)));
    }
}

static uint32_t unit(struct str s, size_t i, bool little)
{
    unsigned first = (unsigned char)s.p[i];
    unsigned second = (unsigned char)s.p[i + 1];
    return little ? second << 8 | first : first << 8 | second;
}

int text_to_utf8(struct str s, struct buf *out, struct err *e)
{
    if (!text_is_utf16(s)) {
        (void)buf_addstr(out, text_unmarked(s));
        return buf_error(out) == 0 ? 0
                                   : err_say(e, buf_error(out),
                                             "the text is over the limit of %zu bytes", out->max);
    }
    bool little = str_starts(s, "\xff");
    for (size_t i = 2; i < s.n; i += 2) {
        uint32_t c = i + 2 <= s.n ? unit(s, i, little) : 0xdc00;
        if (c >= 0xd800 && c < 0xdc00 && i + 4 <= s.n) {
            uint32_t low = unit(s, i + 2, little);
            if (low >= 0xdc00 && low < 0xe000) {
                c = 0x10000 + ((c - 0xd800) << 10) + (low - 0xdc00);
                i += 2;
            }
        }
        if (c >= 0xd800 && c < 0xe000) {
            return err_say(e, -EINVAL, "the text is UTF-16 and broken at byte %zu", i);
        }
        put(out, c);
    }
    return buf_error(out) == 0
               ? 0
               : err_say(e, buf_error(out), "the text is over the limit of %zu bytes", out->max);
}
