/*
 * cron - parses schedule expressions and computes their next time.
 *
 * Five fields as in Vixie's cron (minute hour day-of-month month day-of-week), or six with seconds
 * first. A field may have `*`, numbers, names (jan, mon; any case), ranges, lists, steps after `*`
 * or a range, and Jenkins' `H` (a number that is fixed for the job but spread between jobs;
 * `H(0-29)`, `H/15`). Sunday is 0 and 7. Special days: `L` is the month's last day, `L-3` three
 * days before it, `15W` the workday (Monday to Friday) nearest to the 15th, `LW` the last workday,
 * `FRIL` or `5L` the last Friday, `FRI#2` the second Friday. When both day fields are restricted
 * (do not begin with `*`) either may match, as crontab(5) says. Also accepted are @yearly
 * (@annually), @monthly, @weekly, @daily (@midnight), @hourly, `@every 90s`,
 * `@at 2026-11-26T12:00:00Z`, and a leading `CRON_TZ=Zone` (or `TZ=`).
 *
 * Daylight saving is handled as in Debian's cron(8), for clock changes of less than three hours. A
 * schedule without `*` in its hour and minute fields names wall-clock times: a skipped time fires
 * once, at the moment of the change, and a repeated time fires only the first time. A schedule with
 * a `*` there is an interval: it fires whenever the clock shows a matching time, in a repeated hour
 * too. Larger changes count as corrections of the clock: skipped times do not fire.
 */
#ifndef AGENT_TRIGGERS_SCHEDULES_CRON_H
#define AGENT_TRIGGERS_SCHEDULES_CRON_H

#include <stdbool.h>
#include <stdint.h>

#include "agent/triggers/schedules/zone.h"
#include "common/err.h"
#include "common/str.h"

enum {
    TRIGGER_CRON_TEXT_MAX = 255,            /* bytes of an expression */
    TRIGGER_CRON_EVERY_MAX_S = 366 * 86400, /* longest @every interval; the shortest is 1 s */
    TRIGGER_CRON_LAST_WEEK = 5,             /* index in trigger_cron.nth for the last week */
    TRIGGER_CRON_YEARS = 40,                /* how far ahead the next time is searched */
};

enum trigger_cron_kind { TRIGGER_CRON_FIELDS, TRIGGER_CRON_EVERY, TRIGGER_CRON_AT };

/* A parsed expression. It has no pointers and may be copied. Keep it small: a node may hold a
 * hundred thousand. */
struct trigger_cron {
    uint8_t kind; /* enum trigger_cron_kind */
    bool wild;    /* `*` in hour or minute: an interval */
    bool day_star;
    bool weekday_star;
    uint8_t weekdays; /* bits 0 (Sunday) to 6 */
    uint16_t months;  /* bits 1 to 12 */
    uint32_t days;    /* bits 1 to 31 */
    uint32_t hours;
    uint32_t before_end;                     /* `L-n`: bits 0 (the month's last day) to 30 */
    uint32_t workdays;                       /* `nW`: bits 1 to 31; bit 0 is `LW` */
    uint8_t nth[TRIGGER_CRON_LAST_WEEK + 1]; /* weekday bits for `#1` to `#5`, and for `L` */
    uint64_t minutes;
    union {
        uint64_t seconds;
        int64_t every_s; /* for TRIGGER_CRON_EVERY */
        int64_t at_s;    /* for TRIGGER_CRON_AT */
    };
};

/* Parses an expression. hash seeds `H` (see trigger_hash_schedule_name()). *ret_zone is the name
 * after CRON_TZ=, as a slice of text, or empty. On -EINVAL, e names the field and its allowed
 * values, or says why the time never occurs. */
int trigger_cron_parse(struct str text, uint64_t hash, struct trigger_cron *ret,
                       struct str *ret_zone, struct err *e);

/* Computes the first instant after after_s at which the expression fires. @every counts from
 * anchor_s, the moment at which the schedule was made, which is the same on every node. Returns
 * false if there is no such instant. */
bool trigger_cron_find_next_time(const struct trigger_cron *c, const struct trigger_zone *z,
                                 int64_t anchor_s, int64_t after_s, int64_t *ret_s);

#endif
