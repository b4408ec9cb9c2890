#include "agent/triggers/schedules/pairing.h"

enum { SECOND_US = 1000000, DAY_S = 86400, YEAR_S = 365 * DAY_S };
/* Frequencies that differ by less than 1/50 are equal, since a year has 52 or 53 Mondays. */
enum { EQUAL_PARTS = 50 };
static const int64_t counted_year_s = 1735689600; /* 2025-01-01: any year would do */

bool trigger_has_period(const struct trigger_set *set)
{
    for (size_t i = 0; set != NULL && i < set->schedules_len; i++) {
        if (set->schedules[i].cron.kind != TRIGGER_CRON_AT) {
            return true;
        }
    }
    return false;
}

static int64_t count_bits(uint64_t bits)
{
    int64_t count = 0;

    for (; bits != 0; bits &= bits - 1) {
        count++;
    }
    return count;
}

static int64_t count_yearly_times(const struct trigger_cron *c)
{
    struct trigger_cron midnights = *c;
    int64_t at_s = counted_year_s - 1;
    int64_t days = 0;

    if (c->kind != TRIGGER_CRON_FIELDS) {
        return c->kind == TRIGGER_CRON_EVERY ? YEAR_S / c->every_s : 0;
    }
    midnights.seconds = midnights.minutes = midnights.hours = 1;
    while (trigger_cron_find_next_time(&midnights, trigger_get_utc_zone(), 0, at_s, &at_s) &&
           at_s < counted_year_s + YEAR_S) {
        days++;
    }
    return days * count_bits(c->hours) * count_bits(c->minutes) * count_bits(c->seconds);
}

/* Returns the job's time that is closest to at_us, or the time 0. Of two equally close times it
 * takes the one on the same day in `zone`, or in the same hour if they are an hour apart. */
static struct trigger_time find_closest_time(const struct trigger_timetable *job, int64_t at_us,
                                             const struct trigger_zone *zone)
{
    struct trigger_time next = { .at_us = at_us + INT64_C(2) * YEAR_S * SECOND_US };
    struct trigger_time previous = { .at_us = 0 };
    bool has_next = false;
    int64_t time_us;

    for (size_t i = 0; i < job->len; i++) {
        if (trigger_find_next_occurrence(&job->schedules[i], job->zones[i], at_us, &time_us) &&
            time_us < next.at_us) {
            next = (struct trigger_time){ time_us, i };
            has_next = true;
        }
    }
    const int64_t after_us = at_us - (next.at_us - at_us) - 1;
    for (size_t i = 0; i < job->len; i++) {
        time_us =
            trigger_find_nth_last_occurrence(&job->schedules[i], job->zones[i], after_us, at_us, 0);
        if (time_us != after_us && time_us > previous.at_us) {
            previous = (struct trigger_time){ time_us, i };
        }
    }
    if (previous.at_us == 0) {
        return has_next ? next : previous;
    }
    if (at_us - previous.at_us < next.at_us - at_us) {
        return previous;
    }
    const int64_t gap_us = next.at_us - previous.at_us;
    const int64_t offset_us =
        trigger_zone_get_utc_offset(zone, at_us / SECOND_US).seconds * (int64_t)SECOND_US;
    return (previous.at_us + offset_us) / gap_us == (at_us + offset_us) / gap_us ? previous : next;
}

static struct trigger_pairing find_rarest_jobs(const struct trigger_timetable *jobs, size_t len)
{
    struct trigger_pairing p = { .paired = 0 };
    int64_t counts[TRIGGER_AFTER_JOBS_MAX] = { 0 };
    int64_t least = INT64_MAX;

    for (size_t k = 0; k < len; k++) {
        for (size_t i = 0; i < jobs[k].len; i++) {
            counts[k] += count_yearly_times(&jobs[k].schedules[i].cron);
        }
        least = jobs[k].len != 0 && counts[k] < least ? counts[k] : least;
    }
    for (size_t k = 0; k < len; k++) {
        if (jobs[k].len != 0 && counts[k] - least <= least / EQUAL_PARTS) {
            p.paired |= 1U << k;
        }
    }
    p.period_s = YEAR_S / (least != 0 ? least : 1);
    return p;
}

struct trigger_pairing trigger_pair_times(const struct trigger_timetable *jobs, size_t len,
                                          size_t own, int64_t planned_us)
{
    struct trigger_pairing p = find_rarest_jobs(jobs, len);

    if ((p.paired >> own & 1) == 0) {
        return p;
    }
    const struct trigger_timetable *first = &jobs[__builtin_ctz(p.paired)];
    const struct trigger_zone *zone = first->zones[0];
    const int64_t own_us = find_closest_time(&jobs[own], planned_us, zone).at_us;
    const int64_t first_us = find_closest_time(first, own_us, zone).at_us;
    bool is_whole = true;

    for (size_t k = 0; k < len; k++) {
        if ((p.paired >> k & 1) == 0) {
            continue;
        }
        p.times[k] = find_closest_time(&jobs[k], first_us, zone);
        p.last_us = p.times[k].at_us > p.last_us ? p.times[k].at_us : p.last_us;
        /* A time that is closer to another period belongs to that one. */
        is_whole &= p.times[k].at_us != 0 &&
                    find_closest_time(first, p.times[k].at_us, zone).at_us == first_us;
    }
    if (!is_whole || p.times[own].at_us != own_us) {
        p.last_us = 0;
    }
    return p;
}
