/* settings_join - the functions of settings_join.c that settings.c calls. */
#ifndef COMMON_SETTINGS_JOIN_H
#define COMMON_SETTINGS_JOIN_H

#include "common/settings.h"

/* Checks that `list`, the value of the setting `key` (gossip.join or cluster.join), has at most one
 * exec:PROGRAM entry, with an absolute path. Returns 0 or -EINVAL. */
int settings_programs_check(const char *key, const char *list, struct err *e);
int settings_managed_check(const struct settings *s, struct err *e);
/* Sets the defaults of a node in a managed cluster (one that makes its own keys): HTTP and gossip
 * listen on all addresses, because those keys protect them. is_ipv6: the node advertises an IPv6
 * address, so it has to listen on those too. */
void settings_managed_defaults(struct settings *s, bool is_ipv6);
/* Sets cluster.managed and, if gossip.join is not set, fills that with the hosts of cluster.join.
 */
void settings_managed_complete(struct settings *s);

#endif
