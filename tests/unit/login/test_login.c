/* JWTs, key sets, and the rules that turn claims into rights. */
#include <errno.h>
#include <stdio.h>

#include "common/base64.h"
#include "common/insist.h"
#include "common/jwks.h"
#include "common/login.h"
#include "tests/lib/cases.h"
#include "tests/unit/login/signed_jwts.h"

#define RS256 "{'alg':'RS256'}"
#define REQUIRED "'iss':'https://login.test','aud':'agent','sub':'ann','exp':2000"
#define ISSUERS \
    "company=https://login.test, audience=agent, name=email\n" \
    "ci=https://ci.test, audience=agent\n"

static void assert_says(const struct err *e, const char *words)
{
    if (strstr(err_text(e), words) == NULL) {
        fail_msg("'%s' lacks '%s'", err_text(e), words);
    }
}

/* Appends JSON that is written with single quotes, in URL-safe Base64, and a dot. */
static void append_part(struct buf *out, const char *json)
{
    AUTO_BUF struct buf plain = BUF_INIT(65536);
    AUTO_BUF struct buf text = BUF_INIT(65536);

    for (; *json != '\0'; json++) {
        (void)buf_add(&plain, *json == '\'' ? "\"" : json, 1);
    }
    assert_int_equal(base64_encode(&text, plain.data, plain.len), 0);
    for (size_t i = 0; i < text.len && text.data[i] != '='; i++) {
        const char c = text.data[i];
        (void)buf_add(out, c == '+' ? "-" : c == '/' ? "_" : &c, 1);
    }
    (void)buf_addc(out, '.');
}

/* The result's signed_part is not valid. */
static int parse_unsigned(const char *header, const char *claims, struct jwt *ret, struct err *e)
{
    AUTO_BUF struct buf text = BUF_INIT(65536);

    append_part(&text, header);
    append_part(&text, claims);
    (void)buf_adds(&text, "AAAA");
    return jwt_parse(buf_str(&text), ret, e);
}

TEST(each_algorithm_verifies_and_any_change_is_noticed)
{
    struct jwks *keys = NULL;

    assert_int_equal(jwks_parse(str_of(key_set), &keys, NULL), 0);
    assert_int_equal(jwks_count_keys(keys), 5);
    for (size_t i = 0; i < ARRAY_LEN(signed_jwts); i++) {
        AUTO_JWT struct jwt t = { .header = NULL };
        assert_int_equal(jwt_parse(str_of(signed_jwts[i]), &t, NULL), 0);
        assert_int_equal(jwks_verify_signature(keys, &t, NULL), 0);
        t.signed_part.n--;
        assert_int_equal(jwks_verify_signature(keys, &t, NULL), -EACCES);
        t.signed_part.n++;
        t.signature_len--;
        assert_int_equal(jwks_verify_signature(keys, &t, NULL), -EACCES);
        t.signature_len++;
        t.key_id = STR(""); /* one key suits each algorithm */
        assert_int_equal(jwks_verify_signature(keys, &t, NULL), 0);
        t.signature[7] ^= 1;
        assert_int_equal(jwks_verify_signature(keys, &t, NULL), -EACCES);
        memset(t.signature, 0, sizeof t.signature);
        assert_int_equal(jwks_verify_signature(keys, &t, NULL), -EACCES);
        t.key_id = str_of(strcmp(t.algorithm->name, "ES256") == 0 ? "p384" : "p256");
        assert_int_equal(jwks_verify_signature(keys, &t, NULL), -ENOKEY);
        assert_int_equal(jwks_verify_signature(NULL, &t, NULL), -ENOKEY);
    }
    (void)jwks_free(keys);
}

TEST(malformed_jwts_are_refused_with_a_reason)
{
    static const char *const cases[][3] = {
        { "{'alg':'none'}", "{" REQUIRED "}", "'alg'" },
        { "{'alg':'HS256'}", "{" REQUIRED "}", "'alg'" },
        { "{'alg':'rs256'}", "{" REQUIRED "}", "'alg'" },
        { "{}", "{" REQUIRED "}", "'alg'" },
        { "{'alg':'RS256','crit':['b64']}", "{" REQUIRED "}", "'crit'" },
        { "{'alg':'RS256','kid':1}", "{" REQUIRED "}", "'kid'" },
        { "[]", "{" REQUIRED "}", "header" },
        { RS256, "{" REQUIRED ",'sub':'bob'}", "payload" },
        { RS256, "{'aud':'a','sub':'s','exp':1}", "'iss'" },
        { RS256, "{'iss':'i','sub':'s','exp':1}", "'aud'" },
        { RS256, "{'iss':'i','aud':'a','exp':1}", "'sub'" },
        { RS256, "{'iss':'i','aud':'a','sub':'s'}", "'exp'" },
        { RS256, "{'iss':'i','aud':'a','sub':'s','exp':'1'}", "'exp'" },
        { RS256, "{'iss':'i','aud':'a','sub':'s','exp':1e300}", "'exp'" },
        { RS256, "{" REQUIRED ",'nbf':null}", "'nbf'" },
    };
    char large[TOKEN_JWT_MAX];
    struct jwt t;
    struct err e;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        assert_int_equal(parse_unsigned(cases[i][0], cases[i][1], &t, &e), -EINVAL);
        assert_says(&e, cases[i][2]);
    }
    (void)snprintf(large, sizeof large, "{" REQUIRED ",'x':'%13000s'}", "");
    assert_int_equal(parse_unsigned(RS256, large, &t, &e), -EINVAL);
    assert_says(&e, "longer than 16384");
    const struct str whole = str_of(signed_jwts[0]);
    assert_int_equal(jwt_parse(str_slice(whole, 0, (size_t)str_rfind(whole, '.') + 1), &t, &e),
                     -EINVAL);
    assert_says(&e, "signature");
}

TEST(times_and_audience)
{
    AUTO_JWT struct jwt t = { .header = NULL };
    struct login_issuer issuer;
    struct err e;

    assert_int_equal(parse_unsigned(RS256, "{" REQUIRED ",'nbf':1000.5}", &t, NULL), 0);
    assert_int_equal(jwt_check_times(&t, 939999999, NULL), -EACCES);
    assert_int_equal(jwt_check_times(&t, 940000000, NULL), 0);
    assert_int_equal(jwt_check_times(&t, 1999999999, NULL), 0);
    assert_int_equal(jwt_check_times(&t, 2000000000, NULL), -EACCES);
    assert_int_equal(login_find_issuer(ISSUERS, &t, &issuer, NULL), 0);
    assert_true(str_eqs(issuer.name, "company"));
    assert_int_equal(login_find_issuer("a=https://login.test, audience=agen", &t, &issuer, &e),
                     -EACCES);
    assert_says(&e, "'aud'");
    assert_int_equal(login_find_issuer("a=https://login.test/, audience=agent", &t, &issuer, &e),
                     -EACCES);
    assert_says(&e, "'iss'");
}

/* Is the RSA key of key_set usable for RS256 if it has these other members? */
static bool is_rsa_key_usable(const char *members, int modulus_len)
{
    AUTO_JWT struct jwt t = { .header = NULL };
    struct jwks *keys = NULL;
    char text[1024];

    (void)snprintf(text, sizeof text,
                   "{\"keys\":[1,{\"kty\":\"RSA\",\"kid\":\"rsa\",\"n\":\"%.*s\",%s}]}",
                   modulus_len, strstr(key_set, "\"n\":\"") + 5, members);
    assert_int_equal(jwks_parse(str_of(text), &keys, NULL), 0);
    assert_int_equal(jwt_parse(str_of(signed_jwts[0]), &t, NULL), 0);
    const bool is_usable = jwks_has_key(keys, &t);
    (void)jwks_free(keys);
    return is_usable;
}

TEST(weak_keys_and_keys_for_other_purposes_are_skipped)
{
    AUTO_BUF struct buf many = BUF_INIT(4096);
    struct jwks *keys = NULL;

    assert_true(is_rsa_key_usable("\"e\":\"AQAB\",\"use\":\"sig\",\"alg\":\"RS256\"", 342));
    assert_true(is_rsa_key_usable("\"e\":\"AQAB\",\"key_ops\":[\"verify\"]", 342));
    assert_false(is_rsa_key_usable("\"e\":\"AQAB\"", 340));
    assert_false(is_rsa_key_usable("\"e\":\"AQ\"", 342));
    assert_false(is_rsa_key_usable("\"e\":\"AQAB\",\"use\":\"enc\"", 342));
    assert_false(is_rsa_key_usable("\"e\":\"AQAB\",\"key_ops\":[\"encrypt\"]", 342));
    assert_false(is_rsa_key_usable("\"e\":\"AQAB\",\"alg\":\"PS256\"", 342));
    assert_int_equal(jwks_parse(STR("{}"), &keys, NULL), -EINVAL);
    (void)buf_adds(&many, "{\"keys\":[");
    for (int i = 0; i < JWKS_KEYS_MAX; i++) {
        (void)buf_adds(&many, "{},");
    }
    (void)buf_adds(&many, "{}]}");
    assert_int_equal(jwks_parse(buf_str(&many), &keys, NULL), -E2BIG);
}

TEST(bad_lines_are_named)
{
    static const char *const cases[][3] = {
        { "a=http://x, audience=a", "", "issuers.a: begin with" },
        { "a=https://u@x, audience=a", "", "issuers.a: begin with" },
        { "a=https://x", "", "audience= is missing" },
        { "a=https://x, audience=a, audience=b", "", "'audience=b' is repeated" },
        { "a=https://x, audience=a, ca_file=ca.pem", "", "absolute" },
        { "run=https://x, audience=a", "", "not 'run'" },
        { "a=https://x, audience=a\nb=https://x, audience=a", "", "issuers.b: 'a' has the same" },
        { ISSUERS, "r=ci, scopes=read", "logins.r: add a condition" },
        { ISSUERS, "r=ci, claim:aud=agent, scopes=read", "apart" },
        { ISSUERS, "r=ci, claim:/iss=https://*, scopes=read", "apart" },
        { ISSUERS, "r=ci, claim:sub=**, scopes=read", "apart" },
        { ISSUERS, "r=ci, claim:sub=, scopes=read", "claim:NAME=VALUE" },
        { ISSUERS, "r=ci, claim:a=b", "scopes= is missing" },
        { ISSUERS, "r=ci, claim:a=b, scopes=read join", "join" },
        { ISSUERS, "r=ci, claim:a=b, scopes=read,submit", "blanks between" },
        { ISSUERS, "r=ci, claim:a=b, scopes=write", "unknown scope 'write'" },
        { ISSUERS, "r=ci, claim:a=b, scopes=admin, tenant=a-", "scope admin" },
        { ISSUERS, "r=ci, claim:a=b, scopes=read, tenant=reg", "would own" },
        { ISSUERS,
          "r=ci, claim:a=b, scopes=read, tenant=t1\ns=ci, claim:a=c, scopes=read, tenant=t10-",
          "logins.s: the tenants" },
        { ISSUERS, "r=cj, claim:a=b, scopes=read", "'cj' is none" },
    };
    struct err e;

    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        assert_int_equal(login_check_all(cases[i][0], cases[i][1], "", &e), -EINVAL);
        assert_says(&e, cases[i][2]);
    }
}

static const char rules[] =
    "other=ci, claim:groups=dev, scopes=admin\n"
    "admins=company, claim:groups=Domain Admins, claim:mfa=true, scopes=admin\n"
    "shop=company, claim:/realm/roles=shop-*, scopes=read  secrets, tenant=shop-\n"
    "owner=company, claim:https://x.test/id=42, scopes=push\n"
    "staff=company, claim:email=*@x.test, scopes=read\n";

/* The result has no scopes if no rule admits these further claims. */
static struct token grant_rights(const char *claims)
{
    AUTO_JWT struct jwt t = { .header = NULL };
    struct token rights = { .scopes = 0 };
    struct login_issuer issuer;
    char text[1024];

    (void)snprintf(text, sizeof text, "{" REQUIRED ",%s}", claims);
    assert_int_equal(parse_unsigned(RS256, text, &t, NULL), 0);
    assert_int_equal(login_find_issuer(ISSUERS, &t, &issuer, NULL), 0);
    const int rc = login_grant_rights(rules, &issuer, &t, &rights, NULL);
    assert_int_equal(rc, rights.scopes != 0 ? 0 : -EPERM);
    return rights;
}

TEST(the_first_rule_whose_conditions_all_hold_decides)
{
    assert_int_equal(login_check_all(ISSUERS, rules, "public/*", NULL), 0);
    assert_int_equal(grant_rights("'groups':['dev']").scopes, 0);
    assert_int_equal(grant_rights("'groups':['a','Domain Admins'],'mfa':true").scopes, TOKEN_ADMIN);
    assert_int_equal(grant_rights("'groups':['Domain Admins'],'mfa':false").scopes, 0);
    assert_int_equal(grant_rights("'groups':['Domain','Admins'],'mfa':true").scopes, 0);
    assert_int_equal(grant_rights("'groups':{'a':'Domain Admins'},'mfa':true").scopes, 0);
    assert_int_equal(grant_rights("'https://x.test/id':42").scopes, TOKEN_PUSH);
    assert_int_equal(grant_rights("'https://x.test/id':420").scopes, 0);
    assert_int_equal(grant_rights("'email':'a@x.test'").scopes, TOKEN_READ);
    assert_int_equal(grant_rights("'email':'a@x.test','email_verified':true").scopes, TOKEN_READ);
    assert_int_equal(grant_rights("'email':'a@x.test','email_verified':false").scopes, 0);
    assert_int_equal(grant_rights("'email':'a@x.test','email_verified':'false'").scopes, 0);
    assert_int_equal(grant_rights("'email':'a@x.test.other'").scopes, 0);

    const struct token t = grant_rights("'email':'a@x.test','realm':{'roles':['shop-1']}");
    assert_int_equal(t.scopes, TOKEN_READ | TOKEN_SECRETS);
    assert_true(t.tenant);
    assert_string_equal(t.prefix, "shop-");
    assert_string_equal(t.name, "company:a@x.test");
    assert_int_equal(t.expires_us, 2000000000);
}

TEST(changed_names_stay_distinct)
{
    char claims[2][256];

    assert_string_equal(grant_rights("'https://x.test/id':42").name, "company:ann");
    const struct token blank = grant_rights("'email':'a b@x.test'");
    const struct token line = grant_rights("'email':'a\\nb@x.test'");
    assert_true(str_starts(str_of(blank.name), "company:a_b@x.test~"));
    assert_string_not_equal(blank.name, line.name);
    for (int i = 0; i < 2; i++) {
        (void)snprintf(claims[i], sizeof claims[i], "'email':'%0100d@x.test'", i);
    }
    const struct token first = grant_rights(claims[0]);
    const struct token second = grant_rights(claims[1]);
    assert_int_equal(strlen(first.name), TOKEN_NAME_CAP - 1);
    assert_string_not_equal(first.name, second.name);
}

TEST(keys_are_located_only_by_the_issuers_own_configuration)
{
    struct login_address a;

    assert_int_equal(login_locate_configuration(STR("https://x.test:8443/realm/"), &a), 0);
    assert_string_equal(a.path, "/realm/.well-known/openid-configuration");
    assert_int_equal(a.port, 8443);
    const struct str good = STR("{\"issuer\":\"https://x\",\"jwks_uri\":\"https://y/k?a=1\"}");
    const struct str plain = STR("{\"issuer\":\"https://x\",\"jwks_uri\":\"http://x/k\"}");
    assert_int_equal(login_locate_keys(STR("https://x"), good, &a, NULL), 0);
    assert_string_equal(a.host, "y");
    assert_string_equal(a.path, "/k?a=1");
    assert_int_equal(login_locate_keys(STR("https://z"), good, &a, NULL), -EINVAL);
    assert_int_equal(login_locate_keys(STR("https://x"), plain, &a, NULL), -EINVAL);
}
