/*
 * text - handles the encodings that editors produce. Notepad and Excel put a byte-order mark before
 * UTF-8, and Windows PowerShell writes UTF-16 when it redirects output to a file.
 */
#ifndef COMMON_TEXT_H
#define COMMON_TEXT_H

#include <stdbool.h>

#include "common/buf.h"
#include "common/err.h"
#include "common/str.h"

/* Returns s without its UTF-8 byte-order mark, if it begins with one. */
struct str text_unmarked(struct str s);
/* Does s begin with a UTF-16 byte-order mark? */
bool text_is_utf16(struct str s);
/* Appends s as UTF-8 without a byte-order mark. Text that is not UTF-16 is otherwise copied
 * unchanged. Returns 0, -EINVAL for an incomplete UTF-16 character or -ENOBUFS. */
int text_to_utf8(struct str s, struct buf *out, struct err *e);

#endif
