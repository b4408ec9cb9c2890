/*
 * fields - a struct to JSON and back, described once as a table of rows.
 *
 *     static const struct fields_row point_fields[] = {
 *         FIELD(point, x, "x", UINT, .max = 100, .flags = FIELDS_REQUIRED),
 *         FIELD(point, label, "label", TEXT, .flags = FIELDS_OMIT),
 *         FIELDS_END,
 *     };
 *
 * Pure. Members are written in the order of the rows. They are read in any order, and in linear
 * time when the order is that of the rows. The reader skips members that have no row, and leaves
 * the struct's member as it is when the JSON has null or nothing. After a failure the struct is
 * partly filled.
 */
#ifndef COMMON_FIELDS_H
#define COMMON_FIELDS_H

#include "common/json.h"

enum fields_type {
    FIELDS_CUSTOM,      /* only .write and .read handle it; without .read it is not read */
    FIELDS_UINT,        /* an integer of any width from .min to .max, written times .unit */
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
    FIELDS_JSON_ARRAY,  /* the same for [] */
    FIELDS_ULID,
    FIELDS_DIGEST,
    FIELDS_HEX,    /* uint8_t[], at most 64 */
    FIELDS_OBJECT, /* a struct with the table .rows */
    FIELDS_TUPLE,  /* the values of .rows as an array; what cannot be read is skipped */
    FIELDS_LIST,   /* an array of structs with the table .rows, or else of unsigned integers */
};

enum {
    FIELDS_NULL = 1,     /* an empty value is written as null */
    FIELDS_OMIT = 2,     /* an empty value is not written */
    FIELDS_INTERNAL = 4, /* written only for the store and for other nodes */
    FIELDS_EXTERNAL = 8, /* written only for clients */
    FIELDS_REQUIRED = 16,
    FIELDS_STRICT = 32,  /* a bad value is an error also for a lenient reader */
    FIELDS_LENIENT = 64, /* a bad value is skipped also by a strict reader */
};

/* An integer member of a struct. */
struct fields_place {
    uint32_t at, size;
};

struct fields_reader {
    bool lenient;    /* skips bad values of members that are not required */
    const char *bad; /* the name of the innermost member that failed */
};

struct fields_row {
    struct str name;
    uint32_t at, size; /* of the member */
    enum fields_type type;
    unsigned flags;
    uint64_t min, max; /* max 0: what the member can hold, at most INT64_MAX */
    uint32_t unit;     /* 0: 1 */
    uint32_t item_size;
    struct fields_place len; /* of a list; without it the list is a tuple of all its items */
    /* See FIELDS_IF(). */
    struct fields_place bits;
    uint32_t bit;
    bool bit_means_empty;
    const char *(*names)(unsigned value);
    const char *const *words; /* ends with NULL */
    const struct fields_row *rows;
    const char *label; /* a client shows this text as it is, under this label */
    /* These get the struct that the row belongs to, and replace what the type would do. */
    bool (*has)(const void *s); /* "is not empty"; by default: is not zero, or not "" */
    /* Writes key and value. It may write several members, or none. */
    void (*write)(struct json_w *w, const struct fields_row *f, const void *s);
    /* v is not null. 0, -EINVAL or -ENOMEM. */
    int (*read)(struct fields_reader *r, const struct json *v, void *s);
};

/* NOLINTBEGIN(bugprone-macro-parentheses): names of members and string literals */
#define FIELDS_SIZE(s, member) sizeof(((struct s *)0)->member)
#define FIELDS_AT(s, member) .at = offsetof(struct s, member), .size = FIELDS_SIZE(s, member)
#define FIELDS_NAME(key) .name = { "" key, sizeof(key) - 1 }

/* A row. After the key come the type without its prefix, and any other members of the row. */
#define FIELD(s, member, key, ...) \
    { \
        FIELDS_NAME(key), FIELDS_AT(s, member), .type = FIELDS_##__VA_ARGS__ \
    }
/* A row without a member: it is computed, or its .rows describe more of the same struct. */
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
/* The value counts as empty unless (or, for FIELDS_UNLESS, if) `mask` is set in the member
 * `flags`. Reading the value sets (or clears) the mask. */
#define FIELDS_IF(s, flags, mask) .bits = { FIELDS_AT(s, flags) }, .bit = (mask)
#define FIELDS_UNLESS(s, flags, mask) FIELDS_IF(s, flags, mask), .bit_means_empty = true
/* NOLINTEND(bugprone-macro-parentheses) */

#define FIELDS_EACH(f, table) for (const struct fields_row *f = (table); f->name.p != NULL; f++)

/* The value of an integer member of any width. */
uint64_t fields_get(const struct fields_row *f, const void *s);
void fields_set(const struct fields_row *f, void *s, uint64_t value);
/* Is the value not empty? */
bool fields_has(const struct fields_row *f, const void *s);

/* Into an object that is open. view: FIELDS_INTERNAL or FIELDS_EXTERNAL. */
void fields_write(struct json_w *w, const struct fields_row *rows, const void *s, unsigned view);
void fields_write_row(struct json_w *w, const struct fields_row *f, const void *s, unsigned view);
/* As one object; and as one compact text for the store or for other nodes. */
void fields_write_object(struct json_w *w, const struct fields_row *rows, const void *s,
                         unsigned view);
void fields_format(struct buf *out, const struct fields_row *rows, const void *s);

/* Reads the members of o; anything but an object has none. -EINVAL: e begins with `what` and names
 * the member that is bad or missing. -ENOMEM. */
int fields_read(const struct json *o, const struct fields_row *rows, void *s, bool lenient,
                const char *what, struct err *e);
/* The same, leniently, for a text that must be an object. With ret_doc the caller gets the tree,
 * also after a failure. */
int fields_parse(struct str text, const struct fields_row *rows, void *s, struct json_doc **ret_doc,
                 const char *what, struct err *e);
/* For a row's .read: reads the value v, which may be NULL, by another row. */
int fields_read_row(struct fields_reader *r, const struct fields_row *f, const struct json *v,
                    void *s);

#endif
