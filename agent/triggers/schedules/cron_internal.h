/*
 * cron_internal - what cron.c and plain.c both know of an expression: its words and fields.
 */
#ifndef AGENT_TRIGGERS_SCHEDULES_CRON_INTERNAL_H
#define AGENT_TRIGGERS_SCHEDULES_CRON_INTERNAL_H

#include <stdbool.h>

#include "common/str.h"

/* In the order of the form with seconds. */
enum trigger_field {
    TRIGGER_SECOND,
    TRIGGER_MINUTE,
    TRIGGER_HOUR,
    TRIGGER_DAY,
    TRIGGER_MONTH,
    TRIGGER_WEEKDAY,
    TRIGGER_FIELDS
};

/* Without the blanks round it: all that crontabs have, form feeds, too. */
struct str trigger_cron_trim(struct str s);
/* The next word of *rest; false at the end. */
bool trigger_cron_word(struct str *rest, struct str *ret);
/* "a-b" or "a", numbers or names; b may be less than a. False: it is none. */
bool trigger_cron_range(enum trigger_field f, struct str s, int *ret_low, int *ret_high);
/* The least and the greatest value; of weekdays 0 and 6. */
int trigger_cron_first(enum trigger_field f);
int trigger_cron_last(enum trigger_field f);

#endif
