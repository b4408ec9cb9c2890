#include "agent/triggers/after/after.h"

#include <string.h>

#include "common/map.h"

enum { HASH_BITS = 20 };

_Static_assert(TRIGGER_AFTER_JOBS_MAX < 32, "one bit for each job of a fan-in");

size_t trigger_after_find_row(const struct trigger_after *a, const char *job)
{
    size_t row = 0;

    while (row < a->jobs_len && strcmp(trigger_after_get_job(a, row), job) != 0) {
        row++;
    }
    return row;
}

uint32_t trigger_after_list_rows(const struct trigger_after *a)
{
    uint32_t rows = 0;

    for (size_t k = 0; k < a->jobs_len; k++) {
        rows |= 1U << trigger_after_find_row(a, a->jobs[k]);
    }
    return rows;
}

bool trigger_after_matches_outcome(const struct trigger_after *a, const char *job,
                                   enum trigger_after_on end)
{
    return (a->on == end || (a->on == TRIGGER_AFTER_ENDED && end != TRIGGER_AFTER_MISSED)) &&
           trigger_after_find_row(a, job) < a->jobs_len;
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

const char *trigger_after_get_job(const struct trigger_after *a, size_t row)
{
    const uint8_t *at = memchr(a->rows, (int)row, a->jobs_len);

    return a->jobs[at != NULL ? (size_t)(at - a->rows) : row];
}

uint32_t trigger_after_hash_dependencies(const struct trigger_after *a)
{
    uint64_t hash = map_hash(a->on, 0, &a->common.created_us, sizeof a->common.created_us);

    for (size_t row = 0; row < a->jobs_len; row++) {
        const char *job = trigger_after_get_job(a, row);
        hash = map_hash(hash, 0, job, strlen(job));
    }
    return (uint32_t)(hash >> (64 - HASH_BITS));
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
