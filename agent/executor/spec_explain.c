/* Adds explanations to an attempt's result: refused connections, waiting for a processor, and the
 * end of a debug run. */
#include <stdio.h>
#include <string.h>

#include "agent/executor/spec.h"

_Static_assert((int)RUN_REFUSED_NODE == (int)SANDBOX_REFUSED_NODE &&
                   (int)RUN_REFUSED_CLOSED == (int)SANDBOX_REFUSED_CLOSED &&
                   (int)RUN_REFUSED_EGRESS == (int)SANDBOX_REFUSED_EGRESS,
               "the same reasons");

void spec_refused_add(struct run_refused *to, const struct sandbox_refused *more)
{
    if (to->count == 0 && more->count != 0) {
        to->why = (uint8_t)more->why;
        (void)str_copy(to->first, sizeof to->first, str_of(more->first));
    }
    to->count += more->count;
}

void spec_refused_explain(struct job_result *r, char dst[ERR_TEXT_MAX])
{
    static const char *const why[RUN_REFUSAL_COUNT] = {
        [RUN_REFUSED_NONE] = "",
        [RUN_REFUSED_NODE] = ("the node's own address; a job reaches a server there through "
                              "\"services\", and starts jobs through \"submits\""),
        [RUN_REFUSED_CLOSED] = "closed to jobs, unless sandbox.nat_open names it",
        [RUN_REFUSED_EGRESS] = "not in the job's \"egress\" list",
        [RUN_REFUSED_SERVICE] = "a service that does not answer, or has too many connections",
    };
    const struct run_refused *refused = &r->usage.refused;
    const bool failed =
        (r->reason == RUN_REASON_EXIT && r->exit_code != 0) || r->reason == RUN_REASON_TIMEOUT;

    if (failed && refused->count != 0 && (r->detail == NULL || r->detail[0] == '\0')) {
        (void)snprintf(dst, ERR_TEXT_MAX, "the node refused a connection to %s, which is %s",
                       refused->first, why[refused->why]);
        r->detail = dst;
    }
}

bool spec_explain_crowding(const struct run *run, bool was_misjudged, struct job_result *r,
                           char dst[ERR_TEXT_MAX])
{
    enum { NOTICEABLE_US = 500 * 1000, DISK_TRIES_MAX = 4 };
    const uint64_t delayed_us = r->usage.counts[RUN_DELAYED_US];
    const bool is_disk = run_was_delayed_by_disk(&r->usage);
    char before[RUN_DETAIL_CAP];

    if (r->reason != RUN_REASON_TIMEOUT || delayed_us < NOTICEABLE_US ||
        delayed_us < run->limits.timeout_ms * 1000 / (is_disk ? 10 : 4)) {
        return false;
    }
    run_set_text(before, sizeof before, str_of(r->detail)); /* the detail may be in dst */
    const char *cause = "other work on its node";
    if (is_disk) {
        r->uncharged = run->attempt < run->retries + DISK_TRIES_MAX;
    } else if (r->usage.cpu_throttled_us >= delayed_us / 2) {
        cause = "its \"cpus\" limit";
    } else if (was_misjudged) {
        cause = "its job's other runs, which were busier than the earlier ones";
        r->uncharged = true;
    }
    (void)snprintf(dst, ERR_TEXT_MAX, "%s; it waited about %s for a %s, because of %s", before,
                   STR_DURATION_TEXT(delayed_us), is_disk ? "disk" : "processor", cause);
    r->detail = dst;
    return is_disk;
}

void spec_debug_result(struct job_result *r, char dst[ERR_TEXT_MAX])
{
    if (r->reason == RUN_REASON_EXIT) {
        (void)snprintf(dst, ERR_TEXT_MAX, "the session ended with exit code %d", r->exit_code);
    } else if (r->reason == RUN_REASON_SIGNAL) {
        (void)snprintf(dst, ERR_TEXT_MAX, "the session ended with signal %d", r->signal);
    } else if (r->reason == RUN_REASON_TIMEOUT || r->reason == RUN_REASON_OOM) {
        (void)snprintf(dst, ERR_TEXT_MAX, "the session reached its limit of %s",
                       r->reason == RUN_REASON_OOM ? "memory" : "time");
    } else {
        return;
    }
    r->detail = dst;
    r->reason = RUN_REASON_EXIT;
    r->exit_code = r->signal = 0;
    r->grow_bytes = 0;
    r->files_killed = r->disk_learned = false;
}
