/*
 * form - reads and encodes application/x-www-form-urlencoded bodies and query strings, and converts
 * multipart forms to that encoding. Pure.
 */
#ifndef COMMON_FORM_H
#define COMMON_FORM_H

#include <stdbool.h>

#include "common/buf.h"
#include "common/multipart.h"
#include "common/str.h"

/* Is the Content-Type that of a URL-encoded form? Parameters such as charset are ignored. */
bool form_is_content_type(struct str content_type);
/* Does the text have a "name=value"? curl calls every body a form, also plain text and XML. */
bool form_has_fields(struct str text);
/* Takes the next "name=value" off *rest; both stay encoded. */
bool form_next_field(struct str *rest, struct str *ret_name, struct str *ret_value);
/* Appends s with all but unreserved characters as %XX. */
void form_encode(struct buf *out, struct str s);
void form_encode_path(struct buf *out, struct str s); /* also keeps '/' */
/* Appends the decoded bytes of a field's name or value. */
void form_decode(struct str s, struct buf *out);
/* Appends the decoded value of the first field of that name. Returns 0, -ENOENT or the buffer's
 * error. */
int form_get_field(struct str form, const char *name, struct buf *out);

/* Starts zeroed, with multipart_init() on `parts`. */
struct form_converter {
    struct multipart parts;
    bool is_in_field; /* the current part has a name, and is no file */
};
/* Takes the next bytes of a multipart form, and appends its parts, except files, to the URL-encoded
 * form `out`. Returns 0, -EBADMSG or the buffer's error; after an error nothing more may be fed. */
int form_convert_multipart(struct form_converter *c, struct str bytes, struct buf *out);

#endif
