#include "common/str.h"

#include <errno.h>
#include <stdio.h>

#include "common/insist.h"

struct str str_of(const char *s)
{
    return (struct str){ s, s != NULL ? strlen(s) : 0 };
}

struct str str_slice(struct str s, size_t from, size_t n)
{
    if (from > s.n) {
        from = s.n;
    }
    if (n > s.n - from) {
        n = s.n - from;
    }
    return (struct str){ s.p != NULL ? s.p + from : NULL, n };
}

bool str_eq(struct str a, struct str b)
{
    return a.n == b.n && (a.n == 0 || (a.p != NULL && memcmp(a.p, b.p, a.n) == 0));
}

bool str_eqs(struct str a, const char *b)
{
    return str_eq(a, str_of(b));
}

bool str_ieq(struct str a, struct str b)
{
    size_t i = 0;
    while (i < a.n && i < b.n && str_lower_char(a.p[i]) == str_lower_char(b.p[i])) {
        i++;
    }
    return i == a.n && i == b.n;
}

bool str_ieqs(struct str a, const char *b)
{
    size_t i = 0;
    while (i < a.n && b[i] != '\0' && str_lower_char(a.p[i]) == str_lower_char(b[i])) {
        i++;
    }
    return i == a.n && b[i] == '\0';
}

int str_cmp(struct str a, struct str b)
{
    size_t n = a.n < b.n ? a.n : b.n;
    int c = n != 0 ? memcmp(a.p, b.p, n) : 0;
    if (c != 0) {
        return c;
    }
    return a.n == b.n ? 0 : a.n < b.n ? -1 : 1;
}

bool str_starts(struct str s, const char *prefix)
{
    size_t n = strlen(prefix);
    return n <= s.n && (n == 0 || memcmp(s.p, prefix, n) == 0);
}

bool str_contains(struct str s, const char *part)
{
    return s.n != 0 && memmem(s.p, s.n, part, strlen(part)) != NULL;
}

bool str_ends(struct str s, const char *suffix)
{
    size_t n = strlen(suffix);
    return n <= s.n && (n == 0 || memcmp(s.p + (s.n - n), suffix, n) == 0);
}

static bool ascii_blank(char c)
{
    return c == ' ' || c == '\t' || c == '\r' || c == '\n';
}

struct str str_trim(struct str s)
{
    while (s.n != 0 && ascii_blank(s.p[0])) {
        s.p++;
        s.n--;
    }
    while (s.n != 0 && ascii_blank(s.p[s.n - 1])) {
        s.n--;
    }
    return s;
}

ptrdiff_t str_find(struct str s, char c)
{
    const char *at = s.n != 0 ? memchr(s.p, c, s.n) : NULL;
    return at != NULL ? at - s.p : -1;
}

ptrdiff_t str_rfind(struct str s, char c)
{
    const char *at = s.n != 0 ? memrchr(s.p, c, s.n) : NULL;
    return at != NULL ? at - s.p : -1;
}

struct str str_base_name(struct str path)
{
    return str_slice(path, (size_t)(str_rfind(path, '/') + 1), SIZE_MAX);
}

bool str_is_listed(struct str word, struct str list, char sep)
{
    for (struct str one; str_split(&list, sep, &one);) {
        if (str_eq(word, one)) {
            return true;
        }
    }
    return false;
}

bool str_among(struct str word, const char *words)
{
    return str_is_listed(word, str_of(words), ' ');
}

bool str_iamong(struct str word, const char *words)
{
    for (struct str rest = str_of(words), one; str_split(&rest, ' ', &one);) {
        if (str_ieq(word, one)) {
            return true;
        }
    }
    return false;
}

bool str_split(struct str *rest, char sep, struct str *ret_piece)
{
    if (rest->n == 0) {
        return false;
    }
    ptrdiff_t at = str_find(*rest, sep);
    size_t n = at < 0 ? rest->n : (size_t)at;
    *ret_piece = str_slice(*rest, 0, n);
    *rest = str_slice(*rest, n + 1, SIZE_MAX);
    return true;
}

struct str str_take_word(struct str *rest)
{
    struct str word;
    size_t n = 0;

    *rest = str_trim(*rest);
    while (n < rest->n && rest->p[n] != ' ' && rest->p[n] != '\t') {
        n++;
    }
    word = str_slice(*rest, 0, n);
    *rest = str_slice(*rest, n, rest->n);
    return word;
}

int str_copy(char *dst, size_t cap, struct str s)
{
    REQUIRE(cap > 0);
    dst[0] = '\0';
    if (str_find(s, '\0') >= 0) {
        return -EINVAL;
    }
    if (s.n >= cap) {
        return -ENAMETOOLONG;
    }
    if (s.n != 0) {
        memcpy(dst, s.p, s.n);
    }
    dst[s.n] = '\0';
    return 0;
}

/* --- numbers --- */

int str_u64(struct str s, uint64_t *ret)
{
    uint64_t v = 0;
    bool over = false;

    if (s.n == 0) {
        return -EINVAL;
    }
    for (size_t i = 0; i < s.n; i++) {
        if (s.p[i] < '0' || s.p[i] > '9') {
            return -EINVAL;
        }
        uint64_t digit = (uint64_t)(s.p[i] - '0');
        over = over || v > (UINT64_MAX - digit) / 10;
        v = v * 10 + digit;
    }
    if (over) {
        return -ERANGE;
    }
    *ret = v;
    return 0;
}

int str_u64_in(struct str s, uint64_t min, uint64_t max, uint64_t *ret)
{
    uint64_t v;
    int r = str_u64(s, &v);
    if (r != 0) {
        return r;
    }
    if (v < min || v > max) {
        return -ERANGE;
    }
    *ret = v;
    return 0;
}

int str_i64(struct str s, int64_t *ret)
{
    bool minus = s.n != 0 && s.p[0] == '-';
    uint64_t v;
    if (minus) {
        s.p++;
        s.n--;
    }
    int r = str_u64(s, &v);
    if (r != 0) {
        return r;
    }
    if (v > (uint64_t)INT64_MAX + (minus ? 1 : 0)) {
        return -ERANGE;
    }
    *ret = minus ? (int64_t)(0 - v) : (int64_t)v;
    return 0;
}

int str_hex_digit(char c)
{
    if (c >= '0' && c <= '9') {
        return c - '0';
    }
    c = str_lower_char(c);
    return c >= 'a' && c <= 'f' ? c - 'a' + 10 : -1;
}

static int parse_digits(struct str s, int bits_a_digit, uint64_t *ret)
{
    uint64_t v = 0;
    bool over = false;

    if (s.n == 0) {
        return -EINVAL;
    }
    for (size_t i = 0; i < s.n; i++) {
        int digit = str_hex_digit(s.p[i]);
        if (digit < 0 || digit >= 1 << bits_a_digit) {
            return -EINVAL;
        }
        over = over || v >> (64 - bits_a_digit) != 0;
        v = v << bits_a_digit | (uint64_t)digit;
    }
    if (over) {
        return -ERANGE;
    }
    *ret = v;
    return 0;
}

int str_hex_u64(struct str s, uint64_t *ret)
{
    return parse_digits(s, 4, ret);
}

int str_octal_u64(struct str s, uint64_t *ret)
{
    return parse_digits(s, 3, ret);
}

enum { FRACTION_DIGITS = 6, FRACTION_ONE = 1000000 };

/* Consumes "12" or "12.5" from the front of s. The fraction is returned in millionths. */
static int take_decimal(struct str *s, uint64_t *ret_whole, uint64_t *ret_millionths)
{
    size_t n = 0;
    while (n < s->n && s->p[n] >= '0' && s->p[n] <= '9') {
        n++;
    }
    int r = str_u64(str_slice(*s, 0, n), ret_whole);
    if (r != 0) {
        return r;
    }
    *s = str_slice(*s, n, SIZE_MAX);
    *ret_millionths = 0;
    if (s->n == 0 || s->p[0] != '.') {
        return 0;
    }
    uint64_t scale = FRACTION_ONE / 10;
    size_t i = 1;
    for (; i < s->n && s->p[i] >= '0' && s->p[i] <= '9'; i++) {
        *ret_millionths += (uint64_t)(s->p[i] - '0') * scale;
        scale /= 10;
    }
    if (i == 1 || i > FRACTION_DIGITS + 1) {
        return -EINVAL;
    }
    *s = str_slice(*s, i, SIZE_MAX);
    return 0;
}

/* Computes (whole + millionths / 10^6) * unit, rounded down. unit is at most 2^43. */
static int scale_decimal(uint64_t whole, uint64_t millionths, uint64_t unit, uint64_t *ret)
{
    if (whole > UINT64_MAX / unit) {
        return -ERANGE;
    }
    uint64_t v = whole * unit;
    uint64_t part = millionths * unit / FRACTION_ONE;
    if (part > UINT64_MAX - v) {
        return -ERANGE;
    }
    *ret = v + part;
    return 0;
}

int str_size(struct str s, uint64_t *ret_bytes)
{
    static const struct {
        const char *suffix;
        uint64_t unit;
    } units[] = {
        { "", 1 },
        { "b", 1 },
        { "k", UINT64_C(1) << 10 },
        { "m", UINT64_C(1) << 20 },
        { "g", UINT64_C(1) << 30 },
        { "t", UINT64_C(1) << 40 },
        { "kib", UINT64_C(1) << 10 },
        { "mib", UINT64_C(1) << 20 },
        { "gib", UINT64_C(1) << 30 },
        { "tib", UINT64_C(1) << 40 },
        { "ki", UINT64_C(1) << 10 },
        { "mi", UINT64_C(1) << 20 },
        { "gi", UINT64_C(1) << 30 },
        { "ti", UINT64_C(1) << 40 },
        { "kb", 1000 },
        { "mb", 1000000 },
        { "gb", 1000000000 },
        { "tb", 1000000000000 },
    };
    uint64_t whole;
    uint64_t millionths;
    int r = take_decimal(&s, &whole, &millionths);
    if (r != 0) {
        return r;
    }
    if (s.n != 0 && s.p[0] == ' ') {
        s = str_slice(s, 1, SIZE_MAX);
        if (s.n == 0) {
            return -EINVAL;
        }
    }
    for (size_t i = 0; i < ARRAY_LEN(units); i++) {
        if (str_ieqs(s, units[i].suffix)) {
            /* A fraction of a byte is invalid. */
            return units[i].unit == 1 && millionths != 0
                       ? -EINVAL
                       : scale_decimal(whole, millionths, units[i].unit, ret_bytes);
        }
    }
    return -EINVAL;
}

static const struct {
    const char *plain; /* the spelling in the short form; NULL: that has no such unit */
    const char *names;
    uint64_t ms;
} duration_units[] = {
    { NULL, "w week weeks", 604800000 },
    { "d", "d day days", 86400000 },
    { "h", "h hr hrs hour hours", 3600000 },
    { "m", "m min mins minute minutes", 60000 },
    { "s", "s sec secs second seconds", 1000 },
    { "ms", "ms msec msecs millisecond milliseconds", 1 },
};

/* Returns the index of word in duration_units, searching from `next`, or ARRAY_LEN(duration_units)
 * if it is not found. */
static size_t duration_unit(struct str word, size_t next)
{
    char low[16];
    INSIST(word.n == 0 || word.p != NULL);
    if (word.n >= sizeof low || str_eqs(word, "M")) { /* "M" might mean months */
        return ARRAY_LEN(duration_units);
    }
    for (size_t i = 0; i < word.n; i++) {
        low[i] = (char)(word.p[i] | 0x20);
    }
    while (next < ARRAY_LEN(duration_units) &&
           !str_among((struct str){ low, word.n }, duration_units[next].names)) {
        next++;
    }
    return next;
}

/* Skips leading blanks. Returns true if there were any. */
static bool skip_blanks(struct str *s)
{
    size_t n = 0;
    while (n < s->n && s->p[n] == ' ') {
        n++;
    }
    *s = str_slice(*s, n, SIZE_MAX);
    return n != 0;
}

static size_t letters(struct str s)
{
    size_t n = 0;
    while (n < s.n && ((s.p[n] >= 'a' && s.p[n] <= 'z') || (s.p[n] >= 'A' && s.p[n] <= 'Z'))) {
        n++;
    }
    return n;
}

static int read_duration(struct str s, uint64_t *ret_ms, bool *ret_plain)
{
    uint64_t total = 0;
    /* first entry of duration_units still allowed: units must get smaller, as in "1h30m" */
    size_t next = 0;
    bool plain = true;

    do {
        uint64_t whole;
        uint64_t millionths;
        uint64_t part;
        uint64_t unit = 1000;
        int r = take_decimal(&s, &whole, &millionths);
        if (r != 0) {
            return r;
        }
        if (s.n != 0 || next != 0) {
            plain = !skip_blanks(&s) && plain;
            struct str word = str_slice(s, 0, letters(s));
            size_t i = duration_unit(word, next);
            if (i == ARRAY_LEN(duration_units)) {
                return -EINVAL;
            }
            unit = duration_units[i].ms;
            plain =
                plain && duration_units[i].plain != NULL && str_eqs(word, duration_units[i].plain);
            next = i + 1;
            s = str_slice(s, word.n, SIZE_MAX);
            plain = !skip_blanks(&s) && plain;
        }
        r = scale_decimal(whole, millionths, unit, &part);
        if (r != 0 || part > UINT64_MAX - total) {
            return -ERANGE;
        }
        total += part;
    } while (s.n != 0);
    *ret_ms = total;
    *ret_plain = plain;
    return 0;
}

int str_duration_ms(struct str s, uint64_t *ret_ms)
{
    bool plain;
    return read_duration(s, ret_ms, &plain);
}

char *str_put_duration(char *dst, size_t cap, uint64_t ms)
{
    static const struct {
        uint64_t ms;
        const char *unit;
    } units[] = { { 86400000, "d" }, { 3600000, "h" }, { 60000, "m" }, { 1000, "s" }, { 1, "ms" } };
    size_t i = ms == 0 ? 3 : 0; /* zero is written as "0s" */
    while (ms % units[i].ms != 0) {
        i++;
    }
    (void)snprintf(dst, cap, "%llu%s", (unsigned long long)(ms / units[i].ms), units[i].unit);
    return dst;
}

int str_duration_plain(struct str s, char *dst, size_t cap)
{
    char text[32];
    uint64_t ms;
    bool plain;
    int r = read_duration(s, &ms, &plain);
    if (r != 0) {
        return r;
    }
    return str_copy(dst, cap, plain ? s : str_of(str_put_duration(text, sizeof text, ms)));
}

int str_bool(struct str s, bool *ret)
{
    static const char *const words[2][4] = { { "no", "false", "off", "0" },
                                             { "yes", "true", "on", "1" } };
    for (size_t v = 0; v < 2; v++) {
        for (size_t i = 0; i < ARRAY_LEN(words[v]); i++) {
            if (str_ieqs(s, words[v][i])) {
                *ret = v == 1;
                return 0;
            }
        }
    }
    return -EINVAL;
}

void str_hex(char *dst, const void *p, size_t n)
{
    static const char digits[] = "0123456789abcdef";
    const uint8_t *at = p;
    for (size_t i = 0; i < n; i++) {
        *dst++ = digits[at[i] >> 4];
        *dst++ = digits[at[i] & 15];
    }
    *dst = '\0';
}

int str_unhex(struct str s, void *dst, size_t n)
{
    uint8_t *out = dst;
    if (s.n / 2 != n || s.n % 2 != 0) {
        return -EINVAL;
    }
    for (size_t i = 0; i < s.n; i++) {
        if (str_hex_digit(s.p[i]) < 0) {
            return -EINVAL;
        }
    }
    for (size_t i = 0; i < n; i++) {
        out[i] = (uint8_t)(str_hex_digit(s.p[2 * i]) * 16 + str_hex_digit(s.p[2 * i + 1]));
    }
    return 0;
}

/* --- formatting for display --- */

char *str_fmt_size(char *dst, size_t cap, uint64_t bytes)
{
    static const char *const units[] = { "B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB" };
    size_t u = 0;
    uint64_t v = bytes;
    uint64_t below = 0; /* the remainder, in 1024ths of the unit */
    while (v >= 1024) {
        below = v % 1024;
        v /= 1024;
        u++;
    }
    uint64_t tenths = (below * 10 + 512) / 1024;
    if (tenths == 10) {
        v++;
        tenths = 0;
    }
    if (tenths == 0) {
        (void)snprintf(dst, cap, "%llu %s", (unsigned long long)v, units[u]);
    } else {
        (void)snprintf(dst, cap, "%llu.%llu %s", (unsigned long long)v, (unsigned long long)tenths,
                       units[u]);
    }
    return dst;
}

char *str_fmt_duration(char *dst, size_t cap, uint64_t us)
{
    unsigned long long ms = us / 1000;
    unsigned long long s = us / 1000000;

    if (us < 1000) {
        (void)snprintf(dst, cap, "%llu us", (unsigned long long)us);
    } else if (us < 1000000) {
        (void)snprintf(dst, cap, "%llu.%llu ms", ms, (unsigned long long)us % 1000 / 100);
    } else if (s < 60) {
        (void)snprintf(dst, cap, "%llu.%llu s", s, ms % 1000 / 100);
    } else if (s < 3600) {
        (void)snprintf(dst, cap, "%llum %llus", s / 60, s % 60);
    } else if (s < 86400) {
        (void)snprintf(dst, cap, "%lluh %llum", s / 3600, s / 60 % 60);
    } else {
        (void)snprintf(dst, cap, "%llud %lluh", s / 86400, s / 3600 % 24);
    }
    return dst;
}

/* --- text --- */

/* Returns the length of the well-formed UTF-8 sequence at p (Unicode table 3-7), or 0. n must be at
 * least 1. */
static size_t utf8_sequence(const unsigned char *p, size_t n)
{
    unsigned char c = p[0];
    if (c < 0x80) {
        return 1;
    }
    size_t len = c >= 0xc2 && c <= 0xdf   ? 2
                 : c >= 0xe0 && c <= 0xef ? 3
                 : c >= 0xf0 && c <= 0xf4 ? 4
                                          : 0;
    if (len == 0 || n < len) {
        return 0;
    }
    unsigned char low = c == 0xe0 ? 0xa0 : c == 0xf0 ? 0x90 : 0x80; /* no overlong forms */
    unsigned char high = c == 0xed   ? 0x9f
                         : c == 0xf4 ? 0x8f
                                     : 0xbf; /* no surrogates, <= U+10FFFF */
    if (p[1] < low || p[1] > high) {
        return 0;
    }
    for (size_t i = 2; i < len; i++) {
        if ((p[i] & 0xc0) != 0x80) {
            return 0;
        }
    }
    return len;
}

/* Are all eight bytes in 0x01..0x7f? */
static bool ascii_word(const unsigned char *p)
{
    uint64_t w;
    memcpy(&w, p, sizeof w);
    return ((w | (w - 0x0101010101010101U)) & 0x8080808080808080U) == 0;
}

size_t str_utf8_span(struct str s)
{
    const unsigned char *p = (const unsigned char *)s.p;
    size_t i = 0;
    while (i < s.n) {
        if (s.n - i >= 8 && ascii_word(p + i)) {
            i += 8;
            continue;
        }
        size_t len = p[i] != 0 ? utf8_sequence(p + i, s.n - i) : 0;
        if (len == 0) {
            break;
        }
        i += len;
    }
    return i;
}

bool str_is_printable(struct str s)
{
    for (size_t i = 0; i < s.n; i++) {
        if (s.p[i] < ' ' || s.p[i] > '~') {
            return false;
        }
    }
    return true;
}

bool str_is_graphic(struct str s)
{
    return str_is_printable(s) && str_find(s, ' ') < 0;
}

bool str_has_control(struct str s)
{
    for (size_t i = 0; i < s.n; i++) {
        if ((unsigned char)s.p[i] < ' ' || s.p[i] == 0x7f) {
            return true;
        }
    }
    return false;
}

bool str_has_only(struct str s, const char *set)
{
    for (size_t i = 0; i < s.n; i++) {
        if (s.p[i] == '\0' || strchr(set, s.p[i]) == NULL) {
            return false;
        }
    }
    return true;
}

bool str_is_alnum_or(struct str s, const char *more)
{
    for (size_t i = 0; i < s.n; i++) {
        if (!str_is_alnum_char(s.p[i]) && (s.p[i] == '\0' || strchr(more, s.p[i]) == NULL)) {
            return false;
        }
    }
    return true;
}

bool str_is_utf8(struct str s)
{
    return str_utf8_span(s) == s.n;
}

unsigned str_distance(struct str a, struct str b)
{
    enum { MAX = 64 };
    uint8_t d[MAX + 1][MAX + 1]; /* between the first i bytes of a and the first j of b */

    if (a.n > MAX || b.n > MAX) {
        return 99;
    }
    for (size_t i = 0; i <= a.n; i++) {
        for (size_t j = 0; j <= b.n; j++) {
            size_t best = i + j;
            if (i > 0 && j > 0) {
                const size_t gap = 1U + (d[i - 1][j] < d[i][j - 1] ? d[i - 1][j] : d[i][j - 1]);
                best = d[i - 1][j - 1] + (a.p[i - 1] != b.p[j - 1] ? 1U : 0U);
                best = gap < best ? gap : best;
            }
            if (i > 1 && j > 1 && a.p[i - 1] == b.p[j - 2] && a.p[i - 2] == b.p[j - 1] &&
                d[i - 2][j - 2] < best) {
                best = d[i - 2][j - 2] + 1U;
            }
            d[i][j] = (uint8_t)best;
        }
    }
    return d[a.n][b.n];
}

const char *str_nearer(struct str written, const char *best, const char *other)
{
    enum { MISTAKES_MAX = 2 };
    unsigned most = best != NULL ? str_distance(written, str_of(best)) : MISTAKES_MAX + 1;

    return str_distance(written, str_of(other)) < most ? other : best;
}

bool str_is_name(struct str s)
{
    return s.n != 0 && s.n <= STR_NAME_MAX && str_is_alnum_char(s.p[0]) &&
           str_is_alnum_or(s, "._-");
}

bool str_matches_one(struct str s, struct str pattern)
{
    size_t at = 0;
    size_t i = 0;
    size_t behind_star = 0; /* pattern index after the last '*'; 0: none so far */
    size_t star_took = 0;

    while (i < s.n) {
        if (at < pattern.n && pattern.p[at] == '*') {
            behind_star = ++at;
            star_took = i;
        } else if (at < pattern.n && pattern.p[at] == s.p[i]) {
            at++;
            i++;
        } else if (behind_star != 0) {
            at = behind_star;
            i = ++star_took;
        } else {
            return false;
        }
    }
    while (at < pattern.n && pattern.p[at] == '*') {
        at++;
    }
    return at == pattern.n;
}

bool str_matches(struct str s, struct str patterns)
{
    struct str pattern;

    while (str_split(&patterns, ' ', &pattern)) {
        if (pattern.n != 0 && str_matches_one(s, pattern)) {
            return true;
        }
    }
    return false;
}
