#include <errno.h>
#include <stdio.h>

#include "agent/triggers/hooks/form.h"
#include "agent/triggers/hooks/hook.h"
#include "common/base64.h"
#include "common/buf.h"
#include "common/insist.h"
#include "common/mem.h"
#include "common/rng.h"
#include "tests/lib/cases.h"
#include "tests/lib/seed.h"

static struct trigger_hook_rule rule(const char *text)
{
    AUTO_JSON struct json_doc *doc = NULL;
    struct trigger_hook_rule r = { .kind = TRIGGER_HOOK_NONE };
    struct err e = { 0 };

    assert_int_equal(json_parse(text, strlen(text), NULL, &doc, &e), 0);
    if (trigger_hook_rule_parse(json_root(doc), &r, &e) != 0) {
        fail_msg("%s: %s", text, err_text(&e));
    }
    return r;
}

static int check(const char *kind, const char *secret, int64_t now,
                 const struct http1_header *headers, size_t n, const char *body)
{
    struct trigger_hook_rule r = rule(kind);
    struct err e = { 0 };
    struct trigger_hook_request req = {
        .headers = headers, .headers_len = n, .body = str_of(body), .now_s = now
    };

    return trigger_hook_verify(&r, str_of(secret), &req, &e);
}

/* The example of GitHub's documentation, "Validating webhook deliveries". */
TEST(github)
{
    struct http1_header h[] = {
        { STR("X-GitHub-Delivery"), STR("72d3162e-cc78-11e3-81ab-4c9367dc0958") },
        { STR("x-hub-signature-256"),
          STR("sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17") },
    };

    assert_int_equal(check("\"github\"", "It's a Secret to Everybody", 0, h, 2, "Hello, World!"),
                     0);
    assert_int_equal(check("\"github\"", "It's a Secret to Everybody", 0, h, 2, "Hello, World?"),
                     -EACCES);
    assert_int_equal(check("\"github\"", "another", 0, h, 2, "Hello, World!"), -EACCES);
    /* While a secret is being changed both hold. */
    assert_int_equal(
        check("\"github\"", "new one\n It's a Secret to Everybody \n", 0, h, 2, "Hello, World!"),
        0);
    assert_int_equal(check("\"github\"", "It's a Secret to Everybody", 0, h, 1, "Hello, World!"),
                     -EACCES);
    assert_int_equal(check("\"github\"", " \n", 0, h, 2, "Hello, World!"), -EINVAL);
}

/* The example of Slack's documentation, "Verifying requests from Slack". */
TEST(slack)
{
    static const char body[] =
        "token=xyzz0WbapA4vBCDEFasx0q6G&team_id=T1DC2JH3J&team_domain=testteamnow&channel_id="
        "G8PSS9T3V&channel_name=foobar&user_id=U2CERLKJA&user_name=roadrunner&command=%2Fwebhook-"
        "collect&text=&response_url=https%3A%2F%2Fhooks.slack.com%2Fcommands%2FT1DC2JH3J%"
        "2F397700885554%2F96rGlfmibIGlgcZRskXaIFfN&trigger_id=398738663015.47445629121."
        "803a0bc887a14d10d2c447fce8b6703c";
    struct http1_header h[] = {
        { STR("X-Slack-Request-Timestamp"), STR("1531420618") },
        { STR("X-Slack-Signature"),
          STR("v0=a2114d57b48eac39b9ad189dd8316235a7b4a8d21a10bd27519666489c69b503") },
    };
    static const char secret[] = "8f742231b10e8888abcd99yyyzzz85a5";

    assert_int_equal(check("\"slack\"", secret, 1531420618 + 299, h, 2, body), 0);
    assert_int_equal(check("\"slack\"", secret, 1531420618 + 301, h, 2, body), -ESTALE);
    assert_int_equal(check("\"slack\"", secret, 1531420618 - 301, h, 2, body), -ESTALE);
    h[0].value = STR("1531420619");
    assert_int_equal(check("\"slack\"", secret, 1531420618, h, 2, body), -EACCES);
}

/* The example of the Standard Webhooks libraries. */
TEST(standard)
{
    struct http1_header h[] = {
        { STR("webhook-id"), STR("msg_p5jXN8AQM9LWM0D4loKWxJek") },
        { STR("webhook-timestamp"), STR("1614265330") },
        { STR("webhook-signature"), STR("v1,bm9ldHUjKzFob2VudXRob2VodWUzMjRvdWVvdW9ldQo= "
                                        "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=") },
    };
    static const char secret[] = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";

    assert_int_equal(check("\"standard\"", secret, 1614265330, h, 3, "{\"test\": 2432232314}"), 0);
    assert_int_equal(check("\"standard\"", secret, 1614265330, h, 3, "{\"test\": 2432232315}"),
                     -EACCES);
    assert_int_equal(check("\"standard\"", secret, 1700000000, h, 3, "{\"test\": 2432232314}"),
                     -ESTALE);
    /* A key that is no base64 is our mistake, not the sender's. */
    assert_int_equal(check("\"standard\"", "whsec_*", 1614265330, h, 3, "{\"test\": 2432232314}"),
                     -EINVAL);
}

/* While an endpoint's secret is being changed there are two; test events have a v0, too. */
TEST(several_signatures_of_stripe)
{
    struct trigger_hook_rule r = rule("\"stripe\"");
    AUTO_BUF struct buf line = BUF_INIT(1024);
    char value[256];
    struct err e = { 0 };

    assert_int_equal(
        trigger_hook_sign(&r, STR("s3cret"), STR("id"), 1700000000, STR("{}"), &line, &e), 0);
    const char *sign = strstr(buf_cstr(&line), "v1=");
    assert_non_null(sign);
    (void)snprintf(value, sizeof value, "t=1700000000,v1=%064d,%.67s,v0=%064d", 0, sign, 1);
    struct http1_header h = { STR("Stripe-Signature"), str_of(value) };
    assert_int_equal(check("\"stripe\"", "s3cret", 1700000000, &h, 1, "{}"), 0);
    assert_int_equal(check("\"stripe\"", "s3cret", 1700000000, &h, 1, "{ }"), -EACCES);
    value[sizeof "t=1700000000," - 1 + 68 + 1] = '0'; /* only a v0 is right */
    h.value = str_of(value);
    assert_int_equal(check("\"stripe\"", "s3cret", 1700000000, &h, 1, "{}"), -EACCES);
}

TEST(several_signatures_in_one_header)
{
    static const char how[] =
        "{\"kind\":\"hmac\",\"header\":\"X-PagerDuty-Signature\",\"prefix\":\"v1=\"}";
/* by openssl */
#define GOOD "v1=8f0119179f72a1ee1ddd6ea193d72c5430227f4ecb9255eaa54499b96559c4ad"
#define OTHER "v1=0000000000000000000000000000000000000000000000000000000000000000"
    struct http1_header h[] = { { STR("X-PagerDuty-Signature"), STR(GOOD "," OTHER) },
                                { STR("X-PagerDuty-Signature"), STR(OTHER ", " GOOD) } };

    for (size_t i = 0; i < ARRAY_LEN(h); i++) {
        assert_int_equal(check(how, "s3cret", 0, &h[i], 1, "{\"n\":1}"), 0);
        assert_int_equal(check(how, "s3cret", 0, &h[i], 1, "{\"n\":2}"), -EACCES);
    }
}

/* RFC 8032, 7.1, the first test: the empty message. */
TEST(ed25519)
{
    uint8_t key[32];
    uint8_t signature[64];

    assert_int_equal(
        str_unhex(STR("d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a"), key, 32),
        0);
    assert_int_equal(
        str_unhex(STR("e5564300c360ac729086e2cc806e828a84877f1eb8e5d974d873e06522490155"
                      "5fb8821590a33bacc61e39701cf9b46bd25bf5f0595bbe24655141438e7a100b"),
                  signature, 64),
        0);
    assert_true(digest_ed25519_ok(key, signature, STR("")));
    assert_false(digest_ed25519_ok(key, signature, STR("x")));
    signature[0] ^= 1;
    assert_false(digest_ed25519_ok(key, signature, STR("")));
}

static const char *const generic =
    "{\"kind\":\"hmac\",\"header\":\"X-Sign\",\"algorithm\":\"sha512\",\"encoding\":\"base64\","
    "\"prefix\":\"s=\",\"signed\":[\"header:X-Time\",\".\",\"body\"],\"time_header\":\"X-Time\","
    "\"id_header\":\"X-Id\",\"tolerance\":\"1m\"}";

TEST(what_is_signed_is_accepted)
{
    static const char *const kinds[] = { "\"github\"", "\"gitlab\"",   "\"stripe\"",
                                         "\"slack\"",  "\"standard\"", "\"bearer\"",
                                         "\"basic\"",  "\"shopify\"",  NULL };
    struct rng r;

    rng_init(&r, test_seed("hook"));
    for (size_t i = 0; i < 2000; i++) {
        const char *kind = kinds[i % ARRAY_LEN(kinds)];
        struct trigger_hook_rule how = rule(kind != NULL ? kind : generic);
        AUTO_BUF struct buf lines = BUF_INIT(4096);
        char body[64];
        size_t n = (size_t)rng_below(&r, sizeof body);
        for (size_t k = 0; k < n; k++) {
            body[k] = (char)rng_u64(&r);
        }
        struct err e = { 0 };
        assert_int_equal(trigger_hook_sign(&how, STR("s3cret"), STR("id-1"), 1700000000,
                                           (struct str){ body, n }, &lines, &e),
                         0);
        struct http1_header h[4];
        size_t h_len = 0;
        struct str rest = buf_str(&lines);
        struct str line;
        while (str_split(&rest, '\n', &line)) {
            line = str_trim(line);
            size_t colon = (size_t)str_find(line, ':');
            h[h_len++] = (struct http1_header){ str_slice(line, 0, colon),
                                                str_slice(line, colon + 2, line.n) };
        }
        struct trigger_hook_request req = {
            .headers = h, .headers_len = h_len, .body = { body, n }, .now_s = 1700000030
        };
        assert_int_equal(trigger_hook_verify(&how, STR("s3cret"), &req, &e), 0);
        /* One bit of the body is enough to refuse it. */
        if (n != 0) {
            body[rng_below(&r, n)] ^= (char)(1 << rng_below(&r, 7));
            assert_int_equal(trigger_hook_verify(&how, STR("s3cret"), &req, &e), -EACCES);
        } else {
            assert_int_equal(trigger_hook_verify(&how, STR("s3cret2"), &req, &e), -EACCES);
        }
    }
}

/* Who has an empty secret sends nothing that is genuine. */
TEST(secrets_that_sign_nothing)
{
    static const char *const kinds[] = { "\"gitlab\"", "\"bearer\"" };

    for (size_t i = 0; i < ARRAY_LEN(kinds); i++) {
        AUTO_BUF struct buf out = BUF_INIT(1024);
        struct trigger_hook_rule r = rule(kinds[i]);
        struct err e = { 0 };
        assert_int_equal(trigger_hook_sign(&r, STR("\n"), STR("1"), 0, STR("{}"), &out, &e),
                         -EINVAL);
        r = rule("\"standard\"");
        assert_int_equal(trigger_hook_sign(&r, STR("whsec_"), STR("1"), 0, STR("{}"), &out, &e),
                         -EINVAL);
    }
}

TEST(rules_read_back)
{
    AUTO_BUF struct buf out = BUF_INIT(4096);
    AUTO_BUF struct buf again = BUF_INIT(4096);
    struct json_w w;
    struct trigger_hook_rule r = rule(generic);

    json_w_init(&w, &out, false);
    trigger_hook_rule_to_json(&w, &r);
    r = rule(buf_cstr(&out));
    json_w_init(&w, &again, false);
    trigger_hook_rule_to_json(&w, &r);
    assert_string_equal(buf_cstr(&out), buf_cstr(&again));
    assert_int_equal(r.tolerance_s, 60);
    assert_int_equal(r.parts_len, 3);
}

TEST(bad_rules_are_named)
{
    static const struct {
        const char *text;
        const char *says;
    } rows[] = {
        { "\"gitea\"", "one of none, github" },
        { "\"Gitea\"", "it signs as \"github\" does" },
        { "\"clerk\"", "\"standard\"" },
        { "{\"kind\":\"sha256\"}", "write {\"kind\": \"hmac\"" },
        { "{\"header\":\"X\"}", "kind is missing" },
        { "{\"kind\":\"hmac\"}", "header is missing" },
        { "{\"kind\":\"hmac\",\"header\":\"a b\"}", "not the name of a header" },
        { "{\"kind\":\"hmac\",\"header\":\"X\",\"signed\":[\"x\"]}", "must include \"body\"" },
        { "{\"kind\":\"hmac\",\"header\":\"X\",\"time_header\":\"T\"}",
          "must name a header that is listed" },
        { "{\"kind\":\"github\",\"prefix\":\"x\"}", "\"hmac\" only" },
        { "{\"kind\":\"slack\",\"tolerance\":\"2d\"}", "tolerance must be" },
        { "{\"kind\":\"hmac\",\"header\":\"X\",\"algorithm\":\"md5\"}", "sha1, sha256, sha512" },
        { "{\"kind\":\"hmac\",\"header\":\"X\",\"more\":1}", "not a known field" },
        { "3", "must be one of" },
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        AUTO_JSON struct json_doc *doc = NULL;
        struct trigger_hook_rule r;
        struct err e = { 0 };
        assert_int_equal(json_parse(rows[i].text, strlen(rows[i].text), NULL, &doc, &e), 0);
        if (trigger_hook_rule_parse(json_root(doc), &r, &e) != -EINVAL ||
            strstr(err_text(&e), rows[i].says) == NULL) {
            fail_msg("%s: %s", rows[i].text, err_text(&e));
        }
    }
}

TEST(base64_both_ways)
{
    struct rng r;

    rng_init(&r, test_seed("base64"));
    for (size_t n = 0; n < 200; n++) {
        AUTO_BUF struct buf out = BUF_INIT(1024);
        uint8_t bytes[200];
        uint8_t back[204];
        size_t len = 0;
        for (size_t i = 0; i < n; i++) {
            bytes[i] = (uint8_t)rng_u64(&r);
        }
        assert_int_equal(base64_encode(&out, bytes, n), 0);
        assert_int_equal(out.len, (n + 2) / 3 * 4);
        assert_int_equal(base64_read(buf_str(&out), back, sizeof back, &len), 0);
        assert_int_equal(len, n);
        assert_memory_equal(back, bytes, n);
    }
    uint8_t dst[8];
    size_t len;
    assert_int_equal(base64_read(STR("AAB="), dst, sizeof dst, &len), -EINVAL); /* stray bits */
    assert_int_equal(base64_read(STR("A"), dst, sizeof dst, &len), -EINVAL);
    assert_int_equal(base64_read(STR("AA A"), dst, sizeof dst, &len), -EINVAL);
    assert_int_equal(base64_read(STR("-_8"), dst, sizeof dst, &len), 0);
    assert_int_equal(base64_read(STR("AAAAAAAAAAAA"), dst, sizeof dst, &len), -ENOBUFS);
}

/* ---- senders as they are ---- */

/* Made with Python's hmac: the JSON, and the form that it is sent in. */
#define JSON_SIGNATURE "sha256=9e43299a601a4fecf1d621c86c0321b9a33c0bb89b80c1a36337e38860420fab"

TEST(github_and_those_who_sign_like_it)
{
    static const char secret[] = "It's a Secret to Everybody";
    struct http1_header gitea[] = {
        { STR("Content-Type"), STR("application/x-www-form-urlencoded") },
        { STR("X-Hub-Signature-256"), STR(JSON_SIGNATURE) },
    };
    struct http1_header bitbucket[] = { { STR("X-Hub-Signature"), STR(JSON_SIGNATURE) } };
    struct http1_header old[] = { { STR("X-Hub-Signature"), STR("sha1=00") } };

    /* Gitea signs what it puts into the form, others the form. */
    assert_int_equal(
        check("\"github\"", secret, 0, gitea, 2, "payload=%7B%22ref%22%3A%22main%22%7D"), 0);
    assert_int_equal(
        check("\"github\"", secret, 0, gitea, 2, "payload=%7B%22ref%22%3A%22dev%22%7D"), -EACCES);
    assert_int_equal(check("\"github\"", secret, 0, gitea, 2, "ref=main"), -EACCES);
    assert_int_equal(
        check("\"github\"", secret, 0, gitea + 1, 1, "payload=%7B%22ref%22%3A%22main%22%7D"),
        -EACCES);
    assert_int_equal(check("\"github\"", secret, 0, bitbucket, 1, "{\"ref\":\"main\"}"), 0);
    assert_int_equal(check("\"github\"", secret, 0, old, 1, "{\"ref\":\"main\"}"), -EACCES);
}

/* The libraries' example under other names, and with its key in other forms. */
TEST(standard_webhooks_under_other_names)
{
    static const char body[] = "{\"test\": 2432232314}";
    static const char *const secrets[] = { "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw",
                                           "MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw",
                                           "v1,whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw" };
    struct http1_header h[] = {
        { STR("webhook-id"), STR("msg_p5jXN8AQM9LWM0D4loKWxJek") },
        { STR("webhook-timestamp"), STR("1614265330") },
        { STR("webhook-signature"), STR("v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=") },
        { STR("X-Gitlab-Token"), STR("token") },
    };

    for (size_t i = 0; i < ARRAY_LEN(secrets); i++) {
        assert_int_equal(check("\"standard\"", secrets[i], 1614265330, h, 3, body), 0);
        assert_int_equal(check("\"gitlab\"", secrets[i], 1614265330, h, 3, body), 0);
    }
    assert_int_equal(check("\"gitlab\"", secrets[0], 1700000000, h, 3, body), -ESTALE);
    assert_int_equal(check("\"gitlab\"", "other", 1614265330, h, 4, body), -EACCES);
    assert_int_equal(check("\"gitlab\"", "token", 0, h, 4, body), 0);
    assert_int_equal(check("\"gitlab\"", "token", 0, h, 3, body), -EACCES);
    h[0].name = STR("svix-id");
    h[1].name = STR("svix-timestamp");
    h[2].name = STR("svix-signature");
    assert_int_equal(check("\"standard\"", secrets[0], 1614265330, h, 3, body), 0);
    assert_int_equal(check("\"standard\"", secrets[0], 1614265330, h, 2, body), -EACCES);
}

/* What signs with a text that is base64 by chance signs for those who decode it, too. */
TEST(a_key_of_two_meanings_signs_twice)
{
    struct trigger_hook_rule r = rule("\"standard\"");
    AUTO_BUF struct buf out = BUF_INIT(1024);
    struct err e = { 0 };

    assert_int_equal(trigger_hook_sign(&r, STR("MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"),
                                       STR("msg_p5jXN8AQM9LWM0D4loKWxJek"), 1614265330,
                                       STR("{\"test\": 2432232314}"), &out, &e),
                     0);
    assert_non_null(strstr(buf_cstr(&out), " v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=\r\n"));
}

TEST(names_and_passwords)
{
    struct http1_header h[] = { { STR("Authorization"), STR("Basic Ym9iOnMzY3JldA==") } };

    assert_int_equal(check("\"basic\"", "bob:s3cret", 0, h, 1, "{}"), 0);
    assert_int_equal(check("\"basic\"", "s3cret", 0, h, 1, "{}"), 0); /* any name */
    assert_int_equal(check("\"basic\"", "old\ns3cret", 0, h, 1, "{}"), 0);
    assert_int_equal(check("\"basic\"", "eve:s3cret", 0, h, 1, "{}"), -EACCES);
    assert_int_equal(check("\"basic\"", "bob", 0, h, 1, "{}"), -EACCES);
    assert_int_equal(check("\"bearer\"", "Ym9iOnMzY3JldA==", 0, h, 1, "{}"), -EACCES);
    h[0].value = STR("Basic !");
    assert_int_equal(check("\"basic\"", "s3cret", 0, h, 1, "{}"), -EACCES);
    h[0].value = STR("Bearer Ym9iOnMzY3JldA==");
    assert_int_equal(check("\"basic\"", "s3cret", 0, h, 1, "{}"), -EACCES);
}

TEST(shopify_and_microsoft_graph)
{
    struct http1_header h[] = { { STR("X-Shopify-Hmac-Sha256"),
                                  STR("qBvrsZF7RfB1iS6BX6IHqJTp5L911P7intnPeTPsH0I=") } };
    static const char two[] = "{\"value\":[{\"clientState\":\"hush\"},{\"clientState\":\"%s\"}]}";
    char body[80];

    assert_int_equal(check("\"shopify\"", "hush", 0, h, 1, "{\"id\":820982911946154508}"), 0);
    assert_int_equal(check("\"shopify\"", "hush", 0, h, 1, "{\"id\":820982911946154509}"), -EACCES);
    (void)snprintf(body, sizeof body, two, "hush");
    assert_int_equal(check("\"graph\"", "hush", 0, NULL, 0, body), 0);
    (void)snprintf(body, sizeof body, two, "rush");
    assert_int_equal(check("\"graph\"", "hush", 0, NULL, 0, body), -EACCES);
    assert_int_equal(check("\"graph\"", "hush", 0, NULL, 0, "{\"value\":[]}"), -EACCES);
    assert_int_equal(check("\"graph\"", "hush", 0, NULL, 0, "{\"value\":[{}]}"), -EACCES);
    assert_int_equal(check("\"graph\"", "hush", 0, NULL, 0, "hush"), -EACCES);
}

/* ---- what they say of themselves ---- */

TEST(deliveries_are_known_by)
{
    const struct {
        const char *kind;
        struct http1_header headers[3];
        const char *body;
        const char *id;
        const char *beside;
        bool alone;
    } rows[] = {
        { "\"github\"", { { STR("X-GitHub-Delivery"), STR("d1") } }, "{}", "d1", "", false },
        { "\"gitlab\"",
          { { STR("X-Gitlab-Event-UUID"), STR("u") }, { STR("Idempotency-Key"), STR("k") } },
          "{}",
          "k",
          "",
          false },
        { "\"gitlab\"", { { STR("X-Gitlab-Event-UUID"), STR("u") } }, "{}", "u", "", false },
        { "\"standard\"",
          { { STR("Idempotency-Key"), STR("forged") }, { STR("svix-id"), STR("m") } },
          "{}",
          "m",
          "",
          false },
        { "\"shopify\"",
          { { STR("X-Shopify-Event-Id"), STR("e") },
            { STR("X-Shopify-Topic"), STR("orders/paid") } },
          "{}",
          "e",
          "orders/paid",
          false },
        { "\"github\"", { { STR("X-Request-UUID"), STR("b") } }, "{}", "b", "", false },
        { "\"stripe\"",
          { { STR("webhook-id"), STR("no") } },
          "{\"id\":\"evt_1\"}",
          "evt_1",
          "",
          true },
        { "\"slack\"", { { STR("x"), STR("y") } }, "{\"event_id\":\"Ev1\"}", "Ev1", "", true },
        { "\"basic\"",
          { { STR("x"), STR("y") } },
          "{\"notificationId\":1,\"publisherId\":\"tfs\",\"id\":\"a0\"}",
          "a0",
          "",
          false },
        { "\"basic\"", { { STR("x"), STR("y") } }, "{\"id\":\"a0\"}", "", "", false },
        { "{\"kind\":\"bearer\",\"id_header\":\"X-Id\"}",
          { { STR("x-id"), STR("i") }, { STR("webhook-id"), STR("no") } },
          "{}",
          "i",
          "",
          false },
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        AUTO_JSON struct json_doc *doc = NULL;
        struct trigger_hook_rule r = rule(rows[i].kind);
        const struct trigger_hook_request req = { .headers = rows[i].headers, .headers_len = 3 };
        assert_int_equal(json_parse(rows[i].body, strlen(rows[i].body), NULL, &doc, NULL), 0);
        struct trigger_hook_known k = trigger_hook_identify_delivery(&r, &req, json_root(doc));
        if (!str_eqs(k.id, rows[i].id) || !str_eqs(k.beside, rows[i].beside) ||
            k.alone != rows[i].alone) {
            fail_msg("row %zu: '%.*s' '%.*s'", i, STR_ARG(k.id), STR_ARG(k.beside));
        }
    }
}

TEST(pings)
{
    struct http1_header ping = { STR("X-GitHub-Event"), STR("ping") };
    struct http1_header push = { STR("X-GitHub-Event"), STR("push") };
    struct trigger_hook_request req = { .headers = &ping, .headers_len = 1 };

    assert_true(trigger_hook_is_ping(&req));
    req.headers = &push;
    assert_false(trigger_hook_is_ping(&req));
}

/* Whom a sender's question is answered, and how; nobody else gets his own words back. */
TEST(handshakes)
{
    static const char slack[] = "{\"type\":\"url_verification\",\"challenge\":\"3eZbrw1a\"}";
    static const char twitch[] = "{\"challenge\":\"pogo\",\"subscription\":{}}";
    static const char zoom[] = "{\"event\":\"endpoint.url_validation\","
                               "\"payload\":{\"plainToken\":\"qgg8vlvZRS6UYooatFL8Aw\"}}";
    static const char grid[] =
        "[{\"eventType\":\"Microsoft.EventGrid.SubscriptionValidationEvent\","
        "\"data\":{\"validationCode\":\"5\"}}]";
    static const char hmac[] = "{\"kind\":\"hmac\",\"header\":\"X-S\"}";
    static const struct {
        const char *rule, *body, *answer;
    } rows[] = {
        { "\"slack\"", slack, "3eZbrw1a" },
        { "\"github\"", slack, "" },
        { hmac, twitch, "pogo" },
        { "\"slack\"", twitch, "" },
        { hmac, zoom,
          "{\"plainToken\":\"qgg8vlvZRS6UYooatFL8Aw\",\"encryptedToken\":\""
          "f54f2d5fee8f181aab8371bada7fed9bb675eae464f18ed4fb91715244b58ef4\"}" },
        { "\"none\"", grid, "{\"validationResponse\":\"5\"}" },
        { "\"basic\"", grid, "{\"validationResponse\":\"5\"}" },
        { "\"gitlab\"", grid, "" },
        { "\"none\"", "[]", "" },
        { "\"none\"", "", "" },
        { "\"slack\"", "{\"type\":\"url_verification\"}", "" },
    };
    const struct http1_header h = { STR("Twitch-Eventsub-Message-Type"),
                                    STR("webhook_callback_verification") };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        AUTO_BUF struct buf out = BUF_INIT(512);
        struct trigger_hook_rule r = rule(rows[i].rule);
        const struct trigger_hook_request req = { .headers = &h,
                                                  .headers_len = 1,
                                                  .body = str_of(rows[i].body) };
        bool is = trigger_hook_answer_handshake(&r, STR("s3cret\nolder"), &req, &out);
        if (is != (rows[i].answer[0] != '\0') || strcmp(buf_cstr(&out), rows[i].answer) != 0) {
            fail_msg("row %zu: '%s'", i, buf_cstr(&out));
        }
    }
}

TEST(forms)
{
    static const struct {
        const char *form;
        const char *json;
    } rows[] = {
        { "payload=%7B%22ref%22%3A%22refs%2Fheads%2Fmain%22%7D", "{\"ref\":\"refs/heads/main\"}" },
        { "token=x&payload=%5B1%5D", "[1]" },
        { "command=%2Fdeploy&text=web+now%0A&user=",
          "{\"command\":\"/deploy\",\"text\":\"web now\\n\","
          "\"user\":\"\"}" },
        { "payload=hello&a=1&a=2&b", "{\"payload\":\"hello\",\"a\":\"1\",\"b\":\"\"}" },
        { "a=100%&b=%zz&&%41=1", "{\"a\":\"100%\",\"b\":\"%zz\",\"A\":\"1\"}" },
        { "", "{}" },
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        AUTO_JSON struct json_doc *doc = NULL;
        AUTO_BUF struct buf out = BUF_INIT(1024);
        struct json_w w;
        assert_int_equal(trigger_form_parse(str_of(rows[i].form), NULL, &doc, NULL), 0);
        json_w_init(&w, &out, false);
        json_w_value(&w, json_root(doc));
        assert_string_equal(buf_cstr(&out), rows[i].json);
    }
    assert_true(form_is_content_type(STR("Application/X-WWW-Form-Urlencoded; charset=utf-8")));
    assert_false(form_is_content_type(STR("application/json")));
    assert_false(form_is_content_type(STR("")));
}

/* What is kept of a delivery holds no secret of its sender. */
TEST(headers_and_queries_without_secrets)
{
    const struct http1_header h[] = {
        { STR("Authorization"), STR("Basic x") },
        { STR("X-Event-Key"), STR("repo:push") },
        { STR("X-Gitlab-Token"), STR("x") },
        { STR("Idempotency-Key"), STR("k") },
        { STR("x-event-key"), STR("second") },
        { STR("X-API-Key"), STR("x") },
        { STR("Cookie"), STR("x") },
        { STR("X-Hub-Signature-256"), STR("sha256=0") },
    };
    const struct trigger_hook_request req = { .headers = h, .headers_len = ARRAY_LEN(h) };
    AUTO_BUF struct buf out = BUF_INIT(1024);
    struct json_w w;

    json_w_init(&w, &out, false);
    trigger_hook_write_headers_json(&req, false, &w);
    assert_string_equal(buf_cstr(&out), "{\"x-event-key\":\"repo:push\",\"idempotency-key\":\"k\","
                                        "\"x-hub-signature-256\":\"sha256=0\"}");
    buf_reset(&out);
    json_w_init(&w, &out, false);
    trigger_hook_write_headers_json(&req, true, &w);
    assert_non_null(strstr(buf_cstr(&out), "\"x-gitlab-token\":\"x\""));
    buf_reset(&out);
    trigger_hook_redact_query(STR("a=1&access_token=x&&key=y&b&monkey=2"), STR(""), &out);
    assert_string_equal(buf_cstr(&out), "a=1&b&monkey=2");
    buf_reset(&out);
    trigger_hook_redact_query(STR("%74oken=x&API_KEY=y&pwd=z&k=o%6Cd&n=1&x=a+b&y=a%2Bb&old"),
                              STR("a+b\nold\n"), &out);
    assert_string_equal(buf_cstr(&out), "n=1");
}
