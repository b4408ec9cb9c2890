/*
 * fields - converts a struct to JSON and back. A table with one row per member describes it.
 *
 *     static const struct fields_row point_fields[] = {
 *         FIELD(point, x, "x", UINT, .max = 100, .flags = FIELDS_REQUIRED),
 *         FIELD(point, label, "label", TEXT, .flags = FIELDS_OMIT),
 *         FIELDS_END,
 *     };
 *
 * Pure. Members are written in the order of the rows. They are read in any order, and in linear
 * time when the order is that of the rows. The reader skips members that have no row, and leaves
 * the struct's member unchanged if the JSON value is null or absent. After a failure the struct is
 * partly filled.
 */
#ifndef COMMON_FIELDS_H
#define COMMON_FIELDS_H

#include "common/json.h"

enum fields_type {
    FIELDS_CUSTOM,      /* handled only by .write and .read; not read if .read is NULL */
    FIELDS_UINT,        /* integer of any width, .min to .max; multiplied by .unit in JSON */
    FIELDS_INT,         /* int64_t */
    FIELDS_BOOL,        /* bool, or an integer */
    FIELDS_MILLI,       /* thousandths up to .max, written as a number: 1500 is 1.500 */
    FIELDS_SECONDS,     /* microseconds, written as seconds */
    FIELDS_TIME,        /* int64_t microseconds since 1970, written as RFC 3339; 0 is null */
    FIELDS_ENUM,        /* written as .names(value), up to .max; or as .words[value] */
    FIELDS_BITS,        /* an array of the .words whose bits are set; unknown words are skipped */
    FIELDS_TEXT,        /* char[], of at least .min bytes */
    FIELDS_STR,         /* struct str; once read, it points into the JSON tree */
    FIELDS_JSON_OBJECT, /* char[] that holds compact JSON; "" stands for {} */
    FIELDS_JSON_ARRAY,  /* like FIELDS_JSON_OBJECT, but "" stands for [] */
    FIELDS_ULID,
    FIELDS_DIGEST,
    FIELDS_HEX,    /* uint8_t[] of at most 64 bytes, written in hex */
    FIELDS_OBJECT, /* a nested struct, described by the table .rows */
    FIELDS_TUPLE,  /* the values of .rows as a JSON array; bad items are skipped */
    FIELDS_LIST,   /* an array of structs described by .rows, or else of unsigned integers */
};

enum {
    FIELDS_NULL = 1,     /* an empty value is written as null */
    FIELDS_OMIT = 2,     /* an empty value is not written */
    FIELDS_INTERNAL = 4, /* only in JSON for the store and for other nodes */
    FIELDS_EXTERNAL = 8, /* written only for clients */
    FIELDS_REQUIRED = 16,
    FIELDS_STRICT = 32,  /* a bad value is an error also for a lenient reader */
    FIELDS_LENIENT = 64, /* a bad value is skipped also by a strict reader */
};

/* The offset and size of an integer member of a struct. */
struct fields_place {
    uint32_t at, size;
};

struct fields_reader {
    bool lenient;    /* skips bad values of members that are not required */
    const char *bad; /* the name of the innermost member that failed */
};

struct fields_row {
    struct str name;
    uint32_t at, size; /* offset and size of the struct member */
    enum fields_type type;
    unsigned flags;
    uint64_t min, max; /* max 0 means the member's own maximum, at most INT64_MAX */
    uint32_t unit;     /* multiplier for FIELDS_UINT; 0 means 1 */
    uint32_t item_size;
    /* The member that counts a list's items. Without it, the whole array is written and read. */
    struct fields_place len;
    /* With `bit` set, that bit of the member `bits` says whether the value is present: see
     * FIELDS_IF(). */
    struct fields_place bits;
    uint32_t bit;
    bool bit_means_empty;
    const char *(*names)(unsigned value);
    const char *const *words; /* ends with NULL */
    const struct fields_row *rows;
    const char *label; /* if set, a client shows the member's text verbatim under this label */
    /* The next three callbacks are optional, and override the default behaviour of the row's type.
     * `s` is the struct that the table describes. */
    bool (*has)(const void *s); /* is the value non-empty? Default: not zero and not "" */
    /* Writes key and value. It may write several members, or none. */
    void (*write)(struct json_w *w, const struct fields_row *f, const void *s);
    /* Reads v, which is never JSON null, into the struct. Returns 0 or -EINVAL. */
    int (*read)(struct fields_reader *r, const struct json *v, void *s);
};

/* NOLINTBEGIN(bugprone-macro-parentheses): names of members and string literals */
#define FIELDS_SIZE(s, member) sizeof(((struct s *)0)->member)
#define FIELDS_AT(s, member) .at = offsetof(struct s, member), .size = FIELDS_SIZE(s, member)
#define FIELDS_NAME(key) .name = { "" key, sizeof(key) - 1 }

/* Defines a row. After the key come the type, without its FIELDS_ prefix, and any other
 * initializers of the row. */
#define FIELD(s, member, key, ...) \
    { \
        FIELDS_NAME(key), FIELDS_AT(s, member), .type = FIELDS_##__VA_ARGS__ \
    }
/* Defines a row without a struct member: its value is computed, or its .rows describe more of the
 * same struct. */
#define FIELD_KEY(key, ...) \
    { \
        FIELDS_NAME(key), .type = FIELDS_##__VA_ARGS__ \
    }
#define FIELDS_END \
    { \
        .at = 0 \
    }
#define FIELDS_NAMES(name_of, count) .names = (name_of), .max = (count)-1
/* For a FIELDS_LIST: the array, and the member that counts its used items. */
#define FIELDS_ITEMS(s, array) .item_size = FIELDS_SIZE(s, array[0])
#define FIELDS_LEN(s, array, count) FIELDS_ITEMS(s, array), .len = { FIELDS_AT(s, count) }
/* Row initializers that tie a value to a flag bit. With FIELDS_IF, the value is present only if
 * `mask` is set in the struct's member `flags`, and reading the value sets the mask. FIELDS_UNLESS
 * is the opposite: the mask marks the value as empty, and reading clears it. */
#define FIELDS_IF(s, flags, mask) .bits = { FIELDS_AT(s, flags) }, .bit = (mask)
#define FIELDS_UNLESS(s, flags, mask) FIELDS_IF(s, flags, mask), .bit_means_empty = true
/* NOLINTEND(bugprone-macro-parentheses) */

#define FIELDS_EACH(f, table) for (const struct fields_row *f = (table); f->name.p != NULL; f++)

/* Get and set the value of an integer member of any width. */
uint64_t fields_get(const struct fields_row *f, const void *s);
void fields_set(const struct fields_row *f, void *s, uint64_t value);
/* Returns true if the member's value is not empty. */
bool fields_has(const struct fields_row *f, const void *s);

/* Writes the members into a JSON object that is already open. view is FIELDS_INTERNAL or
 * FIELDS_EXTERNAL. */
void fields_write(struct json_w *w, const struct fields_row *rows, const void *s, unsigned view);
void fields_write_row(struct json_w *w, const struct fields_row *f, const void *s, unsigned view);
/* fields_write_object() writes a complete object. fields_format() appends one as compact text, for
 * the store or for other nodes. */
void fields_write_object(struct json_w *w, const struct fields_row *rows, const void *s,
                         unsigned view);
void fields_format(struct buf *out, const struct fields_row *rows, const void *s);

/* Reads the members of o into s; a value that is not an object counts as empty. Returns 0, or
 * -EINVAL with a message that begins with `what` and names the bad or missing member. */
int fields_read(const struct json *o, const struct fields_row *rows, void *s, bool lenient,
                const char *what, struct err *e);
/* Parses a JSON text, which must be an object, and reads it into s like fields_read() with
 * `lenient` set. If ret_doc is not NULL, it receives the JSON tree, which the caller owns even
 * after a failure. */
int fields_parse(struct str text, const struct fields_row *rows, void *s, struct json_doc **ret_doc,
                 const char *what, struct err *e);
/* For use in a row's .read callback: reads the value v, which may be NULL, as the row f describes.
 */
int fields_read_row(struct fields_reader *r, const struct fields_row *f, const struct json *v,
                    void *s);

#endif
