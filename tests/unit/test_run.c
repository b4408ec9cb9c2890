#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "agent/jobs/run.h"
#include "common/buf.h"
#include "common/mem.h"
#include "common/rng.h"
#include "tests/lib/cases.h"

/* The state machine once more, by hand. Columns: queued, placed, preparing, running, succeeded,
 * failed, timed_out, cancelled, lost. */
static const char *const legal[RUN_STATE_COUNT] = {
    [RUN_QUEUED] = ".x...xxxx",    [RUN_PLACED] = "x.x..x.xx",    [RUN_PREPARING] = "x..x.x.xx",
    [RUN_RUNNING] = "x...xxxxx",   [RUN_SUCCEEDED] = ".........", [RUN_FAILED] = "x........",
    [RUN_TIMED_OUT] = "x........", [RUN_CANCELLED] = "x........", [RUN_LOST] = "x........",
};

TEST(moves_are_those_of_the_drawing)
{
    for (unsigned from = 0; from < RUN_STATE_COUNT; from++) {
        for (unsigned to = 0; to < RUN_STATE_COUNT; to++) {
            assert_int_equal(run_may_move((enum run_state)from, (enum run_state)to),
                             legal[from][to] == 'x');
        }
        struct run r = { .state = (uint8_t)from };
        assert_int_equal(run_is_ended(&r), from >= RUN_SUCCEEDED);
    }
}

TEST(a_new_attempt_starts_clean)
{
    struct run r;

    run_init(&r, (struct ulid){ { 1 } }, 1000);
    assert_int_equal(r.state, RUN_QUEUED);
    assert_int_equal(r.attempt, 1);
    assert_int_equal(r.exit_code, -1);
    run_move(&r, RUN_PLACED, 2000);
    run_move(&r, RUN_PREPARING, 3000);
    run_move(&r, RUN_RUNNING, 4000);
    r.usage.measured = 1;
    r.output_bytes = 5;
    run_set_text(r.node, sizeof r.node, STR("n"));
    run_move(&r, RUN_FAILED, 9000);
    r.reason = RUN_REASON_EXIT;
    r.exit_code = 3;
    uint64_t us;
    assert_true(run_queue_us(&r, &us) && us == 1000);
    assert_true(run_start_us(&r, &us) && us == 2000);
    assert_true(run_time_us(&r, &us) && us == 5000);
    struct run before = r;
    run_before_end(&before);
    assert_int_equal(before.state, RUN_RUNNING);
    assert_true(before.started_us == 4000 && before.ended_us == 0 && before.exit_code == -1);
    assert_true(before.reason == RUN_REASON_NONE && before.output_bytes == 0);
    assert_string_equal(before.node, "n");
    run_move(&r, RUN_QUEUED, 10000);
    assert_int_equal(r.queued_us, 10000);
    assert_int_equal(r.created_us, 1000);
    assert_int_equal(r.reason, RUN_REASON_NONE);
    assert_int_equal(r.exit_code, -1);
    assert_int_equal(r.output_bytes, 0);
    assert_int_equal(r.usage.measured, 0);
    assert_string_equal(r.node, "");
    assert_false(run_start_us(&r, &us) || run_time_us(&r, &us) || run_queue_us(&r, &us));
    /* A clock that was set back gives zero, not centuries. */
    run_move(&r, RUN_PLACED, 5);
    assert_true(run_queue_us(&r, &us) && us == 0);
}

TEST(a_start_on_a_peer_is_never_before_the_placement)
{
    static const int64_t cases[][2] = { { 1500, 1500 }, { 500, 1000 } }; /* the start, and placed */

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct run r = { .state = RUN_QUEUED, .queued_us = 1000 };
        run_move(&r, RUN_PLACED, 2000);
        run_move(&r, RUN_PREPARING, 2000);
        run_move(&r, RUN_RUNNING, cases[i][0]);
        assert_int_equal(r.placed_us, cases[i][1]);
        assert_int_equal(r.preparing_us, cases[i][1]);
    }
}

TEST(reasons_mean_states)
{
    assert_int_equal(run_state_of(RUN_REASON_EXIT, 0), RUN_SUCCEEDED);
    assert_int_equal(run_state_of(RUN_REASON_EXIT, 75), RUN_FAILED);
    assert_int_equal(run_state_of(RUN_REASON_OOM, 0), RUN_FAILED);
    assert_int_equal(run_state_of(RUN_REASON_TIMEOUT, -1), RUN_TIMED_OUT);
    assert_int_equal(run_state_of(RUN_REASON_DEADLINE, -1), RUN_TIMED_OUT);
    assert_int_equal(run_state_of(RUN_REASON_NODE_LOST, -1), RUN_LOST);
    assert_int_equal(run_state_of(RUN_REASON_CANCELLED, 0), RUN_CANCELLED);
}

TEST(states_are_parsed)
{
    uint32_t set = 77;
    struct err e = { 0 };

    for (unsigned i = 0; i < RUN_STATE_COUNT; i++) {
        enum run_state s;
        assert_int_equal(run_state_parse(str_of(run_state_name((enum run_state)i)), &s), 0);
        assert_int_equal(s, i);
    }
    assert_int_equal(run_states_parse(STR("failed,timed_out"), &set, &e), 0);
    assert_int_equal(set, BIT(RUN_FAILED) | BIT(RUN_TIMED_OUT));
    assert_int_equal(run_states_parse(STR(""), &set, &e), 0);
    assert_int_equal(set, 0);
    set = 77;
    assert_int_equal(run_states_parse(STR("failed,error"), &set, &e), -EINVAL);
    assert_int_equal(set, 77);
    assert_non_null(strstr(err_text(&e), "'error'"));
    assert_int_equal(run_states_parse(STR("failed,,lost"), &set, &e), -EINVAL);
}

TEST(texts_are_cut_at_characters)
{
    char t[6];

    run_set_text(t, sizeof t, STR("abcd\xc3\xa9"));
    assert_string_equal(t, "abcd");
    run_set_text(t, sizeof t, STR("abc\xc3\xa9"));
    assert_string_equal(t, "abc\xc3\xa9");
    run_set_text(t, sizeof t,
                 STR("a\xff"
                     "b"));
    assert_string_equal(t, "a?b");
    run_set_text(t, sizeof t, STR("a\0b"));
    assert_string_equal(t, "a?b");
    run_set_text(t, sizeof t, STR(""));
    assert_string_equal(t, "");
}

/* --- JSON --- */

static uint64_t some(struct rng *g, uint64_t most)
{
    return rng_below(g, 8) == 0 ? 0 : rng_below(g, most) >> rng_below(g, 40);
}

static int64_t a_time(struct rng *g)
{
    return rng_below(g, 4) == 0 ? 0 : (int64_t)(1 + rng_below(g, 4000000000000000));
}

static void a_text(struct rng *g, char *dst, size_t cap)
{
    static const char *const pieces[] = {
        "a",  "Z9", " ", "\"",       "\\",           "\n",
        "\t", "/",  "<", "\xc3\xa9", "\xe2\x82\xac", "\xf0\x9f\x98\x80"
    };
    AUTO_BUF struct buf b = BUF_INIT(cap - 1);

    for (uint64_t i = rng_below(g, 30); i > 0 && buf_error(&b) == 0; i--) {
        (void)buf_adds(&b, pieces[rng_below(g, ARRAY_LEN(pieces))]);
    }
    run_set_text(dst, cap, buf_str(&b));
}

static void some_texts(struct rng *g, struct run *r)
{
    a_text(g, r->job, sizeof r->job);
    a_text(g, r->image, sizeof r->image);
    a_text(g, r->node, sizeof r->node);
    a_text(g, r->entry_node, sizeof r->entry_node);
    a_text(g, r->detail, sizeof r->detail);
    a_text(g, r->profile, sizeof r->profile);
    a_text(g, r->requirement, sizeof r->requirement);
    if (rng_below(g, 2) == 0) {
        run_set_text(r->command, sizeof r->command, STR("[\"openssl\",\"-\\n\"]"));
        run_set_text(r->labels, sizeof r->labels, STR("{\"a\":\"b\",\"c\":\"\"}"));
        run_set_text(r->cause, sizeof r->cause, STR("{\"trigger\":\"0\",\"topic\":\"a/b\"}"));
    }
}

static void some_holders(struct rng *g, struct run *r)
{
    r->owner = (uint32_t)some(g, 1000);
    r->variant = (uint32_t)some(g, UINT32_MAX);
    r->size = some(g, INT64_MAX);
    r->replica_nodes_len = (uint8_t)some(g, RUN_REPLICA_NODES_MAX);
    for (size_t i = 0; i < r->replica_nodes_len; i++) {
        r->replica_nodes[i] = (uint32_t)rng_u64(g);
    }
}

static struct run_limits some_limits(struct rng *g)
{
    struct run_limits l = { 0 };

    for (const struct limits_row *r = limits_table; r->size != 0; r++) {
        bool one_of_two = r->kind == LIMITS_WORD || r->kind == LIMITS_SWITCH;
        limits_set(&l, r, one_of_two ? rng_below(g, 2) : some(g, r->max));
    }
    l.cores_milli = (uint32_t)some(g, UINT32_MAX);
    return l;
}

static void some_usage(struct rng *g, struct run_usage *u)
{
    uint64_t us = UINT64_C(1) << 50;
    *u = (struct run_usage){ .measured = 1,
                             .peak_source = (uint8_t)rng_below(g, RUN_PEAK_COUNT),
                             .samples = (uint32_t)some(g, UINT32_MAX),
                             .cpu_user_us = some(g, us),
                             .cpu_system_us = some(g, us),
                             .cpu_total_us = some(g, us),
                             .cpu_throttled_us = some(g, us),
                             .memory_peak_bytes = some(g, INT64_MAX),
                             .memory_mean_bytes = some(g, INT64_MAX),
                             .io_read_bytes = some(g, INT64_MAX),
                             .io_write_bytes = some(g, INT64_MAX),
                             .io_read_ops = some(g, INT64_MAX),
                             .io_write_ops = some(g, INT64_MAX),
                             .oom_kills = some(g, INT64_MAX),
                             .hits = (uint8_t)rng_below(g, 16),
                             .network_rx_bytes = some(g, INT64_MAX),
                             .network_tx_bytes = some(g, INT64_MAX),
                             .network_rx_packets = some(g, 1000),
                             .network_tx_packets = some(g, INT64_MAX),
                             .knows = (uint8_t)rng_below(g, 4),
                             .lacks = (uint16_t)rng_below(g, RUN_LACKS_ALL + 1),
                             .cache_class = (uint8_t)rng_below(g, RUN_CACHE_COUNT),
                             .cache_mean_kib = (uint32_t)some(g, UINT32_MAX),
                             .cache_max_kib = (uint32_t)some(g, UINT32_MAX),
                             .bandwidth_bytes = some(g, INT64_MAX) };
    for (size_t i = 0; i < RUN_COUNTS; i++) {
        u->counts[i] = some(g, INT64_MAX);
    }
}

static void a_run(struct rng *g, struct run *r)
{
    memset(r, 0, sizeof *r);
    for (size_t i = 0; i < sizeof r->id.b; i++) {
        r->id.b[i] = (uint8_t)rng_u64(g);
    }
    r->id.b[0] &= 0x7f;
    r->revision = (uint32_t)some(g, UINT32_MAX);
    r->epoch = 1 + (uint32_t)some(g, 1000);
    some_holders(g, r);
    r->attempt = 1 + (uint32_t)rng_below(g, RUN_ATTEMPT_MAX);
    r->retries = (uint32_t)some(g, 100);
    r->state = (uint8_t)rng_below(g, RUN_STATE_COUNT);
    r->reason = (uint8_t)rng_below(g, RUN_REASON_COUNT);
    r->trigger = (uint8_t)rng_below(g, RUN_TRIGGER_COUNT);
    r->start = (uint8_t)rng_below(g, RUN_START_COUNT);
    r->output_truncated = (uint8_t)rng_below(g, 2);
    r->log_truncated = (uint8_t)rng_below(g, 2);
    r->cancel_asked = (uint8_t)rng_below(g, 2);
    r->exit_code = (int16_t)((int)rng_below(g, 257) - 1);
    r->signal = (int16_t)rng_below(g, 65);
    r->created_us = a_time(g);
    r->queued_us = a_time(g);
    r->placed_us = a_time(g);
    r->preparing_us = a_time(g);
    r->started_us = a_time(g);
    r->ended_us = a_time(g);
    r->scheduled_us = a_time(g);
    r->retry_at_us = a_time(g);
    r->payload_bytes = some(g, INT64_MAX);
    r->output_bytes = some(g, INT64_MAX);
    r->log_bytes = some(g, INT64_MAX);
    if (rng_below(g, 2) == 0) {
        digest_of(DIGEST_SHA256, r->id.b, sizeof r->id.b, &r->image_digest);
    }
    for (size_t i = 0; i < sizeof r->request_hash; i++) {
        r->request_hash[i] = (uint8_t)rng_u64(g);
    }
    r->limits = some_limits(g);
    r->policy = (struct run_policy){ .retries_max = (uint32_t)some(g, 100),
                                     .retries_asked_max = (uint32_t)some(g, 100),
                                     .retry_backoff_milli = (uint32_t)some(g, 10000),
                                     .retry_jitter_milli = (uint32_t)rng_below(g, 1001),
                                     .retry_delay_ms = some(g, 1 << 30),
                                     .retry_max_delay_ms = some(g, 1 << 30),
                                     .queue_timeout_ms = some(g, 1 << 30),
                                     .concurrency = (uint32_t)some(g, 100000),
                                     .priority = (uint32_t)rng_below(g, 101),
                                     .retry_budget_milli = (uint32_t)rng_below(g, 1001) };
    if (rng_below(g, 2) == 0) {
        some_usage(g, &r->usage);
    }
    some_texts(g, r);
}

static int read_back(const struct buf *text, struct run *ret, struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;
    int r = json_parse(text->data, text->len, NULL, &doc, e);

    return r != 0 ? r : run_from_json(json_root(doc), ret, e);
}

TEST(records_round_trip)
{
    const char *given = getenv("RUN_SEED");
    uint64_t seed = 42;
    struct rng g;

    (void)str_u64(str_of(given), &seed);
    print_message("seed %llu (RUN_SEED)\n", (unsigned long long)seed);
    rng_init(&g, seed);
    for (int i = 0; i < 2000; i++) {
        AUTO_BUF struct buf text = BUF_INIT(65536);
        AUTO_BUF struct buf again = BUF_INIT(65536);
        struct json_w w;
        struct run a;
        struct run b;
        struct err e = { 0 };
        a_run(&g, &a);
        json_w_init(&w, &text, false);
        run_to_record(&w, &a);
        assert_int_equal(buf_error(&text), 0);
        if (read_back(&text, &b, &e) != 0) {
            fail_msg("%s: %s", err_text(&e), buf_cstr(&text));
        }
        json_w_init(&w, &again, false);
        run_to_record(&w, &b);
        assert_string_equal(buf_cstr(&again), buf_cstr(&text));
        for (const struct limits_row *l = limits_table; l->size != 0; l++) {
            assert_int_equal(limits_get(&a.limits, l), limits_get(&b.limits, l));
        }
        assert_int_equal(a.usage.cpu_total_us, b.usage.cpu_total_us);
        assert_int_equal(a.usage.lacks, b.usage.lacks);
        assert_memory_equal(a.usage.counts, b.usage.counts, sizeof(a.usage.counts));
        if ((a.usage.knows & RUN_KNOWS_CACHE) != 0) {
            assert_int_equal(a.usage.cache_max_kib, b.usage.cache_max_kib);
            assert_int_equal(a.usage.cache_class, b.usage.cache_class);
        }
        assert_int_equal(a.created_us, b.created_us);
        assert_int_equal(a.owner, b.owner);
        assert_int_equal(a.replica_nodes_len, b.replica_nodes_len);
        assert_memory_equal(a.replica_nodes, b.replica_nodes, sizeof a.replica_nodes);
        assert_memory_equal(a.request_hash, b.request_hash, sizeof a.request_hash);
        assert_string_equal(a.detail, b.detail);
        assert_string_equal(a.cause, b.cause);
        assert_int_equal(a.trigger, b.trigger);
        assert_int_equal(a.policy.retry_max_delay_ms, b.policy.retry_max_delay_ms);
    }
}

TEST(a_record_names_its_worker)
{
    AUTO_BUF struct buf text = BUF_INIT(65536);
    struct json_w w;
    struct run a;
    struct run b;

    run_init(&a, (struct ulid){ { 1 } }, 1000);
    json_w_init(&w, &text, false);
    run_to_record(&w, &a);
    assert_null(strstr(buf_cstr(&text), "worker"));
    a.start = RUN_START_WORKER;
    a.usage.worker = (struct run_worker){ .id = { { 2, 3 } }, .number = 312 };
    for (unsigned stored = 0; stored < 2; stored++) {
        a.usage.worker.shared = (uint8_t)stored;
        buf_reset(&text);
        json_w_init(&w, &text, false);
        (stored ? run_to_record : run_to_json)(&w, &a);
        assert_int_equal(read_back(&text, &b, NULL), 0);
        assert_true(ulid_eq(b.usage.worker.id, a.usage.worker.id));
        assert_true(b.usage.worker.number == 312 && b.usage.worker.shared == stored);
        assert_int_equal(b.start, RUN_START_WORKER);
        assert_int_equal(strstr(buf_cstr(&text), "\"start_kind\":\"worker\"") == NULL, stored);
    }
}

TEST(what_users_see_hides_the_hash)
{
    AUTO_BUF struct buf text = BUF_INIT(65536);
    struct json_w w;
    struct run r;

    run_init(&r, (struct ulid){ { 1 } }, 1000000);
    json_w_init(&w, &text, false);
    run_to_json(&w, &r);
    const char *t = buf_cstr(&text);
    assert_null(strstr(t, "request_hash"));
    assert_null(strstr(t, "policy"));
    assert_non_null(strstr(t, "\"job\":null"));
    assert_non_null(strstr(t, "\"reason\":null"));
    assert_non_null(strstr(t, "\"exit_code\":null"));
    assert_non_null(strstr(t, "\"resources\":null"));
    assert_non_null(strstr(t, "\"command\":[]"));
    assert_non_null(strstr(t, "\"labels\":{}"));
    assert_non_null(strstr(t, "\"state\":\"queued\""));
    assert_non_null(strstr(t, "\"created_at\":\"1970-01-01T00:00:01.000000Z\""));
}

TEST(a_record_says_what_set_the_run_off)
{
    AUTO_BUF struct buf seen = BUF_INIT(65536);
    AUTO_BUF struct buf kept = BUF_INIT(65536);
    struct run end = { .state = RUN_FAILED, .exit_code = 3 };
    struct run_cause c = {
        .trigger = STR("load"), .job = STR("load"), .run = { { 1 } }, .end = &end
    };
    char topic[RUN_CAUSE_CAP];
    struct json_w w;
    struct run r;
    struct run back;

    run_init(&r, (struct ulid){ { 1 } }, 1000000);
    run_cause_text(&(struct run_cause){ 0 }, r.cause);
    assert_string_equal(r.cause, "");
    run_cause_text(&c, r.cause);
    assert_string_equal(r.cause, "{\"trigger\":\"load\",\"run\":\"01000000000000000000000000\","
                                 "\"job\":\"load\",\"state\":\"failed\",\"exit_code\":3}");
    /* Half a topic would be another one. */
    memset(topic, 'a', sizeof topic);
    c = (struct run_cause){ .trigger = STR("t"), .topic = { topic, 600 } };
    run_cause_text(&c, r.cause);
    assert_non_null(strstr(r.cause, "\"topic\":\"aaa"));
    c.topic.n = sizeof topic;
    run_cause_text(&c, r.cause);
    assert_string_equal(r.cause, "{\"trigger\":\"t\"}");
    r.trigger = RUN_TRIGGER_EVENT;
    json_w_init(&w, &seen, false);
    run_to_json(&w, &r);
    assert_non_null(strstr(buf_cstr(&seen), "\"trigger\":\"event\",\"cause\":{\"trigger\":\"t\"}"));
    json_w_init(&w, &kept, false);
    run_to_record(&w, &r);
    assert_non_null(strstr(buf_cstr(&kept), "\"trigger\":\"sensor\",\"event\":true"));
    assert_int_equal(read_back(&kept, &back, NULL), 0);
    assert_int_equal(back.trigger, RUN_TRIGGER_EVENT);
}

TEST(a_cause_that_is_too_long_is_passed_over)
{
    AUTO_BUF struct buf text = BUF_INIT(65536);
    struct run r;

    (void)buf_adds(&text, "{\"id\":\"01ARZ3NDEKTSV4RRFFQ69G5FAV\",\"state\":\"queued\",\"epoch\":1,"
                          "\"attempt\":1,\"job\":\"j\",\"cause\":{\"new\":\"");
    for (size_t i = 0; i < RUN_CAUSE_CAP; i++) {
        (void)buf_addc(&text, 'x');
    }
    (void)buf_adds(&text, "\"}}");
    assert_int_equal(read_back(&text, &r, NULL), 0);
    assert_string_equal(r.cause, "");
    assert_string_equal(r.job, "j");
}

TEST(bad_records_are_refused)
{
    static const struct {
        const char *text;
        const char *names;
    } bad[] = {
        { "[]", "object" },
        { "{}", "id" },
        { "{\"id\":\"x\"}", "id" },
        { "{\"id\":\"01ARZ3NDEKTSV4RRFFQ69G5FAV\",\"epoch\":1,\"attempt\":1}", "state" },
        { "{\"id\":\"01ARZ3NDEKTSV4RRFFQ69G5FAV\",\"state\":\"dead\"}", "state" },
        { "{\"id\":\"01ARZ3NDEKTSV4RRFFQ69G5FAV\",\"state\":\"queued\",\"attempt\":1}", "epoch" },
        { "{\"id\":\"01ARZ3NDEKTSV4RRFFQ69G5FAV\",\"state\":\"queued\",\"epoch\":1}", "attempt" },
        { "{\"id\":\"01ARZ3NDEKTSV4RRFFQ69G5FAV\",\"state\":\"queued\",\"epoch\":1,\"attempt\":1,"
          "\"exit_code\":256}",
          "exit_code" },
        { "{\"id\":\"01ARZ3NDEKTSV4RRFFQ69G5FAV\",\"state\":\"queued\",\"epoch\":1,\"attempt\":1,"
          "\"ended_at\":\"yesterday\"}",
          "ended_at" },
        { "{\"id\":\"01ARZ3NDEKTSV4RRFFQ69G5FAV\",\"state\":\"queued\",\"epoch\":1,\"attempt\":1,"
          "\"labels\":[1]}",
          "labels" },
        { "{\"id\":\"01ARZ3NDEKTSV4RRFFQ69G5FAV\",\"state\":\"queued\",\"epoch\":1,\"attempt\":1,"
          "\"limits\":{\"memory_bytes\":-1}}",
          "memory_bytes" },
        { "{\"id\":\"01ARZ3NDEKTSV4RRFFQ69G5FAV\",\"state\":\"queued\",\"epoch\":1,\"attempt\":1,"
          "\"resources\":{\"cpu_seconds\":\"1\"}}",
          "cpu_seconds" },
        { "{\"id\":\"01ARZ3NDEKTSV4RRFFQ69G5FAV\",\"state\":\"queued\",\"epoch\":1,\"attempt\":1,"
          "\"worker\":{\"id\":\"x\"}}",
          "worker" },
    };

    for (size_t i = 0; i < ARRAY_LEN(bad); i++) {
        AUTO_BUF struct buf text = BUF_INIT(65536);
        struct run r = { .attempt = 77 };
        struct err e = { 0 };
        (void)buf_adds(&text, bad[i].text);
        assert_int_equal(read_back(&text, &r, &e), -EINVAL);
        assert_non_null(strstr(err_text(&e), bad[i].names));
        assert_int_equal(r.attempt, 77);
    }
}

TEST(the_text_of_a_record_does_not_change)
{
    static const char record[] =
        "{\"id\":\"01ARZ3NDEKTSV4RRFFQ69G5FAV\",\"job\":\"j\",\"revision\":2,\"image\":\"i:1\","
        "\"image_digest\":\"sha256:ababababababababababababababababababababababababa"
        "bababababababab\",\"command\":[\"a\"],\"trigger\":\"sensor\",\"event\":true,\"cause\""
        ":{\"topic\":\"t\"},\"batch\":{\"count\":9,\"id\":\"01ARZ3NDEKTSV4RRFFQ69G5FAR\",\"ind"
        "ex\":2},\"state\":\"failed\",\"reason\":\"exit\",\"detail\":\"d\",\"node\":\"n\",\"entry_n"
        "ode\":\"e\",\"attempt\":2,\"epoch\":3,\"merged\":0,\"exit_code\":1,\"signal\":null,\"p"
        "rogress\":{\"percent\":5,\"text\":\"t\",\"at\":\"2026-01-02T03:04:06.000000Z\"},\"cr"
        "eated_at\":\"2026-01-02T03:04:05.000000Z\",\"scheduled_at\":null,\"queued_at\":"
        "null,\"retry_at\":null,\"placed_at\":null,\"preparing_at\":null,\"started_at\":\""
        "2026-01-02T03:04:06.000000Z\",\"ended_at\":\"2026-01-02T03:04:07.500000Z\",\"q"
        "ueue_seconds\":null,\"start_seconds\":null,\"run_seconds\":1.500000,\"start_in"
        "_worker\":true,\"start_kind\":\"warm\",\"payload_bytes\":0,\"size\":7,\"output_byt"
        "es\":0,\"log_bytes\":0,\"output_truncated\":false,\"log_truncated\":false,\"canc"
        "el_requested\":false,\"files_bytes\":1024,\"files_count\":0,\"caches\":\"made\",\""
        "devices\":[\"a/b=c\"],\"worker\":{\"id\":\"01ARZ3NDEKTSV4RRFFQ69G5FAV\",\"run\":4},"
        "\"limits\":{\"memory_bytes\":0,\"memory_basis\":\"asked\",\"cpus\":1.500,\"pids\":0,"
        "\"disk_bytes\":0,\"timeout_seconds\":0,\"grace_seconds\":0,\"network\":\"none\",\"c"
        "ache_class\":\"default\",\"output_overflow\":\"fail\",\"nice\":3,\"cpus_reserved\":"
        "0.250},\"resources\":{\"cpu_seconds\":1.000000,\"memory_peak_bytes\":5,\"memory"
        "_peak_source\":\"none\",\"cache_mean_bytes\":0,\"cache_max_bytes\":2048,\"cache_"
        "class\":\"default\",\"cycles\":9,\"limits_hit\":[\"disk\"],\"samples\":0},\"labels\":"
        "{\"a\":\"b\"},\"profile_key\":\"k\",\"request_hash\":\"0000000000000000000000000000"
        "000000000000000000000000000000000000\",\"owner\":0,\"variant\":5,\"holders\":[1"
        ",2],\"retries_used\":0,\"policy\":{\"retries_max\":0,\"retries_asked_max\":0,\"re"
        "try_backoff_milli\":0,\"retry_jitter_milli\":0,\"retry_delay_ms\":0,\"retry_ma"
        "x_delay_ms\":0,\"exit_rules\":\"3=fail\",\"queue_timeout_ms\":0,\"concurrency\":0"
        ",\"priority\":7}}";
    AUTO_BUF struct buf text = BUF_INIT(4096);
    struct json_w w;
    struct run r;

    (void)buf_adds(&text, record);
    assert_int_equal(read_back(&text, &r, NULL), 0);
    buf_reset(&text);
    json_w_init(&w, &text, false);
    run_to_record(&w, &r);
    assert_string_equal(buf_cstr(&text), record);
}
