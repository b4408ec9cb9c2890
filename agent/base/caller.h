/*
 * caller - who asks for an act. It travels with the act, and is judged where the act is done,
 * against the document that will run. A value; all zero is the node itself, which may do anything.
 */
#ifndef AGENT_BASE_CALLER_H
#define AGENT_BASE_CALLER_H

#include "agent/jobs/jobs.h"
#include "common/token.h"

struct caller {
    char name[TOKEN_NAME_CAP];     /* of its token; "": none was asked for */
    char prefix[TOKEN_PREFIX_CAP]; /* "": every name is its own */
    unsigned lacks;                /* enum token_scope */
    bool tenant;
};

#define CALLER_NODE (&(const struct caller){ .lacks = 0 })

struct caller caller_of(const struct token *t);
static inline bool caller_has(const struct caller *c, enum token_scope scope)
{
    return (c->lacks & scope) == 0;
}

/* Does `now` give a run every secret, volume, device, service, job to submit and network that `old`
 * gave? now NULL: the job is deleted. False: e names the first one that was withdrawn. */
bool caller_grants_hold(const struct job *old, const struct job *now, struct err *e);

#endif
