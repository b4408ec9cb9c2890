/* run_detail - sentences in a run's "detail" that the client recognizes. */
#ifndef AGENT_JOBS_RUN_DETAIL_H
#define AGENT_JOBS_RUN_DETAIL_H

#include "agent/jobs/run.h"

#define RUN_DETAIL_NO_NETWORK \
    "the run has no network: give its job \"network\": \"nat\" (for an image, --network nat)"
#define RUN_DETAIL_NO_ROUTE \
    "it found no route to a host: 'agent doctor' on its node tests the firewall"
_Static_assert(sizeof RUN_DETAIL_NO_NETWORK < RUN_DETAIL_CAP, "the sentence fits a detail");

#endif
