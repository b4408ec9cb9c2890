/* Parses a job's retry policy, and its node requirements and preferences. */
#include <stdio.h>

#include "agent/jobs/document/job_parse_internal.h"
#include "agent/jobs/job_retry.h"
#include "agent/jobs/jobs_internal.h"

enum { JOB_RETRIES_MAX = 100 };

/* --- retries --- */

static void retries_max(struct job_parse *p, const struct json *v)
{
    uint64_t max = p->j->policy.retries_max;

    job_parse_count(p, "max", v, 0, JOB_RETRIES_MAX, &max);
    p->j->policy.retries_asked_max = p->j->policy.retries_max = (uint32_t)max;
    p->j->retries_given = true;
}

static void retries_exit_codes(struct job_parse *p, const struct json *v)
{
    struct job_problem bad;

    if (job_exit_rules_parse(v, &p->j->policy, bad.field, bad.detail) != 0) {
        job_parse_bad(p, bad.field, "%s", bad.detail);
    }
}

static void w_exit_codes(struct json_w *w, const struct fields_row *f, const void *s)
{
    json_w_keystr(w, f->name);
    job_exit_rules_to_json(&((const struct job *)s)->policy, w);
}

#define POLICY(member, ...) FIELD(job, policy.member, __VA_ARGS__), .modes = M_ALL

const struct job_field job_retries_fields[] = {
    { POLICY(retries_max, "max", UINT, FIELDS_IF(job, retries_given, 1)), .read = retries_max },
    { POLICY(retry_delay_ms, "delay", MILLI, .max = JOB_DAY_MS), .is_duration = true },
    { POLICY(retry_backoff_milli, "backoff", MILLI, .min = 1000, .max = 10000) },
    { POLICY(retry_jitter_milli, "jitter", MILLI, .max = 1000) },
    { POLICY(retry_max_delay_ms, "max_delay", MILLI, .max = 7 * JOB_DAY_MS), .is_duration = true },
    { POLICY(retry_budget_milli, "budget", MILLI, .max = 100000, .flags = FIELDS_OMIT) },
    { POLICY(exit_rules_len, "exit_codes", CUSTOM, .flags = FIELDS_OMIT, .write = w_exit_codes),
      .read = retries_exit_codes },
    { .modes = 0 },
};

void job_parse_retries(struct job_parse *p, const struct json *v)
{
    if (v->type != JSON_OBJECT) {
        job_parse_bad(p, "retries", "must be an object such as {\"max\": 3}, not %s",
                      json_type_name(v->type));
        return;
    }
    p->within = "retries.";
    job_parse_fields(p, v, job_retries_fields);
    p->within = "";
}

/* --- node requirements --- */

/* Checks a requirement's syntax roughly. Only the form "zone in (a, b)" may contain spaces. */
static bool requirement_ok(const char *text)
{
    return text[0] != '\0' && text[0] != '=' &&
           (strpbrk(text, " \t\r\n") == NULL || strstr(text, " in ") != NULL ||
            strstr(text, " in(") != NULL);
}

static void get_requirements(struct job_parse *p, const char *key, const struct json *v,
                             struct job_list *dst)
{
    struct job_list l = { 0 };

    if (!job_parse_list(p, key, v, JOB_REQUIRE_MAX, JOB_REQUIRE_TEXT_MAX, &l)) {
        return;
    }
    for (size_t i = 0; i < l.n; i++) {
        char where[32];
        if (!requirement_ok(l.v[i])) {
            (void)snprintf(where, sizeof where, "%s[%zu]", key, i);
            job_parse_bad(p, where,
                          "must be a capability (\"cpu-cpuid.AESNI\") or \"label=value\"");
        }
    }
    job_list_release(dst);
    *dst = l;
}

void job_parse_require(struct job_parse *p, const struct json *v)
{
    struct job_list *all = &p->j->require;
    struct job_list more = { 0 };

    if (p->mode != JOB_OVERRIDE) {
        get_requirements(p, "require", v, all);
        return;
    }
    get_requirements(p, "require", v, &more);
    if (all->n + more.n > JOB_REQUIRE_MAX) {
        job_parse_bad(p, "require",
                      "together with the job's entries there are %zu; the limit is %d",
                      all->n + more.n, JOB_REQUIRE_MAX);
    }
    for (size_t i = 0; i < more.n && all->n < JOB_REQUIRE_MAX; i++) {
        job_list_add(all, str_of(more.v[i]));
    }
    job_list_release(&more);
}

void job_parse_prefer(struct job_parse *p, const struct json *v)
{
    get_requirements(p, "prefer", v, &p->j->prefer);
}
