/* Images from upstream registries: an image is looked up in the store, pulled if it is missing, and
 * looked up again. */
#include <errno.h>
#include <stdio.h>

#include "agent/base/problem.h"
#include "agent/supply/uv_supply_internal.h"
#include "common/log.h"

static struct image_puller_options options(struct node *n)
{
    const struct settings_registry *s = &n->settings.registry;

    return (struct image_puller_options){
        .upstreams = s->upstreams,
        .hub_allows = s->docker_hub != SETTINGS_HUB_NO ? supply_hub_allows_repository : NULL,
        .hub_arg = n,
        .on_no_room = { supply_room_judge_blob, n },
        .credentials_file = s->credentials_file,
        .ca_file = s->ca_file,
        .outbound = &n->settings.outbound,
        .user_agent = "agent",
        .timeout_ms = s->pull_timeout_ms,
    };
}

static int read_secret(void *arg, struct str name, struct buf *out)
{
    return cluster_secret_get(arg, name, out, NULL);
}

int supply_upstream_start(struct node *n, struct err *e)
{
    const struct image_puller_options opt = options(n);
    const int rc = image_puller_new(n->loop, n->images, &opt, &n->supply->puller, e);

    if (rc == 0) {
        image_puller_set_secrets(n->supply->puller, read_secret, n);
    }
    return rc;
}

void supply_upstream_reload(struct node *n)
{
    const struct image_puller_options opt = options(n);
    struct err e = { 0 };

    if (image_puller_reload(n->supply->puller, &opt, &e) != 0) {
        log_error("upstream registries were not reloaded: %s", err_text(&e));
    }
}

void supply_report_own_problems(struct node *n, const struct problem_sink *sink)
{
    const char *name = n->settings.node.name;
    const char *why = image_puller_get_rate_limit(n->supply->puller);
    const struct err *eviction = &n->supply->evict->failure;

    if (why != NULL) {
        problem_report(sink, (struct problem){ PROBLEM_REGISTRY_LIMITED, .subject = str_of(name) },
                       "%s pauses its pulls: %s", name, why);
    }
    if (eviction->code != 0) {
        problem_report(sink, (struct problem){ PROBLEM_EVICTION_FAILED, .subject = str_of(name) },
                       "%s lacks disk space, and cannot evict an image: %s", name,
                       err_text(eviction));
    }
}

struct image_puller *supply_puller(struct node *n)
{
    return n->supply->puller;
}

bool supply_has_upstream(const struct node *n, const char *repository)
{
    return image_puller_knows(n->supply->puller, repository);
}

/* ---- names with a registry's host ---- */

/* Is `host` in the comma-separated list? The entries' ports are ignored. */
static bool among(const char *list, const char *host)
{
    struct str rest = str_of(list);
    struct str one;

    while (str_split(&rest, ',', &one)) {
        ptrdiff_t colon = str_rfind(one, ':');
        struct str name = colon > 0 ? str_slice(one, 0, (size_t)colon) : one;
        if (str_ieqs(name, host) || str_ieqs(one, host)) {
            return true;
        }
    }
    return false;
}

/* Does "host:port" address the cluster itself? For known hosts the port is ignored, because of
 * tunnels and proxies. An unknown IPv4 address counts if it has this node's port: a node that
 * listens on all interfaces does not know all its addresses. */
static bool reaches_us(const struct node *n, const char *authority, const char *host, uint16_t port)
{
    const struct settings *s = &n->settings;
    char listen[SETTINGS_TEXT_MAX];
    uint16_t own = 0;
    bool address = host[strspn(host, "0123456789.")] == '\0';

    if (settings_addr_is_loopback(authority) || among(s->http.names, host) ||
        among(s->http.listen, host) || among(s->http.advertise, host) ||
        among(s->gossip.listen, host) || among(s->gossip.advertise, host)) {
        return true;
    }
    LIST_EACH (pos, member_list(n)) {
        if (str_ieqs(str_of(LIST_ITEM(pos, struct member, link)->host), host)) {
            return true;
        }
    }
    return address && settings_addr_split(s->http.listen, listen, sizeof listen, &own) == 0 &&
           own == port;
}

int supply_name(const struct node *n, struct str said, char dst[RUN_IMAGE_CAP], struct err *e)
{
    struct str at = image_ref_host(said);
    struct str rest = at.n == 0 ? said : str_slice(said, at.n + 1, said.n);
    char authority[RUN_IMAGE_CAP] = "";
    char host[SETTINGS_TEXT_MAX];
    char alias[IMAGE_NAME_MAX + 1];
    uint16_t port = 0;

    if (at.n == 0) {
        return str_copy(dst, RUN_IMAGE_CAP, said);
    }
    if (str_copy(authority, sizeof authority, at) != 0 ||
        settings_addr_split(authority, host, sizeof host, &port) != 0) {
        return err_say(e, -EINVAL, "'%.*s' is not HOST:PORT", STR_ARG(str_slice(at, 0, 80)));
    }
    if (image_puller_alias(n->supply->puller, str_of(host), port, alias) == 0) {
        int len = snprintf(dst, RUN_IMAGE_CAP, "%s/%.*s", alias, STR_ARG(rest));
        return len < RUN_IMAGE_CAP ? 0 : err_say(e, -EINVAL, "is too long");
    }
    if (reaches_us(n, authority, host, port)) {
        return str_copy(dst, RUN_IMAGE_CAP, rest);
    }
    return err_say(e, -EINVAL,
                   "registry '%.60s' is neither in registry.upstreams nor in http.names; "
                   "for an image pushed to this cluster, write '%.*s'",
                   authority, STR_ARG(str_slice(rest, 0, 60)));
}

/* ---- resolving ---- */

enum pulling { PULL_NEVER, PULL_PATIENTLY, PULL_UNLESS_SILENT };

struct resolving {
    struct node *node;
    struct image_ref ref;
    image_resolve_fn *fn; /* NULL: the caller's scope has ended */
    void *arg;
    struct scope_hook caller_gone;
    enum pulling pulling;
    bool by_digest; /* this is the second lookup, by the digest that the cluster's tag names */
};

static void caller_gone(void *arg)
{
    ((struct resolving *)arg)->fn = NULL;
}

static void resolving_release(void *p)
{
    scope_hook_remove(&((struct resolving *)p)->caller_gone);
}

static void resolving_end(struct resolving *x, int status, struct image_resolved *image,
                          const struct err *e)
{
    if (x->fn != NULL) {
        x->fn(x->arg, status, image, e);
    } else {
        image_resolved_free(image);
    }
    (void)scope_end(scope_of(x));
}

static void resolve_failed(struct resolving *x, int status, const char *why)
{
    struct err e = { 0 };

    (void)err_say(&e, status, "%s", why);
    resolving_end(x, status, NULL, &e);
}

static void on_pulled_resolved(void *arg, int status, struct image_resolved *image,
                               const struct err *e)
{
    resolving_end(arg, status, image, e);
}

static void on_pulled(void *arg, int rc, const struct image_fetched *got, const char *why)
{
    struct resolving *x = arg;

    if (rc == 0) {
        log_info("pulled %s: %u blobs, %llu bytes", IMAGE_REF_TEXT(&x->ref), got->blobs,
                 (unsigned long long)got->bytes);
        if (x->ref.digest.algo == DIGEST_NONE) {
            supply_tag_pulled(x->node, &x->ref, &got->digest);
        }
        image_store_resolve(x->node->images, scope_of(x), &x->ref, on_pulled_resolved, x);
    } else {
        log_warn("cannot pull %s: %s", IMAGE_REF_TEXT(&x->ref), why);
        resolve_failed(x, rc, why);
    }
}

/* Has the cluster moved or deleted the tag since the stored image `here` got it? here may be NULL.
 * If so, e gets a message for the user. */
static bool is_superseded(const struct node *n, const struct image_ref *ref,
                          const struct image_resolved *here, struct err *e)
{
    char key[TABLE_KEY_MAX + 1];
    struct tag_state latest;

    if (ref->digest.algo != DIGEST_NONE || !supply_tag_key(ref, key) ||
        !supply_tag_latest(n, str_of(key), &latest) ||
        (here != NULL &&
         (digest_eq(&here->digest, &latest.digest) || here->tagged_us > latest.since_us))) {
        return false;
    }
    if (latest.digest.algo == DIGEST_NONE) {
        (void)err_say(e, -ENOENT, "it is not here: its tag was removed; push it (agent push)");
    } else {
        (void)err_say(e, -ENOENT,
                      "its tag names %s, which no reachable node holds: start a node that does, or "
                      "push it again",
                      DIGEST_TEXT(&latest.digest));
    }
    return true;
}

static void on_looked(void *arg, int status, struct image_resolved *image, const struct err *e)
{
    struct resolving *x = arg;
    struct node *n = x->node;
    struct err why = { 0 };
    struct digest theirs;

    if (!x->by_digest && (image != NULL || status == -ENOENT) &&
        is_superseded(n, &x->ref, image, &why)) {
        struct image_ref named = x->ref;
        image = image_resolved_free(image);
        x->by_digest = supply_tag(n, named.repository, named.tag, &named.digest) &&
                       supply_has(n, &named.digest);
        if (x->by_digest) {
            image_store_resolve(n->images, scope_of(x), &named, on_looked, x);
            return;
        }
        status = -ENOENT;
        e = &why;
    } else if (status == -ENOENT && image == NULL && !x->by_digest &&
               x->ref.digest.algo == DIGEST_NONE && !supply_has_upstream(n, x->ref.repository) &&
               supply_hub_explain_missing_image(n, x->ref.repository, &why)) {
        e = &why;
    }
    /* Do not pull an image that a member has: the executor fetches it from that member, which is
     * nearer. */
    if (status != -ENOENT || x->pulling == PULL_NEVER ||
        !image_puller_knows(n->supply->puller, x->ref.repository) ||
        supply_in_cluster(n, &x->ref, &theirs)) {
        resolving_end(x, status, image, e);
        return;
    }
    why = (struct err){ 0 };
    const struct image_layer_hook on_layer = { supply_unpack_early, n };
    struct image_pull *pull = NULL;
    int rc = image_pull_start(n->supply->puller, &x->ref, &on_layer, on_pulled, x, &pull, &why);
    if (rc != 0) {
        /* -EAGAIN is left to a registry that asks for a retry. */
        resolve_failed(x, rc == -EAGAIN ? -EBUSY : rc, err_text(&why));
    } else if (x->pulling == PULL_UNLESS_SILENT) {
        image_pull_limit_silence(pull);
    }
}

static void resolve(struct node *n, struct scope *scope, const struct image_ref *ref,
                    enum pulling pulling, image_resolve_fn *fn, void *arg)
{
    struct resolving *x = scope_open(&n->scope, sizeof *x, resolving_release);

    *x = (struct resolving){ .node = n, .ref = *ref, .fn = fn, .arg = arg, .pulling = pulling };
    image_store_resolve(n->images, scope_of(x), ref, on_looked, x);
    scope_hook_add(scope, &x->caller_gone, caller_gone, x);
}

void supply_lookup(struct node *n, struct scope *scope, const struct image_ref *ref,
                   image_resolve_fn *fn, void *arg)
{
    resolve(n, scope, ref, PULL_NEVER, fn, arg);
}

void supply_resolve(struct node *n, struct scope *scope, const struct image_ref *ref,
                    image_resolve_fn *fn, void *arg)
{
    resolve(n, scope, ref, PULL_PATIENTLY, fn, arg);
}

void supply_resolve_for_attempt(struct node *n, struct scope *scope, const struct image_ref *ref,
                                image_resolve_fn *fn, void *arg)
{
    resolve(n, scope, ref, PULL_UNLESS_SILENT, fn, arg);
}

bool supply_is_error_permanent(int rc)
{
    /* A wrong response (-EBADMSG, -ERANGE) is the fault of the source, and not of the image. */
    return rc == -ENOENT || rc == -EACCES || rc == -EINVAL || rc == -ENOTSUP || rc == -EFBIG ||
           rc == -E2BIG;
}

bool supply_known(struct node *n, const struct image_ref *ref, struct digest *ret)
{
    struct image_resolved here = { .tagged_us = 0 };

    if (image_store_known(n->images, ref, &here.digest) != 0 ||
        is_superseded(n, ref, &here, NULL)) {
        return false;
    }
    *ret = here.digest;
    return true;
}
