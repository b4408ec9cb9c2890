#include "agent/triggers/schedules/times.h"

enum { SECOND_US = 1000000 };

bool trigger_find_next_occurrence(const struct trigger_schedule *s, const struct trigger_zone *z,
                                  int64_t after_us, int64_t *ret_us)
{
    int64_t next_s;
    int64_t anchor = s->start_us != 0 ? s->start_us : s->anchor_us;

    /* start_at itself may be a firing time. */
    if (s->start_us != 0 && after_us < s->start_us) {
        after_us = s->start_us - 1;
    }
    int64_t after_s = after_us / 1000000 - (after_us % 1000000 < 0 ? 1 : 0);
    int64_t anchor_s = anchor / 1000000;
    if (s->start_us == 0 && s->cron.kind == TRIGGER_CRON_EVERY && after_s < anchor_s) {
        /* The time from which @every counts is in the future, set by a clock that was ahead. Move
         * it back by whole intervals instead of waiting for it. */
        anchor_s -= ((anchor_s - after_s - 1) / s->cron.every_s + 1) * s->cron.every_s;
    }
    if (!trigger_cron_find_next_time(&s->cron, z, anchor_s, after_s, &next_s)) {
        return false;
    }
    *ret_us = next_s * 1000000;
    return s->end_us == 0 || *ret_us <= s->end_us;
}

uint64_t trigger_count_occurrences(const struct trigger_schedule *s, const struct trigger_zone *z,
                                   int64_t after_us, int64_t until_us)
{
    const int64_t end_us = s->end_us != 0 && s->end_us < until_us ? s->end_us : until_us;
    uint64_t count = 0;
    int64_t t = after_us;

    for (unsigned i = 0; i < TRIGGER_COUNTED_MINUTES_MAX && t < end_us &&
                         trigger_find_next_occurrence(s, z, t, &t) && t <= end_us;
         i++) {
        if (s->cron.kind == TRIGGER_CRON_EVERY) {
            return (uint64_t)((end_us - t) / SECOND_US / s->cron.every_s) + 1;
        }
        const int64_t second = t / SECOND_US % 60;
        const int64_t minute_end_us = t + (59 - second) * SECOND_US;
        count++;
        if (s->cron.kind == TRIGGER_CRON_FIELDS && s->cron.wild && second >= 0 &&
            minute_end_us <= end_us) {
            for (uint64_t later = s->cron.seconds >> (second + 1); later != 0; later &= later - 1) {
                count++;
            }
            t = minute_end_us;
        }
    }
    return count;
}

/* Has the period more than `count` times? */
static bool has_more_occurrences_than(const struct trigger_schedule *s,
                                      const struct trigger_zone *z, int64_t after_us,
                                      int64_t until_us, unsigned count)
{
    for (unsigned i = 0; i <= count; i++) {
        if (!trigger_find_next_occurrence(s, z, after_us, &after_us) || after_us > until_us) {
            return false;
        }
    }
    return true;
}

int64_t trigger_find_nth_last_occurrence(const struct trigger_schedule *s,
                                         const struct trigger_zone *z, int64_t after_us,
                                         int64_t until_us, unsigned later)
{
    int64_t low = after_us;
    int64_t high = until_us;

    if (!has_more_occurrences_than(s, z, low, until_us, later)) {
        return after_us;
    }
    while (high - low >
           SECOND_US) { /* a binary search: the time is after low, and not after high */
        const int64_t middle = low + (high - low) / 2;
        if (has_more_occurrences_than(s, z, middle, until_us, later)) {
            low = middle;
        } else {
            high = middle;
        }
    }
    (void)trigger_find_next_occurrence(s, z, low, &high);
    return high;
}
