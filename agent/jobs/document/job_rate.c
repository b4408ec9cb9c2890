/* The fields "rate" and "rate_per_key" of a job's document: a number of starts in any interval of a
 * given length. */
#include <errno.h>
#include <stdio.h>

#include "agent/jobs/document/job_parse_internal.h"
#include "agent/jobs/jobs_internal.h"

enum { SECOND_MS = 1000 };

static bool is_letter(char c)
{
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z');
}

/* Parses the period after the '/'. A bare unit such as "m" means "1m". */
static int read_period(struct str s, uint64_t *ret_ms)
{
    char text[32];

    if (s.n == 0 || s.n > sizeof text - 2 || !is_letter(s.p[s.n - 1])) {
        return -EINVAL;
    }
    (void)snprintf(text, sizeof text, "%s%.*s", is_letter(s.p[0]) ? "1" : "", STR_ARG(s));
    return str_duration_ms(str_of(text), ret_ms);
}

int job_rate_parse(struct str s, struct job_rate *ret, struct err *e)
{
    struct str rest = s;
    struct str number;
    uint64_t starts = 0;
    uint64_t period_ms = 0;

    bool has_period = str_find(s, '/') >= 0 && str_split(&rest, '/', &number);
    int rc = has_period ? str_u64(number, &starts) : -EINVAL;
    if (rc == -EINVAL || read_period(rest, &period_ms) != 0) {
        return err_say(e, -EINVAL,
                       "'%.*s' is not a rate: write the number of starts per period, such as "
                       "\"10/m\", \"5/s\" or \"100/30s\"",
                       SHORT_ARG(s));
    }
    if (rc == 0 && starts == 0) {
        return err_say(e, -EINVAL,
                       "must allow at least 1 start; 'agent pause JOB' stops all starts");
    }
    if (rc != 0 || starts > JOB_RATE_STARTS_MAX) {
        return err_say(e, -EINVAL, "must allow at most %d starts per period", JOB_RATE_STARTS_MAX);
    }
    if (period_ms < SECOND_MS || period_ms > JOB_DAY_MS) {
        return err_say(e, -EINVAL, "the period after '/' must be 1 s to 1 day");
    }
    *ret = (struct job_rate){ (uint32_t)starts, period_ms };
    return 0;
}

char *job_rate_text(const struct job_rate *r, char dst[JOB_RATE_CAP])
{
    char period[24];

    (void)str_put_duration(period, sizeof period, r->period_ms);
    bool is_one = period[0] == '1' && is_letter(period[1]);
    (void)snprintf(dst, JOB_RATE_CAP, "%u/%s", r->starts, period + is_one);
    return dst;
}

static void get_rate(struct job_parse *p, const char *field, const struct json *v,
                     struct job_rate *ret)
{
    struct err e = { 0 };
    struct str s;

    if (!json_str(v, &s)) {
        job_parse_bad(p, field, "must be a text such as \"10/m\", not %s", json_type_name(v->type));
    } else if (job_rate_parse(s, ret, &e) != 0) {
        job_parse_bad(p, field, "%s", err_text(&e));
    }
}

void job_parse_rate(struct job_parse *p, const struct json *v)
{
    get_rate(p, "rate", v, &p->j->rate);
}

void job_parse_rate_per_key(struct job_parse *p, const struct json *v)
{
    get_rate(p, "rate_per_key", v, &p->j->rate_per_key);
}

static void write_rate(struct json_w *w, const char *key, const struct job_rate *r)
{
    char text[JOB_RATE_CAP];

    if (r->starts != 0) {
        json_kv_cstr(w, key, job_rate_text(r, text));
    }
}

void job_w_rates(struct json_w *w, const struct job *j)
{
    write_rate(w, "rate", &j->rate);
    write_rate(w, "rate_per_key", &j->rate_per_key);
}

void job_take_rates(struct job *j, const struct json *row)
{
    struct str s;

    /* A rate that cannot be parsed comes from a newer agent, and is ignored. */
    if (json_str(json_get(row, "rate"), &s)) {
        (void)job_rate_parse(s, &j->rate, NULL);
    }
    if (json_str(json_get(row, "rate_per_key"), &s)) {
        (void)job_rate_parse(s, &j->rate_per_key, NULL);
    }
}
