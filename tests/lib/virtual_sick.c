#include "tests/lib/virtual_sick.h"

#include <stdlib.h>

#include "agent/cluster/uv_fitness.h"
#include "agent/node/problems/uv_list.h"
#include "common/insist.h"
#include "common/log.h"
#include "tests/lib/virtual_duties.h"
#include "tests/lib/virtual_play.h"
#include "tests/lib/virtual_script.h"
#include "tests/lib/virtual_split.h"

enum {
    SECOND_US = 1000000,
    NETWORK_LATE_S = 8,
    SPREAD_MAX_S = 30, /* a write has reached every node that can be reached */
    HANG_EXTRA_S = 15, /* a disk counts as hung after 30 s, which is the whole margin */
    NAMED_MAX_S = 60,  /* the list of problems has the fault */
    MONTHS_S = 200 * 86400,
    ALL_PORTS = VIRTUAL_API | VIRTUAL_GOSSIP_UDP | VIRTUAL_GOSSIP_TCP,
};

static const struct virtual_network good_network = { .delay_max_us = 1000 };
static unsigned faulty_hosts; /* a bit for each host that may become unfit */

/* The host so many places after the faulty one. */
static struct virtual_host *get_host(const struct sick_episode *e, uint32_t after)
{
    REQUIRE(virtual_hosts_len != 0);
    return &virtual_hosts[(e->host + after) % virtual_hosts_len];
}

static void check_healthy_nodes(void)
{
    char text[FITNESS_TEXT_CAP];

    for (struct virtual_host *h = virtual_hosts; h < virtual_hosts + virtual_hosts_len; h++) {
        struct virtual_host *was = virtual_be(h);
        if (virtual_node_is_ready(h) && (faulty_hosts >> h->i & 1) == 0 &&
            fitness_is_unfit(fitness_get_own_state(h->node))) {
            virtual_check(false, "%s is healthy, but unfit: %s", h->name,
                          fitness_explain_state(h->node, text));
        }
        (void)virtual_be(was);
    }
}

static bool is_active(struct virtual_host *h)
{
    struct virtual_host *was = virtual_be(h);
    const bool active =
        virtual_node_is_ready(h) && fitness_get_own_state(h->node) == FITNESS_ACTIVE;

    (void)virtual_be(was);
    return active;
}

static void pass_seconds(uint32_t seconds)
{
    for (uint32_t i = 0; i < seconds; i++) {
        duties_pass_second();
        check_healthy_nodes();
    }
}

struct search {
    enum problem_code code;
    unsigned hosts; /* a bit for each host that an entry with this code names */
};

static void note_problem(void *arg, const struct problem *p)
{
    struct search *s = arg;

    for (uint32_t i = 0; i < virtual_hosts_len && p->code == s->code; i++) {
        s->hosts |= str_eqs(p->subject, virtual_hosts[i].name) ? 1U << i : 0;
    }
}

/* After a long fault, the list of that node has this code for one of the hosts with the fault. */
static void check_problem(const struct sick_episode *e, struct virtual_host *h,
                          enum problem_code code)
{
    struct search s = { .code = code };
    struct virtual_host *was = virtual_be(h);

    node_problems_each(h->node, note_problem, &s);
    (void)virtual_be(was);
    virtual_check(e->seconds < NAMED_MAX_S || (s.hosts & duties_excuses.hosts) != 0,
                  "%s does not list %s", h->name, problem_code_name(code));
}

static void check_problem_everywhere(const struct sick_episode *e, enum problem_code code)
{
    for (uint32_t i = 0; i < virtual_hosts_len; i++) {
        check_problem(e, &virtual_hosts[i], code);
    }
}

static void hold_fault(const struct sick_episode *e)
{
    pass_seconds(e->seconds / 10);
    duties_submit_limited();
    pass_seconds(e->seconds - e->seconds / 10);
    duties_check_copies();
}

static void revise_job(struct virtual_host *h)
{
    virtual_check(duties_revise(h), "%s refuses a document", h->name);
}

static void await_revision(void)
{
    for (uint32_t i = 0, waited_s = 0; i < virtual_hosts_len; i++) {
        while (!duties_has_last_revision(&virtual_hosts[i])) {
            virtual_check(waited_s++ < SPREAD_MAX_S, "n%u lacks the job's last revision", i);
            pass_seconds(1);
        }
    }
}

static void await_cluster(void)
{
    for (struct virtual_host *h = virtual_hosts; h < virtual_hosts + virtual_hosts_len; h++) {
        SCRIPT_AWAIT(is_active(h) && roster_count_replica_nodes(h->node) == virtual_hosts_len);
        for (uint32_t i = 0; i < virtual_hosts_len; i++) {
            SCRIPT_AWAIT(virtual_node_sees(h, &virtual_hosts[i]));
        }
    }
}

/* ---- the faults ---- */

static void play_disk(const struct sick_episode *e)
{
    struct virtual_host *h = get_host(e, 0);

    duties_excuses.extra_s = e->fault == SICK_DISK_HANGS ? HANG_EXTRA_S : 0;
    if (e->fault == SICK_DISK_FULL) {
        virtual_node_fill_disk(h, true);
    } else {
        virtual_disk_set(h, e->fault == SICK_DISK_FAILS ? VIRTUAL_DISK_FAILS : VIRTUAL_DISK_HANGS);
    }
    hold_fault(e);
    check_problem_everywhere(e, PROBLEM_NODE_DISK);
    virtual_disk_set(h, VIRTUAL_DISK_WORKS);
    virtual_node_fill_disk(h, false);
}

static void play_closed_port(const struct sick_episode *e)
{
    struct virtual_firewall *f = &get_host(e, 0)->firewall;

    f->in = e->fault == SICK_PAIR ? ALL_PORTS : VIRTUAL_API;
    if (e->fault == SICK_FIREWALL) {
        f->in |= VIRTUAL_GOSSIP_TCP;
        script_power_off(e->host);
        virtual_node_start(get_host(e, 0));
    } else if (e->fault != SICK_API) {
        f->out = f->in;
        f->peer = get_host(e, 1);
        duties_excuses.hosts |= 1U << f->peer->i;
        faulty_hosts = duties_excuses.hosts;
    }
    duties_excuses.waiting = duties_excuses.split = virtual_hosts_len == 2;
    hold_fault(e);
    check_problem_everywhere(e, PROBLEM_NODE_UNREACHABLE);
}

static void play_lost_datagrams(const struct sick_episode *e)
{
    duties_excuses.hosts = 0;
    for (uint32_t i = 0; i < (e->fault == SICK_UDP ? 1 : virtual_hosts_len); i++) {
        get_host(e, i)->firewall.in = VIRTUAL_GOSSIP_UDP;
    }
    revise_job(get_host(e, 1));
    await_revision();
    if (e->fault == SICK_NO_UDP) {
        script_power_off(e->host);
        virtual_node_start(get_host(e, 0));
        await_cluster();
    }
    hold_fault(e);
    revise_job(get_host(e, 0));
    await_revision();
}

static void revise_in_turn(const struct sick_episode *e)
{
    (void)duties_revise(get_host(e, 0));
    pass_seconds(2);
    revise_job(get_host(e, 1));
    pass_seconds(2);
}

static void play_clock(const struct sick_episode *e)
{
    struct virtual_host *h = get_host(e, 0);
    const uint64_t began_us = virtual_now_us();

    duties_excuses.timing = virtual_hosts_len == 1;
    if (e->fault != SICK_CLOCK) {
        script_power_off(e->host);
    }
    h->wall_off_us += e->step_s * SECOND_US;
    if (e->fault != SICK_CLOCK) {
        h->group = e->fault == SICK_CLOCK_LATE ? 1 : 0;
        virtual_node_start(h);
        pass_seconds(NETWORK_LATE_S);
        revise_in_turn(e);
        h->group = 0;
        await_revision();
    }
    hold_fault(e);
    if (virtual_hosts_len > 1) {
        check_problem_everywhere(e, PROBLEM_NODE_CLOCK);
    }
    revise_in_turn(e);
    h->wall_off_us -= e->step_s * SECOND_US;
    if (virtual_hosts_len == 1 && e->step_s > 0) {
        const uint64_t ahead_us = (uint64_t)e->step_s * SECOND_US;
        REQUIRE(duties_excuses.fired_len < ARRAY_LEN(duties_excuses.fired));
        duties_excuses.fired[duties_excuses.fired_len++] =
            (struct duties_period){ began_us + ahead_us, virtual_now_us() + ahead_us };
    }
}

static void play_late_network(const struct sick_episode *e)
{
    struct virtual_host *h = get_host(e, 0);

    duties_add_triggers(h);
    script_power_off(e->host);
    duties_withdraw_triggers(get_host(e, 1));
    duties_withdraw_runs();
    h->group = 1;
    virtual_node_start(h);
    hold_fault(e);
    check_problem(e, h, PROBLEM_NODE_CATCHING_UP);
    check_problem(e, get_host(e, 1), PROBLEM_NODE_MISSING);
    h->group = 0;
}

static void play_stall(const struct sick_episode *e)
{
    struct virtual_host *h = get_host(e, 0);

    duties_add_triggers(h);
    h->hung_until_us = virtual_now_us() + (uint64_t)e->seconds * SECOND_US;
    duties_withdraw_triggers(get_host(e, 1));
    hold_fault(e);
}

static void play_months(const struct sick_episode *e)
{
    duties_excuses.waiting = true;
    duties_add_triggers(get_host(e, 0));
    for (uint32_t i = 1; i <= virtual_hosts_len; i++) {
        struct virtual_host *h = get_host(e, i);
        if (i == virtual_hosts_len) {
            revise_job(h);
        } else if (i == 1) {
            duties_withdraw_triggers(h);
        }
        virtual_node_leave(h);
        SCRIPT_AWAIT(virtual_node_is_down(h));
        virtual_boxes_kill(h);
        pass_seconds(2);
    }
    virtual_run(virtual_now_us() + (uint64_t)MONTHS_S * SECOND_US);
    duties_expire();
    for (uint32_t i = 1; i < virtual_hosts_len; i++) {
        virtual_node_start(get_host(e, i));
    }
    hold_fault(e);
    for (uint32_t i = 1; i < virtual_hosts_len; i++) {
        check_problem(e, get_host(e, i), PROBLEM_NODE_MISSING);
    }
    virtual_node_start(get_host(e, 0));
}

static void play_overload(const struct sick_episode *e)
{
    const uint64_t disk_us = virtual_hosts[0].disk_us;

    duties_excuses.waiting = true;
    virtual_network = (struct virtual_network){ .delay_max_us = 100000,
                                                .late_permille = 30,
                                                .loss_permille = 30 };
    duties_submit_burst(60);
    for (uint32_t s = 0; s < e->seconds; s++) {
        for (struct virtual_host *h = virtual_hosts; h < virtual_hosts + virtual_hosts_len; h++) {
            h->disk_us = (uint64_t)(h->i == e->host ? 8 : 1) * SECOND_US;
            h->hung_until_us = virtual_now_us() + virtual_between(0, SECOND_US * 9 / 10);
        }
        script_pass(1);
        check_healthy_nodes();
        for (struct virtual_host *h = virtual_hosts; h < virtual_hosts + virtual_hosts_len; h++) {
            virtual_check(!fitness_is_in_minority(h->node), "overload makes %s wait", h->name);
        }
    }
    virtual_network = good_network;
    for (uint32_t i = 0; i < virtual_hosts_len; i++) {
        virtual_hosts[i].disk_us = disk_us;
    }
    pass_seconds(1);
}

static void play_pulled_cable(const struct sick_episode *e)
{
    virtual_split_begin(BIT(e->host));
    hold_fault(e);
    check_problem(e, get_host(e, 0), PROBLEM_NODE_CATCHING_UP);
    check_problem(e, get_host(e, 1), PROBLEM_NODE_MISSING);
    virtual_split_end();
}

static const struct {
    const char *name;
    void (*play)(const struct sick_episode *e);
    uint32_t nodes_min;
    bool makes_unfit;
} faults[SICK_FAULTS] = {
    [SICK_DISK_FAILS] = { "disk-fails", play_disk, 1, true },
    [SICK_DISK_HANGS] = { "disk-hangs", play_disk, 1, true },
    [SICK_DISK_FULL] = { "disk-full", play_disk, 1, true },
    [SICK_API] = { "api", play_closed_port, 2, true },
    [SICK_FIREWALL] = { "firewall", play_closed_port, 2, true },
    [SICK_API_PAIR] = { "api-pair", play_closed_port, 2, true },
    [SICK_PAIR] = { "pair", play_closed_port, 3, true }, /* between two nodes it is a split */
    [SICK_UDP] = { "udp", play_lost_datagrams, 2, false },
    [SICK_NO_UDP] = { "no-udp", play_lost_datagrams, 2, false },
    [SICK_CLOCK] = { "clock", play_clock, 1, true },
    [SICK_CLOCK_BOOT] = { "clock-boot", play_clock, 1, true },
    [SICK_CLOCK_LATE] = { "clock-late", play_clock, 2, true },
    [SICK_LATE] = { "late", play_late_network, 2, false },
    [SICK_STALL] = { "stall", play_stall, 2, false },
    [SICK_MONTHS] = { "months", play_months, 1, false },
    [SICK_OVERLOAD] = { "overload", play_overload, 1, false },
    [SICK_CABLE] = { "cable", play_pulled_cable, 3, false },
};

const char *sick_fault_name(enum sick_fault fault)
{
    return faults[fault].name;
}

uint32_t sick_fault_nodes_min(enum sick_fault fault)
{
    return faults[fault].nodes_min;
}

/* ---- the world ---- */

void sick_play(const struct sick_episode *e)
{
    duties_prepare(get_host(e, 0));
    log_debug("the fault '%s' of n%u begins", faults[e->fault].name, e->host);
    duties_excuses.hosts = 1U << e->host;
    duties_excuses.waiting = virtual_hosts_len == 1;
    faulty_hosts = faults[e->fault].makes_unfit ? duties_excuses.hosts : 0;
    if (e->fault != SICK_CABLE) {
        virtual_split_note_other_fault((uint64_t)e->seconds * SECOND_US);
    }
    faults[e->fault].play(e);
    log_debug("the fault ends");
    for (uint32_t i = 0; i < virtual_hosts_len; i++) {
        virtual_hosts[i].firewall = (struct virtual_firewall){ .in = 0 };
    }
    duties_excuses.hosts = 0;
    duties_excuses.waiting = false;
    await_cluster();
    duties_settle();
    duties_excuses.extra_s = 0;
    await_cluster(); /* a node may become unfit just after its fault has ended */
    await_revision();
    duties_check_copies();
}

static void on_start(struct virtual_host *h)
{
}

void sick_begin(uint64_t seed, uint32_t nodes)
{
    static struct virtual_cluster cluster;

    cluster = (struct virtual_cluster){ .seed = seed, .nodes = nodes, .on_start = on_start };
    cluster.has_splits = true;
    settings_defaults(&cluster.settings);
    cluster.settings.cluster.minority_wait_ms = VIRTUAL_MINORITY_WAIT_MS;
    virtual_network = good_network;
    virtual_jobs = (struct virtual_jobs){ .run_min_us = 200000, .run_max_us = 1500000, .slots = 4 };
    virtual_sent = NULL;
    virtual_box_began = NULL;
    if (getenv("SCRIPT_LOG") != NULL) {
        virtual_play_log("sick");
    }
    virtual_cluster_start(&cluster);
    for (uint32_t i = 0; i < nodes; i++) {
        virtual_hosts[i].wall_off_us %= SECOND_US / 5;
        virtual_node_start(&virtual_hosts[i]);
    }
    await_cluster();
    duties_start();
    pass_seconds((uint32_t)virtual_between(5, 20));
}

uint32_t sick_end(void)
{
    const uint32_t executions = duties_stop();

    virtual_cluster_stop();
    return executions;
}
