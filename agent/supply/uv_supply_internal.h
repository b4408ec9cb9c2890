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
#include "common/map.h"

enum {
    SUPPLY_IMAGES_MAX = 256,         /* resolved images remembered */
    SUPPLY_SIZES_MAX = 256,          /* sizes remembered of images that are not here */
    SUPPLY_PULL_MS = 15 * 60 * 1000, /* the deadline of a fetch from members */
};

/* READING: unpacked, and what its programs need is being found out. */
enum supply_state { SUPPLY_COLD, SUPPLY_UNPACKING, SUPPLY_READING, SUPPLY_READY };

/* An image as resolved by digest, and whether its layers are unpacked. */
struct supply_image {
    struct list link; /* supply.images: the oldest first */
    struct image_resolved *resolved;
    struct digest *layers; /* DiffIDs, the lowest first */
    bool *done;            /* per layer: the launcher has unpacked it */
    int *index;            /* per layer: what is kept of its content; -1: nothing */
    enum supply_state state;
    bool pinned;   /* in the store: an attempt wanted it; else it was only looked at, and may leave
                      the store at any time */
    unsigned refs; /* by wants */
};

/* How large an image is, by what the table says. */
struct supply_size {
    struct digest digest;
    uint64_t bytes;    /* 0: nobody said it */
    uint64_t again_ms; /* and is not looked for before this time */
};

struct supply {
    struct image_puller *puller;   /* from upstream registries */
    struct image_fetcher *fetcher; /* from members */
    struct list images;            /* struct supply_image */
    size_t images_len;
    struct list wants; /* struct supply_reference: those whose image is being unpacked */
    struct route_cold cold[ROUTE_COLD_KINDS]; /* what cold starts cost here */
    struct supply_size sizes[SUPPLY_SIZES_MAX];
    struct supply_sweep *sweep;        /* uv_sweep.c */
    struct supply_kept *kept;          /* uv_warm.c */
    struct supply_programs *programs;  /* uv_programs.c */
    struct supply_held *held;          /* uv_held.c */
    struct supply_replicas *replicas;  /* uv_replicas.c */
    struct supply_repair *repair;      /* uv_repair.c */
    struct supply_retags *retags;      /* uv_retag.c */
    struct supply_published *reported; /* uv_publish.c */
    struct list refreshes;             /* uv_refresh.c */
    size_t refreshes_len;
    bool replicas_due; /* named images, stores or members changed since the last walk */
};

/* -- uv_reference.c -- */
/* The resolved image of that digest that is remembered, or NULL. */
struct supply_image *supply_find(struct node *n, const struct digest *d);
struct supply_image *supply_add(struct node *n, struct image_resolved *resolved); /* takes it */
void supply_forget(struct node *n, struct supply_image *img);
/* Asks for every layer that is not there. Whoever waits for it hears of it. */
void supply_unpack(struct node *n, struct supply_image *img);
/* For struct image_layer_hook, with the node: unpacks a layer of an image that is being fetched. */
void supply_unpack_early(void *node, const struct digest *blob, const struct digest *diff_id);
/* It can be started: unpacked, and read. */
void supply_ready(struct node *n, struct supply_image *img);

/* -- uv_sweep.c -- */
struct supply_sweep *supply_sweep_new(struct node *n); /* in the node's scope */
/* The layer outlives the sweep that is under way, and those that begin within for_ms. A later call
 * replaces that time. */
void supply_sweep_spare(struct node *n, const struct digest *diff_id, uint64_t for_ms);

/* -- uv_pull.c -- */
int supply_pull_start(struct node *n, struct err *e);
enum supply_pull_mode {
    SUPPLY_PULL_STORE,
    SUPPLY_PULL_UNPACK,      /* its layers are unpacked as they come */
    SUPPLY_PULL_INDEX_ALONE, /* of an index, no platform is fetched */
};
/* Fetches an image by its digest into that repository; `first` is asked first when it has it ("":
 * nobody). When 0 is returned fn comes, unless the scope ends first; the fetch goes on then.
 * -ENOENT: no member has it; as image_fetch_start(). */
int supply_pull_digest(struct node *n, struct scope *scope, const char *repository,
                       const struct digest *d, const char *first, enum supply_pull_mode mode,
                       image_fetch_fn *fn, void *arg, struct err *e);

/* An image was fetched for this reference: it gets the tag, if the tag still names it. */
void supply_fetched(struct node *n, const struct image_ref *ref);

/* -- uv_programs.c -- */
int supply_programs_start(struct node *n, struct err *e);
void supply_programs_free(struct node *n);
/* As supply_programs_get(), without a look at the rows of other nodes. */
const struct image_programs *supply_programs_known(const struct node *n, const struct digest *d);
/* An image was pushed, or is here without having been looked at. */
void supply_programs_want(struct node *n, const struct digest *d);
/* The layers of img are there: reads their indexes on a pool thread, then supply_ready(). */
void supply_programs_read(struct node *n, struct supply_image *img);
/* An image could not be unpacked: whoever waits only for what it needs waits no longer. */
void supply_programs_unpack_failed(struct node *n, const struct digest *d);
void supply_programs_tick(struct node *n);
/* GET /v1/images: the list with what is known of each. */
void supply_programs_list(struct node *n, struct str list, struct buf *out);

/* -- uv_upstream.c, uv_warm.c -- */
int supply_upstream_start(struct node *n, struct err *e);
void supply_upstream_reload(struct node *n);
struct supply_kept *supply_kept_new(struct node *n);
void supply_kept_job(struct node *n, const struct job_news *news);
void supply_kept_job_gone(struct node *n, const char *job);
/* ref is about to be deleted: no job keeps it, though some may name it. */
void supply_kept_deleted(struct node *n, const struct image_ref *ref);
struct supply_tag {
    char key[TABLE_KEY_MAX + 1]; /* "repository:tag" */
    struct digest digest;
};
/* Jobs keep what their tags mean now. tags: from the key to the struct supply_tag. */
void supply_kept_tick(struct node *n, const struct map *tags);
void supply_kept_pushed(struct node *n, const struct supply_tag *tag); /* the same for one tag */

/* -- uv_refresh.c -- */
/* If ref's tag was pulled from an upstream, asks that registry whether the tag has moved, and then
 * pulls the new image. This happens in the background. */
void supply_refresh(struct node *n, const struct image_ref *ref);

/* -- uv_named.c: the images that the cluster has to keep -- */
int supply_named_start(struct node *n);

/* -- uv_held.c: which node holds which image -- */
int supply_held_start(struct node *n);
uint64_t supply_held_hash(const char *repository, const struct digest *d);
/* Is the list of this node's images as the store has it? */
bool supply_held_is_current(struct node *n);
/* Reads that list anew; done(n) comes unless that fails. */
void supply_held_read(struct node *n, void (*done)(struct node *n));
/* Compares two hashes, for qsort() and bsearch(). */
int supply_held_order(const void *a, const void *b);
/* By the list of this node's images. *ret_parts: the digests that an index names, with spaces
 * between. */
bool supply_held_here(const struct node *n, const struct image_ref *ref, struct str *ret_parts);
/* By the member's rows, which have only the images that the cluster has to keep. */
bool supply_held_by(const struct node *n, const char *member, uint64_t hash);
void supply_held_publish(struct node *n, uint64_t *hashes, size_t len); /* sorts them */

/* -- uv_replicas.c: which images this node fetches, keeps and counts as lacking replicas -- */
struct supply_replicas *supply_replicas_new(struct node *n); /* in the node's scope */
void supply_replicas_tick(struct node *n);
/* Had the image of this supply_held_hash() a pushed tag at the last walk? */
bool supply_replicas_has_tagged(const struct node *n, uint64_t hash);

/* -- uv_repair.c: fetching the images that this node should hold -- */
struct supply_repair_wish {
    struct image_ref ref;
    uint64_t hash;      /* supply_held_hash() */
    const char *source; /* a member that holds it */
    bool is_named;      /* else it is a platform of an index, and is not unpacked */
    bool is_urgent;     /* a node that is leaving waits for it: no rate applies */
    bool is_optional;   /* not fetched into a store that is nearly full */
};
struct supply_repair *supply_repair_new(struct node *n); /* in the node's scope */
/* The wishes between a begin and its end replace all earlier ones. */
void supply_repair_begin(struct node *n);
void supply_repair_want(struct node *n, const struct supply_repair_wish *wish);
void supply_repair_end(struct node *n);
void supply_repair_tick(struct node *n);

/* -- uv_tags.c: the cluster's tags. A key is "repository:tag" -- */
int supply_tags_start(struct node *n);
/* False: too long for a row, and for a run's record. */
bool supply_tag_key(const struct image_ref *ref, char dst[TABLE_KEY_MAX + 1]);
bool supply_tag_ref(struct str key, struct image_ref *ret);
/* The latest that is known of a tag. False: nothing. */
bool supply_tag_latest(const struct node *n, struct str key, struct tag_state *ret);
/* Does that node's own row say that it has the image under this tag? */
bool supply_tag_held(const struct node *n, const char *member, struct str key,
                     const struct digest *d);
/* The image d has come from an upstream for ref's tag. A tag that was pushed stays as it is. */
void supply_tag_pulled(struct node *n, const struct image_ref *ref, const struct digest *d);
/* The store has this tag: the cluster's row or the store's tag follows, whichever is older. */
void supply_tag_stored(struct node *n, const struct supply_tag *tag, int64_t pushed_us);
/* After a look at all tags of the store. here: from their keys to their struct supply_tag. */
void supply_tags_tick(struct node *n, const struct map *here);
/* Deletes a tag, a digest's tags, or with neither all of the repository. Returns how many. If
 * *ret_waits is set, done comes when that is durable. done and ret_waits may be NULL. */
size_t supply_tags_delete(struct node *n, const struct image_ref *ref, table_done_fn *done,
                          void *arg, bool *ret_waits);

/* -- uv_retag.c: the store's tags follow the cluster's -- */
struct supply_retags *supply_retags_new(void);
void supply_retags_free(struct node *n);
void supply_retag(struct node *n, struct str key); /* soon */
void supply_retags_tick(struct node *n);

/* -- uv_publish.c: this node's rows about its images -- */
struct supply_published *supply_published_new(void);
void supply_published_tick(struct node *n);
void supply_published_again(struct node *n); /* what its rows say of programs has changed */
void supply_published_free(struct node *n);
/* What image_store_list() gives, which may be long. */
int supply_list_parse(struct str list, struct json_doc **ret, struct err *e);

#endif
