/*
 * api_tenant - what a tenant may do and see. Pure.
 *
 * A tenant is the prefix of a token that is marked so. Jobs, secrets, volumes and repositories
 * whose names begin with the prefix are the tenant's own; it neither reaches nor sees any other.
 */
#ifndef AGENT_API_API_TENANT_H
#define AGENT_API_API_TENANT_H

#include "agent/api/api_request.h"
#include "agent/base/answer.h"
#include "agent/triggers/triggers.h"
#include "common/json.h"

/* The scopes that a tenant needs for the route. Where others need admin, it needs apply. */
unsigned api_tenant_scopes(const struct api_route *r);
/* May the tenant call this route? param: the path's first parameter, decoded. */
bool api_tenant_may(const char *prefix, const struct api_route *r, struct str param,
                    struct str query);
/* Would one of these tenants own the other's names by accident, as "team1" those of "team10-"?
 * Equal prefixes are one tenant, and "team-" holds "team-ci-" on purpose. */
bool api_tenant_clash(const char *a, const char *b);
/* What a tenant with this prefix would take from all others, in words; NULL: nothing. */
const char *api_tenant_reserved(const char *prefix, const char *shared);

struct api_tenant {
    const char *prefix;
    const char *shared;               /* registry.shared: "public/…,busybox" */
    const struct token_table *tokens; /* other tenants' repositories are never shared */
};
/* May its jobs run images of this repository? */
bool api_tenant_has_image(const struct api_tenant *t, struct str repository);
/* Adds a problem for everything in a parsed document that is not the tenant's, or gives power over
 * the host. triggers: the document's, or NULL when it has none. 0; -EINVAL with the first problem
 * in e; -ENOMEM. */
int api_tenant_check(const struct api_tenant *t, const struct job *job,
                     const struct trigger_set *triggers, struct job_problems *problems,
                     struct err *e);

/* These append what the tenant may see of an answer that was made for the operator: of a Node, an
 * ImageList, a list of secrets. An error is left in out. */
void api_tenant_show_node(const struct api_tenant *t, struct str node, struct buf *out);
void api_tenant_show_images(const struct api_tenant *t, struct str list, struct buf *out);
void api_tenant_show_secrets(const struct api_tenant *t, struct str list, struct buf *out);

/* The idempotency key under which a tenant's own key is kept, so that it meets nobody else's.
 * -ENOMEM. */
enum { API_TENANT_KEY_CAP = 8 + TOKEN_PREFIX_CAP + 64 };
int api_tenant_key(const char *prefix, struct str key, char dst[API_TENANT_KEY_CAP]);

#endif
