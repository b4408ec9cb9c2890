/* The JSON writer. It appends directly to the buffer, whose sticky error makes a check after each
 * append unnecessary. */
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/ids.h"
#include "common/insist.h"
#include "common/json.h"

/* Flags in state[depth - 1], which describes the innermost open object or array. */
enum {
    W_OBJECT = 1,  /* set for an object, clear for an array */
    W_MEMBERS = 2, /* it has a member already, so the next one needs a comma */
    W_KEYED = 4,   /* a key was written: its value comes next */
    W_DONE = 8,    /* in state[0] at depth 0: the top-level value has been written */
};

void json_w_init(struct json_w *w, struct buf *out, bool pretty)
{
    *w = (struct json_w){ .out = out, .pretty = pretty };
}

static void w_newline(struct json_w *w, size_t depth)
{
    if (w->pretty) {
        buf_addc(w->out, '\n');
        for (size_t i = 0; i < depth; i++) {
            buf_add(w->out, "  ", 2);
        }
    }
}

/* Writes the comma and the indentation that precede an array item or a key. */
static void w_separate(struct json_w *w, uint8_t *state)
{
    if ((*state & W_MEMBERS) != 0) {
        buf_addc(w->out, ',');
    }
    *state |= W_MEMBERS;
    w_newline(w, w->depth);
}

/* Called before each value: updates the state and writes a separator if needed. */
static void w_value(struct json_w *w)
{
    if (w->depth == 0) {
        INSIST((w->state[0] & W_DONE) == 0);
        w->state[0] = W_DONE;
        return;
    }
    uint8_t *state = &w->state[w->depth - 1];
    if ((*state & W_OBJECT) != 0) {
        INSIST((*state & W_KEYED) != 0);
        *state &= (uint8_t)~W_KEYED;
    } else {
        w_separate(w, state);
    }
}

static void w_open(struct json_w *w, char c, uint8_t kind)
{
    w_value(w);
    INSIST(w->depth < sizeof w->state);
    w->state[w->depth++] = kind;
    buf_addc(w->out, c);
}

void json_w_obj(struct json_w *w)
{
    w_open(w, '{', W_OBJECT);
}

void json_w_begin(struct json_w *w, struct buf *out)
{
    json_w_init(w, out, false);
    json_w_obj(w);
}

void json_w_arr(struct json_w *w)
{
    w_open(w, '[', 0);
}

void json_w_end(struct json_w *w)
{
    INSIST(w->depth > 0);
    uint8_t state = w->state[--w->depth];
    INSIST((state & W_KEYED) == 0);
    if ((state & W_MEMBERS) != 0) {
        w_newline(w, w->depth);
    }
    buf_addc(w->out, (state & W_OBJECT) != 0 ? '}' : ']');
    if (w->depth == 0) {
        w->state[0] = W_DONE;
    }
}

/* Can this byte be written in a JSON string without escaping? */
static bool plain(unsigned char c)
{
    return c >= 0x20 && c < 0x7f && c != '"' && c != '\\';
}

enum { ESCAPE_MAX = 6 };

/* Writes the escape sequence of an ASCII byte that is not plain(), and returns its length. */
static size_t escape_byte(unsigned char c, char dst[ESCAPE_MAX])
{
    static const char letters[0x80] = { ['"'] = '"',  ['\\'] = '\\', ['\n'] = 'n', ['\r'] = 'r',
                                        ['\t'] = 't', ['\b'] = 'b',  ['\f'] = 'f' };
    static const char digits[] = "0123456789abcdef";

    dst[0] = '\\';
    if (letters[c] != '\0') {
        dst[1] = letters[c];
        return 2;
    }
    dst[1] = 'u';
    dst[2] = dst[3] = '0';
    dst[4] = digits[c >> 4];
    dst[5] = digits[c & 15];
    return ESCAPE_MAX;
}

/* Is plain() true for all 8 bytes at p? Each term sets the top bit of a byte that is not plain. */
static bool plain_word(const char *p)
{
    const uint64_t ones = UINT64_MAX / 0xff;
    uint64_t x;

    memcpy(&x, p, sizeof x);
    return ((x | (x + ones) | (x - ones * 0x20) | ((x ^ ones * '"') - ones) |
             ((x ^ ones * '\\') - ones)) &
            ones * 0x80) == 0;
}

static size_t plain_span(struct str s)
{
    size_t n = 0;

    while (n + 8 <= s.n && plain_word(s.p + n)) {
        n += 8;
    }
    if (s.n >= 8 && n + 8 > s.n && plain_word(s.p + s.n - 8)) {
        return s.n;
    }
    while (n < s.n && plain((unsigned char)s.p[n])) {
        n++;
    }
    return n;
}

/* Writes a string that needs no escaping, with its quotes. This is the fast path, which nearly
 * every string takes. */
static void w_plain(struct buf *out, struct str s)
{
    char *p = buf_reserve(out, s.n + 2);

    if (p == NULL) {
        return;
    }
    p[0] = '"';
    if (s.n != 0) {
        memcpy(p + 1, s.p, s.n);
    }
    p[s.n + 1] = '"';
    buf_grow(out, s.n + 2);
}

/* Appends valid UTF-8 with its escapes. The bytes are collected in chunks, because a call for each
 * byte would stall the loop on a large text. */
static void w_escaped(struct buf *out, struct str s)
{
    char chunk[1024];

    for (size_t i = 0; i < s.n && buf_error(out) == 0;) {
        size_t len = 0;
        for (; i < s.n && len + ESCAPE_MAX <= sizeof chunk; i++) {
            const unsigned char c = (unsigned char)s.p[i];
            if (c >= 0x80 || plain(c)) {
                chunk[len++] = s.p[i];
            } else {
                len += escape_byte(c, chunk + len);
            }
        }
        buf_add(out, chunk, len);
    }
}

static void w_string(struct buf *out, struct str s)
{
    if (plain_span(s) == s.n) {
        w_plain(out, s);
        return;
    }
    buf_addc(out, '"');
    while (s.n != 0 && buf_error(out) == 0) {
        size_t take = str_utf8_span(s);
        if (take != 0) {
            w_escaped(out, (struct str){ s.p, take });
        } else {
            buf_addstr(out, s.p[0] == '\0' ? STR("\\u0000") : STR("\xef\xbf\xbd")); /* U+FFFD */
            take = 1;
        }
        s = (struct str){ s.p + take, s.n - take };
    }
    buf_addc(out, '"');
}

/* Fast path for a key that needs no escaping: writes the comma, the key and the colon in one step.
 */
static void w_plain_key(struct buf *out, struct str key, bool comma)
{
    const size_t n = (comma ? 1 : 0) + key.n + 3;
    char *p = buf_reserve(out, n);

    if (p == NULL) {
        return;
    }
    if (comma) {
        *p++ = ',';
    }
    p[0] = '"';
    memcpy(p + 1, key.p, key.n);
    p[key.n + 1] = '"';
    p[key.n + 2] = ':';
    buf_grow(out, n);
}

void json_w_keystr(struct json_w *w, struct str key)
{
    INSIST(w->depth > 0);
    uint8_t *state = &w->state[w->depth - 1];
    INSIST((*state & (W_OBJECT | W_KEYED)) == W_OBJECT);
    if (!w->pretty && key.n != 0 && plain_span(key) == key.n) {
        w_plain_key(w->out, key, (*state & W_MEMBERS) != 0);
        *state |= W_MEMBERS | W_KEYED;
        return;
    }
    w_separate(w, state);
    *state |= W_KEYED;
    w_string(w->out, key);
    buf_addc(w->out, ':');
    if (w->pretty) {
        buf_addc(w->out, ' ');
    }
}

void json_w_key(struct json_w *w, const char *key)
{
    json_w_keystr(w, str_of(key));
}

void json_w_str(struct json_w *w, struct str s)
{
    w_value(w);
    w_string(w->out, s);
}

void json_w_cstr(struct json_w *w, const char *s)
{
    json_w_str(w, str_of(s));
}

/* Writes v in decimal, backwards from `end`, with at least `least` digits. Returns the first
 * digit's address. */
static char *digits_before(char *end, uint64_t v, int least)
{
    do {
        *--end = (char)('0' + v % 10);
        v /= 10;
        least--;
    } while (v != 0 || least > 0);
    return end;
}

static void w_integer(struct buf *out, uint64_t v, bool negative)
{
    char text[24];
    char *end = text + sizeof text;
    char *p = digits_before(end, v, 1);

    if (negative) {
        *--p = '-';
    }
    buf_add(out, p, (size_t)(end - p));
}

void json_w_int(struct json_w *w, int64_t v)
{
    w_value(w);
    w_integer(w->out, v < 0 ? 0 - (uint64_t)v : (uint64_t)v, v < 0);
}

void json_w_u64(struct json_w *w, uint64_t v)
{
    w_value(w);
    w_integer(w->out, v, false);
}

/* Writes v as printf's "%.*f" would, but faster. Returns false, writing nothing, if v is negative
 * or large, or so near a rounding tie that the multiplication below could round it the wrong way.
 */
static bool w_fixed(struct buf *out, double v, int decimals)
{
    static const uint32_t scales[] = { 1, 10, 100, 1000, 10000, 100000, 1000000 };
    char text[40];
    char *end = text + sizeof text;

    if (decimals < 0 || decimals >= (int)(sizeof scales / sizeof scales[0]) ||
        !(v >= 0 && v < 1e9) || signbit(v)) {
        return false;
    }
    double scaled = v * scales[decimals];
    uint64_t whole = (uint64_t)scaled;
    double rest = scaled - (double)whole;
    if (rest > 0.499 && rest < 0.501) {
        return false;
    }
    whole += rest > 0.5 ? 1 : 0;
    char *p = end;
    if (decimals > 0) {
        p = digits_before(p, whole % scales[decimals], decimals);
        *--p = '.';
    }
    p = digits_before(p, whole / scales[decimals], 1);
    buf_add(out, p, (size_t)(end - p));
    return true;
}

static void w_real(struct buf *out, double v, int decimals)
{
    if (!isfinite(v)) {
        buf_adds(out, "null");
    } else if (w_fixed(out, v, decimals)) {
        return;
    } else if (decimals >= 0 && fabs(v) < 1e15) {
        buf_addf(out, "%.*f", decimals, v);
    } else {
        /* The shortest text that reads back as the same number: 0.2, not 0.20000000000000001. */
        char text[40] = "";
        for (int digits = 15; digits <= 17; digits++) {
            (void)snprintf(text, sizeof text, "%.*g", digits, v);
            double back = strtod(text, NULL); /* the process never leaves the "C" locale */
            if (!(back < v) && !(back > v)) {
                break;
            }
        }
        /* Append ".0" if needed, so that the text is parsed as a real number again. */
        buf_addf(out, "%s%s", text, strpbrk(text, ".e") == NULL ? ".0" : "");
    }
}

void json_w_real(struct json_w *w, double v, int decimals)
{
    w_value(w);
    w_real(w->out, v, decimals);
}

void json_w_bool(struct json_w *w, bool v)
{
    w_value(w);
    buf_adds(w->out, v ? "true" : "false");
}

void json_w_null(struct json_w *w)
{
    w_value(w);
    buf_adds(w->out, "null");
}

void json_w_time(struct json_w *w, int64_t unix_us)
{
    if (unix_us == 0) {
        json_w_null(w);
    } else {
        json_w_cstr(w, TIME_TEXT(unix_us));
    }
}

static void w_tree(struct json_w *w, const struct json *v, size_t depth)
{
    switch (v->type) {
    case JSON_NULL:
        buf_adds(w->out, "null");
        return;
    case JSON_BOOL:
        buf_adds(w->out, v->u.b ? "true" : "false");
        return;
    case JSON_INT:
        w_integer(w->out, v->u.i < 0 ? 0 - (uint64_t)v->u.i : (uint64_t)v->u.i, v->u.i < 0);
        return;
    case JSON_REAL:
        if (v->u.text != NULL) {
            buf_adds(w->out, v->u.text);
        } else {
            w_real(w->out, v->u.d, -1);
        }
        return;
    case JSON_STRING:
        w_string(w->out, v->u.s);
        return;
    case JSON_ARRAY:
    case JSON_OBJECT:
        break;
    }
    bool object = v->type == JSON_OBJECT;
    buf_addc(w->out, object ? '{' : '[');
    JSON_EACH (member, v) {
        if (member != v->child) {
            buf_addc(w->out, ',');
        }
        w_newline(w, depth + 1);
        if (object) {
            w_string(w->out, member->key);
            buf_adds(w->out, w->pretty ? ": " : ":");
        }
        w_tree(w, member, depth + 1); /* json_parse() has limited the depth */
    }
    if (v->child != NULL) {
        w_newline(w, depth);
    }
    buf_addc(w->out, object ? '}' : ']');
}

/* Writes a parsed JSON tree. Its nesting is not tracked in w->state[], whose depth is limited, so
 * that a deeply nested untrusted tree cannot fail an INSIST. */
void json_w_value(struct json_w *w, const struct json *v)
{
    w_value(w);
    w_tree(w, v, w->depth);
}

void json_w_raw(struct json_w *w, struct str text)
{
    w_value(w);
    buf_addstr(w->out, text);
}

void json_kv_obj(struct json_w *w, const char *key)
{
    json_w_key(w, key);
    json_w_obj(w);
}

void json_kv_arr(struct json_w *w, const char *key)
{
    json_w_key(w, key);
    json_w_arr(w);
}

void json_kv_cstr(struct json_w *w, const char *key, const char *s)
{
    json_w_key(w, key);
    json_w_cstr(w, s);
}

void json_kv_str(struct json_w *w, const char *key, struct str s)
{
    json_w_key(w, key);
    json_w_str(w, s);
}

void json_kv_int(struct json_w *w, const char *key, int64_t v)
{
    json_w_key(w, key);
    json_w_int(w, v);
}

void json_kv_u64(struct json_w *w, const char *key, uint64_t v)
{
    json_w_key(w, key);
    json_w_u64(w, v);
}

void json_kv_bool(struct json_w *w, const char *key, bool v)
{
    json_w_key(w, key);
    json_w_bool(w, v);
}

void json_kv_real(struct json_w *w, const char *key, double v, int decimals)
{
    json_w_key(w, key);
    json_w_real(w, v, decimals);
}

void json_kv_time(struct json_w *w, const char *key, int64_t unix_us)
{
    json_w_key(w, key);
    json_w_time(w, unix_us);
}

void json_kv_null(struct json_w *w, const char *key)
{
    json_w_key(w, key);
    json_w_null(w);
}

void json_kv_cstr_or_null(struct json_w *w, const char *key, const char *s)
{
    if (s[0] != '\0') {
        json_kv_cstr(w, key, s);
    } else {
        json_kv_null(w, key);
    }
}

void json_kv_raw(struct json_w *w, const char *key, struct str text)
{
    json_w_key(w, key);
    json_w_raw(w, text);
}

void json_kv_value(struct json_w *w, const char *key, const struct json *v)
{
    json_w_key(w, key);
    json_w_value(w, v);
}

void json_w_member(struct json_w *w, const struct json *member)
{
    json_w_keystr(w, member->key);
    json_w_value(w, member);
}

void json_w_members(struct json_w *w, const struct json *obj, const char *except)
{
    if (obj == NULL || obj->type != JSON_OBJECT) {
        return;
    }
    JSON_EACH (m, obj) {
        if (!str_among(m->key, except)) {
            json_w_member(w, m);
        }
    }
}

void json_w_elements(struct json_w *w, const struct json *array)
{
    for (const struct json *v = json_at(array, 0); v != NULL; v = v->next) {
        json_w_value(w, v);
    }
}

void json_format(struct buf *out, const struct json *v)
{
    struct json_w w;

    json_w_init(&w, out, false);
    json_w_value(&w, v);
}

void json_kv_ulid(struct json_w *w, const char *key, struct ulid id)
{
    json_kv_cstr(w, key, ULID_TEXT(id));
}
