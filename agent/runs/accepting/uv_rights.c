/* Checks whether a caller may run an earlier document again. Rights that the document used may have
 * been withdrawn since. */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/base/uv_tenants.h"
#include "agent/cluster/rows.h"
#include "agent/runs/accepting/uv_request.h"

static struct str get_image_repository(const struct job *job)
{
    return (struct str){ job->image, strcspn(job->image, ":@") };
}

bool runs_may_caller_repeat_run(const struct node *n, const struct caller *caller, const char *name,
                                const struct job *old, struct answer_error *ret)
{
    struct job_problems problems;
    struct table_row_view row;
    struct job *now = NULL;
    struct err what = { .code = 0 };

    /* A one-off (a run without a registered job) is always allowed: a token with a prefix cannot
     * access one-offs, and any other caller could submit the one-off anew. */
    if (name[0] == '\0' || base_caller_could_apply(n, caller, old)) {
        return true;
    }
    if (n->table != NULL &&
        table_get(table_core(n->table), TABLE_JOB, STR(""), str_of(name), &row)) {
        (void)row_job_parse(row.key, row.value, &now, NULL);
    }
    bool may = caller_grants_hold(old, now, &what);
    if (may && (now == NULL || !str_eq(get_image_repository(now), get_image_repository(old))) &&
        !base_tenant_fits(n, caller, old, &problems, ret)) {
        (void)err_say(&what, -EPERM, "the image '%s'", old->image);
        may = false;
    }
    if (!may) {
        *ret = (struct answer_error){ .code = ANSWER_CONFLICT };
        (void)snprintf(ret->detail, sizeof ret->detail,
                       "the run had %.300s, which was withdrawn: job '%s' %s", err_text(&what),
                       name, now != NULL ? "no longer has it; submit the job again" : "is deleted");
    }
    job_free(now);
    return may;
}
