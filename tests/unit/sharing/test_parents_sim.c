/* Runs that can start other runs, in a pool of one runner. */
#include "agent/node/problems/uv_list.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"

enum { OWNER, RUNNER };

static void count_problem(void *count, const struct problem *p)
{
    *(unsigned *)count += p->code == PROBLEM_PARENTS_FILL_NODE;
}

static unsigned count_problems(void)
{
    struct virtual_host *was = virtual_be(&virtual_hosts[RUNNER]);
    unsigned count = 0;

    node_problems_each_own(virtual_hosts[RUNNER].node, count_problem, &count);
    (void)virtual_be(was);
    return count;
}

static void start_pool(uint32_t slots)
{
    script_begin(&(struct script_cluster){ test_seed("parents"), 1, 2, 1 });
    virtual_jobs.slots = slots;
    script_start_runner(RUNNER, "pool=spot");
    script_apply(OWNER, ",\"require\":[\"pool=spot\"],\"submits\":[\"child\"]");
}

/* The job's next revision starts no runs, so its run stands for a child. */
static void submit_child(void)
{
    script_apply(OWNER, ",\"require\":[\"pool=spot\"],\"priority\":1");
    (void)script_accept(OWNER, "");
}

SCENARIO(parents_leave_half_of_a_runner_to_their_children)
{
    start_pool(4);
    for (int i = 0; i < 6; i++) {
        (void)script_accept(OWNER, "");
    }
    script_pass(200);
    assert_int_equal(script_seen.starts, 2);
    assert_int_equal(count_problems(), 0);
    submit_child();
    SCRIPT_AWAIT(script_seen.starts == 3);
    script_finish(RUNNER);
    SCRIPT_AWAIT(script_seen.starts == 5);
    virtual_cluster_stop();
}

SCENARIO(a_parent_in_the_only_slot_is_a_problem_once_another_run_has_waited_long)
{
    start_pool(1);
    (void)script_accept(OWNER, "");
    script_pass(200);
    assert_int_equal(count_problems(), 0);
    submit_child();
    script_pass(100);
    assert_int_equal(count_problems(), 0);
    script_pass(100);
    assert_int_equal(count_problems(), 1);
    script_finish(RUNNER);
    SCRIPT_AWAIT(script_seen.starts == 2);
    assert_int_equal(count_problems(), 0);
    virtual_cluster_stop();
}
