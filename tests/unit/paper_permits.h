/* Joins a queue with the lease core of a node that is alone, as agent/runs/leases/uv_lease.c does.
 */
#ifndef TESTS_UNIT_PAPER_PERMITS_H
#define TESTS_UNIT_PAPER_PERMITS_H

#include "agent/jobs/jobs_core.h"
#include "agent/lease/lease.h"
#include "tests/lib/cases.h"

static inline struct lease *permits_new(uint64_t now_ms)
{
    const struct lease_config cfg = { .self = 1, .lease_ms = 60000, .boot = 7, .k0 = 1, .k1 = 2 };
    struct lease *l = lease_new(&cfg);

    lease_tick(l, now_ms);
    lease_set_ready_to_report(l, true);
    return l;
}

/* job: the limits of fx->run, if the effect has one. */
static inline void permits_take(struct lease *l, const struct job_effect *fx,
                                const struct lease_job *job)
{
    const struct lease_use use = {
        { fx->id, fx->attempt }, job, fx->run != NULL ? fx->run->profile : "", { .runs = 1 }, ""
    };

    if (fx->permit == JOB_PERMIT_ASK) {
        lease_request_permit(l, &use, fx->rank, fx->yields ? LEASE_YIELDS : 0);
    } else if (fx->permit == JOB_PERMIT_HOLD || fx->permit == JOB_PERMIT_STARTED) {
        lease_hold_permit_for_active_attempt(l, &use);
        if (fx->permit == JOB_PERMIT_STARTED) {
            lease_record_attempt_start(l, &use, 0);
        }
    } else {
        lease_release_permit(l, use.id, fx->permit == JOB_PERMIT_ENDED);
    }
}

/* The next verdict, as an event for the queue. False: there is none. */
static inline bool permits_next(struct lease *l, uint64_t now_ms, struct job_event *ret)
{
    static const enum run_waits waits[LEASE_VERDICTS] = {
        [LEASE_PENDING] = RUN_WAITS_COORDINATOR,
        [LEASE_UNCONFIRMED] = RUN_WAITS_COORDINATOR,
        [LEASE_EARLIER_ATTEMPT] = RUN_WAITS_LEASE,
        [LEASE_KEY_CONCURRENCY] = RUN_WAITS_KEY_CONCURRENCY,
        [LEASE_KEY_RATE] = RUN_WAITS_KEY_RATE,
        [LEASE_CONCURRENCY] = RUN_WAITS_CONCURRENCY,
        [LEASE_RATE] = RUN_WAITS_RATE,
        [LEASE_QUOTA] = RUN_WAITS_QUOTA,
    };
    AUTO_BUF struct buf report = BUF_INIT(LEASE_MESSAGE_MAX);
    AUTO_BUF struct buf answer = BUF_INIT(LEASE_MESSAGE_MAX);
    enum lease_verdict verdict;
    struct lease_id id;
    uint32_t to;

    lease_tick(l, now_ms);
    for (; lease_write_next_report(l, &to, &report); buf_reset(&report), buf_reset(&answer)) {
        assert_int_equal(lease_receive_report(l, to, buf_str(&report), &answer), 0);
        lease_handle_report_response(l, to, buf_str(&answer));
    }
    if (!lease_pop_changed_verdict(l, &id, &verdict)) {
        return false;
    }
    *ret = (struct job_event){
        .type = JOB_EV_PERMIT, .id = id.run, .attempt = id.attempt, .waits_for = waits[verdict]
    };
    return true;
}

#endif
