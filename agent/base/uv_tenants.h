/* uv_tenants - checks on callers whose token is limited to names with a certain prefix, such as
 * tenants: which tenant a name belongs to, and what such a caller may use. */
#ifndef AGENT_BASE_UV_TENANTS_H
#define AGENT_BASE_UV_TENANTS_H

#include "agent/base/uv_base.h"

/* Finds the tenant that a name belongs to: returns the longest name prefix of a tenant's token that
 * `name` begins with, or "". The result is valid until control returns to the event loop. */
const char *base_tenant_of(const struct node *n, struct str name);
/* Appends the name prefix of each tenant to out once, followed by a comma. */
void base_tenants_write(const struct node *n, struct buf *out);

/* Returns true if the job document lets its runs start only jobs with the caller's name prefix and,
 * if the caller is a tenant, obeys the rules for tenants. On false, *ret holds the error response,
 * which points to `problems`. */
bool base_tenant_fits(const struct node *n, const struct caller *caller, const struct job *job,
                      struct job_problems *problems, struct answer_error *ret);
/* Would the caller be allowed to apply (create or update) this job document? */
bool base_caller_could_apply(const struct node *n, const struct caller *caller,
                             const struct job *job);

/* Sums the shared table's rows of this type whose keys begin with the prefix, deleted ones too. */
uint64_t base_rows_count_bytes(const struct node *n, const char *prefix, unsigned type);
/* Checks that a caller with this name prefix may write a value of `bytes` bytes to a row of the
 * cluster's shared table, by the fair-share rule of common/share.h. A row counts for the prefix
 * that its key begins with. Call this right before the write. Returns 0, or -EDQUOT with a message.
 */
int base_rows_admit(const struct node *n, const char *prefix, unsigned type, struct str key,
                    size_t bytes, struct err *e);

#endif
