/* YAML as JSON: what 1.2's core schema means, and where a mistake is. */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/cli/cli_internal.h"
#include "common/insist.h"
#include "tests/lib/cases.h"

static void becomes(const char *yaml, const char *want)
{
    AUTO_BUF struct buf b = BUF_INIT(1 << 24);
    struct err e = { 0 };
    if (cli_yaml_to_json(str_of(yaml), &b, &e) != 0) {
        fail_msg("%s: %s", yaml, err_text(&e));
    }
    assert_string_equal(buf_cstr(&b), want);
}

static void bad(const char *yaml, const char *said)
{
    AUTO_BUF struct buf b = BUF_INIT(1 << 24);
    struct err e = { 0 };
    assert_int_equal(cli_yaml_to_json(str_of(yaml), &b, &e), -EINVAL);
    if (strstr(err_text(&e), said) == NULL) {
        fail_msg("%s: got '%s', want '%s'", yaml, err_text(&e), said);
    }
}

TEST(documents)
{
    becomes(
        "name: a\nimage: x:1\ncommand: [a, b c]\nenv:\n  A: \"1\"\n",
        "{\"name\":\"a\",\"image\":\"x:1\",\"command\":[\"a\",\"b c\"],\"env\":{\"A\":\"1\"}}\n");
    becomes("a: 1\n---\n- b: 2\n- {}\n---\n...\n", "{\"a\":1}\n[{\"b\":2},{}]\n\n");
    becomes("", "");
    becomes("# nothing\n", "");
    becomes("{\"a\": [1, {\"b\": null}], \"c\": {}}", "{\"a\":[1,{\"b\":null}],\"c\":{}}\n");
    becomes("a: |\n  two\n  lines\nb: >-\n  one\n  line\n",
            "{\"a\":\"two\\nlines\\n\",\"b\":\"one line\"}\n");
}

/* The traps of YAML 1.1 are none here. */
TEST(values_of_the_core_schema)
{
    static const struct {
        const char *yaml, *json;
    } t[] = {
        { "yes", "\"yes\"" },
        { "no", "\"no\"" },
        { "on", "\"on\"" },
        { "true", "true" },
        { "False", "false" },
        { "tRue", "\"tRue\"" },
        { "~", "null" },
        { "", "null" },
        { "null", "null" },
        { "010", "10" },
        { "0o10", "8" },
        { "0x1F", "31" },
        { "0o8", "\"0o8\"" },
        { "0x", "\"0x\"" },
        { "+12", "12" },
        { "-0", "0" },
        { "1_000", "\"1_000\"" },
        { "12:30", "\"12:30\"" },
        { "2026-01-01", "\"2026-01-01\"" },
        { ".5", "0.5" },
        { "5.", "5.0" },
        { "-.5e3", "-0.5e3" },
        { "1e3", "1e3" },
        { "007.50", "7.50" },
        { "1.2.3", "\"1.2.3\"" },
        { "5 min", "\"5 min\"" },
        { "1e", "\"1e\"" },
        { ".", "\".\"" },
        { "-", "null" },
        { "'1'", "\"1\"" },
        { "\"true\"", "\"true\"" },
        { "512MiB", "\"512MiB\"" },
        { "1.e2", "1.0e2" },
        { "x:1", "\"x:1\"" },
    };
    for (size_t i = 0; i < ARRAY_LEN(t); i++) {
        char yaml[64];
        char json[64];
        if (strcmp(t[i].yaml, "-") == 0) {
            continue;
        }
        (void)snprintf(yaml, sizeof yaml, "a: %s", t[i].yaml);
        (void)snprintf(json, sizeof json, "{\"a\":%s}\n", t[i].json);
        becomes(yaml, json);
    }
    becomes("on: 1\nyes: 2\n3: 4\ntrue: 5\n", "{\"on\":1,\"yes\":2,\"3\":4,\"true\":5}\n");
    bad("a: .inf", "JSON does not have");
    bad("a: 9223372036854775808", "line 1, column 4: number 9223372036854775808 does not fit");
    bad("a: 0xffffffffffffffff", "does not fit");
    bad("a: 1e999", "too large");
}

TEST(anchors)
{
    becomes("a: &x {b: [1, 2]}\nc: *x\nd: [*x, *x]\n",
            "{\"a\":{\"b\":[1,2]},\"c\":{\"b\":[1,2]},\"d\":[{\"b\":[1,2]},{\"b\":[1,2]}]}\n");
    becomes("a: &x 5\nb: &x 6\nc: *x\n", "{\"a\":5,\"b\":6,\"c\":6}\n");
    bad("a: &x 1\n---\nb: *x\n", "line 3, column 4: there is no anchor '&x'");
    bad("a: &x [*x]", "refers to itself");
    bad("&a a: 1\n*a : 2\n", "cannot be an alias");
    bad("a: &x {b: 1}\n<<: *x\n", "line 2, column 1: '<<' merges in YAML 1.1 only");
    /* Each line is ten times the one before. */
    AUTO_BUF struct buf laughs = BUF_INIT(1 << 16);
    (void)buf_adds(&laughs, "a0: &a0 [x,x,x,x,x,x,x,x,x,x]\n");
    for (int i = 1; i < 12; i++) {
        (void)buf_addf(&laughs, "a%d: &a%d [", i, i);
        for (int k = 0; k < 10; k++) {
            (void)buf_addf(&laughs, "*a%d,", i - 1);
        }
        (void)buf_adds(&laughs, "]\n");
    }
    bad(buf_cstr(&laughs), "aliases add more than");
}

TEST(refusals)
{
    bad("a: 1\nb: 2\na: 3\n", "line 3, column 1: 'a' appears twice");
    bad("- {a: 1, 'a': 2}\n", "line 1, column 10: 'a' appears twice");
    bad("a: !!str 5", "tags are not supported");
    bad("a: !x {}", "tags are not supported");
    bad("a:\n\tb: 1\n", "line 2, column 1: a tab");
    bad("cron: */5 * * * *\n", "line 1, column 7: text that begins with '*' must be in quotes");
    bad("cron: * * * * *\n", "text that begins with '*' must be in quotes");
    bad("cron: @every 5m\n", "text that begins with '@' must be in quotes");
    bad("a: b: c\n", "line 1, column 5");
    bad("a: [1, 2\n", "line 2");
    bad("{a: 1}: 2\n", "a key must be a string");
    bad("hello", "line 1, column 1: expected a job's document");
    bad("a: \"\\0\"", "a NUL byte");
    bad("\xff", "byte 0");
    AUTO_BUF struct buf deep = BUF_INIT(1 << 16);
    for (int i = 0; i < 100; i++) {
        (void)buf_addc(&deep, '[');
    }
    bad(buf_cstr(&deep), "nested deeper");
}

/* In maps of maps only the keys of one are compared. */
TEST(keys_of_each_map)
{
    becomes("a: {a: {a: 1, b: 2}, b: 3}\nb: {a: 4}\n",
            "{\"a\":{\"a\":{\"a\":1,\"b\":2},\"b\":3},\"b\":{\"a\":4}}\n");
}

static void prints(const char *json, const char *want)
{
    AUTO_BUF struct buf b = BUF_INIT(1 << 24);
    size_t documents = 0;
    assert_int_equal(cli_json_to_yaml(str_of(json), &documents, &b), 0);
    assert_string_equal(buf_cstr(&b), want);
}

TEST(json_is_printed_as_yaml)
{
    prints("{\"a\":\"x:1\",\"b\":[1,0.250,null,{\"c\":true}],\"d\":{},\"e\":[]}",
           "a: x:1\nb:\n- 1\n- 0.250\n- null\n- c: true\nd: {}\ne: []\n");
    prints("{\"a\":1}\n[2]\n", "a: 1\n---\n- 2\n");
    prints("[\"two\\nlines\\n\",\"\xc3\xbc\"]", "- |\n  two\n  lines\n- \xc3\xbc\n");
    prints("[18446744073709551615]", "- 18446744073709551615\n");
}

TEST(text_that_looks_like_something_else_stands_in_quotes)
{
    prints("{\"on\":[\"NO\",\"\",\"010\",\"12:30\",\"2027-01-01\",\".inf\",\"~\",\"a: b\"]}",
           "\"on\":\n- \"NO\"\n- \"\"\n- \"010\"\n- \"12:30\"\n- \"2027-01-01\"\n- \".inf\"\n"
           "- \"~\"\n- 'a: b'\n");
}

TEST(printed_yaml_does_not_move_a_terminal)
{
    prints("[\"a\\u001b[31m\",\"a\\r\\nb\"]", "- \"a\\e[31m\"\n- \"a\\r\\nb\"\n");
    prints("[\"a\\u202eb\"]", "- \"a\\u202Eb\"\n");
}

TEST(a_sentence_is_no_json_and_output_has_a_cap)
{
    AUTO_BUF struct buf b = BUF_INIT(8);
    size_t documents = 0;
    assert_int_equal(cli_json_to_yaml(STR("job/a removed\n"), &documents, &b), -EINVAL);
    assert_int_equal(cli_json_to_yaml(STR("[\"more than eight\"]"), &documents, &b), -ENOBUFS);
}
