/*
 * caller - the identity and rights of the client that requested an operation. The struct is passed
 * along by value and checked where the operation is carried out, against the job document that will
 * run. An all-zero caller is the node itself, which may do anything.
 */
#ifndef AGENT_BASE_CALLER_H
#define AGENT_BASE_CALLER_H

#include "agent/jobs/jobs.h"
#include "common/token.h"

struct caller {
    char name[TOKEN_NAME_CAP];     /* the token's name; "": no token was required */
    char prefix[TOKEN_PREFIX_CAP]; /* the names that it may use begin with this; "": all */
    unsigned lacks;                /* the scopes that the token lacks (enum token_scope bits) */
    bool tenant;
};

#define CALLER_NODE (&(const struct caller){ .lacks = 0 })

struct caller caller_of(const struct token *t);
static inline bool caller_has(const struct caller *c, enum token_scope scope)
{
    return (c->lacks & scope) == 0;
}

/* Returns true if the document `now` still grants every secret, volume, device, service, job to
 * submit and network that `old` granted. now is NULL for a deleted job. On false, e names the first
 * grant that was withdrawn. */
bool caller_grants_hold(const struct job *old, const struct job *now, struct err *e);

#endif
