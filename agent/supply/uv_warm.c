/* Keeps the images of registered jobs. A missing image is pulled if it has an upstream, and an
 * image stays pinned in the store as long as a job names it. */
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "agent/supply/uv_supply_internal.h"
#include "common/log.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum { WARM_MAX = 10000, TAG_LISTS = 512 };

struct supply_kept {
    struct list jobs; /* struct kept */
    size_t len;
    struct map by_job;             /* struct kept by job name */
    struct list by_tag[TAG_LISTS]; /* the jobs that name a tag, in buckets by the tag's hash */
};

struct kept {
    struct list link;
    struct list tag_link;
    struct node *node;
    char *job;
    char *image;
    bool pulls;           /* pull a missing image; otherwise only pin an image that is here */
    bool asking;          /* a lookup is in flight */
    bool again;           /* the image changed during that lookup, so repeat it */
    struct digest digest; /* the pinned image; DIGEST_NONE: none yet */
};

static void warm_unpin(struct kept *w)
{
    if (w->digest.algo != DIGEST_NONE) {
        image_store_unpin(w->node->images, &w->digest);
        w->digest = (struct digest){ 0 };
    }
}

static void warm_release(void *p)
{
    struct kept *w = p;

    mem_free(w->job);
    mem_free(w->image);
}

static void warm_pin(struct kept *w, const struct digest *d)
{
    if (!digest_eq(&w->digest, d) && image_store_pin(w->node->images, d) == 0) {
        warm_unpin(w);
        w->digest = *d;
    }
}

static void warm_ask(struct kept *w);

static void on_warm(void *arg, int status, struct image_resolved *image, const struct err *e)
{
    struct kept *w = arg;

    w->asking = false;
    if (w->again) {
        warm_ask(w);
    } else if (status == 0) {
        warm_pin(w, &image->digest);
    } else if (status != -ENOENT) {
        log_info("job '%s': image '%s': %s", w->job, w->image, err_text(e));
    }
    image_resolved_free(image);
}

/* Resolves the job's image in order to pin it. On failure nothing is pinned, and the job's first
 * run reports the error. */
static void warm_ask(struct kept *w)
{
    struct image_ref ref;

    w->again = w->asking;
    if (!w->asking && image_ref_parse(str_of(w->image), &ref, NULL) == 0) {
        (w->pulls ? supply_resolve : supply_lookup)(w->node, scope_of(w), &ref, on_warm, w);
        w->asking = true;
    }
}

static struct kept *warm_find(struct node *n, const char *job)
{
    return map_get(&n->supply->kept->by_job, str_of(job));
}

/* Writes "repository:tag" of the job's image. Returns false if the job names its image by digest.
 */
static bool tag_of(const struct kept *w, char dst[IMAGE_REF_CAP])
{
    struct image_ref ref;

    return image_ref_parse(str_of(w->image), &ref, NULL) == 0 && ref.digest.algo == DIGEST_NONE &&
           snprintf(dst, IMAGE_REF_CAP, "%s:%s", ref.repository, ref.tag) > 0;
}

static struct list *tag_list(struct supply_kept *k, const char *key)
{
    return &k->by_tag[map_hash(k->by_job.k0, k->by_job.k1, key, strlen(key)) % TAG_LISTS];
}

static struct kept *warm_add(struct node *n, const char *job)
{
    struct kept *w =
        n->supply->kept->len < WARM_MAX ? scope_open(&n->scope, sizeof *w, warm_release) : NULL;

    if (w == NULL) {
        return NULL;
    }
    w->job = mem_strdup(job);
    if (map_add(&n->supply->kept->by_job, str_of(w->job), w) != 0) {
        (void)scope_end(scope_of(w));
        return NULL;
    }
    w->node = n;
    list_init(&w->tag_link);
    list_push_back(&n->supply->kept->jobs, &w->link);
    n->supply->kept->len++;
    return w;
}

static void keep(struct node *n, const struct job *job, bool pulls)
{
    struct kept *w = warm_find(n, job->name);
    char *image = mem_strdup(job->image);
    char key[IMAGE_REF_CAP];

    if (w == NULL) {
        w = warm_add(n, job->name);
    }
    if (w == NULL) {
        mem_free(image); /* too many jobs: the image is not pinned */
        return;
    }
    mem_free(w->image);
    w->image = image;
    w->pulls = w->pulls || pulls;
    list_remove(&w->tag_link);
    if (tag_of(w, key)) {
        list_push_back(tag_list(n->supply->kept, key), &w->tag_link);
    }
    warm_ask(w);
}

void supply_keep_first(struct node *n, const struct job *job)
{
    if (n->supply->kept->len < WARM_MAX) {
        keep(n, job, true);
    }
}

void supply_kept_job(struct node *n, const struct job_news *news)
{
    struct err e = { .code = 0 };
    struct image_ref ref;

    keep(n, news->job, news->here);
    if (news->refreshes && image_ref_parse(str_of(news->job->image), &ref, NULL) == 0 &&
        supply_refresh_start(n, &ref, &e) != 0) {
        log_warn("job '%s' may run an outdated image: %s", news->job->name, err_text(&e));
    }
}

bool supply_kept_names_tag(const struct node *n, const char *key)
{
    const struct list *jobs = tag_list(n->supply->kept, key);

    LIST_EACH (pos, jobs) {
        char named[IMAGE_REF_CAP];
        if (tag_of(LIST_ITEM(pos, struct kept, tag_link), named) && strcmp(named, key) == 0) {
            return true;
        }
    }
    return false;
}

void supply_kept_job_gone(struct node *n, const char *job)
{
    struct kept *w = warm_find(n, job);

    if (w != NULL) {
        warm_unpin(w);
        (void)map_remove(&n->supply->kept->by_job, str_of(w->job));
        list_remove(&w->link);
        list_remove(&w->tag_link);
        n->supply->kept->len--;
        (void)scope_end(scope_of(w));
    }
}

/* Does ref cover the job's image? ref names a digest, a tag, or (if it has neither) a whole
 * repository. */
static bool is_meant(const struct kept *w, const struct image_ref *ref)
{
    struct image_ref own;

    if (ref->digest.algo != DIGEST_NONE) {
        return digest_eq(&w->digest, &ref->digest);
    }
    return image_ref_parse(str_of(w->image), &own, NULL) == 0 && own.digest.algo == DIGEST_NONE &&
           strcmp(own.repository, ref->repository) == 0 &&
           (ref->tag[0] == '\0' || strcmp(own.tag, ref->tag) == 0);
}

void supply_kept_deleted(struct node *n, const struct image_ref *ref)
{
    LIST_EACH (pos, &n->supply->kept->jobs) {
        struct kept *w = LIST_ITEM(pos, struct kept, link);
        if (w->digest.algo != DIGEST_NONE && is_meant(w, ref)) {
            warm_unpin(w);
        }
    }
}

void supply_kept_tick(struct node *n, const struct map *tags)
{
    LIST_EACH (pos, &n->supply->kept->jobs) {
        struct kept *w = LIST_ITEM(pos, struct kept, link);
        char key[IMAGE_REF_CAP];
        if (w->asking || !tag_of(w, key)) {
            continue;
        }
        const struct supply_tag *tag = map_get(tags, str_of(key));
        if (tag == NULL) {
            warm_unpin(w);
        } else {
            warm_pin(w, &tag->digest);
        }
    }
}

void supply_kept_pushed(struct node *n, const struct supply_tag *tag)
{
    struct list *jobs = tag_list(n->supply->kept, tag->key);

    LIST_EACH (pos, jobs) {
        struct kept *w = LIST_ITEM(pos, struct kept, tag_link);
        char key[IMAGE_REF_CAP];
        if (!tag_of(w, key) || strcmp(key, tag->key) != 0) {
            continue;
        }
        if (w->asking) {
            w->again = true; /* the lookup in flight may return the image from before the push */
        } else {
            warm_pin(w, &tag->digest);
        }
    }
}

static void kept_release(void *p)
{
    map_release(&((struct supply_kept *)p)->by_job);
}

struct supply_kept *supply_kept_new(struct node *n)
{
    struct supply_kept *k = scope_alloc(&n->scope, sizeof *k, kept_release);

    list_init(&k->jobs);
    map_init(&k->by_job, WARM_MAX, sys_random_u64(), sys_random_u64());
    for (size_t i = 0; i < TAG_LISTS; i++) {
        list_init(&k->by_tag[i]);
    }
    return k;
}
