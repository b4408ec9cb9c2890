/* Claims of room: two nodes' cores, a stream of small runs, and a large run that must not starve.
 */
#include <errno.h>
#include <string.h>

#include "agent/runs/core/core.h"
#include "common/insist.h"
#include "tests/lib/cases.h"
#include "tests/lib/runs_case.h"

enum { STEP_MS = 100, SMALL_MS = 2000, LIVE_MAX = 32, ASKED_MAX = 64 };

/* Node 0 is "a" to the other one, node 1 is "b". Runs that say so fit only b. */
struct world {
    struct runs_case *node[2];
    struct {
        struct ulid id;
        uint64_t until_ms;
    } live[LIVE_MAX]; /* small runs of b */
    struct {
        unsigned node;
        struct ulid id;
    } asked[ASKED_MAX];
    size_t asked_len;
    bool capacity[2];
    bool cut;          /* a's messages do not reach b */
    unsigned messages; /* claims that a has sent */
    unsigned large_started;
};

static const struct route_fact is_b = { { "b", 1 }, { "true", 4 } };
static const struct facts_size size = {
    .slots = 64, .memory_bytes = 1000, .cpu_milli = 2000, .cpu_room_milli = 8000
};

static int setup(void **state)
{
    static struct world w;

    w = (struct world){ .node = { runs_case_new(1, 0), runs_case_new(1, 0) } };
    capacity_set(w.node[0]->room, &size, NULL, 0);
    capacity_set(w.node[1]->room, &size, &is_b, 1);
    w.node[0]->next = 200; /* other ids than b's */
    *state = &w;
    return 0;
}

static int teardown(void **state)
{
    struct world *w = *state;

    runs_case_free(w->node[0]);
    runs_case_free(w->node[1]);
    return 0;
}

#define TEST_WITH_FIXTURE(name) TEST_BETWEEN(name, setup, teardown)

static void note(struct world *w, unsigned n)
{
    const struct runs_effects *fx = &w->node[n]->fx;

    w->capacity[n] = w->capacity[n] || fx->capacity_freed;
    for (size_t i = 0; i < fx->jobs.n; i++) {
        if (fx->jobs.v[i].type == JOB_FX_PLACE) {
            assert_true(w->asked_len < ASKED_MAX);
            w->asked[w->asked_len].node = n;
            w->asked[w->asked_len++].id = fx->jobs.v[i].id;
        }
    }
}

static void step(struct world *w, unsigned n, struct runs_event ev)
{
    runs_case_step(w->node[n], ev);
    note(w, n);
}

static void place(struct world *w, unsigned n, struct ulid id)
{
    static const struct str only_b = { "b", 1 };
    struct runs_case *f = w->node[n];
    struct run run;

    assert_true(job_core_run(runs_core_get_queue(f->core), id, &run));
    struct runs_event ev = { .type = RUNS_EV_PLACE,
                             .job = { .id = id, .attempt = 1 },
                             .peer = { .name = "b" },
                             .request = { .memory_bytes = run.limits.memory_bytes,
                                          .cores_milli = run.limits.cores_milli,
                                          .require = &only_b,
                                          .require_len = 1 },
                             .image = { .warm = true } };
    step(w, n, ev);
    bool started = runs_case_effect(f, JOB_FX_LAUNCH) != NULL;
    while (f->fx.offer != NULL) {
        struct runs_event answer = ev;
        started = capacity_ask(w->node[1]->room, id, 1, &ev.request, f->now_ms) == CAPACITY_TAKEN;
        answer.type = RUNS_EV_OFFERED;
        answer.offered = started ? RUNS_OFFER_ACCEPTED : RUNS_OFFER_REFUSED;
        step(w, n, answer);
        if (!started) {
            ev.tries++;
            step(w, n, ev);
        }
    }
    for (size_t i = 0; started && run.job[0] == 's' && i < LIVE_MAX; i++) {
        if (w->live[i].until_ms == 0) {
            w->live[i].id = id;
            w->live[i].until_ms = f->now_ms + SMALL_MS;
            return;
        }
    }
    w->large_started += started ? 1 : 0;
}

/* Over the wire. */
static void send_claims(struct world *w)
{
    char peer[RUN_NODE_CAP];
    struct peer_capacity claim;

    while (runs_core_next_claim_to_send(w->node[0]->core, peer, &claim)) {
        AUTO_BUF struct buf text = BUF_INIT(PEER_MSG_MAX);
        w->messages++;
        peer_write_capacity_claim(&text, &claim);
        assert_int_equal(peer_parse_capacity_claim(buf_str(&text), &claim, NULL), 0);
        if (!w->cut) {
            step(w, 1, (struct runs_event){ .type = RUNS_EV_CLAIM, .claim = &claim });
            step(w, 0,
                 (struct runs_event){ .type = RUNS_EV_CLAIMED,
                                      .job = { .id = claim.id },
                                      .peer = { .name = peer },
                                      .ready = capacity_claim_ready(w->node[1]->room, claim.id) });
        }
    }
}

static void settle(struct world *w)
{
    do {
        while (w->asked_len != 0) {
            const unsigned n = w->asked[0].node;
            const struct ulid id = w->asked[0].id;
            memmove(w->asked, w->asked + 1, --w->asked_len * sizeof w->asked[0]);
            place(w, n, id);
        }
        send_claims(w);
        for (unsigned n = 0; n < 2; n++) {
            if (w->capacity[n]) {
                w->capacity[n] = false;
                step(w, n, (struct runs_event){ .job = { .type = JOB_EV_CAPACITY } });
            }
        }
    } while (w->asked_len != 0 || w->capacity[0] || w->capacity[1]);
}

static struct ulid submit(struct world *w, unsigned n, const char *job, uint64_t memory,
                          uint32_t cores, uint32_t priority)
{
    struct run run;

    run_init(&run, (struct ulid){ .b = { 0 } },
             (int64_t)w->node[n]->now_ms * 1000 + 1700000000000000);
    run_set_text(run.job, sizeof run.job, str_of(job));
    run.limits.memory_bytes = memory;
    run.limits.cores_milli = cores;
    run.policy.priority = priority;
    const struct ulid id = runs_case_submit_run(w->node[n], &run);
    note(w, n);
    settle(w);
    return id;
}

/* Time passes, and a small run comes to b every 700 ms. */
static void pass(struct world *w, uint64_t ms)
{
    for (; ms >= STEP_MS; ms -= STEP_MS) {
        const uint64_t now = w->node[1]->now_ms = w->node[0]->now_ms += STEP_MS;
        struct capacity_load load;
        for (size_t i = 0; i < LIVE_MAX; i++) {
            if (w->live[i].until_ms != 0 && w->live[i].until_ms <= now) {
                w->live[i].until_ms = 0;
                runs_case_end(w->node[1], w->live[i].id, JOB_EV_ENDED, 0);
                note(w, 1);
                w->capacity[1] = true;
            }
        }
        for (unsigned n = 0; n < 2; n++) {
            if (runs_core_get_deadline_ms(w->node[n]->core) <= now) {
                step(w, n, (struct runs_event){ .job = { .type = JOB_EV_TICK } });
            }
        }
        if (now % 700 == 0) {
            (void)submit(w, 1, "small", 200, 1000, 0);
        }
        capacity_load_of(w->node[1]->room, now, &load);
        step(w, 0,
             (struct runs_event){ .type = RUNS_EV_PEER,
                                  .peer = { .name = "b",
                                            .has = RUNS_PEER_HAS_LOAD | RUNS_PEER_HAS_FACTS,
                                            .size = size,
                                            .facts = &is_b,
                                            .facts_len = 1,
                                            .slots_free = load.slots_free,
                                            .cpu = load.cpu,
                                            .memory_free_bytes = load.memory_free_bytes } });
        settle(w);
    }
}

static size_t claims_at_b(const struct world *w)
{
    return capacity_claims(w->node[1]->room)->len;
}

TEST(a_large_run_claims_room_after_its_wait_wherever_it_comes_in)
{
    for (unsigned i = 0; i < 8; i++) {
        const uint32_t priority = (i & 2) != 0 ? 100 : 0;
        const uint64_t due_ms = priority == 0 ? RUNS_CLAIM_MS : RUNS_CLAIM_MS / 10;
        void *world;
        (void)setup(&world);
        struct world *w = world;
        pass(w, 3000);
        (void)submit(w, i & 1, "large", (i & 4) != 0 ? 900 : 10, (i & 4) != 0 ? 1000 : 7500,
                     priority);
        pass(w, due_ms - STEP_MS);
        assert_true(w->large_started == 0 && claims_at_b(w) == 0);
        pass(w, JOB_NO_ROOM_MS + 2 * SMALL_MS);
        assert_true(w->large_started == 1 && claims_at_b(w) == 0);
        (void)teardown(&world);
    }
}

/* A long run at b leaves no room for 900 bytes. */
static struct ulid claim_in_vain(struct world *w, unsigned n)
{
    const struct route_request held = { .memory_bytes = 200, .cores_milli = 1000 };
    assert_int_equal(capacity_hold_for(w->node[1]->room, (struct ulid){ .b = { 9 } }, 1, &held), 0);
    pass(w, 1000);
    const struct ulid id = submit(w, n, "large", 900, 1000, 100);
    pass(w, 6000);
    assert_int_equal(claims_at_b(w), 1);
    assert_true(capacity_slots_used(w->node[1]->room) == 1);
    return id;
}

TEST(a_claim_ends_with_a_cancel_or_a_pause)
{
    for (unsigned i = 0; i < 4; i++) {
        void *world;
        (void)setup(&world);
        struct world *w = world;
        const struct ulid id = claim_in_vain(w, i & 1);
        const struct job_event cancel = { .type = JOB_EV_CANCEL, .id = id, .token = 2 };
        const struct job_event pause = { .type = JOB_EV_PAUSE, .job = "large", .paused = true };
        step(w, i & 1, (struct runs_event){ .job = (i & 2) != 0 ? cancel : pause });
        settle(w);
        assert_int_equal(claims_at_b(w), 0);
        assert_true(capacity_slots_used(w->node[1]->room) > 1);
        (void)teardown(&world);
    }
}

TEST_WITH_FIXTURE(a_claim_lapses_without_its_owner_and_comes_back_with_it)
{
    struct world *w = *state;

    (void)claim_in_vain(w, 0);
    w->cut = true;
    pass(w, RUNS_CLAIM_LEASE_MS);
    assert_true(claims_at_b(w) == 0 && capacity_slots_used(w->node[1]->room) > 1);
    w->cut = false;
    pass(w, RUNS_CLAIM_RENEW_MS);
    assert_int_equal(claims_at_b(w), 1);
}

TEST_WITH_FIXTURE(the_older_of_two_claims_is_served_first)
{
    struct world *w = *state;
    const struct ulid older = claim_in_vain(w, 0);

    (void)submit(w, 1, "larger", 950, 1000, 100);
    pass(w, 3000);
    assert_true(capacity_release(w->node[1]->room, (struct ulid){ .b = { 9 } }, 1));
    pass(w, 1000);
    assert_int_equal(w->large_started, 1);
    assert_true(capacity_release(w->node[1]->room, older, 1));
    pass(w, 1000);
    assert_int_equal(w->large_started, 2);
}

static void tell(struct runs_case *f, const char *name, uint64_t memory_free)
{
    runs_case_step(f,
                   (struct runs_event){ .type = RUNS_EV_PEER,
                                        .peer = { .name = name,
                                                  .has = RUNS_PEER_HAS_LOAD | RUNS_PEER_HAS_FACTS,
                                                  .size = size,
                                                  .facts = &is_b,
                                                  .facts_len = 1,
                                                  .slots_free = 60,
                                                  .memory_free_bytes = memory_free } });
}

TEST_WITH_FIXTURE(a_claim_goes_where_least_is_missing_and_moves_on_when_it_is_not_served)
{
    struct runs_case *f = ((struct world *)*state)->node[0];
    char peer[RUN_NODE_CAP];
    char seen[8] = "";
    struct peer_capacity claim;

    tell(f, "x", 100);
    tell(f, "y", 800);
    const struct ulid id = runs_case_submit(f, 900);
    for (unsigned s = 0; s < 400; s++, f->now_ms += 1000) {
        runs_case_job(f, (struct job_event){ .type = JOB_EV_CAPACITY });
        runs_case_place(f, id, 900, "b");
        while (runs_core_next_claim_to_send(f->core, peer, &claim)) {
            const size_t n = strlen(seen);
            if (claim.lease_ms != 0 && (n == 0 || seen[n - 1] != peer[0]) && n + 1 < sizeof seen) {
                seen[n] = peer[0];
            }
        }
    }
    assert_string_equal(seen, "yxy"); /* after 10, 70 and 190 s; the next move is due after 430 */
}

/* ---- the node's side ---- */

static struct ulid id_of(unsigned i)
{
    return (struct ulid){ .b = { 7, [14] = (uint8_t)(i >> 8), [15] = (uint8_t)i } };
}

static enum capacity_answer ask(struct capacity *room, unsigned i, struct route_request req)
{
    return capacity_ask(room, id_of(i), 1, &req, 0);
}

TEST_WITH_FIXTURE(a_claim_that_waits_for_devices_keeps_only_devices)
{
    static const char inventory[] =
        "{\"disk\":{\"bytes\":1000},\"devices\":[{\"kind\":\"v.com/gpu\",\"names\":[\"a\"]},"
        "{\"kind\":\"v.com/gpu\",\"names\":[\"b\"]}]}";
    static const struct needs one = { .devices_len = 1, .devices = { { "v.com/gpu", 1, "" } } };
    static const struct peer_capacity both = { .id = { .b = { 7, [15] = 9 } },
                                               .lease_ms = 1,
                                               .memory_bytes = 900,
                                               .disk_bytes = 900,
                                               .devices_len = 1,
                                               .devices = { { "v.com/gpu", 2, "" } } };
    static struct facts facts;
    struct capacity *room = ((struct world *)*state)->node[1]->room;
    struct json_doc *doc = NULL;

    assert_int_equal(json_parse(inventory, strlen(inventory), NULL, &doc, NULL), 0);
    inventory_set(capacity_inventory(room), doc);
    inventory_facts(capacity_inventory(room), &facts);
    capacity_set(room, &size, facts.v, facts.len);
    assert_int_equal(ask(room, 1, (struct route_request){ .needs = &one }), CAPACITY_TAKEN);
    assert_int_equal(capacity_claim(room, &both, false, 0), 0);
    assert_int_equal(ask(room, 2, (struct route_request){ .needs = &one }), CAPACITY_BUSY);
    assert_int_equal(ask(room, 3, (struct route_request){ .disk_bytes = 200, .memory_bytes = 50 }),
                     CAPACITY_TAKEN);
    assert_true(capacity_release(room, id_of(1), 1));
    assert_false(capacity_claim_ready(room, both.id));
    assert_int_equal(ask(room, 4, (struct route_request){ .memory_bytes = 100 }), CAPACITY_BUSY);
    assert_int_equal(ask(room, 4, (struct route_request){ .disk_bytes = 10 }), CAPACITY_BUSY);
    assert_int_equal(ask(room, 4, (struct route_request){ .memory_bytes = 50 }), CAPACITY_TAKEN);
    assert_true(capacity_release(room, id_of(3), 1));
    assert_true(capacity_claim_ready(room, both.id));
}

TEST_WITH_FIXTURE(among_own_runs_of_one_size_a_claim_changes_nothing)
{
    struct capacity *room = ((struct world *)*state)->node[1]->room;
    const struct peer_capacity claim = { .id = id_of(9), .lease_ms = 1, .memory_bytes = 600 };

    assert_int_equal(ask(room, 1, (struct route_request){ .memory_bytes = 600 }), CAPACITY_TAKEN);
    assert_int_equal(capacity_claim(room, &claim, true, 0), 0);
    assert_true(capacity_release(room, id_of(1), 1));
    assert_int_equal(ask(room, 2, (struct route_request){ .memory_bytes = 600 }), CAPACITY_TAKEN);
}

TEST_WITH_FIXTURE(a_full_table_keeps_the_oldest_claims)
{
    struct capacity *room = ((struct world *)*state)->node[1]->room;
    struct peer_capacity claim = { .lease_ms = 1 };

    for (unsigned i = 0; i <= CAPACITY_CLAIMS_MAX + 1; i++) {
        claim.id = id_of(i);
        claim.since_us = i <= CAPACITY_CLAIMS_MAX ? (int64_t)i : -1;
        assert_int_equal(capacity_claim(room, &claim, false, 0),
                         i < CAPACITY_CLAIMS_MAX ? 0 : -ENOBUFS);
    }
    assert_true(capacity_claims_counts(capacity_claims(room), id_of(CAPACITY_CLAIMS_MAX + 1)));
    assert_false(capacity_claims_counts(capacity_claims(room), id_of(CAPACITY_CLAIMS_MAX - 1)));
}

TEST(a_malformed_claim_is_refused)
{
#define HEAD \
    "{\"id\":\"01ARZ3NDEKTSV4RRFFQ69G5FAV\",\"since_us\":1,\"disk_bytes\":0,\"cores_milli\":1,"
    static const char *const bad[] = {
        "[]",
        "{}",
        HEAD "\"lease_ms\":10001,\"memory_bytes\":1}",
        HEAD "\"lease_ms\":1,\"memory_bytes\":-1}",
        HEAD "\"lease_ms\":1,\"memory_bytes\":1,\"devices\":[7]}",
        HEAD
        "\"lease_ms\":1,\"memory_bytes\":1,\"devices\":[{\"kind\":\"x\",\"count\":1,\"names\":\"\"}]}",
    };
    struct peer_capacity claim;

    assert_int_equal(
        peer_parse_capacity_claim(STR(HEAD "\"lease_ms\":1,\"memory_bytes\":1}"), &claim, NULL), 0);
    for (size_t i = 0; i < ARRAY_LEN(bad); i++) {
        assert_int_equal(peer_parse_capacity_claim(str_of(bad[i]), &claim, NULL), -EINVAL);
    }
}
