/*
 * sys_local_users - the users of this machine whom a node serves without a token or a gossip key:
 * root, node.user, those of auth.local_users, and the user who started the node through sudo.
 */
#ifndef AGENT_DAEMON_SYS_LOCAL_USERS_H
#define AGENT_DAEMON_SYS_LOCAL_USERS_H

#include "common/settings.h"

/* Call it in the agent process, whose own user is node.user. */
bool daemon_serves_local_user(const struct settings *s, uint32_t uid);

#endif
