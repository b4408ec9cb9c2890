/* settings_join - what settings.c asks of settings_join.c. */
#ifndef COMMON_SETTINGS_JOIN_H
#define COMMON_SETTINGS_JOIN_H

#include "common/settings.h"

/* Are the list's exec: entries sound? -EINVAL. */
int settings_programs_check(const char *key, const char *list, struct err *e);
int settings_managed_check(const struct settings *s, struct err *e);
/* A managed node is closed by its keys, so it listens on all addresses unless it is told otherwise.
 */
void settings_managed_defaults(struct settings *s);
/* Without a gossip.join of its own, a managed node joins the hosts of cluster.join. */
void settings_managed_complete(struct settings *s);

#endif
