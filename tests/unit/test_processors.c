/* Processors as room: what a node holds of them, tells of them, and believes of its peers'. */
#include <string.h>

#include "agent/cluster/peer_msg.h"
#include "agent/cluster/rows.h"
#include "agent/runs/core/core.h"
#include "tests/lib/cases.h"
#include "tests/lib/runs_case.h"

static const struct facts_size two_cpus = {
    .slots = 64, .memory_bytes = 1000, .cpu_milli = 2000, .cpu_room_milli = 8000
};

static int setup(void **state)
{
    struct runs_case *f = runs_case_new(1, 0);

    capacity_set(f->room, &two_cpus, NULL, 0);
    *state = f;
    return 0;
}

static int teardown(void **state)
{
    runs_case_free(*state);
    return 0;
}

#define TEST_WITH_FIXTURE(name) TEST_BETWEEN(name, setup, teardown)

static struct ulid guest(unsigned i)
{
    return (struct ulid){ .b = { 9, [15] = (uint8_t)i } };
}

/* How many runs of so many cores the room takes. 8 of its slots are kept for short runs. */
static unsigned fill(struct capacity *room, unsigned first, uint32_t cores_milli)
{
    const struct route_request req = { .memory_bytes = 1, .cores_milli = cores_milli };
    unsigned n = 0;

    while (capacity_ask(room, guest(first + n), 1, &req, 0) == CAPACITY_TAKEN) {
        n++;
    }
    return n;
}

TEST_WITH_FIXTURE(a_node_takes_as_many_runs_as_their_cores_allow)
{
    struct runs_case *f = *state;
    static const struct {
        uint32_t cores_milli;
        unsigned runs, slots;
    } cases[] = { { 0, 8, 8 },     { 1000, 8, 8 }, { 3000, 2, 4 },
                  { 250, 32, 32 }, { 10, 56, 63 }, { 64000, 1, 1 } };

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        assert_int_equal(fill(f->room, 0, cases[i].cores_milli), cases[i].runs);
        assert_int_equal(capacity_slots(f->room), cases[i].slots);
        for (unsigned k = 0; k < cases[i].runs; k++) {
            assert_true(capacity_release(f->room, guest(k), 1));
        }
        assert_int_equal(capacity_cpu_held(f->room), 0);
        assert_int_equal(capacity_slots(f->room), 8);
    }
    capacity_set(f->room,
                 &(struct facts_size){ .slots = 20, .memory_bytes = 1000, .cpu_milli = 2000 }, NULL,
                 0);
    assert_int_equal(fill(f->room, 0, 2000), 20); /* node.slots is the only bound */
}

TEST_WITH_FIXTURE(slots_without_a_processor_are_sent_separately)
{
    struct runs_case *f = *state;
    AUTO_BUF struct buf out = BUF_INIT(ROW_LOAD_BYTES);
    static struct row_capability is;
    struct capacity_load load;
    struct row_load row;
    struct peer_answer answer;

    const struct route_request held = { .memory_bytes = 1, .cores_milli = 5500 };
    assert_int_equal(capacity_hold_for(f->room, guest(1), 1, &held), 0);
    capacity_load_of(f->room, 0, &load);
    row_write_node_load(&out, &(struct row_load){ .slots_free = load.slots_free, .cpu = load.cpu });
    assert_non_null(strstr(buf_cstr(&out), "\"free\":2,"));
    assert_int_equal(row_parse_node_load(buf_str(&out), &row, NULL), 0);
    assert_true(row.slots_free == 55 && row.cpu.held_milli == 5500);

    buf_reset(&out);
    peer_answer_write(&out,
                      &(struct peer_answer){ .slots_free = load.slots_free, .cpu = load.cpu });
    assert_non_null(strstr(buf_cstr(&out), "\"slots_free\":2,"));
    assert_int_equal(peer_answer_parse(buf_str(&out), &answer, NULL), 0);
    assert_true(answer.slots_free == 55 && answer.cpu.held_milli == 5500);

    buf_reset(&out);
    is.size = two_cpus;
    row_capability_write(&out, &is);
    assert_non_null(strstr(buf_cstr(&out), "\"slots\":8,"));
    assert_int_equal(row_capability_parse(buf_str(&out), &is, NULL), 0);
    assert_true(is.size.slots == 64 && is.size.cpu_room_milli == 8000);
    row_capability_release(&is);
}

static void peer(struct runs_case *f, const char *name, struct facts_size size, unsigned slots_free,
                 struct facts_cpu cpu)
{
    runs_case_step(f,
                   (struct runs_event){ .type = RUNS_EV_PEER,
                                        .peer = { .name = name,
                                                  .has = RUNS_PEER_HAS_LOAD | RUNS_PEER_HAS_FACTS,
                                                  .size = size,
                                                  .slots_free = slots_free,
                                                  .cpu = cpu,
                                                  .memory_free_bytes = 1000 } });
}

static struct ulid place(struct runs_case *f, uint32_t cores_milli)
{
    struct run run;

    run_init(&run, guest(0), 1700000000000000);
    run.limits.memory_bytes = 1;
    run.limits.cores_milli = cores_milli;
    const struct ulid id = runs_case_submit_run(f, &run);
    runs_case_step(
        f, (struct runs_event){ .type = RUNS_EV_PLACE,
                                .job = { .id = id, .attempt = 1 },
                                .request = { .memory_bytes = 1, .cores_milli = cores_milli },
                                .image = { .warm = true, .here = true } });
    return id;
}

TEST_WITH_FIXTURE(the_owner_counts_the_cores_that_it_sends_to_a_peer)
{
    struct runs_case *f = *state;
    const struct job_result done = { .reason = RUN_REASON_EXIT };

    assert_int_equal(fill(f->room, 0, 0), 8);
    peer(f, "n2", two_cpus, 60, (struct facts_cpu){ .held_milli = 4000 });
    const struct ulid id = place(f, 3000);
    assert_string_equal(f->fx.offer, "n2");
    runs_case_step(f, (struct runs_event){ .type = RUNS_EV_OFFERED,
                                           .job = { .id = id, .attempt = 1 },
                                           .peer = { .name = "n2" },
                                           .offered = RUNS_OFFER_ACCEPTED });
    (void)place(f, 3000);
    assert_int_equal(f->fx.candidates[1].cpu_held_milli, 7000);
    assert_null(f->fx.offer);
    runs_case_job(f, (struct job_event){ .type = JOB_EV_ENDED,
                                         .id = id,
                                         .attempt = 1,
                                         .node = "n2",
                                         .elsewhere = true,
                                         .result = &done });
    struct runs_peer known;
    assert_true(runs_core_get_peer_state(f->core, STR("n2"), &known));
    assert_int_equal(known.cpu.held_milli, 4000);
}

TEST_WITH_FIXTURE(least_loaded_compares_processors_with_slots)
{
    struct runs_case *f = *state;

    runs_core_set_policy(f->core, ROUTE_LEAST_LOADED);
    const struct route_request held = { .memory_bytes = 1, .cores_milli = 6000 };
    assert_int_equal(capacity_hold_for(f->room, guest(1), 1, &held), 0);
    peer(f, "n2", (struct facts_size){ .slots = 8, .memory_bytes = 1000, .cpu_milli = 2000 }, 4,
         (struct facts_cpu){ .held_milli = 4000 });
    (void)place(f, 0);
    assert_string_equal(f->fx.offer, "n2");
}
