/*
 * The run that installs a job's dependencies (`code.install`). Its result is an image layer.
 *
 * The run has a document of its own and the job name JOB.install. By that name it belongs to the
 * job's tenant and quota. No job of that name is registered, so an install changes no job's state,
 * and a client that goes away leaves nothing behind.
 */
#include <stdio.h>

#include "agent/base/uv_tenants.h"
#include "agent/runs/accepting/uv_request.h"
#include "common/mem.h"

#define SUFFIX ".install"
#define MEMBERS \
    "image entrypoint command env user secrets network egress services require memory cpus disk timeout"

/* Returns false after it has sent an error response. */
static bool check_document_fields(struct request *r, struct str document)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct err e = { 0 };

    if (json_parse(document.p, document.n, NULL, &doc, &e) != 0) {
        request_fail(r, ANSWER_BAD_JSON, 0, NULL, "%s", err_text(&e));
        return false;
    }
    const struct json *root = json_root(doc);
    for (const struct json *m = root->type == JSON_OBJECT ? root->child : NULL; m != NULL;
         m = m->next) {
        if (!str_among(m->key, MEMBERS)) {
            request_fail(r, ANSWER_INVALID_DOCUMENT, 0, NULL, "%.*s: cannot be set for an install",
                         STR_ARG(str_slice(m->key, 0, 50)));
            return false;
        }
    }
    return true;
}

/* Returns false after it has sent an error response. */
static bool make_install_job_name(struct request *r, struct str job, char name[RUN_JOB_CAP])
{
    if (snprintf(name, RUN_JOB_CAP, "%.*s" SUFFIX, STR_ARG(job)) > STR_NAME_MAX) {
        request_fail(r, ANSWER_INVALID_DOCUMENT, 0, NULL,
                     "the name of a job with an install has %zu characters at most",
                     STR_NAME_MAX - strlen(SUFFIX));
        return false;
    }
    if (table_get(table_core(r->node->table), TABLE_JOB, STR(""), str_of(name), NULL)) {
        request_fail(r, ANSWER_CONFLICT, 0, NULL,
                     "the install runs under the name '%s', which a job has: rename that job",
                     name);
        return false;
    }
    return true;
}

bool request_parse_install_document(struct request *r, const struct runs_submit_args *s)
{
    AUTO_MEM struct job_problems *problems = mem_zalloc(sizeof *problems);
    struct answer_error error = { 0 };
    char name[RUN_JOB_CAP];

    if (!make_install_job_name(r, s->job, name) || !check_document_fields(r, s->document)) {
        return false;
    }
    struct job *job =
        runs_job_parse(r->node, s->document, JOB_REGISTERED, str_of(name), NULL, problems, &error);
    if (job == NULL || !base_tenant_fits(r->node, &s->caller, job, problems, &error)) {
        job_free(job);
        request_fail(r, error.code, 0, error.problems, "%s", error.detail);
        return false;
    }
    job->revision = 1;
    job->files = mem_strdup(NEEDS_FILES_LAYER);
    r->doc = doc_new(job);
    return true;
}
