#include <errno.h>
#include <string.h>

#include "agent/triggers/conditions/when_internal.h"
#include "agent/triggers/sensors/sensor.h"
#include "agent/triggers/triggers.h"
#include "common/insist.h"
#include "tests/lib/cases.h"

static const char *const names[] = { "payload", "value", "topic", "headers", NULL };

static const char *const document =
    "{\"ref\":\"refs/heads/main\",\"n\":12,\"half\":0.5,\"yes\":true,\"none\":null,"
    "\"commits\":[{\"id\":\"a1\"},{\"id\":\"b2\"}],\"labels\":[\"fast\",\"big\"],"
    "\"a b\":{\"c/d\":{\"~\":7}},\"empty\":\"\",\"off\":\"unavailable\","
    "\"price\":\"19.99\",\"count\":\"3\",\"padded\":\"085\",\"signed\":\"+85\",\"blank\":\" 85\\n\","
    "\"hex\":\"0x1f\",\"inf\":\"inf\",\"sum\":\"1+2\",\"numbers\":[\"7\"],"
    "\"id\":9007199254740993,\"id_text\":\"9007199254740993\",\"below\":-9007199254740993,"
    "\"most\":18446744073709551615}";

static const struct json_limits limits = { .big_numbers = true, .keep_numbers = true };

static bool holds(const char *text, bool *missing)
{
    AUTO_JSON struct json_doc *doc = NULL;
    AUTO_JSON struct json_doc *value = NULL;
    AUTO_JSON struct json_doc *headers = NULL;
    struct trigger_when *w = NULL;
    struct err e = { 0 };

    assert_int_equal(json_parse(document, strlen(document), &limits, &doc, &e), 0);
    assert_int_equal(json_parse("81.5", 4, NULL, &value, &e), 0);
    assert_int_equal(json_parse("{\"x-github-event\":\"push\"}", 25, NULL, &headers, &e), 0);
    const struct json *values[] = { json_root(doc), json_root(value), NULL, json_root(headers) };
    if (trigger_compile_condition(str_of(text), names, &w, &e) != 0) {
        fail_msg("%s: %s", text, err_text(&e));
    }
    bool r = trigger_eval_condition(w, values, missing);
    trigger_free_condition(w);
    return r;
}

static void expect(const char *const *conditions, size_t n, bool wanted)
{
    for (size_t i = 0; i < n; i++) {
        if (holds(conditions[i], NULL) != wanted) {
            fail_msg("%s: %s", wanted ? "does not hold" : "holds", conditions[i]);
        }
    }
}

TEST(conditions_hold)
{
    static const char *const yes[] = {
        "payload.ref == 'refs/heads/main'",
        "value > 80",
        "value >= 81.5 and value <= 81.5",
        "value > 100 or payload.yes",
        "not (value < 80)",
        "!payload.none",
        "payload.n == 12.0",
        "payload.n != '12a'",
        "payload.commits[1].id == \"b2\"",
        "payload['a b']['c/d']['~'] == 7",
        "/n == 12 and size(/commits) == 2",
        "/commits/0/id == 'a1'",
        "payload.labels contains 'big'",
        "payload.ref contains 'heads'",
        "payload contains 'half'",
        "payload.ref starts_with 'refs/' and payload.ref ends_with 'main'",
        "payload.n in [1, 12, 'x']",
        "exists(payload.none) and !exists(payload.nothing)",
        "size(payload.commits) == 2 && size(payload.ref) > 3",
        "payload.none == null",
        "'b' > 'a'",
        "-1.5e1 < -14",
        "payload.yes == true and payload.half",
        "'it\\'s' == \"it's\"",
    };
    static const char *const no[] = {
        "payload.empty",         "payload.none",
        "payload.n > 'a'",       "payload.n == true",
        "topic == 'x'",          "topic != 'x'",
        "payload.missing > 1",   "payload.commits[2].id",
        "payload.ref.more == 1", "payload.n in ['x']",
        "payload.ref[0] == 'r'", "size(payload.n) == 1",
        "value < 80 and value",  "payload.labels == payload.labels",
    };

    expect(yes, ARRAY_LEN(yes), true);
    expect(no, ARRAY_LEN(no), false);
}

/* Forms, queries, headers and many devices know only texts. */
TEST(text_that_is_a_number_counts_as_one)
{
    static const char *const yes[] = {
        "payload.price > 10 and payload.price < 20 and payload.price == 19.99",
        "payload.count == 3 and 3 == payload.count and payload.count in [1, 3]",
        "payload.padded == 85 and payload.signed == +85 and payload.blank == 85",
        "payload.price >= '19.99'",
        "payload.n == '12' and payload.n > '9'",
        "payload.numbers contains 7",
        "value == '81.50'",
    };
    static const char *const no[] = {
        "payload.count == '03'", /* two texts */
        "payload.padded == '85'", "payload.count > 'a'",  "payload.hex == 31",
        "payload.inf > 1",        "payload.nothing == 0", "payload.sum == 3",
    };

    expect(yes, ARRAY_LEN(yes), true);
    expect(no, ARRAY_LEN(no), false);
}

TEST(whole_numbers_are_exact)
{
    static const char *const yes[] = {
        "payload.id == 9007199254740993",
        "payload.id != 9007199254740992",
        "payload.id > 9007199254740992 and payload.id < '9007199254740994'",
        "payload.id_text == 9007199254740993",
        "payload.below == -9007199254740993 and payload.below < -9007199254740992",
        "payload.most == 18446744073709551615 and payload.most != 18446744073709551614",
        "payload.most > payload.id and payload.below < 0.5 and payload.id > 0.5",
        "payload.n == 12.0 and payload.n == 1.2e1 and payload.half < 1",
    };
    static const char *const no[] = {
        "payload.id == 9007199254740992",
        "payload.id_text == 9007199254740992",
        "payload.below == -9007199254740992",
        "payload.most == 18446744073709551614",
    };

    expect(yes, ARRAY_LEN(yes), true);
    expect(no, ARRAY_LEN(no), false);
}

TEST(headers_have_no_case)
{
    static const char *const yes[] = {
        "headers.x-github-event == 'push'",  "headers['X-GitHub-Event'] == 'push'",
        "headers.X-GitHub-Event == 'push'",  "exists(headers.X-GITHUB-EVENT)",
        "headers contains 'X-GitHub-Event'",
    };
    static const char *const no[] = { "exists(payload.Ref)", "headers.X-GitHub == 'push'" };

    expect(yes, ARRAY_LEN(yes), true);
    expect(no, ARRAY_LEN(no), false);
}

TEST(a_text_in_place_of_a_number_is_missing)
{
    static const struct {
        const char *text;
        bool holds, missing;
    } cases[] = {
        { "/off < 50", false, true },
        { "50 > /none", false, true },
        { "not (/off >= 50)", false, true },
        { "/off != 0", false, true },
        { "/off in [1, 2]", false, true },
        { "/ref contains 'main' and /off < 50", false, true },
        { "/off < 50 or exists(/n) > 1", false, true },
        { "/off < 50 or 'text' > 1", false, true },
        { "/price < 5", false, false },
        { "/ref != 200", true, false },
        { "/off == 'on'", false, false },
        { "/off in [1, 'on']", false, false },
        { "/off > 50 or /off == 'on'", false, false },
        { "/off < 50 or /off == 'unavailable'", true, false },
        { "/off < 50 or /n == 12", true, false },
        { "/none < 50 or /none == null", true, false },
    };

    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        bool missing = false;
        if (holds(cases[i].text, &missing) != cases[i].holds || missing != cases[i].missing) {
            fail_msg("%s", cases[i].text);
        }
    }
}

TEST(what_is_missing_is_told)
{
    bool missing = false;

    (void)holds("topic == 'x'", &missing);
    assert_true(missing);
    (void)holds("value > 1", &missing);
    assert_false(missing);
    (void)holds("exists(topic)", &missing);
    assert_false(missing);
}

/* Every part with what it met, as `agent trigger test` shows them. */
static void parts(const char *text, struct buf *out)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct trigger_when *w = NULL;
    struct trigger_when_part part;
    struct str blame;
    struct err e = { 0 };
    AUTO_WHEN_WORK struct trigger_when_work work = trigger_begin_work();
    size_t next = 0;

    assert_int_equal(json_parse(document, strlen(document), &limits, &doc, &e), 0);
    assert_int_equal(trigger_compile_condition(str_of(text), names, &w, &e), 0);
    const struct json *values[] = { json_root(doc), NULL, NULL, NULL };
    buf_reset(out);
    while (trigger_explain_next_comparison(w, values, &work, &next, &part)) {
        (void)buf_addf(out, "%d %.*s: %s\n", part.holds, STR_ARG(part.text), part.found);
    }
    assert_false(trigger_eval_with_reason(w, values, &work, &blame));
    (void)buf_addstr(out, blame);
    trigger_free_condition(w);
}

TEST(each_part_tells_what_it_met)
{
    static const char *const rows[][2] = {
        { "payload.ref == 'dev'  and payload.n >1",
          "0 payload.ref == 'dev': payload.ref is 'refs/heads/main'\n"
          "1 payload.n >1: payload.n is 12\n"
          "payload.ref" },
        { "payload.missing", "0 payload.missing: there is no such member\npayload.missing" },
        { "( payload.n == payload.no )",
          "0 payload.n == payload.no: payload.n is 12, payload.no: there is no such member\n"
          "payload.n" },
        { "topic == 'x' or size(/commits) > 2",
          "0 topic == 'x': there is none\n0 size(/commits) > 2: size(/commits) is 2\n"
          "topic" },
        { "not (payload.yes and 1 < 2)",
          "0 payload.yes: payload.yes is true\n0 1 < 2: \npayload.yes" },
        { "payload.n > 1 and 'x' in [payload.labels]",
          "1 payload.n > 1: payload.n is 12\n0 'x' in [payload.labels]: \n" },
        { "exists(payload.x) || payload.labels contains 'x'",
          "0 exists(payload.x): exists(payload.x) is false\n"
          "0 payload.labels contains 'x': payload.labels is an array of 2\nexists(payload.x)" },
    };
    AUTO_BUF struct buf out = BUF_INIT(8192);

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        parts(rows[i][0], &out);
        assert_string_equal(buf_cstr(&out), rows[i][1]);
    }
}

/* Replaces when_search.c, to count the searches that `contains` makes. */
static size_t searches;
bool trigger_search_text(struct str text, struct str wanted, int64_t *budget)
{
    searches++;
    return memmem(text.p, text.n, wanted.p, wanted.n) != NULL;
}

TEST(finding_the_blamed_part_makes_each_comparison_once)
{
    enum { PARTS = 24 };
    static const char *const joined[] = { " or payload.ref contains 'xy'",
                                          " and not (/ref contains 'x')" };
    static const char *const first[] = { "payload.price contains 'xy'", "/ref contains 'main'" };
    static const char *const last[] = { " or /ref contains 'xy'", " and /count contains 'x'" };
    static const char *const blamed[] = { "payload.price", "/count" };
    AUTO_JSON struct json_doc *doc = NULL;

    assert_int_equal(json_parse(document, strlen(document), &limits, &doc, NULL), 0);
    const struct json *values[] = { json_root(doc), NULL, NULL, NULL };
    for (size_t i = 0; i < ARRAY_LEN(joined); i++) {
        AUTO_BUF struct buf text = BUF_INIT(TRIGGER_WHEN_TEXT_MAX + 1);
        struct trigger_when *w = NULL;
        AUTO_WHEN_WORK struct trigger_when_work work = trigger_begin_work();
        struct str blame;

        (void)buf_adds(&text, first[i]);
        for (size_t part = 2; part < PARTS; part++) {
            (void)buf_adds(&text, joined[i]);
        }
        (void)buf_adds(&text, last[i]);
        assert_int_equal(trigger_compile_condition(buf_str(&text), names, &w, NULL), 0);
        searches = 0;
        assert_false(trigger_eval_with_reason(w, values, &work, &blame));
        assert_int_equal(searches, PARTS);
        assert_true(str_eqs(blame, blamed[i]));
        trigger_free_condition(w);
    }
}

/* What a sensor's people are told when it can never go off. */
TEST(what_no_comparison_can_be_made_with)
{
    static const struct {
        const char *text;
        const char *found; /* NULL: one can be made */
    } rows[] = {
        { "value > 80", NULL },
        { "payload.price > 10", NULL },
        { "payload.ref > 10", "payload.ref is 'refs/heads/main'" },
        { "payload > 10", "payload is an object of" },
        { "payload == 'ON'", "payload is an object of" },
        { "payload.missing == 1", "there is no such member" },
        { "payload.missing == 1 or payload.n == 2", NULL },
        { "payload.missing", NULL }, /* is it there? */
        { "payload.n starts_with '1'", "payload.n is 12" },
        { "payload.labels contains 'x'", NULL },
        { "true", NULL },
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        AUTO_JSON struct json_doc *doc = NULL;
        struct json value = { .type = JSON_INT, .u.i = 5 };
        struct trigger_when *w = NULL;
        struct trigger_when_part part = { .holds = true };
        AUTO_WHEN_WORK struct trigger_when_work work = trigger_begin_work();
        assert_int_equal(json_parse(document, strlen(document), &limits, &doc, NULL), 0);
        assert_int_equal(trigger_compile_condition(str_of(rows[i].text), names, &w, NULL), 0);
        const struct json *values[] = { json_root(doc), &value, NULL, NULL };
        bool judges = trigger_is_condition_applicable(w, values, &work, &part);
        if (judges != (rows[i].found == NULL) ||
            (!judges && strstr(part.found, rows[i].found) == NULL)) {
            fail_msg("%s: %s", rows[i].text, part.found);
        }
        trigger_free_condition(w);
    }
}

TEST(bad_conditions_are_named)
{
    static const struct {
        const char *text;
        const char *says;
    } rows[] = {
        { "", "1 to 1024" },
        { "valu > 1", "column 1: 'valu' is not known here; payload, value, topic and headers are" },
        { "value = 1", "write ==" },
        { "value >", "missing at the end" },
        { "value > 'x", "closing quote" },
        { "(value > 1", ") is missing" },
        { "value > 1 value", "`and`, `or`" },
        { "value > 1.2.3", "not a number" },
        { "value in 3", "needs a list" },
        { "value in [1, 2", "] is missing" },
        { "payload.", "after the dot" },
        { "payload[x]", "inside [ ]" },
        { "((((((((((((((((((value))))))))))))))))))", "too deep" },
        { "exists(exists(exists(exists(exists(exists(exists(exists(exists(exists(exists(exists("
          "exists(exists(exists(exists(exists(exists(value))))))))))))))))))",
          "too deep" },
        { "value > 1e999", "not a number" },
        { "value > 1 AND value < 3", "write `and`" },
        { "body.action == 'x'", "the body is `payload`" },
        { "payload.x === 1", "write == for equal" },
        { "payload.x == opened", "text must be in quotes" },
        { "payload.x.startsWith('a')", "write payload.ref starts_with" },
        { "$.x == 1", "the body is `payload`" },
        { "payload.x =~ 'a'", "patterns are not supported" },
        { "payload.x matches 'a'", "patterns are not supported" },
        { "payload.x startsWith 'a'", "write payload.ref starts_with" },
        { "len(payload.x) > 0", "write size(" },
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct trigger_when *w = NULL;
        struct err e = { 0 };
        int rc = trigger_compile_condition(str_of(rows[i].text), names, &w, &e);
        if (rc != -EINVAL || strstr(err_text(&e), rows[i].says) == NULL) {
            fail_msg("'%s': %d, %s", rows[i].text, rc, err_text(&e));
        }
    }
}

TEST(long_conditions_end)
{
    struct trigger_when *w = NULL;
    struct err e = { 0 };
    char text[TRIGGER_WHEN_TEXT_MAX + 1];
    size_t n = 0;

    while (n + 2 < sizeof text) {
        memcpy(text + n, "1|", 2);
        n += 2;
    }
    text[n - 1] = '1';
    assert_int_equal(trigger_compile_condition((struct str){ text, n }, names, &w, &e), -EINVAL);
    assert_int_equal(
        trigger_compile_condition(STR("payload.n in [1, 12] and value > 80"), names, &w, &e), 0);
    trigger_free_condition(w);
}

/* ---- sensors ---- */

TEST(a_sensor_goes_off_once_per_crossing)
{
    struct trigger_sensor s = { 0 };
    struct trigger_sensor_rule r = { .has_rearm = true };

    assert_true(trigger_sensor_process_reading(&s, &r, 1000, true, false, false));
    assert_false(trigger_sensor_process_reading(&s, &r, 2000, true, false, false));
    assert_false(
        trigger_sensor_process_reading(&s, &r, 3000, false, false, false)); /* between both */
    assert_false(trigger_sensor_process_reading(&s, &r, 4000, true, false, false));
    assert_false(trigger_sensor_process_reading(&s, &r, 5000, false, true, false));
    assert_int_equal(s.state, TRIGGER_SENSOR_IDLE);
    assert_true(trigger_sensor_process_reading(&s, &r, 6000, true, false, false));
}

/* With a `rearm` that always holds. */
TEST(a_sensor_may_go_off_at_each_reading)
{
    struct trigger_sensor s = { 0 };
    struct trigger_sensor_rule r = { .has_rearm = true };

    trigger_sensor_update_without_firing(&s, &r, true, true, false);
    for (uint64_t i = 0; i < 6; i++) {
        assert_true(trigger_sensor_process_reading(&s, &r, 1000 + i, true, true, false));
        assert_false(trigger_sensor_process_reading(&s, &r, 1000 + i, false, true, false));
        assert_true(
            trigger_sensor_is_in_initial_state(&s, &r, 1000 + i)); /* there is nothing to keep */
    }
    r.every_ms = 1000;
    assert_false(trigger_sensor_process_reading(&s, &r, 1500, true, true, false));
    assert_true(trigger_sensor_process_reading(&s, &r, 2500, true, true, false));
}

/* A state that was there before anybody listened may have set the job off already. */
TEST(an_old_reading_is_a_state_and_no_crossing)
{
    struct trigger_sensor s = { 0 };
    struct trigger_sensor_rule r = { .for_ms = 30000 };

    trigger_sensor_update_without_firing(&s, &r, false, false, true); /* nothing known */
    assert_int_equal(s.state, TRIGGER_SENSOR_IDLE);
    trigger_sensor_update_without_firing(&s, &r, true, false, false);
    assert_int_equal(s.state, TRIGGER_SENSOR_SPENT);
    trigger_sensor_update_without_firing(&s, &r, false, false, false);
    assert_int_equal(s.state, TRIGGER_SENSOR_IDLE);
    assert_false(trigger_sensor_process_reading(&s, &r, 1000, true, false, false));
    trigger_sensor_update_without_firing(&s, &r, true, false,
                                         false); /* as it was: its time goes on */
    assert_int_equal(s.state, TRIGGER_SENSOR_PENDING);
    trigger_sensor_update_without_firing(&s, &r, false, false, false);
    assert_int_equal(s.state, TRIGGER_SENSOR_IDLE);
}

TEST(it_has_to_hold_for_a_time)
{
    struct trigger_sensor s = { 0 };
    struct trigger_sensor_rule r = { .for_ms = 30000 };

    assert_false(trigger_sensor_process_reading(&s, &r, 1000, true, false, false));
    assert_false(trigger_sensor_process_reading(&s, &r, 20000, false, false, false));
    assert_false(trigger_sensor_process_reading(&s, &r, 21000, true, false, false));
    assert_false(trigger_sensor_tick(&s, &r, 50999));
    assert_true(trigger_sensor_tick(&s, &r, 51000));
    assert_false(trigger_sensor_tick(&s, &r, 90000));
}

TEST(debounce_limit_and_missing)
{
    struct trigger_sensor s = { 0 };
    struct trigger_sensor_rule r = { .debounce_ms = 100, .every_ms = 10000 };

    assert_true(trigger_sensor_process_reading(&s, &r, 1000, true, false, false));
    assert_false(trigger_sensor_process_reading(&s, &r, 1050, false, false, false));
    assert_int_equal(s.debounced, 1);
    assert_int_equal(s.state, TRIGGER_SENSOR_SPENT);
    assert_false(
        trigger_sensor_process_reading(&s, &r, 2000, false, false, true)); /* nothing known */
    assert_int_equal(s.state, TRIGGER_SENSOR_SPENT);
    assert_false(trigger_sensor_process_reading(&s, &r, 2000, false, false, false));
    assert_false(trigger_sensor_process_reading(&s, &r, 3000, true, false, false));
    assert_int_equal(s.limited, 1);
    assert_false(trigger_sensor_process_reading(&s, &r, 12000, false, false, false));
    assert_true(trigger_sensor_process_reading(&s, &r, 13000, true, false, false));
    assert_false(trigger_sensor_is_in_initial_state(&s, &r, 90000)); /* spent */
    /* A clock that went back is no time passed. */
    assert_false(trigger_sensor_process_reading(&s, &r, 500, false, false, false));
    assert_int_equal(s.state, TRIGGER_SENSOR_SPENT); /* debounced */
    assert_false(trigger_sensor_process_reading(&s, &r, 14000, false, false, false));
    assert_false(trigger_sensor_is_in_initial_state(&s, &r, 14099));
    assert_false(trigger_sensor_is_in_initial_state(&s, &r, 22999));
    assert_true(trigger_sensor_is_in_initial_state(&s, &r, 23000));
}

TEST(wildcards_are_told)
{
    static const struct {
        const char *filter, *topic, *told;
    } rows[] = {
        { "plant/+/temperature", "plant/7/temperature", "7;" },
        { "+/a/#", "x/a/b/c", "x;b/c;" },
        { "a/#", "a", ";" },
        { "/+/+", "/a/", "a;;" },
        { "$share/g/+", "b", "b;" },
        { "a/b", "a/b", "" },
        { "+/+/+", "1/2/3", "1;2;" },
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct str v[2];
        struct buf told = BUF_INIT(64);
        size_t n =
            trigger_extract_topic_wildcards(str_of(rows[i].filter), str_of(rows[i].topic), v, 2);
        for (size_t k = 0; k < n; k++) {
            (void)buf_addf(&told, "%.*s;", STR_ARG(v[k]));
        }
        assert_string_equal(buf_cstr(&told), rows[i].told);
        buf_release(&told);
    }
}

/* Writes the filter or topic with that number: its digits are the levels. */
static struct str spell_levels(unsigned number, const char *const *levels, unsigned base,
                               struct buf *b)
{
    buf_reset(b);
    for (; number != 0; number = (number - 1) / base) {
        (void)buf_addf(b, "%s%s", levels[(number - 1) % base], number > base ? "/" : "");
    }
    return str_of(buf_cstr(b));
}

/* All filters of up to three levels, with all topics of up to four. */
TEST(a_join_exists_for_overlapping_filters_and_covers_both)
{
    static const char *const levels[] = { "a", "$b", "", "+", "#" };
    AUTO_BUF struct buf x = BUF_INIT(64);
    AUTO_BUF struct buf y = BUF_INIT(64);
    AUTO_BUF struct buf z = BUF_INIT(64);
    char joined[TRIGGER_JOINED_CAP];

    for (unsigned i = 0; i < 155 * 155; i++) {
        const struct str a = spell_levels(1 + i / 155, levels, 5, &x);
        const struct str b = spell_levels(1 + i % 155, levels, 5, &y);
        if (trigger_check_topic_filter(a, NULL) != 0 || trigger_check_topic_filter(b, NULL) != 0) {
            continue;
        }
        const bool has_join = trigger_join_topic_filters(a, b, joined);
        bool overlap = false;
        for (unsigned k = 1; k <= 120; k++) {
            const struct str topic = spell_levels(k, levels, 3, &z);
            const int matches = trigger_topic_matches(a, topic) + trigger_topic_matches(b, topic);
            overlap = overlap || matches == 2;
            assert_true(!has_join || matches == 0 || trigger_topic_matches(str_of(joined), topic));
        }
        assert_true(has_join == overlap);
    }
    assert_true(trigger_join_topic_filters(STR("a/+/c"), STR("a/b/+"), joined));
    assert_string_equal(joined, "a/+/+");
    assert_true(trigger_join_topic_filters(STR("a/b"), STR("a/+"), joined));
    assert_string_equal(joined, "a/+");
    assert_false(trigger_join_topic_filters(STR("$share/g/a"), STR("$share/h/a"), joined));
}

TEST(topics_match)
{
    static const struct {
        const char *filter, *topic;
        bool match;
    } rows[] = {
        { "plant/+/temperature", "plant/7/temperature", true },
        { "plant/+/temperature", "plant/7/8/temperature", false },
        { "plant/#", "plant", true },
        { "plant/#", "plant/a/b", true },
        { "#", "a/b", true },
        { "#", "$SYS/x", false },
        { "$SYS/#", "$SYS/x", true },
        { "+", "a/", false },
        { "+/+", "a/", true },
        { "+/+", "/a", true },
        { "/+", "/a", true },
        { "a", "a/b", false },
        { "a/b", "a", false },
        { "a/+", "a", false },
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        if (trigger_topic_matches(str_of(rows[i].filter), str_of(rows[i].topic)) != rows[i].match) {
            fail_msg("%s %s", rows[i].filter, rows[i].topic);
        }
    }
    assert_true(trigger_topic_matches(STR("$share/g/a/+"), STR("a/b")));
    struct err e = { 0 };
    assert_int_equal(trigger_check_topic_filter(STR("a/#/b"), &e), -EINVAL);
    assert_int_equal(trigger_check_topic_filter(STR("a+/b"), &e), -EINVAL);
    assert_int_equal(trigger_check_topic_filter(STR("a/+/#"), &e), 0);
}
