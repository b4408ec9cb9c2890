/* A batch of runs that wait for a simulated disk, on one node: the real admission and gauge, beside
 * the best fixed number of runs at a time. */
#include <math.h>
#include <string.h>

#include "agent/cluster/rows.h"
#include "agent/executor/capacity_internal.h"
#include "agent/routing/disk_time.h"
#include "tests/lib/cases.h"
#include "tests/lib/recounts.h"

enum { STEP_US = 50000, SECOND_US = 1000000, RUNS_MAX = 512, BYTES_PER_US = 200 };

struct batch {
    unsigned processors, runs, jobs;
    double ways;     /* of the disk; 0: the runs wait for something that is no disk */
    bool commits;    /* the runs wait for small writes, which they all share */
    bool is_gradual; /* the disk approaches its ways slowly, as a real SSD does */
    double before_us, read_us, after_us; /* a run alone: it sleeps, reads and sleeps */
    bool is_known;
    uint64_t timeout_ms;
};

struct outcome {
    double last_us, longest_us;
    unsigned first_wave;
};

struct sim {
    struct batch b;
    struct capacity *room;
    struct sim_run {
        uint64_t age_us;
        double done_us;
        bool is_active;
    } runs[RUNS_MAX];
    unsigned started, ended;
};

static struct ulid make_id(unsigned run)
{
    return (struct ulid){ .b = { 9, [14] = (uint8_t)(run >> 8), [15] = (uint8_t)run } };
}

static double get_alone_us(const struct batch *b)
{
    return b->before_us + b->read_us + b->after_us;
}

static struct route_request make_request(const struct batch *b, unsigned job, bool is_known)
{
    struct route_request req = {
        .memory_bytes = 1,
        .turn = { .key = job + 1, .starting = b->runs, .timeout_ms = b->timeout_ms }
    };

    if (is_known) {
        req.cores_milli = 10;
        req.turn.is_urgent = b->timeout_ms != 0 && get_alone_us(b) > 250.0 * (double)b->timeout_ms;
        req.turn.alone_us = (uint64_t)get_alone_us(b);
        req.turn.disk_milli =
            b->ways != 0 ? route_round_disk_milli(b->read_us / get_alone_us(b)) : 0;
    }
    return req;
}

static bool is_reading(const struct batch *b, const struct sim_run *r)
{
    return r->is_active && r->done_us >= b->before_us && r->done_us < b->before_us + b->read_us;
}

/* `fixed` runs at a time, or with 0 as many as the node takes. */
static void start_runs(struct sim *s, unsigned fixed)
{
    while (s->started < s->b.runs) {
        const struct route_request req =
            make_request(&s->b, s->started % s->b.jobs, s->b.is_known || s->ended != 0);
        if (fixed != 0 ? s->started - s->ended >= fixed
                       : capacity_ask(s->room, make_id(s->started), 1, &req, 0) != CAPACITY_TAKEN) {
            return;
        }
        s->runs[s->started++].is_active = true;
    }
}

static void step(struct sim *s, struct outcome *o)
{
    const struct batch *b = &s->b;
    double readers = 0;

    for (unsigned i = 0; i < s->started; i++) {
        readers += is_reading(b, &s->runs[i]);
    }
    const double served = b->ways == 0    ? readers
                          : b->is_gradual ? readers * b->ways / (readers + b->ways - 1)
                                          : fmin(readers, b->ways);
    for (unsigned i = 0; i < s->started; i++) {
        struct sim_run *r = &s->runs[i];
        const bool reads = is_reading(b, r);
        if (!r->is_active) {
            continue;
        }
        r->age_us += STEP_US;
        r->done_us += STEP_US * (reads ? served / readers : 1);
        (void)capacity_follow_disk(s->room, make_id(i), r->age_us, reads ? STEP_US : 0, 0);
        if (r->age_us >= SECOND_US) {
            (void)capacity_follow_demand(s->room, make_id(i), 10, r->age_us);
        }
        if (r->done_us >= get_alone_us(b)) {
            r->is_active = false;
            s->ended++;
            o->longest_us = fmax(o->longest_us, (double)r->age_us);
            (void)capacity_release(s->room, make_id(i), 1);
        }
    }
    if (readers > 0) {
        const uint64_t bytes = b->ways != 0 ? (uint64_t)(served * STEP_US * BYTES_PER_US) : 0;
        static struct diskstats stats = { .len = 1 };
        stats.devices[0].added = (struct diskstats_work){
            .bytes = bytes, .operations = bytes >> 18, .busy_ms = bytes != 0 ? STEP_US / 1000 : 0
        };
        if (b->commits) {
            stats.devices[0].added =
                (struct diskstats_work){ 80000, 10, STEP_US / 1000, 80000, 10 };
        }
        (void)capacity_measure_disks(s->room, STEP_US, &stats);
    }
}

static struct outcome play(struct batch b, unsigned fixed)
{
    const struct facts_size size = { .slots = 32 * b.processors,
                                     .memory_bytes = 1 << 20,
                                     .cpu_milli = b.processors * 1000,
                                     .cpu_room_milli = b.processors * 4000 };
    static struct sim s;
    struct outcome o = { .last_us = 0 };

    s = (struct sim){ .b = b };
    s.b.jobs = b.jobs != 0 ? b.jobs : 1;
    s.room = capacity_new("n1", 1, 2);
    capacity_set(s.room, &size, NULL, 0);
    while (s.ended < b.runs) {
        start_runs(&s, fixed);
        o.first_wave = o.last_us == 0 ? s.started : o.first_wave;
        step(&s, &o);
        o.last_us += STEP_US;
    }
    assert_no_miscount(capacity_recount(s.room));
    capacity_free(s.room);
    return o;
}

/* Returns the batch's time in percent of that with the best fixed number. */
static unsigned compare_with_best(struct batch b)
{
    double best_us = INFINITY;

    for (unsigned fixed = 1; fixed <= 256; fixed *= 2) {
        best_us = fmin(best_us, play(b, fixed).last_us);
    }
    return (unsigned)(100 * play(b, 0).last_us / best_us);
}

TEST(readers_of_a_slow_disk_take_turns_on_a_machine_of_any_size)
{
    for (unsigned processors = 2; processors <= 64; processors *= 32) {
        const struct batch b = { processors, 100, .ways = 1, .read_us = 2e6, .is_known = true };
        assert_in_range(play(b, 0).longest_us, 2e6, 4.2e6);
        assert_in_range(compare_with_best(b), 99, 105);
    }
}

TEST(a_new_jobs_readers_take_turns_from_its_first_wave_on)
{
    const struct batch b = { 2, 8, .ways = 1, .read_us = 2e6 };

    assert_in_range(play(b, 0).longest_us, 2e6, 4.2e6);
    assert_in_range(compare_with_best(b), 99, 105);
}

TEST(more_readers_are_tried_only_if_the_timeout_leaves_time_for_that)
{
    const struct batch tight = {
        2, 12, .ways = 1, .read_us = 2e6, .is_known = true, .timeout_ms = 3000
    };
    const struct batch fast = {
        16, 400, .ways = 8, .read_us = 2e6, .is_known = true, .timeout_ms = 7000
    };

    assert_in_range(play(tight, 0).longest_us, 2e6, 2.1e6);
    assert_in_range(compare_with_best(fast), 95, 115);
    struct batch computing = tight;
    computing.before_us = 5e5;
    assert_in_range(play(computing, 0).longest_us, 2.5e6, 2.6e6);
}

TEST(a_fast_disk_gets_many_readers)
{
    for (unsigned i = 0; i < 16; i++) {
        const struct batch b = { i & 1 ? 2 : 64,         400,
                                 .ways = i & 2 ? 4 : 24, .is_gradual = (i & 4) != 0,
                                 .read_us = 3e6,         .is_known = (i & 8) != 0 };
        assert_in_range(compare_with_best(b), 95, b.is_known && !b.is_gradual ? 115 : 150);
    }
}

TEST(runs_that_also_do_other_things_keep_the_disk_busy)
{
    for (unsigned i = 0; i < 8; i++) {
        const double other_us = i & 1 ? 1e6 : 4e6;
        const struct batch b = { 16,
                                 400,
                                 .ways = i & 2 ? 1 : 8,
                                 .before_us = i & 4 ? other_us : 0,
                                 .read_us = 1e6,
                                 .after_us = i & 4 ? 0 : other_us,
                                 .is_known = true };
        /* A wide disk is found within seconds, which count in these batches of a minute. */
        assert_in_range(compare_with_best(b), 95, b.ways == 1 ? 115 : 125);
    }
}

TEST(the_readers_of_many_jobs_have_room_for_a_few)
{
    const struct batch b = { 64, 40, 40, .ways = 1, .read_us = 2e6, .is_known = true };

    assert_in_range(play(b, 0).longest_us, 2e6, 13e6);
    assert_in_range(compare_with_best((struct batch){ 64, 400, 40, .ways = 16, .read_us = 3e6,
                                                      .is_known = true }),
                    95, 115);
}

TEST(sleepers_committers_and_readers_of_a_network_share_start_together)
{
    assert_int_equal(play((struct batch){ 2, 40, .after_us = 2e6, .is_known = true }, 0).first_wave,
                     40);
    assert_in_range(play((struct batch){ 2, 40, .read_us = 2e6 }, 0).last_us, 2e6, 5e6);
    assert_in_range(play((struct batch){ 2, 40, .commits = true, .read_us = 2e6 }, 0).last_us, 2e6,
                    5e6);
}

TEST(other_jobs_readers_hold_a_run_back_only_for_a_while)
{
    const struct route_learned learned = { .mean_us = 2e6, .runs = 9, .variant_runs = 9 };
    const struct route_candidate full = { .local = true,
                                          .cpu_room_milli = 8000,
                                          .sharing.disk_milli = 4000 };
    struct route_request req = { .turn = { .key = 1, .disk_milli = 1000 } };

    route_add_learned_turn(&req, &learned, 0);
    assert_true(route_is_disk_busy(&req, &full));
    req.waited_us = 70 * SECOND_US;
    route_add_learned_turn(&req, &learned, 0);
    assert_false(route_is_disk_busy(&req, &full));
}

TEST(an_owner_reads_a_peers_disk_time)
{
    struct route_sharing sent = { .disk_milli = 2500, .disk_width = 4, .disk_ways = 2 };
    struct route_sharing got = { .len = 0 };
    AUTO_BUF struct buf text = BUF_INIT(1024);
    AUTO_JSON struct json_doc *doc = NULL;
    struct json_w w;

    route_list_share(&sent, &(struct route_share){ .key = 7, .runs = 1 });
    route_list_share(&sent, &(struct route_share){ .key = 8, .runs = 3, .disk_milli = 2500 });
    json_w_init(&w, &text, false);
    json_w_obj(&w);
    fields_write(&w, facts_sharing_fields, &sent, 0);
    json_w_end(&w);
    assert_int_equal(json_parse(text.data, text.len, NULL, &doc, NULL), 0);
    assert_int_equal(fields_read(json_root(doc), facts_sharing_fields, &got, true, "", NULL), 0);
    assert_int_equal(got.disk_milli + got.disk_width + got.disk_ways, 2506);
    assert_int_equal(route_find_share(&got, 7).disk_milli, 0);
    assert_int_equal(route_find_share(&got, 8).disk_milli, 2500);
}

TEST(a_device_counts_by_itself_or_if_it_is_busy)
{
    static struct diskstats s;

    telemetry_diskstats_add(
        &s, STR("   8  0 sda 10 0 100 0 1 0 8 0 0 500 0\n 7 0 loop0 1 0 8 0 0 0 0 0 0 4 0\n"));
    telemetry_diskstats_add(
        &s, STR("   8  0 sda 14 0 300 0 2 0 16 0 0 548 0\n 7 0 loop0 9 0 99 0 0 0 0 0 0 8 0\n"));
    assert_int_equal(telemetry_diskstats_sum(&s, 0, 25).operations, 5);
    assert_int_equal(telemetry_diskstats_sum(&s, 0, 25).bytes, 208 * 512);
    assert_int_equal(telemetry_diskstats_sum(&s, DISKSTATS_DEVICE(7, 0), 25).operations, 8);
}
