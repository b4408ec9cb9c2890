/* uv_supply_internal - what the files of supply/ share. */
#ifndef AGENT_SUPPLY_UV_SUPPLY_INTERNAL_H
#define AGENT_SUPPLY_UV_SUPPLY_INTERNAL_H

#include "agent/cluster/rows.h"
#include "agent/cluster/uv_cluster.h"
#include "agent/image/image_fetch.h"
#include "agent/image/image_pull.h"
#include "agent/sandbox/uv_sandbox.h"
#include "agent/supply/tag_state.h"
#include "agent/supply/uv_supply.h"
#include "common/disk_budget.h"
#include "common/map.h"

enum {
    SUPPLY_IMAGES_MAX = 256,     /* resolved images cached in memory */
    SUPPLY_SIZES_MAX = 256,      /* cached sizes of images that are not here */
    SUPPLY_REFRESHES_MAX = 4096, /* tags that are being followed upstream */
};

/* SUPPLY_READING: the layers are unpacked, and the scan of the image's programs is under way. */
enum supply_state { SUPPLY_COLD, SUPPLY_UNPACKING, SUPPLY_READING, SUPPLY_READY };

/* An image as resolved by digest, and whether its layers are unpacked. */
struct supply_image {
    struct list link; /* in supply.images, least recently used first */
    struct image_resolved *resolved;
    struct digest *layers; /* DiffIDs, the lowest first */
    bool *done;            /* per layer: the launcher has unpacked it */
    int *index;            /* per layer: descriptor of the index of its files, or -1 */
    enum supply_state state;
    /* Pinned in the store, because an attempt needed the image. An image that was only scanned is
     * not pinned, and may leave the store at any time. */
    bool pinned;
    /* Its idle workers are ending so that it can be evicted. Their ends do not count as a use. */
    bool is_leaving;
    unsigned refs;    /* how many struct supply_reference use it */
    uint64_t used_ms; /* when a supply_reference last released the image */
};

static inline bool supply_image_is_busy(const struct supply_image *img)
{
    return img->state == SUPPLY_UNPACKING || img->state == SUPPLY_READING;
}

/* A cached image size, taken from the shared table. */
struct supply_size {
    struct digest digest;
    uint64_t bytes;    /* 0: no member has published the size */
    uint64_t again_ms; /* if bytes is 0: do not search again before this time */
};

/* A stored image that this node could fetch again, and need not keep as a replica. */
struct supply_spare {
    uint64_t hash; /* supply_held_hash(); the first member, so that num_order() sorts these */
    struct image_ref ref; /* by digest */
    uint64_t used_ms;
};

/* Shared by uv_evict.c and uv_room.c. */
struct supply_evict {
    uint64_t shortages;               /* image_store_stats.shortages_total at the last tick */
    uint64_t wanted_bytes, wanted_ms; /* the most that arriving layers need; when one last came */
    uint64_t next_ms;                 /* UINT64_MAX while the store deletes an image */
    supply_awaited_fn *is_awaited;
    const struct supply_worker_hooks *workers;
    struct err failure; /* of the latest eviction, while room is lacking */
};

struct supply {
    struct image_puller *puller;   /* from upstream registries */
    struct image_fetcher *fetcher; /* from members */
    struct list images;            /* struct supply_image */
    size_t images_len;
    struct list wants; /* struct supply_reference: waiting for their image to be unpacked */
    struct route_cold cold[ROUTE_COLD_KINDS]; /* measured costs of cold starts on this node */
    struct supply_size sizes[SUPPLY_SIZES_MAX];
    struct supply_sweep *sweep;        /* uv_sweep.c */
    struct supply_evict *evict;        /* uv_evict.c */
    struct supply_kept *kept;          /* uv_warm.c */
    struct supply_programs *programs;  /* uv_programs.c */
    struct supply_held *held;          /* uv_held.c */
    struct supply_replicas *replicas;  /* uv_replicas.c */
    struct supply_repair *repair;      /* uv_repair.c */
    struct supply_retags *retags;      /* uv_retag.c */
    struct supply_published *reported; /* uv_publish.c */
    struct list refreshes;             /* uv_refresh.c */
    struct map refreshes_by_key;
    uint64_t hub_check_ms;       /* uv_hub.c: when the members' settings are read next */
    uint64_t code_sweep_ms;      /* uv_code_tags.c: when deleted jobs' tags are looked for next */
    struct supply_spare *spares; /* sorted by hash; uv_replicas.c lists them for uv_evict.c */
    size_t spares_len;
    uint64_t evicted_ms; /* when a spare image was last evicted; 0: never */
    bool replicas_due;   /* the tags, jobs, stores or members changed: check the replicas again */
};

/* -- uv_reference.c -- */
/* Returns the cached image with that digest and marks it as recently used, or returns NULL. */
struct supply_image *supply_find(struct node *n, const struct digest *d);
/* Adds an image to the cache, as not unpacked. Takes ownership of resolved. */
struct supply_image *supply_add(struct node *n, struct image_resolved *resolved);
void supply_forget(struct node *n, struct supply_image *img);
/* Asks the launcher to unpack the image's layers. References that wait for the image get the
 * result. */
void supply_unpack(struct node *n, struct supply_image *img);
/* An image_layer_hook, with the node as arg: unpacks a layer of an image that is still being
 * fetched. */
void supply_unpack_early(void *node, const struct digest *blob, const struct digest *diff_id,
                         bool is_verified);
/* Unpacks those images again that have waited for evictions. */
void supply_unpack_tick(struct node *n);
/* Marks an unpacked and scanned image as ready, and notifies the references that wait for it. */
void supply_ready(struct node *n, struct supply_image *img);

/* -- uv_hub.c -- */
bool supply_hub_allows_repository(void *node, const char *repository);
/* For an official image that Docker Hub is not asked for, puts the reason and the cure into e.
 * Otherwise returns false. */
bool supply_hub_explain_missing_image(const struct node *n, const char *repository, struct err *e);
/* `old` is the tag's row before the removal. */
void supply_hub_note_removed_tag(struct node *n, const char *repository,
                                 const struct table_row_view *old);
void supply_hub_tick(struct node *n);

/* -- uv_sweep.c -- */
struct supply_sweep *supply_sweep_new(struct node *n); /* in the node's scope */
/* Protects an unpacked layer from the sweep (the removal of unused layers) that is under way, and
 * from sweeps that begin within for_ms. A later call replaces that time. */
void supply_sweep_spare(struct node *n, const struct digest *diff_id, uint64_t for_ms);

/* -- uv_evict.c -- */
struct supply_evict *supply_evict_new(struct node *n); /* in the node's scope */
void supply_evict_tick(struct node *n);

/* -- uv_room.c -- */
struct disk_budget supply_room_read_budget(const struct node *n);
void supply_room_want(struct node *n, uint64_t bytes); /* images go until the room is `bytes` */
/* Like supply_find(), but does not mark the image as used. */
struct supply_image *supply_room_find_cached(const struct node *n, const struct supply_spare *s);
/* Do only idle workers, if any, have references to the image? */
bool supply_room_is_image_idle(const struct node *n, const struct supply_image *img);
/* The function of an image_room_hook, with the node as arg. Returns -EAGAIN, -ENOSPC, or -EFBIG if
 * the blob can never fit. */
int supply_room_judge_blob(void *node, uint64_t bytes, struct err *e);
/* Decides about a stored image of `bytes` whose layers lack room. If `may_wait` and evictions may
 * make that room, starts them and returns -EAGAIN. Otherwise sets e, and returns -EFBIG if the
 * image is too large for this disk, or else -ENOSPC. */
int supply_room_judge_layers(struct node *n, uint64_t bytes, bool may_wait, struct err *e);
bool supply_room_is_coming(struct node *n); /* for arriving blobs or layers */

/* -- uv_pull.c -- */
void supply_pull_start(struct node *n);
bool supply_is_any_node_missing(const struct node *n);
enum supply_pull_mode {
    SUPPLY_PULL_STORE,
    SUPPLY_PULL_UNPACK,      /* also unpack the layers as they arrive */
    SUPPLY_PULL_INDEX_ALONE, /* for a multi-platform index, fetch only the index itself */
};
/* Fetches an image by digest from the members into that repository. The member `first` ("": none)
 * is always among the sources, unless only other members report the image. After a return of 0, fn
 * is called unless the scope ends first; the fetch continues even then. Returns -ENOENT if no
 * member is reachable, or an error of image_fetch_start(). */
int supply_pull_digest(struct node *n, struct scope *scope, const char *repository,
                       const struct digest *d, const char *first, enum supply_pull_mode mode,
                       image_fetch_fn *fn, void *arg, struct err *e);

/* Gives a freshly fetched image ref's tag in the store, if the cluster's tag still names that
 * image. */
void supply_fetched(struct node *n, const struct image_ref *ref);

/* -- uv_programs.c -- */
int supply_programs_start(struct node *n, struct err *e);
void supply_programs_free(struct node *n);
/* Like supply_programs_get(), but without consulting the rows of other nodes. */
const struct image_programs *supply_programs_known(const struct node *n, const struct digest *d);
/* Starts the scan of a stored image whose programs are unknown, unless another scan is under way.
 */
void supply_programs_want(struct node *n, const struct digest *d);
/* Reads the indexes of an unpacked image's layers on a pool thread, then calls supply_ready(). */
void supply_programs_read(struct node *n, struct supply_image *img);
/* Ends the scan of an image that could not be unpacked, so that callers stop waiting for the
 * result. */
void supply_programs_unpack_failed(struct node *n, const struct digest *d);
void supply_programs_tick(struct node *n);
/* For GET /v1/images: copies the store's list to out, adding "node" to each image, and
 * "programs" to each scanned one. */
void supply_programs_list(struct node *n, struct str list, struct buf *out);

/* -- uv_upstream.c, uv_warm.c -- */
int supply_upstream_start(struct node *n, struct err *e);
void supply_upstream_reload(struct node *n);
/* Like supply_resolve(), but the pull fails at a silent registry's first timeout. */
void supply_resolve_for_attempt(struct node *n, struct scope *scope, const struct image_ref *ref,
                                image_resolve_fn *fn, void *arg);
struct supply_kept *supply_kept_new(struct node *n);
void supply_kept_job(struct node *n, const struct job_news *news);
void supply_kept_job_gone(struct node *n, const char *job);
/* Does a registered job have "repository:tag" as its image? */
bool supply_kept_names_tag(const struct node *n, const char *key);
/* Drops the pins that jobs hold on ref's images, even if the jobs still name them. Call it before
 * ref is deleted. */
void supply_kept_deleted(struct node *n, const struct image_ref *ref);
struct supply_tag {
    char key[TABLE_KEY_MAX + 1]; /* "repository:tag" */
    struct digest digest;
};
/* Moves each job's pin to the image that its tag names now. tags maps keys to struct supply_tag. */
void supply_kept_tick(struct node *n, const struct map *tags);
void supply_kept_pushed(struct node *n, const struct supply_tag *tag); /* the same for one tag */

/* -- uv_code_tags.c -- */
/* Removes the job's old code tags, if `image`, the job's present image, has such a tag. */
void supply_code_tags_prune(struct node *n, const char *job, const struct image_ref *image);
void supply_code_tags_tick(struct node *n); /* removes those of deleted jobs */

/* -- uv_refresh.c -- */
void supply_refresh_tick(struct node *n);

/* -- uv_named.c: the images that the cluster has to keep -- */
int supply_named_start(struct node *n);

/* -- uv_held.c: which node holds which image -- */
int supply_held_start(struct node *n);
uint64_t supply_held_hash(const char *repository, const struct digest *d);
/* Is the cached list of this node's images up to date with the store? */
bool supply_held_is_current(struct node *n);
/* Rereads the list of this node's images from the store, and calls done(n) on success. */
void supply_held_read(struct node *n, void (*done)(struct node *n));
/* Is the image in the cached list of this node's images? For a multi-platform index, *ret_parts
 * gets the digests of its platforms, separated by spaces. */
bool supply_held_here(const struct node *n, const struct image_ref *ref, struct str *ret_parts);
/* Does the member report holding the image with this supply_held_hash()? Members report only the
 * images that the cluster has to keep. */
bool supply_held_by(const struct node *n, const char *member, uint64_t hash);
void supply_held_publish(struct node *n, uint64_t *hashes, size_t len); /* sorts hashes in place */

/* -- uv_replicas.c: which images this node fetches, keeps and counts as lacking replicas -- */
struct supply_replicas *supply_replicas_new(struct node *n); /* in the node's scope */
void supply_replicas_tick(struct node *n);
/* Has nothing changed since the replicas were last checked? */
bool supply_replicas_are_current(struct node *n);
/* Did the image with this supply_held_hash() have a pushed tag when the replicas were last checked?
 */
bool supply_replicas_has_tagged(const struct node *n, uint64_t hash);

/* -- uv_repair.c: fetching the images that this node should hold -- */
struct supply_repair_wish {
    struct image_ref ref;
    uint64_t hash;      /* supply_held_hash() */
    const char *source; /* a member that holds the image */
    /* True: a tag or a job names this image, and it is unpacked after the fetch. False: it is only
     * one platform of a named multi-platform image, and is just stored. */
    bool is_named;
    bool is_urgent; /* a leaving node waits for this replica, so the rate limit does not apply */
    /* an upstream has the image too, so it is not fetched into a nearly full store */
    bool is_optional;
};
struct supply_repair *supply_repair_new(struct node *n); /* in the node's scope */
/* Replace the set of images to fetch: call begin, then supply_repair_want() for each image, then
 * end. Images that were not requested again are dropped. */
void supply_repair_begin(struct node *n);
void supply_repair_want(struct node *n, const struct supply_repair_wish *wish);
void supply_repair_end(struct node *n);
void supply_repair_tick(struct node *n);

/* -- uv_tags.c: the cluster's tags. A key is "repository:tag" -- */
int supply_tags_start(struct node *n);
/* Builds "repository:tag". Returns false if that is too long for a row's key; a run's record could
 * not hold it either. */
bool supply_tag_key(const struct image_ref *ref, char dst[TABLE_KEY_MAX + 1]);
bool supply_tag_ref(struct str key, struct image_ref *ret);
/* Gets the latest known state of a tag. Returns false if the tag is unknown. */
bool supply_tag_latest(const struct node *n, struct str key, struct tag_state *ret);
/* Does the member's own row say that it has the image d under this tag? */
bool supply_tag_held(const struct node *n, const char *member, struct str key,
                     const struct digest *d);
/* Records that the image d was pulled from an upstream for ref's tag. A tag that was pushed here is
 * not changed. */
void supply_tag_pulled(struct node *n, const struct image_ref *ref, const struct digest *d);
/* Reconciles a tag in this node's store with the cluster's row: the older of the two is updated. */
void supply_tag_stored(struct node *n, const struct supply_tag *tag, int64_t pushed_us);
/* Follows a full pass over the store's tags: gives stored images the cluster's tags that they lack,
 * and removes expired TABLE_TAG rows. `here` maps "repository:tag" to struct supply_tag. */
void supply_tags_tick(struct node *n, const struct map *here);
/* Deletes ref's tag, or all tags of ref's digest, or with neither all tags of the repository.
 * Returns their number. If *ret_waits is set, done is called when the change is durable. done and
 * ret_waits may be NULL. */
size_t supply_tags_delete(struct node *n, const struct image_ref *ref, table_done_fn *done,
                          void *arg, bool *ret_waits);

/* -- uv_retag.c: the store's tags follow the cluster's -- */
struct supply_retags *supply_retags_new(void);
void supply_retags_free(struct node *n);
void supply_retag(struct node *n, struct str key); /* queues an update of the store's tag */
void supply_retags_tick(struct node *n);

/* -- uv_publish.c: this node's rows about its images -- */
struct supply_published *supply_published_new(void);
void supply_published_tick(struct node *n);
/* Publishes that this node holds the tag's image, without waiting for the next tick. */
void supply_publish_pushed_tag(struct node *n, struct str key, const struct tag_state *state,
                               uint64_t bytes);
void supply_published_again(struct node *n); /* forces a full republish at the next tick */
void supply_published_free(struct node *n);
/* Parses the output of image_store_list(), with JSON limits that allow a long list. */
int supply_list_parse(struct str list, struct json_doc **ret, struct err *e);

#endif
