/*
 * image_fetch - downloads images from other registries: other nodes of the cluster, or upstreams.
 *
 * A fetch names a repository, a digest (or a tag), and the sources that may have the image, best
 * first. It ends when the manifest, the config and all layers for this node's platform are in the
 * store under that repository (for an index: the index and the one selected manifest), or when no
 * source is left to try. Only missing blobs are transferred. Each is hashed while it streams to
 * disk, and appears under its digest only if the hash matches. An interrupted transfer resumes with
 * a Range request, at the same or another source. A blob with a wrong hash is downloaded again from
 * another source. The blobs of an image are spread over the sources, and a blob that two fetches
 * need at the same time is transferred once.
 *
 * Limits apply to fetches, blobs in transfer, connections (in http_client), memory (two buffers per
 * blob), the size of an image and of a blob, redirects, and attempts and time without progress.
 * Call everything on the loop thread. No callback fires inside the call that registered it.
 */
#ifndef AGENT_IMAGE_IMAGE_FETCH_H
#define AGENT_IMAGE_IMAGE_FETCH_H

#include <stddef.h>
#include <stdint.h>

#include "agent/image/image_store.h"
#include "common/err.h"
#include "common/loop/http_client.h"

struct loop;
struct image_fetcher;
struct image_fetch;

enum { IMAGE_SOURCES_MAX = 16, IMAGE_SOURCE_HEADERS_MAX = 8 };

/* Lists the members that have the image now, in random order, and returns their number. The strings
 * in ret are copied at once. */
typedef size_t image_holders_fn(void *arg, const char *repository, const struct digest *d,
                                struct http_target ret[IMAGE_SOURCES_MAX]);

/* Decides about a blob of `bytes` for which the store lacks room. fn returns -EAGAIN if room may
 * soon be made: the transfer then waits, for half a minute at most. Otherwise it returns the
 * transfer's error, and may replace the message in e. */
struct image_room_hook {
    int (*fn)(void *arg, uint64_t bytes, struct err *e); /* NULL: the transfer fails */
    void *arg;
};

struct image_fetcher_options {
    unsigned fetches_max;     /* concurrent fetches; more fail with -EAGAIN. 0: 256 */
    unsigned blobs_max;       /* concurrent blob transfers over all fetches; 0: 6 */
    unsigned attempts_max;    /* tries without progress per blob or manifest; 0: 6 */
    uint64_t image_bytes_max; /* config and layers of one image; 0: 64 GiB */
    /* For a fetcher whose sources are members, and differ only in their targets; else NULL. Members
     * may refuse a large blob (spread.h). The fetch then waits for one of them without a limit. */
    image_holders_fn *list_holders;
    void *holders_arg;
    struct image_room_hook on_no_room;
};

/* Creates a fetcher, which runs all image downloads. It is freed when the store closes, and no
 * fetch calls back after that; the client must live until then. opt may be NULL; members that are
 * zero select the defaults. */
struct image_fetcher *image_fetcher_new(struct loop *l, struct image_store *store,
                                        struct http_client *client,
                                        const struct image_fetcher_options *opt);

struct image_header {
    const char *name, *value;
};

/* A registry to fetch from. All members are copied; the TLS contexts are referenced until the fetch
 * has ended. */
struct image_source {
    struct http_target target;
    struct tls_context *tls; /* for redirects from plain HTTP to https; NULL forbids them */
    const char *repository;  /* the name at the source; NULL: the same as here */
    const struct image_header *headers; /* sent with every request to this source */
    size_t headers_len;                 /* at most IMAGE_SOURCE_HEADERS_MAX */
    /* Credentials, used when the source sends a challenge: user and password (for Basic, or to get
     * a Bearer token), or an identity token, which only a token service accepts. If they are NULL,
     * access is anonymous, and `nobody` (may be NULL) gives the reason for the error message. */
    const char *user, *password, *identity;
    const char *nobody;
};

/* Reports the layers of a runnable image while its other blobs are still downloading. fn is called
 * once for each layer whose blob is in the store, after the config has arrived. diff_id, the digest
 * of the uncompressed layer, is taken from the config. is_verified: the download has just hashed
 * the blob, and its digest is diff_id. Of the layers that complete last, only such a layer is
 * reported. fn must not end the fetch, and arg must outlive the store. */
struct image_layer_hook {
    /* NULL: no layers are reported. */
    void (*fn)(void *arg, const struct digest *blob, const struct digest *diff_id,
               bool is_verified);
    void *arg;
};

struct image_fetch_request {
    const char *repository; /* the local repository that receives the image */
    struct digest digest;   /* of a manifest or an index; DIGEST_NONE: fetch by tag */
    const char *tag;        /* set in the local store once the image is complete; may be NULL */
    const struct image_source *sources;
    size_t sources_len;  /* 1 … IMAGE_SOURCES_MAX */
    uint64_t timeout_ms; /* the fetch fails if it gets less than a MiB in this time; 0: never */
    /* The caller's scope, or NULL. If it ends, the fetch goes on, but the callback of
     * image_fetch_start() is not called. */
    struct scope *caller;
    struct image_layer_hook on_layer;
    bool index_alone; /* of an index, fetch none of the images that it lists */
    bool digest_only; /* only look up the tag's digest, and store nothing */
};

struct image_fetched {
    struct digest digest; /* the requested digest, or the one that the tag pointed to */
    uint64_t bytes;       /* bytes transferred for this fetch */
    unsigned blobs;       /* blobs transferred, without those already in the store */
    bool is_rate_limited; /* the fetch has failed, and the last error response was a 429 */
};

/* rc is 0 when the image is in the store. Otherwise `why` is the error message, and rc is -ENOENT
 * (no source has the image), -EBADMSG (a response is not what was requested), -EINVAL or -ENOTSUP
 * (not an image for this node), -EACCES (access refused), -ENOSPC or -EFBIG (too large),
 * -ETIMEDOUT, or the last source's error. *got counts the transfers in both cases. The pointers are
 * valid only during the call. */
typedef void image_fetch_fn(void *arg, int rc, const struct image_fetched *got, const char *why);

/* Starts a fetch. After 0, fn is called exactly once. After -EINVAL (an invalid name, or no source)
 * or -EAGAIN it is not called. ret may be NULL; *ret is valid until fn is called. */
int image_fetch_start(struct image_fetcher *f, const struct image_fetch_request *req,
                      image_fetch_fn *fn, void *arg, struct image_fetch **ret, struct err *e);
/* Bytes of the blobs that the store lacked. Both are 0 until the manifest has been read. */
struct image_progress {
    uint64_t bytes, total_bytes;
};
struct image_progress image_fetch_get_progress(const struct image_fetch *fetch);
/* From now on, the fetch does not try a source again after a request to it has timed out without
 * progress. For a caller that retries by itself. */
void image_fetch_limit_silence(struct image_fetch *fetch);
/* Cancels the fetch; its callback is not called. Partial blobs are discarded, and complete blobs
 * stay for image_store_options.grace_ms. Accepts NULL. */
void image_fetch_cancel(struct image_fetch *fetch);

#endif
