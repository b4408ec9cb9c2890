/* times - the planned times of one schedule, without jitter, within start_at and end_at. Pure. */
#ifndef AGENT_TRIGGERS_SCHEDULES_TIMES_H
#define AGENT_TRIGGERS_SCHEDULES_TIMES_H

#include "agent/triggers/schedules/zone.h"
#include "agent/triggers/triggers.h"

enum { TRIGGER_COUNTED_MINUTES_MAX = 100000 };

/* Computes the schedule's first time after after_us. Returns false if there is none. */
bool trigger_find_next_occurrence(const struct trigger_schedule *s, const struct trigger_zone *z,
                                  int64_t after_us, int64_t *ret_us);
/* Counts the times after after_us, up to and including until_us. For a cron expression the count
 * stops after about TRIGGER_COUNTED_MINUTES_MAX minutes that have a time. */
uint64_t trigger_count_occurrences(const struct trigger_schedule *s, const struct trigger_zone *z,
                                   int64_t after_us, int64_t until_us);
/* Returns the latest time of such a period that is followed by `later` more, or after_us if the
 * period has too few times. */
int64_t trigger_find_nth_last_occurrence(const struct trigger_schedule *s,
                                         const struct trigger_zone *z, int64_t after_us,
                                         int64_t until_us, unsigned later);

#endif
