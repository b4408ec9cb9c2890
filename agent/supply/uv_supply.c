/* Plugs the image supply into the node (struct node_part): startup, ticks and shutdown. */
#include "agent/supply/uv_supply.h"

#include "agent/supply/uv_supply_internal.h"
#include "common/mem.h"

static struct image_store_options options_of(const struct settings *s)
{
    return (struct image_store_options){
        .data_dir = s->node.data_dir,
        .limit_bytes = s->image.max_bytes,
        .min_free_bytes = s->store.min_free_bytes,
        .upload_age_ms = s->image.upload_timeout_ms,
        .manifest_bytes_max = s->image.manifest_bytes,
        .layers_max = (unsigned)s->image.layers,
    };
}

static int start(struct node *n, struct err *e)
{
    struct supply *s = mem_zalloc(sizeof *s);
    struct image_store_options opt = options_of(&n->settings);

    n->supply = s;
    list_init(&s->images);
    list_init(&s->wants);
    list_init(&s->refreshes);
    map_init(&s->refreshes_by_key, SUPPLY_REFRESHES_MAX, n->id32, n->started_ms);
    s->kept = supply_kept_new(n);
    s->replicas = supply_replicas_new(n);
    s->repair = supply_repair_new(n);
    s->sweep = supply_sweep_new(n);
    s->evict = supply_evict_new(n);
    s->reported = supply_published_new();
    s->retags = supply_retags_new();
    /* The platform to pick from a multi-platform image. Its CPU level is the one that jobs see,
     * with any CPU mask applied. */
    image_platform_host(&opt.platform);
    image_platform_level(&opt.platform, n->facts.microarch_level);
    int rc = image_store_open(&n->scope, &opt, &n->images, e);
    rc = rc == 0 ? supply_programs_start(n, e) : rc;
    rc = rc == 0 ? supply_tags_start(n) : rc;
    rc = rc == 0 ? supply_held_start(n) : rc;
    rc = rc == 0 ? supply_named_start(n) : rc;
    rc = rc == 0 ? supply_upstream_start(n, e) : rc;
    if (rc == 0) {
        supply_pull_start(n);
    }
    return rc;
}

static void tick(struct node *n)
{
    supply_programs_tick(n);
    supply_retags_tick(n);
    supply_published_tick(n);
    supply_evict_tick(n);
    supply_unpack_tick(n);
    supply_replicas_tick(n);
    supply_refresh_tick(n);
    supply_hub_tick(n);
    supply_code_tags_tick(n);
}

static void reload(struct node *n)
{
    const struct image_store_options opt = options_of(&n->settings);

    supply_upstream_reload(n);
    image_store_reload(n->images, &opt);
    n->supply->replicas_due = true;
}

static void on_member(struct node *n, const struct member_news *news)
{
    n->supply->replicas_due = true;
}

static void on_job(struct node *n, const struct job_news *news)
{
    struct image_ref ref;

    supply_kept_job(n, news);
    if (news->here && image_ref_parse(str_of(news->job->image), &ref, NULL) == 0) {
        supply_code_tags_prune(n, news->job->name, &ref);
    }
}

static void release(struct node *n)
{
    LIST_EACH_SAFE (pos, &n->supply->images) {
        struct supply_image *img = LIST_ITEM(pos, struct supply_image, link);
        img->pinned = false; /* do not unpin: the store was closed with the node's scope */
        supply_forget(n, img);
    }
    supply_programs_free(n);
    supply_published_free(n);
    supply_retags_free(n);
    map_release(&n->supply->refreshes_by_key);
    mem_free(n->supply->spares);
    n->supply = mem_free(n->supply);
}

const struct node_part supply_part = {
    .start = start,
    .tick = tick,
    .reload = reload,
    .member = on_member,
    .job = on_job,
    .job_gone = supply_kept_job_gone,
    .release = release,
};
