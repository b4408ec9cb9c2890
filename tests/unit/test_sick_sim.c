/* One scenario for each kind of fault in tests/lib/virtual_sick.h, which has the checks. */
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_duties.h"
#include "tests/lib/virtual_script.h"
#include "tests/lib/virtual_sick.h"

static void play_fault(uint32_t nodes, enum sick_fault fault, uint32_t seconds, int64_t step_s)
{
    const struct sick_episode e = {
        .fault = fault, .host = nodes - 1, .seconds = seconds, .step_s = step_s
    };

    sick_begin(test_seed("sick"), nodes);
    sick_play(&e);
    (void)sick_end();
}

SCENARIO(schedules_and_runs_move_away_from_a_failing_disk)
{
    play_fault(3, SICK_DISK_FAILS, SICK_LONG_S, 0);
}

SCENARIO(schedules_and_runs_move_away_from_a_hanging_disk)
{
    play_fault(3, SICK_DISK_HANGS, SICK_LONG_S, 0);
}

SCENARIO(a_firing_that_waited_for_a_hanging_disk_starts_no_second_run)
{
    play_fault(2, SICK_DISK_HANGS, 50, 0);
}

SCENARIO(schedules_move_away_from_a_full_disk)
{
    play_fault(2, SICK_DISK_FULL, SICK_LONG_S, 0);
}

SCENARIO(a_single_node_goes_on_when_its_disk_works_again)
{
    play_fault(1, SICK_DISK_FAILS, 60, 0);
}

SCENARIO(limited_jobs_start_although_an_api_port_is_closed)
{
    play_fault(3, SICK_API, SICK_LONG_S, 0);
}

SCENARIO(limited_jobs_start_although_a_node_boots_behind_a_firewall)
{
    play_fault(3, SICK_FIREWALL, SICK_LONG_S, 0);
}

SCENARIO(limited_jobs_start_although_two_nodes_cannot_reach_each_other)
{
    play_fault(3, SICK_PAIR, SICK_LONG_S, 0);
}

SCENARIO(writes_reach_a_node_that_gets_no_datagrams)
{
    play_fault(3, SICK_UDP, 25, 0);
}

SCENARIO(a_node_catches_up_in_a_network_without_udp)
{
    play_fault(3, SICK_NO_UDP, 25, 0);
}

SCENARIO(writes_spread_when_udp_fails_soon_after_short_fallbacks_to_tcp)
{
    const struct sick_episode e = { .fault = SICK_NO_UDP, .host = 1, .seconds = 25 };

    sick_begin(test_seed("sick"), 2);
    for (unsigned i = 0; i < 2; i++) {
        virtual_hosts[1].firewall.in = VIRTUAL_GOSSIP_UDP;
        assert_true(duties_revise(&virtual_hosts[0]));
        virtual_hosts[1].firewall.in = 0;
        script_pass(6);
    }
    sick_play(&e);
    (void)sick_end();
}

SCENARIO(writes_spread_when_udp_fails_again_soon_after_a_repair)
{
    const struct sick_episode e = { .fault = SICK_NO_UDP, .host = 1, .seconds = 115 };

    sick_begin(14, 2);
    sick_play(&e);
    sick_play(&e);
    (void)sick_end();
}

SCENARIO(a_clock_that_steps_a_year_ahead_deletes_nothing)
{
    play_fault(3, SICK_CLOCK, SICK_LONG_S, 365 * 86400);
}

SCENARIO(a_wrong_clock_at_one_of_two_nodes_does_not_harm_the_other)
{
    play_fault(2, SICK_CLOCK_BOOT, SICK_LONG_S, 1800);
}

SCENARIO(a_boot_with_a_wrong_clock_and_no_network_puts_off_no_schedule)
{
    play_fault(3, SICK_CLOCK_LATE, SICK_LONG_S, 7200);
}

SCENARIO(a_boot_before_the_network_executes_nothing_that_was_withdrawn)
{
    play_fault(3, SICK_LATE, 60, 0);
}

SCENARIO(a_stalled_node_fires_no_schedule_that_was_paused_meanwhile)
{
    play_fault(3, SICK_STALL, 25, 0);
}

SCENARIO(the_last_write_and_waiting_runs_survive_months_without_power)
{
    play_fault(3, SICK_MONTHS, 25, 0);
}

SCENARIO(overload_makes_no_node_unfit)
{
    play_fault(3, SICK_OVERLOAD, SICK_LONG_S, 0);
}

/* ---- faults that never end ---- */

static struct lasting_figures play_for_good(uint32_t nodes, enum sick_fault fault, uint32_t host)
{
    sick_begin(test_seed("sick"), nodes);
    const struct lasting_figures figures =
        sick_play_lasting(&(struct sick_episode){ .fault = fault, .host = host });
    (void)sick_end();
    return figures;
}

SCENARIO(the_runs_of_an_owner_that_keeps_crashing_end_on_the_other_node)
{
    assert_false(play_for_good(2, SICK_CRASHES, 0).has_late_run);
}

SCENARIO(limited_jobs_start_although_one_node_keeps_crashing_and_another_is_missing)
{
    (void)play_for_good(5, SICK_CRASHES_MISSING, 4);
}

SCENARIO(a_node_that_is_cut_off_for_good_stops_reporting_its_permits)
{
    assert_false(play_for_good(3, SICK_DISK_FAILS, 2).has_late_run);
}

SCENARIO(runs_end_although_their_outputs_never_fit_on_the_disk_of_their_owner)
{
    assert_false(play_for_good(2, SICK_SMALL_DISK, 1).has_late_run);
}
