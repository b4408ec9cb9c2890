/*
 * zone - time zones. Parses TZif files (RFC 8536) with the POSIX TZ rule in their footer, and
 * converts between wall-clock times and instants.
 *
 * Pure: the file's bytes come from sys_zone.h. Instants are seconds since 1970 (no leap seconds,
 * as everywhere on Linux); the years 1900 to 9999 are supported. A zone is immutable and can be
 * shared.
 */
#ifndef AGENT_TRIGGERS_SCHEDULES_ZONE_H
#define AGENT_TRIGGERS_SCHEDULES_ZONE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/err.h"
#include "common/str.h"

enum {
    TRIGGER_ZONE_NAME_MAX = 63,
    TRIGGER_ZONE_FILE_MAX = 64 * 1024, /* bytes; the largest file in 2024 had 3.9 KiB */
};

/* A wall-clock time in the proleptic Gregorian calendar. */
struct trigger_civil {
    int year;
    int month; /* 1 to 12 */
    int day;   /* 1 to 31 */
    int hour, minute, second;
};

/* Convert between calendar fields and "local seconds", the seconds since 1970 on a wall clock
 * without a zone. Out-of-range hours, minutes and seconds carry over. */
int64_t trigger_convert_date_to_seconds(const struct trigger_civil *c);
struct trigger_civil trigger_convert_seconds_to_date(int64_t local_s);
/* Returns the weekday, from 0 (Sunday) to 6 (Saturday). */
int trigger_get_weekday(int64_t local_s);
int trigger_count_days_in_month(int year, int month);

struct trigger_zone;

/* Is the name, such as "Europe/Berlin", safe as a path below a zoneinfo directory? It may have
 * letters, digits, '_', '+', '-' and '/', and no empty component. */
bool trigger_is_valid_zone_name(struct str name);

/* Parses a TZif file; its bytes are not needed afterwards. Returns 0, -E2BIG, or -EBADMSG with the
 * reason in e: not TZif, corrupt, or with leap seconds, which Linux's clock does not count. */
int trigger_zone_parse(struct str name, const void *tzif, size_t n, struct trigger_zone **ret,
                       struct err *e);
struct trigger_zone *trigger_zone_free(struct trigger_zone *z); /* NULL is fine; returns NULL */
/* Returns the built-in zone "UTC". */
const struct trigger_zone *trigger_get_utc_zone(void);

/* The UTC offset at some instant, and the period in which that offset applies. */
struct trigger_offset {
    int32_t seconds; /* east of Greenwich is positive: local = instant + seconds */
    bool dst;
    int64_t since; /* the start of the period; INT64_MIN: none */
    int64_t until; /* the instant at which the next offset begins; INT64_MAX: never */
};
struct trigger_offset trigger_zone_get_utc_offset(const struct trigger_zone *z, int64_t instant);

/* The instants at which the clock shows a given wall-clock time. */
struct trigger_local {
    int n;         /* their number: 1, or 0 if the clock skipped the time, or 2 if it repeated it */
    int64_t first; /* the (earlier) instant; for a skipped time, the instant of the change */
    int64_t last;  /* the later instant if there are two; else equal to first */
    int64_t step;  /* size of the clock change in seconds, positive either way; 0 if n == 1 */
    int64_t after; /* if n != 1: the first local time after the skipped or repeated period */
};
struct trigger_local trigger_zone_resolve_local_time(const struct trigger_zone *z, int64_t local_s);

#endif
