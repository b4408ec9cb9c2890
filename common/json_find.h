/*
 * json_find - finds the string, number or boolean at a JSON pointer in a stream of any length,
 * without building a tree. The stream must be one JSON value as json_check.h defines it. Pure.
 */
#ifndef COMMON_JSON_FIND_H
#define COMMON_JSON_FIND_H

#include "common/buf.h"
#include "common/err.h"
#include "common/json_check.h"
#include "common/json_pointer.h"

enum { JSON_FIND_VALUE_MAX = 1024 * 1024 }; /* bytes of the value as it is written */

/* Embedded in its owner. The members are private, except that callers may read `check` and
 * `tokens`. */
struct json_find {
    struct json_check check;
    struct str pointer; /* borrowed */
    unsigned tokens;    /* in the pointer */
    unsigned depth;     /* open arrays and objects */
    unsigned matched;   /* those of them that lead to the value */
    /* For each of those: */
    struct json_find_level {
        uint64_t index; /* of the current member */
        bool is_array, was_entered;
    } levels[JSON_POINTER_MAX];
    bool is_before_key, is_selected; /* of the innermost of those, and its current member */
    bool is_in_string, is_escaped;
    struct buf key, value;
    struct buf *capture; /* gets the current token; or NULL */
    const char *refusal;
};

/* The pointer must be valid (json_pointer_is_valid()). *f must not move afterwards. */
void json_find_init(struct json_find *f, struct str pointer);
void json_find_release(struct json_find *f);
/* Returns false at the first byte that cannot be JSON, and from then on. */
bool json_find_feed(struct json_find *f, struct str bytes);
/* Gives the value as it is written, valid as long as *f. Returns 0; -ENOENT if the value is missing
 * or null; or -EINVAL or -E2BIG with a message: the stream is not JSON, a key on the way to the
 * value appears twice, or the value is an array, an object or too long. */
int json_find_finish(struct json_find *f, struct str *ret, struct err *e);

#endif
