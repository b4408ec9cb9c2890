/* sys_enrol - puts a managed cluster's keys into a node's data directory. The commands run as root,
 * so they access the node's files and the network in a child process that runs as node.user. */
#ifndef AGENT_CLI_ADMIN_SYS_ENROL_H
#define AGENT_CLI_ADMIN_SYS_ENROL_H

#include "common/keyring.h"
#include "common/settings.h"

/* Reads the node's keyring, its copy of the cluster's keys. Returns -ENOENT if it has none. */
int cli_keyring_read(const struct settings *s, struct keyring_file *ret, struct err *e);
/* Writes the keyring, and creates the data directory if necessary. If the node had its own key for
 * secrets, that key is kept in the keyring. */
int cli_keyring_store(const struct settings *s, const struct keyring_file *f, struct err *e);

/* Fetches the cluster's keys from an address in the setting cluster.join, using the join token, and
 * stores them. While no member responds, it retries for `seconds` (0: for ever). Returns -EINVAL if
 * the token is refused. Nothing is written on failure. With `aside`, the node's data is set aside
 * once the keys have come, as cli_used_set_aside() does. */
int cli_enrol(const struct settings *s, struct str token, unsigned seconds, struct buf *aside,
              struct err *e);

/* Call when this machine's node has got the keyring of another cluster. The login that `agent init`
 * has saved would hide root's login there, so it ceases to be the current context. It is kept,
 * because its token was shown only once, and the former cluster may have other nodes. */
void cli_unset_former_login(const struct settings *s);

#endif
