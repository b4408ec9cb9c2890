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
    CRASHES_EXTRA_S = 30, /* a node steps back after five short lives */
    RUNNERS = 2,
    RESTART_S = 2, /* RestartSec of the service */
    SMALL_ROOM_BYTES = 150000,
    LARGE_OUTPUT_BYTES = 200000,
    ALL_PORTS = VIRTUAL_API | VIRTUAL_GOSSIP_UDP | VIRTUAL_GOSSIP_TCP,
};

static const struct virtual_network good_network = { .delay_max_us = 1000 };
static uint32_t members;  /* the hosts after them are runners, which few faults start */
static uint64_t began_us; /* of the present fault */
static bool is_lasting;
static struct lasting_figures figures;
static struct virtual_host *stalled; /* for good */
static unsigned faulty_hosts;        /* a bit for each host that may become unfit */

/* The host so many places after the faulty one. */
static struct virtual_host *get_host(const struct sick_episode *e, uint32_t after)
{
    REQUIRE(members != 0);
    return &virtual_hosts[(e->host + after) % members];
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

    for (uint32_t i = 0; i < members && p->code == s->code; i++) {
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
    for (uint32_t i = 0; i < members; i++) {
        check_problem(e, &virtual_hosts[i], code);
    }
}

static void pass_second(void)
{
    enum { AHEAD_US = 20 * SECOND_US }; /* its events must still happen when the world ends */

    if (stalled != NULL) {
        stalled->hung_until_us = virtual_now_us() + AHEAD_US;
    }
    pass_seconds(1);
}

static void watch_fault(uint32_t seconds, void (*pass)(void))
{
    if (is_lasting) {
        figures = lasting_watch(pass);
        return;
    }
    for (uint32_t i = 0; i < seconds; i++) {
        pass();
    }
}

static void hold_fault(const struct sick_episode *e)
{
    pass_seconds(e->seconds / 10);
    duties_submit_limited();
    watch_fault(e->seconds - e->seconds / 10, pass_second);
    duties_check_copies();
}

static void revise_job(struct virtual_host *h)
{
    virtual_check(duties_revise(h), "%s refuses a document", h->name);
}

static void await_revision(void)
{
    for (uint32_t i = 0, waited_s = 0; i < members; i++) {
        while (!duties_has_last_revision(&virtual_hosts[i])) {
            virtual_check(waited_s++ < SPREAD_MAX_S, "n%u lacks the job's last revision", i);
            pass_seconds(1);
        }
    }
}

static void await_cluster(void)
{
    for (struct virtual_host *h = virtual_hosts; h < virtual_hosts + members; h++) {
        SCRIPT_AWAIT(is_active(h) && roster_count_replica_nodes(h->node) == members);
        for (uint32_t i = 0; i < members; i++) {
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
}

static void mend_disk(const struct sick_episode *e)
{
    virtual_disk_set(get_host(e, 0), VIRTUAL_DISK_WORKS);
    virtual_node_fill_disk(get_host(e, 0), false);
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
    duties_excuses.waiting = duties_excuses.split = members == 2;
    hold_fault(e);
    check_problem_everywhere(e, PROBLEM_NODE_UNREACHABLE);
}

static void play_lost_datagrams(const struct sick_episode *e)
{
    duties_excuses.hosts = 0;
    for (uint32_t i = 0; i < (e->fault == SICK_UDP ? 1 : members); i++) {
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

    duties_excuses.timing = members == 1;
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
    if (members > 1) {
        check_problem_everywhere(e, PROBLEM_NODE_CLOCK);
    }
    revise_in_turn(e);
}

static void mend_clock(const struct sick_episode *e)
{
    get_host(e, 0)->wall_off_us -= e->step_s * SECOND_US;
    if (members == 1 && e->step_s > 0) {
        const uint64_t ahead_us = (uint64_t)e->step_s * SECOND_US;
        REQUIRE(duties_excuses.fired_len < ARRAY_LEN(duties_excuses.fired));
        duties_excuses.fired[duties_excuses.fired_len++] =
            (struct duties_period){ began_us + ahead_us, virtual_now_us() + ahead_us };
    }
}

static void play_late_network(const struct sick_episode *e)
{
    struct virtual_host *h = get_host(e, 0);

    duties_excuses.second_half = members == 2 && e->host == 0;
    duties_add_triggers(h);
    script_power_off(e->host);
    duties_withdraw_triggers(get_host(e, 1));
    duties_withdraw_runs();
    h->group = 1;
    virtual_node_start(h);
    hold_fault(e);
    check_problem(e, h, PROBLEM_NODE_CATCHING_UP);
    check_problem(e, get_host(e, 1), PROBLEM_NODE_MISSING);
}

static void mend_late_network(const struct sick_episode *e)
{
    get_host(e, 0)->group = 0;
}

static void play_stall(const struct sick_episode *e)
{
    struct virtual_host *h = get_host(e, 0);

    duties_excuses.second_half = members == 2 && e->host == 0;
    duties_add_triggers(h);
    h->hung_until_us = virtual_now_us() + (uint64_t)e->seconds * SECOND_US;
    stalled = is_lasting ? h : NULL;
    duties_withdraw_triggers(get_host(e, 1));
    hold_fault(e);
    stalled = NULL;
}

static void play_months(const struct sick_episode *e)
{
    duties_excuses.waiting = true;
    duties_add_triggers(get_host(e, 0));
    for (uint32_t i = 1; i <= members; i++) {
        struct virtual_host *h = get_host(e, i);
        if (i == members) {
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
    for (uint32_t i = 1; i < members; i++) {
        virtual_node_start(get_host(e, i));
    }
    hold_fault(e);
    for (uint32_t i = 1; i < members; i++) {
        check_problem(e, get_host(e, i), PROBLEM_NODE_MISSING);
    }
}

static void start_last_node(const struct sick_episode *e)
{
    virtual_node_start(get_host(e, 0));
}

static void pass_overloaded_second(void)
{
    for (struct virtual_host *h = virtual_hosts; h < virtual_hosts + members; h++) {
        h->hung_until_us = virtual_now_us() + virtual_between(0, SECOND_US * 9 / 10);
    }
    script_pass(1);
    check_healthy_nodes();
    for (struct virtual_host *h = virtual_hosts; h < virtual_hosts + members; h++) {
        virtual_check(!fitness_is_in_minority(h->node), "overload makes %s wait", h->name);
    }
}

static void play_overload(const struct sick_episode *e)
{
    duties_excuses.waiting = true;
    virtual_network = (struct virtual_network){ .delay_max_us = 100000,
                                                .late_permille = 30,
                                                .loss_permille = 30 };
    duties_submit_burst(60);
    for (uint32_t i = 0; i < members; i++) {
        virtual_hosts[i].disk_us = (uint64_t)(i == e->host ? 8 : 1) * SECOND_US;
    }
    watch_fault(e->seconds, pass_overloaded_second);
}

static void end_overload(const struct sick_episode *e)
{
    virtual_network = good_network;
    for (uint32_t i = 0; i < members; i++) {
        virtual_hosts[i].disk_us = virtual_hosts[members].disk_us;
    }
    pass_seconds(1);
}

static void play_pulled_cable(const struct sick_episode *e)
{
    virtual_split_begin(BIT(e->host));
    hold_fault(e);
    check_problem(e, get_host(e, 0), PROBLEM_NODE_CATCHING_UP);
    check_problem(e, get_host(e, 1), PROBLEM_NODE_MISSING);
}

static void plug_cable(const struct sick_episode *e)
{
    virtual_split_end();
}

static struct virtual_host *crashing;
static struct virtual_event crash_step;

static void crash_or_restart(struct virtual_event *ev)
{
    enum { LIFE_MIN_US = 300000, LIFE_MAX_US = 3 * SECOND_US };

    if (virtual_node_is_down(crashing)) {
        virtual_node_start(crashing);
        virtual_in(ev, NULL, virtual_between(LIFE_MIN_US, LIFE_MAX_US), crash_or_restart);
    } else {
        virtual_node_kill(crashing, false);
        virtual_in(ev, NULL, (uint64_t)RESTART_S * SECOND_US, crash_or_restart);
    }
}

static void play_crashes(const struct sick_episode *e)
{
    crashing = get_host(e, 0);
    duties_excuses.crashing = 1U << e->host;
    if (e->fault == SICK_CRASHES_MISSING) {
        script_power_off(get_host(e, 1)->i);
        duties_excuses.hosts |= 1U << get_host(e, 1)->i;
        duties_excuse_runs_without_replica();
    }
    /* The node's vote is missing between its lives. */
    duties_excuses.waiting = e->fault == SICK_CRASHES_MISSING && members <= 4;
    duties_excuses.second_half = members == 2 && e->host == 0;
    duties_excuses.extra_s = CRASHES_EXTRA_S;
    crash_step = (struct virtual_event){ .fn = NULL };
    crash_or_restart(&crash_step);
    hold_fault(e);
    virtual_cancel(&crash_step);
}

static void start_runners(void)
{
    for (struct virtual_host *h = virtual_hosts + members; h < virtual_hosts + virtual_hosts_len;
         h++) {
        h->is_runner = true;
        h->labels = DUTIES_RUNNER_LABEL;
        virtual_node_start(h);
        SCRIPT_AWAIT(is_active(h));
    }
}

static int print_large_output(const struct virtual_execution *x, struct str payload,
                              struct buf *output)
{
    static const char zeros[LARGE_OUTPUT_BYTES];

    if (x->host->is_runner && virtual_now_us() < began_us + (uint64_t)NAMED_MAX_S * SECOND_US) {
        INSIST(buf_add(output, zeros, sizeof zeros) == 0);
    }
    return 0;
}

/* No problem names this node, so all its runs have to end. */
static void play_small_disk(const struct sick_episode *e)
{
    duties_excuses.hosts = 0;
    duties_excuses.waiting = false;
    duties_excuses.small_disk = true;
    get_host(e, 0)->disk_room_bytes = SMALL_ROOM_BYTES;
    virtual_program = print_large_output;
    start_runners();
    duties_submit_for_runners(4);
    hold_fault(e);
    virtual_program = NULL;
}

static void play_unreached_runners(const struct sick_episode *e)
{
    start_runners();
    for (uint32_t i = members; i < virtual_hosts_len; i++) {
        virtual_hosts[i].firewall =
            (struct virtual_firewall){ .in = VIRTUAL_API, .peer = get_host(e, 0) };
    }
    duties_submit_for_runners(2);
    pass_seconds(NAMED_MAX_S);
    duties_submit_for_runners(2);
    hold_fault(e);
    check_problem_everywhere(e, PROBLEM_NODE_UNREACHABLE);
}

static const struct {
    const char *name;
    void (*play)(const struct sick_episode *e);
    uint32_t nodes_min;
    bool makes_unfit;
    void (*mend)(const struct sick_episode *e); /* besides opening the firewalls; may be NULL */
} faults[SICK_FAULTS] = {
    [SICK_DISK_FAILS] = { "disk-fails", play_disk, 1, true, mend_disk },
    [SICK_DISK_HANGS] = { "disk-hangs", play_disk, 1, true, mend_disk },
    [SICK_DISK_FULL] = { "disk-full", play_disk, 1, true, mend_disk },
    [SICK_API] = { "api", play_closed_port, 2, true, NULL },
    [SICK_FIREWALL] = { "firewall", play_closed_port, 2, true, NULL },
    [SICK_API_PAIR] = { "api-pair", play_closed_port, 2, true, NULL },
    [SICK_PAIR] = { "pair", play_closed_port, 3, true, NULL }, /* between two nodes it is a split */
    [SICK_UDP] = { "udp", play_lost_datagrams, 2, false, NULL },
    [SICK_NO_UDP] = { "no-udp", play_lost_datagrams, 2, false, NULL },
    [SICK_CLOCK] = { "clock", play_clock, 1, true, mend_clock },
    [SICK_CLOCK_BOOT] = { "clock-boot", play_clock, 1, true, mend_clock },
    [SICK_CLOCK_LATE] = { "clock-late", play_clock, 2, true, mend_clock },
    [SICK_LATE] = { "late", play_late_network, 2, false, mend_late_network },
    [SICK_STALL] = { "stall", play_stall, 2, false, NULL },
    [SICK_MONTHS] = { "months", play_months, 1, false, start_last_node },
    [SICK_OVERLOAD] = { "overload", play_overload, 1, false, end_overload },
    [SICK_CABLE] = { "cable", play_pulled_cable, 3, false, plug_cable },
    [SICK_CRASHES] = { "crashes", play_crashes, 2, true, NULL },
    [SICK_CRASHES_MISSING] = { "crashes-missing", play_crashes, 3, true, NULL },
    [SICK_SMALL_DISK] = { "small-disk", play_small_disk, 1, false, NULL },
    [SICK_RUNNERS] = { "runners", play_unreached_runners, 2, true, NULL },
};

const char *sick_fault_name(enum sick_fault fault)
{
    return faults[fault].name;
}

uint32_t sick_fault_nodes_min(enum sick_fault fault, bool lasts)
{
    /* In the end one of two nodes goes on alone, and a single node that stays off owes nothing. */
    const bool needs_more = lasts && (fault == SICK_LATE || fault == SICK_MONTHS);

    return faults[fault].nodes_min + (needs_more ? 1 : 0);
}

bool sick_fault_only_lasts(enum sick_fault fault)
{
    return fault >= SICK_CRASHES;
}

/* ---- the world ---- */

static void play_fault(const struct sick_episode *e)
{
    duties_prepare(get_host(e, 0));
    log_debug("the fault '%s' of n%u begins", faults[e->fault].name, e->host);
    duties_excuses.hosts = 1U << e->host;
    duties_excuses.waiting = members == 1;
    faulty_hosts = faults[e->fault].makes_unfit ? duties_excuses.hosts : 0;
    if (e->fault != SICK_CABLE) {
        virtual_split_note_other_fault((uint64_t)(is_lasting ? 2 * LASTING_S : e->seconds) *
                                       SECOND_US);
    }
    began_us = virtual_now_us();
    faults[e->fault].play(e);
}

struct lasting_figures sick_play_lasting(const struct sick_episode *e)
{
    struct sick_episode endless = *e;

    endless.seconds = SICK_LONG_S;
    is_lasting = true;
    play_fault(&endless);
    return figures;
}

void sick_play(const struct sick_episode *e)
{
    REQUIRE(!is_lasting && !sick_fault_only_lasts(e->fault));
    play_fault(e);
    if (faults[e->fault].mend != NULL) {
        faults[e->fault].mend(e);
    }
    log_debug("the fault ends");
    for (uint32_t i = 0; i < members; i++) {
        virtual_hosts[i].firewall = (struct virtual_firewall){ .in = 0 };
    }
    duties_excuses.hosts = 0;
    duties_excuses.waiting = duties_excuses.second_half = false;
    await_cluster();
    duties_settle();
    duties_excuses.extra_s = 0;
    await_cluster(); /* a node may become unfit just after its fault has ended */
    await_revision();
    duties_check_copies();
}

void sick_begin(uint64_t seed, uint32_t nodes)
{
    static struct virtual_cluster cluster;

    members = nodes;
    is_lasting = false;
    cluster = (struct virtual_cluster){ .seed = seed,
                                        .nodes = nodes + RUNNERS,
                                        .on_start = duties_watch_node };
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
    for (uint32_t i = 0; virtual_get_clock_skew_us() == 0 && i < virtual_hosts_len; i++) {
        virtual_hosts[i].wall_off_us %= SECOND_US / 5;
    }
    for (uint32_t i = 0; i < nodes; i++) {
        virtual_node_start(&virtual_hosts[i]);
    }
    await_cluster();
    duties_start(nodes);
    pass_seconds((uint32_t)virtual_between(5, 20));
}

uint32_t sick_end(void)
{
    const uint32_t executions = duties_stop();

    for (uint32_t i = 0; i < members; i++) {
        virtual_disk_set(&virtual_hosts[i], VIRTUAL_DISK_WORKS); /* or the node could not close */
    }
    virtual_cluster_stop();
    return executions;
}
