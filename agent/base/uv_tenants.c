/* Checks on callers whose token is limited to a name prefix: what their job documents may name, and
 * how much of the cluster's shared table they may fill. See uv_tenants.h. */
#include "agent/base/uv_tenants.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/jobs/job_iron.h"
#include "agent/table/uv_table.h"
#include "common/share.h"

const char *base_tenant_of(const struct node *n, struct str name)
{
    const char *longest = "";

    for (size_t i = 0; n->tokens != NULL && i < token_table_len(n->tokens); i++) {
        const struct token *t = token_table_at(n->tokens, i);
        if (t->tenant && token_covers(t, name) && strlen(t->prefix) > strlen(longest)) {
            longest = t->prefix;
        }
    }
    return longest;
}

void base_tenants_write(const struct node *n, struct buf *out)
{
    for (size_t i = 0; n->tokens != NULL && i < token_table_len(n->tokens); i++) {
        const struct token *t = token_table_at(n->tokens, i);
        if (t->tenant && !str_is_listed(str_of(t->prefix), buf_str(out), ',')) {
            (void)buf_addf(out, "%s,", t->prefix);
        }
    }
}

/* Checks that the job's runs may start only jobs whose names begin with the caller's prefix.
 * Otherwise the caller could use those runs to start jobs that it may not start itself. The
 * job's IronWorker tasks can access everything under iron.prefix, so that is checked too. */
static int check_reach(const char *prefix, const struct job *job, struct job_problems *problems,
                       struct err *e)
{
    AUTO_JOB_IRON struct job_iron iron = { 0 };
    char detail[32 + TOKEN_PREFIX_CAP];
    char field[32];

    (void)snprintf(detail, sizeof detail, "must begin with '%s'", prefix);
    for (size_t i = 0; i < job->submits.n; i++) {
        if (!str_starts(str_of(job->submits.v[i]), prefix)) {
            (void)snprintf(field, sizeof field, "submits[%zu]", i);
            job_problem_add(problems, field, detail);
        }
    }
    job_iron_read(job, &iron);
    if (job->iron != NULL && !str_starts(str_of(iron.prefix), prefix)) {
        job_problem_add(problems, "iron.prefix", detail);
    }
    return job_problems_say(problems, e);
}

bool base_tenant_fits(const struct node *n, const struct caller *caller, const struct job *job,
                      struct job_problems *problems, struct answer_error *ret)
{
    struct err e = { .code = 0 };

    if (caller->prefix[0] == '\0') {
        return true;
    }
    problems->n = problems->more = 0;
    int rc = 0;
    if (caller->tenant) {
        rc = n->tokens != NULL ? n->tenant_check(n, caller->prefix, job, problems, &e)
                               : err_say(&e, -ESHUTDOWN, "the node is stopping");
    }
    /* Check `submits` and `iron.prefix` even if other fields were refused, so that one 403 response
     * lists every refused field. */
    if (rc == 0 || (rc == -EINVAL && problems->n != 0)) {
        rc = check_reach(caller->prefix, job, problems, &e);
    }
    if (rc != 0) {
        *ret = (struct answer_error){ .code = rc == -EINVAL ? ANSWER_FORBIDDEN : ANSWER_INTERNAL,
                                      .problems = rc == -EINVAL ? problems : NULL };
        (void)str_copy(ret->detail, sizeof ret->detail, str_of(err_text(&e)));
    }
    return rc == 0;
}

bool base_caller_could_apply(const struct node *n, const struct caller *caller,
                             const struct job *job)
{
    struct job_problems problems;
    struct answer_error unused;

    return caller_has(caller, TOKEN_APPLY) && base_tenant_fits(n, caller, job, &problems, &unused);
}

uint64_t base_rows_count_bytes(const struct node *n, const char *prefix, unsigned type)
{
    struct table_walk walk = { .type = type, .with_deleted = true };
    struct table_row_view row;
    uint64_t held = 0;

    while (table_next(table_core(n->table), &walk, &row)) {
        held += str_starts(row.key, prefix) ? row.key.n + row.value.n : 0;
    }
    return held;
}

int base_rows_admit(const struct node *n, const char *prefix, unsigned type, struct str key,
                    size_t bytes, struct err *e)
{
    const struct table_type_info *info = table_type_info(type);
    struct table_row_view row;

    if (prefix[0] == '\0' || n->table == NULL) {
        return 0;
    }
    const struct table *t = table_core(n->table);
    const uint64_t used = table_bytes(t, type);
    if (share_admits(info->rows_bytes, used, used, key.n + bytes) ||
        /* Always admit an update that does not grow the row. The + 1 lets "true" become "false". */
        (table_get(t, type, STR(""), key, &row) && bytes <= row.value.n + 1)) {
        return 0;
    }
    const uint64_t held = base_rows_count_bytes(n, prefix, type);
    return share_admits(info->rows_bytes, used, held, key.n + bytes)
               ? 0
               : err_say(e, -EDQUOT,
                         "the prefix '%s' has used up its share of the cluster's %u MiB for "
                         "records of the type %s: delete some first",
                         prefix, info->rows_bytes >> 20, info->name);
}
