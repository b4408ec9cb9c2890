/* uv_tenants - what the parts ask about prefixes: whose a name is, and what a caller may take. */
#ifndef AGENT_BASE_UV_TENANTS_H
#define AGENT_BASE_UV_TENANTS_H

#include "agent/base/uv_base.h"

/* The longest prefix of a tenant that the name begins with; "": none. Valid until the next event.
 */
const char *base_tenant_of(const struct node *n, struct str name);
/* Appends the tenants' prefixes, each once and with a comma behind it. */
void base_tenants_write(const struct node *n, struct buf *out);

/* Does the document keep to the caller's prefix, and to the rules for tenants if the caller is one?
 * False: *ret says why not, and points to problems. */
bool base_tenant_fits(const struct node *n, const struct caller *caller, const struct job *job,
                      struct job_problems *problems, struct answer_error *ret);
/* Could the caller have applied the document? */
bool base_caller_could_apply(const struct node *n, const struct caller *caller,
                             const struct job *job);

/* May the prefix write this row of the shared table, by the rule of common/share.h? Its rows are
 * those whose keys begin with it. Ask right before the write. -EDQUOT with a sentence. */
int base_rows_admit(const struct node *n, const char *prefix, unsigned type, struct str key,
                    size_t bytes, struct err *e);

#endif
