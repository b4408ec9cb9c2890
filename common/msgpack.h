/*
 * msgpack - reads and writes MessagePack in the dialect of memberlist, the gossip library.
 *
 * The reader accepts every format that a peer may use: signed or unsigned integers, text as raw,
 * str8 or bin, and maps and arrays of any width. It works on a struct cur and copies nothing.
 * Malformed input or a value of the wrong type sets cur->failed. msgpack_skip() descends at most
 * MSGPACK_DEPTH_MAX levels.
 *
 * The writer uses only the old formats (fixmap, raw, unsigned integers), which all peers can read.
 */
#ifndef COMMON_MSGPACK_H
#define COMMON_MSGPACK_H

#include <stdbool.h>
#include <stdint.h>

#include "common/buf.h"
#include "common/cur.h"
#include "common/str.h"

enum { MSGPACK_DEPTH_MAX = 16 };

/* --- reading --- */

/* Reads a map header and returns the number of pairs. Fails if the remaining input is too short for
 * that many. */
uint32_t msgpack_map(struct cur *c);
/* Reads an integer from 0 to max in any format; nil is 0. Negative numbers, floats and larger
 * numbers fail. */
uint64_t msgpack_uint(struct cur *c, uint64_t max);
bool msgpack_bool(struct cur *c); /* nil is false */
/* Reads text or bytes as a slice of the input; nil is empty. */
struct str msgpack_bytes(struct cur *c);
/* Like msgpack_bytes(), but also accepts an array of at most cap byte values, which it copies to
 * scratch. */
struct str msgpack_bytes_or_array(struct cur *c, uint8_t *scratch, size_t cap);
/* Skips one value, including everything nested in it. */
void msgpack_skip(struct cur *c);

/* --- writing; errors are left in the buffer's sticky error --- */

void msgpack_put_map(struct buf *b, uint32_t pairs); /* at most 15 pairs */
void msgpack_put_uint(struct buf *b, uint64_t v);
void msgpack_put_bool(struct buf *b, bool v);
void msgpack_put_nil(struct buf *b);
void msgpack_put_bytes(struct buf *b, struct str s); /* "" is an empty string, not nil */
void msgpack_put_cstr(struct buf *b, const char *s);

#endif
