/*
 * Runs whose attempts could not get their image for now. The queue retries such an attempt for
 * free. This file adds the back-off, which a job's runs with the same image share: during a pause
 * none of them is placed. So they hold no slot, and their number adds no requests.
 *
 * A wait ends when one of its runs starts, or when none has failed for a long time.
 */
#include <string.h>

#include "agent/runs/uv_runs_internal.h"
#include "common/backoff.h"
#include "common/mem.h"

enum {
    WAITS_MAX = 4096, /* beyond this, only the queue's delay of free retries applies */
    PAUSE_FIRST_MS = 1000,
    PAUSE_MAX_MS = 60 * 1000,
    FORGET_MS = 10 * PAUSE_MAX_MS,
};

struct image_wait {
    struct list link;
    uint64_t key;      /* see hash_job_and_image() */
    unsigned failures; /* attempts that fail during a pause are not counted */
    uint64_t until_ms; /* the end of the pause */
    int64_t since_us;
    struct ulid run; /* the run that failed or was held back last */
    char node[RUN_NODE_CAP];
    char why[RUN_DETAIL_CAP];
};

struct runs_image_waits {
    struct list list;
    struct map by_key;
};

static uint64_t hash_job_and_image(const struct run *run)
{
    return map_hash(job_hash_image(&run->image_digest), 0, run->job, strlen(run->job));
}

static struct str view_key(const uint64_t *key)
{
    return (struct str){ (const char *)key, sizeof *key };
}

static struct image_wait *find_wait(const struct node *n, const struct run *run)
{
    const struct map *waits = &n->runs->image_waits->by_key;

    if (waits->len == 0) {
        return NULL;
    }
    const uint64_t key = hash_job_and_image(run);
    return map_get(waits, view_key(&key));
}

static struct image_wait *add_wait(struct node *n, const struct run *run)
{
    struct runs_image_waits *x = n->runs->image_waits;
    struct image_wait *w = mem_zalloc(sizeof *w);

    w->key = hash_job_and_image(run);
    w->since_us = run->ended_us;
    if (map_add(&x->by_key, view_key(&w->key), w) != 0) {
        return mem_free(w);
    }
    list_push_back(&x->list, &w->link);
    return w;
}

static void remove_wait(struct runs_image_waits *x, struct image_wait *w)
{
    (void)map_remove(&x->by_key, view_key(&w->key));
    list_remove(&w->link);
    mem_free(w);
}

/* The first failure causes no pause, because the next attempt may go to another node. */
void runs_note_image_failure(struct node *n, const struct run *attempt)
{
    const uint64_t now_ms = loop_now_ms(n->loop);
    struct image_wait *w = find_wait(n, attempt);

    if (w == NULL) {
        w = add_wait(n, attempt);
    }
    if (w == NULL) {
        return;
    }
    if (now_ms >= w->until_ms) {
        w->until_ms = now_ms + backoff_get_pause_ms(w->failures++, PAUSE_FIRST_MS, PAUSE_MAX_MS);
    }
    w->run = attempt->id;
    run_set_text(w->node, sizeof w->node, str_of(attempt->node));
    run_set_text(w->why, sizeof w->why, str_of(attempt->detail));
}

void runs_end_image_wait(struct node *n, const struct run *run)
{
    struct image_wait *w = find_wait(n, run);

    if (w != NULL) {
        remove_wait(n->runs->image_waits, w);
    }
}

bool runs_hold_for_image(struct node *n, const struct run *run)
{
    struct image_wait *w = find_wait(n, run);

    if (w == NULL || loop_now_ms(n->loop) >= w->until_ms) {
        return false;
    }
    w->run = run->id;
    return true;
}

bool runs_explain_image_wait(const struct node *n, const struct run *run, struct buf *out)
{
    const struct image_wait *w = find_wait(n, run);

    if (w == NULL || loop_now_ms(n->loop) >= w->until_ms + JOB_NO_ROOM_MS) {
        return false;
    }
    (void)buf_addf(out, "waits for its image, which node '%s' could not get: %s", w->node, w->why);
    return true;
}

void runs_report_image_waits(struct node *n, const struct problem_sink *sink, struct run *scratch)
{
    char id[ULID_TEXT_CAP];

    LIST_EACH (pos, &n->runs->image_waits->list) {
        const struct image_wait *w = LIST_ITEM(pos, struct image_wait, link);
        if (w->failures < 2 || !job_core_run(get_run_queue(n), w->run, scratch)) {
            continue;
        }
        const struct problem p = { PROBLEM_IMAGE_UNAVAILABLE, .subject = str_of(scratch->job),
                                   .part = str_of(scratch->image),
                                   .id = str_of(ulid_format(w->run, id)), .at_us = w->since_us };
        problem_report(sink, p, "runs of %s wait for the image %s, which %s cannot get: %s",
                       scratch->job[0] != '\0' ? scratch->job : "no job", scratch->image, w->node,
                       w->why);
    }
}

void runs_image_waits_tick(struct node *n)
{
    LIST_EACH_SAFE (pos, &n->runs->image_waits->list) {
        struct image_wait *w = LIST_ITEM(pos, struct image_wait, link);
        if (loop_now_ms(n->loop) > w->until_ms + FORGET_MS) {
            remove_wait(n->runs->image_waits, w);
        }
    }
}

static bool is_image_awaited(const struct node *n, const struct digest *d)
{
    return job_core_needs_image(get_run_queue(n), d);
}

static void release_waits(void *p)
{
    struct runs_image_waits *x = p;

    LIST_EACH_SAFE (pos, &x->list) {
        mem_free(LIST_ITEM(pos, struct image_wait, link));
    }
    map_release(&x->by_key);
}

void runs_image_waits_init(struct node *n, uint64_t k0, uint64_t k1)
{
    struct runs_image_waits *x = scope_alloc(&n->scope, sizeof *x, release_waits);

    list_init(&x->list);
    map_init(&x->by_key, WAITS_MAX, k0, k1);
    n->runs->image_waits = x;
    supply_set_awaited_fn(n, is_image_awaited);
}
