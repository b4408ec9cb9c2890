/* What conditions cost on large payloads, and that the fast ways find what the plain ways find. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "agent/triggers/conditions/when_internal.h"
#include "common/insist.h"
#include "common/rng.h"
#include "tests/lib/cases.h"
#include "tests/lib/seed.h"

static const char *const names[] = { "payload", NULL };

static struct json_doc *parse_json(struct str text)
{
    static const struct json_limits limits = { .big_numbers = true,
                                               .keep_numbers = true,
                                               .nodes_max = 1 << 20 };
    struct json_doc *doc = NULL;

    assert_int_equal(json_parse(text.p, text.n, &limits, &doc, NULL), 0);
    return doc;
}

static bool evaluate(const char *text, const struct json_doc *doc, struct trigger_when_work *work)
{
    const struct json *values[] = { json_root(doc) };
    struct trigger_when *w = NULL;

    assert_int_equal(trigger_compile_condition(str_of(text), names, &w, NULL), 0);
    const bool holds = trigger_eval_with_work(w, values, work, NULL);
    trigger_free_condition(w);
    return holds;
}

TEST(many_lookups_share_one_index_and_cost_less_than_walks)
{
    enum { MEMBERS = 6000, LOOKUPS = 20 };
    AUTO_WHEN_WORK struct trigger_when_work work = trigger_begin_work();
    AUTO_BUF struct buf text = BUF_INIT(4 << 20);

    (void)buf_adds(&text, "{\"list\":[0");
    for (unsigned i = 0; i < MEMBERS; i++) {
        (void)buf_addf(&text, ",%u.5", i);
    }
    (void)buf_adds(&text, "]");
    for (unsigned i = 0; i < MEMBERS; i++) {
        (void)buf_addf(&text, ",\"k%u\":%u", i, i);
    }
    (void)buf_adds(&text, "}");
    AUTO_JSON struct json_doc *doc = parse_json(buf_str(&text));
    for (unsigned i = 0; i < LOOKUPS; i++) {
        assert_false(evaluate("/list contains 7", doc, &work));
        assert_true(evaluate("/k5999 == 5999 and /list/6000 == 5999.5", doc, &work));
    }
    assert_int_equal(work.indexes.len, 2);
    assert_in_range(TRIGGER_WHEN_BUDGET - work.budget, 0, LOOKUPS * MEMBERS * TRIGGER_WHEN_STEP);
}

TEST(an_index_finds_what_a_comparison_finds)
{
    AUTO_JSON struct json_doc *all = parse_json(STR(
        "[0,-0.0,1,1.0,-1,\"1\",\"1.0\",\" 1\",\"+01\",\"1e0\",\"-0\",0.1,\"0.1\",\".1\",\"\","
        "\"x\",null,true,false,[],{},9007199254740992,9007199254740993,9007199254740992.0,"
        "\"9007199254740993\",-9007199254740993,\"-9007199254740993\",18446744073709551615,"
        "\"18446744073709551615\",18446744073709551614,1.8446744073709552e19,1e300,\"1e300\"]"));
    AUTO_BUF struct buf text = BUF_INIT(4096);
    struct json_w w;

    JSON_EACH (item, json_root(all)) {
        JSON_EACH (wanted, json_root(all)) {
            AUTO_WHEN_WORK struct trigger_when_work work = trigger_begin_work();
            buf_reset(&text);
            json_w_begin(&w, &text);
            json_kv_value(&w, "wanted", wanted);
            json_kv_arr(&w, "list");
            for (unsigned i = 0; i < 40; i++) {
                json_w_cstr(&w, "other");
            }
            json_w_value(&w, item);
            json_w_end(&w);
            json_w_end(&w);
            AUTO_JSON struct json_doc *doc = parse_json(buf_str(&text));
            assert_int_equal(evaluate("/list contains /wanted", doc, &work),
                             evaluate("/list/40 == /wanted", doc, &work));
            assert_int_equal(work.indexes.len, 1);
        }
    }
}

TEST(plain_numbers_are_parsed_as_strtod_does)
{
    struct rng rng;

    rng_init(&rng, test_seed("numbers"));
    for (unsigned i = 0; i < 10000; i++) {
        char text[20] = "";
        char *end;
        for (size_t n = 1 + rng_below(&rng, 15); n-- > 0;) {
            text[n] = "0123456789012345678901234567890123456789...-+"[rng_below(&rng, 45)];
        }
        const struct json real = { .type = JSON_REAL, .u.d = strtod(text, &end) };
        const struct json string = { .type = JSON_STRING, .u.s = str_of(text) };
        assert_int_equal(trigger_are_values_equal(&string, &real, &(int64_t){ 0 }), *end == '\0');
    }
}

TEST(the_search_finds_what_memmem_finds)
{
    char text[200];
    char wanted[12];
    struct rng rng;

    rng_init(&rng, test_seed("search"));
    for (unsigned i = 0; i < 2000; i++) {
        const struct str t = { text, rng_below(&rng, sizeof text) };
        const struct str w = { wanted, rng_below(&rng, sizeof wanted) };
        for (size_t k = 0; k < sizeof text; k++) {
            text[k] = "a\xe4"[rng_below(&rng, 2)];
            wanted[k % sizeof wanted] = "a\xe4"[rng_below(&rng, 2)];
        }
        assert_int_equal(trigger_search_text(t, w, &(int64_t){ TRIGGER_WHEN_BUDGET }),
                         memmem(t.p, t.n, w.p, w.n) != NULL);
    }
}

TEST(a_text_that_repeats_itself_costs_no_more_than_its_length)
{
    static char text[1 << 20];
    char wanted[100];
    int64_t budget = 0;

    memset(text, 'a', sizeof text);
    memset(wanted, 'a', sizeof wanted);
    wanted[50] = 'b';
    assert_false(trigger_search_text((struct str){ text, sizeof text },
                                     (struct str){ wanted, sizeof wanted }, &budget));
    assert_int_equal(budget, 0);
}
