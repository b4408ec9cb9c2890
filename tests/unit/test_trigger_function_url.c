/* Events and results in the format of Lambda's function URLs. */
#include <errno.h>

#include "agent/triggers/function_url.h"
#include "common/insist.h"
#include "tests/lib/cases.h"

TEST(an_event_gives_its_body_back)
{
    const struct http1_header headers[] = { { STR("X-A"), STR("1") },
                                            { STR("Content-Type"), STR("Text/Plain; a=b") },
                                            { STR("x-a"), STR("2") } };
    const struct str bodies[] = { STR(""), STR("text"), STR("\0\xff") };

    for (size_t i = 0; i < ARRAY_LEN(bodies); i++) {
        AUTO_BUF struct buf event = BUF_INIT(4096);
        AUTO_BUF struct buf body = BUF_INIT(4096);
        const struct trigger_hook_request req = { headers, ARRAY_LEN(headers), bodies[i], 0 };
        const struct trigger_url_args args = {
            .req = &req, .method = STR("POST"), .from = STR("[::1]:5"), .at_us = 1583348638390000
        };
        trigger_url_write_request_event(&args, &event);
        assert_int_equal(trigger_url_extract_event_body(buf_str(&event), &body), 0);
        assert_true(str_eq(buf_str(&body), bodies[i]));
        assert_non_null(strstr(event.data, i == 2 ? "Encoded\":true" : "Encoded\":false"));
        assert_non_null(strstr(event.data, "\"x-a\":\"1,2\""));
        assert_non_null(strstr(event.data, "\"sourceIp\":\"::1\""));
        assert_non_null(strstr(event.data, "\"time\":\"04/Mar/2020:19:03:58 +0000\""));
    }
}

TEST(all_cookies_arrive_and_no_forged_address)
{
    const struct http1_header headers[] = { { STR("Cookie"), STR("a=1; b=2") },
                                            { STR("X_Real_IP"), STR("192.0.2.9") },
                                            { STR("X-Real_IP"), STR("192.0.2.9") },
                                            { STR("cookie"), STR("c=3") } };
    const struct trigger_hook_request req = { headers, ARRAY_LEN(headers), STR(""), 0 };
    const struct trigger_url_args args = {
        .req = &req, .method = STR("GET"), .from = STR("[::1]:5"), .with_secrets = true
    };
    AUTO_BUF struct buf event = BUF_INIT(4096);

    trigger_url_write_request_event(&args, &event);
    assert_non_null(strstr(buf_cstr(&event), "\"cookies\":[\"a=1\",\"b=2\",\"c=3\"]"));
    assert_null(strstr(buf_cstr(&event), "192.0.2.9"));
}

TEST(only_trusted_proxies_name_the_client)
{
    static const struct {
        const char *from, *forwarded, *client;
    } cases[] = {
        { "192.0.2.1:5", "10.0.0.2", "" },
        { "10.0.0.1:5", "", "10.0.0.1" },
        { "10.0.0.1:5", "192.0.2.66, 192.0.2.1,10.0.0.2", "192.0.2.1" },
        { "10.0.0.1:5", "192.0.2.66, unknown", "10.0.0.1" },
        { "10.0.0.1:5", "192.0.2.0/24", "10.0.0.1" },
        { "[::ffff:10.0.0.1]:5", "192.0.2.1:80", "192.0.2.1" },
        { "[fd00::1]:5", "2001:db8::1, [fd00::1]:80", "2001:db8::1" },
    };

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        const struct http1_header header = { STR("x-forwarded-for"), str_of(cases[i].forwarded) };
        const struct trigger_hook_request req = { .headers = &header, .headers_len = 1 };
        assert_true(
            str_eqs(trigger_url_find_client_ip(&req, str_of(cases[i].from), "10.0.0.0/8,fd00::1"),
                    cases[i].client));
    }
}

TEST(a_result_is_a_response_or_its_body)
{
    const struct {
        struct str result;
        int status; /* 0: it is refused */
        struct str headers, body;
    } cases[] = {
        { STR("{\"a\": 1}"), 200, STR(""), STR("{\"a\": 1}") },
        { STR("\"Hello\""), 200, STR(""), STR("Hello") },
        { STR(""), 200, STR(""), STR("") },
        { STR("{\"statusCode\":\"404\",\"body\":{\"a\":1}}"), 404, STR(""), STR("{\"a\":1}") },
        { STR("{\"statusCode\":204,\"cookies\":[\"a=1\"],\"headers\":{\"Agent-Run\":\"x\","
              "\"X-Accel-Redirect\":\"/\",\"set-cookie\":\"b=2\",\"n\":null}}"),
          204, STR("set-cookie\0b=2; Path=/h\0Set-Cookie\0a=1; Path=/h\0"), STR("") },
        { STR("{\"statusCode\":201,\"headers\":{\"a\":[\"b\",\"c\"]}}\0\0\0\0\0\0\0\0\0x"), 201,
          STR("a\0b\0a\0c\0"), STR("\0x") },
        { .result = STR("{\"statusCode\":101}") },
        { .result = STR("{\"statusCode\":200,\"headers\":{\"a b\":\"c\"}}") },
        { .result = STR("{\"statusCode\":200,\"cookies\":[\"a\\nb\"]}") },
        { .result = STR("{\"statusCode\":200,\"body\":\"!\",\"isBase64Encoded\":true}") },
    };

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        struct trigger_url_response r;
        struct err e = { 0 };
        const int rc = trigger_url_build_response(cases[i].result, STR("/h"), &r, &e);
        assert_int_equal(rc, cases[i].status != 0 ? 0 : -EINVAL);
        assert_true(rc != 0 ? err_text(&e)[0] != '\0'
                            : r.status == cases[i].status &&
                                  str_eq(buf_str(&r.headers), cases[i].headers) &&
                                  str_eq(buf_str(&r.body), cases[i].body));
        trigger_url_response_release(&r);
    }
}
