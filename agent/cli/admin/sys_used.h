/* sys_used - the data that a machine has before it joins a cluster. */
#ifndef AGENT_CLI_ADMIN_SYS_USED_H
#define AGENT_CLI_ADMIN_SYS_USED_H

#include <sys/types.h>

#include "common/json.h"
#include "common/settings.h"

/* Adds the members `origin` (common/origin.h) and `disk` to a request to join. Adds nothing,
 * and returns false, if the data directory has no users' rows, or cannot be read: gossip checks the
 * same again. Call it as node.user. */
bool cli_used_write_origin(const struct settings *s, struct json_w *w);

/* Returns the process that serves the data directory, or 0. */
pid_t cli_used_find_node(const struct settings *s);

/* Ends the node and its jobs, and moves the node's files into a new folder of the data directory.
 * Appends that folder's path to *out, or nothing if there was no data. Needs root. */
int cli_used_set_aside(const struct settings *s, struct buf *out, struct err *e);

#endif
