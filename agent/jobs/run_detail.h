/* run_detail - sentences in a run's "detail" that the client recognizes. */
#ifndef AGENT_JOBS_RUN_DETAIL_H
#define AGENT_JOBS_RUN_DETAIL_H

#define RUN_DETAIL_NO_NETWORK \
    "the run has no network: give its job \"network\": \"nat\" (for an image, --network nat)"

#endif
