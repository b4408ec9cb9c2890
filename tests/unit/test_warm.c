/* Placement of jobs with workers: what nodes say of them, and what is decided by it. */
#include <stdio.h>
#include <string.h>

#include "agent/cluster/peer_msg.h"
#include "agent/cluster/rows.h"
#include "agent/routing/data.h"
#include "agent/routing/learn.h"
#include "agent/routing/warm.h"
#include "agent/table/table.h"
#include "common/insist.h"
#include "tests/lib/cases.h"
#include "tests/lib/runs_case.h"
#include "tests/lib/seed.h"

enum { NODES = 3, MS = 1000, S = 1000 * MS };

static struct route_workers says(uint32_t init_ms, uint32_t wait_ms)
{
    return (struct route_workers){
        2, { { .job = 7 }, { route_kind_hash(STR("j")), init_ms, wait_ms } }
    };
}

/* ---- what nodes say ---- */

TEST(times_lose_less_than_a_ninth_on_their_way)
{
    char text[ROUTE_WORKERS_TEXT_CAP];
    struct route_workers read;

    for (uint64_t ms = 0; ms <= UINT32_MAX; ms += 1 + ms / 37) {
        const struct route_workers w = { 1, { { 0xfedcba98, (uint32_t)ms, (uint32_t)ms } } };
        route_workers_format(&w, ROUTE_WORKERS_MAX, text);
        route_workers_parse(str_of(text), &read);
        assert_true(read.len == 1 && read.v[0].job == 0xfedcba98);
        assert_in_range(read.v[0].init_ms, ms - ms / 9, ms);
        assert_int_equal(read.v[0].wait_ms, read.v[0].init_ms);
    }
    route_workers_parse(STR("00000001ffff0000000x0000"), &read);
    assert_true(read.len == 1 && read.v[0].init_ms == UINT32_MAX);
    route_workers_parse(STR("00000001000"), &read);
    assert_int_equal(read.len, 0);
}

TEST(the_load_row_names_as_many_jobs_as_fit)
{
    AUTO_BUF struct buf out = BUF_INIT(ROW_LOAD_BYTES);
    struct row_load l = { .slots_free = 16, .memory_free_bytes = UINT64_C(64) << 30 };
    struct row_load read;

    assert_int_equal(ROW_LOAD_BYTES, table_type_info(TABLE_LOAD)->value_max);
    row_write_node_load(&out, &l);
    assert_null(strstr(buf_cstr(&out), "work"));
    for (uint32_t i = 0; i < ROUTE_WORKERS_MAX; i++) {
        l.workers.v[l.workers.len++] = (struct route_worker){ 1000 - i, 320, 0 };
    }
    for (size_t kinds = 0; kinds <= NEEDS_KINDS_MAX; kinds++) {
        l.stock.kinds_len = kinds;
        memset(l.stock.kinds, 0xff, sizeof l.stock.kinds);
        buf_reset(&out);
        row_write_node_load(&out, &l);
        assert_int_equal(buf_error(&out), 0);
        assert_int_equal(row_parse_node_load(buf_str(&out), &read, NULL), 0);
        assert_true(read.workers.len == ROUTE_WORKERS_MAX ||
                    (kinds != 0 && out.len + ROUTE_WORKER_TEXT_LEN > ROW_LOAD_BYTES));
        assert_int_equal(route_workers_find(&read.workers, 1000)->init_ms, 320);
    }
}

static bool is_the_same_row(const struct row_load *before, const struct row_load *now)
{
    AUTO_BUF struct buf a = BUF_INIT(ROW_LOAD_BYTES);
    AUTO_BUF struct buf b = BUF_INIT(ROW_LOAD_BYTES);
    AUTO_BUF struct buf plain = BUF_INIT(ROW_LOAD_BYTES);

    row_write_node_load(&a, before);
    row_write_node_load(&plain, now);
    row_write_node_load_if_changed(&b, now, buf_str(&a));
    const bool same = str_eq(buf_str(&a), buf_str(&b));
    assert_true(same || str_eq(buf_str(&plain), buf_str(&b)));
    return same;
}

TEST(a_row_changes_only_with_news)
{
    const struct row_load before = { .workers = { 2, { { 1, 320, 0 }, { 2, 9000, 8000 } } } };
    struct row_load now = { .workers = { 2, { { 2, 9100, 3000 }, { 1, 330, 0 } } } };

    assert_true(is_the_same_row(&before, &now));
    now.queued = 1;
    assert_false(is_the_same_row(&before, &now));
    now.queued = 0;
    now.workers.v[0].wait_ms = 0;
    assert_false(is_the_same_row(&before, &now));
    now.workers = (struct route_workers){ 1, { { 1, 320, 0 } } };
    assert_false(is_the_same_row(&before, &now));
}

TEST(the_answer_to_a_probe_names_them_too)
{
    AUTO_BUF struct buf out = BUF_INIT(4096);
    struct peer_answer a = { .says = PEER_SAYS_TAKEN, .workers = says(320, 2) };

    peer_answer_write(&out, &a);
    assert_int_equal(peer_answer_parse(buf_str(&out), &a, NULL), 0);
    assert_int_equal(route_workers_find(&a.workers, route_kind_hash(STR("j")))->wait_ms, 2);
    assert_int_equal(peer_answer_parse(STR("{\"answer\":\"taken\",\"workers\":1}"), &a, NULL), 0);
    assert_int_equal(a.workers.len, 0);
}

/* ---- one decision ---- */

/* a is the local node, b is of its class, c of another one. */
struct scene {
    struct route_request req;
    struct route_candidate c[NODES];
    struct route_workers workers[NODES];
    struct route_verdict v[NODES];
    struct route_decision d;
};

static void takes(struct scene *s, size_t i, uint64_t run_us)
{
    s->c[i].run_us = run_us;
    s->c[i].learned = (struct route_learned){ .mean_us = run_us, .runs = 20 };
}

static void scene_init(struct scene *s, uint64_t run_us)
{
    static const char *const names[NODES] = { "a", "b", "c" };

    *s = (struct scene){ .req = { .job = STR("j"), .has_worker = true } };
    for (size_t i = 0; i < NODES; i++) {
        s->c[i] = (struct route_candidate){
            .node = str_of(names[i]),
            .class_id = str_of(i == 2 ? "aes" : "plain"),
            .features = { .bits = i == 2 ? ROUTE_HAS_AES : 0, .llc_mib = 16, .ghz = 3 },
            .local = i == 0,
            .forward_us = i == 0 ? 0 : route_forward_us(0),
            .image_warm = true,
            .slots = 4,
            .slots_free = 4,
            .workers = &s->workers[i],
        };
        takes(s, i, run_us);
    }
}

static ptrdiff_t decide(struct scene *s)
{
    route_decide(&s->req, s->c, NODES, s->v, &s->d);
    return s->d.chosen;
}

TEST(a_cold_node_is_charged_what_others_have_measured)
{
    struct scene s;

    scene_init(&s, 2 * MS);
    assert_int_equal(decide(&s), 0);
    assert_int_equal(s.v[0].warmth.source, ROUTE_WARMTH_GUESS);
    assert_int_equal(s.v[0].score_us, (ROUTE_INIT_GUESS_MS + 2) * MS);
    s.workers[2] = says(100, 0);
    assert_int_equal(decide(&s), 2);
    assert_int_equal(s.v[0].warmth.source, ROUTE_WARMTH_CLUSTER);
    assert_int_equal(s.v[0].score_us, 102 * MS);
    assert_int_equal(s.v[2].score_us, 4 * MS);
    s.workers[1] = says(900, 30);
    assert_int_equal(decide(&s), 2);
    assert_int_equal(s.v[0].warmth.source, ROUTE_WARMTH_CLASS);
    assert_int_equal(s.v[0].score_us, 902 * MS);
    assert_int_equal(s.v[1].score_us, 34 * MS);
}

TEST(other_jobs_and_other_policies_do_not_look_at_workers)
{
    struct scene s;

    scene_init(&s, 2 * MS);
    s.workers[1] = says(500, 0);
    s.req.has_worker = false;
    assert_int_equal(decide(&s), 0);
    assert_true(s.v[0].score_us == 2 * MS && s.v[0].warmth.source == ROUTE_WARMTH_NONE);
    s.req.has_worker = true;
    s.req.policy = ROUTE_LEAST_LOADED;
    assert_int_equal(decide(&s), 0);
}

TEST(a_run_leaves_its_worker_for_more_than_a_start_costs)
{
    struct scene s;

    scene_init(&s, 1 * S);
    s.workers[0] = says(2000, 0);
    takes(&s, 2, 200 * MS);
    assert_int_equal(decide(&s), 0);
    takes(&s, 0, 10 * S);
    takes(&s, 1, 10 * S);
    takes(&s, 2, 2 * S);
    assert_int_equal(decide(&s), 2);
}

TEST(a_worker_starts_ahead_where_later_runs_repay_the_start)
{
    struct scene s;

    scene_init(&s, 150 * MS);
    s.workers[0] = says(2000, 0);
    takes(&s, 2, 15 * MS);
    s.c[2].learned.class_tries = 5;
    assert_true(decide(&s) == 0 && s.d.start_ahead == 2);
    s.c[2].fails = ROUTE_FAILS_SOME;
    assert_true(decide(&s) == 0 && s.d.start_ahead == -1);
    s.c[2].fails = ROUTE_FAILS_NONE;
    s.c[0].learned.runs = 3;
    assert_true(decide(&s) == 0 && s.d.start_ahead == -1);
    s.workers[2] = says(2000, 0);
    assert_true(decide(&s) == 2 && s.d.start_ahead == -1);
}

TEST(no_worker_starts_ahead_only_to_save_the_forwarding)
{
    struct scene s;

    scene_init(&s, 2 * MS);
    s.workers[2] = says(100, 0);
    for (size_t i = 0; i < NODES; i++) {
        s.c[i].learned.runs = 500;
        s.c[i].learned.class_tries = 10;
    }
    assert_true(decide(&s) == 2 && s.d.start_ahead == -1);
}

TEST(the_local_slack_starts_no_second_worker)
{
    struct scene s;

    scene_init(&s, 10 * S);
    s.workers[1] = says(100, 0);
    assert_int_equal(decide(&s), 1);
    s.workers[0] = says(100, 0);
    takes(&s, 0, 10 * S + 100 * MS);
    assert_int_equal(decide(&s), 0);
    assert_int_equal(s.d.basis, ROUTE_BASIS_LOCAL);
}

TEST(a_draw_of_the_prior_starts_no_second_worker)
{
    struct scene s;

    scene_init(&s, 30 * S);
    takes(&s, 2, 10 * S);
    for (size_t i = 0; i < NODES; i++) {
        s.c[i].learned.runs = 0;
    }
    assert_int_equal(decide(&s), 2); /* but it says where the first one starts */
    s.workers[1] = says(100, 100);
    assert_int_equal(decide(&s), 2); /* and the next one, when the first has ended */
    s.workers[1] = says(100, 0);
    assert_int_equal(decide(&s), 1);
    assert_int_equal(s.d.basis, ROUTE_BASIS_WAIT);
}

TEST(a_full_node_is_waited_for_as_long_as_a_start_takes)
{
    struct scene s;

    scene_init(&s, 2 * MS);
    s.workers[1] = says(500, 2);
    s.c[1].slots_free = 0;
    s.c[1].wait_us = 1 * MS;
    assert_true(decide(&s) == -1 && s.d.hold == 1);
    s.req.waited_us = 500 * MS;
    assert_int_equal(decide(&s), 0);
    /* Behind a handler of 10 s nobody waits. */
    scene_init(&s, 10 * S);
    s.workers[1] = says(500, 500);
    s.c[1].slots_free = 0;
    s.c[1].wait_us = 2500 * MS;
    assert_int_equal(decide(&s), 0);
}

TEST(the_placement_shows_an_idle_worker_and_a_start)
{
    AUTO_BUF struct buf out = BUF_INIT(8192);
    struct json_w w;
    struct scene s;

    scene_init(&s, 2 * MS);
    s.workers[1] = says(500, 0);
    (void)decide(&s);
    json_w_init(&w, &out, false);
    route_to_json(&w, &s.req, s.c, NODES, s.v, &s.d);
    AUTO_JSON struct json_doc *doc = NULL;
    assert_int_equal(json_parse(out.data, out.len, NULL, &doc, NULL), 0);
    const struct json *a = json_first(json_root(doc), "candidates");
    double wait = 0;
    bool idle = false;
    assert_string_equal(json_text(json_get(a, "worker"), "source"), "class");
    assert_true(json_real(json_get(json_get(a, "worker"), "wait_seconds"), &wait) && wait == 0.5);
    assert_true(json_bool(json_get(json_get(a->next, "worker"), "idle"), &idle) && idle);
}

/* ---- with the learner, and its draws ---- */

enum { RUNS = 60, WORLDS = 50 };

struct tally {
    unsigned starts;
    unsigned late_on_c; /* of the second half of the runs */
};

/* One run after another. Node b has a worker at first, a worker starts in 500 ms, and its first run
 * is not learned. */
static struct tally play(uint64_t seed, uint64_t plain_us, uint64_t aes_us)
{
    struct route_learn *learn[NODES];
    struct tally t = { 0, 0 };
    struct scene s;
    struct rng rng;

    rng_init(&rng, seed);
    scene_init(&s, 0);
    s.req.rng = &rng;
    s.workers[1] = says(500, 0);
    for (size_t i = 0; i < NODES; i++) {
        const struct route_learn_config cfg = { .node = s.c[i].node.p,
                                                .class_id = s.c[i].class_id.p,
                                                .features = s.c[i].features };
        learn[i] = route_learn_new(&cfg);
    }
    for (unsigned run = 0; run < RUNS; run++) {
        route_learn_predict(learn[0],
                            &(struct route_query){ .job = STR("j"), .variant = 1, .rng = &rng },
                            s.c, NODES);
        const size_t at = (size_t)decide(&s);
        t.late_on_c += at == 2 && run >= RUNS / 2;
        if (s.workers[at].len == 0) {
            s.workers[at] = says(500, 0);
            t.starts++;
            continue;
        }
        const uint64_t us = (at == 2 ? aes_us : plain_us) * (90 + rng_below(&rng, 21)) / 100;
        const struct route_observation o = { .outcome = ROUTE_OUTCOME_OK, .elapsed_us = us };
        AUTO_BUF struct buf value = BUF_INIT(ROUTE_VALUE_MAX);
        const struct route_row *row = NULL;
        char key[ROUTE_KEY_MAX];
        assert_int_equal(route_learn_observe(learn[at], STR("j"), 1, &o, &row), 0);
        route_row_encode(row, &value);
        const struct str name = { key, route_row_key(row, key) };
        assert_int_equal(at == 0 ? 0 : route_learn_put(learn[0], name, buf_str(&value), NULL), 0);
    }
    for (size_t i = 0; i < NODES; i++) {
        route_learn_free(learn[i]);
    }
    return t;
}

TEST(draws_leave_a_short_handler_with_its_worker)
{
    const uint64_t seed = test_seed(__func__);

    for (uint64_t i = 0; i < WORLDS; i++) {
        assert_int_equal(play(seed + i, 2 * MS, 1 * MS).starts, 0);
    }
}

TEST(draws_find_a_cold_node_that_is_much_faster)
{
    const uint64_t seed = test_seed(__func__);
    unsigned faster = 0;
    unsigned slower = 0;

    for (uint64_t i = 0; i < WORLDS; i++) {
        faster += play(seed + i, 10 * S, 2 * S).late_on_c;
        slower += play(seed + i, 10 * S, 30 * S).late_on_c;
    }
    print_message("of %d late runs: %u on a faster node, %u on a slower one\n", WORLDS * RUNS / 2,
                  faster, slower);
    assert_true(faster >= WORLDS * RUNS / 2 * 95 / 100);
    assert_true(slower <= WORLDS * RUNS / 2 * 5 / 100);
}

/* ---- in the owner's core ---- */

static int setup(void **state)
{
    *state = runs_case_new(4, 0);
    return 0;
}

static int teardown(void **state)
{
    runs_case_free(*state);
    return 0;
}

static struct runs_event row_of_n2(const struct route_workers *workers)
{
    static const uint64_t image = 77;

    return (struct runs_event){
        .type = RUNS_EV_PEER,
        .peer = { .name = "n2",
                  .has = RUNS_PEER_HAS_LOAD | RUNS_PEER_HAS_FACTS | RUNS_PEER_HAS_IMAGES,
                  .size = { .slots = 64, .memory_bytes = 4000, .cpu_milli = 4000 },
                  .slots_free = 64,
                  .memory_free_bytes = 4000,
                  .workers = workers,
                  .images = &image,
                  .images_len = 1 }
    };
}

/* Would a run of the job go to n2 now? */
static bool goes_to_n2(struct runs_case *f)
{
    struct route_request req = { .job = STR("j"), .has_worker = true };
    const struct runs_image image = { .hash = 77, .warm = true };
    struct runs_effects fx;

    runs_case_job(f, (struct job_event){ .type = JOB_EV_CAPACITY }); /* tells the time */
    runs_core_preview_placement(f->core, NULL, &req, &image, &fx);
    return fx.decision.chosen == 1;
}

TEST_BETWEEN(rows_and_probes_tell_the_core, setup, teardown)
{
    struct runs_case *f = *state;
    const struct route_workers idle = says(500, 0);
    const struct route_workers none = { .len = 0 };
    struct runs_event probed = row_of_n2(&none);

    runs_case_step(f, row_of_n2(NULL));
    assert_false(goes_to_n2(f));
    runs_case_step(f, row_of_n2(&idle));
    assert_true(goes_to_n2(f));
    probed.type = RUNS_EV_PROBED;
    runs_case_step(f, probed);
    assert_false(goes_to_n2(f));
    f->now_ms += RUNS_WORKERS_FRESH_MS + 1;
    assert_true(goes_to_n2(f));
    runs_core_set_workers(f->core, &idle);
    assert_false(goes_to_n2(f));
}

TEST_BETWEEN(the_end_of_a_run_tells_of_an_idle_worker_before_the_row_does, setup, teardown)
{
    struct runs_case *f = *state;
    const struct job_result done = { .reason = RUN_REASON_EXIT, .usage.worker.id = { { 1 } } };
    const struct route_workers idle = says(500, 0);
    struct run run;

    run_init(&run, (struct ulid){ { 0 } }, 1700000000000000);
    run_set_text(run.job, sizeof run.job, STR("j"));
    const struct job_event about = { .id = runs_case_submit_run(f, &run), .attempt = 1 };
    runs_case_step(f, row_of_n2(&idle));
    runs_case_step(f, (struct runs_event){ .type = RUNS_EV_PLACE,
                                           .job = about,
                                           .request = { .job = STR("j"), .has_worker = true },
                                           .image = { .hash = 77, .warm = true } });
    assert_string_equal(f->fx.offer, "n2");
    runs_case_step(f,
                   (struct runs_event){ .type = RUNS_EV_OFFERED, .job = about, .peer.name = "n2" });
    runs_case_step(f, row_of_n2(NULL));
    assert_false(goes_to_n2(f));
    runs_case_job(f, (struct job_event){ .type = JOB_EV_ENDED,
                                         .id = about.id,
                                         .attempt = 1,
                                         .node = "n2",
                                         .elsewhere = true,
                                         .result = &done });
    assert_true(goes_to_n2(f));
    f->now_ms += 10;
    runs_case_step(f, row_of_n2(NULL)); /* it may be from before the end */
    assert_true(goes_to_n2(f));
    f->now_ms += RUNS_ROW_HELD_MS;
    runs_case_step(f, row_of_n2(NULL));
    assert_false(goes_to_n2(f));
}
