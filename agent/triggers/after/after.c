#include "agent/triggers/after/after.h"

#include <string.h>

_Static_assert(TRIGGER_AFTER_JOBS_MAX < 64, "one bit for each job of a fan-in");

/* Returns the bits of the job's positions in a->jobs. A document may name a job twice. */
static uint64_t get_job_index_mask(const struct trigger_after *a, const char *job)
{
    uint64_t bits = 0;

    for (size_t k = 0; k < a->jobs_len; k++) {
        if (strcmp(a->jobs[k], job) == 0) {
            bits |= UINT64_C(1) << k;
        }
    }
    return bits;
}

bool trigger_after_matches_outcome(const struct trigger_after *a, const char *job,
                                   enum trigger_after_on end)
{
    return (a->on == end || (a->on == TRIGGER_AFTER_ENDED && end != TRIGGER_AFTER_MISSED)) &&
           get_job_index_mask(a, job) != 0;
}

const struct trigger_after *trigger_after_find_by_position(const struct trigger_set *set,
                                                           size_t place)
{
    for (size_t i = 0; set != NULL && i < set->after_len; i++) {
        if (set->after[i].place == place) {
            return &set->after[i];
        }
    }
    return NULL;
}

enum trigger_after_came trigger_after_record_run_end(const struct trigger_after *a, const char *job,
                                                     struct ulid run, struct trigger_after_count *c)
{
    const uint64_t bits = get_job_index_mask(a, job);
    enum trigger_after_came came = TRIGGER_AFTER_COUNTED;

    for (size_t k = 0; k < a->jobs_len; k++) {
        if ((bits & UINT64_C(1) << k) == 0) {
            continue;
        }
        if ((c->seen & UINT64_C(1) << k) == 0) {
            c->runs[k] = run;
        } else if (!ulid_eq(c->runs[k], run)) {
            came = TRIGGER_AFTER_AGAIN;
        }
    }
    c->seen |= bits;
    if (c->seen == (UINT64_C(1) << a->jobs_len) - 1) {
        c->seen = 0;
        came = TRIGGER_AFTER_ALL;
    }
    return came;
}

const char *trigger_after_get_job(const struct trigger_after *a, size_t row)
{
    const uint8_t *at = memchr(a->rows, (int)row, a->jobs_len);

    return a->jobs[at != NULL ? (size_t)(at - a->rows) : row];
}

bool trigger_after_has_same_dependencies(const struct trigger_after *a,
                                         const struct trigger_after *b)
{
    bool same = a->on == b->on && a->jobs_len == b->jobs_len;

    for (size_t k = 0; same && k < a->jobs_len; k++) {
        same = strcmp(trigger_after_get_job(a, k), trigger_after_get_job(b, k)) == 0;
    }
    return same;
}

enum trigger_after_on trigger_after_classify_run_end(const struct run *run,
                                                     const struct run_outbox_entry *end)
{
    if (end->end == RUN_SUCCEEDED) {
        return TRIGGER_AFTER_SUCCEEDED;
    }
    return end->user_retries == 0 && run_read_missed(run).count != 0 ? TRIGGER_AFTER_MISSED
                                                                     : TRIGGER_AFTER_FAILED;
}
