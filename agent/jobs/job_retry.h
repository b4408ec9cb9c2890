/*
 * job_retry - decides whether a failed attempt is retried, and when. Pure.
 *
 * The decision looks at these, in order: the reason of the end (a cancelled run is never retried),
 * the document's rules for exit codes, exit code 75, the number of retries, and the retry budget.
 * The delay is an exponential back-off with jitter, or the time that the job itself asked for
 * (retry-after), up to JOB_RETRY_AFTER_MAX_MS.
 *
 * The budget keeps a job that fails everywhere from filling the cluster with retries. In a window
 * of one minute it allows `budget` retries for each first attempt, plus JOB_BUDGET_FLOOR. Each node
 * counts the runs that it owns. The budget is a ratio, so it holds for the cluster if it holds on
 * each node, except that every node has its own floor.
 */
#ifndef AGENT_JOBS_JOB_RETRY_H
#define AGENT_JOBS_JOB_RETRY_H

#include <stdbool.h>
#include <stdint.h>

#include "agent/jobs/run.h"
#include "common/json.h"
#include "common/rng.h"
#include "common/str.h"

enum {
    JOB_RETRY_AFTER_MAX_MS = 24 * 3600 * 1000,
    JOB_BUDGET_WINDOW_MS = 60 * 1000,
    JOB_BUDGET_FLOOR = 10,        /* retries that are always allowed in a window */
    JOB_IRON_MAX_DELAY_S = 86400, /* retries.max_delay of every code that /2 uploads */
};

/* Did a user write "retries": {"max": 0}? Such a run never starts a second time, whatever ended its
 * attempt. A code without retries has that maximum too, but nobody has asked for it, and
 * IronWorker runs a task again after a shutdown. A run's record tells the two apart only by the
 * back-off that /2 writes, which has no other effect with a maximum of 0. */
bool job_starts_once(const struct run_policy *p);

/* Counts one job's first attempts and retries in the current and the previous window. Start with a
 * zeroed struct. */
struct job_budget {
    uint64_t since_ms;
    uint32_t first[2], again[2]; /* [0]: the current window, [1]: the previous window */
};
void job_budget_first(struct job_budget *b, uint64_t now_ms);
/* Returns true, and counts the retry, if the job's retry budget allows one more. budget_milli: the
 * retries allowed for each first attempt, in thousandths; 0: no limit. */
bool job_budget_take(struct job_budget *b, uint32_t budget_milli, uint64_t now_ms);

/* Looks up an exit code (1 to 255) in the policy's rules. Returns 0 if no rule matches. */
enum run_exit_means job_exit_means(const struct run_policy *p, int exit_code);
/* Parses rules such as {"75": "retry", "1-9": "fail", "*": "fail"} into the policy. -EINVAL:
 * `field` and `detail` describe the problem. */
int job_exit_rules_parse(const struct json *v, struct run_policy *p, char field[64],
                         char detail[160]);
void job_exit_rules_to_json(const struct run_policy *p, struct json_w *w);
/* Write and read the rules in the text form of records: "75=retry,1-9=fail,*=fail". Reading may
 * fail with -EINVAL. */
void job_exit_rules_format(const struct run_policy *p, char dst[RUN_EXIT_RULES_TEXT]);
int job_exit_rules_read(struct str text, struct run_policy *p);

/* Returns the delay before retry number `retries`. */
uint64_t job_retry_backoff_ms(const struct run_policy *p, uint32_t retries, struct rng *rng);

/* Returns the longest delay that any retry can have under this policy. */
uint64_t job_retry_longest_ms(const struct run_policy *p);

/* Converts a Retry-After value that a job wrote (RFC 9110, 10.2.3: seconds, or an HTTP date) to
 * milliseconds from now_us, at most JOB_RETRY_AFTER_MAX_MS. Returns 0 for an invalid value or a
 * time in the past. */
uint64_t job_retry_after_ms(struct str text, int64_t now_us);

#endif
