/*
 * api_tenant - what a tenant may do and see. Pure.
 *
 * A tenant is the prefix of a token that is marked as a tenant's. It owns the jobs, secrets,
 * volumes and repositories whose names begin with the prefix, and can neither access nor see any
 * others.
 */
#ifndef AGENT_API_API_TENANT_H
#define AGENT_API_API_TENANT_H

#include "agent/api/api_request.h"
#include "agent/base/answer.h"
#include "agent/triggers/triggers.h"
#include "common/json.h"

/* Returns the scopes that a tenant's token, which has the scopes `held`, needs for the route. On
 * routes that are limited to the tenant's own data, `apply` takes the place of `admin`, and may
 * take that of `secrets`. */
unsigned api_tenant_scopes(const struct api_route *r, unsigned held);
/* May the tenant call this route? param: the path's first parameter, decoded. */
bool api_tenant_may(const char *prefix, const struct api_route *r, struct str param,
                    struct str query);

struct api_tenant {
    const char *prefix;
    const char *shared;               /* registry.shared: "public/…,busybox" */
    const struct token_table *tokens; /* other tenants' repositories are never shared */
};
/* May the tenant's jobs run images of this repository? */
bool api_tenant_has_image(const struct api_tenant *t, struct str repository);
/* Adds a problem for everything in a parsed job document that is not the tenant's, or that gives
 * power over the host. `triggers` are the document's, or NULL. Returns 0, -EINVAL with the first
 * problem in e. */
int api_tenant_check(const struct api_tenant *t, const struct job *job,
                     const struct trigger_set *triggers, struct job_problems *problems,
                     struct err *e);

/* These filter a JSON response that was built for the operator (a node, the list of images, the
 * list of secrets), and append what the tenant may see. A failure sets out's error. */
void api_tenant_show_node(const struct api_tenant *t, struct str node, struct buf *out);
void api_tenant_show_images(const struct api_tenant *t, struct str list, struct buf *out);
void api_tenant_show_secrets(const struct api_tenant *t, struct str list, struct buf *out);
/* Is this secret a login to a registry, or the node's own? Only admins see and change those. */
bool api_secret_is_reserved(struct str name);

/* api_tenant_key() derives the stored form of a tenant's idempotency key, so that it cannot collide
 * with anyone else's. */
enum { API_TENANT_KEY_CAP = 8 + TOKEN_PREFIX_CAP + 64 };
void api_tenant_key(const char *prefix, struct str key, char dst[API_TENANT_KEY_CAP]);

#endif
