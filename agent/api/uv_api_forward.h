/*
 * uv_api_forward - a runner forwards its clients' requests to a full member.
 *
 *   client ─> runner ─ Agent-Client: ADDRESS FLAGS HOST ─> full member
 *   run ─> its loopback on the runner ─ and Agent-Client-Run: ID KIND JOB SUBMITS ─> full member
 *
 * The member serves the request as if the client had sent it there. So the member checks the token
 * or the signature, and writes the audit record; the runner's certificate gives the request no
 * rights. Only a run's token is checked by the runner, because no other node knows it.
 */
#ifndef AGENT_API_UV_API_FORWARD_H
#define AGENT_API_UV_API_FORWARD_H

#include "agent/api/api_internal.h"

#define API_CLIENT_HEADER "Agent-Client"
#define API_CLIENT_RUN_HEADER "Agent-Client-Run"

/* The letters of FLAGS. */
enum {
    API_CLIENT_HOST_KNOWN = 'h',  /* HOST is a name of the runner */
    API_CLIENT_INNER = 'i',       /* the runner's own process is the client (api_connect()) */
    API_CLIENT_NEEDS_TOKEN = 't', /* the runner's port asks for tokens */
};

/* In uv_api_forward.c, at the runner. Forwards the request and returns true, unless this node is a
 * full member or serves the request itself. c->route and c->param must be set if there is a route.
 */
bool api_forward_if_runner(struct api_call *c);

/* In uv_api_forwarded.c, at the member. If a runner has forwarded the request, sets c->runner, and
 * gives c the client's head, address and socket. Returns false after sending an error response. */
bool api_unwrap_forwarded(struct api_call *c);

#endif
