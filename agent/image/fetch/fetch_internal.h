/*
 * fetch_internal - declarations shared by the files that implement image_fetch.h.
 *
 *   uv_fetch.c          one fetch: gets the documents, requests missing blobs, reports the result
 *   uv_fetch_blob.c     the transfer of one blob into the store; shared between fetches
 *   uv_fetch_ask.c      one HTTP request to one source (an "ask"), with its redirects
 *   uv_fetch_token.c    gets the Bearer token that a source requires
 *   uv_fetch_origins.c  reference-counted copies of the sources ("origins")
 *   sys_fetch.c         the store operations of a fetch, on pool threads
 */
#ifndef AGENT_IMAGE_FETCH_FETCH_INTERNAL_H
#define AGENT_IMAGE_FETCH_FETCH_INTERNAL_H

#include "agent/image/image_fetch.h"
#include "agent/image/origin.h"
#include "agent/image/spread.h"
#include "agent/image/store/store_internal.h"
#include "common/list.h"
#include "common/map.h"

enum {
    IMAGE_FETCH_BLOBS_MAX = IMAGE_LAYERS_MAX + 1, /* blobs of one image: layers and config */
    IMAGE_FETCH_BACKOFF_MS = 100, /* the first retry delay; it doubles while retries fail */
    IMAGE_FETCH_BACKOFF_MAX_MS = 5000,
    IMAGE_FETCH_WAIT_MAX_MS = 3 * 60 * 1000, /* a source with a longer Retry-After is abandoned */
};

/* ---- origins: reference-counted copies of the registries that a fetch may download from ---- */

struct image_origin {
    struct http_target target; /* its strings point to host and tls_name below */
    struct tls_context *tls;   /* for https redirects and token services; NULL forbids them */
    char *host, *tls_name, *repository, *user, *password, *identity, *nobody;
    struct {
        char *name, *value;
    } headers[IMAGE_SOURCE_HEADERS_MAX];
    size_t headers_len;
    enum image_auth auth; /* the authentication scheme that the source last required */
    char *token;
};

struct image_origins {
    unsigned refs;
    struct digest image;   /* the requested digest, for listing the image's holders again */
    bool is_rate_limited;  /* the latest error response of any of them was a 429 */
    bool is_timeout_final; /* see image_fetch_limit_silence() */
    size_t n;
    struct image_origin v[IMAGE_SOURCES_MAX];
};

int image_origins_new(const struct image_fetch_request *req, struct image_origins **ret);
/* Returns new origins: first old->v[keep], then the other members that have the image now. Returns
 * NULL if the fetcher has no list_holders, if no holder is known. */
struct image_origins *image_origins_relist(const struct image_fetcher *f,
                                           const struct image_origins *old, size_t keep);
/* Returns the position of the origin with this host and port, or -1. */
int image_origins_find(const struct image_origins *o, const struct http_target *target);
struct image_origins *image_origins_ref(struct image_origins *o);
struct image_origins *image_origins_unref(struct image_origins *o); /* returns NULL */

/* ---- the fetcher ---- */

struct image_fetcher {
    struct loop *loop;
    struct image_store *store;
    struct http_client *client;
    struct image_fetcher_options opt;
    unsigned fetches_len;
    struct map blobs;        /* digest and size → struct image_fetch_blob */
    struct list waiting;     /* blobs that wait until fewer than blobs_max are active */
    struct scope_defer kick; /* starts waiting blobs from the loop */
    unsigned active;         /* blobs in transfer */
    unsigned refused;        /* those of the active blobs that wait for a busy member */
};

/* ---- uv_fetch_ask.c ---- */

struct image_ask;

struct image_ask_events {
    /* Called with the head of a 2xx response. Returns 0 to receive the body, or -Exxx to end the
     * request. May be NULL. */
    int (*on_head)(void *arg, const struct http1_head *head);
    void (*on_data)(void *arg, struct str data);
    /* Called last; the request is already freed. rc is 0, the error of on_head or of the
     * connection, or follows from the status: -ENOENT (404), -EACCES (401, 403), -ERANGE (416),
     * -EBUSY (a member is sending to others), -EAGAIN (408, 425, other 429 and 5xx: a retry may
     * work), -ETIME (the same, but only after a long wait), -EBADMSG (redirects that lead nowhere),
     * -EOPNOTSUPP (others). wait_ms is the source's Retry-After, or 0. */
    void (*on_done)(void *arg, int rc, const char *why, uint64_t wait_ms);
    void *arg;
};

/* Starts a GET of the path `target` at the registry origins->v[i]. `from` is the start offset for a
 * Range header, or 0 for the whole body. accept may be NULL. Events come from the loop. */
struct image_ask *image_ask_start(struct image_fetcher *f, struct image_origins *origins, size_t i,
                                  const char *target, const char *accept, uint64_t from,
                                  uint64_t body_max, const struct image_ask_events *ev);
/* Multiplies the HTTP client's timeout for this request's response head by `times`. Call it after
 * image_ask_start(), before returning to the loop. */
void image_ask_wait_limit(struct image_ask *a, unsigned times);
/* Makes the request a HEAD instead of a GET. Call it after image_ask_start(), before returning to
 * the loop. */
void image_ask_head(struct image_ask *a);
void image_ask_pause(struct image_ask *a);
void image_ask_resume(struct image_ask *a);
/* Cancels and frees the request; no more events come. Accepts NULL, and returns NULL. */
struct image_ask *image_ask_cancel(struct image_ask *a);

/* Returns true if, after a request has failed with rc, it is useless to try the same registry again
 * in this fetch. */
bool image_ask_is_final(int rc);
/* Checks that a request may move from one URL to another. From https to plain HTTP is never
 * allowed, and https needs a TLS context in the origin. Returns 0 or -EOPNOTSUPP. */
int image_ask_may_lead(const struct image_origin *o, const struct image_url *from,
                       const struct image_url *to, struct err *e);
/* Sets e to "WHO answered 429: REASON; …", with the reason from the error response's body. Returns
 * the -Exxx that on_done reports for this status. */
int image_ask_refusal(const struct image_origin *o, const char *who, int status, struct str body,
                      uint64_t wait_ms, struct err *e);

/* ---- uv_fetch_token.c ---- */

struct image_token;

/* Receives the result of image_token_start(). With rc 0 the Bearer token is stored in
 * image_origin.token. Errors are those of image_ask_events.on_done. status is that of the service's
 * last response, or 0. The struct image_token is already freed. */
typedef void image_token_fn(void *arg, int rc, int status, const char *why, uint64_t wait_ms);

/* Requests a Bearer token from the service named in c, the WWW-Authenticate challenge that the
 * registry at `from` has sent. fn is called from the loop. *o must outlive the request. Returns
 * -EACCES if the request cannot be made. */
int image_token_start(struct image_fetcher *f, struct image_origin *o, const struct image_url *from,
                      const struct image_challenge *c, image_token_fn *fn, void *arg,
                      struct image_token **ret, struct err *e);
struct image_token *image_token_cancel(struct image_token *t); /* accepts and returns NULL */

/* ---- uv_fetch_blob.c ---- */

struct image_fetch_blob;

/* A waiter for a blob transfer. The waiting fetch owns the memory. */
struct image_fetch_want {
    struct list link;
    struct image_fetch_blob *blob; /* NULL: not waiting */
    uint64_t size;                 /* of the blob */
    bool joined;                   /* another fetch began the transfer, with its own sources */
    void (*done)(struct image_fetch_want *w, int rc, uint64_t bytes, const char *why);
};

/* Makes w wait for the blob d. Joins its running transfer, or starts a transfer into `repository`
 * that tries the registry at position `first` (modulo origins->n) first. w->done is called from the
 * loop. Returns 0 or -ENOMEM. */
int image_fetch_blob_want(struct image_fetcher *f, struct image_fetch_want *w,
                          const struct image_descriptor *d, const char *repository,
                          struct image_origins *origins, size_t first);
/* Returns the bytes that the transfer has received in all its attempts; 0 if w does not wait. */
uint64_t image_fetch_blob_count_bytes(const struct image_fetch_want *w);
/* Stops waiting for the blob. The transfer is cancelled when its last waiter leaves. */
void image_fetch_blob_leave(struct image_fetch_want *w);

/* ---- sys_fetch.c: on pool threads ---- */

/* A manifest or index that is to be stored. */
struct image_fetch_doc {
    struct digest digest;
    char media_type[IMAGE_MEDIA_TYPE_MAX + 1];
    struct buf text;
    struct image_manifest m;
    bool parsed;
};

/* Reads the manifest or index with doc->digest from the store into doc->text. Returns -ENOENT if it
 * is missing or damaged. */
int image_fetch_load(struct image_store *s, struct image_fetch_doc *doc, struct err *e);
/* Finds the blobs of manifest m that the store already has, makes them part of the repository, and
 * sets here[i] for each. The layers come first in `here`, then the config. */
int image_fetch_look(struct image_store *s, const char *repository, const struct image_manifest *m,
                     bool *here, struct err *e);
/* Stores the fetched indexes and the manifest that they lead to, the last of `docs` first. The tag,
 * unless NULL, is pointed to docs[0]. */
int image_fetch_put(struct image_store *s, const char *repository, struct image_fetch_doc *docs,
                    size_t docs_len, const char *tag, struct err *e);

#endif
