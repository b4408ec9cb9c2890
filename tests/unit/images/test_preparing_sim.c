/* Runs whose image does not come, on whole nodes. */
#include "agent/runs/uv_runs.h"
#include "common/sys/sys.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"

enum { OWNER, RUNNER };

static void count_problem(void *count, const struct problem *p)
{
    assert_non_null(strstr(p->detail, "preparing on n1"));
    ++*(unsigned *)count;
}

static unsigned count_problems(void)
{
    const int64_t now_us = sys_wall_us();
    unsigned count = 0;

    runs_report_long_preparations(virtual_hosts[OWNER].node,
                                  &(struct problem_sink){ count_problem, &count, now_us });
    return count;
}

SCENARIO(runs_that_stay_in_preparing_on_a_runner_are_one_problem_of_their_job)
{
    script_begin(&(struct script_cluster){ test_seed("preparing"), 1, 2, 1 });
    script_start_runner(RUNNER, "pool=spot");
    script_apply(OWNER, ",\"require\":[\"pool=spot\"]");
    virtual_image_stalls_on = &virtual_hosts[RUNNER];
    (void)script_accept(OWNER, "");
    (void)script_accept(OWNER, "");
    script_pass(100);
    assert_int_equal(count_problems(), 0);
    script_pass(200);
    assert_int_equal(count_problems(), 1);
    assert_int_equal(script_seen.starts, 0);
    virtual_image_stalls_on = NULL;
    SCRIPT_AWAIT(script_seen.starts == 2);
    script_pass(5);
    assert_int_equal(count_problems(), 0);
    virtual_cluster_stop();
}
