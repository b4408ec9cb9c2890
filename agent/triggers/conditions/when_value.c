/* How the values of conditions compare. */
#include <math.h>
#include <stdlib.h>

#include "agent/triggers/conditions/when_internal.h"

enum { NUMBER_MAX = 128 }; /* longest string that is parsed as a number */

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

/* Parses a string that is wholly a decimal number: "19.99", "+85", "085", " 7 ", "-1.5e3". */
static bool parse_decimal_number(struct str s, struct number *ret)
{
    char text[NUMBER_MAX + 1];
    char *end;
    uint64_t size;

    s = str_trim(s);
    if (s.n == 0 || str_copy(text, sizeof text, s) != 0 ||
        strspn(text, "0123456789.eE+-") != s.n) { /* strtod() would also accept "inf" and "0x1f" */
        return false;
    }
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
static bool convert_json_number(const struct json *v, struct number *ret)
{
    if (v->type == JSON_INT) {
        uint64_t size = v->u.i < 0 ? 0 - (uint64_t)v->u.i : (uint64_t)v->u.i;
        *ret = (struct number){ .d = (double)v->u.i, .whole = true, .size = size };
        return true;
    }
    if (v->type == JSON_REAL) {
        if (v->u.text == NULL || !parse_decimal_number(str_of(v->u.text), ret)) {
            *ret = make_number_from_double(v->u.d);
        }
        return true;
    }
    return v->type == JSON_STRING && parse_decimal_number(v->u.s, ret);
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
static bool compare_as_numbers(const struct json *a, const struct json *b, int *ret_order)
{
    struct number x;
    struct number y;

    if ((a->type == JSON_STRING && b->type == JSON_STRING) || !convert_json_number(a, &x) ||
        !convert_json_number(b, &y)) {
        return false;
    }
    *ret_order = compare_numbers(x, y);
    return true;
}

bool trigger_are_values_equal(const struct json *a, const struct json *b)
{
    int order;

    if (compare_as_numbers(a, b, &order)) {
        return order == 0;
    }
    if (a->type != b->type) {
        return false;
    }
    return a->type == JSON_NULL || (a->type == JSON_BOOL && a->u.b == b->u.b) ||
           (a->type == JSON_STRING && str_eq(a->u.s, b->u.s));
}

bool trigger_compare_values(const struct json *a, const struct json *b, int *ret)
{
    if (compare_as_numbers(a, b, ret)) {
        return true;
    }
    if (a->type != JSON_STRING || b->type != JSON_STRING) {
        return false;
    }
    *ret = str_cmp(a->u.s, b->u.s);
    return true;
}
