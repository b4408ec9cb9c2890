/* Triggers on nodes whose clocks differ by less than a minute (tests/lib/virtual_script.h). */
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"

enum { HOSTS = 3, SECONDS = 20, PERIOD_S = 2 };

SCENARIO(a_schedule_begins_when_it_is_applied_whatever_the_clock_there)
{
    for (size_t i = 0; i < 2 * (size_t)HOSTS; i++) {
        script_begin(&(struct script_cluster){ test_seed("clocks"), HOSTS, 2, 1 });
        virtual_hosts[i % HOSTS].wall_off_us = i < HOSTS ? 40000000 : -40000000;
        script_pass(90);
        script_apply(i % HOSTS, ",\"triggers\":{\"schedules\":[{\"cron\":\"*/2 * * * * *\"}]}");
        for (unsigned s = 0; s < SECONDS; s++) {
            script_pass(1);
            for (size_t host = 0; host < HOSTS; host++) {
                script_finish(host);
            }
        }
        assert_in_range(script_seen.starts, SECONDS / PERIOD_S - 1, SECONDS / PERIOD_S + 1);
        virtual_cluster_stop();
    }
}

/* One of the victims owns the schedule, so its failover adds to the step. */
SCENARIO(no_time_is_missed_when_a_death_moves_the_median_clock_forward)
{
    enum { NODES = 4, BEHIND_S = 58, WATCHED_S = 60 };

    for (size_t victim = 0; victim < NODES; victim++) {
        script_begin(&(struct script_cluster){ test_seed("clocks"), NODES, 2, 1 });
        for (size_t i = 0; i < NODES; i++) {
            virtual_hosts[(victim + i) % NODES].wall_off_us = i < 2 ? BEHIND_S * -1000000 : 0;
        }
        script_pass(90);
        script_apply(0, ",\"triggers\":{\"schedules\":[{\"cron\":\"*/2 * * * * *\"}]}");
        script_pass(1);
        script_power_off(victim);
        for (unsigned s = 0; s < WATCHED_S; s++) {
            script_pass(1);
            for (size_t i = 1; i < NODES; i++) {
                script_finish((victim + i) % NODES);
            }
        }
        assert_in_range(script_seen.starts, (WATCHED_S + BEHIND_S) / PERIOD_S - 2,
                        (WATCHED_S + BEHIND_S) / PERIOD_S + 2);
        virtual_cluster_stop();
    }
}

#define SCHEDULE(more) ",\"triggers\":{\"schedules\":[{\"cron\":\"*/2 * * * * *\"" more "}]}"

enum { STEP_US = 50 * 1000000 };

/* Programs end at once. */
static void begin_cluster(uint32_t nodes)
{
    script_begin(&(struct script_cluster){ test_seed("clocks"), nodes, 2, 1 });
    virtual_jobs.run_min_us = virtual_jobs.run_max_us = 100000;
}

static void move_all_clocks(int64_t by_us)
{
    for (size_t host = 0; host < SCRIPT_HOSTS; host++) {
        virtual_hosts[host].wall_off_us += by_us;
    }
}

/* While the time is ahead, the other nodes still leave the schedule to the victim that owns it. */
SCENARIO(a_due_time_fires_after_a_failover_during_which_the_time_stepped_back)
{
    for (size_t victim = 0; victim < HOSTS; victim++) {
        begin_cluster(HOSTS);
        script_apply(0, SCHEDULE(""));
        script_power_off(victim);
        move_all_clocks(STEP_US);
        script_pass(3);
        move_all_clocks(-STEP_US);
        script_pass(SECONDS);
        assert_true(script_seen.starts >= SECONDS / PERIOD_S);
        virtual_cluster_stop();
    }
}
