/* The converters of a step's input (agent/triggers/after/input.h), and common/json_check.h. */
#include <errno.h>
#include <string.h>

#include "agent/triggers/after/input.h"
#include "common/ustar.h"
#include "tests/lib/cases.h"

static bool is_json(struct str text)
{
    struct json_check c = { 0 };

    return json_check_feed(&c, text) && json_check_finish(&c);
}

TEST(json_is_told_from_other_text)
{
    struct str good =
        STR("0|-0.10E+2|1e999| true\r\n|null|\"\\u0000\\\"\xf0\x9f\x99\x82\"|[]|[1,[{}] ]|"
            "{\"a\":\"b\",\"a\":[false]}");
    struct str bad =
        STR(" |01|1.|-|+1|1e|NaN|tru|truee|1 2|1,2|1],[2|[1,]|[1}|[|{\"a\"}|{\"a\":1,}|"
            "{1:2}|{\"a\":}|\"a|\"\n\"|\"\\x\"|\"\\u12\"|\"\xe9\"|\"\xc0\x80  \"|\"a\":1");
    struct str text;
    char deep[2 * (JSON_CHECK_DEPTH_MAX + 1)];

    while (str_split(&good, '|', &text)) {
        assert_true(is_json(text));
    }
    while (str_split(&bad, '|', &text)) {
        assert_false(is_json(text));
    }
    memset(deep, ']', sizeof deep);
    memset(deep, '[', sizeof deep / 2);
    assert_true(is_json((struct str){ deep + 1, sizeof deep - 2 }));
    assert_false(is_json((struct str){ deep, sizeof deep }));
}

/* Converts a batch of a run that succeeded and a run that failed. The result, or else the error,
 * must contain `expected`. */
static void check_batch(enum trigger_input_form form, struct str succeeded, struct str failed,
                        const char *expected)
{
    const struct str parts[] = { succeeded, failed };
    struct trigger_input in;

    trigger_input_init(&in, form, false, &(struct batch_rules){ 0 });
    trigger_input_begin_source_job(&in, "job", true, 0);
    for (uint32_t i = 0; i < ARRAY_LEN(parts); i++) {
        trigger_input_begin_run_output(&in, i);
        for (size_t at = 0; at < parts[i].n; at += 4) {
            trigger_input_feed_bytes(&in, str_slice(parts[i], at, 4));
        }
        trigger_input_end_run_output(&in, i == 0);
    }
    trigger_input_end_source_job(&in);
    trigger_input_finish(&in);
    const char *got = in.error.code != 0 ? err_text(&in.error) : buf_cstr(&in.out);
    if (strstr(got, expected) == NULL) {
        fail_msg("'%s' is not in '%.200s'", expected, got);
    }
    trigger_input_release(&in);
}

TEST(outputs_become_values)
{
    check_batch(TRIGGER_INPUT_JSON, STR("\xef\xbb\xbf[1]"), STR(""), "[[1],null]");
    check_batch(TRIGGER_INPUT_JSON, STR(""), STR("1"), "is empty");
    check_batch(TRIGGER_INPUT_JSON, STR("[1"), STR("2]"), "see byte 3");
    check_batch(TRIGGER_INPUT_VALUES, STR(" y\0s\r\n"), STR("12"), "[\"y s\",12]");
}

TEST(lines_end_with_their_part)
{
    static char line[JOB_PAYLOAD_MAX + 1];

    check_batch(TRIGGER_INPUT_LINES, STR("abc\r\n \nd"), STR("\xef\xbb\xbfx\n"),
                "}\n{\"payload\":\"abc\"}\n{\"payload\":\"d\"}\n{\"payload\":\"x\"}\n");
    check_batch(TRIGGER_INPUT_LINES, STR("\xff\xfex\0"), STR(""), "UTF-16");
    memset(line, 'x', sizeof line);
    check_batch(TRIGGER_INPUT_LINES, (struct str){ line, sizeof line }, STR(""),
                "has 131073 bytes");
    line[JOB_PAYLOAD_MAX] = '\r';
    check_batch(TRIGGER_INPUT_LINES, (struct str){ line, sizeof line }, STR(""), "payload_base64");
}

TEST(each_item_of_a_list_is_a_payload)
{
    static char list[JOB_PAYLOAD_MAX + 3];

    check_batch(TRIGGER_INPUT_ITEMS, STR("\xef\xbb\xbf [ 1 ,\r\n\"a, ]\\\"\", [[], {\"k\": 2}]]\n"),
                STR("[null]"),
                "}\n{\"payload\":\"1\"}\n{\"payload\":\"\\\"a, ]\\\\\\\"\\\"\"}\n"
                "{\"payload\":\"[[],{\\\"k\\\":2}]\"}\n{\"payload\":\"null\"}\n");
    check_batch(TRIGGER_INPUT_ITEMS, STR("[]"), STR("[7]"), "}\n{\"payload\":\"7\"}\n");
    check_batch(TRIGGER_INPUT_ITEMS, STR("{\"a\":[1]}"), STR(""), "not a JSON list");
    check_batch(TRIGGER_INPUT_ITEMS, STR("[1]\ndone\n"), STR(""), "see byte 5");
    check_batch(TRIGGER_INPUT_ITEMS, STR("[1,"), STR("2]"), "not one JSON value");
    memset(list, '1', sizeof list);
    list[0] = '[';
    list[sizeof list - 1] = ']';
    check_batch(TRIGGER_INPUT_ITEMS, (struct str){ list, sizeof list }, STR(""),
                "item 1 of its output has 131073 bytes");
}

TEST(any_file_gets_a_name)
{
    const struct ustar_entry entry = { USTAR_FILE, STR("d/x\n\\\xe9\xc2\x85 \xc3\xbc.txt"),
                                       .size = 1 };
    char tar[2 * USTAR_BLOCK + USTAR_END] = { [USTAR_BLOCK] = '!' };

    ustar_block(&entry, tar);
    check_batch(TRIGGER_INPUT_FILES, (struct str){ tar, sizeof tar }, STR(""),
                "\nfile 1 x_____ \xc3\xbc.txt\n!");
    check_batch(TRIGGER_INPUT_TAR, (struct str){ tar, USTAR_BLOCK }, STR(""), "incomplete");
}

TEST(the_reason_input_is_stored_as_an_older_one)
{
    AUTO_BUF struct buf text = BUF_INIT(JOB_TEXT_MAX);
    AUTO_JSON struct json_doc *doc = NULL;
    struct json_w w;
    struct run run;

    run_init(&run, (struct ulid){ { 1 } }, 1);
    run.reason = RUN_REASON_INPUT;
    json_w_init(&w, &text, false);
    run_to_record(&w, &run);
    assert_int_equal(json_parse(text.data, text.len, NULL, &doc, NULL), 0);
    assert_string_equal(json_text(json_root(doc), "reason"), "sandbox");
    assert_int_equal(run_from_json(json_root(doc), &run, NULL), 0);
    assert_int_equal(run.reason, RUN_REASON_INPUT);
}
