#include "common/login.h"

#include <errno.h>
#include <stdio.h>

#include "common/digest.h"
#include "common/json_pointer.h"

#define CLAIM_MARK "claim:"
#define CONFIGURATION_PATH "/.well-known/openid-configuration"

/* -- addresses -- */

static int parse_address(struct str url, const char *suffix, struct login_address *ret)
{
    const struct str rest = str_slice(url, strlen("https://"), url.n);
    const ptrdiff_t slash = str_find(rest, '/');
    const struct str authority = str_slice(rest, 0, slash < 0 ? rest.n : (size_t)slash);
    const struct str path = str_slice(rest, authority.n, rest.n);
    struct login_address a;

    if (!str_starts(url, "https://") || !str_is_printable(url) || str_find(url, ' ') >= 0 ||
        str_find(url, '#') >= 0 || str_find(authority, '@') >= 0 ||
        path.n + strlen(suffix) >= sizeof a.path ||
        outbound_host_parse(authority, 443, a.host, sizeof a.host, &a.port) != 0) {
        return -EINVAL;
    }
    (void)snprintf(a.path, sizeof a.path, "%.*s%s", STR_ARG(path),
                   path.n == 0 && suffix[0] == '\0' ? "/" : suffix);
    *ret = a;
    return 0;
}

int login_locate_configuration(struct str issuer_url, struct login_address *ret)
{
    const struct str base =
        str_slice(issuer_url, 0, issuer_url.n - (str_ends(issuer_url, "/") ? 1 : 0));

    return str_find(base, '?') >= 0 ? -EINVAL : parse_address(base, CONFIGURATION_PATH, ret);
}

int login_locate_keys(struct str issuer_url, struct str configuration, struct login_address *ret,
                      struct err *e)
{
    const struct json_limits limits = { .big_numbers = true };
    AUTO_JSON struct json_doc *doc = NULL;
    const int rc = json_parse(configuration.p, configuration.n, &limits, &doc, e);

    if (rc != 0) {
        return rc;
    }
    const struct str named = json_slice(json_root(doc), "issuer");
    if (!str_eq(named, issuer_url)) {
        return err_say(e, -EINVAL, "it names another issuer, '%.*s'",
                       STR_ARG(str_slice(named, 0, 100)));
    }
    if (parse_address(json_slice(json_root(doc), "jwks_uri"), "", ret) != 0) {
        return err_say(e, -EINVAL, "its 'jwks_uri' is not an https:// address");
    }
    return 0;
}

/* -- the lines -- */

/* Takes the next word between commas off *rest, without its blanks. */
static struct str take_word(struct str *rest)
{
    struct str word = STR("");

    (void)str_split(rest, ',', &word);
    return str_trim(word);
}

/* Stores the value of "KEY=VALUE" in *slot, unless the key is another or the slot is taken. */
static bool take_option(struct str word, const char *key, struct str *slot)
{
    if (!str_starts(word, key) || slot->n != 0) {
        return false;
    }
    *slot = str_trim(str_slice(word, strlen(key), word.n));
    return slot->n != 0;
}

static bool is_claim_name(struct str claim)
{
    return claim.n != 0 && claim.n < JSON_POINTER_MAX &&
           (claim.p[0] != '/' || json_pointer_is_valid(claim));
}

static int parse_issuer(struct str line, struct login_issuer *issuer, struct err *e)
{
    struct login_address unused;

    *issuer = (struct login_issuer){ .name = STR("") };
    (void)str_split(&line, '=', &issuer->name);
    issuer->url = take_word(&line);
    /* The callers of an issuer "run" would have the names of runs. */
    if (issuer->name.n > LOGIN_ISSUER_NAME_MAX || str_eqs(issuer->name, "run")) {
        return err_say(e, -EINVAL, "an issuer's name has at most %d characters, and is not 'run'",
                       LOGIN_ISSUER_NAME_MAX);
    }
    if (login_locate_configuration(issuer->url, &unused) != 0) {
        return err_say(e, -EINVAL, "begin with the issuer's address, as in https://HOST/PATH");
    }
    while (line.n != 0) {
        const struct str word = take_word(&line);
        if (!take_option(word, "audience=", &issuer->audience) &&
            !take_option(word, "name=", &issuer->name_claim) &&
            !take_option(word, "ca_file=", &issuer->ca_file)) {
            return err_say(e, -EINVAL,
                           "'%.*s' is repeated or empty, or is not audience=, name= or ca_file=",
                           STR_ARG(str_slice(word, 0, 80)));
        }
    }
    if (issuer->audience.n == 0) {
        return err_say(e, -EINVAL, "audience= is missing: the 'aud' of JWTs for this cluster");
    }
    if (issuer->name_claim.n != 0 && !is_claim_name(issuer->name_claim)) {
        return err_say(e, -EINVAL, "name= takes a claim's name or a JSON pointer");
    }
    if (issuer->ca_file.n != 0 &&
        (issuer->ca_file.p[0] != '/' || issuer->ca_file.n >= LOGIN_PATH_CAP)) {
        return err_say(e, -EINVAL, "ca_file= takes an absolute path of less than %d bytes",
                       LOGIN_PATH_CAP);
    }
    return 0;
}

/* Adds "CLAIM=PATTERN" to the rule. */
static int add_condition(struct str text, struct login_rule *rule, struct err *e)
{
    struct str claim = STR("");

    (void)str_split(&text, '=', &claim);
    claim = str_trim(claim);
    text = str_trim(text);
    if (!is_claim_name(claim) || text.n == 0) {
        return err_say(e, -EINVAL, "a condition is written claim:NAME=VALUE");
    }
    const struct str bare = str_slice(claim, claim.p[0] == '/' ? 1 : 0, claim.n);
    if (str_among(bare, "iss aud azp exp nbf iat jti") || str_starts(claim, "/aud/") ||
        str_has_only(text, "*")) {
        return err_say(e, -EINVAL,
                       "claim:%.*s=%.*s does not tell the issuer's users apart: name a group, a "
                       "repository or a subject",
                       STR_ARG(str_slice(claim, 0, 40)), STR_ARG(str_slice(text, 0, 40)));
    }
    if (rule->conditions_len == LOGIN_CONDITIONS_MAX) {
        return err_say(e, -EINVAL, "a rule has at most %d conditions", LOGIN_CONDITIONS_MAX);
    }
    rule->conditions[rule->conditions_len].claim = claim;
    rule->conditions[rule->conditions_len++].pattern = text;
    return 0;
}

static int parse_scopes(struct str text, struct login_rule *rule, struct err *e)
{
    for (struct str word; str_split(&text, ' ', &word);) {
        unsigned scope = 0;
        if (word.n != 0 && token_scopes_parse(word, &scope, e) != 0) {
            return -EINVAL;
        }
        rule->scopes |= scope;
    }
    if (rule->scopes == 0) {
        return err_say(e, -EINVAL, "scopes= is missing, as in scopes=read submit");
    }
    if ((rule->scopes & TOKEN_JOIN) != 0) {
        return err_say(e, -EINVAL, "no rule can grant the scope join: use a join token");
    }
    return 0;
}

static int parse_rule(struct str line, struct login_rule *rule, struct err *e)
{
    struct str scopes = STR("");

    *rule = (struct login_rule){ .name = STR("") };
    (void)str_split(&line, '=', &rule->name);
    rule->issuer = take_word(&line);
    while (line.n != 0) {
        const struct str word = take_word(&line);
        if (str_starts(word, CLAIM_MARK)) {
            if (add_condition(str_slice(word, strlen(CLAIM_MARK), word.n), rule, e) != 0) {
                return -EINVAL;
            }
        } else if (!take_option(word, "scopes=", &scopes) &&
                   !take_option(word, "tenant=", &rule->tenant)) {
            return err_say(e, -EINVAL,
                           "'%.*s' is repeated or empty, or is not claim:NAME=, tenant= or scopes= "
                           "(with blanks between the scopes)",
                           STR_ARG(str_slice(word, 0, 80)));
        }
    }
    if (rule->conditions_len == 0) {
        return err_say(e, -EINVAL,
                       "add a condition such as claim:groups=NAME: without one, the rule would "
                       "admit all who can get a JWT from the issuer");
    }
    if (rule->tenant.n != 0 &&
        (!token_prefix_ok(rule->tenant) || rule->tenant.n > TOKEN_TENANT_MAX)) {
        return err_say(e, -EINVAL, "tenant= takes 1 to %d letters, digits, '.', '_', '/', '-'",
                       TOKEN_TENANT_MAX);
    }
    const int rc = parse_scopes(scopes, rule, e);
    if (rc == 0 && rule->tenant.n != 0 && (rule->scopes & TOKEN_ADMIN) != 0) {
        return err_say(e, -EINVAL, "a tenant cannot have the scope admin, which covers all names");
    }
    return rc;
}

bool login_next_issuer(struct str *lines, struct login_issuer *ret)
{
    for (struct str line; str_split(lines, '\n', &line);) {
        if (parse_issuer(line, ret, NULL) == 0) {
            return true;
        }
    }
    return false;
}

bool login_next_rule(struct str *lines, struct login_rule *ret)
{
    for (struct str line; str_split(lines, '\n', &line);) {
        if (parse_rule(line, ret, NULL) == 0) {
            return true;
        }
    }
    return false;
}

/* -- what holds between the lines -- */

static int check_issuer(struct str earlier, const struct login_issuer *issuer, struct err *e)
{
    struct login_issuer other;
    size_t count = 0;

    for (; login_next_issuer(&earlier, &other); count++) {
        if (str_eq(other.url, issuer->url) && str_eq(other.audience, issuer->audience)) {
            return err_say(e, -EINVAL, "'%.*s' has the same address and audience",
                           STR_ARG(other.name));
        }
    }
    return count < LOGIN_ISSUERS_MAX
               ? 0
               : err_say(e, -EINVAL, "there can be at most %d issuers", LOGIN_ISSUERS_MAX);
}

static int check_issuer_known(struct str issuers, struct str name, struct err *e)
{
    for (struct login_issuer issuer; login_next_issuer(&issuers, &issuer);) {
        if (str_eq(issuer.name, name)) {
            return 0;
        }
    }
    return err_say(e, -EINVAL, "begin with a name from [issuers]; '%.*s' is none",
                   STR_ARG(str_slice(name, 0, 80)));
}

static int check_tenant(struct str earlier, struct str name, const char *shared_images,
                        struct err *e)
{
    char tenant[TOKEN_PREFIX_CAP];
    char other[TOKEN_PREFIX_CAP];

    (void)str_copy(tenant, sizeof tenant, name);
    const char *taken = token_tenant_reserved(tenant, shared_images);
    if (taken != NULL) {
        return err_say(e, -EINVAL, "the tenant '%s' would own %s", tenant, taken);
    }
    for (struct login_rule rule; login_next_rule(&earlier, &rule);) {
        (void)str_copy(other, sizeof other, rule.tenant);
        if (token_tenant_clash(tenant, other)) {
            return err_say(e, -EINVAL, "the tenants '%s' and '%s' overlap: end prefixes with '-'",
                           tenant, other);
        }
    }
    return 0;
}

int login_check_all(const char *issuers, const char *rules, const char *shared_images,
                    struct err *e)
{
    struct login_issuer issuer;
    struct login_rule rule;

    for (struct str rest = str_of(issuers), line; str_split(&rest, '\n', &line);) {
        const struct str earlier = { issuers, (size_t)(line.p - issuers) };
        if (parse_issuer(line, &issuer, e) != 0 || check_issuer(earlier, &issuer, e) != 0) {
            (void)err_prefix(e, "issuers.%.*s", STR_ARG(issuer.name));
            return -EINVAL;
        }
    }
    for (struct str rest = str_of(rules), line; str_split(&rest, '\n', &line);) {
        const struct str earlier = { rules, (size_t)(line.p - rules) };
        if (parse_rule(line, &rule, e) != 0 ||
            check_issuer_known(str_of(issuers), rule.issuer, e) != 0 ||
            (rule.tenant.n != 0 && check_tenant(earlier, rule.tenant, shared_images, e) != 0)) {
            (void)err_prefix(e, "logins.%.*s", STR_ARG(rule.name));
            return -EINVAL;
        }
    }
    return 0;
}

/* -- from claims to rights -- */

int login_find_issuer(const char *issuers, const struct jwt *t, struct login_issuer *ret,
                      struct err *e)
{
    struct str rest = str_of(issuers);
    bool is_known = false;

    for (struct login_issuer issuer; login_next_issuer(&rest, &issuer);) {
        if (str_eq(issuer.url, t->issuer) && jwt_has_audience(t, issuer.audience)) {
            *ret = issuer;
            return 0;
        }
        is_known = is_known || str_eq(issuer.url, t->issuer);
    }
    return err_say(e, -EACCES, "%s",
                   is_known ? "the JWT's 'aud' is not the audience that [issuers] in agent.conf has"
                            : "the JWT's 'iss' is not among the [issuers] in agent.conf");
}

/* Returns NULL for a missing claim, and for an address of which the issuer says that it is not
 * verified: a user may have typed in somebody else's. */
static const struct json *find_claim(const struct jwt *t, struct str name)
{
    const struct json *claims = json_root(t->claims);
    const struct json *verified = json_get(claims, "email_verified");
    char key[JSON_POINTER_MAX];

    if (str_among(name, "email /email") && verified != NULL &&
        !json_flag(claims, "email_verified") &&
        !str_eqs(json_slice(claims, "email_verified"), "true")) {
        return NULL;
    }
    if (str_starts(name, "/")) {
        return json_pointer_find(claims, name);
    }
    return str_copy(key, sizeof key, name) == 0 ? json_get(claims, key) : NULL;
}

static bool matches_value(const struct json *v, struct str pattern)
{
    char number[24];

    if (v->type == JSON_INT) {
        (void)snprintf(number, sizeof number, "%lld", (long long)v->u.i);
        return str_matches_one(str_of(number), pattern);
    }
    if (v->type == JSON_BOOL) {
        return str_eqs(pattern, v->u.b ? "true" : "false");
    }
    return v->type == JSON_STRING && str_matches_one(v->u.s, pattern);
}

static bool matches_claim(const struct json *claim, struct str pattern)
{
    if (claim == NULL || claim->type != JSON_ARRAY) {
        return claim != NULL && matches_value(claim, pattern);
    }
    JSON_EACH (item, claim) {
        if (matches_value(item, pattern)) {
            return true;
        }
    }
    return false;
}

static bool meets_conditions(const struct jwt *t, const struct login_rule *rule)
{
    for (size_t i = 0; i < rule->conditions_len; i++) {
        if (!matches_claim(find_claim(t, rule->conditions[i].claim), rule->conditions[i].pattern)) {
            return false;
        }
    }
    return true;
}

void login_name_caller(const struct login_issuer *issuer, const struct jwt *t,
                       char dst[TOKEN_NAME_CAP])
{
    enum { HASH_BYTES = 6, KEPT_MAX = TOKEN_NAME_CAP - 2 - 2 * HASH_BYTES };
    struct str name = STR("");
    struct digest hash;

    if (issuer->name_claim.n == 0 || !json_str(find_claim(t, issuer->name_claim), &name) ||
        name.n == 0) {
        name = t->subject;
    }
    const int len =
        snprintf(dst, TOKEN_NAME_CAP, "%.*s:%.*s", STR_ARG(issuer->name), STR_ARG(name));
    bool is_changed = len >= TOKEN_NAME_CAP;
    for (char *p = dst; *p != '\0'; p++) {
        /* Names stand unescaped in log lines, headers and searches. */
        if ((unsigned char)*p <= ' ' || (unsigned char)*p >= '~' || strchr("\"'\\", *p) != NULL) {
            *p = '_';
            is_changed = true;
        }
    }
    if (!is_changed) {
        return;
    }
    digest_of(DIGEST_SHA256, name.p, name.n, &hash);
    char *end = dst + (len < KEPT_MAX ? len : KEPT_MAX);
    *end = '~';
    str_hex(end + 1, hash.b, HASH_BYTES);
}

int login_grant_rights(const char *rules, const struct login_issuer *issuer, const struct jwt *t,
                       struct token *ret, struct err *e)
{
    struct token rights = { .expires_us = t->expires_us };
    char summary[TOKEN_NAME_CAP + TOKEN_PREFIX_CAP + 16];
    struct str rest = str_of(rules);

    login_name_caller(issuer, t, rights.name);
    for (struct login_rule rule; login_next_rule(&rest, &rule);) {
        if (!str_eq(rule.issuer, issuer->name) || !meets_conditions(t, &rule)) {
            continue;
        }
        rights.scopes = rule.scopes;
        rights.tenant = rule.tenant.n != 0;
        (void)str_copy(rights.prefix, sizeof rights.prefix, rule.tenant);
        (void)snprintf(summary, sizeof summary, "%s %u %s", rights.name, rights.scopes,
                       rights.prefix);
        token_hash(str_of(summary), rights.hash);
        *ret = rights;
        return 0;
    }
    return err_say(e, -EPERM, "no rule of [logins] in agent.conf admits '%s'", rights.name);
}
