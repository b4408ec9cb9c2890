/* Pools on whole nodes: orders, a change of the coordinator, and runs that wait for a pool. */
#include "agent/cluster/uv_roster.h"
#include "agent/runs/pools/uv_pools_internal.h"
#include "tests/lib/scenario.h"
#include "tests/lib/seed.h"
#include "tests/lib/virtual_script.h"

#define IN_POOL ",\"require\":[\"pool=spot\"]"
#define IN_ANY_POOL ",\"require\":[\"pool in (spot, dear)\"]"

enum { ORDER_TIMEOUT_S = 600, FULL_MEMBERS = 3 };

struct response {
    bool has_come;
    enum answer_code code;
    char text[2048];
};

static struct node *get_node(size_t host)
{
    return virtual_hosts[host].node;
}

static void keep_response(void *arg, const struct answer_error *error, struct str text)
{
    struct response *r = arg;

    r->has_come = true;
    r->code = error != NULL ? error->code : ANSWER_OK;
    (void)str_copy(r->text, sizeof r->text, error != NULL ? STR("{}") : text);
}

static size_t find_coordinator(void)
{
    size_t host = 0;

    while (host < FULL_MEMBERS && (virtual_node_is_down(&virtual_hosts[host]) ||
                                   !runs_is_pool_coordinator(get_node(host)))) {
        host++;
    }
    return host;
}

static struct node *await_coordinator(void)
{
    SCRIPT_AWAIT(find_coordinator() < FULL_MEMBERS);
    return get_node(find_coordinator());
}

static void set_maximum(const char *pool, const char *document)
{
    struct response r = { .has_come = false };

    runs_set_pool_maximum(get_node(0), pool, str_of(document), keep_response, &r);
    SCRIPT_AWAIT(r.has_come);
    assert_int_equal(r.code, ANSWER_OK);
}

static uint64_t read_number(const struct response *r, const char *key)
{
    AUTO_JSON struct json_doc *doc = NULL;

    assert_int_equal(r->code, ANSWER_OK);
    assert_int_equal(json_parse(r->text, strlen(r->text), NULL, &doc, NULL), 0);
    return json_count(json_root(doc), key);
}

/* Two scalers ask at once. Returns how many machines they are told to start. */
static uint64_t order_machines(const char *pool)
{
    struct response r[2] = { { .has_come = false } };
    struct node *n = await_coordinator();

    runs_order_machines(n, pool, keep_response, &r[0]);
    runs_order_machines(n, pool, keep_response, &r[1]);
    SCRIPT_AWAIT(r[0].has_come && r[1].has_come);
    return read_number(&r[0], "machines") + read_number(&r[1], "machines");
}

static const struct runs_pool *get_pool(size_t host)
{
    return runs_pools_find(get_node(host), STR("spot"));
}

static unsigned count_ordered(size_t host)
{
    return runs_orders_count_machines(&get_pool(host)->orders);
}

struct problem_count {
    enum problem_code code;
    unsigned count;
};

static char problem_detail[512]; /* of the problem that was counted last */

static void count_problem(void *arg, const struct problem *p)
{
    struct problem_count *c = arg;

    if (p->code == c->code) {
        c->count++;
        (void)str_copy(problem_detail, sizeof problem_detail, str_of(p->detail));
    }
}

static unsigned count_problems(size_t host, enum problem_code code)
{
    struct problem_count c = { .code = code };

    runs_report_pool_problems(get_node(host), &(struct problem_sink){ count_problem, &c, 0 });
    return c.count;
}

static void begin_cluster(const char *document, const char *maximum)
{
    script_begin(&(struct script_cluster){
        .seed = test_seed("pools"), .nodes = FULL_MEMBERS, .replicas = 2 });
    set_maximum("spot", maximum);
    script_apply(0, document);
    script_pass(5);
}

static void submit_runs(size_t host, unsigned runs)
{
    for (unsigned i = 0; i < runs; i++) {
        (void)script_accept(host, "");
    }
}

SCENARIO(orders_count_against_the_maximum_across_a_change_of_the_coordinator)
{
    begin_cluster(IN_POOL, "{\"maximum\":2}");
    const size_t first = find_coordinator();
    const size_t owner = (first + 1) % FULL_MEMBERS;
    submit_runs(owner, 40);
    assert_int_equal(order_machines("spot"), 1);
    script_power_off(first);
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[first]));
    assert_int_equal(order_machines("spot"), 0);
    assert_int_equal(count_ordered(owner), 1);
    virtual_node_start(&virtual_hosts[first]);
    SCRIPT_AWAIT(find_coordinator() == first);
    script_start_runner(3, "pool=spot");
    SCRIPT_AWAIT(count_ordered(owner) == 0);
    script_pass(5);
    assert_int_equal(order_machines("spot"), 1);
    assert_int_equal(order_machines("spot"), 0);
    script_start_runner(4, "pool=spot");
    script_pass(30);
    assert_int_equal(order_machines("spot"), 0);
    assert_int_equal(count_ordered(owner) + count_problems(owner, PROBLEM_POOL_LATE), 0);
    assert_int_equal(get_pool(owner)->decision.wanted, 2);
    virtual_cluster_stop();
}

SCENARIO(a_runner_that_restarts_settles_no_second_order)
{
    begin_cluster(IN_POOL, "{\"maximum\":2}");
    submit_runs(0, 40);
    assert_int_equal(order_machines("spot"), 1);
    script_start_runner(3, "pool=spot");
    script_pass(5);
    assert_int_equal(order_machines("spot"), 1);
    virtual_node_kill(&virtual_hosts[3], false);
    script_pass(30);
    assert_int_equal(get_pool(0)->decision.machines, 0);
    script_start_runner(3, "pool=spot");
    script_pass(10);
    assert_int_equal(get_pool(0)->decision.machines, 1);
    assert_int_equal(count_ordered(0), 1);
    assert_int_equal(order_machines("spot"), 0);
    virtual_cluster_stop();
}

SCENARIO(a_runner_behind_a_closed_port_counts_against_the_maximum)
{
    begin_cluster(IN_POOL, "{\"maximum\":1}");
    submit_runs(0, 40);
    assert_int_equal(order_machines("spot"), 1);
    virtual_hosts[3].firewall.in = VIRTUAL_API;
    virtual_hosts[3].is_runner = true;
    virtual_hosts[3].labels = "pool=spot";
    virtual_node_start(&virtual_hosts[3]);
    script_pass(60);
    assert_true(member_find(get_node(0), STR("n3"))->is_cut_off);
    assert_int_equal(order_machines("spot"), 0);
    assert_int_equal(get_pool(0)->decision.machines, 1);
    virtual_cluster_stop();
}

SCENARIO(the_demand_of_a_pool_that_delivers_nothing_goes_to_the_next_pool)
{
    struct response r = { .has_come = false };

    begin_cluster(IN_ANY_POOL, "{\"maximum\":5}");
    submit_runs(1, 1);
    assert_int_equal(order_machines("spot"), 1);
    script_pass(ORDER_TIMEOUT_S - 10);
    assert_int_equal(count_problems(2, PROBLEM_POOL_LATE), 0);
    script_pass(10);
    assert_int_equal(count_problems(2, PROBLEM_POOL_LATE), 1);
    SCRIPT_AWAIT(count_ordered(2) == 0);
    set_maximum("dear", "{\"maximum\":5}");
    assert_int_equal(order_machines("spot"), 0);
    assert_int_equal(order_machines("dear"), 1);
    runs_clear_orders(await_coordinator(), "spot", keep_response, &r);
    SCRIPT_AWAIT(r.has_come);
    assert_int_equal(r.code, ANSWER_OK);
    assert_int_equal(count_problems(2, PROBLEM_POOL_LATE), 0);
    virtual_cluster_stop();
}

/* ---- faults that last ---- */

enum { RUNNER = 3, SHORT_TIMEOUT_S = 60 };

static void begin_with_waiting_run(void)
{
    script_begin(&(struct script_cluster){ .seed = test_seed("pools"), .nodes = 1, .replicas = 2 });
    script_set_order_timeout(SHORT_TIMEOUT_S);
    set_maximum("spot", "{\"maximum\":5}");
    script_apply(0, IN_POOL);
    submit_runs(0, 1);
}

/* A scaler asks for 20 timeouts, and `deliver` plays the cloud. Returns the ordered machines. */
static uint64_t play_scaler(void (*deliver)(void))
{
    const uint64_t end_us = virtual_now_us() + UINT64_C(20) * SHORT_TIMEOUT_S * 1000000;
    uint64_t ordered = 0;

    while (virtual_now_us() < end_us) {
        const uint64_t machines = order_machines("spot");
        ordered += machines;
        if (machines != 0 && deliver != NULL) {
            deliver();
        }
        script_pass(5);
    }
    return ordered;
}

static void expect_problem_and_recovery(const char *cause)
{
    assert_int_equal(count_problems(0, PROBLEM_POOL_LATE), 1);
    assert_non_null(strstr(problem_detail, cause));
    for (unsigned s = 0; count_ordered(0) == 0 && order_machines("spot") == 0; s += 5) {
        assert_true(s <= RUNS_ORDERS_PAUSE_MAX * SHORT_TIMEOUT_S);
        script_pass(5);
    }
    script_start_runner(RUNNER + 1, "pool=spot");
    SCRIPT_AWAIT(script_seen.starts == 1);
    script_pass(10);
    assert_int_equal(count_problems(0, PROBLEM_POOL_LATE), 0);
    virtual_cluster_stop();
}

SCENARIO(machines_that_never_come_are_ordered_again_at_a_falling_rate)
{
    begin_with_waiting_run();
    assert_int_equal(play_scaler(NULL), 5); /* after 0, 2, 5, 10 and 17 timeouts */
    expect_problem_and_recovery("has not joined");
}

static void fail_program(void)
{
    struct response r = { .has_come = false };

    runs_fail_order(get_node(0), "spot", get_pool(0)->orders.v[0].at_ms, keep_response, &r);
    SCRIPT_AWAIT(r.has_come);
}

SCENARIO(a_program_that_always_fails_is_run_again_at_a_falling_rate)
{
    begin_with_waiting_run();
    assert_in_range(play_scaler(fail_program), 5, 6); /* after 0, 1, 3, 7, 13 and 19 timeouts */
    SCRIPT_AWAIT(count_ordered(0) == 0);
    expect_problem_and_recovery("program has failed");
}

static void deliver_machine_with_closed_port(void)
{
    struct virtual_host *h = &virtual_hosts[RUNNER];

    h->firewall.in = VIRTUAL_API;
    h->is_runner = true;
    h->labels = "pool=spot";
    virtual_node_start(h);
    script_pass(30);
    script_power_off(RUNNER);
    virtual_node_lose_disk(h);
}

SCENARIO(unfit_machines_are_ordered_at_a_falling_rate)
{
    begin_with_waiting_run();
    assert_in_range(play_scaler(deliver_machine_with_closed_port), 4, 6);
    expect_problem_and_recovery("was unfit (unreachable)");
}

SCENARIO(a_run_waits_for_an_unfit_runner_outside_any_pool)
{
    script_begin(&(struct script_cluster){ .seed = test_seed("pools"), .nodes = 1, .replicas = 2 });
    script_apply(0, ",\"require\":[\"kind=special\"]");
    script_start_runner(RUNNER, "kind=special");
    virtual_hosts[RUNNER].firewall.in = VIRTUAL_API;
    submit_runs(0, 1); /* its offer shows the fault */
    script_pass(120);
    assert_true(member_find(get_node(0), str_of(virtual_hosts[RUNNER].name))->is_cut_off);
    submit_runs(0, 1);
    script_pass(120);
    virtual_hosts[RUNNER].firewall.in = 0;
    SCRIPT_AWAIT(script_seen.starts == 2);
    virtual_cluster_stop();
}

SCENARIO(a_pool_above_its_maximum_frees_a_runner_although_runs_wait)
{
    script_begin(&(struct script_cluster){ .seed = test_seed("pools"), .nodes = 1, .replicas = 2 });
    script_set_leave_when_idle(3600);
    set_maximum("spot", "{\"maximum\":1}");
    script_apply(0, IN_POOL);
    script_start_runner(RUNNER, "pool=spot");
    script_start_runner(RUNNER + 1, "pool=spot");
    script_pass(10);
    submit_runs(0, 40);
    script_pass(60);
    const unsigned on_one = script_seen.starts;
    assert_true(on_one != 0);
    assert_true(list_empty(&virtual_hosts[RUNNER].boxes) !=
                list_empty(&virtual_hosts[RUNNER + 1].boxes));
    set_maximum("spot", "{\"maximum\":2}");
    SCRIPT_AWAIT(script_seen.starts == 2 * on_one);
    virtual_cluster_stop();
}

enum { DEAR = 1, CHEAP = 2, RUN_S = 10 };

/* Runs one run on the only runner. No run waits meanwhile. */
static void run_on_runner(size_t host)
{
    const unsigned starts = script_seen.starts;

    submit_runs(0, 1);
    SCRIPT_AWAIT(script_seen.starts > starts);
    script_pass(RUN_S);
    script_finish(host);
    script_pass(1);
}

/* A run costs four times as much in the pool `dear`. Ends with
 * one long run on the dear runner, and with that runner replaced. */
static struct run replace_dear_runner(void)
{
    script_begin(&(struct script_cluster){ .seed = test_seed("pools"), .nodes = 1, .replicas = 2 });
    script_set_leave_when_idle(3600);
    set_maximum("spot", "{\"maximum\":1}");
    set_maximum("dear", "{\"maximum\":1}");
    virtual_hosts[DEAR].price_milli = 4000;
    virtual_hosts[CHEAP].price_milli = virtual_hosts[CHEAP + 1].price_milli = 1000;
    script_apply(0, IN_ANY_POOL);
    script_start_runner(CHEAP + 1, "pool=spot");
    SCRIPT_AWAIT(get_pool(0)->machine != NULL);
    /* A pool is measured by runs on its kind of machine. The owner notes the kind of a row's node
     * when it places the next run. */
    run_on_runner(CHEAP + 1);
    run_on_runner(CHEAP + 1);
    virtual_node_hand_over(&virtual_hosts[CHEAP + 1]);
    SCRIPT_AWAIT(get_pool(0)->decision.machines == 0);
    script_start_runner(DEAR, "pool=dear");
    run_on_runner(DEAR);
    assert_int_equal(order_machines("spot"), 0);
    for (int i = 0; i < 200 && get_pool(0)->decision.wanted == 0; i++) {
        run_on_runner(DEAR);
    }
    assert_int_equal(order_machines("spot"), 1);
    const struct run last = script_accept(0, "");
    script_pass(60);
    assert_int_equal(order_machines("spot"), 0);
    assert_false(runs_is_excess_runner(get_node(0), virtual_hosts[DEAR].name));
    script_start_runner(CHEAP, "pool=spot");
    SCRIPT_AWAIT(runs_is_replaced_runner(get_node(0), virtual_hosts[DEAR].name));
    script_pass(2); /* placement reads the decision at its next tick */
    return last;
}

SCENARIO(a_dear_runner_is_replaced_although_nothing_waits_and_leaves_when_its_run_has_ended)
{
    const struct run last = replace_dear_runner();

    submit_runs(0, 20);
    script_pass(300);
    assert_int_equal(virtual_boxes_len(&virtual_hosts[DEAR], true), 1);
    assert_true(virtual_boxes_len(&virtual_hosts[CHEAP], true) != 0);
    script_finish(DEAR);
    SCRIPT_AWAIT(virtual_hosts[DEAR].has_left);
    assert_int_equal(script_record(0, last.id).state, RUN_SUCCEEDED);
    assert_int_equal(script_record(0, last.id).attempt, 1);
    virtual_cluster_stop();
}

SCENARIO(a_replaced_runner_takes_a_run_that_fits_no_other_machine)
{
    (void)replace_dear_runner();
    script_apply(0, ",\"require\":[\"pool=dear\"]");
    submit_runs(0, 1);
    SCRIPT_AWAIT(virtual_boxes_len(&virtual_hosts[DEAR], true) == 2);
    virtual_cluster_stop();
}

SCENARIO(machines_that_nobody_orders_are_a_problem)
{
    begin_cluster(IN_POOL, "{\"maximum\":5}");
    script_pass(ORDER_TIMEOUT_S);
    submit_runs(1, 1);
    script_pass(ORDER_TIMEOUT_S - 10);
    assert_int_equal(count_problems(2, PROBLEM_POOL_UNSERVED), 0);
    script_pass(20);
    assert_int_equal(count_problems(2, PROBLEM_POOL_UNSERVED), 1);
    assert_int_equal(order_machines("spot"), 1);
    script_pass(5);
    assert_int_equal(count_problems(2, PROBLEM_POOL_UNSERVED), 0);
    virtual_cluster_stop();
}

SCENARIO(a_silent_owner_lowers_no_wanted_number)
{
    struct response r = { .has_come = false };

    begin_cluster(IN_POOL, "{\"maximum\":5}");
    const size_t coordinator = find_coordinator();
    const size_t owner = (coordinator + 1) % FULL_MEMBERS;
    submit_runs(owner, 3);
    SCRIPT_AWAIT(get_pool(coordinator)->decision.wanted == 1);
    script_intercept(coordinator, owner, "work", VIRTUAL_HELD);
    runs_list_pools(get_node(coordinator), keep_response, &r);
    SCRIPT_AWAIT(r.has_come);
    script_pass(10);
    r.has_come = false;
    runs_list_pools(get_node(coordinator), keep_response, &r);
    SCRIPT_AWAIT(r.has_come);
    assert_non_null(strstr(r.text, "\"partial\":["));
    assert_non_null(strstr(r.text, "\"wanted\":1"));
    script_power_off(owner);
    for (unsigned s = 0; s < 60; s++) {
        script_pass(1);
        assert_int_equal(get_pool(coordinator)->decision.wanted, 1);
    }
    virtual_cluster_stop();
}

SCENARIO(a_starting_coordinator_waits_for_the_machines_that_it_had)
{
    script_begin(&(struct script_cluster){ .seed = test_seed("pools"), .nodes = 1, .replicas = 2 });
    set_maximum("spot", "{\"maximum\":1}");
    script_apply(0, IN_POOL);
    script_start_runner(3, "pool=spot");
    submit_runs(0, 1);
    SCRIPT_AWAIT(script_seen.starts == 1);
    script_pass(5);
    virtual_hosts[3].group = 1;
    virtual_node_kill(&virtual_hosts[0], false);
    SCRIPT_AWAIT(virtual_node_is_down(&virtual_hosts[0]));
    virtual_node_start(&virtual_hosts[0]);
    assert_int_equal(order_machines("spot"), 0);
    assert_int_equal(get_pool(0)->decision.wanted, 1);
    assert_int_equal(get_pool(0)->decision.machines, 1);
    virtual_hosts[3].group = 0;
    virtual_cluster_stop();
}

SCENARIO(a_run_waits_for_an_empty_pool_until_the_pool_is_removed)
{
    struct response r = { .has_come = false };

    begin_cluster(",\"require\":[\"gpu=yes\"]", "{\"maximum\":0}");
    script_start_runner(3, "pool=spot,gpu=yes");
    script_pass(5);
    assert_true(runs_is_surplus_runner(get_node(1), virtual_hosts[3].name));
    script_power_off(3);
    script_pass(120);
    const struct ulid id = script_accept(0, "").id;
    script_pass(ORDER_TIMEOUT_S - 10);
    assert_int_equal(count_problems(1, PROBLEM_POOL_UNSERVED), 0);
    script_pass(60);
    assert_int_equal(count_problems(1, PROBLEM_POOL_UNSERVED), 1);
    assert_int_equal(script_record(0, id).state, RUN_QUEUED);
    assert_int_equal(order_machines("spot"), 0);
    runs_remove_pool(await_coordinator(), "spot", keep_response, &r);
    SCRIPT_AWAIT(script_record(0, id).reason == RUN_REASON_NO_MATCH);
    assert_null(get_pool(1));
    virtual_cluster_stop();
}

SCENARIO(runs_beyond_their_concurrency_want_no_machine)
{
    begin_cluster(IN_POOL ",\"concurrency\":1", "{\"maximum\":5}");
    submit_runs(0, 40);
    SCRIPT_AWAIT(get_pool(0)->decision.wanted == 1);
    script_start_runner(3, "pool=spot");
    SCRIPT_AWAIT(script_seen.starts == 1);
    script_pass(10);
    assert_int_equal(order_machines("spot"), 0);
    assert_int_equal(get_pool(0)->decision.wanted, 1);
    virtual_cluster_stop();
}

SCENARIO(a_cluster_without_pools_sends_no_request_about_them)
{
    script_begin(&(struct script_cluster){
        .seed = test_seed("pools"), .nodes = FULL_MEMBERS, .replicas = 2 });
    for (size_t i = 0; i < (size_t)FULL_MEMBERS * FULL_MEMBERS; i++) {
        script_intercept(i / FULL_MEMBERS, i % FULL_MEMBERS, "work", VIRTUAL_RESET);
    }
    script_start_runner(3, NULL);
    script_pass(60);
    assert_int_equal(script_seen.requests, 0);
    set_maximum("spot", "{\"maximum\":1}");
    SCRIPT_AWAIT(script_seen.requests != 0);
    virtual_cluster_stop();
}
