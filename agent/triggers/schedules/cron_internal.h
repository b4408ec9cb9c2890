/*
 * cron_internal - the words and fields of an expression, shared by cron.c and plain.c.
 */
#ifndef AGENT_TRIGGERS_SCHEDULES_CRON_INTERNAL_H
#define AGENT_TRIGGERS_SCHEDULES_CRON_INTERNAL_H

#include <stdbool.h>

#include "common/str.h"

/* The fields, in the order of a six-field expression. */
enum trigger_field {
    TRIGGER_SECOND,
    TRIGGER_MINUTE,
    TRIGGER_HOUR,
    TRIGGER_DAY,
    TRIGGER_MONTH,
    TRIGGER_WEEKDAY,
    TRIGGER_FIELDS
};

/* Trims all white space that crontabs may contain, form feeds included. */
struct str trigger_cron_trim_spaces(struct str s);
/* Takes the next word off *rest. Returns false at the end. */
bool trigger_cron_consume_word(struct str *rest, struct str *ret);
/* Parses "a-b" or "a", with numbers or names; b may be less than a. Returns false if s is neither.
 */
bool trigger_cron_parse_range(enum trigger_field f, struct str s, int *ret_low, int *ret_high);
/* The least and the greatest value of a field; 0 and 6 for weekdays. */
int trigger_cron_get_field_min(enum trigger_field f);
int trigger_cron_get_field_max(enum trigger_field f);

#endif
