/* Parses "submits" and "services", which a run reaches on its own loopback interface, and
 * "hostname". */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/jobs/document/job_parse_internal.h"
#include "agent/jobs/jobs_internal.h"
#include "common/docker.h"

#define ALPHANUMERIC "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"

static bool has_only(struct str s, const char *allowed)
{
    for (size_t i = 0; i < s.n; i++) {
        if (str_find(str_of(allowed), s.p[i]) < 0) {
            return false;
        }
    }
    return s.n != 0;
}

void job_parse_hostname(struct job_parse *p, const struct json *v)
{
    struct str s;

    if (!job_parse_text(p, "hostname", v, sizeof p->j->hostname - 1, &s)) {
        return;
    }
    if (!has_only(s, ALPHANUMERIC "-.") || !has_only(str_slice(s, 0, 1), ALPHANUMERIC)) {
        job_parse_bad(
            p, "hostname",
            "must have only letters, digits, '-' and '.', and begin with a letter or digit");
        return;
    }
    (void)str_copy(p->j->hostname, sizeof p->j->hostname, s);
}

void job_parse_submits(struct job_parse *p, const struct json *v)
{
    struct job_list *l = &p->j->submits;
    char field[32];

    if (!job_parse_list(p, "submits", v, JOB_SUBMITS_MAX, JOB_NAME_MAX, l)) {
        return;
    }
    for (size_t i = 0; i < l->n; i++) {
        if (!has_only(str_of(l->v[i]), ALPHANUMERIC "._-*")) {
            (void)snprintf(field, sizeof field, "submits[%zu]", i);
            job_parse_bad(p, field, "must be a job's name, in which '*' stands for any characters");
        }
    }
}

struct str job_service_name(const char *entry)
{
    return str_slice(str_of(entry), strlen(NEEDS_SERVICE), SIZE_MAX);
}

void job_parse_services(struct job_parse *p, const struct json *v)
{
    struct job_list names = { 0 };
    char text[sizeof NEEDS_SERVICE + NEEDS_NAME_CAP];

    if (v->type == JSON_OBJECT) { /* probably a Docker Compose file */
        job_parse_bad(p, "services", "must be a list of names; %s", docker_hint(STR("services")));
        return;
    }
    job_list_release(&p->j->services);
    (void)job_parse_list(p, "services", v, NEEDS_SERVICES_MAX, STR_NAME_MAX, &names);
    for (size_t i = 0; i < names.n; i++) {
        bool repeated = false;
        for (size_t k = 0; k < i; k++) {
            repeated = repeated || strcmp(names.v[i], names.v[k]) == 0;
        }
        if (repeated || !str_is_name(str_of(names.v[i]))) {
            (void)snprintf(text, sizeof text, "services[%zu]", i);
            job_parse_bad(p, text, "%s",
                          repeated ? "is listed twice" : "a service's name has " STR_NAME_RULE);
        } else {
            (void)snprintf(text, sizeof text, NEEDS_SERVICE "%s", names.v[i]);
            job_list_add(&p->j->services, str_of(text));
        }
    }
    job_list_release(&names);
}

void job_w_services(struct json_w *w, const struct fields_row *f, const void *s)
{
    const struct job_list *services = &((const struct job *)s)->services;

    json_kv_arr(w, f->name.p);
    for (size_t i = 0; i < services->n; i++) {
        json_w_str(w, job_service_name(services->v[i]));
    }
    json_w_end(w);
}

void job_parse_check_loopback(struct job_parse *p)
{
    const struct job *j = p->j;

    if (j->limits.network == RUN_NETWORK_HOST && j->submits.n + j->services.n != 0) {
        job_parse_bad(
            p, j->submits.n != 0 ? "submits" : "services",
            "needs \"network\": \"none\" or \"nat\", since a run on the host's network has no loopback of its own");
    }
}
