/*
 * json - JSON both ways, over yajl.
 *
 * Reading: one bounded buffer, in one call, into a tree that one arena holds. A byte-order mark of
 * UTF-8 is passed over. Refused: depth over the limit, more nodes than the limit, duplicate keys,
 * comments, NUL inside strings, invalid UTF-8, trailing text, numbers that do not fit an int64 or a
 * finite double. Errors name line and column, and the mistake where people are known to make it.
 * Writing: into a struct buf, with the buf's sticky error.
 */
#ifndef COMMON_JSON_H
#define COMMON_JSON_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/buf.h"
#include "common/err.h"
#include "common/str.h"

enum json_type { JSON_NULL, JSON_BOOL, JSON_INT, JSON_REAL, JSON_STRING, JSON_ARRAY, JSON_OBJECT };

struct json {
    enum json_type type;
    struct str key; /* inside an object: the member's name */
    union {
        bool b;
        int64_t i;
        struct {
            double d;
            const char *text; /* as it was written, with json_limits.keep_numbers; else NULL */
        };
        struct str s; /* unescaped, NUL-terminated */
    } u;
    size_t count;       /* members of an array or object */
    struct json *child; /* the first member */
    struct json *next;  /* the next sibling */
};

struct json_limits {
    unsigned depth_max; /* 0: 32 */
    bool big_numbers;   /* integers of more than 64 bits are real numbers, not errors */
    bool keep_numbers;  /* json_w_value() writes real numbers as they came, with all digits */
    size_t nodes_max;   /* 0: 65,536 */
};

struct json_doc; /* owns the tree */

/* 0 and *ret_doc; -EINVAL (malformed; e says "line 3, column 7: …"), -E2BIG (a limit). limits may
 * be NULL. The text is copied as needed: it may go away. */
int json_parse(const void *text, size_t n, const struct json_limits *limits,
               struct json_doc **ret_doc, struct err *e);
struct json_doc *json_free(struct json_doc *doc); /* returns NULL */
/* What is known to be wrong with a text that the parser did not like at this place; or NULL. */
const char *json_mistake(struct str text, size_t at);
const struct json *json_root(const struct json_doc *doc);

static inline void json_cleanup(struct json_doc **doc)
{
    *doc = json_free(*doc);
}
#define AUTO_JSON __attribute__((cleanup(json_cleanup)))

/* The member `key` of an object, or NULL (also when obj is NULL or no object). */
const struct json *json_get(const struct json *obj, const char *key);
/* The same, but NULL also for a member that is null. */
const struct json *json_given(const struct json *obj, const char *key);
const struct json *json_at(const struct json *array, size_t i);
/* Typed reads; false when v is NULL or of another type. */
bool json_str(const struct json *v, struct str *ret);
bool json_int(const struct json *v, int64_t *ret);
bool json_bool(const struct json *v, bool *ret);
bool json_real(const struct json *v, double *ret); /* takes integers too */
/* False also for an integer that is not from 0 to max. */
bool json_uint(const struct json *v, uint64_t max, uint64_t *ret);
/* Members of documents that we wrote ourselves, with what stands for one that is missing or of
 * another type: a string or "", a number from 0 on or 0, true or false, the first element of an
 * array or NULL. */
const char *json_text(const struct json *obj, const char *key);
struct str json_slice(const struct json *obj, const char *key); /* the text with its length */
uint64_t json_count(const struct json *obj, const char *key);
bool json_flag(const struct json *obj, const char *key);
const struct json *json_first(const struct json *obj, const char *key);
const struct json *json_list(const struct json *obj, const char *key); /* or an empty array */
const char *json_type_name(enum json_type t); /* "a string", "an object", … */

#define JSON_EACH(pos, parent) \
    for (const struct json *pos = (parent)->child; pos != NULL; pos = pos->next)

/* Writer. Every call appends to the buf; misuse (value without key, unbalanced end) is an
 * INSIST. */
struct json_w {
    struct buf *out;
    bool pretty; /* two spaces and newlines */
    uint8_t depth;
    uint8_t state[32];
};

void json_format(struct buf *out, const struct json *v); /* a whole tree, compact */
void json_w_init(struct json_w *w, struct buf *out, bool pretty);
void json_w_begin(struct json_w *w, struct buf *out); /* compact; opens an object */
void json_w_obj(struct json_w *w);
void json_w_arr(struct json_w *w);
void json_w_end(struct json_w *w); /* closes the innermost object or array */
void json_w_key(struct json_w *w, const char *key);
void json_w_keystr(struct json_w *w, struct str key);
void json_w_str(struct json_w *w, struct str s); /* invalid UTF-8 becomes U+FFFD */
void json_w_cstr(struct json_w *w, const char *s);
void json_w_int(struct json_w *w, int64_t v);
void json_w_u64(struct json_w *w, uint64_t v);
void json_w_real(struct json_w *w, double v, int decimals); /* non-finite: null */
void json_w_bool(struct json_w *w, bool v);
void json_w_null(struct json_w *w);
void json_w_time(struct json_w *w, int64_t unix_us);       /* RFC 3339, null when 0 */
void json_w_value(struct json_w *w, const struct json *v); /* a parsed tree */
void json_w_raw(struct json_w *w, struct str text);        /* text that is JSON already */
/* Copy parts of a parsed tree into the open object or array: a member with its name, an object's
 * members except the named ones (which blanks divide), an array's elements. NULL has none. */
void json_w_member(struct json_w *w, const struct json *member);
void json_w_members(struct json_w *w, const struct json *obj, const char *except);
void json_w_elements(struct json_w *w, const struct json *array);
/* Member of an object in one call; obj and arr open it. */
void json_kv_obj(struct json_w *w, const char *key);
void json_kv_arr(struct json_w *w, const char *key);
void json_kv_cstr(struct json_w *w, const char *key, const char *s);
void json_kv_str(struct json_w *w, const char *key, struct str s);
void json_kv_int(struct json_w *w, const char *key, int64_t v);
void json_kv_u64(struct json_w *w, const char *key, uint64_t v);
void json_kv_bool(struct json_w *w, const char *key, bool v);
void json_kv_real(struct json_w *w, const char *key, double v, int decimals);
void json_kv_time(struct json_w *w, const char *key, int64_t unix_us);
void json_kv_null(struct json_w *w, const char *key);
void json_kv_cstr_or_null(struct json_w *w, const char *key, const char *s); /* null for "" */
void json_kv_raw(struct json_w *w, const char *key, struct str text);
void json_kv_value(struct json_w *w, const char *key, const struct json *v);
struct ulid;
void json_kv_ulid(struct json_w *w, const char *key, struct ulid id);

#endif
