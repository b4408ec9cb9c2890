/* Parses options of a single run: extra arguments, the input's size, and the start time. */
#include <errno.h>
#include <stdio.h>

#include "agent/jobs/document/job_parse_internal.h"
#include "agent/jobs/jobs_internal.h"
#include "common/ids.h"

void job_parse_args(struct job_parse *p, const struct json *v)
{
    (void)job_parse_list(p, "args", v, JOB_ARGS_MAX, JOB_ARG_BYTES_MAX, &p->args);
}

void job_parse_add_args(struct job_parse *p)
{
    struct job_list *command = &p->j->command;
    size_t all = command->n + p->args.n;

    if (p->args.n != 0 && all > JOB_ARGS_MAX) {
        job_parse_bad(p, "args",
                      "together with the command there are %zu arguments; the limit is %d", all,
                      JOB_ARGS_MAX);
    }
    for (size_t i = 0; i < p->args.n && all <= JOB_ARGS_MAX; i++) {
        job_list_add(command, str_of(p->args.v[i]));
    }
    p->j->has_command = p->j->has_command || p->args.n != 0;
    job_list_release(&p->args);
}

void job_parse_input_size(struct job_parse *p, const struct json *v)
{
    int64_t bytes;

    if (json_int(v, &bytes) && bytes < 0) {
        job_parse_bad(p, "size", "must not be negative");
        return;
    }
    job_parse_size(p, "size", v, 0, INT64_MAX, &p->j->size);
}

/* Parses a time with its UTC offset. The seconds may be left out, as in 2027-01-01T08:00Z. */
static int read_time(struct str s, int64_t *ret_us)
{
    enum { SECONDS_AT = 16 }; /* the length of "2027-01-01T08:00" */
    char text[64];
    int n = 0;

    if (s.n > SECONDS_AT && s.n < sizeof text - 3 && s.p[SECONDS_AT] != ':') {
        n = snprintf(text, sizeof text, "%.*s:00%.*s", STR_ARG(str_slice(s, 0, SECONDS_AT)),
                     STR_ARG(str_slice(s, SECONDS_AT, SIZE_MAX)));
        s = (struct str){ text, (size_t)n };
    }
    return time_parse(s, ret_us);
}

static bool is_second(struct job_parse *p)
{
    if (p->j->delay_ms == 0 && p->j->at_us == 0) {
        return false;
    }
    job_parse_bad(p, "delay, at", "only one of them may be set");
    return true;
}

void job_parse_delay(struct job_parse *p, const struct json *v)
{
    if (!is_second(p)) {
        job_parse_duration(p, "delay", v, 0, RUN_DELAY_MAX_MS, &p->j->delay_ms);
    }
}

void job_parse_at(struct job_parse *p, const struct json *v)
{
    struct str s;

    if (is_second(p)) {
        return;
    }
    if (!json_str(v, &s)) {
        job_parse_bad(p, "at", "must be a time such as \"2027-01-01T08:00:00Z\", not %s",
                      json_type_name(v->type));
    } else if (read_time(s, &p->j->at_us) != 0) {
        job_parse_bad(p, "at",
                      "'%.*s' is not a time with its offset, such as \"2027-01-01T08:00:00Z\" or "
                      "\"2027-01-01T09:00:00+01:00\"",
                      SHORT_ARG(s));
    }
}
