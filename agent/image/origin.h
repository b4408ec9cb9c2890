/*
 * origin - parsers and formatters for talking to a remote registry: URLs, authentication
 * challenges, tokens, Docker's credentials file, and the list of upstreams. Pure and bounded. Used
 * by fetch/uv_fetch*.c, fetch/uv_pull.c and tests.
 */
#ifndef AGENT_IMAGE_ORIGIN_H
#define AGENT_IMAGE_ORIGIN_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/image/image.h"
#include "common/buf.h"
#include "common/err.h"
#include "common/str.h"

enum {
    IMAGE_HOST_MAX = 253,
    IMAGE_URL_PATH_MAX = 4096,
    IMAGE_SECRET_MAX = 8192, /* bytes of a user name, password or token */
};

struct image_url {
    bool https;
    char host[IMAGE_HOST_MAX + 1]; /* IPv6 without its brackets */
    uint16_t port;                 /* 443 or 80 when none is given */
    char path[IMAGE_URL_PATH_MAX]; /* with the query; begins with "/" */
};

/* Parses an http:// or https:// URL. Returns -EINVAL if it is malformed or has a user or fragment.
 */
int image_url_parse(struct str s, struct image_url *ret, struct err *e);
/* Returns true if b is the same server as a: the same host, port and scheme, or an upgrade from
 * http on port 80 to https on port 443. */
bool image_url_same(const struct image_url *a, const struct image_url *b);
/* Resolves a Location header (any RFC 3986 reference) against `base`, and drops its fragment. ret
 * may be the same as base. Returns 0 or -EINVAL. */
int image_url_follow(const struct image_url *base, struct str location, struct image_url *ret,
                     struct err *e);

enum image_auth { IMAGE_AUTH_NONE, IMAGE_AUTH_BASIC, IMAGE_AUTH_BEARER };

struct image_challenge {
    enum image_auth scheme;
    char realm[1024]; /* for Bearer: the URL of the token service */
    char service[256];
    char scope[512];
};

/* Parses a WWW-Authenticate value into its first Basic or Bearer challenge. Without such a
 * challenge the scheme is IMAGE_AUTH_NONE. */
void image_challenge_parse(struct str value, struct image_challenge *ret);
/* Builds the URL that requests a pull token from the token service (c->realm):
 * "/path?[account=…&][service=…&]scope=…". The scope is the challenge's, or else
 * repository:NAME:pull. Returns -EINVAL if the realm is not a URL. */
int image_token_url(const struct image_challenge *c, const char *repository, const char *user,
                    struct image_url *ret_url, struct err *e);
/* Appends the form that is POSTed to the token service (c->realm) to exchange an identity token, an
 * OAuth 2 refresh token, for a pull token. */
void image_token_form(struct buf *out, const struct image_challenge *c, const char *repository,
                      const char *identity);
/* Extracts "token" or "access_token" from a token service's response. Returns 0 or -EINVAL. */
int image_token_parse(struct str text, char dst[IMAGE_SECRET_MAX], struct err *e);
/* Appends the value of an Authorization header, "Basic …". */
void image_basic_header(struct buf *out, const char *user, const char *password);

/* Extracts the reason from the body of an error response, for use in a message: one truncated line
 * without control characters. dst is "" if the body has no readable reason. */
enum { IMAGE_REASON_CAP = 200 };
void image_reason_parse(struct str body, char dst[IMAGE_REASON_CAP]);

/* ---- credentials.c: Docker's config.json, podman's auth.json ----
 *
 *   {"auths": {"HOST[:PORT][/PATH]": {"auth": base64 of user:password} or {"identitytoken": …}}} */

/* Credentials for a registry: user and password, or an identity token. All NULL: anonymous. */
struct image_login {
    char *user, *password;
    char *identity;
};
void image_login_release(struct image_login *l); /* also wipes the secrets */

/* Returns true for a host of Docker Hub. Its official images are under "library/", which clients
 * add to short names. */
bool image_host_is_hub(struct str host);
/* Checks that text is a valid credentials file. Returns 0 or -EINVAL. */
int image_credentials_check(struct str text, struct err *e);
/* Finds the login for a repository of the registry at url. repository is the name at that registry,
 * or NULL for any. The entry with the longest matching path wins. Returns 0; -ENOENT if there is no
 * login; -ENOTSUP if a credential helper program keeps it (e says what to do); -EINVAL. */
int image_credentials_find(struct str text, const struct image_url *url, const char *repository,
                           struct image_login *ret, struct err *e);

/* ---- upstreams.c: the setting registry.upstreams ----
 *
 *   "hub=https://registry.example, *=http://mirror:5000/cache|https://…"
 *
 * The local repository "hub/NAME" is NAME at that upstream; "*" matches every repository. A URL's
 * path is put in front of the name. Several URLs (mirrors) are tried in turn. The first matching
 * entry is used. */

enum { IMAGE_UPSTREAMS_MAX = 32, IMAGE_MIRRORS_MAX = 4 };

struct image_upstream {
    char prefix[IMAGE_NAME_MAX + 1]; /* "" for "*" */
    struct image_url mirrors[IMAGE_MIRRORS_MAX];
    size_t mirrors_len;
};
struct image_upstreams {
    struct image_upstream *v;
    size_t n;
};
/* Returns 0, -EINVAL or -E2BIG. */
int image_upstreams_parse(struct str text, struct image_upstreams *ret, struct err *e);
void image_upstreams_release(struct image_upstreams *u);
/* Returns the upstream that serves a repository, or NULL. */
const struct image_upstream *image_upstreams_find(const struct image_upstreams *u,
                                                  const char *repository);
/* Finds the local name prefix for an image name that begins with the host and port of an upstream's
 * mirror, whatever that upstream's own prefix is. Such a repository has the local prefix
 * "HOST_PORT/" and is requested from that mirror only. Writes "HOST_PORT", or returns -ENOENT if no
 * mirror has this host and port. */
int image_upstreams_alias(const struct image_upstreams *u, struct str host, uint16_t port,
                          char dst[IMAGE_HOST_MAX + 8]);
/* Writes the name that the repository has at this mirror. Returns -ENAMETOOLONG or -EINVAL if the
 * result is not a valid name, and -ENOENT if the repository's "HOST_PORT/" prefix names another
 * mirror. */
int image_upstream_name(const struct image_upstream *u, size_t mirror, const char *repository,
                        char dst[IMAGE_NAME_MAX + 1]);

#endif
