/* settings_join - the functions of settings_join.c that settings.c calls. */
#ifndef COMMON_SETTINGS_JOIN_H
#define COMMON_SETTINGS_JOIN_H

#include "common/settings.h"

/* Checks that the list has at most one exec: entry, with an absolute path. Returns 0 or -EINVAL. */
int settings_programs_check(const char *key, const char *list, struct err *e);
int settings_managed_check(const struct settings *s, struct err *e);
/* A managed node is protected by its keys, so by default it listens on all addresses. */
void settings_managed_defaults(struct settings *s);
/* If gossip.join is not set, fills it with the hosts of cluster.join. */
void settings_managed_complete(struct settings *s);

#endif
