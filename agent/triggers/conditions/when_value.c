/* How the values of conditions compare. */
#include <math.h>
#include <stdckdint.h>
#include <stdlib.h>
#include <string.h>

#include "agent/triggers/conditions/when_internal.h"

enum {
    NUMBER_MAX = 128,  /* longest string that is parsed as a number */
    SHORT_DIGITS = 15, /* so many digits, and as many powers of ten, are exact in a double */
    /* What the budget is charged for a call of strtod(), and for each byte that it or the removal
     * of blanks reads. */
    PARSE_COST = 256,
    PARSE_BYTE_COST = 8,
};

/* A number that keeps all digits of an integer of up to 64 bits, which a double does not. */
struct number {
    double d;
    bool whole;
    uint64_t size; /* the absolute value, if `whole` is set */
};

static struct number make_number_from_double(double d)
{
    double size = fabs(d);
    bool whole = size < 0x1p64 && size - floor(size) <= 0;

    return (struct number){ .d = d, .whole = whole, .size = whole ? (uint64_t)size : 0 };
}

/* Parses the usual forms without strtod(): an integer of up to 64 bits, or a few digits with a
 * point. Returns false for all other texts. */
static bool parse_plain_number(struct str s, struct number *ret)
{
    const bool is_negative = s.p[0] == '-';
    uint64_t digits = 0;
    size_t count = 0;
    double divisor = 1;
    bool has_point = false;

    for (size_t i = is_negative || s.p[0] == '+'; i < s.n; i++) {
        const unsigned digit = (unsigned char)s.p[i] - (unsigned)'0';
        if (s.p[i] == '.' && !has_point) {
            has_point = true;
            continue;
        }
        if (digit > 9 || ++count > 20 || ckd_mul(&digits, digits, 10U) ||
            ckd_add(&digits, digits, digit)) {
            return false;
        }
        divisor *= has_point ? 10 : 1;
    }
    if (count == 0 || (has_point && count > SHORT_DIGITS)) {
        return false;
    }
    const double d = (is_negative ? -1 : 1) * ((double)digits / divisor);
    *ret = has_point ? make_number_from_double(d) : (struct number){ d, true, digits };
    return true;
}

/* Parses a string that is wholly a decimal number: "19.99", "+85", "085", " 7 ", "-1.5e3". */
static bool parse_decimal_number(struct str s, int64_t *budget, struct number *ret)
{
    const size_t untrimmed = s.n;
    char text[NUMBER_MAX + 1];
    char *end;
    uint64_t size;

    s = str_trim(s);
    *budget -= (int64_t)((untrimmed - s.n) * PARSE_BYTE_COST);
    if (s.n == 0 || s.n > NUMBER_MAX) {
        return false;
    }
    if (parse_plain_number(s, ret)) {
        return true;
    }
    for (size_t i = 0; i < s.n; i++) { /* strtod() would also accept "inf" and "0x1f" */
        text[i] = s.p[i];
        if ((text[i] < '0' || text[i] > '9') && text[i] != '.' && text[i] != 'e' &&
            text[i] != 'E' && text[i] != '+' && text[i] != '-') {
            *budget -= (int64_t)(i * PARSE_BYTE_COST / 2);
            return false;
        }
    }
    text[s.n] = '\0';
    *budget -= (int64_t)(PARSE_COST + s.n * PARSE_BYTE_COST);
    double d = strtod(text, &end); /* the process never leaves the "C" locale */
    if (*end != '\0' || !isfinite(d)) {
        return false;
    }
    *ret = make_number_from_double(d);
    if (str_u64(str_slice(s, text[0] == '-' || text[0] == '+', s.n), &size) == 0) {
        ret->whole = true;
        ret->size = size;
    }
    return true;
}

/* Converts a JSON number or a numeric string to a struct number. Returns false if v is neither. */
static bool convert_json_number(const struct json *v, int64_t *budget, struct number *ret)
{
    if (v->type == JSON_INT) {
        uint64_t size = v->u.i < 0 ? 0 - (uint64_t)v->u.i : (uint64_t)v->u.i;
        *ret = (struct number){ .d = (double)v->u.i, .whole = true, .size = size };
        return true;
    }
    if (v->type == JSON_REAL) {
        /* The text says more than the double only for an integer that a double cannot hold. */
        const bool may_be_rounded = fabs(v->u.d) >= 0x1p53 && fabs(v->u.d) <= 0x1p64;
        if (v->u.text == NULL || !may_be_rounded ||
            !parse_decimal_number((struct str){ v->u.text, strnlen(v->u.text, NUMBER_MAX + 1) },
                                  budget, ret)) {
            *ret = make_number_from_double(v->u.d);
        }
        return true;
    }
    return v->type == JSON_STRING && parse_decimal_number(v->u.s, budget, ret);
}

bool trigger_hash_number(const struct json *v, int64_t *budget, uint64_t *ret)
{
    struct number x;
    uint64_t bits;

    if (!convert_json_number(v, budget, &x)) {
        return false;
    }
    memcpy(&bits, &x.d, sizeof bits);
    if (x.whole && fabs(x.d) < 0x1p64) { /* a larger integer equals the double that it rounds to */
        bits = x.d < 0 ? ~x.size : x.size;
    }
    *ret = map_hash(0, 0, &bits, sizeof bits);
    return true;
}

static int compare_numbers(struct number a, struct number b)
{
    if (a.whole && b.whole && (a.d < 0) == (b.d < 0)) {
        int larger = a.size < b.size ? -1 : a.size > b.size;
        return a.d < 0 ? -larger : larger;
    }
    return a.d < b.d ? -1 : a.d > b.d;
}

/* Compares two values as numbers, if possible. Two strings are never compared as numbers: "1e3" is
 * not "1000". */
static bool compare_as_numbers(const struct json *a, const struct json *b, int64_t *budget,
                               int *ret_order)
{
    struct number x;
    struct number y;

    if ((a->type == JSON_STRING && b->type == JSON_STRING) || !convert_json_number(a, budget, &x) ||
        !convert_json_number(b, budget, &y)) {
        return false;
    }
    *ret_order = compare_numbers(x, y);
    return true;
}

bool trigger_are_values_equal(const struct json *a, const struct json *b, int64_t *budget)
{
    int order;

    if (compare_as_numbers(a, b, budget, &order)) {
        return order == 0;
    }
    if (a->type != b->type) {
        return false;
    }
    return a->type == JSON_NULL || (a->type == JSON_BOOL && a->u.b == b->u.b) ||
           (a->type == JSON_STRING && str_eq(a->u.s, b->u.s));
}

bool trigger_compare_values(const struct json *a, const struct json *b, int64_t *budget, int *ret)
{
    if (compare_as_numbers(a, b, budget, ret)) {
        return true;
    }
    if (a->type != JSON_STRING || b->type != JSON_STRING) {
        return false;
    }
    *ret = str_cmp(a->u.s, b->u.s);
    return true;
}
