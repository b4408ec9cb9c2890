#include "agent/runs/batches/progress.h"

#include <string.h>

#include "common/insist.h"
#include "common/mem.h"

void progress_init(struct progress *p, uint32_t len, const struct batch_rules *rules)
{
    *p = (struct progress){ .rules = *rules, .len = len, .states = mem_alloc(len) };
    memset(p->states, PROGRESS_MISSING, len);
    p->counts[PROGRESS_MISSING] = len;
}

void progress_release(struct progress *p)
{
    p->states = mem_free(p->states);
}

void progress_set_run_state(struct progress *p, uint32_t index, uint8_t state)
{
    REQUIRE(index < p->len && state <= PROGRESS_AGAIN);
    p->counts[p->states[index]]--;
    p->counts[state]++;
    p->states[index] = state;
    if (state >= PROGRESS_MISSING && index < p->next) {
        p->next = index;
    }
}

uint32_t progress_count_unfinished_runs(const struct progress *p)
{
    uint32_t n = 0;

    for (unsigned s = 0; s < RUN_STATE_COUNT; s++) {
        n += (RUN_STATES_LIVE & BIT(s)) != 0 ? p->counts[s] : 0;
    }
    return n;
}

uint32_t progress_count_failed(const struct progress *p)
{
    return p->counts[RUN_FAILED] + p->counts[RUN_TIMED_OUT] + p->counts[RUN_LOST];
}

uint32_t progress_count_free_run_slots(const struct progress *p)
{
    uint32_t live = progress_count_unfinished_runs(p);
    uint32_t most = p->rules.concurrency != 0 ? p->rules.concurrency : UINT32_MAX;
    uint32_t waiting = p->counts[RUN_QUEUED];

    if (p->stopped || live >= most || waiting >= PROGRESS_WAITING_MAX) {
        return 0;
    }
    uint32_t capacity = PROGRESS_WAITING_MAX - waiting;
    return capacity < most - live ? capacity : most - live;
}

uint32_t progress_count_startable_runs(const struct progress *p)
{
    const uint32_t to_come = p->counts[PROGRESS_MISSING] + p->counts[PROGRESS_AGAIN];
    const uint32_t live = progress_count_unfinished_runs(p);
    const uint32_t most = p->rules.concurrency != 0 ? p->rules.concurrency : UINT32_MAX;

    if (p->stopped || live >= most) {
        return 0;
    }
    return to_come < most - live ? to_come : most - live;
}

uint32_t progress_find_next_run_to_start(struct progress *p)
{
    while (p->next < p->len && p->states[p->next] < PROGRESS_MISSING) {
        p->next++;
    }
    return p->next;
}

bool progress_is_stop_rule_met(const struct progress *p)
{
    const struct batch_rules *r = &p->rules;

    return (r->stop_failed != 0 && progress_count_failed(p) >= r->stop_failed) ||
           (r->stop_succeeded != 0 && p->counts[RUN_SUCCEEDED] >= r->stop_succeeded);
}

bool progress_has_batch_ended(const struct progress *p)
{
    uint32_t to_come = p->counts[PROGRESS_MISSING] + p->counts[PROGRESS_AGAIN];

    return progress_count_unfinished_runs(p) == 0 && (p->stopped || to_come == 0);
}

bool progress_has_batch_succeeded(const struct progress *p)
{
    uint32_t wanted = p->rules.stop_succeeded;

    return p->counts[RUN_SUCCEEDED] >= (wanted != 0 && wanted < p->len ? wanted : p->len);
}

void progress_copy_counts_to_record(const struct progress *p, struct run *batch)
{
    uint32_t to_come = p->counts[PROGRESS_MISSING] + p->counts[PROGRESS_AGAIN];

    for (unsigned s = 0; s < RUN_STATE_COUNT; s++) {
        *run_batch_count(batch, (enum run_state)s) = p->counts[s];
    }
    *run_batch_count(batch, progress_has_batch_ended(p) ? RUN_CANCELLED : RUN_QUEUED) += to_come;
}
