/* Formats text for users: escaping for terminals, ages, sizes, word wrapping. */
#include <stdio.h>

#include "agent/cli/cli_internal.h"

/* Decodes one code point from the n bytes at p. Returns its length, or 0 for invalid UTF-8. */
static size_t decode(const unsigned char *p, size_t n, uint32_t *ret)
{
    if (p[0] < 0x80) {
        *ret = p[0];
        return 1;
    }
    size_t len = p[0] >= 0xf0 ? 4 : p[0] >= 0xe0 ? 3 : 2;
    if (p[0] < 0xc2 || p[0] > 0xf4 || len > n) {
        return 0;
    }
    uint32_t c = p[0] & (0x7fU >> len);
    for (size_t i = 1; i < len; i++) {
        if ((p[i] & 0xc0) != 0x80) {
            return 0;
        }
        c = (c << 6) | (p[i] & 0x3fU);
    }
    static const uint32_t least[] = { 0, 0, 0x80, 0x800, 0x10000 };
    if (c < least[len] || c > 0x10ffff || (c >= 0xd800 && c <= 0xdfff)) {
        return 0;
    }
    *ret = c;
    return len;
}

/* Is this a control, invisible or text-direction character? */
static bool is_unsafe(uint32_t c)
{
    return c < 0x20 || (c >= 0x7f && c < 0xa0) || c == 0x061c || (c >= 0x200b && c <= 0x200f) ||
           (c >= 0x2028 && c <= 0x202e) || (c >= 0x2060 && c <= 0x206f) || c == 0xfeff ||
           (c >= 0xe0000 && c <= 0xe007f);
}

void cli_text_safe(struct buf *out, struct str s)
{
    const unsigned char *p = (const unsigned char *)s.p;
    size_t i = 0;
    while (i < s.n) {
        uint32_t c = 0;
        size_t len = decode(p + i, s.n - i, &c);
        if (len == 0) {
            (void)buf_addf(out, "\\x%02x", p[i]);
            i++;
            continue;
        }
        if (!is_unsafe(c)) {
            (void)buf_add(out, p + i, len);
        } else if (c == '\n') {
            (void)buf_adds(out, "\\n");
        } else if (c == '\t') {
            (void)buf_adds(out, "\\t");
        } else if (c < 0x100) {
            (void)buf_addf(out, "\\x%02x", c);
        } else {
            (void)buf_addf(out, "\\u%04x", c);
        }
        i += len;
    }
}

void cli_text_vsafef(struct buf *out, const char *fmt, va_list ap)
{
    AUTO_BUF struct buf text = BUF_INIT(CLI_TABLE_MAX);

    (void)buf_vaddf(&text, fmt, ap);
    cli_text_safe(out, buf_str(&text));
}

void cli_text_safef(struct buf *out, const char *fmt, ...)
{
    va_list ap;

    va_start(ap, fmt);
    cli_text_vsafef(out, fmt, ap);
    va_end(ap);
}

void cli_text_line(struct buf *out, const char *fmt, ...)
{
    va_list ap;

    va_start(ap, fmt);
    cli_text_vsafef(out, fmt, ap);
    va_end(ap);
    (void)buf_addc(out, '\n');
}

bool cli_text_is_safe_document(struct str s)
{
    const unsigned char *p = (const unsigned char *)s.p;
    uint32_t c = 0;
    for (size_t i = 0, len; i < s.n; i += len) {
        len = decode(p + i, s.n - i, &c);
        if (len == 0 || (c >= 0x20 && is_unsafe(c))) {
            return false;
        }
    }
    return true;
}

void cli_text_json(struct buf *out, size_t from)
{
    if (buf_error(out) != 0 || cli_text_is_safe_document(str_slice(buf_str(out), from, out->len))) {
        return;
    }
    AUTO_BUF struct buf copy = BUF_INIT(out->max);
    (void)buf_addstr(&copy, str_slice(buf_str(out), from, out->len));
    const unsigned char *p = (const unsigned char *)buf_cstr(&copy);
    out->len = from;
    out->error = buf_error(&copy);
    for (size_t i = 0, len; i < copy.len; i += len) {
        uint32_t c = 0;
        len = decode(p + i, copy.len - i, &c);
        if (len == 0) {
            (void)buf_adds(out, "\\ufffd");
            len = 1;
        } else if (c < 0x20 || !is_unsafe(c)) {
            (void)buf_add(out, p + i, len);
        } else if (c < 0x10000) {
            (void)buf_addf(out, "\\u%04x", c);
        } else {
            (void)buf_addf(out, "\\u%04x\\u%04x", 0xd7c0 + (c >> 10), 0xdc00 + (c & 0x3ff));
        }
    }
}

void cli_text_quoted(struct buf *out, struct str word)
{
    (void)buf_addc(out, '\'');
    for (size_t i = 0; i < word.n; i++) {
        if (word.p[i] == '\'') {
            (void)buf_adds(out, "'\\''");
        } else {
            (void)buf_addc(out, word.p[i]);
        }
    }
    (void)buf_addc(out, '\'');
}

void cli_text_shell(struct buf *out, struct str word)
{
    if (word.n != 0 && str_is_alnum_or(word, "%+,-./:=@_")) {
        (void)buf_addstr(out, word);
    } else {
        cli_text_quoted(out, word);
    }
}

size_t cli_text_width(struct str s)
{
    size_t width = 0;
    for (size_t i = 0; i < s.n; i++) {
        width += ((unsigned char)s.p[i] & 0xc0) != 0x80;
    }
    return width;
}

const char *cli_text_age(int64_t now_us, int64_t then_us, char dst[CLI_FIGURE_CAP])
{
    static const struct {
        int64_t seconds; /* the unit's length */
        int64_t until;   /* from this age in seconds on, the next unit is used */
        char unit;
    } steps[] = {
        { 1, 120, 's' },
        { 60, INT64_C(120) * 60, 'm' },
        { 3600, INT64_C(48) * 3600, 'h' },
        { 86400, INT64_C(60) * 86400, 'd' },
        { INT64_C(7) * 86400, INT64_C(730) * 86400, 'w' },
        { INT64_C(365) * 86400, INT64_MAX, 'y' },
    };
    if (then_us == 0) {
        return "-";
    }
    /* A time in the future counts as age 0: a node's clock may be ahead of ours. */
    int64_t s = now_us > then_us ? (now_us - then_us) / 1000000 : 0;
    size_t i = 0;
    while (s >= steps[i].until) {
        i++;
    }
    (void)snprintf(dst, CLI_FIGURE_CAP, "%lld%c", (long long)(s / steps[i].seconds), steps[i].unit);
    return dst;
}

const char *cli_text_seconds(double seconds, char dst[CLI_FIGURE_CAP])
{
    if (!(seconds >= 0)) {
        return "-";
    }
    if (seconds < 0.001) {
        (void)snprintf(dst, CLI_FIGURE_CAP, "%.0f us", seconds * 1e6);
    } else if (seconds < 1) {
        (void)snprintf(dst, CLI_FIGURE_CAP, seconds < 0.01 ? "%.1f ms" : "%.0f ms", seconds * 1e3);
    } else if (seconds < 60) {
        (void)snprintf(dst, CLI_FIGURE_CAP, seconds < 10 ? "%.2f s" : "%.1f s", seconds);
    } else if (seconds < 1e15) {
        uint64_t s = (uint64_t)seconds;
        if (s < 3600) {
            (void)snprintf(dst, CLI_FIGURE_CAP, "%llum %llus", (unsigned long long)(s / 60),
                           (unsigned long long)(s % 60));
        } else if (s < 172800) {
            (void)snprintf(dst, CLI_FIGURE_CAP, "%lluh %llum", (unsigned long long)(s / 3600),
                           (unsigned long long)(s / 60 % 60));
        } else {
            (void)snprintf(dst, CLI_FIGURE_CAP, "%llud %lluh", (unsigned long long)(s / 86400),
                           (unsigned long long)(s / 3600 % 24));
        }
    } else {
        return "for ever";
    }
    return dst;
}

const char *cli_text_bytes(double bytes, char dst[CLI_FIGURE_CAP])
{
    static const char units[] = "KMGTPE";
    if (!(bytes >= 0)) {
        return "-";
    }
    if (bytes < 1024) {
        (void)snprintf(dst, CLI_FIGURE_CAP, "%.0f B", bytes);
        return dst;
    }
    size_t i = 0;
    bytes /= 1024;
    while (bytes >= 1023.95 && units[i + 1] != '\0') {
        bytes /= 1024;
        i++;
    }
    (void)snprintf(dst, CLI_FIGURE_CAP,
                   bytes == (double)(uint64_t)bytes ? "%.0f %ciB" : "%.1f %ciB", bytes, units[i]);
    return dst;
}

const char *cli_text_count(double n, char dst[CLI_FIGURE_CAP])
{
    uint64_t rest = n > 0 && n < 1e18 ? (uint64_t)n : 0;
    char *p = dst + CLI_FIGURE_CAP - 1;

    *p = '\0';
    for (unsigned digits = 0; digits == 0 || rest != 0; digits++, rest /= 10) {
        if (digits != 0 && digits % 3 == 0) {
            *--p = ',';
        }
        *--p = (char)('0' + rest % 10);
    }
    return p;
}

void cli_text_wrap(struct buf *out, const char *text, unsigned indent, unsigned width)
{
    struct str rest = str_of(text);
    struct str line;
    while (str_split(&rest, '\n', &line)) {
        struct str word;
        size_t column = 0;
        while (str_split(&line, ' ', &word)) {
            size_t w = cli_text_width(word);
            if (column > indent && column + 1 + w > width) {
                (void)buf_addc(out, '\n');
                column = 0;
            }
            if (column == 0) {
                (void)buf_addf(out, "%*s", (int)indent, "");
                column = indent;
            } else {
                (void)buf_addc(out, ' ');
                column++;
            }
            (void)buf_addstr(out, word);
            column += w;
        }
        (void)buf_addc(out, '\n');
    }
}

void cli_text_paragraph(struct buf *out, const char *text, size_t width)
{
    cli_text_wrap(out, text, 0, width != 0 ? (unsigned)width : UINT32_MAX);
}
