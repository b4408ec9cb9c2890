/* Parsers for the single values of a job document's fields. */
#include <math.h>
#include <stdarg.h>
#include <stdio.h>

#include "agent/jobs/document/job_parse_internal.h"
#include "agent/jobs/jobs_internal.h"
#include "common/mem.h"

void job_parse_bad(struct job_parse *p, const char *field, const char *fmt, ...)
{
    char whole[256];
    char detail[256];
    va_list ap;

    (void)snprintf(whole, sizeof whole, "%s%s", p->within, field);
    va_start(ap, fmt);
    (void)vsnprintf(detail, sizeof detail, fmt, ap);
    va_end(ap);
    job_problem_add(p->problems, whole, detail);
}

bool job_parse_text(struct job_parse *p, const char *field, const struct json *v, size_t max,
                    struct str *ret)
{
    struct str s;

    if (!json_str(v, &s)) {
        job_parse_bad(p, field, "must be a string, not %s", json_type_name(v->type));
        return false;
    }
    if (s.n == 0 || s.n > max) {
        job_parse_bad(p, field, "must have 1 to %zu bytes", max);
        return false;
    }
    for (size_t i = 0; i < s.n; i++) {
        if ((unsigned char)s.p[i] < 0x20 || s.p[i] == 0x7f) {
            job_parse_bad(p, field, "may not hold control characters");
            return false;
        }
    }
    *ret = s;
    return true;
}

void job_parse_copy(struct job_parse *p, struct str s, char **ret)
{
    char *copy = mem_strndup(s.p, s.n);

    mem_free(*ret);
    *ret = copy;
}

void job_parse_bool(struct job_parse *p, const char *field, const struct json *v, bool *ret)
{
    if (!json_bool(v, ret)) {
        job_parse_bad(p, field, "must be true or false, not %s", json_type_name(v->type));
    }
}

void job_parse_count(struct job_parse *p, const char *field, const struct json *v, uint64_t min,
                     uint64_t max, uint64_t *ret)
{
    int64_t i;

    if (!json_int(v, &i)) {
        job_parse_bad(p, field, "must be an integer, not %s", json_type_name(v->type));
    } else if (i < 0 || (!p->stored && ((uint64_t)i < min || (uint64_t)i > max))) {
        job_parse_bad(p, field, "must be %llu to %llu", (unsigned long long)min,
                      (unsigned long long)max);
    } else {
        *ret = (uint64_t)i;
    }
}

void job_parse_milli(struct job_parse *p, const char *field, const struct json *v, uint64_t min,
                     uint64_t max, uint64_t *ret)
{
    double d;

    if (!json_real(v, &d)) {
        job_parse_bad(p, field, "must be a number, not %s", json_type_name(v->type));
    } else if (!(d * 1e3 >= (double)min - 0.5 && d * 1e3 <= (double)max + 0.5)) {
        job_parse_bad(p, field, "must be %g to %g", (double)min / 1e3, (double)max / 1e3);
    } else {
        *ret = (uint64_t)llround(d * 1e3);
    }
}

/* Returns the words that name the setting which a value exceeds, or "". */
static const char *name_bound(const struct job_parse *p, bool is_exceeded)
{
    return is_exceeded && p->bound != NULL ? p->bound : "";
}

void job_parse_size(struct job_parse *p, const char *field, const struct json *v, uint64_t min,
                    uint64_t max, uint64_t *ret)
{
    struct str s;
    int64_t i;
    uint64_t bytes = 0;
    char low[24], high[24];

    if (json_int(v, &i)) {
        bytes = i < 0 ? 0 : (uint64_t)i;
    } else if (!json_str(v, &s)) {
        job_parse_bad(p, field, "must be a size (bytes, or a text such as \"512MiB\"), not %s",
                      json_type_name(v->type));
        return;
    } else if (str_size(s, &bytes) != 0) {
        job_parse_bad(p, field, "'%.*s' is not a size: write bytes, or a text such as \"512MiB\"",
                      SHORT_ARG(s));
        return;
    }
    if (!p->stored && (bytes < min || bytes > max)) {
        job_parse_bad(p, field, "must be %s to %s%s", str_fmt_size(low, sizeof low, min),
                      str_fmt_size(high, sizeof high, max), name_bound(p, bytes > max));
        return;
    }
    *ret = bytes;
}

void job_parse_duration(struct job_parse *p, const char *field, const struct json *v,
                        uint64_t min_ms, uint64_t max_ms, uint64_t *ret)
{
    struct str s;
    double d;
    uint64_t ms = 0;
    char low[32], high[32];

    if (json_real(v, &d)) {
        /* A negative or huge value becomes UINT64_MAX, which fails the range check below. */
        ms = d >= 0 && d < 1e15 ? (uint64_t)llround(d * 1e3) : UINT64_MAX;
    } else if (!json_str(v, &s)) {
        job_parse_bad(p, field, "must be a duration (seconds, or a text such as \"90s\"), not %s",
                      json_type_name(v->type));
        return;
    } else if (str_duration_ms(s, &ms) != 0) {
        job_parse_bad(p, field,
                      "'%.*s' is not a duration: write seconds, or a text such as \"1h30m\"",
                      SHORT_ARG(s));
        return;
    }
    if (!p->stored && (ms < min_ms || ms > max_ms)) {
        job_parse_bad(
            p, field, "must be %s to %s%s", str_fmt_duration(low, sizeof low, min_ms * 1000),
            str_fmt_duration(high, sizeof high, max_ms * 1000), name_bound(p, ms > max_ms));
        return;
    }
    *ret = ms;
}

void job_parse_word(struct job_parse *p, const char *field, const struct json *v,
                    const char *const words[], uint64_t *ret)
{
    char all[96] = "";
    struct str s;
    bool text = json_str(v, &s);

    for (size_t i = 0; words[i] != NULL; i++) {
        if (text && str_eqs(s, words[i])) {
            *ret = i;
            return;
        }
        size_t n = strlen(all);
        (void)snprintf(all + n, sizeof all - n, "%s\"%s\"",
                       i == 0                 ? ""
                       : words[i + 1] != NULL ? ", "
                                              : " or ",
                       words[i]);
    }
    if (text) {
        job_parse_bad(p, field, "must be %s, not '%.*s'", all, SHORT_ARG(s));
    } else {
        job_parse_bad(p, field, "must be %s, not %s", all, json_type_name(v->type));
    }
}

bool job_parse_list(struct job_parse *p, const char *field, const struct json *v, size_t n_max,
                    size_t bytes_max, struct job_list *ret)
{
    struct job_list l = { 0 };
    size_t i = 0;
    size_t before = p->problems->n + p->problems->more;

    if (v->type != JSON_ARRAY) {
        job_parse_bad(p, field, "must be an array of strings, not %s", json_type_name(v->type));
        return false;
    }
    if (v->count > n_max) {
        job_parse_bad(p, field, "has %zu elements; the limit is %zu", v->count, n_max);
        return false;
    }
    JSON_EACH (item, v) {
        char where[48];
        struct str s;
        (void)snprintf(where, sizeof where, "%s[%zu]", field, i++);
        if (!json_str(item, &s)) {
            job_parse_bad(p, where, "must be a string, not %s", json_type_name(item->type));
        } else if (s.n > bytes_max) {
            job_parse_bad(p, where, "has %zu bytes; the limit is %zu", s.n, bytes_max);
        } else {
            job_list_add(&l, s);
        }
    }
    if (before != p->problems->n + p->problems->more) {
        job_list_release(&l);
        return false;
    }
    job_list_release(ret);
    *ret = l;
    return true;
}
