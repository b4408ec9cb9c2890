#include "agent/executor/no_network.h"

#include <stdio.h>

#include "agent/jobs/run_detail.h"

enum { LAST_LINES = 5 }; /* not counting empty lines and indented ones, such as a stack's frames */

bool spec_may_lack_network(const struct run_limits *l, const struct job_result *r)
{
    return l->network == RUN_NETWORK_NONE && r->usage.hits == 0 &&
           (r->reason == RUN_REASON_SIGNAL || r->reason == RUN_REASON_TIMEOUT ||
            (r->reason == RUN_REASON_EXIT && r->exit_code != 0));
}

static bool has_network_error(struct str line)
{
    static const char *const errors[] = {
        "etwork is unreachable",                 /* glibc; Go writes "network" */
        "Temporary failure in name resolution",  /* glibc */
        "Network unreachable",                   /* musl */
        "[Errno -3] Try again",                  /* Python with musl */
        "Could not connect to the endpoint URL", /* boto3 */
        "ENETUNREACH",                           /* Node.js */
        "EAI_AGAIN",                             /* Node.js */
        "java.net.UnknownHostException",
        "dial tcp: lookup ",           /* Go */
        "Could not resolve host",      /* curl, git, ssh */
        "Temporary failure resolving", /* apt */
        ": bad address '",             /* busybox */
    };

    for (size_t i = 0; i < ARRAY_LEN(errors); i++) {
        if (str_contains(line, errors[i])) {
            return true;
        }
    }
    return false;
}

bool spec_ends_with_network_error(struct str text)
{
    unsigned lines_left = 0; /* until the last network error is too far from the end */
    bool is_chained = false;

    for (struct str line; str_split(&text, '\n', &line);) {
        if (has_network_error(line)) {
            lines_left = LAST_LINES;
        } else if (str_starts(line, "Traceback (most recent call last)") && !is_chained) {
            lines_left = 0; /* a Python program went on, and has failed for another reason */
        } else if (line.n != 0 && line.p[0] != ' ' && line.p[0] != '\t') {
            is_chained = str_contains(line, "he above exception");
            lines_left -= lines_left != 0 ? 1 : 0;
        }
    }
    return lines_left != 0;
}

void spec_explain_no_network(struct job_result *r, char dst[ERR_TEXT_MAX])
{
    char before[RUN_DETAIL_CAP - sizeof "; " RUN_DETAIL_NO_NETWORK];

    run_set_text(before, sizeof before, str_of(r->detail));
    (void)snprintf(dst, ERR_TEXT_MAX, "%s%s" RUN_DETAIL_NO_NETWORK, before,
                   before[0] != '\0' ? "; " : "");
    r->detail = dst;
}

void spec_explain_no_route(const struct run_limits *l, struct str log_end, struct job_result *r)
{
    /* glibc and Go; musl; Node.js */
    const bool has_error = str_contains(log_end, "o route to host") ||
                           str_contains(log_end, "Host is unreachable") ||
                           str_contains(log_end, "EHOSTUNREACH");

    if (l->network == RUN_NETWORK_NAT && has_error && str_of(r->detail).n == 0) {
        r->detail = RUN_DETAIL_NO_ROUTE;
    }
}
