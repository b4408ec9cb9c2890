/*
 * login - the lines of [issuers] and [logins] in agent.conf: whose JWTs a node accepts, and which
 * rights their claims give. Pure.
 *
 *   [issuers]
 *   company = https://login.example.com, audience=agent, name=email
 *   [logins]
 *   shop = company, claim:groups=shop-team, scopes=read submit apply, tenant=shop-
 *
 * `lines` is the text of a section, with one "name=value" per line. Slices point into it.
 */
#ifndef COMMON_LOGIN_H
#define COMMON_LOGIN_H

#include "common/jwt.h"
#include "common/outbound.h"
#include "common/token.h"

enum {
    LOGIN_ISSUERS_MAX = 8,
    LOGIN_ISSUER_NAME_MAX = 16, /* it begins the callers' names, which have 64 bytes */
    LOGIN_CONDITIONS_MAX = 8,   /* of one rule */
    LOGIN_PATH_CAP = 1024,
};

struct login_issuer {
    struct str name;
    struct str url; /* equal to the claim `iss` */
    struct str audience;
    struct str name_claim; /* the claim by which callers are named; empty: `sub` */
    struct str ca_file;    /* empty: the system's authorities */
};

struct login_rule {
    struct str name;
    struct str issuer; /* a name in [issuers] */
    unsigned scopes;   /* enum token_scope */
    struct str tenant; /* empty: none */
    struct {
        struct str claim;   /* a name, or a JSON pointer */
        struct str pattern; /* '*' stands for any bytes */
    } conditions[LOGIN_CONDITIONS_MAX];
    size_t conditions_len;
};

/* Where a document of an issuer is fetched, always by HTTPS. */
struct login_address {
    char host[OUTBOUND_HOST_CAP];
    uint16_t port;
    char path[LOGIN_PATH_CAP]; /* with the query */
};

/* Checks the lines of both sections. shared_images is the setting registry.shared. Returns 0, or
 * -EINVAL with a message that names the line. */
int login_check_all(const char *issuers, const char *rules, const char *shared_images,
                    struct err *e);
/* These consume and parse the next valid line. They return false if none is left. */
bool login_next_issuer(struct str *lines, struct login_issuer *ret);
bool login_next_rule(struct str *lines, struct login_rule *ret);

/* Finds the line with the token's issuer and audience. Returns 0 or -EACCES. */
int login_find_issuer(const char *issuers, const struct jwt *t, struct login_issuer *ret,
                      struct err *e);
/* Writes the caller's name, "ISSUER:NAME". No token has such a name. A name that is too long, or
 * has bytes that a name cannot hold, is changed, and then ends with '~' and a hash of the original.
 */
void login_name_caller(const struct login_issuer *issuer, const struct jwt *t,
                       char dst[TOKEN_NAME_CAP]);
/* Gives the rights of the first rule whose conditions the token meets. It checks neither signature
 * nor times. ret->hash stands for the name and the rights, and is the hash of no token. Returns 0,
 * or -EPERM if there is no such rule. */
int login_grant_rights(const char *rules, const struct login_issuer *issuer, const struct jwt *t,
                       struct token *ret, struct err *e);

/* Gives the address of the issuer's OpenID configuration. Returns 0 or -EINVAL. */
int login_locate_configuration(struct str issuer_url, struct login_address *ret);
/* Reads the address of the keys from that document, which must name the same issuer. Returns 0,
 * -EINVAL or -E2BIG. */
int login_locate_keys(struct str issuer_url, struct str configuration, struct login_address *ret,
                      struct err *e);

#endif
