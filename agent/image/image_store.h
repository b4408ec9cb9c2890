/*
 * image_store - the images of this node: blobs by digest on disk, names and references in SQLite.
 *
 *   <data_dir>/blobs/sha256/ab/<hex>   blobs and manifests, verified before they get this name
 *   <data_dir>/blobs/uploads/<id>      uploads in progress; emptied at start
 *   <data_dir>/db/images.db            repositories, tags, manifests and their references
 *
 * Call everything on the loop thread. Disk work runs in the thread pool, and its callback comes
 * from the loop, never inside the call. Such a call belongs to the scope that it is given. The
 * work is always done, and the callback comes unless the scope ends first.
 *
 * The store keeps the manifests that a tag, an index or a pin leads to, and their blobs. Everything
 * else is removed once it is older than the grace time. Above limit_bytes the least recently used
 * images are removed too, unless they are pinned or protected.
 */
#ifndef AGENT_IMAGE_IMAGE_STORE_H
#define AGENT_IMAGE_IMAGE_STORE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/image/image.h"
#include "common/digest.h"
#include "common/err.h"
#include "common/str.h"

struct scope;
struct image_store;

struct image_store_options {
    const char *data_dir;
    struct image_platform
        platform;            /* selects images from indexes; os "" means image_platform_host() */
    uint64_t limit_bytes;    /* 0: no limit */
    uint64_t min_free_bytes; /* store.min_free_bytes */
    uint64_t blob_bytes_max; /* size limit of one blob; 0: 64 GiB */
    unsigned uploads_max;    /* concurrent upload sessions; 0: 256 */
    uint64_t upload_age_ms;  /* an idle upload session expires after this; 0: one hour */
    uint64_t grace_ms;       /* how long unreferenced blobs are kept; 0: one hour */
    /* For these two, 0 or a value above IMAGE_MANIFEST_MAX or IMAGE_LAYERS_MAX means that maximum.
     */
    uint64_t manifest_bytes_max; /* size limit of a pushed manifest */
    unsigned layers_max;         /* layer limit of a runnable image */
};

/* Opens the store, and creates what is missing under data_dir/blobs and data_dir/db (both must be
 * writable). Blocks briefly, so call it at start. The store ends with `parent`, and so do its
 * fetchers, puller and registry. */
int image_store_open(struct scope *parent, const struct image_store_options *opt,
                     struct image_store **ret, struct err *e);
/* Applies limit_bytes, min_free_bytes, upload_age_ms, manifest_bytes_max and layers_max from *opt.
 */
void image_store_reload(struct image_store *s, const struct image_store_options *opt);

/* -- resolving -- */

struct image_resolved_layer {
    struct digest digest;  /* the blob's digest, for image_store_blob_open() */
    struct digest diff_id; /* the digest of the uncompressed tar stream */
    uint64_t size;         /* bytes of the blob */
    char media_type[IMAGE_MEDIA_TYPE_MAX + 1];
};

struct image_resolved {
    struct digest digest; /* of the requested manifest or index; callers pin and show this one */
    struct digest manifest_digest;    /* of the manifest for this node's platform */
    struct image_platforms platforms; /* the index's platforms; n is 0 if unknown or not an index */
    /* The image is only for other platforms, and resolving it fails with -ENOTSUP. Only digest and
     * platforms are valid then. */
    bool foreign;
    struct image_config config;
    struct image_resolved_layer *layers; /* the lowest first; may be none */
    size_t layers_len;
    uint64_t size;     /* bytes of config and layers */
    int64_t tagged_us; /* when the requested tag was pushed; 0: resolved by digest */
};
struct image_resolved *image_resolved_free(struct image_resolved *r); /* returns NULL */

/* Receives the result of image_store_resolve(). With status 0 the callback owns *image and must
 * free it. -ENOENT: the repository, tag or digest, or a part of the image, is not in the store.
 * -EINVAL, -ENOTSUP: the image cannot run here. e has the message. With -ENOTSUP, image may still
 * be set (see `foreign`) and must then be freed too. */
typedef void image_resolve_fn(void *arg, int status, struct image_resolved *image,
                              const struct err *e);
/* Finds the config and layers of an image: by digest if the reference has one (in any repository),
 * otherwise by tag. This counts as a use of the image, which delays its eviction. */
void image_store_resolve(struct image_store *s, struct scope *scope, const struct image_ref *ref,
                         image_resolve_fn *fn, void *arg);
/* Returns the cached digest of a recent image_store_resolve() for this reference, if the store has
 * not changed since. Never blocks, and works on any thread. Returns -EAGAIN if nothing is cached or
 * the store is busy; call image_store_resolve() then. */
int image_store_known(struct image_store *s, const struct image_ref *ref, struct digest *ret);

enum { IMAGE_BASE_PLATFORMS_MAX = 8 };
struct image_base_request {
    struct digest digest;                /* of a manifest or an index */
    char repository[IMAGE_NAME_MAX + 1]; /* the layers are added to this repository; "": to none */
    /* The platforms to select from an index. */
    struct image_platform platforms[IMAGE_BASE_PLATFORMS_MAX];
    size_t platforms_len;
};
/* Receives the result of image_store_base(). text is
 * {"digest","images":[{"platform","manifest","config"}]}, with manifest and config as strings.
 * -ENOENT: the manifest or index with the digest *missing, or one of its blobs, is not in the
 * store. */
typedef void image_base_fn(void *arg, int status, struct str text, const struct digest *missing,
                           const struct err *e);
/* Prepares an image as the base of a new image (extend.h): reads its manifests and configs, and
 * adds its layers to the new image's repository without copying them. */
void image_store_base(struct image_store *s, struct scope *scope,
                      const struct image_base_request *request, image_base_fn *fn, void *arg);

/* Opens a blob for reading. Returns the descriptor or -Exxx (-ENOENT). This is a single openat(),
 * so any thread may call it, including the loop's. The descriptor stays readable if the blob is
 * removed. */
int image_store_blob_open(struct image_store *s, const struct digest *d, uint64_t *ret_size);

/* A pinned manifest (or index) and everything it refers to stay in the store, whatever happens to
 * its tags; so does a pinned blob. Pins are counted, so each needs an unpin. They are kept in
 * memory only: after a restart, pin again before the first prune, which comes grace_ms after the
 * start at the earliest.
 */
int image_store_pin(struct image_store *s, const struct digest *d); /* 0 or -ENOBUFS */
void image_store_unpin(struct image_store *s, const struct digest *d);

/* Protects these manifests or indexes from eviction and pruning; unlike pinned ones they can still
 * be deleted. The list replaces that of the previous call, and is kept in memory only. */
void image_store_protect(struct image_store *s, const struct digest *digests, size_t len);

/* -- listing and cleaning -- */

/* For image_store_list(), text is the JSON {"images":[…],"bytes","limit_bytes"}. text is empty on
 * an error, and valid only during the call. */
typedef void image_text_fn(void *arg, int status, struct str text, const struct err *e);
void image_store_list(struct image_store *s, struct scope *scope, image_text_fn *fn, void *arg);
/* Lists the tags that were pushed since the previous call, so there can be only one caller:
 * {"all":false,"images":[{"repository", "tag","digest","size_bytes","pushed_at"}]}. The result has
 * every tag and "all":true if `all` is set, if a tag was removed, or if there were too many pushes
 * to remember. */
void image_store_tags(struct image_store *s, struct scope *scope, bool all, image_text_fn *fn,
                      void *arg);

/* Lists what the repositories hold, with a line for each manifest or index of each repository:
 * "repository@digest", and for an index the digests that it names, each after a space. */
void image_store_holds(struct image_store *s, struct scope *scope, image_text_fn *fn, void *arg);

/* Says that a tag has pointed to ref's digest since since_us. Without a digest, the tag was
 * deleted. */
struct image_tag_change {
    struct image_ref ref;
    int64_t since_us;
};
typedef void image_done_fn(void *arg, int status, const struct err *e);
/* Applies tag changes from other nodes. A tag that was pushed or deleted locally after the change
 * is left alone. Otherwise the tag is set to the new digest if its repository has that manifest,
 * and removed if not. No image is removed, and an image that loses a tag counts as used. changes is
 * copied. */
void image_store_retag(struct image_store *s, struct scope *scope,
                       const struct image_tag_change *changes, size_t len, image_done_fn *fn,
                       void *arg);

struct image_pruned {
    uint64_t images; /* removed tags, or removed manifests that had no tag */
    uint64_t blobs;
    uint64_t bytes;
};
typedef void image_pruned_fn(void *arg, int status, const struct image_pruned *pruned,
                             const struct err *e);
/* Removes a tag (ref->tag), a manifest with all its tags (ref->digest), or, if ref has neither, the
 * whole repository. Blobs that become unreferenced are removed at once. Reports -ENOENT if nothing
 * matches. */
void image_store_delete(struct image_store *s, struct scope *scope, const struct image_ref *ref,
                        image_pruned_fn *fn, void *arg);
/* Removes unreferenced data that is older than the grace time, and then the least recently used
 * images while the store is over its limit. The store also prunes itself periodically. */
void image_store_prune(struct image_store *s, struct scope *scope, image_pruned_fn *fn, void *arg);
/* Lists the DiffIDs (digests of uncompressed layers) that stored images still refer to. Unpacked
 * layers with other DiffIDs may be removed from the directory layers/. */
typedef void image_diff_ids_fn(void *arg, int status, const struct digest *diff_ids, size_t n,
                               const struct err *e);
void image_store_diff_ids(struct image_store *s, struct scope *scope, image_diff_ids_fn *fn,
                          void *arg);

/* An image with its unpacked layers takes about this many times its size. */
enum { IMAGE_UNPACKED_FACTOR = 4 };

struct image_store_stats {
    uint64_t blobs, bytes;      /* on disk, including manifests */
    uint64_t images;            /* the number of tags */
    uint64_t tag_changes_total; /* grows when tags are pushed or removed */
    uint64_t changes_total;     /* grows when manifests may have been added or removed */
    uint64_t limit_bytes;
    uint64_t uploads_bytes_total, downloads_bytes_total;
    /* How often a blob has arrived that the disk might not hold once it is unpacked, and the room
     * that the latest such blob needs. */
    uint64_t shortages_total, shortage_bytes;
    unsigned uploads; /* open upload sessions */
    unsigned pins;
};
void image_store_stats(struct image_store *s, struct image_store_stats *ret);

#endif
