/*
 * sys_zone - finds time zones: first in the host's zoneinfo directory, which the distribution keeps
 * current, then in the data built into the program.
 */
#ifndef AGENT_TRIGGERS_SCHEDULES_SYS_ZONE_H
#define AGENT_TRIGGERS_SCHEDULES_SYS_ZONE_H

#include "agent/triggers/schedules/zone.h"

/* Finds a zone by its IANA name. Zones are loaded once and shared: *ret is valid until
 * trigger_zones_free_replaced(). Not thread-safe. Returns 0, -ENOENT (e lists similar names),
 * -EBADMSG or -ENOBUFS (over 1,024 zones). */
int trigger_zone_find(struct str name, const struct trigger_zone **ret, struct err *e);
/* Reloads the zones in use whose files on the host have changed. Returns how many have new rules.
 * Pointers returned earlier stay valid until trigger_zones_free_replaced(). */
size_t trigger_zones_refresh(void);
/* Frees the zones that trigger_zones_refresh() has replaced. No pointers to them may be left. */
void trigger_zones_free_replaced(void);
/* Which data is in use: "2026a (host)", "2026a (built in)". */
const char *trigger_get_zone_data_version(void);

#endif
