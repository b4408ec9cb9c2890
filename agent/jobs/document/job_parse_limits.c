/* Parses a job's resource limits, using the table in common/limits.h, and its network access. */
#include <errno.h>
#include <stdio.h>

#include "agent/jobs/document/job_parse_internal.h"
#include "agent/jobs/jobs_internal.h"
#include "common/document.h"
#include "common/egress.h"

/* Parses `cpus`. 0 means no limit; any other value must be at least row->min. */
static void parse_cpus(struct job_parse *p, const struct limits_row *row, const struct json *v,
                       uint64_t *ret)
{
    struct json number = *v;
    uint64_t milli = *ret;
    uint64_t said = 0;
    struct str text;

    if (json_str(v, &text)) {
        if (!document_cpus_parse(text, &said)) {
            job_parse_bad(p, row->document, "must be a number such as 1.5 or \"500m\", not '%.*s'",
                          SHORT_ARG(text));
            return;
        }
        number = (struct json){ .type = JSON_REAL, .u.d = (double)said / 1e3 };
    }
    job_parse_milli(p, row->document, &number, 0, row->max, &milli);
    if (milli != 0 && milli < row->min) {
        job_parse_bad(p, row->document, "must be 0 (no limit) or at least %g",
                      (double)row->min / 1e3);
    } else {
        *ret = milli;
    }
}

/* Returns the words for the setting that bounds a limit in job_parse.most, or NULL. */
static const char *name_setting(const struct limits_row *row)
{
    if (row == limits_find(STR("timeout"))) {
        return " (the setting sandbox.timeout_max)";
    }
    return row == limits_find(STR("memory")) ? " (the setting sandbox.memory_max)" : NULL;
}

void job_parse_limit(struct job_parse *p, const struct json *v)
{
    const struct limits_row *row = limits_find(v->key);
    uint64_t value = limits_get(&p->j->limits, row);
    uint64_t most = limits_get(&p->most, row);
    uint64_t max = most != 0 ? most : row->max;
    uint64_t min = row->min < max ? row->min : max;
    bool on = value != 0;
    int64_t i;

    p->bound = most != 0 ? name_setting(row) : NULL;
    switch (row->kind) {
    case LIMITS_COUNT:
        job_parse_count(p, row->document, v, min, max, &value);
        break;
    case LIMITS_BYTES:
        job_parse_size(p, row->document, v, min, max, &value);
        break;
    case LIMITS_MILLI:
        parse_cpus(p, row, v, &value);
        break;
    case LIMITS_TIME:
        if (most == 0 && json_int(v, &i) && i == 0) {
            value = 0; /* 0 means no limit, which is allowed because the node sets no maximum */
        } else {
            job_parse_duration(p, row->document, v, min, max, &value);
        }
        break;
    case LIMITS_WORD:
        job_parse_word(p, row->document, v, row->words, &value);
        break;
    case LIMITS_SWITCH:
        job_parse_bool(p, row->document, v, &on);
        value = on;
        break;
    }
    p->bound = NULL;
    limits_set(&p->j->limits, row, value);
}

/* Parses "memory". Any size but the default is a limit by itself, so memory_said matters only for
 * that size. A stored document has the default as a number, and a limit of that size as a string.
 */
void job_parse_memory(struct job_parse *p, const struct json *v)
{
    struct run_limits *l = &p->j->limits;

    job_parse_limit(p, v);
    l->memory_said = p->mode == JOB_OVERRIDE ||
                     (p->stored ? v->type == JSON_STRING : l->memory_bytes == p->memory_default);
}

void job_parse_network(struct job_parse *p, const struct json *v)
{
    const struct run_limits *l = &p->j->limits;

    job_parse_limit(p, v);
    if (l->network == RUN_NETWORK_HOST && !p->host_network) {
        job_parse_bad(p, "network", "\"host\" is switched off here (sandbox.allow_host_network)");
    } else if (l->network == RUN_NETWORK_NAT && !p->nat) {
        job_parse_bad(p, "network", "\"nat\" is switched off here (sandbox.allow_nat)");
    }
}

void job_parse_egress(struct job_parse *p, const struct json *v)
{
    struct job_list *l = &p->j->egress;

    p->j->has_egress = true;
    if (v->type != JSON_ARRAY) {
        job_parse_bad(p, "egress", "must be a list of rules such as \"example.org:443\", not %s",
                      json_type_name(v->type));
        return;
    }
    if (!job_parse_list(p, "egress", v, EGRESS_RULES_MAX, JOB_ARG_BYTES_MAX, l)) {
        return;
    }
    for (size_t i = 0; i < l->n; i++) {
        char field[32];
        struct egress_rule rule;
        struct err why = { .code = 0 };

        if (egress_parse(str_of(l->v[i]), &rule, &why) != 0) {
            (void)snprintf(field, sizeof field, "egress[%zu]", i);
            job_parse_bad(p, field, "%s", err_text(&why));
        }
    }
}
