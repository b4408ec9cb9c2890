/*
 * uv_supply - provides the images that runs need: finds, fetches, unpacks and keeps them.
 *
 * An image is identified by its digest. It comes from this node's store, from a member that reports
 * having it, or from an upstream registry. The launcher unpacks its layers, and leaves an index of
 * each layer's files. The indexes show which CPU instructions the image's programs need.
 */
#ifndef AGENT_SUPPLY_UV_SUPPLY_H
#define AGENT_SUPPLY_UV_SUPPLY_H

#include "agent/base/problem.h"
#include "agent/base/uv_base.h"
#include "agent/image/image.h"
#include "agent/image/image_fetch.h"
#include "agent/image/image_store.h"
#include "agent/image/programs.h"
#include "agent/image/uv_registry.h"
#include "agent/routing/cold.h"
#include "agent/routing/routing.h"

extern const struct node_part supply_part;

/* ---- uv_reference.c: an image for an attempt ---- */

struct supply_reference;
/* Reports the result of supply_reference_new(), never from inside that call. rc 0: the image is
 * ready to start. -EAGAIN: too busy, try again. -EBUSY: the image's source fails, or the disk lacks
 * room, for now. -EFBIG: the image is too large for this node. Any other error is the image's
 * fault. `why` describes the error. */
typedef void supply_reference_fn(void *arg, int rc, const char *why);
/* Takes a reference to the run's image, and fetches and unpacks the image as needed. For a fetch,
 * the member `first` ("": none) is tried first if it has the image. If *ret_ready is set, the image
 * is ready now and fn is not called. */
struct supply_reference *supply_reference_new(struct node *n, const struct run *run,
                                              const char *first, supply_reference_fn *fn, void *arg,
                                              bool *ret_ready);
/* Releases the reference; fn is not called afterwards. NULL is fine; returns NULL. */
struct supply_reference *supply_reference_free(struct supply_reference *w);
/* The image's configuration and layers. Use these only while the image is ready. */
const struct image_config *supply_config(const struct supply_reference *w);
const struct digest *supply_layers(const struct supply_reference *w, size_t *ret_len); /* DiffIDs */
/* Records how long the image's cold start took, if it had one, for placement. Call it when the
 * attempt has started. */
void supply_reference_started(struct supply_reference *w);
/* Marks the image as not unpacked, so that its next use unpacks it again. Call it when the launcher
 * reports a missing layer. */
void supply_reference_lost(struct supply_reference *w);
/* Handles the launcher's result of unpacking a layer. Takes ownership of index_fd. */
void supply_unpacked(struct node *n, const struct digest *diff_id, int rc, const char *text,
                     int index_fd);

/* ---- information about images ---- */

/* Is this manifest or index in the store? Costs one openat(). */
bool supply_has(const struct node *n, const struct digest *d);
/* Is the image unpacked and ready, so that an attempt could start at once? */
bool supply_is_warm(struct node *n, const struct digest *d);
/* Returns the total size of an image's blobs, from this node's memory or the shared table; 0 if
 * unknown. */
uint64_t supply_bytes(struct node *n, const struct digest *d);
/* Returns the estimate of what cold starts of this kind cost on this node. */
struct route_cold_line supply_cold(const struct node *n, enum route_cold_kind kind);

/* Converts an image name with a registry host (HOST:PORT/…) to its local name. An upstream's host
 * is replaced by its alias, and the cluster's own host is dropped. Returns -EINVAL for any other
 * host. */
int supply_name(const struct node *n, struct str said, char dst[RUN_IMAGE_CAP], struct err *e);
/* Has the cluster removed the tag, or moved it to another digest than this one? */
bool supply_is_tag_outdated(const struct node *n, const char *repository, const char *tag,
                            struct str digest);
/* Like image_store_resolve(), but a tag is resolved by the cluster's tags. */
void supply_lookup(struct node *n, struct scope *scope, const struct image_ref *ref,
                   image_resolve_fn *fn, void *arg);
/* Like supply_lookup(), but first pulls a missing image that has an upstream. The pull continues if
 * the scope ends. */
void supply_resolve(struct node *n, struct scope *scope, const struct image_ref *ref,
                    image_resolve_fn *fn, void *arg);
/* Would a lookup or fetch that has failed with rc fail again, until a person mends the cause? */
bool supply_is_error_permanent(int rc);
/* Like image_store_known(), but returns true with *ret set on success, and false also when the
 * cluster's tag names another image. */
bool supply_known(struct node *n, const struct image_ref *ref, struct digest *ret);
/* Does a live member have the image that ref names? Sets *ret to its digest if so. Use this after
 * -ENOENT from the calls above. */
bool supply_in_cluster(struct node *n, const struct image_ref *ref, struct digest *ret);
/* If this node lacks the image that ref names, returns a live member that has it; otherwise NULL.
 */
const char *supply_find_holder(struct node *n, const struct image_ref *ref);
/* Has a live member written ref's tag, which names an image that this node lacks? That member's row
 * as a holder may still be under way: a push waits until the members have the tag, but not that
 * row.
 */
bool supply_may_hear_of_holder(struct node *n, const struct image_ref *ref);
/* Must the run wait, because only missing nodes can have its image? */
bool supply_awaits_missing_node(const struct node *n, const struct run *run);
/* Gets the digest that the cluster's tag names. Returns false if there is no such tag. */
bool supply_tag(const struct node *n, const char *repository, const char *tag, struct digest *ret);
/* Can the image with this name change? Not if the name has a digest, or is the tag of a job's
 * `code`. If it can, gets the parsed name, and the digest that the tag names now or DIGEST_NONE. */
bool supply_find_movable_tag(const struct node *n, struct str image, struct image_ref *ret_ref,
                             struct digest *ret_now);
struct supply_tag_times {
    int64_t moved_us; /* when the tag last went to another image; 0: not known to have */
    /* The same, but any push counts: a node of 0.6.0 did not record whether it moved the tag. */
    int64_t may_have_moved_us;
};
struct supply_tag_times supply_get_tag_times(const struct node *n, const struct image_ref *ref);
uint64_t supply_tag_count(const struct node *n); /* tags in the whole cluster */
/* Hooks for the registry, with the node as their arg. They publish pushes and deletions to the
 * cluster. */
extern const struct image_tag_hooks supply_tag_hooks;
/* Does the repository belong to a configured upstream registry? */
bool supply_has_upstream(const struct node *n, const char *repository);
struct image_puller *supply_puller(struct node *n); /* pulls from upstreams; lives as long as n */

/* ---- uv_refresh.c: tags that may have moved at their upstream ---- */

/* If ref's tag was pulled from an upstream, asks that registry whether the tag has moved, and then
 * pulls the new image. This happens in the background, and is repeated after a failure. Returns 0,
 * or -ENOBUFS if too many tags are being refreshed. */
int supply_refresh_start(struct node *n, const struct image_ref *ref, struct err *e);

enum supply_refresh_state {
    SUPPLY_REFRESH_ASKING,
    SUPPLY_REFRESH_PULLING,
    /* A client waits for one of the states below. */
    SUPPLY_REFRESH_CURRENT,    /* the tag is up to date, or follows no upstream */
    SUPPLY_REFRESH_UNANSWERED, /* the upstream has not said what the tag names */
    SUPPLY_REFRESH_FAILED,     /* the tag has moved, and the new image could not be pulled */
};
struct supply_refresh_status {
    enum supply_refresh_state state;
    uint64_t age_ms; /* since the last supply_refresh_start() */
    struct image_progress progress;
    char why[ERR_TEXT_MAX]; /* why the tag may be outdated; "" if it is current */
};
void supply_refresh_get_status(const struct node *n, const struct image_ref *ref,
                               struct supply_refresh_status *ret);
/* Returns after how long a client that waits should get the status again. */
static inline uint64_t supply_refresh_get_poll_ms(const struct supply_refresh_status *s)
{
    return s->age_ms < 1000 ? 5 : 100;
}
void supply_refresh_report_problems(struct node *n, const struct problem_sink *sink);
/* Reports a registry that limits this node, and an eviction that fails. */
void supply_report_own_problems(struct node *n, const struct problem_sink *sink);

/* ---- uv_base_image.c ---- */

struct supply_base_args {
    const struct image_ref *base;
    const char *repository; /* into which the base's layers are mounted; "": none */
    bool refreshes;         /* first follow the tag, if it has moved at its upstream */
    bool no_upstream;       /* the cluster must have the tag */
    /* Fetch nothing. A base that only others have gives ANSWER_CONFLICT. */
    bool stores_nothing;
};
/* Fetches a base image to this node, for the platforms of all members, and responds with the text
 * of image_store_base(). That gets the member "warning" if the upstream could not be asked. */
void supply_base_image(struct node *n, const struct supply_base_args *args, answer_text_fn *fn,
                       void *arg);

/* ---- uv_programs.c: which CPU features the programs in an image need ---- */

enum { SUPPLY_PROGRAMS_WAIT_MS = 5000 };

/* Returns what is known about the image's programs, locally or from the shared table; NULL if
 * nothing is known yet. */
const struct image_programs *supply_programs_get(struct node *n, const struct digest *d);
/* Should the caller wait for the scan of the image's programs? True if no result is known and the
 * image is here (its scan is then started), or a member has the image but has not scanned it yet.
 * The first call sets the deadline *until_ms, after which the result is false. */
bool supply_programs_pending(struct node *n, const struct digest *d, uint64_t most_ms,
                             uint64_t *until_ms);
/* A waiter for supply_programs_wait(). fn is called once, when a scan has finished or a quarter of
 * a second has passed. */
struct supply_wait {
    struct list link;
    void (*fn)(struct supply_wait *w);
};
void supply_programs_wait(struct node *n, struct supply_wait *w);
/* Fills in the image's requirements (architecture, CPU level and features) for placement. */
void supply_programs_request(struct node *n, const struct run *run, const struct job *job,
                             struct route_request *req);
/* Does this node's CPU suffice for the run's image? If not, e says what is missing. */
bool supply_programs_fit(struct node *n, const struct run *run, const struct job *job,
                         struct err *e);

/* ---- uv_warm.c: keeping the images of registered jobs ---- */

/* Pins a job's image in the store, and pulls it if needed. Called for each job at startup. Jobs
 * beyond WARM_MAX (uv_warm.c) get no such protection. */
void supply_keep_first(struct node *n, const struct job *job);

/* Marks the image of a waiting run as used, and fetches it if it is not here, because no other node
 * knows that the run needs it. */
void supply_keep_for(struct node *n, const struct run *run);

/* Sets the function that says whether waiting runs need an image. Such images are evicted last. */
typedef bool supply_awaited_fn(const struct node *n, const struct digest *d);
void supply_set_awaited_fn(struct node *n, supply_awaited_fn *fn);

/* Idle workers hold references to their images, and give way when the disk lacks room. */
struct supply_worker_hooks {
    unsigned (*count_idle)(const struct node *n, const struct digest *image);
    void (*retire_idle)(struct node *n, const struct digest *image); /* they end later */
};
void supply_set_worker_hooks(struct node *n, const struct supply_worker_hooks *hooks);

/* Returns a number that changes whenever the set of images that this node publishes changes. */
uint64_t supply_stamp(const struct node *n);
/* Returns some of the pushed tags whose images no live node has, each after a space; or "". */
const char *supply_list_lost_tags(const struct node *n);

/* ---- uv_named.c: the images that the cluster has to keep ---- */

/* supply_each_named() calls fn for each tag, and without a tag for each job that names its image by
 * repository and digest. ref has the digest; the same ref may come twice. fn must not write to the
 * table. */
typedef void supply_named_fn(struct node *n, const struct image_ref *ref, void *arg);
void supply_each_named(struct node *n, supply_named_fn *fn, void *arg);

/* ---- uv_images.c: for the API ---- */

/* Respond to GET /v1/images, DELETE /v1/images/{name} and POST /v1/images/prune. The last two
 * report what was removed: {"images", "blobs", "bytes"}. reference is a tag or a digest, or empty
 * for the whole repository. An unknown image gives ANSWER_UNKNOWN_IMAGE. */
void supply_list(struct node *n, answer_text_fn *fn, void *arg);
void supply_delete(struct node *n, struct str repository, struct str reference, answer_text_fn *fn,
                   void *arg);
void supply_prune(struct node *n, answer_text_fn *fn, void *arg);
/* Fetches ref's digest from the members into ref's repository, and answers {}. */
void supply_fetch(struct node *n, const struct image_ref *ref, answer_text_fn *fn, void *arg);
/* Sends the launcher the list of layers that images still refer to. The launcher removes all other
 * unused layers. */
void supply_sweep_layers(struct node *n);

#endif
