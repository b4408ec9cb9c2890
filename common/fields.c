#include "common/fields.h"

#include <errno.h>
#include <math.h>

#include "common/digest.h"
#include "common/ids.h"
#include "common/insist.h"

enum { HEX_BYTES_MAX = 64 };

static uint64_t load(const void *s, struct fields_place p)
{
    const void *at = (const char *)s + p.at;

    switch (p.size) {
    case 1:
        return *(const uint8_t *)at;
    case 2:
        return *(const uint16_t *)at;
    case 4:
        return *(const uint32_t *)at;
    default:
        REQUIRE(p.size == 8);
        return *(const uint64_t *)at;
    }
}

static void store(void *s, struct fields_place p, uint64_t v)
{
    void *at = (char *)s + p.at;

    switch (p.size) {
    case 1:
        *(uint8_t *)at = (uint8_t)v;
        break;
    case 2:
        *(uint16_t *)at = (uint16_t)v;
        break;
    case 4:
        *(uint32_t *)at = (uint32_t)v;
        break;
    default:
        REQUIRE(p.size == 8);
        *(uint64_t *)at = v;
    }
}

uint64_t fields_get(const struct fields_row *f, const void *s)
{
    return load(s, (struct fields_place){ f->at, f->size });
}

void fields_set(const struct fields_row *f, void *s, uint64_t value)
{
    store(s, (struct fields_place){ f->at, f->size }, value);
}

bool fields_has(const struct fields_row *f, const void *s)
{
    const char *at = (const char *)s + f->at;

    if (f->has != NULL) {
        return f->has(s);
    }
    if (f->bit != 0) {
        return ((load(s, f->bits) & f->bit) != 0) != f->bit_means_empty;
    }
    if (f->len.size != 0) {
        return load(s, f->len) != 0;
    }
    if (f->type == FIELDS_TEXT || f->type == FIELDS_JSON_OBJECT || f->type == FIELDS_JSON_ARRAY) {
        return *at != '\0';
    }
    if (f->type == FIELDS_DIGEST) {
        return ((const struct digest *)at)->algo != DIGEST_NONE;
    }
    if (f->size == sizeof(uint64_t)) {
        return fields_get(f, s) != 0;
    }
    for (size_t i = 0; i < f->size; i++) {
        if (at[i] != 0) {
            return true;
        }
    }
    return false;
}

/* Builds a row that describes item i of a list. */
static struct fields_row item_row(const struct fields_row *f, size_t i)
{
    return (struct fields_row){ .name = f->name,
                                .at = f->at + (uint32_t)i * f->item_size,
                                .size = f->item_size,
                                .type = f->rows != NULL ? FIELDS_OBJECT : FIELDS_UINT,
                                .max = f->max,
                                .rows = f->rows };
}

/* ---- writing ---- */

static void write_value(struct json_w *w, const struct fields_row *f, const void *s, unsigned view);

static void write_array(struct json_w *w, const struct fields_row *f, const void *s, unsigned view)
{
    json_w_arr(w);
    if (f->type == FIELDS_TUPLE) {
        FIELDS_EACH (item, f->rows) {
            write_value(w, item, (const char *)s + f->at, view);
        }
    } else if (f->type == FIELDS_BITS) {
        for (unsigned i = 0; f->words[i] != NULL; i++) {
            if ((fields_get(f, s) >> i & 1) != 0) {
                json_w_cstr(w, f->words[i]);
            }
        }
    } else {
        const uint64_t n = f->len.size != 0 ? load(s, f->len) : f->size / f->item_size;
        for (size_t i = 0; i < n; i++) {
            const struct fields_row item = item_row(f, i);
            write_value(w, &item, s, view);
        }
    }
    json_w_end(w);
}

static void write_value(struct json_w *w, const struct fields_row *f, const void *s, unsigned view)
{
    const void *at = (const char *)s + f->at;
    char text[DIGEST_TEXT_CAP + 2 * HEX_BYTES_MAX];

    switch (f->type) {
    case FIELDS_UINT:
        json_w_u64(w, fields_get(f, s) * (f->unit != 0 ? f->unit : 1));
        break;
    case FIELDS_INT:
        json_w_int(w, (int64_t)fields_get(f, s));
        break;
    case FIELDS_BOOL:
        json_w_bool(w, fields_get(f, s) != 0);
        break;
    case FIELDS_MILLI:
        if (fields_get(f, s) % 1000 == 0) {
            json_w_u64(w, fields_get(f, s) / 1000);
        } else {
            json_w_real(w, (double)fields_get(f, s) / 1e3, 3);
        }
        break;
    case FIELDS_SECONDS:
        json_w_real(w, (double)fields_get(f, s) / 1e6, 6);
        break;
    case FIELDS_TIME:
        json_w_time(w, (int64_t)fields_get(f, s));
        break;
    case FIELDS_ENUM:
        json_w_cstr(w, f->words != NULL ? f->words[fields_get(f, s)]
                                        : f->names((unsigned)fields_get(f, s)));
        break;
    case FIELDS_TEXT:
        json_w_cstr(w, at);
        break;
    case FIELDS_STR:
        json_w_str(w, *(const struct str *)at);
        break;
    case FIELDS_JSON_OBJECT:
    case FIELDS_JSON_ARRAY:
        json_w_raw(w, str_of(fields_has(f, s) ? at : f->type == FIELDS_JSON_ARRAY ? "[]" : "{}"));
        break;
    case FIELDS_ULID:
        ulid_format(*(const struct ulid *)at, text);
        json_w_cstr(w, text);
        break;
    case FIELDS_DIGEST:
        json_w_cstr(w, digest_format(at, text));
        break;
    case FIELDS_HEX:
        REQUIRE(f->size <= HEX_BYTES_MAX);
        str_hex(text, at, f->size);
        json_w_cstr(w, text);
        break;
    case FIELDS_OBJECT:
        fields_write_object(w, f->rows, at, view);
        break;
    case FIELDS_BITS:
    case FIELDS_TUPLE:
    case FIELDS_LIST:
        write_array(w, f, s, view);
        break;
    case FIELDS_CUSTOM:
        break;
    }
}

void fields_write_row(struct json_w *w, const struct fields_row *f, const void *s, unsigned view)
{
    if ((f->flags & (FIELDS_INTERNAL | FIELDS_EXTERNAL) & ~view) != 0) {
        return;
    }
    if (((f->flags & (FIELDS_NULL | FIELDS_OMIT)) != 0 || f->bit != 0) && !fields_has(f, s)) {
        if ((f->flags & FIELDS_NULL) != 0) {
            json_w_keystr(w, f->name);
            json_w_null(w);
        }
    } else if (f->write != NULL) {
        f->write(w, f, s);
    } else if (f->type != FIELDS_CUSTOM) {
        json_w_keystr(w, f->name);
        write_value(w, f, s, view);
    }
}

void fields_write(struct json_w *w, const struct fields_row *rows, const void *s, unsigned view)
{
    FIELDS_EACH (f, rows) {
        fields_write_row(w, f, s, view);
    }
}

void fields_write_object(struct json_w *w, const struct fields_row *rows, const void *s,
                         unsigned view)
{
    json_w_obj(w);
    fields_write(w, rows, s, view);
    json_w_end(w);
}

void fields_format(struct buf *out, const struct fields_row *rows, const void *s)
{
    struct json_w w;

    json_w_init(&w, out, false);
    fields_write_object(&w, rows, s, FIELDS_INTERNAL);
}

/* ---- reading ---- */

static int read_object(struct fields_reader *r, const struct fields_row *rows, const struct json *o,
                       void *s);
static int read_value(struct fields_reader *r, const struct fields_row *f, const struct json *v,
                      void *s);

static bool is_strict(const struct fields_reader *r, const struct fields_row *f)
{
    return r->lenient ? (f->flags & (FIELDS_REQUIRED | FIELDS_STRICT)) != 0
                      : (f->flags & FIELDS_LENIENT) == 0;
}

static bool read_number(const struct fields_row *f, const struct json *v, void *s)
{
    const uint64_t widest = f->size < 8 ? (UINT64_C(1) << 8 * f->size) - 1 : INT64_MAX;
    const double scale = f->type == FIELDS_MILLI ? 1e3 : 1e6;
    int64_t i = -1;
    double d;

    if (f->type == FIELDS_UINT) {
        (void)json_int(v, &i);
    } else if (json_real(v, &d) && d >= 0 && d * scale <= 9e18) {
        i = llround(d * scale);
    }
    const uint64_t n = f->unit != 0 ? (uint64_t)i / f->unit : (uint64_t)i;
    if (i < 0 || n < f->min || n > (f->max != 0 ? f->max : widest)) {
        return false;
    }
    fields_set(f, s, n);
    return true;
}

static bool read_enum(const struct fields_row *f, struct str word, void *s)
{
    for (unsigned i = 0; f->words != NULL ? f->words[i] != NULL : i <= f->max; i++) {
        if (str_eqs(word, f->words != NULL ? f->words[i] : f->names(i))) {
            fields_set(f, s, i);
            return true;
        }
    }
    return false;
}

static bool read_bits(const struct fields_row *f, const struct json *v, void *s)
{
    uint64_t bits = 0;

    if (v->type != JSON_ARRAY) {
        return false;
    }
    JSON_EACH (word, v) {
        for (unsigned i = 0; word->type == JSON_STRING && f->words[i] != NULL; i++) {
            bits |= (uint64_t)str_eqs(word->u.s, f->words[i]) << i;
        }
    }
    fields_set(f, s, bits);
    return true;
}

static int read_json(const struct fields_row *f, const struct json *v, char *dst)
{
    AUTO_BUF struct buf b = BUF_INIT(f->size - 1);

    if (v->type != (f->type == FIELDS_JSON_ARRAY ? JSON_ARRAY : JSON_OBJECT)) {
        return -EINVAL;
    }
    if (v->count != 0) {
        json_format(&b, v);
    }
    if (buf_error(&b) != 0) {
        return -EINVAL;
    }
    (void)str_copy(dst, f->size, buf_str(&b));
    return 0;
}

/* Reads a list or a tuple. Another release may write fewer or more items in a tuple. */
static int read_array(struct fields_reader *r, const struct fields_row *f, const struct json *v,
                      void *s)
{
    const bool counted = f->len.size != 0;
    size_t n = 0;

    if (v->type != JSON_ARRAY) {
        return -EINVAL;
    }
    JSON_EACH (one, v) {
        int rc = -EINVAL;
        if (f->type == FIELDS_TUPLE) {
            if (f->rows[n].name.p == NULL) {
                break;
            }
            rc = read_value(r, &f->rows[n], one, (char *)s + f->at);
        } else if (n < f->size / f->item_size) {
            const struct fields_row item = item_row(f, n);
            rc = read_value(r, &item, one, s);
            if (rc != 0) {
                memset((char *)s + item.at, 0, item.size);
            }
        }
        if (rc != 0 && counted && is_strict(r, f)) {
            return rc;
        }
        r->bad = NULL;
        n += rc == 0 || !counted;
    }
    if (counted) {
        store(s, f->len, n);
    }
    return 0;
}

static int read_value(struct fields_reader *r, const struct fields_row *f, const struct json *v,
                      void *s)
{
    void *at = (char *)s + f->at;
    const bool is_text = v->type == JSON_STRING;
    bool ok = true;

    switch (f->type) {
    case FIELDS_UINT:
    case FIELDS_MILLI:
    case FIELDS_SECONDS:
        ok = read_number(f, v, s);
        break;
    case FIELDS_INT:
        ok = json_int(v, at);
        break;
    case FIELDS_BOOL:
        ok = v->type == JSON_BOOL;
        fields_set(f, s, ok ? v->u.b : fields_get(f, s));
        break;
    case FIELDS_TIME:
        ok = is_text && time_parse(v->u.s, at) == 0;
        break;
    case FIELDS_ENUM:
        ok = is_text && read_enum(f, v->u.s, s);
        break;
    case FIELDS_BITS:
        ok = read_bits(f, v, s);
        break;
    case FIELDS_TEXT:
        ok = is_text && v->u.s.n >= f->min && str_copy(at, f->size, v->u.s) == 0;
        break;
    case FIELDS_STR:
        ok = json_str(v, at);
        break;
    case FIELDS_JSON_OBJECT:
    case FIELDS_JSON_ARRAY:
        return read_json(f, v, at);
    case FIELDS_ULID:
        ok = is_text && ulid_parse(v->u.s, at) == 0;
        break;
    case FIELDS_DIGEST:
        ok = is_text && digest_parse(v->u.s, at, NULL) == 0;
        break;
    case FIELDS_HEX:
        ok = is_text && str_unhex(v->u.s, at, f->size) == 0;
        break;
    case FIELDS_OBJECT:
        return read_object(r, f->rows, v, at);
    case FIELDS_TUPLE:
    case FIELDS_LIST:
        return read_array(r, f, v, s);
    case FIELDS_CUSTOM:
        break;
    }
    return ok ? 0 : -EINVAL;
}

int fields_read_row(struct fields_reader *r, const struct fields_row *f, const struct json *v,
                    void *s)
{
    int rc = (f->flags & FIELDS_REQUIRED) != 0 ? -EINVAL : 0;

    if (v != NULL && v->type != JSON_NULL) {
        rc = f->read != NULL ? f->read(r, v, s) : read_value(r, f, v, s);
        if (rc == 0 && f->bit != 0) {
            const uint64_t bits = load(s, f->bits);
            store(s, f->bits, f->bit_means_empty ? bits & ~(uint64_t)f->bit : bits | f->bit);
        }
    }
    if (rc == -EINVAL && !is_strict(r, f)) {
        r->bad = NULL;
        return 0;
    }
    if (rc != 0 && r->bad == NULL) {
        r->bad = f->name.p;
    }
    return rc;
}

/* Returns the row with this name, or NULL. The search begins at `next` and wraps around, so members
 * that come in the table's order are found at once. */
static const struct fields_row *find_row(const struct fields_row *rows,
                                         const struct fields_row *next, struct str name)
{
    FIELDS_EACH (f, next) {
        if (f->name.n == name.n && str_eq(f->name, name)) {
            return f;
        }
    }
    for (const struct fields_row *f = rows; f != next; f++) {
        if (str_eq(f->name, name)) {
            return f;
        }
    }
    return NULL;
}

static int read_object(struct fields_reader *r, const struct fields_row *rows, const struct json *o,
                       void *s)
{
    const struct fields_row *next = rows;
    const struct json *v = o != NULL && o->type == JSON_OBJECT ? o->child : NULL;
    int rc = 0;

    for (; v != NULL && rc == 0; v = v->next) {
        const struct fields_row *f = find_row(rows, next, v->key);
        if (f != NULL) {
            rc = fields_read_row(r, f, v, s);
            next = f + 1;
        }
    }
    FIELDS_EACH (f, rows) {
        if (rc == 0 && (f->flags & FIELDS_REQUIRED) != 0 && json_get(o, f->name.p) == NULL) {
            rc = fields_read_row(r, f, NULL, s);
        }
    }
    return rc;
}

int fields_read(const struct json *o, const struct fields_row *rows, void *s, bool lenient,
                const char *what, struct err *e)
{
    struct fields_reader r = { .lenient = lenient };
    int rc = read_object(&r, rows, o, s);

    if (rc == -EINVAL) {
        return err_say(e, rc, "%s: '%s' is missing or invalid", what, r.bad);
    }
    return rc == 0 ? 0 : err_set(e, rc, "%s", what);
}

int fields_parse(struct str text, const struct fields_row *rows, void *s, struct json_doc **ret_doc,
                 const char *what, struct err *e)
{
    AUTO_JSON struct json_doc *own = NULL;
    struct json_doc **doc = ret_doc != NULL ? ret_doc : &own;
    int rc = json_parse(text.p, text.n, NULL, doc, e);

    if (rc != 0) {
        return -EINVAL;
    }
    if (json_root(*doc)->type != JSON_OBJECT) {
        return err_say(e, -EINVAL, "%s: not an object", what);
    }
    return fields_read(json_root(*doc), rows, s, true, what, e);
}
