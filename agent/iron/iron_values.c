/* Reads and writes single JSON values in the forms that IronWorker's clients use. */
#include <errno.h>
#include <stdio.h>

#include "agent/iron/iron.h"

/* Returns the member, or NULL if it is missing, null or "". */
static const struct json *member(const struct json *o, const char *key)
{
    const struct json *v = json_get(o, key);
    return v == NULL || v->type == JSON_NULL || (v->type == JSON_STRING && v->u.s.n == 0) ? NULL
                                                                                          : v;
}

int iron_read_text(const struct json *o, const char *key, size_t max, struct str *ret,
                   struct err *e)
{
    const struct json *v = member(o, key);

    if (v == NULL) {
        return 0;
    }
    if (v->type != JSON_STRING) {
        return err_say(e, -EINVAL, "%s: must be a string, not %s", key, json_type_name(v->type));
    }
    if (v->u.s.n > max) {
        return err_say(e, -EINVAL, "%s: has %zu bytes; the limit is %zu", key, v->u.s.n, max);
    }
    *ret = v->u.s;
    return 0;
}

static bool read_number(const struct json *v, double *ret)
{
    int64_t whole;

    if (v != NULL && v->type == JSON_STRING && str_i64(v->u.s, &whole) == 0) {
        *ret = (double)whole;
        return true;
    }
    return json_real(v, ret);
}

int iron_read_count(const struct json *o, const char *key, uint64_t max, uint64_t *ret,
                    struct err *e)
{
    const struct json *v = member(o, key);
    double number = 0;

    if (v == NULL) {
        return 0;
    }
    if (!read_number(v, &number)) {
        return err_say(e, -EINVAL, "%s: must be a number, not %s", key, json_type_name(v->type));
    }
    if (number > (double)max) {
        return err_say(e, -EINVAL, "%s: is %.0f; the limit is %llu", key, number,
                       (unsigned long long)max);
    }
    const uint64_t whole = number > 0 ? (uint64_t)number : 0;
    *ret = whole + (number > (double)whole ? 1 : 0);
    return 0;
}

void iron_read_priority(const struct json *o, const char *key, int *ret)
{
    double number = 0;

    if (read_number(member(o, key), &number) && number >= 0 && number <= 2) {
        *ret = (int)number;
    }
}

int iron_read_time(const struct json *o, const char *key, int64_t *ret_us, struct err *e)
{
    enum { FIRST_YEAR = 1970, NEVER_YEAR = 2262 }; /* Go's nanosecond times end in 2262 */
    const struct json *v = member(o, key);
    struct str text = STR("");
    char in_utc[48];
    uint64_t year = 0;

    if (v == NULL) {
        return 0;
    }
    (void)json_str(v, &text);
    if (text.n > 4 && text.p[4] == '-' && str_u64(str_slice(text, 0, 4), &year) == 0 &&
        (year < FIRST_YEAR || year >= NEVER_YEAR)) {
        *ret_us = 0;
        return 0;
    }
    (void)snprintf(in_utc, sizeof in_utc, "%.*sZ", STR_ARG(str_slice(text, 0, sizeof in_utc - 2)));
    if (time_parse(text, ret_us) != 0 && time_parse(str_of(in_utc), ret_us) != 0) {
        return err_say(e, -EINVAL, "%s: '%.*s' is not a time such as 2027-01-01T08:00:00Z", key,
                       STR_ARG(str_slice(text, 0, 48)));
    }
    return 0;
}

int iron_read_blob(const struct json *o, const char *key, struct buf *out, struct err *e)
{
    const struct json *v = member(o, key);

    if (v != NULL && v->type == JSON_STRING) {
        (void)buf_addstr(out, v->u.s);
    } else if (v != NULL) {
        json_format(out, v);
    }
    if (buf_error(out) == -ENOBUFS) {
        return err_say(e, -EINVAL, "%s: has more than %zu bytes", key, out->max);
    }
    return 0;
}

void iron_write_time(struct json_w *w, const char *key, int64_t us)
{
    enum { MILLISECONDS_END = 23 }; /* length of "2027-01-05T08:00:00.000" */
    char text[TIME_TEXT_CAP] = "0001-01-01T00:00:00Z";

    if (us > 0) {
        (void)time_format(us, text);
        memcpy(text + MILLISECONDS_END, "Z", 2);
    }
    json_kv_cstr(w, key, text);
}
