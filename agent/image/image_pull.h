/*
 * image_pull - pulls images from upstream registries (registry.upstreams), using image_fetch.
 *
 * The configuration says which upstream serves which repository, which credentials to use (a file
 * in the format of Docker's config.json), and which certificate authorities to trust. An image is
 * pulled by tag or by digest, from the mirrors in turn, and stored under the requested name.
 * Concurrent pulls of the same name share one fetch. Call everything on the loop thread.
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
    const char *upstreams;           /* in the syntax given in origin.h; "" or NULL: none */
    const char *credentials_file;    /* "" or NULL: no credentials file */
    const char *ca_file;             /* PEM; "" or NULL: the system's CA file, if there is one */
    const struct outbound *outbound; /* outlives the puller */
    const char *user_agent;
    uint64_t timeout_ms; /* as in struct image_fetch_request */
    /* May Docker Hub be asked now for a repository that `upstreams` does not cover? NULL: never. */
    bool (*hub_allows)(void *arg, const char *repository);
    void *hub_arg;
    struct image_room_hook on_no_room; /* a reload does not change it */
};

/* Creates a puller and reads its files, which blocks briefly. Returns -EINVAL for a bad
 * configuration, or a read error. The puller ends with the store, and no pull calls back after
 * that. */
int image_puller_new(struct loop *l, struct image_store *store,
                     const struct image_puller_options *opt, struct image_puller **ret,
                     struct err *e);
/* Applies new options and reads the files again. On failure the old configuration stays. Pulls in
 * progress are not affected. */
int image_puller_reload(struct image_puller *p, const struct image_puller_options *opt,
                        struct err *e);

/* Returns true if an upstream serves this repository, and false if not or if p is NULL. */
bool image_puller_knows(const struct image_puller *p, const char *repository);
/* Like image_puller_knows(), but only `upstreams` counts. */
bool image_puller_has_listed_upstream(const struct image_puller *p, const char *repository);
/* Writes the local name prefix ("HOST_PORT") for repositories of the registry at this host and
 * port. Returns -ENOENT if that registry is not an upstream. */
int image_puller_alias(const struct image_puller *p, struct str host, uint16_t port,
                       char dst[IMAGE_NAME_MAX + 1]);
/* The cluster can keep logins as secrets, for registries that have none in the credentials file.
 * Such a secret holds USER:PASSWORD and is named "registry-HOST", plus "_PORT" for a non-default
 * port. image_login_name() writes that name, and returns false if it is not a valid name for a
 * secret. */
struct image_url;
enum { IMAGE_LOGIN_NAME_CAP = STR_NAME_MAX + 1 };
bool image_login_name(const struct image_url *url, char dst[IMAGE_LOGIN_NAME_CAP]);
/* Appends the value of the named secret to out. Returns 0 or -Exxx. */
typedef int image_secret_fn(void *arg, struct str name, struct buf *out);
void image_puller_set_secrets(struct image_puller *p, image_secret_fn *fn, void *arg);
/* Returns true if the secret that image_login_name() names for this URL would be used by one of the
 * configured upstream registries. */
bool image_puller_has_login_use(const struct image_puller *p, const struct image_url *url);
/* Pulls the reference. If it has both a digest and a tag, the digest is pulled and the local tag is
 * set to it. After 0, fn is called once from the loop. Errors: -ENOENT (no upstream for the
 * repository), -EINVAL, -EAGAIN. on_layer may be NULL, and is ignored if the call joins a fetch in
 * progress. */
int image_pull_start(struct image_puller *p, const struct image_ref *ref,
                     const struct image_layer_hook *on_layer, image_fetch_fn *fn, void *arg,
                     struct image_pull **ret, struct err *e);
/* Asks only which digest ref's tag names at the upstream; fn finds it in got->digest. Errors are
 * those of image_pull_start(). */
int image_pull_digest_of(struct image_puller *p, const struct image_ref *ref, image_fetch_fn *fn,
                         void *arg, struct image_pull **ret, struct err *e);
/* Calls image_fetch_limit_silence() for the pull's fetch, which other callers may share. */
void image_pull_limit_silence(struct image_pull *pull);
struct image_progress image_pull_get_progress(const struct image_pull *pull);
/* Returns the error of a registry that keeps answering 429, or NULL. That lasts until a pull from
 * the registry succeeds, or none was tried for a minute after its pause. */
const char *image_puller_get_rate_limit(const struct image_puller *p);
/* Returns true if another caller waits for the same fetch. */
bool image_pull_shared(const struct image_pull *pull);
/* Cancels this caller's pull; fn is not called. The fetch ends when its last waiter cancels.
 * Accepts NULL. */
void image_pull_cancel(struct image_pull *pull);

#endif
