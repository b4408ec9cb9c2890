/* Parses a job document, and has all parts of the node check it. */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/jobs/job_fields.h"
#include "agent/runs/uv_runs_internal.h"

/* Normalizes the document's image name. An image that is unchanged from `base` was already checked
 * when `base` was applied. */
static int normalize_image_name(const struct node *n, struct job *job, const struct job *base,
                                struct job_problems *problems, struct err *e)
{
    char image[RUN_IMAGE_CAP];

    if (base != NULL && strcmp(base->image, job->image) == 0) {
        return 0;
    }
    int rc = supply_name(n, str_of(job->image), image, e);
    if (rc == 0) {
        return str_copy(job->image, sizeof job->image, str_of(image));
    }
    job_problem_add(problems, "image", err_text(e));
    return job_problems_say(problems, e);
}

/* Lets each part of the node check the document. */
static int check_document(struct node *n, struct job *job, struct job_problems *problems,
                          struct err *e)
{
    int rc = 0;

    for (const struct node_part *const *p = n->parts; rc == 0 && *p != NULL; p++) {
        rc = (*p)->check != NULL ? (*p)->check(n, job, problems, e) : 0;
    }
    return rc;
}

struct job *runs_job_parse(struct node *n, struct str text, enum job_mode mode, struct str name,
                           const struct job *base, struct job_problems *problems,
                           struct answer_error *ret)
{
    struct job *job = NULL;
    struct err e = { 0 };
    int rc = job_parse(text, mode, name, base, &n->settings, &job, problems, &e);
    struct job_level level = { 0 };

    if (rc == 0) {
        job_level_raise(&level, job, base);
    }
    if (rc == 0 && ((rc = normalize_image_name(n, job, base, problems, &e)) != 0 ||
                    (rc = capacity_document_check(job, problems, &e)) != 0 ||
                    (rc = check_document(n, job, problems, &e)) != 0 ||
                    (rc = runs_check_protocol_level(n, &level, &e)) != 0)) {
        job = job_free(job);
    }
    if (rc != 0) {
        ret->code = rc == -EINVAL  ? base != NULL && !problems->for_worker ? ANSWER_INVALID_OPTIONS
                                                                           : ANSWER_INVALID_DOCUMENT
                    : rc == -EBUSY ? ANSWER_CONFLICT
                                   : ANSWER_BAD_JSON;
        ret->problems = rc == -EINVAL ? problems : NULL;
        (void)snprintf(ret->detail, sizeof ret->detail, "%s", err_text(&e));
    }
    return job;
}
