/* json_pointer - finds a value in a JSON document by a pointer (RFC 6901): "/items/0/id". Pure. */
#ifndef COMMON_JSON_POINTER_H
#define COMMON_JSON_POINTER_H

#include "common/json.h"

enum { JSON_POINTER_MAX = 256 }; /* bytes */

/* Is this a pointer to a part of a document, within the limit and without control characters? */
bool json_pointer_is_valid(struct str pointer);
/* Returns the name that token number i of a valid pointer stands for, written to dst. */
struct str json_pointer_get_token(struct str pointer, size_t i, char dst[JSON_POINTER_MAX + 1]);
/* Returns NULL if root is NULL or has no such value, or if the pointer is not valid. */
const struct json *json_pointer_find(const struct json *root, struct str pointer);

#endif
