/* The workers' node part: startup, shutdown, and reactions to changed jobs, secrets and
 * schedules. */
#include <fcntl.h>

#include "agent/executor/workers/uv_workers_internal.h"
#include "common/mem.h"
#include "common/sys/sys.h"

enum {
    TICK_MS = 500,
    /* empty pools are kept, up to this many, to remember their workers' start time and their job's
     * schedule */
    EMPTY_POOLS_MAX = 256,
};

/* ---- secrets, schedules, memory ---- */

static void pool_tick(struct executor_pool *p)
{
    struct node *n = p->node;
    int64_t at_us = INT64_MAX;

    if (!p->rules.stale && cluster_hash_job_secrets(n, p->doc->job) != p->secrets) {
        worker_pool_outdate(&p->rules);
    }
    if (p->scheduled && !p->rules.stale) {
        BASE_NOTIFY(n, next_firing, n, p->run.job, &at_us);
        const int64_t now_us = sys_wall_us();
        p->rules.due_us =
            at_us == INT64_MAX || at_us <= now_us ? 0 : sys_mono_us() + (uint64_t)(at_us - now_us);
    }
}

static bool memory_is_short(void)
{
    AUTO_BUF struct buf text = BUF_INIT(16384);

    return sys_read_file(AT_FDCWD, "/proc/meminfo", 16383, &text, NULL) == 0 &&
           sandbox_pool_pressed(buf_str(&text));
}

static void tick(struct node *n)
{
    struct executor_workers *all = workers_of(n);
    size_t empty = 0;

    if (loop_now_ms(n->loop) - all->looked_ms < TICK_MS) {
        return;
    }
    all->looked_ms = loop_now_ms(n->loop);
    LIST_EACH_SAFE (pos, &all->rules.pools) {
        struct executor_pool *p = pool_at(pos);
        if (worker_pool_is_empty(&p->rules) && (p->rules.stale || ++empty > EMPTY_POOLS_MAX)) {
            executor_pool_free(p);
        } else {
            pool_tick(p);
        }
    }
    all->rules.pressed = all->rules.len != 0 && memory_is_short();
    executor_workers_poke(n);
}

/* ---- jobs ---- */

/* Outdates the job's pools of lower revisions, so that their workers end. */
static void outdate(struct node *n, const char *job, uint32_t revision)
{
    LIST_EACH (pos, &workers_of(n)->rules.pools) {
        struct executor_pool *p = pool_at(pos);
        if (strcmp(p->run.job, job) == 0 && p->run.revision < revision) {
            worker_pool_outdate(&p->rules);
            executor_workers_poke(n);
        }
    }
}

static void on_job(struct node *n, const struct job_news *news)
{
    outdate(n, news->job->name, news->job->revision);
}

static void on_job_gone(struct node *n, const char *name)
{
    outdate(n, name, UINT32_MAX);
}

/* ---- start and end ---- */

static bool any(const struct node *n)
{
    return workers_of(n)->rules.len != 0;
}

static const struct executor_workers_hooks hooks = {
    .load = executor_workers_load,
    .adopted = executor_workers_adopted,
    .started = executor_worker_started,
    .ended = executor_worker_ended,
    .failed = executor_worker_failed,
    .fullness = executor_worker_on_fullness,
    .join = attempt_join_pool,
    .clear = attempt_clear_devices,
    .stop = invocation_stop,
    .drop = invocation_drop,
    .poke = executor_workers_poke,
    .memory = executor_workers_memory,
    .kill = executor_worker_kill_for_memory,
    .update_leases = executor_workers_update_leases,
    .any = any,
    .knows = executor_worker_is_known,
};

static bool is_idle_with_image(const struct executor_worker *w, const struct digest *image)
{
    return w->image != NULL && w->rules.state != WORKER_STARTING && w->rules.busy == 0 &&
           digest_eq(&w->pool->run.image_digest, image);
}

static unsigned count_idle_workers(const struct node *n, const struct digest *image)
{
    unsigned count = 0;

    LIST_EACH (pos, &n->executor->workers->live) {
        count += is_idle_with_image(LIST_ITEM(pos, struct executor_worker, link), image);
    }
    return count;
}

static void retire_idle_workers(struct node *n, const struct digest *image)
{
    LIST_EACH (pos, &workers_of(n)->live) {
        struct executor_worker *w = LIST_ITEM(pos, struct executor_worker, link);
        if (is_idle_with_image(w, image)) {
            worker_retire(&w->rules, WORKER_ROOM);
        }
    }
    executor_workers_poke(n);
}

static const struct supply_worker_hooks supply_hooks = {
    .count_idle = count_idle_workers,
    .retire_idle = retire_idle_workers,
};

static int start(struct node *n, struct err *e)
{
    struct executor_workers *all = mem_zalloc(sizeof *all);
    const struct map *keyed = &n->executor->by_run;

    n->executor->workers = all;
    n->executor->hooks = &hooks;
    all->node = n;
    all->ids.node = n->id32;
    workers_init(&all->rules);
    map_init(&all->pools, SIZE_MAX, keyed->k0, keyed->k1);
    list_init(&all->live);
    buf_init(&all->recovered, SIZE_MAX / 2);
    supply_set_worker_hooks(n, &supply_hooks);
    return 0;
}

/* Disconnects from all workers when the node closes. Their sandboxes keep running, for the next
 * agent process. */
static void close_all(struct node *n, void (*done)(struct node *n))
{
    struct executor_workers *all = workers_of(n);

    LIST_EACH (pos, &n->executor->attempts) {
        invocation_drop(LIST_ITEM(pos, struct attempt, link)->invocation);
    }
    while (!list_empty(&all->live)) {
        executor_worker_close(LIST_ITEM(all->live.next, struct executor_worker, link));
    }
    done(n);
}

static void release(struct node *n)
{
    struct executor_workers *all = workers_of(n);

    while (!list_empty(&all->rules.pools)) {
        executor_pool_free(pool_at(all->rules.pools.next));
    }
    map_release(&all->pools);
    buf_release(&all->recovered);
    mem_free(all->ended);
    n->executor->workers = mem_free(all);
}

const struct node_part executor_workers_part = {
    .start = start,
    .ready = executor_workers_poke,
    .tick = tick,
    .job = on_job,
    .job_gone = on_job_gone,
    .run_recovered = executor_workers_recovered,
    .close = close_all,
    .release = release,
};
