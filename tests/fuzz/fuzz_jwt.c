/* All that a login reads from outside. The input is a JWT and, from its second line on, a key set;
 * a header and claims that are not encoded yet; an OpenID configuration; and a line of [issuers]
 * and of [logins]. A refusal has a message, a caller's name is plain text, and no rule grants join.
 */
#include <stdlib.h>

#include "common/base64.h"
#include "common/jwks.h"
#include "common/login.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static const char issuers[] = "company=https://login.test, audience=agent, name=email\n";
static const char rules[] = "a=company, claim:/a/b=x*y, claim:email=*@b, scopes=admin\n"
                            "b=company, claim:groups=dev, scopes=read, tenant=shop-\n";

static void insist_that(bool holds)
{
    if (!holds) {
        abort();
    }
}

static void try_jwt(struct str text, const struct jwks *keys)
{
    AUTO_JWT struct jwt t = { .header = NULL };
    struct err e = { .code = 0 };
    struct login_issuer issuer;
    struct token rights;

    if (jwt_parse(text, &t, &e) != 0) {
        insist_that(e.text[0] != '\0');
        return;
    }
    insist_that(t.issuer.n != 0 && t.subject.n != 0 && t.signature_len != 0);
    insist_that(jwt_check_times(&t, t.expires_us, NULL) != 0);
    if (jwks_verify_signature(keys, &t, NULL) == 0) {
        t.signed_part.n--;
        insist_that(jwks_verify_signature(keys, &t, NULL) != 0);
    }
    if (login_find_issuer(issuers, &t, &issuer, NULL) == 0 &&
        login_grant_rights(rules, &issuer, &t, &rights, NULL) == 0) {
        const struct str name = str_of(rights.name);
        insist_that(str_starts(name, "company:") && str_is_printable(name) &&
                    strpbrk(rights.name, " \"'\\") == NULL && !token_name_ok(name));
    }
}

static void append_part(struct buf *out, struct str part)
{
    AUTO_BUF struct buf text = BUF_INIT((size_t)2 * TOKEN_JWT_MAX);

    (void)base64_encode(&text, part.p, part.n);
    for (size_t i = 0; i < text.len && text.data[i] != '='; i++) {
        const char c = text.data[i];
        (void)buf_add(out, c == '+' ? "-" : c == '/' ? "_" : &c, 1);
    }
    (void)buf_addc(out, '.');
}

static void try_lines(struct str text)
{
    char lines[4096];
    struct login_rule rule;

    if (str_copy(lines, sizeof lines, text) != 0) {
        return;
    }
    (void)login_check_all(lines, "", "public/*", NULL);
    (void)login_check_all(issuers, lines, "public/*", NULL);
    while (login_next_rule(&text, &rule)) {
        insist_that(rule.conditions_len != 0 && rule.scopes != 0 &&
                    (rule.scopes & TOKEN_JOIN) == 0);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct str whole = { (const char *)data, size };
    AUTO_BUF struct buf encoded = BUF_INIT((size_t)4 * TOKEN_JWT_MAX);
    struct str first = STR("");
    struct str rest = whole;
    struct jwks *keys = NULL;
    struct login_address address;

    (void)str_split(&rest, '\n', &first);
    (void)jwks_parse(rest, &keys, NULL);
    try_jwt(first, keys);
    append_part(&encoded, first);
    append_part(&encoded, rest);
    (void)buf_adds(&encoded, "AAAA");
    try_jwt(buf_str(&encoded), keys);
    (void)jwks_free(keys);
    if (login_locate_keys(STR("https://login.test"), whole, &address, NULL) == 0) {
        insist_that(address.path[0] == '/' && str_is_printable(str_of(address.path)) &&
                    strchr(address.path, ' ') == NULL);
    }
    try_lines(whole);
    return 0;
}
