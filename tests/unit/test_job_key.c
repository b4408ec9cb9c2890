#include <errno.h>
#include <string.h>

#include "agent/jobs/job_key.h"
#include "tests/lib/cases.h"

#define FORM "application/x-www-form-urlencoded"
#define PARTS "multipart/form-data; boundary=x"
#define PART "--x\r\nContent-Disposition: form-data; name="

static int read_piece(void *arg, char *dst, size_t n, uint64_t offset)
{
    memcpy(dst, ((const struct str *)arg)->p + offset, n);
    return 0;
}

/* wanted is NULL for a payload that a job with limits refuses. */
static void check_key(const char *pointer, const char *type, struct str payload, const char *wanted)
{
    char text[JOB_PROFILE_KEY_MAX + 1];
    struct job j = { .profile_key = text };
    struct job_key_args args = { str_of(type), payload.n, payload.p, read_piece, &payload, false };
    char key[RUN_PROFILE_CAP];

    assert_int_equal(str_copy(text, sizeof text, str_of(pointer)), 0);
    assert_int_equal(job_key_read(&j, &args, key, NULL), 0);
    assert_string_equal(key, wanted != NULL && payload.n <= JOB_KEY_LEARNED_MAX ? wanted : "");
    j.policy.concurrency_per_key = 1;
    for (int pass = 0; pass < 2; pass++, args.memory = NULL) {
        struct err e = { 0 };
        assert_int_equal(job_key_read(&j, &args, key, &e), wanted != NULL ? 0 : -EBADMSG);
        assert_string_equal(key, wanted != NULL ? wanted : "");
    }
}

TEST(values_in_json)
{
    static const char *const rows[][2] = {
        { "{\"a/b\":[0,{\"~\":\"big\"}]}", "big" },
        { "\xef\xbb\xbf {\"~\":1,\"a\\/b\":[{\"~\":2},{\"x\":{\"~\":3},\"~\":\"\\u0062\"}]}", "b" },
        { "{\"a/b\":[0,{\"~\":-1.50}]}", "-1.5" },
        { "{\"a/b\":[0,{\"~\":4096}]}", "4096" },
        { "{\"a/b\":[0,{\"~\":1234567890123456789}]}", "1234567890123456789" },
        { "{\"a/b\":[0,{\"~\":true}]}", "true" },
        { "{\"a/b\":[0,{\"~\":\"a b\"}]}", "a_b~10a3f9f2" },
        { "{\"a/b\":[0,{\"~\":\"f\"}]}\n\x80\x05pickle", "f" },
        { "{\"a/b\":[0,{\"~\":null}]}", "" },
        { "{\"a/b\":[0]}", "" },
        { "", "" },
        { "{\"a/b\":[0,{\"~\":{}}]}", NULL },
        { "{\"a/b\":[0,{\"~\":1,\"~\":2}]}", NULL },
        { "{\"a/b\":[0,{\"~\":1}]}\n{}", NULL },
        { "{\"a/b\":[0,{\"~\":1}]", NULL },
        { "\"\xf8\",\"", NULL },
        { "not JSON", NULL },
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        check_key("/a~1b/1/~0", "", str_of(rows[i][0]), rows[i][1]);
    }
    check_key("/a/", "", STR("{\"a\":1}"), "1"); /* as json_pointer_find() reads it */
    check_key("header:a", "", STR("{\"a\":1}"), "");
}

TEST(values_in_forms)
{
    check_key("/a", FORM, STR("b=1&%61=x%2Dy"), "x-y");
    check_key("/a", FORM, STR("a=1&payload=%7B%22a%22%3A2%7D"), "2");
    check_key("/a", FORM, STR("a=7&payload=%7B%22b%22%3A2%7D"), "7");
    check_key("/a/b", FORM, STR("a=7&payload=%7B%7D"), "");
    check_key("/a", FORM, STR("{\"a\":3}"), "3");
    check_key("/a", FORM, STR("b=1"), "");
    check_key("/a", FORM, STR("a=1&a=2"), NULL);
    check_key("/a", FORM, STR("payload=%7B"), NULL);
    check_key("/a", PARTS, STR(PART "f; filename=f\r\n\r\n\0\r\n" PART "a\r\n\r\n4\r\n--x--"), "4");
    check_key("/a", PARTS, STR(PART "a\r\n\r\n4"), NULL);
}

TEST(a_value_at_each_place_around_the_end_of_a_piece)
{
    for (int pad = JOB_KEY_LEARNED_MAX - 30; pad < JOB_KEY_LEARNED_MAX; pad++) {
        AUTO_BUF struct buf text = BUF_INIT(2 * JOB_KEY_LEARNED_MAX);
        (void)buf_addf(&text, "{\"b\":\"%*s\",\"a\":\"end\"}\n\x80", pad, "");
        check_key("/a", "", buf_str(&text), "end");
    }
}

TEST(a_long_value_ends_with_a_hash)
{
    const struct str value = STR("0123456789012345678901234567890123456789012345678");
    struct job j = { .profile_key = NULL };
    char key[RUN_PROFILE_CAP];

    assert_int_equal(job_key_format(&j, value, key), 0);
    assert_int_equal(strlen(key), RUN_PROFILE_CAP - 1);
    assert_int_equal(key[RUN_PROFILE_CAP - 10], '~');
    j.worker.per_key = true;
    assert_int_equal(job_key_format(&j, value, key), 0);
    assert_int_equal(strlen(key), RUN_PROFILE_CAP - 1);
    assert_int_equal(key[RUN_PROFILE_CAP - 34], '~');
}
