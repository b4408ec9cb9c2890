/*
 * token - API tokens: their text, the file that holds their hashes, and their permissions.
 *
 * Pure. A token is "agt_", 52 characters of base 32 (a-z, 2-7) that hold 32 random bytes, and a
 * checksum of 4 characters, which distinguishes a mistyped token from an unknown one. A node keeps
 * only the SHA-256 of the whole text: with 256 random bits no slower hash is needed.
 *
 * The file (auth.tokens_file) has one token per line; '#' begins a comment line:
 *
 *   NAME SCOPE,... [prefix=PREFIX | tenant=PREFIX] [expires=2027-01-31T00:00:00Z] [created=TIME]
 *   [by=NAME] sha256:HEX
 *
 * A release cannot parse a line with a field or a scope that it lacks, and grants that token
 * nothing.
 *
 * The cluster's own tokens are rows of the shared table: one such line each, keyed by NAME.
 *
 * The caller must wipe secrets from its own stack (mem_wipe()).
 */
#ifndef COMMON_TOKEN_H
#define COMMON_TOKEN_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "common/buf.h"
#include "common/err.h"
#include "common/str.h"

enum {
    TOKEN_SECRET_BYTES = 32,
    TOKEN_HASH_BYTES = 32,
    TOKEN_TEXT_LEN = 4 + 52 + 4,
    TOKEN_TEXT_CAP = TOKEN_TEXT_LEN + 1,
    TOKEN_JWT_MAX = 16 * 1024, /* longest JWT that may be sent in place of a token, in bytes */
    TOKEN_NAME_CAP = 65,
    TOKEN_PREFIX_CAP = 129,
    TOKEN_TENANT_MAX = 62, /* longest prefix of a tenant, in bytes */
    TOKEN_ENTRIES_MAX = 4096,
    TOKEN_FILE_MAX = 1024 * 1024,
};

/* What a token may do. TOKEN_ADMIN implies all other scopes. */
enum token_scope {
    TOKEN_READ = 1,   /* see jobs, runs, outputs, logs, nodes, metrics; pull images */
    TOKEN_SUBMIT = 2, /* start, cancel and retry runs */
    TOKEN_APPLY = 4,  /* create, change and delete jobs */
    TOKEN_PUSH = 8,   /* push, pull and delete images */
    TOKEN_ADMIN = 16, /* everything, including drain and prune */
    TOKEN_JOIN = 32,  /* get a managed cluster's keys, and so become a node */
    TOKEN_CALL = 64,  /* only start registered jobs; TOKEN_SUBMIT allows this too */
    /* set, list and delete secrets, except the logins to registries and the node's own */
    TOKEN_SECRETS = 128,
    TOKEN_ALL = 255,
};

/* One token's entry. It holds no pointers and may be copied. */
struct token {
    char name[TOKEN_NAME_CAP];
    /* the token reaches only jobs and repositories whose names begin with this; "": all */
    char prefix[TOKEN_PREFIX_CAP];
    unsigned scopes;         /* enum token_scope */
    int64_t expires_us;      /* microseconds since 1970; 0: never */
    int64_t created_us;      /* 0: not known */
    char by[TOKEN_NAME_CAP]; /* name of the token that created this one; "": unknown */
    uint8_t hash[TOKEN_HASH_BYTES];
    bool tenant; /* the prefix names a tenant (see agent/api/api_tenant.h) */
};

/* -- text -- */

/* Formats 32 random bytes as a token and returns dst. */
char *token_format(const uint8_t secret[TOKEN_SECRET_BYTES], char dst[TOKEN_TEXT_CAP]);
/* Checks a token's format and checksum. Returns 0, -EINVAL if the text is not a token, or -EILSEQ
 * if a character is wrong. */
int token_text_check(struct str text);
/* Has the text the form of a JWT (common/jwt.h): three parts of URL-safe Base64, with dots between
 * them? Its length is not checked. */
bool token_is_jwt(struct str text);
/* Computes the SHA-256 of a token's text. */
void token_hash(struct str text, uint8_t ret[TOKEN_HASH_BYTES]);
/* Extracts the token from an Authorization header: "Bearer TOKEN" or, if `basic` is set, "Basic
 * BASE64" of "anything:TOKEN". The scheme is case-insensitive. Returns -EINVAL for any other form,
 * or if the text is longer than a token. */
int token_from_header(struct str value, bool basic, char dst[TOKEN_TEXT_CAP]);

/* -- scopes -- */

/* Parses a list such as "read,submit". Fails with -EINVAL and a message that names the unknown
 * scope. */
int token_scopes_parse(struct str text, unsigned *ret, struct err *e);
/* Appends the scopes as a list such as "read,submit". */
void token_scopes_write(struct buf *out, unsigned set);
/* Is this a valid name for a token? It must have 1 to 64 letters, digits and "._@-", begin with a
 * letter or a digit, and not contain "agt_". */
bool token_name_ok(struct str name);
/* Is this a valid prefix for a token (the start of the job and repository names that it may use)?
 * It must have 1 to 128 letters, digits and "._/-". */
bool token_prefix_ok(struct str prefix);
/* Does the token have admin or one of the scopes in `needs`? Always true if needs is 0. */
bool token_has(const struct token *t, unsigned needs);
/* Does the token's prefix give it access to the job or repository with this name? */
bool token_covers(const struct token *t, struct str name);
/* Returns true if one of these tenant prefixes would cover the other's names by accident, as
 * "team1" covers those of "team10-". Equal prefixes are one tenant. A prefix that ends with a
 * separator does so on purpose, as "team-" covers "team-ci-". */
bool token_tenant_clash(const char *a, const char *b);
/* Checks whether a tenant with this prefix would own something that all share: the registry logins,
 * or images in `shared` (the setting registry.shared). Returns a description of it, or NULL. */
const char *token_tenant_reserved(const char *prefix, const char *shared);

/* -- the file -- */

struct token_table;

/* Parses a token file; `name` is used in messages ("FILE:LINE: what is wrong"). Returns 0, -EINVAL
 * or -E2BIG. An empty file gives a table without tokens. */
int token_table_parse(const char *name, struct str text, struct token_table **ret, struct err *e);
struct token_table *token_table_free(struct token_table *t); /* NULL is fine; returns NULL */
size_t token_table_len(const struct token_table *t);
/* Returns entry i, in the order of the file; i < token_table_len(). */
const struct token *token_table_at(const struct token_table *t, size_t i);
/* Returns the token with this hash, or NULL. It compares every entry, even after a match. Expired
 * tokens are found too: check token_expired(). The pointer is valid until the table is freed. */
const struct token *token_table_find(const struct token_table *t,
                                     const uint8_t hash[TOKEN_HASH_BYTES]);
bool token_expired(const struct token *t, int64_t now_us);
/* Parses one line of a token file. Fails with -EINVAL and a message. */
int token_line_parse(struct str line, struct token *ret, struct err *e);
/* Returns an empty table. */
struct token_table *token_table_new(void);
/* Adds a copy of the token. Returns 0, -EEXIST if its name or hash is already in the table or
 * -E2BIG. */
int token_table_add(struct token_table *t, const struct token *token, struct err *e);
/* Returns the token with this name, or NULL. The pointer is valid until the table changes. */
const struct token *token_table_named(const struct token_table *t, struct str name);
/* Appends the token's line with its newline. */
void token_line_write(struct buf *out, const struct token *t);

static inline void token_table_cleanup(struct token_table **t)
{
    *t = token_table_free(*t);
}
#define AUTO_TOKEN_TABLE __attribute__((cleanup(token_table_cleanup)))

#endif
