/* pairing - which planned times of several jobs belong to one period, for the rounds of a job that
 * comes `after` them. The result depends on the documents alone, and on no clock. Pure. */
#ifndef AGENT_TRIGGERS_SCHEDULES_PAIRING_H
#define AGENT_TRIGGERS_SCHEDULES_PAIRING_H

#include "agent/triggers/schedules/times.h"

/* The schedules of one job, each with its zone. */
struct trigger_timetable {
    const struct trigger_schedule *schedules;
    size_t len; /* 0: this table is not in use */
    const struct trigger_zone *zones[TRIGGER_PER_JOB_MAX];
};

struct trigger_pairing {
    uint32_t paired; /* a bit for each job that is as rare as the rarest; the others are frequent */
    int64_t period_s; /* the mean time between two runs of the rarest job */
    int64_t last_us;  /* the latest of `times`; 0: the period lacks a time of some job */
    struct trigger_time {
        int64_t at_us;
        size_t schedule;
    } times[TRIGGER_AFTER_JOBS_MAX]; /* of the paired jobs */
};

/* Does the job have a schedule that repeats? set may be NULL. */
bool trigger_has_period(const struct trigger_set *set);
/* Finds the period that has the time planned_us of jobs[own]. Each job's time there is the closest
 * to that of the first paired job. If jobs[own] is frequent, `times` and last_us stay zero. Each
 * table in use has a schedule that repeats. */
struct trigger_pairing trigger_pair_times(const struct trigger_timetable *jobs, size_t len,
                                          size_t own, int64_t planned_us);

#endif
