/* sys_enrol - how a data directory gets a managed cluster's keys. Root's commands read and write
 * the node's files, and speak to the network, in a child that is node.user. */
#ifndef AGENT_CLI_ADMIN_SYS_ENROL_H
#define AGENT_CLI_ADMIN_SYS_ENROL_H

#include "common/keyring.h"
#include "common/settings.h"

/* -ENOENT: the node has no keyring. */
int cli_keyring_read(const struct settings *s, struct keyring_file *ret, struct err *e);
/* Makes the data directory if need be. A key of secrets that the node had is kept in the ring. */
int cli_keyring_store(const struct settings *s, const struct keyring_file *f, struct err *e);

/* Gets the keys from one of the places of cluster.join, and stores them. While no member answers it
 * tries for `seconds` (0: for ever). -EINVAL: the token is refused. Nothing is written on failure.
 */
int cli_enrol(const struct settings *s, struct str token, unsigned seconds, struct err *e);

#endif
