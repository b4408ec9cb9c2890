#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "common/insist.h"
#include "common/json.h"
#include "common/mem.h"
#include "common/rng.h"
#include "tests/lib/cases.h"
#include "tests/lib/seed.h"

static struct json_doc *parse_ok(const char *text)
{
    struct json_doc *doc = NULL;
    struct err e = { 0 };
    int r = json_parse(text, strlen(text), NULL, &doc, &e);
    if (r != 0) {
        fail_msg("%s: %s", text, err_text(&e));
    }
    return doc;
}

static void check_bad(const char *text, size_t n, int want, const char *message)
{
    struct json_doc *doc = NULL;
    struct err e = { 0 };
    assert_int_equal(json_parse(text, n, NULL, &doc, &e), want);
    assert_null(doc);
    if (strstr(err_text(&e), message) == NULL) {
        fail_msg("%s: got '%s', want '%s'", text, err_text(&e), message);
    }
}

static void bad(const char *text, const char *message)
{
    check_bad(text, strlen(text), -EINVAL, message);
}

TEST(trees)
{
    AUTO_JSON struct json_doc *doc = parse_ok(
        " {\"a\": [1, -2.5, true, false, null, \"x\\n\\u00fc\\ud83d\\ude80\"], \"b\": {}, \"c\": []}\r\n\t ");
    const struct json *root = json_root(doc);
    const struct json *a = json_get(root, "a");
    int64_t i;
    double d;
    bool b;
    struct str s;
    assert_int_equal(root->count, 3);
    assert_int_equal(a->count, 6);
    assert_true(str_eqs(a->key, "a"));
    assert_true(json_int(json_at(a, 0), &i) && i == 1);
    assert_true(json_real(json_at(a, 0), &d) && d == 1.0);
    assert_true(json_real(json_at(a, 1), &d) && d == -2.5);
    assert_false(json_int(json_at(a, 1), &i));
    assert_true(json_bool(json_at(a, 2), &b) && b);
    assert_true(json_bool(json_at(a, 3), &b) && !b);
    assert_int_equal(json_at(a, 4)->type, JSON_NULL);
    assert_true(json_str(json_at(a, 5), &s) && str_eqs(s, "x\nü🚀"));
    assert_int_equal(s.p[s.n], '\0');
    assert_null(json_at(a, 6));
    assert_null(json_at(root, 0));
    assert_null(json_get(a, "a"));
    assert_null(json_get(NULL, "a"));
    assert_null(json_get(root, "z"));
    assert_false(json_str(NULL, &s));
    assert_int_equal(json_get(root, "b")->count, 0);
    assert_null(json_get(root, "c")->child);
    size_t n = 0;
    JSON_EACH (m, root) {
        n++;
    }
    assert_int_equal(n, 3);
    assert_string_equal(json_type_name(JSON_ARRAY), "an array");
    assert_null(json_free(NULL));
}

TEST(scalars_stand_alone)
{
    static const struct {
        const char *text;
        enum json_type type;
    } t[] = { { "1", JSON_INT },       { " true ", JSON_BOOL },  { "null", JSON_NULL },
              { "\"\"", JSON_STRING }, { "-0.0e-3", JSON_REAL }, { "1E5", JSON_REAL },
              { "[]", JSON_ARRAY } };
    for (size_t i = 0; i < ARRAY_LEN(t); i++) {
        AUTO_JSON struct json_doc *doc = parse_ok(t[i].text);
        assert_int_equal(json_root(doc)->type, t[i].type);
    }
}

TEST(malformed_text_names_its_place)
{
    bad("", "line 1, column 1: the text ends too early");
    bad("   ", "ends too early");
    bad("[1, 2", "line 1, column 6: the text ends too early");
    bad("{\"a\":", "ends too early");
    bad("\"abc", "ends too early");
    bad("tru", "double quotes");
    bad("[1,,2]", "line 1, column 4: a value is missing before this comma");
    bad("[1 2]", "line 1, column 4: parse error");
    bad("{\n  \"a\": 1,\n  \"b\" 2\n}", "line 3, column 7: parse error");
    bad("{\"a\":1,}", "line 1, column 8: remove the comma before the closing bracket");
    bad("[1,]", "line 1, column 4: remove the comma before");
    bad("{a:1}", "line 1, column 2: strings and names need double quotes");
    bad("{'a':1}", "not single ones");
    bad("nul", "double quotes");
    bad("nulx", "double quotes");
    bad("True", "small letters only");
    bad("NaN", "there is no NaN");
    bad("Infinity", "double quotes");
    bad("-", "");
    bad("+1", "lexical error");
    bad("01", "column 2: parse error");
    bad("[01]", "parse error");
    bad("1.", "");
    bad(".5", "lexical error");
    bad("0x10", "");
    bad("1e", "");
    bad("[1]]", "column 4: parse error");
    bad("{} {}", "column 4: parse error");
    bad("1 2", "column 2: parse error");
    bad("\"a\" x", "error");
    bad("]", "parse error");
}

TEST(mistakes_are_named)
{
    bad("{\n  \"a\": 1 # one\n}", "line 2, column 10: JSON has no comments");
    bad("{\"a\": \xe2\x80\x9cx\xe2\x80\x9d}", "line 1, column 7: a curly quote");
    bad("{\"a\": 1\n \"b\": 2}", "line 2, column 2: a comma or a colon is missing before this");
    bad("{\"a\": None}", "write null");
    bad("```json\n{}\n```", "Markdown");
    bad("{\"a\":\xc2\xa0\"1\"}", "a no-break space");
    bad("[1,\xef\xbb\xbf 2]", "a byte-order mark within the text");
    bad("---\nname: x", "YAML");
    check_bad("\xff\xfe{\0}", 6, -EINVAL, "the text is UTF-16: save it as UTF-8");
    json_free(parse_ok("\xef\xbb\xbf{}"));
}

/* What yajl alone would let through: common/json.c has the list. */
TEST(yajl_traps)
{
    bad("[1 // x\n]", "no comments");
    bad("[1] // x", "trailing garbage");
    bad("{\"a\":1}\"", "line 1, column 8: parse error: trailing garbage");
    bad("1.1 \"a", "line 1, column 5: parse error: trailing garbage");
    bad("\"a\"\"b", "line 1, column 4: parse error: trailing garbage");
    bad("/* x */ [1]", "no comments");
    bad("{\"a\":1,\"b\":2,\"a\":3}", "line 1, column 14: key \"a\" appears twice");
    bad("{\"a\":1,\"\\u0061\":3}", "key \"a\" appears twice"); /* after unescaping */
    bad("[\"a\\u0000b\"]", "line 1, column 4: \\u0000 in a string");
    bad("{\"\\u0000\":1}", "\\u0000 in a string");
    check_bad("[\"a\0b\"]", 7, -EINVAL, "line 1, column 4: a NUL byte");
    bad("\"\xc0\x80\"", "line 1, column 2: malformed UTF-8");
    bad("\"\xed\xa0\x80\"", "malformed UTF-8");
    bad("\"\xff\"", "malformed UTF-8");
    bad("\"\\ud800\"", "half of a surrogate pair");
    bad("\"\\ud800x\"", "half of a surrogate pair");
    bad("\"\\ud800\\n\"", "half of a surrogate pair");
    bad("\"\\ud800\\u0041\"", "half of a surrogate pair");
    bad("\"\\udc00\"", "half of a surrogate pair");
    bad("\"\\udc00\\ud800\"", "half of a surrogate pair");
    bad("\"\\u12g4\"", "lexical error");
    bad("\"\\x\"", "lexical error");
    bad("\"a\nb\"", "lexical error"); /* control characters must be escaped */
    bad("\"a\tb\"", "lexical error");
    bad("9223372036854775808", "does not fit 64 bits");
    bad("-9223372036854775809", "does not fit 64 bits");
    const struct json_limits big = { .big_numbers = true };
    AUTO_JSON struct json_doc *wei = NULL;
    double d;
    assert_int_equal(json_parse("[-1,18446744073709551616]", 25, &big, &wei, NULL), 0);
    assert_int_equal(json_at(json_root(wei), 0)->type, JSON_INT);
    assert_true(json_real(json_at(json_root(wei), 1), &d) && d > 1.8e19 && d < 1.9e19);
    /* As it came, where that was asked for. */
    static const char digits_kept[] = "[18446744073709551615,1234567890.12345678901,1.50,3]";
    const struct json_limits keep = { .big_numbers = true, .keep_numbers = true };
    AUTO_JSON struct json_doc *kept = NULL;
    AUTO_BUF struct buf again = BUF_INIT(1024);
    struct json_w w;
    assert_int_equal(json_parse(digits_kept, sizeof digits_kept - 1, &keep, &kept, NULL), 0);
    json_w_init(&w, &again, false);
    json_w_value(&w, json_root(kept));
    assert_string_equal(buf_cstr(&again), digits_kept);
    bad("[1e309]", "too large");
    bad("[-1e309]", "too large");
    /* Escaped backslashes do not hide an escape, nor make one. */
    AUTO_JSON struct json_doc *doc = parse_ok("\"\\\\u0000 \\\\ud800\"");
    struct str s;
    assert_true(json_str(json_root(doc), &s) && str_eqs(s, "\\u0000 \\ud800"));
    AUTO_JSON struct json_doc *least =
        parse_ok("[-9223372036854775808, 9223372036854775807, 5e-324]");
    int64_t i;
    assert_true(json_int(json_at(json_root(least), 0), &i) && i == INT64_MIN);
    assert_true(json_int(json_at(json_root(least), 1), &i) && i == INT64_MAX);
    /* A number of absurd length. */
    char digits[1000];
    memset(digits, '1', sizeof digits - 1);
    digits[1] = '.';
    digits[sizeof digits - 1] = '\0';
    bad(digits, "characters");
}

TEST(many_keys_are_checked_too)
{
    AUTO_BUF struct buf b = BUF_INIT(1 << 20);
    for (int twice = 0; twice < 2; twice++) {
        buf_reset(&b);
        buf_addc(&b, '{');
        for (int i = 0; i < 5000; i++) {
            buf_addf(&b, "\"key-%d\":%d,", i, i);
        }
        buf_addf(&b, "\"%s\":0}", twice ? "key-4321" : "key-x");
        if (twice) {
            bad(buf_cstr(&b), "key \"key-4321\" appears twice");
        } else {
            AUTO_JSON struct json_doc *doc = parse_ok(buf_cstr(&b));
            assert_int_equal(json_root(doc)->count, 5001);
        }
    }
}

TEST(limits_hold)
{
    struct json_limits limits = { .depth_max = 3, .nodes_max = 5 };
    struct json_doc *doc = NULL;
    struct err e;
    assert_int_equal(json_parse("[[[1]]]", 7, &limits, &doc, &e), 0);
    doc = json_free(doc);
    assert_int_equal(json_parse("[[[[1]]]]", 9, &limits, &doc, &e), -E2BIG);
    assert_string_equal(err_text(&e), "line 1, column 4: nested deeper than 3");
    assert_int_equal(json_parse("[1,2,3,4]", 9, &limits, &doc, &e), 0);
    doc = json_free(doc);
    assert_int_equal(json_parse("[1,2,3,4,5]", 11, &limits, &doc, &e), -E2BIG);
    assert_non_null(strstr(err_text(&e), "too many values"));

    /* A megabyte of brackets neither recurses nor grows. */
    size_t n = 1 << 20;
    AUTO_MEM char *deep = mem_alloc(n);
    memset(deep, '[', n);
    assert_int_equal(json_parse(deep, n, NULL, &doc, &e), -E2BIG);
    limits = (struct json_limits){ .depth_max = 256, .nodes_max = SIZE_MAX };
    assert_int_equal(json_parse(deep, n, &limits, &doc, &e), -E2BIG);
    /* Objects, as well. */
    for (size_t i = 0; i + 5 <= n; i += 5) {
        memcpy(deep + i, "{\"a\":", 5);
    }
    assert_true(json_parse(deep, n, NULL, &doc, &e) < 0);
}

static double seconds(void)
{
    struct timespec t;
    clock_gettime(CLOCK_MONOTONIC, &t);
    return (double)t.tv_sec + 1e-9 * (double)t.tv_nsec;
}

/* yajl's quadratic case (a string over many calls) does not arise: 8 MB with escapes. */
TEST(long_strings_take_linear_time)
{
    size_t n = 8 << 20;
    AUTO_MEM char *text = mem_alloc(n);
    struct json_doc *doc = NULL;
    struct str s;
    memset(text, 'x', n);
    for (size_t i = 0; i + 100 < n; i += 100) {
        memcpy(text + i, "\\n", 2);
    }
    text[0] = '"';
    text[1] = 'x';
    text[n - 1] = '"';
    double begin = seconds();
    assert_int_equal(json_parse(text, n, NULL, &doc, NULL), 0);
    assert_true(seconds() - begin < 5.0);
    assert_true(json_str(json_root(doc), &s) && s.n > n / 2);
    json_free(doc);
}

/* --- writing --- */

TEST(writes)
{
    AUTO_BUF struct buf b = BUF_INIT(10000);
    struct json_w w;
    json_w_init(&w, &b, false);
    json_w_obj(&w);
    json_kv_cstr(&w, "s", "a\"b\\c\n\t\x01\x7f\xff ü \xc3");
    json_kv_int(&w, "i", INT64_MIN);
    json_kv_u64(&w, "u", UINT64_MAX);
    json_kv_bool(&w, "t", true);
    json_kv_real(&w, "r", 1.5, 3);
    json_kv_real(&w, "nan", 0.0 / 0.0, 3);
    json_kv_real(&w, "big", 1e300, 3);
    json_kv_time(&w, "when", 1795422983123456);
    json_kv_time(&w, "never", 0);
    json_kv_arr(&w, "list");
    json_w_null(&w);
    json_w_raw(&w, STR("{\"raw\":1}"));
    json_w_arr(&w);
    json_w_end(&w);
    json_w_end(&w);
    json_w_end(&w);
    assert_string_equal(
        buf_cstr(&b), "{\"s\":\"a\\\"b\\\\c\\n\\t\\u0001\\u007f\xef\xbf\xbd ü \xef\xbf\xbd\",\"i\":"
                      "-9223372036854775808,\"u\":18446744073709551615,\"t\":true,\"r\":1.500,"
                      "\"nan\":null,\"big\":1e+300,\"when\":\"2026-11-23T08:36:23.123456Z\","
                      "\"never\":null,\"list\":[null,{\"raw\":1},[]]}");
}

static void assert_real(double v, int decimals)
{
    AUTO_BUF struct buf b = BUF_INIT(512);
    struct json_w w;
    char want[64];

    json_w_init(&w, &b, false);
    json_w_real(&w, v, decimals);
    (void)snprintf(want, sizeof want, "%.*f", decimals, v);
    assert_string_equal(buf_cstr(&b), want);
}

/* Numbers with few decimals are written without printf, but no other than it would. */
TEST(reals_are_rounded_as_printf_does)
{
    static const double odd[] = { 0.0,    -0.0,          0.5,       1.5,    2.5,
                                  0.125,  0.0000005,     0.0000015, 1.005,  999999999.9999995,
                                  1e9,    1e14,          -1.5,      0.9995, 0.99999949999,
                                  1e-300, 123456.7890125 };
    struct rng r;

    rng_init(&r, test_seed("reals_are_rounded_as_printf_does"));
    for (int decimals = 0; decimals <= 7; decimals++) {
        for (size_t i = 0; i < ARRAY_LEN(odd); i++) {
            assert_real(odd[i], decimals);
        }
        for (int i = 0; i < 20000; i++) {
            uint64_t whole = rng_u64(&r) >> rng_below(&r, 64);
            assert_real((double)whole / 1e6, decimals);
            assert_real((double)(whole >> 20) + rng_unit(&r), decimals);
            assert_real((double)(2 * (whole >> 30) + 1) / 2e3, decimals);
        }
    }
}

TEST(writes_prettily)
{
    AUTO_BUF struct buf b = BUF_INIT(10000);
    AUTO_JSON struct json_doc *doc = parse_ok("{\"x\":[1,{}],\"y\":[]}");
    struct json_w w;
    json_w_init(&w, &b, true);
    json_w_obj(&w);
    json_kv_int(&w, "a", 1);
    json_w_key(&w, "b");
    json_w_value(&w, json_root(doc));
    json_kv_obj(&w, "c");
    json_w_end(&w);
    json_w_end(&w);
    assert_string_equal(buf_cstr(&b),
                        "{\n  \"a\": 1,\n  \"b\": {\n    \"x\": [\n      1,\n      {}\n"
                        "    ],\n    \"y\": []\n  },\n  \"c\": {}\n}");
}

/* How deep a foreign tree is never fails the writer. */
TEST(deep_trees_are_written)
{
    struct json_limits limits = { .depth_max = 256 };
    char text[513];
    struct json_doc *doc = NULL;
    AUTO_BUF struct buf b = BUF_INIT(10000);
    struct json_w w;
    memset(text, '[', 256);
    memset(text + 256, ']', 256);
    text[512] = '\0';
    assert_int_equal(json_parse(text, 512, &limits, &doc, NULL), 0);
    json_w_init(&w, &b, false);
    json_w_value(&w, json_root(doc));
    assert_string_equal(buf_cstr(&b), text);
    json_free(doc);
}

static void random_tree(struct json_w *w, struct rng *r, unsigned depth)
{
    uint64_t kind = rng_below(r, depth > 5 ? 5 : 7);
    char text[24];
    size_t n = (size_t)rng_below(r, sizeof text);
    for (size_t i = 0; i < n; i++) {
        text[i] = (char)(1 + rng_below(r, 127));
    }
    if (kind == 0) {
        json_w_null(w);
    } else if (kind == 1) {
        json_w_bool(w, n % 2 == 0);
    } else if (kind == 2) {
        json_w_int(w, (int64_t)rng_u64(r));
    } else if (kind == 3) {
        json_w_real(w, (rng_unit(r) - 0.5) * (double)(rng_u64(r) >> rng_below(r, 60)), -1);
    } else if (kind == 4) {
        json_w_str(w, (struct str){ text, n });
    } else if (kind == 5) {
        json_w_arr(w);
        for (size_t i = 0; i < n % 6; i++) {
            random_tree(w, r, depth + 1);
        }
        json_w_end(w);
    } else {
        json_w_obj(w);
        for (size_t i = 0; i < n; i++) {
            char key[32];
            (void)snprintf(key, sizeof key, "%zu\"%c", i, text[i]);
            json_w_key(w, key);
            random_tree(w, r, depth + 1);
        }
        json_w_end(w);
    }
}

/* Written, read, written again: the same bytes, compact and pretty. */
TEST(round_trips)
{
    struct rng r;
    rng_init(&r, test_seed("round_trips"));
    for (int i = 0; i < 300; i++) {
        AUTO_BUF struct buf first = BUF_INIT(1 << 22);
        AUTO_BUF struct buf second = BUF_INIT(1 << 22);
        AUTO_JSON struct json_doc *doc = NULL;
        struct json_limits limits = { .nodes_max = 1 << 20 };
        struct err e = { 0 };
        struct json_w w;
        json_w_init(&w, &first, i % 2 == 0);
        random_tree(&w, &r, 0);
        assert_int_equal(buf_error(&first), 0);
        int rc = json_parse(first.data, first.len, &limits, &doc, &e);
        if (rc != 0) {
            fail_msg("%s in %s", err_text(&e), buf_cstr(&first));
        }
        json_w_init(&w, &second, i % 2 == 0);
        json_w_value(&w, json_root(doc));
        assert_string_equal(buf_cstr(&first), buf_cstr(&second));
    }
}

TEST(full_buffers_stick)
{
    AUTO_BUF struct buf b = BUF_INIT(10);
    struct json_w w;
    json_w_init(&w, &b, false);
    json_w_arr(&w);
    for (int i = 0; i < 100; i++) {
        json_w_int(&w, i);
    }
    json_w_end(&w);
    assert_int_equal(buf_error(&b), -ENOBUFS);
}

TEST(a_byte_is_escaped_in_the_same_way_at_every_place_of_a_string)
{
    static const char plain[] = "aaaaaaaaaaaaaaaaaaa";

    for (unsigned c = 0; c < 256; c++) {
        AUTO_BUF struct buf alone = BUF_INIT(64);
        const char byte = (char)c;
        struct json_w w;
        json_w_init(&w, &alone, false);
        json_w_str(&w, (struct str){ &byte, 1 });
        for (size_t at = 0; at < sizeof plain - 1; at++) {
            AUTO_BUF struct buf got = BUF_INIT(64);
            AUTO_BUF struct buf wanted = BUF_INIT(64);
            char text[sizeof plain];
            memcpy(text, plain, sizeof plain);
            text[at] = byte;
            json_w_init(&w, &got, false);
            json_w_str(&w, (struct str){ text, sizeof plain - 1 });
            (void)buf_addf(&wanted, "\"%.*s%.*s%s\"", (int)at, plain, (int)alone.len - 2,
                           alone.data + 1, plain + at + 1);
            assert_string_equal(buf_cstr(&got), buf_cstr(&wanted));
        }
    }
}

TEST(parts_of_a_tree_are_copied)
{
    AUTO_JSON struct json_doc *doc = parse_ok("{\"a\": 1, \"b\": [2, 3], \"c\": null}");
    const struct json *root = json_root(doc);
    AUTO_BUF struct buf b = BUF_INIT(256);
    struct json_w w;

    json_w_begin(&w, &b);
    json_w_members(&w, root, "a b");
    json_w_members(&w, NULL, "");
    json_w_members(&w, json_get(root, "b"), "");
    json_kv_arr(&w, "d");
    json_w_elements(&w, json_get(root, "b"));
    json_w_elements(&w, root);
    json_w_end(&w);
    json_w_end(&w);
    json_format(&b, json_list(root, "a"));
    assert_string_equal(buf_cstr(&b), "{\"c\":null,\"d\":[2,3]}[]");
}
