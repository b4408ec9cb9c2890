/*
 * image_store - the images of this node: blobs by digest on disk, names and references in SQLite.
 *
 *   <data_dir>/blobs/sha256/ab/<hex>   blobs and manifests, verified before they appear under this
 * name <data_dir>/blobs/uploads/<id>      uploads on their way in; emptied at start
 *   <data_dir>/db/images.db            repositories, tags, manifests, who refers to what
 *
 * Calls are for the loop's thread; work that touches disk runs in the thread pool and answers from
 * the loop, never inside the call. Such a call belongs to the scope that it is given, and returns 0
 * (the callback comes unless that scope ends first; the work is done either way) or -ENOMEM.
 *
 * What is kept: manifests that a tag, an index or a pin leads to, and what they refer to.
 * Everything else goes when it is older than the grace time, and over limit_bytes the least
 * recently used images go as well, unless pinned or protected.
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
        platform;            /* whom images are chosen for; os "" means image_platform_host() */
    uint64_t limit_bytes;    /* 0: no limit */
    uint64_t blob_bytes_max; /* one blob; 0: 64 GiB */
    unsigned uploads_max;    /* sessions at a time; 0: 256 */
    uint64_t upload_age_ms;  /* an idle session's life; 0: one hour */
    uint64_t grace_ms;       /* of what nothing refers to yet; 0: one hour */
    /* 0, or more than these: IMAGE_MANIFEST_MAX, IMAGE_LAYERS_MAX. */
    uint64_t manifest_bytes_max; /* of one that is pushed */
    unsigned layers_max;         /* of an image that is to run */
};

/* Makes what is missing under data_dir/blobs and data_dir/db (both must be ours to write). Blocks
 * briefly: called at start. The store ends with `parent`, and so do its fetchers, puller and
 * registry. */
int image_store_open(struct scope *parent, const struct image_store_options *opt,
                     struct image_store **ret, struct err *e);
/* Takes limit_bytes, upload_age_ms, manifest_bytes_max and layers_max of *opt, from now on. */
void image_store_reload(struct image_store *s, const struct image_store_options *opt);

/* -- resolving -- */

struct image_resolved_layer {
    struct digest digest;  /* the blob: image_store_blob_open() */
    struct digest diff_id; /* of its tar stream */
    uint64_t size;         /* bytes of the blob */
    char media_type[IMAGE_MEDIA_TYPE_MAX + 1];
};

struct image_resolved {
    struct digest digest; /* of what was asked for (an index maybe): pin and show this one */
    struct digest manifest_digest;    /* the image for this platform */
    struct image_platforms platforms; /* of an index; n 0: no index, or it does not say */
    bool foreign; /* with -ENOTSUP: it is for other platforms only; just digest and platforms are
                     set */
    struct image_config config;
    struct image_resolved_layer *layers; /* the lowest first; may be none */
    size_t layers_len;
    uint64_t size;     /* bytes of config and layers */
    int64_t tagged_us; /* when the tag that was asked for was pushed; 0: asked for by digest */
};
struct image_resolved *image_resolved_free(struct image_resolved *r); /* returns NULL */

/* status 0: *image is the receiver's to free. -ENOENT: no such repository, tag or digest here (or a
 * part of it is missing); -EINVAL, -ENOTSUP: not an image that runs here; e has the sentence. With
 * -ENOTSUP *image may be there all the same (foreign), and the receiver's to free. */
typedef void image_resolve_fn(void *arg, int status, struct image_resolved *image,
                              const struct err *e);
/* By digest when the reference has one (of whatever repository), otherwise by tag. Counts as a use.
 */
int image_store_resolve(struct image_store *s, struct scope *scope, const struct image_ref *ref,
                        image_resolve_fn *fn, void *arg);
/* The digest that image_store_resolve() gave lately for this reference, when nothing in the store
 * has changed since; does not wait. -EAGAIN: not known, or the store is busy: resolve it. Any
 * thread. */
int image_store_known(struct image_store *s, const struct image_ref *ref, struct digest *ret);

enum { IMAGE_BASE_PLATFORMS_MAX = 8 };
struct image_base_request {
    struct digest digest;                /* of a manifest or an index */
    char repository[IMAGE_NAME_MAX + 1]; /* gets the layers; "": nothing is changed */
    struct image_platform platforms[IMAGE_BASE_PLATFORMS_MAX]; /* what is chosen of an index */
    size_t platforms_len;
};
/* text: {"digest","images":[{"platform","manifest","config"}]}, with both documents as strings.
 * -ENOENT: the manifest or index *missing, or a blob of it, is not here. */
typedef void image_base_fn(void *arg, int status, struct str text, const struct digest *missing,
                           const struct err *e);
/* Prepares an image as the base of another one (extend.h): reads its documents, and mounts its
 * layers into the other one's repository. */
int image_store_base(struct image_store *s, struct scope *scope,
                     const struct image_base_request *request, image_base_fn *fn, void *arg);

/* A blob for reading: the descriptor or -Exxx (-ENOENT). One openat(): fine on the loop. Stays
 * readable when the blob is removed meanwhile. Any thread. */
int image_store_blob_open(struct image_store *s, const struct digest *d, uint64_t *ret_size);

/* While pinned, a manifest (or index) and what it refers to stay, whatever happens to its tags.
 * Counted: as many unpins as pins. Kept in memory only: pin again after a start, before the first
 * prune (which is never earlier than grace_ms after the start). */
int image_store_pin(struct image_store *s, const struct digest *d); /* 0 or -ENOMEM */
void image_store_unpin(struct image_store *s, const struct digest *d);

/* The store evicts and prunes none of these manifests or indexes; unlike pinned ones they can still
 * be deleted. Replaces the earlier set, which is in memory only, as pins are. 0 or -ENOMEM. */
int image_store_protect(struct image_store *s, const struct digest *digests, size_t len);

/* -- listing and cleaning -- */

/* text: JSON {"images":[…],"bytes","limit_bytes"}; empty with a status. Valid during the call. */
typedef void image_text_fn(void *arg, int status, struct str text, const struct err *e);
int image_store_list(struct image_store *s, struct scope *scope, image_text_fn *fn, void *arg);
/* The tags that were pushed since the last call, for one caller:
 * {"all":false,"images":[{"repository", "tag","digest","size_bytes","pushed_at"}]}. It lists every
 * tag, and says "all":true, when that is asked for, when a tag was removed, and when there were too
 * many pushes to remember. */
int image_store_tags(struct image_store *s, struct scope *scope, bool all, image_text_fn *fn,
                     void *arg);

/* A line for each manifest or index of each repository: "repository@digest", and for an index the
 * digests that it names, each after a space. */
int image_store_holds(struct image_store *s, struct scope *scope, image_text_fn *fn, void *arg);

/* What a tag has named since a time. ref has the tag, and no digest when the tag was deleted. */
struct image_tag_change {
    struct image_ref ref;
    int64_t since_us;
};
typedef void image_done_fn(void *arg, int status, const struct err *e);
/* Brings tags here up to date. A tag that was pushed or deleted here later stays so. Otherwise it
 * names the new digest if its repository holds that, and goes if not. No image is removed, and one
 * that loses a tag counts as used. changes are copied. */
int image_store_retag(struct image_store *s, struct scope *scope,
                      const struct image_tag_change *changes, size_t len, image_done_fn *fn,
                      void *arg);

struct image_pruned {
    uint64_t images; /* tags, or manifests without one */
    uint64_t blobs;
    uint64_t bytes;
};
typedef void image_pruned_fn(void *arg, int status, const struct image_pruned *pruned,
                             const struct err *e);
/* Removes a tag (ref->tag), or a manifest with all its tags (ref->digest); with neither the whole
 * repository. Then what nothing refers to any more, at once. -ENOENT. */
int image_store_delete(struct image_store *s, struct scope *scope, const struct image_ref *ref,
                       image_pruned_fn *fn, void *arg);
/* Removes what nothing refers to (older than the grace time), and the least recently used images
 * while over the limit. Runs by itself now and then. */
int image_store_prune(struct image_store *s, struct scope *scope, image_pruned_fn *fn, void *arg);
/* The DiffIDs that images here still refer to: layers of others may be removed from layers/. */
typedef void image_diff_ids_fn(void *arg, int status, const struct digest *diff_ids, size_t n,
                               const struct err *e);
int image_store_diff_ids(struct image_store *s, struct scope *scope, image_diff_ids_fn *fn,
                         void *arg);

struct image_store_stats {
    uint64_t blobs, bytes;      /* on disk, manifests counted */
    uint64_t images;            /* tags */
    uint64_t tag_changes_total; /* grows when tags are pushed or removed */
    uint64_t changes_total;     /* grows when manifests may have come or gone */
    uint64_t limit_bytes;
    uint64_t uploads_bytes_total, downloads_bytes_total, pruned_bytes_total;
    unsigned uploads; /* sessions open */
    unsigned pins;
};
void image_store_stats(struct image_store *s, struct image_store_stats *ret);

#endif
