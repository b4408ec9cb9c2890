/* A node's state while other nodes come and go. test_sick_sim.c has the single faults. */
#include <stdio.h>

#include "agent/cluster/uv_cluster_internal.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"

static enum fitness read_state(size_t host)
{
    return fitness_get_own_state(virtual_hosts[host].node);
}

static void restart_beside_wrong_clock(uint32_t nodes)
{
    const size_t wrong = nodes - 1;

    script_begin(&(struct script_cluster){ test_seed("fitness"), nodes, 2, 1 });
    virtual_hosts[wrong].wall_off_us += INT64_C(3600) * 1000000;
    SCRIPT_AWAIT(read_state(wrong) == FITNESS_CLOCK);
    for (size_t host = 0; host < wrong; host++) {
        script_power_off(host);
        for (unsigned second = 0; second < 40; second++) {
            if (second == 20) {
                virtual_node_start(&virtual_hosts[host]);
            }
            script_pass(1);
            assert_int_not_equal(read_state(wrong), FITNESS_ACTIVE);
        }
        assert_int_equal(read_state(host), FITNESS_ACTIVE);
    }
    virtual_hosts[wrong].wall_off_us -= INT64_C(3600) * 1000000;
    SCRIPT_AWAIT(read_state(wrong) == FITNESS_ACTIVE);
    virtual_cluster_stop();
}

SCENARIO(a_rolling_restart_does_not_make_a_wrong_clock_right)
{
    restart_beside_wrong_clock(3);
    restart_beside_wrong_clock(2);
}

/* Ends the host's process so many times, each five seconds after its start. */
static void restart_often(size_t host, unsigned times, bool is_orderly)
{
    for (unsigned i = 0; i < times; i++) {
        if (is_orderly) {
            virtual_node_quit(&virtual_hosts[host]);
        } else {
            virtual_node_kill(&virtual_hosts[host], false);
        }
        SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[host]));
        virtual_node_start(&virtual_hosts[host]);
        script_pass(5);
    }
}

SCENARIO(a_node_that_keeps_crashing_is_unfit_until_a_process_lasts)
{
    script_begin(&(struct script_cluster){ test_seed("fitness"), 3, 2, 1 });
    restart_often(2, 2 * FITNESS_CRASHES, true);
    restart_often(2, FITNESS_CRASHES - 1, false);
    assert_int_equal(read_state(2), FITNESS_ACTIVE);
    restart_often(2, 1, false);
    assert_int_equal(read_state(2), FITNESS_CRASHING);
    SCRIPT_AWAIT(read_state(2) == FITNESS_ACTIVE);
    restart_often(2, 1, false);
    assert_int_equal(read_state(2), FITNESS_ACTIVE);
    virtual_cluster_stop();
}

SCENARIO(a_single_node_that_keeps_crashing_stays_active)
{
    script_begin(&(struct script_cluster){ test_seed("fitness"), 1, 2, 1 });
    restart_often(0, 2 * FITNESS_CRASHES, false);
    assert_int_equal(read_state(0), FITNESS_ACTIVE);
    assert_int_equal(fitness_get_own_fault(virtual_hosts[0].node), FITNESS_CRASHING);
    virtual_cluster_stop();
}

SCENARIO(a_recovered_run_waits_for_its_replica_node_while_its_owner_is_active)
{
    script_begin(&(struct script_cluster){ test_seed("fitness"), 3, 2, 1 });
    script_apply(0, ",\"require\":[\"node.name=n0\"]");
    const struct run run = script_accept(0, "");
    SCRIPT_AWAIT(script_seen.starts == 1);
    script_power_off(script_host_of(run.replica_nodes[0]));
    script_power_off(0);
    virtual_node_start(&virtual_hosts[0]);
    SCRIPT_AWAIT(read_state(0) == FITNESS_ACTIVE);
    script_pass(60);
    assert_int_equal(script_seen.starts, 1);
    fitness_stop_awaiting_nodes(virtual_hosts[0].node);
    SCRIPT_AWAIT(script_seen.starts == 2);
    virtual_cluster_stop();
}

SCENARIO(a_node_that_gets_no_large_rows_steps_back)
{
    char more[2100];

    script_begin(&(struct script_cluster){ test_seed("fitness"), 3, 2, 1 });
    virtual_hosts[2].firewall.in = VIRTUAL_GOSSIP_TCP;
    (void)snprintf(more, sizeof more, ",\"env\":{\"LARGE\":\"%2000d\"}", 1);
    script_apply(0, more);
    SCRIPT_AWAIT(read_state(2) == FITNESS_UNREACHABLE);
    for (unsigned second = 0; second < 60; second++) {
        script_pass(1);
        assert_true(read_state(0) == FITNESS_ACTIVE && read_state(2) == FITNESS_UNREACHABLE);
    }
    virtual_hosts[2].firewall.in = 0;
    SCRIPT_AWAIT(read_state(2) == FITNESS_ACTIVE);
    virtual_cluster_stop();
}

SCENARIO(dead_members_that_gossip_has_not_suspected_yet_make_no_node_unreachable)
{
    script_begin(&(struct script_cluster){ test_seed("fitness"), SCRIPT_HOSTS, 2, 1 });
    for (size_t host = 1; host < SCRIPT_HOSTS; host++) {
        script_power_off(host);
        struct virtual_host *was = virtual_be(&virtual_hosts[0]);
        cluster_suspect_unreachable(virtual_hosts[0].node, virtual_hosts[host].name);
        (void)virtual_be(was);
    }
    for (unsigned second = 0; second < 40; second++) {
        script_pass(1);
        assert_int_equal(virtual_hosts[0].node->cluster->announced.unreached[0], 0);
    }
    virtual_cluster_stop();
}

/* ---- broken links to runners ---- */

/* The hosts after the full members are runners. */
static void begin_with_runners(uint32_t members)
{
    script_begin(&(struct script_cluster){ test_seed("fitness"), members, 2, 1 });
    for (size_t host = members; host < SCRIPT_HOSTS; host++) {
        script_start_runner(host, "pool=spot");
    }
    script_apply(0, ",\"require\":[\"pool=spot\"],\"retries\":{\"max\":0}");
    script_pass(5);
}

static void send_request(size_t from, size_t to)
{
    struct virtual_host *was = virtual_be(&virtual_hosts[from]);

    cluster_suspect_unreachable(virtual_hosts[from].node, virtual_hosts[to].name);
    (void)virtual_be(was);
}

/* For five minutes no host but `unfit` is ever unfit, and that host is during the last four. */
static void expect_only_unfit_host(size_t unfit)
{
    for (unsigned second = 0; second < 300; second++) {
        script_pass(1);
        for (size_t host = 0; host < SCRIPT_HOSTS; host++) {
            assert_true(host == unfit ? second < 60 || read_state(host) == FITNESS_UNREACHABLE
                                      : read_state(host) == FITNESS_ACTIVE);
        }
    }
}

static void close_runners_to_one_member(uint32_t members, unsigned ports)
{
    const size_t lone = members - 1;

    begin_with_runners(members);
    const struct ulid id = script_accept(0, "").id;
    SCRIPT_AWAIT(script_seen.starts == 1);
    for (size_t host = members; host < SCRIPT_HOSTS; host++) {
        virtual_hosts[host].firewall =
            (struct virtual_firewall){ .in = ports, .peer = &virtual_hosts[lone] };
    }
    send_request(lone, SCRIPT_HOSTS - 1);
    expect_only_unfit_host(lone);
    for (size_t host = members; host < SCRIPT_HOSTS; host++) {
        script_finish(host);
    }
    SCRIPT_AWAIT(script_record(0, id).state == RUN_SUCCEEDED);
    assert_int_equal(script_seen.starts, 1);
    for (size_t host = members; host < SCRIPT_HOSTS; host++) {
        virtual_hosts[host].firewall.in = 0;
    }
    SCRIPT_AWAIT(read_state(lone) == FITNESS_ACTIVE);
    virtual_cluster_stop();
}

SCENARIO(a_member_that_alone_cannot_reach_the_runners_steps_back)
{
    close_runners_to_one_member(3, VIRTUAL_API);
    close_runners_to_one_member(2, VIRTUAL_API);
}

SCENARIO(a_runner_that_no_member_reaches_steps_back_although_one_member_has_noticed)
{
    begin_with_runners(3);
    virtual_hosts[4].firewall.in = VIRTUAL_API;
    send_request(2, 4);
    expect_only_unfit_host(4);
    virtual_cluster_stop();
}

SCENARIO(one_of_several_runners_steps_back_for_its_broken_link_to_one_member)
{
    begin_with_runners(2);
    virtual_hosts[4].firewall =
        (struct virtual_firewall){ .in = VIRTUAL_API, .peer = &virtual_hosts[1] };
    send_request(1, 4);
    expect_only_unfit_host(4);
    virtual_cluster_stop();
}

/* ---- refused certificates ---- */

static void set_fate_of_host(size_t host, enum virtual_fate fate)
{
    for (size_t i = 1; i < 3; i++) {
        script_intercept(host, (host + i) % 3, NULL, fate);
        script_intercept((host + i) % 3, host, NULL, fate);
    }
}

SCENARIO(a_refused_certificate_makes_no_node_unfit_and_moves_no_run)
{
    script_begin(&(struct script_cluster){ test_seed("fitness"), 3, 2, 1 });
    script_apply(0, "");
    const struct ulid id = script_accept(2, "").id;
    SCRIPT_AWAIT(script_record(2, id).state == RUN_RUNNING);
    set_fate_of_host(2, VIRTUAL_TLS_REFUSED);
    for (unsigned second = 0; second < 150; second++) {
        script_pass(1);
        for (size_t host = 0; host < 3; host++) {
            assert_int_equal(read_state(host), FITNESS_ACTIVE);
            assert_int_equal(script_owns_run(host, id), host == 2);
        }
    }
    assert_int_equal(script_seen.starts, 1);
    virtual_cluster_stop();
}

SCENARIO(a_member_is_hidden_for_as_long_as_its_certificate_is_refused)
{
    script_begin(&(struct script_cluster){ test_seed("fitness"), 3, 2, 1 });
    script_apply(0, "");
    const struct member *m = member_find(virtual_hosts[0].node, STR("n2"));
    set_fate_of_host(2, VIRTUAL_TLS_REFUSED);
    SCRIPT_AWAIT(script_accept(0, "").epoch == 1 && m->hidden);
    for (unsigned second = 0; second < 100; second++) {
        script_pass(1);
        assert_true(m->hidden);
    }
    set_fate_of_host(2, VIRTUAL_DELIVERED);
    SCRIPT_AWAIT(!m->hidden);
    virtual_cluster_stop();
}

SCENARIO(a_limited_job_starts_whichever_certificate_is_refused)
{
    for (size_t refused = 0; refused < 3; refused++) {
        const size_t entry = (refused + 1) % 3;
        script_begin(&(struct script_cluster){ test_seed("fitness"), 3, 2, 1 });
        script_apply(0, ",\"concurrency\":1");
        set_fate_of_host(refused, VIRTUAL_TLS_REFUSED);
        const struct ulid id = script_accept(entry, "").id;
        SCRIPT_AWAIT(script_record(entry, id).state == RUN_RUNNING);
        virtual_cluster_stop();
    }
}

SCENARIO(runs_fail_over_when_a_node_with_a_refused_certificate_dies)
{
    script_begin(&(struct script_cluster){ test_seed("fitness"), 3, 2, 1 });
    script_apply(0, "");
    const struct run run = script_accept(2, "");
    const size_t successor = script_host_of(run.replica_nodes[0]);
    const struct member *m = member_find(virtual_hosts[successor].node, STR("n2"));
    set_fate_of_host(2, VIRTUAL_TLS_REFUSED);
    SCRIPT_AWAIT(m->hidden);
    script_power_off(2);
    SCRIPT_AWAIT(script_owns_run(successor, run.id));
    assert_false(m->hidden);
    virtual_cluster_stop();
}

SCENARIO(a_refused_member_returns_although_dead_members_had_all_probes)
{
    script_begin(&(struct script_cluster){ test_seed("fitness"), 3, 2, 1 });
    script_pass(5);
    struct node *n = virtual_hosts[0].node;
    struct virtual_host *was = virtual_be(&virtual_hosts[0]);
    for (unsigned i = 0; i < 32; i++) {
        struct member m = { .alive = true, .hidden = true, .is_cut_off = true };
        (void)snprintf(m.name, sizeof m.name, "dead%u", i);
        member_add_or_update(n, &m);
        cluster_suspect_unreachable(n, m.name);
        m.state = GOSSIP_DEAD;
        m.alive = m.is_cut_off = false;
        member_add_or_update(n, &m);
    }
    member_hide_after_tls_refusal(n, STR("n2"), "its certificate has ended");
    (void)virtual_be(was);
    SCRIPT_AWAIT(!member_find(n, STR("n2"))->hidden);
    virtual_cluster_stop();
}

/* ---- which node steps back ---- */

static void break_requests(size_t from, size_t to)
{
    struct virtual_host *was = virtual_be(&virtual_hosts[from]);

    script_intercept(from, to, NULL, VIRTUAL_RESET);
    cluster_suspect_unreachable(virtual_hosts[from].node, virtual_hosts[to].name);
    (void)virtual_be(was);
}

SCENARIO(members_learn_of_every_node_that_a_node_cannot_reach)
{
    script_begin(&(struct script_cluster){ test_seed("fitness"), 4, 2, 1 });
    for (size_t host = 1; host < 4; host++) {
        break_requests(0, host);
    }
    const struct gossip_fitness *got = &member_find(virtual_hosts[1].node, STR("n0"))->announced;
    SCRIPT_AWAIT(got->unreached[2] != 0);
    assert_memory_equal(got->unreached, virtual_hosts[0].node->cluster->announced.unreached,
                        sizeof got->unreached);
    virtual_cluster_stop();
}

SCENARIO(only_one_of_two_nodes_steps_back_when_they_notice_a_break_in_turn)
{
    for (size_t first = 0; first < 2; first++) {
        script_begin(&(struct script_cluster){ test_seed("fitness"), 3, 2, 1 });
        break_requests(first, 1 - first);
        SCRIPT_AWAIT(read_state(1 - first) == FITNESS_UNREACHABLE);
        break_requests(1 - first, first);
        for (unsigned second = 0; second < 40; second++) {
            script_pass(1);
            assert_int_equal(read_state(first), FITNESS_ACTIVE);
            assert_int_equal(read_state(1 - first), FITNESS_UNREACHABLE);
        }
        virtual_cluster_stop();
    }
}
