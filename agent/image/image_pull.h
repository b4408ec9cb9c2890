/*
 * image_pull - images from upstream registries (registry.upstreams), through image_fetch.
 *
 * Which repository is to be had where, with which credentials (a file in the format of Docker's
 * config.json) and which authorities for TLS: all of it is configuration. An image comes by tag or
 * by digest, from the mirrors in turn; it is here under the name that was asked for. Pulls of one
 * name at a time are one pull. For the loop's thread.
 */
#ifndef AGENT_IMAGE_IMAGE_PULL_H
#define AGENT_IMAGE_IMAGE_PULL_H

#include <stdbool.h>
#include <stdint.h>

#include "agent/image/image_fetch.h"
#include "common/outbound.h"

struct image_puller;
struct image_pull;

struct image_puller_options {
    const char *upstreams;        /* as origin.h reads it; "" or NULL: none */
    const char *credentials_file; /* "" or NULL: nobody's */
    const char *ca_file;          /* PEM, for https; "" or NULL: the system's, where there is one */
    const struct outbound *outbound; /* outlives the puller */
    const char *user_agent;
    uint64_t deadline_ms; /* of one pull; 0: none */
};

/* Reads the files (blocks briefly). -EINVAL with a sentence that names what is wrong, -ENOMEM,
 * -Exxx of reading. It ends with the store, and then no pull calls back. */
int image_puller_new(struct loop *l, struct image_store *store,
                     const struct image_puller_options *opt, struct image_puller **ret,
                     struct err *e);
/* Reads it all again; on failure everything stays as it was. Pulls under way are not touched. */
int image_puller_reload(struct image_puller *p, const struct image_puller_options *opt,
                        struct err *e);

/* Is there an upstream for this repository? NULL is fine: no. */
bool image_puller_knows(const struct image_puller *p, const char *repository);
/* The first part of the names that repositories of the registry at this host and port have here.
 * -ENOENT: it is no upstream. */
int image_puller_alias(const struct image_puller *p, struct str host, uint16_t port,
                       char dst[IMAGE_NAME_MAX + 1]);
/* Logins that the cluster keeps as secrets, for registries that the file has none for. A secret
 * holds USER:PASSWORD; its name is "registry-HOST", with "_PORT" where that is not the usual one.
 * False: no secret can have such a name. */
struct image_url;
enum { IMAGE_LOGIN_NAME_CAP = STR_NAME_MAX + 1 };
bool image_login_name(const struct image_url *url, char dst[IMAGE_LOGIN_NAME_CAP]);
/* Appends the secret with this name. 0 or -Exxx. */
typedef int image_secret_fn(void *arg, struct str name, struct buf *out);
void image_puller_set_secrets(struct image_puller *p, image_secret_fn *fn, void *arg);
/* Would a pull use the login for this registry? */
bool image_puller_has_login_use(const struct image_puller *p, const struct image_url *url);
/* Pulls the reference (a digest wins over its tag; the tag then points to it). 0: fn comes once,
 * from the loop; -ENOENT: no upstream for it; -EINVAL, -EAGAIN, -ENOMEM. on_layer may be NULL, and
 * counts only if this call begins the fetch. */
int image_pull_start(struct image_puller *p, const struct image_ref *ref,
                     const struct image_layer_hook *on_layer, image_fetch_fn *fn, void *arg,
                     struct image_pull **ret, struct err *e);
/* Asks only which digest ref's tag names at the upstream; fn finds it in got->digest. Errors are
 * those of image_pull_start(). */
int image_pull_digest_of(struct image_puller *p, const struct image_ref *ref, image_fetch_fn *fn,
                         void *arg, struct err *e);
/* Does somebody else wait for the same? */
bool image_pull_shared(const struct image_pull *pull);
/* fn is not called any more. The pull ends when nobody waits for it. NULL is fine. */
void image_pull_cancel(struct image_pull *pull);

#endif
