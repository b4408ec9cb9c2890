/*
 * plain - rewrites schedule syntax from other tools into plain cron syntax.
 *
 * An expression that has a plain equivalent is stored and sent as that equivalent:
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

/* Appends the rewritten expression, or the original if it needs no change or is invalid. z is the
 * zone of an `@at` time without an offset; NULL if unknown. */
void trigger_normalize_cron(struct str text, const struct trigger_zone *z, struct buf *out);
/* Appends a warning if the expression probably does not do what was meant: it runs 60 times a
 * minute, or "every 90 minutes" runs hourly. Otherwise appends nothing. */
void trigger_warn_of_cron_mistake(struct str text, struct buf *out);

/* Parses a time that has a UTC offset, or else is local time in zone z. Returns false if text is no
 * such time. */
bool trigger_parse_time_in_zone(struct str text, const struct trigger_zone *z, int64_t *ret_us);

#endif
