/* uv_tenants - tenant checks for the parts of a node: which tenant's prefix a name has, and what a
 * caller with a prefix may use. */
#ifndef AGENT_BASE_UV_TENANTS_H
#define AGENT_BASE_UV_TENANTS_H

#include "agent/base/uv_base.h"

/* Returns the longest tenant prefix that the name begins with, or "". The result is valid until the
 * next event of the loop. */
const char *base_tenant_of(const struct node *n, struct str name);
/* Appends each tenant's prefix once, followed by a comma. */
void base_tenants_write(const struct node *n, struct buf *out);

/* Checks that the document stays within the caller's prefix and, if the caller is a tenant, obeys
 * the rules for tenants. On false, *ret holds the error response and points to problems. */
bool base_tenant_fits(const struct node *n, const struct caller *caller, const struct job *job,
                      struct job_problems *problems, struct answer_error *ret);
/* Could the caller have applied the document? */
bool base_caller_could_apply(const struct node *n, const struct caller *caller,
                             const struct job *job);

/* Checks that the prefix may write this row of the shared table, by the fair-share rule of
 * common/share.h. A row counts for the prefix that its key begins with. Call this right before the
 * write. Returns 0, or -EDQUOT with a message. */
int base_rows_admit(const struct node *n, const char *prefix, unsigned type, struct str key,
                    size_t bytes, struct err *e);

#endif
