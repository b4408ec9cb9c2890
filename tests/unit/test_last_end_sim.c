/* Which end is a job's last, on whole nodes whose clocks differ by less than a minute. */
#include <stdio.h>

#include "agent/node/problems/uv_list.h"
#include "tests/lib/cases.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"

static int exit_code;

static int run_program(const struct virtual_execution *x, struct str payload, struct buf *output)
{
    return exit_code;
}

static void count_failed_jobs(void *arg, const struct problem *p)
{
    *(unsigned *)arg += p->code == PROBLEM_JOB_FAILED;
}

/* Ends a run that this host owns, and returns how many nodes then list the job as failed. */
static unsigned end_run(size_t host, size_t executor, int code)
{
    unsigned count = 0;
    char require[64];

    (void)snprintf(require, sizeof require, ",\"require\":[\"node.name=n%zu\"]", executor);
    script_apply(host, require);
    exit_code = code;
    const struct ulid id = script_accept(host, "").id;
    SCRIPT_AWAIT(script_record(host, id).state >= RUN_RUNNING);
    script_finish(executor);
    SCRIPT_AWAIT(script_record(host, id).state == (code == 0 ? RUN_SUCCEEDED : RUN_FAILED));
    script_pass(5);
    for (size_t i = 0; i < 3; i++) {
        (void)virtual_be(&virtual_hosts[i]);
        node_problems_each(virtual_hosts[i].node, count_failed_jobs, &count);
        (void)virtual_be(NULL);
    }
    return count;
}

SCENARIO(an_end_by_a_clock_that_is_ahead_hides_no_later_end)
{
    script_begin(&(struct script_cluster){ test_seed("ends"), 3, 2, 1 });
    virtual_program = run_program;
    virtual_hosts[2].wall_off_us += 40 * 1000 * 1000;
    script_pass(30);
    for (size_t owner = 0; owner < 3; owner++) {
        assert_int_equal(end_run(owner, 2, 0), 0);
        assert_int_equal(end_run(0, 0, 1), 3);
        assert_int_equal(end_run(owner, 2, 1), 3);
        assert_int_equal(end_run(2, 1, 0), 0);
    }
    virtual_program = NULL;
    virtual_cluster_stop();
}
