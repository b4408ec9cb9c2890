/*
 * base64 - Base64 encoding and decoding (RFC 4648).
 *
 * Pure.
 */
#ifndef COMMON_BASE64_H
#define COMMON_BASE64_H

#include <stddef.h>

#include "common/buf.h"
#include "common/str.h"

/* Appends the encoding of n bytes (RFC 4648 section 4, with padding). Returns 0 or the buffer's
 * sticky error. */
int base64_encode(struct buf *out, const void *data, size_t n);
/* Decodes Base64 in the canonical form only: the alphabet of RFC 4648 section 4, with padding,
 * without line breaks. *ret is NUL-terminated and the caller frees it. Returns 0, -EINVAL for any
 * other form. */
int base64_decode(struct str text, char **ret, size_t *ret_len);
/* Decodes Base64 as other programs send it: the standard or the URL-safe alphabet, with or without
 * padding, but otherwise strict. dst may be the text's own memory. Returns 0 and sets *ret_n, or
 * -EINVAL, or -ENOBUFS if the result exceeds cap. */
int base64_read(struct str text, void *dst, size_t cap, size_t *ret_n);

#endif
