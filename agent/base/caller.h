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
    char name[TOKEN_NAME_CAP]; /* the token's name; "": no token was required */
    /* it may use only names (of jobs, secrets, …) that begin with this; "": all */
    char prefix[TOKEN_PREFIX_CAP];
    unsigned lacks; /* permissions that the token lacks (enum token_scope bits) */
    bool tenant;
};

#define CALLER_NODE (&(const struct caller){ .lacks = 0 })

struct caller caller_of(const struct token *t);
static inline bool caller_has(const struct caller *c, enum token_scope scope)
{
    return (c->lacks & scope) == 0;
}

/* Compares two revisions of a job's document. Returns true if `now` still gives the job every
 * secret, volume, device, service and network access that `old` gave it, and every right to submit
 * other jobs. now is NULL for a deleted job. On false, e names the first thing that was withdrawn.
 */
bool caller_grants_hold(const struct job *old, const struct job *now, struct err *e);

#endif
