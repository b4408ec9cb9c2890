/*
 * json_check - tells whether a stream of any length is one JSON value (RFC 8259) in UTF-8. Pure.
 * Unlike json_parse() it allocates nothing, and accepts duplicate keys and numbers of any size.
 */
#ifndef COMMON_JSON_CHECK_H
#define COMMON_JSON_CHECK_H

#include <stdbool.h>
#include <stdint.h>

#include "common/str.h"

enum { JSON_CHECK_DEPTH_MAX = 256 };

/* Starts zeroed. Callers read only `offset`. */
struct json_check {
    uint64_t offset;  /* bytes accepted so far */
    const char *word; /* the rest of true, false or null */
    uint16_t depth;
    uint8_t state;
    uint8_t seen; /* digits of a \u escape, or bytes in `character` */
    bool is_key;
    char character[4];
    char closers[JSON_CHECK_DEPTH_MAX];
};

/* Returns false at the first byte that cannot be JSON, and from then on. */
bool json_check_feed(struct json_check *c, struct str bytes);
/* Were the bytes one complete value? */
bool json_check_finish(struct json_check *c);
/* Does the text begin with '{' or '[', after a byte order mark and white space? */
bool json_check_opens_container(struct str text);

#endif
