/*
 * sys_role - keeps a runner off a data directory that holds a full member's runs, which nobody
 * would look after. The file db/left says that a leave has handed them over.
 */
#ifndef AGENT_DAEMON_SYS_ROLE_H
#define AGENT_DAEMON_SYS_ROLE_H

#include "common/err.h"
#include "common/settings.h"

/* Records that nothing depends on this node's store any more. A failure is only logged. */
void daemon_record_leave(const struct settings *s);
/* Call it before the store is opened. Deletes the store of a node that has left and returns as a
 * runner. -ENOTEMPTY: the node is a runner, and the store has runs that were not handed over. */
int daemon_prepare_store_for_role(const struct settings *s, struct err *e);

#endif
