/*
 * str - slices of text, and the parsers of numbers, sizes and durations that configuration, HTTP
 * and kernel files share. Pure; no locale.
 */
#ifndef COMMON_STR_H
#define COMMON_STR_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

struct str {
    const char *p; /* not NUL-terminated in general; may be NULL when n is 0 */
    size_t n;
};

/* A slice of a string literal. */
#define STR(lit) ((struct str){ "" lit, sizeof(lit) - 1 })
/* For printf("%.*s", STR_ARG(s)). */
#define STR_ARG(s) (int)(s).n, ((s).n != 0 ? (s).p : "")

/* Changes only the ASCII letters A to Z. */
static inline char str_lower_char(char c)
{
    return c >= 'A' && c <= 'Z' ? (char)(c - 'A' + 'a') : c;
}

static inline bool str_is_alnum_char(char c)
{
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9');
}

/* The value of a hex digit in either case, or -1. */
int str_hex_digit(char c);

struct str str_of(const char *s);                          /* NULL gives an empty slice */
struct str str_slice(struct str s, size_t from, size_t n); /* clamped */
bool str_eq(struct str a, struct str b);
bool str_eqs(struct str a, const char *b);
bool str_ieq(struct str a, struct str b); /* ASCII case folded */
bool str_ieqs(struct str a, const char *b);
int str_cmp(struct str a, struct str b); /* as memcmp, shorter first */
bool str_starts(struct str s, const char *prefix);
bool str_ends(struct str s, const char *suffix);
bool str_contains(struct str s, const char *part);
struct str str_trim(struct str s); /* spaces and tabs, CR, LF at both ends */
/* Index of c, or -1. */
ptrdiff_t str_find(struct str s, char c);
ptrdiff_t str_rfind(struct str s, char c);
/* The part after the last '/', or all of a path that has none. */
struct str str_base_name(struct str path);
/* Is it one of these words, which single blanks divide? */
bool str_among(struct str word, const char *words);
bool str_iamong(struct str word, const char *words); /* ASCII case folded */
/* Is it one of the pieces of the list, which `sep` divides? */
bool str_is_listed(struct str word, struct str list, char sep);
/* Takes the piece before the next `sep` off *rest. False when *rest was used up. "a,,b" gives three
 * pieces, "" none; a `sep` at the end adds no empty piece. */
bool str_split(struct str *rest, char sep, struct str *ret_piece);
/* Takes the next word off *rest; blanks and tabs divide words. Empty when there is none. */
struct str str_take_word(struct str *rest);

/* Copies into dst[cap] with a NUL. -ENAMETOOLONG when it does not fit, -EINVAL when s holds a NUL;
 * dst is then "". */
int str_copy(char *dst, size_t cap, struct str s);

/* Decimal without sign, leading '+' or spaces; 0 or -EINVAL (not a number) or -ERANGE. */
int str_u64(struct str s, uint64_t *ret);
int str_u64_in(struct str s, uint64_t min, uint64_t max, uint64_t *ret);
int str_i64(struct str s, int64_t *ret);
int str_hex_u64(struct str s, uint64_t *ret);
int str_octal_u64(struct str s, uint64_t *ret);
/* "65536", "64k", "64KiB", "1.5GiB", "10M", "10MB": k, M, G, T and KiB… are 1024,
 * kB, MB, GB… 1000. */
int str_size(struct str s, uint64_t *ret_bytes);
/* "250ms", "10s", "5m", "1h30m", "7d", a bare number is seconds (decimals allowed); also as people
 * write it: "5 min", "1h 30m", "2 hours", "1w". */
int str_duration_ms(struct str s, uint64_t *ret_ms);
/* Copies a duration; one of the forms for people becomes one of the first, which every release of
 * the agent reads. Errors are those of both. */
int str_duration_plain(struct str s, char *dst, size_t cap);
/* "90m": the largest unit that leaves no rest. Cut to cap. Returns dst. */
char *str_put_duration(char *dst, size_t cap, uint64_t ms);
/* yes/no, true/false, on/off, 1/0. */
int str_bool(struct str s, bool *ret);

/* Lower-case hex of n bytes; dst holds 2 * n + 1. */
void str_hex(char *dst, const void *p, size_t n);
/* 2 * n hex digits (either case) to n bytes; -EINVAL. */
int str_unhex(struct str s, void *dst, size_t n);

/* "1.5 GiB", "512 B"; "2.4 ms", "1m 30s". Cut to cap. Return dst. */
char *str_fmt_size(char *dst, size_t cap, uint64_t bytes);
char *str_fmt_duration(char *dst, size_t cap, uint64_t us);
#define STR_SIZE_TEXT(bytes) str_fmt_size((char[32]){}, 32, bytes)
#define STR_DURATION_TEXT(us) str_fmt_duration((char[32]){}, 32, us)

/* Is it a name as jobs, secrets, volumes and caches have them? */
enum { STR_NAME_MAX = 63 };
#define STR_NAME_RULE "1 to 63 letters, digits, '.', '_', '-', and begins with a letter or digit"
bool str_is_name(struct str s);
/* Does it match the pattern? '*' stands for any bytes. */
bool str_matches_one(struct str s, struct str pattern);
/* Does it match one of these patterns, which blanks divide? */
bool str_matches(struct str s, struct str patterns);

/* Only ASCII from the blank to the tilde? Such a text can be the value of a header. */
bool str_is_printable(struct str s);
bool str_is_graphic(struct str s);  /* the same without the blank */
bool str_has_control(struct str s); /* a byte below the blank, or DEL */
/* Is each byte one of `set`? An empty text passes this test and the next. */
#define STR_DIGITS "0123456789"
#define STR_HEX_DIGITS STR_DIGITS "abcdefABCDEF"
bool str_has_only(struct str s, const char *set);
/* Is each byte an ASCII letter, a digit or one of `more`? */
bool str_is_alnum_or(struct str s, const char *more);
/* Valid UTF-8 without NUL? */
bool str_is_utf8(struct str s);
/* Length of the longest front part of which that is true. */
size_t str_utf8_span(struct str s);
/* Edit distance, in which a swap of neighbours counts once, for "did you mean". Strings over 64
 * bytes give 99. */
unsigned str_distance(struct str a, struct str b);
/* Which of two names is nearer to what was written: a known one, or NULL for none yet, and another.
 * NULL: neither is within two mistakes. */
const char *str_nearer(struct str written, const char *best, const char *other);

#endif
