/* no_network - recognizes a run that failed because it has no network, by its last error message.
 * The kernel's counters would also count harmless probes, and would have to be read before every
 * run. Pure. */
#ifndef AGENT_EXECUTOR_NO_NETWORK_H
#define AGENT_EXECUTOR_NO_NETWORK_H

#include "agent/executor/spec.h"

/* Has a run without a network failed or timed out? Only then is its output worth reading. */
bool spec_may_lack_network(const struct run_limits *l, const struct job_result *r);
/* Does the text end with the error of a connection or a DNS lookup that found no network? */
bool spec_ends_with_network_error(struct str text);
/* Writes r->detail, which may be dst, and RUN_DETAIL_NO_NETWORK into dst. Points r->detail at it.
 */
void spec_explain_no_network(struct job_result *r, char dst[ERR_TEXT_MAX]);
/* Gives a failed run on the network nat a detail if its log ends as it does behind a firewall that
 * refuses to forward. Call it only if the node's own rules have refused nothing. */
void spec_explain_no_route(const struct run_limits *l, struct str log_end, struct job_result *r);

#endif
