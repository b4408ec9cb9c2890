/*
 * sys_zone - finds time zones: the host's zoneinfo directory first (it is kept current by the
 * distribution), then the copy made into the program.
 */
#ifndef AGENT_TRIGGERS_SCHEDULES_SYS_ZONE_H
#define AGENT_TRIGGERS_SCHEDULES_SYS_ZONE_H

#include "agent/triggers/schedules/zone.h"

/* A zone by its IANA name. Zones are loaded once and shared: *ret is good until
 * trigger_zones_settle(). One thread only. -ENOENT (e lists near names), -EBADMSG, -ENOMEM,
 * -ENOBUFS (over 1,024 zones). */
int trigger_zone_find(struct str name, const struct trigger_zone **ret, struct err *e);
/* Looks whether the host's files are others now, and reads those anew that are in use. How many
 * have other rules; what was found before is still good. */
size_t trigger_zones_refresh(void);
/* Nobody has such former zones any more. */
void trigger_zones_settle(void);
/* Which data is in use: "2026a (host)", "2026a (built in)". */
const char *trigger_zone_version(void);

#endif
