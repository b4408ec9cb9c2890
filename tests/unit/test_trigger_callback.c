/* Call-backs out: documents, URLs, the schedule, signatures, addresses. */

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/base/event.h"
#include "agent/triggers/callback.h"
#include "agent/triggers/cloudevent.h"
#include "agent/triggers/hooks/hook.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/rng.h"
#include "tests/lib/cases.h"
#include "tests/lib/seed.h"

static int parse(const char *text, struct trigger_callbacks *ret, char field[64], struct err *e)
{
    AUTO_JSON struct json_doc *doc = NULL;

    assert_int_equal(json_parse(text, strlen(text), NULL, &doc, e), 0);
    return trigger_callbacks_parse(json_root(doc), ret, field, e);
}

TEST(documents)
{
    struct trigger_callbacks list;
    struct err e = { 0 };
    char field[64];

    assert_int_equal(parse("[{\"url\":\"https://example.org/a?b=c\",\"secret\":\"cb\"},"
                           "{\"url\":\"http://[2001:db8::1]:81\",\"on\":\"failed\"},"
                           "{\"url\":\"http://h\",\"on\":[\"failed\",\"succeeded\"]}]",
                           &list, field, &e),
                     0);
    assert_int_equal(list.n, 3);
    assert_string_equal(list.items[0].url, "https://example.org/a?b=c");
    assert_string_equal(list.items[0].secret, "cb");
    assert_int_equal(list.items[0].on, TRIGGER_CALLBACK_ENDED);
    assert_int_equal(list.items[1].on, TRIGGER_CALLBACK_FAILED);
    assert_int_equal(list.items[2].on, TRIGGER_CALLBACK_ENDED);
    assert_int_equal(parse("[]", &list, field, &e), 0);
    assert_int_equal(list.n, 0);
}

TEST(bad_documents_are_named)
{
    static const struct {
        const char *text, *field, *says;
    } rows[] = {
        { "{}", "callbacks", "array of at most 8" },
        { "[1]", "callbacks[0]", "must be an object" },
        { "[{}]", "callbacks[0].url", "is missing" },
        { "[{\"url\":\"http://a\"},{\"url\":7}]", "callbacks[1].url", "must be a string" },
        { "[{\"url\":\"ftp://a\"}]", "callbacks[0].url", "http://" },
        { "[{\"url\":\"http://\"}]", "callbacks[0].url", "host name" },
        { "[{\"url\":\"http://u:p@h/\"}]", "callbacks[0].url", "user or password" },
        { "[{\"url\":\"http://h/#x\"}]", "callbacks[0].url", "fragment" },
        { "[{\"url\":\"http://h:0/\"}]", "callbacks[0].url", "1 to 65535" },
        { "[{\"url\":\"http://h:65536/\"}]", "callbacks[0].url", "1 to 65535" },
        { "[{\"url\":\"http://h:/\"}]", "callbacks[0].url", "1 to 65535" },
        { "[{\"url\":\"http://[::1/\"}]", "callbacks[0].url", "brackets" },
        { "[{\"url\":\"http://[::1]x/\"}]", "callbacks[0].url", "brackets" },
        { "[{\"url\":\"http://h/\xc3\xa4\"}]", "callbacks[0].url", "ASCII" },
        { "[{\"url\":\"http://h/a b\"}]", "callbacks[0].url", "blanks" },
        { "[{\"url\":\"http://h\",\"secret\":\"\"}]", "callbacks[0].secret", "name of a secret" },
        { "[{\"url\":\"http://h\",\"on\":\"started\"}]", "callbacks[0].on", "succeeded" },
        { "[{\"url\":\"http://h\",\"on\":[]}]", "callbacks[0].on", "empty" },
        { "[{\"url\":\"http://h\",\"retries\":3}]", "callbacks[0]", "unknown field" },
        { "[1,1,1,1,1,1,1,1,1]", "callbacks", "at most 8" },
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct trigger_callbacks list;
        struct err e = { 0 };
        char field[64];
        int rc = parse(rows[i].text, &list, field, &e);
        if (rc != -EINVAL || strncmp(field, rows[i].field, strlen(rows[i].field)) != 0 ||
            strstr(err_text(&e), rows[i].says) == NULL) {
            fail_msg("%s: %d, %s: %s", rows[i].text, rc, field, err_text(&e));
        }
    }
}

TEST(urls)
{
    static const struct {
        const char *text;
        bool tls;
        const char *host;
        unsigned port;
        const char *target;
    } rows[] = {
        { "http://Example.ORG", false, "example.org", 80, "" },
        { "https://example.org/", true, "example.org", 443, "/" },
        { "https://a.b:8443/x/y?z=%20", true, "a.b", 8443, "/x/y?z=%20" },
        { "http://h?q", false, "h", 80, "?q" },
        { "http://10.1.2.3:81/a@b", false, "10.1.2.3", 81, "/a@b" },
        { "http://[::ffff:127.0.0.1]:80/", false, "::ffff:127.0.0.1", 80, "/" },
        { "https://[2001:db8::5]/", true, "2001:db8::5", 443, "/" },
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct trigger_url u;
        struct err e = { 0 };
        if (trigger_callback_parse_url(str_of(rows[i].text), &u, &e) != 0) {
            fail_msg("%s: %s", rows[i].text, err_text(&e));
        }
        assert_int_equal(u.tls, rows[i].tls);
        assert_string_equal(u.host, rows[i].host);
        assert_int_equal(u.port, rows[i].port);
        assert_true(str_eqs(u.target, rows[i].target));
    }
    char longest[TRIGGER_URL_MAX + 2];
    struct trigger_url u;
    memset(longest, 'a', sizeof longest);
    memcpy(longest, "http://h/", 9);
    assert_int_equal(trigger_callback_parse_url((struct str){ longest, TRIGGER_URL_MAX }, &u, NULL),
                     0);
    assert_int_equal(
        trigger_callback_parse_url((struct str){ longest, TRIGGER_URL_MAX + 1 }, &u, NULL),
        -EINVAL);
}

/* Standard Webhooks' section "Retry schedule". */
TEST(the_schedule)
{
    static const uint64_t waits_s[] = { 5, 300, 1800, 7200, 18000, 36000, 50400, 72000, 86400 };
    struct rng r;
    uint64_t ms = 0;

    rng_init(&r, test_seed("trigger_callback"));
    for (unsigned tries = 1; tries < TRIGGER_CALLBACK_TRIES; tries++) {
        uint64_t planned = waits_s[tries - 1] * 1000;
        uint64_t least = UINT64_MAX;
        uint64_t most = 0;
        for (int i = 0; i < 2000; i++) {
            assert_true(trigger_callback_get_retry_delay(tries, rng_u64(&r), 0, &ms));
            assert_true(ms >= planned * 9 / 10 && ms <= planned * 11 / 10);
            least = ms < least ? ms : least;
            most = ms > most ? ms : most;
        }
        /* It is spread over all of that, not bunched. */
        assert_true(least < planned * 92 / 100 && most > planned * 108 / 100);
    }
    ms = 17;
    assert_false(trigger_callback_get_retry_delay(TRIGGER_CALLBACK_TRIES, 0, 0, &ms));
    assert_int_equal(ms, 17);
    /* Retry-After only ever makes it later, and by a day at most. */
    assert_true(trigger_callback_get_retry_delay(1, 0, 600, &ms));
    assert_int_equal(ms, 600000);
    assert_true(trigger_callback_get_retry_delay(4, 0, 1, &ms));
    assert_true(ms >= 6480000);
    assert_true(trigger_callback_get_retry_delay(1, 0, UINT64_MAX, &ms));
    assert_int_equal(ms, 86400000);
}

TEST(verdicts)
{
    assert_int_equal(trigger_callback_classify_status(200), TRIGGER_CALLBACK_DELIVERED);
    assert_int_equal(trigger_callback_classify_status(204), TRIGGER_CALLBACK_DELIVERED);
    assert_int_equal(trigger_callback_classify_status(299), TRIGGER_CALLBACK_DELIVERED);
    assert_int_equal(trigger_callback_classify_status(410), TRIGGER_CALLBACK_GONE);
    for (const int *s = (const int[]){ 0, 199, 300, 302, 404, 408, 429, 500, 503, -1 }; *s >= 0;
         s++) {
        assert_int_equal(trigger_callback_classify_status(*s), TRIGGER_CALLBACK_AGAIN);
    }
}

/* The vector of the specification's reference libraries. */
#define VECTOR_SECRET "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"
#define VECTOR_ID "msg_p5jXN8AQM9LWM0D4loKWxJek"
#define VECTOR_BODY "{\"test\": 2432232314}"
#define VECTOR_SIGNATURE "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="

TEST(signatures)
{
    AUTO_BUF struct buf out = BUF_INIT(4096);
    AUTO_BUF struct buf two = BUF_INIT(4096);
    struct err e = { 0 };

    assert_int_equal(trigger_callback_sign(STR(VECTOR_SECRET), STR(VECTOR_ID), 1614265330,
                                           STR(VECTOR_BODY), &out, &e),
                     0);
    assert_string_equal(buf_cstr(&out), VECTOR_SIGNATURE);
    /* Two keys, two signatures; each key's holder finds theirs. */
    assert_int_equal(trigger_callback_sign(STR("new one\n" VECTOR_SECRET "\n"), STR(VECTOR_ID),
                                           1614265330, STR(VECTOR_BODY), &two, &e),
                     0);
    assert_non_null(strstr(buf_cstr(&two), " " VECTOR_SIGNATURE));
    assert_int_equal(strncmp(buf_cstr(&two), "v1,", 3), 0);
    const char *const secrets[] = { "new one", VECTOR_SECRET };
    for (size_t i = 0; i < ARRAY_LEN(secrets); i++) {
        const struct trigger_hook_rule rule = { .kind = TRIGGER_HOOK_STANDARD,
                                                .tolerance_s = TRIGGER_HOOK_TOLERANCE_S };
        const struct http1_header h[] = { { STR("webhook-id"), STR(VECTOR_ID) },
                                          { STR("webhook-timestamp"), STR("1614265330") },
                                          { STR("webhook-signature"), buf_str(&two) } };
        const struct trigger_hook_request req = {
            .headers = h, .headers_len = 3, .body = STR(VECTOR_BODY), .now_s = 1614265330
        };
        assert_int_equal(trigger_hook_verify(&rule, str_of(secrets[i]), &req, &e), 0);
    }
}

TEST(secrets_that_cannot_sign)
{
    static const char *const bad[] = { "", "\n\n", "whpk_abcd", "whsk_abcd", "whsec_***" };

    for (size_t i = 0; i < ARRAY_LEN(bad); i++) {
        AUTO_BUF struct buf out = BUF_INIT(4096);
        struct err e = { 0 };
        assert_int_equal(trigger_callback_sign(str_of(bad[i]), STR("x"), 1, STR("{}"), &out, &e),
                         -EINVAL);
        assert_true(err_text(&e)[0] != '\0');
    }
}

TEST(addresses)
{
    static const struct {
        const char *text;
        bool open;
    } rows[] = {
        { "1.1.1.1", true },
        { "9.255.255.255", true },
        { "11.0.0.0", true },
        { "100.63.255.255", true },
        { "172.15.0.1", true },
        { "172.32.0.1", true },
        { "192.167.1.1", true },
        { "223.255.255.254", true },
        { "2a00:1450::5", true },
        { "2606:4700::1111", true },
        { "::ffff:1.1.1.1", true },
        { "64:ff9b::1.1.1.1", true },
        { "0.0.0.0", false },
        { "0.1.2.3", false },
        { "10.0.0.1", false },
        { "100.64.0.1", false },
        { "127.0.0.1", false },
        { "127.255.255.255", false },
        { "169.254.169.254", false },
        { "168.63.129.16", false },
        { "172.16.0.1", false },
        { "172.31.255.255", false },
        { "192.168.0.1", false },
        { "192.0.2.1", false },
        { "198.18.0.1", false },
        { "198.19.255.255", false },
        { "203.0.113.9", false },
        { "224.0.0.1", false },
        { "255.255.255.255", false },
        { "::", false },
        { "::1", false },
        { "::ffff:127.0.0.1", false },
        { "::ffff:10.0.0.1", false },
        { "::ffff:169.254.169.254", false },
        { "64:ff9b::10.0.0.1", false },
        { "64:ff9b:1::1", false },
        { "2002:7f00:1::", false },
        { "2002:a00:1::1", false },
        { "2001::1", false },
        { "2001:db8::1", false },
        { "fc00::1", false },
        { "fd00:ec2::254", false },
        { "fe80::1", false },
        { "fec0::1", false },
        { "ff02::1", false },
        { "4000::1", false },
        { "::127.0.0.1", false },
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        uint8_t addr[16];
        bool four = egress_ip4_parse(str_of(rows[i].text), addr) == 0;
        assert_true(four || egress_ip6_parse(str_of(rows[i].text), addr) == 0);
        if (trigger_is_public_address(four ? EGRESS_IP4 : EGRESS_IP6, addr) != rows[i].open) {
            fail_msg("%s is %s", rows[i].text, rows[i].open ? "closed" : "open");
        }
    }
}

/* What we send reads as what we take. */
TEST(an_event_of_ours)
{
    const struct event_head head = { .id = "01.1.0",
                                     .source = "/v1/nodes/a",
                                     .type = "agent.run.failed",
                                     .subject = "01",
                                     .time_us = 1764201600000000 };
    AUTO_BUF struct buf out = BUF_INIT(4096);
    AUTO_JSON struct json_doc *doc = NULL;
    struct trigger_cloudevent ev = { 0 };
    struct err e = { 0 };
    struct json_w w;

    json_w_init(&w, &out, false);
    event_open(&w, &head);
    json_w_int(&w, 7);
    json_w_end(&w);
    assert_int_equal(json_parse(out.data, out.len, NULL, &doc, &e), 0);
    assert_int_equal(trigger_event_from_json(json_root(doc), &ev, &e), 0);
    assert_string_equal(trigger_event_get_attribute(&ev, "type"), "agent.run.failed");
    assert_string_equal(trigger_event_get_attribute(&ev, "source"), "/v1/nodes/a");
    assert_string_equal(trigger_event_get_attribute(&ev, "job"), "");
    assert_string_equal(buf_cstr(&ev.data), "7");
    trigger_event_release(&ev);
}

/* A binary event with these attributes; the last one is `note`. */
static int event_with_note(struct str value, struct trigger_cloudevent *ev, struct err *e)
{
    const struct http1_header headers[] = {
        { STR("ce-specversion"), STR("1.0") },
        { STR("ce-id"), STR("1") },
        { STR("ce-source"), STR("/a") },
        { STR("ce-type"), STR("t") },
        { STR("Ce-Note"), value },
    };

    return trigger_event_from_headers(headers, ARRAY_LEN(headers), STR("x"), ev, e);
}

/* HTTP protocol binding, 3.1.3.2: quotes first, then percent signs, once. */
TEST(quoted_header_values)
{
    static const char *const rows[][2] = {
        { "\"a b\"", "a b" },
        { "\"a\\\"b\\\\\"", "a\"b\\" },
        { "\"\"", "" },
        { "\"a%20b%2520\"", "a b%20" },
        { "\"a\" b", "\"a\" b" },
        { "\"", "\"" },
        { "100% \xfc"
          "ber %zz%",
          "100% \xc3\xbc"
          "ber %zz%" }, /* as npm's cloudevents sends it */
        { "\xc3\xbc", "\xc3\xbc" },
        { "a \"b\"", "a \"b\"" },
        { "\"a\\\"", "\"a\\\"" },
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        struct trigger_cloudevent ev = { 0 };
        struct err e = { 0 };
        assert_int_equal(event_with_note(str_of(rows[i][0]), &ev, &e), 0);
        assert_string_equal(trigger_event_get_attribute(&ev, "note"), rows[i][1]);
        trigger_event_release(&ev);
    }
}

/* Events of 64 KiB are for everybody to take; names over 20 characters are bad manners only. */
TEST(long_attributes)
{
    static char text[TRIGGER_EVENT_TEXT_MAX + 1];
    static const char more[] = "{\"specversion\":\"1.0\",\"id\":\"1\",\"source\":\"/a\",\"type\":"
                               "\"t\",\"averyveryverylongattributename\":\"x\",\"data\":"
                               "[18446744073709551615,1234567890.12345678901]}";
    AUTO_JSON struct json_doc *doc = NULL;
    struct trigger_cloudevent ev = { 0 };
    struct err e = { 0 };

    memset(text, 'a', sizeof text - 1);
    assert_int_equal(event_with_note((struct str){ text, 60000 }, &ev, &e), 0);
    assert_int_equal(strlen(trigger_event_get_attribute(&ev, "note")), 60000);
    trigger_event_release(&ev);
    assert_int_equal(event_with_note(str_of(text), &ev, &e), -EINVAL);
    assert_non_null(strstr(err_text(&e), "over 65536 bytes"));
    assert_int_equal(json_parse(more, sizeof more - 1, &trigger_event_limits, &doc, &e), 0);
    assert_int_equal(trigger_event_from_json(json_root(doc), &ev, &e), 0);
    assert_string_equal(trigger_event_get_attribute(&ev, "averyveryverylongattributename"), "x");
    assert_string_equal(buf_cstr(&ev.data), "[18446744073709551615,1234567890.12345678901]");
    trigger_event_release(&ev);
}

TEST(types_of_events)
{
    const struct http1_header json = { STR("Content-Type"), STR("application/json") };
    struct trigger_cloudevent ev = { 0 };
    struct err e = { 0 };

    assert_int_equal(
        trigger_event_get_content_mode(STR("application/CloudEvents+json; charset=UTF-8")),
        TRIGGER_EVENT_STRUCTURED);
    assert_int_equal(trigger_event_get_content_mode(STR("application/cloudevents+xml")),
                     TRIGGER_EVENT_OTHER);
    assert_int_equal(trigger_event_get_content_mode(STR("application/json")), TRIGGER_EVENT_BINARY);
    assert_int_equal(trigger_event_get_content_mode(STR("")), TRIGGER_EVENT_BINARY);
    assert_int_equal(
        trigger_event_from_headers(&json, 1, STR("{\"specversion\":\"1.0\"}"), &ev, &e), -EINVAL);
    assert_non_null(strstr(err_text(&e), "send it as application/cloudevents+json"));
    assert_int_equal(
        trigger_event_from_headers(&json, 1, STR("[{\"specversion\":\"1.0\"}]"), &ev, &e), -EINVAL);
    assert_non_null(strstr(err_text(&e), "send it as application/cloudevents-batch+json"));
    assert_int_equal(trigger_event_from_headers(&json, 1, STR("{}"), &ev, &e), -EINVAL);
    assert_non_null(strstr(err_text(&e), "'specversion' is missing"));
}

/* An attribute counts once, whatever its value. */
TEST(an_empty_attribute_is_not_taken_twice)
{
    const struct http1_header headers[] = {
        { STR("ce-specversion"), STR("1.0") }, { STR("ce-id"), STR("1") },
        { STR("ce-source"), STR("/a") },       { STR("ce-type"), STR("t") },
        { STR("ce-note"), STR("") },           { STR("ce-note"), STR("") },
    };
    struct trigger_cloudevent ev = { 0 };
    struct err e = { 0 };

    assert_int_equal(trigger_event_from_headers(headers, 5, STR("x"), &ev, &e), 0);
    trigger_event_release(&ev);
    assert_int_equal(trigger_event_from_headers(headers, 6, STR("x"), &ev, &e), -EINVAL);
    assert_non_null(strstr(err_text(&e), "'note' appears twice"));
}

/* Control characters would make a run's document of them six times as long. */
TEST(attributes_are_texts)
{
    static const char *const values[] = { "a\x01", "\t", "\x7f", "%ff" };
    struct http1_header headers[] = {
        { STR("ce-specversion"), STR("1.0") }, { STR("ce-id"), STR("1") },
        { STR("ce-source"), STR("/a") },       { STR("ce-type"), STR("t") },
        { STR("ce-note"), STR("\xc3\xa4") },
    };
    struct trigger_cloudevent ev = { 0 };
    struct err e = { 0 };

    assert_int_equal(trigger_event_from_headers(headers, 5, STR("x"), &ev, &e), 0);
    trigger_event_release(&ev);
    for (size_t i = 0; i < ARRAY_LEN(values); i++) {
        headers[4].value = str_of(values[i]);
        assert_int_equal(trigger_event_from_headers(headers, 5, STR("x"), &ev, &e), -EINVAL);
        assert_non_null(strstr(err_text(&e), "note'"));
    }
}
