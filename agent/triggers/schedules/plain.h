/*
 * plain - schedules as people bring them along, in the form that every release reads.
 *
 * Release 0.2.0 switches a job's triggers off when it meets a line that it cannot read. So a line
 * that means the same in the older form is stored and sent in that form:
 *
 *   `0 12 ? * MON`, tabs, a CR at the end    `0 12 * * MON`
 *   `0/5`, `SAT-SUN`, `FRI-MON`              `0-59/5`, `SAT,SUN`, `FRI-6,0-MON`
 *   cron(0 10 ? * 2 *), rate(5 minutes)      `0 10 * * MON`, `@every 5m` (AWS counts days from 1)
 *   2027-01-01T10:00, …+0200                 the same moment with a Z
 */
#ifndef AGENT_TRIGGERS_SCHEDULES_PLAIN_H
#define AGENT_TRIGGERS_SCHEDULES_PLAIN_H

#include <stdbool.h>
#include <stdint.h>

#include "agent/triggers/schedules/zone.h"
#include "common/buf.h"
#include "common/str.h"

/* Writes the line; one that needs no change, or makes no sense, as it is. z: where its `@at` is
 * meant; NULL: not known. */
void trigger_plain_cron(struct str text, const struct trigger_zone *z, struct buf *out);
/* Writes what a line does, when that is hardly what was meant: 60 runs a minute, or every 90
 * minutes as every hour. Nothing: it seems to be meant. */
void trigger_cron_trap(struct str text, struct buf *out);

/* A time with an offset, or by the clock of the zone. False: it is none. */
bool trigger_plain_time(struct str text, const struct trigger_zone *z, int64_t *ret_us);

#endif
