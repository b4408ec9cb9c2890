/*
 * uv_supply - images where runs need them: found, fetched, unpacked, kept.
 *
 * An image is known by its digest. It comes from this node's store, from a member that says that it
 * has it, or from an upstream registry; the launcher unpacks its layers; an index of what is in
 * them tells which instructions its programs need.
 */
#ifndef AGENT_SUPPLY_UV_SUPPLY_H
#define AGENT_SUPPLY_UV_SUPPLY_H

#include "agent/base/uv_base.h"
#include "agent/image/image.h"
#include "agent/image/image_store.h"
#include "agent/image/programs.h"
#include "agent/image/uv_registry.h"
#include "agent/routing/cold.h"
#include "agent/routing/routing.h"

extern const struct node_part supply_part;

/* ---- uv_reference.c: an image for an attempt ---- */

struct supply_reference;
/* 0: it can be started. -EAGAIN: too much is under way, try again. -ENOSPC, -EDQUOT: this node's
 * disk is full. Else the image is at fault, and why says how. Never inside supply_reference_new().
 */
typedef void supply_reference_fn(void *arg, int rc, const char *why);
/* The image of this run, by its digest; `first` is asked first when it is not here and that member
 * has it ("": nobody). *ret_ready: it can be started at once, and fn does not come. */
struct supply_reference *supply_reference_new(struct node *n, const struct run *run,
                                              const char *first, supply_reference_fn *fn, void *arg,
                                              bool *ret_ready);
/* Nobody needs it for this any more; fn does not come. NULL is fine; returns NULL. */
struct supply_reference *supply_reference_free(struct supply_reference *w);
/* While it can be started: */
const struct image_config *supply_config(const struct supply_reference *w);
const struct digest *supply_layers(const struct supply_reference *w, size_t *ret_len); /* DiffIDs */
/* What was wanted runs: what its image has cost is learned. */
void supply_reference_started(struct supply_reference *w);
/* The launcher says that a layer is gone: it is unpacked again. */
void supply_reference_lost(struct supply_reference *w);
/* The launcher's word about a layer; takes index_fd over. */
void supply_unpacked(struct node *n, const struct digest *diff_id, int rc, const char *text,
                     int index_fd);

/* ---- what is known of images ---- */

/* Is this manifest or index in the store? One openat(). */
bool supply_has(struct node *n, const struct digest *d);
/* Could an attempt start at once? */
bool supply_is_warm(struct node *n, const struct digest *d);
/* Bytes of an image as blobs, by what this node or the table knows; 0: not known. */
uint64_t supply_bytes(struct node *n, const struct digest *d);
/* What cold starts cost here. */
struct route_cold_line supply_cold(const struct node *n, enum route_cold_kind kind);

/* What an image is called here that is named with a registry, HOST:PORT/…: an upstream's by that
 * registry's alias, the cluster's own without it. -EINVAL: nobody's. */
int supply_name(const struct node *n, struct str said, char dst[RUN_IMAGE_CAP], struct err *e);
/* image_store_resolve(), but a tag means what the cluster's tag names. */
int supply_lookup(struct node *n, struct scope *scope, const struct image_ref *ref,
                  image_resolve_fn *fn, void *arg);
/* supply_lookup(), after pulling what is not here and has an upstream. The pull outlives the scope.
 */
int supply_resolve(struct node *n, struct scope *scope, const struct image_ref *ref,
                   image_resolve_fn *fn, void *arg);
/* image_store_known(); false also when the cluster's tag names something else. */
bool supply_known(struct node *n, const struct image_ref *ref, struct digest *ret);
/* After -ENOENT from the calls above: does ref mean an image that a live member
 * has? *ret is set when it does. */
bool supply_in_cluster(struct node *n, const struct image_ref *ref, struct digest *ret);
/* The digest that the cluster's tag names; false: there is no such tag. */
bool supply_tag(const struct node *n, const char *repository, const char *tag, struct digest *ret);
uint64_t supply_tag_count(const struct node *n); /* of the whole cluster */
/* For the registry, with the node as their arg: pushes and deletions become the cluster's. */
extern const struct image_tag_hooks supply_tag_hooks;
/* Can it be had from an upstream registry? */
bool supply_has_upstream(const struct node *n, const char *repository);
struct image_puller *supply_puller(struct node *n); /* what pulls from upstreams; lives as long */

/* ---- uv_refresh.c: tags that may have moved at their upstream ---- */

/* warning: why runs may get an outdated image; "": they do not. */
typedef void supply_refreshed_fn(void *arg, const char *warning);
/* Applying a job has the upstream asked for its tag again. This waits for the outcome, at most
 * until half a second after the question. fn comes from the loop, unless the scope ends first. */
void supply_refresh_wait(struct node *n, struct scope *scope, const struct image_ref *ref,
                         supply_refreshed_fn *fn, void *arg);

/* ---- uv_base_image.c ---- */

/* Brings a base image to this node, for the platforms of all members, and answers with the text of
 * image_store_base(). Its layers are mounted into the repository; "": into none, and no tag moves.
 */
void supply_base_image(struct node *n, const struct image_ref *base, const char *repository,
                       answer_text_fn *fn, void *arg);

/* ---- uv_programs.c: what the programs of images need of a processor ---- */

enum { SUPPLY_PROGRAMS_WAIT_MS = 5000 };

/* What is known of the image, here or from the table; NULL: nothing (yet). */
const struct image_programs *supply_programs_get(struct node *n, const struct digest *d);
/* Is it worth waiting for it? It is if the image is here (then it is being looked at from now on),
 * or a member has it that has not looked yet; no longer than until *until_ms, which is set the
 * first time. */
bool supply_programs_pending(struct node *n, const struct digest *d, uint64_t most_ms,
                             uint64_t *until_ms);
/* fn comes once, when something new is known or a quarter of a second has passed. */
struct supply_wait {
    struct list link;
    void (*fn)(struct supply_wait *w);
};
void supply_programs_wait(struct node *n, struct supply_wait *w);
/* Fills in what the image asks of a node. */
void supply_programs_request(struct node *n, const struct run *run, const struct job *job,
                             struct route_request *req);
/* Does this node have what the run's image needs? False: e says what is missing. */
bool supply_programs_fit(struct node *n, const struct run *run, const struct job *job,
                         struct err *e);

/* ---- uv_warm.c: images of registered jobs stay ---- */

/* At the start, of each job: beyond some thousands they are as any others. */
void supply_keep_first(struct node *n, const struct job *job);

/* Counts the image of a waiting run as used, and fetches it when it is not here: no other node
 * knows that the run needs it. */
void supply_keep_for(struct node *n, const struct run *run);

/* Another number when the images here are others than before, as far as the cluster is told. */
uint64_t supply_stamp(const struct node *n);

/* ---- uv_named.c: the images that the cluster has to keep ---- */

/* Calls fn for each tag, and without a tag for each job that names its image by repository and
 * digest. ref has the digest; the same ref may come twice. fn must not write to the table. */
typedef void supply_named_fn(struct node *n, const struct image_ref *ref, void *arg);
void supply_each_named(struct node *n, supply_named_fn *fn, void *arg);

/* ---- uv_images.c: for the API ---- */

/* The documents of GET /v1/images, DELETE /v1/images/{name} and POST /v1/images/prune ({"images",
 * "blobs","bytes"}: what went). reference: a tag or a digest; empty: the whole repository.
 * ANSWER_UNKNOWN_IMAGE when there is none. */
void supply_list(struct node *n, answer_text_fn *fn, void *arg);
void supply_delete(struct node *n, struct str repository, struct str reference, answer_text_fn *fn,
                   void *arg);
void supply_prune(struct node *n, answer_text_fn *fn, void *arg);
/* Fetches ref's digest from the members into ref's repository, and answers {}. */
void supply_fetch(struct node *n, const struct image_ref *ref, answer_text_fn *fn, void *arg);
/* Tells the launcher which layers images still refer to: it removes the others that nothing uses.
 */
void supply_sweep_layers(struct node *n);

#endif
