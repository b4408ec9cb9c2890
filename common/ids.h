/*
 * ids - run ids (ULID), digests' text forms, and wall-clock text.
 *
 * ULID: 48 bits of Unix milliseconds, 80 random bits, 26 characters of Crockford base 32; ids made
 * by one node in one millisecond still ascend. The first 32 of the random bits are the entry node's
 * id, so that any node knows whom to ask for a run.
 */
#ifndef COMMON_IDS_H
#define COMMON_IDS_H

#include <stdbool.h>
#include <stdint.h>

#include "common/str.h"

enum { ULID_TEXT_LEN = 26, ULID_TEXT_CAP = 27, UUID_TEXT_CAP = 37, TIME_TEXT_CAP = 32 };

struct ulid {
    uint8_t b[16];
};

/* State of one generator. */
struct ulid_gen {
    uint32_t node; /* the entry node's id */
    uint64_t last_ms;
    uint64_t last_tail; /* 48 bits */
};

/* entropy: any 64 bits from the kernel. Within one millisecond (or when the clock went back) the
 * tail of the last id is counted up instead. */
struct ulid ulid_next(struct ulid_gen *g, uint64_t now_ms, uint64_t entropy);
/* The first of n + 1 ids in a row: ulid_plus() gives the others, which nobody else gets. */
struct ulid ulid_block(struct ulid_gen *g, uint64_t now_ms, uint64_t entropy, uint32_t n);
struct ulid ulid_plus(struct ulid id, int64_t n);
struct ulid ulid_first_at(uint64_t ms); /* no id of that millisecond is lower */
/* How many ids behind `first` this one is; -1: it is of another row, or before. */
int64_t ulid_behind(struct ulid first, struct ulid id);
char *ulid_format(struct ulid id, char dst[ULID_TEXT_CAP]); /* returns dst */
#define ULID_TEXT(id) ulid_format(id, (char[ULID_TEXT_CAP]){})
int ulid_parse(struct str s, struct ulid *ret); /* 26 characters, either case; -EINVAL */
/* The same 128 bits written as a UUID, as Lambda's clients expect an id. */
void ulid_format_uuid(struct ulid id, char dst[UUID_TEXT_CAP]);
int ulid_parse_uuid(struct str s, struct ulid *ret); /* -EINVAL */
/* And as a number in base 62 (0-9A-Za-z) of 24 digits, as IronWorker's clients expect an id. */
enum { ULID_SHORT_LEN = 24, ULID_SHORT_CAP = 25 };
void ulid_format_short(struct ulid id, char dst[ULID_SHORT_CAP]);
int ulid_parse_short(struct str s, struct ulid *ret); /* -EINVAL */
/* Any of the three forms, for ids that users give. -EINVAL. */
int ulid_parse_any(struct str s, struct ulid *ret);
bool ulid_eq(struct ulid a, struct ulid b);
int ulid_cmp(struct ulid a, struct ulid b);
uint64_t ulid_ms(struct ulid id);
uint32_t ulid_node(struct ulid id);
bool ulid_is_zero(struct ulid id);
struct str ulid_key(const struct ulid *id); /* its bytes, for a map; good as long as *id is */

/* "2026-11-23T08:36:23.123456Z" from microseconds since 1970; years 1970 to 9999. Returns dst. */
char *time_format(int64_t unix_us, char dst[TIME_TEXT_CAP]);
#define TIME_TEXT(unix_us) time_format(unix_us, (char[TIME_TEXT_CAP]){})
/* RFC 3339 with Z or an offset; -EINVAL. */
int time_parse(struct str s, int64_t *ret_unix_us);
/* The same, or the start of a day in UTC ("2026-11-23"), or a duration before now ("10m"). */
int time_parse_past(struct str s, int64_t now_us, int64_t *ret_unix_us);

#endif
