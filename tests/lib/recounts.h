/* recounts - the cores' recounts (common/recount.h) as an assertion of cmocka. */
#ifndef TESTS_LIB_RECOUNTS_H
#define TESTS_LIB_RECOUNTS_H

#include "agent/executor/capacity_internal.h"
#include "agent/jobs/queue/job_core_internal.h"
#include "agent/lease/lease_internal.h"
#include "tests/lib/cases.h"

static inline void assert_no_miscount(const char *finding)
{
    if (finding != NULL) {
        fail_msg("a core has miscounted: %s", finding);
    }
}

#endif
